//! Tests of the memory budget that all connections share.

use super::*;
use crate::api::{KeyValue, MAX_LARGE_VALUE_BYTES, Page, Stat};

#[test]
fn large_requests_reserve_their_memory_in_order() {
    let mut harness = ServiceHarness::new(|limits| {
        limits.memory_bytes = 100_000;
        limits.max_unsent_bytes = 1_600;
    });
    let conns: Vec<ConnId> = (0..5).map(|_| harness.connect()).collect();
    for (conn, bytes) in conns.iter().zip([20_000, 20_000, 20_000, 40_000, 10_000]) {
        harness.begin_upload(*conn, bytes);
    }
    harness.read_all();
    let received = |harness: &mut ServiceHarness| -> Vec<usize> {
        conns.iter().map(|conn| harness.client(*conn).partial_request_bytes_read).collect()
    };
    assert_eq!(received(&mut harness)[..3], [20_000, 20_000, 20_000]);
    assert!(harness.service.used_bytes() < 100_000, "{}", harness.service.used_bytes());
    harness.complete_upload(conns[0], set());
    harness.read_all();
    assert_eq!(
        harness.service.memory_waiters.iter().next(),
        Some(conns[3]),
        "the last one does not overtake"
    );
    harness.complete_upload(conns[1], set());
    harness.read_all();
    assert!(harness.service.memory_waiters.is_empty());
    assert_eq!(received(&mut harness)[3..], [40_000, 10_000]);
}

#[test]
fn first_waiter_gets_the_memory_that_a_later_grant_frees() {
    let mut harness = ServiceHarness::new(|limits| {
        limits.memory_bytes = 1_000_000;
        limits.max_unsent_bytes = 1_600;
    });
    let [reader, holder, first] = [(); 3].map(|()| harness.connect());
    harness.send(reader, 1, get());
    let read = harness.read_all();
    for (conn, bytes) in [(reader, 100_000), (holder, 620_000), (first, 700_000)] {
        harness.begin_upload(conn, bytes);
        harness.read_all();
    }
    harness.deliver_result_to_all(&read, &value_reply(80_000));
    assert_eq!(harness.flush_replies(), []);
    assert_eq!(Vec::from_iter(harness.service.memory_waiters.iter()), [first, reader]);

    // The reply overtakes, so the reader's reservations no longer delay the first waiter.
    harness.service.on_closed(holder);
    assert!(harness.service.memory_waiters.is_empty());
}

#[test]
#[ignore = "needs time"]
fn one_large_request_proceeds_when_budget_is_exhausted() {
    let mut harness = ServiceHarness::new(|_| ());
    let conns: Vec<ConnId> = (0..1_700).map(|_| harness.connect()).collect();
    for conn in &conns {
        harness.begin_upload(*conn, 128 << 10);
    }
    let mut count = 0;
    while count < conns.len() {
        harness.read_all();
        let complete = harness.conns_with_complete_upload();
        assert!(!complete.is_empty(), "nobody makes progress after {count}");
        for conn in complete {
            harness.complete_upload(conn, set());
            count += 1;
        }
        while let requests @ [_, ..] = &harness.read_all()[..] {
            harness.deliver_result_to_all(requests, &write_reply());
            harness.flush_replies();
        }
        assert_eq!(harness.advance_and_sweep(100), []);
    }
    assert!(harness.transport.peak_bytes < 66 << 20, "{}", harness.transport.peak_bytes);
}

#[test]
#[ignore = "needs time"]
fn a_waiting_listing_does_not_stop_large_requests() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 8 << 20);
    let conns: Vec<ConnId> = (0..600).map(|_| harness.connect()).collect();
    for conn in &conns {
        harness.begin_upload(*conn, 1 << 20);
    }
    harness.read_all();
    let lister = harness.connect();
    harness.send(lister, 1, list());
    let mut count = 0;
    let mut listed = false;
    while count < conns.len() || !listed {
        harness.read_all();
        let complete = harness.conns_with_complete_upload();
        count += complete.len();
        for conn in &complete {
            harness.complete_upload(*conn, set());
        }
        let requests = harness.read_all();
        assert!(!requests.is_empty(), "nobody makes progress after {count}");
        for request in requests {
            let is_write = matches!(request.request, Request::Write(_));
            listed |= !is_write;
            harness.deliver_result(
                &request,
                if is_write { write_reply() } else { page_reply(1 << 20) },
            );
        }
        harness.flush_replies();
    }
}

/// Connects two clients, each of which sends a read and the first part of a large write. Returns
/// the connections and the unanswered reads.
fn clients_with_read_and_partial_write() -> (ServiceHarness, [ConnId; 2], Vec<ClientRequest<Query>>)
{
    let mut harness = ServiceHarness::new(|limits| {
        limits.memory_bytes = 100_000;
        limits.max_unsent_bytes = 1_600;
    });
    let conns = [harness.connect(), harness.connect()];
    for conn in conns {
        harness.send(conn, 1, get());
        harness.begin_upload(conn, 30_000);
    }
    let requests = harness.read_all();
    (harness, conns, requests)
}

#[test]
fn a_request_with_reserved_memory_does_not_wait_for_replies_that_need_memory() {
    let (mut harness, conns, requests) = clients_with_read_and_partial_write();
    harness.deliver_result_to_all(&requests, &value_reply(30_000));
    assert_eq!(harness.flush_replies(), [], "the requests have reserved the memory");
    for conn in &conns {
        harness.complete_upload(*conn, set());
    }
    assert_eq!(harness.read_all().len(), 2);
    assert_eq!(harness.flush_replies(), conns.map(|conn| (conn, 1)));
}

#[test]
fn a_write_that_waited_for_the_disk_does_not_wait_for_replies_that_need_memory() {
    let (mut harness, conns, requests) = clients_with_read_and_partial_write();
    harness.backlog = DISK_BACKLOG;
    for conn in &conns {
        harness.complete_upload(*conn, set());
    }
    assert_eq!(harness.read_all().len(), 0);
    harness.deliver_result_to_all(&requests, &value_reply(30_000));
    assert_eq!(harness.flush_replies(), []);
    harness.backlog = NO_BACKLOG;
    assert_eq!(harness.read_all().len(), 2);
    assert_eq!(harness.flush_replies(), conns.map(|conn| (conn, 1)));
}

#[test]
fn large_replies_are_encoded_only_while_there_is_memory() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 8 << 20);
    let conns: Vec<ConnId> = (0..100).map(|_| harness.connect()).collect();
    for conn in &conns {
        harness.client(*conn).bytes_per_write = Some(200 << 10);
        harness.send(*conn, 1, get());
    }
    for request in harness.read_all() {
        harness.deliver_result(&request, value_reply(1 << 20));
    }
    for _ in 0..200 {
        for conn in &conns {
            harness.service.on_writable(*conn);
        }
        harness.flush_replies();
        assert_eq!(harness.advance_and_sweep(10), []);
    }
    assert!(harness.transport.peak_bytes < 8 << 20, "{}", harness.transport.peak_bytes);
    assert!(harness.service.is_drained(), "every client got its reply");
}

#[test]
fn a_client_gets_one_page_at_a_time_with_reserved_memory() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 8 << 20);
    let conns: Vec<ConnId> = (0..20).map(|_| harness.connect()).collect();
    for conn in &conns {
        for id in 0..3 {
            harness.send(*conn, id, list());
        }
    }
    let mut started = 0;
    let mut max_concurrent = 0;
    while started < 60 {
        let requests = harness.read_all();
        assert!(!requests.is_empty(), "no listing starts after {started}");
        started += requests.len();
        max_concurrent = max_concurrent.max(requests.len());
        harness.deliver_result_to_all(&requests, &page_reply(1 << 20));
        harness.flush_replies();
    }
    assert_eq!(max_concurrent, 5);
    assert!(harness.transport.peak_bytes <= 8 << 20, "{}", harness.transport.peak_bytes);
}

#[test]
fn a_reply_that_exceeds_the_budget_does_not_stop_listings() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 3 << 20);
    let conns: Vec<ConnId> = (0..20).map(|_| harness.connect()).collect();
    let [large, listing @ ..] = conns.as_slice() else { unreachable!() };
    harness.send(*large, 1, get());
    for conn in listing {
        for id in 0..3 {
            harness.send(*conn, id, list());
        }
    }
    let mut replies = Vec::new();
    while replies.len() < 1 + 3 * listing.len() {
        let requests = harness.read_all();
        for request in &requests {
            let is_get = matches!(&request.request, Request::Read { query: Query::Get { .. }, .. });
            harness.deliver_result(
                request,
                if is_get { value_reply(3 << 20) } else { page_reply(512 << 10) },
            );
        }
        let sent = harness.flush_replies();
        assert!(!requests.is_empty() || !sent.is_empty(), "blocked after {}", replies.len());
        replies.extend(sent);
    }
}

#[test]
fn refused_listing_releases_page_reservation() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 8 << 20);
    let conns: Vec<ConnId> = (0..20).map(|_| harness.connect()).collect();
    for conn in &conns {
        harness.send(*conn, 1, list());
    }
    let requests = harness.read_all();
    assert!(requests.len() < 20, "some wait for memory");
    harness.service.begin_shutdown();
    harness.deliver_result_to_all(&requests, &page_reply(1 << 20));
    let mut replies = harness.flush_replies().len();
    while replies < 20 {
        assert!(harness.read_all().is_empty(), "a stopping node starts no listing");
        replies += harness.flush_replies().len();
    }
    assert!(harness.service.is_drained());
}

#[test]
fn timed_out_listing_releases_memory_before_earlier_replies() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 8 << 20);
    let others: Vec<ConnId> = (0..5).map(|_| harness.connect()).collect();
    for conn in &others {
        harness.send(*conn, 1, list());
    }
    let pages = harness.read_all();
    assert_eq!(pages.len(), 5);
    let conn = harness.connect();
    harness.send(conn, 1, get());
    harness.send(conn, 2, list());
    let requests = harness.read_all();
    assert_eq!(requests.len(), 1, "the listing waits for memory");
    harness.deliver_result_to_all(&pages, &page_reply(1 << 20));
    harness.flush_replies();
    assert_eq!(harness.advance_and_sweep(5_000), []);
    assert!(harness.read_all().is_empty(), "the listing has timed out");
    harness.deliver_result(&requests[0], ok_reply(Response::KeyValue(None)));
    assert_eq!(harness.flush_replies(), [(conn, 1), (conn, 2)]);
}

#[test]
fn stalled_clients_are_disconnected_when_others_need_memory() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 8 << 20);
    let stalled: Vec<ConnId> = (0..12).map(|_| harness.connect()).collect();
    for conn in &stalled {
        harness.client(*conn).bytes_per_write = Some(0);
        harness.send(*conn, 1, list());
    }
    harness.read_and_answer_all(&page_reply(1 << 20));
    harness.flush_replies();
    assert_eq!(harness.advance_and_sweep(900), []);
    let closed = harness.advance_and_sweep(200);
    assert!(
        !closed.is_empty()
            && closed.iter().all(|(_, fault)| *fault == Some(ClientFault::MemoryPressure))
    );
    assert!(!harness.read_all().is_empty(), "there is memory for the others");
}

#[test]
fn waiting_for_memory_does_not_count_as_stalling() {
    let mut harness = ServiceHarness::new(|limits| {
        limits.memory_bytes = 100_000;
        limits.max_unsent_bytes = 1_600;
    });
    let conns: Vec<ConnId> = (0..5).map(|_| harness.connect()).collect();
    for conn in &conns {
        harness.begin_upload(*conn, 30_000);
    }
    harness.read_all();
    let waiter = conns[4];
    for _ in 0..4 {
        let closed = harness.advance_and_sweep(900);
        assert!(closed.iter().all(|(conn, _)| *conn != waiter), "{closed:?}");
        harness.read_all();
    }
}

#[test]
fn a_reply_that_waits_for_memory_is_sent_although_a_later_request_times_out() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 8 << 20);
    let conns: Vec<ConnId> = (0..12).map(|_| harness.connect()).collect();
    // Uses up the memory with a large request that never arrives completely, and with clients that
    // do not read their replies.
    harness.begin_upload(conns[0], 1 << 20);
    for conn in &conns[1..11] {
        harness.client(*conn).bytes_per_write = Some(0);
        harness.send(*conn, 1, get());
    }
    harness.read_and_answer_all(&value_reply(1 << 20));
    while !harness.flush_replies().is_empty() {}
    let last = conns[11];
    harness.send(last, 1, get());
    harness.send(last, 2, list());
    harness.read_and_answer_all(&value_reply(1 << 20));
    assert_eq!(harness.flush_replies(), [], "there is no memory for the reply");
    let mut replies = Vec::new();
    for millis in [5_000, 1_000, 1_000, 1_000] {
        harness.advance_and_sweep(millis);
        harness.read_all();
        replies.extend(harness.flush_replies().into_iter().filter(|(conn, _)| *conn == last));
    }
    assert_eq!(replies, [(last, 1), (last, 2)]);
}

#[test]
fn pages_with_a_large_value_take_turns_within_any_budget() {
    let value = Some(vec![0; MAX_LARGE_VALUE_BYTES].into());
    let nodes = vec![KeyValue { path: path("a"), value, stat: Stat::default() }];
    let page = ok_reply(Response::List(Some(Page { nodes, more: false })));
    for memory_bytes in [4 << 20, 64 << 20] {
        let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = memory_bytes);
        let conns: Vec<ConnId> = (0..40).map(|_| harness.connect()).collect();
        for &conn in &conns {
            harness.client(conn).bytes_per_write = Some(4 << 20);
            harness.send(conn, 1, list());
        }
        let mut reply_count = 0;
        for _ in 0..1_000 {
            harness.read_and_answer_all(&page);
            conns.iter().for_each(|conn| harness.service.on_writable(*conn));
            reply_count += harness.flush_replies().len();
        }
        assert_eq!(reply_count, conns.len());
        let peak_bytes = harness.transport.peak_bytes;
        assert!(peak_bytes <= memory_bytes + MAX_LARGE_VALUE_BYTES, "{peak_bytes}");
    }
}
