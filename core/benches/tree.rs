//! Measures commands and queries on the tree: `cargo bench -p zabkeeper-core --bench tree`.

use divan::{Bencher, black_box};
use zabkeeper_core::api::{Command, Path, Query, Response};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::store::Store;
use zabkeeper_core::types::{EntryMeta, Payload, Revision, WallTime};
use zabkeeper_core::zab::ItemChange;

/// The sizes of the measured trees, in keys. Debug builds only check that the benchmarks still run,
/// so a small tree is enough.
const TREE_SIZES: &[u64] =
    if cfg!(debug_assertions) { &[1_000] } else { &[1_000, 100_000, 1_000_000] };

fn main() {
    divan::main();
}

fn path(key: u64) -> Path {
    Path::parse(&format!("bench/k{key:08}")).expect("a path")
}

fn entry_meta(revision: u64) -> EntryMeta {
    EntryMeta { revision: Revision::new(revision), time: WallTime::from_millis(1) }
}

/// A path of about 70 bytes, in a directory of 200 keys.
fn long_path(key: u64) -> Path {
    let table = format!("clickhouse/tables/shard-{:02}/events_{}", key / 60_000, key / 600 % 100);
    let part = format!("replicas/replica-{}/parts/202401_{}_0", key / 200 % 3, key % 200);
    Path::parse(&format!("{table}/{part}")).expect("a path")
}

fn encode_set_command(key: u64) -> Payload {
    encode_set_command_for(path(key))
}

fn encode_set_command_for(path: Path) -> Payload {
    let value: &[u8] = &[7; 100];
    Command::Set { path, value: value.into() }.encode()
}

/// Creates a tree with the given number of keys. Also returns the revision of the last write.
fn build_tree(keys: u64) -> (Store, u64) {
    let mut tree = Store::empty();
    for key in 0..keys {
        let response = tree.apply_command(entry_meta(key + 1), &encode_set_command(key));
        assert!(matches!(response, Response::Written(Ok(_))));
    }
    drop(checkpoint_changes(&mut tree));
    (tree, keys)
}

fn checkpoint_changes(tree: &mut Store) -> Vec<ItemChange> {
    tree.begin_checkpoint();
    tree.read_checkpoint(usize::MAX).0
}

/// Returns the next key of a pseudo-random sequence.
fn next_random_key(key: &mut u64, keys: u64) -> u64 {
    *key = key.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*key >> 33) % keys
}

#[divan::bench(args = TREE_SIZES)]
fn set_a_key(bencher: Bencher<'_, '_>, keys: u64) {
    let (mut tree, mut revision) = build_tree(keys);
    let commands: Vec<Payload> =
        (0..keys.min(10_000)).map(|n| encode_set_command(n * keys / keys.min(10_000))).collect();
    let mut state = 1;
    bencher.bench_local(|| {
        revision += 1;
        let command = &commands[next_random_key(&mut state, commands.len() as u64) as usize];
        black_box(tree.apply_command(entry_meta(revision), command))
    });
}

#[divan::bench(args = TREE_SIZES)]
fn get_a_key(bencher: Bencher<'_, '_>, keys: u64) {
    let (tree, _) = build_tree(keys);
    let queries: Vec<Query> = (0..keys.min(10_000))
        .map(|n| Query::Get { path: path(n * keys / keys.min(10_000)) })
        .collect();
    let mut state = 1;
    bencher.bench_local(|| {
        black_box(tree.query(&queries[next_random_key(&mut state, queries.len() as u64) as usize]))
    });
}

#[divan::bench(args = TREE_SIZES)]
fn list_a_hundred_keys(bencher: Bencher<'_, '_>, keys: u64) {
    let (tree, _) = build_tree(keys);
    let query = Query::List {
        path: Path::parse("bench").expect("a path"),
        recursive: false,
        after: Some(path(keys / 2)),
        limit: 100,
        with_values: false,
    };
    bencher.bench_local(|| black_box(tree.query(&query)));
}

#[divan::bench(args = TREE_SIZES)]
fn checkpoint_ten_thousand_changes(bencher: Bencher<'_, '_>, keys: u64) {
    let (mut tree, mut revision) = build_tree(keys);
    let commands: Vec<Payload> = (0..keys.min(10_000)).map(encode_set_command).collect();
    bencher.bench_local(|| {
        for command in &commands {
            revision += 1;
            let _ = tree.apply_command(entry_meta(revision), command);
        }
        black_box(checkpoint_changes(&mut tree))
    });
}

/// Sets 10,000 keys that are drawn from the whole tree, so that the cache holds few of them in a
/// large one. The time includes their checkpoint.
fn set_random_keys(bencher: Bencher<'_, '_>, keys: u64, path: fn(u64) -> Path) {
    let mut tree = Store::empty();
    let mut revision = 0;
    let mut apply = |commands: &mut dyn Iterator<Item = Payload>| {
        for command in commands {
            revision += 1;
            let response = tree.apply_command(entry_meta(revision), &command);
            assert!(matches!(response, Response::Written(Ok(_))));
        }
        drop(black_box(checkpoint_changes(&mut tree)));
    };
    apply(&mut (0..keys).map(|key| encode_set_command_for(path(key))));
    let mut state = 1;
    let mut random_command = || encode_set_command_for(path(next_random_key(&mut state, keys)));
    bencher
        .with_inputs(|| (0..10_000).map(|_| random_command()).collect::<Vec<_>>())
        .bench_local_refs(|commands| apply(&mut commands.iter().cloned()));
}

#[divan::bench(args = TREE_SIZES)]
fn set_random_short_keys(bencher: Bencher<'_, '_>, keys: u64) {
    set_random_keys(bencher, keys, path);
}

#[divan::bench(args = TREE_SIZES)]
fn set_random_long_keys(bencher: Bencher<'_, '_>, keys: u64) {
    set_random_keys(bencher, keys, long_path);
}
