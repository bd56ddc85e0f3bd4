//! Strategies for log entries, votes and messages between nodes.

use super::members::{membership, membership_with_version};
use super::values::{
    address, any_u64, boot_token, boot_tokens, digest, entry_txid, epoch, incarnation,
    leader_epoch, micros, node, payload, position, refuse_reason, revision, txid, version,
    versions, wall_time,
};
use crate::datagram::Datagram;
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::types::{ClusterId, MemberListDigest, Round};
use zabkeeper_core::zab::{
    Candidate, Entry, EntryBody, EpochAck, FollowerInfo, ForwardedWrite, Membership, Message,
    PeerState, Rejection, ReplayStamp, RequestOrigin, SnapshotHeader, SnapshotResumePoint, Vote,
};

pub fn request_origin() -> impl Strategy<Value = RequestOrigin> + Clone {
    (any::<u64>(), any_u64()).prop_map(|(boot, seq)| RequestOrigin { boot, seq })
}

/// A log entry. Its digest is arbitrary, so consecutive entries do not form a valid log.
pub fn entry() -> BoxedStrategy<Entry> {
    let body = |txid| {
        prop_oneof![
            4 => payload().prop_map(EntryBody::Command),
            1 => membership_with_version(txid).prop_map(EntryBody::Membership),
            1 => btree_map(node(), boot_token(), 1..4)
                .prop_map(|boot_tokens| EntryBody::Lives(boot_tokens.into_iter().collect())),
        ]
    };
    let txid_and_body = entry_txid().prop_flat_map(move |txid| (Just(txid), body(txid)));
    (txid_and_body, txid(), (revision(), wall_time()), option::of(request_origin()), digest())
        .prop_map(|((txid, body), prev, (revision, time), origin, chain)| Entry {
            txid,
            prev,
            revision,
            time,
            origin,
            body,
            chain,
        })
        .boxed()
}

/// Up to three log entries.
pub fn entries() -> impl Strategy<Value = Vec<Entry>> + Clone {
    vec(entry(), 0..4)
}

pub fn rejection() -> BoxedStrategy<Rejection> {
    prop_oneof![
        membership().prop_map(|members| Rejection::WrongCluster { members }),
        Just(Rejection::WrongCluster { members: Arc::new(Membership::initial(BTreeMap::new())) }),
        Just(Rejection::WrongDisk),
        txid().prop_map(|version| Rejection::NotMember { version }),
        (leader_epoch(), micros()).prop_map(|(epoch, wait)| Rejection::NotBefore { epoch, wait }),
        Just(Rejection::OldDisk),
        membership().prop_map(|members| Rejection::Redirect { members }),
        versions().prop_map(|supported| Rejection::Version { speaks: supported }),
    ]
    .boxed()
}

/// The id of the sender's ensemble, and the digest of the sender's initial member list.
fn cluster_identity() -> impl Strategy<Value = (Option<ClusterId>, MemberListDigest)> + Clone {
    (option::of(any_u64().prop_map(ClusterId::new)), any_u64().prop_map(MemberListDigest::new))
}

pub fn vote() -> BoxedStrategy<Vote> {
    let peer_state = prop_oneof![
        Just(PeerState::Looking),
        option::of(leader_epoch()).prop_map(PeerState::Following),
        option::of(leader_epoch()).prop_map(PeerState::Leading),
    ];
    let candidates = (candidate(), candidate());
    let sender =
        (node(), cluster_identity(), incarnation(), any::<bool>(), any::<bool>(), boot_tokens());
    (sender, peer_state, any_u64(), candidates, txid(), replay_stamp())
        .prop_map(|(sender, peer_state, round, (candidate, own_candidate), membership, stamp)| {
            let (from, (cluster, list_digest), incarnation, abstains, sees_majority, boot_tokens) =
                sender;
            Vote {
                from,
                cluster,
                list: list_digest,
                incarnation,
                stance: peer_state,
                round: Round::new(round),
                candidate,
                own: own_candidate,
                abstains,
                hears: sees_majority,
                membership,
                lives: boot_tokens,
                stamp,
            }
        })
        .boxed()
}

fn candidate() -> impl Strategy<Value = Candidate> {
    (epoch(), txid(), node()).prop_map(|(epoch, txid, node)| Candidate { epoch, txid, node })
}

fn replay_stamp() -> impl Strategy<Value = ReplayStamp> {
    (1..u64::MAX, any_u64(), any_u64(), any_u64())
        .prop_map(|(boot, seq, asks, answers)| ReplayStamp { boot, seq, asks, answers })
}

/// A datagram to encode. `omitted_members` is 0, because only the encoder omits members from a
/// list.
pub fn datagram() -> BoxedStrategy<Datagram> {
    let rejected = (node(), rejection());
    prop_oneof![
        vote().prop_map(Datagram::Vote),
        rejected.prop_map(|(from, reason)| Datagram::Rejected { from, reason, omitted_members: 0 }),
    ]
    .boxed()
}

pub fn message() -> BoxedStrategy<Message> {
    prop_oneof![3 => discovery_message(), 4 => sync_message(), 7 => broadcast_message()].boxed()
}

fn discovery_message() -> BoxedStrategy<Message> {
    let sender = (node(), cluster_identity(), incarnation(), boot_tokens(), epoch());
    let info = (sender, txid(), versions(), address()).prop_map(
        |(
            (node, (cluster, list_digest), incarnation, boot_tokens, accepted),
            membership,
            versions,
            client_addr,
        )| {
            FollowerInfo {
                node,
                cluster,
                list: list_digest,
                incarnation,
                lives: boot_tokens,
                accepted,
                membership,
                versions,
                client_addr,
            }
        },
    );
    let epochs = (leader_epoch(), any::<bool>(), epoch());
    let staged = (position(), any_u64(), any::<bool>()).prop_map(|(at, received, is_complete)| {
        SnapshotResumePoint { at, received, whole: is_complete }
    });
    let staged = option::of(staged);
    let ack = (epochs, position(), txid(), txid(), staged).prop_map(
        |((epoch, counted, current_epoch), last, base, commit, staged)| EpochAck {
            epoch,
            counted,
            current: current_epoch,
            last,
            base,
            commit,
            staged,
        },
    );
    prop_oneof![
        info.prop_map(Message::FollowerInfo),
        rejection().prop_map(Message::Rejected),
        (leader_epoch(), version(), txid(), address(), micros(), micros()).prop_map(
            |(epoch, version, commit, client_addr, ping, sync)| {
                Message::LeaderInfo { epoch, version, commit, client_addr, ping, sync }
            }
        ),
        ack.prop_map(Message::EpochAck),
        leader_epoch().prop_map(|accepted| Message::EpochNack { accepted }),
    ]
    .boxed()
}

fn sync_message() -> BoxedStrategy<Message> {
    let head = (position(), membership(), digest(), any_u64()).prop_map(
        |(at, membership, digest, bytes)| SnapshotHeader { at, membership, digest, bytes },
    );
    let chunk = (any_u64(), payload(), any::<bool>());
    prop_oneof![
        position().prop_map(|to| Message::Truncate { to }),
        head.prop_map(Message::Snapshot),
        (txid(), any_u64()).prop_map(|(at, from)| Message::SnapshotResume { at, from }),
        chunk.prop_map(|(from, bytes, last)| Message::SnapshotChunk { from, bytes, last }),
        (any_u64(), any::<bool>())
            .prop_map(|(upto, done)| Message::SnapshotChunkAck { upto, done }),
        entries().prop_map(|entries| Message::LogEntries { entries }),
        txid().prop_map(|upto| Message::LogEntriesAck { upto }),
        (leader_epoch(), position()).prop_map(|(epoch, end)| Message::NewLeader { epoch, end }),
        (leader_epoch(), txid(), any::<bool>())
            .prop_map(|(epoch, end, full)| Message::NewLeaderAck { epoch, end, full }),
        (leader_epoch(), txid(), any::<bool>())
            .prop_map(|(epoch, commit, full)| Message::UpToDate { epoch, commit, full }),
    ]
    .boxed()
}

fn broadcast_message() -> BoxedStrategy<Message> {
    let forwarded =
        (request_origin(), payload()).prop_map(|(origin, body)| ForwardedWrite { origin, body });
    prop_oneof![
        (leader_epoch(), entries())
            .prop_map(|(epoch, entries)| Message::Propose { epoch, entries }),
        (leader_epoch(), txid()).prop_map(|(epoch, upto)| Message::Ack { epoch, upto }),
        (leader_epoch(), txid()).prop_map(|(epoch, upto)| Message::Commit { epoch, upto }),
        (leader_epoch(), any_u64(), txid(), any::<bool>()).prop_map(
            |(epoch, nonce, commit, full)| { Message::Ping { epoch, nonce, commit, full } }
        ),
        (leader_epoch(), any_u64()).prop_map(|(epoch, work)| Message::Alive { epoch, work }),
        (leader_epoch(), any_u64(), option::of(any_u64()), any::<bool>(), txid()).prop_map(
            |(epoch, nonce, write_budget, full, activated)| {
                Message::Pong { epoch, nonce, room: write_budget, full, activated }
            }
        ),
        payload().prop_map(|report| Message::Report { report }),
        vec(forwarded, 0..4).prop_map(|requests| Message::Forward { requests }),
        (vec(request_origin(), 0..4), refuse_reason()).prop_map(|(origins, reason)| {
            Message::ForwardRefused { seqs: origins, why: reason.into() }
        }),
        (leader_epoch(), node())
            .prop_map(|(epoch, successor)| Message::LeaderTransfer { epoch, successor }),
        any_u64().prop_map(|id| Message::ReadIndex { id }),
        (any_u64(), txid()).prop_map(|(id, index)| Message::ReadIndexAck { id, index }),
    ]
    .boxed()
}
