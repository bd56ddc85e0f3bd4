//! Tests that small work does not wait behind large or costly work.

use super::*;
use crate::api::Attachment;
use core::assert_matches;

/// Connects clients that have begun to upload requests of this size.
fn begin_uploads(harness: &mut ServiceHarness, count: usize, bytes: usize) -> Vec<ConnId> {
    let conns: Vec<ConnId> = (0..count).map(|_| harness.connect()).collect();
    for conn in &conns {
        harness.begin_upload(*conn, bytes);
    }
    harness.read_all();
    conns
}

fn is_upload_received(harness: &mut ServiceHarness, conn: ConnId) -> bool {
    let client = harness.client(conn);
    client.partial_request_bytes_read == client.partial_request_bytes
}

#[test]
fn small_requests_and_replies_overtake_slow_uploads_of_any_size() {
    for (count, bytes) in [(60, 1 << 20), (300, 200 << 10), (1_200, 50 << 10)] {
        let mut harness = ServiceHarness::new(|_| ());
        harness.transport.page_bytes = Some(8 << 10);
        begin_uploads(&mut harness, count, bytes);
        assert!(!harness.service.memory_waiters.is_empty(), "some uploads wait for memory");

        let writer = begin_uploads(&mut harness, 1, 8 << 10)[0];
        harness.read_all();
        assert!(is_upload_received(&mut harness, writer), "beside uploads of {bytes} bytes");
        harness.complete_upload(writer, set());
        let request = harness.read_all().remove(0);
        harness.deliver_result(&request, write_reply());
        harness.flush_replies();

        for (op, reply) in [(list(), page_reply(8 << 10)), (get(), value_reply(8 << 10))] {
            let reader = harness.connect();
            harness.send(reader, 1, op);
            let requests = harness.read_all();
            assert_eq!(requests.len(), 1, "beside uploads of {bytes} bytes");
            harness.deliver_result(&requests[0], reply);
            assert_eq!(harness.flush_replies(), [(reader, 1)]);
        }
        assert!(harness.transport.peak_bytes <= 64 << 20, "{}", harness.transport.peak_bytes);
    }
}

#[test]
fn overtaking_requests_do_not_starve_a_large_one() {
    let mut harness = ServiceHarness::new(|_| ());
    let conns = begin_uploads(&mut harness, 300, 200 << 10);
    let large = begin_uploads(&mut harness, 1, 1 << 20)[0];
    // Each client begins its next upload as soon as the last one is complete.
    for conn in conns.iter().cycle().take(3 * conns.len()) {
        if is_upload_received(&mut harness, *conn) {
            harness.complete_upload(*conn, set());
            harness.read_and_answer_all(&write_reply());
            harness.flush_replies();
            harness.begin_upload(*conn, 200 << 10);
            harness.read_all();
        }
    }
    assert!(is_upload_received(&mut harness, large));
}

#[test]
fn the_reservation_of_a_small_page_does_not_cover_a_large_reply() {
    let mut harness = ServiceHarness::new(|_| ());
    harness.transport.page_bytes = Some(100);
    begin_uploads(&mut harness, 60, 1 << 20);
    let conn = harness.connect();
    harness.send(conn, 1, get());
    harness.send(conn, 2, list());
    let requests = harness.read_all();
    assert_eq!(requests.len(), 2);
    harness.deliver_result(&requests[0], value_reply(1 << 20));
    assert_eq!(harness.flush_replies(), []);
}

#[test]
fn steady_readers_are_kept_while_others_wait_for_memory() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 8 << 20);
    let readers: Vec<ConnId> = (0..12).map(|_| harness.connect()).collect();
    for conn in &readers {
        harness.client(*conn).bytes_per_write = Some(5 << 10);
        harness.send(*conn, 1, get());
    }
    harness.read_and_answer_all(&value_reply(1 << 20));
    harness.flush_replies();
    assert!(!harness.service.memory_waiters.is_empty());
    // The sockets never report free space.
    while !harness.service.memory_waiters.is_empty() {
        assert_eq!(harness.advance_and_sweep(100), []);
        assert!(harness.now_millis < 60_000, "the readers make no progress");
    }
}

#[test]
fn slow_reader_is_closed_under_prolonged_memory_pressure() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 8 << 20);
    for _ in 0..12 {
        let conn = harness.connect();
        harness.client(conn).bytes_per_write = Some(200);
        harness.send(conn, 1, get());
    }
    harness.read_and_answer_all(&value_reply(1 << 20));
    harness.flush_replies();
    let closed: Vec<_> = (0..310).flat_map(|_| harness.advance_and_sweep(100)).collect();
    assert_matches!(closed[..], [(_, Some(ClientFault::MemoryPressure))], "{closed:?}");
}

#[test]
fn unread_requests_of_stalled_client_do_not_renew_session() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    let attachment = Attachment { session: SessionId::new(5), since: Revision::new(5) };
    harness.client(conn).bytes_per_write = Some(0);
    harness.send(
        conn,
        0,
        Op::Read { query: Query::Session(attachment), level: ReadLevel::Linearizable },
    );
    for id in 1..9 {
        harness.send(conn, id, get());
    }
    harness.read_and_answer_all(&value_reply(1 << 20));
    harness.flush_replies();
    harness.send(conn, 9, get());
    harness.read_all();
    harness.advance_and_sweep(100);
    harness.service.take_keepalives();
    harness.advance_and_sweep(100);
    assert_eq!(harness.service.take_keepalives(), []);

    harness.now_millis += 50;
    harness.client(conn).bytes_per_write = Some(1_000);
    harness.service.on_writable(conn);
    harness.service.write_replies(at_millis(harness.now_millis), &mut harness.transport);
    harness.advance_and_sweep(50);
    assert_eq!(harness.service.take_keepalives(), [attachment.session], "the client reads again");
}

/// Deletes a subtree with this number of keys, see [`FakeTransport::implicit_key_count`].
fn delete(keys: usize) -> Op {
    Op::Write(Command::Delete { path: path(&alloc::format!("{keys}")), recursive: true })
}

#[test]
fn costly_writes_run_round_robin() {
    let mut harness = ServiceHarness::new(|_| ());
    let conns = [harness.connect(), harness.connect(), harness.connect()];
    for conn in conns.repeat(3) {
        harness.send(conn, 1, delete(90_000));
    }
    let mut order = Vec::new();
    for _ in 0..9 {
        let requests = harness.read_all();
        assert_eq!(requests.len(), 1, "one at a time");
        assert!(!harness.service.has_work(NO_BACKLOG));
        order.extend(harness.service.request_origin(requests[0].ticket).and_then(|(conn, _)| conn));
        harness.deliver_result(&requests[0], write_reply());
        harness.flush_replies();
    }
    assert!(order.chunks(3).all(|round| conns.iter().all(|it| round.contains(it))), "{order:?}");
}

#[test]
fn small_deletes_overtake_costly_ones_under_memory_pressure() {
    let mut harness = ServiceHarness::new(|_| ());
    begin_uploads(&mut harness, 60, 1 << 20);
    for _ in 0..20 {
        let conn = harness.connect();
        harness.send(conn, 1, delete(90_000));
    }
    assert_eq!(harness.read_all().len(), 1);
    let small = harness.connect();
    harness.send(small, 1, set());
    for id in 2..8 {
        harness.send(small, id, delete(300));
    }
    assert_eq!(harness.read_all().len(), 1 + 3, "1,024 keys may always be in progress");
}

#[test]
fn abandoned_costly_write_still_throttles_others() {
    for closes in [false, true] {
        let mut harness = ServiceHarness::new(|_| ());
        let conns = [harness.connect(), harness.connect()];
        for conn in conns {
            harness.send(conn, 1, delete(90_000));
        }
        let first = harness.read_all().remove(0);
        if closes {
            harness.service.on_closed(conns[0]);
        } else {
            harness.deliver_result(&first, RequestResult::Unknown);
            harness.flush_replies();
        }
        assert_eq!(harness.read_all(), []);
        harness.advance_and_sweep(1_000);
        assert!(harness.service.has_work(NO_BACKLOG));
        assert_eq!(harness.read_all().len(), 1);
    }
}

#[test]
fn a_costly_write_is_followed_by_a_pause_of_the_same_length() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    for id in 1..3 {
        harness.send(conn, id, delete(90_000));
    }
    let first = harness.read_all().remove(0);
    harness.deliver_result(&first, write_reply());
    harness.now_millis += 200;
    harness.flush_replies();
    harness.advance_and_sweep(199);
    assert_eq!(harness.read_all(), []);
    harness.advance_and_sweep(1);
    assert_eq!(harness.read_all().len(), 1);
}

#[test]
fn partly_sent_buffers_count_as_unsent_with_their_whole_size() {
    let mut conn = Conn::new(addr(1), ServiceLevel::Full, at_millis(0));
    conn.memory.set_buffer_bytes(1 << 20);
    assert_eq!(conn.compute_charge(&Limits::default()).unsent_bytes, 0);
    conn.output.on_encoded(100);
    assert_eq!(conn.compute_charge(&Limits::default()).unsent_bytes, 1 << 20);
}
