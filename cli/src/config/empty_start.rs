//! Enforces ZooKeeper's settings against an empty start.
//!
//! A server whose volume is not mounted looks like a new one. With these settings, it helps to form
//! an empty ensemble only if the operator has marked its directories as new.

use crate::files::durable;
use crate::files::fence::VERSION_DIR;
use std::path::PathBuf;
use zabkeeper_zookeeper::zoo_cfg::{AutocreateSettings, Diagnostic};

const INITIALIZE_FILE: &str = "initialize";

#[derive(Clone)]
pub(crate) struct EmptyStartGuard {
    settings: AutocreateSettings,
    /// `dataDir`, and then `dataLogDir` if that differs.
    dirs: Vec<PathBuf>,
}

impl EmptyStartGuard {
    pub(super) fn new(settings: AutocreateSettings, data_dir: PathBuf, log_dir: PathBuf) -> Self {
        let mut dirs = vec![data_dir, log_dir];
        dirs.dedup();
        Self { settings, dirs }
    }

    /// Says what the operator must create before this server may begin empty. A snapshot shows that
    /// ZooKeeper has begun here, and has then deleted the file `initialize`.
    pub(crate) fn find_obstacle(&self, has_snapshot: bool) -> Option<Diagnostic> {
        let mut cause = None;
        let mut missing = Vec::new();
        if let Some(location) = &self.settings.requires_directories {
            for dir in self.paths(VERSION_DIR).filter(|dir| !dir.is_dir()) {
                cause = Some((location, "datadir.autocreate"));
                missing.push(format!("the directory {}", dir.display()));
            }
        }
        // ZooKeeper looks for the file in `dataLogDir`, but its script creates it in `dataDir`.
        if let Some(location) = &self.settings.requires_initialize_file
            && !has_snapshot
            && !self.paths(INITIALIZE_FILE).any(|file| file.exists())
        {
            cause = Some((location, "db.autocreate"));
            missing.push(format!("the file {}", self.dirs[0].join(INITIALIZE_FILE).display()));
        }
        let (location, key) = cause?;
        Some(location.diagnostic(format!(
            "zookeeper.{key} is off, so the ensemble must not begin empty. Mount the volume with the \
             data, or restore a backup. If the ensemble is new, create {} as the node's user, and \
             prepare any other voters in the same way",
            missing.join(" and ")
        )))
    }

    /// Call this once the node has data, so that the file allows no later start without it.
    pub(crate) fn remove_initialize_file(&self) {
        if self.settings.requires_initialize_file.is_none() {
            return;
        }
        for file in self.paths(INITIALIZE_FILE).filter(|file| file.exists()) {
            if let Err(error) = durable::remove_file(&file) {
                log::warn!("{error}; delete this file, because it allows an empty start");
            }
        }
    }

    fn paths(&self, name: &str) -> impl Iterator<Item = PathBuf> {
        self.dirs.iter().map(move |dir| dir.join(name))
    }
}
