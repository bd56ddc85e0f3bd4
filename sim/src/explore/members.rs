//! Searches during which the members of the ensemble change.

use super::fingerprint::Fingerprinted;
use super::scenario::InitialState;
use super::step::run_to_initial_state;
use super::transition::TransitionCache;
use super::world::{Budget, Machine, World, machine_index, make_member};
use crate::check::quorum::{has_history, is_quorum};
use crate::violation::{CheckResult, Violation, ensure};
use std::collections::BTreeSet;
use std::fmt::{self, Debug};
use std::str::FromStr;
use std::sync::Arc;
use zabkeeper_core::types::{ChangeId, Incarnation, NodeId};
use zabkeeper_core::zab::{
    AdminRequest, ChangeRequest, ChangeStep, Event, JoinInfo, MemberKind, Membership, Rejection,
    TargetRole,
};

/// Maximum number of machines in a search.
const MAX_MACHINES: u8 = 5;

/// Change of the voters. A text such as `1,2,3:2,3,4` lists the voters before and after the change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VoterChange {
    /// Ids of the voters before the change: 1, 2 and so on, without a gap.
    pub old_voters: BTreeSet<u8>,
    /// Ids of the voters after the change. The ids of new voters follow those of the old ones.
    pub new_voters: BTreeSet<u8>,
    /// Maximum number of times that the leader's timer fires and advances the membership change.
    pub max_leader_ticks: u8,
    /// Number of other membership changes that are requested before the change of the voters is
    /// complete.
    pub extra_change_requests: u8,
}

impl FromStr for VoterChange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let syntax_error =
            || format!("'{text}' does not name voters before and after, as in 1,2,3:2,3,4");
        let parse_ids =
            |text: &str| text.split(',').map(str::parse).collect::<Result<BTreeSet<u8>, _>>();
        let (before, after) = text.split_once(':').ok_or_else(syntax_error)?;
        let before = parse_ids(before).map_err(|_| syntax_error())?;
        let after = parse_ids(after).map_err(|_| syntax_error())?;
        let is_contiguous = |ids: &BTreeSet<u8>| ids.iter().copied().eq(1..=ids.len() as u8);
        let all = &before | &after;
        if !is_contiguous(&before) || !is_contiguous(&all) || all.len() > usize::from(MAX_MACHINES)
        {
            return Err(format!(
                "the nodes of '{text}' must be numbered from 1 to at most {MAX_MACHINES}, the first \
                 voters before new ones"
            ));
        }
        Ok(Self {
            old_voters: before,
            new_voters: after,
            max_leader_ticks: 1,
            extra_change_requests: 0,
        })
    }
}

impl fmt::Display for VoterChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format_ids =
            |ids: &BTreeSet<u8>| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        write!(f, "voters {} to {}", format_ids(&self.old_voters), format_ids(&self.new_voters))?;
        match self.extra_change_requests {
            0 => Ok(()),
            extra_requests => write!(f, ", {extra_requests} other changes requested"),
        }
    }
}

impl VoterChange {
    /// Returns the first state of the search. In this state, the leader has logged the membership
    /// change, and the new members have caught up with the log.
    pub(super) fn initial_state(
        &self,
        mut world: World,
        cache: &TransitionCache,
    ) -> Result<World, Violation> {
        let budget = world.budget;
        world.budget = Budget { proposals: 0, crashes: 0, network_faults: 0, timeouts: 0 };
        let Some((leader, members)) = world.leader() else {
            let message = "there is no leader to change the members".to_string();
            return Err(Violation::new("a state to begin in", message));
        };
        let additions = self.new_voters.difference(&self.old_voters).map(|id| ChangeStep::Add {
            directory: Incarnation::new((*id).into()),
            addresses: make_member(*id).addresses,
            kind: MemberKind::Voter,
        });
        let removals = self.old_voters.difference(&self.new_voters).map(|id| ChangeStep::SetRole {
            node: NodeId::new((*id).into()),
            role: TargetRole::Removed,
        });
        let steps = additions.chain(removals).collect();
        let request = ChangeRequest { id: ChangeId::new(1), base: members.version(), steps };
        world.handle_event(leader, Event::Administer(AdminRequest::Change(request)), cache)?;
        world.refresh_fingerprints();
        world = run_to_initial_state(world, InitialState::Established, cache)?;
        let Some((_, members)) = world.leader() else { return Ok(world) };
        for id in self.new_voters.difference(&self.old_voters) {
            let membership = Arc::new(members.to_initial());
            let machine = Machine::with_empty_disk(
                NodeId::new((*id).into()),
                membership,
                JoinInfo::new(&members),
            );
            world.machines.push(Fingerprinted::new(machine));
        }
        world = run_to_initial_state(world, InitialState::Established, cache)?;
        world.budget = budget;
        world.leader_ticks_left = self.max_leader_ticks;
        world.extra_requests_left = self.extra_change_requests;
        Ok(world)
    }
}

impl World {
    /// Returns the index of the established leader, and the committed membership.
    fn leader(&self) -> Option<(u8, Arc<Membership>)> {
        let nodes = (0..).zip(&self.machines);
        let mut nodes = nodes.filter_map(|(index, machine)| Some((index, machine.node.as_ref()?)));
        let (index, leader) = nodes.find(|(_, node)| node.is_established())?;
        Some((index, leader.ensemble().committed().clone()))
    }

    /// Requests another membership change, which only gives a member a new address and therefore
    /// takes a single log entry.
    pub(super) fn request_extra_change(
        &mut self,
        index: u8,
        cache: &TransitionCache,
    ) -> CheckResult {
        let machine = &self.machines[usize::from(index)];
        let Some(membership) = machine.node.as_ref().map(|node| node.ensemble().latest()) else {
            return Ok(());
        };
        let node = membership.voters().next().unwrap_or(machine.id);
        let mut addresses = Default::default();
        if let Some(member) = membership.members().get(&node) {
            addresses = member.addresses.clone();
            addresses.set("request", "elsewhere");
        }
        let steps = vec![ChangeStep::SetAddresses { node, addresses }];
        let request = ChangeRequest { id: ChangeId::new(2), base: membership.version(), steps };
        self.handle_event(index, Event::Administer(AdminRequest::Change(request)), cache)
    }

    /// Delivers a datagram that informs a node of a newer membership or of its own removal. The
    /// search does not delay this datagram, because a delay would only affect which nodes the
    /// receiver contacts next.
    pub(super) fn deliver_rejection(
        &mut self,
        from: NodeId,
        to: NodeId,
        why: &Rejection,
        cache: &TransitionCache,
    ) -> CheckResult {
        let event = match why {
            Rejection::Redirect { members } => Event::Redirected(members.clone()),
            Rejection::NotMember { .. } => Event::Denied(from),
            other => {
                let message = format!("{from} rejects {to}: {other:?}");
                return Err(Violation::new("outside of what is explored", message));
            }
        };
        if self.machine(to).node.is_some() {
            self.handle_event(machine_index(to) as u8, event, cache)
        } else {
            Ok(())
        }
    }

    /// Returns the last committed membership.
    fn committed_members(&self) -> Option<Arc<Membership>> {
        let end = self.history.committed.last()?.position;
        let logs = self.machines.iter().filter(|machine| has_history(&machine.issued_journal, end));
        logs.map(|machine| machine.issued_journal.log.membership_at(end.txid)).next()
    }

    /// True if this node may stay switched off: it was removed from the ensemble, and a quorum of
    /// the other voters has recorded the removal. Until then, an election may need the node's vote.
    pub(super) fn may_stay_powered_off(&self, id: NodeId) -> bool {
        let members = self.committed_members();
        members.filter(|members| !members.members().contains_key(&id)).is_some_and(|members| {
            let has_recorded = |node| self.machine(node).disk.committed >= members.version();
            is_quorum(&members, true, has_recorded)
        })
    }

    /// Checks a node that halts because it considers itself removed from the ensemble. The removal
    /// must be committed.
    pub(super) fn check_removed(&self, id: NodeId) -> CheckResult {
        ensure!(
            self.committed_members().is_some_and(|members| !members.members().contains_key(&id)),
            "no needless halt",
            "{id} halts as if it had been removed"
        );
        Ok(())
    }
}
