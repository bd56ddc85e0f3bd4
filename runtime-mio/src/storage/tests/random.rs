//! Random journals that a node could have written.

use crate::storage::journal::segment_head::HeadRecord;
use crate::storage::journal::truncations::Truncations;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::types::{
    BootToken, ClusterId, Digest, Epoch, Incarnation, NodeId, Rng, Txid, WallTime,
};
use zabkeeper_core::zab::{
    BootTokens, COMPRESSION_FEATURE_LEVEL, Entry, EntryBody, EpochPromise, Identity, JournalState,
    LogBase, Member, Membership, Position, Record,
};

pub(crate) fn membership(version: Txid) -> Arc<Membership> {
    let member = |id: u32| {
        let member = Member {
            incarnation: (!version.is_zero()).then_some(Incarnation::new(version.counter())),
            ..Member::initial(format!("host{id}:1"), format!("host{id}:2"))
        };
        (NodeId::new(id), member)
    };
    let members: BTreeMap<_, _> = (1..=3).map(member).collect();
    Arc::new(if version.is_zero() {
        Membership::initial(members)
    } else {
        Membership::new(version, ClusterId::new(7), members)
    })
}

pub(crate) fn initial_head() -> HeadRecord {
    let initial = membership(Txid::ZERO);
    HeadRecord {
        identity: Identity {
            list: initial.list_digest(),
            node: NodeId::new(1),
            incarnation: Incarnation::new(77),
        },
        initial_membership: initial.clone(),
        promise: None,
        current_epoch: Epoch::ZERO,
        committed: Txid::ZERO,
        boot_tokens: BootTokens::default(),
        has_entered_epoch: false,
        generation: 0,
        log_base: Txid::ZERO,
        truncations: Truncations::default(),
        log_end: LogBase { at: Position::ZERO, membership: initial },
    }
}

/// The head of a node that has joined an ensemble whose feature level allows compression.
pub(crate) fn compressing_head() -> HeadRecord {
    let joined = (*membership(Txid::first(Epoch::new(1)))).clone();
    let initial_membership = Arc::new(joined.with_level(COMPRESSION_FEATURE_LEVEL));
    HeadRecord { initial_membership, ..initial_head() }
}

/// Creates a random record that is valid for the protocol state `state`. Most commands are short,
/// but a few are `large_command_bytes` bytes long.
pub(crate) fn random_record(
    state: &JournalState,
    large_command_bytes: usize,
    rng: &mut Rng,
) -> Record {
    let promised = state.promise.map_or(Epoch::ZERO, |promise| promise.epoch);
    let random_position = |rng: &mut Rng| {
        let positions: Vec<Position> = std::iter::once(state.log.base().at)
            .chain(state.log.iter().map(Entry::position))
            .collect();
        positions[rng.below(positions.len() as u64) as usize]
    };
    match rng.below(20) {
        0 => Record::Promise(EpochPromise {
            epoch: promised.next().unwrap(),
            leader: NodeId::new(1 + rng.below(3) as u32),
        }),
        1 if promised > Epoch::ZERO => Record::Enter(promised),
        2 => {
            let to = random_position(rng);
            let last = state.log.last();
            Record::Truncate(if to.txid < state.committed { last } else { to })
        }
        3..5 => {
            let at = random_position(rng);
            let membership = state.log.membership_at(at.txid);
            Record::Prune(LogBase { at, membership })
        }
        5 if !state.log.is_empty() => {
            let at = random_position(rng);
            Record::Commit(if at.txid.is_zero() { state.log.last().txid } else { at.txid })
        }
        6 if rng.below(4) == 0 => {
            let epoch = state.log.last().txid.epoch().next().unwrap();
            let txid = Txid::new(epoch, 1 + rng.below(9)).unwrap();
            let chain = Digest::new(rng.next_u64());
            let revision = state.log.last().revision.next();
            Record::Install {
                base: LogBase {
                    at: Position { txid, revision, chain, ..state.log.last() },
                    membership: membership(Txid::first(epoch)),
                },
                stage: state.installed.unwrap_or(0) + 1,
                digest: Digest::new(5),
            }
        }
        7 => state.boot_record(NodeId::new(1), BootToken::new(rng.next_u64())),
        _ => {
            // Committed entries cannot be truncated. To allow long truncations, mark entries as
            // committed only in a few records.
            let commit = if rng.below(20) == 0 { state.log.last().txid } else { Txid::ZERO };
            Record::Append {
                entries: random_entries(state.log.last(), large_command_bytes, rng),
                commit,
            }
        }
    }
}

fn random_entries(mut last: Position, large_command_bytes: usize, rng: &mut Rng) -> Vec<Entry> {
    let count = 1 + rng.below(3);
    let mut entries = Vec::new();
    for _ in 0..count {
        let txid = match last.txid.next() {
            Some(next) if rng.below(12) > 0 => next,
            _ => Txid::first(last.txid.epoch().next().unwrap()),
        };
        let body = match rng.below(10) {
            0 => EntryBody::Membership(membership(txid)),
            1 => {
                let node = NodeId::new(1 + rng.below(3) as u32);
                EntryBody::Lives(vec![(node, BootToken::new(rng.next_u64()))])
            }
            // Use only a few command sizes. After a power cut, a new record then often ends exactly
            // where a lost record ended. Recovery must ignore the old records after it.
            size => {
                let size =
                    if rng.below(25) == 0 { large_command_bytes } else { 40 * (size as usize % 4) };
                EntryBody::Command(vec![rng.below(256) as u8; size].into())
            }
        };
        let entry = Entry::new(last, txid, WallTime::default(), None, body);
        last = entry.position();
        entries.push(entry);
    }
    entries
}
