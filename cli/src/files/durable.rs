//! Changes in a server's directories that survive a power cut.
//!
//! New files and directories get the owner of their parent, so that the server can use what root
//! has created. Errors name the path.

use super::atomic_file::parent_dir;
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown, lchown};
use std::path::Path;

/// ZooKeeper ignores this name. It is fixed, so that the next write removes what a crash has left.
const TEMPORARY_NAME: &str = "zabkeeper.tmp";

pub(crate) fn path_error(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {verb} {}: {error}", path.display()))
}

/// The names in a directory, which need not exist.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<OsString>> {
    let names = fs::read_dir(dir).and_then(|all| all.map(|it| Ok(it?.file_name())).collect());
    tolerate(ErrorKind::NotFound, names).map_err(path_error("list", dir))
}

/// Also creates missing parents.
pub(crate) fn ensure_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = parent_dir(dir);
    if parent != dir {
        ensure_dir(parent)?;
    }
    let create = || {
        let owner = fs::metadata(parent)?;
        fs::create_dir(dir)?;
        tolerate_refusal(lchown(dir, Some(owner.uid()), Some(owner.gid())))
    };
    create().map_err(path_error("create", dir))?;
    sync_dir(parent)
}

pub(crate) fn write_text(path: &Path, text: &str) -> io::Result<()> {
    write_file(path, |mut file| file.write_all(text.as_bytes()))
}

/// The file gets its name only when it is complete, and the permissions of its directory.
pub(crate) fn write_file(
    path: &Path,
    write: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    let dir = parent_dir(path);
    let temporary = dir.join(TEMPORARY_NAME);
    let create = || {
        let owner = fs::metadata(dir)?;
        tolerate(ErrorKind::NotFound, fs::remove_file(&temporary))?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        tolerate_refusal(file.set_permissions(Permissions::from_mode(owner.mode() & 0o664)))?;
        tolerate_refusal(fchown(&file, Some(owner.uid()), Some(owner.gid())))?;
        write(&file)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    if let Err(error) = create() {
        // Gives a full disk its space back.
        let _ = fs::remove_file(&temporary);
        return Err(path_error("write", path)(error));
    }
    sync_dir(dir)
}

pub(crate) fn remove_file(path: &Path) -> io::Result<()> {
    tolerate(ErrorKind::NotFound, fs::remove_file(path)).map_err(path_error("remove", path))?;
    tolerate(ErrorKind::NotFound, sync_dir(parent_dir(path)))
}

/// Both paths must have the same parent.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).map_err(path_error("rename", from))?;
    sync_dir(parent_dir(to))
}

/// Moves entries of the directory `from` into the directory `to`, which is created if necessary.
pub(crate) fn move_entries(names: &[OsString], from: &Path, to: &Path) -> io::Result<()> {
    ensure_dir(to)?;
    for name in names {
        let path = from.join(name);
        fs::rename(&path, to.join(name)).map_err(path_error("move", &path))?;
    }
    sync_dir(to)?;
    sync_dir(from)
}

pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(path_error("flush", dir))
}

/// Only root may give files away, and in a container only to the users that it knows.
fn tolerate_refusal(result: io::Result<()>) -> io::Result<()> {
    tolerate(ErrorKind::InvalidInput, tolerate(ErrorKind::PermissionDenied, result))
}

fn tolerate<T: Default>(kind: ErrorKind, result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| if error.kind() == kind { Ok(T::default()) } else { Err(error) })
}
