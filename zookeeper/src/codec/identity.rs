//! The ids of a connection, and the auth packets that add to them.

use super::config::CodecConfig;
use crate::digest::digest_id;
use crate::records::MIN_ACL_ENTRY_BYTES;
use std::hint::black_box;
use std::net::IpAddr;
use zabkeeper_core::api::{AclScheme, ZkId, ZkIds};

/// Limit of [`Identity::encoded_bytes`]. Every write carries the ids to the log.
pub(super) const MAX_IDS_BYTES: usize = 4 << 10;

/// The ids of a connection. Ids are only ever appended.
pub(super) struct Identity {
    ids: ZkIds,
}

pub(super) enum AuthResult {
    IdsAdded,
    /// The connection already has the id.
    Unchanged,
    Failed,
}

impl Identity {
    pub(super) fn new(client_ip: IpAddr) -> Self {
        let id = ZkId { scheme: AclScheme::Ip, id: java_address_text(client_ip) };
        Self { ids: vec![id].into() }
    }

    pub(super) const fn ids(&self) -> &ZkIds {
        &self.ids
    }

    /// The ids that an `auth` entry of an ACL stands for.
    pub(super) fn authenticated_ids(&self) -> impl Iterator<Item = &ZkId> {
        self.ids.as_slice().iter().filter(|id| id.scheme == AclScheme::Digest)
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        self.ids.as_slice().iter().map(acl_entry_bytes).sum()
    }

    pub(super) fn authenticate(
        &mut self,
        scheme: &[u8],
        credentials: &[u8],
        config: &CodecConfig,
    ) -> AuthResult {
        let id = match scheme {
            b"digest" => ZkId { scheme: AclScheme::Digest, id: digest_id(credentials) },
            b"ip" => return AuthResult::Unchanged,
            _ => return AuthResult::Failed,
        };
        if self.ids.as_slice().contains(&id) {
            return AuthResult::Unchanged;
        }
        let mut ids = self.ids.as_slice().to_vec();
        if config.super_digest.as_ref().is_some_and(|digest| is_same_secret(digest, &id.id)) {
            ids.push(ZkId { scheme: AclScheme::Super, id: String::new() });
        }
        ids.push(id);
        if ids.iter().map(acl_entry_bytes).sum::<usize>() > MAX_IDS_BYTES {
            return AuthResult::Failed;
        }
        self.ids = ids.into();
        AuthResult::IdsAdded
    }
}

/// Size of an entry of an ACL with this id, in a packet.
pub(super) const fn acl_entry_bytes(id: &ZkId) -> usize {
    MIN_ACL_ENTRY_BYTES + id.scheme.name().len() + id.id.len()
}

/// Takes the same time wherever the texts differ.
fn is_same_secret(a: &str, b: &str) -> bool {
    let differences = a.bytes().zip(b.bytes()).fold(0, |sum, (a, b)| sum | (a ^ b));
    black_box(differences) == 0 && a.len() == b.len()
}

/// Java writes all eight groups of an IPv6 address, and treats a mapped IPv4 address as IPv4.
fn java_address_text(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|group| format!("{group:x}")).join(":"),
    }
}
