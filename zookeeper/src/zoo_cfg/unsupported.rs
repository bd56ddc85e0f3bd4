//! The keys that must not be ignored, because the ensemble would be less secure than its operator
//! believes, or would count its majorities differently.

use super::diagnostic::Diagnostic;
use super::properties::Property;

/// The beginnings of keys, and what to say about them.
const UNSUPPORTED_FEATURES: [(&[&str], &str); 5] = [
    (
        &["secureClientPort", "ssl.", "sslQuorum", "portUnification", "client.portUnification"],
        "TLS is not supported; remove the key if the network can be trusted",
    ),
    (
        &[
            "authProvider.",
            "DigestAuthenticationProvider.digestAlg",
            "enforce.auth.",
            "jaasLoginRenew",
            "kerberos.",
            "quorum.auth",
            "requireClientAuthScheme",
            "sessionRequireClientSASLAuth",
            "superUser",
        ],
        "only the schemes digest (with SHA-1) and ip are supported, and authentication cannot be \
         required; remove the key if that is enough",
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
    if ["", "false", "no"].iter().any(|off| value.eq_ignore_ascii_case(off)) {
        return None;
    }
    // People also write the names of the system properties here.
    let name = key.strip_prefix("zookeeper.").unwrap_or(key);
    let (_, advice) = UNSUPPORTED_FEATURES
        .iter()
        .find(|(prefixes, _)| prefixes.iter().any(|prefix| name.starts_with(prefix)))?;
    Some(location.diagnostic(format!("{key}: {advice}")))
}
