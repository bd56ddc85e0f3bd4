//! The ids of a connection, and the auth packets and SASL tokens that add to them.

use super::config::CodecConfig;
use crate::digest::{digest_id, is_same_secret};
use crate::records::MIN_ACL_ENTRY_BYTES;
use crate::sasl::{SaslFailure, SaslServer, SaslStep, SharedSaslUsers};
use std::fmt;
use std::net::IpAddr;
use zabkeeper_core::api::{AclScheme, Secret, ZkId, ZkIds};

/// Limit of [`Identity::encoded_bytes`]. Every write carries the ids to the log.
pub(super) const MAX_IDS_BYTES: usize = 4 << 10;

/// The ids of a connection. Ids are only ever appended.
pub(super) struct Identity {
    ids: ZkIds,
    sasl: SaslServer,
    last_failure: Option<AuthFailure>,
}

/// Why a client did not get the id that it tried to prove. It contains no credentials.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum AuthFailure {
    /// An auth packet has a scheme that cannot be proven with one.
    UnknownScheme,
    /// An auth packet has the scheme `x509`, and the connection has no client certificate.
    NoCertificate,
    /// The ids of the connection would exceed their maximum size.
    IdsTooLarge,
    /// A SASL exchange has failed.
    Sasl(SaslFailure),
}

impl fmt::Display for AuthFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownScheme => {
                f.write_str("its addauth has an unsupported scheme; use the scheme digest")
            }
            Self::NoCertificate => f.write_str(
                "its addauth has the scheme x509; connect to ZooKeeper.Tls.Addr with a certificate",
            ),
            Self::IdsTooLarge => {
                write!(f, "its ids exceed {MAX_IDS_BYTES} bytes; use fewer or shorter names")
            }
            Self::Sasl(failure) => failure.fmt(f),
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum AuthResult {
    IdsAdded,
    /// The connection continues with the ids that it had.
    Unchanged,
    Failed,
}

impl Identity {
    pub(super) fn new(client_ip: IpAddr, nonce_seed: Secret) -> Self {
        let id = ZkId { scheme: AclScheme::Ip, id: java_address_text(client_ip) };
        Self { ids: vec![id].into(), sasl: SaslServer::new(nonce_seed), last_failure: None }
    }

    pub(super) const fn ids(&self) -> &ZkIds {
        &self.ids
    }

    /// The ids that an `auth` entry of an ACL stands for.
    pub(super) fn authenticated_ids(&self) -> impl Iterator<Item = &ZkId> {
        let ids = self.ids.as_slice().iter();
        ids.filter(|id| matches!(id.scheme, AclScheme::Digest | AclScheme::X509 | AclScheme::Sasl))
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        self.ids.as_slice().iter().map(acl_entry_bytes).sum()
    }

    pub(super) const fn last_failure(&self) -> Option<&AuthFailure> {
        self.last_failure.as_ref()
    }

    /// Processes an auth packet.
    pub(super) fn authenticate(
        &mut self,
        scheme: &[u8],
        credentials: &[u8],
        config: &CodecConfig,
    ) -> AuthResult {
        let id = match scheme {
            b"digest" => ZkId { scheme: AclScheme::Digest, id: digest_id(credentials) },
            b"ip" => return AuthResult::Unchanged,
            b"x509" if self.ids.as_slice().iter().any(|id| id.scheme == AclScheme::X509) => {
                return AuthResult::Unchanged;
            }
            b"x509" => return self.fail(AuthFailure::NoCertificate),
            _ => return self.fail(AuthFailure::UnknownScheme),
        };
        if self.ids.as_slice().contains(&id) {
            return AuthResult::Unchanged;
        }
        let super_digest = config.super_digest.as_ref();
        if super_digest.is_some_and(|digest| is_same_secret(digest.as_bytes(), id.id.as_bytes())) {
            return self.add_ids(&[ZkId { scheme: AclScheme::Super, id: String::new() }, id]);
        }
        self.add_ids(&[id])
    }

    /// Processes a SASL token, and returns the token of the reply.
    pub(super) fn step_sasl(
        &mut self,
        token: &[u8],
        config: &CodecConfig,
    ) -> (AuthResult, Option<String>) {
        let users = config.sasl_users.as_ref().map(SharedSaslUsers::current);
        match self.sasl.step(token, users.as_deref()) {
            Ok(SaslStep { reply_token, user: None }) => (AuthResult::Unchanged, Some(reply_token)),
            Ok(SaslStep { reply_token, user: Some(id) }) => {
                (self.add_ids(&[ZkId { scheme: AclScheme::Sasl, id }]), Some(reply_token))
            }
            // ZooKeeper without a JAAS file leaves it to the client to give up.
            Err(failure) if config.sasl_users.is_none() => {
                self.last_failure = Some(AuthFailure::Sasl(failure));
                (AuthResult::Unchanged, None)
            }
            Err(failure) => (self.fail(AuthFailure::Sasl(failure)), None),
        }
    }

    pub(super) fn add_ids(&mut self, new_ids: &[ZkId]) -> AuthResult {
        let ids = [self.ids.as_slice(), new_ids].concat();
        if ids.iter().map(acl_entry_bytes).sum::<usize>() > MAX_IDS_BYTES {
            return self.fail(AuthFailure::IdsTooLarge);
        }
        self.ids = ids.into();
        AuthResult::IdsAdded
    }

    fn fail(&mut self, failure: AuthFailure) -> AuthResult {
        self.last_failure = Some(failure);
        AuthResult::Failed
    }
}

/// Size of an entry of an ACL with this id, in a packet.
pub(super) const fn acl_entry_bytes(id: &ZkId) -> usize {
    MIN_ACL_ENTRY_BYTES + id.scheme.name().len() + id.id.len()
}

/// Java writes all eight groups of an IPv6 address, and treats a mapped IPv4 address as IPv4.
fn java_address_text(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|group| format!("{group:x}")).join(":"),
    }
}
