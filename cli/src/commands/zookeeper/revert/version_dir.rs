//! Replaces the files in ZooKeeper's `version-2` directories.

use super::epochs::Epochs;
use super::export::Export;
use super::node_dir::unused_path;
use crate::commands::zookeeper::convert::progress::Progress;
use crate::files::durable::{self, path_error};
use crate::files::fence::{DirOpener, REVERTED_PREFIX, VERSION_DIR};
use std::fs::{self, Permissions};
use std::io::{self, BufWriter};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use zabkeeper_zookeeper::files::{self, has_log_prefix, has_snapshot_prefix};

const CURRENT_EPOCH_FILE: &str = "currentEpoch";
const ACCEPTED_EPOCH_FILE: &str = "acceptedEpoch";
const OLD_FILES_PREFIX: &str = "version-2.before-";
const WRITE_BUFFER_BYTES: usize = 256 << 10;

/// Moves ZooKeeper's files out of the `version-2` in `parent`, but leaves the fence. Returns their
/// new place, if there were any.
pub(super) fn move_old_files(parent: &Path) -> io::Result<Option<PathBuf>> {
    let dir = parent.join(VERSION_DIR);
    let mut names = durable::list(&dir)?;
    names.retain(|name| name.to_str().is_some_and(is_state_file));
    if names.is_empty() {
        return Ok(None);
    }
    let move_into = |target: &Path| {
        durable::ensure_dir(target)?;
        // The files must not become readable for more users.
        let permissions = fs::metadata(&dir).map_err(path_error("read", &dir))?.permissions();
        fs::set_permissions(target, permissions).map_err(path_error("protect", target))?;
        durable::move_entries(&names, &dir, target)
    };
    let mut target = unused_path(parent, OLD_FILES_PREFIX);
    if let Err(error) = move_into(&target) {
        let has_moved_files = fs::remove_dir(&target).is_err() && target.exists();
        if has_moved_files {
            return Err(error);
        }
        // `version-2` may be a mount point, or a link to another disk.
        target = unused_path(&dir, OLD_FILES_PREFIX);
        move_into(&target)?;
    }
    Ok(Some(target))
}

fn is_state_file(name: &str) -> bool {
    let prefixes = [CURRENT_EPOCH_FILE, ACCEPTED_EPOCH_FILE, "updatingEpoch", REVERTED_PREFIX];
    has_snapshot_prefix(name)
        || has_log_prefix(name)
        || prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Writes and verifies the new files. Both directories are a `version-2`.
pub(super) fn write_files(
    export: Export,
    epochs: Epochs,
    [snapshot_dir, log_dir]: [&Path; 2],
    progress: &mut Progress,
) -> io::Result<()> {
    let Epochs { zxid, current, accepted } = epochs;
    let znodes = export.inventory.znodes;
    let sessions = export.inventory.sessions.len();
    let name = format!("snapshot.{zxid:x}");
    let path = snapshot_dir.join(&name);
    durable::ensure_dir(snapshot_dir)?;
    // This frees the tree before its copy is read, so the memory never holds both.
    durable::write_file(&path, |file| {
        export.write(BufWriter::with_capacity(WRITE_BUFFER_BYTES, file), zxid, progress)
    })?;
    let tree = files::load_snapshot(&name, &DirOpener(snapshot_dir), &mut |read| {
        progress.report(format_args!("verifying: {} of {znodes} znodes", read.nodes));
    });
    let invalid = |cause: String| path_error("verify", &path)(io::Error::other(cause));
    let tree = tree.map_err(|error| invalid(error.problem.to_string()))?;
    if tree.len() != znodes || tree.sessions().len() != sessions {
        return Err(invalid("its numbers of znodes or sessions are not the node's".into()));
    }
    durable::write_text(&snapshot_dir.join(ACCEPTED_EPOCH_FILE), &accepted.to_string())?;
    durable::write_text(&snapshot_dir.join(CURRENT_EPOCH_FILE), &current.to_string())?;
    durable::write_text(&log_dir.join(format!("{REVERTED_PREFIX}{zxid:x}")), "")
}

/// Creates a private `version-2` in `parent`, which gets its name only when it is complete.
pub(super) fn create(
    export: Export,
    epochs: Epochs,
    parent: &Path,
    progress: &mut Progress,
) -> io::Result<()> {
    durable::ensure_dir(parent)?;
    let partial = tempfile::Builder::new()
        .prefix("version-2.partial-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent)?;
    write_files(export, epochs, [partial.path(); 2], progress)?;
    durable::rename(partial.path(), &parent.join(VERSION_DIR))
}
