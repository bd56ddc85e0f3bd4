//! Connections that wait for a leader for as long as ZooKeeper's `syncLimit` allows.

use super::*;

/// Other clients wait for half a second.
fn harness_with_sync_limit(millis: u64) -> ServiceHarness {
    let mut harness = ServiceHarness::new(|limits| limits.leader_wait = Micros::millis(500));
    harness.service.set_zookeeper_sync_limit(Micros::millis(millis));
    harness
}

#[test]
fn connection_waits_for_the_sync_limit_but_no_shorter_than_without_one() {
    for (limit_millis, wait_millis) in [(1_500, 1_500), (100, 500)] {
        let mut harness = harness_with_sync_limit(limit_millis);
        let conn = harness.open_zookeeper_session();
        harness.backlog = LEADERLESS;
        assert_eq!(harness.submit(conn, [ping()]), []);
        assert_eq!(harness.advance_and_sweep(wait_millis - 1), []);
        assert_eq!(harness.advance_and_sweep(1), [(conn, Some(ClientFault::Unavailable))]);
    }
}

#[test]
fn connection_is_closed_when_its_last_reply_no_longer_vouches_for_the_session() {
    let mut harness = harness_with_sync_limit(60_000);
    let conn = harness.open_zookeeper_session();
    harness.now_millis = 100;
    harness.call(conn, add_watch("a", ZkWatchKind::Persistent), ZkResponse::Empty);
    // An event proves nothing about the session.
    harness.now_millis = 900;
    harness.apply(&[effect("a", ZkEventKind::DataChanged)]);
    assert_eq!(harness.packets(conn), ["DataChanged /a"]);
    harness.backlog = LEADERLESS;
    assert_eq!(harness.submit(conn, [ping()]), []);
    assert_eq!(harness.advance_and_sweep(1_199), []);
    assert!(harness.packets(conn).is_empty());
    assert_eq!(harness.advance_and_sweep(1), [(conn, Some(ClientFault::Unavailable))]);
}

#[test]
fn client_that_has_been_silent_for_long_survives_an_election() {
    let mut harness = harness_with_sync_limit(60_000);
    harness.open_zookeeper_session();
    harness.now_millis = 2_000;
    harness.backlog = LEADERLESS;
    harness.read_all();
    assert_eq!(harness.advance_and_sweep(999), []);
}

#[test]
fn only_the_requests_of_a_session_wait_longer() {
    let mut harness = harness_with_sync_limit(60_000);
    let (native, connecting) = (harness.connect(), harness.accept_zookeeper());
    let established = harness.open_zookeeper_session();
    let waits_longer = |requests: Vec<ClientRequest<Query>>| {
        Vec::from_iter(requests.iter().map(|request| request.deadline == Instant::UNTIL_CANCELLED))
    };
    harness.send(native, 1, set());
    assert_eq!(waits_longer(harness.submit(connecting, [handshake(0)])), [false, false]);
    assert_eq!(
        waits_longer(harness.submit(established, [set_data(1), ZkRequest::Sync])),
        [true; 2]
    );
    harness.backlog = LEADERLESS;
    harness.read_all();
    assert_eq!(harness.advance_and_sweep(500), [(connecting, Some(ClientFault::Unavailable))]);
}

#[test]
fn request_that_waits_keeps_its_session_alive_until_its_reply() {
    let mut harness = harness_with_sync_limit(60_000);
    let conn = harness.open_zookeeper_session();
    let requests = harness.submit(conn, [set_data(1)]);
    harness.backlog = LEADERLESS;
    harness.read_all();
    harness.service.take_keepalives();
    assert_eq!(harness.advance_and_sweep(1_500), []);
    assert_eq!(harness.service.take_keepalives(), [SessionId::new(1)]);

    harness.read_all();
    harness.backlog = NO_BACKLOG;
    harness.deliver_result_to_all(&requests, &reply(ZkResponse::Empty));
    assert!(harness.packets(conn).is_empty(), "the lease has ended during the stall");
    harness.read_and_answer_all(&reply(ZkResponse::Empty));
    assert_eq!(harness.packets(conn).len(), 1);
    harness.service.take_keepalives();
    assert_eq!(harness.advance_and_sweep(100), []);
    assert_eq!(harness.service.take_keepalives(), []);
}
