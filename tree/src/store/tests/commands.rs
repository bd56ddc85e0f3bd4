//! Tests of commands, stats, reads, digests and the changes for checkpoints.

use super::reference_tree::entry_meta;
use super::{
    TreePair, arb_command, arb_commands, arb_path, checkpoint_changes, path, set, snapshot_items,
    write_result,
};
use crate::api::{Command, CommandError, Page, Query, Response};
use crate::store::{MAX_PAGE_BYTES, MAX_VALUE_BYTES, Store};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use proptest::prelude::*;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Digest, Payload};
use zabkeeper_core::zab::ItemChange;

fn list(tree: &Store, query: Query) -> Option<Page> {
    match tree.query(&query) {
        Response::List(page) => page,
        other => panic!("expected a list: {other:?}"),
    }
}

pub(super) fn snapshot_map(tree: &mut Store) -> BTreeMap<Payload, Payload> {
    snapshot_items(tree).into_iter().map(|item| (item.key, item.value)).collect()
}

pub(super) fn apply_changes(stored: &mut BTreeMap<Payload, Payload>, changes: Vec<ItemChange>) {
    for change in changes {
        match change.value {
            Some(value) => stored.insert(change.key, value),
            None => stored.remove(&change.key),
        };
    }
}

proptest! {
    #[test]
    fn effects_are_complete_and_ordered_by_dependency(
        commands in arb_commands(),
    ) {
        let mut trees = TreePair::new();
        let mut versions = BTreeMap::from([(path(""), 0)]);
        for command in &commands {
            trees.apply(command);
            for effect in trees.tree.drain_effects() {
                let path = effect.path();
                prop_assert_eq!(versions.get(&path).copied(), effect.before, "{:?}", path);
                let has_parent = path.parent().is_none_or(|parent| versions.contains_key(&parent));
                prop_assert!(has_parent, "{path} is reported without its parent");
                match effect.after {
                    Some(version) => drop(versions.insert(path, version)),
                    None => drop(versions.remove(&path)),
                }
            }
            let all = trees.tree.all_elements().iter_from(core::ops::Bound::Unbounded).map(|(key, node)| {
                (crate::api::Path::from_key(key), node.stat().version)
            });
            prop_assert_eq!(&versions, &all.collect());
        }
    }

    #[test]
    fn tree_matches_reference_tree(commands in arb_commands(), queried in arb_path()) {
        let mut trees = TreePair::new();
        for command in &commands {
            trees.apply(command);
            prop_assert_eq!(trees.tree.digest(), trees.reference.digest());
        }
        prop_assert_eq!(snapshot_items(&mut trees.tree), trees.reference.items());
        let response = trees.tree.query(&Query::Get { path: queried.clone() });
        prop_assert_eq!(response, Response::KeyValue(trees.reference.get(&queried)));
    }

    #[test]
    fn clear_deletes_subtree_in_batches_from_last_key(
        commands in arb_commands(),
        cleared in arb_path(),
        parts in prop::collection::vec(0..5u8, 1..8),
    ) {
        let mut trees = TreePair::from_commands(&commands);
        for max_keys in parts {
            trees.clear(&cleared, max_keys);
            prop_assert_eq!(trees.tree.digest(), trees.reference.digest());
            // After each partial deletion, the remaining nodes still form a tree: each has its
            // parent, and the recorded number of children.
            let all_items = snapshot_items(&mut trees.tree);
            prop_assert_eq!(&all_items, &trees.reference.items());
            let mut loaded = Store::empty();
            all_items.iter().for_each(|item| loaded.load(&item.key, &item.value).unwrap());
            prop_assert_eq!(loaded.finish_load(entry_meta(trees.applied_revision).revision), Ok(()));
        }
    }

    #[test]
    fn memory_estimate_tracks_current_nodes(commands in arb_commands()) {
        let mut trees = TreePair::from_commands(&commands);
        let all_items = snapshot_items(&mut trees.tree);
        let mut loaded = Store::empty();
        let empty = loaded.memory_bytes();
        all_items.iter().for_each(|item| loaded.load(&item.key, &item.value).unwrap());
        loaded.finish_load(entry_meta(trees.applied_revision.max(1)).revision).unwrap();
        // The memory sizes are estimates, so those of the original and the loaded tree may differ
        // slightly.
        prop_assert!(loaded.memory_bytes().abs_diff(trees.tree.memory_bytes()) <= empty + 256);
        for parent in ["a", "b", "a-", "a\u{1}"] {
            trees.apply(&Command::Delete { path: path(parent), recursive: true });
        }
        prop_assert!(trees.tree.memory_bytes() <= 256, "an empty tree has {} bytes", trees.tree.memory_bytes());
    }

    #[test]
    fn listing_matches_reference_tree(
        commands in arb_commands(),
        parent in arb_path(),
        after in prop::option::of(arb_path()),
        limit in 0..6u32,
        recursive: bool,
        values: bool,
    ) {
        let trees = TreePair::from_commands(&commands);
        let expected = trees.reference.list(&parent, recursive, after.as_ref(), limit, values);
        let page = list(&trees.tree, Query::List { path: parent, recursive, after, limit, with_values: values });
        prop_assert_eq!(page, expected);
    }

    #[test]
    fn checkpoint_changes_update_an_older_state(
        before in arb_commands(),
        after in arb_commands(),
        concurrent in arb_commands(),
        batch_size in 1..5usize,
    ) {
        let mut trees = TreePair::from_commands(&before);
        let mut stored = snapshot_map(&mut trees.tree);
        checkpoint_changes(&mut trees.tree);
        for command in &after {
            trees.apply(command);
        }
        let expected = snapshot_map(&mut trees.tree);
        trees.tree.begin_checkpoint();
        // The changes of commands that are applied during this loop belong to the next checkpoint.
        let mut concurrent = concurrent.iter();
        let mut is_last = false;
        while !is_last {
            if let Some(command) = concurrent.next() {
                trees.apply(command);
            }
            let batch;
            (batch, is_last) = trees.tree.read_checkpoint(batch_size);
            prop_assert!(batch.len() <= batch_size && (is_last || batch.len() == batch_size));
            prop_assert!(batch.is_sorted_by(|a, b| a.key < b.key));
            apply_changes(&mut stored, batch);
        }
        prop_assert_eq!(&stored, &expected);
        apply_changes(&mut stored, checkpoint_changes(&mut trees.tree));
        prop_assert_eq!(stored, snapshot_map(&mut trees.tree));
        prop_assert_eq!(checkpoint_changes(&mut trees.tree), []);
    }

    #[test]
    fn a_refused_command_changes_nothing(commands in arb_commands(), last in arb_command()) {
        let mut trees = TreePair::from_commands(&commands);
        checkpoint_changes(&mut trees.tree);
        let before = trees.tree.clone();
        let meta = entry_meta(trees.applied_revision + 1);
        if write_result(trees.tree.apply_command(meta, &last.encode())).is_err() {
            prop_assert_eq!(trees.tree, before);
        }
    }

    #[test]
    fn tree_supports_exactly_the_decodable_commands(command in arb_command(), bytes: Vec<u8>) {
        prop_assert!(Store::supports(&command.encode()));
        // An encoded deletion of a subtree contains the maximum number of keys to delete.
        // `supports` also accepts the maximum of another release, but `decode` does not. So the
        // test ignores such deletions.
        let is_subtree_delete = matches!(bytes[..], [1, 4 | 5, ..]);
        prop_assert!(is_subtree_delete || Store::supports(&bytes) == Command::decode(&bytes).is_ok());
    }
}

#[test]
fn digest_is_zero_only_before_the_first_write() {
    let mut trees = TreePair::new();
    assert_eq!(trees.tree.digest(), Digest::ZERO);
    trees.apply(&set("a", "1"));
    trees.apply(&Command::Delete { path: path("a"), recursive: false });
    // The stat of the root still records that a child was added and deleted, so the digest of the
    // empty tree is not zero.
    assert!(trees.tree.is_empty());
    assert_ne!(trees.tree.digest(), Digest::ZERO);
}

#[test]
fn set_creates_missing_parents() {
    let mut trees = TreePair::new();
    trees.apply(&set("a/b/c", "1"));
    let key_value = trees.reference.get(&path("a/b")).unwrap();
    assert_eq!(key_value.value.as_deref(), Some(b"".as_slice()));
    assert_eq!((key_value.stat.children, key_value.stat.version), (1, 0));
    assert_eq!(trees.tree.len(), 4);
}

#[test]
fn list_page_respects_byte_limit_but_is_never_empty() {
    let mut trees = TreePair::new();
    for n in 0..5 {
        let value = alloc::vec![7; if n == 0 { MAX_VALUE_BYTES } else { MAX_PAGE_BYTES / 3 }];
        trees.apply(&Command::Add { path: path(&format!("k/{n}")), value: value.into() });
    }
    let page = |after: Option<&str>, values| {
        let query = Query::List {
            path: path("k"),
            recursive: false,
            after: after.map(path),
            limit: 100,
            with_values: values,
        };
        let page = list(&trees.tree, query).unwrap();
        let names: Vec<_> = page.nodes.iter().map(|key_value| key_value.path.name()).collect();
        (names.join(","), page.more)
    };
    assert_eq!(page(None, true), ("0".into(), true));
    assert_eq!(page(Some("k/0"), true), ("1,2".into(), true));
    assert_eq!(page(Some("k/2"), true), ("3,4".into(), false));
    assert_eq!(page(None, false), ("0,1,2,3,4".into(), false));
}

#[test]
fn recursive_delete_of_oversized_subtree_is_refused() {
    let mut trees = TreePair::new();
    for index in 0..5 {
        trees.apply(&set(&format!("a/{index}"), "x"));
    }
    let before = trees.tree.digest();
    let mut command = Command::Delete { path: path("a"), recursive: true }.encode().to_vec();
    command.truncate(command.len() - 3);
    for (max_keys, expected_error) in [(4, Some(CommandError::TooManyKeys)), (5, None)] {
        let bytes = [&*command, &[max_keys]].concat();
        let meta = entry_meta(10 + u64::from(max_keys));
        assert_eq!(write_result(trees.tree.apply_command(meta, &bytes)).err(), expected_error);
        assert_eq!(trees.tree.digest() == before, expected_error.is_some());
    }
}

#[test]
fn only_enlarging_commands_count_as_growth() {
    let mut trees = TreePair::new();
    trees.apply(&set("a", "123"));
    for (command, grows, writes_data) in [
        (set("a", "1234"), true, true),
        (set("a", "456"), false, true),
        (set("b", ""), true, true),
        (Command::Add { path: path("c"), value: b"".as_slice().into() }, true, true),
        (Command::Delete { path: path("a"), recursive: true }, false, false),
        (Command::Clear { path: path("a") }, false, false),
    ] {
        let bytes = command.encode();
        let actual = (trees.tree.may_grow(&bytes), trees.tree.writes_data(&bytes));
        assert_eq!(actual, (grows, writes_data), "{command:?}");
    }
}

#[test]
fn checkpoint_merges_sorted_runs_without_duplicates() {
    let mut tree = Store::empty();
    let count = 40_000;
    for n in 0..count {
        let meta = entry_meta(n + 1);
        // Sets each key twice, in a scattered order. The tree sorts changed keys in runs of limited
        // length. The scattered order makes the key ranges of these runs overlap.
        let command = set(&format!("{}", n * 7919 % (count / 2)), "x");
        assert!(write_result(tree.apply_command(meta, &command.encode())).is_ok());
    }
    tree.begin_checkpoint();
    let mut keys: Vec<Payload> = Vec::new();
    loop {
        let (changes, is_last) = tree.read_checkpoint(1000);
        assert!(changes.len() <= 1000);
        keys.extend(changes.into_iter().map(|change| change.key));
        if is_last {
            break;
        }
    }
    assert!(keys.is_sorted_by(|a, b| a < b));
    assert_eq!(keys.len() as u64, count / 2 + 1, "all of them and the root");
}

#[test]
fn a_checkpoint_records_a_deletion_although_the_key_is_created_again_later() {
    let mut trees = TreePair::new();
    trees.apply(&set("a", "1"));
    checkpoint_changes(&mut trees.tree);
    trees.apply(&Command::Delete { path: path("a"), recursive: false });
    trees.tree.begin_checkpoint();
    trees.apply(&set("a", "2"));
    trees.apply(&set("a", "3"));
    let value = |changes: Vec<ItemChange>| {
        let change = changes.into_iter().find(|change| change.key.as_slice() == b"\x01a");
        change.unwrap().value
    };
    let (batch, is_last) = trees.tree.read_checkpoint(usize::MAX);
    assert!(is_last);
    assert_eq!(value(batch), None);
    assert!(value(checkpoint_changes(&mut trees.tree)).is_some());
}

#[test]
fn the_root_cannot_be_deleted_and_reserved_keys_are_refused() {
    let mut tree = Store::empty();
    let mut revision = 0;
    let mut run = |command: Command| {
        revision += 1;
        write_result(tree.apply_command(entry_meta(revision), &command.encode()))
    };
    let value = || Payload::from(b"v".as_slice());
    assert_eq!(run(Command::Set { path: path(""), value: value() }).unwrap().version, 1);
    assert_eq!(run(Command::Add { path: path(""), value: value() }), Err(CommandError::Exists));
    for recursive in [false, true] {
        let delete = Command::Delete { path: path(""), recursive };
        assert_eq!(run(delete), Err(CommandError::RootNotDeletable));
    }
    for reserved in ["zookeeper", "zookeeper/config"] {
        let set = Command::Set { path: path(reserved), value: value() };
        assert_eq!(run(set), Err(CommandError::Reserved));
    }
    assert!(run(Command::Set { path: path("zookeepers"), value: value() }).is_ok());
    let mut reloaded = Store::empty();
    for item in snapshot_items(&mut tree) {
        reloaded.load(&item.key, &item.value).unwrap();
    }
    reloaded.finish_load(entry_meta(revision).revision).unwrap();
    assert_eq!(reloaded.digest(), tree.digest());
}
