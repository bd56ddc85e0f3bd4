//! No pair of requests, of either protocol, makes a pipeline wait for a round trip per request.
//!
//! The service runs at one of three real replicas. Time is counted in steps: each message and each
//! flush takes one, and computing takes none.

use super::*;
use crate::api::{LARGE_VALUES_FEATURE_LEVEL, ParentPolicy, SessionCommand, Step, ZkLifetime};
use crate::replica::Input;
use crate::replica::application::Application;
use crate::replica::tests::ensemble::{Ensemble, NODES};
use crate::types::EntryMeta;
use crate::zab::Event;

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
        let mut store = Store::default();
        let mut revision = Revision::ZERO;
        let names =
            (0..25).map(|index| (format!("read/{index:0width$}", width = reply_bytes / 25), 0));
        for (key, bytes) in names.chain([("read".into(), reply_bytes), ("a".into(), 0)]) {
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
                assert!(matches!(reply.result, RequestResult::Done { .. }), "{reply:?}");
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

    fn count_steps_of_pair(&mut self, pair: [&Op; 2]) -> usize {
        let conn = self.harness.connect();
        if matches!(pair[0], Op::ZooKeeper(_)) {
            self.harness.service.mark_zookeeper(conn);
            self.count_steps(conn, vec![Op::ZooKeeper(handshake(0))]);
        }
        self.count_steps(conn, pair.into_iter().cycle().take(REQUEST_COUNT).cloned().collect())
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
    let watch = Watch { path: path("read"), reach: WatchScope::Subtree, values: true };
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
#[ignore = "needs time"]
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
