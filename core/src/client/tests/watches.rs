//! Tests of watches.

use super::ms;
use super::sessions::{done_result, path};
use crate::api::{
    Effect, KeyValue, Op, Page, Query, Response, RevisionChanges, Stat, Watch, WatchReport,
    WatchScope, WatchStatus,
};
use crate::client::{Action, Config, Event, WatchEvent, Watcher};
use crate::types::{ConnId, Revision};
use alloc::vec;
use alloc::vec::Vec;

fn key_value(text: &str) -> KeyValue {
    KeyValue { path: path(text), value: Some(vec![1].into()), stat: Stat::default() }
}

#[test]
fn current_state_omits_protected_keys_and_continues_after_them() {
    let watch = Watch { path: path("a"), reach: WatchScope::Children, values: true };
    let mut watcher = Watcher::new(Config::new(1), watch, Some(Revision::new(1)), 7, ms(0));
    let conn = ConnId::new(1);
    let (mut out, mut events) = (Vec::new(), Vec::new());
    let mut handle_event = |event| watcher.handle(ms(1), event, &mut out, &mut events);
    handle_event(Event::Tick);
    handle_event(Event::Connected(conn));
    let page = |node, more| Response::List(Some(Page { nodes: vec![node], more }));
    for response in [
        Response::Changes(WatchReport { changes: vec![], status: WatchStatus::ChangesLost }),
        page(KeyValue { value: None, ..key_value("a/1") }, true),
        page(key_value("a/2"), false),
    ] {
        handle_event(Event::Received { conn, result: done_result(10, response) });
    }
    let states = [vec![], vec![key_value("a/2")]].map(WatchEvent::State);
    assert_eq!(events[1..3], states);
    assert_eq!(watcher.protected_keys(), [path("a/1")]);
    let Some(Action::Send { op: Op::Read { query, .. }, .. }) = out.pop() else {
        panic!("{out:?}")
    };
    assert!(matches!(query, Query::PartialList { after, .. } if after == Some(path("a/1"))));
}

#[test]
fn watch_reports_missed_changes_before_state_is_complete() {
    let watch = Watch { path: path("a"), reach: WatchScope::Subtree, values: true };
    let mut watcher = Watcher::new(Config::new(1), watch, Some(Revision::new(1)), 7, ms(0));
    let conn = ConnId::new(1);
    let page = |text: &str, more| Response::List(Some(Page { nodes: vec![key_value(text)], more }));
    let changes = |changes_by_revision, status| {
        Response::Changes(WatchReport { changes: changes_by_revision, status })
    };
    let deleted = Effect::new(&path("a/1"), (Some(0), None), None);
    let created = Effect::new(&path("a/9"), (None, Some(0)), None);
    let move_changes =
        RevisionChanges { revision: Revision::new(15), effects: [deleted, created].into() };
    let mut events = Vec::new();
    let mut handle_event = |event| watcher.handle(ms(1), event, &mut Vec::new(), &mut events);
    handle_event(Event::Tick);
    handle_event(Event::Connected(conn));
    for (revision, response) in [
        (10, changes(vec![], WatchStatus::ChangesLost)),
        (10, Response::KeyValue(Some(key_value("a")))),
        (10, page("a/1", true)),
        // The node ends the watch, so the client must set it again.
        (12, changes(vec![], WatchStatus::MustResume)),
        (20, page("a/9", false)),
        (20, changes(vec![move_changes], WatchStatus::Live)),
        (20, page("a/9", false)),
    ] {
        handle_event(Event::Received { conn, result: done_result(revision, response) });
    }
    let index_of = |wanted: fn(&WatchEvent) -> bool| events.iter().position(wanted).unwrap();
    let change_index = index_of(|it| matches!(it, WatchEvent::Changes(_)));
    let complete_index = index_of(|it| *it == WatchEvent::Whole);
    assert!(change_index < complete_index && complete_index + 1 == events.len(), "{events:#?}");
}

#[test]
fn a_watch_stays_at_a_node_that_transfers_a_large_reply() {
    let watch = Watch { path: path("a"), reach: WatchScope::Subtree, values: true };
    let mut watcher = Watcher::new(Config::new(1), watch, None, 7, ms(0));
    let conn = ConnId::new(1);
    let closes_conn = |watcher: &mut Watcher, at, event| {
        let mut out = Vec::new();
        watcher.handle(ms(at), event, &mut out, &mut Vec::new());
        out.contains(&Action::Close(conn))
    };
    assert!(!closes_conn(&mut watcher, 0, Event::Tick));
    assert!(!closes_conn(&mut watcher, 0, Event::Connected(conn)));
    watcher.on_transfer_progress(ms(5_000), conn);
    assert!(!closes_conn(&mut watcher, 10_999, Event::Tick));
    assert!(closes_conn(&mut watcher, 11_000, Event::Tick), "silent for six seconds");
}

#[test]
fn watch_connect_timeout_grows_for_slow_nodes() {
    let watch = Watch { path: path("a"), reach: WatchScope::Subtree, values: true };
    let mut watcher = Watcher::new(Config::new(1), watch, None, 7, ms(0));
    let mut now = ms(0);
    let mut timeouts_ms = Vec::new();
    for _ in 0..5 {
        watcher.handle(now, Event::Tick, &mut Vec::new(), &mut Vec::new());
        timeouts_ms.push(watcher.deadline().since(now).get() / 1000);
        // The attempt to connect times out, and the watch pauses before the next one.
        watcher.handle(watcher.deadline(), Event::Tick, &mut Vec::new(), &mut Vec::new());
        now = watcher.deadline();
    }
    assert_eq!(timeouts_ms, [500, 1000, 1000, 1000, 1000]);
}
