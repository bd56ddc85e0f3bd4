//! The state that a node keeps when its role changes: its disk, its log, and the waiting client
//! requests.

use super::snapshot::receive::SnapshotReceiver;
use crate::types::{
    ClusterId, ConnId, Epoch, Instant, Micros, NodeId, Payload, RefuseReason, Rng, Round, Txid,
    Version, WriteId,
};
use crate::zab::backoff::ElectionBackoff;
use crate::zab::checkpoint::Checkpointer;
use crate::zab::config::Config;
use crate::zab::history::entry::{Entry, Position};
use crate::zab::history::log::{Log, entry_boot_tokens, entry_membership};
use crate::zab::history::record::{EpochPromise, Identity, RecoveredState, Retention};
use crate::zab::io_tracker::IoTracker;
use crate::zab::membership::boot_tokens::BootTokens;
use crate::zab::membership::change_status::ReachableMembers;
use crate::zab::membership::quorum::Ensemble;
use crate::zab::message::{Candidate, FollowerInfo};
use crate::zab::rejections::Rejections;
use crate::zab::replay_guard::ReplayGuard;
use crate::zab::requests::PendingRequests;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The state that all roles of a node share.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NodeState {
    pub(crate) cfg: Config,
    /// False if this node neither requests nor sends a leader's ACKs.
    pub(crate) allows_early_commit: bool,
    pub(crate) identity: Identity,
    /// Random numbers, one for each start of this node (see [`BootTokens`]). They prove to other
    /// nodes that its disk is not an old copy.
    pub(crate) boot_tokens: BootTokens,
    pub(crate) epochs: EpochState,
    pub(crate) log: Log,
    pub(crate) ensemble: Ensemble,
    pub(crate) io: IoTracker,
    /// The end of the log on disk. Votes and acknowledgements report this position, because a crash
    /// would remove the entries that are only in memory.
    pub(crate) durable_txid: Txid,
    pub(crate) commit: CommitState,
    pub(crate) applied: Position,
    /// The size in bytes of the applied entries in memory. They are kept only to synchronise other
    /// nodes.
    pub(crate) applied_bytes: usize,
    /// The part of `applied_bytes` that is not on this node's disk yet, and so cannot leave memory.
    pub(crate) applied_unflushed_bytes: usize,
    /// True while the node's role allows it to serve clients.
    pub(crate) is_serving: bool,
    /// True once the leader has sent its commit index to this node during synchronisation. From
    /// then on, the node applies committed entries while later ones still arrive.
    pub(crate) is_catching_up: bool,
    pub(crate) requests: PendingRequests,
    pub(crate) rng: Rng,
    pub(crate) round: Round,
    /// This node as a candidate. Updated when the node begins to look for a leader, and when a
    /// leader transfers its leadership to the node.
    pub(crate) own_candidate: Candidate,
    pub(crate) replay_guard: ReplayGuard,
    /// The back-off and the abstention after failed attempts to lead or follow.
    pub(crate) backoff: ElectionBackoff,
    pub(crate) rejections: Rejections,
    /// The version of the newest membership that a probed node has reported as committed.
    pub(crate) probed_membership_version: Txid,
    /// This node elects no candidate whose log ends before this entry, and abstains while its own
    /// log does.
    pub(crate) required_txid: Txid,
    /// The highest epoch that another voter is known to have promised. If this node is elected, it
    /// must claim a higher epoch.
    pub(crate) epoch_floor: Epoch,
    /// The last time that this node, as an established leader, stepped down to readmit a node that
    /// had promised a higher epoch. Such a node cannot follow a leader with a lower epoch.
    last_readmission_at: Option<Instant>,
    /// Before this time, this node does not give up a leadership because its disk is slow.
    pub(crate) no_slow_disk_transfer_before: Instant,
    pub(crate) snapshot: SnapshotState,
    pub(crate) checkpointer: Checkpointer,
    pub(crate) space_usage: SpaceState,
    /// The runtime's last report on the ports of the members. `None` if it does not probe them.
    pub(crate) reachable_members: Option<ReachableMembers>,
    /// The application's unsent reports to the leader about client keepalives.
    pub(crate) keepalive_reports: Vec<Payload>,
    /// The size of the application's state in bytes at the start of the last checkpoint, if there
    /// was one.
    pub(crate) state_bytes: Option<usize>,
    /// Inbound connections from nodes that have not identified themselves yet, each with the time
    /// at which it was accepted.
    pub(crate) unidentified_peers: BTreeMap<ConnId, Instant>,
}

/// The promised epoch and the current epoch, and how far they are durable.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct EpochState {
    /// The last epoch promise that was sent to the disk. It may not be durable yet.
    pub(crate) promise: Option<EpochPromise>,
    /// The last `current_epoch` that was sent to the disk. It may not be durable yet.
    pub(crate) current: Epoch,
    pub(crate) durable: DurableEpochs,
    /// The write that makes the latest change of the promised or current epoch durable.
    pub(crate) pending_write: Option<WriteId>,
}

/// The commit index, and how much of it the disk records.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct CommitState {
    pub(crate) index: Txid,
    /// The last commit index sent to the disk.
    pub(crate) last_written_index: Txid,
    /// The version of the newest membership that this node's disk records as committed. After a
    /// restart, the node uses this membership or a newer one.
    pub(crate) durable_membership_version: Txid,
    /// The pending disk write that records a newer membership as committed, and the version of that
    /// membership.
    pub(crate) pending_membership_write: Option<(WriteId, Txid)>,
    /// The time at which the commit index is written to disk, if it has changed. New entries
    /// postpone this write, because their records contain the commit index.
    pub(crate) flush_at: Option<Instant>,
}

/// The state of incoming snapshots that outlasts a connection.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SnapshotState {
    /// The pending disk write that installs a snapshot, and the snapshot's position.
    pub(crate) pending_install: Option<(WriteId, Position)>,
    /// The received data of a snapshot whose transfer was interrupted. With it, a leader can resume
    /// the transfer.
    pub(crate) suspended: Option<SnapshotReceiver>,
    /// The id of the last snapshot that this node began to receive. Starts at a random value.
    pub(crate) last_stage_id: u64,
}

/// The use of disk space and memory.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct SpaceState {
    pub(crate) is_disk_low: bool,
    /// The last [`Retention`] that was sent to the disk. It specifies which old log entries the
    /// disk keeps for followers.
    pub(crate) last_retention: Option<Retention>,
    /// True while the application's state has reached its size limit.
    pub(crate) is_state_full: bool,
}

/// The promised epoch and the current epoch on disk, for status reports.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct DurableEpochs {
    pub(crate) accepted: Epoch,
    pub(crate) current: Epoch,
}

/// The log entries that this node must keep until a follower is synchronised.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct RetentionHold {
    /// The follower needs the log entries after this one.
    pub(crate) after: Txid,
    /// The number of bytes that the follower has received since it was last up to date. The limit
    /// on the log kept for the follower grows with this number, so a follower that makes no
    /// progress cannot fill this node's disk.
    pub(crate) credit_bytes: usize,
}

impl RetentionHold {
    /// Combines the log requirements of two followers. The result has the higher of the two limits,
    /// so that a slow follower does not reduce the limit for a fast one.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            after: self.after.min(other.after),
            credit_bytes: self.credit_bytes.max(other.credit_bytes),
        }
    }
}

impl NodeState {
    /// `log` is the verified log of `recovered`.
    pub(crate) fn new(cfg: Config, recovered: RecoveredState, log: Log, seed: u64) -> Self {
        let RecoveredState {
            identity,
            promise,
            current: current_epoch,
            lives: boot_tokens,
            applied,
            committed,
            ..
        } = recovered;
        let commit = applied.txid.max(committed);
        let mut ensemble = Ensemble::new(log.membership_at(commit));
        let durable_membership = ensemble.committed().version();
        let mut prev_txid = commit;
        for entry in log.entries_after(commit) {
            if let Some(membership) = mutant!(ForgetPending, entry_membership(entry) => None) {
                ensemble.append_membership(membership.clone(), prev_txid);
            }
            if let Some(boot_tokens) = entry_boot_tokens(entry) {
                ensemble.record_boot_tokens(entry.txid, boot_tokens);
            }
            prev_txid = entry.txid;
        }
        let rng = Rng::new(seed);
        let log_start = log.base().at.txid;
        let applied_bytes =
            log.iter().take_while(|it| it.txid <= applied.txid).map(Entry::size).sum();
        let last = log.last().txid;
        Self {
            epochs: EpochState {
                promise,
                current: current_epoch,
                durable: DurableEpochs {
                    accepted: promise.map_or(Epoch::ZERO, |promise| promise.epoch),
                    current: current_epoch,
                },
                pending_write: None,
            },
            durable_txid: last,
            log,
            ensemble,
            io: IoTracker::default(),
            commit: CommitState {
                index: commit,
                last_written_index: committed,
                durable_membership_version: durable_membership,
                pending_membership_write: None,
                flush_at: None,
            },
            applied,
            applied_bytes,
            applied_unflushed_bytes: 0,
            is_serving: false,
            is_catching_up: false,
            requests: PendingRequests::new(rng.split(1).next_u64()),
            rng: rng.split(3),
            round: Round::default(),
            own_candidate: Candidate { epoch: current_epoch, txid: last, node: identity.node },
            replay_guard: ReplayGuard::new(&cfg, rng.split(4)),
            backoff: ElectionBackoff::default(),
            rejections: Rejections::default(),
            probed_membership_version: Txid::ZERO,
            required_txid: Txid::ZERO,
            epoch_floor: Epoch::ZERO,
            last_readmission_at: None,
            no_slow_disk_transfer_before: Instant::default(),
            snapshot: SnapshotState {
                pending_install: None,
                suspended: None,
                last_stage_id: rng.split(2).next_u64(),
            },
            checkpointer: Checkpointer::new(applied.txid, log_start, identity.incarnation),
            space_usage: SpaceState::default(),
            reachable_members: None,
            keepalive_reports: Vec::new(),
            state_bytes: None,
            unidentified_peers: BTreeMap::new(),
            boot_tokens,
            cfg,
            allows_early_commit: true,
            identity,
        }
    }

    pub(crate) fn node(&self) -> NodeId {
        self.identity.node
    }

    /// The cluster id, from this node's log, its configuration, or a report of another member.
    /// `None` if the node does not know that the ensemble has formed.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        let advertised = self.ensemble.advertised().iter().find_map(|newer| newer.cluster());
        self.recorded_cluster().or(advertised)
    }

    /// The cluster id, if this node's configuration or the committed part of its log contains it.
    pub(crate) fn recorded_cluster(&self) -> Option<ClusterId> {
        self.ensemble.committed().cluster().or(self.cfg.joined.map(|joined| joined.cluster))
    }

    /// True until the ensemble has formed. A node that was added after the formation knows from its
    /// configuration that the ensemble has formed.
    pub(crate) fn is_forming(&self) -> bool {
        self.ensemble.is_forming() && self.cfg.joined.is_none()
    }

    /// The version of the committed membership. `None` if a newer membership is pending, or if this
    /// node's disk does not record yet that the membership is committed. In both cases, removed
    /// members may still be needed for a quorum.
    pub(crate) fn stable_membership_version(&self) -> Option<Txid> {
        let version = self.ensemble.committed().version();
        let is_stable =
            self.ensemble.pending().is_none() && self.commit.durable_membership_version >= version;
        is_stable.then_some(version)
    }

    /// Checks whether the disk write `id`, which records the commit index `commit`, also records a
    /// newer membership as committed. If so, remembers the write until it is durable.
    pub(crate) fn track_membership_write(&mut self, id: WriteId, commit: Txid) {
        let version = self.ensemble.committed().version();
        let known = self
            .commit
            .pending_membership_write
            .map_or(self.commit.durable_membership_version, |(_, version)| version);
        if version > known && version <= commit {
            self.commit.pending_membership_write = Some((id, version));
        }
    }

    #[cfg(feature = "explore")]
    pub(crate) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase) {
        self.rng = Rng::new(0);
        // The durable epochs only appear in status reports, so states that differ only in them are
        // equivalent.
        self.epochs.durable = DurableEpochs::default();
        self.epochs.pending_write = None;
        self.replay_guard.rebase();
        self.backoff.rebase(rebase);
        self.io.rebase(rebase);
        self.requests.rebase(rebase);
        for (id, _) in self.snapshot.pending_install.iter_mut() {
            rebase.renumber_write(id);
        }
        for (id, _) in self.commit.pending_membership_write.iter_mut() {
            rebase.renumber_write(id);
        }
        self.checkpointer.rebase(rebase);
        // The search has no slow disks, because it forgets the age of each write.
        self.no_slow_disk_transfer_before = Instant::default();
        let instants = self.last_readmission_at.iter_mut().chain(&mut self.commit.flush_at);
        instants
            .chain(self.unidentified_peers.values_mut())
            .for_each(|at| rebase.shift_instant(at));
    }

    /// The highest epoch that this node has promised: ZooKeeper's `acceptedEpoch`.
    pub(crate) fn accepted_epoch(&self) -> Epoch {
        self.epochs.promise.map_or(Epoch::ZERO, |promise| promise.epoch)
    }

    /// True if an established leader may step down now, to readmit a node that has promised a
    /// higher epoch. If so, starts the waiting time before the next readmission.
    pub(crate) fn try_start_readmission(&mut self, now: Instant) -> bool {
        let allowed = self.readmission_delay(now) == Micros::default();
        if allowed {
            self.last_readmission_at = Some(now);
        }
        allowed
    }

    /// Returns the commit index and marks it as written. The caller must send it to the disk.
    pub(crate) fn take_commit_to_write(&mut self) -> Txid {
        mutant!(ForgetActivation => return Txid::ZERO);
        self.commit.last_written_index = self.commit.index;
        self.commit.index
    }

    /// The remaining time until an established leader may step down again to readmit a node.
    pub(crate) fn readmission_delay(&self, now: Instant) -> Micros {
        const COOLDOWN_INIT_TIMEOUTS: u64 = 10;
        let cooldown =
            Micros::new(self.cfg.timeouts.init.get().saturating_mul(COOLDOWN_INIT_TIMEOUTS));
        self.last_readmission_at.map_or(Micros::default(), |at| at.after(cooldown).since(now))
    }

    /// True while the disk write that installs a snapshot is pending.
    pub(crate) fn is_installing_snapshot(&self) -> bool {
        self.snapshot.pending_install.is_some()
    }

    /// True if the nodes for which `includes` returns true form a quorum.
    pub(crate) fn is_quorum(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        mutant!(HalfIsQuorum => return self.ensemble.is_half_of_voters(includes));
        self.ensemble.is_quorum(includes)
    }

    pub(crate) fn is_request_queue_full(&self) -> bool {
        self.requests.len() >= self.cfg.limits.pending_requests
    }

    /// The reason to refuse a local read that has to wait for newer entries; `None` if it can wait.
    /// Such reads may use only a small share of the limit on waiting requests.
    pub(crate) fn local_read_refusal(&self) -> Option<RefuseReason> {
        const LOCAL_READ_LIMIT_DIVISOR: usize = 16;
        let max_local_reads = (self.cfg.limits.pending_requests / LOCAL_READ_LIMIT_DIVISOR).max(1);
        let is_full =
            self.is_request_queue_full() || self.requests.local_read_count() >= max_local_reads;
        is_full.then_some(RefuseReason::Busy)
    }

    /// Corrects the measured disk delays after the process was suspended for the duration `span`.
    pub(crate) fn on_process_suspended(&mut self, span: Micros) {
        self.io.on_process_suspended(span);
        self.checkpointer.on_process_suspended(span);
        self.no_slow_disk_transfer_before = self.no_slow_disk_transfer_before.after(span);
    }

    /// The time at which the journal's disk counts as hung, unless it completes a write or read
    /// first.
    pub(crate) fn disk_stall_deadline(&self) -> Option<Instant> {
        self.io.stalled_since().map(|at| at.after(self.cfg.timeouts.disk))
    }

    pub(crate) fn is_disk_stalled(&self, now: Instant) -> bool {
        self.disk_stall_deadline().is_some_and(|at| at <= now)
    }
}

/// A node that was accepted as a possible follower: its FOLLOWER-INFO, and the newest protocol
/// version that both nodes support.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct IdentifiedPeer {
    pub(crate) info: FollowerInfo,
    pub(crate) version: Version,
}
