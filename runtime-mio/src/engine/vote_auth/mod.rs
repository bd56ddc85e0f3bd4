//! Adds MACs to the datagrams of a node with TLS, and obtains the keys for them.
//!
//! The event loop, the threads of port tests and the threads of key exchanges share one
//! [`VoteAuthenticator`]. None of them holds its lock while it waits.

mod exchange;

pub(super) use exchange::ExchangeError;

use super::peer_policy::PeerPolicy;
use crate::net::{ResolveFn, resolve_with};
use crate::tls::NodeTls;
use crate::vote_keys::{KeyId, KeyTable, Side, VoteKey};
use exchange::KeyExchange;
use std::collections::VecDeque;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::{io, mem, thread};
use zabkeeper_client::parts::Clock;
use zabkeeper_core::types::{Instant, Micros, NodeId};
use zabkeeper_core::zab::Ensemble;

/// Maximum number of datagrams that wait for a key.
const MAX_QUEUED_DATAGRAMS: usize = 256;
/// An older datagram is not sent when its key arrives, because a newer one has replaced it.
const MAX_QUEUE_TIME: Micros = Micros::millis(500);
/// Limits the threads that forged lists of members can cause in the mode `allow`.
const MAX_RUNNING_EXCHANGES: usize = 128;

/// The keys of a node, and the datagrams that wait for them.
pub(crate) struct VoteAuthenticator {
    node: NodeId,
    tls: NodeTls,
    /// A second handle to the election socket.
    socket: UdpSocket,
    resolver: Arc<ResolveFn>,
    peer_policy: PeerPolicy,
    clock: Clock,
    table: Mutex<KeyTable>,
    /// Lock `table` first if both are needed.
    pending: Mutex<PendingWork>,
}

#[derive(Default)]
struct PendingWork {
    datagrams: VecDeque<QueuedDatagram>,
    running_exchanges: usize,
    failures: Vec<ExchangeFailure>,
}

struct QueuedDatagram {
    peer: NodeId,
    addr: SocketAddr,
    bytes: Vec<u8>,
    queued_at: Instant,
}

/// A key exchange that has failed, for the log.
pub(super) struct ExchangeFailure {
    pub(super) peer: NodeId,
    pub(super) address: String,
    pub(super) error: ExchangeError,
}

impl VoteAuthenticator {
    pub(super) fn new(
        node: NodeId,
        tls: NodeTls,
        socket: UdpSocket,
        resolver: Arc<ResolveFn>,
        peer_policy: PeerPolicy,
    ) -> Arc<Self> {
        Arc::new(Self {
            node,
            tls,
            socket,
            resolver,
            peer_policy,
            clock: Clock::start(),
            table: Mutex::default(),
            pending: Mutex::default(),
        })
    }

    pub(super) fn tls(&self) -> &NodeTls {
        &self.tls
    }

    pub(super) fn allows_plain_text(&self) -> bool {
        !self.tls.mode().requires_node_tls()
    }

    pub(super) fn uptime(&self) -> Micros {
        self.clock.monotonic().since(Instant::default())
    }

    pub(super) fn table(&self) -> MutexGuard<'_, KeyTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn pending(&self) -> MutexGuard<'_, PendingWork> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends an encoded datagram with a MAC. Without a key, queues it, and also sends it as it is
    /// if the mode allows that: a MAC hides nothing, so this reveals nothing either.
    pub(super) fn send(&self, peer: NodeId, addr: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        let now = self.clock.monotonic();
        let mut table = self.table();
        if let Some(sealed) = table.seal(peer, bytes, now) {
            return self.socket.send_to(&sealed, addr).map(drop);
        }
        let queue = &mut self.pending().datagrams;
        if queue.len() == MAX_QUEUED_DATAGRAMS {
            queue.pop_front();
        }
        queue.push_back(QueuedDatagram { peer, addr, bytes: bytes.to_vec(), queued_at: now });
        if self.allows_plain_text() {
            self.socket.send_to(bytes, addr)?;
        }
        Ok(())
    }

    /// Drops expired keys, and requests those that are missing or old. So a fail-over usually
    /// finds all keys in place.
    pub(super) fn refresh_keys(self: &Arc<Self>, ensemble: &Ensemble) {
        let members = ensemble.members();
        let mut table = self.table();
        table.set_members(members.clone());
        table.remove_expired_keys(self.clock.monotonic());
        drop(table);
        for member in members.into_iter().filter(|member| *member != self.node) {
            self.request_key_if_needed(member, ensemble);
        }
    }

    /// Starts an exchange with a member, unless its key is good, or the last attempt was recent.
    pub(super) fn request_key_if_needed(self: &Arc<Self>, peer: NodeId, ensemble: &Ensemble) {
        let Some(attempt) = self.table().begin_exchange(peer, self.clock.monotonic()) else {
            return;
        };
        let mut addresses = ensemble.message_addresses(peer);
        addresses.retain(|address| self.peer_policy.may_contact(address));
        let address = attempt.checked_rem(addresses.len()).and_then(|index| addresses.get(index));
        if !address.is_some_and(|address| self.spawn_exchange(peer, address, true)) {
            self.table().finish_exchange(peer, false, self.clock.monotonic());
        }
    }

    /// Starts an exchange with an address that the membership may not contain yet.
    pub(super) fn request_key_at(self: &Arc<Self>, peer: NodeId, address: &str) {
        self.spawn_exchange(peer, address, false);
    }

    /// Derives the key of an exchange that `owner` has started. `generation` is that of the files
    /// with which the connection was verified.
    pub(super) fn accept_exchange(
        &self,
        connection: &rustls::Connection,
        generation: u64,
        owner: NodeId,
    ) -> Result<KeyId, ExchangeError> {
        let key = VoteKey::export(connection, Side::Acceptor, self.node, owner)?;
        self.insert_key(owner, key, generation)
    }

    /// Records that the other node has a key, and sends the datagrams that have waited for it.
    pub(super) fn confirm_key(&self, id: KeyId) {
        let now = self.clock.monotonic();
        let mut table = self.table();
        let Some(peer) = table.confirm(id) else { return };
        self.pending().datagrams.retain(|queued| {
            if queued.peer == peer
                && now.since(queued.queued_at) < MAX_QUEUE_TIME
                && let Some(sealed) = table.seal(peer, &queued.bytes, now)
            {
                // Ignore errors, because datagrams are sent repeatedly anyway.
                let _ = self.socket.send_to(&sealed, queued.addr);
            }
            queued.peer != peer
        });
    }

    pub(super) fn take_failures(&self) -> Vec<ExchangeFailure> {
        mem::take(&mut self.pending().failures)
    }

    fn insert_key(
        &self,
        peer: NodeId,
        key: VoteKey,
        generation: u64,
    ) -> Result<KeyId, ExchangeError> {
        let mut table = self.table();
        // The event loop checks all keys once after a reload, and may have done so already.
        if generation != self.tls.generation() {
            return Err(ExchangeError::Reloaded);
        }
        let id = key.id();
        table.insert(peer, key, self.clock.monotonic());
        Ok(id)
    }

    /// Returns false if no thread could be started. `is_scheduled` is true if the table waits for
    /// the result.
    fn spawn_exchange(self: &Arc<Self>, peer: NodeId, address: &str, is_scheduled: bool) -> bool {
        let mut pending = self.pending();
        if pending.running_exchanges == MAX_RUNNING_EXCHANGES {
            return false;
        }
        let task = ExchangeTask {
            authenticator: Arc::downgrade(self),
            tls: self.tls.clone(),
            resolver: Arc::clone(&self.resolver),
            node: self.node,
            peer,
            address: address.to_owned(),
            is_scheduled,
        };
        let thread = thread::Builder::new().name("key exchange".to_owned());
        let has_started = thread.spawn(move || task.run()).is_ok();
        pending.running_exchanges += usize::from(has_started);
        has_started
    }
}

/// A key exchange that this node starts, on a thread of its own.
struct ExchangeTask {
    /// Weak, so that the thread does not keep the election port open after the node has stopped.
    authenticator: Weak<VoteAuthenticator>,
    tls: NodeTls,
    resolver: Arc<ResolveFn>,
    node: NodeId,
    peer: NodeId,
    address: String,
    is_scheduled: bool,
}

impl ExchangeTask {
    fn run(self) {
        let result = self.obtain_key();
        let Some(authenticator) = self.authenticator.upgrade() else { return };
        let falls_back =
            matches!(result, Err(ExchangeError::NoTls)) && authenticator.allows_plain_text();
        if self.is_scheduled {
            let now = authenticator.clock.monotonic();
            authenticator.table().finish_exchange(self.peer, falls_back, now);
        }
        let mut pending = authenticator.pending();
        pending.running_exchanges -= 1;
        if let Err(error) = result
            && !falls_back
            && pending.failures.len() < MAX_RUNNING_EXCHANGES
        {
            pending.failures.push(ExchangeFailure {
                peer: self.peer,
                address: self.address,
                error,
            });
        }
    }

    fn obtain_key(&self) -> Result<(), ExchangeError> {
        let addr = resolve_with(&*self.resolver, &self.address)?;
        let generation = self.tls.generation();
        let (exchange, key) = KeyExchange::begin(&self.tls, self.node, addr)?;
        let Some(authenticator) = self.authenticator.upgrade() else { return Ok(()) };
        let id = authenticator.insert_key(self.peer, key, generation)?;
        authenticator.confirm_key(id);
        drop(authenticator);
        exchange.confirm()
    }
}
