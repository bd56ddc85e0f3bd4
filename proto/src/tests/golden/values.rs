//! Building blocks that many of the frozen values share.

use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::types::{
    BootToken, ClusterId, Digest, Epoch, Incarnation, MemberListDigest, NodeId, Payload, Revision,
    Txid, WallTime,
};
use zabkeeper_core::zab::{
    BootTokens, Entry, EntryBody, Member, MemberKind, Membership, Position, RecordedToken,
    RequestOrigin,
};
use zabkeeper_tree::api::{Path, Refusal};

pub(super) const EPOCH: Epoch = Epoch::new(3);
pub(super) const CLUSTER: ClusterId = ClusterId::new(0xc1);
pub(super) const LIST_DIGEST: MemberListDigest = MemberListDigest::new(0x11);

pub(super) fn txid(counter: u64) -> Txid {
    Txid::new(EPOCH, counter).unwrap()
}

pub(super) fn position(counter: u64) -> Position {
    let (revision, time) = (Revision::new(counter + 3), WallTime::from_millis(1_700_000_000_000));
    Position { txid: txid(counter), revision, time, chain: Digest::new(0x0102_0304_0506_0708) }
}

pub(super) fn payload(text: &str) -> Payload {
    text.as_bytes().into()
}

pub(super) fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

pub(super) fn membership(version: Txid, incarnation: Option<u64>) -> Arc<Membership> {
    let member = |id: u32| Member {
        kind: if id < 3 { MemberKind::Voter } else { MemberKind::Learner },
        incarnation: incarnation.map(Incarnation::new),
        life: incarnation.map(|raw| RecordedToken { at: version, life: BootToken::new(raw + 1) }),
        ..Member::initial(format!("h{id}:1"), format!("h{id}:2"))
    };
    let members = [1, 2, 3].map(|id| (NodeId::new(id), member(id)));
    Arc::new(match incarnation {
        None => Membership::initial(BTreeMap::from(members)),
        Some(_) => Membership::new(version, CLUSTER, BTreeMap::from(members)),
    })
}

pub(super) fn entries() -> Vec<Entry> {
    let time = WallTime::from_millis(1_800_000_000_000);
    let origin = RequestOrigin { boot: 9, seq: 300 };
    let first = Entry::new(
        Position::ZERO,
        txid(1),
        time,
        None,
        EntryBody::Membership(membership(txid(1), Some(5))),
    );
    let command = EntryBody::Command(payload("set x"));
    let second = Entry::new(first.position(), txid(2), time, Some(origin), command);
    let boot_tokens = EntryBody::Lives(vec![(NodeId::new(2), BootToken::new(8))]);
    let third = Entry::new(second.position(), txid(3), time, None, boot_tokens);
    vec![first, second, third]
}

pub(super) fn boot_tokens() -> BootTokens {
    let recorded = Some(RecordedToken { at: txid(1), life: BootToken::new(6) });
    BootTokens { recorded, drawn: vec![BootToken::new(7), BootToken::new(8)] }
}

pub(super) fn refuse_reasons() -> [Refusal; 8] {
    [
        Refusal::NoLeader,
        Refusal::Busy,
        Refusal::TooLarge,
        Refusal::Stopping,
        Refusal::Full,
        Refusal::NoSpace,
        Refusal::TimedOut,
        Refusal::Unsupported,
    ]
}
