//! Reads the data directory of a stopped node without changing it.

use super::identity::{BootstrapConfig, check_application, check_identity};
use super::lock::DirLock;
use super::markers::has_unfinished_restore;
use super::open::has_never_joined_ensemble;
use crate::storage::error::{Corruption, OpenError};
use crate::storage::journal::fs::DirFs;
use crate::storage::journal::recovery;
use crate::storage::state::engine::open_store;
use crate::storage::state::items::StateIter;
use crate::storage::state::manifest::{StateMeta, generation_name};
use crate::storage::state::sled_db::copy_for_reading;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zabkeeper_core::zab::{Identity, JournalState, Membership};

/// The data directory of a stopped node. The node cannot start while this value exists.
pub struct OfflineDir {
    dir: PathBuf,
    /// The id of the node that owns the directory, and the id of the directory.
    pub identity: Identity,
    /// The protocol's state.
    pub journal_state: JournalState,
    /// The members with which the directory was created.
    pub initial_membership: Arc<Membership>,
    _lock: Option<DirLock>,
}

/// The application's state, as stored in a data directory. It may lag behind the log.
pub struct StoredState {
    /// The position and the digest of the state.
    pub meta: StateMeta,
    /// All keys of the state with their values.
    pub items: StateIter,
}

impl OfflineDir {
    /// Reads and checks the journal.
    pub fn open(dir: &Path) -> Result<Self, OpenError> {
        Self::open_as(dir, None)
    }

    /// Also fails if the node that `bootstrap` describes would not accept the directory as its own.
    pub fn open_as(dir: &Path, bootstrap: Option<&BootstrapConfig>) -> Result<Self, OpenError> {
        let lock = DirLock::acquire_shared(dir)?;
        if has_unfinished_restore(dir) {
            return Err(OpenError::Partial(dir.to_path_buf()));
        }
        let scan = recovery::scan_journal(&DirFs::new(dir), dir)?;
        let initial_membership = Arc::clone(&scan.head().initial_membership);
        if let Some(bootstrap) = bootstrap {
            check_application(dir, &initial_membership, bootstrap.membership.application())?;
        }
        if let Some(bootstrap) = bootstrap.filter(|_| !has_never_joined_ensemble(&scan)) {
            let members = scan.state.log.membership_at(scan.state.log.last().txid);
            check_identity(dir, bootstrap, scan.head(), &members)?;
        }
        let identity = scan.head().identity;
        Ok(Self {
            dir: dir.to_path_buf(),
            identity,
            initial_membership,
            journal_state: scan.state,
            _lock: lock,
        })
    }

    /// The members at the end of the log, unless the node has joined later ones.
    pub fn newest_members(&self) -> Arc<Membership> {
        let log = &self.journal_state.log;
        let logged = log.membership_at(log.last().txid);
        let is_catching_up = self.initial_membership.version() > logged.version();
        if is_catching_up { self.initial_membership.clone() } else { logged }
    }

    /// Opens the application's state, by way of a copy of its files of sled.
    pub fn open_state(&self, application: Option<&str>) -> Result<StoredState, OpenError> {
        check_application(&self.dir, &self.initial_membership, application)?;
        let generation = self.journal_state.installed.unwrap_or(0);
        let from = self.dir.join(generation_name(generation));
        // A hardened container can write only to its volumes.
        let temp_dir =
            tempfile::tempdir().or_else(|it| tempfile::tempdir_in(&self.dir).or(Err(it)));
        let action = "create a directory in TMPDIR, which is";
        let temp_dir = temp_dir.map_err(OpenError::io(action, std::env::temp_dir()))?;
        let to = temp_dir.path().join(generation_name(generation));
        copy_for_reading(&from, &to).map_err(OpenError::io("copy the catalogue of", &from))?;
        let store = open_store(temp_dir.path(), generation)?;
        let meta = store.meta();
        let items = store.items()?;
        if self.journal_state.log.position_at(meta.applied.txid) != Some(meta.applied) {
            let description =
                format!("the state stands at {}, which is not in the log", meta.applied.txid);
            return Err(Corruption::new(description, generation_name(generation)).into());
        }
        Ok(StoredState { meta, items })
    }
}
