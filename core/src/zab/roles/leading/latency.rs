//! Tells a follower's slow disk from its distance. The answer to a heartbeat takes a round trip, and
//! the ACK of a proposal takes a round trip and a flush.

use crate::types::{Instant, Micros, Txid};
use core::mem;

/// A disk counts as late after this many periodic checks in a row have found it so.
const LATE_CHECKS: u8 = 5;

/// Measures the time until a message is answered, for one message at a time.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct ResponseTimer<Id> {
    pending: Option<(Id, Instant)>,
    last: Micros,
}

impl<Id: Ord> ResponseTimer<Id> {
    fn start(&mut self, id: Id, now: Instant) {
        self.pending.get_or_insert((id, now));
    }

    /// Handles the answer to all messages up to `upto`.
    fn stop(&mut self, upto: Id, now: Instant) {
        if let Some((_, started_at)) = self.pending.take_if(|(id, _)| *id <= upto) {
            self.last = now.since(started_at);
        }
    }
}

/// How long a follower takes to answer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Latency {
    heartbeat: ResponseTimer<u64>,
    proposal: ResponseTimer<Txid>,
    /// True if a proposal was pending since the last check. Without one, a check learns nothing.
    was_busy: bool,
    late_checks: u8,
}

impl Latency {
    pub(super) fn on_ping(&mut self, nonce: u64, now: Instant) {
        self.heartbeat.start(nonce, now);
    }

    pub(super) fn on_pong(&mut self, nonce: u64, now: Instant) {
        self.heartbeat.stop(nonce, now);
    }

    pub(super) fn on_propose(&mut self, last: Txid, now: Instant) {
        self.proposal.start(last, now);
        self.was_busy = true;
    }

    pub(super) fn on_ack(&mut self, upto: Txid, now: Instant) {
        self.proposal.stop(upto, now);
    }

    pub(super) const fn round_trip(&self) -> Micros {
        self.heartbeat.last
    }

    /// The time that the disk has added to the last proposal, or to the pending one if that is more.
    pub(super) fn flush_time(&self, now: Instant) -> Micros {
        let pending = self.proposal.pending.map(|(_, started_at)| now.since(started_at));
        let ack_time = self.proposal.last.max(pending.unwrap_or_default());
        Micros::new(ack_time.get().saturating_sub(self.round_trip().get()))
    }

    /// Records whether the disk takes longer than `limit`.
    pub(super) fn check_disk(&mut self, now: Instant, limit: Micros) {
        if mem::replace(&mut self.was_busy, self.proposal.pending.is_some()) {
            let is_late = self.flush_time(now) > limit;
            self.late_checks = if is_late { self.late_checks.saturating_add(1) } else { 0 };
        }
    }

    pub(super) const fn is_disk_late(&self) -> bool {
        self.late_checks >= LATE_CHECKS
    }
}
