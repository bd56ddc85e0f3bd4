//! Tests that the state stays intact if the process is killed during checkpoints, compactions or
//! snapshots, and that damaged or swapped files are never accepted.

use super::compression::noise;
use crate::storage::StateIter;
use crate::storage::error::OpenError;
use crate::storage::state::flush_size::FlushPacer;
use crate::storage::state::generations::Generations;
use crate::storage::state::key_store::KeyStore;
use crate::storage::state::manifest::generation_name;
use crate::storage::state::merge_iter::MergeIter;
use crate::storage::state::store::StateStore;
use crate::storage::state::table::{TableFormat, TableMeta, TableWriter, table_name};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use zabkeeper_core::types::{Digest, Epoch, Revision, Txid};
use zabkeeper_core::zab::{Checkpoint, ItemChange, Position, SnapshotItem};

pub(super) type StateModel = BTreeMap<Vec<u8>, Vec<u8>>;
pub(super) type ModelChanges = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

#[test]
fn compaction_survives_a_kill_at_every_step() {
    let dir = tempfile::tempdir().unwrap();
    let (mut generations, mut model) = new_generations(dir.path());
    for n in 1..=9 {
        // Write more data than a single compaction step can handle. Overwrite some elements, and
        // remove some.
        let changes = (0..40).map(|k| (key(k * n % 90), (k % 7 != n).then(|| value(k, n, 30_000))));
        write_checkpoint(&mut generations, &mut model, n, changes.collect());
    }
    assert_eq!(table_names(dir.path()).len(), 9);
    let mut steps = 0;
    let mut last_checkpoint = 9;
    loop {
        assert_state_after_kill(dir.path(), last_checkpoint, &model);
        if !generations.compact_step().unwrap() {
            break;
        }
        steps += 1;
        if steps == 2 {
            assert_state_after_kill(dir.path(), last_checkpoint, &model);
            // These checkpoints are written while the compaction is in progress.
            for n in [10, 11] {
                write_checkpoint(
                    &mut generations,
                    &mut model,
                    n,
                    ModelChanges::from([(key(n), None)]),
                );
            }
            last_checkpoint = 11;
        }
    }
    assert!(steps > 3, "{steps} steps");
    assert_eq!(table_names(dir.path()).len(), 3);
}

#[test]
fn compactions_mix_both_formats_and_survive_a_kill_at_every_step() {
    let dir = tempfile::tempdir().unwrap();
    let (mut generations, mut model) = new_generations(dir.path());
    let formats = || -> Vec<u8> {
        let read = |name| fs::read(dir.path().join(generation_name(0)).join(name)).unwrap();
        table_names(dir.path()).into_iter().map(|name| read(name)[8]).collect()
    };
    for n in 1..=9 {
        if n == 5 {
            generations.allow_compression();
        }
        let value = |k| if k % 2 == 0 { vec![n as u8; 30_000] } else { noise(30_000, k + n) };
        let changes = (0..20).map(|k| (key(k * n % 90), (k % 7 != n).then(|| value(k))));
        write_checkpoint(&mut generations, &mut model, n, changes.collect());
    }
    assert_eq!(formats(), [1, 1, 1, 1, 2, 2, 2, 2, 2]);
    while generations.compact_step().unwrap() {
        assert_state_after_kill(dir.path(), 9, &model);
    }
    assert_eq!(formats(), [2]);
    assert_state_after_kill(dir.path(), 9, &model);
}

#[test]
fn an_invalid_compressed_value_is_corruption_even_with_a_valid_checksum() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer =
        TableWriter::create(dir.path(), 7, TableFormat::Compressed, &FlushPacer::default())
            .unwrap();
    writer.push_compressed(b"a", b"not LZ4");
    writer.push((b"b", Some(b"1")));
    writer.write().unwrap();
    let tables = [writer.finish().unwrap()];
    let mut items = StateIter::new(MergeIter::open(dir.path(), &tables).unwrap());
    for _ in 0..2 {
        let message = items.next_element().unwrap_err().to_string();
        assert!(message.contains("cannot be decompressed"), "{message}");
    }
}

#[test]
fn truncated_and_exchanged_tables_are_detected() {
    let dir = tempfile::tempdir().unwrap();
    let (mut generations, mut model) = new_generations(dir.path());
    for n in 1..=2 {
        let changes = (0..40).map(|k| (key(k), Some(value(k, n, 4000))));
        write_checkpoint(&mut generations, &mut model, n, changes.collect());
    }
    drop(generations);
    let names = table_names(dir.path());
    let state_dir = |dir: &Path| dir.join(generation_name(0));
    let [first, second] = [0, 1].map(|n: usize| state_dir(dir.path()).join(&names[n]));
    let bytes = fs::read(&second).unwrap();
    assert_eq!(bytes.len(), fs::read(&first).unwrap().len());
    let step = bytes.len() / 50;
    let flips = (0..50).map(|n| {
        let mut flipped = bytes.clone();
        flipped[n * step] ^= 4;
        flipped
    });
    let truncations = [0, 7, 16, bytes.len() / 2, bytes.len() - 1].map(|end| bytes[..end].to_vec());
    let mut torn = bytes.clone();
    torn[70_000..].fill(0);
    let other = fs::read(&first).unwrap();
    for corrupted in
        flips.chain(truncations).chain([torn, other, [bytes.as_slice(), b"x"].concat()])
    {
        let copy = copy_state_dir(dir.path());
        fs::write(state_dir(copy.path()).join(&names[1]), corrupted).unwrap();
        let message = load_state(copy.path()).unwrap_err();
        assert!(message.contains(&names[1]) && message.contains("must not vote"), "{message}");
    }
    for name in &names {
        let copy = copy_state_dir(dir.path());
        fs::remove_file(state_dir(copy.path()).join(name)).unwrap();
        let message = load_state(copy.path()).unwrap_err();
        assert!(message.contains(name) && message.contains("missing"), "{message}");
        assert_eq!(table_names(copy.path()).len(), 1, "nothing else is removed");
    }
    assert_state_after_kill(dir.path(), 2, &model);
}

#[test]
fn table_with_unsorted_keys_is_corruption() {
    for keys in [[b"b", b"a"], [b"a", b"a"]] {
        let (dir, table) = write_table(|writer| {
            keys.iter().for_each(|key| _ = writer.push((*key, Some(b"1"))));
        });
        let message = read_table(dir.path(), table).unwrap_err();
        assert!(message.contains("out of order"), "{message}");
    }
    // An element that is out of order must also be detected if it begins a new chunk.
    let (dir, table) = write_table(|writer| {
        assert!(writer.push((b"b", Some(&[1; 100_000]))));
        writer.write().unwrap();
        writer.push((b"a", None));
    });
    let message = read_table(dir.path(), table).unwrap_err();
    assert!(message.contains("out of order"), "{message}");
}

#[test]
fn reading_after_corruption_returns_the_same_error() {
    let (dir, table) = write_table(|writer| {
        [b"b", b"a"].iter().for_each(|key| _ = writer.push((*key, Some(b"1"))));
    });
    let mut items = StateIter::new(MergeIter::open(dir.path(), &[table]).unwrap());
    assert!(items.next_element().unwrap().is_some());
    let corruption = items.next_element().unwrap_err();
    assert_eq!(items.next_element(), Err(corruption));
}

#[test]
fn table_encoding_matches_golden_bytes() {
    let (dir, table) = write_table(|writer| {
        writer.push((b"", Some(b"")));
        writer.push((b"ab", Some(b"cde")));
        writer.push((b"b", None));
    });
    let hex: String = fs::read(dir.path().join(table_name(7)))
        .unwrap()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    assert_eq!(hex, GOLDEN_TABLE_HEX);
    assert_eq!((table.number, table.file_bytes, table.record_count), (7, 54, 3));
}

const GOLDEN_TABLE_HEX: &str = "7a6b7461626c650001000000000000001e0000008269be2f0000000000000000\
    0200000003000000616263646501000000ffffffff62";

#[test]
fn other_state_format_is_rejected_with_its_version() {
    let dir = tempfile::tempdir().unwrap();
    drop(new_generations(dir.path()));
    let path = dir.path().join(generation_name(0));
    let load_with = |segment_bytes: usize, manifest: &[u64]| {
        fs::remove_dir_all(&path).unwrap();
        let db = sled::Config::new().path(&path).segment_size(segment_bytes).open().unwrap();
        let manifest: Vec<u8> = manifest.iter().flat_map(|n| n.to_be_bytes()).collect();
        db.insert(b"m", manifest).unwrap();
        db.flush().unwrap();
        drop(db);
        load_state(dir.path()).unwrap_err()
    };
    let message = load_with(8 << 20, &[1, 0, 0, 0, 0, 0]);
    assert!(message.contains("conf was made with other settings"), "{message}");
    assert!(message.contains(&(8 << 20).to_string()), "{message}");
    assert!(message.contains("start the release that wrote it"), "{message}");
    let message = load_with(128 << 10, &[1, 0, 0, 0, 0, 0]);
    assert!(message.contains("has format 1, and this release reads format 3 only"), "{message}");
    let message = load_with(128 << 10, &[5, 0, 0, 0, 0, 0]);
    assert!(message.contains("has format 5"), "{message}");
}

#[test]
fn a_snapshot_in_any_order_is_installed_and_updated() {
    let dir = tempfile::tempdir().unwrap();
    let (mut generations, _) = new_generations(dir.path());
    generations.begin_snapshot(5).unwrap();
    let mut model = StateModel::new();
    for n in 0..60 {
        // Send the parts of the snapshot in reverse order. They are too large to be sorted in
        // memory together, so they need several tables.
        let items: Vec<SnapshotItem> = (0..10).map(|k| item(59 - n, k)).collect();
        model.extend(items.iter().map(|item| (item.key.to_vec(), item.value.to_vec())));
        generations.stage_part(5, &items).unwrap();
    }
    generations.seal_snapshot(5, position(50), Digest::new(50)).unwrap();
    let generation = generations.adopt_snapshot(5).unwrap();
    assert_eq!(generation, 1);
    generations.remove_older_than(generation);
    let copied = copy_state_dir(dir.path());
    let store = StateStore::open(copied.path(), 1, FlushPacer::default()).unwrap();
    assert_eq!(store.meta().applied, position(50));
    assert_eq!(elements_of(&store).unwrap(), model);
    drop(store);
    for n in 51..70 {
        let changes =
            ModelChanges::from([(key(n), Some(vec![1; 30])), (item(n % 60, 3).key.to_vec(), None)]);
        write_checkpoint(&mut generations, &mut model, n, changes);
        while generations.compact_step().unwrap() {}
    }
    drop(generations);
    let store = StateStore::open(dir.path(), 1, FlushPacer::default()).unwrap();
    assert_eq!((store.meta().applied, elements_of(&store).unwrap()), (position(69), model));
}

#[test]
fn snapshot_with_duplicate_key_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (mut generations, _) = new_generations(dir.path());
    generations.begin_snapshot(5).unwrap();
    generations.stage_part(5, &[item(1, 1), item(1, 1)]).unwrap();
    let error = generations.seal_snapshot(5, position(50), Digest::new(50)).unwrap_err();
    assert!(error.contains("reads back otherwise"), "{error}");
}

#[test]
fn a_sealed_snapshot_has_no_effect_until_it_is_installed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut generations, mut model) = new_generations(dir.path());
    write_checkpoint(
        &mut generations,
        &mut model,
        3,
        ModelChanges::from([(key(1), Some(vec![1]))]),
    );
    let count_generations = || {
        let names = fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().starts_with("state-")).count()
    };
    let stage = |generations: &mut Generations, stage| {
        generations.begin_snapshot(stage).unwrap();
        generations.stage_part(stage, &[item(7, 7)]).unwrap();
        generations.seal_snapshot(stage, position(50), Digest::new(50)).unwrap();
    };
    stage(&mut generations, 5);
    assert!(generations.adopt_snapshot(4).is_err(), "another one was sealed");
    // The old state still accepts checkpoints until the snapshot is installed.
    write_checkpoint(
        &mut generations,
        &mut model,
        4,
        ModelChanges::from([(key(2), Some(vec![2]))]),
    );
    generations.discard_snapshot(5);
    assert!(generations.adopt_snapshot(5).is_err());
    assert_eq!(count_generations(), 1);
    stage(&mut generations, 6);
    // Snapshot 7 replaces snapshot 6, which was never installed.
    stage(&mut generations, 7);
    assert!(generations.adopt_snapshot(6).is_err());
    assert_eq!(count_generations(), 2);
    // Discard snapshot 8 while the state store reads it back to verify it.
    generations.begin_snapshot(8).unwrap();
    (0..1100).for_each(|n| _ = generations.stage_part(8, &[item(n, 1)]).unwrap());
    assert!(
        !generations.seal_with_progress(8, position(60), Digest::new(60), &mut |_| false).unwrap()
    );
    assert_eq!(count_generations(), 1);
    drop(generations);
    let store = StateStore::open(dir.path(), 0, FlushPacer::default()).unwrap();
    assert_eq!((store.meta().applied, elements_of(&store).unwrap()), (position(4), model));
}

#[derive(Clone, Debug)]
enum TestStep {
    Checkpoint(Vec<(u64, Option<usize>)>),
    /// A checkpoint that is written in parts. If the flag is true, the process is killed before the
    /// checkpoint is complete.
    CheckpointInParts(Vec<Vec<(u64, Option<usize>)>>, bool),
    Compact(usize),
    Kill,
    Install(Vec<u64>),
}

fn step_strategy() -> impl Strategy<Value = TestStep> {
    let size = prop_oneof![6 => 0..300_usize, 1 => 30_000..200_000_usize];
    let change = (0..40_u64, prop::option::weighted(0.8, size));
    let changes = prop::collection::vec(change, 0..12);
    let parts = (prop::collection::vec(changes.clone(), 1..4), prop::bool::weighted(0.2));
    prop_oneof![
        6 => changes.prop_map(TestStep::Checkpoint),
        3 => parts.prop_map(|(parts, is_killed)| TestStep::CheckpointInParts(parts, is_killed)),
        3 => (0..6_usize).prop_map(TestStep::Compact),
        1 => Just(TestStep::Kill),
        1 => prop::collection::vec(0..40_u64, 0..20).prop_map(TestStep::Install),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn stored_state_matches_model(steps in prop::collection::vec(step_strategy(), 1..50)) {
        let dir = tempfile::tempdir().unwrap();
        let (mut generations, mut model) = new_generations(dir.path());
        let mut generation = 0;
        for (n, step) in (1..).zip(steps) {
            match step {
                TestStep::Checkpoint(changes) => {
                    write_checkpoint(&mut generations, &mut model, n, make_changes(n, changes));
                }
                TestStep::CheckpointInParts(parts, is_killed) => {
                    let mut after = model.clone();
                    for part in parts {
                        let changes = make_changes(n, part);
                        generations.checkpoint_part(position(n).txid, &to_change_list(&changes)).unwrap();
                        generations.compact_step().unwrap();
                        apply_to_model(&mut after, changes);
                    }
                    if is_killed {
                        drop(generations);
                        let store = StateStore::open(dir.path(), generation, FlushPacer::default()).unwrap();
                        prop_assert_eq!(&elements_of(&store).unwrap(), &model);
                        generations = Generations::new(dir.path(), Box::new(store), 0);
                    } else {
                        write_checkpoint(&mut generations, &mut after, n, ModelChanges::new());
                        model = after;
                    }
                }
                TestStep::Compact(steps) => {
                    for _ in 0..steps {
                        generations.compact_step().unwrap();
                    }
                }
                TestStep::Kill => {
                    drop(generations);
                    let store = StateStore::open(dir.path(), generation, FlushPacer::default()).unwrap();
                    prop_assert_eq!(&elements_of(&store).unwrap(), &model);
                    generations = Generations::new(dir.path(), Box::new(store), 0);
                }
                TestStep::Install(keys) => {
                    model = keys.iter().map(|k| (key(*k), value(*k, n, 50))).collect();
                    let items: Vec<_> = model.iter().map(|(k, v)| SnapshotItem {
                        key: k.as_slice().into(),
                        value: v.as_slice().into(),
                    }).collect();
                    generations.begin_snapshot(n).unwrap();
                    items.chunks(7).for_each(|part| _ = generations.stage_part(n, part).unwrap());
                    generations.seal_snapshot(n, position(n), Digest::new(n)).unwrap();
                    generation = generations.adopt_snapshot(n).unwrap();
                    generations.remove_older_than(generation);
                }
            }
        }
        while generations.compact_step().unwrap() {}
        drop(generations);
        let store = StateStore::open(dir.path(), generation, FlushPacer::default()).unwrap();
        prop_assert_eq!(elements_of(&store).unwrap(), model);
        store.remove_orphans().unwrap();
        let table_files = fs::read_dir(dir.path().join(generation_name(generation))).unwrap();
        let table_files = table_files.filter(|e| e.as_ref().unwrap().path().extension().is_some_and(|x| x == "zkt"));
        prop_assert!(table_files.count() <= 8);
    }
}

pub(super) fn empty_store(dir: &Path) -> StateStore {
    fs::create_dir(dir.join(generation_name(0))).unwrap();
    let mut store = StateStore::begin(dir, 0, FlushPacer::default()).unwrap();
    store.publish().unwrap();
    store
}

/// An empty state at the beginning of the log.
pub(super) fn new_generations(dir: &Path) -> (Generations, StateModel) {
    let store = Box::new(empty_store(dir));
    (Generations::new(dir, store, 0), StateModel::new())
}

/// Applies the same changes to the state and its model.
pub(super) fn write_checkpoint(
    generations: &mut Generations,
    model: &mut StateModel,
    n: u64,
    changes: ModelChanges,
) {
    let list = to_change_list(&changes);
    generations
        .checkpoint(&Checkpoint { at: position(n), digest: Digest::new(n), changes: list })
        .unwrap();
    apply_to_model(model, changes);
}

pub(super) fn to_change_list(changes: &ModelChanges) -> Vec<ItemChange> {
    let change = |(key, value): (&Vec<u8>, &Option<Vec<u8>>)| ItemChange {
        key: key.as_slice().into(),
        value: value.as_deref().map(Into::into),
    };
    changes.iter().map(change).collect()
}

/// Creates the changes of test step `n`. Each pair contains a key and the size of its new value. A
/// pair without a size removes the key.
fn make_changes(n: u64, changes: Vec<(u64, Option<usize>)>) -> ModelChanges {
    let to_change = |(k, size): (u64, Option<usize>)| (key(k), size.map(|s| value(k, n, s)));
    changes.into_iter().map(to_change).collect()
}

fn apply_to_model(model: &mut StateModel, changes: ModelChanges) {
    for (key, value) in changes {
        match value {
            Some(value) => model.insert(key, value),
            None => model.remove(&key),
        };
    }
}

/// Simulates that the process is killed: opens a copy of the directory, and compares its content
/// with the model.
pub(super) fn assert_state_after_kill(dir: &Path, n: u64, model: &StateModel) {
    let copy = copy_state_dir(dir);
    let store = StateStore::open(copy.path(), 0, FlushPacer::default()).unwrap();
    assert_eq!((store.meta().applied, store.meta().digest), (position(n), Digest::new(n)));
    assert_eq!(elements_of(&store).unwrap(), *model);
}

pub(super) fn load_state(dir: &Path) -> Result<StateModel, String> {
    let store =
        StateStore::open(dir, 0, FlushPacer::default()).map_err(|error| error.to_string())?;
    elements_of(&store)
}

pub(super) fn elements_of(store: &StateStore) -> Result<StateModel, String> {
    collect_elements(store.items().map_err(|error| error.to_string())?)
}

fn read_table(dir: &Path, table: TableMeta) -> Result<StateModel, String> {
    let merge = MergeIter::open(dir, &[table]);
    collect_elements(StateIter::new(merge.map_err(|error| error.to_string())?))
}

pub(super) fn collect_elements(mut items: StateIter) -> Result<StateModel, String> {
    let mut elements = StateModel::new();
    let to_message = |corruption| OpenError::from(corruption).to_string();
    while let Some((key, value)) = items.next_element().map_err(to_message)? {
        assert_eq!(elements.insert(key.to_vec(), value.to_vec()), None, "twice");
    }
    Ok(elements)
}

/// Creates a table. `push` adds its elements.
fn write_table(push: impl FnOnce(&mut TableWriter)) -> (tempfile::TempDir, TableMeta) {
    let dir = tempfile::tempdir().unwrap();
    let mut writer =
        TableWriter::create(dir.path(), 7, TableFormat::Plain, &FlushPacer::default()).unwrap();
    push(&mut writer);
    writer.write().unwrap();
    let table = writer.finish().unwrap();
    (dir, table)
}

pub(super) fn copy_state_dir(dir: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    for generation in list_dir(dir) {
        let to = copy.path().join(generation.file_name().unwrap());
        fs::create_dir(&to).unwrap();
        for file in list_dir(&generation).into_iter().filter(|path| path.is_file()) {
            fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
        }
    }
    copy
}

fn list_dir(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// The names of the tables of generation 0, oldest first.
pub(super) fn table_names(dir: &Path) -> Vec<String> {
    let names = list_dir(&dir.join(generation_name(0)));
    let names = names.iter().map(|path| path.file_name().unwrap().to_str().unwrap().to_owned());
    let mut names: Vec<String> = names.filter(|name| name.ends_with(".zkt")).collect();
    names.sort();
    names
}

pub(super) fn position(n: u64) -> Position {
    let txid = Txid::new(Epoch::new(1), n).unwrap();
    Position { txid, revision: Revision::new(n), chain: Digest::new(n), ..Position::ZERO }
}

pub(super) fn key(n: u64) -> Vec<u8> {
    format!("key/{n:03}").into_bytes()
}

pub(super) fn value(key: u64, n: u64, size: usize) -> Vec<u8> {
    vec![(key * 31 + n) as u8; size]
}

pub(super) fn item(n: u64, k: u64) -> SnapshotItem {
    let key = format!("snapshot/{n:02}/{k}").into_bytes();
    SnapshotItem { key: key.into(), value: vec![n as u8; 5000].into() }
}
