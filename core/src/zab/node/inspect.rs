//! Methods that report or record the state of a node, for the replica, status reports and tests.

use super::Node;
use super::role::Role;
use crate::types::{ConnId, Epoch, Instant, Micros, NodeId, Payload, RequestId, Txid};
use crate::zab::config::Limits;
use crate::zab::event::KeepaliveGrace;
use crate::zab::history::entry::Position;
use crate::zab::history::log::Log;
use crate::zab::membership::change::{AdminRequest, ChangeError};
use crate::zab::membership::change_status::{MemberChanges, ReachableMembers};
use crate::zab::membership::config::Membership;
use crate::zab::membership::member::Member;
use crate::zab::membership::quorum::Ensemble;
use crate::zab::state::DurableEpochs;
use crate::zab::status::{HealthIssue, RoleStatus, Status};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Node {
    /// The node's status. The replica adds the digest and [`Status::since_leader_contact`].
    ///
    /// The epochs in the status are durable, so a crash cannot undo them.
    pub fn status(&self) -> Status {
        let state = &self.state;
        let formed = !state.ensemble.is_forming();
        let mut membership = state.ensemble.committed().clone();
        if let Role::Leading(leading) = &self.role
            && let status @ Some(_) = leading.change_status(state)
        {
            let changes = MemberChanges { status, ..membership.changes().clone() };
            membership = Arc::new(Membership::clone(&membership).with_changes(changes));
        }
        let DurableEpochs { accepted: accepted_epoch, current: current_epoch } =
            state.epochs.durable;
        let (role, leader_addr) = match &self.role {
            Role::Looking(_) => (RoleStatus::Looking, String::new()),
            Role::Following(following) => (
                RoleStatus::Following {
                    leader: following.leader,
                    serving: formed && following.is_serving(),
                },
                following.leader_addr().into(),
            ),
            Role::Discovering(_) => {
                (RoleStatus::Leading { established: false }, state.cfg.client_addr.clone())
            }
            Role::Leading(leading) => (
                RoleStatus::Leading { established: formed && leading.is_established() },
                state.cfg.client_addr.clone(),
            ),
            Role::Halted => (RoleStatus::Halted, String::new()),
        };
        let followers = match &self.role {
            Role::Discovering(discovering) => {
                discovering.follower_statuses(state, self.latest_time)
            }
            Role::Leading(leading) => leading.follower_statuses(state, self.latest_time),
            Role::Looking(_) | Role::Following(_) | Role::Halted => Vec::new(),
        };
        Status {
            node: state.node(),
            incarnation: state.identity.incarnation,
            role,
            leader_addr,
            accepted: accepted_epoch,
            // The epoch of an established leader is on the disks of a quorum, even if it is not on
            // this node's disk yet.
            current: if self.is_established() { state.epochs.current } else { current_epoch },
            round: state.round,
            base: state.log.base().at.txid,
            last: state.log.last().txid,
            durable: state.durable_txid,
            committed: state.commit.index,
            applied: state.applied.txid,
            revision: state.applied.revision,
            digest: crate::types::Digest::ZERO,
            membership,
            log_bytes: state.log.bytes(),
            waiting: state.requests.len(),
            since_leader_contact: None,
            longest_iteration: Micros::new(0),
            misaddressed_votes: Vec::new(),
            followers,
            obstacles: self.health_issues(),
        }
    }

    /// The reasons why this node does not serve clients, or is slow.
    fn health_issues(&self) -> Vec<HealthIssue> {
        /// The minimum age at which an unfinished disk write is reported.
        const SLOW_WRITE_THRESHOLD: Micros = Micros::millis(1_000);
        let state = &self.state;
        let role_issue = match &self.role {
            Role::Looking(looking) => looking.health_issue(state),
            Role::Following(following) => {
                let forming =
                    || state.is_forming().then(|| HealthIssue::Forming { missing: Vec::new() });
                following.health_issue().or_else(forming)
            }
            Role::Discovering(discovering) => {
                Some(HealthIssue::TakingOver { missing: discovering.missing_voters(state) })
            }
            Role::Leading(leading) if !leading.is_established() => {
                Some(HealthIssue::TakingOver { missing: leading.missing_voters(state) })
            }
            Role::Leading(leading) => state
                .ensemble
                .is_forming()
                .then(|| HealthIssue::Forming { missing: leading.missing_voters(state) }),
            Role::Halted => Some(HealthIssue::Halted),
        };
        let space_issues = [
            (state.space_usage.is_disk_low, HealthIssue::DiskFull),
            (state.space_usage.is_state_full, HealthIssue::StateFull),
            (self.is_out_of_space() && !state.is_out_of_space(), HealthIssue::EnsembleFull),
        ];
        let space_issues =
            space_issues.into_iter().filter_map(|(reached, issue)| reached.then_some(issue));
        let unflushed = state.io.oldest_write_started_at().map(|at| self.latest_time.since(at));
        let disk_issue = unflushed.filter(|span| *span >= SLOW_WRITE_THRESHOLD);
        mutant!(HideSlowDisk: disk_issue = disk_issue.filter(|_| state.applied.txid < state.commit.index));
        let disk_issue = disk_issue.map(|unflushed| HealthIssue::Disk { unflushed });
        role_issue.into_iter().chain(disk_issue).chain(space_issues).collect()
    }

    /// True while this node refuses writes that make the state grow. Either this node is out of
    /// space, or the voters with free space do not form a quorum.
    pub fn is_out_of_space(&self) -> bool {
        let is_ensemble_full = match &self.role {
            Role::Leading(leading) => leading.is_ensemble_full(&self.state),
            Role::Following(following) => following.is_ensemble_full(),
            Role::Looking(_) | Role::Discovering(_) | Role::Halted => false,
        };
        is_ensemble_full || self.state.is_out_of_space()
    }

    /// True while the disk of this node has too little free space.
    pub fn is_disk_full(&self) -> bool {
        self.state.space_usage.is_disk_low
    }

    /// The last time that this node heard from its leader, or the current time if it is an
    /// established leader itself. `None` unless it is an established leader or an up-to-date
    /// follower.
    pub(crate) fn last_leader_contact(&self) -> Option<Instant> {
        match &self.role {
            Role::Leading(leading) => leading.is_established().then_some(self.latest_time),
            Role::Following(following) => following.last_leader_contact(),
            Role::Looking(_) | Role::Discovering(_) | Role::Halted => None,
        }
    }

    /// The time of the latest event.
    pub(crate) const fn latest_time(&self) -> Instant {
        self.latest_time
    }

    /// True while the node's role allows it to serve clients.
    pub fn is_serving(&self) -> bool {
        self.state.is_serving
    }

    pub(crate) fn leader_wait(&self) -> Micros {
        self.state.cfg.timeouts.hold
    }

    pub(crate) fn set_state_full(&mut self, is_full: bool) {
        self.state.space_usage.is_state_full = is_full;
    }

    /// See [`Replica::report_reachable`](crate::replica::Replica::report_reachable).
    pub fn report_reachable(&mut self, version: Txid, nodes: impl IntoIterator<Item = NodeId>) {
        self.state.reachable_members =
            Some(ReachableMembers { version, nodes: nodes.into_iter().collect() });
    }

    pub(crate) fn report_located(&mut self, members: BTreeMap<NodeId, Member>) {
        self.state.ensemble.set_located(members);
    }

    pub(crate) const fn require_txid(&mut self, txid: Txid) {
        self.state.required_txid = txid;
    }

    /// The members whose votes this node ignores in the running election, because its log records
    /// a later start of their disks.
    #[doc(hidden)]
    pub fn outdated_members(&self) -> Vec<NodeId> {
        match &self.role {
            Role::Looking(looking) => looking.outdated_members.iter().copied().collect(),
            Role::Following(_) | Role::Discovering(_) | Role::Leading(_) | Role::Halted => {
                Vec::new()
            }
        }
    }

    /// The connection to this node's leader. `None` unless this node is an up-to-date follower.
    pub(crate) fn leader_conn(&self) -> Option<ConnId> {
        match &self.role {
            Role::Following(following) => following.serving_conn(),
            _ => None,
        }
    }

    /// True if this node follows a leader on this connection, even if it is not up to date yet.
    pub(crate) fn is_leader_conn(&self, conn: ConnId) -> bool {
        matches!(&self.role, Role::Following(following) if following.owns_conn(conn))
    }

    /// True if a report of client keepalives waits to be sent to the leader.
    pub(crate) fn has_keepalive_report(&self) -> bool {
        !self.state.keepalive_reports.is_empty()
    }

    /// Queues the application's report of client keepalives for the leader.
    pub(crate) fn queue_keepalive_report(&mut self, report: Payload) {
        self.state.keepalive_reports.push(report);
    }

    /// Makes all later linearizable reads wait until the current log entries are applied. Has no
    /// effect unless this node leads.
    pub(crate) fn delay_reads_until_log_applied(&mut self) {
        if let Role::Leading(leading) = &mut self.role {
            leading.delay_reads_until_applied(self.state.log.last().txid);
        }
    }

    /// Describes how long other nodes can accept client keepalives without reporting them to this
    /// leader. The application must know this before it expires sessions.
    pub(crate) fn keepalive_grace(&self) -> KeepaliveGrace {
        let no_expiry_before = match &self.role {
            Role::Leading(leading) => leading.no_expiry_before(),
            _ => self.latest_time,
        };
        KeepaliveGrace { silence: self.state.cfg.timeouts.sync, blind: no_expiry_before }
    }

    /// True once the node has stopped permanently.
    pub(crate) fn is_halted(&self) -> bool {
        matches!(self.role, Role::Halted)
    }

    /// The total size of the pending writes of this node's clients, in bytes.
    pub fn pending_write_bytes(&self) -> usize {
        self.state.requests.write_bytes()
    }

    /// The number of writes of this node's clients that have no result yet.
    pub fn pending_write_count(&self) -> usize {
        self.state.requests.write_count()
    }

    /// The pending writes of this node's clients that can no longer be stopped.
    pub(crate) fn sent_writes(&self) -> impl Iterator<Item = (RequestId, &Payload)> {
        self.state.requests.sent_writes()
    }

    /// A checkpoint waits until the entries before it are applied, which can take long after a
    /// restart. That time is no delay of the state store.
    pub(crate) fn postpone_store_stall(&mut self, now: Instant) {
        self.state.checkpointer.on_store_progress(0, now);
    }

    pub(crate) fn on_journal_progress(&mut self, now: Instant) {
        self.state.io.on_write_progress(now);
    }

    /// Records the size of the application's state, in bytes.
    pub fn set_state_bytes(&mut self, bytes: usize) {
        self.state.state_bytes = Some(bytes);
    }

    pub(crate) fn extend_checkpoint_interval(&mut self, max_bytes: usize) {
        self.state.checkpointer.set_max_extra_bytes(&self.state.cfg.limits, max_bytes);
    }

    pub(crate) fn on_apply_cost(&mut self, entry_bytes: usize, cost: usize) {
        self.state.checkpointer.on_apply_cost(entry_bytes, cost);
    }

    /// The limits with which the node was configured.
    pub fn limits(&self) -> &Limits {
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
    pub fn leader_epoch(&self) -> Option<Epoch> {
        match &self.role {
            Role::Leading(leading) => Some(leading.epoch()),
            Role::Looking(_) | Role::Following(_) | Role::Discovering(_) | Role::Halted => None,
        }
    }

    /// True if this node is an established leader.
    pub fn is_established(&self) -> bool {
        matches!(&self.role, Role::Leading(leading) if leading.is_established())
    }

    /// The leader with which this node serves clients, which may be the node itself.
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leading(leading) => leading.is_established().then(|| self.id()),
            Role::Following(following) => following.is_serving().then_some(following.leader),
            Role::Looking(_) | Role::Discovering(_) | Role::Halted => None,
        }
    }

    /// The ids of the snapshot transfers for which the application is reading the next part of the
    /// snapshot. Each id comes with the transfer's current connection, or `None` while the transfer
    /// is interrupted.
    pub fn snapshot_reads(&self) -> Vec<(ConnId, Option<ConnId>)> {
        match &self.role {
            Role::Leading(leading) => leading.pending_snapshot_reads(),
            Role::Looking(_) | Role::Following(_) | Role::Discovering(_) | Role::Halted => {
                Vec::new()
            }
        }
    }

    /// Checks whether this node can execute an operator's request, but does not execute it.
    pub fn check_admin(&self, request: &AdminRequest) -> Result<(), ChangeError> {
        match &self.role {
            Role::Leading(leading) => leading.check_admin_request(&self.state, request).map(|_| ()),
            Role::Looking(_) | Role::Following(_) | Role::Discovering(_) | Role::Halted => {
                Err(ChangeError::NotLeading)
            }
        }
    }

    /// The entry that a linearizable read would wait for. `None` unless this node leads.
    #[doc(hidden)]
    pub fn read_index(&self) -> Option<Txid> {
        let Role::Leading(leading) = &self.role else { return None };
        Some(leading.next_read_index(&self.state))
    }

    /// True while this leader transfers its leadership to another node.
    pub fn is_transferring(&self) -> bool {
        matches!(&self.role, Role::Leading(leading) if leading.is_transferring())
    }

    /// True if this leader would propose the application's own commands now.
    pub(crate) fn accepts_commands(&self) -> bool {
        matches!(&self.role, Role::Leading(leading) if leading.accepts_commands())
    }

    /// Panics if the node's state violates an invariant. Checks only the first and the last entry
    /// of the log.
    pub fn assert_invariants(&self) {
        let state = &self.state;
        let last = state.log.last().txid;
        assert!(
            state.epochs.current <= state.accepted_epoch(),
            "{} entered without a promise",
            state.epochs.current
        );
        assert!(
            last.epoch() <= state.accepted_epoch(),
            "an entry of an epoch that was not promised"
        );
        assert!(
            state.durable_txid <= last,
            "durable {} beyond the log's end {last}",
            state.durable_txid
        );
        let applied = state.applied.txid;
        assert!(
            applied <= state.commit.index,
            "applied {applied} beyond commit {}",
            state.commit.index
        );
        assert!(
            state.commit.index <= last,
            "commit {} beyond the log's end {last}",
            state.commit.index
        );
        if !state.is_installing_snapshot() {
            assert!(state.checkpointed_upto() <= state.durable_txid, "saved before it was flushed");
            assert_eq!(
                state.applied_unflushed_bytes > 0,
                applied > state.durable_txid,
                "the unflushed bytes are miscounted"
            );
            assert_eq!(state.log.position_at(applied), Some(state.applied), "not in the log");
            assert!(state.checkpointed_upto() <= applied, "a checkpoint ahead of what is applied");
            assert!(
                state.pruned_upto() <= state.checkpointed_upto(),
                "pruned beyond the checkpoint"
            );
            assert!(state.log.base().at.txid <= applied, "pruned before it was applied");
        }
        assert!(
            state.applied_bytes == state.applied_unflushed_bytes
                || state.log.bytes() <= state.max_memory_log_bytes(),
            "applied entries fill the memory"
        );
        state.log.assert_ends_chained();
        if self.is_established() {
            assert!(state.is_serving, "an established leader serves");
        }
    }
}
