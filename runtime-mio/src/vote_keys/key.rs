//! The key that two nodes derive from one TLS connection.

use super::replay_window::ReplayWindow;
use ring::hmac;
use rustls::Connection;
use rustls::pki_types::CertificateDer;
use std::{array, fmt};
use subtle::ConstantTimeEq;
use zabkeeper_core::types::NodeId;
use zabkeeper_proto::authenticated::{Header, MAC_BYTES, Parts};
use zabkeeper_proto::{Datagram, DecodeError, decode_datagram};

const EXPORTER_LABEL: &[u8] = b"EXPORTER-zabkeeper-votes";
const KEY_ID_BYTES: usize = 8;
const HMAC_KEY_BYTES: usize = 32;
/// Size of the exported secret: a key id and an HMAC key for each direction.
pub const SECRET_BYTES: usize = 2 * (KEY_ID_BYTES + HMAC_KEY_BYTES);

/// The part of a node in the connection from which a key comes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// The node has opened the connection.
    Dialer,
    /// The node has accepted the connection.
    Acceptor,
}

/// The id that a key has in received datagrams.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyId(pub(super) u64);

/// The reason why a datagram with a MAC is dropped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OpenError {
    /// This process does not have the key.
    UnknownKey,
    /// The MAC does not match.
    WrongMac,
    /// The datagram has arrived before, or much later than its successors.
    Replayed,
    /// The MAC is correct, but the datagram names another node as its sender.
    WrongSender {
        /// The node to which the key belongs.
        owner: NodeId,
        /// The sender according to the datagram.
        named: NodeId,
    },
    /// The datagram is not valid.
    Malformed(DecodeError),
}

/// A key for the datagrams between this process and one other.
pub struct VoteKey {
    outbound: DirectionalKey,
    inbound: DirectionalKey,
    last_sent_sequence: u32,
    replay_window: ReplayWindow,
    /// The certificates of the owner, to check them again if the CA changes.
    owner_chain: Vec<CertificateDer<'static>>,
}

/// Each direction has its own key, since two nodes may claim the same id.
struct DirectionalKey {
    key_id: u64,
    hmac_key: hmac::Key,
    from: NodeId,
    to: NodeId,
}

impl VoteKey {
    /// Derives the key from a connection, on which the other node has stated the id `owner`.
    pub(crate) fn export(
        connection: &Connection,
        side: Side,
        local: NodeId,
        owner: NodeId,
    ) -> Result<Self, rustls::Error> {
        let context = match side {
            Side::Dialer => encode_ids(local, owner),
            Side::Acceptor => encode_ids(owner, local),
        };
        let secret =
            connection.export_keying_material([0; SECRET_BYTES], EXPORTER_LABEL, Some(&context))?;
        let owner_chain = connection.peer_certificates().unwrap_or_default().to_vec();
        Ok(Self { owner_chain, ..Self::from_secret(&secret, side, local, owner) })
    }

    /// The key of the node `local` for a secret that it shares with `owner`.
    pub fn from_secret(
        secret: &[u8; SECRET_BYTES],
        side: Side,
        local: NodeId,
        owner: NodeId,
    ) -> Self {
        let (from_dialer, from_acceptor) = secret.split_at(SECRET_BYTES / 2);
        let (outbound, inbound) = match side {
            Side::Dialer => (from_dialer, from_acceptor),
            Side::Acceptor => (from_acceptor, from_dialer),
        };
        Self {
            outbound: DirectionalKey::new(outbound, local, owner),
            inbound: DirectionalKey::new(inbound, owner, local),
            last_sent_sequence: 0,
            replay_window: ReplayWindow::default(),
            owner_chain: Vec::new(),
        }
    }

    /// The id with which the owner refers to this key.
    pub fn id(&self) -> KeyId {
        KeyId(self.inbound.key_id)
    }

    /// The other node that has this key.
    pub(super) fn owner(&self) -> NodeId {
        self.inbound.from
    }

    pub(super) fn owner_chain(&self) -> &[CertificateDer<'static>] {
        &self.owner_chain
    }

    /// Adds a header and a MAC to an encoded datagram. `None` if the sequence numbers are used up.
    pub(super) fn seal(&mut self, datagram: &[u8]) -> Option<Vec<u8>> {
        self.last_sent_sequence = self.last_sent_sequence.checked_add(1)?;
        let header = Header { key_id: self.outbound.key_id, sequence: self.last_sent_sequence };
        Some(header.wrap(datagram, |covered| self.outbound.compute_mac(covered)))
    }

    /// Verifies a datagram, and only then decodes it.
    pub(super) fn open(&mut self, parts: &Parts<'_>) -> Result<Datagram, OpenError> {
        if !bool::from(self.inbound.compute_mac(parts.covered).ct_eq(parts.mac)) {
            return Err(OpenError::WrongMac);
        }
        if !self.replay_window.accept(parts.header.sequence) {
            return Err(OpenError::Replayed);
        }
        let datagram = decode_datagram(parts.datagram).map_err(OpenError::Malformed)?;
        let named = match &datagram {
            Datagram::Vote(vote) => vote.from,
            Datagram::Rejected { from, .. } => *from,
        };
        if named != self.owner() {
            return Err(OpenError::WrongSender { owner: self.owner(), named });
        }
        Ok(datagram)
    }
}

impl fmt::Debug for VoteKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VoteKey").field("owner", &self.owner()).finish_non_exhaustive()
    }
}

impl DirectionalKey {
    fn new(secret: &[u8], from: NodeId, to: NodeId) -> Self {
        let (key_id, hmac_key) = secret.split_at(KEY_ID_BYTES);
        Self {
            key_id: u64::from_be_bytes(array::from_fn(|index| key_id[index])),
            hmac_key: hmac::Key::new(hmac::HMAC_SHA256, hmac_key),
            from,
            to,
        }
    }

    fn compute_mac(&self, covered: &[u8]) -> [u8; MAC_BYTES] {
        let mut context = hmac::Context::with_key(&self.hmac_key);
        context.update(&encode_ids(self.from, self.to));
        context.update(covered);
        let tag = context.sign();
        array::from_fn(|index| tag.as_ref()[index])
    }
}

fn encode_ids(first: NodeId, second: NodeId) -> [u8; 8] {
    (u64::from(first.get()) << 32 | u64::from(second.get())).to_be_bytes()
}
