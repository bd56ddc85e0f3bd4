//! Strategies for the records of the journal.

use super::members::membership;
use super::peer::entries;
use super::values::{
    any_u64, boot_tokens, digest, entry_txid, epoch, incarnation, leader_epoch, node, position,
    txid,
};
use crate::record::SegmentHead;
use proptest::option;
use proptest::prelude::*;
use zabkeeper_core::types::MemberListDigest;
use zabkeeper_core::zab::{EpochPromise, Identity, LogBase, Record};

fn epoch_promise() -> impl Strategy<Value = EpochPromise> + Clone {
    (leader_epoch(), node()).prop_map(|(epoch, leader)| EpochPromise { epoch, leader })
}

fn log_base() -> BoxedStrategy<LogBase> {
    (position(), membership()).prop_map(|(at, membership)| LogBase { at, membership }).boxed()
}

pub fn record() -> BoxedStrategy<Record> {
    prop_oneof![
        epoch_promise().prop_map(Record::Promise),
        (entries(), txid()).prop_map(|(entries, commit)| Record::Append { entries, commit }),
        position().prop_map(Record::Truncate),
        leader_epoch().prop_map(Record::Enter),
        (log_base(), any_u64(), digest()).prop_map(|(base, stage, digest)| Record::Install {
            base,
            stage,
            digest
        }),
        log_base().prop_map(Record::Prune),
        entry_txid().prop_map(Record::Commit),
        boot_tokens().prop_map(Record::Begin),
    ]
    .boxed()
}

pub fn identity() -> impl Strategy<Value = Identity> + Clone {
    (any_u64(), node(), incarnation()).prop_map(|(list_digest, node, incarnation)| Identity {
        list: MemberListDigest::new(list_digest),
        node,
        incarnation,
    })
}

pub fn segment_head() -> BoxedStrategy<SegmentHead> {
    let log = (txid(), log_base(), position());
    (
        identity(),
        membership(),
        option::of(epoch_promise()),
        epoch(),
        log,
        (boot_tokens(), any::<bool>()),
    )
        .prop_map(
            |(
                identity,
                initial_membership,
                promise,
                current_epoch,
                (committed, base, last),
                (boot_tokens, has_entered_epoch),
            )| SegmentHead {
                identity,
                initial_membership,
                promise,
                current_epoch,
                committed,
                base,
                last,
                boot_tokens,
                has_entered_epoch,
            },
        )
        .boxed()
}
