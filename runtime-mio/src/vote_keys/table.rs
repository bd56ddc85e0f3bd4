//! The keys of all other nodes.
//!
//! A key is filed under the *peer* for which it was obtained: the member that this node has
//! dialled, or the id that a connecting node has stated. Usually that is the key's owner. But
//! another node may run at a member's address, and must be able to read what is sent there, to
//! notice the mistake.

use super::key::{KeyId, OpenError, VoteKey};
use super::schedule::ExchangeSchedule;
use rustls::pki_types::CertificateDer;
use std::collections::{BTreeMap, BTreeSet};
use zabkeeper_core::types::{Instant, Micros, NodeId};
use zabkeeper_proto::{Datagram, authenticated};

/// Two, because both nodes may connect at the same time.
const MAX_KEYS_PER_PEER: usize = 2;
/// Maximum number of peers that are not members, such as removed nodes.
pub(super) const MAX_UNKNOWN_PEERS: usize = 64;
pub(super) const KEY_RENEWAL_AGE: Micros = Micros::millis(24 * 3_600_000);
/// A key that could not be renewed is dropped at this age.
pub(super) const MAX_KEY_AGE: Micros = Micros::millis(48 * 3_600_000);

/// The keys of a node, and what it knows about the other nodes' use of TLS.
#[derive(Debug, Default)]
pub struct KeyTable {
    peers: BTreeMap<NodeId, Peer>,
    members: BTreeSet<NodeId>,
}

/// A datagram that has passed all checks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Opened {
    /// The decoded datagram.
    pub datagram: Datagram,
    /// The peer for which an answer must be sealed.
    pub peer: NodeId,
}

#[derive(Debug, Default)]
struct Peer {
    /// Oldest first.
    keys: Vec<StoredKey>,
    /// The key that the other node has most recently proven to have.
    sending_key: Option<KeyId>,
    schedule: ExchangeSchedule,
    has_used_tls: bool,
    /// True if the node has refused TLS, and has not used it since.
    uses_plain_text: bool,
}

#[derive(Debug)]
struct StoredKey {
    key: VoteKey,
    created_at: Instant,
}

impl KeyTable {
    /// Adds a key for receiving. It is used for sending once its owner is known to have it.
    pub fn insert(&mut self, peer: NodeId, key: VoteKey, now: Instant) {
        let record = self.peer_mut(peer);
        if record.keys.len() == MAX_KEYS_PER_PEER {
            record.keys.remove(0);
        }
        record.has_used_tls |= key.owner() == peer;
        record.keys.push(StoredKey { key, created_at: now });
    }

    /// Records that the owner of a key has it, too. Returns the peer, unless the key is gone.
    pub fn confirm(&mut self, id: KeyId) -> Option<NodeId> {
        let (peer, record) = self.find_peer(id)?;
        record.sending_key = Some(id);
        record.uses_plain_text = false;
        record.schedule.on_key_confirmed();
        Some(peer)
    }

    /// Adds a MAC to an encoded datagram. `None` if there is no key for this peer.
    pub fn seal(&mut self, peer: NodeId, datagram: &[u8], now: Instant) -> Option<Vec<u8>> {
        let record = self.peers.get_mut(&peer)?;
        record.schedule.on_datagram_sent(now);
        record.key_mut(record.sending_key?)?.seal(datagram)
    }

    /// Verifies and decodes a datagram with a MAC.
    pub fn open(&mut self, bytes: &[u8]) -> Result<Opened, OpenError> {
        let parts = authenticated::split(bytes).map_err(OpenError::Malformed)?;
        let id = KeyId(parts.header.key_id);
        let (peer, record) = self.find_peer(id).ok_or(OpenError::UnknownKey)?;
        let key = record.key_mut(id).ok_or(OpenError::UnknownKey)?;
        let datagram = key.open(&parts)?;
        if key.owner() == peer {
            record.schedule.on_datagram_received();
        }
        record.sending_key = Some(id);
        record.uses_plain_text = false;
        Ok(Opened { datagram, peer })
    }

    /// Sets the nodes whose keys are never displaced by those of other nodes.
    pub(crate) fn set_members(&mut self, members: BTreeSet<NodeId>) {
        self.members = members;
        self.limit_unknown_peers(MAX_UNKNOWN_PEERS);
    }

    pub(crate) fn has_sending_key(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|record| record.sending_key_created_at().is_some())
    }

    /// True if the node has ever presented a node's certificate to this process.
    pub(crate) fn has_used_tls(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|record| record.has_used_tls)
    }

    pub(crate) fn uses_plain_text(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|record| record.uses_plain_text)
    }

    /// Records a TLS connection with a node.
    pub(crate) fn on_tls_used(&mut self, peer: NodeId) {
        let record = self.peer_mut(peer);
        record.has_used_tls = true;
        record.uses_plain_text = false;
    }

    /// Starts an exchange if the peer's key is missing, old or in doubt, and if the last exchange
    /// was long enough ago. Returns the number of earlier attempts. The caller must then call
    /// [`Self::finish_exchange`].
    pub(crate) fn begin_exchange(&mut self, peer: NodeId, now: Instant) -> Option<usize> {
        let record = self.peer_mut(peer);
        let created_at = record.sending_key_created_at();
        let has_recent_key = created_at.is_some_and(|at| now.since(at) < KEY_RENEWAL_AGE);
        record.schedule.begin(has_recent_key, now)
    }

    /// `falls_back` is true if the peer has refused TLS, and plain text is allowed.
    pub(crate) fn finish_exchange(&mut self, peer: NodeId, falls_back: bool, now: Instant) {
        let Some(record) = self.peers.get_mut(&peer) else { return };
        record.schedule.finish(falls_back && !record.has_used_tls, now);
        if falls_back {
            record.uses_plain_text = true;
            record.sending_key = None;
        }
    }

    pub(crate) fn remove_expired_keys(&mut self, now: Instant) {
        self.retain_keys(|stored| now.since(stored.created_at) < MAX_KEY_AGE);
    }

    pub(crate) fn remove_untrusted_keys(
        &mut self,
        mut is_trusted: impl FnMut(&[CertificateDer<'static>]) -> bool,
    ) {
        self.retain_keys(|stored| is_trusted(stored.key.owner_chain()));
    }

    fn retain_keys(&mut self, mut should_keep: impl FnMut(&StoredKey) -> bool) {
        for record in self.peers.values_mut() {
            record.keys.retain(&mut should_keep);
        }
    }

    fn find_peer(&mut self, id: KeyId) -> Option<(NodeId, &mut Peer)> {
        let has_key = |record: &Peer| record.keys.iter().any(|stored| stored.key.id() == id);
        let (peer, record) = self.peers.iter_mut().find(|(_, record)| has_key(record))?;
        Some((*peer, record))
    }

    fn peer_mut(&mut self, peer: NodeId) -> &mut Peer {
        if !self.peers.contains_key(&peer) && !self.members.contains(&peer) {
            self.limit_unknown_peers(MAX_UNKNOWN_PEERS - 1);
        }
        self.peers.entry(peer).or_default()
    }

    /// Forgets the unknown peers with the oldest keys, until at most `limit` are left.
    fn limit_unknown_peers(&mut self, limit: usize) {
        let unknown = self.peers.iter().filter(|(peer, _)| !self.members.contains(peer));
        let mut by_age: Vec<(Option<Instant>, NodeId)> = unknown
            .map(|(peer, record)| (record.keys.last().map(|stored| stored.created_at), *peer))
            .collect();
        by_age.sort_unstable();
        for (_, peer) in by_age.iter().rev().skip(limit) {
            self.peers.remove(peer);
        }
    }
}

impl Peer {
    fn key_mut(&mut self, id: KeyId) -> Option<&mut VoteKey> {
        self.keys.iter_mut().map(|stored| &mut stored.key).find(|key| key.id() == id)
    }

    fn sending_key_created_at(&self) -> Option<Instant> {
        let stored = self.keys.iter().find(|stored| Some(stored.key.id()) == self.sending_key)?;
        Some(stored.created_at)
    }
}
