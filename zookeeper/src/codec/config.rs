//! The settings that all connections share.

use crate::sasl::SharedSaslUsers;
use std::fmt;

/// The settings of a [`Codec`](crate::Codec). The defaults are ZooKeeper's.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CodecConfig {
    /// A shorter session timeout is raised to this one.
    pub min_session_millis: u64,
    /// A longer session timeout is lowered to this one.
    pub max_session_millis: u64,
    /// The digest id, `user:base64(SHA-1(user:password))`, that passes every ACL.
    pub super_digest: Option<String>,
    /// The users that SASL can authenticate. Without them, a request's ACL cannot have `sasl`
    /// entries.
    pub sasl_users: Option<SharedSaslUsers>,
    /// True if a request's ACL can have `x509` entries, because the server has a TLS port.
    pub accepts_x509: bool,
}

impl Default for CodecConfig {
    fn default() -> Self {
        Self {
            min_session_millis: 4_000,
            max_session_millis: 40_000,
            super_digest: None,
            sasl_users: None,
            accepts_x509: false,
        }
    }
}

/// Leaves out the digest and the users, from which a weak password could be found.
impl fmt::Debug for CodecConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CodecConfig")
            .field("min_session_millis", &self.min_session_millis)
            .field("max_session_millis", &self.max_session_millis)
            .finish_non_exhaustive()
    }
}
