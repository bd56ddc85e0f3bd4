//! A pure function that decides how a leader synchronises a follower's log with its own.

use crate::zab::history::entry::Position;
use crate::zab::message::EpochAck;

/// The ways to synchronise a follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SyncKind {
    /// DIFF: the follower's log is a prefix of the leader's. Send the missing entries.
    Diff,
    /// TRUNC: the follower's log has a tail that the leader's log lacks. Truncate it, then send the
    /// missing entries.
    Trunc,
    /// SNAP: the follower's log ends before the start of the leader's. Send a snapshot, then the
    /// later entries.
    Snap,
}

/// The plan to synchronise one follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SyncPlan {
    /// Send the entries after this position, which is the end of the follower's log.
    Diff(Position),
    /// Truncate the follower's log to this position, then send the entries after it. The follower
    /// checks that both histories are equal up to this position, and that it loses no committed
    /// entry.
    Trunc(Position),
    /// Send a snapshot, then the later entries.
    Snap,
}

impl SyncPlan {
    /// The way in which this plan synchronises the follower.
    pub fn kind(&self) -> SyncKind {
        match self {
            Self::Diff(_) => SyncKind::Diff,
            Self::Trunc(_) => SyncKind::Trunc,
            Self::Snap => SyncKind::Snap,
        }
    }
}

/// Decides how to synchronise a follower. The follower's last entry may be missing from the
/// leader's log even if its txid is within the range of that log, because a deposed leader may have
/// created the entry.
///
/// `floor` is the last position of the leader's history at or before the follower's last entry. It
/// is `None` if the leader's log, in memory and on disk, does not reach back that far.
pub(crate) fn plan_sync(follower: &EpochAck, floor: Option<Position>) -> SyncPlan {
    let last = follower.last;
    match floor {
        // The follower's log ends before the leader's log starts. The leader's snapshot contains
        // everything up to that start, so it covers the follower's whole log.
        None => SyncPlan::Snap,
        Some(floor) if floor == last => SyncPlan::Diff(last),
        // The leader's log lacks the follower's last entry, so the follower truncates its log. If
        // the leader has a different entry with the same txid, the follower detects the different
        // digests and halts.
        Some(floor) => SyncPlan::Trunc(floor),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Epoch, NodeId, Txid, WallTime};
    use crate::zab::history::entry::{Entry, EntryBody};
    use crate::zab::history::log::Log;
    use crate::zab::history::record::LogBase;
    use crate::zab::membership::{config::Membership, member::Member};
    use alloc::collections::BTreeMap;
    use alloc::string::String;
    use alloc::sync::Arc;

    fn txid(epoch: u64, counter: u64) -> Txid {
        Txid::new(Epoch::new(epoch), counter).unwrap()
    }

    /// Creates a log with these txids. Logs with a different `salt` have different entries under
    /// the same txids.
    fn log(txids: &[(u64, u64)], salt: &str) -> Log {
        let member = Member::initial(String::new(), String::new());
        let members = BTreeMap::from([(NodeId::new(1), member)]);
        let membership = Arc::new(Membership::initial(members));
        let mut log = Log::new(LogBase { at: Position::ZERO, membership });
        for (epoch, counter) in txids {
            let body = EntryBody::Command(salt.as_bytes().into());
            let next =
                Entry::new(log.last(), txid(*epoch, *counter), WallTime::default(), None, body);
            log.append(next).unwrap();
        }
        log
    }

    fn epoch_ack_for(follower: &Log) -> EpochAck {
        EpochAck {
            epoch: Epoch::new(9),
            counted: true,
            current: follower.last().txid.epoch(),
            last: follower.last(),
            base: follower.base().at.txid,
            commit: follower.base().at.txid,
            staged: None,
        }
    }

    fn plan_of(follower: &Log, leader: &Log) -> SyncPlan {
        let ack = epoch_ack_for(follower);
        plan_sync(&ack, leader.floor(ack.last.txid))
    }

    const HISTORY: &[(u64, u64)] = &[(1, 1), (1, 2), (2, 1), (2, 2), (4, 1)];

    #[test]
    fn an_equal_log_needs_an_empty_diff() {
        let leader = log(HISTORY, "x");
        assert_eq!(plan_of(&leader, &leader), SyncPlan::Diff(leader.last()));
    }

    #[test]
    fn prefix_log_gets_diff() {
        let leader = log(HISTORY, "x");
        let follower = log(&HISTORY[..3], "x");
        assert_eq!(plan_of(&follower, &leader), SyncPlan::Diff(follower.last()));
        let empty = log(&[], "x");
        assert_eq!(plan_of(&empty, &leader), SyncPlan::Diff(Position::ZERO));
    }

    #[test]
    fn a_divergent_tail_is_truncated_at_the_last_common_entry() {
        let leader = log(HISTORY, "x");
        // The follower's log ends with an entry that the leader lacks: 2.3 in the first case, 3.1
        // in the second. Both txids are within the range of the leader's log.
        let follower = log(&[(1, 1), (1, 2), (2, 1), (2, 2), (2, 3)], "x");
        let at = leader.position_at(txid(2, 2)).unwrap();
        assert_eq!(plan_of(&follower, &leader), SyncPlan::Trunc(at));
        let follower = log(&[(1, 1), (1, 2), (3, 1)], "x");
        assert_eq!(plan_of(&follower, &leader), SyncPlan::Trunc(at));
    }

    #[test]
    fn longer_follower_log_is_truncated_to_leader_end() {
        let leader = log(HISTORY, "x");
        let follower = log(&[(1, 1), (1, 2), (2, 1), (2, 2), (4, 1), (4, 2)], "x");
        assert_eq!(plan_of(&follower, &leader), SyncPlan::Trunc(leader.last()));
    }

    #[test]
    fn follower_before_log_start_gets_snapshot() {
        let mut leader = log(HISTORY, "x");
        leader.prune(leader.position_at(txid(2, 1)).unwrap());
        let follower = log(&HISTORY[..2], "x");
        assert_eq!(plan_of(&follower, &leader), SyncPlan::Snap);
        assert_eq!(plan_of(&log(&[], "x"), &leader), SyncPlan::Snap);
        let at_log_start = log(&HISTORY[..3], "x");
        assert_eq!(plan_of(&at_log_start, &leader), SyncPlan::Diff(at_log_start.last()));
    }

    #[test]
    fn followers_detect_equal_txids_of_different_histories() {
        let leader = log(HISTORY, "x");
        let follower = log(HISTORY, "y");
        assert_eq!(plan_of(&follower, &leader), SyncPlan::Trunc(leader.last()));
    }
}
