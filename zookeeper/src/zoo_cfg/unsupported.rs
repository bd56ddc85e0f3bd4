//! The keys that must not be ignored, because the ensemble would be less secure than its operator
//! believes, or would count its majorities differently.

use super::diagnostic::Diagnostic;
use super::properties::Property;

pub(super) const AUTH_PROVIDER_KEY_PREFIX: &str = "authProvider.";
const AUTH_PROVIDER_PACKAGE: &str = "org.apache.zookeeper.server.auth.";
pub(super) const SASL_PROVIDER_CLASS: &str = "SASLAuthenticationProvider";
pub(super) const X509_PROVIDER_CLASS: &str = "X509AuthenticationProvider";
const SUPPORTED_PROVIDER_CLASSES: [&str; 4] = [
    SASL_PROVIDER_CLASS,
    X509_PROVIDER_CLASS,
    "DigestAuthenticationProvider",
    "IPAuthenticationProvider",
];

/// The beginnings of the keys of TLS that carry over, or that protect nothing by themselves.
const SUPPORTED_TLS_KEYS: [&str; 11] = [
    "secureClientPort",
    "ssl.ciphersuites",
    "ssl.clientAuth",
    "ssl.enabledProtocols",
    "ssl.handshakeDetectionTimeoutMillis",
    // ZooKeeper never applies it to the certificates of clients.
    "ssl.hostnameVerification",
    "ssl.keyStore.",
    "ssl.protocol",
    "ssl.quorum.",
    "ssl.sslProvider",
    "ssl.trustStore.",
];

/// The beginnings of keys, and what to say about them. The first match applies.
const UNSUPPORTED_FEATURES: [(&[&str], &str); 12] = [
    (
        &["sslQuorum", "portUnification"],
        "nodes need their own kind of certificates; remove the key, create them with `zabkeeper \
         certs`, and add the section Tls to the result",
    ),
    (
        &["quorum.auth"],
        "nodes authenticate each other with TLS; remove the key, create certificates with \
         `zabkeeper certs`, and add the section Tls to the result",
    ),
    (
        &["client.portUnification"],
        "TLS needs its own port; remove the key, and move the TLS clients to a secureClientPort",
    ),
    (
        &["ssl."],
        "the TLS port checks only the issuer and the dates of a client's certificate; remove the \
         key if that is enough",
    ),
    (
        &["enforce.auth.", "sessionRequireClientSASLAuth"],
        "clients may connect without SASL or addauth; remove the key if ACLs or client \
         certificates are enough",
    ),
    (
        &["kerberos."],
        "Kerberos is not supported; remove the key if all clients can use DIGEST-MD5 or \
         certificates",
    ),
    (
        &[AUTH_PROVIDER_KEY_PREFIX, "DigestAuthenticationProvider.digestAlg"],
        "only the schemes digest (with SHA-1), ip, sasl and x509 are supported; remove the key if \
         that is enough",
    ),
    (
        &["superUser", "X509AuthenticationProvider.superUser"],
        "only the user in ZooKeeper.SuperDigestFile passes all ACLs; remove the key",
    ),
    (
        &["SASLAuthenticationProvider.superPassword"],
        "remove the key, and add the user super to ZooKeeper.SaslUsersFile",
    ),
    (
        &["DigestAuthenticationProvider.superDigest"],
        "remove the key, put its value into a file, and name that in ZooKeeper.SuperDigestFile",
    ),
    (&["skipACL"], "ACLs are always checked; remove the key if all clients have permission"),
    (
        &["group.", "weight.", "oraclePath"],
        "every voter has one vote; remove the key if a simple majority is enough",
    ),
];

/// The error for a key that turns on a feature which Zabkeeper lacks. It never quotes the value,
/// which may be a password.
pub(super) fn unsupported_key_error(property: &Property) -> Option<Diagnostic> {
    let Property { key, value, location } = property;
    if property.is_off() {
        return None;
    }
    let name = property.name();
    let advice = if !is_supported_security_key(name, value) {
        let mut features = UNSUPPORTED_FEATURES.iter();
        features.find(|(prefixes, _)| prefixes.iter().any(|it| name.starts_with(it)))?.1
    } else if name != key {
        "ZooKeeper ignores the key in this file; remove the key, or its prefix zookeeper."
    } else {
        return None;
    };
    Some(location.diagnostic(format!("{key}: {advice}")))
}

fn is_supported_security_key(key: &str, value: &str) -> bool {
    if key.starts_with(AUTH_PROVIDER_KEY_PREFIX) {
        let class = value.strip_prefix(AUTH_PROVIDER_PACKAGE);
        return class.is_some_and(|class| SUPPORTED_PROVIDER_CLASSES.contains(&class));
    }
    (key, value) == ("ssl.authProvider", "x509")
        || SUPPORTED_TLS_KEYS.iter().any(|prefix| key.starts_with(prefix))
}
