//! Tests of loading a tree from its elements.

use super::reference_tree::entry_meta;
use super::{TreePair, arb_commands, checkpoint_changes, set, snapshot_items};
use crate::api::{Owner, Stat};
use crate::store::Store;
use crate::store::tree::node::Node;
use alloc::vec::Vec;
use proptest::prelude::*;
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Revision, SessionId};
use zabkeeper_core::zab::SnapshotItem;

/// A revision that is higher than those of all entries in the tests.
const FUTURE_REVISION: Revision = Revision::new(1_000_000);

fn load(parts: Vec<Vec<SnapshotItem>>) -> Result<Store, LoadError> {
    let mut tree = Store::empty();
    for item in parts.iter().flatten() {
        tree.load(&item.key, &item.value)?;
    }
    tree.finish_load(FUTURE_REVISION)?;
    Ok(tree)
}

fn sample_items() -> Vec<SnapshotItem> {
    let mut trees = TreePair::from_commands(&[set("a/b/c", "1"), set("a-b", "2"), set("b/c", "3")]);
    snapshot_items(&mut trees.tree)
}

proptest! {
    #[test]
    fn load_is_independent_of_element_order(
        (commands, shuffled) in arb_commands().prop_flat_map(|commands| {
            let items = snapshot_items(&mut TreePair::from_commands(&commands).tree);
            (Just(commands), Just(items).prop_shuffle())
        }),
        chunk_size in 1..9usize,
    ) {
        let mut source = TreePair::from_commands(&commands).tree;
        checkpoint_changes(&mut source);
        let mut loaded = load(shuffled.chunks(chunk_size).map(<[SnapshotItem]>::to_vec).collect()).unwrap();
        prop_assert_eq!(loaded.digest(), source.digest());
        prop_assert_eq!(checkpoint_changes(&mut loaded), []);
        prop_assert_eq!(loaded, source);
    }

    #[test]
    fn missing_or_duplicate_element_is_rejected(index: prop::sample::Index) {
        let valid_items = sample_items();
        let mut missing = valid_items.clone();
        let item = missing.remove(index.index(valid_items.len()));
        prop_assert!(matches!(load(alloc::vec![missing]), Err(LoadError::Inconsistent(_))));
        let doubled = alloc::vec![valid_items, alloc::vec![item]];
        prop_assert!(matches!(load(doubled), Err(LoadError::Inconsistent(_))));
    }

    #[test]
    fn loading_arbitrary_elements_never_panics(
        parts in prop::collection::vec((any::<Vec<u8>>(), any::<Vec<u8>>()), 0..4),
    ) {
        let item = |(key, value): (Vec<u8>, Vec<u8>)| SnapshotItem { key: key.into(), value: value.into() };
        let mut items = sample_items();
        let damaged = !parts.is_empty();
        items.extend(parts.into_iter().map(item));
        prop_assert_eq!(load(alloc::vec![items]).is_err(), damaged);
    }
}

#[test]
fn empty_snapshot_loads_as_empty_tree() {
    assert_eq!(load(Vec::new()).map(|tree| tree.digest()), Ok(Store::empty().digest()));
}

#[test]
fn load_rejects_node_with_future_revision() {
    // If the tree accepted a node that is newer than the loaded state, it could wrongly assume that
    // the next checkpoint already includes the node. Later changes to the node would then be
    // missing from that checkpoint.
    let finish = |revision| {
        let mut tree = Store::empty();
        for item in sample_items() {
            tree.load(&item.key, &item.value)?;
        }
        tree.finish_load(revision)
    };
    let last = entry_meta(3).revision;
    assert_eq!(finish(last), Ok(()));
    let message = "a node was changed after the state's position";
    assert_eq!(finish(entry_meta(2).revision), Err(LoadError::Inconsistent(message)));
}

#[test]
fn inconsistent_elements_are_rejected() {
    let valid_items = sample_items();
    let is_root = |item: &SnapshotItem| item.key.as_slice() == [1];
    let load_modified = |change: &dyn Fn(&mut Stat)| {
        let parent = valid_items.iter().find(|item| item.key.as_slice() == b"\x01a").unwrap();
        let mut stat = Node::decode("a", &parent.value).unwrap().stat();
        assert!(stat.children > 0);
        change(&mut stat);
        let value = Node::new("a", b"", stat).encode();
        let others = valid_items.iter().filter(|item| *item != parent).cloned();
        load(alloc::vec![others.chain([SnapshotItem { key: parent.key.clone(), value }]).collect()])
    };
    assert!(load_modified(&|_| ()).is_ok());
    let owner = Owner::Session(SessionId::new(1));
    assert_eq!(
        load_modified(&|stat| stat.owner = owner),
        Err(LoadError::Inconsistent("an ephemeral node has children"))
    );
    assert_eq!(
        load_modified(&|stat| stat.children_version += 1),
        Err(LoadError::Inconsistent("a node has more children than were ever added"))
    );
    // This release does not support elements of the kind 200.
    let mut items = valid_items.clone();
    items.push(SnapshotItem { key: [200].as_slice().into(), value: b"".as_slice().into() });
    assert_eq!(load(alloc::vec![items]), Err(LoadError::Unsupported("an element of the state")));
    // Every node except the root must have a creation revision.
    let value = valid_items.iter().find(|item| is_root(item)).unwrap().value.clone();
    let mut items = valid_items;
    for item in items.iter_mut().filter(|item| !is_root(item)) {
        item.value = value.clone();
    }
    assert_eq!(
        load(alloc::vec![items]),
        Err(LoadError::Inconsistent("only the root was created by no entry"))
    );
}
