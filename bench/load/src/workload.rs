//! Selects the next request.

use crate::driver::{Op, RequestOutcome, XorShiftRng};
use crate::keys::WATCHED_KEY;
use std::collections::VecDeque;

/// The operations of a load, each with its share of the requests.
#[derive(Clone, Debug)]
pub struct OpMix {
    shares: Vec<(Op, f64)>,
    remainder: Op,
}

impl OpMix {
    /// A load that consists of one operation.
    pub fn only(op: Op) -> Self {
        Self { shares: Vec::new(), remainder: op }
    }

    /// Gives `op` a share of all requests, from 0 to 1. The first operation keeps the rest.
    #[must_use]
    pub fn with(mut self, op: Op, share: f64) -> Self {
        self.shares.push((op, share));
        self
    }

    fn choose(&self, rng: &mut XorShiftRng) -> Op {
        let mut point = f64::from(rng.below(u32::MAX)) / f64::from(u32::MAX);
        for &(op, share) in &self.shares {
            if point < share {
                return op;
            }
            point -= share;
        }
        self.remainder
    }
}

/// Determines which requests the generator sends.
#[derive(Debug)]
pub(crate) enum Phase {
    /// Creates no requests. The generator only waits for answers.
    Idle,
    /// Sends the operations of the mix, for random keys.
    Random,
    /// Sends one request for each key, and repeats those that fail.
    Batch { op: Op, unsent_keys: VecDeque<u32>, remaining_count: usize },
}

/// The effect of a watch event on the latest [`Op::WatchedWrite`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum EventProgress {
    Incomplete,
    Complete { sent_at_micros: u64 },
    Unexpected,
}

/// The source of requests, and what it must remember about earlier ones.
#[derive(Debug)]
pub(crate) struct Workload {
    pub(crate) phase: Phase,
    key_count: u32,
    mix: OpMix,
    rng: XorShiftRng,
    next_inserted_key: u32,
    /// Additional keys that certainly exist, oldest first.
    inserted_keys: VecDeque<u32>,
    watched_write_at_micros: u64,
    missing_event_count: u32,
}

impl Workload {
    pub(crate) fn new(key_count: u32, mix: OpMix) -> Self {
        Self {
            phase: Phase::Idle,
            key_count,
            mix,
            rng: XorShiftRng::new(),
            next_inserted_key: 0,
            inserted_keys: VecDeque::new(),
            watched_write_at_micros: 0,
            missing_event_count: 0,
        }
    }

    /// Returns the next request. `None` if there is nothing to request at the moment.
    pub(crate) fn next_request(&mut self, now: u64, conn_count: u32) -> Option<(Op, u32)> {
        match &mut self.phase {
            Phase::Idle => None,
            Phase::Random => self.random_request(now, conn_count),
            Phase::Batch { op, unsent_keys, .. } => Some((*op, unsent_keys.pop_front()?)),
        }
    }

    fn random_request(&mut self, now: u64, conn_count: u32) -> Option<(Op, u32)> {
        match self.mix.choose(&mut self.rng) {
            Op::Delete if !self.inserted_keys.is_empty() => {
                Some((Op::Delete, self.inserted_keys.pop_front()?))
            }
            Op::Insert | Op::Delete => {
                self.next_inserted_key += 1;
                Some((Op::Insert, self.next_inserted_key))
            }
            Op::WatchedWrite if self.missing_event_count > 0 => None,
            Op::WatchedWrite => {
                self.watched_write_at_micros = now;
                self.missing_event_count = conn_count;
                Some((Op::WatchedWrite, WATCHED_KEY))
            }
            op => Some((op, self.rng.below(self.key_count))),
        }
    }

    /// Records the result of a request for this key.
    pub(crate) fn record_outcome(&mut self, op: Op, key: u32, outcome: RequestOutcome) {
        let is_success = outcome == RequestOutcome::Success;
        match &mut self.phase {
            Phase::Batch { remaining_count, .. } if is_success => *remaining_count -= 1,
            Phase::Batch { unsent_keys, .. } => unsent_keys.push_front(key),
            _ if op == Op::Insert && is_success => self.inserted_keys.push_back(key),
            Phase::Idle | Phase::Random => {}
        }
    }

    pub(crate) fn record_event(&mut self) -> EventProgress {
        let Some(missing_count) = self.missing_event_count.checked_sub(1) else {
            return EventProgress::Unexpected;
        };
        self.missing_event_count = missing_count;
        if missing_count == 0 {
            EventProgress::Complete { sent_at_micros: self.watched_write_at_micros }
        } else {
            EventProgress::Incomplete
        }
    }

    pub(crate) fn missing_event_count(&self) -> u32 {
        self.missing_event_count
    }

    pub(crate) fn take_inserted_keys(&mut self) -> VecDeque<u32> {
        std::mem::take(&mut self.inserted_keys)
    }

    /// Number of requests that have not succeeded yet. `None` unless a batch is running.
    pub(crate) fn remaining_in_batch(&self) -> Option<usize> {
        match self.phase {
            Phase::Batch { remaining_count, .. } => Some(remaining_count),
            Phase::Idle | Phase::Random => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(mix: OpMix) -> Workload {
        Workload { phase: Phase::Random, ..Workload::new(10, mix) }
    }

    #[test]
    fn requests_follow_their_shares_and_keys_are_uniform() {
        let mut workload = running(OpMix::only(Op::Read).with(Op::Write, 0.25).with(Op::List, 0.5));
        let (mut writes, mut lists, mut keys) = (0, 0, [0; 10]);
        for _ in 0..10_000 {
            let (op, key) = workload.next_request(0, 1).unwrap();
            writes += u32::from(op == Op::Write);
            lists += u32::from(op == Op::List);
            keys[key as usize] += 1;
        }
        assert!((2_300..2_700).contains(&writes), "{writes}");
        assert!((4_800..5_200).contains(&lists), "{lists}");
        assert!(keys.iter().all(|times| (900..1_100).contains(times)), "{keys:?}");
    }

    #[test]
    fn failed_request_of_a_batch_is_retried() {
        let mut workload = running(OpMix::only(Op::Write));
        workload.phase =
            Phase::Batch { op: Op::Create, unsent_keys: [0, 1].into(), remaining_count: 2 };
        assert_eq!(workload.next_request(0, 1), Some((Op::Create, 0)));
        assert_eq!(workload.next_request(0, 1), Some((Op::Create, 1)));
        assert_eq!(workload.next_request(0, 1), None);
        workload.record_outcome(Op::Create, 1, RequestOutcome::Success);
        workload.record_outcome(Op::Create, 0, RequestOutcome::Refused);
        assert_eq!(workload.next_request(0, 1), Some((Op::Create, 0)));
        workload.record_outcome(Op::Create, 0, RequestOutcome::Success);
        assert_eq!(workload.remaining_in_batch(), Some(0));
    }

    #[test]
    fn only_keys_that_certainly_exist_are_deleted() {
        let mut workload = running(OpMix::only(Op::Delete));
        assert_eq!(workload.next_request(0, 1), Some((Op::Insert, 1)));
        assert_eq!(workload.next_request(0, 1), Some((Op::Insert, 2)));
        workload.record_outcome(Op::Insert, 1, RequestOutcome::Lost);
        workload.record_outcome(Op::Insert, 2, RequestOutcome::Success);
        assert_eq!(workload.next_request(0, 1), Some((Op::Delete, 2)));
        assert_eq!(workload.next_request(0, 1), Some((Op::Insert, 3)));
    }

    #[test]
    fn a_watched_write_is_complete_after_one_event_for_each_connection() {
        let mut workload = running(OpMix::only(Op::WatchedWrite));
        assert_eq!(workload.next_request(7, 2), Some((Op::WatchedWrite, WATCHED_KEY)));
        assert_eq!(workload.record_event(), EventProgress::Incomplete);
        assert_eq!(workload.next_request(8, 2), None);
        assert_eq!(workload.record_event(), EventProgress::Complete { sent_at_micros: 7 });
        assert_eq!(workload.record_event(), EventProgress::Unexpected);
        assert_eq!(workload.next_request(9, 2), Some((Op::WatchedWrite, WATCHED_KEY)));
    }
}
