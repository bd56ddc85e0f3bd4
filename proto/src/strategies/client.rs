//! Strategies for the requests of clients and their replies.

use super::access::{access_command, access_query, access_response, token};
use super::members::operator_request;
use super::status::status;
use super::values::{any_u64, payload, refuse_reason, revision, revision_or_zero};
use crate::client::{ClientReply, ClientRequest};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use zabkeeper_core::types::{Micros, ReadLevel, Revision, SessionId, WallTime};
use zabkeeper_tree::api::{
    Attachment, Check, Command, CommandError, CreateMode, Effect, ExpectedState, KeyValue,
    MAX_SESSION_MILLIS, MIN_SESSION_MILLIS, Op, Owner, Page, ParentPolicy, Path, Query,
    RequestResult, Response, RevisionChanges, Secret, SessionCommand, SessionError, SessionInfo,
    SessionSeq, Stat, Step, StepResult, Txn, TxnFailure, TxnResult, Watch, WatchReport, WatchScope,
    WatchStatus, WriteResult,
};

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
        (attachment(), secret())
            .prop_map(|(attachment, secret)| SessionCommand::Claim { attachment, secret }),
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

fn session_response() -> BoxedStrategy<Response> {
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
        changes_response(),
        (vec(session_info(), 0..3), any::<bool>())
            .prop_map(|(sessions, more)| Response::Sessions { sessions, has_more: more }),
    ]
    .boxed()
}

fn txn_check() -> BoxedStrategy<Check> {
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
        txn_check().prop_map(Step::Check),
        path().prop_map(Step::Get),
        path().prop_map(Step::CheckNoAcl),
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
    (vec(txn_check(), 0..3), vec(step.clone(), 0..4), vec(step, 0..3))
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
    (path(), scope, any::<bool>()).prop_map(|(path, scope, values)| Watch { path, scope, values })
}

fn changes_response() -> BoxedStrategy<Response> {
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
        access_query().prop_map(|query| Query::Access(Box::new(query))),
        (option::of(1..u64::MAX), any::<u32>()).prop_map(|(after, limit)| {
            Query::Sessions { after: after.map(SessionId::new), limit }
        }),
        (watch(), option::of(revision())).prop_map(|(watch, after)| Query::Watch { watch, after }),
        (list, any::<bool>()).prop_map(
            |((path, recursive, after, limit, with_values), partial)| {
                if partial {
                    Query::PartialList { path, recursive, after, limit, with_values }
                } else {
                    Query::List { path, recursive, after, limit, with_values }
                }
            }
        ),
        (1..u64::MAX, path(), option::of(path()), any::<u32>()).prop_map(
            |(id, path, after, limit)| {
                Query::SessionKeys { session: SessionId::new(id), path, after, limit }
            }
        ),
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
        1 => option::of(token()).prop_map(Op::Authenticate),
        2 => access_command().prop_map(|command| Op::Write(Command::Access(Box::new(command)))),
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
        .prop_map(
            |(
                created,
                modified,
                children_changed,
                ((created_ms, modified_ms), (version, children_version, children)),
                owner,
            )| Stat {
                created,
                modified,
                created_at: WallTime::from_millis(created_ms),
                modified_at: WallTime::from_millis(modified_ms),
                version,
                children_version,
                children_changed,
                children,
                owner,
                ..Stat::default()
            },
        )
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
        Just(CommandError::PermissionDenied),
        Just(CommandError::Other),
    ]
    .boxed()
}

pub fn write_result() -> BoxedStrategy<WriteResult> {
    prop_oneof![stat().prop_map(Ok), command_error().prop_map(Err)].boxed()
}

pub fn response() -> BoxedStrategy<Response> {
    let key_value = (path(), option::of(payload()), stat())
        .prop_map(|(path, value, stat)| KeyValue { path, value, stat });
    let page = (vec(key_value.clone(), 0..4), any::<bool>())
        .prop_map(|(nodes, more)| Page { nodes, more });
    prop_oneof![
        option::of(key_value).prop_map(Response::KeyValue),
        option::of(page).prop_map(Response::List),
        Just(Response::PermissionDenied),
        access_response().prop_map(|response| Response::Access(Box::new(response))),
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
        4 => (revision(), write_result())
            .prop_map(|(revision, outcome)| RequestResult::Done { revision, response: Response::Written(outcome) }),
        4 => (revision_or_zero(), response()).prop_map(|(revision, response)| RequestResult::Done { revision, response }),
        1 => (revision_or_zero(), session_response())
            .prop_map(|(revision, response)| RequestResult::Done { revision, response }),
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
