//! Flow control admits writes as a checkpoint advances, so a checkpoint must advance steadily. The
//! tests count the bytes that are read and written between two reports, instead of the time.

use super::state::{ModelChanges, StateModel, key, table_names, value, write_checkpoint};
use crate::storage::state::engine::create_store;
use crate::storage::state::flush_size::FlushPacer;
use crate::storage::state::generations::Generations;
use crate::storage::state::key_store::StorageEngine;
use crate::storage::state::manifest::generation_name;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tempfile::TempDir;

const VALUE_BYTES: u64 = 256 << 10;
const MIB: u64 = 1 << 20;

#[derive(Default, Debug)]
struct StoreUsage {
    reported_bytes: u64,
    io_bytes_at_last_report: u64,
    max_io_bytes_between_reports: u64,
    max_table_count: usize,
    max_table_bytes: u64,
}

impl StoreUsage {
    fn record(&mut self, dir: &Path, reported_bytes: u64) {
        self.reported_bytes += reported_bytes;
        let io_bytes = thread_io_bytes() - self.io_bytes_at_last_report;
        self.max_io_bytes_between_reports = self.max_io_bytes_between_reports.max(io_bytes);
        let names = table_names(dir);
        let state_dir = dir.join(generation_name(0));
        let sizes = names.iter().map(|name| fs::metadata(state_dir.join(name)).unwrap().len());
        self.max_table_bytes = self.max_table_bytes.max(sizes.sum());
        self.max_table_count = self.max_table_count.max(names.len());
        self.io_bytes_at_last_report = thread_io_bytes();
    }
}

/// The bytes that this thread has read and written, whether or not they were cached.
fn thread_io_bytes() -> u64 {
    let text = fs::read_to_string("/proc/thread-self/io").unwrap();
    let counts = text.lines().filter_map(|line| line.split_once("char: "));
    counts.map(|(_, count)| count.parse::<u64>().unwrap()).sum()
}

struct SaturatedStore {
    generations: Generations,
    dir: TempDir,
    usage: Arc<Mutex<StoreUsage>>,
    checkpoint_count: u64,
}

impl SaturatedStore {
    fn new(engine: StorageEngine) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut store = create_store(dir.path(), 0, engine, FlushPacer::default()).unwrap();
        store.publish().unwrap();
        let generations = Generations::new(dir.path(), store, 0);
        let usage = Arc::new(Mutex::new(StoreUsage::default()));
        let shared = Arc::clone(&usage);
        let path = dir.path().to_owned();
        generations.pacer().set_progress_callback(move |bytes| {
            if bytes > 0 {
                shared.lock().unwrap().record(&path, bytes);
            }
        });
        usage.lock().unwrap().io_bytes_at_last_report = thread_io_bytes();
        Self { generations, dir, usage, checkpoint_count: 0 }
    }

    /// Like the state's thread if the next checkpoint always waits, takes one step after each.
    fn checkpoint(&mut self, changes: ModelChanges) {
        self.checkpoint_count += 1;
        let mut model = StateModel::new();
        write_checkpoint(&mut self.generations, &mut model, self.checkpoint_count, changes);
        self.generations.compact_step().unwrap();
    }

    fn write(&mut self, keys: impl Iterator<Item = u64>, version: u64) {
        let change = |number| (key(number), Some(value(number, version, VALUE_BYTES as usize)));
        self.checkpoint(keys.map(change).collect());
    }

    fn remove(&mut self, keys: Range<u64>) {
        self.checkpoint(keys.map(|number| (key(number), None)).collect());
    }

    fn finish(self) -> StoreUsage {
        let mut usage = self.usage.lock().unwrap();
        usage.record(self.dir.path(), 0);
        std::mem::take(&mut usage)
    }
}

#[test]
#[ignore = "needs minutes"]
fn ten_rewrites_advance_steadily_and_keep_the_tables_bounded() {
    const KEY_COUNT: u64 = 256;
    const DATA_BYTES: u64 = KEY_COUNT * VALUE_BYTES;
    for checkpoints_per_rewrite in [1, 4, 32] {
        let mut store = SaturatedStore::new(StorageEngine::Tables);
        for version in 0..=10 {
            for first in 0..checkpoints_per_rewrite {
                store.write((first..KEY_COUNT).step_by(checkpoints_per_rewrite as usize), version);
            }
        }
        let usage = store.finish();
        let checkpoint_bytes = DATA_BYTES / checkpoints_per_rewrite;
        // Before a compaction, the tables have 2 D + 32 MiB and one checkpoint. While it runs, its
        // output and two further checkpoints can join them.
        let max_bytes = 3 * DATA_BYTES + 32 * MIB + 3 * checkpoint_bytes;
        assert!(usage.max_table_bytes <= max_bytes, "{usage:?}");
        assert!(usage.max_table_count <= 64, "{usage:?}");
        // A compaction ends by reading the first value of each table.
        assert!(usage.max_io_bytes_between_reports <= 8 * MIB, "{usage:?}");
        assert_eq!(usage.reported_bytes / MIB, 11 * DATA_BYTES / MIB);
    }
}

#[test]
fn a_compaction_that_only_drops_values_does_not_hold_up_a_checkpoint() {
    let mut store = SaturatedStore::new(StorageEngine::Tables);
    store.write(0..1, 0);
    store.write(0..100, 1);
    store.remove(0..100);
    store.write(100..140, 2);
    store.write(140..180, 3);
    store.write(180..220, 4);
    let io_bytes = store.finish().max_io_bytes_between_reports;
    assert!((MIB..8 * MIB).contains(&io_bytes), "{io_bytes}");
}

#[test]
#[ignore = "needs minutes"]
fn sled_advances_steadily_whether_or_not_the_values_change() {
    let mut store = SaturatedStore::new(StorageEngine::Sled);
    for version in [0, 1, 1] {
        // This exceeds sled's cache, so that each pass of the checkpoint must read.
        store.write(0..192, version);
    }
    let usage = store.finish();
    let io_bytes = usage.max_io_bytes_between_reports;
    assert!((MIB..16 * MIB).contains(&io_bytes), "{io_bytes}");
    assert_eq!(usage.reported_bytes / MIB, 48 + 48 + 48 / 3);
}
