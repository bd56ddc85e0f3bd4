//! What holds with both engines: checkpoints, snapshots, damage, and the change of the engine.

use crate::support::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use zabkeeper_core::types::Digest;
use zabkeeper_core::zab::{Entry, LogBase, Position, Record};
use zabkeeper_runtime_mio::storage::StorageEngine::{self, Sled, Tables};
use zabkeeper_runtime_mio::storage::{DiskStorage, OpenError, Options, open};

type Model = BTreeMap<String, Vec<u8>>;

/// Around the size at which sled's entries are split.
const VALUE_SIZES: [usize; 8] = [0, 1, 100, 16_383, 16_384, 16_385, 32_768, 50_000];

struct Node {
    dir: ScratchDir,
    rng: StdRng,
    entries: Vec<Entry>,
    /// The state after each checkpoint. Its digest is its index.
    states: Vec<Model>,
}

impl Node {
    fn new(seed: u64, engine: StorageEngine) -> Self {
        let (dir, entries) = (ScratchDir::new("engines"), make_entries(Position::ZERO, 1, 40, 1));
        let mut store = open_with(&dir, engine).store;
        store.append(&Record::append(entries.clone())).unwrap();
        store.close().unwrap();
        Self { dir, rng: StdRng::seed_from_u64(seed), entries, states: vec![Model::new()] }
    }

    fn random_change(&mut self) -> (String, Option<Vec<u8>>) {
        let prefix = "k".repeat([0, 1, 1_023, 1_024, 30_000][self.rng.random_range(0..5)]);
        let size = VALUE_SIZES[self.rng.random_range(0..VALUE_SIZES.len())];
        let value = self.rng.random_bool(0.7).then(|| vec![self.rng.random_range(0..2); size]);
        (prefix + ["", "a", "b"][self.rng.random_range(0..3)], value)
    }

    /// Writes a checkpoint in two parts, in which keys may repeat.
    fn checkpoint(&mut self, store: &mut DiskStorage, extra: &[(&str, Option<Vec<u8>>)]) {
        let changes: Vec<_> = (0..12).map(|_| self.random_change()).collect();
        let changes = changes.iter().map(|(key, value)| (key.as_str(), value.clone()));
        let changes: Vec<_> = changes.chain(extra.iter().cloned()).collect();
        let mut state = self.states.last().unwrap().clone();
        for (key, value) in changes.clone() {
            match value {
                Some(value) => state.insert(key.to_owned(), value),
                None => state.remove(key),
            };
        }
        let at = self.entries[self.states.len()].position();
        let mut checkpoint = make_checkpoint(at, self.states.len() as u64, &changes);
        let rest = checkpoint.changes.split_off(6);
        store.generations().checkpoint_part(at.txid, &checkpoint.changes).unwrap();
        checkpoint.changes = rest;
        store.checkpoint(&checkpoint).unwrap();
        self.states.push(state);
    }

    #[track_caller]
    fn open(&self, engine: StorageEngine) -> DiskStorage {
        let opened = open_with(&self.dir, engine);
        assert_eq!(opened.digest, Digest::new(self.states.len() as u64 - 1));
        assert!(load_elements(opened.items) == *self.states.last().unwrap());
        let files = list_files(&self.dir);
        assert_eq!(files.iter().any(|name| name.ends_with("/keys/db")), engine == Sled);
        assert!(engine == Tables || !files.iter().any(|name| name.ends_with(".zkt")));
        opened.store
    }
}

#[test]
#[ignore = "needs time"]
fn state_equals_its_model_through_restarts_and_changes_of_the_engine() {
    for seed in 0..2 {
        let mut node = Node::new(seed, Sled);
        for engine in [Sled, Sled, Tables, Sled, Tables] {
            let mut store = node.open(engine);
            (0..2).for_each(|_| node.checkpoint(&mut store, &[]));
            // The start drops a part whose checkpoint has not ended.
            let part = make_checkpoint(Position::ZERO, 0, &[("lost", Some(vec![1; 100_000]))]);
            let at = node.entries[39].txid;
            store.generations().checkpoint_part(at, &part.changes).unwrap();
        }
        node.open(Sled);
    }
}

#[test]
fn directory_keeps_its_engine_without_a_setting_and_through_a_snapshot() {
    let node = Node::new(1, Sled);
    let mut store = open_node(&node.dir).store;
    let (at, digest) = (make_entries(Position::ZERO, 2, 50, 1)[49].position(), Digest::new(7));
    let items = [item("b", &vec![2; 1 << 20]), item("a", b"1")];
    store.generations().begin_snapshot(1).unwrap();
    store.generations().stage_part(1, &items).unwrap();
    store.generations().seal_snapshot(1, at, digest).unwrap();
    let base = LogBase { at, membership: bootstrap(1, 3, 11).membership };
    store.append(&Record::Install { base, stage: 1, digest }).unwrap();
    store.close().unwrap();
    let expected = Model::from([("a".into(), b"1".to_vec()), ("b".into(), vec![2; 1 << 20])]);
    assert!(load_elements(open_node(&node.dir).items) == expected);
    assert!(node.dir.join("state-0000000001/keys/db").exists());
}

/// The index of the state that the directory has, or `None` if its damage is reported.
fn read_damaged(dir: &Path, states: &[Model]) -> Option<usize> {
    let opened = match open(dir, &Options::default(), &bootstrap(1, 3, 11)) {
        Ok(opened) => opened,
        Err(OpenError::Damaged(_)) => return None,
        Err(error) => panic!("{error}"),
    };
    let index = opened.digest.get() as usize;
    assert!(try_load_elements(opened.items).ok()? == states[index], "a mixed state");
    Some(index)
}

/// An earlier state is harmless, because the start checks that the log continues it.
#[test]
#[ignore = "needs minutes"]
fn damage_is_reported_or_leaves_a_whole_state() {
    for engine in [Tables, Sled] {
        let mut node = Node::new(2, engine);
        let mut store = node.open(engine);
        for round in 0..4 {
            node.checkpoint(&mut store, &[("large", Some(vec![round; 1 << 20]))]);
        }
        store.close().unwrap();
        let mut files = list_files(&node.dir);
        files.retain(|name| name.ends_with("/keys/db") || name.ends_with(".zkt"));
        let mut noticed = 0;
        // The share of sled's file that holds live data depends on the timing of its threads.
        for round in 0..200 {
            if round >= 40 && noticed >= 10 {
                break;
            }
            let copy = ScratchDir::new("damaged");
            for name in list_files(&node.dir).iter().filter(|name| !name.starts_with("reserve")) {
                let (from, to) = (node.dir.join(name), copy.join(name));
                if from.is_dir() { fs::create_dir(to) } else { fs::copy(from, to).map(drop) }
                    .unwrap();
            }
            let file = copy.join(&files[round % files.len()]);
            let mut bytes = fs::read(&file).unwrap();
            let offset = node.rng.random_range(0..bytes.len());
            match round % 3 {
                0 => bytes.truncate(offset),
                1 => bytes[offset] ^= 1,
                _ => bytes[offset..].iter_mut().take(4096).for_each(|byte| *byte = !*byte),
            }
            fs::write(&file, bytes).unwrap();
            noticed += usize::from(read_damaged(&copy, &node.states) != Some(4));
        }
        assert!(noticed >= 10, "only {noticed} cases have hit data of {engine}");
    }
}

#[test]
fn entries_that_sled_has_lost_or_changed_are_reported() {
    for value in [None, Some("other")] {
        let mut node = Node::new(3, Sled);
        let mut store = node.open(Sled);
        node.checkpoint(&mut store, &[("key", Some(b"value".to_vec()))]);
        store.close().unwrap();
        let path = node.dir.join("state-0000000000/keys");
        let config = sled::Config::new().path(path).segment_size(2 << 20).flush_every_ms(None);
        // sled releases its lock only when its last background job ends.
        let db =
            std::iter::repeat_with(|| config.open()).take(100_000).find_map(Result::ok).unwrap();
        assert!(db.fetch_and_update("ekey", |_| value).unwrap().is_some());
        db.flush().unwrap();
        drop((db, config));
        assert_eq!(read_damaged(&node.dir, &node.states), None);
    }
}
