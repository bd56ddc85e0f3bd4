//! Invariants that are checked after every event. Each file covers one property or a few related
//! ones. `docs/internals/simulation.md` explains the numbers of the invariants.

pub mod bounds;
pub mod client;
pub mod durability;
pub mod epochs;
mod expiry;
pub mod fairness;
mod healing;
pub mod keepalives;
pub mod lifetimes;
pub mod linear;
pub mod liveness;
pub(crate) mod members;
pub mod order;
pub mod progress;
pub mod quorum;
pub mod rounds;
pub mod sessions;
pub mod transfers;
pub mod watches;

use crate::world::host::Host;
use crate::world::place;
use std::fmt;
use std::sync::Arc;
use zabkeeper_core::words::NodeId;
use zabkeeper_core::zab::{Membership, Message, Note, Record, RoleStatus, Status, Vote};

/// Violation of an invariant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// Name and number of the invariant.
    pub invariant: &'static str,
    /// Description of the violation.
    pub what: String,
}

impl Violation {
    /// Creates a violation of `invariant`.
    pub fn new(invariant: &'static str, what: impl Into<String>) -> Self {
        Self { invariant, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.what)
    }
}

/// Result of a check: `Err` if an invariant is violated.
pub type Check = Result<(), Violation>;

/// Fails with a [`Violation`] unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $invariant:expr, $($words:tt)*) => {
        if !$condition {
            return Err($crate::check::Violation::new($invariant, format!($($words)*)));
        }
    };
}
pub(crate) use ensure;

/// True if a node with this status answers clients.
pub fn serves(status: &Status) -> bool {
    match status.role {
        RoleStatus::Following { serving, .. } => serving,
        RoleStatus::Leading { established } => established,
        RoleStatus::Looking | RoleStatus::Halted => false,
    }
}

/// Past events of a run, which the checks compare with new events.
#[derive(Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Checks {
    /// Proposed and committed entries.
    pub order: order::Order,
    pub epochs: epochs::Epochs,
    /// Acknowledgements that the nodes have sent.
    pub durability: durability::Durability,
    /// Last entry that each process considers committed, and last entry that it has applied.
    pub progress: progress::Progress,
    /// Heartbeat rounds that confirm linearizable reads.
    pub rounds: rounds::Rounds,
    pub transfers: transfers::Transfers,
    keepalives: keepalives::KeepaliveReports,
}

impl Checks {
    /// Creates the checks for an ensemble with these initial members.
    pub fn new(initial: Arc<Membership>) -> Self {
        Self {
            order: order::Order::new(initial),
            epochs: epochs::Epochs::default(),
            durability: durability::Durability::default(),
            progress: progress::Progress::default(),
            rounds: rounds::Rounds::default(),
            transfers: transfers::Transfers::default(),
            keepalives: keepalives::KeepaliveReports::default(),
        }
    }

    /// Checks a record that a process is about to add to its journal. Must be called before the
    /// record is added to `host.issued`.
    pub fn issued(&mut self, host: &Host, record: &Record, now: u64) -> Check {
        if host.twin {
            return Ok(());
        }
        progress::cut_safe(host, record, &self.order)?;
        // A node that promised an epoch to itself does not always lead it. After a power cut, the
        // node may instead follow another node that leads this epoch.
        let claims = host.issued.promise.is_some_and(|promise| promise.leader == host.id);
        let role = host.process.as_ref().map(|process| &process.status.role);
        let leads = claims && matches!(role, Some(RoleStatus::Leading { .. }));
        if let (Record::Enter(epoch), true) = (record, leads) {
            self.epochs.begins(host, *epoch)?;
        }
        if let Record::Install { .. } = record {
            self.order.lifetimes.installed(host.id, host.boots, now);
        }
        if let Record::Append { entries, .. } = record {
            for entry in entries {
                self.epochs.entry_has_reign(host.id, entry)?;
                self.order.proposed(host.id, entry, now)?;
                self.order.lifetimes.logged(host.id, host.boots, entry.txid, now);
            }
        }
        Ok(())
    }

    /// Checks a transition that a node reports, such as its election.
    pub fn noted(&mut self, hosts: &[Host], node: NodeId, note: &Note) -> Check {
        if hosts[place(node)].twin {
            return Ok(());
        }
        if let Note::Established { epoch, last } = note {
            self.epochs.established(hosts, node, *epoch, *last, &self.order)?;
        }
        if let Note::MembershipProposed(_) = note {
            members::new_voters_have_log(hosts, &hosts[place(node)], self.order.entries())?;
        }
        if let Note::Elected { leader, round } = note {
            self.epochs.elected(hosts, node, *leader, *round)?;
        }
        if let Note::LeadershipTransferred { to, .. } = note
            && *to == node
        {
            self.epochs.transferred(node, hosts[place(node)].round().next());
        }
        self.transfers.noted(hosts, node, note)?;
        if let Note::PeerFault { fault, .. } = note {
            ensure!(false, "no peer breaks the protocol", "{node} complains of {fault:?}");
        }
        Ok(())
    }

    /// Checks a process after it has handled an event. `host.issued` must already include the
    /// records that the process issued for this event.
    pub fn stepped(&mut self, hosts: &[Host], host: &Host, status: &Status, now: u64) -> Check {
        if host.twin {
            return Ok(());
        }
        if serves(status) && status.applied == status.committed {
            self.order.lifetimes.caught_up(host.id, host.boots, now);
        }
        ensure!(
            !(host.wiped && serves(status)),
            "LostDiskCounts (32)",
            "{} serves with a disk that is not the one that acknowledged",
            host.id
        );
        if host.foreign {
            return Ok(());
        }
        let before = self.order.committed().txid;
        self.order.extend(host, status)?;
        if self.order.committed().txid > before {
            quorum::commit_has_quorum(hosts, &self.order, before)?;
            quorum::committed_never_lost(hosts, &self.order)?;
        }
        members::level_is_committed(host)?;
        members::done_is_durable(hosts, status)?;
        members::is_committed(self.order.memberships(), host.id, &status.membership)?;
        self.progress.stepped(host, status)?;
        self.order.digest(host.id, status)?;
        bounds::within(host, status)
    }

    /// Checks a disk after a flush or a power cut has changed its contents.
    pub fn disk_changed(&mut self, hosts: &[Host], host: &Host) -> Check {
        if host.twin {
            return Ok(());
        }
        self.epochs.disk_changed(host)?;
        self.durability.still_there(host, &self.order)?;
        quorum::committed_never_lost(hosts, &self.order)
    }

    /// Forgets the promises and acknowledgements of a machine whose disk was wiped.
    pub fn wiped(&mut self, node: NodeId) {
        self.epochs.wiped(node);
        self.durability.wiped(node);
    }

    /// Checks a process that starts.
    pub fn started(&mut self, host: &Host, status: &Status) -> Check {
        self.progress.started(host, status)
    }

    /// Checks a message that a process sends to a peer.
    pub fn sent(&mut self, host: &Host, to: NodeId, msg: &Message) -> Check {
        if host.twin {
            return Ok(());
        }
        self.epochs.sent(host, to, msg)?;
        self.transfers.sent(host, to, msg)?;
        self.keepalives.sent(host.id, msg)?;
        if let Message::Snapshot(head) = msg
            && !host.foreign
        {
            members::snapshot_is_current(self.order.memberships(), host.id, head)?;
        }
        self.durability.sent(host, to, msg, &self.order)
    }

    /// Checks a vote that a process sends.
    pub fn voted(&mut self, host: &Host, vote: &Vote) -> Check {
        if host.twin {
            return Ok(());
        }
        self.epochs.voted(vote);
        durability::vote_is_durable(host, vote)
    }
}
