//! Fuzz target for the reader of a history directory.

use crate::input::{FuzzInput, split_length_prefixed};
use std::fs;
use std::path::Path;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Digest, Epoch, Revision, Txid, WallTime};
use zabkeeper_core::zab::{Entry, EntryBody, Position, SUPPORTED_VERSIONS};
use zabkeeper_server::backup::write_tree;
use zabkeeper_server::recorder::{
    History, HistoryError, LogEncoder, Mark, Point, Replay, base_path, log_path,
};
use zabkeeper_tree::store::Store;

const MAX_STEPS: usize = 40;

/// Each part of the input is a step of `Recorder::step`. A replay must give exactly the state
/// that was recorded, or an error. Without damage, it must succeed.
pub fn history_files(input: &[u8]) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut recorder = Recorder::new(dir.path());
    split_length_prefixed(input).take(MAX_STEPS).for_each(|step| recorder.step(step));
    recorder.save_pair();
    let history = History::open(dir.path()).expect("the files belong to one ensemble");
    for (revision, digest) in (0..).zip(recorder.digests) {
        let time = WallTime::from_millis(revision);
        match replay(&history, Point::Revision(Revision::new(revision))) {
            Ok(found) => assert_eq!(found, (revision, digest)),
            Err(error) => assert!(recorder.is_damaged, "{error}"),
        }
        let by_time = replay(&history, Point::Time(time));
        assert!(recorder.is_damaged || by_time.is_ok_and(|found| found == (revision, digest)));
    }
}

fn replay(history: &History, point: Point) -> Result<(u64, Digest), HistoryError> {
    let state = Replay::start(history.range_at(point)?, point, &mut |_, _| Ok(()))?.into_state();
    Ok((state.header.revision, state.store.digest()))
}

/// Writes files whose checksums and chain digests are valid, unless a step damages their bytes.
struct Recorder<'a> {
    dir: &'a Path,
    store: Store,
    position: Position,
    /// The digest of each revision.
    digests: Vec<Digest>,
    base_revision: u64,
    base: Vec<u8>,
    log: Vec<u8>,
    encoder: LogEncoder,
    is_damaged: bool,
}

impl<'a> Recorder<'a> {
    fn new(dir: &'a Path) -> Self {
        let mut recorder = Self {
            dir,
            store: Store::empty(),
            position: Position::ZERO,
            digests: vec![Digest::ZERO],
            base_revision: 0,
            base: Vec::new(),
            log: Vec::new(),
            encoder: LogEncoder::default(),
            is_damaged: false,
        };
        recorder.store.set_feature_level(SUPPORTED_VERSIONS.newest());
        recorder.begin_pair();
        recorder
    }

    /// The first bytes from 240 on are no commands, so the corpus of `tree_commands` works here.
    fn step(&mut self, step: &[u8]) {
        let mut input = FuzzInput(step);
        match input.next_byte() {
            ..240 => self.append(step),
            240..244 => {
                self.save_pair();
                self.begin_pair();
            }
            kind => self.damage(kind, input),
        }
    }

    fn append(&mut self, command: &[u8]) {
        let revision = self.position.revision.get() + 1;
        let txid = Txid::new(Epoch::new(1), revision).expect("a counter above 0");
        let body = EntryBody::Command(command.into());
        let entry = Entry::new(self.position, txid, WallTime::from_millis(revision), None, body);
        self.position = entry.position();
        if Store::supports(command) {
            self.store.apply(self.position.meta(), &command.into());
        } else {
            self.is_damaged = true;
        }
        self.digests.push(self.store.digest());
        self.log.extend(self.encoder.encode_batch(vec![entry], &self.mark()));
    }

    fn damage(&mut self, kind: u8, mut input: FuzzInput<'_>) {
        self.is_damaged = true;
        let number = input.next_number();
        let mut mark = self.mark();
        match kind {
            244 => self.log.truncate(self.log.len().saturating_sub(number as usize)),
            245 => self.base.truncate(number as usize),
            246 => self.log.iter_mut().rev().skip(number as usize).take(1).for_each(|it| *it ^= 1),
            247 => mark.position.revision = Revision::new(number),
            248 => mark.time = WallTime::from_millis(number),
            249 => mark.digest = Some(Digest::new(number)),
            _ => self.encoder.encode_block(number as u8, input.0, &mut self.log),
        }
        if input.next_bool() {
            self.log.extend(self.encoder.encode_batch(Vec::new(), &mark));
        }
    }

    fn mark(&self) -> Mark {
        Mark {
            position: self.position,
            time: self.position.time,
            digest: Some(self.store.digest()),
        }
    }

    fn begin_pair(&mut self) {
        self.base_revision = self.position.revision.get();
        let header = serde_json::from_value(serde_json::json!({
            "revision": self.base_revision,
            "last": [1, self.base_revision],
            "time_ms": self.position.time.as_millis(),
            "digest": self.store.digest().get(),
            "feature_level": self.store.feature_level().get(),
            "node": "n1",
        }));
        self.base.clear();
        write_tree(&mut self.store, &header.expect("a header"), &mut self.base).expect("memory");
        self.log = self.encoder.encode_start("ensemble", &self.mark());
    }

    /// An empty base stands for one that was never finished.
    fn save_pair(&self) {
        fs::write(log_path(self.dir, self.base_revision), &self.log).expect("a log");
        if !self.base.is_empty() {
            fs::write(base_path(self.dir, self.base_revision), &self.base).expect("a base");
        }
    }
}
