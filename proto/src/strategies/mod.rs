//! Strategies for property tests, in this crate and others. Large strategies are boxed, because
//! their state does not fit on the stack of a test thread.

#![allow(missing_docs, reason = "the names describe the values")]

mod status;

pub use status::status;

use crate::Datagram;
use crate::client::{ClientReply, ClientRequest};
use crate::record::SegmentHead;
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::api::{
    Attachment, Check, Command, CommandError, CreateMode, Effect, ExpectedState, KeyValue,
    MAX_SESSION_MILLIS, MIN_SESSION_MILLIS, Op, OperatorRequest, Owner, Page, ParentPolicy, Path,
    Query, Refusal, RequestResult, Response, RevisionChanges, Secret, SessionCommand, SessionError,
    SessionInfo, SessionSeq, Stat, Step, StepResult, Txn, TxnFailure, TxnResult, Watch,
    WatchReport, WatchScope, WatchStatus, WriteResult,
};
use zabkeeper_core::types::{
    BootToken, ChangeId, ClusterId, Digest, Epoch, Incarnation, MemberListDigest, Micros, NodeId,
    Payload, ReadLevel, Revision, Round, SessionId, Txid, Version, VersionRange, WallTime,
};
use zabkeeper_core::zab::{
    Addresses, AdminRequest, BootTokens, Candidate, ChangeOutcome, ChangeRecord, ChangeRequest,
    ChangeStage, ChangeStatus, ChangeStep, Entry, EntryBody, EpochAck, EpochPromise, FollowerInfo,
    FollowerStatus, ForwardedWrite, HealthIssue, Identity, LogBase, Member, MemberChanges,
    MemberKind, Membership, Message, MisaddressedVotes, PeerState, Position, Record, RecordedToken,
    Rejection, ReplayStamp, RequestOrigin, RoleStatus, SnapshotHeader, SnapshotResumePoint, Status,
    TargetRole, Vote,
};

/// Simulates damage during transmission: overwrites the bytes with `replacement`, starting at
/// position `at`.
pub fn corrupt_bytes(mut bytes: Vec<u8>, at: prop::sample::Index, replacement: Vec<u8>) -> Vec<u8> {
    let at = at.index(bytes.len() + 1);
    let end = (at + replacement.len()).min(bytes.len());
    bytes.splice(at..end, replacement);
    bytes
}

/// Any number, often a small one or the maximum.
pub fn any_u64() -> impl Strategy<Value = u64> + Clone {
    prop_oneof![Just(0), 1_u64..300, any::<u64>(), Just(u64::MAX)]
}

pub fn node() -> impl Strategy<Value = NodeId> + Clone {
    prop_oneof![1_u32..8, 1_u32..=u32::MAX].prop_map(NodeId::new)
}

/// The epoch of a leader, which is never 0.
pub fn leader_epoch() -> impl Strategy<Value = Epoch> + Clone {
    any_u64().prop_map(|raw| Epoch::new(raw.max(1)))
}

/// Any epoch, including 0, which stands for no epoch.
pub fn epoch() -> impl Strategy<Value = Epoch> + Clone {
    any_u64().prop_map(Epoch::new)
}

pub fn entry_txid() -> impl Strategy<Value = Txid> + Clone {
    (leader_epoch(), any_u64()).prop_map(|(epoch, counter)| {
        Txid::new(epoch, counter.max(1)).unwrap_or_else(|| Txid::first(epoch))
    })
}

/// The txid of an entry, or zero.
pub fn txid() -> impl Strategy<Value = Txid> + Clone {
    prop_oneof![1 => Just(Txid::ZERO), 4 => entry_txid()]
}

pub fn revision() -> impl Strategy<Value = Revision> + Clone {
    any_u64().prop_map(|raw| Revision::new((raw >> 2).max(1)))
}

/// The revision of an entry, or 0.
fn revision_or_zero() -> impl Strategy<Value = Revision> + Clone {
    prop_oneof![1 => Just(Revision::ZERO), 4 => revision()]
}

fn wall_time() -> impl Strategy<Value = WallTime> + Clone {
    any_u64().prop_map(WallTime::from_millis)
}

pub fn position() -> impl Strategy<Value = Position> + Clone {
    let nonzero = (entry_txid(), revision(), wall_time(), digest())
        .prop_map(|(txid, revision, time, chain)| Position { txid, revision, time, chain });
    prop_oneof![1 => Just(Position::ZERO), 4 => nonzero]
}

pub fn digest() -> impl Strategy<Value = Digest> + Clone {
    any_u64().prop_map(Digest::new)
}

pub fn incarnation() -> impl Strategy<Value = Incarnation> + Clone {
    any_u64().prop_map(Incarnation::new)
}

/// A payload that usually has fewer than 40 bytes, and sometimes between 100 and 400.
pub fn payload() -> impl Strategy<Value = Payload> + Clone {
    prop_oneof![4 => vec(any::<u8>(), 0..40), 1 => vec(any::<u8>(), 100..400)]
        .prop_map(Payload::from)
}

/// An address, or any other short text.
pub fn address() -> impl Strategy<Value = String> + Clone {
    prop_oneof!["[a-z]{1,12}:[0-9]{1,5}", "\\PC{0,20}"]
}

/// The life of a node (a random number chosen at its start), with the id of the log entry that
/// records it.
pub fn recorded_boot_token() -> impl Strategy<Value = RecordedToken> + Clone {
    (entry_txid(), boot_token()).prop_map(|(at, boot_token)| RecordedToken { at, life: boot_token })
}

fn boot_token() -> impl Strategy<Value = BootToken> + Clone {
    any_u64().prop_map(BootToken::new)
}

pub fn boot_tokens() -> impl Strategy<Value = BootTokens> + Clone {
    (option::of(recorded_boot_token()), vec(boot_token(), 0..4))
        .prop_map(|(recorded, pending)| BootTokens { recorded, drawn: pending })
}

fn change_id() -> impl Strategy<Value = ChangeId> + Clone {
    any_u64().prop_map(ChangeId::new)
}

fn target_role() -> impl Strategy<Value = TargetRole> + Clone {
    prop_oneof![Just(TargetRole::Voter), Just(TargetRole::Learner), Just(TargetRole::Removed)]
}

fn member_changes() -> BoxedStrategy<MemberChanges> {
    let outcome = prop_oneof![
        Just(ChangeOutcome::Running),
        entry_txid().prop_map(ChangeOutcome::Applied),
        Just(ChangeOutcome::Cancelled),
    ];
    let record = (change_id(), option::of(node()), outcome)
        .prop_map(|(id, added, outcome)| ChangeRecord { id, added, outcome });
    let stage = prop_oneof![
        Just(ChangeStage::CatchingUp),
        Just(ChangeStage::Committing),
        Just(ChangeStage::Activating),
    ];
    let status = (change_id(), stage, vec(node(), 0..3))
        .prop_map(|(id, stage, waiting_for)| ChangeStatus { id, stage, waiting_for });
    (btree_map(node(), target_role(), 0..4), node(), vec(record, 0..3), option::of(status))
        .prop_map(|(targets, last_id, recent, status)| MemberChanges {
            targets,
            last_id,
            recent,
            status,
        })
        .boxed()
}

pub fn operator_request() -> BoxedStrategy<OperatorRequest> {
    let addresses = btree_map("[a-z]{1,9}", address(), 0..4).prop_map(|address_map| {
        let mut addresses = Addresses::default();
        address_map.into_iter().for_each(|(purpose, address)| addresses.set(purpose, address));
        addresses
    });
    let kind = prop_oneof![Just(MemberKind::Voter), Just(MemberKind::Learner)];
    let step = prop_oneof![
        (incarnation(), addresses.clone(), kind).prop_map(|(directory, addresses, kind)| {
            ChangeStep::Add { directory, addresses, kind }
        }),
        (node(), target_role()).prop_map(|(node, role)| ChangeStep::SetRole { node, role }),
        (node(), addresses)
            .prop_map(|(node, addresses)| ChangeStep::SetAddresses { node, addresses }),
    ];
    let change = (change_id(), txid(), vec(step, 0..4))
        .prop_map(|(id, base, steps)| AdminRequest::Change(ChangeRequest { id, base, steps }));
    prop_oneof![
        Just(OperatorRequest::Identify),
        option::of(node()).prop_map(|to| OperatorRequest::Execute(AdminRequest::MoveLeader(to))),
        change.prop_map(OperatorRequest::Execute),
        change_id().prop_map(|id| OperatorRequest::Execute(AdminRequest::Cancel(id))),
        version().prop_map(|level| OperatorRequest::Execute(AdminRequest::RaiseLevel(level))),
    ]
    .boxed()
}

/// A membership whose version is `version`.
pub fn membership_with_version(version: Txid) -> BoxedStrategy<Arc<Membership>> {
    let disk = (option::of(incarnation()), option::of(recorded_boot_token()));
    let kind = prop_oneof![Just(MemberKind::Voter), Just(MemberKind::Learner)];
    let purpose = prop_oneof![Just("election".to_owned()), "[a-z]{1,9}"];
    let addresses = btree_map(purpose, address(), 0..4);
    let member =
        (kind, disk, addresses).prop_map(|(kind, (incarnation, boot_token), address_map)| {
            let mut addresses = Addresses::default();
            address_map.into_iter().for_each(|(purpose, address)| addresses.set(purpose, address));
            Member { kind, addresses, incarnation, life: boot_token }
        });
    (btree_map(node(), member, 1..8), any_u64(), 1..=u8::MAX, member_changes())
        .prop_map(move |(members, cluster, level, mut changes)| {
            changes.targets.retain(|node, _| members.contains_key(node));
            Arc::new(match version.is_zero() {
                true => Membership::initial(members),
                false => Membership::new(version, ClusterId::new(cluster), members)
                    .with_level(Version::new(level))
                    .with_changes(changes),
            })
        })
        .boxed()
}

pub fn membership() -> BoxedStrategy<Arc<Membership>> {
    txid().prop_flat_map(membership_with_version).boxed()
}

pub fn origin() -> impl Strategy<Value = RequestOrigin> + Clone {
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
    (txid_and_body, txid(), (revision(), wall_time()), option::of(origin()), digest())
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

fn version() -> impl Strategy<Value = Version> + Clone {
    (1..=u8::MAX).prop_map(Version::new)
}

fn versions() -> impl Strategy<Value = VersionRange> + Clone {
    (version(), version())
        .prop_filter_map("nothing", |(a, b)| VersionRange::new(a.min(b), a.max(b)))
}

pub fn refuse_reason() -> impl Strategy<Value = Refusal> + Clone {
    prop_oneof![
        Just(Refusal::NoLeader),
        Just(Refusal::Busy),
        Just(Refusal::TooLarge),
        Just(Refusal::Stopping),
        Just(Refusal::Full),
        Just(Refusal::NoSpace),
        Just(Refusal::TimedOut),
        Just(Refusal::Unsupported),
        Just(Refusal::Other),
    ]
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
    (sender, peer_state, any_u64(), candidates, txid(), stamp())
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

fn stamp() -> impl Strategy<Value = ReplayStamp> {
    (1..u64::MAX, any_u64(), any_u64(), any_u64())
        .prop_map(|(boot, seq, asks, answers)| ReplayStamp { boot, seq, asks, answers })
}

fn micros() -> impl Strategy<Value = Micros> + Clone {
    any_u64().prop_map(Micros::new)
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
        (origin(), payload()).prop_map(|(origin, body)| ForwardedWrite { origin, body });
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
        (vec(origin(), 0..4), refuse_reason()).prop_map(|(origins, reason)| {
            Message::ForwardRefused { seqs: origins, why: reason.into() }
        }),
        (leader_epoch(), node())
            .prop_map(|(epoch, successor)| Message::LeaderTransfer { epoch, successor }),
        any_u64().prop_map(|id| Message::ReadIndex { id }),
        (any_u64(), txid()).prop_map(|(id, index)| Message::ReadIndexAck { id, index }),
    ]
    .boxed()
}

/// A path, which may be the root.
pub fn path() -> impl Strategy<Value = Path> + Clone {
    vec("[a-zäöü ._-]{0,8}z", 0..4)
        .prop_map(|segments| Path::parse(&segments.join("/")).unwrap_or_default())
}

/// A command that clients may send.
pub fn command() -> BoxedStrategy<Command> {
    prop_oneof![
        (path(), payload()).prop_map(|(path, value)| Command::Add { path, value }),
        (path(), payload()).prop_map(|(path, value)| Command::Set { path, value }),
        (path(), any::<bool>()).prop_map(|(path, recursive)| Command::Delete { path, recursive }),
        path().prop_map(|path| Command::Clear { path }),
        txn().prop_map(Command::Txn),
        session_command().prop_map(Command::Session),
        (session_seq(), path(), payload()).prop_map(|(seq, path, value)| {
            Command::Sequenced(seq, Box::new(Command::Set { path, value }))
        }),
    ]
    .boxed()
}

fn attachment() -> impl Strategy<Value = Attachment> + Clone {
    (1..u64::MAX, revision_or_zero())
        .prop_map(|(session, since)| Attachment { session: SessionId::new(session), since })
}

fn session_seq() -> impl Strategy<Value = SessionSeq> + Clone {
    (attachment(), 1..1_000_000u64, 0..9u64).prop_map(|(attachment, awaits, outstanding)| {
        SessionSeq { attachment, sequence: awaits + outstanding, first_unacked: awaits }
    })
}

fn session_command() -> BoxedStrategy<SessionCommand> {
    let secret = || any::<[u8; 16]>().prop_map(Secret::new);
    let timeout = || MIN_SESSION_MILLIS..MAX_SESSION_MILLIS;
    prop_oneof![
        (secret(), timeout(), any::<bool>()).prop_map(|(secret, timeout, keeps_results)| {
            SessionCommand::Open { secret, timeout, stores_results: keeps_results }
        }),
        (attachment(), secret(), timeout()).prop_map(|(attachment, secret, timeout)| {
            SessionCommand::Attach {
                session: attachment.session,
                secret,
                timeout,
                max_attached_at: attachment.since,
            }
        }),
        attachment().prop_map(SessionCommand::End),
    ]
    .boxed()
}

fn session_info() -> impl Strategy<Value = SessionInfo> + Clone {
    (attachment(), any_u64(), any_u64(), any_u64(), any_u64()).prop_map(
        |(attachment, opened, timeout, last, keys)| SessionInfo {
            attachment,
            opened_at: WallTime::from_millis(opened),
            timeout,
            last,
            keys,
        },
    )
}

fn session_answer() -> BoxedStrategy<Response> {
    let error = prop::sample::select(
        &[
            SessionError::Gone,
            SessionError::Moved,
            SessionError::Denied,
            SessionError::Gap,
            SessionError::Answered,
            SessionError::Full,
        ][..],
    );
    prop_oneof![
        session_info().prop_map(|info| Response::Session(Ok(info))),
        error.prop_map(|error| Response::Session(Err(error))),
        changes_answer(),
        (vec(session_info(), 0..3), any::<bool>())
            .prop_map(|(sessions, more)| Response::Sessions { sessions, has_more: more }),
    ]
    .boxed()
}

fn check() -> BoxedStrategy<Check> {
    let expected = prop_oneof![
        Just(ExpectedState::Absent),
        Just(ExpectedState::Present),
        any_u64().prop_map(ExpectedState::Version),
        revision_or_zero().prop_map(ExpectedState::Revision),
        payload().prop_map(ExpectedState::Value),
        any_u64().prop_map(ExpectedState::Children),
    ];
    (path(), expected).prop_map(|(path, expected)| Check { path, expected }).boxed()
}

pub fn txn() -> BoxedStrategy<Txn> {
    let parents = prop_oneof![Just(ParentPolicy::Make), Just(ParentPolicy::Need)];
    let put_args = (path(), payload(), parents).boxed();
    let step = prop_oneof![
        check().prop_map(Step::Check),
        path().prop_map(Step::Get),
        (put_args.clone(), create_mode()).prop_map(|((path, value, parents), create_mode)| {
            Step::Add { path, value, parents, mode: create_mode }
        }),
        (put_args.clone(), "[a-z]{0,5}", create_mode()).prop_map(
            |((parent, value, parents), prefix, create_mode)| {
                Step::AddSequential { parent, prefix, value, parents, mode: create_mode }
            }
        ),
        put_args.prop_map(|(path, value, parents)| Step::Set { path, value, parents }),
        (path(), any::<bool>()).prop_map(|(path, recursive)| Step::Delete { path, recursive }),
    ]
    .boxed();
    (vec(check(), 0..3), vec(step.clone(), 0..4), vec(step, 0..3))
        .prop_map(|(checks, then, otherwise)| Txn { checks, then, otherwise })
        .boxed()
}

pub fn txn_result() -> BoxedStrategy<TxnResult> {
    let key_value = (path(), option::of(payload()), stat());
    let key_value = key_value.prop_map(|(path, value, stat)| KeyValue { path, value, stat });
    let step_result = prop_oneof![
        Just(StepResult::CheckPassed),
        option::of(key_value).prop_map(StepResult::Read),
        stat().prop_map(StepResult::Written),
        (path(), stat()).prop_map(|(path, stat)| StepResult::CreatedSequential(path, stat)),
    ];
    let failed = (any::<u32>(), command_error())
        .prop_map(|(index, reason)| TxnFailure { index, error: reason });
    let steps = prop_oneof![vec(step_result, 0..4).prop_map(Ok), failed.prop_map(Err)];
    (any::<bool>(), steps)
        .prop_map(|(checks_passed, steps)| TxnResult { checks_passed, steps })
        .boxed()
}

fn watch() -> impl Strategy<Value = Watch> + Clone {
    let scope =
        prop::sample::select(&[WatchScope::Node, WatchScope::Children, WatchScope::Subtree][..]);
    (path(), scope, any::<bool>()).prop_map(|(path, scope, values)| Watch {
        path,
        reach: scope,
        values,
    })
}

fn changes_answer() -> BoxedStrategy<Response> {
    let versions = (option::of(any::<u64>()), option::of(any::<u64>()));
    let effect = (path(), versions, option::of(payload()))
        .prop_map(|(path, versions, value)| Effect::new(&path, versions, value));
    let changes = (1..u64::MAX, vec(effect, 0..4)).prop_map(|(at, effects)| RevisionChanges {
        revision: Revision::new(at),
        effects: effects.into(),
    });
    let status = prop::sample::select(
        &[WatchStatus::Live, WatchStatus::MustResume, WatchStatus::ChangesLost][..],
    );
    (vec(changes, 0..3), status)
        .prop_map(|(changes, status)| Response::Changes(WatchReport { changes, status }))
        .boxed()
}

pub fn query() -> BoxedStrategy<Query> {
    let list = (path(), any::<bool>(), option::of(path()), any::<u32>(), any::<bool>());
    prop_oneof![
        path().prop_map(|path| Query::Get { path }),
        attachment().prop_map(Query::Session),
        (option::of(1..u64::MAX), any::<u32>()).prop_map(|(after, limit)| {
            Query::Sessions { after: after.map(SessionId::new), limit }
        }),
        (watch(), option::of(revision())).prop_map(|(watch, after)| Query::Watch { watch, after }),
        list.prop_map(|(path, recursive, after, limit, values)| Query::List {
            path,
            recursive,
            after,
            limit,
            with_values: values,
        }),
    ]
    .boxed()
}

pub fn request() -> BoxedStrategy<ClientRequest> {
    let recent = (any_u64(), revision_or_zero()).prop_map(|(within, min_revision)| {
        ReadLevel::Recent { within: Micros::new(within), seen: min_revision }
    });
    let level = prop_oneof![
        Just(ReadLevel::Linearizable),
        revision_or_zero().prop_map(ReadLevel::Local),
        recent
    ];
    let op = prop_oneof![
        4 => command().prop_map(Op::Write),
        4 => (query(), level).prop_map(|(query, level)| Op::Read { query, level }),
        1 => Just(Op::Status),
        1 => operator_request().prop_map(|request| Op::Operator(Box::new(request))),
    ];
    (any_u64(), any::<u32>(), op)
        .prop_map(|(id, timeout_ms, op)| ClientRequest { id, timeout_ms, op })
        .boxed()
}

pub fn stat() -> BoxedStrategy<Stat> {
    let times = (any_u64(), any_u64());
    let counts = (any_u64(), any_u64(), any_u64());
    let owner = prop_oneof![
        4 => Just(Owner::None),
        1 => revision().prop_map(|id| Owner::Session(SessionId::new(id.get()))),
        1 => any::<bool>().prop_map(|used| Owner::Container { used }),
        1 => any_u64().prop_map(Owner::TimeToLive),
    ];
    (revision_or_zero(), revision_or_zero(), revision_or_zero(), (times, counts), owner)
        .prop_map(|(created, modified, children_changed, (times, counts), owner)| Stat {
            created,
            modified,
            created_at: WallTime::from_millis(times.0),
            modified_at: WallTime::from_millis(times.1),
            version: counts.0,
            children_version: counts.1,
            children_changed,
            children: counts.2,
            owner,
            ..Stat::default()
        })
        .boxed()
}

fn command_error() -> BoxedStrategy<CommandError> {
    prop_oneof![
        Just(CommandError::Exists),
        Just(CommandError::NotFound),
        Just(CommandError::HasChildren),
        Just(CommandError::RootNotDeletable),
        Just(CommandError::TooManyKeys),
        Just(CommandError::PartiallyDeleted),
        Just(CommandError::Reserved),
        Just(CommandError::CheckFailed),
        Just(CommandError::NoParent),
        Just(CommandError::TooLarge),
        Just(CommandError::EphemeralParent),
        Just(CommandError::NoSession),
        Just(CommandError::PathTooLong),
        Just(CommandError::Other),
    ]
    .boxed()
}

pub fn outcome() -> BoxedStrategy<WriteResult> {
    prop_oneof![stat().prop_map(Ok), command_error().prop_map(Err)].boxed()
}

pub fn answer() -> BoxedStrategy<Response> {
    let key_value = (path(), option::of(payload()), stat())
        .prop_map(|(path, value, stat)| KeyValue { path, value, stat });
    let page = (vec(key_value.clone(), 0..4), any::<bool>())
        .prop_map(|(nodes, more)| Page { nodes, more });
    prop_oneof![
        option::of(key_value).prop_map(Response::KeyValue),
        option::of(page).prop_map(Response::List),
    ]
    .boxed()
}

fn create_mode() -> impl Strategy<Value = CreateMode> + Clone {
    prop_oneof![
        2 => Just(CreateMode::Persistent),
        1 => Just(CreateMode::Ephemeral),
        1 => Just(CreateMode::Container),
        1 => any_u64().prop_map(CreateMode::TtlMillis),
    ]
}

pub fn reply() -> BoxedStrategy<ClientReply> {
    let result = prop_oneof![
        4 => (revision(), outcome())
            .prop_map(|(revision, outcome)| RequestResult::Done { revision, response: Response::Written(outcome) }),
        4 => (revision_or_zero(), answer()).prop_map(|(revision, answer)| RequestResult::Done { revision, response: answer }),
        1 => (revision_or_zero(), session_answer())
            .prop_map(|(revision, answer)| RequestResult::Done { revision, response: answer }),
        1 => (revision(), txn_result()).prop_map(|(revision, txn_result)| {
            RequestResult::Done { revision, response: Response::Txn(txn_result) }
        }),
        1 => status().prop_map(|status| {
            RequestResult::Done { revision: status.revision, response: Response::Status(Box::new(status)) }
        }),
        1 => refuse_reason().prop_map(RequestResult::Refused),
        1 => Just(RequestResult::Unknown),
        1 => "\\PC{0,60}".prop_map(RequestResult::Invalid),
    ];
    (any_u64(), result).prop_map(|(id, result)| ClientReply { id, result }).boxed()
}

fn promise() -> impl Strategy<Value = EpochPromise> + Clone {
    (leader_epoch(), node()).prop_map(|(epoch, leader)| EpochPromise { epoch, leader })
}

fn base() -> BoxedStrategy<LogBase> {
    (position(), membership()).prop_map(|(at, membership)| LogBase { at, membership }).boxed()
}

pub fn record() -> BoxedStrategy<Record> {
    prop_oneof![
        promise().prop_map(Record::Promise),
        (entries(), txid()).prop_map(|(entries, commit)| Record::Append { entries, commit }),
        position().prop_map(Record::Truncate),
        leader_epoch().prop_map(Record::Enter),
        (base(), any_u64(), digest()).prop_map(|(base, stage, digest)| Record::Install {
            base,
            stage,
            digest
        }),
        base().prop_map(Record::Prune),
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
    let identity_and_members = (identity(), membership());
    let log = (txid(), base(), position());
    (identity_and_members, option::of(promise()), epoch(), log, (boot_tokens(), any::<bool>()))
        .prop_map(
            |(
                identity_and_members,
                promise,
                current_epoch,
                log,
                (boot_tokens, has_entered_epoch),
            )| SegmentHead {
                identity: identity_and_members.0,
                initial_membership: identity_and_members.1,
                promise,
                current_epoch,
                committed: log.0,
                base: log.1,
                last: log.2,
                boot_tokens,
                has_entered_epoch,
            },
        )
        .boxed()
}
