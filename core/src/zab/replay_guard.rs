//! Replay protection for votes.
//!
//! Votes are sent as datagrams, which may be late, duplicated or forged. So each datagram carries a
//! [`ReplayStamp`]. It contains a random number that identifies the sender's process, a sequence
//! number, a challenge for the receiver, and the response to the receiver's challenge.
//!
//! A receiver sends its challenges only to the addresses of members, and trusts a process that has
//! answered its challenge. From then on, each datagram from this process must have a higher
//! sequence number than the previous one. The receiver ignores all other datagrams, but may reply
//! with a challenge.
//!
//! An answer also proves that datagrams pass in both directions. So each election begins with new
//! challenges, which the trusted processes must answer too.

use crate::types::{Instant, Micros, NodeId, Rng};
use crate::zab::config::Config;
use crate::zab::message::ReplayStamp;
use alloc::collections::BTreeMap;

/// The maximum number of replies to one member within one window (see
/// [`ReplayGuard::try_acquire_reply_permit`]). This limit prevents forged datagrams from causing a
/// flood of replies.
const MAX_REPLIES_PER_WINDOW: u32 = 32;

/// The state of replay protection for this process's own datagrams, and for those of the other
/// members.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ReplayGuard {
    process_id: u64,
    last_seq: u64,
    rng: Rng,
    peers: BTreeMap<NodeId, PeerRecord>,
    /// Disables replay protection for the exhaustive state-space search, because stamps would make
    /// equivalent states differ.
    #[cfg(feature = "explore")]
    pub(crate) disabled: bool,
}

/// The replay protection state of another member.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct PeerRecord {
    /// Identifies the trusted process of the member; 0 if there is none.
    process_id: u64,
    /// The highest sequence number received from the trusted process.
    highest_seq: u64,
    last_accepted_at: Instant,
    /// The challenge that a new process of the member must answer before this node trusts it.
    our_challenge: u64,
    /// True if the trusted process must also answer that challenge before its votes count again.
    is_challenged: bool,
    /// The latest challenge that the trusted process has sent to this node.
    their_challenge: u64,
    /// The number of replies sent to the member since the time `window_start`.
    replies_in_window: u32,
    window_start: Instant,
}

/// The result of checking a datagram's stamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Freshness {
    /// The datagram is ignored, because its sender has not answered this node's challenge.
    Unverified,
    /// The datagram is ignored, because it is a late or repeated datagram from a trusted process. A
    /// node that looks for a leader does not reply to it.
    Stale,
    /// The datagram is accepted as the next one from a trusted process.
    Fresh,
    /// The datagram is accepted as the first one from a process that has just answered the
    /// challenge.
    NewlyVerified,
}

impl Freshness {
    /// True if the datagram is accepted.
    pub(crate) fn is_accepted(self) -> bool {
        matches!(self, Self::Fresh | Self::NewlyVerified)
    }
}

impl ReplayGuard {
    #[cfg_attr(not(feature = "explore"), expect(unused_variables, reason = "for the search"))]
    pub(crate) fn new(cfg: &Config, mut rng: Rng) -> Self {
        Self {
            process_id: rng.next_u64() | 1,
            last_seq: 0,
            rng,
            peers: BTreeMap::new(),
            #[cfg(feature = "explore")]
            disabled: cfg.disables_replay_guard,
        }
    }

    fn peer_mut(&mut self, node: NodeId) -> &mut PeerRecord {
        let rng = &mut self.rng;
        self.peers.entry(node).or_insert_with(|| PeerRecord {
            process_id: 0,
            highest_seq: 0,
            last_accepted_at: Instant::default(),
            our_challenge: rng.next_u64() | 1,
            is_challenged: false,
            their_challenge: 0,
            replies_in_window: 0,
            window_start: Instant::default(),
        })
    }

    /// Creates the stamp of the next datagram to a member. The stamp answers the challenge
    /// `challenge` or, if this is `None`, the latest challenge from the member's trusted process.
    pub(crate) fn next_stamp(&mut self, to: NodeId, challenge: Option<u64>) -> ReplayStamp {
        #[cfg(feature = "explore")]
        if self.disabled {
            return ReplayStamp::default();
        }
        self.last_seq += 1;
        let process_id = self.process_id;
        let seq = self.last_seq;
        let peer = self.peer_mut(to);
        ReplayStamp {
            boot: process_id,
            seq,
            asks: peer.our_challenge,
            answers: challenge.unwrap_or(peer.their_challenge),
        }
    }

    /// Checks the stamp of a datagram from a member.
    ///
    /// If this node accepts a forged datagram with a high sequence number, it ignores the member's
    /// real datagrams, because their numbers are lower. So if no datagram was accepted for the time
    /// `reset_after`, a datagram that answers the challenge is accepted despite a lower number.
    pub(crate) fn check_stamp(
        &mut self,
        from: NodeId,
        stamp: ReplayStamp,
        now: Instant,
        reset_after: Micros,
    ) -> Freshness {
        #[cfg(feature = "explore")]
        if self.disabled {
            return Freshness::Fresh;
        }
        let next_challenge = self.rng.next_u64() | 1;
        let peer = self.peer_mut(from);
        let is_trusted = peer.process_id == stamp.boot && peer.process_id != 0;
        let updated = PeerRecord {
            process_id: stamp.boot,
            highest_seq: stamp.seq,
            last_accepted_at: now,
            their_challenge: stamp.asks,
            ..*peer
        };
        let is_next = is_trusted && stamp.seq > peer.highest_seq;
        if is_next && !peer.is_challenged {
            *peer = updated;
            return Freshness::Fresh;
        }
        if is_next {
            // If the direct reply is lost, the next vote answers the member's challenge.
            peer.their_challenge = stamp.asks;
        }
        let may_verify = is_next || !is_trusted || now >= peer.last_accepted_at.after(reset_after);
        if may_verify && stamp.answers == peer.our_challenge && stamp.boot != 0 {
            // Each challenge is used only once, so that an attacker cannot replay a recorded
            // response.
            *peer = PeerRecord { our_challenge: next_challenge, is_challenged: false, ..updated };
            return Freshness::NewlyVerified;
        }
        if may_verify { Freshness::Unverified } else { Freshness::Stale }
    }

    /// Ignores each member until it has answered a new challenge, which proves that datagrams pass in
    /// both directions.
    pub(crate) fn renew_challenges(&mut self) {
        mutant!(CountOneWayVotes => return);
        for peer in self.peers.values_mut() {
            peer.is_challenged = true;
            peer.our_challenge = self.rng.next_u64() | 1;
        }
    }

    /// Counts a reply to a member. Returns false if the reply must not be sent, because it would
    /// exceed the limit of [`MAX_REPLIES_PER_WINDOW`] within the time `window`.
    pub(crate) fn try_acquire_reply_permit(
        &mut self,
        to: NodeId,
        now: Instant,
        window: Micros,
    ) -> bool {
        let peer = self.peer_mut(to);
        if now >= peer.window_start.after(window) {
            peer.window_start = now;
            peer.replies_in_window = 0;
        }
        peer.replies_in_window = peer.replies_in_window.saturating_add(1);
        peer.replies_in_window <= MAX_REPLIES_PER_WINDOW
    }

    #[cfg(feature = "explore")]
    pub(crate) fn rebase(&mut self) {
        self.peers.clear();
        self.rng = Rng::new(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE_A: NodeId = NodeId::new(1);
    const NODE_B: NodeId = NodeId::new(2);
    const RESET_AFTER: Micros = Micros::millis(500);

    fn at_millis(millis: u64) -> Instant {
        Instant::from_micros(millis * 1000)
    }

    fn new_guard(seed: u64) -> ReplayGuard {
        ReplayGuard::new(&Config::new(NODE_A), Rng::new(seed))
    }

    /// Two processes that trust each other, because each has answered the other's challenge.
    fn verified_pair() -> (ReplayGuard, ReplayGuard) {
        let mut a = new_guard(1);
        let mut b = new_guard(2);
        let hello = a.next_stamp(NODE_B, None);
        assert_eq!(b.check_stamp(NODE_A, hello, at_millis(0), RESET_AFTER), Freshness::Unverified);
        let reply = b.next_stamp(NODE_A, Some(hello.asks));
        assert_eq!(
            a.check_stamp(NODE_B, reply, at_millis(0), RESET_AFTER),
            Freshness::NewlyVerified
        );
        let proof = a.next_stamp(NODE_B, None);
        assert_eq!(
            b.check_stamp(NODE_A, proof, at_millis(0), RESET_AFTER),
            Freshness::NewlyVerified
        );
        (a, b)
    }

    #[test]
    fn verified_process_is_accepted_only_with_rising_seq() {
        let (mut a, mut b) = verified_pair();
        let old = b.next_stamp(NODE_A, None);
        let new = b.next_stamp(NODE_A, None);
        assert_eq!(a.check_stamp(NODE_B, new, at_millis(1), RESET_AFTER), Freshness::Fresh);
        assert_eq!(
            a.check_stamp(NODE_B, new, at_millis(1), RESET_AFTER),
            Freshness::Stale,
            "twice"
        );
        assert_eq!(a.check_stamp(NODE_B, old, at_millis(1), RESET_AFTER), Freshness::Stale, "late");
    }

    #[test]
    fn trusted_process_counts_again_once_it_has_answered_a_new_challenge() {
        let (mut a, mut b) = verified_pair();
        let check = |guard: &mut ReplayGuard, from, stamp| {
            guard.check_stamp(from, stamp, at_millis(1), RESET_AFTER)
        };
        let old = b.next_stamp(NODE_A, None);
        assert_eq!(check(&mut a, NODE_B, old), Freshness::Fresh);
        a.renew_challenges();
        b.renew_challenges();
        assert_eq!(check(&mut a, NODE_B, old), Freshness::Stale);
        assert_eq!(check(&mut a, NODE_B, b.next_stamp(NODE_A, None)), Freshness::Unverified);
        assert_eq!(check(&mut b, NODE_A, a.next_stamp(NODE_B, None)), Freshness::NewlyVerified);
        assert_eq!(check(&mut a, NODE_B, b.next_stamp(NODE_A, None)), Freshness::NewlyVerified);
        assert_eq!(check(&mut a, NODE_B, b.next_stamp(NODE_A, None)), Freshness::Fresh);
    }

    #[test]
    fn stamps_from_before_a_restart_are_rejected() {
        let (mut a, mut b) = verified_pair();
        let recorded: [ReplayStamp; 3] = core::array::from_fn(|_| b.next_stamp(NODE_A, None));
        for stamp in recorded {
            a.check_stamp(NODE_B, stamp, at_millis(1), RESET_AFTER);
        }
        // Node B restarts, and A accepts its new process.
        let mut restarted_b = new_guard(3);
        let hello = restarted_b.next_stamp(NODE_A, None);
        assert_eq!(a.check_stamp(NODE_B, hello, at_millis(2), RESET_AFTER), Freshness::Unverified);
        let reply = a.next_stamp(NODE_B, Some(hello.asks));
        assert_eq!(
            restarted_b.check_stamp(NODE_A, reply, at_millis(2), RESET_AFTER),
            Freshness::NewlyVerified
        );
        let proof = restarted_b.next_stamp(NODE_A, None);
        assert_eq!(
            a.check_stamp(NODE_B, proof, at_millis(2), RESET_AFTER),
            Freshness::NewlyVerified
        );
        for stamp in recorded {
            assert_eq!(
                a.check_stamp(NODE_B, stamp, at_millis(3), RESET_AFTER),
                Freshness::Unverified
            );
        }
        // Node A restarts too, and still rejects the stamps of B's first process.
        let mut restarted = new_guard(4);
        for stamp in recorded {
            assert_eq!(
                restarted.check_stamp(NODE_B, stamp, at_millis(3), RESET_AFTER),
                Freshness::Unverified
            );
        }
    }

    #[test]
    fn forged_high_seq_blocks_peer_only_until_reset() {
        let (mut a, mut b) = verified_pair();
        let forged = ReplayStamp { seq: u64::MAX, ..b.next_stamp(NODE_A, None) };
        assert_eq!(a.check_stamp(NODE_B, forged, at_millis(10), RESET_AFTER), Freshness::Fresh);
        // The forged datagram has the highest possible sequence number, so A ignores the honest
        // datagrams of B. But each datagram from A contains a challenge. Once `RESET_AFTER` has
        // passed, A accepts a datagram from B that answers the challenge.
        let stamp_from_a = a.next_stamp(NODE_B, None);
        b.check_stamp(NODE_A, stamp_from_a, at_millis(11), RESET_AFTER);
        let honest = b.next_stamp(NODE_A, None);
        assert_eq!(a.check_stamp(NODE_B, honest, at_millis(12), RESET_AFTER), Freshness::Stale);
        let honest = b.next_stamp(NODE_A, None);
        assert_eq!(
            a.check_stamp(NODE_B, honest, at_millis(510), RESET_AFTER),
            Freshness::NewlyVerified
        );
        let honest = b.next_stamp(NODE_A, None);
        assert_eq!(a.check_stamp(NODE_B, honest, at_millis(511), RESET_AFTER), Freshness::Fresh);
    }

    #[test]
    fn replies_to_a_flood_are_rate_limited() {
        let mut a = new_guard(1);
        let window = Micros::millis(50);
        let answered = (0..10_000)
            .filter(|i| a.try_acquire_reply_permit(NODE_B, at_millis(i / 100), window))
            .count();
        assert_eq!(answered, 2 * MAX_REPLIES_PER_WINDOW as usize);
    }
}
