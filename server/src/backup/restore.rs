//! Creates a data directory from a backup, for the first node of a new ensemble.

use super::header::BackupHeader;
use super::keys::StoredKeys;
use super::reader::BackupReader;
use std::io::Read;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{ClusterId, Digest, Epoch, Revision, WallTime};
use zabkeeper_runtime_mio::config::ServerConfig;
use zabkeeper_runtime_mio::recovery::parts::{
    InitialState, check_dir_unused, create_data_dir, snapshot_parts, write_unfinished_dir,
};
use zabkeeper_runtime_mio::recovery::{
    BackupError, EnsembleRecovery, RecoveryError, RestoreFailure,
};
use zabkeeper_tree::api::AccessMode;
use zabkeeper_tree::store::{ImportedTree, Store};

/// Reads a whole backup into memory, and verifies it.
pub fn load_tree<R: Read>(reader: &mut BackupReader<R>) -> Result<Store, RestoreFailure> {
    let mut tree = Store::empty();
    while load_part(reader, &mut tree)? {}
    finish_tree(tree, reader.header())
}

/// Returns false at the end of the backup.
pub(crate) fn load_part<R: Read>(
    reader: &mut BackupReader<R>,
    tree: &mut Store,
) -> Result<bool, RestoreFailure> {
    let Some(items) = reader.next_part()? else { return Ok(false) };
    for item in items {
        tree.load(&item.key, &item.value).map_err(RestoreFailure::Load)?;
    }
    Ok(true)
}

pub(crate) fn finish_tree(mut tree: Store, header: &BackupHeader) -> Result<Store, RestoreFailure> {
    tree.finish_load(Revision::new(header.revision)).map_err(RestoreFailure::Load)?;
    if tree.digest() == Digest::new(header.digest) { Ok(tree) } else { Err(RestoreFailure::Digest) }
}

/// Reads and verifies a whole backup. Returns all keys in ascending order, with their values.
pub fn read_keys<R: Read>(reader: &mut BackupReader<R>) -> Result<StoredKeys, RestoreFailure> {
    Ok(StoredKeys::of(&load_tree(reader)?))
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
    let keys = tree.len();
    let digest = tree.digest();
    let access_mode = tree.access().mode();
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
        cluster: header.cluster_id(),
        epoch: Epoch::new(header.last.0),
        revision: Revision::new(header.revision),
        time: WallTime::from_millis(header.time_ms),
        feature_level: level,
        digest,
        log: Vec::new(),
    };
    let next_part = || match reader.next_part() {
        // The file was intact in the first pass, so it has been overwritten since then.
        Ok(None) if reader.fingerprint() != fingerprint => Err(BackupError::Changed.into()),
        Err(BackupError::Damaged { .. }) => Err(BackupError::Changed.into()),
        part => Ok(part?),
    };
    let (cluster, revision) = create_data_dir(config, &initial, next_part)?;
    Ok(RestoredEnsemble { cluster, keys, revision, access_mode })
}

/// Copies the tree of the node with the most complete log to a new data directory. The node of this
/// directory is the only member of a new ensemble, which other nodes can join.
pub fn recover(
    survivors: &EnsembleRecovery,
    config: &ServerConfig,
) -> Result<RestoredEnsemble, RecoveryError> {
    let (tree, cluster, revision) = survivors.create_data_dir_of::<Store>(config)?;
    Ok(RestoredEnsemble { cluster, keys: tree.len(), revision, access_mode: tree.access().mode() })
}

/// Writes ZooKeeper's tree into a data directory, which only the takeover finishes. The other
/// configured members whose directories are known belong to the ensemble from the start.
pub fn stage_imported_tree(
    mut tree: ImportedTree,
    config: &ServerConfig,
) -> Result<(), RestoreFailure> {
    let initial = InitialState {
        cluster: None,
        epoch: Epoch::ZERO,
        revision: tree.revision,
        time: tree.time,
        feature_level: config.core.versions.newest(),
        digest: tree.store.digest(),
        log: Vec::new(),
    };
    let next_part = snapshot_parts(&mut tree.store)?;
    let mut others = config.membership.members().clone();
    others.retain(|_, member| member.incarnation.is_some());
    write_unfinished_dir(config, &initial, others, next_part).map(drop)
}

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
    /// The mode of access control, which is part of the data.
    pub access_mode: AccessMode,
}
