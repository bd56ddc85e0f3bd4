//! Tests of watches: the order of their messages, and their limits.

use super::*;

fn watch_at(text: &str, reach: Reach) -> Op {
    let watch = Watch { path: path(text), reach, values: true };
    Op::Read { query: Query::Watch { watch, after: None }, level: ReadLevel::Linearizable }
}

fn live() -> End<Answer> {
    done(Answer::Changes(Changes { told: Vec::new(), then: Then::Live }))
}

/// The effect of setting a key to a value of `bytes` bytes.
fn change(text: &str, bytes: usize) -> Vec<Effect> {
    vec![Effect::new(&path(text), (Some(1), Some(2)), Some(vec![0; bytes].into()))]
}

/// Opens a connection, and starts `count` watches on it, all for the same key.
fn watching(bench: &mut Bench, text: &str, count: u64) -> ConnId {
    let conn = bench.open();
    (0..count).for_each(|id| bench.say(conn, id, watch_at(text, Reach::Subtree)));
    let mut set = 0;
    while set < count {
        bench.read_all().iter().for_each(|request| bench.answer(request, live()));
        set += bench.write().len() as u64;
    }
    conn
}

fn changes(reply: &(u64, End<Answer>, bool)) -> (Vec<u64>, Then) {
    let End::Done { answer: Answer::Changes(changes), .. } = &reply.1 else {
        panic!("{reply:?} reports no changes");
    };
    let revision = |told: &Told| told.revision.get();
    (changes.told.iter().map(revision).collect(), changes.then)
}

#[test]
fn a_change_precedes_every_reply_that_can_show_it() {
    let mut bench = Bench::new(|_| ());
    let conn = bench.open();
    let asks = [set(), watch_at("a", Reach::Node), get(), get()];
    (1..).zip(asks).for_each(|(id, op)| bench.say(conn, id, op));
    let asked = bench.read_all();
    bench.answer(&asked[1], live());
    bench.service.applied(Revision::new(5), &change("a", 1));
    bench.service.applied(Revision::new(6), &change("a/b", 1));
    assert_eq!(bench.write(), [], "the reply that starts the watch waits for the first request");
    let end = End::Done { revision: Revision::new(6), answer: Answer::Node(None) };
    bench.answer(&asked[2], end);
    bench.answer(&asked[0], written());
    assert_eq!(bench.write(), [1, 2, 2, 3].map(|id| (conn, id)));
    // A change is reported even while an earlier request has no reply.
    bench.service.applied(Revision::new(7), &change("a", 1));
    assert_eq!(bench.write(), [(conn, 2)]);
    bench.service.closed(conn);
    bench.service.check();
}

#[test]
fn many_watches_of_a_key_report_it_in_parts() {
    let mut bench = Bench::new(|limits| limits.batch = 200);
    let conns: Vec<ConnId> = (0..10).map(|_| watching(&mut bench, "a", 100)).collect();
    let other = bench.open();
    for revision in 1..=50 {
        bench.service.applied(Revision::new(revision), &change("a", 10));
    }
    bench.say(other, 1, get());
    bench.say(conns[0], 1_000, get());
    let asked = bench.read_all();
    let end = End::Done { revision: Revision::new(50), answer: Answer::Node(None) };
    asked.iter().for_each(|request| bench.answer(request, end.clone()));
    bench.service.write(at(0), &mut bench.net);
    let count = |bench: &mut Bench, conn| bench.client(conn).replies.len();
    assert_eq!(count(&mut bench, other), 1, "other clients do not wait for notifications");
    assert_eq!(count(&mut bench, conns[0]), 101, "clients with watches only wait for their own");
    assert_eq!(count(&mut bench, conns[1]), 0);
    bench.service.check();
    while bench.service.is_busy(IDLE) {
        bench.service.write(at(0), &mut bench.net);
    }
    for conn in conns {
        let replies = mem::take(&mut bench.client(conn).replies);
        let all: Vec<u64> = (1..=50).collect();
        let events: Vec<_> = replies.iter().filter(|reply| reply.2).map(changes).collect();
        assert_eq!(events.len(), 100, "one message has several changes");
        assert!(events.iter().all(|event| *event == (all.clone(), Then::Live)), "all are reported");
        assert!(replies.last().is_some_and(|reply| reply.2 || reply.0 == 1_000));
    }
    assert_eq!(bench.service.topics.bytes(), 0);
}

#[test]
fn a_key_with_many_watches_does_not_delay_other_keys() {
    let mut bench = Bench::new(|limits| limits.batch = 200);
    (0..10).for_each(|_| _ = watching(&mut bench, "a", 100));
    let other = watching(&mut bench, "b", 1);
    bench.service.applied(Revision::new(1), &change("a", 10));
    bench.service.applied(Revision::new(2), &change("b", 10));
    bench.service.write(at(0), &mut bench.net);
    assert_eq!(bench.client(other).replies.iter().map(changes).next(), Some((vec![2], Then::Live)));
    assert!(bench.service.topics.is_busy());
}

#[test]
fn replies_do_not_wait_behind_watches_with_a_backlog() {
    let mut bench = Bench::new(|limits| limits.buffer = 100_000);
    let lagging: Vec<ConnId> = (0..10).map(|_| watching(&mut bench, "a", 20)).collect();
    let other = bench.open();
    bench.service.applied(Revision::new(1), &change("a", 60_000));
    (0..2).for_each(|_| bench.service.write(at(0), &mut bench.net));
    assert_eq!(bench.service.lagging.len(), 10);
    bench.net.is_slow = true;
    bench.say(other, 1, get());
    bench.read_all().iter().for_each(|request| bench.answer(request, done(Answer::Node(None))));
    bench.service.write(at(0), &mut bench.net);
    assert_eq!(bench.client(other).replies.len(), 1);
    while bench.service.is_busy(IDLE) {
        bench.service.write(at(0), &mut bench.net);
    }
    assert!(lagging.iter().all(|conn| bench.client(*conn).replies.len() == 20));
}

#[test]
fn a_slow_watch_ends_and_its_client_must_ask_again() {
    let mut bench = Bench::new(|limits| limits.buffer = 100_000);
    let conn = watching(&mut bench, "a", 1);
    bench.client(conn).accepts = Some(0);
    for revision in 1..=30 {
        bench.service.applied(Revision::new(revision), &change("a/b", 60_000));
        bench.service.write(at(0), &mut bench.net);
    }
    bench.client(conn).accepts = None;
    bench.service.writable(conn);
    while bench.service.is_busy(IDLE) {
        bench.service.write(at(0), &mut bench.net);
    }
    let replies = mem::take(&mut bench.client(conn).replies);
    let events: Vec<_> = replies.iter().map(changes).collect();
    assert_eq!(events, [(vec![1], Then::Live), (vec![2], Then::Live), (vec![], Then::Ask)]);
    bench.service.check();
    assert_eq!((bench.service.topics.watches(), bench.service.topics.bytes()), (0, 0));
}

#[test]
fn watches_of_large_values_stay_within_the_budget() {
    let mut bench = Bench::new(|limits| limits.memory = 8 << 20);
    let conns: Vec<ConnId> = (0..100).map(|_| watching(&mut bench, "a", 1)).collect();
    for conn in &conns {
        bench.client(*conn).accepts = Some(0);
    }
    bench.service.applied(Revision::new(1), &change("a", 1 << 20));
    bench.write();
    assert!(bench.net.most <= 8 << 20, "{}", bench.net.most);
    assert!(bench.service.topics.watches() < 10, "the others ask for the change as a page");
}

#[test]
fn stalled_watches_of_many_keys_stay_within_the_budget() {
    let mut bench = Bench::new(|limits| limits.memory = 8 << 20);
    let small = watching(&mut bench, "small", 1);
    let keys: Vec<_> = (0..100).map(|key| alloc::format!("large/{key}")).collect();
    keys.iter().for_each(|key| _ = watching(&mut bench, key, 1));
    bench.service.applied(Revision::new(1), &change("small", 10));
    for (revision, key) in (2..).zip(&keys) {
        bench.service.applied(Revision::new(revision), &change(key, 500 << 10));
        assert!(bench.service.topics.bytes() <= 2 << 20);
    }
    bench.service.write(at(0), &mut bench.net);
    assert_eq!(changes(&bench.client(small).replies[0]), (vec![1], Then::Live));
}

#[test]
fn nested_watches_of_a_deep_key_cost_limited_work() {
    let mut bench = Bench::new(|limits| limits.memory = 1 << 30);
    let key = |levels| vec!["a"; levels].join("/");
    let nested: Vec<_> = (1..=200).map(|levels| watching(&mut bench, &key(levels), 1)).collect();
    let other = watching(&mut bench, "b", 1);
    let apply = |bench: &mut Bench, revisions: core::ops::Range<u64>, key: &str| {
        revisions.for_each(|at| bench.service.applied(Revision::new(at), &change(key, 1)));
        while bench.service.is_busy(IDLE) {
            bench.service.write(at(0), &mut bench.net);
        }
    };
    let last = |bench: &mut Bench, conn| bench.client(conn).replies.last().map(changes);
    apply(&mut bench, 1..3, &key(200));
    assert_eq!(last(&mut bench, nested[0]), Some((vec![1, 2], Then::Live)));
    apply(&mut bench, 3..1_000, &key(200));
    assert_eq!(last(&mut bench, nested[0]), Some((vec![], Then::Ask)), "too much for one turn");
    apply(&mut bench, 1_000..1_001, "b");
    assert_eq!(last(&mut bench, other), Some((vec![1_000], Then::Live)));
}

#[test]
fn a_change_too_large_to_report_ends_only_its_watches() {
    let mut bench = Bench::new(|_| ());
    let conns = ["a", "b", "a/x/y"].map(|text| watching(&mut bench, text, 1));
    let many: Vec<Effect> = (0..3).flat_map(|_| change("a/x", 1 << 20)).collect();
    bench.service.applied(Revision::new(1), &many);
    let mut told = bench.write();
    told.sort_unstable();
    assert_eq!(told, [(conns[0], 0), (conns[2], 0)]);
    bench.service.installed(Revision::new(2));
    assert_eq!(bench.write(), [(conns[1], 0)], "after a snapshot, no watch continues");
}

#[test]
fn the_number_and_the_memory_of_watches_are_limited() {
    let mut bench = Bench::new(|limits| limits.memory = 100_000);
    let conn = bench.open();
    (0..200).for_each(|id| bench.say(conn, id, watch_at("a", Reach::Node)));
    let set = bench.read_all().len();
    assert!((60..110).contains(&set), "{set}: the others are refused");
    bench.service.closed(conn);
    let again = bench.open();
    (0..60).for_each(|id| bench.say(again, id, watch_at("a", Reach::Node)));
    assert_eq!(bench.read_all().len(), 60, "there is memory again");
}

#[test]
fn heartbeats_tell_watches_that_nothing_has_changed() {
    let mut bench = Bench::new(|_| ());
    watching(&mut bench, "a", 3);
    let beat = |bench: &mut Bench, millis, cut_off| {
        bench.now += millis;
        bench.load = Load { cut_off, ..IDLE };
        bench.read();
        bench.service.write(at(bench.now), &mut bench.net);
        bench.write().len()
    };
    assert!(bench.service.next_sweep(at(0)).is_some_and(|next| next <= at(2_000)));
    assert_eq!(beat(&mut bench, 3_000, true), 0, "the node may miss changes");
    assert_eq!(beat(&mut bench, 0, false), 3);
    assert_eq!(beat(&mut bench, 1, false), 0);
}

#[test]
fn a_sweep_closes_a_limited_number_of_connections_and_watches() {
    let mut bench = Bench::new(|_| ());
    let deaf: Vec<ConnId> = (0..3).map(|_| watching(&mut bench, "a", 1_000)).collect();
    deaf.iter().for_each(|conn| bench.client(*conn).accepts = Some(0));
    bench.service.applied(Revision::new(1), &change("a", 1));
    bench.write();
    assert_eq!([11_000, 0, 0].map(|millis| bench.pass(millis).len()), [2, 1, 0]);
    (0..2_500).for_each(|_| _ = bench.open());
    assert_eq!(bench.pass(3_700_000).len(), 2_000);
    let soon = at(bench.now + 100);
    assert!(bench.service.next_sweep(soon).is_some_and(|next| next <= soon));
    assert_eq!(bench.pass(100).len(), 500);
}
