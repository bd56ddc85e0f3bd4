//! A load delays ZooKeeper's clients, but costs them neither their connections nor their sessions.

use super::*;
use crate::api::{SessionCommand, ZOOKEEPER_FEATURE_LEVEL, ZkLifetime};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::EntryMeta;

const SESSION: SessionId = SessionId::new(1);
const SECRET: Secret = Secret::new([1; 16]);
const THIS_CLUSTER: ClusterId = ClusterId::new(1);

fn get_children() -> ZkRequest {
    ZkRequest::Read { read: ZkRead::GetChildren(path("a")), watch: false }
}

fn children_reply(bytes: usize) -> RequestResult<Response> {
    let mut names = NameList::default();
    (0..bytes / 4_000).for_each(|index| names.push(&format!("{index:04000}")));
    reply(ZkResponse::Children(names, ZkStat::default()))
}

fn resume(secret: Secret) -> ZkRequest {
    let ZkRequest::Connect(connect) = handshake(0) else { unreachable!() };
    ZkRequest::Connect(ZkConnect { session: Some(SESSION), secret, ..connect })
}

fn open_in(cluster: ClusterId) -> Command {
    let timeout_millis = SESSION_TIMEOUT_MILLIS;
    Command::ZooKeeper(ZkCommand::Open { secret: SECRET, timeout_millis, cluster })
}

/// A service whose state contains [`SESSION`].
fn harness_after(open: &Command) -> ServiceHarness {
    let mut harness = ServiceHarness::new(|_| ());
    let store = &mut harness.transport.store;
    store.set_feature_level(ZOOKEEPER_FEATURE_LEVEL);
    store.apply(EntryMeta { revision: Revision::new(1), ..EntryMeta::default() }, &open.encode());
    harness
}

impl ServiceHarness {
    fn send_sized(&mut self, conn: ConnId, packet: ZkRequest, bytes: usize) {
        self.send(conn, 0, Op::ZooKeeper(packet));
        self.client(conn).requests_in_socket.back_mut().unwrap().bytes = bytes;
    }
}

#[test]
fn lists_that_outgrow_their_estimate_are_all_answered_and_few_are_in_progress() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 4 << 20);
    harness.transport.page_bytes = Some(100);
    let conns: Vec<ConnId> = (0..300).map(|_| harness.open_zookeeper_session()).collect();
    for &conn in &conns {
        harness.send(conn, 0, Op::ZooKeeper(get_children()));
    }
    let mut reply_count = 0;
    for _ in 0..conns.len() {
        let requests = harness.read_requests();
        assert!(requests.len() <= 64, "{} lists are in progress", requests.len());
        if requests.len() == 64 {
            assert_eq!(harness.read_requests(), []);
        }
        harness.deliver_result_to_all(&requests, &children_reply(200_000));
        reply_count += harness.flush_replies().len();
    }
    assert_eq!(harness.transport.closed_conns, []);
    assert_eq!(reply_count, conns.len());
}

#[test]
fn lists_behind_slow_writes_do_not_hold_up_those_of_other_clients() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 14 << 20);
    harness.transport.page_bytes = Some(60_000);
    let writers: Vec<ConnId> = (0..100).map(|_| harness.open_zookeeper_session()).collect();
    let reader = harness.open_zookeeper_session();
    let requests: Vec<_> =
        writers.iter().flat_map(|&it| harness.submit(it, [set_data(1), get_children()])).collect();
    assert_eq!(requests.len(), 100 + 32 + 60, "a quarter of the memory holds 60 pipelined lists");
    assert_eq!(harness.submit(reader, [get_children()]).len(), 1);

    harness.deliver_result(requests.last().unwrap(), reply(ZkResponse::Empty));
    assert_eq!(harness.packets(writers[99]), ["Empty"]);
    assert_eq!(harness.read_all().len(), 1, "the list starts once its write is answered");
}

#[test]
fn multi_reads_that_earlier_writes_can_inflate_wait_for_them_and_run_one_at_a_time() {
    let mut harness = ServiceHarness::new(|_| ());
    harness.transport.page_bytes = Some(100);
    let conn = harness.open_zookeeper_session();
    let read = ZkRead::Multi(vec![ZkRead::GetChildren(path("a")); 700]);
    let multi_read = ZkRequest::Read { read, watch: false };
    let create = ZkOp::Create {
        parent: path("a"),
        name: "n".repeat(4_000),
        data: None,
        acl: Acl::OPEN,
        lifetime: ZkLifetime::Persistent,
        is_sequential: true,
    };
    let writes =
        harness.submit(conn, [ZkRequest::Write(vec![create; 10]), multi_read.clone(), multi_read]);
    assert_eq!(writes.len(), 1);
    harness.deliver_result(&writes[0], reply(ZkResponse::Empty));
    harness.packets(conn);
    assert_eq!(harness.read_all().len(), 1);
}

#[test]
fn pipelined_lists_that_other_nodes_inflate_stay_within_the_budget() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 16 << 20);
    harness.transport.page_bytes = Some(100_000);
    let conn = harness.open_zookeeper_session();
    let writes = harness.submit(conn, [set_data(1)]);
    let lists = harness.submit(conn, [(); 30].map(|()| get_children()));
    assert_eq!(lists.len(), 30);
    harness.deliver_result(&writes[0], reply(ZkResponse::Empty));
    harness.deliver_result_to_all(&lists, &children_reply(1 << 20));
    assert!(harness.service.budget.total.unencoded_reply_bytes <= 16 << 20);
    let reply_count: usize = lists.iter().map(|_| harness.packets(conn).len()).sum();
    assert_eq!(reply_count, 1 + 14);
    assert_eq!(harness.transport.closed_conns, [(conn, Some(ClientFault::ListMemory))]);
}

#[test]
fn oversized_multi_read_closes_its_connection_and_an_oversized_list_does_not() {
    let mut harness = ServiceHarness::new(|_| ());
    harness.transport.page_bytes = Some(100);
    let conn = harness.open_zookeeper_session();
    let read = ZkRead::Multi(vec![ZkRead::GetData(path("a"))]);
    let multi_read = ZkRequest::Read { read, watch: false };
    assert_eq!(harness.call(conn, get_children(), ZkResponse::TooLarge), ["TooLarge"]);
    assert_eq!(harness.call(conn, multi_read.clone(), ZkResponse::Multi(vec![])), ["Multi([])"]);
    assert!(harness.call(conn, multi_read, ZkResponse::TooLarge).is_empty());
    assert_eq!(harness.transport.closed_conns, [(conn, Some(ClientFault::ReplyTooLarge))]);
}

#[test]
fn confirmation_serves_only_the_syncs_that_the_node_had_received_when_it_asked() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.open_zookeeper_session();
    let question = harness.submit(conn, [ZkRequest::Sync, ZkRequest::Sync]);
    assert_eq!(harness.submit(conn, [ZkRequest::Sync]), []);
    harness.deliver_result_to_all(&question, &reply(ZkResponse::Empty));
    let needs_leader = harness.read_all().into_iter().map(|request| {
        matches!(request.request, Request::Read { level: ReadLevel::Linearizable, .. })
    });
    assert_eq!(Vec::from_iter(needs_leader), [false, false, true]);
}

#[test]
fn small_write_and_handshake_overtake_bulk_writes() {
    let mut harness = ServiceHarness::new(|_| ());
    let [loader, modest] = [(); 2].map(|()| harness.open_zookeeper_session());
    for _ in 0..30 {
        harness.send_sized(loader, set_data(1), 1_000_000);
    }
    let bulk_writes = harness.read_all();
    assert_eq!(bulk_writes.len(), 2, "the first window has 1 MiB");
    assert_eq!(harness.submit(modest, [set_data(1)]).len(), 1);
    harness.open_zookeeper_session();

    assert!(!harness.service.has_work(NO_BACKLOG));
    harness.deliver_result(&bulk_writes[0], reply(ZkResponse::Empty));
    harness.packets(loader);
    assert!(harness.service.has_work(NO_BACKLOG));
    assert_eq!(harness.read_all().len(), 2, "a fast write also enlarges the window");
}

#[test]
fn slow_writes_shrink_the_window_for_bulk_writes_but_refusals_do_not() {
    for (result, next_count) in
        [(reply(ZkResponse::Empty), 1), (RequestResult::Refused(Refusal::NoSpace), 2)]
    {
        let mut harness = ServiceHarness::new(|_| ());
        let [first, second] = [(); 2].map(|()| harness.open_zookeeper_session());
        for _ in 0..2 {
            harness.send_sized(first, set_data(1), 1_000_000);
        }
        let writes = harness.read_all();
        harness.now_millis += 3_000;
        harness.deliver_result_to_all(&writes, &result);
        harness.packets(first);
        for _ in 0..5 {
            harness.send_sized(second, set_data(1), 1_000_000);
        }
        assert_eq!(harness.read_all().len(), next_count, "{result:?}");
    }
}

#[test]
fn bulk_writes_may_have_twice_as_much_as_the_others_but_no_more_than_the_largest_window() {
    for (other_count, bulk_count) in [(0, 2), (20, 3), (150, 5)] {
        let mut harness = ServiceHarness::new(|_| ());
        let loader = harness.open_zookeeper_session();
        let others = Vec::from_iter((0..other_count).map(|_| harness.open_zookeeper_session()));
        for conn in others {
            harness.send_sized(conn, set_data(1), 60_000);
        }
        assert_eq!(harness.read_all().len(), other_count);
        harness.advance_and_sweep(1);
        for _ in 0..10 {
            harness.send_sized(loader, set_data(1), 1_000_000);
        }
        assert_eq!(harness.read_all().len(), bulk_count);
    }
}

#[test]
fn a_pipeline_does_not_starve_a_single_large_write() {
    let mut harness = ServiceHarness::new(|limits| limits.max_disk_backlog_bytes = 4 << 20);
    let [loader, modest] = [(); 2].map(|()| harness.open_zookeeper_session());
    for _ in 0..100 {
        harness.send_sized(loader, set_data(1), 10_000);
    }
    let writes = harness.read_all();
    harness.send_sized(modest, set_data(1), 100_000);
    assert_eq!(harness.read_all(), []);
    let mut origins = Vec::new();
    for write in &writes[..2] {
        harness.deliver_result(write, reply(ZkResponse::Empty));
        harness.packets(loader);
        for request in harness.read_all() {
            origins.push(harness.service.request_origin(request.ticket).unwrap().0);
        }
    }
    assert_eq!(origins.last(), Some(&Some(modest)));
}

#[test]
fn request_may_outlast_the_session_timeout_while_its_client_gets_other_replies() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.open_zookeeper_session();
    let requests = harness.submit(conn, [set_data(1), set_data(1), set_data(1)]);
    for request in &requests[..2] {
        assert_eq!(harness.advance_and_sweep(SESSION_TIMEOUT_MILLIS), []);
        assert!(request.deadline > at_millis(harness.now_millis));
        harness.deliver_result(request, reply(ZkResponse::Empty));
        assert_eq!(harness.packets(conn), ["Empty"]);
    }
    let timed_out = Some(ClientFault::Refused(Refusal::TimedOut));
    assert_eq!(harness.advance_and_sweep(SESSION_TIMEOUT_MILLIS + 1), [(conn, timed_out)]);
}

#[test]
fn client_may_pause_for_its_session_timeout() {
    let shorten = |limits: &mut Limits| {
        limits.stall_timeout = Micros::millis(100);
        limits.receive_timeout = Micros::millis(100);
    };
    let mut harness = ServiceHarness::new(shorten);
    let reader = harness.open_zookeeper_session();
    harness.client(reader).bytes_per_write = Some(0);
    harness.call(reader, ping(), ZkResponse::Empty);
    harness.submit(reader, [ping()]);
    assert_eq!(harness.advance_and_sweep(SESSION_TIMEOUT_MILLIS), []);
    assert_eq!(harness.advance_and_sweep(1), [(reader, Some(ClientFault::SlowReader))]);

    let mut harness = ServiceHarness::new(shorten);
    let sender = harness.open_zookeeper_session();
    harness.begin_upload(sender, 1_000);
    harness.read_all();
    assert_eq!(harness.advance_and_sweep(SESSION_TIMEOUT_MILLIS), []);
    assert_eq!(harness.advance_and_sweep(1), [(sender, Some(ClientFault::Idle))]);
}

#[test]
fn waiting_resume_keeps_its_session_alive_only_with_the_right_password() {
    for backlog in [NO_BACKLOG, DISK_BACKLOG] {
        for (secret, expected) in [(SECRET, &[SESSION][..]), (Secret::new([2; 16]), &[])] {
            let mut harness = harness_after(&open_in(THIS_CLUSTER));
            harness.backlog = backlog;
            let conn = harness.accept_zookeeper();
            harness.submit(conn, [resume(secret)]);
            assert_eq!(harness.service.take_keepalives(), expected);
            assert_eq!(harness.advance_and_sweep(SESSION_TIMEOUT_MILLIS), []);
            assert_eq!(harness.service.take_keepalives(), expected);
        }
    }
}

#[test]
fn waiting_attach_of_a_native_client_counts_as_a_keepalive_too() {
    let timeout = SESSION_TIMEOUT_MILLIS;
    let open = SessionCommand::Open { secret: SECRET, timeout, stores_results: true };
    for (secret, expected) in [(SECRET, &[SESSION][..]), (Secret::new([2; 16]), &[])] {
        let mut harness = harness_after(&Command::Session(open));
        harness.backlog = DISK_BACKLOG;
        let conn = harness.connect();
        let max_attached_at = Revision::new(1);
        let attach = SessionCommand::Attach { session: SESSION, secret, timeout, max_attached_at };
        harness.send(conn, 1, Op::Write(Command::Session(attach)));
        assert_eq!(harness.read_all(), []);
        assert_eq!(harness.service.take_keepalives(), expected);
    }
}

#[test]
fn abandoned_resume_is_cancelled() {
    let mut harness = harness_after(&open_in(THIS_CLUSTER));
    let conn = harness.accept_zookeeper();
    let requests = harness.submit(conn, [resume(SECRET)]);
    harness.client(conn).is_read_closed = true;
    harness.service.on_read_closed(conn);
    harness.read_all();
    assert_eq!(harness.service.take_cancelled(), [requests[0].ticket]);
}

#[test]
fn session_of_another_ensemble_ends_before_its_client_learns_of_the_expiry() {
    let mut harness = harness_after(&open_in(ClusterId::new(2)));
    let conn = harness.accept_zookeeper();
    let requests = harness.submit(conn, [resume(SECRET)]);
    let Request::Write(command) = &requests[0].request else { panic!("{requests:?}") };
    let meta = EntryMeta { revision: Revision::new(2), ..EntryMeta::default() };
    let response = harness.transport.store.apply(meta, command);
    let sessions = harness.transport.store.query(&Query::Sessions { after: None, limit: 1 });
    assert_eq!(sessions, Response::Sessions { sessions: Vec::new(), has_more: false });
    harness.deliver_result(&requests[0], ok_reply(response));
    assert_eq!(harness.packets(conn), ["Error(SessionExpired)"]);
    assert_eq!(harness.transport.closed_conns, [(conn, Some(ClientFault::SessionLost))]);
}

#[cfg(feature = "mutants")]
#[test]
#[should_panic]
fn expiry_without_an_end_is_noticed() {
    use zabkeeper_core::mutants::{self, Mutant};
    mutants::with(
        Some(Mutant::ExpireWithoutEnd),
        session_of_another_ensemble_ends_before_its_client_learns_of_the_expiry,
    );
}

#[test]
fn handshake_waits_no_longer_for_a_leader_than_a_session() {
    for backlog in [NO_BACKLOG, DISK_BACKLOG] {
        let mut harness = ServiceHarness::new(|_| ());
        harness.backlog = backlog;
        let conn = harness.accept_zookeeper();
        harness.submit(conn, [handshake(0)]);
        harness.backlog.is_leaderless = true;
        harness.read_all();
        assert_eq!(harness.advance_and_sweep(999), []);
        assert_eq!(harness.advance_and_sweep(1), [(conn, Some(ClientFault::Unavailable))]);
    }
}
