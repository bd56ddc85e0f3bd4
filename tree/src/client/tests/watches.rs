//! Tests of watches.

use super::ms;
use super::sessions::{done_result, path};
use crate::api::{
    Effect, KeyValue, Op, Page, Query, Refusal, RequestResult, Response, RevisionChanges, Stat,
    Watch, WatchReport, WatchScope, WatchStatus,
};
use crate::client::{Action, Config, Event, WatchEvent, Watcher};
use alloc::vec;
use alloc::vec::Vec;
use core::assert_matches;
use zabkeeper_core::types::{ConnId, ReadLevel, Revision};

fn key_value(text: &str) -> KeyValue {
    KeyValue { path: path(text), value: Some(vec![1].into()), stat: Stat::default() }
}

#[test]
fn current_state_omits_protected_keys_and_continues_after_them() {
    let watch = Watch { path: path("a"), scope: WatchScope::Children, values: true };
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
    assert_matches!(query, Query::PartialList { after, .. } if after == Some(path("a/1")));
}

#[test]
fn watch_reports_missed_changes_before_state_is_complete() {
    let watch = Watch { path: path("a"), scope: WatchScope::Subtree, values: true };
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

/// Gives a watch that lists the names first these replies, where `None` breaks the connection.
/// Returns its events, and for each page that it has requested whether it wanted values.
fn list_names(replies: Vec<Option<(u64, Response)>>) -> (Vec<WatchEvent>, Vec<bool>) {
    let watch = Watch { path: path("a"), scope: WatchScope::Children, values: true };
    let mut watcher = Watcher::new(Config::new(2), watch, None, 7, ms(0));
    watcher.list_names_first();
    let (mut out, mut events) = (Vec::new(), Vec::new());
    let mut handle_event = |event| watcher.handle(ms(1), event, &mut out, &mut events);
    let mut conn = ConnId::new(1);
    handle_event(Event::Tick);
    handle_event(Event::Connected(conn));
    for reply in replies {
        if let Some((revision, response)) = reply {
            handle_event(Event::Received { conn, result: done_result(revision, response) });
        } else {
            handle_event(Event::Closed(conn));
            conn = ConnId::new(2);
            handle_event(Event::Connected(conn));
        }
    }
    let wants_values = |action| match action {
        Action::Send {
            op: Op::Read { query: Query::PartialList { with_values, .. }, .. }, ..
        } => Some(with_values),
        _ => None,
    };
    (events, out.into_iter().filter_map(wants_values).collect())
}

#[test]
fn a_listing_of_names_neither_causes_a_gap_nor_hides_one() {
    let page = |more| Response::List(Some(Page { nodes: vec![key_value("a/1")], more }));
    let report = |changes, status| Response::Changes(WatchReport { changes, status });
    let effects = [Effect::new(&path("a/9"), (Some(0), None), None)].into();
    let deletion = RevisionChanges { revision: Revision::new(11), effects };
    let state = WatchEvent::State(vec![key_value("a/1")]);
    for (status, event, wants_values) in [
        (WatchStatus::Live, WatchEvent::Upto(Revision::new(12)), false),
        (WatchStatus::ChangesLost, WatchEvent::Lost(Revision::new(12)), true),
    ] {
        let (events, requests) = list_names(vec![
            Some((10, report(vec![], WatchStatus::Live))),
            Some((10, page(true))),
            Some((11, report(vec![deletion.clone()], WatchStatus::Live))),
            None,
            Some((12, report(vec![], status))),
            Some((12, page(false))),
            Some((13, report(vec![], WatchStatus::ChangesLost))),
        ]);
        let expected = [
            WatchEvent::Upto(Revision::new(10)),
            state.clone(),
            WatchEvent::Changes(deletion.clone()),
            event,
            state.clone(),
            WatchEvent::Whole,
            WatchEvent::Lost(Revision::new(13)),
        ];
        assert_eq!(events, expected);
        assert_eq!(requests, [false, false, wants_values, true]);
    }
}

#[test]
fn a_watch_stays_at_a_node_that_transfers_a_large_reply() {
    let watch = Watch { path: path("a"), scope: WatchScope::Subtree, values: true };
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
    let watch = Watch { path: path("a"), scope: WatchScope::Subtree, values: true };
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

/// A watch at revision 5, with one endpoint.
struct ResumedWatch {
    watcher: Watcher,
    conn: ConnId,
    events: Vec<WatchEvent>,
}

impl ResumedWatch {
    const LOCAL: ReadLevel = ReadLevel::Local(Revision::new(5));

    fn new() -> Self {
        let watch = Watch { path: path("a"), scope: WatchScope::Subtree, values: true };
        let watcher = Watcher::new(Config::new(1), watch, Some(Revision::new(5)), 7, ms(0));
        Self { watcher, conn: ConnId::new(0), events: Vec::new() }
    }

    /// Lets time pass until the watch connects, and returns the level of its request.
    fn reconnect(&mut self) -> ReadLevel {
        let mut out = Vec::new();
        loop {
            let now = self.watcher.deadline();
            self.watcher.handle(now, Event::Tick, &mut out, &mut self.events);
            if let Some(Action::Connect { conn, .. }) = out.pop() {
                self.conn = conn;
                break;
            }
        }
        let Some(Action::Send { op: Op::Read { query, level }, .. }) =
            self.handle(Event::Connected(self.conn))
        else {
            panic!("the watch sends no request");
        };
        assert_matches!(query, Query::Watch { after, .. } if after == Some(Revision::new(5)));
        level
    }

    fn handle(&mut self, event: Event<Op, Response>) -> Option<Action<Op, Response>> {
        let mut out = Vec::new();
        self.watcher.handle(ms(0), event, &mut out, &mut self.events);
        out.pop()
    }

    fn accept_at(&mut self, revision: u64) -> Option<Action<Op, Response>> {
        let report = WatchReport { changes: vec![], status: WatchStatus::Live };
        let result = done_result(revision, Response::Changes(report));
        self.handle(Event::Received { conn: self.conn, result })
    }
}

#[test]
fn watch_needs_a_leader_only_after_a_silence() {
    let mut watch = ResumedWatch::new();
    assert_eq!(watch.reconnect(), ResumedWatch::LOCAL);
    watch.accept_at(5);

    let refusal = RequestResult::Refused(Refusal::NoLeader);
    for _ in 0..2 {
        assert_eq!(watch.reconnect(), ReadLevel::Linearizable);
        watch.handle(Event::Received { conn: watch.conn, result: refusal.clone() });
        assert_eq!(watch.watcher.last_refusal(), Some(&refusal));
    }
    assert_eq!(watch.reconnect(), ReadLevel::Linearizable);
    assert_eq!(watch.accept_at(5), None);
    assert_eq!(watch.watcher.last_refusal(), None);

    watch.handle(Event::Closed(watch.conn));
    assert_eq!(watch.reconnect(), ResumedWatch::LOCAL);
    assert_eq!(watch.events, []);
}

#[test]
fn silence_does_not_start_a_watch_before_its_position() {
    let mut watch = ResumedWatch::new();
    assert_eq!(watch.reconnect(), ResumedWatch::LOCAL);
    assert_eq!(watch.reconnect(), ReadLevel::Linearizable);
    assert_eq!(watch.accept_at(4), Some(Action::Close(watch.conn)));
    assert_eq!(watch.reconnect(), ResumedWatch::LOCAL);
}
