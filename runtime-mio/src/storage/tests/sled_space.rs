//! Tests that sled's segments are cleaned when its file is far larger than the data, and only then.

use super::state::{
    ModelChanges, StateModel, collect_elements, key, position, to_change_list, value,
    write_checkpoint,
};
use crate::storage::state::element::element_digest;
use crate::storage::state::engine::{create_store, open_store};
use crate::storage::state::flush_size::FlushPacer;
use crate::storage::state::generations::Generations;
use crate::storage::state::key_store::StorageEngine;
use crate::storage::state::manifest::generation_name;
use crate::storage::state::sled_db::copy_for_reading;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fs;
use tempfile::TempDir;
use zabkeeper_core::types::Digest;
use zabkeeper_core::zab::SnapshotItem;

const MIB: u64 = 1 << 20;
const VALUE_BYTES: usize = 100_000;
/// So many values need a file of more than 16 MiB, which is large enough to be cleaned.
const KEY_COUNT: u64 = 200;

struct SledState {
    generations: Generations,
    model: StateModel,
    last_checkpoint: u64,
    dir: TempDir,
}

impl SledState {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pacer = FlushPacer::default();
        let mut store = create_store(dir.path(), 0, StorageEngine::Sled, pacer).unwrap();
        store.publish().unwrap();
        let generations = Generations::new(dir.path(), store, 0);
        Self { generations, model: StateModel::new(), last_checkpoint: 0, dir }
    }

    /// Opens the state again, and reads it as a start does.
    fn restart(self) -> Self {
        let Self { generations, model, last_checkpoint, dir } = self;
        drop(generations);
        let store = open_store(dir.path(), 0).unwrap();
        assert!(collect_elements(store.items().unwrap()).unwrap() == model);
        Self { generations: Generations::new(dir.path(), store, 0), model, last_checkpoint, dir }
    }

    /// Sets the keys that have a size, and removes the others.
    fn checkpoint(&mut self, changes: impl IntoIterator<Item = (u64, Option<usize>)>) {
        self.last_checkpoint += 1;
        let n = self.last_checkpoint;
        let changes = changes.into_iter();
        let changes = changes.map(|(k, size)| (key(k), size.map(|size| value(k, n, size))));
        write_checkpoint(&mut self.generations, &mut self.model, n, changes.collect());
    }

    fn fill(&mut self) {
        self.checkpoint((0..KEY_COUNT).map(|k| (k, Some(VALUE_BYTES))));
    }

    /// Removes all but each twentieth key, so that the rest is spread over many segments.
    fn remove_most_keys(&mut self) {
        self.checkpoint((0..KEY_COUNT).filter(|k| k % 20 != 0).map(|k| (k, None)));
    }

    fn is_cleaning_after_a_change(&mut self) -> bool {
        self.checkpoint([(0, Some(VALUE_BYTES))]);
        self.generations.compact_step().unwrap()
    }

    fn file_bytes(&self) -> u64 {
        let file = self.dir.path().join(generation_name(0)).join("keys/db");
        fs::metadata(file).unwrap().len()
    }

    fn assert_intact_after_kill(&self) {
        let (copy, name) = (tempfile::tempdir().unwrap(), generation_name(0));
        copy_for_reading(&self.dir.path().join(&name), &copy.path().join(&name)).unwrap();
        let store = open_store(copy.path(), 0).unwrap();
        assert_eq!(store.meta().applied, position(self.last_checkpoint));
        assert!(collect_elements(store.items().unwrap()).unwrap() == self.model);
    }
}

#[test]
#[ignore = "needs minutes"]
fn few_keys_that_seldom_change_do_not_keep_a_segment_each() {
    let mut state = SledState::new();
    let mut rng = StdRng::seed_from_u64(1);
    let mut largest_file_bytes = 0;
    for round in 0..100 {
        let frequent = (0..85).map(|_| (rng.random_range(0..125), Some(8 << 10)));
        let large = (200..206).map(|k| (k, Some(VALUE_BYTES)));
        let lasting = (0..20).map(|k| (1000 + 20 * round + k, Some(256)));
        state.checkpoint(frequent.chain(large).chain(lasting));
        while state.generations.compact_step().unwrap() {}
        largest_file_bytes = largest_file_bytes.max(state.file_bytes());
    }
    // Without cleaning, the file reaches about 90 MiB.
    assert!(largest_file_bytes < 50 * MIB, "{largest_file_bytes}");
    state.assert_intact_after_kill();
}

#[test]
#[ignore = "needs minutes"]
fn cleaning_survives_a_kill_at_every_step() {
    let mut state = SledState::new();
    state.fill();
    state.remove_most_keys();
    let mut steps = 0;
    for _ in 0..3 {
        state.checkpoint((0..10).map(|k| (k, Some(VALUE_BYTES))));
        while state.generations.compact_step().unwrap() {
            state.assert_intact_after_kill();
            steps += 1;
        }
    }
    assert!(steps > 3, "{steps} steps");
}

#[test]
#[ignore = "needs time"]
fn size_of_the_data_is_known_after_checkpoints_and_starts() {
    let mut state = SledState::new();
    state.fill();
    assert!(state.file_bytes() > 16 * MIB);
    assert!(!state.is_cleaning_after_a_change());
    let mut state = state.restart();
    assert!(!state.is_cleaning_after_a_change());
    state.remove_most_keys();
    assert!(state.is_cleaning_after_a_change());
    assert!(state.restart().is_cleaning_after_a_change());
}

#[test]
#[ignore = "needs time"]
fn size_of_the_data_is_known_after_a_snapshot() {
    let mut state = SledState::new();
    let item = |k| SnapshotItem { key: key(k).into(), value: value(k, 0, VALUE_BYTES).into() };
    let items: Vec<SnapshotItem> = (0..KEY_COUNT).map(item).collect();
    let digests = items.iter().map(|item| element_digest(&item.key, &item.value));
    let digest = digests.fold(Digest::ZERO, Digest::plus);
    state.generations.begin_snapshot(1).unwrap();
    state.generations.stage_part(1, &items).unwrap();
    state.generations.seal_snapshot(1, position(1), digest).unwrap();
    state.generations.adopt_snapshot(1).unwrap();
    state.last_checkpoint = 1;
    assert!(!state.is_cleaning_after_a_change());
    state.remove_most_keys();
    assert!(state.is_cleaning_after_a_change());
}

#[test]
#[ignore = "needs time"]
fn cleaning_waits_for_the_end_of_a_checkpoint() {
    let mut state = SledState::new();
    state.fill();
    state.remove_most_keys();
    state.checkpoint([(0, Some(VALUE_BYTES))]);
    let part = to_change_list(&ModelChanges::from([(key(0), None)]));
    state.generations.checkpoint_part(position(state.last_checkpoint + 1).txid, &part).unwrap();
    assert!(!state.generations.compact_step().unwrap());
    assert!(state.is_cleaning_after_a_change());
}
