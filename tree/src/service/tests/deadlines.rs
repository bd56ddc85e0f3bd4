//! Tests of the deadlines for idle and slow clients.

use super::*;

#[test]
fn slow_and_idle_clients_are_disconnected() {
    let mut harness = ServiceHarness::new(|_| ());
    let (partial, stalled, unanswered) = (harness.connect(), harness.connect(), harness.connect());
    harness.begin_upload(partial, 50);
    harness.send(stalled, 1, get());
    harness.send(unanswered, 1, get());
    let requests = harness.read_requests();
    harness.client(stalled).bytes_per_write = Some(0);
    harness.deliver_result(&requests[0], value_reply(1000));
    harness.flush_replies();
    assert_eq!(harness.advance_and_sweep(9_000), []);
    assert_eq!(harness.advance_and_sweep(2_000), [(stalled, Some(ClientFault::SlowReader))]);
    assert_eq!(
        harness.advance_and_sweep(20_000),
        [(partial, Some(ClientFault::IncompleteRequest))]
    );
    assert_eq!(harness.advance_and_sweep(4_000_000), [], "its reply is not there yet");
    harness.deliver_result(&requests[1], ok_reply(Response::KeyValue(None)));
    harness.flush_replies();
    assert_eq!(harness.advance_and_sweep(8_000_000), [(unanswered, Some(ClientFault::Idle))]);
}

#[test]
fn late_write_by_the_node_does_not_count_as_a_slow_reader() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    let reply = |harness: &mut ServiceHarness| {
        harness.send(conn, 1, get());
        let requests = harness.read_requests();
        harness.deliver_result(&requests[0], value_reply(1000));
        harness.flush_replies();
    };
    harness.client(conn).bytes_per_write = Some(0);
    reply(&mut harness);
    // The client has read the first reply. Before the node notices this, another reply is ready.
    harness.client(conn).bytes_per_write = Some(1_512);
    harness.now_millis = 11_000;
    reply(&mut harness);
    assert_eq!(harness.advance_and_sweep(0), []);
    harness.client(conn).bytes_per_write = Some(0);
    assert_eq!(harness.advance_and_sweep(9_000), []);
    assert_eq!(harness.advance_and_sweep(1_001), [(conn, Some(ClientFault::SlowReader))]);
}

#[test]
fn reading_client_is_kept_although_socket_reports_full() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    for id in 1..4 {
        harness.client(conn).bytes_per_write = Some(0);
        harness.send(conn, id, get());
        let requests = harness.read_requests();
        harness.deliver_result(&requests[0], value_reply(1000));
        harness.flush_replies();
        harness.client(conn).bytes_per_write = None;
        assert_eq!(harness.advance_and_sweep(11_000), []);
    }
}

#[test]
fn backpressured_clients_keep_their_sessions() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    let attachment = crate::api::Attachment { session: SessionId::new(5), since: Revision::new(5) };
    let keepalive = Op::Read { query: Query::Session(attachment), level: ReadLevel::Linearizable };
    harness.send(conn, 1, keepalive.clone());
    harness.read_requests();
    harness.send(conn, 2, set());
    harness.send(conn, 3, keepalive);
    harness.backlog = DISK_BACKLOG;
    assert_eq!(harness.read_requests().len(), 0);
    harness.service.take_keepalives();
    for _ in 0..3 {
        // More data has arrived, but the node has not read it.
        harness.service.on_readable(at_millis(harness.now_millis), conn);
        harness.advance_and_sweep(1_000);
        assert!(harness.service.take_keepalives().contains(&attachment.session));
    }
}

#[test]
fn write_that_resumes_exactly_at_its_deadline_keeps_that_deadline() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    harness.send(conn, 1, set());
    harness.backlog = DISK_BACKLOG;
    assert_eq!(harness.read_requests(), []);
    harness.now_millis = 5_000;
    harness.backlog = NO_BACKLOG;
    assert_eq!(harness.read_requests()[0].deadline, at_millis(5_000));
}

#[test]
fn delay_of_the_node_counts_towards_no_deadline() {
    let mut harness = ServiceHarness::new(|_| ());
    let (partial, stalled, silent) = (harness.connect(), harness.connect(), harness.connect());
    harness.service.mark_zookeeper(silent);
    harness.begin_upload(partial, 50);
    harness.send(stalled, 1, get());
    let requests = harness.read_requests();
    harness.client(stalled).bytes_per_write = Some(0);
    harness.deliver_result(&requests[0], value_reply(1000));
    harness.flush_replies();
    harness.now_millis += 60_000;
    harness.service.postpone_deadlines(at_millis(harness.now_millis), Micros::millis(60_000));
    assert_eq!(harness.advance_and_sweep(9_000), []);
    assert_eq!(harness.advance_and_sweep(22_000).len(), 3);
}
