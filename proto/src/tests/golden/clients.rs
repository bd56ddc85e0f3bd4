//! Values whose encoded bytes must never change: requests from clients, and replies to them.

use super::access;
use super::values::{EPOCH, membership, path, payload, refuse_reasons, txid};
use crate::client::{ClientReply, ClientRequest};
use zabkeeper_core::types::{
    Digest, Incarnation, Micros, NodeId, ReadLevel, Revision, Round, SessionId, Txid, WallTime,
};
use zabkeeper_core::zab::{FollowerStatus, HealthIssue, MisaddressedVotes, RoleStatus, Status};
use zabkeeper_tree::api::{
    AccessName, Acl, AclEntry, Attachment, Check, Command, CommandError, CreateMode, Effect,
    ExpectedState, KeyValue, LoadRequest, Op, OperatorRequest, Owner, Page, ParentPolicy, Path,
    Permissions, Query, Refusal, RequestResult, Response, RevisionChanges, Secret, SessionClient,
    SessionCommand, SessionError, SessionInfo, SessionSeq, Stat, Step, StepResult, Txn, TxnFailure,
    TxnResult, Watch, WatchReport, WatchScope, WatchStatus, ZkId,
};

const SECRET: Secret = Secret::new(*b"0123456789abcdef");
const ATTACHMENT: Attachment = Attachment { session: SessionId::new(4), since: Revision::new(300) };

pub(super) fn requests() -> Vec<ClientRequest> {
    let value = payload("v");
    let ops = [
        Op::Write(Command::Add { path: path("a/b"), value: value.clone() }),
        Op::Write(Command::Set { path: path("a/b"), value }),
        Op::Write(Command::Delete { path: path("a/b"), recursive: true }),
        Op::Write(Command::Clear { path: path("a/b") }),
        Op::Write(Command::Txn(Txn::compare_or_get(
            path("a"),
            ExpectedState::Version(300),
            Step::Set { path: path("a"), value: payload("v"), parents: ParentPolicy::Need },
        ))),
        Op::Write(Command::Txn(Txn {
            then: vec![
                Step::Add {
                    path: path("a"),
                    value: payload("v"),
                    parents: ParentPolicy::Make,
                    mode: CreateMode::Ephemeral,
                },
                Step::AddSequential {
                    parent: path("q"),
                    prefix: "job-".into(),
                    value: payload("v"),
                    parents: ParentPolicy::Need,
                    mode: CreateMode::TtlMillis(300),
                },
            ],
            ..Txn::default()
        })),
        Op::Write(Command::Session(SessionCommand::Open {
            secret: SECRET,
            timeout: 10_000,
            stores_results: true,
        })),
        Op::Write(Command::Session(SessionCommand::Attach {
            session: ATTACHMENT.session,
            secret: SECRET,
            timeout: 10_000,
            max_attached_at: Revision::new(300),
        })),
        Op::Write(Command::Session(SessionCommand::End(ATTACHMENT))),
        Op::Write(Command::Sequenced(
            SessionSeq { attachment: ATTACHMENT, sequence: 5, first_unacked: 3 },
            Box::new(Command::Set { path: path("a"), value: payload("v") }),
        )),
        Op::Read { query: Query::Session(ATTACHMENT), level: ReadLevel::Linearizable },
        Op::Read {
            query: Query::Sessions { after: Some(ATTACHMENT.session), limit: 9 },
            level: ReadLevel::Linearizable,
        },
        watch_op(WatchScope::Node, None),
        watch_op(WatchScope::Children, Some(Revision::ZERO)),
        watch_op(WatchScope::Subtree, Some(Revision::new(300))),
        Op::Read { query: Query::Get { path: path("a/b") }, level: ReadLevel::Linearizable },
        Op::Read {
            query: Query::List {
                path: Path::root(),
                recursive: true,
                after: Some(path("a")),
                limit: 100,
                with_values: true,
            },
            level: ReadLevel::Local(Revision::new(2)),
        },
        Op::Status,
        Op::Write(Command::Txn(txn_with_every_check_and_step())),
        Op::Write(Command::Session(SessionCommand::Open {
            secret: SECRET,
            timeout: 10_000,
            stores_results: false,
        })),
        Op::Read {
            query: Query::Get { path: Path::root() },
            level: ReadLevel::Recent { within: Micros::millis(2000), seen: Revision::new(300) },
        },
        Op::Read {
            query: Query::Sessions { after: None, limit: 9 },
            level: ReadLevel::Local(Revision::ZERO),
        },
    ];
    let request = |op| ClientRequest { id: 7, timeout_ms: 5000, op };
    let ops = ops.into_iter().chain(access::ops()).chain(partial_listings());
    let acl_check = Txn { then: vec![Step::CheckNoAcl(path("a"))], ..Txn::default() };
    let latest = [load_request(), Op::Write(Command::Txn(acl_check))];
    ops.chain(client_and_acl_lookups()).chain(latest).map(request).collect()
}

fn load_request() -> Op {
    let request = LoadRequest::new(9, Incarnation::new(300), 5, 2);
    Op::Operator(Box::new(OperatorRequest::SampleLoad(request)))
}

fn client_and_acl_lookups() -> [Op; 2] {
    [
        Op::SessionClients([ATTACHMENT.session].into()),
        Op::Read { query: Query::Acl { path: path("a") }, level: ReadLevel::Linearizable },
    ]
}

fn clients_and_acls() -> [Response; 4] {
    let mut client =
        SessionClient::new(ATTACHMENT.session, NodeId::new(2), ([10, 0, 0, 7], 9).into());
    client.user = AccessName::parse("ann").ok();
    client.logins = vec!["sasl:bob".into()];
    client.idle = Micros::new(300);
    let entry = AclEntry { permissions: Permissions::READ, id: ZkId::imported("digest", "ann:x") };
    [
        Response::SessionClients(vec![client]),
        Response::Acl(None),
        Response::Acl(Some(Acl::OPEN)),
        Response::Acl(Some(Acl::new(vec![entry]))),
    ]
}

fn partial_listings() -> [Op; 2] {
    let after = || Some(path("a/b"));
    [
        Query::PartialList {
            path: path("a"),
            recursive: true,
            after: after(),
            limit: 9,
            with_values: true,
        },
        Query::SessionKeys {
            session: ATTACHMENT.session,
            path: path("a"),
            after: after(),
            limit: 9,
        },
    ]
    .map(|query| Op::Read { query, level: ReadLevel::Linearizable })
}

fn watch_op(scope: WatchScope, after: Option<Revision>) -> Op {
    let watch = Watch { path: path("a"), scope, values: after.is_some() };
    Op::Read { query: Query::Watch { watch, after }, level: ReadLevel::Local(Revision::ZERO) }
}

fn txn_with_every_check_and_step() -> Txn {
    let expected = [
        ExpectedState::Absent,
        ExpectedState::Present,
        ExpectedState::Version(0),
        ExpectedState::Revision(Revision::new(300)),
        ExpectedState::Value(payload("v")),
        ExpectedState::Children(2),
    ];
    let check = |expected| Check { path: path("a"), expected };
    let add = |mode| Step::Add {
        path: path("a"),
        value: payload("v"),
        parents: ParentPolicy::Need,
        mode,
    };
    Txn {
        checks: expected.into_iter().map(check).collect(),
        then: vec![
            Step::Check(check(ExpectedState::Present)),
            Step::Get(path("a")),
            add(CreateMode::Persistent),
            add(CreateMode::Container),
            Step::Set { path: path("a"), value: payload("v"), parents: ParentPolicy::Make },
            Step::Delete { path: path("a"), recursive: true },
        ],
        otherwise: vec![Step::Get(path("b"))],
    }
}

pub(super) fn replies() -> Vec<ClientReply> {
    let stat = Stat {
        created: Revision::new(1),
        modified: Revision::new(2),
        created_at: WallTime::from_millis(1_800_000_000_000),
        modified_at: WallTime::from_millis(1_800_000_000_001),
        version: 1,
        children_version: 2,
        children_changed: Revision::new(3),
        children: 2,
        owner: Owner::Session(SessionId::new(4)),
        ..Stat::default()
    };
    let key_value = |value| KeyValue { path: path("a/b"), value, stat };
    let errors = [
        CommandError::Exists,
        CommandError::NotFound,
        CommandError::HasChildren,
        CommandError::RootNotDeletable,
        CommandError::TooManyKeys,
        CommandError::PartiallyDeleted,
        CommandError::Reserved,
        CommandError::CheckFailed,
        CommandError::NoParent,
        CommandError::TooLarge,
        CommandError::EphemeralParent,
        CommandError::NoSession,
        CommandError::PathTooLong,
    ];
    let outcomes = errors.map(Err).into_iter().chain([Ok(stat)]);
    let answers = [
        Response::KeyValue(None),
        Response::KeyValue(Some(key_value(Some(payload("v"))))),
        Response::List(None),
        Response::List(Some(Page {
            nodes: vec![key_value(None), key_value(Some(payload("")))],
            more: true,
        })),
    ];
    let mut results: Vec<RequestResult<Response>> =
        outcomes.map(|outcome| done_result(4, Response::Written(outcome))).collect();
    results.extend(answers.map(|answer| done_result(5, answer)));
    let get_result = StepResult::Read(Some(key_value(Some(payload("v")))));
    let steps = vec![
        StepResult::CheckPassed,
        StepResult::Read(None),
        get_result,
        StepResult::Written(stat),
        StepResult::CreatedSequential(path("q/1"), stat),
    ];
    let failed = TxnFailure { index: 1, error: CommandError::CheckFailed };
    let transactions = [(true, Ok(steps)), (false, Err(failed))];
    results.extend(transactions.map(|(checks_passed, steps)| {
        done_result(6, Response::Txn(TxnResult { checks_passed, steps }))
    }));
    let info = SessionInfo {
        attachment: ATTACHMENT,
        opened_at: WallTime::from_millis(9),
        timeout: 10_000,
        last: 5,
        keys: 2,
    };
    let errors = [
        SessionError::Gone,
        SessionError::Moved,
        SessionError::Denied,
        SessionError::Gap,
        SessionError::Answered,
        SessionError::Full,
    ];
    results.push(done_result(7, Response::Session(Ok(info))));
    results.extend(errors.map(|error| done_result(7, Response::Session(Err(error)))));
    results.push(done_result(7, Response::Sessions { sessions: vec![info], has_more: true }));
    let effect = |before, after, value| Effect::new(&path("a"), (before, after), value);
    let effects = [
        effect(None, Some(0), Some(payload("v"))),
        effect(Some(0), Some(300), None),
        effect(Some(300), None, None),
    ];
    let changes = vec![RevisionChanges { revision: Revision::new(6), effects: effects.into() }];
    results.push(done_result(
        7,
        Response::Changes(WatchReport { changes, status: WatchStatus::Live }),
    ));
    let empty = [WatchStatus::MustResume, WatchStatus::ChangesLost]
        .map(|status| WatchReport { changes: Vec::new(), status });
    results.extend(empty.map(|empty| done_result(7, Response::Changes(empty))));
    results.extend(status_results());
    results.extend(refuse_reasons().map(RequestResult::Refused));
    results.push(RequestResult::Unknown);
    results.push(RequestResult::Invalid("no".into()));
    let owners = [
        Owner::None,
        Owner::Container { used: false },
        Owner::Container { used: true },
        Owner::TimeToLive(300),
    ];
    results
        .extend(owners.map(|owner| done_result(4, Response::Written(Ok(Stat { owner, ..stat })))));
    results.push(done_result(4, Response::Written(Err(CommandError::Other))));
    results.push(RequestResult::Refused(Refusal::Other));
    results.extend(access::results());
    results.extend(clients_and_acls().map(|response| done_result(7, response)));
    results.push(done_result(7, Response::LoadSample(b"{}"[..].into())));
    let reply = |result| ClientReply { id: 7, result };
    results.into_iter().map(reply).collect()
}

fn done_result(revision: u64, answer: Response) -> RequestResult<Response> {
    RequestResult::Done { revision: Revision::new(revision), response: answer }
}

fn status_results() -> [RequestResult<Response>; 4] {
    let roles = [
        RoleStatus::Looking,
        RoleStatus::Following { leader: NodeId::new(3), serving: true },
        RoleStatus::Leading { established: true },
        RoleStatus::Halted,
    ];
    roles.map(|role| {
        let status = Status {
            node: NodeId::new(2),
            incarnation: Incarnation::new(0xd2),
            role,
            leader_addr: "h3:3".into(),
            accepted: EPOCH,
            current: EPOCH,
            round: Round::new(4),
            base: Txid::ZERO,
            last: txid(9),
            durable: txid(8),
            committed: txid(7),
            applied: txid(6),
            revision: Revision::new(60),
            digest: Digest::new(6),
            membership: membership(txid(1), Some(5)),
            log_bytes: 1000,
            waiting: 2,
            since_leader_contact: Some(Micros::new(40)),
            longest_iteration: Micros::new(300),
            misaddressed_votes: vec![MisaddressedVotes {
                node: NodeId::new(3),
                from: "10.0.0.9:5".into(),
                votes: 2,
            }],
            followers: vec![FollowerStatus {
                node: NodeId::new(1),
                client_addr: "h1:3".into(),
                matched: txid(8),
                lag: 1,
                heard: Micros::millis(20),
                ready: true,
            }],
            obstacles: vec![
                HealthIssue::Forming { missing: vec![NodeId::new(1), NodeId::new(3)] },
                HealthIssue::NoLeader { missing: vec![NodeId::new(3)] },
                HealthIssue::CatchingUp { leader: NodeId::new(3) },
                HealthIssue::TakingOver { missing: Vec::new() },
                HealthIssue::Installing {
                    leader: NodeId::new(3),
                    bytes: 100,
                    total: Some(700),
                    sealing: false,
                },
                HealthIssue::Disk { unflushed: Micros::millis(1500) },
                HealthIssue::Halted,
                HealthIssue::DiskFull,
                HealthIssue::StateFull,
                HealthIssue::EnsembleFull,
            ],
        };
        done_result(status.revision.get(), Response::Status(Box::new(status)))
    })
}
