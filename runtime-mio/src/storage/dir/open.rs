//! Opens a node's data directory, checks it, and initialises it if it is new.

use super::disk_storage::DiskStorage;
use super::files::{create_private_dir, drop_page_cache, sync_dir};
use super::hard_links::copy_linked_segments;
use super::identity::{self, BootstrapConfig};
use super::lock::DirLock;
use super::markers::{
    INITIALISING_MARKER, RESTORING_MARKER, REVERTING_DIR, create_marker, has_unfinished_restore,
    remove_marker,
};
use super::reserve::{self, DiskReservePurpose};
use super::retry::{RetryScope, retry_on_fd_limit};
use super::space_monitor::SpaceMonitor;
use crate::storage::error::{Corruption, OpenError};
use crate::storage::journal::file_names::is_journal_file;
use crate::storage::journal::fs::{DirFs, JournalFs};
use crate::storage::journal::segment_head::HeadRecord;
use crate::storage::journal::truncations::Truncations;
use crate::storage::journal::writer::{Journal, JournalOptions};
use crate::storage::journal::{archive, recovery};
use crate::storage::state::engine::{change_engine, create_store, open_store};
use crate::storage::state::flush_size::FlushPacer;
use crate::storage::state::generations::Generations;
use crate::storage::state::items::StateIter;
use crate::storage::state::key_store::StorageEngine;
use crate::storage::state::manifest::{StateMeta, generation_name};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};
use zabkeeper_core::types::{Digest, Epoch, Txid};
use zabkeeper_core::zab::{
    BootTokens, Identity, JoinInfo, JournalState, LogBase, Position, RecoveredState,
};

/// Options for a data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Options {
    /// Options for the journal.
    pub journal: JournalOptions,
    /// Number of bytes that should be free on the file system. On a small file system, an eighth of
    /// its size is enough. If less is free,
    /// [`SpaceShort`](crate::storage::StorageCompletion::SpaceShort) is reported.
    pub free_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { journal: JournalOptions::default(), free_bytes: 128 << 20 }
    }
}

/// An open data directory.
pub struct OpenedStorage {
    /// The directory, open for writing.
    pub store: DiskStorage,
    /// The protocol's state.
    pub recovered: RecoveredState,
    /// The digest that the application's state must have once `items` are loaded.
    pub digest: Digest,
    /// The application's state at the log position `recovered.applied`.
    pub items: StateIter,
    /// True if the directory has just been initialised.
    pub created: bool,
    /// The ensemble that the node has joined, if the node was not an initial member. The log does
    /// not necessarily contain the ensemble's members yet.
    pub joined: Option<JoinInfo>,
}

/// Opens the data directory `dir`, and initialises it if it does not exist or is empty.
///
/// # Errors
/// Returns an error if the stored data is damaged, and never tries to repair it. Only remnants of
/// unfinished operations are deleted.
pub fn open(
    dir: &Path,
    options: &Options,
    bootstrap: &BootstrapConfig,
) -> Result<OpenedStorage, OpenError> {
    open_with_engine(dir, options, bootstrap, None)
}

/// Like [`open`]. If the state is stored with another engine than `engine`, it is copied. With
/// `None`, a directory keeps its engine, and a new one gets the default.
pub fn open_with_engine(
    dir: &Path,
    options: &Options,
    bootstrap: &BootstrapConfig,
    engine: Option<StorageEngine>,
) -> Result<OpenedStorage, OpenError> {
    open_for_node(dir, options, bootstrap, engine, PageCache::Untrusted)
}

/// Whether the page cache can have data of a directory whose flush has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PageCache {
    #[default]
    Untrusted,
    /// No node has run in the directory since [`drop_cached_files`].
    Dropped,
}

/// For a caller that reads the journal before it opens the directory, so that the disk is read only
/// once. After an error, opening the directory tries again, and reports it.
pub fn drop_cached_files(dir: &Path) -> PageCache {
    drop_page_cache(dir, is_node_file).map_or(PageCache::Untrusted, |()| PageCache::Dropped)
}

/// Like [`open_with_engine`].
pub(crate) fn open_for_node(
    dir: &Path,
    options: &Options,
    bootstrap: &BootstrapConfig,
    engine: Option<StorageEngine>,
    page_cache: PageCache,
) -> Result<OpenedStorage, OpenError> {
    if has_unfinished_restore(dir) {
        return Err(OpenError::Partial(dir.to_path_buf()));
    }
    open_dir(DirFs::new(dir), dir, options, bootstrap, engine, page_cache).map(
        |(store, contents)| OpenedStorage {
            store,
            recovered: contents.recovered,
            digest: contents.digest,
            items: contents.items,
            created: contents.created,
            joined: contents.joined,
        },
    )
}

/// The contents of an opened directory.
pub struct StorageContents {
    /// The protocol's state.
    pub recovered: RecoveredState,
    /// The digest that the application's state must have once `items` are loaded.
    pub digest: Digest,
    /// The application's state at the log position `recovered.applied`.
    pub items: StateIter,
    /// True if the directory has just been initialised.
    pub created: bool,
    /// The ensemble that the node has joined, if the node was not an initial member.
    pub joined: Option<JoinInfo>,
}

/// Like [`open`], but keeps the journal's files in `fs`, so that tests can simulate a file system.
pub fn open_with_fs<F: JournalFs>(
    fs: F,
    dir: &Path,
    options: &Options,
    bootstrap: &BootstrapConfig,
) -> Result<(DiskStorage<F>, StorageContents), OpenError> {
    open_dir(fs, dir, options, bootstrap, None, PageCache::Untrusted)
}

fn open_dir<F: JournalFs>(
    fs: F,
    dir: &Path,
    options: &Options,
    bootstrap: &BootstrapConfig,
    engine: Option<StorageEngine>,
    page_cache: PageCache,
) -> Result<(DiskStorage<F>, StorageContents), OpenError> {
    create_private_dir(dir).map_err(OpenError::io("create", dir))?;
    let lock = DirLock::acquire_exclusive(dir)?;
    let names = fs.names().map_err(OpenError::io("list", dir))?;
    if !recovery::has_journal(&names) {
        return open_locked(fs, dir, options, bootstrap, engine, lock);
    }
    reserve::free_space_for_startup(dir, || {
        if let Err(error) = archive::remove_archive(&fs) {
            log::warn!("cannot remove old segments of the journal: {error}");
        }
    });
    // The node needs the data in this directory. So wait for disk space and file descriptors
    // instead of failing.
    let scope = RetryScope::new(dir, DiskReservePurpose::Startup, Arc::default(), || true);
    scope.run(|| {
        if page_cache == PageCache::Untrusted {
            drop_page_cache(dir, is_node_file).map_err(OpenError::io("read", dir))?;
        }
        open_locked(fs, dir, options, bootstrap, engine, lock)
    })
}

fn open_locked<F: JournalFs>(
    fs: F,
    dir: &Path,
    options: &Options,
    bootstrap: &BootstrapConfig,
    engine: Option<StorageEngine>,
    lock: DirLock,
) -> Result<(DiskStorage<F>, StorageContents), OpenError> {
    let names = fs.names().map_err(OpenError::io("list", dir))?;
    let mut created = !recovery::has_journal(&names);
    if created {
        initialise(&fs, dir, options, bootstrap, engine)?;
    }
    remove_marker(dir, INITIALISING_MARKER)?;
    let mut scan = recovery::scan_journal(&fs, dir)?;
    let application = bootstrap.membership.application();
    identity::check_application(dir, &scan.head().initial_membership, application)?;
    let members = scan.state.log.membership_at(scan.state.log.last().txid);
    if let Err(mismatch) = identity::check_identity(dir, bootstrap, scan.head(), &members) {
        if !has_never_joined_ensemble(&scan) {
            return Err(mismatch);
        }
        // An earlier start probably used a wrong list of nodes, which the user has corrected. The
        // node has not taken part in an ensemble yet, so initialising its directory again loses no
        // data.
        log::warn!(
            "{mismatch}. The directory never took part in an ensemble, so it is initialised again"
        );
        remove_journal_files(&fs, dir, &names)?;
        initialise(&fs, dir, options, bootstrap, engine)?;
        remove_marker(dir, INITIALISING_MARKER)?;
        scan = recovery::scan_journal(&fs, dir)?;
        created = true;
    }
    let identity = scan.head().identity;
    let joined = JoinInfo::new(&scan.head().initial_membership);
    let generation = scan.state.installed.unwrap_or(0);
    let mut state = open_store(dir, generation)?;
    let StateMeta { applied, digest, .. } = state.meta();
    check_state_is_in_log(applied, generation, &scan.state)?;
    copy_linked_segments(dir, &names, options.free_bytes)
        .map_err(OpenError::io("write the journal in", dir))?;
    // Make the journal durable before removing old states. Otherwise, a power cut could undo the
    // installation of the current state, and the next start would need the old one.
    let (journal, journal_state) =
        scan.open_for_append(fs, dir, options.journal, bootstrap.life)?;
    remove_other_generations(dir, generation)?;
    state.remove_orphans()?;
    if let Some(engine) = engine.filter(|engine| *engine != state.engine()) {
        state = change_engine(dir, state, engine)?;
    }
    let contents = StorageContents {
        recovered: journal_state.into_recovered(identity, applied),
        digest,
        items: state.items()?,
        created,
        joined,
    };
    reserve::remove_if_sparse(dir);
    reserve::refill(dir);
    let generations = Generations::new(dir, state, options.free_bytes);
    let space_monitor = SpaceMonitor::new(dir, options.free_bytes);
    let store = DiskStorage { journal, generations, space_monitor, lock };
    Ok((store, contents))
}

fn check_state_is_in_log(
    applied: Position,
    generation: u64,
    journal_state: &JournalState,
) -> Result<(), Corruption> {
    let log = &journal_state.log;
    if log.position_at(applied.txid) == Some(applied) {
        return Ok(());
    }
    let description = format!(
        "the state stands at {} ({}), which is not a place in the journal's log, {} to {}",
        applied.txid,
        applied.chain,
        log.base().at.txid,
        log.last().txid
    );
    Err(Corruption::new(description, generation_name(generation)))
}

/// Initialises a directory into which a state will be restored. No node can start there until
/// [`finish_restore`] is called. Replaces the remains of an interrupted attempt.
pub(crate) fn open_for_restore(
    dir: &Path,
    options: &Options,
    bootstrap: &BootstrapConfig,
) -> Result<DiskStorage, OpenError> {
    create_private_dir(dir).map_err(OpenError::io("create", dir))?;
    let lock = DirLock::acquire_exclusive(dir)?;
    let fs = DirFs::new(dir);
    let names = fs.names().map_err(OpenError::io("list", dir))?;
    if has_unfinished_restore(dir) {
        remove_journal_files(&fs, dir, &names)?;
    } else if recovery::has_journal(&names) {
        // Another process initialised the directory after the caller had checked it.
        return Err(OpenError::io("restore into", dir)(io::ErrorKind::AlreadyExists.into()));
    } else {
        check_no_orphaned_data(dir)?;
        create_marker(dir, RESTORING_MARKER)?;
    }
    open_locked(fs, dir, options, bootstrap, None, lock).map(|(store, _)| store)
}

/// Allows a node to start in a directory that `open_for_restore` has initialised. All data must
/// be durable.
pub fn finish_restore(dir: &Path) -> Result<(), OpenError> {
    remove_marker(dir, RESTORING_MARKER)?;
    sync_dir(dir).map_err(OpenError::io("flush", dir))
}

/// Empties a directory whose restore was not finished.
pub fn discard_restore(dir: &Path) -> Result<(), OpenError> {
    let _lock = DirLock::acquire_exclusive(dir)?;
    if has_unfinished_restore(dir) {
        let fs = DirFs::new(dir);
        remove_journal_files(&fs, dir, &fs.names().map_err(OpenError::io("list", dir))?)?;
        remove_other_generations(dir, 0)?;
    }
    finish_restore(dir)
}

/// If the directory's node never took part in an ensemble, removes the node's journal, so that the
/// node can join an ensemble. Returns true if the directory still contains a node's data.
pub fn clear_dir_if_never_joined(dir: &Path, application: Option<&str>) -> Result<bool, OpenError> {
    if has_unfinished_restore(dir) {
        return Ok(true);
    }
    if !has_node_data(dir) {
        return Ok(false);
    }
    let _lock = DirLock::acquire_exclusive(dir)?;
    let fs = DirFs::new(dir);
    let scan = recovery::scan_journal(&fs, dir)?;
    identity::check_application(dir, &scan.head().initial_membership, application)?;
    let is_blank = has_never_joined_ensemble(&scan);
    if is_blank {
        log::info!("{} never took part in an ensemble, so it is emptied", dir.display());
        remove_journal_files(&fs, dir, &fs.names().map_err(OpenError::io("list", dir))?)?;
    }
    Ok(!is_blank)
}

/// True if the node has never taken part in an ensemble. A node that was added to an existing
/// ensemble counts as taking part, even if it has not promised an epoch yet.
pub(super) fn has_never_joined_ensemble(scan: &recovery::JournalScan) -> bool {
    scan.state.is_blank() && scan.head().initial_membership.cluster().is_none()
}

/// True if the directory has a journal, or if a restore or revert is unfinished.
pub fn has_node_data(dir: &Path) -> bool {
    match list_dir(dir) {
        Ok(names) => {
            has_unfinished_restore(dir)
                || dir.join(REVERTING_DIR).exists()
                || recovery::has_journal(&names)
        }
        // If the directory cannot be read, assume that it has data. Opening it then reports the
        // error.
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Removes the journal's files from a directory that is to be initialised again.
fn remove_journal_files<F: JournalFs>(
    fs: &F,
    dir: &Path,
    names: &[String],
) -> Result<(), OpenError> {
    create_marker(dir, INITIALISING_MARKER)?;
    let journal_files = names.iter().filter(|name| is_journal_file(name));
    for name in journal_files {
        fs.remove(name).map_err(OpenError::io("remove", dir.join(name)))?;
    }
    fs.sync_names().map_err(OpenError::io("flush", dir))
}

fn is_node_file(name: &str) -> bool {
    is_journal_file(name) || parse_generation(name).is_some()
}

/// Fails if a directory without a journal contains other data of a node.
pub fn check_no_orphaned_data(dir: &Path) -> Result<(), OpenError> {
    let interrupted = dir.join(INITIALISING_MARKER).exists();
    let names = list_dir(dir).map_err(OpenError::io("list", dir))?;
    // Ignore files that no node creates, such as a configuration file. Only a node's own files show
    // that the directory once had a journal.
    match names.iter().find(|name| !interrupted && is_node_file(name)) {
        Some(name) => {
            let description = format!("there is no journal beside {name}: it was lost");
            Err(Corruption::new(description, dir.display().to_string()).into())
        }
        None => Ok(()),
    }
}

/// Initialises a directory for a node. The directory becomes valid when the first segment gets its
/// final name. If the node crashes before that, the next start initialises the directory again.
fn initialise<F: JournalFs>(
    fs: &F,
    dir: &Path,
    options: &Options,
    bootstrap: &BootstrapConfig,
    engine: Option<StorageEngine>,
) -> Result<(), OpenError> {
    check_no_orphaned_data(dir)?;
    create_marker(dir, INITIALISING_MARKER)?;
    let members = match bootstrap.membership.cluster() {
        None => bootstrap.membership.clone(),
        Some(_) => Arc::new(bootstrap.membership.to_initial()),
    };
    let identity = Identity {
        list: members.list_digest(),
        node: bootstrap.node,
        incarnation: bootstrap.incarnation,
    };
    let is_tree = members.application().is_none();
    let engine =
        engine.unwrap_or(if is_tree { StorageEngine::Tables } else { StorageEngine::Sled });
    let mut state = create_store(dir, 0, engine, FlushPacer::default())?;
    let finished = state.finish_items(StateMeta::empty(0)).and_then(|()| state.publish());
    finished.map_err(|failure| failure.into_open_error(dir))?;
    drop(state);
    let head = HeadRecord {
        identity,
        initial_membership: bootstrap.membership.clone(),
        promise: None,
        current_epoch: Epoch::ZERO,
        committed: Txid::ZERO,
        boot_tokens: BootTokens::default(),
        has_entered_epoch: false,
        generation: 0,
        log_base: Txid::ZERO,
        truncations: Truncations::default(),
        log_end: LogBase { at: Position::ZERO, membership: members },
    };
    Journal::initialise(fs, dir, options.journal, &head, bootstrap.secret)
}

/// Removes all generations of the application's state except `current`, which the journal names.
/// The others were replaced, or are snapshots that were never installed.
fn remove_other_generations(dir: &Path, current: u64) -> Result<(), OpenError> {
    for name in list_dir(dir).map_err(OpenError::io("list", dir))? {
        if parse_generation(&name).is_some_and(|n| n != current) {
            let path: PathBuf = dir.join(name);
            fs::remove_dir_all(&path).map_err(OpenError::io("remove", &path))?;
        }
    }
    Ok(())
}

/// Returns the generation number that the name of a `state-*` directory contains.
fn parse_generation(name: &str) -> Option<u64> {
    let number = name.strip_prefix("state-").and_then(|n| n.parse().ok());
    number.filter(|n| generation_name(*n) == name)
}

fn list_dir(dir: &Path) -> io::Result<Vec<String>> {
    retry_on_fd_limit(|| fs::read_dir(dir))?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;
    use std::collections::BTreeMap;
    use zabkeeper_core::types::{BootToken, ClusterId, Incarnation, NodeId};
    use zabkeeper_core::zab::{Member, Membership};

    #[test]
    fn a_wrong_configuration_does_not_erase_a_node_that_was_just_added() {
        let dir = tempfile::tempdir().unwrap();
        let start_node = |membership: &Membership, boot_token: u64| {
            let bootstrap = BootstrapConfig {
                node: NodeId::new(3),
                membership: Arc::new(membership.clone()),
                incarnation: Incarnation::new(1),
                secret: 1,
                life: BootToken::new(boot_token),
            };
            open(dir.path(), &Options::default(), &bootstrap).map(|opened| opened.created)
        };
        let members = |ids: [u32; 3]| {
            let member = |id: u32| Member::initial(format!("host{id}:1"), format!("host{id}:2"));
            BTreeMap::from(ids.map(|id| (NodeId::new(id), member(id))))
        };
        let at = Txid::first(Epoch::new(1));
        let joined = Membership::new(at, ClusterId::new(7), members([1, 2, 3]));
        assert!(start_node(&joined, 1).unwrap());
        let error = start_node(&Membership::initial(members([3, 4, 5])), 2).unwrap_err();
        assert_matches!(error, OpenError::WrongCluster { .. }, "{error}");
        assert!(!start_node(&joined, 3).unwrap(), "the directory was initialised again");
    }
}
