//! Reads the snapshots and transaction logs of ZooKeeper 3.4 to 3.9.
//!
//! [`load`] restores the newest complete snapshot, and replays the logs after it. It is stricter
//! than ZooKeeper: whatever shows that data is missing is a [`FileError`], and whatever only allows
//! for it is a [`Note`]. One loss leaves no trace in a server's files: that of the last
//! transactions. Only the [`last_zxid`] of the other servers reveals it.

mod compression;
mod error;
mod fuzzy_tree;
mod input;
mod log;
mod names;
mod owner;
mod replay;
mod report;
mod snapshot;
mod system_nodes;
mod tree_digest;
mod txn;
pub mod writer;
mod zxid;

use crate::data_tree::DataTree;
pub use error::{FileError, Location, OversizedValue, Problem};
pub use input::FileOpener;
use log::{LogItem, LogReader};
use names::{DataFile, Directory};
pub use names::{FENCE_NAME, has_log_prefix, has_snapshot_prefix, is_fence, is_log, is_snapshot};
use replay::Replay;
pub use report::{LoadReport, Note, Progress};
pub use system_nodes::{SystemNode, load_system_nodes};

/// Loads the state of a stopped server. `names` are the paths of the files in the `version-2`
/// directories of its `dataDir` and `dataLogDir`, in any order.
///
/// In the result, every node except the root has a parent, every ephemeral node has a session, and
/// no value exceeds `max_value_bytes`. Paths are absolute and have no empty names.
pub fn load(
    names: &[String],
    opener: &dyn FileOpener,
    max_value_bytes: usize,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<(DataTree, LoadReport), FileError> {
    let directory = list_files(names)?;
    let mut damages = Vec::new();
    let mut replay = Replay::without_snapshot(max_value_bytes);
    for file in directory.snapshots.iter().rev() {
        match snapshot::read_snapshot(opener, *file, max_value_bytes, progress) {
            Ok(snapshot) => {
                replay = Replay::from_snapshot(*file, snapshot);
                break;
            }
            Err(error) if is_damage(&error.problem) => damages.push(error),
            Err(error) => return Err(error),
        }
    }
    let skipped = &directory.snapshots[directory.snapshots.len() - damages.len()..];
    match replay.run(opener, &directory.logs, skipped, progress) {
        Ok((tree, mut report)) => {
            directory.check_lookalikes(tree.last_zxid())?;
            let ignored = directory.lookalikes.iter().map(|it| Note::IgnoredFile((*it).into()));
            report.notes.splice(..0, ignored.chain(damages.into_iter().map(Note::SkippedSnapshot)));
            Ok((tree, report))
        }
        Err(error) => Err(FileError { skipped_snapshots: damages, ..error }),
    }
}

/// Loads a snapshot that needs no logs, because no transaction ran while it was written.
pub fn load_snapshot(
    name: &str,
    opener: &dyn FileOpener,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<DataTree, FileError> {
    let file = names::parse_snapshot(name).ok_or(Problem::NoFiles)?;
    let snapshot = snapshot::read_snapshot(opener, file, input::MAX_RECORD_BYTES, progress)?;
    let mut tree = snapshot.tree.finish(&mut Vec::new())?;
    tree.set_last_zxid(file.zxid);
    Ok(tree)
}

/// The last zxid of the tree that [`load`] would return. Reads only the newest log that has
/// transactions, so [`load`] may still fail.
pub fn last_zxid(names: &[String], opener: &dyn FileOpener) -> Result<i64, FileError> {
    let directory = list_files(names)?;
    let logged_zxid = last_logged_zxid(&directory, opener)?;
    let Some(snapshot) = directory.snapshots.last().filter(|it| it.zxid > logged_zxid) else {
        directory.check_lookalikes(logged_zxid)?;
        return Ok(logged_zxid);
    };
    directory.check_lookalikes(snapshot.zxid)?;
    let has_next_log = directory.logs.iter().any(|log| log.zxid - 1 == snapshot.zxid);
    if has_next_log || zxid::is_epoch_start(snapshot.zxid) {
        return Ok(snapshot.zxid);
    }
    Err(no_logs_error(snapshot))
}

/// The highest zxid in the name of a snapshot or in a log, even if the files form no history.
pub fn highest_zxid(names: &[String], opener: &dyn FileOpener) -> Result<i64, FileError> {
    let directory = Directory::new(names);
    let snapshot_zxid = directory.snapshots.last().map_or(0, |file| file.zxid);
    Ok(last_logged_zxid(&directory, opener)?.max(snapshot_zxid))
}

fn last_logged_zxid(directory: &Directory<'_>, opener: &dyn FileOpener) -> Result<i64, FileError> {
    for log in directory.logs.iter().rev() {
        let mut reader = LogReader::open(opener, *log)?;
        let mut logged_zxid = None;
        while let LogItem::Txn(txn, _) = reader.read()? {
            logged_zxid = logged_zxid.max(Some(txn.header.zxid));
        }
        if let Some(zxid) = logged_zxid {
            return Ok(zxid);
        }
    }
    Ok(0)
}

fn list_files(names: &[String]) -> Result<Directory<'_>, FileError> {
    let directory = Directory::new(names);
    if !directory.logs.is_empty() {
        return Ok(directory);
    }
    let snapshot = directory.snapshots.last().ok_or(Problem::NoFiles)?;
    directory.check_lookalikes(snapshot.zxid)?;
    Err(no_logs_error(snapshot))
}

/// Most likely, the current logs are in a separate directory.
fn no_logs_error(snapshot: &DataFile<'_>) -> FileError {
    let next_zxid = snapshot.zxid.saturating_add(1);
    Location::start_of(snapshot.name).error(Problem::NoLogs { next_zxid })
}

/// False if the snapshot may be intact, so that the user can make it readable.
const fn is_damage(problem: &Problem) -> bool {
    !matches!(problem, Problem::Io(_) | Problem::ExcessiveCompression | Problem::UnknownVersion(_))
}
