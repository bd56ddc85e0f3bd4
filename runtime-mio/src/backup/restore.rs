//! Creates a data directory from a backup, for the first node of a new ensemble.

use super::create::{InitialState, check_dir_unused, create_data_dir};
use super::{BackupError, BackupReader};
use crate::config::ServerConfig;
use crate::storage::OpenError;
use std::fmt;
use std::io::Read;
use std::path::PathBuf;
use zabkeeper_core::api::{KeyValue, Path, Query, Response};
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::store::Store;
use zabkeeper_core::types::{ClusterId, Digest, Epoch, Revision, WallTime};

/// The ensemble that was created from a backup or from stopped nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RestoredEnsemble {
    /// The new id of the ensemble, chosen at random.
    pub cluster: ClusterId,
    /// Number of keys, including the root.
    pub keys: usize,
    /// The revision at which the new ensemble begins.
    pub revision: Revision,
}

/// The reason why a backup could not be restored.
#[derive(Debug)]
#[non_exhaustive]
pub enum RestoreFailure {
    /// The backup cannot be read.
    Backup(BackupError),
    /// The contents of the backup are inconsistent.
    Load(LoadError),
    /// The restored state differs from the saved state.
    Digest,
    /// The data directory already contains the data of a node.
    Used(PathBuf),
    /// The data directory cannot be opened.
    Open(OpenError),
    /// The data directory cannot be written.
    Write(String),
}

impl fmt::Display for RestoreFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Backup(error) => write!(f, "{error}"),
            Self::Load(error) => write!(f, "{error}; use another backup"),
            Self::Digest => {
                write!(f, "its contents differ from what was saved; use another backup")
            }
            Self::Used(dir) => write!(
                f,
                "{} contains the data of a node: move it away, or choose another --data-dir",
                dir.display()
            ),
            Self::Open(error) => write!(f, "{error}"),
            Self::Write(error) => write!(
                f,
                "cannot write the data directory: {error}; correct the cause and run the command again"
            ),
        }
    }
}

impl std::error::Error for RestoreFailure {}

impl From<BackupError> for RestoreFailure {
    fn from(error: BackupError) -> Self {
        Self::Backup(error)
    }
}

/// Reads a whole backup into memory, and verifies it.
pub(super) fn load_tree<R: Read>(reader: &mut BackupReader<R>) -> Result<Store, RestoreFailure> {
    let mut tree = Store::empty();
    while let Some(items) = reader.next_part()? {
        for item in items {
            tree.load(&item.key, &item.value).map_err(RestoreFailure::Load)?;
        }
    }
    let header = reader.header();
    tree.finish_load(Revision::new(header.revision)).map_err(RestoreFailure::Load)?;
    match tree.digest() == Digest::new(header.digest) {
        true => Ok(tree),
        false => Err(RestoreFailure::Digest),
    }
}

/// Reads and verifies a whole backup. Returns all keys in ascending order, with their values.
pub fn read_keys<R: Read>(reader: &mut BackupReader<R>) -> Result<Vec<KeyValue>, RestoreFailure> {
    Ok(list_all_keys(&load_tree(reader)?))
}

/// All keys in ascending order, with their values. Includes the root only if it has a value.
pub(super) fn list_all_keys(tree: &Store) -> Vec<KeyValue> {
    let (mut entries, mut after) = (Vec::new(), None);
    // A listing contains only the keys below the root, so read the root separately.
    let has_value = |root: &KeyValue| root.value.as_ref().is_some_and(|value| !value.is_empty());
    if let Response::KeyValue(root) = tree.query(&Query::Get { path: Path::root() }) {
        entries.extend(root.filter(has_value));
    }
    loop {
        let (path, recursive, limit, values) = (Path::root(), true, 1_000, true);
        let Response::List(Some(page)) =
            tree.query(&Query::List { path, recursive, after, limit, with_values: values })
        else {
            return entries;
        };
        after = page.nodes.last().map(|entry| entry.path.clone());
        entries.extend(page.nodes);
        if !page.more {
            return entries;
        }
    }
}

/// Creates a node's data directory from a backup. The node is the only member of a new ensemble,
/// which other nodes can join. Calls `open` twice: first to verify the whole backup, and then to
/// restore it.
pub fn restore<R: Read>(
    open: impl Fn() -> Result<BackupReader<R>, BackupError>,
    config: &ServerConfig,
) -> Result<RestoredEnsemble, RestoreFailure> {
    check_dir_unused(config)?;
    let mut reader = open()?;
    let tree = load_tree(&mut reader)?;
    let header = reader.header().clone();
    let (keys, digest) = (tree.len(), tree.digest());
    drop(tree);
    let fingerprint = reader.fingerprint();

    let mut reader = open()?;
    if *reader.header() != header {
        return Err(BackupError::Changed.into());
    }
    let level = header.feature_level().filter(|level| *level <= config.core.versions.newest());
    let level = level.ok_or_else(|| {
        BackupError::Newer(format!("it has the feature level {}", header.feature_level))
    })?;
    let initial = InitialState {
        epoch: Epoch::new(header.last.0),
        revision: Revision::new(header.revision),
        time: WallTime::from_millis(header.time_ms),
        feature_level: level,
        digest,
    };
    let next_part = || match reader.next_part() {
        // The file was intact in the first pass, so it has been overwritten since then.
        Ok(None) if reader.fingerprint() != fingerprint => Err(BackupError::Changed.into()),
        Err(BackupError::Damaged { .. }) => Err(BackupError::Changed.into()),
        part => Ok(part?),
    };
    let (cluster, revision) = create_data_dir(config, &initial, next_part)?;
    Ok(RestoredEnsemble { cluster, keys, revision })
}
