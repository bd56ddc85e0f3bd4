//! Tests of the history of changes, and of the watches that report them.

use super::naive::entry;
use super::{path, set};
use crate::replica::App;
use crate::store::{
    Answer, Changes, Command, Effect, HISTORY_BYTES, Parents, Query, Reach, Step, TOLD_BYTES, Then,
    Topics, Tree, Txn, Watch, Watches, bytes_of, common_parent, is_too_much,
};
use crate::words::{ConnId, Revision};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use alloc::{format, vec};

/// Sets a key at the revision `number`.
fn write(tree: &mut Tree, number: u64, key: &str, value: &str) {
    tree.apply(entry(number), &set(key, value).encode());
    drop(tree.effects());
}

fn watch(text: &str, reach: Reach) -> Watch {
    Watch { path: path(text), reach, values: true }
}

fn told(changes: &Changes) -> Vec<u64> {
    changes.told.iter().map(|told| told.revision.get()).collect()
}

#[test]
fn a_watch_reports_later_changes_in_its_reach() {
    let mut tree = Tree::empty();
    for (number, key) in [(1, "a"), (2, "a/b"), (3, "a/b/c"), (4, "b"), (5, "a")] {
        write(&mut tree, number, key, "v");
    }
    for (reach, expected) in
        [(Reach::Node, [1, 5].as_slice()), (Reach::Children, &[2]), (Reach::Subtree, &[1, 2, 3, 5])]
    {
        let changes = tree.history.tell(&watch("a", reach), Some(Revision::ZERO));
        assert_eq!((told(&changes).as_slice(), changes.then), (expected, Then::Live), "{reach:?}");
    }
    let changes = tree.history.tell(&watch("a", Reach::Subtree), Some(Revision::new(3)));
    assert_eq!(told(&changes), [5]);
    let bare = Watch { values: false, ..watch("a", Reach::Subtree) };
    let changes = tree.history.tell(&bare, Some(Revision::new(3)));
    assert_eq!(changes.told[0].effects[0].value, None);
}

#[test]
fn a_loaded_state_remembers_only_later_changes() {
    let mut tree = Tree::empty();
    write(&mut tree, 1, "a", "1");
    let conn = ConnId::new(1);
    tree.open_snapshot(conn);
    let (items, _) = tree.read_snapshot(conn, usize::MAX);
    let mut loaded = Tree::empty();
    items.iter().for_each(|item| loaded.load(&item.key, &item.value).unwrap());
    loaded.finish_load(Revision::new(3)).unwrap();
    write(&mut loaded, 4, "a", "2");
    let ask = |after| loaded.history.tell(&watch("a", Reach::Node), Some(Revision::new(after)));
    assert_eq!((told(&ask(2)).as_slice(), ask(2).then), ([].as_slice(), Then::Lost));
    assert_eq!((told(&ask(3)).as_slice(), ask(3).then), ([4].as_slice(), Then::Live));
}

#[test]
fn a_state_from_a_checkpoint_has_the_saved_history() {
    let mut tree = Tree::empty();
    let mut stored = BTreeMap::new();
    let mut number = 0;
    let mut checkpoint = |count: usize, size: usize| {
        for _ in 0..count {
            number += 1;
            write(&mut tree, number, "a", &"v".repeat(size));
        }
        tree.begin_changes();
        let (changes, mut last) = tree.read_changes(1);
        let mut all = changes;
        while !last {
            // The checkpoint must not contain changes that are made while it is read.
            number += 1;
            write(&mut tree, number, "a", "later");
            let (changes, end) = tree.read_changes(1);
            all.extend(changes);
            last = end;
        }
        for change in all {
            match change.value {
                Some(value) => stored.insert(change.key, value),
                None => stored.remove(&change.key),
            };
        }
        let mut loaded = Tree::empty();
        stored.iter().for_each(|(key, value)| loaded.load(key, value).unwrap());
        loaded.finish_load(Revision::new(number)).unwrap();
        (loaded, stored.len())
    };
    let ask = |tree: &Tree, after| {
        let changes = tree.history.tell(&watch("a", Reach::Node), Some(Revision::new(after)));
        (told(&changes), changes.then)
    };
    let (loaded, elements) = checkpoint(3, 10);
    assert_eq!((ask(&loaded, 0), elements), ((vec![1, 2, 3], Then::Live), 3));
    // These changes fit into the history in memory, but exceed the limit for the history in a
    // checkpoint.
    let (loaded, many) = checkpoint(10, 300 << 10);
    assert_eq!(ask(&loaded, 3), (vec![], Then::Lost), "only the latest are saved");
    assert!((4..8).contains(&many), "{many} elements");
}

#[test]
fn the_history_is_limited_and_reported_in_parts() {
    let mut tree = Tree::empty();
    let value = "v".repeat(1 << 20);
    for number in 1..=20 {
        write(&mut tree, number, "a", &value);
    }
    let ask = |after| tree.history.tell(&watch("a", Reach::Node), Some(Revision::new(after)));
    let oldest = 20 - (HISTORY_BYTES >> 20) as u64;
    assert_eq!(ask(oldest - 2).then, Then::Lost);
    let changes = ask(oldest - 1);
    assert_eq!((told(&changes), changes.then), (vec![oldest], Then::Ask));
    // The replica examines a limited number of changes for each answer. This number includes
    // changes to keys that are not watched.
    for number in 21..=9_000 {
        write(&mut tree, number, "b", "v");
    }
    let (mut after, mut asked) = (Revision::new(20), 0);
    loop {
        let changes = tree.history.tell(&watch("a", Reach::Node), Some(after));
        asked += 1;
        assert!(changes.told.iter().all(|told| told.effects.is_empty()));
        match changes.told.last() {
            Some(last) => after = last.revision,
            None => break assert_eq!(changes.then, Then::Live),
        }
    }
    assert_eq!(asked, 9);
}

#[test]
fn changes_of_quiet_keys_outlast_a_flood_of_other_changes() {
    let mut tree = Tree::empty();
    let value = "v".repeat(10_000);
    for number in 1..=2_500 {
        match number {
            5 | 700 | 2_490 => write(&mut tree, number, "app/config", "quiet"),
            _ => write(&mut tree, number, &format!("app/jobs/{}", number % 100), &value),
        }
    }
    let ask =
        |key, after| tree.history.tell(&watch(key, Reach::Subtree), Some(Revision::new(after)));
    let changes = ask("app/config", 1);
    assert_eq!((told(&changes), changes.then), (vec![5, 700, 2_490], Then::Live));
    assert_eq!(ask("app/jobs", 1_000).then, Then::Lost);
    assert_eq!(told(&ask("app/jobs", 2_200)).first(), Some(&2_201));
}

#[test]
fn a_change_too_large_to_report_leaves_a_gap() {
    let mut tree = Tree::empty();
    for number in 0..6_u64 {
        write(&mut tree, number + 1, &format!("a/{number}"), &"v".repeat(1 << 20));
    }
    let all = Command::Delete { path: path("a"), recursive: true };
    tree.apply(entry(7), &all.encode());
    drop(tree.effects());
    let ask = |tree: &Tree, key| {
        tree.history.tell(&watch(key, Reach::Subtree), Some(Revision::new(6))).then
    };
    assert_eq!(ask(&tree, "a"), Then::Live, "deletions have no values");
    let step = |number| Step::Set {
        path: path(&format!("b/{number}")),
        value: vec![0; 1 << 20].into(),
        parents: Parents::Make,
    };
    let txn = Txn { then: (0..6).map(step).collect(), ..Txn::default() };
    tree.apply(entry(8), &Command::Transact(txn).encode());
    assert!(bytes_of(&tree.effects().collect::<Vec<_>>()) > TOLD_BYTES);
    assert_eq!(["b", "b/3", ""].map(|key| ask(&tree, key)), [Then::Lost; 3]);
    assert_eq!(ask(&tree, "a"), Then::Live, "other keys are not affected");
    write(&mut tree, 9, "a", "v");
    let changes = tree.history.tell(&watch("a", Reach::Node), Some(Revision::new(6)));
    assert_eq!(told(&changes), [7, 9]);
}

#[test]
fn a_large_deletion_is_reported_as_a_gap_at_its_place() {
    let mut tree = Tree::empty();
    write(&mut tree, 1, "quiet", "v");
    for number in 0..11_000 {
        write(&mut tree, number + 2, &format!("a/{}/{number}", number % 7), "v");
    }
    let all = Command::Delete { path: path("a"), recursive: true };
    tree.apply(entry(20_000), &all.encode());
    let effects: Vec<Effect> = tree.effects().collect();
    assert!(is_too_much(&effects) && common_parent(&effects) == path("a"));
    let ask = |key| {
        let query =
            Query::Watch { watch: watch(key, Reach::Subtree), after: Some(Revision::new(19_999)) };
        let Answer::Changes(changes) = tree.query(&query) else { unreachable!() };
        changes.then
    };
    assert_eq!(
        ["a", "a/3", "", "quiet"].map(ask),
        [Then::Lost, Then::Lost, Then::Lost, Then::Live]
    );
}

#[test]
fn a_watch_of_unchanged_keys_resumes_without_a_history() {
    let mut tree = Tree::empty();
    for (number, key) in (1..).zip(["a/b/c", "a/d", "e", "other"]) {
        write(&mut tree, number, key, "v");
    }
    tree.apply(entry(5), &Command::Delete { path: path("e"), recursive: false }.encode());
    write(&mut tree, 16, "other", "v");
    tree.history.begin(Revision::new(16));
    let ask = |(key, reach, after): (&str, Reach, u64)| {
        let query = Query::Watch { watch: watch(key, reach), after: Some(Revision::new(after)) };
        let Answer::Changes(changes) = tree.query(&query) else { unreachable!() };
        changes.then
    };
    let quiet = [
        ("a/b/c", Reach::Node, 1),
        ("a/b", Reach::Subtree, 1),
        ("a", Reach::Children, 2),
        ("a", Reach::Subtree, 2),
        ("a/none/at/all", Reach::Subtree, 2),
        ("e", Reach::Node, 5),
    ];
    assert_eq!(quiet.map(ask), [Then::Live; 6]);
    let changed = [
        ("a", Reach::Children, 1),
        ("a", Reach::Subtree, 1),
        ("a/d", Reach::Node, 1),
        ("e", Reach::Node, 4),
        ("other", Reach::Node, 5),
        ("", Reach::Subtree, 5),
    ];
    assert_eq!(changed.map(ask), [Then::Lost; 6]);
}

#[test]
fn only_those_are_found_that_hear_of_a_change() {
    let mut watches = Watches::new();
    for (name, (key, reach)) in [
        ("a", Reach::Node),
        ("a", Reach::Children),
        ("a", Reach::Subtree),
        ("a/b", Reach::Node),
        ("", Reach::Subtree),
        ("", Reach::Children),
        ("b", Reach::Subtree),
    ]
    .into_iter()
    .enumerate()
    {
        watches.add(&watch(key, reach), name);
    }
    let heard = |key: &str| -> Vec<usize> {
        let effect = Effect::new(&path(key), (None, Some(0)), None);
        let mut heard: Vec<usize> =
            watches.heard_by(&[effect]).flat_map(|(names, _)| names.iter().copied()).collect();
        heard.sort_unstable();
        heard
    };
    assert_eq!(heard("a"), [0, 2, 4, 5]);
    assert_eq!(heard("a/b"), [1, 2, 3, 4]);
    assert_eq!(heard("a/b/c"), [2, 4]);
    assert_eq!(heard("ab"), [4, 5]);
    watches.remove(&watch("a", Reach::Node), 0);
    watches.remove(&watch("a", Reach::Node), 0);
    assert_eq!(watches.len(), 6);
}

#[test]
fn a_heartbeat_after_a_large_change_leaves_no_memory_charged() {
    let mut topics = Topics::default();
    let id = topics.add(&watch("a", Reach::Node), 1_u32);
    let value = vec![0; 1 << 20].into();
    topics.changed(Revision::new(1), &[Effect::new(&path("a"), (None, Some(0)), Some(value))]);
    assert!(topics.bytes() > 1 << 20);
    topics.heartbeat(Revision::new(2));
    topics.remove(Some(id), 1);
    assert_eq!(topics.bytes(), 0);
}

#[test]
fn a_removed_watch_is_no_longer_pending() {
    let mut topics = Topics::default();
    let change = |key: &str| Effect::new(&path(key), (None, Some(0)), None);
    let ids = ["a", "b", "c"].map(|key| topics.add(&watch(key, Reach::Node), key));
    topics.changed(Revision::new(1), &["a", "b", "c"].map(change));
    topics.changed(Revision::new(2), &[change("b")]);
    assert_eq!(topics.next_watchers(2), ["a", "b"]);
    topics.remove(Some(ids[1]), "b");
    assert_eq!(topics.next_watchers(9), ["c"]);
    assert!(!topics.is_busy());
}

#[test]
fn a_change_is_dropped_once_no_watch_needs_it() {
    let mut topics = Topics::default();
    let ids = [1_u32, 2, 3].map(|name| topics.add(&watch("a", Reach::Node), name));
    topics.changed(Revision::new(1), &[Effect::new(&path("a"), (None, Some(0)), None)]);
    assert!(topics.take(ids[0], 1, usize::MAX).is_some_and(|(_, told)| told.len() == 1));
    topics.remove(Some(ids[1]), 2);
    assert!(topics.bytes() > 0);
    assert!(topics.take(ids[2], 3, usize::MAX).is_some_and(|(_, told)| told.len() == 1));
    assert_eq!((topics.bytes(), topics.watches()), (0, 2));
}
