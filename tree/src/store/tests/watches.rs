//! Tests of the history of changes, and of the watches that report them.

use super::reference_tree::entry_meta;
use super::{path, set};
use crate::api::{
    Command, Effect, ParentPolicy, Query, Response, Step, Txn, Watch, WatchReport, WatchScope,
    WatchStatus, common_ancestor, total_effect_bytes,
};
use crate::store::watch::history::Visibility;
use crate::store::{
    HISTORY_BYTES, MAX_EVENT_BYTES_PER_ENTRY, Store, WatchFanout, WatchIndex, exceeds_event_limits,
};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use alloc::{format, vec};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{ConnId, Revision};

/// Sets a key at the revision `number`.
fn write(tree: &mut Store, number: u64, key: &str, value: &str) {
    tree.apply(entry_meta(number), &set(key, value).encode());
    drop(tree.drain_effects());
}

fn watch(text: &str, scope: WatchScope) -> Watch {
    Watch { path: path(text), scope, values: true }
}

fn revisions(report: &WatchReport) -> Vec<u64> {
    report.changes.iter().map(|entry| entry.revision.get()).collect()
}

/// What the history alone reports.
fn history_after(tree: &Store, watch: &Watch, after: Revision) -> WatchReport {
    let report = tree.history.changes_after(watch, after, |_, _| Visibility::Reported);
    report.unwrap_or(WatchReport { changes: Vec::new(), status: WatchStatus::ChangesLost })
}

#[test]
fn watch_reports_later_changes_in_its_scope() {
    let mut tree = Store::empty();
    for (number, key) in [(1, "a"), (2, "a/b"), (3, "a/b/c"), (4, "b"), (5, "a")] {
        write(&mut tree, number, key, "v");
    }
    for (scope, expected) in [
        (WatchScope::Node, [1, 5].as_slice()),
        (WatchScope::Children, &[2]),
        (WatchScope::Subtree, &[1, 2, 3, 5]),
    ] {
        let report = history_after(&tree, &watch("a", scope), Revision::ZERO);
        assert_eq!(
            (revisions(&report).as_slice(), report.status),
            (expected, WatchStatus::Live),
            "{scope:?}"
        );
    }
    let report = history_after(&tree, &watch("a", WatchScope::Subtree), Revision::new(3));
    assert_eq!(revisions(&report), [5]);
    let without_values = Watch { values: false, ..watch("a", WatchScope::Subtree) };
    let report = history_after(&tree, &without_values, Revision::new(3));
    assert_eq!(report.changes[0].effects[0].value, None);
}

#[test]
fn history_starts_after_a_loaded_snapshot() {
    let mut tree = Store::empty();
    write(&mut tree, 1, "a", "1");
    let conn = ConnId::new(1);
    tree.open_snapshot(conn);
    let (items, _) = tree.read_snapshot(conn, usize::MAX);
    let mut loaded = Store::empty();
    items.iter().for_each(|item| loaded.load(&item.key, &item.value).unwrap());
    loaded.finish_load(Revision::new(3)).unwrap();
    write(&mut loaded, 4, "a", "2");
    let resume =
        |after| history_after(&loaded, &watch("a", WatchScope::Node), Revision::new(after));
    assert_eq!(
        (revisions(&resume(2)).as_slice(), resume(2).status),
        ([].as_slice(), WatchStatus::ChangesLost)
    );
    assert_eq!(
        (revisions(&resume(3)).as_slice(), resume(3).status),
        ([4].as_slice(), WatchStatus::Live)
    );
}

#[test]
fn a_state_from_a_checkpoint_has_the_saved_history() {
    let mut tree = Store::empty();
    let mut stored = BTreeMap::new();
    let mut number = 0;
    let mut checkpoint = |count: usize, size: usize| {
        for _ in 0..count {
            number += 1;
            write(&mut tree, number, "a", &"v".repeat(size));
        }
        tree.begin_checkpoint();
        let (changes, mut is_finished) = tree.read_checkpoint(1);
        let mut all = changes;
        while !is_finished {
            // The checkpoint must not contain changes that are made while it is read.
            number += 1;
            write(&mut tree, number, "a", "later");
            let (changes, is_last) = tree.read_checkpoint(1);
            all.extend(changes);
            is_finished = is_last;
        }
        for change in all {
            match change.value {
                Some(value) => stored.insert(change.key, value),
                None => stored.remove(&change.key),
            };
        }
        let mut loaded = Store::empty();
        stored.iter().for_each(|(key, value)| loaded.load(key, value).unwrap());
        loaded.finish_load(Revision::new(number)).unwrap();
        (loaded, stored.len())
    };
    let resume = |tree: &Store, after| {
        let report = history_after(tree, &watch("a", WatchScope::Node), Revision::new(after));
        (revisions(&report), report.status)
    };
    let (loaded, elements) = checkpoint(3, 10);
    assert_eq!((resume(&loaded, 0), elements), ((vec![1, 2, 3], WatchStatus::Live), 3));
    // These changes fit into the history in memory, but exceed the limit for the history in a
    // checkpoint.
    let (loaded, element_count) = checkpoint(10, 300 << 10);
    assert_eq!(resume(&loaded, 3), (vec![], WatchStatus::ChangesLost), "only the latest are saved");
    assert!((4..8).contains(&element_count), "{element_count} elements");
}

#[test]
fn watch_history_is_bounded_and_paginated() {
    let mut tree = Store::empty();
    let value = "v".repeat(1 << 20);
    for number in 1..=20 {
        write(&mut tree, number, "a", &value);
    }
    let resume = |after| history_after(&tree, &watch("a", WatchScope::Node), Revision::new(after));
    let oldest = 20 - (HISTORY_BYTES >> 20) as u64;
    assert_eq!(resume(oldest - 2).status, WatchStatus::ChangesLost);
    let report = resume(oldest - 1);
    assert_eq!((revisions(&report), report.status), (vec![oldest], WatchStatus::MustResume));
    // The replica examines a limited number of changes for each response. This number includes
    // changes to keys that are not watched.
    for number in 21..=9_000 {
        write(&mut tree, number, "b", "v");
    }
    let mut after = Revision::new(20);
    let mut requests = 0;
    loop {
        let report = history_after(&tree, &watch("a", WatchScope::Node), after);
        requests += 1;
        assert!(report.changes.iter().all(|entry| entry.effects.is_empty()));
        match report.changes.last() {
            Some(last) => after = last.revision,
            None => break assert_eq!(report.status, WatchStatus::Live),
        }
    }
    assert_eq!(requests, 9);
}

#[test]
fn history_retains_cold_key_changes_under_write_flood() {
    let mut tree = Store::empty();
    let value = "v".repeat(10_000);
    for number in 1..=2_500 {
        match number {
            5 | 700 | 2_490 => write(&mut tree, number, "app/config", "quiet"),
            _ => write(&mut tree, number, &format!("app/jobs/{}", number % 100), &value),
        }
    }
    let resume =
        |key, after| history_after(&tree, &watch(key, WatchScope::Subtree), Revision::new(after));
    let report = resume("app/config", 1);
    assert_eq!((revisions(&report), report.status), (vec![5, 700, 2_490], WatchStatus::Live));
    assert_eq!(resume("app/jobs", 1_000).status, WatchStatus::ChangesLost);
    assert_eq!(revisions(&resume("app/jobs", 2_200)).first(), Some(&2_201));
}

#[test]
fn a_change_too_large_to_report_leaves_a_gap() {
    let mut tree = Store::empty();
    for number in 0..6_u64 {
        write(&mut tree, number + 1, &format!("a/{number}"), &"v".repeat(1 << 20));
    }
    let delete_all = Command::Delete { path: path("a"), recursive: true };
    tree.apply(entry_meta(7), &delete_all.encode());
    drop(tree.drain_effects());
    let resume = |tree: &Store, key| {
        history_after(tree, &watch(key, WatchScope::Subtree), Revision::new(6)).status
    };
    assert_eq!(resume(&tree, "a"), WatchStatus::Live, "deletions have no values");
    let step = |number| Step::Set {
        path: path(&format!("b/{number}")),
        value: vec![0; 1 << 20].into(),
        parents: ParentPolicy::Make,
    };
    let txn = Txn { then: (0..6).map(step).collect(), ..Txn::default() };
    tree.apply(entry_meta(8), &Command::Txn(txn).encode());
    assert!(
        total_effect_bytes(&tree.drain_effects().collect::<Vec<_>>()) > MAX_EVENT_BYTES_PER_ENTRY
    );
    assert_eq!(["b", "b/3", ""].map(|key| resume(&tree, key)), [WatchStatus::ChangesLost; 3]);
    assert_eq!(resume(&tree, "a"), WatchStatus::Live, "other keys are not affected");
    write(&mut tree, 9, "a", "v");
    let report = history_after(&tree, &watch("a", WatchScope::Node), Revision::new(6));
    assert_eq!(revisions(&report), [7, 9]);
}

#[test]
fn large_deletion_leaves_a_gap_only_in_its_subtree() {
    let mut tree = Store::empty();
    write(&mut tree, 1, "quiet", "v");
    for number in 0..11_000 {
        write(&mut tree, number + 2, &format!("a/{}/{number}", number % 7), "v");
    }
    let delete_all = Command::Delete { path: path("a"), recursive: true };
    tree.apply(entry_meta(20_000), &delete_all.encode());
    let effects: Vec<Effect> = tree.drain_effects().collect();
    assert!(exceeds_event_limits(&effects) && common_ancestor(&effects) == path("a"));
    let resume = |key| {
        let query = Query::Watch {
            watch: watch(key, WatchScope::Subtree),
            after: Some(Revision::new(19_999)),
        };
        let Response::Changes(report) = tree.query(&query) else { unreachable!() };
        report.status
    };
    assert_eq!(
        ["a", "a/3", "", "quiet"].map(resume),
        [
            WatchStatus::ChangesLost,
            WatchStatus::ChangesLost,
            WatchStatus::ChangesLost,
            WatchStatus::Live
        ]
    );
}

#[test]
fn a_watch_of_unchanged_keys_resumes_without_a_history() {
    let mut tree = Store::empty();
    for (number, key) in (1..).zip(["a/b/c", "a/d", "e", "other"]) {
        write(&mut tree, number, key, "v");
    }
    tree.apply(entry_meta(5), &Command::Delete { path: path("e"), recursive: false }.encode());
    write(&mut tree, 16, "other", "v");
    tree.history.reset_after(Revision::new(16));
    let resume = |(key, scope, after): (&str, WatchScope, u64)| {
        let query = Query::Watch { watch: watch(key, scope), after: Some(Revision::new(after)) };
        let Response::Changes(report) = tree.query(&query) else { unreachable!() };
        report.status
    };
    let unchanged = [
        ("a/b/c", WatchScope::Node, 1),
        ("a/b", WatchScope::Subtree, 1),
        ("a", WatchScope::Children, 2),
        ("a", WatchScope::Subtree, 2),
        ("a/none/at/all", WatchScope::Subtree, 2),
        ("e", WatchScope::Node, 5),
    ];
    assert_eq!(unchanged.map(resume), [WatchStatus::Live; 6]);
    let changed = [
        ("a", WatchScope::Children, 1),
        ("a", WatchScope::Subtree, 1),
        ("a/d", WatchScope::Node, 1),
        ("e", WatchScope::Node, 4),
        ("other", WatchScope::Node, 5),
        ("", WatchScope::Subtree, 5),
    ];
    assert_eq!(changed.map(resume), [WatchStatus::ChangesLost; 6]);
}

#[test]
fn index_finds_only_watches_that_cover_a_change() {
    let mut watches = WatchIndex::new();
    for (watcher, (key, scope)) in [
        ("a", WatchScope::Node),
        ("a", WatchScope::Children),
        ("a", WatchScope::Subtree),
        ("a/b", WatchScope::Node),
        ("", WatchScope::Subtree),
        ("", WatchScope::Children),
        ("b", WatchScope::Subtree),
    ]
    .into_iter()
    .enumerate()
    {
        watches.add(&watch(key, scope), watcher);
    }
    let watchers_of = |key: &str| -> Vec<usize> {
        let effect = Effect::new(&path(key), (None, Some(0)), None);
        let mut matched: Vec<usize> = watches
            .matching(&[effect])
            .flat_map(|(watchers, _)| watchers.iter().copied())
            .collect();
        matched.sort_unstable();
        matched
    };
    assert_eq!(watchers_of("a"), [0, 2, 4, 5]);
    assert_eq!(watchers_of("a/b"), [1, 2, 3, 4]);
    assert_eq!(watchers_of("a/b/c"), [2, 4]);
    assert_eq!(watchers_of("ab"), [4, 5]);
    watches.remove(&watch("a", WatchScope::Node), 0);
    watches.remove(&watch("a", WatchScope::Node), 0);
    assert_eq!(watches.len(), 6);
}

#[test]
fn heartbeat_does_not_leak_fanout_byte_count() {
    let mut fanout = WatchFanout::default();
    let id = fanout.add(&watch("a", WatchScope::Node), 1_u32);
    let value = vec![0; 1 << 20].into();
    fanout.on_applied(Revision::new(1), &[Effect::new(&path("a"), (None, Some(0)), Some(value))]);
    assert!(fanout.bytes() > 1 << 20);
    fanout.queue_heartbeat(Revision::new(2));
    fanout.remove(Some(id), 1);
    assert_eq!(fanout.bytes(), 0);
}

#[test]
fn a_removed_watch_is_no_longer_pending() {
    let mut fanout = WatchFanout::default();
    let change = |key: &str| Effect::new(&path(key), (None, Some(0)), None);
    let ids = ["a", "b", "c"].map(|key| fanout.add(&watch(key, WatchScope::Node), key));
    fanout.on_applied(Revision::new(1), &["a", "b", "c"].map(change));
    fanout.on_applied(Revision::new(2), &[change("b")]);
    assert_eq!(fanout.next_watchers(2), ["a", "b"]);
    fanout.remove(Some(ids[1]), "b");
    assert_eq!(fanout.next_watchers(9), ["c"]);
    assert!(!fanout.has_pending());
}

#[test]
fn a_change_is_dropped_once_no_watch_needs_it() {
    let mut fanout = WatchFanout::default();
    let ids = [1_u32, 2, 3].map(|watcher| fanout.add(&watch("a", WatchScope::Node), watcher));
    fanout.on_applied(Revision::new(1), &[Effect::new(&path("a"), (None, Some(0)), None)]);
    assert!(
        fanout.take_changes(ids[0], 1, usize::MAX).is_some_and(|(_, changes)| changes.len() == 1)
    );
    fanout.remove(Some(ids[1]), 2);
    assert!(fanout.bytes() > 0);
    assert!(
        fanout.take_changes(ids[2], 3, usize::MAX).is_some_and(|(_, changes)| changes.len() == 1)
    );
    assert_eq!((fanout.bytes(), fanout.watch_count()), (0, 2));
}
