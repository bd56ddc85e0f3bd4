//! What a node that runs from `zoo.cfg` tells probes and the other servers. The threads of
//! `takeover` and `server_lines` write it, and all ports read it, before and after the node has started.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use zabkeeper_core::types::Txid;
use zabkeeper_core::zab::{Membership, Node};
use zabkeeper_runtime_mio::parts::PeerPolicy;
use zabkeeper_runtime_mio::recovery::parts::RestorePoint;
use zabkeeper_runtime_mio::storage::PageCache;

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

impl Readiness {
    pub(crate) fn holds_for(self, node: &Node) -> bool {
        match self {
            Self::Ready => true,
            Self::NotReady | Self::Undecided | Self::Loading => false,
            Self::OnceServing => node.is_serving(),
            Self::OnceVoter => node.is_serving() && node.ensemble().committed().is_voter(node.id()),
        }
    }
}

/// How far the logs of the listed servers reach, and so must the log of a new leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct RequiredLog {
    /// Counts even after its server has fallen silent, as it does during `recover`.
    pub(crate) committed: Txid,
    pub(crate) server_id: u32,
    /// The end of the newest log, whose server may not know that it is committed.
    pub(crate) last: Txid,
}

impl RequiredLog {
    pub(crate) fn txid(&self) -> Txid {
        self.committed.max(self.last)
    }
}

/// What the start from `zoo.cfg` hands over to the running node.
#[derive(Clone, Debug, Default)]
pub(crate) struct StartupResult {
    /// The members with which the node has started.
    pub(crate) first_members: Option<Arc<Membership>>,
    pub(crate) stored_host: Option<String>,
    pub(crate) restore: Option<RestorePoint>,
    pub(crate) required_log: RequiredLog,
    pub(crate) awaits_majority: bool,
    /// True if this node has converted ZooKeeper's data, and some voters may still lack it.
    pub(crate) is_taking_over: bool,
    /// True if the start has found a client's write in the log, which may not be applied yet.
    pub(crate) has_writes: bool,
    pub(crate) has_moved: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Published {
    state: Arc<Mutex<PublishedState>>,
    /// Not part of the state, because every iteration of the event loop reads it.
    awaits_majority: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
pub(crate) struct PublishedState {
    pub(crate) readiness: Readiness,
    /// JSON for the status. Empty unless the node runs from `zoo.cfg`.
    pub(crate) report: String,
    pub(crate) origin: Option<String>,
    pub(crate) server_id: Option<u32>,
    pub(crate) warning_count: usize,
    pub(crate) pending_line_count: usize,
    pub(crate) startup: StartupResult,
    pub(crate) page_cache: PageCache,
    pub(crate) peer_policy: PeerPolicy,
}

impl Published {
    pub(crate) fn lock(&self) -> MutexGuard<'_, PublishedState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// True while the node serves no client, because it has started with new lines, and no majority
    /// of their voters belongs to its ensemble yet.
    pub(crate) fn awaits_majority(&self) -> bool {
        self.awaits_majority.load(Ordering::Acquire)
    }

    pub(crate) fn set_awaits_majority(&self, awaits_majority: bool) {
        self.awaits_majority.store(awaits_majority, Ordering::Release);
    }

    pub(crate) fn readiness(&self) -> Readiness {
        self.lock().readiness
    }

    pub(crate) fn set_readiness(&self, readiness: Readiness) {
        self.lock().readiness = readiness;
    }
}
