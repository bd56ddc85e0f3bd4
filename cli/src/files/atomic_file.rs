//! A file that gets its name only when it is complete.

use crate::signals::{exit_by_signal, stop_signals};
use rustix::fs::{AtFlags, CWD, Mode, OFlags, linkat};
use signal_hook::iterator::Signals;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::thread;
use tempfile::{Builder, PathPersistError, TempPath};

const TEMPORARY_PREFIX: &str = ".zabkeeper-backup-";

/// A new file that replaces `target` when it is committed. Until then, it has no name, so even
/// SIGKILL leaves nothing behind.
pub(crate) struct AtomicFile {
    file: File,
    target: PathBuf,
    /// The name that the file needs on a file system without unnamed files, such as NFS.
    temp_path: Option<TempPath>,
}

impl AtomicFile {
    pub(crate) fn create(target: PathBuf) -> io::Result<Self> {
        if target.is_dir() {
            return Err(ErrorKind::IsADirectory.into());
        }
        let dir = parent_dir(&target);
        if let Some(file) = create_unnamed(dir) {
            return Ok(Self { file, target, temp_path: None });
        }
        let (file, path) = Builder::new().prefix(TEMPORARY_PREFIX).tempfile_in(dir)?.into_parts();
        remove_on_signal(path.to_path_buf())?;
        Ok(Self { file, target, temp_path: Some(path) })
    }

    pub(crate) const fn file(&self) -> &File {
        &self.file
    }

    /// Flushes the file, and gives it its name.
    pub(crate) fn commit(self) -> io::Result<()> {
        self.commit_with(|path, target| path.persist(target))
    }

    /// Like [`Self::commit`], but fails if a file has this name.
    pub(crate) fn commit_new(self) -> io::Result<()> {
        self.commit_with(|path, target| path.persist_noclobber(target))
    }

    fn commit_with(
        self,
        rename: impl FnOnce(TempPath, &Path) -> Result<(), PathPersistError>,
    ) -> io::Result<()> {
        let Self { file, target, temp_path } = self;
        if let Ok(old) = fs::metadata(&target) {
            // Give the same users access to the new file as to the old one. Only root can change
            // the owner, so ignore errors.
            let _ = fchown(&file, Some(old.uid()), Some(old.gid()));
            let _ = file.set_permissions(old.permissions());
        }
        file.sync_all()?;
        let dir = parent_dir(&target);
        let temp_path = match temp_path {
            Some(path) => path,
            None => link_to_temp_path(&file, dir)?,
        };
        rename(temp_path, &target)?;
        // The file is complete. So ignore errors that only mean that the directory cannot be
        // flushed: some file systems do not support this, and the user may lack the permission to
        // open the directory.
        let ignored_errors =
            [ErrorKind::PermissionDenied, ErrorKind::InvalidInput, ErrorKind::Unsupported];
        match File::open(dir).and_then(|dir| dir.sync_all()) {
            Err(error) if !ignored_errors.contains(&error.kind()) => Err(error),
            _ => Ok(()),
        }
    }
}

pub(crate) fn parent_dir(file: &Path) -> &Path {
    file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn create_unnamed(dir: &Path) -> Option<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(dir, flags, Mode::RUSR | Mode::WUSR).ok()?);
    // Without /proc, the file could never get a name.
    proc_path(&file).exists().then_some(file)
}

/// Gives an unnamed file a temporary name, because only a rename can replace the target.
fn link_to_temp_path(file: &File, dir: &Path) -> io::Result<TempPath> {
    let link = |path: &Path| Ok(linkat(CWD, proc_path(file), CWD, path, AtFlags::SYMLINK_FOLLOW)?);
    Ok(Builder::new().prefix(TEMPORARY_PREFIX).make_in(dir, link)?.into_temp_path())
}

fn proc_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Removes the temporary file when a signal ends this process.
fn remove_on_signal(file: PathBuf) -> io::Result<()> {
    let mut signals = Signals::new(stop_signals())?;
    let remove = move || {
        if let Some(signal) = signals.forever().next() {
            // Removing the file fails if it is complete and already has its final name.
            let _ = fs::remove_file(&file);
            exit_by_signal(signal);
        }
    };
    thread::Builder::new().name("signals".to_owned()).spawn(remove).map(drop)
}
