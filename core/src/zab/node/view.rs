//! Methods that report or record the state of a node, for the replica, status reports and tests.

use super::Node;
use super::role::Role;
use crate::words::{ConnId, Epoch, Instant, Micros, NodeId, Payload, Ticket, Txid};
use crate::zab::config::Limits;
use crate::zab::event::Hearing;
use crate::zab::history::entry::Position;
use crate::zab::history::log::Log;
use crate::zab::membership::change::{AdminRequest, ChangeError};
use crate::zab::membership::changes::{MemberChanges, ReachableMembers};
use crate::zab::membership::list::Membership;
use crate::zab::membership::quorum::Ensemble;
use crate::zab::status::{Obstacle, RoleStatus, Status};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Node {
    /// The node's status. The replica adds the digest and [`Status::led`].
    ///
    /// The epochs in the status are durable, so a crash cannot undo them.
    pub fn status(&self) -> Status {
        let s = &self.state;
        let formed = !s.ensemble.is_forming();
        let mut membership = s.ensemble.committed().clone();
        if let Role::Reigning(reigning) = &self.role
            && let status @ Some(_) = reigning.change_status(s)
        {
            let changes = MemberChanges { status, ..membership.changes().clone() };
            membership = Arc::new(Membership::clone(&membership).with_changes(changes));
        }
        let (accepted, current) = s.durable_epochs;
        let (role, leader_addr) = match &self.role {
            Role::Looking(_) => (RoleStatus::Looking, String::new()),
            Role::Following(following) => (
                RoleStatus::Following {
                    leader: following.leader,
                    serving: formed && following.is_serving(),
                },
                following.leader_addr().into(),
            ),
            Role::Claiming(_) => {
                (RoleStatus::Leading { established: false }, s.cfg.client_addr.clone())
            }
            Role::Reigning(reigning) => (
                RoleStatus::Leading { established: formed && reigning.is_established() },
                s.cfg.client_addr.clone(),
            ),
            Role::Halted => (RoleStatus::Halted, String::new()),
        };
        let followers = match &self.role {
            Role::Claiming(claiming) => claiming.followers(s, self.latest),
            Role::Reigning(reigning) => reigning.followers(s, self.latest),
            Role::Looking(_) | Role::Following(_) | Role::Halted => Vec::new(),
        };
        Status {
            node: s.node(),
            incarnation: s.identity.incarnation,
            role,
            leader_addr,
            accepted,
            // The epoch of an established leader is on the disks of a quorum, even if it is not on
            // this node's disk yet.
            current: if self.is_established() { s.current } else { current },
            round: s.round,
            base: s.log.base().at.txid,
            last: s.log.last().txid,
            durable: s.durable,
            committed: s.commit,
            applied: s.applied.txid,
            revision: s.applied.revision,
            digest: crate::words::Digest::ZERO,
            membership,
            log_bytes: s.log.bytes(),
            waiting: s.requests.len(),
            led: None,
            longest_turn: Micros::new(0),
            strays: Vec::new(),
            followers,
            obstacles: self.obstacles(),
        }
    }

    /// The reasons why this node does not serve clients, or is slow.
    fn obstacles(&self) -> Vec<Obstacle> {
        /// The minimum age at which an unfinished disk write is reported.
        const LONG: Micros = Micros::millis(1_000);
        let s = &self.state;
        let role = match &self.role {
            Role::Looking(looking) => looking.obstacle(s),
            Role::Following(following) => {
                let forming = || s.is_forming().then(|| Obstacle::Forming { missing: Vec::new() });
                following.obstacle().or_else(forming)
            }
            Role::Claiming(claiming) => Some(Obstacle::TakingOver { missing: claiming.missing(s) }),
            Role::Reigning(reigning) if !reigning.is_established() => {
                Some(Obstacle::TakingOver { missing: reigning.missing(s) })
            }
            Role::Reigning(reigning) => {
                s.ensemble.is_forming().then(|| Obstacle::Forming { missing: reigning.missing(s) })
            }
            Role::Halted => Some(Obstacle::Halted),
        };
        let limits = [
            (s.disk_short, Obstacle::DiskFull),
            (s.state_full, Obstacle::StateFull),
            (self.is_full() && !s.is_short_of_space(), Obstacle::EnsembleFull),
        ];
        let limits = limits.into_iter().filter_map(|(reached, it)| reached.then_some(it));
        let unflushed = s.ledger.oldest().map(|at| self.latest.since(at));
        let disk = unflushed.filter(|span| *span >= LONG);
        let disk = disk.map(|unflushed| Obstacle::Disk { unflushed });
        role.into_iter().chain(disk).chain(limits).collect()
    }

    /// True while this node refuses writes that make the state grow. Either this node is out of
    /// space, or the voters with free space do not form a quorum.
    pub fn is_full(&self) -> bool {
        let ensemble = match &self.role {
            Role::Reigning(reigning) => reigning.is_full(&self.state),
            Role::Following(following) => following.is_full(),
            Role::Looking(_) | Role::Claiming(_) | Role::Halted => false,
        };
        ensemble || self.state.is_short_of_space()
    }

    /// True while the disk of this node has too little free space.
    pub fn is_disk_full(&self) -> bool {
        self.state.disk_short
    }

    /// The last time that this node heard from its leader, or the current time if it is an
    /// established leader itself. `None` unless it is an established leader or an up-to-date
    /// follower.
    pub(crate) fn led(&self) -> Option<Instant> {
        match &self.role {
            Role::Reigning(reigning) => reigning.is_established().then_some(self.latest),
            Role::Following(following) => following.led(),
            Role::Looking(_) | Role::Claiming(_) | Role::Halted => None,
        }
    }

    /// The time of the latest event.
    pub(crate) const fn latest(&self) -> Instant {
        self.latest
    }

    /// True while the node's role allows it to serve clients.
    pub fn is_serving(&self) -> bool {
        self.state.serving
    }

    /// Records whether the application's state has reached its size limit.
    pub(crate) fn state_full(&mut self, full: bool) {
        self.state.state_full = full;
    }

    /// See [`Replica::report_reachable`](crate::replica::Replica::report_reachable).
    pub fn report_reachable(&mut self, version: Txid, nodes: impl IntoIterator<Item = NodeId>) {
        self.state.reachable =
            Some(ReachableMembers { version, nodes: nodes.into_iter().collect() });
    }

    /// The connection to this node's leader. `None` unless this node is an up-to-date follower.
    pub(crate) fn follows(&self) -> Option<ConnId> {
        match &self.role {
            Role::Following(following) => following.reports_to(),
            _ => None,
        }
    }

    /// True if this node follows a leader on this connection, even if it is not up to date yet.
    pub(crate) fn is_leader_conn(&self, conn: ConnId) -> bool {
        matches!(&self.role, Role::Following(following) if following.holds(conn))
    }

    /// True if a report of client keepalives waits to be sent to the leader.
    pub(crate) fn has_report(&self) -> bool {
        !self.state.reports.is_empty()
    }

    /// Queues the application's report of client keepalives for the leader.
    pub(crate) fn report(&mut self, report: Payload) {
        self.state.reports.push(report);
    }

    /// Makes all later linearizable reads wait until the current log entries are applied. Has no
    /// effect unless this node leads.
    pub(crate) fn delay_reads(&mut self) {
        if let Role::Reigning(reigning) = &mut self.role {
            reigning.delay_reads(self.state.log.last().txid);
        }
    }

    /// Describes how long other nodes can accept client keepalives without reporting them to this
    /// leader. The application must know this before it expires sessions.
    pub(crate) fn hearing(&self) -> Hearing {
        let blind = match &self.role {
            Role::Reigning(reigning) => reigning.blind(),
            _ => self.latest,
        };
        Hearing { silence: self.state.cfg.timeouts.sync, blind }
    }

    /// True once the node has stopped permanently.
    pub(crate) fn is_halted(&self) -> bool {
        matches!(self.role, Role::Halted)
    }

    /// The total size of the pending writes of this node's clients, in bytes.
    pub fn waiting_bytes(&self) -> usize {
        self.state.requests.bytes()
    }

    /// The pending writes of this node's clients that can no longer be stopped.
    pub(crate) fn sent_writes(&self) -> impl Iterator<Item = (Ticket, &Payload)> {
        self.state.requests.sent_writes()
    }

    /// Records the size of the application's state, in bytes.
    pub fn weigh(&mut self, bytes: usize) {
        self.state.weight = Some(bytes);
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.state.cfg.limits
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.state.node()
    }

    /// The part of the log that is in memory.
    pub fn log(&self) -> &Log {
        &self.state.log
    }

    /// The committed membership, and the pending one if there is any.
    pub fn ensemble(&self) -> &Ensemble {
        &self.state.ensemble
    }

    /// The position of the last applied entry.
    pub fn applied(&self) -> Position {
        self.state.applied
    }

    /// The epoch that a quorum has promised to this node, if there is one.
    pub fn reigns(&self) -> Option<Epoch> {
        match &self.role {
            Role::Reigning(reigning) => Some(reigning.epoch()),
            Role::Looking(_) | Role::Following(_) | Role::Claiming(_) | Role::Halted => None,
        }
    }

    /// True if this node is an established leader.
    pub fn is_established(&self) -> bool {
        matches!(&self.role, Role::Reigning(reigning) if reigning.is_established())
    }

    /// The ids of the snapshot transfers for which the application is reading the next part of the
    /// snapshot. Each id comes with the transfer's current connection, or `None` while the transfer
    /// is interrupted.
    pub fn snapshot_reads(&self) -> Vec<(ConnId, Option<ConnId>)> {
        match &self.role {
            Role::Reigning(reigning) => reigning.snapshot_reads(),
            Role::Looking(_) | Role::Following(_) | Role::Claiming(_) | Role::Halted => Vec::new(),
        }
    }

    /// Checks whether this node can execute an operator's request, but does not execute it.
    pub fn check_admin(&self, request: &AdminRequest) -> Result<(), ChangeError> {
        match &self.role {
            Role::Reigning(reigning) => reigning.check_admin(&self.state, request).map(|_| ()),
            Role::Looking(_) | Role::Following(_) | Role::Claiming(_) | Role::Halted => {
                Err(ChangeError::NotLeading)
            }
        }
    }

    /// True while this leader transfers its leadership to another node.
    pub fn is_transferring(&self) -> bool {
        matches!(&self.role, Role::Reigning(reigning) if reigning.is_transferring())
    }

    /// True if this leader would propose the application's own commands now.
    pub(crate) fn accepts_commands(&self) -> bool {
        matches!(&self.role, Role::Reigning(reigning) if reigning.accepts_commands())
    }

    /// Panics if the node's state violates an invariant. Checks only the first and the last entry
    /// of the log.
    pub fn check(&self) {
        let s = &self.state;
        let last = s.log.last().txid;
        assert!(s.current <= s.accepted(), "{} entered without a promise", s.current);
        assert!(last.epoch() <= s.accepted(), "an entry of an epoch that was not promised");
        assert!(s.durable <= last, "durable {} beyond the log's end {last}", s.durable);
        let applied = s.applied.txid;
        assert!(applied <= s.commit, "applied {applied} beyond commit {}", s.commit);
        assert!(s.commit <= last, "commit {} beyond the log's end {last}", s.commit);
        if !s.is_installing() {
            assert!(applied <= s.durable, "applied {applied} is not durable");
            assert_eq!(s.log.position_at(applied), Some(s.applied), "not in the log");
            assert!(s.checkpointed() <= applied, "a checkpoint ahead of what is applied");
            assert!(s.pruned() <= s.checkpointed(), "pruned beyond the checkpoint");
            assert!(s.log.base().at.txid <= applied, "forgotten before it was applied");
        }
        assert!(
            s.applied_bytes == 0 || s.log.bytes() <= s.pin_limit(),
            "applied entries fill the memory"
        );
        s.log.check_ends();
        if self.is_established() {
            assert!(s.serving, "an established leader serves");
        }
    }
}
