//! The state that a node keeps when its role changes: its disk, its log, and the waiting client
//! requests.

use crate::words::{
    ClusterId, ConnId, Epoch, Instant, Micros, NodeId, Payload, RefuseReason, Rng, Round, Txid,
    Version, WriteId,
};
use crate::zab::compaction::Compaction;
use crate::zab::config::Config;
use crate::zab::fresh::Fresh;
use crate::zab::history::entry::{Entry, Position};
use crate::zab::history::log::{Log, lives as lives_of, membership};
use crate::zab::history::storage::{Identity, Keep, Promise};
use crate::zab::incoming::Incoming;
use crate::zab::ledger::Ledger;
use crate::zab::membership::changes::ReachableMembers;
use crate::zab::membership::lives::Lives;
use crate::zab::membership::quorum::Ensemble;
use crate::zab::message::{Candidate, FollowerInfo};
use crate::zab::rejections::Rejections;
use crate::zab::requests::Requests;
use crate::zab::standing::Standing;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The state that all roles of a node share.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct State {
    pub(crate) cfg: Config,
    pub(crate) identity: Identity,
    /// Random numbers, one for each start of this node (see [`Lives`]). They prove to other nodes
    /// that its disk is not an old copy.
    pub(crate) lives: Lives,
    /// The last epoch promise that was sent to the disk. It may not be durable yet.
    pub(crate) promise: Option<Promise>,
    /// The last `current_epoch` that was sent to the disk. It may not be durable yet.
    pub(crate) current: Epoch,
    /// The promised epoch and the current epoch that are durable, for status reports.
    pub(crate) durable_epochs: (Epoch, Epoch),
    /// The write that makes the latest change of the promised or current epoch durable.
    pub(crate) epochs_written: Option<WriteId>,
    pub(crate) log: Log,
    pub(crate) ensemble: Ensemble,
    pub(crate) ledger: Ledger,
    /// The end of the log on disk. Votes and acknowledgements report this position, because a crash
    /// would remove the entries that are only in memory.
    pub(crate) durable: Txid,
    pub(crate) commit: Txid,
    /// The last commit index sent to the disk.
    pub(crate) noted: Txid,
    /// The version of the newest membership that this node's disk records as committed. After a
    /// restart, the node uses this membership or a newer one.
    pub(crate) activated: Txid,
    /// The pending disk write that records a newer membership as committed, and the version of that
    /// membership.
    pub(crate) activating: Option<(WriteId, Txid)>,
    /// The time at which the commit index is written to disk, if it has changed. New entries
    /// postpone this write, because their records contain the commit index.
    pub(crate) settle_at: Option<Instant>,
    pub(crate) applied: Position,
    /// The size in bytes of the applied entries in memory. They are kept only to synchronise other
    /// nodes.
    pub(crate) applied_bytes: usize,
    /// True while the node's role allows it to serve clients.
    pub(crate) serving: bool,
    /// True once the leader has sent its commit index to this node during synchronisation. From
    /// then on, the node applies committed entries while later ones still arrive.
    pub(crate) catching_up: bool,
    pub(crate) requests: Requests,
    pub(crate) rng: Rng,
    pub(crate) round: Round,
    /// This node as a candidate. Updated when the node begins to look for a leader, and when a
    /// leader transfers its leadership to the node.
    pub(crate) claim: Candidate,
    /// Replay protection for votes.
    pub(crate) fresh: Fresh,
    /// Back-off times after failed attempts to lead or follow, and nodes to avoid as leaders.
    pub(crate) standing: Standing,
    pub(crate) rejections: Rejections,
    /// The version of the newest membership that a probed node has reported as committed.
    pub(crate) probed_membership: Txid,
    /// The highest epoch that another voter is known to have promised. If this node is elected, it
    /// must claim a higher epoch.
    pub(crate) epoch_floor: Epoch,
    /// The last time that this node, as an established leader, stepped down to readmit a node that
    /// had promised a higher epoch. Such a node cannot follow a leader with a lower epoch.
    readmitted: Option<Instant>,
    /// The pending disk write that installs a snapshot, and the snapshot's position.
    pub(crate) installing: Option<(WriteId, Position)>,
    /// The received data of a snapshot whose transfer was interrupted. With it, a leader can resume
    /// the transfer.
    pub(crate) parked: Option<Incoming>,
    /// The id of the last snapshot that this node began to receive. Starts at a random value.
    pub(crate) stages: u64,
    pub(crate) compaction: Compaction,
    /// True while the disk has too little free space.
    pub(crate) disk_short: bool,
    /// The last [`Keep`] that was sent to the disk. It specifies which old log entries the disk
    /// keeps for followers.
    pub(crate) kept: Option<Keep>,
    /// True while the application's state has reached its size limit.
    pub(crate) state_full: bool,
    /// The runtime's last report on the ports of the members. `None` if it does not probe them.
    pub(crate) reachable: Option<ReachableMembers>,
    /// The application's unsent reports to the leader about client keepalives.
    pub(crate) reports: Vec<Payload>,
    /// The size of the application's state in bytes at the start of the last checkpoint, if there
    /// was one.
    pub(crate) weight: Option<usize>,
    /// Inbound connections from nodes that have not identified themselves yet, each with the time
    /// at which it was accepted.
    pub(crate) strangers: BTreeMap<ConnId, Instant>,
}

/// The log entries that this node must keep until a follower is synchronised.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Pin {
    /// The follower needs the log entries after this one.
    pub(crate) at: Txid,
    /// The number of bytes that the follower has received since it was last up to date. The limit
    /// on the log kept for the follower grows with this number, so a follower that makes no
    /// progress cannot fill this node's disk.
    pub(crate) worth: usize,
}

impl Pin {
    /// Combines the log requirements of two followers. The result has the higher of the two limits,
    /// so that a slow follower does not reduce the limit for a fast one.
    pub(crate) fn join(self, other: Self) -> Self {
        Self { at: self.at.min(other.at), worth: self.worth.max(other.worth) }
    }
}

impl State {
    pub(crate) fn new(
        cfg: Config,
        identity: Identity,
        (promise, current): (Option<Promise>, Epoch),
        log: Log,
        lives: Lives,
        (applied, committed): (Position, Txid),
        seed: u64,
    ) -> Self {
        let commit = applied.txid.max(committed);
        let mut ensemble = Ensemble::new(log.membership_at(commit));
        let activated = ensemble.committed().version();
        let mut before = commit;
        for entry in log.after(commit) {
            if let Some(membership) = planted!(ForgetPending, membership(entry) => None) {
                ensemble.log(membership.clone(), before);
            }
            if let Some(lives) = lives_of(entry) {
                ensemble.record(entry.txid, lives);
            }
            before = entry.txid;
        }
        let rng = Rng::new(seed);
        let start = log.base().at.txid;
        let applied_bytes =
            log.iter().take_while(|it| it.txid <= applied.txid).map(Entry::size).sum();
        let last = log.last().txid;
        Self {
            promise,
            current,
            durable_epochs: (promise.map_or(Epoch::ZERO, |promise| promise.epoch), current),
            epochs_written: None,
            durable: last,
            log,
            ensemble,
            ledger: Ledger::default(),
            commit,
            applied,
            applied_bytes,
            serving: false,
            catching_up: false,
            requests: Requests::new(rng.split(1).next_u64()),
            stages: rng.split(2).next_u64(),
            rng: rng.split(3),
            round: Round::default(),
            claim: Candidate { epoch: current, txid: last, node: identity.node },
            fresh: Fresh::new(&cfg, rng.split(4)),
            standing: Standing::default(),
            rejections: Rejections::default(),
            probed_membership: Txid::ZERO,
            epoch_floor: Epoch::ZERO,
            readmitted: None,
            installing: None,
            parked: None,
            compaction: Compaction::new(applied.txid, start, identity.incarnation),
            disk_short: false,
            kept: None,
            state_full: false,
            reachable: None,
            reports: Vec::new(),
            weight: None,
            strangers: BTreeMap::new(),
            noted: committed,
            settle_at: None,
            activated,
            activating: None,
            lives,
            cfg,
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
    pub(crate) fn settled_version(&self) -> Option<Txid> {
        let version = self.ensemble.committed().version();
        let is_settled = self.ensemble.pending().is_none() && self.activated >= version;
        is_settled.then_some(version)
    }

    /// Checks whether the disk write `id`, which records the commit index `commit`, also records a
    /// newer membership as committed. If so, remembers the write until it is durable.
    pub(crate) fn activates(&mut self, id: WriteId, commit: Txid) {
        let version = self.ensemble.committed().version();
        let known = self.activating.map_or(self.activated, |(_, version)| version);
        if version > known && version <= commit {
            self.activating = Some((id, version));
        }
    }

    #[cfg(feature = "explore")]
    pub(crate) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase) {
        self.rng = Rng::new(0);
        // The durable epochs only appear in status reports, so states that differ only in them are
        // equivalent.
        (self.durable_epochs, self.epochs_written) = Default::default();
        self.fresh.rebase();
        self.standing.rebase(rebase);
        self.ledger.rebase(rebase);
        self.requests.rebase(rebase);
        for (id, _) in self.installing.iter_mut() {
            rebase.write(id);
        }
        for (id, _) in self.activating.iter_mut() {
            rebase.write(id);
        }
        self.compaction.rebase(rebase);
        let kept = self.readmitted.iter_mut().chain(&mut self.settle_at);
        kept.chain(self.strangers.values_mut()).for_each(|at| rebase.instant(at));
    }

    /// The highest epoch that this node has promised: ZooKeeper's `acceptedEpoch`.
    pub(crate) fn accepted(&self) -> Epoch {
        self.promise.map_or(Epoch::ZERO, |promise| promise.epoch)
    }

    /// True if an established leader may step down now, to readmit a node that has promised a
    /// higher epoch. If so, starts the waiting time before the next readmission.
    pub(crate) fn may_readmit(&mut self, now: Instant) -> bool {
        let may = self.rest_of_readmission(now) == Micros::default();
        if may {
            self.readmitted = Some(now);
        }
        may
    }

    /// Returns the commit index and marks it as written. The caller must send it to the disk.
    pub(crate) fn noting(&mut self) -> Txid {
        planted!(ForgetActivation => return Txid::ZERO);
        self.noted = self.commit;
        self.commit
    }

    /// The remaining time until an established leader may step down again to readmit a node.
    pub(crate) fn rest_of_readmission(&self, now: Instant) -> Micros {
        const REST: u64 = 10;
        let rest = Micros::new(self.cfg.timeouts.init.get().saturating_mul(REST));
        self.readmitted.map_or(Micros::default(), |at| at.after(rest).since(now))
    }

    /// True while the disk write that installs a snapshot is pending.
    pub(crate) fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// True if the nodes for which `has` returns true form a quorum.
    pub(crate) fn is_quorum(&self, has: impl Fn(NodeId) -> bool) -> bool {
        planted!(HalfIsQuorum => return self.ensemble.is_half(has));
        self.ensemble.is_quorum(has)
    }

    /// True if this node has reached its limit of waiting client requests.
    pub(crate) fn is_full(&self) -> bool {
        self.requests.len() >= self.cfg.limits.pending_requests
    }

    /// The reason to refuse a local read that has to wait for newer entries; `None` if it can wait.
    /// Such reads may use only a small share of the limit on waiting requests.
    pub(crate) fn cannot_await(&self) -> Option<RefuseReason> {
        const SHARE: usize = 16;
        let places = (self.cfg.limits.pending_requests / SHARE).max(1);
        let full = self.is_full() || self.requests.awaits() >= places;
        full.then_some(RefuseReason::Busy)
    }

    /// Corrects the measured disk delays after the process was suspended for the duration `span`.
    pub(crate) fn slept(&mut self, span: Micros) {
        self.ledger.slept(span);
        self.compaction.slept(span);
    }

    /// The time at which the journal's disk counts as hung, unless it completes a write or read
    /// first.
    pub(crate) fn disk_hangs_at(&self) -> Option<Instant> {
        self.ledger.stands_since().map(|at| at.after(self.cfg.timeouts.disk))
    }

    pub(crate) fn disk_hangs(&self, now: Instant) -> bool {
        self.disk_hangs_at().is_some_and(|at| at <= now)
    }
}

/// A node that was accepted as a possible follower: its FOLLOWER-INFO, and the newest protocol
/// version that both nodes support.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Newcomer {
    pub(crate) info: FollowerInfo,
    pub(crate) version: Version,
}
