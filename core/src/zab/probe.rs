//! Detects that this node takes part in a second ensemble beside the real one (split brain).
//!
//! Elections cannot reveal this if the node and its voters are a quorum of their own, as a single
//! voter with an empty or outdated disk is. So a node *probes* other nodes over TCP: those in an
//! invitation that contradicts its log, those in its configuration, and its members while it has no
//! leader. `docs/internals/decisions/0010-never-two-ensembles.md` explains which side stops.

use crate::types::{ClusterId, Incarnation, NodeId, Revision, Txid};
use crate::zab::error::HaltReason;
use crate::zab::membership::config::Membership;
use crate::zab::membership::member::Member;
use crate::zab::state::NodeState;
use crate::zab::status::Status;
use alloc::string::String;
use alloc::vec::Vec;

/// A restored ensemble begins far above this revision, and an empty one far below.
const MIN_RESTORED_REVISION: Revision = Revision::new(1_000_000_000);

/// Asks a node for its ensemble, and whether that ensemble has a member at the sender's address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Probe {
    /// The sender's election address, or its [name](Member::server_name).
    pub election_addr: String,
    /// The id of the sender's data directory.
    pub incarnation: Incarnation,
}

/// What the probed node's committed membership says about the sender of a [`Probe`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SenderRecord {
    /// No member has the sender's address or data directory.
    Unknown,
    /// A member has the sender's data directory.
    SameDisk,
    /// A member has the sender's address, but another data directory.
    OtherDisk,
}

/// The answer to a [`Probe`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProbeReply {
    /// `None` if the node does not belong to an ensemble yet.
    pub cluster: Option<ClusterId>,
    /// The version of the node's committed membership.
    pub membership_version: Txid,
    /// The revision of the node's applied state.
    pub revision: Revision,
    /// True if the node serves clients, which shows that its ensemble has a quorum.
    pub serving: bool,
    /// What the ensemble has recorded about the sender.
    pub sender: SenderRecord,
}

/// The reason why a node was probed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProbeOrigin {
    /// It is listed in a membership that this node has received.
    Invitation,
    /// Its address is in this node's configuration, but belongs to no member.
    Configuration,
    /// It has the address of this member.
    Member(NodeId),
}

/// A reply, with the node that has sent it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProbeResult {
    /// The address of the probed node, for messages.
    pub peer: String,
    /// Why the node was probed.
    pub origin: ProbeOrigin,
    /// What it has answered.
    pub reply: ProbeReply,
}

impl Probe {
    /// The probe that the node with this status sends. `None` if the node does not know its own
    /// address, as a new member does until its log contains it.
    pub fn new(status: &Status) -> Option<Self> {
        let own_member = status.membership.members().get(&status.node)?;
        Some(Self {
            election_addr: own_member.election_addr().into(),
            incarnation: status.incarnation,
        })
    }

    /// The reply of the node with this status.
    pub fn reply(&self, status: &Status) -> ProbeReply {
        let members = || status.membership.members().values();
        let is_sender = |member: &Member| {
            member.election_addr() == self.election_addr
                || member.server_name() == Some(&self.election_addr)
        };
        let sender = if members().any(|member| member.incarnation == Some(self.incarnation)) {
            SenderRecord::SameDisk
        } else if members().any(is_sender) {
            SenderRecord::OtherDisk
        } else {
            SenderRecord::Unknown
        };
        ProbeReply {
            cluster: status.membership.cluster(),
            membership_version: status.membership.version(),
            revision: status.revision,
            serving: status.role.is_serving(),
            sender,
        }
    }
}

impl NodeState {
    /// The other members of `invitation`, if it contradicts this node's log. Datagrams can be
    /// forged, so only their replies count.
    pub(crate) fn members_to_probe<'a>(
        &self,
        invitation: &'a Membership,
    ) -> Vec<(NodeId, &'a Member)> {
        let latest = self.ensemble.latest();
        let Some(own_member) = latest.members().get(&self.node()) else { return Vec::new() };
        let is_own = |member: &Member| member.election_addr() == own_member.election_addr();
        let contradicts = if invitation.cluster() == self.recorded_cluster() {
            self.is_serving && invitation.version() > latest.version()
        } else {
            invitation.members().values().any(is_own)
        };
        if !contradicts {
            return Vec::new();
        }
        let others = invitation.members().iter().filter(|(_, member)| !is_own(member));
        others.map(|(node, member)| (*node, member)).collect()
    }

    /// The newest membership of this node's ensemble that a probed node knows to be committed.
    pub(crate) fn newest_probed_membership(&self, results: &[ProbeResult]) -> Txid {
        let replies = results.iter().map(|result| &result.reply);
        let own_replies = replies.filter(|reply| self.is_own_ensemble(reply));
        own_replies.map(|reply| reply.membership_version).max().unwrap_or_default()
    }

    /// True if the ensemble has committed a membership that this node's log lacks.
    pub(crate) fn lacks_committed_membership(&self) -> bool {
        mutant!(OutdatedTwinServes => return false);
        self.probed_membership_version > self.ensemble.latest().version()
    }

    /// The reason to halt, if the replies show that this node belongs to the wrong ensemble.
    pub(crate) fn ensemble_conflict(&self, results: &[ProbeResult]) -> Option<HaltReason> {
        let foreign = || results.iter().filter(|result| self.is_foreign_ensemble(&result.reply));
        if let Some(result) = foreign().find(|result| self.is_duplicate_of_member(&result.reply)) {
            return Some(HaltReason::TwinOfMember { peer: result.peer.clone() });
        }
        let serving = || foreign().filter(|result| result.reply.serving);
        let is_foreign_member = |node| serving().any(|it| it.origin == ProbeOrigin::Member(node));
        // An ensemble forms only with all its voters, so one foreign voter is enough to prevent it.
        let has_foreign_voters = if self.has_never_joined() {
            self.ensemble.voters().any(is_foreign_member)
        } else {
            !self.is_serving && self.ensemble.is_majority(is_foreign_member)
        };
        let has_own_peer = results.iter().any(|result| self.is_own_ensemble(&result.reply));
        let conflict = serving().find(|result| match result.origin {
            ProbeOrigin::Configuration => !has_own_peer,
            ProbeOrigin::Member(_) => has_foreign_voters && self.ensemble.advertised().is_empty(),
            ProbeOrigin::Invitation => false,
        })?;
        Some(HaltReason::ForeignPeer { peer: conflict.peer.clone() })
    }

    /// True if this node has taken the place of a member of the foreign ensemble of `reply`.
    fn is_duplicate_of_member(&self, reply: &ProbeReply) -> bool {
        mutant!(EmptyTwinServes => return false);
        let is_listed = match reply.sender {
            SenderRecord::Unknown => false,
            SenderRecord::OtherDisk => true,
            // A copy from before the formation has formed an ensemble of its own.
            SenderRecord::SameDisk => self.recorded_cluster().is_some(),
        };
        if !is_listed {
            return false;
        }
        let is_sole_voter =
            !self.is_forming() && self.ensemble.includes_all_voters(|voter| voter == self.node());
        if reply.serving {
            // If an operator has added members, this ensemble is meant to exist. It has probably
            // been given the machine of a dead member of the other one.
            let is_unchanged =
                self.cfg.joined.is_none() && self.ensemble.latest().changes().is_empty();
            return is_sole_voter || is_unchanged;
        }
        // A leftover node of the old ensemble must not stop the one that was restored from it.
        let is_successor = self.applied.revision > reply.revision.max(MIN_RESTORED_REVISION);
        is_sole_voter && !is_successor
    }

    fn is_own_ensemble(&self, reply: &ProbeReply) -> bool {
        reply.cluster.is_some() && reply.cluster == self.recorded_cluster()
    }

    fn is_foreign_ensemble(&self, reply: &ProbeReply) -> bool {
        // A founder with entries but without a cluster id may only have missed the first commit.
        let is_decidable = self.recorded_cluster().is_some() || self.has_never_joined();
        is_decidable && reply.cluster.is_some() && !self.is_own_ensemble(reply)
    }

    /// True if this node has never been part of an ensemble.
    fn has_never_joined(&self) -> bool {
        self.is_forming() && self.log.last().txid.is_zero()
    }
}

#[cfg(test)]
mod tests;
