//! The keys that must not be ignored, because the ensemble would be less secure than its operator
//! believes, or would count its majorities differently.

use super::diagnostic::Diagnostic;
use super::groups::is_simple_majority;
use super::properties::{Properties, Property};
use super::server::parse_tls_address;
use std::cell::LazyCell;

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

/// The beginnings of the keys of security that carry over, or that protect nothing by themselves.
const SUPPORTED_KEYS: [&str; 19] = [
    "DigestAuthenticationProvider.superDigest",
    "X509AuthenticationProvider.superUser",
    "client.portUnification",
    "enforce.auth.",
    "kerberos.",
    "sessionRequireClientSASLAuth",
    "skipACL",
    "superUser",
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

/// The other keys `quorum.auth.*` have no effect without these.
const QUORUM_SECURITY_KEYS: [&str; 5] = [
    "sslQuorum",
    "portUnification",
    "quorum.auth.enableSasl",
    "quorum.auth.learnerRequireSasl",
    "quorum.auth.serverRequireSasl",
];

/// The beginnings of keys, and what to say about them. The first match applies.
const UNSUPPORTED_FEATURES: [(&[&str], &str); 4] = [
    (
        &["ssl."],
        "the TLS port checks only the issuer and the dates of a client's certificate; remove the \
         key if that is enough",
    ),
    (
        &[AUTH_PROVIDER_KEY_PREFIX, "DigestAuthenticationProvider.digestAlg"],
        "only the schemes digest (with SHA-1), ip, sasl and x509 are supported; remove the key if \
         that is enough",
    ),
    (
        &["SASLAuthenticationProvider.superPassword"],
        "remove the key, and add the user super to the JAAS file or ZooKeeper.SaslUsersFile",
    ),
    (
        &["group.", "weight.", "oraclePath"],
        "every voter has one vote; remove the key on all servers if a simple majority is enough",
    ),
];

const PLAIN_HTTP_ONLY: &str = "this port has no TLS; remove the key if plain HTTP is enough, or \
                               turn the port off, and use the admin port of the node";

/// The beginnings of keys, their default values, and what to say about any other value.
const RESTRICTIONS: [(&str, &str, &str); 9] = [
    ("enforceQuota", "false", "there are no quotas; remove the key if Limits.TreeBytes is enough"),
    ("admin.forceHttps", "false", PLAIN_HTTP_ONLY),
    ("admin.needClientAuth", "false", PLAIN_HTTP_ONLY),
    ("metricsProvider.httpsPort", "-1", PLAIN_HTTP_ONLY),
    ("metricsProvider.ssl.", "false", PLAIN_HTTP_ONLY),
    (
        "security.auth_to_local",
        "DEFAULT",
        "only DEFAULT is supported; remove the key if the ACLs fit the resulting names",
    ),
    ("sasl.serverconfig", "Server", "rename that section of the JAAS file to Server"),
    (
        "DigestAuthenticationProvider.enabled",
        "true",
        "the scheme digest is always on; remove the key if no ACL has an unwanted digest entry",
    ),
    ("ensembleAuthName", "", "clients cannot verify the name; remove the key, and their addauth"),
];

/// True if this key affects authentication or permissions.
pub(super) fn is_security_key(key: &str) -> bool {
    let unsupported = UNSUPPORTED_FEATURES.iter().flat_map(|(prefixes, _)| *prefixes);
    let restrictions = RESTRICTIONS.iter().map(|(prefix, ..)| prefix);
    let others = SUPPORTED_KEYS.iter().chain(&QUORUM_SECURITY_KEYS);
    unsupported.chain(restrictions).chain(others).any(|prefix| key.starts_with(prefix))
}

/// Releases of ZooKeeper differ in whether `True` turns these keys on.
pub(super) fn ambiguous_key_error(property: &Property) -> Option<Diagnostic> {
    let Property { key, value, location } = property;
    let is_ambiguous =
        key.starts_with("kerberos.remove") && value != "true" && value.eq_ignore_ascii_case("true");
    is_ambiguous.then(|| {
        location.diagnostic(format!(
            "{key}: a node reads {value} as true, but some releases of ZooKeeper do not; write true \
             or false in lower case, whichever fits the ids in your ACLs"
        ))
    })
}

pub(super) fn lost_restriction_error(property: &Property) -> Option<Diagnostic> {
    let Property { key, value, location } = property;
    let (_, default, advice) = RESTRICTIONS.iter().find(|(prefix, ..)| key.starts_with(prefix))?;
    let differs = !value.is_empty() && !value.eq_ignore_ascii_case(default);
    differs.then(|| location.diagnostic(format!("{key}: {advice}")))
}

/// The keys of both files, except those that belong to something that is not in use.
pub(super) fn keys_in_effect<'a>(
    main: &'a Properties,
    dynamic: Option<&'a Properties>,
) -> Vec<&'a Property> {
    let all = || main.iter().chain(dynamic.into_iter().flat_map(Properties::iter));
    let is_on = |key| main.get(key).is_some_and(|it| !it.is_off());
    let has_tls_port = is_on("secureClientPort")
        || is_on("client.portUnification")
        || all().any(|it| parse_tls_address(it).is_some());
    let has_admin_server = main.get("admin.enableServer").is_none_or(|it| it.value != "false");
    // The comparison is costly, so it runs at most once.
    let has_hierarchy = LazyCell::new(|| !is_simple_majority(dynamic.unwrap_or(main)));
    let is_in_effect = |property: &&Property| match property.key.split('.').next() {
        Some("ssl") => has_tls_port,
        Some("admin") => has_admin_server,
        Some("metricsProvider") => is_on("metricsProvider.className"),
        Some("group" | "weight") => *has_hierarchy,
        _ => true,
    };
    all().filter(is_in_effect).collect()
}

/// True if a key that is in effect gets an error.
pub(super) fn is_refused(property: &Property) -> bool {
    secures_quorum(property)
        || unsupported_key_error(property).is_some()
        || lost_restriction_error(property).is_some()
}

fn secures_quorum(property: &Property) -> bool {
    QUORUM_SECURITY_KEYS.contains(&property.name()) && !property.is_off()
}

/// One error for all of these keys.
pub(super) fn quorum_security_error(properties: &[&Property]) -> Option<Diagnostic> {
    let is_match = |it: &&&Property| secures_quorum(it);
    let keys: Vec<_> = properties.iter().filter(is_match).map(|it| it.key.as_str()).collect();
    Some(properties.iter().find(is_match)?.location.diagnostic(format!(
        "{}: nodes need TLS to authenticate each other. To run from this file, use sslQuorum=true \
         with ssl.quorum.*, or create certificates with `zabkeeper certs`, and add the section Tls, \
         with the Mode require-internode, to a JSON file that zabkeeper.settings names. For \
         `zookeeper config`, remove the keys, and add that section and \"AnonymousAccess\": false to \
         the result",
        keys.join(", ")
    )))
}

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
        || SUPPORTED_KEYS.iter().any(|prefix| key.starts_with(prefix))
}
