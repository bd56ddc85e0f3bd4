//! The settings that all connections share.

use crate::records::MAX_PACKET_BYTES;
use crate::sasl::SharedSaslUsers;
use std::fmt;
use zabkeeper_tree::api::{AclScheme, ZkId};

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
    /// Further ids that pass every ACL.
    pub super_users: Vec<ZkId>,
    /// True if every connection passes every ACL.
    pub skips_acls: bool,
    /// Unless this is empty, a connection needs an id with one of these schemes.
    pub required_schemes: Vec<AclScheme>,
    /// The users of SASL DIGEST-MD5.
    pub sasl_users: Option<SharedSaslUsers>,
    /// True if the caller verifies the tokens of
    /// [`Codec::take_gssapi_token`](crate::Codec::take_gssapi_token).
    pub accepts_gssapi: bool,
    /// True if a request's ACL can have `x509` entries, because the server has a TLS port.
    pub accepts_x509: bool,
    /// The limit for packets after the handshake and any required login.
    pub max_packet_bytes: usize,
    /// True if the server has a read-only mode, and so must know which clients accept it.
    pub allows_read_only: bool,
}

impl CodecConfig {
    pub(super) const fn accepts_sasl(&self) -> bool {
        self.sasl_users.is_some() || self.accepts_gssapi
    }
}

impl Default for CodecConfig {
    fn default() -> Self {
        Self {
            min_session_millis: 4_000,
            max_session_millis: 40_000,
            super_digest: None,
            super_users: Vec::new(),
            skips_acls: false,
            required_schemes: Vec::new(),
            sasl_users: None,
            accepts_gssapi: false,
            accepts_x509: false,
            max_packet_bytes: MAX_PACKET_BYTES,
            allows_read_only: false,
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
