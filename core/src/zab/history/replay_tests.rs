//! Tests that recovery rejects records that contradict earlier ones.

use crate::types::{Digest, Epoch, NodeId, Txid, WallTime};
use crate::zab::history::entry::{ContinuityError, Entry, EntryBody, Position};
use crate::zab::history::record::{EpochPromise, LogBase, Record};
use crate::zab::history::replay::{JournalState, ReplayError};
use crate::zab::membership::config::Membership;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

fn base(at: Position) -> LogBase {
    LogBase { at, membership: Arc::new(Membership::initial(BTreeMap::new())) }
}

fn entry(after: Position, epoch: u64, counter: u64) -> Entry {
    let txid = Txid::new(Epoch::new(epoch), counter).unwrap();
    let body = EntryBody::Command(b"x".as_slice().into());
    Entry::new(after, txid, WallTime::default(), None, body)
}

fn promise(epoch: u64) -> Record {
    Record::Promise(EpochPromise { epoch: Epoch::new(epoch), leader: NodeId::new(1) })
}

/// The state of a node that has promised epoch 3, entered epoch 2, and logged the entries 1.1, 1.2
/// and 2.1.
fn journal_state() -> JournalState {
    let a = entry(Position::ZERO, 1, 1);
    let b = entry(a.position(), 1, 2);
    let c = entry(b.position(), 2, 1);
    let mut state = JournalState::new(base(Position::ZERO));
    for record in [promise(3), Record::append(vec![a, b, c]), Record::Enter(Epoch::new(2))] {
        state.apply(&record).unwrap();
    }
    state
}

#[test]
fn contradicting_record_is_rejected() {
    let unknown = Position { txid: Txid::first(Epoch::new(9)), ..Position::ZERO };
    let other_chain = Position { chain: Digest::new(1), ..journal_state().log.last() };
    let log_end = journal_state().log.last();
    let install = |at| Record::Install { base: base(at), stage: 1, digest: Digest::ZERO };
    let cases = [
        (promise(3), ReplayError::Promise(Epoch::new(3))),
        (Record::Enter(Epoch::new(1)), ReplayError::Enter(Epoch::new(1))),
        (Record::Enter(Epoch::new(4)), ReplayError::Enter(Epoch::new(4))),
        (Record::Truncate(unknown), ReplayError::Truncate(unknown)),
        (Record::Truncate(other_chain), ReplayError::Truncate(other_chain)),
        (Record::Prune(base(unknown)), ReplayError::Prune(unknown)),
        (install(log_end), ReplayError::Install(log_end)),
        (Record::Commit(unknown.txid), ReplayError::Commit(unknown.txid)),
    ];
    for (record, error) in cases {
        assert_eq!(journal_state().apply(&record), Err(error), "{record:?}");
    }
    let with_gap = entry(log_end, 2, 3);
    let error = ReplayError::Append(ContinuityError::Order(with_gap.txid));
    assert_eq!(journal_state().apply(&Record::append(vec![with_gap])), Err(error));
}

#[test]
fn known_committed_entries_are_never_truncated() {
    let mut state = journal_state();
    let positions: Vec<Position> = state.log.iter().map(Entry::position).collect();
    let next = entry(positions[2], 2, 2);
    let record = Record::Append { entries: vec![next], commit: positions[1].txid };
    state.apply(&record).unwrap();
    assert_eq!(state.committed, positions[1].txid);
    let error = Err(ReplayError::Truncate(positions[0]));
    assert_eq!(state.clone().apply(&Record::Truncate(positions[0])), error);
    state.apply(&Record::Truncate(positions[1])).unwrap();
}

#[test]
fn prune_truncate_and_install_apply_in_order() {
    let mut state = journal_state();
    let first = state.log.iter().next().unwrap().position();
    let second = state.log.iter().nth(1).unwrap().position();
    state.apply(&Record::Prune(base(first))).unwrap();
    assert_eq!((state.log.base().at, state.log.len()), (first, 2));
    state.apply(&Record::Truncate(second)).unwrap();
    assert_eq!(state.log.last(), second);
    let at = Position { txid: Txid::first(Epoch::new(3)), chain: Digest::new(5), ..Position::ZERO };
    state.apply(&Record::Install { base: base(at), stage: 7, digest: Digest::ZERO }).unwrap();
    assert_eq!((state.log.last(), state.log.len(), state.installed), (at, 0, Some(7)));
}
