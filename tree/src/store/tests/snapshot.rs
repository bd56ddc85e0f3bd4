//! Tests of frozen states, which are read in parts while commands are applied.

use super::reference_tree::{ReferenceTree, entry_meta};
use super::{TreePair, arb_command, path, set, snapshot_items};
use crate::api::Command;
use crate::store::Store;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use proptest::prelude::*;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::ConnId;
use zabkeeper_core::zab::SnapshotItem;

#[derive(Clone, Debug)]
enum SnapshotStep {
    Apply(Command),
    Open(ConnId),
    Read(ConnId, usize),
    Close(ConnId),
}

fn arb_step() -> impl Strategy<Value = SnapshotStep> {
    let conn = || (0..3u64).prop_map(ConnId::new);
    prop_oneof![
        6 => arb_command().prop_map(SnapshotStep::Apply),
        1 => conn().prop_map(SnapshotStep::Open),
        4 => (conn(), 0..120usize).prop_map(|(conn, bytes)| SnapshotStep::Read(conn, bytes)),
        1 => conn().prop_map(SnapshotStep::Close),
    ]
}

/// Expected elements of a frozen state, copied when it was frozen, and the elements read so far.
struct ExpectedSnapshot {
    expected: Vec<SnapshotItem>,
    received: Vec<SnapshotItem>,
}

fn check_snapshot_part(
    snapshot: &mut ExpectedSnapshot,
    items: Vec<SnapshotItem>,
    is_last: bool,
    max_bytes: usize,
) {
    assert!(!items.is_empty(), "a part is empty");
    let bytes = |items: &[SnapshotItem]| -> usize {
        items.iter().map(|i| i.key.len() + i.value.len()).sum()
    };
    assert!(bytes(&items[..items.len() - 1]) <= max_bytes, "a part is too large");
    assert!(is_last || bytes(&items) >= max_bytes, "a part is too small");
    snapshot.received.extend(items);
    assert_eq!(snapshot.received, snapshot.expected[..snapshot.received.len()]);
    assert_eq!(is_last, snapshot.received.len() == snapshot.expected.len());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]
    #[test]
    fn snapshot_is_unaffected_by_later_commands(steps in prop::collection::vec(arb_step(), 0..150)) {
        let mut trees = TreePair::new();
        let mut open: BTreeMap<ConnId, ExpectedSnapshot> = BTreeMap::new();
        for step in steps {
            match step {
                SnapshotStep::Apply(command) => trees.apply(&command),
                SnapshotStep::Open(conn) => {
                    trees.tree.open_snapshot(conn);
                    let expected = ReferenceTree::items(&trees.reference);
                    open.insert(conn, ExpectedSnapshot { expected, received: Vec::new() });
                }
                SnapshotStep::Read(conn, max_bytes) => {
                    let (items, is_last) = trees.tree.read_snapshot(conn, max_bytes);
                    let Some(snapshot) = open.get_mut(&conn) else {
                        prop_assert_eq!((items, is_last), (Vec::new(), true));
                        continue;
                    };
                    check_snapshot_part(snapshot, items, is_last, max_bytes);
                    if is_last {
                        open.remove(&conn);
                    }
                }
                SnapshotStep::Close(conn) => {
                    trees.tree.close_snapshot(conn);
                    open.remove(&conn);
                }
            }
        }
        for (conn, mut snapshot) in open {
            let (items, is_last) = trees.tree.read_snapshot(conn, usize::MAX);
            prop_assert!(is_last);
            check_snapshot_part(&mut snapshot, items, is_last, usize::MAX);
        }
    }
}

#[test]
fn a_snapshot_contains_no_later_changes() {
    let mut trees = TreePair::new();
    trees.tree.open_snapshot(ConnId::new(1));
    trees.apply(&set("a", "1"));
    let (items, is_last) = trees.tree.read_snapshot(ConnId::new(1), 1);
    assert_eq!(items, ReferenceTree::new().items());
    assert!(is_last, "nodes that came later must not cost an empty part");
}

#[test]
fn snapshot_needs_no_memory_for_later_keys() {
    let mut tree = Store::empty();
    tree.apply_command(entry_meta(1), &set("z", "old").encode());
    tree.open_snapshot(ConnId::new(1));
    // The first new key changes the root, so the root's old version is kept. Further new keys must
    // not need more memory.
    tree.apply_command(entry_meta(2), &set("b", "1").encode());
    let before = tree.frozen_snapshots.clone();
    for number in 1..1_000 {
        let delete = Command::Delete { path: path("a"), recursive: false };
        tree.apply_command(entry_meta(number * 3), &set("a", "1").encode());
        tree.apply_command(entry_meta(number * 3 + 1), &set("a", "2").encode());
        tree.apply_command(entry_meta(number * 3 + 2), &delete.encode());
    }
    assert_eq!(tree.frozen_snapshots, before);
}

#[test]
fn snapshot_read_skips_a_bounded_number_of_new_keys() {
    let mut tree = Store::empty();
    tree.apply_command(entry_meta(1), &set("z", "old").encode());
    let expected = snapshot_items(&mut tree);
    let conn = ConnId::new(1);
    tree.open_snapshot(conn);
    for number in 2..25_000 {
        tree.apply_command(entry_meta(number), &set(&format!("a/{number}"), "new").encode());
    }
    let parts = [(); 3].map(|()| tree.read_snapshot(conn, usize::MAX));
    let root = expected[..1].to_vec();
    let z = expected[1..].to_vec();
    assert_eq!(parts, [(root, false), (Vec::new(), false), (z, true)]);
}
