//! Power cuts on a real file system. The node's directory is on an ext4 image, which is mounted
//! through a loop device. To simulate a power cut, the test freezes the file system that contains
//! the image, and copies the image.
//!
//! The copy contains all flushed data, and any other data that the kernel had already written. The
//! test needs root and loop devices.

use crate::support::*;
use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use std::{fs, thread};
use zabkeeper_core::types::{Digest, Epoch, Txid, WallTime, WriteId};
use zabkeeper_core::zab::{
    Checkpoint, Entry, EntryBody, ItemChange, LogBase, Position, Record, Retention,
};
use zabkeeper_runtime_mio::storage::{
    JournalOptions, Options, StorageCommand, StorageCompletion, StorageEngine, StorageHandle,
    StorageThread, open, open_with_engine,
};

const POWER_CUT_COUNT: u64 = 50;
/// The number of power cuts before the writer begins to write large checkpoints.
const CUTS_BEFORE_LARGE_CHECKPOINTS: u64 = 41;
/// The number of different keys. Successive entries write to these keys in turn.
const KEY_COUNT: u64 = 300;
/// Every `LARGE_CHECKPOINT_PERIOD`-th checkpoint is large: it also changes many large values, the
/// ballast elements.
const LARGE_CHECKPOINT_PERIOD: u64 = 4;
/// The number of ballast elements. They make a checkpoint so large that a power cut can interrupt
/// it. Even then, a restart must find either all or none of its changes.
const BALLAST_KEY_COUNT: u64 = 170;
const BALLAST_VALUE_BYTES: usize = 60_000;
/// The size of the first ballast element.
const LARGEST_VALUE_BYTES: usize = 1 << 20;
/// The number of changes in each `StorageCommand::CheckpointPart`.
const CHANGES_PER_PART: usize = 16;
/// Small segments make the journal start, delete and reuse segments often.
const STORAGE_OPTIONS: Options =
    Options { journal: JournalOptions { segment_bytes: 64 << 10 }, free_bytes: 0 };

/// State that the writer and the test share. `entries` and `checkpoint` are the txid counters of
/// the last durable entry and of the last durable checkpoint.
#[derive(Default)]
struct WriterProgress {
    last_entry_counter: AtomicU64,
    last_checkpoint_counter: AtomicU64,
    has_failed: AtomicBool,
    writes_large_checkpoints: AtomicBool,
    should_stop: AtomicBool,
}

#[test]
#[ignore = "needs loop devices"]
fn acknowledged_writes_survive_real_power_cuts() {
    check_power_cuts(StorageEngine::Tables, 200 << 20);
}

#[test]
#[ignore = "needs loop devices"]
fn acknowledged_writes_in_sled_survive_real_power_cuts() {
    check_power_cuts(StorageEngine::Sled, 500 << 20);
}

fn check_power_cuts(engine: StorageEngine, disk_bytes: u64) {
    let scratch = ScratchDir::new("power");
    let (outer, inner_image) = create_nested_image(&scratch, disk_bytes)
        .expect("power cuts need root, loop devices and ext4 tools");
    let inner = TestMount::image("power-inner", &inner_image).unwrap();
    let dir = inner.dir.join("node");
    let progress = WriterProgress::default();
    let last = thread::scope(|scope| {
        scope.spawn(|| run_writer(&dir, engine, &progress));
        // When this guard is dropped, it stops the writer, even if a check has failed.
        // The scope waits for its threads, so they must stop after a panic too.
        let _stop =
            DropGuard::new(&progress.should_stop, |flag| flag.store(true, Ordering::SeqCst));
        (0..POWER_CUT_COUNT)
            .map(|n| simulate_power_cut(n, &outer, &inner_image, &scratch, &progress))
            .last()
    });
    assert!(!progress.has_failed.load(Ordering::SeqCst));
    let last = last.unwrap();
    eprintln!("{POWER_CUT_COUNT} power cuts, the last one with {last:?}");
    assert!(
        last.last_entry > 1000 && last.last_checkpoint > 1000 && last.last_large_checkpoint > 0,
        "{last:?}"
    );
}

/// The content of a copied image. Each number is the counter of a txid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct RecoveredCounters {
    last_entry: u64,
    last_checkpoint: u64,
    /// The newest checkpoint that changed the ballast elements.
    last_large_checkpoint: u64,
}

/// Creates a file system that contains the image of another file system.
fn create_nested_image(scratch: &Path, bytes: u64) -> Result<(TestMount, PathBuf), String> {
    let outer_image = scratch.join("outer.img");
    make_image(&outer_image, bytes * 7 / 5)?;
    let outer = TestMount::image("power-outer", &outer_image)?;
    let inner_image = outer.dir.join("inner.img");
    make_image(&inner_image, bytes)?;
    Ok((outer, inner_image))
}

fn make_image(path: &Path, size: u64) -> Result<(), String> {
    let file = fs::File::create(path).map_err(|error| error.to_string())?;
    file.set_len(size).map_err(|error| error.to_string())?;
    run_program("mkfs.ext4", &["-q", "-F", "-E", "lazy_itable_init=0", &path_string(path)])
}

/// Simulates a power cut: copies the image, and checks that the copy contains everything that was
/// acknowledged before.
fn simulate_power_cut(
    n: u64,
    outer: &TestMount,
    image: &Path,
    scratch: &Path,
    progress: &WriterProgress,
) -> RecoveredCounters {
    progress.writes_large_checkpoints.store(n >= CUTS_BEFORE_LARGE_CHECKPOINTS, Ordering::SeqCst);
    // Vary the time for which the writer continues before each power cut.
    thread::sleep(Duration::from_millis(20 + 17 * (n % 7)));
    let copy = scratch.join(format!("cut-{n}.img"));
    let last_entry = progress.last_entry_counter.load(Ordering::SeqCst);
    let last_checkpoint = progress.last_checkpoint_counter.load(Ordering::SeqCst);
    run_program("fsfreeze", &["--freeze", &path_string(&outer.dir)]).unwrap();
    let copied = run_program("cp", &["--sparse=always", &path_string(image), &path_string(&copy)]);
    run_program("fsfreeze", &["--unfreeze", &path_string(&outer.dir)]).unwrap();
    copied.unwrap();
    let recovered = check_image(&copy, last_entry, last_checkpoint);
    fs::remove_file(copy).unwrap();
    recovered
}

/// Writes entries and checkpoints, and prunes the log, until the test ends.
fn run_writer(dir: &Path, engine: StorageEngine, progress: &WriterProgress) {
    let opened =
        open_with_engine(dir, &STORAGE_OPTIONS, &bootstrap(1, 3, 11), Some(engine)).unwrap();
    let (notifier, notifications) = channel();
    let handle = StorageThread::spawn(opened.store, move || _ = notifier.send(())).unwrap();
    // Keep about 1 MiB of old entries for followers. Segments that contain only older entries are
    // deleted or reused.
    let retention = Retention { after: None, most: 0, bytes: 1 << 20 };
    handle.submit(vec![StorageCommand::KeepLog(retention)]);
    let mut writer = LoadWriter {
        handle,
        notifications,
        next_id: 0,
        last_position: Position::ZERO,
        pending_writes: BTreeMap::new(),
        pending_checkpoint: None,
        checkpoint_count: 0,
        positions: BTreeMap::new(),
    };
    while !progress.should_stop.load(Ordering::SeqCst) {
        writer.write_round(progress);
    }
    assert!(!writer.handle.stop().iter().any(|c| matches!(c, StorageCompletion::Failed(_))));
}

struct LoadWriter {
    handle: StorageHandle,
    notifications: Receiver<()>,
    next_id: u64,
    last_position: Position,
    /// Maps the id of each unfinished journal write to the txid counter of its entry.
    pending_writes: BTreeMap<u64, u64>,
    pending_checkpoint: Option<Position>,
    checkpoint_count: u64,
    /// Maps the txid counter of each entry after the newest checkpoint to the entry's position.
    positions: BTreeMap<u64, Position>,
}

impl LoadWriter {
    fn write_round(&mut self, progress: &WriterProgress) {
        for _ in 0..8 {
            let counter = self.last_position.txid.counter() + 1;
            let txid = Txid::new(Epoch::new(1), counter).unwrap();
            let body = EntryBody::Command(entry_content(counter).into());
            let entry = Entry::new(self.last_position, txid, WallTime::default(), None, body);
            self.last_position = entry.position();
            self.positions.insert(counter, self.last_position);
            let id = self.persist(Record::append(vec![entry]));
            self.pending_writes.insert(id, counter);
        }
        while self.pending_writes.len() > 32 {
            self.notifications.recv().unwrap();
            for completion in self.handle.take_completions() {
                self.on_completion(completion, progress);
            }
        }
    }

    fn persist(&mut self, record: Record) -> u64 {
        self.next_id += 1;
        let id = WriteId::new(self.next_id);
        self.handle.submit(vec![StorageCommand::Persist { id, record }]);
        self.next_id
    }

    fn on_completion(&mut self, completion: StorageCompletion, progress: &WriterProgress) {
        match completion {
            StorageCompletion::Persisted(id) => {
                let later = self.pending_writes.split_off(&(id.get() + 1));
                let persisted = std::mem::replace(&mut self.pending_writes, later);
                let Some(counter) = persisted.into_values().last() else {
                    return;
                };
                progress.last_entry_counter.store(counter, Ordering::SeqCst);
                if self.pending_checkpoint.is_none() {
                    self.submit_checkpoint(counter, progress);
                }
            }
            StorageCompletion::Staged { .. } | StorageCompletion::Sealed(_) => {}
            StorageCompletion::Checkpointed(at) => {
                progress.last_checkpoint_counter.store(at.counter(), Ordering::SeqCst);
                let at = self.pending_checkpoint.take().unwrap();
                let membership = bootstrap(1, 3, 11).membership;
                self.persist(Record::Prune(LogBase { at, membership }));
            }
            StorageCompletion::SpaceShort(_)
            | StorageCompletion::Progress(_)
            | StorageCompletion::LogRead { .. } => {}
            StorageCompletion::Failed(failure) => {
                progress.has_failed.store(true, Ordering::SeqCst);
                panic!("{failure}");
            }
        }
    }

    fn submit_checkpoint(&mut self, counter: u64, progress: &WriterProgress) {
        let at = self.positions[&counter];
        self.positions = self.positions.split_off(&(counter + 1));
        let from = progress.last_checkpoint_counter.load(Ordering::SeqCst);
        let change = |counter: u64| ItemChange {
            key: key(counter).into_bytes().into(),
            value: Some(entry_content(counter).into()),
        };
        let changes = (from + 1..=counter).map(change);
        let mut latest_changes: BTreeMap<_, _> =
            changes.map(|change| (change.key.clone(), change)).collect();
        self.checkpoint_count += 1;
        let large_checkpoints = progress.writes_large_checkpoints.load(Ordering::SeqCst);
        if large_checkpoints && self.checkpoint_count.is_multiple_of(LARGE_CHECKPOINT_PERIOD) {
            for n in 0..BALLAST_KEY_COUNT {
                let key = ballast_key(n).into_bytes().into();
                let value = Some(ballast_value(n, counter).into());
                let change = ItemChange { key, value };
                latest_changes.insert(change.key.clone(), change);
            }
        }
        self.pending_checkpoint = Some(at);
        // Submit the changes to the storage thread in parts, as a node does.
        let changes: Vec<ItemChange> = latest_changes.into_values().collect();
        let (parts, rest) = changes.split_at(changes.len() / CHANGES_PER_PART * CHANGES_PER_PART);
        let parts = parts
            .chunks(CHANGES_PER_PART)
            .map(|part| StorageCommand::CheckpointPart { at: at.txid, changes: part.to_vec() });
        let digest = Digest::new(counter);
        let checkpoint = Checkpoint { at, digest, changes: rest.to_vec() };
        self.handle.submit(parts.chain([StorageCommand::Checkpoint(checkpoint)]).collect());
    }
}

/// Checks that the data directory in a copied image contains everything that was acknowledged.
/// Opens the directory twice, to check that a restart does not change its content.
fn check_image(image: &Path, last_entry: u64, last_checkpoint: u64) -> RecoveredCounters {
    let mounted = TestMount::image("power-cut", image).unwrap();
    let dir = mounted.dir.join("node");
    if last_entry == 0 && !dir.join("journal-0000000001.zkj").exists() {
        // The power cut came before the directory was initialised.
        assert!(open_node(&dir).created);
    }
    let first = check_data_dir(&dir, last_entry, last_checkpoint);
    assert_eq!(check_data_dir(&dir, last_entry, last_checkpoint), first, "it changed by itself");
    first
}

fn check_data_dir(dir: &Path, last_entry: u64, last_checkpoint: u64) -> RecoveredCounters {
    let opened =
        open(dir, &STORAGE_OPTIONS, &bootstrap(1, 3, 12)).unwrap_or_else(|error| panic!("{error}"));
    let recovered = opened.recovered;
    let last = recovered.entries.last().map_or(recovered.base.at, Entry::position);
    let last = last.txid.counter();
    let applied = recovered.applied.txid.counter();
    assert!(last >= last_entry, "{last} of {last_entry} entries are there");
    assert!(applied >= last_checkpoint, "{applied} of {last_checkpoint} are checkpointed");
    assert_eq!(opened.digest, Digest::new(applied));
    for entry in &recovered.entries {
        let expected = EntryBody::Command(entry_content(entry.txid.counter()).into());
        assert_eq!(entry.body, expected);
    }
    let mut state = load_elements(opened.items);
    let ballast = state.split_off("l");
    let first = (applied + 1).saturating_sub(KEY_COUNT).max(1);
    let expected = (first..=applied).map(|counter| (key(counter), entry_content(counter)));
    assert_eq!(state, expected.collect(), "the state at {applied}");
    let ballast_counter = ballast.values().next().map(|value| {
        let counter = u64::from_be_bytes(value[..8].try_into().unwrap());
        let expected = (0..BALLAST_KEY_COUNT).map(|n| (ballast_key(n), ballast_value(n, counter)));
        assert!(ballast == expected.collect(), "parts of two checkpoints, or of one");
        counter
    });
    let last_ballast = ballast_counter.unwrap_or(0);
    assert!(last_ballast <= applied);
    RecoveredCounters {
        last_entry: last,
        last_checkpoint: applied,
        last_large_checkpoint: last_ballast,
    }
}

fn ballast_key(n: u64) -> String {
    format!("z-ballast/{n}")
}

fn ballast_value(n: u64, counter: u64) -> Vec<u8> {
    let bytes = if n == 0 { LARGEST_VALUE_BYTES } else { BALLAST_VALUE_BYTES };
    counter.to_be_bytes().repeat(bytes / 8)
}

fn key(counter: u64) -> String {
    format!("key/{}", counter % KEY_COUNT)
}

fn entry_content(counter: u64) -> Vec<u8> {
    let mut bytes = counter.to_be_bytes().to_vec();
    bytes.resize(8 + (counter as usize * 37) % 700, counter as u8);
    bytes
}
