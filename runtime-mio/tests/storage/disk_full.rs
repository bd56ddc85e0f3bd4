//! Tests that storage waits for free space, without an error, if other programs fill the disk. The
//! tests mount small file systems, so they must run as root.

use crate::support::*;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use zabkeeper_core::types::{Digest, Txid, WriteId};
use zabkeeper_core::zab::{Entry, Position, Record};
use zabkeeper_runtime_mio::storage::{
    StorageCommand, StorageCompletion, StorageEngine, StorageHandle, StorageThread,
};

/// Time limit for every step of a test. It is long enough for a slow machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// A file that uses all free space, as if another program had written it.
struct FillerFile(PathBuf);

impl FillerFile {
    fn fill(dir: &Path) -> Self {
        let path = dir.join("other-program");
        let mut file = File::options().append(true).create(true).open(&path).unwrap();
        for size in [1 << 20, 1 << 12] {
            while file.write_all(&vec![7; size]).is_ok() {}
        }
        Self(path)
    }

    fn release(&self, bytes: u64) {
        let file = File::options().write(true).open(&self.0).unwrap();
        file.set_len(file.metadata().unwrap().len() - bytes).unwrap();
    }

    fn remove(self) {
        fs::remove_file(self.0).unwrap();
    }
}

/// The storage threads of a data directory, and the completions that they have reported.
struct TestStorage {
    handle: StorageHandle,
    notifications: Receiver<()>,
    completions: Vec<StorageCompletion>,
}

impl TestStorage {
    fn start(dir: &Path) -> Self {
        let (notifier, notifications) = channel();
        let notify = move || _ = notifier.send(());
        let handle = StorageThread::spawn(open_node(dir).store, notify).unwrap();
        Self { handle, notifications, completions: Vec::new() }
    }

    fn append_entries(&self, id: u64, entries: &[Entry]) {
        let record = Record::append(entries.to_vec());
        self.handle.submit(vec![StorageCommand::Persist { id: WriteId::new(id), record }]);
    }

    fn submit_checkpoint(&self, at: Position, changes: &[(&str, Option<Vec<u8>>)]) {
        let checkpoint = make_checkpoint(at, 1, changes);
        self.handle.submit(vec![StorageCommand::Checkpoint(checkpoint)]);
    }

    fn wait_for(&mut self, expected: &StorageCompletion) {
        while !self.has_completed(expected) {
            self.notifications
                .recv_timeout(STEP_TIMEOUT)
                .unwrap_or_else(|_| panic!("no {expected:?}"));
        }
    }

    fn has_completed(&mut self, expected: &StorageCompletion) -> bool {
        self.completions.extend(self.handle.take_completions());
        let failed = self
            .completions
            .iter()
            .find(|completion| matches!(completion, StorageCompletion::Failed(_)));
        assert_eq!(failed, None);
        self.completions.contains(expected)
    }

    fn stop(self) {
        let failed =
            |completion: &StorageCompletion| matches!(completion, StorageCompletion::Failed(_));
        assert_eq!(self.handle.stop().into_iter().find(failed), None);
    }
}

fn checkpointed(at: Txid) -> StorageCompletion {
    StorageCompletion::Checkpointed(at)
}

#[test]
#[ignore = "needs mounts"]
fn journal_waits_for_space_on_a_full_disk() {
    let small_fs = TestMount::tmpfs("journal-waits", "size=64m");
    let mut node = TestStorage::start(&small_fs.dir);
    let filler = FillerFile::fill(&small_fs.dir);
    // The threads notice the lack of space even if nothing is written.
    node.wait_for(&StorageCompletion::SpaceShort(true));
    let entries = make_entries(Position::ZERO, 1, 4000, 16_000);
    node.append_entries(1, &entries[..100]);
    node.wait_for(&StorageCompletion::Persisted(WriteId::new(1)));
    for (n, part) in (2..).zip(entries[100..].chunks(100)) {
        node.append_entries(n, part);
    }
    assert!(
        !node.has_completed(&StorageCompletion::Persisted(WriteId::new(40))),
        "64 MB on a full disk"
    );
    // The threads can stop even though they are waiting for disk space. Stopping them is not
    // reported as an error.
    let TestStorage { handle, .. } = node;
    let completions = handle.stop();
    assert!(
        !completions.iter().any(|completion| matches!(completion, StorageCompletion::Failed(_))),
        "{completions:?}"
    );
    filler.remove();
    let recovered = open_node(&small_fs.dir).recovered.entries;
    assert!(
        recovered.len() >= 100 && recovered[..] == entries[..recovered.len()],
        "{}",
        recovered.len()
    );
}

#[test]
#[ignore = "needs mounts"]
fn checkpoints_and_compactions_resume_when_space_is_freed() {
    let small_fs = TestMount::tmpfs("state-waits", "size=160m");
    let mut node = TestStorage::start(&small_fs.dir);
    let entries = make_entries(Position::ZERO, 1, 40, 10);
    node.append_entries(1, &entries);
    let value = |n: usize| Some(vec![n as u8; 1 << 20]);
    let names: Vec<String> = (0..48).map(|n| format!("{n:02}")).collect();
    let changes: Vec<_> = names.iter().map(|name| (name.as_str(), value(1))).collect();
    node.submit_checkpoint(entries[0].position(), &changes);
    node.wait_for(&checkpointed(entries[0].txid));
    let filler = FillerFile::fill(&small_fs.dir);
    // The second checkpoint is as large as the first one, and does not fit into the reserved space.
    node.submit_checkpoint(entries[1].position(), &changes);
    node.wait_for(&StorageCompletion::SpaceShort(true));
    node.wait_for(&StorageCompletion::Progress(0));
    assert!(!node.has_completed(&checkpointed(entries[1].txid)));
    filler.remove();
    node.wait_for(&checkpointed(entries[1].txid));
    node.wait_for(&StorageCompletion::SpaceShort(false));
    node.stop();
    assert_eq!(load_elements(open_node(&small_fs.dir).items).len(), 48);
}

#[test]
#[ignore = "needs mounts"]
fn sled_waits_for_space_and_loses_nothing_if_it_is_stopped_meanwhile() {
    let small_fs = TestMount::tmpfs("sled-waits", "size=512m");
    drop(open_with(&small_fs.dir, StorageEngine::Sled));
    let mut node = TestStorage::start(&small_fs.dir);
    let entries = make_entries(Position::ZERO, 1, 40, 10);
    node.append_entries(1, &entries);
    node.wait_for(&StorageCompletion::Persisted(WriteId::new(1)));
    let names: Vec<String> = (0..40).map(|n| format!("{n:02}")).collect();
    let changes = |round: usize| -> Vec<_> {
        names.iter().map(|name| (name.as_str(), Some(vec![round as u8; 1 << 20]))).collect()
    };
    for (round, entry) in entries.iter().enumerate().take(2) {
        let filler = FillerFile::fill(&small_fs.dir);
        node.completions.clear();
        node.submit_checkpoint(entry.position(), &changes(round));
        node.wait_for(&StorageCompletion::SpaceShort(true));
        // The state thread may use up all of the reserve but the share of the journal and the start.
        // That opens sled about a hundred times, so the time limit applies to each MiB.
        for remaining_mib in (8..32_u64).rev() {
            let started_at = std::time::Instant::now();
            while small_fs.dir.join("reserve").metadata().unwrap().len() > remaining_mib << 20 {
                assert!(!node.has_completed(&checkpointed(entry.txid)), "80 MB on a full disk");
                assert!(started_at.elapsed() < STEP_TIMEOUT, "the reserve is not used");
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        assert!(!node.has_completed(&checkpointed(entry.txid)), "80 MB on a full disk");
        if round == 0 {
            filler.remove();
            node.wait_for(&checkpointed(entry.txid));
            node.wait_for(&StorageCompletion::SpaceShort(false));
        }
    }
    node.stop();
    fs::remove_file(small_fs.dir.join("other-program")).unwrap();
    let opened = open_node(&small_fs.dir);
    let round = entries.iter().position(|it| it.position() == opened.recovered.applied).unwrap();
    let values: Vec<_> = load_elements(opened.items).into_values().collect();
    assert!(values == vec![vec![round as u8; 1 << 20]; 40]);

    drop(opened.store);
    FillerFile::fill(&small_fs.dir);
    assert_eq!(load_elements(open_node(&small_fs.dir).items).len(), 40);
}

#[test]
#[ignore = "needs mounts"]
fn sled_is_not_cleaned_while_space_is_low() {
    let small_fs = TestMount::tmpfs("sled-cleaning", "size=512m");
    drop(open_with(&small_fs.dir, StorageEngine::Sled));
    let mut node = TestStorage::start(&small_fs.dir);
    let entries = make_entries(Position::ZERO, 1, 5, 10);
    node.append_entries(1, &entries);
    let mut checkpoint = |index: usize, bytes: usize| {
        let change = ("key", Some(vec![index as u8; bytes]));
        node.submit_checkpoint(entries[index].position(), &[change]);
        node.wait_for(&checkpointed(entries[index].txid));
    };
    // The first cleaning creates a tree of this name.
    let was_cleaned = || {
        let file = fs::read(small_fs.dir.join("state-0000000000/keys/db")).unwrap();
        file.windows(7).any(|bytes| bytes == b"cleaner")
    };
    checkpoint(0, 10 << 20);
    let filler = FillerFile::fill(&small_fs.dir);
    filler.release(40 << 20);
    // A step of cleaning follows its checkpoint, so it has ended when the next checkpoint has.
    checkpoint(1, 100);
    checkpoint(2, 100);
    assert!(!was_cleaned());
    filler.remove();
    checkpoint(3, 100);
    checkpoint(4, 100);
    assert!(was_cleaned());
    node.stop();
}

#[test]
#[ignore = "needs mounts"]
fn a_discarded_snapshot_releases_its_space_on_a_full_disk() {
    discard_a_snapshot_on_a_full_disk(StorageEngine::Tables);
    discard_a_snapshot_on_a_full_disk(StorageEngine::Sled);
}

fn discard_a_snapshot_on_a_full_disk(engine: StorageEngine) {
    let small_fs = TestMount::tmpfs("snapshot-gives-up", "size=160m");
    drop(open_with(&small_fs.dir, engine));
    let mut node = TestStorage::start(&small_fs.dir);
    node.handle.submit(vec![StorageCommand::StageOpen(1)]);
    for n in 0..300 {
        let items = vec![item(&format!("{n:03}"), &vec![7; 1 << 20])];
        node.handle.submit(vec![StorageCommand::Stage { stage: 1, items }]);
    }
    node.wait_for(&StorageCompletion::SpaceShort(true));
    node.completions.retain(|completion| *completion != StorageCompletion::Progress(0));
    node.wait_for(&StorageCompletion::Progress(0));
    node.handle.submit(vec![StorageCommand::StageDrop(1)]);
    node.wait_for(&StorageCompletion::SpaceShort(false));
    node.stop();
}

#[test]
#[ignore = "needs mounts"]
fn node_starts_on_full_disk_and_deletions_free_space() {
    restart_on_a_full_disk("restart", 1);
}

#[test]
#[ignore = "needs mounts"]
fn a_node_starts_on_a_full_disk_again_and_again() {
    restart_on_a_full_disk("restarts", 12);
}

/// Restarts a node repeatedly. Before each restart, another program uses all free space.
fn restart_on_a_full_disk(name: &str, restarts: usize) {
    let small_fs = TestMount::tmpfs(name, "size=256m");
    let entries = make_entries(Position::ZERO, 1, 40, 1000);
    let names: Vec<String> = (0..60).map(|n| format!("{n:02}")).collect();
    let change_all = |value: Option<usize>| -> Vec<_> {
        names.iter().map(|name| (name.as_str(), value.map(|size| vec![1; size]))).collect()
    };
    let mut node = TestStorage::start(&small_fs.dir);
    node.append_entries(1, &entries[..20]);
    node.submit_checkpoint(entries[0].position(), &change_all(Some(1 << 20)));
    node.wait_for(&checkpointed(entries[0].txid));
    let state_bytes = || -> u64 {
        let files = fs::read_dir(small_fs.dir.join("state-0000000000")).unwrap();
        files.map(|file| file.unwrap().metadata().map_or(0, |it| it.len())).sum()
    };
    for (boot, entry) in (1..).zip(&entries[1..=restarts]) {
        FillerFile::fill(&small_fs.dir);
        node.wait_for(&StorageCompletion::SpaceShort(true));
        node.stop();
        FillerFile::fill(&small_fs.dir);
        node = TestStorage::start(&small_fs.dir);
        let at = entry.position();
        node.submit_checkpoint(at, &[("small", Some(vec![boot; 1000]))]);
        node.wait_for(&checkpointed(at.txid));
    }
    node.append_entries(2, &entries[20..]);
    node.wait_for(&StorageCompletion::Persisted(WriteId::new(2)));
    let at = entries[20].position();
    node.submit_checkpoint(at, &change_all(None));
    node.wait_for(&checkpointed(at.txid));
    let started_at = std::time::Instant::now();
    while state_bytes() > 4 << 20 {
        assert!(started_at.elapsed() < STEP_TIMEOUT, "{} bytes are still there", state_bytes());
        std::thread::sleep(Duration::from_millis(10));
    }
    node.stop();
    let opened = open_node(&small_fs.dir);
    assert_eq!((opened.recovered.applied, opened.digest), (at, Digest::new(1)));
    assert_eq!(load_elements(opened.items).keys().collect::<Vec<_>>(), ["small"]);
}

#[test]
#[ignore = "needs mounts"]
fn linked_segment_prevents_no_start_on_a_full_disk_and_is_copied_once_there_is_space() {
    let small_fs = TestMount::tmpfs("linked-segment", "size=64m");
    let dir = small_fs.dir.join("node");
    let mut node = TestStorage::start(&dir);
    let entries = make_entries(Position::ZERO, 1, 100, 16_000);
    node.append_entries(1, &entries);
    node.wait_for(&StorageCompletion::Persisted(WriteId::new(1)));
    node.stop();
    // This start removes the spare segments, whose space could otherwise hold the copy.
    drop(open_node(&dir));
    let segment = dir.join("journal-0000000001.zkj");
    fs::hard_link(&segment, small_fs.dir.join("link")).unwrap();

    let filler = FillerFile::fill(&small_fs.dir);
    assert_eq!(open_node(&dir).recovered.entries[..], entries[..]);
    assert_eq!(segment.metadata().unwrap().nlink(), 2);

    filler.remove();
    assert_eq!(open_node(&dir).recovered.entries[..], entries[..]);
    assert_eq!(segment.metadata().unwrap().nlink(), 1);
}
