//! Tests that the types of release 0.1.0 mean the same as their successors.

use super::app::App;
use super::requests::{Command, Lasts, Number, Op, Query, SessionCommand, Step, Txn};
use super::responses::{Answer, Changes, Failed, Stepped, Then, Transacted};
use super::tree::Tree;
use crate::api::{
    self, Attachment, Check, CommandError, ExpectedState, OperatorRequest, ParentPolicy, Path,
    RejectReason, Secret, SessionError, Stat, Watch, WatchScope,
};
use crate::replica::application::Application;
use crate::replica::{Replica, Request};
use crate::store::{DecodeError, Store};
use crate::types::{
    ClusterId, ConnId, EntryMeta, Incarnation, Instant, Micros, NodeId, Now, Operation, Payload,
    ReadLevel, RefuseReason, Revision, SessionId, Version, WallTime,
};
use crate::zab::{Config, Identity, KeepaliveGrace, Member, Membership, RecoveredState};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use alloc::{format, vec};

/// The first command opens the session, and the second attaches it.
const ATTACHMENT: Attachment = Attachment { session: SessionId::new(1), since: Revision::new(2) };

fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

fn value() -> Payload {
    b"value".as_slice().into()
}

fn every_step() -> Vec<Step> {
    let parents = ParentPolicy::Make;
    let mut steps = vec![
        Step::Check(Check { path: path("a"), expected: ExpectedState::Present }),
        Step::Get(path("a")),
        Step::Set { path: path("b"), value: value(), parents: ParentPolicy::Need },
        Step::Delete { path: path("b"), recursive: true },
    ];
    for lasts in [Lasts::Always, Lasts::Session, Lasts::Container, Lasts::Millis(7)] {
        steps.push(Step::Add { path: path(&format!("{lasts:?}")), value: value(), parents, lasts });
        steps.push(Step::Next {
            above: path("q"),
            prefix: "n".into(),
            value: value(),
            parents,
            lasts,
        });
    }
    steps
}

fn every_command() -> Vec<Command> {
    let secret = Secret::new([7; 16]);
    let session = ATTACHMENT.session;
    let txn = Txn { checks: Vec::new(), then: every_step(), otherwise: vec![Step::Get(path("c"))] };
    let sequenced = |sequence, command| {
        Command::Numbered(Number { by: ATTACHMENT, sequence, awaits: 1 }, Box::new(command))
    };
    vec![
        Command::Session(SessionCommand::Open { secret, timeout: 2_000, keeps: true }),
        Command::Session(SessionCommand::Attach {
            session,
            secret,
            timeout: 3_000,
            upto: Revision::new(1),
        }),
        Command::Add { path: path("a/b"), value: value() },
        Command::Set { path: path("a/c"), value: value() },
        Command::Delete { path: path("a"), recursive: false },
        Command::Transact(txn.clone()),
        sequenced(1, Command::Transact(txn.clone())),
        sequenced(1, Command::Transact(txn)),
        sequenced(3, Command::Clear { path: path("q") }),
        Command::Transact(Txn::compare(
            path("a"),
            ExpectedState::Revision(Revision::new(9)),
            Step::Get(path("q")),
        )),
        Command::Reap { path: path("Millis(7)"), created: Revision::new(7) },
        Command::Clear { path: path("q") },
        Command::Delete { path: path("a"), recursive: true },
        Command::Session(SessionCommand::End(ATTACHMENT)),
    ]
}

fn every_query() -> Vec<Query> {
    let watch = Watch { path: path(""), reach: WatchScope::Subtree, values: true };
    vec![
        Query::Get { path: path("a/b") },
        Query::List {
            path: path(""),
            recursive: true,
            after: Some(path("a")),
            limit: 2,
            values: false,
        },
        Query::List { path: path("a"), recursive: false, after: None, limit: 9, values: true },
        Query::Session(ATTACHMENT),
        Query::Sessions { after: None, limit: 9 },
        Query::Sessions { after: Some(SessionId::new(0)), limit: 0 },
        Query::Watch { watch, after: Some(Revision::new(3)) },
    ]
}

fn assert_round_trip(old: &Answer, new: &api::Response) {
    assert_eq!(api::Response::from(old.clone()), *new);
    assert_eq!(Answer::from(new.clone()), *old);
    assert_eq!(old.rejected(), new.command_error().map(RejectReason::from));
    assert_eq!(Tree::weight(old), Store::response_cost(new));
    assert_eq!(Tree::undo(old), Store::undo_command(&[], new));
}

#[test]
fn every_request_converts_there_and_back() {
    let levels = [ReadLevel::Linearizable, ReadLevel::Local(Revision::new(3))];
    let reads = every_query()
        .into_iter()
        .flat_map(|query| levels.map(|level| Op::Read { query: query.clone(), level }));
    for mut old in every_command().into_iter().map(Op::Write).chain(reads).chain([Op::Status]) {
        let mut new = api::Op::from(old.clone());
        assert_eq!(old.is_write(), new.is_write(), "{old:?}");
        assert_eq!(old.has_effect(), new.has_effect(), "{old:?}");
        assert_eq!(old.is_bound_to_ensemble(), new.is_bound_to_ensemble(), "{old:?}");
        assert_eq!(old.is_about_node(), new.is_about_node(), "{old:?}");
        assert_eq!(old.is_local(), new.is_local(), "{old:?}");
        old.see(Revision::new(5));
        new.see(Revision::new(5));
        assert_eq!(Op::try_from(new), Ok(old));
    }
    for old in every_command() {
        assert_eq!(old.paths(), api::Command::from(old.clone()).paths());
        assert_eq!(Command::decode(&old.encode()), Ok(old));
    }
    let operator_request = api::Op::Operator(Box::new(OperatorRequest::Identify));
    assert_eq!(Op::try_from(operator_request.clone()), Err(operator_request));
}

#[test]
fn commands_of_feature_level_4_do_not_panic() {
    use api::{ZOOKEEPER_FEATURE_LEVEL, ZkCommand, ZkIds};
    let secret = Secret::new([1; 16]);
    let open = ZkCommand::Open { secret, timeout_millis: 1_000, cluster: ClusterId::new(1) };
    let write = api::Command::ZooKeeper(ZkCommand::Write { ids: ZkIds::default(), ops: vec![] });
    let attachment = Attachment { since: Revision::new(1), ..ATTACHMENT };
    let seq = api::SessionSeq { attachment, sequence: 1, first_unacked: 1 };
    let commands = [api::Command::ZooKeeper(open), api::Command::Sequenced(seq, Box::new(write))];
    let mut tree = Tree::default();
    tree.enter_level(ZOOKEEPER_FEATURE_LEVEL);
    let mut answers = Vec::new();
    for (revision, command) in (1..).zip(commands) {
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes), Err(DecodeError::Kind(11)));
        assert_eq!(Op::try_from(api::Op::Write(command.clone())), Err(api::Op::Write(command)));
        let meta = EntryMeta { revision: Revision::new(revision), time: WallTime::default() };
        answers.push(tree.change(meta, &bytes));
    }
    assert_eq!((tree.sessions(), answers[1].rejected()), (1, Some(RejectReason::Other)));
    let expiry = api::Command::Expiry(api::Txn::default()).encode();
    assert_eq!(Command::decode(&expiry), Ok(Command::Transact(Txn::default())));
}

/// A round trip alone would not notice two names that are swapped in both directions.
#[test]
fn renamed_variants_and_fields_keep_their_meaning() {
    use api::CreateMode::{Container, Ephemeral, Persistent, TtlMillis};
    let modes = [Lasts::Always, Lasts::Session, Lasts::Container, Lasts::Millis(7)];
    assert_eq!(modes.map(api::CreateMode::from), [Persistent, Ephemeral, Container, TtlMillis(7)]);
    let seq = api::SessionSeq::from(Number { by: ATTACHMENT, sequence: 5, awaits: 3 });
    assert_eq!((seq.sequence, seq.first_unacked), (5, 3));
    for (then, status) in [
        (Then::Live, api::WatchStatus::Live),
        (Then::Ask, api::WatchStatus::MustResume),
        (Then::Lost, api::WatchStatus::ChangesLost),
    ] {
        let report = api::WatchReport { changes: Vec::new(), status };
        assert_round_trip(
            &Answer::Changes(Changes { told: Vec::new(), then }),
            &api::Response::Changes(report),
        );
    }
    let stat = Stat::default();
    let old_steps = vec![
        Stepped::Held,
        Stepped::Got(None),
        Stepped::Written(stat),
        Stepped::Named(path("a"), stat),
    ];
    let new_steps = vec![
        api::StepResult::CheckPassed,
        api::StepResult::Read(None),
        api::StepResult::Written(stat),
        api::StepResult::CreatedSequential(path("a"), stat),
    ];
    assert_round_trip(
        &Answer::Transacted(Transacted { held: true, steps: Ok(old_steps) }),
        &api::Response::Txn(api::TxnResult { checks_passed: true, steps: Ok(new_steps) }),
    );
}

#[test]
fn every_error_converts_there_and_back() {
    let known_errors = (0..=u8::MAX).filter_map(CommandError::from_code);
    // Release 0.1.0 had the codes up to 13.
    for error in known_errors.filter(|error| error.code() <= 13).chain([CommandError::Other]) {
        let reason = RejectReason::from(error);
        assert_eq!(reason as u8, error.code());
        assert_round_trip(&Answer::Written(Err(reason)), &api::Response::Written(Err(error)));
        let failure = api::TxnFailure { index: 3, error };
        assert_round_trip(
            &Answer::Transacted(Transacted {
                held: false,
                steps: Err(Failed { index: 3, why: reason }),
            }),
            &api::Response::Txn(api::TxnResult { checks_passed: false, steps: Err(failure) }),
        );
    }
    let gone = Err(SessionError::Gone);
    assert_round_trip(&Answer::Session(gone), &api::Response::Session(gone));
    use RefuseReason::{
        Busy, Full, NoLeader, NoSpace, Other, Stopping, TimedOut, TooLarge, Unsupported,
    };
    for reason in [NoLeader, Busy, TooLarge, Stopping, Full, NoSpace, Unsupported, TimedOut, Other]
    {
        let refusal = api::Refusal::from(reason);
        assert_eq!(format!("{refusal:?}"), format!("{reason:?}"));
        assert_eq!(RefuseReason::from(refusal), reason);
    }
}

#[test]
fn the_status_of_a_replica_with_a_tree_converts_there_and_back() {
    let node = NodeId::new(1);
    let membership = Arc::new(Membership::initial([(node, Member::initial("a:1", "a:2"))].into()));
    let identity =
        Identity { list: membership.list_digest(), node, incarnation: Incarnation::new(7) };
    let disk = RecoveredState::fresh(identity, membership);
    let (replica, _) =
        Replica::restore(Config::new(node), disk, Tree::default(), 1, Now::default()).unwrap();
    let status = Box::new(replica.status());
    assert_round_trip(&Answer::Status(status.clone()), &api::Response::Status(status));
}

/// The calls to `tree` pass through both adapters: from `Application` to `App`, and on to the
/// store.
fn assert_same_behaviour(tree: &mut Tree, store: &mut Store, meta: EntryMeta, command: &Payload) {
    assert_eq!(Tree::supports(command), Store::supports(command));
    assert_eq!(
        Tree::command_id(command),
        Store::command_id(command).map(|(_, session, n)| (session, n))
    );
    assert_eq!(Tree::needs_undo_if_unanswered(command), Store::needs_undo_if_unanswered(command));
    assert_eq!(Application::delays_reads(tree, command), store.delays_reads(command));
    assert_eq!(tree.is_slow_to_apply(command), store.is_slow_to_apply(command));
    assert_eq!(tree.may_grow(command), store.may_grow(command));
    assert_eq!(tree.writes_data(command), store.writes_data(command));
    let known =
        store.known_response(command, |_| false).map(|(at, response)| (at, response.into()));
    assert_eq!(tree.known_response(command, |_| false), known);

    assert_round_trip(&Application::apply(tree, meta, command), &store.apply(meta, command));
    assert!(tree.drain_effects().eq(store.drain_effects()));
    assert_eq!(tree.original_revision(), store.original_revision());
    assert_eq!(tree.last_apply_cost(), store.last_apply_cost());
    assert_eq!(tree.memory_bytes(), store.memory_bytes());
    assert_eq!(tree.element_count(), store.element_count());
    assert_eq!(Application::digest(tree), store.digest());
    assert_eq!((tree.len(), tree.sessions()), (store.len(), store.session_count()));
    for query in every_query() {
        assert_round_trip(&Application::query(tree, &query), &store.query(&query.into()));
    }
    tree.begin_checkpoint();
    store.begin_checkpoint();
    assert_eq!(tree.read_checkpoint(usize::MAX), store.read_checkpoint(usize::MAX));
}

#[test]
fn a_tree_behaves_like_a_store() {
    let mut tree = Tree::default();
    let mut store = Store::default();
    tree.set_feature_level(Version::new(2));
    store.set_feature_level(Version::new(2));
    assert_eq!(tree.level(), store.feature_level());
    for (number, command) in (1..).zip(every_command()) {
        let meta =
            EntryMeta { revision: Revision::new(number), time: WallTime::from_millis(10 * number) };
        assert_same_behaviour(&mut tree, &mut store, meta, &command.encode());

        let id = ConnId::new(1);
        App::open_snapshot(&mut tree, id);
        let mut loaded = Tree::default();
        for item in App::read_snapshot(&mut tree, id, usize::MAX).0 {
            App::load(&mut loaded, &item.key, &item.value).unwrap();
        }
        App::finish_load(&mut loaded, meta.revision).unwrap();
        assert_eq!(loaded, tree);
    }
}

#[test]
fn a_tree_expires_sessions_like_a_store() {
    /// The report of a keepalive, and the commands and deadline of each step of the leader.
    fn expire_session<A: Application>(query: A::Query) -> impl core::fmt::Debug {
        let now = |millis: u64| Now { at: Instant::from_micros(millis * 1000), ..Now::default() };
        let mut app = A::empty();
        let meta = EntryMeta { revision: Revision::new(1), ..EntryMeta::default() };
        app.apply(meta, &every_command()[0].encode());
        let mut leader_state = A::LeaderState::default();
        let mut keepalives = A::Keepalives::default();
        let grace = KeepaliveGrace { silence: Micros::millis(300), blind: now(0).at };
        let mut steps = vec![app.on_leader_step(&mut leader_state, &mut keepalives, now(0), grace)];
        let mut follower_keepalives = A::Keepalives::default();
        let request = Request::Read { query, level: ReadLevel::Linearizable };
        app.on_request(&mut follower_keepalives, now(100), &request);
        let report = app.build_keepalive_report(&mut follower_keepalives, now(100), false).unwrap();
        app.on_keepalive_report(&mut leader_state, now(100), &report);
        for millis in (100..3_000).step_by(100) {
            steps.push(app.on_leader_step(&mut leader_state, &mut keepalives, now(millis), grace));
        }
        assert!(steps.iter().any(|(commands, _)| !commands.is_empty()));
        (report, steps)
    }
    let old = expire_session::<Tree>(Query::Session(ATTACHMENT));
    let new = expire_session::<Store>(api::Query::Session(ATTACHMENT));
    assert_eq!(format!("{old:?}"), format!("{new:?}"));
}
