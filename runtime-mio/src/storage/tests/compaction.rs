//! Tests how much disk space a compaction needs, and how compactions behave when the disk is full.

use super::state::empty_store;
use super::state::{
    ModelChanges, StateModel, assert_state_after_kill, key, new_generations, position, table_names,
    value, write_checkpoint,
};
use crate::storage::state::flush_size::FlushPacer;
use crate::storage::state::generations::Generations;
use crate::storage::state::manifest::generation_name;
use crate::storage::state::store::StateStore;
use crate::storage::state::table::table_name;
use std::fs;
use std::ops::RangeInclusive;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use zabkeeper_core::types::Digest;

#[test]
fn compaction_is_retried_after_disk_full() {
    let dir = tempfile::tempdir().unwrap();
    let (mut generations, mut model) = new_generations(dir.path());
    let mut last_checkpoint = 0;
    for _ in 0..9 {
        last_checkpoint =
            write_next_checkpoint(&mut generations, &mut model, last_checkpoint, 30_000);
    }
    let path = table_path(dir.path(), 10);
    symlink("/dev/full", &path).unwrap();
    let earliest_retry = Instant::now() + Duration::from_secs(3);
    while generations.compact_step().unwrap() {}
    let delay = generations.compaction_retry_delay().unwrap();
    let retry_at = Instant::now() + delay;
    assert!(retry_at >= earliest_retry, "{delay:?} is too short");
    assert!(fs::symlink_metadata(&path).is_err(), "what was written of it is gone");
    assert_state_after_kill(dir.path(), last_checkpoint, &model);
    last_checkpoint = write_next_checkpoint(&mut generations, &mut model, last_checkpoint, 30_000);
    let has_waited = !generations.compact_step().unwrap() && table_names(dir.path()).len() == 10;
    // On a slow disk, the checkpoint can take longer than the delay.
    assert!(has_waited || Instant::now() >= earliest_retry, "it has to wait");
    std::thread::sleep(generations.compaction_retry_delay().unwrap_or_default());
    while generations.compact_step().unwrap() {}
    assert!(table_names(dir.path()).len() <= 8);
    assert_state_after_kill(dir.path(), last_checkpoint, &model);
}

#[test]
fn compaction_retry_waits_for_snapshot_or_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let (mut generations, mut model) = new_generations(dir.path());
    let mut last_checkpoint = 0;
    for _ in 0..9 {
        last_checkpoint = write_next_checkpoint(&mut generations, &mut model, last_checkpoint, 300);
    }
    symlink("/dev/full", table_path(dir.path(), 10)).unwrap();
    while generations.compact_step().unwrap() {}
    assert!(generations.compaction_retry_delay().is_some());
    generations.begin_snapshot(5).unwrap();
    assert_eq!(generations.compaction_retry_delay(), None);
    generations.seal_snapshot(5, position(50), Digest::new(50)).unwrap();
    assert_eq!(generations.compaction_retry_delay(), None);
    generations.discard_snapshot(5);
    assert!(generations.compaction_retry_delay().is_some());
    generations.checkpoint_part(position(last_checkpoint + 1).txid, &[]).unwrap();
    assert_eq!(generations.compaction_retry_delay(), None);
    write_checkpoint(&mut generations, &mut model, last_checkpoint + 1, ModelChanges::new());
    assert!(generations.compaction_retry_delay().is_some());
}

#[test]
fn each_part_of_a_base_except_the_last_has_the_minimum_size() {
    let dir = tempfile::tempdir().unwrap();
    let (mut generations, mut model) = new_generations(dir.path());
    for n in 1..=8 {
        write_checkpoint(
            &mut generations,
            &mut model,
            n,
            ModelChanges::from([(key(99), Some(vec![1]))]),
        );
    }
    // A compaction begins another table only if the current one has at least 4 MiB. With 94 of
    // these elements, the table is 8 bytes too small, so the compaction adds the 95th element to
    // it, too.
    let changes = (0..95).map(|k| (key(k), Some(value(k, 9, 44_601))));
    write_checkpoint(&mut generations, &mut model, 9, changes.collect());
    while generations.compact_step().unwrap() {}
    let parts = table_names(dir.path());
    assert_eq!(parts.len(), 2);
    let first = dir.path().join(generation_name(0)).join(&parts[0]);
    assert!(fs::metadata(first).unwrap().len() >= 4 << 20);
    assert_state_after_kill(dir.path(), 9, &model);
}

#[test]
fn interrupted_compaction_needs_space_for_only_one_part() {
    const LIVE_BYTES: u64 = 20 << 20;
    let dir = tempfile::tempdir().unwrap();
    let (mut generations, mut model) = new_generations(dir.path());
    let total_bytes = || -> u64 {
        let state_dir = dir.path().join(generation_name(0));
        table_names(dir.path())
            .iter()
            .map(|name| fs::metadata(state_dir.join(name)).unwrap().len())
            .sum()
    };
    // Overwrite all elements several times, so that a full compaction is due.
    let overwrite =
        |generations: &mut Generations, model: &mut StateModel, versions: RangeInclusive<u64>| {
            for n in versions {
                let changes = (0..40).map(|k| (key(k), Some(value(k, n, 1 << 19))));
                write_checkpoint(generations, model, n, changes.collect());
            }
            total_bytes()
        };
    overwrite(&mut generations, &mut model, 1..=4);
    while generations.compact_step().unwrap() {}
    assert!(
        (LIVE_BYTES..LIVE_BYTES + (1 << 20)).contains(&total_bytes()),
        "{} bytes",
        total_bytes()
    );
    assert_eq!(table_names(dir.path()).len(), 5, "parts of 4 MiB");
    let bytes_before = overwrite(&mut generations, &mut model, 5..=7);
    write_checkpoint(&mut generations, &mut model, 8, ModelChanges::from([(key(0), None)]));
    (0..40).for_each(|_| assert!(generations.compact_step().unwrap()));
    assert!(table_names(dir.path()).len() > 5, "the merge has not ended");
    assert_state_after_kill(dir.path(), 8, &model);
    drop(generations);
    let store = StateStore::open(dir.path(), 0, FlushPacer::default()).unwrap();
    let mut generations = Generations::new(dir.path(), Box::new(store), 0);
    let mut steps = 0;
    while generations.compact_step().unwrap() {
        steps += 1;
        assert!(
            total_bytes() <= bytes_before + (6 << 20),
            "{} bytes, {bytes_before} before",
            total_bytes()
        );
        assert_eq!(count_deleted_open_files(dir.path()), 0, "they take space");
    }
    assert!(
        steps > 2 && total_bytes() < LIVE_BYTES + (1 << 20),
        "{steps} steps, {} bytes",
        total_bytes()
    );
    assert_state_after_kill(dir.path(), 8, &model);
}

#[test]
fn deleted_data_is_removed_if_a_quota_leaves_no_space_for_the_reserve() {
    for is_incomplete in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let store = Box::new(empty_store(dir.path()));
        let mut generations = Generations::new(dir.path(), store, 1);
        if is_incomplete {
            fs::write(dir.path().join("reserve"), b"").unwrap();
        }
        let mut model = StateModel::new();
        write_checkpoint(
            &mut generations,
            &mut model,
            1,
            [(key(1), Some(value(1, 1, 1 << 20)))].into(),
        );
        write_checkpoint(&mut generations, &mut model, 2, [(key(1), None)].into());
        while generations.compact_step().unwrap() {}
        let generation = dir.path().join(generation_name(0));
        let file_bytes = |name: &String| fs::metadata(generation.join(name)).unwrap().len();
        let remaining_bytes: u64 = table_names(dir.path()).iter().map(file_bytes).sum();
        assert_eq!(remaining_bytes < 1 << 20, is_incomplete, "{remaining_bytes} bytes");
    }
}

#[test]
fn compaction_under_quota_is_retried_after_more_deletions() {
    let dir = tempfile::tempdir().unwrap();
    let store = Box::new(empty_store(dir.path()));
    let mut generations = Generations::new(dir.path(), store, 1);
    fs::write(dir.path().join("reserve"), b"").unwrap();
    let mut model = StateModel::new();
    let both = [(key(1), Some(value(1, 1, 1 << 20))), (key(2), Some(value(2, 1, 1 << 20)))];
    write_checkpoint(&mut generations, &mut model, 1, both.into());
    write_checkpoint(&mut generations, &mut model, 2, [(key(1), None)].into());
    let table_count = table_names(dir.path()).len() as u64;
    symlink("/dev/full", table_path(dir.path(), table_count + 1)).unwrap();
    while generations.compact_step().unwrap() {}
    let delay = generations.compaction_retry_delay().unwrap();
    write_checkpoint(&mut generations, &mut model, 3, [(key(2), None)].into());
    std::thread::sleep(delay);
    while generations.compact_step().unwrap() {}
    let file_bytes = |name: &String| fs::metadata(dir.path().join(generation_name(0)).join(name));
    let remaining_bytes: u64 =
        table_names(dir.path()).iter().map(|name| file_bytes(name).unwrap().len()).sum();
    assert!(remaining_bytes < 1 << 20, "{remaining_bytes} bytes");
}

#[test]
fn no_compaction_while_receiving_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let (mut generations, mut model) = new_generations(dir.path());
    let mut last_checkpoint = 0;
    for _ in 0..9 {
        last_checkpoint = write_next_checkpoint(&mut generations, &mut model, last_checkpoint, 300);
    }
    generations.begin_snapshot(5).unwrap();
    assert!(!generations.compact_step().unwrap());
    assert_eq!(table_names(dir.path()).len(), 9);
    generations.discard_snapshot(5);
    while generations.compact_step().unwrap() {}
    assert!(table_names(dir.path()).len() <= 8);
    assert_state_after_kill(dir.path(), last_checkpoint, &model);
}

/// Number of files in a directory that are deleted but still open.
fn count_deleted_open_files(dir: &Path) -> usize {
    let open_files = fs::read_dir("/proc/self/fd").unwrap();
    let open_files = open_files.filter_map(|file| fs::read_link(file.unwrap().path()).ok());
    open_files
        .filter(|path| path.starts_with(dir) && path.to_string_lossy().ends_with(" (deleted)"))
        .count()
}

/// Writes the next checkpoint, which changes some of the elements.
fn write_next_checkpoint(
    generations: &mut Generations,
    model: &mut StateModel,
    last_checkpoint: u64,
    size: usize,
) -> u64 {
    let n = last_checkpoint + 1;
    let changes: ModelChanges =
        (0..20).map(|k| (key(k * n % 50), (k % 7 != n).then(|| value(k, n, size)))).collect();
    write_checkpoint(generations, model, n, changes);
    n
}

fn table_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(generation_name(0)).join(table_name(number))
}
