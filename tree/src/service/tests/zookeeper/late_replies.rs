//! Data that reaches a client late must not make it rely on a session that can expire.

use super::*;

impl ServiceHarness {
    fn set_clocks(&mut self, monotonic_millis: u64, wall_millis: u64) {
        self.now_millis = monotonic_millis;
        let wall = WallTime::from_millis(wall_millis);
        self.service.check_clocks(Now { at: at_millis(monotonic_millis), wall });
    }
}

#[test]
fn replies_and_events_wait_for_a_new_lease_after_a_pause_or_a_suspension() {
    for monotonic_millis in [1_800, 10] {
        let mut harness = ServiceHarness::new(|_| ());
        harness.set_clocks(0, 0);
        let [writer, syncer, watcher] = [(); 3].map(|()| harness.open_zookeeper_session());
        let connecting = harness.accept_zookeeper();
        harness.call(watcher, add_watch("a", ZkWatchKind::Persistent), ZkResponse::Empty);
        let handshakes = harness.submit(connecting, [handshake(0)]);
        let mut requests = harness.submit(writer, [set_data(1)]);
        requests.extend(harness.submit(syncer, [ZkRequest::Sync]));

        harness.set_clocks(monotonic_millis, 1_800);
        harness.set_clocks(monotonic_millis + 1, 1_801);
        harness.apply(&[effect("a", ZkEventKind::DataChanged)]);
        harness.deliver_result_to_all(&handshakes, &session_reply());
        harness.deliver_result_to_all(&requests, &reply(ZkResponse::Empty));
        harness.read_and_answer_all(&reply(ZkResponse::Empty));
        harness.service.take_keepalives();
        assert_eq!(harness.flush_replies(), []);
        assert_eq!(harness.service.take_keepalives().len(), 4);

        harness.read_and_answer_all(&reply(ZkResponse::Empty));
        assert_eq!(harness.flush_replies().len(), 4);
    }
}

#[test]
fn failed_renewal_closes_the_connection_without_the_reply() {
    let mut harness = ServiceHarness::new(|_| ());
    harness.set_clocks(0, 0);
    let conn = harness.open_zookeeper_session();
    let requests = harness.submit(conn, [set_data(1)]);
    harness.deliver_result_to_all(&requests, &reply(ZkResponse::Empty));
    // This pause begins in the middle of an iteration.
    harness.now_millis = 1_800;
    assert!(harness.packets(conn).is_empty());
    harness.read_and_answer_all(&RequestResult::Refused(Refusal::Stopping));
    assert!(harness.packets(conn).is_empty());
    assert_eq!(harness.transport.closed_conns, [(conn, Some(ClientFault::Unavailable))]);
}

#[test]
fn slow_write_is_answered_at_once_but_does_not_prolong_the_wait_for_a_leader() {
    let mut harness = ServiceHarness::new(|_| ());
    harness.service.set_zookeeper_sync_limit(Micros::millis(60_000));
    let conn = harness.open_zookeeper_session();
    let requests = harness.submit(conn, [set_data(1)]);
    for millis in (0..=1_800).step_by(100) {
        harness.set_clocks(millis, millis);
    }
    harness.deliver_result_to_all(&requests, &reply(ZkResponse::Empty));
    assert_eq!(harness.packets(conn), ["Empty"]);
    harness.backlog = LEADERLESS;
    harness.read_all();
    assert_eq!(harness.advance_and_sweep(949), []);
    assert_eq!(harness.advance_and_sweep(1), [(conn, Some(ClientFault::Unavailable))]);
}
