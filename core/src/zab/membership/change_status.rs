//! The part of a membership that describes the latest membership changes, including a running
//! change.

use crate::types::{ChangeId, Digester, NodeId, Txid};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// The role of a member after the running change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum TargetRole {
    /// The member votes, and its disk counts towards a quorum.
    Voter,
    /// The member receives the log, but does not count towards a quorum.
    Learner,
    /// The node is removed from the membership.
    Removed,
}

/// The outcome of a membership change.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ChangeOutcome {
    /// The change is in progress: its target roles have not been applied yet.
    Running,
    /// The change is complete. The value is the version of the first membership with the requested
    /// members.
    Applied(Txid),
    /// The change was cancelled.
    Cancelled,
}

/// A membership change that was recorded in the log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ChangeRecord {
    pub id: ChangeId,
    /// The lowest id that the change gave to a new member, if it added one.
    pub added: Option<NodeId>,
    pub outcome: ChangeOutcome,
}

/// The stage of a membership change.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum ChangeStage {
    /// New voters receive the log.
    CatchingUp,
    /// An entry with new members or roles is being committed.
    Committing,
    /// The voters record on their disks that the new membership is committed. Removed nodes must
    /// keep running until this stage is complete.
    Activating,
}

/// The progress of a membership change.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ChangeStatus {
    pub id: ChangeId,
    pub stage: ChangeStage,
    /// The members that the change waits for.
    pub waiting_for: Vec<NodeId>,
}

/// The members that can reach each other at their election and message addresses.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ReachableMembers {
    /// The version of the membership whose addresses were probed.
    pub(crate) version: Txid,
    pub(crate) nodes: BTreeSet<NodeId>,
}

/// Describes the latest changes of a membership. Empty until the first change.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct MemberChanges {
    /// The new roles that the running change assigns, by node id.
    pub targets: BTreeMap<NodeId, TargetRole>,
    /// The highest node id ever assigned, or 0 before the first change. Ids are never reused.
    pub last_id: NodeId,
    /// The latest changes, oldest first. A running change is always the last one, even if addresses
    /// were changed since it began.
    pub recent: Vec<ChangeRecord>,
    /// The progress of the latest change; `None` if that change is complete. Set only in a leader's
    /// status report, never in log entries.
    pub status: Option<ChangeStatus>,
}

impl MemberChanges {
    /// True if the membership was never changed.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The running change, if there is one.
    pub fn running(&self) -> Option<&ChangeRecord> {
        self.recent.last().filter(|last| last.outcome == ChangeOutcome::Running)
    }

    pub(super) fn add_to_digest(&self, digester: Digester) -> Digester {
        let count = self.targets.len() as u64;
        let start = digester.number(u64::from(self.last_id.get())).number(count);
        let digester = self.targets.iter().fold(start, |digester, (node, role)| {
            digester.number(u64::from(node.get())).number(*role as u64)
        });
        self.recent.iter().fold(digester, |digester, change| {
            let added = change.added.map_or(0, |node| u64::from(node.get()));
            let (outcome, version) = match change.outcome {
                ChangeOutcome::Running => (0, Txid::ZERO),
                ChangeOutcome::Applied(version) => (1, version),
                ChangeOutcome::Cancelled => (2, Txid::ZERO),
            };
            let digester = digester.number(change.id.get()).number(added).number(outcome);
            digester.number(version.epoch().get()).number(version.counter())
        })
    }
}
