//! The connections of ZooKeeper's clients: order, closing, watches and their budget.

use super::*;
use crate::api::{
    Acl, AclEntry, AclScheme, Attachment, EffectAcls, NameList, Permissions, Secret, SessionError,
    SessionInfo, Txn, ZkCommand, ZkConnect, ZkError, ZkEvent, ZkEventKind, ZkId, ZkIds, ZkOp,
    ZkRead, ZkRequest, ZkResponse, ZkStat, ZkWatch, ZkWatchCounts, ZkWatchFilter, ZkWatchKind,
};
use alloc::format;
use alloc::string::String;
use core::assert_matches;
use zabkeeper_core::types::{Now, WallTime};

mod feature_levels;
mod late_replies;
mod load;
mod pipelines;
mod sync_limit;

const SESSION_TIMEOUT_MILLIS: u64 = 3_000;
const LEADERLESS: NodeBacklog = NodeBacklog { is_leaderless: true, ..NO_BACKLOG };

fn handshake(last_zxid_seen: u64) -> ZkRequest {
    ZkRequest::Connect(ZkConnect {
        last_zxid_seen: Revision::new(last_zxid_seen),
        timeout_millis: SESSION_TIMEOUT_MILLIS,
        session: None,
        secret: Secret::new([1; 16]),
        ids: ZkIds::default(),
        accepts_read_only: false,
    })
}

fn session_reply() -> RequestResult<Response> {
    let attachment = Attachment { session: SessionId::new(1), since: Revision::new(1) };
    let opened_at = WallTime::default();
    let timeout = SESSION_TIMEOUT_MILLIS;
    ok_reply(Response::Session(Ok(SessionInfo {
        attachment,
        opened_at,
        timeout,
        last: 7,
        keys: 0,
    })))
}

fn ping() -> ZkRequest {
    ZkRequest::Read { read: ZkRead::Nothing, watch: false }
}

fn set_data(bytes: usize) -> ZkRequest {
    let data = Some(vec![0; bytes].into());
    ZkRequest::Write(vec![ZkOp::SetData { path: path("a"), data, version: -1 }])
}

fn watched(read: ZkRead) -> ZkRequest {
    ZkRequest::Read { read, watch: true }
}

fn add_watch(text: &str, kind: ZkWatchKind) -> ZkRequest {
    ZkRequest::AddWatch(ZkWatch { path: path(text), kind })
}

fn reply(response: ZkResponse) -> RequestResult<Response> {
    ok_reply(Response::ZooKeeper(response))
}

fn effect(text: &str, kind: ZkEventKind) -> Effect {
    let before = (kind != ZkEventKind::Created).then_some(0);
    let after = (kind != ZkEventKind::Deleted).then_some(1);
    Effect::new(&path(text), (before, after), None)
}

impl ServiceHarness {
    fn accept_zookeeper(&mut self) -> ConnId {
        let conn = self.connect();
        self.service.mark_zookeeper(conn);
        conn
    }

    fn open_zookeeper_session(&mut self) -> ConnId {
        let conn = self.accept_zookeeper();
        let requests = self.submit(conn, [handshake(0)]);
        self.deliver_result_to_all(&requests, &session_reply());
        assert_eq!(self.packets(conn), ["Connected { session: s1, password: None }"]);
        conn
    }

    fn submit<const N: usize>(
        &mut self,
        conn: ConnId,
        packets: [ZkRequest; N],
    ) -> Vec<ClientRequest<Query>> {
        for packet in packets {
            self.send(conn, 0, Op::ZooKeeper(packet));
        }
        self.read_all()
    }

    /// Executes a request with this response of the store, and returns what the client receives.
    fn call(&mut self, conn: ConnId, packet: ZkRequest, response: ZkResponse) -> Vec<String> {
        let requests = self.submit(conn, [packet]);
        self.deliver_result_to_all(&requests, &reply(response));
        self.packets(conn)
    }

    fn apply(&mut self, effects: &[Effect]) {
        self.service.on_applied(Revision::new(2), effects);
    }

    /// What a client has received since the last call, even if its connection is closed.
    fn packets(&mut self, conn: ConnId) -> Vec<String> {
        for _ in 0..3 {
            self.service.write_replies(at_millis(self.now_millis), &mut self.transport);
        }
        self.service.check_invariants();
        let replies = match self.transport.clients.get_mut(&conn) {
            Some(client) => mem::take(&mut client.replies),
            None => self.transport.last_replies.remove(&conn).unwrap_or_default(),
        };
        let describe = |sent: SentReply| match sent.result {
            RequestResult::Done { response: Response::ZooKeeper(response), .. } => match response {
                ZkResponse::Event(ZkEvent { kind, path }) => format!("{kind:?} {path}"),
                ZkResponse::Stat(_) => "Stat".into(),
                ZkResponse::Children(..) => "Children".into(),
                response => format!("{response:?}"),
            },
            result => panic!("a codec cannot encode {result:?}"),
        };
        replies.into_iter().map(describe).collect()
    }
}

#[test]
fn requests_wait_for_the_handshake_and_continue_the_numbers_of_the_session() {
    let mut harness = ServiceHarness::new(|limits| limits.max_value_bytes = 10);
    let conn = harness.accept_zookeeper();
    let requests = harness.submit(conn, [handshake(0), set_data(11), ping()]);
    assert_eq!(requests.len(), 1);
    harness.deliver_result(&requests[0], session_reply());

    let requests = harness.read_all();
    let Request::Write(bytes) = &requests[0].request else { panic!("{requests:?}") };
    let Ok(Command::Sequenced(seq, write)) = Command::decode(bytes) else { panic!("{bytes:?}") };
    assert_eq!((seq.sequence, seq.first_unacked), (8, 8));
    let ops = vec![ZkOp::Fail(ZkError::BadArguments)];
    assert_eq!(*write, Command::ZooKeeper(ZkCommand::Write { ids: ZkIds::default(), ops }));
    let Request::Read { query: Query::ZooKeeper(query), .. } = &requests[1].request else {
        panic!("{requests:?}")
    };
    assert_eq!(query.after_sequence, 8);
}

#[test]
fn handshake_from_the_future_or_too_late_gets_no_reply() {
    let mut harness = ServiceHarness::new(|_| ());
    let ahead = harness.accept_zookeeper();
    let silent = harness.accept_zookeeper();
    assert_eq!(harness.submit(ahead, [handshake(1)]), []);
    assert!(harness.packets(ahead).is_empty());
    assert_eq!(harness.advance_and_sweep(10_000), [(ahead, Some(ClientFault::ZxidAhead))]);
    assert_eq!(harness.advance_and_sweep(1), [(silent, Some(ClientFault::Idle))]);
}

#[test]
fn uncertain_result_closes_the_connection_after_the_earlier_replies() {
    for (result, fault) in [
        (RequestResult::Unknown, ClientFault::UnknownResult),
        (RequestResult::Refused(Refusal::NoSpace), ClientFault::Refused(Refusal::NoSpace)),
        (ok_reply(Response::Session(Err(SessionError::Gap))), ClientFault::UnknownResult),
        (ok_reply(Response::Session(Err(SessionError::Moved))), ClientFault::SessionLost),
    ] {
        let mut harness = ServiceHarness::new(|_| ());
        let conn = harness.open_zookeeper_session();
        let requests = harness.submit(conn, [ping(), set_data(1), set_data(1)]);
        harness.deliver_result(&requests[1], result);
        assert!(harness.service.take_cancelled().contains(&requests[2].ticket));
        assert_eq!(harness.submit(conn, [ping()]), [], "nothing more is read");
        harness.deliver_result(&requests[0], reply(ZkResponse::Empty));
        assert_eq!(harness.packets(conn), ["Empty"]);
        assert_eq!(harness.transport.closed_conns, [(conn, Some(fault))]);
    }
}

#[test]
fn only_a_write_is_told_that_its_session_has_ended() {
    for (packet, expected) in [(set_data(1), &["Error(SessionExpired)"][..]), (ping(), &[])] {
        let mut harness = ServiceHarness::new(|_| ());
        let conn = harness.open_zookeeper_session();
        let requests = harness.submit(conn, [packet, ping()]);
        let gone = ok_reply(Response::Session(Err(SessionError::Gone)));
        harness.deliver_result_to_all(&requests, &gone);
        assert_eq!(harness.packets(conn), expected);
        assert_eq!(harness.transport.closed_conns, [(conn, Some(ClientFault::SessionLost))]);
    }
}

#[test]
fn connection_survives_a_short_election_but_not_a_long_one() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.open_zookeeper_session();
    harness.backlog = LEADERLESS;
    assert_eq!(harness.submit(conn, [ping()]), []);
    assert_eq!(harness.advance_and_sweep(999), []);
    assert!(!harness.service.has_work(LEADERLESS) && harness.service.has_work(NO_BACKLOG));
    harness.backlog = NO_BACKLOG;
    // The lease has ended, so the leader must confirm a keepalive before the ping is answered.
    harness.read_and_answer_all(&reply(ZkResponse::Empty));
    assert!(harness.packets(conn).is_empty());
    harness.read_and_answer_all(&reply(ZkResponse::Empty));
    assert_eq!(harness.packets(conn), ["Empty"]);

    harness.backlog = LEADERLESS;
    harness.read_all();
    assert_eq!(harness.advance_and_sweep(999), []);
    assert_eq!(harness.advance_and_sweep(1), [(conn, Some(ClientFault::Unavailable))]);
}

#[test]
fn silent_connection_is_closed_after_its_session_timeout() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.open_zookeeper_session();
    assert_eq!(harness.advance_and_sweep(SESSION_TIMEOUT_MILLIS), []);
    assert_eq!(harness.advance_and_sweep(1), [(conn, Some(ClientFault::Idle))]);
}

#[test]
fn event_follows_the_read_that_set_its_watch_and_precedes_later_replies() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.open_zookeeper_session();
    let requests = harness.submit(conn, [watched(ZkRead::Exists(path("a"))), ping()]);
    harness.apply(&[effect("a", ZkEventKind::Deleted)]);
    harness.deliver_result(&requests[0], reply(ZkResponse::Error(ZkError::NoNode)));
    harness.apply(&[effect("a", ZkEventKind::Created), effect("a", ZkEventKind::DataChanged)]);
    harness.deliver_result(&requests[1], reply(ZkResponse::Empty));
    assert_eq!(harness.packets(conn), ["Error(NoNode)", "Created /a", "Empty"]);
    assert_eq!(harness.service.zookeeper_watch_counts(), ZkWatchCounts::default());
}

#[test]
fn change_gives_one_event_however_many_watches_match() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.open_zookeeper_session();
    let children = ZkResponse::Children(NameList::default(), ZkStat::default());
    harness.call(conn, watched(ZkRead::Exists(path("a/b"))), ZkResponse::Stat(ZkStat::default()));
    harness.call(conn, watched(ZkRead::GetChildren(path("a/b"))), children);
    harness.call(conn, add_watch("", ZkWatchKind::Recursive), ZkResponse::Empty);
    harness.call(conn, add_watch("a", ZkWatchKind::Persistent), ZkResponse::Empty);
    harness.call(conn, watched(ZkRead::GetData(path("c"))), ZkResponse::Error(ZkError::NoNode));
    let counts = harness.service.zookeeper_watch_counts();
    assert_eq!((counts.connections, counts.paths, counts.watches), (1, 3, 4));

    harness.apply(&[effect("a/b", ZkEventKind::Deleted)]);
    assert_eq!(harness.packets(conn), ["Deleted /a/b", "ChildrenChanged /a"]);
    let remove = || ZkRequest::RemoveWatches(Path::root(), ZkWatchFilter::Any);
    assert_eq!(harness.call(conn, remove(), ZkResponse::Empty), ["Empty"]);
    assert_eq!(harness.call(conn, remove(), ZkResponse::Empty), ["Error(NoWatcher)"]);
    harness.apply(&[effect("a/b", ZkEventKind::Created)]);
    assert_eq!(harness.packets(conn), ["ChildrenChanged /a"]);

    harness.service.on_snapshot_installed(Revision::new(9));
    assert!(harness.packets(conn).is_empty());
    assert_eq!(harness.transport.closed_conns, [(conn, Some(ClientFault::Unavailable))]);
    assert_eq!(harness.service.zookeeper_watch_counts(), ZkWatchCounts::default());
}

/// Pings, and returns true if the node asks the leader first.
fn ping_needs_leader(harness: &mut ServiceHarness, conn: ConnId) -> bool {
    let mut requests = harness.submit(conn, [ping()]);
    let needs_leader =
        matches!(requests[0].request, Request::Read { level: ReadLevel::Linearizable, .. });
    if needs_leader {
        assert!(harness.service.take_keepalives().contains(&SessionId::new(1)));
        let no_sessions = Response::Sessions { sessions: Vec::new(), has_more: false };
        harness.deliver_result_to_all(&requests, &ok_reply(no_sessions));
        assert!(harness.packets(conn).is_empty());
        requests = harness.read_all();
    }
    harness.deliver_result_to_all(&requests, &reply(ZkResponse::Empty));
    assert_eq!(harness.packets(conn), ["Empty"]);
    needs_leader
}

#[test]
fn reads_wait_for_the_leader_once_in_a_quarter_of_the_timeout() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.open_zookeeper_session();
    for (millis, needs_leader) in [(750, false), (751, true), (1_501, false), (1_502, true)] {
        harness.now_millis = millis;
        assert_eq!(ping_needs_leader(&mut harness, conn), needs_leader, "{millis}");
    }
}

#[test]
fn read_after_a_jump_of_the_wall_clock_waits_for_the_leader() {
    for (jump_millis, needs_leader) in [(100, false), (-100, false), (101, true), (-101, true)] {
        let mut harness = ServiceHarness::new(|_| ());
        harness.service.check_clocks(Now { at: at_millis(0), wall: WallTime::from_millis(9_000) });
        let conn = harness.open_zookeeper_session();
        harness.now_millis = 10;
        let wall = WallTime::from_millis(9_010_u64.saturating_add_signed(jump_millis));
        harness.service.check_clocks(Now { at: at_millis(10), wall });
        assert_eq!(ping_needs_leader(&mut harness, conn), needs_leader, "{jump_millis}");
    }
}

#[test]
fn event_needs_permission_to_read() {
    let mut harness = ServiceHarness::new(|_| ());
    let id = ZkId { scheme: AclScheme::Digest, id: "owner:hash".into() };
    let owner = harness.open_zookeeper_session();
    let stranger = harness.open_zookeeper_session();
    harness.call(owner, ZkRequest::SetIds(vec![id.clone()].into()), ZkResponse::Empty);
    for conn in [owner, stranger] {
        harness.call(conn, add_watch("", ZkWatchKind::Recursive), ZkResponse::Empty);
        harness.call(conn, add_watch("", ZkWatchKind::Persistent), ZkResponse::Empty);
    }
    let node = Acl::new(vec![AclEntry { permissions: Permissions::READ, id }]);
    let acls = Some(Arc::new(EffectAcls { node, parent: Acl::OPEN, protected_ancestor_len: None }));
    harness.apply(&[Effect { acls, ..effect("a", ZkEventKind::Created) }]);
    assert_eq!(harness.packets(owner), ["Created /a", "ChildrenChanged /"]);
    assert_eq!(harness.packets(stranger), ["ChildrenChanged /"]);
}

#[test]
fn connection_with_the_most_unsent_events_is_closed_above_the_budget() {
    let mut harness = ServiceHarness::new(|limits| limits.zookeeper_watch_bytes = 30_000);
    let modest = harness.open_zookeeper_session();
    let watched_key = format!("k{:0>100}", 7);
    let greedy = harness.open_zookeeper_session();
    harness.call(modest, add_watch(&watched_key, ZkWatchKind::Persistent), ZkResponse::Empty);
    harness.call(greedy, add_watch("", ZkWatchKind::Recursive), ZkResponse::Empty);
    let changes =
        (0..100).map(|index| effect(&format!("k{index:0>100}"), ZkEventKind::DataChanged));
    harness.apply(&changes.collect::<Vec<_>>());
    assert_eq!(harness.packets(modest), [format!("DataChanged /{watched_key}")]);
    assert!(harness.packets(greedy).is_empty());
    assert_eq!(harness.transport.closed_conns, [(greedy, Some(ClientFault::WatchMemory))]);
    assert_eq!(harness.service.zookeeper_watch_counts().paths, 1);
}

#[test]
fn small_lists_are_pipelined_and_large_ones_reserve_memory() {
    let list = || ZkRequest::Read { read: ZkRead::GetChildren(path("a")), watch: false };
    for (list_bytes, expected_in_progress) in [(1 << 10, 3), (5 << 20, 1)] {
        let mut harness = ServiceHarness::new(|_| ());
        let conn = harness.open_zookeeper_session();
        harness.transport.page_bytes = Some(list_bytes);
        assert_eq!(harness.submit(conn, [list(), list(), list()]).len(), expected_in_progress);
        assert!(harness.service.used_bytes() >= expected_in_progress * list_bytes);
    }
}

#[test]
fn entry_that_matches_too_many_watches_closes_the_connections_with_lasting_ones() {
    let mut harness = ServiceHarness::new(|limits| limits.zookeeper_watch_bytes = 1 << 20);
    let one_shot = harness.open_zookeeper_session();
    harness.call(
        one_shot,
        watched(ZkRead::Exists(path("a/a/a/a/999"))),
        ZkResponse::Stat(ZkStat::default()),
    );
    let nested = harness.open_zookeeper_session();
    for text in ["", "a", "a/a", "a/a/a", "a/a/a/a"] {
        harness.call(nested, add_watch(text, ZkWatchKind::Recursive), ZkResponse::Empty);
    }
    // The 1,000 events would fit into the budget, but not the 5,000 matches.
    let changes =
        (0..1000).map(|index| effect(&format!("a/a/a/a/{index}"), ZkEventKind::DataChanged));
    harness.apply(&changes.collect::<Vec<_>>());
    assert_eq!(harness.packets(one_shot), ["DataChanged /a/a/a/a/999"]);
    assert_eq!(harness.transport.closed_conns, [(nested, Some(ClientFault::WatchMemory))]);
}

#[test]
fn connection_has_one_scan_in_progress() {
    let count = || ZkRequest::Read { read: ZkRead::GetAllChildrenNumber(path("a")), watch: false };
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.open_zookeeper_session();
    harness.transport.page_bytes = Some(100);
    let requests = harness.submit(conn, [count(), count()]);
    assert_eq!(requests.len(), 1);
    harness.deliver_result(&requests[0], reply(ZkResponse::Count(7)));
    assert_eq!(harness.packets(conn), ["Count(7)"]);
    assert_eq!(harness.read_all().len(), 1);
}

#[test]
fn embedding_program_cannot_submit_the_commands_of_the_node() {
    let mut harness = ServiceHarness::new(|_| ());
    let op = Ok(Op::Write(Command::Expiry(Txn::default())));
    let request = InboundRequest { id: 1, timeout: Micros::millis(1_000), bytes: 0, op };
    harness.service.submit_local(at_millis(0), request, node_status);
    assert_matches!(harness.service.next_local_reply(), Some((1, RequestResult::Invalid(_))));
    assert_eq!(harness.service.take_requests(), []);
}
