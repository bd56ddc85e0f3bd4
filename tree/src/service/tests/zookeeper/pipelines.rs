//! No pair of requests, of either protocol, makes a pipeline wait for a round trip per request.
//!
//! The service runs at one of three real replicas. Time is counted in steps: each message and each
//! flush takes one, and computing takes none.

use super::*;
use crate::api::{LARGE_VALUES_FEATURE_LEVEL, ParentPolicy, SessionCommand, Step, ZkLifetime};
use core::assert_matches;
use zabkeeper_core::replica::Input;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::testing::{Ensemble, NODES};
use zabkeeper_core::types::EntryMeta;
use zabkeeper_core::zab::Event;

const REQUEST_COUNT: usize = 200;
/// A follower's write is forwarded, proposed, flushed, acknowledged and committed.
const STEPS_PER_WRITE: usize = 5;

struct Pipelines {
    harness: ServiceHarness,
    ensemble: Ensemble<Store>,
    node: NodeId,
}

impl Pipelines {
    /// The value of `/read`, and the names below it, have about `reply_bytes` bytes each.
    fn new(reply_bytes: usize, is_at_leader: bool) -> Self {
        Self::with_sizes(reply_bytes, reply_bytes, is_at_leader)
    }

    fn new_with_value(value_bytes: usize) -> Self {
        Self::with_sizes(value_bytes, 100, false)
    }

    fn with_sizes(value_bytes: usize, list_bytes: usize, is_at_leader: bool) -> Self {
        let mut store = Store::default();
        let mut revision = Revision::ZERO;
        let names =
            (0..25).map(|index| (format!("read/{index:0width$}", width = list_bytes / 25), 0));
        for (key, bytes) in names.chain([("read".into(), value_bytes), ("a".into(), 0)]) {
            revision = revision.next();
            let command = Command::Set { path: path(&key), value: vec![0; bytes].into() };
            store.apply(EntryMeta { revision, ..EntryMeta::default() }, &command.encode());
        }
        let mut ensemble =
            Ensemble::restored(store, revision, LARGE_VALUES_FEATURE_LEVEL).with_default_limits();
        let leader = ensemble.run_until_in_sync();
        let node = NODES.into_iter().find(|node| (*node == leader) == is_at_leader).unwrap();
        Self { harness: ServiceHarness::new(|_| ()), ensemble, node }
    }

    /// Does all work that needs neither the network nor the disk.
    fn run_event_loops(&mut self) {
        let Self { harness, ensemble, node } = self;
        loop {
            for (request_id, result) in ensemble.results.drain(..) {
                harness.service.on_result(request_id, result.into());
            }
            let now = ensemble.now().at;
            harness.now_millis = now.as_micros() / 1_000;
            harness.backlog = NodeBacklog::of(&ensemble.replicas[node], 0);
            harness.transport.replica = ensemble.replicas.remove(node);
            harness.service.write_replies(at_millis(harness.now_millis), &mut harness.transport);
            let requests = harness.read_requests();
            ensemble.replicas.insert(*node, harness.transport.replica.take().unwrap());

            let mut inputs = Vec::new();
            for (id, replica) in &ensemble.replicas {
                if replica.deadline().is_some_and(|deadline| deadline <= now) {
                    inputs.push((*id, Input::Event(Event::Tick)));
                }
            }
            if !requests.is_empty() {
                inputs.push((*node, Input::Requests(requests)));
            }
            if inputs.is_empty() && !harness.service.has_work(harness.backlog) {
                return;
            }
            ensemble.handle(inputs);
        }
    }

    /// Sends all requests at once, and returns the number of steps until the last reply.
    fn count_steps(&mut self, conn: ConnId, ops: Vec<Op>) -> usize {
        let ids: Vec<u64> = (1..=ops.len() as u64).collect();
        for (id, op) in ids.iter().zip(ops) {
            self.harness.send(conn, *id, op);
        }
        let mut answered_ids = Vec::new();
        for steps in 0..=REQUEST_COUNT * STEPS_PER_WRITE {
            self.run_event_loops();
            assert_eq!(self.harness.transport.closed_conns, []);
            for reply in self.harness.client(conn).replies.drain(..).filter(|reply| !reply.is_event)
            {
                assert_matches!(reply.result, RequestResult::Done { .. }, "{reply:?}");
                answered_ids.push(reply.id);
            }
            if answered_ids == ids {
                return steps;
            }
            let inputs = mem::take(&mut self.ensemble.inputs);
            self.ensemble.handle(inputs);
        }
        panic!("the replies are {answered_ids:?}");
    }

    fn connect_for(&mut self, op: &Op) -> ConnId {
        let conn = self.harness.connect();
        if matches!(op, Op::ZooKeeper(_)) {
            self.harness.service.mark_zookeeper(conn);
            self.count_steps(conn, vec![Op::ZooKeeper(handshake(0))]);
        }
        conn
    }

    fn count_steps_of_pair(&mut self, pair: [&Op; 2]) -> usize {
        let conn = self.connect_for(pair[0]);
        self.count_steps(conn, pair.into_iter().cycle().take(REQUEST_COUNT).cloned().collect())
    }

    /// After a few small requests, each client sends `ops`, and pauses before it reads the replies.
    fn check_paused_clients(mut self, client_count: usize, small: &Op, ops: &[Op]) {
        let conns: Vec<ConnId> = (0..client_count).map(|_| self.connect_for(small)).collect();
        for &conn in &conns {
            self.count_steps(conn, vec![small.clone(); 40]);
        }
        for &conn in &conns {
            self.harness.client(conn).bytes_per_write = Some(0);
            for (id, op) in (1..).zip(ops) {
                self.harness.send(conn, id, op.clone());
            }
        }
        for _ in 0..4 * STEPS_PER_WRITE {
            self.step();
            assert!(!self.harness.service.budget.is_exceeded());
        }
        for &conn in &conns {
            self.harness.client(conn).bytes_per_write = None;
            self.harness.service.on_writable(conn);
        }
        let mut reply_count = 0;
        for _ in 0..ops.len() * STEPS_PER_WRITE {
            self.step();
            for &conn in &conns {
                reply_count += self.harness.client(conn).replies.drain(..).count();
            }
        }
        assert_eq!(reply_count, client_count * ops.len());
    }

    fn step(&mut self) {
        self.run_event_loops();
        self.harness.service.check_invariants();
        assert_eq!(self.harness.transport.closed_conns, []);
        let inputs = mem::take(&mut self.ensemble.inputs);
        self.ensemble.handle(inputs);
    }
}

fn zookeeper_requests() -> Vec<(String, Op)> {
    let read = |read| ZkRequest::Read { read, watch: false };
    let get_data = ZkRead::GetData(path("read"));
    let get_children = ZkRead::GetChildren(path("read"));
    let create = |is_sequential| ZkOp::Create {
        parent: path("read"),
        name: "new".into(),
        data: None,
        acl: Acl::OPEN,
        lifetime: ZkLifetime::Ephemeral,
        is_sequential,
    };
    let delete = ZkOp::Delete { parent: path("read"), name: "new".into(), version: -1 };
    let set_acl = ZkOp::SetAcl { path: path("read"), acl: Acl::OPEN, version: -1 };
    let watch = ZkWatch { path: path("read"), kind: ZkWatchKind::Data };
    let requests = [
        ("setData", set_data(10)),
        ("sync", ZkRequest::Sync),
        ("multiRead", read(ZkRead::Multi(vec![get_data.clone(), get_children.clone()]))),
        ("getChildren", watched(get_children)),
        ("getData", watched(get_data)),
        ("create", ZkRequest::Write(vec![create(true)])),
        ("multi", ZkRequest::Write(vec![create(false), delete.clone()])),
        ("delete", ZkRequest::Write(vec![delete])),
        ("setACL", ZkRequest::Write(vec![set_acl])),
        ("ping", ping()),
        ("exists", read(ZkRead::Exists(path("read")))),
        ("getACL", read(ZkRead::GetAcl(path("read")))),
        ("getAllChildrenNumber", read(ZkRead::GetAllChildrenNumber(path("read")))),
        ("getEphemerals", read(ZkRead::GetEphemerals("/".into()))),
        ("setWatches", read(ZkRead::SetWatches { since: Revision::ZERO, watches: vec![watch] })),
        ("addWatch", add_watch("read", ZkWatchKind::Recursive)),
        ("checkWatches", ZkRequest::CheckWatches(path("read"), ZkWatchFilter::Any)),
        ("removeWatches", ZkRequest::RemoveWatches(path("read"), ZkWatchFilter::Any)),
        ("auth", ZkRequest::SetIds(ZkIds::default())),
    ];
    requests.map(|(name, request)| (name.into(), Op::ZooKeeper(request))).into()
}

fn native_requests() -> Vec<(String, Op)> {
    let value = Payload::from(b"x".as_slice());
    let (recursive, limit, with_values) = (true, 100, true);
    let attachment = Attachment { session: SessionId::new(1), since: Revision::new(1) };
    let watch = Watch { path: path("read"), scope: WatchScope::Subtree, values: true };
    let queries = [
        ("list", Query::List { path: path("read"), recursive, after: None, limit, with_values }),
        ("get", Query::Get { path: path("read") }),
        (
            "partial list",
            Query::PartialList { path: path("read"), recursive, after: None, limit, with_values },
        ),
        ("session", Query::Session(attachment)),
        ("sessions", Query::Sessions { after: None, limit }),
        (
            "session keys",
            Query::SessionKeys {
                session: attachment.session,
                path: Path::root(),
                after: None,
                limit,
            },
        ),
        ("acl", Query::Acl { path: path("read") }),
        ("watch", Query::Watch { watch: watch.clone(), after: None }),
        ("resumed watch", Query::Watch { watch, after: Some(Revision::new(27)) }),
    ];
    let mut requests = vec![("set".into(), set())];
    for (name, query) in queries {
        for level in [ReadLevel::Linearizable, ReadLevel::Local(Revision::ZERO)] {
            requests.push((format!("{name} {level:?}"), Op::Read { query: query.clone(), level }));
        }
    }
    let set_nested =
        Step::Set { path: path("b/c/d"), value: value.clone(), parents: ParentPolicy::Make };
    let txn = Txn { then: vec![set_nested, Step::Get(path("read"))], ..Txn::default() };
    let secret = Secret::new([1; 16]);
    let open =
        SessionCommand::Open { secret, timeout: SESSION_TIMEOUT_MILLIS, stores_results: true };
    let others = [
        ("add", Op::Write(Command::Add { path: path("b/c"), value })),
        ("delete", Op::Write(Command::Delete { path: path("b"), recursive })),
        ("clear", Op::Write(Command::Clear { path: path("b") })),
        ("txn", Op::Write(Command::Txn(txn))),
        ("open session", Op::Write(Command::Session(open))),
        ("status", Op::Status),
    ];
    requests.extend(others.map(|(name, op)| (name.into(), op)));
    requests
}

/// Each pipeline may take as long as `max_round_trips` writes that are sent one at a time.
fn check_pairs(kind_count: usize, reply_bytes: usize, is_at_leader: bool, max_round_trips: usize) {
    let mut slow_pairs = Vec::new();
    for mut requests in [zookeeper_requests(), native_requests()] {
        requests.truncate(kind_count);
        for (index, (first_name, first)) in requests.iter().enumerate() {
            for (second_name, second) in &requests[index..] {
                let steps =
                    Pipelines::new(reply_bytes, is_at_leader).count_steps_of_pair([first, second]);
                if steps > max_round_trips * STEPS_PER_WRITE {
                    slow_pairs.push(format!("{first_name} and {second_name}: {steps} steps"));
                }
            }
        }
    }
    assert!(slow_pairs.is_empty(), "{} pairs are slow: {slow_pairs:#?}", slow_pairs.len());
}

#[test]
fn writes_syncs_and_lists_share_their_round_trips() {
    check_pairs(4, 100, false, 2);
}

#[test]
#[ignore = "needs time"]
fn every_pair_with_small_replies_shares_its_round_trips() {
    for is_at_leader in [false, true] {
        check_pairs(usize::MAX, 100, is_at_leader, 2);
    }
}

#[test]
#[ignore = "needs minutes"]
fn every_pair_with_large_replies_shares_its_round_trips() {
    check_pairs(usize::MAX, 100_000, false, 4);
}

#[test]
fn sync_takes_one_round_trip_at_any_of_three_voters() {
    for is_at_leader in [false, true] {
        let sync = Op::ZooKeeper(ZkRequest::Sync);
        assert_eq!(Pipelines::new(100, is_at_leader).count_steps_of_pair([&sync; 2]), 2);
    }
}

const LARGE_VALUE_BYTES: usize = 200_000;
/// The replies to this many reads of a large value exceed the default budget.
const LARGE_READ_COUNT: usize = 400;

fn get_data(key: &str) -> Op {
    Op::ZooKeeper(ZkRequest::Read { read: ZkRead::GetData(path(key)), watch: false })
}

#[test]
fn paused_client_stays_within_the_budget_whatever_reads_its_large_values() {
    let get = |level| Op::Read { query: Query::Get { path: path("read") }, level };
    let txn = Txn { then: vec![Step::Get(path("read"))], ..Txn::default() };
    let ping = Op::ZooKeeper(ping());
    for (small, first, read) in [
        (ping.clone(), Op::ZooKeeper(set_data(1)), get_data("read")),
        (ping.clone(), ping, get_data("read")),
        (set(), set(), get(ReadLevel::Local(Revision::ZERO))),
        (set(), set(), get(ReadLevel::Linearizable)),
        (set(), set(), Op::Write(Command::Txn(txn))),
    ] {
        let mut ops = vec![first];
        ops.resize(1 + LARGE_READ_COUNT, read);
        Pipelines::new_with_value(LARGE_VALUE_BYTES).check_paused_clients(1, &small, &ops);
    }
}

#[test]
fn many_paused_clients_wait_for_memory_together() {
    let mut ops = vec![Op::ZooKeeper(set_data(1))];
    ops.resize(50, get_data("read"));
    let pipelines = Pipelines::new_with_value(LARGE_VALUE_BYTES);
    pipelines.check_paused_clients(40, &Op::ZooKeeper(ping()), &ops);
}

#[test]
fn only_reads_of_its_key_count_with_a_value_that_their_connection_is_still_writing() {
    for (key, started_count) in [("a", 80..=90), ("read", LARGE_READ_COUNT..=LARGE_READ_COUNT)] {
        let mut pipelines = Pipelines::new(100, false);
        let conn = pipelines.connect_for(&get_data(key));
        let harness = &mut pipelines.harness;
        harness.send(conn, 1, Op::ZooKeeper(set_data(LARGE_VALUE_BYTES)));
        harness.client(conn).requests_in_socket.back_mut().unwrap().bytes = LARGE_VALUE_BYTES;
        for id in 2..=LARGE_READ_COUNT as u64 {
            harness.send(conn, id, get_data(key));
        }
        pipelines.step();
        let pipeline = &pipelines.harness.service.conns.get(conn).unwrap().pipeline;
        assert!(started_count.contains(&pipeline.len()), "{key}: {}", pipeline.len());
        for _ in 0..STEPS_PER_WRITE {
            pipelines.step();
        }
        let pipeline = &pipelines.harness.service.conns.get(conn).unwrap().pipeline;
        assert!(pipeline.written_values.is_empty());
    }
}

#[test]
fn paused_clients_leave_memory_for_the_pipeline_of_another() {
    let pair = [&Op::ZooKeeper(set_data(1)), &get_data("read")];
    let mut pipelines = Pipelines::new_with_value(100_000);
    for _ in 0..6 {
        let conn = pipelines.connect_for(pair[0]);
        pipelines.harness.client(conn).bytes_per_write = Some(0);
        for (id, op) in (1..).zip(pair.into_iter().cycle().take(LARGE_READ_COUNT)) {
            pipelines.harness.send(conn, id, op.clone());
        }
        for _ in 0..2 * STEPS_PER_WRITE {
            pipelines.step();
        }
    }
    assert!(!pipelines.harness.service.budget.allows_long_pipelines());
    let round_trips = pipelines.count_steps_of_pair(pair) / STEPS_PER_WRITE;
    assert!(round_trips <= REQUEST_COUNT / 8, "{round_trips}");
}

#[test]
fn small_reads_share_one_round_trip_beside_a_large_value() {
    let pair = [&Op::ZooKeeper(set_data(1)), &get_data("a")];
    let steps = Pipelines::new_with_value(LARGE_VALUE_BYTES).count_steps_of_pair(pair);
    assert_eq!(steps, Pipelines::new_with_value(1).count_steps_of_pair(pair));
}
