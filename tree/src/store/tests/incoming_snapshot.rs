//! Tests of a replica that receives a snapshot of the store.

use crate::api::{Command, Path};
use crate::store::Store;
use alloc::vec::Vec;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::testing::estimate_snapshot_bytes;
use zabkeeper_core::types::{ConnId, EntryMeta, Revision};
use zabkeeper_core::zab::SnapshotItem;

fn store_with_keys(count: u8) -> Store {
    let mut store = Store::empty();
    for n in 0..count {
        let path = Path::parse(&alloc::format!("/key{n}")).unwrap();
        let set = Command::Set { path, value: alloc::vec![n; 50].into() };
        let meta = EntryMeta { revision: Revision::new(u64::from(n) + 1), ..EntryMeta::default() };
        store.apply(meta, &set.encode());
    }
    store
}

fn stream_bytes(items: &[SnapshotItem]) -> u64 {
    items.iter().map(|item| (item.key.len() + item.value.len()) as u64).sum()
}

#[test]
fn total_size_of_incoming_snapshot_is_estimated() {
    let mut source = store_with_keys(100);
    let conn = ConnId::new(1);
    source.open_snapshot(conn);
    let (items, _) = source.read_snapshot(conn, usize::MAX);
    let estimate = |items, memory_bytes, received_bytes| {
        estimate_snapshot_bytes::<Store>(items, memory_bytes, received_bytes).unwrap()
    };
    let memory_bytes = source.memory_bytes() as u64;
    assert_eq!(estimate(&[], memory_bytes, 0), None, "nothing has arrived");
    let half = &items[..50];
    let total = estimate(half, memory_bytes, stream_bytes(half)).unwrap();
    let actual = stream_bytes(&items);
    assert!(total.abs_diff(actual) < actual / 20, "{total} are not about {actual}");
    assert_eq!(estimate(half, 0, stream_bytes(half)), None, "the leader announced no size");
    assert_eq!(estimate(half, u64::MAX, u64::MAX), None, "the estimate overflows");
}

#[test]
fn snapshot_with_node_local_elements_is_rejected() {
    let mut source = store_with_keys(1);
    source.drain_effects().for_each(drop);
    source.begin_checkpoint();
    let (changes, _) = source.read_checkpoint(usize::MAX);
    let items = changes
        .into_iter()
        .filter_map(|change| Some(SnapshotItem { key: change.key, value: change.value? }));
    let node_local: Vec<SnapshotItem> =
        items.filter(|item| Store::is_node_local(&item.key)).collect();
    assert!(!node_local.is_empty());
    estimate_snapshot_bytes::<Store>(&node_local, 0, 0).unwrap_err();
}
