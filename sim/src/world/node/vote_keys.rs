//! With TLS, the datagrams between two processes are lost until one has connected to the other.

use crate::model::event::WorldEvent;
use crate::model::vote_keys::{EXCHANGE_TIMEOUT_MICROS, VoteKey};
use crate::world::World;
use zabkeeper_core::types::{NodeId, RngExt};

/// One round trip each for TCP, TLS and the node ids.
const EXCHANGE_MESSAGE_COUNT: u64 = 6;

impl World {
    pub(super) fn vote_key_mut(&mut self, node: NodeId, peer: NodeId) -> Option<&mut VoteKey> {
        Some(self.host_mut(node).process.as_mut()?.vote_keys.entry(peer).or_default())
    }

    /// True if `to` can verify a datagram from `from`. If not, `from` may begin a key exchange.
    pub(super) fn has_vote_key(&mut self, from: NodeId, to: NodeId) -> bool {
        if !self.plan.options.security.as_ref().is_some_and(|options| options.has_vote_keys) {
            return true;
        }
        let now = self.now;
        let peer = self.host(to);
        let peer_boot = peer.process.as_ref().map(|_| peer.boot_count);
        let Some(key) = self.vote_key_mut(from, to) else { return false };
        if peer_boot.is_some_and(|boot| key.is_shared_with(boot)) {
            return true;
        }
        if key.on_datagram_lost(now) {
            let latency = self.plan.options.net.latency_min..=self.plan.options.net.latency_max;
            let host = self.host_mut(from);
            let delay = EXCHANGE_MESSAGE_COUNT * host.rng.between(*latency.start(), *latency.end());
            let event = WorldEvent::KeyExchange { from, boot: host.boot_count, to };
            self.queue.push(now + delay, event);
        }
        self.count_event("vote keys: datagram without a key");
        false
    }

    /// Ends a key exchange that `from` has begun.
    pub(crate) fn on_key_exchange(&mut self, from: NodeId, boot: u64, to: NodeId) {
        if !self.is_running(from, boot) {
            return;
        }
        let now = self.now;
        let is_cut = self.net.is_stream_cut(from, to) || self.net.is_stream_cut(to, from);
        let is_refused = !is_cut && self.host(to).process.is_none();
        if is_cut || !self.host(to).is_active() || !self.host(from).is_active() {
            self.count_event("vote keys: exchange failed");
            if let Some(key) = self.vote_key_mut(from, to) {
                key.on_exchange_failed(if is_refused {
                    now
                } else {
                    now + EXCHANGE_TIMEOUT_MICROS
                });
            }
            return;
        }
        self.count_event("vote keys: exchanged");
        for (node, peer) in [(from, to), (to, from)] {
            let peer_boot = self.host(peer).boot_count;
            let key = self.vote_key_mut(node, peer);
            if let Some(vote) = key.and_then(|key| key.on_exchanged(peer_boot, now)) {
                self.transmit_vote(node, peer, vote);
            }
        }
    }
}
