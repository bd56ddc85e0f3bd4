//! Lets commands without options find the files of `zabkeeper dev`, because no port serves the
//! history.

use rustix::process::geteuid;
use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;
use zabkeeper_runtime_mio::storage::lock_holder_pid;

/// A file with the directory of the ensemble that uses the default ports. It stays locked while
/// `dev` runs, so a file that a killed process has left behind is ignored.
#[derive(Debug)]
pub(crate) struct DevPointer {
    path: PathBuf,
    _locked_file: File,
}

impl DevPointer {
    pub(crate) fn create(ensemble_dir: &Path) -> io::Result<Self> {
        Self::create_at(pointer_path(), ensemble_dir)
    }

    fn create_at(path: PathBuf, ensemble_dir: &Path) -> io::Result<Self> {
        let mut file = NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
        file.as_file().lock()?;
        file.write_all(ensemble_dir.as_os_str().as_bytes())?;
        let file = file.persist(&path)?;
        Ok(Self { path, _locked_file: file })
    }
}

impl Drop for DevPointer {
    fn drop(&mut self) {
        // A file that remains is harmless, because it is no longer locked.
        let _ = fs::remove_file(&self.path);
    }
}

fn pointer_path() -> PathBuf {
    std::env::temp_dir().join(format!("zabkeeper-dev.{}", geteuid().as_raw()))
}

/// The configuration file of a running node of this user's `dev` on the default ports.
pub(crate) fn find_dev_config() -> Option<PathBuf> {
    let dir = read_pointer(&pointer_path())?;
    let configs = (1..).map(|node| dir.join(format!("n{node}.json")));
    let mut configs = configs.take_while(|config| config.exists());
    configs.find(|config| lock_holder_pid(&config.with_extension("")).is_some())
}

fn read_pointer(path: &Path) -> Option<PathBuf> {
    // All users can write to the temporary directory, and none may choose the files of another.
    let metadata = fs::symlink_metadata(path).ok()?;
    if !metadata.is_file() || metadata.uid() != geteuid().as_raw() {
        return None;
    }
    let mut file = File::open(path).ok()?;
    if !matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return None;
    }
    let mut dir = Vec::new();
    file.read_to_end(&mut dir).ok()?;
    Some(OsString::from_vec(dir).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_file_of_a_running_process_counts() {
        let dir = tempfile::tempdir().unwrap();
        let (path, link) = (dir.path().join("pointer"), dir.path().join("link"));
        fs::write(&path, "/left/behind").unwrap();
        assert_eq!(read_pointer(&path), None);

        let pointer = DevPointer::create_at(path.clone(), Path::new("/ensemble")).unwrap();
        assert_eq!(read_pointer(&path), Some("/ensemble".into()));
        std::os::unix::fs::symlink(&path, &link).unwrap();
        assert_eq!(read_pointer(&link), None);
        drop(pointer);
        assert!(!path.exists());
    }
}
