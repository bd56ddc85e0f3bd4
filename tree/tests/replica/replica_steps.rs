//! Checks how a replica handles requests: it does a limited amount of work in each step, and cleans
//! up after cancelled requests.

use std::assert_matches;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Input, Outputs, Replica, Request};
use zabkeeper_core::types::{
    Epoch, Incarnation, Instant, Micros, NodeId, Now, ReadLevel, RefuseReason, ReplicaResult,
    RequestId, Revision, SessionId, Txid, Version,
};
use zabkeeper_core::zab::{
    Action, Config, Entry, EntryBody, Event, Identity, Limits, Member, Membership, Position,
    RecoveredState, RestoreError,
};
use zabkeeper_tree::api::{Command, Path, Query, Response, Secret, SessionCommand};
use zabkeeper_tree::store::Store;

/// A single node, whose disk completes writes immediately.
struct SingleNode {
    replica: Replica<Store>,
    out: Outputs<Store>,
    last_request_id: u64,
    now: Now,
}

fn fresh_disk() -> RecoveredState {
    let node = NodeId::new(1);
    let member = Member::initial("host1:5001", "host1:5002");
    let membership = Arc::new(Membership::initial(BTreeMap::from([(node, member)])));
    let identity =
        Identity { list: membership.list_digest(), node, incarnation: Incarnation::new(7) };
    RecoveredState::fresh(identity, membership)
}

impl SingleNode {
    fn start() -> Self {
        Self::with_limits(Limits::default())
    }

    fn with_limits(limits: Limits) -> Self {
        let now = Now::default();
        let config = Config { limits, ..Config::new(NodeId::new(1)) };
        let (replica, out) =
            Replica::restore(config, fresh_disk(), Store::empty(), 1, now).unwrap();
        let mut harness = Self { replica, out, last_request_id: 0, now };
        harness.complete_writes();
        harness
    }

    /// Handles an input and the completion of the resulting disk writes. Returns the replies.
    fn handle_input(&mut self, input: Input<Query>) -> Vec<(RequestId, ReplicaResult<Response>)> {
        self.now.at = self.now.at.after(Micros::new(1));
        self.replica.handle(self.now, input, &mut self.out);
        self.complete_writes()
    }

    fn complete_writes(&mut self) -> Vec<(RequestId, ReplicaResult<Response>)> {
        let mut pending_writes = VecDeque::new();
        loop {
            for action in std::mem::take(&mut self.out.actions) {
                if let Action::Persist { id, .. } = action {
                    pending_writes.push_back(id);
                }
            }
            let Some(id) = pending_writes.pop_front() else {
                return self.out.news.drain(..).filter_map(ClientOutput::into_reply).collect();
            };
            let input = Input::Event(Event::Persisted(id));
            self.replica.handle(self.now, input, &mut self.out);
        }
    }

    fn make_requests(
        &mut self,
        requests: impl IntoIterator<Item = Request<Query>>,
    ) -> Input<Query> {
        let request = |request| {
            self.last_request_id += 1;
            let request_id = RequestId::new(self.last_request_id);
            ClientRequest { ticket: request_id, deadline: Instant::from_micros(1_000_000), request }
        };
        Input::Requests(requests.into_iter().map(request).collect())
    }

    /// Handles an input and all steps that follow. Returns the replies of each step.
    fn responses_per_step(&mut self, input: Input<Query>) -> Vec<Vec<Response>> {
        let responses = |replies: Vec<(RequestId, ReplicaResult<Response>)>| {
            let response = |(_, reply)| match reply {
                ReplicaResult::Done { answer, .. } => answer,
                other => panic!("{other:?} is no answer to a read"),
            };
            replies.into_iter().map(response).collect()
        };
        let mut steps = vec![responses(self.handle_input(input))];
        while self.replica.deadline() == Some(Instant::default()) {
            steps.push(responses(self.handle_input(Input::Event(Event::Tick))));
        }
        steps
    }
}

fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

fn read_request(query: Query, level: ReadLevel) -> Request<Query> {
    Request::Read { query, level }
}

const READ_LEVELS: [ReadLevel; 2] = [ReadLevel::Linearizable, ReadLevel::Local(Revision::ZERO)];

#[test]
fn read_budget_limits_responses_per_step() {
    let mut node = SingleNode::start();
    let set = |n| Command::Set { path: path(&format!("dir/{n}")), value: b"v".as_slice().into() };
    let writes = node.make_requests((0..1_500).map(|n| Request::Write(set(n).encode())));
    assert_eq!(node.handle_input(writes).len(), 1_500);

    let list = |limit| {
        let path = path("dir");
        Query::List { path, recursive: false, after: None, limit, with_values: false }
    };
    for level in READ_LEVELS {
        let input = node.make_requests((0..4).map(|_| read_request(list(10_000), level)));
        let counts: Vec<_> = node.responses_per_step(input).iter().map(Vec::len).collect();
        assert_eq!(counts, [1, 1, 1, 1]);
        let input = node.make_requests((0..100).map(|_| read_request(list(24), level)));
        let counts: Vec<_> = node.responses_per_step(input).iter().map(Vec::len).collect();
        assert_eq!(counts, [40, 40, 20]);
        let get = |n| Query::Get { path: path(&format!("dir/{n}")) };
        let input = node.make_requests((0..1_500).map(|n| read_request(get(n), level)));
        let steps = node.responses_per_step(input);
        assert_eq!(steps.iter().map(Vec::len).collect::<Vec<_>>(), [1_000, 500]);
        assert!(
            steps.iter().flatten().all(|response| matches!(response, Response::KeyValue(Some(_))))
        );
    }
}

#[test]
fn a_cancelled_read_is_not_answered() {
    let mut node = SingleNode::start();
    let get = Query::Get { path: path("dir") };
    for level in READ_LEVELS {
        let first = node.last_request_id + 1;
        let input = node.make_requests((0..1_002).map(|_| read_request(get.clone(), level)));
        assert_eq!(node.handle_input(input).len(), 1_000);
        let cancelled = vec![RequestId::new(first + 1_000)];
        let replies = node.handle_input(Input::Event(Event::Forget(cancelled)));
        let answered: Vec<_> = replies.into_iter().map(|(request_id, _)| request_id).collect();
        assert_eq!(answered, [RequestId::new(first + 1_001)]);
    }
}

#[test]
fn deferred_reads_are_bounded_by_pending_request_limit() {
    let limits = Limits { read_part: 2, pending_requests: 5, ..Limits::default() };
    for level in READ_LEVELS {
        let mut node = SingleNode::with_limits(limits.clone());
        let get = Query::Get { path: path("dir") };
        // Each input contains five reads, but the node answers fewer than five per step.
        let mut busy = 0;
        for _ in 0..4 {
            let input = node.make_requests((0..5).map(|_| read_request(get.clone(), level)));
            let replies = node.handle_input(input);
            assert!(node.replica.deferred_reads() <= 5);
            let refused = ReplicaResult::Refused(RefuseReason::Busy);
            busy += replies.iter().filter(|(_, reply)| *reply == refused).count();
        }
        assert!(busy > 0);
        // All reads that were accepted are answered.
        let mut answered = 0;
        while node.replica.deferred_reads() > 0 {
            answered += node.handle_input(Input::Event(Event::Tick)).len();
        }
        assert_eq!(answered, 5);
    }
}

#[test]
fn step_with_zero_budget_answers_one_read() {
    let mut node = SingleNode::with_limits(Limits { read_part: 0, ..Limits::default() });
    let get = Query::Get { path: path("dir") };
    let input = node
        .make_requests((0..3).map(|_| read_request(get.clone(), ReadLevel::Local(Revision::ZERO))));
    let counts: Vec<_> = node.responses_per_step(input).iter().map(Vec::len).collect();
    assert_eq!(counts, [1, 1, 1]);
}

#[test]
fn a_step_applies_a_limited_number_of_entries() {
    let mut node = SingleNode::with_limits(Limits { apply_part: 10, ..Limits::default() });
    let set = |n| Command::Set { path: path(&format!("dir/{n}")), value: b"v".as_slice().into() };
    let input = node.make_requests((0..40).map(|n| Request::Write(set(n).encode())));
    let first = node.last_request_id - 39;
    // The cost of a write depends on the number of changed keys, here two: the written key and its
    // parent. So a step reaches its cost limit of 10 after a few writes.
    let mut answered: Vec<(RequestId, ReplicaResult<Response>)> = node.handle_input(input);
    let mut steps = 1;
    // This read must see all writes that were committed before it arrived.
    let get = Query::Get { path: path("dir/39") };
    let read_input = node.make_requests([read_request(get, ReadLevel::Linearizable)]);
    answered.extend(node.handle_input(read_input));
    while node.replica.is_applying() {
        assert_eq!(node.replica.deadline(), Some(Instant::default()));
        let status = node.replica.status();
        assert!(status.applied <= status.committed);
        assert_eq!(status.digest, node.replica.app().digest());
        let replies = node.handle_input(Input::Event(Event::Tick));
        assert!(replies.len() <= 10, "{} in one step", replies.len());
        answered.extend(replies);
        steps += 1;
    }
    assert!(steps >= 8, "{steps} steps");
    let request_ids: Vec<u64> = answered.iter().map(|(request_id, _)| request_id.get()).collect();
    assert_eq!(request_ids, (first..=first + 40).collect::<Vec<_>>(), "in their order");
    let Some((_, ReplicaResult::Done { answer, .. })) = answered.last() else { panic!("a read") };
    assert_matches!(answer, Response::KeyValue(Some(_)));
}

#[test]
fn step_applies_at_most_one_window_of_bytes() {
    let mut node = SingleNode::with_limits(Limits { window_bytes: 10_000, ..Limits::default() });
    let value = |n: u8| Command::Set { path: path("key"), value: [n; 1_000].as_slice().into() };
    let input = node.make_requests((0..40).map(|n| Request::Write(value(n).encode())));
    let mut steps = vec![node.handle_input(input).len()];
    while node.replica.is_applying() {
        steps.push(node.handle_input(Input::Event(Event::Tick)).len());
    }
    // Each entry is slightly larger than 1,000 bytes. So a step reaches its limit of 10,000 bytes
    // with the tenth entry, and ends.
    assert_eq!(steps, [10, 10, 10, 10]);
}

#[test]
fn a_cancelled_write_is_not_answered() {
    let mut node = SingleNode::with_limits(Limits { apply_part: 4, ..Limits::default() });
    let set = |n| Command::Set { path: path(&format!("dir/{n}")), value: b"v".as_slice().into() };
    let input = node.make_requests((0..10).map(|n| Request::Write(set(n).encode())));
    let answered = node.handle_input(input).len();
    assert!(node.replica.is_applying());
    let last = RequestId::new(node.last_request_id);
    node.handle_input(Input::Event(Event::Forget(vec![last])));
    let mut rest = Vec::new();
    while node.replica.is_applying() {
        rest.extend(node.handle_input(Input::Event(Event::Tick)));
    }
    assert!(rest.iter().all(|(request_id, _)| *request_id != last), "{rest:?}");
    assert_eq!(node.replica.app().len(), 12, "the write was still executed");
    assert!(answered < 10);
}

fn open_session() -> Request<Query> {
    let secret = Secret::new([7; Secret::BYTES]);
    let open = SessionCommand::Open { secret, timeout: 60_000, stores_results: true };
    Request::Write(Command::Session(open).encode())
}

fn session_ids(node: &SingleNode) -> Vec<SessionId> {
    match node.replica.app().query(&Query::Sessions { after: None, limit: 100 }) {
        Response::Sessions { sessions, .. } => {
            sessions.iter().map(|info| info.attachment.session).collect()
        }
        other => panic!("{other:?} is no list of sessions"),
    }
}

/// Cancels the last request, and returns all replies that follow.
fn cancel_last_request(node: &mut SingleNode) -> Vec<(RequestId, ReplicaResult<Response>)> {
    let last = RequestId::new(node.last_request_id);
    let mut replies = node.handle_input(Input::Event(Event::Forget(vec![last])));
    while node.replica.is_applying() {
        replies.extend(node.handle_input(Input::Event(Event::Tick)));
    }
    replies
}

#[test]
fn a_session_ends_if_its_client_leaves_before_the_commit() {
    let mut node = SingleNode::start();
    let before = node.replica.node().applied().revision.get();
    let input = node.make_requests([open_session(), open_session()]);
    node.replica.handle(node.now, input, &mut node.out);
    let replies = cancel_last_request(&mut node);
    let [(_, ReplicaResult::Done { answer: Response::Session(Ok(info)), .. })] = replies.as_slice()
    else {
        panic!("only the first client waits, but the replies are {replies:?}");
    };
    assert_eq!(session_ids(&node), [info.attachment.session]);
    let entries = node.replica.node().applied().revision.get() - before;
    assert_eq!(entries, 3, "two sessions were opened, and one was ended");
}

#[test]
fn a_session_ends_if_its_client_leaves_before_it_is_applied() {
    let mut node = SingleNode::with_limits(Limits { apply_part: 1, ..Limits::default() });
    let input = node.make_requests((0..10).map(|_| open_session()));
    let mut replies = node.handle_input(input);
    assert!(replies.len() < 9);
    replies.extend(cancel_last_request(&mut node));
    assert_eq!((replies.len(), session_ids(&node).len()), (9, 9));
}

#[test]
fn session_survives_disconnect_after_open_response() {
    let mut node = SingleNode::start();
    let input = node.make_requests([open_session()]);
    assert_eq!(node.handle_input(input).len(), 1);
    assert_eq!(cancel_last_request(&mut node), []);
    assert_eq!(session_ids(&node).len(), 1);
}

#[test]
fn a_session_that_is_not_proposed_yet_is_never_opened() {
    let mut node = SingleNode::start();
    let before = node.replica.node().applied().revision.get();
    // The leader holds the second request back until the disk has stored the first.
    for _ in 0..2 {
        let input = node.make_requests([open_session()]);
        node.replica.handle(node.now, input, &mut node.out);
    }
    let cancel = Input::Event(Event::Forget(vec![RequestId::new(node.last_request_id)]));
    assert_eq!(node.handle_input(cancel).len(), 1);
    assert_eq!(node.replica.node().applied().revision.get() - before, 1);
}

#[test]
fn large_delete_is_applied_in_its_own_step() {
    let mut node = SingleNode::with_limits(Limits { apply_part: 30, ..Limits::default() });
    let set = |n| Command::Set { path: path(&format!("dir/{n}")), value: b"v".as_slice().into() };
    for n in 0..100 {
        let input = node.make_requests([Request::Write(set(n).encode())]);
        assert_eq!(node.handle_input(input).len(), 1);
    }
    let delete = Command::Delete { path: path("dir"), recursive: true };
    let input = node.make_requests([delete.encode(), set(1).encode()].map(Request::Write));
    assert_eq!(node.handle_input(input).len(), 0, "earlier outputs are sent first");
    assert_eq!(node.handle_input(Input::Event(Event::Tick)).len(), 1);
    assert_eq!(node.handle_input(Input::Event(Event::Tick)).len(), 1);
}

#[test]
fn unknown_commands_are_refused_before_they_are_logged() {
    let mut node = SingleNode::start();
    let last = node.replica.status().last;
    let input = node.make_requests([Request::Write([2, 1].as_slice().into())]);
    let refused = node.handle_input(input);
    assert_matches!(
        refused[..],
        [(_, ReplicaResult::Refused(RefuseReason::Unsupported))],
        "{refused:?}"
    );
    assert_eq!(node.replica.status().last, last);
}

#[test]
fn restore_rejects_command_of_newer_release() {
    let txid = Txid::first(Epoch::new(1));
    let now = Now::default();
    let newer = EntryBody::Command([2, 1].as_slice().into());
    let newer = Entry::new(Position::ZERO, txid, now.wall, None, newer);
    let disk = RecoveredState { entries: vec![newer], ..fresh_disk() };
    let started = Replica::restore(Config::new(NodeId::new(1)), disk, Store::empty(), 2, now);
    assert_eq!(started.err(), Some(RestoreError::Unsupported(txid)));
}

#[test]
fn restore_rejects_newer_feature_level() {
    let config = Config::new(NodeId::new(1));
    let mut disk = fresh_disk();
    let newer = Version::new(config.versions.newest().get() + 1);
    disk.base.membership = Arc::new(Membership::clone(&disk.base.membership).with_level(newer));
    let started = Replica::restore(config, disk, Store::empty(), 2, Now::default());
    assert_eq!(started.err(), Some(RestoreError::Unsupported(Txid::ZERO)));
}

#[test]
fn state_size_limit_refuses_writes_before_logging() {
    let mut node = SingleNode::with_limits(Limits { state_bytes: 4 << 10, ..Limits::default() });
    let set = |n, bytes: usize| {
        let value = vec![1; bytes].into();
        Request::Write(Command::Set { path: path(&format!("{n}")), value }.encode())
    };
    let refused = |replies: &[(RequestId, ReplicaResult<Response>)]| {
        matches!(replies, [(_, ReplicaResult::Refused(RefuseReason::NoSpace))])
    };
    let mut stored = 0;
    loop {
        let input = node.make_requests([set(stored, 512)]);
        if refused(&node.handle_input(input)) {
            break;
        }
        stored += 1;
    }
    assert!((4..8).contains(&stored), "{stored} values of 512 bytes in 4096");
    let last = node.replica.status().last;
    let input = node.make_requests([set(stored, 1)]);
    assert!(refused(&node.handle_input(input)));
    assert_eq!(node.replica.status().last, last);
    let input = node.make_requests([set(0, 512)]);
    assert!(!refused(&node.handle_input(input)), "a value of the same size takes no more room");
    let delete = Command::Delete { path: path("0"), recursive: false };
    let input = node.make_requests([Request::Write(delete.encode())]);
    assert!(!refused(&node.handle_input(input)));
    let input = node.make_requests([set(0, 512)]);
    assert!(!refused(&node.handle_input(input)));
}
