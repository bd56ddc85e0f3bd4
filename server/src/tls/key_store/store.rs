//! Where a store and its password are, and how they are read.

use super::contents::StoreContents;
use super::error::StoreProblem;
use super::settings::{MAX_PASSWORD_BYTES, MAX_STORE_BYTES, StoreSettings};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fmt, io};
use zabkeeper_runtime_mio::tls::TlsError;
use zabkeeper_zookeeper::zoo_cfg::JavaStore;

/// The password of a store and of its key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum StorePassword {
    Text(String),
    /// The file is read whenever the store is.
    File(PathBuf),
}

impl StorePassword {
    pub(crate) const EMPTY: Self = Self::Text(String::new());

    fn read(&self) -> Result<String, StoreProblem> {
        let path = match self {
            Self::Text(text) => return Ok(text.clone()),
            Self::File(path) => path,
        };
        let bytes = read_at_most(path, MAX_PASSWORD_BYTES)
            .map_err(|error| StoreProblem::UnreadablePassword(path.clone(), error.to_string()))?
            .ok_or_else(|| StoreProblem::PasswordTooLarge(path.clone()))?;
        // ZooKeeper removes one line break, and keeps all other white space.
        let text = String::from_utf8_lossy(&bytes);
        Ok(text.trim_suffix('\n').to_owned())
    }
}

impl fmt::Debug for StorePassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(_) => f.write_str("Text(..)"),
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
        }
    }
}

/// A key store or trust store.
///
/// It and its clones remember what they have read last. So each version of the file is decoded only
/// once, even if that fails.
#[derive(Clone, Debug)]
pub(crate) struct KeyStore {
    path: PathBuf,
    password: StorePassword,
    settings: StoreSettings,
    last_read: Arc<Mutex<Option<StoreContents>>>,
}

impl KeyStore {
    pub(crate) fn new(path: PathBuf, password: StorePassword, settings: StoreSettings) -> Self {
        Self { path, password, settings, last_read: Arc::new(Mutex::new(None)) }
    }

    /// As in ZooKeeper, relative paths begin at the working directory, and the file with the
    /// password takes precedence over its text.
    pub(crate) fn from_zoo_cfg(store: &JavaStore, settings: StoreSettings) -> Self {
        let absolute = |path: &str| std::path::absolute(path).unwrap_or_else(|_| path.into());
        let password = match (&store.password_path, &store.password) {
            (Some(path), _) => StorePassword::File(absolute(&path.value)),
            (None, Some(password)) => StorePassword::Text(password.expose().to_owned()),
            (None, None) => StorePassword::EMPTY,
        };
        Self::new(absolute(&store.path.value), password, settings)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the file and its password, without examining them.
    pub(crate) fn read(&self) -> Result<StoreContents, TlsError> {
        let describe = |problem: StoreProblem| problem.describe(&self.path, self.settings);
        let bytes = read_at_most(&self.path, MAX_STORE_BYTES)
            .map_err(|error| describe(StoreProblem::Unreadable(error.to_string())))?
            .ok_or_else(|| describe(StoreProblem::TooLarge))?;
        let contents = StoreContents::new(&self.path, self.settings, bytes, self.password.read());
        let mut last_read = self.last_read.lock().unwrap_or_else(PoisonError::into_inner);
        last_read.take_if(|last| *last != contents);
        Ok(last_read.get_or_insert(contents).clone())
    }
}

impl PartialEq for KeyStore {
    fn eq(&self, other: &Self) -> bool {
        self.path == other.path
            && self.password == other.password
            && self.settings == other.settings
    }
}

impl Eq for KeyStore {}

/// `None` if the file is larger.
fn read_at_most(path: &Path, max_bytes: usize) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() <= max_bytes).then_some(bytes))
}
