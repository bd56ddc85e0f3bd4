//! If a majority of the voters reach each other in both directions, the ensemble elects a leader,
//! commits writes and keeps that leader, however the other links are cut.

mod failover;
mod properties;
mod topologies;

use crate::network::{ConnectFault, MICROS_PER_SECOND, Packet, TestNetwork};
use zabkeeper_core::types::Epoch;
use zabkeeper_core::zab::{Event, ReplicaEvent};

/// A leader without a quorum steps down well within this time.
const SETTLE_SECONDS: u64 = 2;
/// Penalties in elections expire after 30 s.
const BEYOND_PENALTIES_SECONDS: u64 = 40;

/// The packets that one direction of a link loses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cut {
    All,
    Udp,
    Tcp,
}

fn number_from_env(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect(name))
}

impl TestNetwork {
    /// A connection needs both directions, and falls silent without being closed.
    fn cut(&mut self, from: u32, to: u32, cut: Cut) {
        if cut != Cut::Tcp {
            self.blocked_udp.insert((from, to));
        }
        if cut == Cut::Udp {
            return;
        }
        let links = [(from, to), (to, from)];
        self.blocked_tcp.extend(links.map(|link| (link, ConnectFault::Timeout)));
        self.conns.retain(|_, ends| !links.contains(ends));
        for packet in self.packets.values_mut() {
            if let Packet::Connected { from, to, .. } = *packet
                && links.contains(&(from, to))
            {
                *packet = Packet::ConnectFailed { from, to };
            }
        }
    }

    /// Like a cut of TCP, but `follower` notices at once that its connection has ended.
    fn close_and_cut_tcp(&mut self, follower: u32, leader: u32) {
        let (&conn, _) = self.conns.iter().find(|(_, ends)| **ends == (follower, leader)).unwrap();
        self.cut(follower, leader, Cut::Tcp);
        self.handle_event(follower, Event::Closed(conn));
    }

    fn heal_links(&mut self) {
        self.blocked_udp.clear();
        self.blocked_tcp.clear();
    }

    fn propose_at(&mut self, leader: u32) {
        self.handle_event(leader, ReplicaEvent::Propose(vec![b"x".as_slice().into()]));
    }

    /// A deposed leader may not have noticed its successor yet.
    fn newest_leader(&self) -> Option<(Epoch, u32)> {
        let leaders = self.nodes.iter().filter(|(_, node)| node.is_established());
        leaders.map(|(id, node)| (node.status().current, *id)).max()
    }

    /// Returns false as soon as the leader steps down.
    fn keeps_leader(&mut self, leader: u32, seconds: u64) -> bool {
        let until = self.now_micros + seconds * MICROS_PER_SECOND;
        while self.nodes[&leader].is_established() && self.step(until) {}
        self.nodes[&leader].is_established()
    }

    /// Waits up to `max_seconds` for a leader that then stays for `stable_seconds`, and commits a
    /// write. Returns the milliseconds until it was established.
    fn await_stable_leader(
        &mut self,
        max_seconds: u64,
        stable_seconds: u64,
    ) -> Result<u64, String> {
        let started_at = self.now_micros;
        let deadline = started_at + max_seconds * MICROS_PER_SECOND;
        while self.now_micros < deadline {
            let Some((_, leader)) = self.newest_leader() else {
                self.step(deadline);
                continue;
            };
            let millis = (self.now_micros - started_at) / 1000;
            if self.keeps_leader(leader, stable_seconds) {
                let before = self.nodes[&leader].log().last().txid;
                self.propose_at(leader);
                self.advance(10 * self.latency_micros);
                if self.nodes[&leader].status().committed <= before {
                    return Err(format!("n{leader} commits no write"));
                }
                return Ok(millis);
            }
        }
        Err(format!("no stable leader within {max_seconds} s: {:?}", self.recent_notes()))
    }
}
