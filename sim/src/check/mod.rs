//! Invariants that are checked after every event. Each file covers one property or a few related
//! ones. `docs/internals/simulation.md` explains the numbers of the invariants.

pub(crate) mod access;
pub mod bounds;
pub mod client;
pub mod commit_quorum;
pub mod durability;
pub mod epochs;
pub mod fairness;
pub mod global_log;
pub mod keepalives;
pub mod lifetimes;
pub mod linearizability;
pub(crate) mod members;
pub mod progress;
pub mod quorum;
pub mod read_rounds;
#[cfg(feature = "cli")]
pub mod real_history;
pub mod sessions;
pub mod transfers;
pub mod watches;
pub(crate) mod zookeeper;

use crate::model::host::{Host, host_index};
use crate::violation::{CheckResult, ensure, fail};
use std::fmt::Debug;
use std::sync::Arc;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Membership, Message, Note, Record, RoleStatus, Status, Vote};

/// True if a node with this status answers clients.
pub fn is_serving(status: &Status) -> bool {
    match status.role {
        RoleStatus::Following { serving, .. } => serving,
        RoleStatus::Leading { established } => established,
        RoleStatus::Looking | RoleStatus::Halted => false,
    }
}

/// Past events of a run, which the checks compare with new events.
#[derive(Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct InvariantChecker {
    /// Proposed and committed entries.
    pub log: global_log::GlobalLog,
    pub epochs: epochs::EpochChecker,
    /// Acknowledgements that the nodes have sent.
    pub durability: durability::DurabilityChecker,
    /// Last entry that each process considers committed, and last entry that it has applied.
    pub progress: progress::ProgressChecker,
    /// Heartbeat rounds that confirm linearizable reads.
    pub read_rounds: read_rounds::ReadRoundChecker,
    pub transfers: transfers::TransferChecker,
    keepalives: keepalives::KeepaliveReports,
}

impl InvariantChecker {
    /// Creates the checks for an ensemble with these initial members.
    pub fn new(initial: Arc<Membership>) -> Self {
        Self {
            log: global_log::GlobalLog::new(initial),
            epochs: epochs::EpochChecker::default(),
            durability: durability::DurabilityChecker::default(),
            progress: progress::ProgressChecker::default(),
            read_rounds: read_rounds::ReadRoundChecker::default(),
            transfers: transfers::TransferChecker::default(),
            keepalives: keepalives::KeepaliveReports::default(),
        }
    }

    /// Checks a record that a process is about to add to its journal. Must be called before the
    /// record is added to `host.issued_journal`.
    pub fn on_record_issued(&mut self, host: &Host, record: &Record, now: u64) -> CheckResult {
        if host.is_twin {
            return Ok(());
        }
        progress::check_truncation(host, record, &self.log)?;
        // A node that promised an epoch to itself does not always lead it. After a power cut, the
        // node may instead follow another node that leads this epoch.
        let promised_itself =
            host.issued_journal.promise.is_some_and(|promise| promise.leader == host.id);
        let role = host.process.as_ref().map(|process| &process.status.role);
        let leads = promised_itself && matches!(role, Some(RoleStatus::Leading { .. }));
        if leads && let Record::Enter(epoch) = record {
            self.epochs.check_may_lead(host, *epoch)?;
        }
        if let Record::Install { .. } = record {
            self.log.ttls.on_snapshot_installed(host.id, host.boot_count, now);
        }
        if let Record::Append { entries, .. } = record {
            for entry in entries {
                self.epochs.check_epoch_established(host.id, entry)?;
                self.log.on_proposed(host.id, entry, now)?;
                self.log.ttls.on_logged(host.id, host.boot_count, entry.txid, now);
            }
        }
        Ok(())
    }

    /// Checks a transition that a node reports, such as its election.
    pub fn on_note(&mut self, hosts: &[Host], node: NodeId, note: &Note) -> CheckResult {
        if hosts[host_index(node)].is_twin {
            return Ok(());
        }
        if let Note::Established { epoch, last } = note {
            self.epochs.on_established(hosts, node, *epoch, *last, &self.log)?;
        }
        if let Note::MembershipProposed(_) = note {
            members::check_new_voters_have_log(
                hosts,
                &hosts[host_index(node)],
                self.log.entries(),
            )?;
        }
        if let Note::Elected { leader, round } = note {
            self.epochs.on_elected(hosts, node, *leader, *round)?;
        }
        if let Note::LeadershipTransferred { to, .. } = note
            && *to == node
        {
            self.epochs.record_transfer(node, hosts[host_index(node)].election_round().next());
        }
        self.transfers.on_note(hosts, node, note)?;
        if let Note::PeerFault { fault, .. } = note {
            fail!("no peer breaks the protocol", "{node} complains of {fault:?}");
        }
        Ok(())
    }

    /// Checks a process after it has handled an event. `host.issued_journal` must already include
    /// the records that the process issued for this event.
    pub fn on_step(
        &mut self,
        hosts: &[Host],
        host: &Host,
        status: &Status,
        now: u64,
    ) -> CheckResult {
        if host.is_twin {
            return Ok(());
        }
        if let Some(node) = host.process.as_ref().map(|process| process.node())
            && node.is_serving()
        {
            let caught_up_at = self.log.access.caught_up_at.entry((host.id, host.boot_count));
            caught_up_at.or_insert(node.applied().revision);
        }
        if is_serving(status) && status.applied == status.committed {
            self.log.ttls.on_caught_up(host.id, host.boot_count, now);
        }
        ensure!(
            !(host.disk_replaced && is_serving(status)),
            "LostDiskCounts (32)",
            "{} serves with a disk that is not the one that acknowledged",
            host.id
        );
        if host.has_foreign_disk {
            return Ok(());
        }
        let before = self.log.last_committed().txid;
        self.log.check_and_extend(host, status)?;
        if self.log.last_committed().txid > before {
            commit_quorum::check_commit_has_quorum(hosts, &self.log, before)?;
            commit_quorum::check_committed_never_lost(hosts, &self.log)?;
        }
        if let Some((epoch, leader)) = self.epochs.newest_leader()
            && let Host { process: Some(process), is_twin: false, .. } = &hosts[host_index(leader)]
        {
            let committed = self.log.last_committed().txid;
            read_rounds::check_read_index_covers(process.node(), epoch, committed)?;
        }
        members::check_feature_level_committed(host)?;
        members::check_completed_change_is_durable(hosts, status)?;
        members::check_membership_committed(self.log.memberships(), host.id, &status.membership)?;
        self.progress.on_step(host, status)?;
        self.log.check_digest(host.id, status)?;
        bounds::check_request_limits(host, status)
    }

    /// Checks a disk after a flush or a power cut has changed its contents.
    pub fn on_disk_changed(&mut self, hosts: &[Host], host: &Host) -> CheckResult {
        if host.is_twin {
            return Ok(());
        }
        self.epochs.on_disk_changed(host)?;
        self.durability.check_acks_still_durable(host, &self.log)?;
        commit_quorum::check_committed_never_lost(hosts, &self.log)
    }

    /// Forgets the promises and acknowledgements of a machine whose disk was wiped.
    pub fn on_disk_wiped(&mut self, node: NodeId) {
        self.epochs.on_disk_wiped(node);
        self.durability.on_disk_wiped(node);
    }

    /// Checks a process that starts.
    pub fn on_start(&mut self, host: &Host, status: &Status) -> CheckResult {
        self.progress.on_start(host, status)
    }

    /// Checks a message that a process sends to a peer.
    pub fn on_send(&mut self, host: &Host, to: NodeId, msg: &Message) -> CheckResult {
        if host.is_twin {
            return Ok(());
        }
        self.epochs.on_send(host, to, msg)?;
        self.transfers.on_send(host, to, msg)?;
        self.keepalives.on_send(host.id, msg)?;
        if let Message::Snapshot(head) = msg
            && !host.has_foreign_disk
        {
            members::check_snapshot_membership(self.log.memberships(), host.id, head)?;
        }
        self.durability.on_send(host, to, msg, &self.log)
    }

    /// Checks a vote that a process sends.
    pub fn on_vote(&mut self, host: &Host, vote: &Vote) -> CheckResult {
        if host.is_twin {
            return Ok(());
        }
        self.epochs.record_vote(vote);
        durability::check_vote_durable(host, vote)
    }
}
