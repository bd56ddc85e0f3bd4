//! How a node acts on the replies to its probes (see `zab/probe.rs`).

use super::Node;
use super::role::Role;
use crate::types::{NodeId, Now};
use crate::zab::context::Transition;
use crate::zab::error::HaltReason;
use crate::zab::event::Actions;
use crate::zab::membership::config::Membership;
use crate::zab::membership::member::Member;
use crate::zab::note::LeaveReason;
use crate::zab::probe::ProbeResult;
use alloc::vec::Vec;

impl Node {
    /// The nodes that the runtime must probe after it has received this membership in a datagram.
    pub fn members_to_probe<'a>(&self, invitation: &'a Membership) -> Vec<(NodeId, &'a Member)> {
        self.state.members_to_probe(invitation)
    }

    /// Handles the replies of all nodes that have answered one round of probes.
    pub fn handle_probes(&mut self, now: Now, results: &[ProbeResult], out: &mut Actions) {
        if matches!(self.role, Role::Halted) {
            return;
        }
        let now = self.advance_clock(now);
        let probed = self.state.newest_probed_membership(results);
        self.state.probed_membership_version = self.state.probed_membership_version.max(probed);
        let is_active = matches!(self.role, Role::Discovering(_) | Role::Leading(_));
        let is_behind = probed > self.state.ensemble.latest().version();
        let next = match self.state.ensemble_conflict(results) {
            Some(reason) => Transition::Halt(reason),
            // The node may only have been deposed without noticing. The next election decides.
            None if is_behind && (is_active || self.state.is_serving) => {
                Transition::StartElection(LeaveReason::Rejected)
            }
            None => Transition::Stay,
        };
        self.apply_transition(next, now, out);
    }

    /// A leader has every entry that was committed before its election began. If it lacks one, its
    /// quorum consists of old copies of disks.
    pub(super) fn verify_leader_completeness(&self) -> Transition {
        if self.state.lacks_committed_membership() && self.is_established() {
            return Transition::Halt(HaltReason::OldDisk);
        }
        Transition::Stay
    }
}
