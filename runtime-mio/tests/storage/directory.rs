//! Tests of the public interface of a data directory: stored data survives a restart, and damage is
//! reported.

use crate::support::*;
use std::assert_matches;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{ConnId, Digest, Epoch, NodeId, Revision, Txid, WriteId};
use zabkeeper_core::zab::{EpochPromise, LogBase, Position, Record};
use zabkeeper_runtime_mio::embedded::ExitReason;
use zabkeeper_runtime_mio::storage::{
    JournalOptions, OpenError, Options, StorageCommand, StorageCompletion, StorageFailure,
    StorageThread, open,
};

#[test]
fn empty_directory_is_initialised_only_once() {
    let dir = ScratchDir::new("initialise");
    let first = open_node(&dir);
    assert!(first.created);
    let identity = first.recovered.identity;
    drop(first);
    let second = open(&dir, &Options::default(), &bootstrap(1, 3, 999)).unwrap();
    assert!(!second.created);
    assert_eq!(second.recovered.identity, identity, "the first incarnation stays");
}

#[test]
fn records_and_checkpoints_survive_a_restart() {
    let dir = ScratchDir::new("restart");
    let mut store = open_node(&dir).store;
    let entries = make_entries(Position::ZERO, 1, 40, 100);
    store.append(&Record::append(entries.clone())).unwrap();
    store.flush().unwrap();
    let long: Vec<u8> = (0..300_000_u32).map(|n| n as u8).collect();
    let changes =
        [("a", Some(b"1".to_vec())), ("long", Some(long.clone())), ("gone", Some(vec![9; 70_000]))];
    store.checkpoint(&make_checkpoint(entries[19].position(), 7, &changes)).unwrap();
    let changes = [("a", Some(b"2".to_vec())), ("gone", None), ("empty", Some(Vec::new()))];
    store.checkpoint(&make_checkpoint(entries[29].position(), 8, &changes)).unwrap();
    // The new value is shorter than the old one. No part of the old value may remain.
    let changes = [("long", Some(long[..100_000].to_vec()))];
    store.checkpoint(&make_checkpoint(entries[30].position(), 9, &changes)).unwrap();
    store.append(&Record::Prune(base_at_position(entries[9].position()))).unwrap();
    store.flush().unwrap();
    store.close().unwrap();
    let opened = open_node(&dir);
    assert_eq!(opened.recovered.base.at, entries[9].position());
    assert_eq!(opened.recovered.entries, entries[10..]);
    assert_eq!(opened.recovered.applied, entries[30].position());
    assert_eq!(opened.digest, Digest::new(9));
    let elements = load_elements(opened.items);
    assert_eq!(elements.len(), 3);
    assert_eq!(elements["a"], b"2");
    assert_eq!(elements["empty"], b"");
    assert_eq!(elements["long"], long[..100_000]);
}

#[test]
fn sparse_disk_reserve_file_is_replaced() {
    let dir = ScratchDir::new("sparse");
    drop(open_node(&dir));
    let reserve = dir.join("reserve");
    let size = fs::metadata(&reserve).unwrap().len();
    fs::File::create(&reserve).unwrap().set_len(size).unwrap();
    drop(open_node(&dir));
    let replaced = fs::metadata(&reserve).unwrap();
    assert!(size > 0 && replaced.len() == size);
    assert!(replaced.blocks() * 512 >= size, "{} blocks", replaced.blocks());
}

#[test]
fn only_an_installed_snapshot_replaces_the_state() {
    let dir = ScratchDir::new("install");
    let mut store = open_node(&dir).store;
    let entries = make_entries(Position::ZERO, 1, 5, 10);
    store.append(&Record::append(entries.clone())).unwrap();
    store.flush().unwrap();
    store
        .checkpoint(&make_checkpoint(entries[2].position(), 1, &[("old", Some(vec![1]))]))
        .unwrap();
    store.generations().begin_snapshot(50).unwrap();
    store.generations().stage_part(50, &[item("half", b"x")]).unwrap();
    drop(store);
    let opened = open_node(&dir);
    assert_eq!(load_elements(opened.items).keys().collect::<Vec<_>>(), ["old"]);
    assert_eq!(generation_dirs(&dir), ["state-0000000000"]);
    let mut store = opened.store;
    store.generations().begin_snapshot(50).unwrap();
    store.generations().stage_part(50, &[item("dropped", b"x")]).unwrap();
    store.generations().begin_snapshot(51).unwrap();
    for n in 0..500 {
        store.generations().stage_part(51, &[item(&format!("k{n}"), &[n as u8; 900])]).unwrap();
    }
    let at = Position {
        txid: Txid::new(Epoch::new(9), 4).unwrap(),
        chain: Digest::new(77),
        revision: Revision::new(9),
        ..Position::ZERO
    };
    let install = Record::Install { base: base_at_position(at), stage: 51, digest: Digest::new(5) };
    assert!(store.append(&install).is_err(), "it is not sealed");
    store.generations().seal_snapshot(51, at, Digest::new(5)).unwrap();
    store.append(&install).unwrap();
    store.flush().unwrap();
    store.close().unwrap();
    let opened = open_node(&dir);
    assert_eq!(opened.recovered.applied, at);
    assert_eq!(opened.recovered.base.at, at);
    assert_eq!(opened.digest, Digest::new(5));
    let elements = load_elements(opened.items);
    assert_eq!(elements.len(), 500);
    assert_eq!(generation_dirs(&dir).len(), 1);
}

/// Creates the data directory of a node that has promised an epoch to a leader.
fn create_dir_with_promise(dir: &Path) {
    let mut store = open_node(dir).store;
    let promise = EpochPromise { epoch: Epoch::new(1), leader: NodeId::new(3) };
    store.append(&Record::Promise(promise)).unwrap();
    store.flush().unwrap();
    store.close().unwrap();
}

#[test]
fn directories_of_other_nodes_and_ensembles_are_distinguished() {
    let dir = ScratchDir::new("identity");
    create_dir_with_promise(&dir);
    let options = Options::default();
    let error = open(&dir, &options, &bootstrap(2, 3, 1)).err().unwrap();
    assert_matches!(error, OpenError::WrongNode { .. }, "{error}");
    let error = open(&dir, &options, &bootstrap(1, 5, 1)).err().unwrap();
    assert_matches!(error, OpenError::WrongCluster { .. }, "{error}");
    let text = error.to_string();
    assert!(text.contains("n3 host3:1/host3:2]") && text.contains("n5 host5:1"), "{text}");
    drop(open_node(&dir));
}

#[test]
fn unused_data_dir_is_reinitialised_when_member_list_changes() {
    let dir = ScratchDir::new("corrected");
    let first = open_node(&dir).recovered.identity;
    let corrected = bootstrap(2, 5, 77);
    let second = open(&dir, &Options::default(), &corrected).unwrap();
    assert!(second.created);
    let identity = second.recovered.identity;
    assert_ne!(identity, first);
    assert_eq!(identity.incarnation, corrected.incarnation);
    assert_eq!(second.recovered.base.membership, corrected.membership);
    drop(second);
    assert!(!open(&dir, &Options::default(), &corrected).unwrap().created);

    // Simulates a crash during the initialisation: its marker file exists, but other files are
    // missing.
    fs::write(dir.join("initialising"), "").unwrap();
    fs::remove_dir_all(dir.join("state-0000000000")).unwrap();
    fs::remove_file(dir.join("journal-0000000001.zkj")).unwrap();
    assert!(open_node(&dir).created);
}

#[test]
fn foreign_files_are_ignored_but_missing_journal_is_corruption() {
    let dir = ScratchDir::new("not-quite-empty");
    for name in [".gitkeep", "zabkeeper.json", "node.log"] {
        fs::write(dir.join(name), "x").unwrap();
    }
    for name in [".snapshot", "lost+found", "state-of-the-art"] {
        fs::create_dir(dir.join(name)).unwrap();
    }
    assert!(open_node(&dir).created);
    assert!(!open_node(&dir).created);
    assert!(dir.join("state-of-the-art").is_dir() && dir.join("zabkeeper.json").is_file());

    for name in ["spare-0000000002.zkj", "state-0000000007"] {
        let dir = ScratchDir::new("lost-journal");
        fs::write(dir.join(name), "x").unwrap();
        let error = open(&dir, &Options::default(), &bootstrap(1, 3, 1)).err().unwrap();
        assert_matches!(error, OpenError::Damaged(_), "{name}: {error}");
        assert!(error.to_string().contains(name), "{error}");
    }
}

#[test]
fn open_directory_is_locked() {
    let dir = ScratchDir::new("lock");
    let opened = open_node(&dir);
    let error = open(&dir, &Options::default(), &bootstrap(1, 3, 1)).err().unwrap();
    let OpenError::InUse { pid, .. } = error else { panic!("{error}") };
    assert_eq!(pid, Some(std::process::id()));
    drop(opened);
    drop(open_node(&dir));
}

#[test]
fn missing_files_are_named_and_never_recreated() {
    let dir = ScratchDir::new("missing");
    let mut store = open_node(&dir).store;
    let entries = make_entries(Position::ZERO, 1, 5, 10);
    store.append(&Record::append(entries.clone())).unwrap();
    store.flush().unwrap();
    store.checkpoint(&make_checkpoint(entries[4].position(), 1, &[("a", Some(vec![1]))])).unwrap();
    store.close().unwrap();
    for removed_file in [
        "journal-0000000001.zkj",
        "state-0000000000",
        "state-0000000000/db",
        "state-0000000000/conf",
    ] {
        let copy = ScratchDir::new("missing-copy");
        copy_dir(&dir, &copy);
        let path = copy.join(removed_file);
        if path.is_dir() {
            fs::remove_dir_all(path).unwrap()
        } else {
            fs::remove_file(path).unwrap()
        }
        let before = list_files(&copy);
        let error = open(&copy, &Options::default(), &bootstrap(1, 3, 1)).err().unwrap();
        assert_matches!(error, OpenError::Damaged(_), "{removed_file}: {error}");
        assert!(error.to_string().contains("must not vote"), "{error}");
        assert_eq!(list_files(&copy), before, "{removed_file}");
    }
}

#[test]
#[ignore = "needs time"]
fn state_store_corruption_is_always_detected() {
    let dir = ScratchDir::new("state-rot");
    let mut store = open_node(&dir).store;
    let entries = make_entries(Position::ZERO, 1, 5, 10);
    store.append(&Record::append(entries.clone())).unwrap();
    store.flush().unwrap();
    let values: Vec<_> = (0..50).map(|n| (format!("key{n}"), Some(vec![n as u8; 200]))).collect();
    let changes: Vec<_> = values.iter().map(|(k, v)| (k.as_str(), v.clone())).collect();
    store.checkpoint(&make_checkpoint(entries[4].position(), 1, &changes)).unwrap();
    store.close().unwrap();
    let intact = load_elements(open_node(&dir).items);
    let file = "state-0000000000/db";
    let bytes = fs::read(dir.join(file)).unwrap();
    let end = bytes.iter().rposition(|b| *b != 0).unwrap();
    let mut detected = 0;
    let mut harmless = 0;
    for step in 0..40 {
        let copy = ScratchDir::new("state-rot-copy");
        copy_dir(&dir, &copy);
        let mut damaged = bytes.clone();
        damaged[end * step / 40] ^= 0x10;
        fs::write(copy.join(file), damaged).unwrap();
        match open(&copy, &Options::default(), &bootstrap(1, 3, 1)) {
            Err(OpenError::Damaged(_)) => detected += 1,
            Err(error) => panic!("{error}"),
            Ok(opened) => match try_load_elements(opened.items) {
                // If the damage is not detected, it must be harmless: all elements must have their
                // original values.
                Ok(items) => {
                    assert_eq!(items, intact, "byte {}", end * step / 40);
                    harmless += 1;
                }
                Err(_) => detected += 1,
            },
        }
    }
    assert!(detected > 0, "{detected} found, {harmless} harmless");
}

#[test]
#[ignore = "needs mounts"]
fn read_only_and_full_file_systems_give_specific_errors() {
    let small_fs = TestMount::tmpfs("full", "size=256k");
    let error =
        open(&small_fs.dir.join("node"), &Options::default(), &bootstrap(1, 3, 1)).err().unwrap();
    let text = error.to_string();
    assert!(text.contains("free space") || text.contains("No space"), "{text}");
    let mut read_only = TestMount::tmpfs("read-only", "size=64m");
    drop(open_node(&read_only.dir));
    read_only.remount("ro");
    let error = open(&read_only.dir, &Options::default(), &bootstrap(1, 3, 1)).err().unwrap();
    assert!(error.to_string().contains("make the directory writable"), "{error}");
    let few_inodes = TestMount::tmpfs("inodes", "size=64m,nr_inodes=4");
    let error = open(&few_inodes.dir, &Options::default(), &bootstrap(1, 3, 1)).err().unwrap();
    let text = error.to_string();
    assert!(
        text.contains("no inodes left") && text.contains(few_inodes.dir.to_str().unwrap()),
        "{text}"
    );
}

#[test]
fn storage_threads_persist_commands_in_order() {
    let dir = ScratchDir::new("threads");
    let (notifier, notifications) = channel();
    let handle =
        StorageThread::spawn(open_node(&dir).store, move || _ = notifier.send(())).unwrap();
    let entries = make_entries(Position::ZERO, 1, 500, 200);
    for (n, entry) in (1..).zip(&entries) {
        let record = Record::append(vec![entry.clone()]);
        handle.submit(vec![StorageCommand::Persist { id: WriteId::new(n), record }]);
    }
    let mut persisted = Vec::new();
    while persisted.last() != Some(&500) {
        notifications.recv().unwrap();
        for completion in handle.take_completions() {
            let StorageCompletion::Persisted(id) = completion else { panic!("{completion:?}") };
            persisted.push(id.get());
        }
    }
    assert!(persisted.is_sorted() && persisted.len() < 500, "{persisted:?}");
    let at = entries[400].position();
    let part = |name| make_checkpoint(at, 3, &[(name, Some(vec![1; 1000]))]).changes;
    handle.submit(vec![
        StorageCommand::CheckpointPart { at: at.txid, changes: part("0") },
        StorageCommand::CheckpointPart { at: at.txid, changes: part("1") },
        StorageCommand::Checkpoint(make_checkpoint(at, 3, &[("a", Some(vec![1; 1000]))])),
    ]);
    let mut written = 0;
    'saved: loop {
        notifications.recv().unwrap();
        for completion in handle.take_completions() {
            match completion {
                StorageCompletion::Progress(bytes) => written += bytes,
                StorageCompletion::Checkpointed(txid) if txid == at.txid => break 'saved,
                other => panic!("{other:?}"),
            }
        }
    }
    // The progress reports count the written bytes: three values of a thousand bytes each, and some
    // overhead.
    assert!((3000..4000).contains(&written), "{written}");
    assert_eq!(handle.queued_bytes(), 0);
    // Receives and installs a snapshot, and then writes a checkpoint.
    let base_at = Position {
        txid: Txid::new(Epoch::new(2), 9).unwrap(),
        chain: Digest::new(1),
        revision: Revision::new(9),
        ..Position::ZERO
    };
    let after = make_entries(base_at, 2, 1, 10);
    handle.submit(vec![
        StorageCommand::StageOpen(8),
        StorageCommand::Stage { stage: 8, items: vec![item("b", b"2"), item("c", b"3")] },
        StorageCommand::Seal { stage: 8, at: base_at, digest: Digest::new(4) },
    ]);
    while !handle.take_completions().contains(&StorageCompletion::Sealed(8)) {
        notifications.recv().unwrap();
    }
    handle.submit(vec![
        StorageCommand::Persist {
            id: WriteId::new(501),
            record: Record::Install {
                base: base_at_position(base_at),
                stage: 8,
                digest: Digest::new(4),
            },
        },
        StorageCommand::Persist { id: WriteId::new(502), record: Record::append(after.clone()) },
        StorageCommand::Checkpoint(make_checkpoint(after[0].position(), 5, &[("b", None)])),
    ]);
    let completions = handle.stop();
    assert_eq!(
        completions.iter().filter(|c| matches!(c, StorageCompletion::Checkpointed(_))).count(),
        1,
        "{completions:?}"
    );
    assert!(
        completions.contains(&StorageCompletion::Persisted(WriteId::new(502))),
        "{completions:?}"
    );
    let opened = open_node(&dir);
    assert_eq!(opened.recovered.applied, after[0].position());
    assert_eq!(opened.recovered.entries, after);
    assert_eq!(load_elements(opened.items).keys().collect::<Vec<_>>(), ["c"]);
}

#[test]
fn old_entries_are_read_back_in_parts_after_a_restart_too() {
    let dir = ScratchDir::new("read-back");
    let entries = make_entries(Position::ZERO, 1, 400, 60_000);
    let last = entries.last().unwrap().position();
    for boot in 0..2 {
        let (notifier, notifications) = channel();
        let store = open_node(&dir).store;
        let handle = StorageThread::spawn(store, move || _ = notifier.send(())).unwrap();
        let wait_for = |predicate: &dyn Fn(&StorageCompletion) -> bool| loop {
            notifications.recv().unwrap();
            if let Some(matching) =
                handle.take_completions().into_iter().find(|completion| predicate(completion))
            {
                return matching;
            }
        };
        if boot == 0 {
            let records = entries.iter().map(|entry| Record::append(vec![entry.clone()]));
            for (n, record) in (1..).zip(records) {
                handle.submit(vec![StorageCommand::Persist { id: WriteId::new(n), record }]);
            }
            handle.submit(vec![StorageCommand::Checkpoint(make_checkpoint(last, 1, &[]))]);
            wait_for(&|completion| matches!(completion, StorageCompletion::Checkpointed(_)));
            let id = WriteId::new(401);
            let record = Record::Prune(base_at_position(last));
            handle.submit(vec![StorageCommand::Persist { id, record }]);
            wait_for(&|completion| *completion == StorageCompletion::Persisted(id));
        }
        let mut after = Txid::ZERO;
        let mut read = Vec::new();
        let conn = ConnId::new(7);
        while after < last.txid {
            let upto = last.txid;
            handle.submit(vec![StorageCommand::ReadLog { conn, after, upto, max_bytes: 1 << 20 }]);
            let log_read =
                wait_for(&|completion| matches!(completion, StorageCompletion::LogRead { .. }));
            let StorageCompletion::LogRead { from, entries: batch, .. } = log_read else {
                continue;
            };
            assert_eq!(from.unwrap().txid, after);
            assert!(!batch.is_empty() && batch.len() < 18, "{}", batch.len());
            after = batch.last().unwrap().txid;
            read.extend(batch);
        }
        assert!(read == entries);
        handle.stop();
    }
}

#[test]
fn parts_of_a_discarded_snapshot_are_not_written() {
    let dir = ScratchDir::new("given-up");
    let (notifier, notifications) = channel();
    let handle =
        StorageThread::spawn(open_node(&dir).store, move || _ = notifier.send(())).unwrap();
    let part = |snapshot_id, n: u8| StorageCommand::Stage {
        stage: snapshot_id,
        items: vec![item(&format!("k{n}"), &[n; 1000])],
    };
    let mut commands = vec![StorageCommand::StageOpen(8), StorageCommand::StageOpen(9)];
    commands.extend((0..20).map(|n| part(8, n)));
    commands.push(part(9, 1));
    handle.submit(commands);
    let mut staged = Vec::new();
    while !staged.contains(&StorageCompletion::Staged { stage: 9, parts: 1 }) {
        notifications.recv().unwrap();
        staged.extend(handle.take_completions());
    }
    assert_eq!(staged, [StorageCompletion::Staged { stage: 9, parts: 1 }]);
    assert_eq!(handle.queued_bytes(), 0);
    handle.stop();
}

#[test]
#[ignore = "needs time"]
fn the_journal_accepts_writes_while_a_snapshot_is_flushed() {
    let dir = ScratchDir::new("sealing");
    let (notifier, notifications) = channel();
    let handle =
        StorageThread::spawn(open_node(&dir).store, move || _ = notifier.send(())).unwrap();
    let at = Position {
        txid: Txid::new(Epoch::new(9), 4).unwrap(),
        chain: Digest::new(77),
        revision: Revision::new(9),
        ..Position::ZERO
    };
    let digest = Digest::new(5);
    handle.submit(vec![StorageCommand::StageOpen(8)]);
    // The snapshot is large, so its verification takes longer than a flush of the journal.
    for n in 0..400_u32 {
        let part = |k: u32| item(&format!("{:06}", n * 500 + k), &[7; 100]);
        let items = (0..500).map(part).collect();
        handle.submit(vec![StorageCommand::Stage { stage: 8, items }]);
    }
    while handle.queued_bytes() > 0 {
        notifications.recv().unwrap();
    }
    handle.submit(vec![StorageCommand::Seal { stage: 8, at, digest }]);
    let entries = make_entries(Position::ZERO, 1, 100_000, 10);
    let mut flushes_before_seal = 0;
    let mut sealed = false;
    for (id, entry) in (1..).zip(entries) {
        let record = Record::append(vec![entry]);
        handle.submit(vec![StorageCommand::Persist { id: WriteId::new(id), record }]);
        let mut durable = false;
        while !durable {
            notifications.recv().unwrap();
            for completion in handle.take_completions() {
                durable |= completion == StorageCompletion::Persisted(WriteId::new(id));
                sealed |= completion == StorageCompletion::Sealed(8);
            }
        }
        if sealed {
            break;
        }
        flushes_before_seal += 1;
    }
    assert!(sealed && flushes_before_seal > 0, "{flushes_before_seal} flushes while it was sealed");
    let record = Record::Install { base: base_at_position(at), stage: 8, digest };
    handle.submit(vec![StorageCommand::Persist { id: WriteId::new(1 << 40), record }]);
    handle.stop();
    assert_eq!(load_elements(open_node(&dir).items).len(), 200_000);
}

#[test]
fn leftover_tables_are_compacted_after_a_start() {
    let dir = ScratchDir::new("piled");
    create_uncompacted_tables(&dir, 20);
    let count_tables = || list_files(&dir).iter().filter(|name| name.ends_with(".zkt")).count();
    let opened = open_node(&dir);
    assert_eq!(count_tables(), 20);
    let handle = StorageThread::spawn(opened.store, || {}).unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    while count_tables() > 8 {
        assert!(Instant::now() < deadline, "{} tables", count_tables());
        thread::sleep(Duration::from_millis(5));
    }
    // The thread has merged tables, but has received no command. So it reports only progress.
    let completions = handle.stop();
    assert!(
        completions.iter().all(|completion| matches!(completion, StorageCompletion::Progress(0))),
        "{completions:?}"
    );
    assert_eq!(load_elements(open_node(&dir).items).len(), 20);
}

#[test]
fn corrupt_last_write_is_detected_after_the_flush_mark() {
    let dir = ScratchDir::new("last-write");
    let copy = ScratchDir::new("last-write-copy");
    let (notifier, notifications) = channel();
    let handle =
        StorageThread::spawn(open_node(&dir).store, move || _ = notifier.send(())).unwrap();
    let record = Record::append(make_entries(Position::ZERO, 1, 2, 100));
    handle.submit(vec![StorageCommand::Persist { id: WriteId::new(1), record }]);
    notifications.recv().unwrap();
    // At first, a damaged last record looks like an incomplete write, and is cut off. Shortly after
    // the write, the thread adds a mark to the journal, which shows that the record was flushed.
    // From then on, damage to the record must be detected.
    let deadline = Instant::now() + Duration::from_secs(30);
    let error = loop {
        copy_dir(&dir, &copy);
        let journal = copy.join("journal-0000000001.zkj");
        let mut bytes = fs::read(&journal).unwrap();
        let at =
            bytes.windows(90).rposition(|bytes| bytes.iter().all(|b| *b == bytes[0] && *b > 0));
        bytes[at.expect("the entry's value")] ^= 1;
        fs::write(&journal, bytes).unwrap();
        match open(&copy, &Options::default(), &bootstrap(1, 3, 1)) {
            Err(error) => break error,
            Ok(reopened) => assert!(reopened.recovered.entries.is_empty()),
        }
        assert!(Instant::now() < deadline, "it is cut as if it had been torn");
        thread::sleep(Duration::from_millis(50));
        fs::remove_dir_all(&*copy).unwrap();
    };
    assert_matches!(error, OpenError::Damaged(_), "{error}");
    handle.stop();
}

#[test]
fn corruption_during_compaction_is_reported_as_at_startup() {
    let dir = ScratchDir::new("merged");
    create_uncompacted_tables(&dir, 9);
    let opened = open_node(&dir);
    let file = "state-0000000000/table-0000000004.zkt";
    let mut bytes = fs::read(dir.join(file)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(dir.join(file), bytes).unwrap();
    let (notifier, notifications) = channel();
    let handle = StorageThread::spawn(opened.store, move || _ = notifier.send(())).unwrap();
    notifications.recv().unwrap();
    let completions = handle.stop();
    let [StorageCompletion::Failed(failure @ StorageFailure::Damaged(damage))] = &completions[..]
    else {
        panic!("{completions:?}")
    };
    assert!(damage.file == file && damage.offset.is_some(), "{damage}");
    assert_eq!(ExitReason::StorageFailed(failure.clone()).exit_code(), 3);
    assert!(failure.to_string().contains("must not vote"), "{failure}");
    assert_eq!(try_load_elements(open_node(&dir).items), Err(damage.to_string()));
}

#[test]
fn a_directory_that_is_deleted_or_moved_while_in_use_is_a_storage_failure() {
    for is_moved in [false, true] {
        let dir = ScratchDir::new("lost");
        let elsewhere = ScratchDir::new("elsewhere");
        let (notifier, notifications) = channel();
        let notify = move || _ = notifier.send(());
        let handle = StorageThread::spawn(open_node(&dir).store, notify).unwrap();
        if is_moved {
            fs::rename(&*dir, elsewhere.join("moved")).unwrap();
        } else {
            // Ignore errors, because a storage thread may create a file while the directory is
            // being removed.
            let _ = fs::remove_dir_all(&*dir);
        }
        let failure = loop {
            notifications.recv_timeout(Duration::from_secs(60)).expect("a failure is reported");
            let failed =
                handle.take_completions().into_iter().find_map(|completion| match completion {
                    StorageCompletion::Failed(failure) => Some(failure),
                    _ => None,
                });
            if let Some(failure) = failed {
                break failure;
            }
        };
        let expected = format!("the data directory {} was deleted or replaced", dir.display());
        assert!(failure.to_string().contains(&expected), "{failure}");
        assert_eq!(ExitReason::StorageFailed(failure).exit_code(), 4);
        handle.stop();
    }
}

#[test]
fn next_segment_is_preallocated() {
    let dir = ScratchDir::new("ahead");
    let options = Options { journal: JournalOptions { segment_bytes: 1 << 20 }, free_bytes: 0 };
    let opened = open(&dir, &options, &bootstrap(1, 3, 11)).unwrap();
    let (notifier, notifications) = channel();
    let handle = StorageThread::spawn(opened.store, move || _ = notifier.send(())).unwrap();
    let entries = make_entries(Position::ZERO, 1, 14, 100_000);
    let count_files =
        |prefix: &str| list_files(&dir).iter().filter(|name| name.starts_with(prefix)).count();
    for (n, entry) in (1..).zip(&entries) {
        let record = Record::append(vec![entry.clone()]);
        handle.submit(vec![StorageCommand::Persist { id: WriteId::new(n), record }]);
        notifications.recv().unwrap();
        assert_eq!(handle.take_completions(), [StorageCompletion::Persisted(WriteId::new(n))]);
        match n {
            // At first, the thread prepares no new segment, because the current one is almost
            // empty.
            3 => assert_eq!(count_files("spare-"), 0),
            // The thread prepares the next segment once half of the current one is used.
            8 => {
                let deadline = Instant::now() + Duration::from_secs(60);
                while count_files("spare-ahead-") == 0 {
                    assert!(Instant::now() < deadline, "no segment is made");
                    thread::sleep(Duration::from_millis(1));
                }
                assert_eq!(count_files("journal-"), 1);
            }
            _ => {}
        }
    }
    assert_eq!(count_files("journal-"), 2);
    assert_eq!(handle.stop(), []);
    assert_eq!(open(&dir, &options, &bootstrap(1, 3, 11)).unwrap().recovered.entries, entries);
}

#[test]
fn empty_member_list_is_rejected() {
    let dir = ScratchDir::new("nobody");
    let error = open(&dir, &Options::default(), &bootstrap(1, 0, 1)).err().unwrap();
    assert!(error.to_string().contains("no proper list of members"), "{error}");
    assert!(open_node(&dir).created);
}

#[test]
fn interrupted_initialisation_is_restarted() {
    let dir = ScratchDir::new("interrupted");
    fs::create_dir_all(dir.join("state-0000000000")).unwrap();
    fs::write(dir.join("state-0000000000/db"), "half").unwrap();
    fs::write(dir.join("initialising"), "").unwrap();
    assert!(open_node(&dir).created);
    assert!(!dir.join("initialising").exists());
}

#[test]
fn incomplete_sled_snapshot_does_not_block_startup() {
    let dir = ScratchDir::new("generating");
    drop(open_node(&dir));
    fs::write(dir.join("state-0000000000/snap.00000000.generating"), "half").unwrap();
    assert!(!open_node(&dir).created);
}

/// Creates `count` uncompacted tables in the state store, as after many restarts in quick
/// succession.
fn create_uncompacted_tables(dir: &Path, count: usize) {
    let entries = make_entries(Position::ZERO, 1, count, 10);
    let mut store = open_node(dir).store;
    store.append(&Record::append(entries.clone())).unwrap();
    store.flush().unwrap();
    for (n, entry) in (1..).zip(&entries) {
        let change = [(&*format!("k{n}"), Some(vec![n as u8; 100]))];
        store.generations().checkpoint(&make_checkpoint(entry.position(), n, &change)).unwrap();
    }
}

fn base_at_position(at: Position) -> LogBase {
    LogBase { at, membership: bootstrap(1, 3, 1).membership }
}

fn generation_dirs(dir: &Path) -> Vec<String> {
    let mut names = list_files(dir);
    names.retain(|name| name.starts_with("state-") && !name.contains('/'));
    names
}
