//! Values whose encoded bytes must never change: messages between nodes, and records on disk.

use super::values::{
    CLUSTER, EPOCH, LIST_DIGEST, boot_tokens, entries, membership, payload, position,
    refuse_reasons, txid,
};
use crate::Datagram;
use crate::record::SegmentHead;
use zabkeeper_core::types::{
    Digest, Epoch, Incarnation, Micros, NodeId, RefuseReason, Revision, Round, Txid, Version,
    VersionRange,
};
use zabkeeper_core::zab::{
    Candidate, EpochAck, EpochPromise, FollowerInfo, ForwardedWrite, Identity, LogBase, Message,
    PeerState, Position, Probe, ProbeReply, Record, Rejection, ReplayStamp, RequestOrigin,
    SenderRecord, SnapshotHeader, SnapshotResumePoint, Vote,
};

fn rejections() -> [Rejection; 6] {
    [
        Rejection::WrongCluster { members: membership(Txid::ZERO, None) },
        Rejection::WrongDisk,
        Rejection::NotMember { version: txid(1) },
        Rejection::NotBefore { epoch: EPOCH, wait: Micros::millis(30_000) },
        Rejection::OldDisk,
        Rejection::Version { speaks: VersionRange::new(Version::new(2), Version::new(3)).unwrap() },
    ]
}

pub(super) fn datagrams() -> Vec<Datagram> {
    let vote = |peer_state| {
        Datagram::Vote(Vote {
            from: NodeId::new(2),
            cluster: Some(CLUSTER),
            list: LIST_DIGEST,
            incarnation: Incarnation::new(0xd2),
            stance: peer_state,
            round: Round::new(4),
            candidate: Candidate { epoch: EPOCH, txid: txid(17), node: NodeId::new(3) },
            own: Candidate { epoch: EPOCH, txid: txid(16), node: NodeId::new(2) },
            abstains: true,
            hears: true,
            membership: txid(1),
            lives: boot_tokens(),
            stamp: ReplayStamp { boot: 5, seq: 6, asks: 7, answers: 8 },
        })
    };
    let rejected = rejections().map(|reason| Datagram::Rejected {
        from: NodeId::new(1),
        reason,
        omitted_members: 0,
    });
    let votes = [
        vote(PeerState::Looking),
        vote(PeerState::Following(None)),
        vote(PeerState::Following(Some(EPOCH))),
        vote(PeerState::Leading(None)),
        vote(PeerState::Leading(Some(EPOCH))),
    ];
    let wrong_cluster = Rejection::WrongCluster { members: membership(txid(1), Some(5)) };
    let truncated =
        Datagram::Rejected { from: NodeId::new(1), reason: wrong_cluster, omitted_members: 300 };
    votes.into_iter().chain(rejected).chain([truncated]).collect()
}

pub(super) fn messages() -> Vec<Message> {
    let (epoch, nonce) = (EPOCH, 8);
    let mut messages = vec![
        Message::FollowerInfo(FollowerInfo {
            node: NodeId::new(2),
            cluster: Some(CLUSTER),
            list: LIST_DIGEST,
            incarnation: Incarnation::new(0xd2),
            lives: boot_tokens(),
            accepted: EPOCH,
            membership: txid(1),
            versions: VersionRange::upto(Version::FIRST),
            client_addr: "h2:3".into(),
        }),
        Message::LeaderInfo {
            epoch,
            version: Version::FIRST,
            commit: txid(16),
            client_addr: "h3:3".into(),
            ping: Micros::millis(100),
            sync: Micros::millis(800),
        },
        Message::EpochAck(EpochAck {
            epoch,
            counted: true,
            current: Epoch::new(2),
            last: position(17),
            base: Txid::ZERO,
            commit: txid(16),
            staged: Some(SnapshotResumePoint { at: position(9), received: 300, whole: true }),
        }),
        Message::EpochNack { accepted: epoch },
        Message::Truncate { to: position(9) },
        Message::Snapshot(SnapshotHeader {
            at: position(9),
            membership: membership(txid(1), Some(5)),
            digest: Digest::new(6),
            bytes: 900,
        }),
        Message::SnapshotResume { at: txid(9), from: 300 },
        Message::SnapshotChunk { from: 1, bytes: payload("kv"), last: true },
        Message::SnapshotChunkAck { upto: 1, done: true },
        Message::LogEntries { entries: entries() },
        Message::LogEntriesAck { upto: txid(2) },
        Message::NewLeader { epoch, end: position(9) },
        Message::NewLeaderAck { epoch, end: txid(9), full: true },
        Message::UpToDate { epoch, commit: txid(9), full: true },
        Message::Propose { epoch, entries: entries() },
        Message::Ack { epoch, upto: txid(2) },
        Message::Commit { epoch, upto: txid(2) },
        Message::Ping { epoch, nonce, commit: txid(2), full: true },
        Message::Alive { epoch, work: 300 },
        Message::Pong { epoch, nonce, room: Some(300), full: true, activated: Txid::ZERO },
        Message::Report { report: payload("\u{1}\u{2}") },
        Message::Forward {
            requests: vec![ForwardedWrite {
                origin: RequestOrigin { boot: 9, seq: 300 },
                body: payload("set x"),
            }],
        },
        Message::ReadIndex { id: 300 },
        Message::ReadIndexAck { id: 300, index: txid(2) },
    ];
    messages.extend(rejections().map(Message::Rejected));
    messages.extend(refuse_reasons().map(|reason| Message::ForwardRefused {
        seqs: vec![RequestOrigin { boot: 9, seq: 300 }],
        why: reason.into(),
    }));
    messages.extend([
        Message::EpochAck(EpochAck {
            epoch,
            counted: false,
            current: Epoch::ZERO,
            last: Position::ZERO,
            base: Txid::ZERO,
            commit: Txid::ZERO,
            staged: None,
        }),
        Message::Pong { epoch, nonce, room: None, full: false, activated: Txid::ZERO },
        Message::ForwardRefused { seqs: Vec::new(), why: RefuseReason::Other },
        Message::LeaderTransfer { epoch, successor: NodeId::new(300) },
    ]);
    messages
}

pub(super) fn records() -> Vec<Record> {
    let base = LogBase { at: position(9), membership: membership(txid(1), Some(5)) };
    vec![
        Record::Promise(EpochPromise { epoch: EPOCH, leader: NodeId::new(3) }),
        Record::Append { entries: entries(), commit: txid(1) },
        Record::append(entries()),
        Record::Truncate(position(9)),
        Record::Truncate(Position::ZERO),
        Record::Enter(EPOCH),
        Record::Install { base: base.clone(), stage: 2, digest: Digest::new(6) },
        Record::Prune(base),
        Record::Commit(txid(1)),
        Record::Begin(boot_tokens()),
    ]
}

pub(super) fn identity() -> Identity {
    Identity { list: LIST_DIGEST, node: NodeId::new(2), incarnation: Incarnation::new(0xd2) }
}

pub(super) fn segment_head() -> SegmentHead {
    SegmentHead {
        identity: identity(),
        initial_membership: membership(Txid::ZERO, None),
        promise: Some(EpochPromise { epoch: EPOCH, leader: NodeId::new(3) }),
        current_epoch: Epoch::new(2),
        committed: txid(1),
        base: LogBase { at: Position::ZERO, membership: membership(Txid::ZERO, None) },
        last: position(9),
        boot_tokens: boot_tokens(),
        has_entered_epoch: true,
    }
}

pub(super) fn probes() -> Vec<Probe> {
    vec![Probe { election_addr: "a:1".into(), incarnation: Incarnation::new(7) }]
}

pub(super) fn probe_replies() -> Vec<ProbeReply> {
    let reply = |sender| ProbeReply {
        cluster: Some(CLUSTER),
        membership_version: Txid::first(Epoch::new(2)),
        revision: Revision::new(5),
        serving: true,
        sender,
    };
    [SenderRecord::Unknown, SenderRecord::SameDisk, SenderRecord::OtherDisk].map(reply).into()
}
