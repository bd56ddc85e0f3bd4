//! Tests that storage waits for free space, without an error, if other programs fill the disk. The
//! tests mount small file systems, so they must run as root.

mod storage_common;

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use storage_common::*;
use zabkeeper_core::words::{Digest, Txid, WriteId};
use zabkeeper_core::zab::{Entry, Position, Record};
use zabkeeper_runtime_mio::storage::{Completion, StorageCommand, StorageHandle, StorageThread};

/// Time limit for every step of a test. It is long enough for a slow machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// A file that uses all free space, as if another program had written it.
struct Filler(PathBuf);

impl Filler {
    fn fill(dir: &Path) -> Self {
        let path = dir.join("other-program");
        let mut file = File::options().append(true).create(true).open(&path).unwrap();
        for size in [1 << 20, 1 << 12] {
            while file.write_all(&vec![7; size]).is_ok() {}
        }
        Self(path)
    }

    fn free(self) {
        fs::remove_file(self.0).unwrap();
    }
}

/// The storage threads of a data directory, and the completions that they have reported.
struct Node {
    handle: StorageHandle,
    told: Receiver<()>,
    done: Vec<Completion>,
}

impl Node {
    fn start(dir: &Path) -> Self {
        let (tell, told) = channel();
        let notify = move || _ = tell.send(());
        let handle = StorageThread::spawn(open_node(dir).store, notify).unwrap();
        Self { handle, told, done: Vec::new() }
    }

    fn log(&self, id: u64, entries: &[Entry]) {
        let record = Record::append(entries.to_vec());
        self.handle.submit(vec![StorageCommand::Persist { id: WriteId::new(id), record }]);
    }

    fn save(&self, at: Position, changes: &[(&str, Option<Vec<u8>>)]) {
        let checkpoint = checkpoint(at, 1, changes);
        self.handle.submit(vec![StorageCommand::Checkpoint(checkpoint)]);
    }

    fn wait(&mut self, what: &Completion) {
        while !self.has(what) {
            self.told.recv_timeout(PATIENCE).unwrap_or_else(|_| panic!("no {what:?}"));
        }
    }

    fn has(&mut self, what: &Completion) -> bool {
        self.done.extend(self.handle.completions());
        let failed = self.done.iter().find(|one| matches!(one, Completion::Failed(_)));
        assert_eq!(failed, None);
        self.done.contains(what)
    }

    fn stop(self) {
        let failed = |one: &Completion| matches!(one, Completion::Failed(_));
        assert_eq!(self.handle.stop().into_iter().find(failed), None);
    }
}

fn saved(at: Txid) -> Completion {
    Completion::Checkpointed(at)
}

#[test]
#[ignore = "needs mounts"]
fn a_journal_without_space_waits_until_there_is_some() {
    let small = Mounted::tmpfs("journal-waits", "size=64m");
    let mut node = Node::start(&small.dir);
    let filler = Filler::fill(&small.dir);
    // The threads notice the lack of space even if nothing is written.
    node.wait(&Completion::SpaceShort(true));
    let entries = chain(Position::ZERO, 1, 4000, 16_000);
    node.log(1, &entries[..100]);
    node.wait(&Completion::Persisted(WriteId::new(1)));
    for (n, part) in (2..).zip(entries[100..].chunks(100)) {
        node.log(n, part);
    }
    assert!(!node.has(&Completion::Persisted(WriteId::new(40))), "64 MB on a full disk");
    // The threads can stop even though they are waiting for disk space. Stopping them is not
    // reported as an error.
    let Node { handle, .. } = node;
    let done = handle.stop();
    assert!(!done.iter().any(|one| matches!(one, Completion::Failed(_))), "{done:?}");
    filler.free();
    let found = open_node(&small.dir).recovered.entries;
    assert!(found.len() >= 100 && found[..] == entries[..found.len()], "{}", found.len());
}

#[test]
#[ignore = "needs mounts"]
fn checkpoints_and_merges_go_on_when_space_is_freed() {
    let small = Mounted::tmpfs("state-waits", "size=160m");
    let mut node = Node::start(&small.dir);
    let entries = chain(Position::ZERO, 1, 40, 10);
    node.log(1, &entries);
    let value = |n: usize| Some(vec![n as u8; 1 << 20]);
    let names: Vec<String> = (0..48).map(|n| format!("{n:02}")).collect();
    let changes: Vec<_> = names.iter().map(|name| (name.as_str(), value(1))).collect();
    node.save(entries[0].position(), &changes);
    node.wait(&saved(entries[0].txid));
    let filler = Filler::fill(&small.dir);
    // The second checkpoint is as large as the first one, and does not fit into the reserved space.
    node.save(entries[1].position(), &changes);
    node.wait(&Completion::SpaceShort(true));
    node.wait(&Completion::Progress(0));
    assert!(!node.has(&saved(entries[1].txid)));
    filler.free();
    node.wait(&saved(entries[1].txid));
    node.wait(&Completion::SpaceShort(false));
    node.stop();
    assert_eq!(load(open_node(&small.dir).items).len(), 48);
}

#[test]
#[ignore = "needs mounts"]
fn a_discarded_snapshot_releases_its_space_on_a_full_disk() {
    let small = Mounted::tmpfs("snapshot-gives-up", "size=160m");
    let mut node = Node::start(&small.dir);
    node.handle.submit(vec![StorageCommand::StageOpen(1)]);
    for n in 0..300 {
        let items = vec![item(&format!("{n:03}"), &vec![7; 1 << 20])];
        node.handle.submit(vec![StorageCommand::Stage { stage: 1, items }]);
    }
    node.wait(&Completion::SpaceShort(true));
    node.done.retain(|done| *done != Completion::Progress(0));
    node.wait(&Completion::Progress(0));
    node.handle.submit(vec![StorageCommand::StageDrop(1)]);
    node.wait(&Completion::SpaceShort(false));
    node.stop();
}

#[test]
#[ignore = "needs mounts"]
fn a_node_starts_on_a_full_disk_and_deletes_give_space_back() {
    restart_on_a_full_disk("restart", 1);
}

#[test]
#[ignore = "needs mounts"]
fn a_node_starts_on_a_full_disk_again_and_again() {
    restart_on_a_full_disk("restarts", 12);
}

/// Restarts a node repeatedly. Before each restart, another program uses all free space.
fn restart_on_a_full_disk(name: &str, restarts: usize) {
    let small = Mounted::tmpfs(name, "size=256m");
    let entries = chain(Position::ZERO, 1, 40, 1000);
    let names: Vec<String> = (0..60).map(|n| format!("{n:02}")).collect();
    let all = |value: Option<usize>| -> Vec<_> {
        names.iter().map(|name| (name.as_str(), value.map(|size| vec![1; size]))).collect()
    };
    let mut node = Node::start(&small.dir);
    node.log(1, &entries[..20]);
    node.save(entries[0].position(), &all(Some(1 << 20)));
    node.wait(&saved(entries[0].txid));
    let state = || -> u64 {
        let files = fs::read_dir(small.dir.join("state-0000000000")).unwrap();
        files.map(|file| file.unwrap().metadata().map_or(0, |it| it.len())).sum()
    };
    for (life, entry) in (1..).zip(&entries[1..=restarts]) {
        Filler::fill(&small.dir);
        node.wait(&Completion::SpaceShort(true));
        node.stop();
        Filler::fill(&small.dir);
        node = Node::start(&small.dir);
        let at = entry.position();
        node.save(at, &[("small", Some(vec![life; 1000]))]);
        node.wait(&saved(at.txid));
    }
    node.log(2, &entries[20..]);
    node.wait(&Completion::Persisted(WriteId::new(2)));
    let at = entries[20].position();
    node.save(at, &all(None));
    node.wait(&saved(at.txid));
    let begun = std::time::Instant::now();
    while state() > 4 << 20 {
        assert!(begun.elapsed() < PATIENCE, "{} bytes are still there", state());
        std::thread::sleep(Duration::from_millis(10));
    }
    node.stop();
    let opened = open_node(&small.dir);
    assert_eq!((opened.recovered.applied, opened.digest), (at, Digest::new(1)));
    assert_eq!(load(opened.items).keys().collect::<Vec<_>>(), ["small"]);
}
