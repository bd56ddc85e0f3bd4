//! Tests of watches: the order of their messages, and their limits.

use super::*;

fn watch_at(text: &str, scope: WatchScope) -> Op {
    let watch = Watch { path: path(text), scope, values: true };
    Op::Read { query: Query::Watch { watch, after: None }, level: ReadLevel::Linearizable }
}

fn live_reply() -> RequestResult<Response> {
    ok_reply(Response::Changes(WatchReport { changes: Vec::new(), status: WatchStatus::Live }))
}

/// The effect of setting a key to a value of `bytes` bytes.
fn change(text: &str, bytes: usize) -> Vec<Effect> {
    vec![Effect::new(&path(text), (Some(1), Some(2)), Some(vec![0; bytes].into()))]
}

/// Opens a connection, and starts `count` watches on it, all for the same key.
fn connect_watcher(harness: &mut ServiceHarness, text: &str, count: u64) -> ConnId {
    let conn = harness.connect();
    for id in 0..count {
        harness.send(conn, id, watch_at(text, WatchScope::Subtree));
    }
    let mut started = 0;
    while started < count {
        harness.read_and_answer_all(&live_reply());
        started += harness.flush_replies().len() as u64;
    }
    conn
}

fn revisions_and_status(reply: &SentReply) -> (Vec<u64>, WatchStatus) {
    let RequestResult::Done { response: Response::Changes(report), .. } = &reply.result else {
        panic!("{reply:?} reports no changes");
    };
    let revision = |entry: &RevisionChanges| entry.revision.get();
    (report.changes.iter().map(revision).collect(), report.status)
}

#[test]
fn watch_event_precedes_replies_that_reflect_the_change() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    let ops = [set(), watch_at("a", WatchScope::Node), get(), get()];
    for (id, op) in (1..).zip(ops) {
        harness.send(conn, id, op);
    }
    let requests = harness.read_all();
    harness.deliver_result(&requests[1], live_reply());
    harness.service.on_applied(Revision::new(5), &change("a", 1));
    harness.service.on_applied(Revision::new(6), &change("a/b", 1));
    assert_eq!(
        harness.flush_replies(),
        [],
        "the reply that starts the watch waits for the first request"
    );
    let result =
        RequestResult::Done { revision: Revision::new(6), response: Response::KeyValue(None) };
    harness.deliver_result(&requests[2], result);
    harness.deliver_result(&requests[0], write_reply());
    assert_eq!(harness.flush_replies(), [1, 2, 2, 3].map(|id| (conn, id)));
    // A change is reported even while an earlier request has no reply.
    harness.service.on_applied(Revision::new(7), &change("a", 1));
    assert_eq!(harness.flush_replies(), [(conn, 2)]);
    harness.service.on_closed(conn);
    harness.service.check_invariants();
}

#[test]
fn many_watches_of_one_key_are_notified_in_batches() {
    let mut harness = ServiceHarness::new(|limits| limits.work_per_iteration = 200);
    let conns: Vec<ConnId> = (0..10).map(|_| connect_watcher(&mut harness, "a", 100)).collect();
    let other = harness.connect();
    for revision in 1..=50 {
        harness.service.on_applied(Revision::new(revision), &change("a", 10));
    }
    harness.send(other, 1, get());
    harness.send(conns[0], 1_000, get());
    let requests = harness.read_all();
    let result =
        RequestResult::Done { revision: Revision::new(50), response: Response::KeyValue(None) };
    harness.deliver_result_to_all(&requests, &result);
    harness.service.write_replies(at_millis(0), &mut harness.transport);
    let count = |harness: &mut ServiceHarness, conn| harness.client(conn).replies.len();
    assert_eq!(count(&mut harness, other), 1, "other clients do not wait for notifications");
    assert_eq!(count(&mut harness, conns[0]), 101, "clients with watches only wait for their own");
    assert_eq!(count(&mut harness, conns[1]), 0);
    harness.service.check_invariants();
    while harness.service.has_work(NO_BACKLOG) {
        harness.service.write_replies(at_millis(0), &mut harness.transport);
    }
    for conn in conns {
        let replies = mem::take(&mut harness.client(conn).replies);
        let all: Vec<u64> = (1..=50).collect();
        let events: Vec<_> =
            replies.iter().filter(|reply| reply.is_event).map(revisions_and_status).collect();
        assert_eq!(events.len(), 100, "one message has several changes");
        assert!(
            events.iter().all(|event| *event == (all.clone(), WatchStatus::Live)),
            "all are reported"
        );
        assert!(replies.last().is_some_and(|reply| reply.is_event || reply.id == 1_000));
    }
    assert_eq!(harness.service.fanout.bytes(), 0);
}

#[test]
fn a_key_with_many_watches_does_not_delay_other_keys() {
    let mut harness = ServiceHarness::new(|limits| limits.work_per_iteration = 200);
    for _ in 0..10 {
        connect_watcher(&mut harness, "a", 100);
    }
    let other = connect_watcher(&mut harness, "b", 1);
    harness.service.on_applied(Revision::new(1), &change("a", 10));
    harness.service.on_applied(Revision::new(2), &change("b", 10));
    harness.service.write_replies(at_millis(0), &mut harness.transport);
    assert_eq!(
        harness.client(other).replies.iter().map(revisions_and_status).next(),
        Some((vec![2], WatchStatus::Live))
    );
    assert!(harness.service.fanout.has_pending());
}

#[test]
fn replies_do_not_wait_behind_watches_with_a_backlog() {
    let mut harness = ServiceHarness::new(|limits| limits.max_unsent_bytes = 100_000);
    let lagging: Vec<ConnId> = (0..10).map(|_| connect_watcher(&mut harness, "a", 20)).collect();
    let other = harness.connect();
    harness.service.on_applied(Revision::new(1), &change("a", 60_000));
    for _ in 0..2 {
        harness.service.write_replies(at_millis(0), &mut harness.transport);
    }
    assert_eq!(harness.service.write_queue.lens().1, 10);
    harness.transport.is_slow = true;
    harness.send(other, 1, get());
    harness.read_and_answer_all(&ok_reply(Response::KeyValue(None)));
    harness.service.write_replies(at_millis(0), &mut harness.transport);
    assert_eq!(harness.client(other).replies.len(), 1);
    while harness.service.has_work(NO_BACKLOG) {
        harness.service.write_replies(at_millis(0), &mut harness.transport);
    }
    assert!(lagging.iter().all(|conn| harness.client(*conn).replies.len() == 20));
}

#[test]
fn slow_watch_ends_and_must_be_resumed() {
    let mut harness = ServiceHarness::new(|limits| limits.max_unsent_bytes = 100_000);
    let conn = connect_watcher(&mut harness, "a", 1);
    harness.client(conn).bytes_per_write = Some(0);
    for revision in 1..=30 {
        harness.service.on_applied(Revision::new(revision), &change("a/b", 60_000));
        harness.service.write_replies(at_millis(0), &mut harness.transport);
    }
    harness.client(conn).bytes_per_write = None;
    harness.service.on_writable(conn);
    while harness.service.has_work(NO_BACKLOG) {
        harness.service.write_replies(at_millis(0), &mut harness.transport);
    }
    let replies = mem::take(&mut harness.client(conn).replies);
    let events: Vec<_> = replies.iter().map(revisions_and_status).collect();
    assert_eq!(
        events,
        [
            (vec![1], WatchStatus::Live),
            (vec![2], WatchStatus::Live),
            (vec![], WatchStatus::MustResume)
        ]
    );
    harness.service.check_invariants();
    assert_eq!((harness.service.fanout.watch_count(), harness.service.fanout.bytes()), (0, 0));
}

#[test]
fn watches_of_large_values_stay_within_the_budget() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 8 << 20);
    let conns: Vec<ConnId> = (0..100).map(|_| connect_watcher(&mut harness, "a", 1)).collect();
    for conn in &conns {
        harness.client(*conn).bytes_per_write = Some(0);
    }
    harness.service.on_applied(Revision::new(1), &change("a", 1 << 20));
    harness.flush_replies();
    assert!(harness.transport.peak_bytes <= 8 << 20, "{}", harness.transport.peak_bytes);
    assert!(harness.service.fanout.watch_count() < 10, "the others ask for the change as a page");
}

#[test]
fn stalled_watches_of_many_keys_stay_within_the_budget() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 8 << 20);
    let small = connect_watcher(&mut harness, "small", 1);
    let keys: Vec<_> = (0..100).map(|key| alloc::format!("large/{key}")).collect();
    for key in &keys {
        connect_watcher(&mut harness, key, 1);
    }
    harness.service.on_applied(Revision::new(1), &change("small", 10));
    for (revision, key) in (2..).zip(&keys) {
        harness.service.on_applied(Revision::new(revision), &change(key, 500 << 10));
        assert!(harness.service.fanout.bytes() <= 2 << 20);
    }
    harness.service.write_replies(at_millis(0), &mut harness.transport);
    assert_eq!(
        revisions_and_status(&harness.client(small).replies[0]),
        (vec![1], WatchStatus::Live)
    );
}

#[test]
fn nested_watches_of_a_deep_key_cost_limited_work() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 1 << 30);
    let key = |levels| vec!["a"; levels].join("/");
    let nested: Vec<_> =
        (1..=200).map(|levels| connect_watcher(&mut harness, &key(levels), 1)).collect();
    let other = connect_watcher(&mut harness, "b", 1);
    let apply = |harness: &mut ServiceHarness, revisions: core::ops::Range<u64>, key: &str| {
        revisions.for_each(|revision| {
            harness.service.on_applied(Revision::new(revision), &change(key, 1))
        });
        while harness.service.has_work(NO_BACKLOG) {
            harness.service.write_replies(at_millis(0), &mut harness.transport);
        }
    };
    let last = |harness: &mut ServiceHarness, conn| {
        harness.client(conn).replies.last().map(revisions_and_status)
    };
    apply(&mut harness, 1..3, &key(200));
    assert_eq!(last(&mut harness, nested[0]), Some((vec![1, 2], WatchStatus::Live)));
    apply(&mut harness, 3..1_000, &key(200));
    assert_eq!(
        last(&mut harness, nested[0]),
        Some((vec![], WatchStatus::MustResume)),
        "too much for one loop iteration"
    );
    apply(&mut harness, 1_000..1_001, "b");
    assert_eq!(last(&mut harness, other), Some((vec![1_000], WatchStatus::Live)));
}

#[test]
fn a_change_too_large_to_report_ends_only_its_watches() {
    let mut harness = ServiceHarness::new(|_| ());
    let conns = ["a", "b", "a/x/y"].map(|text| connect_watcher(&mut harness, text, 1));
    let many: Vec<Effect> = (0..3).flat_map(|_| change("a/x", 1 << 20)).collect();
    harness.service.on_applied(Revision::new(1), &many);
    let mut notified = harness.flush_replies();
    notified.sort_unstable();
    assert_eq!(notified, [(conns[0], 0), (conns[2], 0)]);
    harness.service.on_snapshot_installed(Revision::new(2));
    assert_eq!(harness.flush_replies(), [(conns[1], 0)], "after a snapshot, no watch continues");
}

#[test]
fn the_number_and_the_memory_of_watches_are_limited() {
    let mut harness = ServiceHarness::new(|limits| limits.memory_bytes = 100_000);
    let conn = harness.connect();
    for id in 0..200 {
        harness.send(conn, id, watch_at("a", WatchScope::Node));
    }
    let accepted = harness.read_all().len();
    assert!((60..110).contains(&accepted), "{accepted}: the others are refused");
    harness.service.on_closed(conn);
    let again = harness.connect();
    for id in 0..60 {
        harness.send(again, id, watch_at("a", WatchScope::Node));
    }
    assert_eq!(harness.read_all().len(), 60, "there is memory again");
}

#[test]
fn idle_watches_get_heartbeats_while_there_is_a_leader() {
    let mut harness = ServiceHarness::new(|_| ());
    connect_watcher(&mut harness, "a", 3);
    let heartbeats_after = |harness: &mut ServiceHarness, millis, is_leaderless| {
        harness.now_millis += millis;
        harness.backlog = NodeBacklog { is_leaderless, ..NO_BACKLOG };
        harness.read_requests();
        harness.service.write_replies(at_millis(harness.now_millis), &mut harness.transport);
        harness.flush_replies().len()
    };
    assert!(
        harness.service.next_sweep_at(at_millis(0)).is_some_and(|next| next <= at_millis(2_000))
    );
    assert_eq!(heartbeats_after(&mut harness, 3_000, true), 0, "the node may miss changes");
    assert_eq!(heartbeats_after(&mut harness, 0, false), 3);
    assert_eq!(heartbeats_after(&mut harness, 1, false), 0);
}

#[test]
fn a_sweep_closes_a_limited_number_of_connections_and_watches() {
    let mut harness = ServiceHarness::new(|_| ());
    let stalled: Vec<ConnId> = (0..3).map(|_| connect_watcher(&mut harness, "a", 1_000)).collect();
    for conn in &stalled {
        harness.client(*conn).bytes_per_write = Some(0);
    }
    harness.service.on_applied(Revision::new(1), &change("a", 1));
    harness.flush_replies();
    assert_eq!([11_000, 0, 0].map(|millis| harness.advance_and_sweep(millis).len()), [2, 1, 0]);
    for _ in 0..2_500 {
        harness.connect();
    }
    assert_eq!(harness.advance_and_sweep(3_700_000).len(), 2_000);
    let soon = at_millis(harness.now_millis + 100);
    assert!(harness.service.next_sweep_at(soon).is_some_and(|next| next <= soon));
    assert_eq!(harness.advance_and_sweep(100).len(), 500);
}
