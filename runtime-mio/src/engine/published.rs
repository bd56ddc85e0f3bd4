//! What a node that runs from `zoo.cfg` tells probes and the other servers. The threads of
//! `takeover` write it, and all ports read it, before and after the node has started.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Whether the node answers `ruok` with `imok`, and so lets a rollout go on to the next server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Readiness {
    #[default]
    Ready,
    NotReady,
    /// The node has no data, and has not heard from the other servers yet. Probes wait.
    Undecided,
    /// The node has data, and is starting. Probes and all connections to the ZooKeeper port wait.
    Loading,
    OnceServing,
    OnceVoter,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Published(Arc<Mutex<PublishedState>>);

#[derive(Debug, Default)]
pub(crate) struct PublishedState {
    pub(crate) readiness: Readiness,
    /// JSON for the status. Empty unless the node runs from `zoo.cfg`.
    pub(crate) report: String,
    pub(crate) origin: Option<String>,
    pub(crate) server_id: Option<u32>,
    pub(crate) warning_count: usize,
    pub(crate) pending_line_count: usize,
}

impl Published {
    pub(crate) fn lock(&self) -> MutexGuard<'_, PublishedState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn readiness(&self) -> Readiness {
        self.lock().readiness
    }

    pub(crate) fn set_readiness(&self, readiness: Readiness) {
        self.lock().readiness = readiness;
    }
}
