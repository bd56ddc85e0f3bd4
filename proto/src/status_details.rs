//! What a node reports beside its status, whose released type cannot grow.

use crate::client::{mode_from_wire, mode_to_wire};
use crate::frame::{self, Frame, Kind};
use crate::wire;
use prost::Message as _;
use std::collections::BTreeMap;
use std::fmt;
use zabkeeper_core::types::{Digest, Incarnation, NodeId, Revision};
use zabkeeper_core::zab::Status;
use zabkeeper_tree::api::AccessMode;

/// Which connections of a node must use TLS.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
#[non_exhaustive]
pub enum TlsMode {
    /// Nodes and clients may use plain text. This is only for migration.
    Allow,
    /// Only clients may use plain text.
    RequireInternode,
    /// All connections need TLS, and every client must authenticate.
    #[default]
    Require,
}

impl TlsMode {
    /// All modes, from the weakest to the strictest.
    pub const ALL: &[Self] = &[Self::Allow, Self::RequireInternode, Self::Require];

    /// The name of the mode in a configuration file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::RequireInternode => "require-internode",
            Self::Require => "require",
        }
    }

    /// True if plain text from other nodes is refused.
    pub const fn requires_node_tls(self) -> bool {
        !matches!(self, Self::Allow)
    }

    /// True if clients must use TLS, and authenticate.
    pub const fn requires_client_tls(self) -> bool {
        matches!(self, Self::Require)
    }
}

impl fmt::Display for TlsMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The state of TLS on a node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct TlsStatus {
    /// The current mode.
    pub mode: TlsMode,
    /// The end of the node's certificate, in seconds since 1970.
    pub certificate_expires_at: u64,
    /// The end of the CA of the node's certificate, in seconds since 1970.
    pub ca_expires_at: u64,
    /// True in the last 30 days of either, or in the last quarter of a shorter lifetime.
    pub is_expiry_near: bool,
    /// The members that the node reaches in plain text.
    pub plain_text_members: Vec<NodeId>,
    /// The number of open client connections without TLS.
    pub plain_text_clients: u64,
    /// Some of the IP addresses of these connections.
    pub plain_text_client_addrs: Vec<String>,
    /// How many of these connections are on the ZooKeeper port.
    pub plain_text_zookeeper_clients: u64,
}

/// The size of a node's data, and the space that is left for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct StorageStatus {
    /// The number of keys, including the root.
    pub keys: u64,
    /// The number of open sessions.
    pub sessions: u64,
    /// The approximate memory of all keys, values and sessions.
    pub state_bytes: u64,
    /// The value of `state_bytes` at which writes are refused.
    pub state_limit_bytes: u64,
    /// The free space on the file system of the data directory, if it is known.
    pub disk_free_bytes: Option<u64>,
    /// The size of that file system, if it is known.
    pub disk_size_bytes: Option<u64>,
}

/// What a node reports beside its [`Status`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct StatusDetails {
    /// The release of the node.
    pub release: String,
    /// The access mode in the node's applied state.
    pub access_mode: AccessMode,
    /// `None` if the node has no TLS.
    pub tls: Option<TlsStatus>,
    /// The size of the node's data, and the space on its disk.
    pub storage: Option<StorageStatus>,
    /// Why the node keeps the previous contents of files that it reads again.
    pub refused_reloads: Vec<String>,
    /// The certificates that expire soon, other than those in [`Self::tls`].
    pub expiry_warnings: Vec<String>,
    /// The number of open connections on the ZooKeeper port that have no user. 0 without TLS.
    pub zookeeper_clients_without_user: u64,
    /// JSON for the other nodes, if this one runs from `zoo.cfg`.
    pub takeover_report: String,
    /// Why the node cannot save its application's state. Empty if it can.
    pub checkpoint_error: String,
    /// True for an embedded node whose digest covers its state.
    pub has_state_digest: bool,
    /// The running voters whose ports the node cannot reach.
    pub port_warnings: Vec<String>,
    /// Digests of the recent responses of an embedded node.
    pub response_digests: BTreeMap<Revision, Digest>,
    /// The remedy if the node has no quorum because it refuses old copies.
    pub old_copy_warning: String,
    /// Running sums of the digests of an embedded node's ended epochs.
    pub response_digest_sums: BTreeMap<Revision, Digest>,
    /// The bytes that an embedded node has dropped of a received state.
    pub dropped_state_bytes: u64,
    /// The duration of the journal's last flush if the disk stays slow. Otherwise 0.
    pub slow_flush_millis: u64,
    /// A value that is equal on nodes with the same state at this revision. Unlike the digest of
    /// the state, it lets nobody test guesses of a value.
    pub blinded_digest: Option<(Revision, Digest)>,
    /// True while the node serves ZooKeeper's clients in read-only mode.
    pub is_read_only: bool,
}

/// Appends the reply to the status request `id` to `out`.
pub fn encode_status(id: u64, status: &Status, details: &StatusDetails, out: &mut Vec<u8>) {
    let mut status = wire::Status::from(status);
    status.release.clone_from(&details.release);
    status.tls = details.tls.as_ref().map(tls_to_wire);
    status.storage = details.storage.map(storage_to_wire);
    status.refused_reloads.clone_from(&details.refused_reloads);
    status.expiry_warnings.clone_from(&details.expiry_warnings);
    status.zookeeper_clients_without_user = details.zookeeper_clients_without_user;
    status.takeover_report.clone_from(&details.takeover_report);
    status.checkpoint_error.clone_from(&details.checkpoint_error);
    status.port_warnings.clone_from(&details.port_warnings);
    status.old_copy_warning.clone_from(&details.old_copy_warning);
    status.has_state_digest = details.has_state_digest;
    status.response_digests = digests_to_wire(&details.response_digests);
    status.response_digest_sums = digests_to_wire(&details.response_digest_sums);
    status.dropped_state_bytes = details.dropped_state_bytes;
    status.slow_flush_millis = details.slow_flush_millis;
    status.read_only = details.is_read_only;
    status.blinded_digest = details.blinded_digest.map(|(revision, digest)| wire::ResponseDigest {
        revision: revision.get(),
        digest: digest.get(),
    });
    if details.access_mode != AccessMode::Off {
        status.access_mode = mode_to_wire(details.access_mode);
    }
    let result = Some(wire::client_reply::Result::Status(status));
    frame::write(out, Kind::Reply, &wire::ClientReply { id, permission_denied_at: None, result });
}

/// The data directory and the details of the node that has sent this status. An unknown mode of a
/// later release is read as the strictest one.
pub fn decode_status_details(frame: &Frame<'_>) -> Option<(Incarnation, StatusDetails)> {
    let reply = wire::ClientReply::decode(frame.body()).ok()?;
    let wire::client_reply::Result::Status(status) = reply.result? else { return None };
    let access_mode = match status.access_mode {
        0 => AccessMode::Off,
        mode => mode_from_wire(mode).unwrap_or(AccessMode::On),
    };
    let tls = status.tls.map(tls_from_wire);
    let storage = status.storage.map(storage_from_wire);
    let details = StatusDetails {
        release: status.release,
        access_mode,
        tls,
        storage,
        refused_reloads: status.refused_reloads,
        expiry_warnings: status.expiry_warnings,
        zookeeper_clients_without_user: status.zookeeper_clients_without_user,
        takeover_report: status.takeover_report,
        checkpoint_error: status.checkpoint_error,
        port_warnings: status.port_warnings,
        old_copy_warning: status.old_copy_warning,
        has_state_digest: status.has_state_digest,
        response_digests: digests_from_wire(&status.response_digests),
        response_digest_sums: digests_from_wire(&status.response_digest_sums),
        dropped_state_bytes: status.dropped_state_bytes,
        slow_flush_millis: status.slow_flush_millis,
        is_read_only: status.read_only,
        blinded_digest: status
            .blinded_digest
            .map(|it| (Revision::new(it.revision), Digest::new(it.digest))),
    };
    Some((Incarnation::new(status.incarnation), details))
}

fn digests_to_wire(digests: &BTreeMap<Revision, Digest>) -> Vec<wire::ResponseDigest> {
    let to_wire = |(revision, digest): (&Revision, &Digest)| wire::ResponseDigest {
        revision: revision.get(),
        digest: digest.get(),
    };
    digests.iter().map(to_wire).collect()
}

fn digests_from_wire(digests: &[wire::ResponseDigest]) -> BTreeMap<Revision, Digest> {
    digests
        .iter()
        .map(|sample| (Revision::new(sample.revision), Digest::new(sample.digest)))
        .collect()
}

const fn storage_to_wire(storage: StorageStatus) -> wire::StorageStatus {
    wire::StorageStatus {
        keys: storage.keys,
        sessions: storage.sessions,
        state_bytes: storage.state_bytes,
        state_limit_bytes: storage.state_limit_bytes,
        disk_free_bytes: storage.disk_free_bytes,
        disk_size_bytes: storage.disk_size_bytes,
    }
}

const fn storage_from_wire(storage: wire::StorageStatus) -> StorageStatus {
    StorageStatus {
        keys: storage.keys,
        sessions: storage.sessions,
        state_bytes: storage.state_bytes,
        state_limit_bytes: storage.state_limit_bytes,
        disk_free_bytes: storage.disk_free_bytes,
        disk_size_bytes: storage.disk_size_bytes,
    }
}

fn tls_to_wire(tls: &TlsStatus) -> wire::TlsStatus {
    let mode = match tls.mode {
        TlsMode::Allow => wire::TlsMode::Allow,
        TlsMode::RequireInternode => wire::TlsMode::RequireInternode,
        TlsMode::Require => wire::TlsMode::Require,
    };
    wire::TlsStatus {
        mode: mode.into(),
        certificate_expires_at: tls.certificate_expires_at,
        ca_expires_at: tls.ca_expires_at,
        expiry_near: tls.is_expiry_near,
        plain_text_members: tls.plain_text_members.iter().map(|node| node.get()).collect(),
        plain_text_clients: tls.plain_text_clients,
        plain_text_client_addrs: tls.plain_text_client_addrs.clone(),
        plain_text_zookeeper_clients: tls.plain_text_zookeeper_clients,
    }
}

fn tls_from_wire(tls: wire::TlsStatus) -> TlsStatus {
    let mode = match tls.mode() {
        wire::TlsMode::Allow => TlsMode::Allow,
        wire::TlsMode::RequireInternode => TlsMode::RequireInternode,
        wire::TlsMode::Require | wire::TlsMode::Unspecified => TlsMode::Require,
    };
    TlsStatus {
        mode,
        certificate_expires_at: tls.certificate_expires_at,
        ca_expires_at: tls.ca_expires_at,
        is_expiry_near: tls.expiry_near,
        plain_text_members: tls.plain_text_members.into_iter().map(NodeId::new).collect(),
        plain_text_clients: tls.plain_text_clients,
        plain_text_client_addrs: tls.plain_text_client_addrs,
        plain_text_zookeeper_clients: tls.plain_text_zookeeper_clients,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::{ClientReply, encode_reply};
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use zabkeeper_core::types::Revision;
    use zabkeeper_core::zab::Membership;
    use zabkeeper_tree::api::{RequestResult, Response};

    const INCARNATION: Incarnation = Incarnation::new(7);

    fn status() -> Status {
        Status::initial(NodeId::new(1), INCARNATION, Arc::new(Membership::initial(BTreeMap::new())))
    }

    #[test]
    fn details_round_trip() {
        for (mode, access_mode) in
            TlsMode::ALL.iter().zip([AccessMode::Off, AccessMode::LogOnly, AccessMode::On])
        {
            let tls = TlsStatus {
                mode: *mode,
                certificate_expires_at: 1,
                ca_expires_at: 2,
                is_expiry_near: true,
                plain_text_members: vec![NodeId::new(3)],
                plain_text_clients: 4,
                plain_text_client_addrs: vec!["10.0.0.5".to_owned()],
                plain_text_zookeeper_clients: 3,
            };
            let storage = Some(StorageStatus {
                keys: 5,
                sessions: 6,
                state_bytes: 7,
                state_limit_bytes: 8,
                disk_free_bytes: Some(0),
                disk_size_bytes: Some(9),
            });
            let details = StatusDetails {
                release: "1.2.3".to_owned(),
                access_mode,
                tls: Some(tls),
                storage,
                refused_reloads: vec!["reload".to_owned()],
                expiry_warnings: vec!["expiry".to_owned()],
                zookeeper_clients_without_user: 10,
                takeover_report: "{}".into(),
                checkpoint_error: "checkpoint".into(),
                port_warnings: vec!["port".to_owned()],
                old_copy_warning: "old copy".into(),
                has_state_digest: true,
                response_digests: [(Revision::new(3), Digest::new(4))].into(),
                response_digest_sums: [(Revision::new(5), Digest::new(6))].into(),
                dropped_state_bytes: 7,
                slow_flush_millis: 100,
                is_read_only: true,
                blinded_digest: Some((Revision::new(7), Digest::new(8))),
            };
            let mut bytes = Vec::new();
            encode_status(1, &status(), &details, &mut bytes);
            let frame = frame::parse(&bytes, Kind::Reply, bytes.len()).unwrap().unwrap();
            assert_eq!(decode_status_details(&frame), Some((INCARNATION, details)));
        }
    }

    #[test]
    fn default_details_add_no_bytes() {
        let [mut with_details, mut without] = [Vec::new(), Vec::new()];
        encode_status(1, &status(), &StatusDetails::default(), &mut with_details);
        let response = Response::Status(Box::new(status()));
        let result = RequestResult::Done { revision: Revision::ZERO, response };
        encode_reply(&ClientReply { id: 1, result }, &mut without);
        assert_eq!(with_details, without);
    }
}
