//! Linearizable reads, as with Raft's ReadIndex.
//!
//! Before a read is answered, a quorum must answer a heartbeat round that began after the read
//! arrived. This proves that this node was still the leader when the read arrived. A follower
//! that forms a quorum with the leader needs no round: see `Leading::on_read_index`.

use crate::types::{ConnId, NodeId, Txid};
use alloc::collections::{BTreeMap, VecDeque};

/// Where a waiting read comes from: from this node's clients, or from a follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ReadOrigin {
    /// A batch of reads from this node's clients, identified by this number.
    Local(u64),
    /// The connection and the id of a follower's READ-INDEX message.
    Follower(ConnId, u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct PendingRead {
    origin: ReadOrigin,
    /// The entry that must be applied before the read is answered.
    index: Txid,
    /// The first heartbeat round that can confirm the read.
    round: u64,
}

/// The heartbeat rounds, and the reads that wait for them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct ReadIndexQueue {
    last_round: u64,
    /// The newest heartbeat round that each follower has answered.
    acked_rounds: BTreeMap<NodeId, u64>,
    pending: VecDeque<PendingRead>,
}

impl ReadIndexQueue {
    /// Adds a read that must see all entries up to `index`. Only a heartbeat round that begins
    /// after this call can confirm the read.
    pub(crate) fn push(&mut self, origin: ReadOrigin, index: Txid) {
        let round = self.last_round + 1;
        mutant!(ReadJoinsRound: round = self.last_round);
        self.pending.push_back(PendingRead { origin, index, round });
    }

    /// Handles a later read index that may be lower. It suffices for all waiting reads.
    pub(crate) fn lower_indexes(&mut self, index: Txid) {
        for read in &mut self.pending {
            read.index = read.index.min(index);
        }
    }

    /// True if a new heartbeat round should begin at once, because no round so far can confirm the
    /// waiting reads.
    pub(crate) fn needs_round(&self) -> bool {
        self.pending.front().is_some_and(|first| first.round > self.last_round)
    }

    /// Begins a heartbeat round and returns its number.
    pub(crate) fn begin_round(&mut self) -> u64 {
        self.last_round += 1;
        self.last_round
    }

    /// The number of the newest heartbeat round.
    pub(crate) fn last_round(&self) -> u64 {
        self.last_round
    }

    /// Records that a follower answered a heartbeat round.
    pub(crate) fn record_ack(&mut self, node: NodeId, round: u64) {
        let newest = self.acked_rounds.entry(node).or_default();
        *newest = round.max(*newest);
    }

    /// Removes and returns the oldest waiting read, if a quorum has answered a heartbeat round that
    /// confirms it.
    pub(crate) fn pop_confirmed(
        &mut self,
        is_quorum: impl FnOnce(&dyn Fn(NodeId) -> bool) -> bool,
    ) -> Option<(ReadOrigin, Txid)> {
        let first = *self.pending.front()?;
        let has_acked =
            |node| self.acked_rounds.get(&node).is_some_and(|round| *round >= first.round);
        if first.round > self.last_round || !is_quorum(&has_acked) {
            return None;
        }
        self.pending.pop_front();
        Some((first.origin, first.index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pop_confirmed(queue: &mut ReadIndexQueue) -> Option<(ReadOrigin, Txid)> {
        queue.pop_confirmed(|has_acked| has_acked(NodeId::new(2)))
    }

    #[test]
    fn read_waits_for_next_heartbeat_round() {
        let mut queue = ReadIndexQueue::default();
        let first = queue.begin_round();
        queue.push(ReadOrigin::Local(1), Txid::ZERO);
        queue.record_ack(NodeId::new(2), first);
        assert_eq!(pop_confirmed(&mut queue), None);
        let second = queue.begin_round();
        assert_eq!(pop_confirmed(&mut queue), None);
        queue.record_ack(NodeId::new(2), second);
        assert_eq!(pop_confirmed(&mut queue), Some((ReadOrigin::Local(1), Txid::ZERO)));
    }

    #[test]
    fn concurrent_reads_share_next_heartbeat_round() {
        let mut queue = ReadIndexQueue::default();
        queue.push(ReadOrigin::Local(1), Txid::ZERO);
        assert!(queue.needs_round());
        let first = queue.begin_round();
        queue.push(ReadOrigin::Local(2), Txid::ZERO);
        queue.push(ReadOrigin::Local(3), Txid::ZERO);
        assert!(!queue.needs_round());
        queue.record_ack(NodeId::new(2), first);
        assert!(pop_confirmed(&mut queue).is_some());
        assert!(queue.needs_round());
        let second = queue.begin_round();
        queue.record_ack(NodeId::new(2), second);
        assert!(pop_confirmed(&mut queue).is_some() && pop_confirmed(&mut queue).is_some());
    }

    #[test]
    fn overlapping_heartbeat_rounds_confirm_reads() {
        let mut queue = ReadIndexQueue::default();
        queue.push(ReadOrigin::Local(1), Txid::ZERO);
        let first = queue.begin_round();
        queue.begin_round();
        queue.begin_round();
        queue.record_ack(NodeId::new(2), first);
        assert!(pop_confirmed(&mut queue).is_some());
    }
}
