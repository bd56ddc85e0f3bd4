//! Tests that small work does not wait behind large or costly work.

use super::*;
use crate::store::Attachment;

/// Connects clients that have begun to upload requests of this size.
fn begin_uploads(bench: &mut Bench, count: usize, bytes: usize) -> Vec<ConnId> {
    let conns: Vec<ConnId> = (0..count).map(|_| bench.open()).collect();
    conns.iter().for_each(|conn| bench.begin(*conn, bytes));
    bench.read_all();
    conns
}

fn has_received(bench: &mut Bench, conn: ConnId) -> bool {
    let client = bench.client(conn);
    client.partial_read == client.partial
}

#[test]
fn small_requests_and_replies_overtake_slow_uploads_of_any_size() {
    for (count, bytes) in [(60, 1 << 20), (300, 200 << 10), (1_200, 50 << 10)] {
        let mut bench = Bench::new(|_| ());
        bench.net.page_bytes = Some(8 << 10);
        begin_uploads(&mut bench, count, bytes);
        assert!(!bench.service.reserving.is_empty(), "some uploads wait for memory");

        let writer = begin_uploads(&mut bench, 1, 8 << 10)[0];
        bench.read_all();
        assert!(has_received(&mut bench, writer), "beside uploads of {bytes} bytes");
        bench.complete(writer, set());
        let request = bench.read_all().remove(0);
        bench.answer(&request, written());
        bench.write();

        for (op, reply) in [(list(), page(8 << 10)), (get(), value(8 << 10))] {
            let reader = bench.open();
            bench.say(reader, 1, op);
            let requests = bench.read_all();
            assert_eq!(requests.len(), 1, "beside uploads of {bytes} bytes");
            bench.answer(&requests[0], reply);
            assert_eq!(bench.write(), [(reader, 1)]);
        }
        assert!(bench.net.most <= 64 << 20, "{}", bench.net.most);
    }
}

#[test]
fn overtaking_requests_do_not_starve_a_large_one() {
    let mut bench = Bench::new(|_| ());
    let conns = begin_uploads(&mut bench, 300, 200 << 10);
    let large = begin_uploads(&mut bench, 1, 1 << 20)[0];
    // Each client begins its next upload as soon as the last one is complete.
    for conn in conns.iter().cycle().take(3 * conns.len()) {
        if has_received(&mut bench, *conn) {
            bench.complete(*conn, set());
            bench.read_all().iter().for_each(|request| bench.answer(request, written()));
            bench.write();
            bench.begin(*conn, 200 << 10);
            bench.read_all();
        }
    }
    assert!(has_received(&mut bench, large));
}

#[test]
fn the_reservation_of_a_small_page_does_not_cover_a_large_reply() {
    let mut bench = Bench::new(|_| ());
    bench.net.page_bytes = Some(100);
    begin_uploads(&mut bench, 60, 1 << 20);
    let conn = bench.open();
    bench.say(conn, 1, get());
    bench.say(conn, 2, list());
    let requests = bench.read_all();
    assert_eq!(requests.len(), 2);
    bench.answer(&requests[0], value(1 << 20));
    assert_eq!(bench.write(), []);
}

#[test]
fn steady_readers_are_kept_while_others_wait_for_memory() {
    let mut bench = Bench::new(|limits| limits.memory = 8 << 20);
    let readers: Vec<ConnId> = (0..12).map(|_| bench.open()).collect();
    for conn in &readers {
        bench.client(*conn).accepts = Some(5 << 10);
        bench.say(*conn, 1, get());
    }
    bench.read_all().iter().for_each(|request| bench.answer(request, value(1 << 20)));
    bench.write();
    assert!(!bench.service.reserving.is_empty());
    // The sockets never report free space.
    while !bench.service.reserving.is_empty() {
        assert_eq!(bench.pass(100), []);
        assert!(bench.now < 60_000, "the readers make no progress");
    }
}

#[test]
fn a_trickling_reader_is_closed_if_nobody_gets_memory_for_long() {
    let mut bench = Bench::new(|limits| limits.memory = 8 << 20);
    for _ in 0..12 {
        let conn = bench.open();
        bench.client(conn).accepts = Some(200);
        bench.say(conn, 1, get());
    }
    bench.read_all().iter().for_each(|request| bench.answer(request, value(1 << 20)));
    bench.write();
    let closed: Vec<_> = (0..310).flat_map(|_| bench.pass(100)).collect();
    assert!(matches!(closed[..], [(_, Some(Fault::Greedy))]), "{closed:?}");
}

#[test]
fn unread_requests_of_a_frozen_reader_are_no_keepalive() {
    let mut bench = Bench::new(|_| ());
    let conn = bench.open();
    let by = Attachment { session: SessionId::new(5), since: Revision::new(5) };
    bench.client(conn).accepts = Some(0);
    bench.say(conn, 0, Op::Read { query: Query::Session(by), level: ReadLevel::Linearizable });
    (1..9).for_each(|id| bench.say(conn, id, get()));
    bench.read_all().iter().for_each(|request| bench.answer(request, value(1 << 20)));
    bench.write();
    bench.say(conn, 9, get());
    bench.read_all();
    bench.pass(100);
    bench.service.take_signs();
    bench.pass(100);
    assert_eq!(bench.service.take_signs(), []);

    bench.now += 50;
    bench.client(conn).accepts = Some(1_000);
    bench.service.writable(conn);
    bench.service.write(at(bench.now), &mut bench.net);
    bench.pass(50);
    assert_eq!(bench.service.take_signs(), [by.session], "the client reads again");
}

/// Deletes a subtree with this number of keys, see [`Net::implied_keys`].
fn delete(keys: usize) -> Op {
    Op::Write(Command::Delete { path: path(&alloc::format!("{keys}")), recursive: true })
}

#[test]
fn costly_writes_take_turns() {
    let mut bench = Bench::new(|_| ());
    let conns = [bench.open(), bench.open(), bench.open()];
    conns.repeat(3).into_iter().for_each(|conn| bench.say(conn, 1, delete(90_000)));
    let mut order = Vec::new();
    for _ in 0..9 {
        let requests = bench.read_all();
        assert_eq!(requests.len(), 1, "one at a time");
        assert!(!bench.service.is_busy(IDLE));
        order.extend(bench.service.asker(requests[0].ticket).and_then(|(conn, _)| conn));
        bench.answer(&requests[0], written());
        bench.write();
    }
    assert!(order.chunks(3).all(|round| conns.iter().all(|it| round.contains(it))), "{order:?}");
}

#[test]
fn small_deletes_pass_costly_ones_even_while_memory_is_short() {
    let mut bench = Bench::new(|_| ());
    begin_uploads(&mut bench, 60, 1 << 20);
    for _ in 0..20 {
        let conn = bench.open();
        bench.say(conn, 1, delete(90_000));
    }
    assert_eq!(bench.read_all().len(), 1);
    let small = bench.open();
    bench.say(small, 1, set());
    (2..8).for_each(|id| bench.say(small, id, delete(300)));
    assert_eq!(bench.read_all().len(), 1 + 3, "1,024 keys may always be in progress");
}

#[test]
fn an_abandoned_costly_write_still_counts() {
    for closes in [false, true] {
        let mut bench = Bench::new(|_| ());
        let conns = [bench.open(), bench.open()];
        conns.into_iter().for_each(|conn| bench.say(conn, 1, delete(90_000)));
        let first = bench.read_all().remove(0);
        if closes {
            bench.service.closed(conns[0]);
        } else {
            bench.answer(&first, End::Unknown);
            bench.write();
        }
        assert_eq!(bench.read_all(), []);
        bench.pass(1_000);
        assert!(bench.service.is_busy(IDLE));
        assert_eq!(bench.read_all().len(), 1);
    }
}

#[test]
fn a_costly_write_is_followed_by_a_pause_of_the_same_length() {
    let mut bench = Bench::new(|_| ());
    let conn = bench.open();
    (1..3).for_each(|id| bench.say(conn, id, delete(90_000)));
    let first = bench.read_all().remove(0);
    bench.answer(&first, written());
    bench.now += 200;
    bench.write();
    bench.pass(199);
    assert_eq!(bench.read_all(), []);
    bench.pass(1);
    assert_eq!(bench.read_all().len(), 1);
}

#[test]
fn partly_sent_buffers_count_as_unsent_with_their_whole_size() {
    let mut conn = Conn::new(addr(1), false, at(0));
    conn.buffers = 1 << 20;
    assert_eq!(conn.charge(&Limits::default()).unsent, 0);
    conn.backlog = 100;
    assert_eq!(conn.charge(&Limits::default()).unsent, 1 << 20);
}
