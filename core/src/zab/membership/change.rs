//! Changes of the membership while the ensemble runs.
//!
//! A change takes up to two log entries. The first entry adds new members as learners, and stores
//! the *target role* of each member whose role changes. Once all future voters have caught up, the
//! leader logs the second entry, which applies all target roles together.
//!
//! So a new voter does not delay writes while it catches up. A new leader can continue the change,
//! because the log contains it.

use crate::types::{ChangeId, Incarnation, NodeId, Txid, Version};
use crate::zab::membership::change_status::{
    ChangeOutcome, ChangeRecord, MemberChanges, TargetRole,
};
use crate::zab::membership::config::Membership;
use crate::zab::membership::member::{Addresses, Endpoint, Member, MemberKind};
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

/// The first feature level at which the membership can change.
pub const MIN_RECONFIG_LEVEL: Version = Version::new(3);

/// The maximum number of members, including learners.
pub const MAX_MEMBERS: usize = 64;
/// The maximum number of voters.
pub const MAX_VOTERS: usize = 15;
const MAX_ADDRESS_BYTES: usize = 300;
/// The maximum number of recent changes that a membership lists. Nodes use the list to recognise
/// repeated requests.
const MAX_RECENT_CHANGES: usize = 16;

/// One step of a membership change.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum ChangeStep {
    /// Adds a node, which gets a new id.
    Add {
        /// The id of the new node's data directory.
        directory: Incarnation,
        addresses: Addresses,
        /// The role of the node once it has caught up.
        kind: MemberKind,
    },
    /// Gives a member another role, or removes it.
    SetRole { node: NodeId, role: TargetRole },
    /// Replaces the addresses of a member.
    SetAddresses {
        node: NodeId,
        /// The new addresses. They replace all current ones.
        addresses: Addresses,
    },
}

/// A requested change. All its steps take effect together.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ChangeRequest {
    /// A random number that identifies the request. Repeating a request has no effect.
    pub id: ChangeId,
    /// The version of the membership that the change is based on.
    pub base: Txid,
    /// The steps of the change. Each step sees the effect of the earlier ones.
    pub steps: Vec<ChangeStep>,
}

/// A request of an operator.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum AdminRequest {
    /// Transfer the leadership to this voter, or to any voter that can take over.
    MoveLeader(Option<NodeId>),
    /// Change the membership.
    Change(ChangeRequest),
    /// Cancel the running change, unless its target roles are already being applied.
    Cancel(ChangeId),
    /// Raise the feature level of the ensemble. Older releases cannot take part afterwards.
    RaiseLevel(Version),
}

/// The reason why a change is refused. A refused change is not logged.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ChangeError {
    /// This node is not an established leader, or is transferring its leadership.
    NotLeading,
    /// The ensemble's feature level is too low for changes of the membership. The value is this
    /// level.
    Level(Version),
    /// The feature level cannot be raised. Either this member runs a release that does not support
    /// the new level. Or the voters that are connected and up to date form no quorum, and this
    /// member is one of the missing voters.
    Unsupported(NodeId),
    /// The ensemble already has this level or a higher one.
    NotHigher(Version),
    /// The membership has changed since the request was prepared. The value is the current version
    /// of the membership.
    Stale(Txid),
    /// Another change is running.
    Running(ChangeId),
    /// The change to cancel is not running.
    NotRunning(ChangeId),
    /// The target roles are being applied: the change can no longer be cancelled.
    Committing(ChangeId),
    /// There is no such member.
    Unknown(NodeId),
    /// The data directory already belongs to this member.
    Known(NodeId),
    /// Two members would have the same address.
    DuplicateAddress(String),
    /// An address is missing or too long.
    Address(String),
    /// No voter would remain.
    NoVoter,
    /// There would be too many members or voters.
    TooMany,
    /// No unused node id is left.
    NoIds,
    /// The request would change nothing.
    NoEffect,
    /// The requested successor cannot take over the leadership: it is not a voter, or is not up to
    /// date.
    NoSuccessor(NodeId),
}

impl ChangeError {
    /// True if a node that refuses with the text `reason` means this error. The values of
    /// [`Self::Running`] and [`Self::Stale`] are ignored, because the caller cannot know them.
    ///
    /// The protocol carries only the text, and the node may run another release. So the wording of
    /// each error that a program looks for must never change, and `change_tests.rs` must list it.
    pub fn matches(&self, reason: &str) -> bool {
        let text = self.to_string();
        let without_numbers = |text: &str| text.replace(|letter: char| letter.is_ascii_digit(), "");
        match self {
            Self::Running(_) | Self::Stale(_) => without_numbers(&text) == without_numbers(reason),
            _ => text == reason,
        }
    }
}

impl fmt::Display for ChangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeading => write!(f, "this node does not lead; ask the leader"),
            Self::Level(level) => write!(
                f,
                "the ensemble has feature level {}, and needs {}: run `zabkeeper upgrade --raise` \
                 once all nodes run this release. If a node is lost for good, add --allow-absent",
                level.get(),
                MIN_RECONFIG_LEVEL.get()
            ),
            Self::Unsupported(node) => {
                write!(f, "{node} is absent or runs an older release: start the new release there")
            }
            Self::NotHigher(level) => {
                write!(f, "the ensemble already has feature level {}", level.get())
            }
            Self::Stale(version) => {
                write!(f, "the members have changed meanwhile (version {version}); try again")
            }
            Self::Running(id) => {
                write!(f, "change {} is running; wait for it, or cancel it", id.get())
            }
            Self::NotRunning(id) => write!(f, "no change {} is running", id.get()),
            Self::Committing(id) => {
                write!(f, "change {} is nearly complete, and cannot be cancelled", id.get())
            }
            Self::Unknown(node) => write!(f, "{node} is not a member"),
            Self::Known(node) => write!(f, "that data directory already belongs to {node}"),
            Self::DuplicateAddress(address) => {
                write!(f, "another member already has the address {address}")
            }
            Self::Address(address) => write!(f, "{address:?} cannot be the address of a member"),
            Self::NoVoter => write!(f, "at least one voter must remain"),
            Self::TooMany => {
                write!(f, "an ensemble has at most {MAX_VOTERS} voters and {MAX_MEMBERS} members")
            }
            Self::NoIds => write!(f, "all node ids were used"),
            Self::NoEffect => write!(f, "the members already are as requested"),
            Self::NoSuccessor(node) => {
                write!(f, "{node} cannot lead now: it must be a voter and up to date")
            }
        }
    }
}

impl core::error::Error for ChangeError {}

impl Membership {
    /// Returns the membership for the log entry `version`, which begins a change. If no role
    /// changes, this entry also completes the change.
    ///
    /// Addresses can be changed while another change runs, because that change may wait for a node
    /// with a wrong address.
    pub fn begin_change(
        &self,
        version: Txid,
        request: &ChangeRequest,
    ) -> Result<Self, ChangeError> {
        if self.level() < MIN_RECONFIG_LEVEL {
            return Err(ChangeError::Level(self.level()));
        }
        let sets_addresses = |step: &ChangeStep| matches!(step, ChangeStep::SetAddresses { .. });
        if let Some(running) = self.changes().running()
            && !request.steps.iter().all(sets_addresses)
        {
            return Err(ChangeError::Running(running.id));
        }
        if request.base != self.version() {
            return Err(ChangeError::Stale(self.version()));
        }
        let mut members = self.members().clone();
        let mut changes = self.changes().clone();
        let highest = members.last_key_value().map_or(NodeId::default(), |(node, _)| *node);
        changes.last_id = changes.last_id.max(highest);
        let running = changes.recent.pop_if(|last| last.outcome == ChangeOutcome::Running);
        let added = apply_steps(&mut members, &mut changes, &request.steps, running)?;
        let sets_roles = changes.targets != self.changes().targets;
        if members == *self.members() && !sets_roles {
            return Err(ChangeError::NoEffect);
        }
        let outcome =
            if sets_roles { ChangeOutcome::Running } else { ChangeOutcome::Applied(version) };
        changes.recent.push(ChangeRecord { id: request.id, added, outcome });
        // The running change must be the last element of `recent`.
        changes.recent.extend(running);
        let surplus = changes.recent.len().saturating_sub(MAX_RECENT_CHANGES);
        changes.recent.drain(..surplus);
        let next = self.next_version(version, members, changes);
        validate_change(&next)?;
        // If the running change is cancelled, released addresses are restored. Check that they
        // would not conflict with the addresses of other members.
        if let Some(running) = next.changes().running() {
            validate_change(&next.cancel_change(version, running.id)?)?;
        }
        Ok(next)
    }

    /// Returns the membership for the log entry `version`, which applies all target roles.
    #[must_use]
    pub fn finish_change(&self, version: Txid) -> Self {
        let mut members = self.members().clone();
        let mut changes = self.changes().clone();
        for (node, role) in core::mem::take(&mut changes.targets) {
            match role {
                TargetRole::Voter => set_kind(&mut members, node, MemberKind::Voter),
                TargetRole::Learner => set_kind(&mut members, node, MemberKind::Learner),
                TargetRole::Removed => {
                    members.remove(&node);
                }
            }
        }
        set_last_outcome(&mut changes, ChangeOutcome::Applied(version));
        self.next_version(version, members, changes)
    }

    /// Returns the membership for the log entry `version`, which cancels the running change.
    /// Members that the change added are removed.
    pub fn cancel_change(&self, version: Txid, id: ChangeId) -> Result<Self, ChangeError> {
        let running = self.changes().running().filter(|running| running.id == id);
        let running = *running.ok_or(ChangeError::NotRunning(id))?;
        let mut members = self.members().clone();
        let mut changes = self.changes().clone();
        members.retain(|node, _| running.added.is_none_or(|added| *node < added));
        members.values_mut().for_each(|member| member.addresses.restore_released());
        changes.targets.clear();
        set_last_outcome(&mut changes, ChangeOutcome::Cancelled);
        Ok(self.next_version(version, members, changes))
    }

    /// Returns the membership for the log entry `version`, which raises the feature level.
    pub fn raise_level(&self, version: Txid, level: Version) -> Result<Self, ChangeError> {
        if level <= self.level() {
            return Err(ChangeError::NotHigher(self.level()));
        }
        let unchanged = self.next_version(version, self.members().clone(), self.changes().clone());
        Ok(unchanged.with_level(level))
    }
}

/// Applies the steps of a change. `running` is an earlier change that is still running. Returns the
/// id of the first added member.
fn apply_steps(
    members: &mut BTreeMap<NodeId, Member>,
    changes: &mut MemberChanges,
    steps: &[ChangeStep],
    running: Option<ChangeRecord>,
) -> Result<Option<NodeId>, ChangeError> {
    let mut added = None;
    for step in steps {
        match step {
            ChangeStep::Add { directory, addresses, kind } => {
                let node = add_learner(members, changes, *directory, addresses)?;
                added = added.or(Some(node));
                if *kind == MemberKind::Voter {
                    changes.targets.insert(node, TargetRole::Voter);
                }
            }
            ChangeStep::SetRole { node, role } => {
                let member = members.get(node).ok_or(ChangeError::Unknown(*node))?;
                if *role == target_role_of(member.kind) {
                    changes.targets.remove(node);
                } else {
                    changes.targets.insert(*node, *role);
                }
            }
            ChangeStep::SetAddresses { node, addresses } => {
                let member = members.get_mut(node).ok_or(ChangeError::Unknown(*node))?;
                // If the running change has released the addresses of this member, refuse new
                // ones. They would overwrite the released addresses, which must be restored if
                // the running change is cancelled.
                if let Some(running) = running
                    && member.election_addr().is_empty()
                {
                    return Err(ChangeError::Running(running.id));
                }
                member.addresses = addresses.clone();
                mutant!(AddressChangeResetsRole => member.kind = MemberKind::Learner);
            }
        }
    }
    Ok(added)
}

fn target_role_of(kind: MemberKind) -> TargetRole {
    match kind {
        MemberKind::Voter => TargetRole::Voter,
        MemberKind::Learner => TargetRole::Learner,
    }
}

fn set_kind(members: &mut BTreeMap<NodeId, Member>, node: NodeId, kind: MemberKind) {
    if let Some(member) = members.get_mut(&node) {
        member.kind = kind;
    }
}

fn set_last_outcome(changes: &mut MemberChanges, outcome: ChangeOutcome) {
    if let Some(last) = changes.recent.last_mut() {
        last.outcome = outcome;
    }
}

/// Adds a node as a learner, under a new id.
fn add_learner(
    members: &mut BTreeMap<NodeId, Member>,
    changes: &mut MemberChanges,
    directory: Incarnation,
    addresses: &Addresses,
) -> Result<NodeId, ChangeError> {
    let existing = members.iter().find(|(_, member)| member.incarnation == Some(directory));
    if let Some((node, _)) = existing {
        return Err(ChangeError::Known(*node));
    }
    // If a new node takes over an address of a member that is being removed, the removed member
    // gives up all its addresses. Otherwise, datagrams for the removed member would reach the new
    // node.
    for (node, role) in &changes.targets {
        mutant!(DuplicateAddress => break);
        if *role == TargetRole::Removed
            && let Some(removed) = members.get_mut(node)
            && !removed.election_addr().is_empty()
            && removed.addresses.conflicts_with(addresses)
        {
            removed.addresses.mark_released();
        }
    }
    let last = changes.last_id;
    mutant!(NodeIdReused: last = members.last_key_value().map_or(last, |(node, _)| *node));
    let next = last.get().checked_add(1).ok_or(ChangeError::NoIds)?;
    let node = NodeId::new(next);
    changes.last_id = node;
    let kind = MemberKind::Learner;
    let addresses = addresses.clone();
    members.insert(node, Member { kind, addresses, incarnation: Some(directory), life: None });
    Ok(node)
}

/// Checks that the memberships at the start and at the end of a change are valid.
fn validate_change(at_start: &Membership) -> Result<(), ChangeError> {
    let at_end = at_start.finish_change(at_start.version());
    for membership in [at_start, &at_end] {
        let voters = membership.voters().count();
        if voters == 0 {
            return Err(ChangeError::NoVoter);
        }
        if voters > MAX_VOTERS || membership.members().len() > MAX_MEMBERS {
            return Err(ChangeError::TooMany);
        }
    }
    let mut used_addresses = alloc::collections::BTreeSet::new();
    for (node, member) in at_start.members() {
        if at_start.changes().targets.get(node) == Some(&TargetRole::Removed)
            && member.election_addr().is_empty()
        {
            continue;
        }
        if member.election_addr().is_empty() || member.message_addr().is_empty() {
            return Err(ChangeError::Address(String::new()));
        }
        for (_, address) in member.addresses.iter() {
            if address.is_empty() || address.len() > MAX_ADDRESS_BYTES {
                return Err(ChangeError::Address(address.to_string()));
            }
        }
        let mut member_addresses: Vec<Endpoint<'_>> =
            member.addresses.exclusive_addresses().collect();
        member_addresses.sort_unstable();
        member_addresses.dedup();
        for endpoint in member_addresses {
            mutant!(DuplicateAddress => break);
            if !used_addresses.insert(endpoint) {
                return Err(ChangeError::DuplicateAddress(endpoint.address.to_string()));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "change_tests.rs"]
mod tests;
