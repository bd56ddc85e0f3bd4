//! Tests that corruption in a table is reported as such, even if a forced compaction finds it. The
//! node then exits with the code that forbids a restart.

use crate::support::{ScratchDir, bootstrap, make_checkpoint, make_entries};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use zabkeeper_core::zab::{Checkpoint, Position};
use zabkeeper_runtime_mio::embedded::ExitReason;
use zabkeeper_runtime_mio::exit_code;
use zabkeeper_runtime_mio::storage::{
    DiskStorage, Options, StorageCommand, StorageCompletion, StorageThread, open,
};

fn checkpoint(number: usize) -> Checkpoint {
    let at = make_entries(Position::ZERO, 1, number, 1).last().unwrap().position();
    make_checkpoint(at, 1, &[("key", Some(vec![7; 100]))])
}

fn table_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("state-0000000000/table-{number:010}.zkt"))
}

/// Opens a directory with two tables, of which the second is corrupt.
fn open_with_corrupt_table(dir: &Path, options: &Options) -> DiskStorage {
    let mut store = open(dir, options, &bootstrap(1, 3, 11)).unwrap().store;
    for number in 1..=2 {
        store.generations().checkpoint(&checkpoint(number)).unwrap();
    }
    let mut bytes = fs::read(table_path(dir, 2)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(table_path(dir, 2), bytes).unwrap();
    store
}

fn assert_reports_corruption(store: DiskStorage, command: StorageCommand) {
    let handle = StorageThread::spawn(store, || {}).unwrap();
    handle.submit(vec![command]);
    let failure = handle.stop().into_iter().find_map(|completion| match completion {
        StorageCompletion::Failed(failure) => Some(failure),
        _ => None,
    });
    let reason = ExitReason::StorageFailed(failure.expect("a failure"));
    assert!(reason.to_string().contains("the checksum is wrong"), "{reason}");
    assert_eq!(reason.exit_code(), exit_code::DATA_DAMAGED, "{reason}");
}

#[test]
fn corruption_found_while_freeing_space_for_a_snapshot_is_reported() {
    let dir = ScratchDir::new("corrupt-snapshot");
    let store =
        open_with_corrupt_table(&dir, &Options { free_bytes: 1 << 60, ..Options::default() });
    assert_reports_corruption(store, StorageCommand::StageOpen(1));
}

#[test]
fn corruption_found_while_freeing_space_for_a_checkpoint_is_reported() {
    let dir = ScratchDir::new("corrupt-checkpoint");
    let store = open_with_corrupt_table(&dir, &Options::default());
    symlink("/dev/full", table_path(&dir, 3)).unwrap();
    assert_reports_corruption(store, StorageCommand::Checkpoint(checkpoint(3)));
}
