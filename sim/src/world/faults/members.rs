//! Membership changes, as requested by an operator.

use crate::model::disk::Disk;
use crate::model::event::WorldEvent;
use crate::model::host::Host;
use crate::plan::fault::MemberChange;
use crate::violation::CheckResult;
use crate::world::World;
use std::sync::Arc;
use zabkeeper_core::types::{ChangeId, Incarnation, NodeId, RngExt};
use zabkeeper_core::zab::{
    AdminRequest, ChangeRequest, ChangeStep, Event, Identity, JoinInfo, LogBase,
    MIN_RECONFIG_LEVEL, Member, MemberKind, Membership, TargetRole,
};
use zabkeeper_tree::api::ZOOKEEPER_FEATURE_LEVEL;

impl World {
    /// True if the run has additional machines that can become members.
    pub(crate) fn has_spare_machines(&self) -> bool {
        self.hosts.len() > self.plan.options.nodes as usize
    }

    /// Requests a membership change from the leader. Does nothing if the change is impossible at
    /// the moment.
    pub(crate) fn change_members(
        &mut self,
        leader: NodeId,
        change: MemberChange,
        choice: u32,
    ) -> CheckResult {
        let Some(process) = &self.host(leader).process else { return Ok(()) };
        let node = process.node();
        let membership = node.ensemble().latest();
        let request = match change {
            // An absent node might run an older release. Raising the feature level could then
            // exclude this node from the ensemble forever.
            _ if membership.level() < MIN_RECONFIG_LEVEL
                && !node.status().absent_members().is_empty() =>
            {
                return Ok(());
            }
            _ if membership.level() < MIN_RECONFIG_LEVEL => {
                AdminRequest::RaiseLevel(MIN_RECONFIG_LEVEL)
            }
            MemberChange::Cancel => match node.ensemble().committed().changes().running() {
                Some(running) => AdminRequest::Cancel(running.id),
                None => return Ok(()),
            },
            change => AdminRequest::Change(ChangeRequest {
                id: ChangeId::new(self.now),
                base: membership.version(),
                steps: self.member_change_steps(membership, change, choice),
            }),
        };
        if let Err(reason) = node.check_admin(&request) {
            self.trace_event(leader.get(), || format!("refuses {request:?}: {reason}"));
            self.count_event("change of the members refused");
            return Ok(());
        }
        self.count_event(&format!("member change: {change:?}"));
        self.deliver(leader, Event::Administer(request))
    }

    /// Requests a feature level with the ZooKeeper port, if the leader would accept it.
    pub(crate) fn raise_feature_level(&mut self, leader: NodeId) -> CheckResult {
        let Some(process) = &self.host(leader).process else { return Ok(()) };
        let node = process.node();
        let request = AdminRequest::RaiseLevel(self.upgraded_level());
        // An absent node might run an older release.
        if node.ensemble().latest().level() >= ZOOKEEPER_FEATURE_LEVEL
            || !node.status().absent_members().is_empty()
            || node.check_admin(&request).is_err()
        {
            return Ok(());
        }
        self.count_event("zookeeper: feature level raised");
        self.deliver(leader, Event::Administer(request))
    }

    fn member_change_steps(
        &self,
        membership: &Membership,
        change: MemberChange,
        choice: u32,
    ) -> Vec<ChangeStep> {
        let nodes_of_kind = |kind| {
            let members =
                membership.members().iter().filter(move |(_, member)| member.kind == kind);
            members.map(|(node, _)| *node).collect::<Vec<_>>()
        };
        let voters = nodes_of_kind(MemberKind::Voter);
        let learners = nodes_of_kind(MemberKind::Learner);
        let pick_one = |nodes: &[NodeId]| nodes.get(choice as usize % nodes.len().max(1)).copied();
        let set_role = |role| move |node| ChangeStep::SetRole { node, role };
        let add = |kind, count| self.add_spare_steps(membership, kind, count);
        match change {
            MemberChange::AddVoter => add(MemberKind::Voter, 1),
            MemberChange::AddLearner => add(MemberKind::Learner, 1),
            MemberChange::Remove => {
                let all = [voters, learners].concat();
                pick_one(&all).map(set_role(TargetRole::Removed)).into_iter().collect()
            }
            MemberChange::Replace => {
                let old = pick_one(&voters);
                let mut new = add(MemberKind::Voter, 1);
                // If `choice` is even, the new node takes over the addresses of the old node.
                if let (Some(old), Some(ChangeStep::Add { addresses, .. })) = (old, new.first_mut())
                    && choice.is_multiple_of(2)
                {
                    *addresses = membership.members()[&old].addresses.clone();
                }
                old.map(set_role(TargetRole::Removed)).into_iter().chain(new).collect()
            }
            MemberChange::ReplaceAll => {
                let new = add(MemberKind::Voter, voters.len());
                voters.into_iter().map(set_role(TargetRole::Removed)).chain(new).collect()
            }
            MemberChange::ReplaceOthers => {
                let survivor = pick_one(&voters);
                let others = voters.into_iter().filter(|node| Some(*node) != survivor);
                let others = others.collect::<Vec<_>>();
                let new = add(MemberKind::Voter, others.len());
                others.into_iter().map(set_role(TargetRole::Removed)).chain(new).collect()
            }
            MemberChange::Promote => {
                pick_one(&learners).map(set_role(TargetRole::Voter)).into_iter().collect()
            }
            MemberChange::Demote => {
                pick_one(&voters).map(set_role(TargetRole::Learner)).into_iter().collect()
            }
            MemberChange::Cancel => Vec::new(),
            MemberChange::Move => {
                let moved = pick_one(&[voters, learners].concat());
                let name = |node| (format!("e{node}-{choice}"), format!("m{node}-{choice}"));
                let addresses = |(election, message)| Member::initial(election, message).addresses;
                let step =
                    |node| ChangeStep::SetAddresses { node, addresses: addresses(name(node)) };
                moved.map(step).into_iter().collect()
            }
        }
    }

    /// Returns the steps of a membership change that adds the next `count` spare machines, or fewer
    /// if not enough machines are left.
    ///
    /// Each request names new directories and addresses. So if an entry is lost, the next request
    /// gives the same ids to other nodes.
    fn add_spare_steps(
        &self,
        membership: &Membership,
        kind: MemberKind,
        count: usize,
    ) -> Vec<ChangeStep> {
        let highest =
            membership.members().last_key_value().map_or(NodeId::new(0), |(node, _)| *node);
        let used_machines = membership.changes().last_id.max(highest).get() as usize;
        let step = |host: &Host| {
            let id = host.id;
            let now = self.now;
            let addresses =
                Member::initial(format!("e{id}@{now}"), format!("m{id}@{now}")).addresses;
            let directory = Incarnation::new(u64::from(id.get()) << 48 | now);
            ChangeStep::Add { directory, addresses, kind }
        };
        self.hosts.iter().skip(used_machines).take(count).map(step).collect()
    }

    /// Starts the spare machines that have become members of the ensemble.
    pub(crate) fn start_new_members(&mut self) {
        if !self.has_spare_machines() {
            return;
        }
        let committed = self.checks.log.membership().clone();
        let added = self.hosts.iter().filter(|host| host.is_spare);
        let added = added.map(|host| host.id).filter(|node| committed.members().contains_key(node));
        for node in added.collect::<Vec<_>>() {
            self.trace_event(node.get(), || "is added to the ensemble".to_string());
            let membership = Arc::new(committed.to_initial());
            let now = self.now;
            let healthy = self.quiet_period.as_ref().map(|quiet| &quiet.healthy_nodes);
            let is_faulty = healthy.is_some_and(|healthy| !healthy.contains(&node));
            let host = self.host_mut(node);
            let incarnation = committed.members()[&node].incarnation.expect("a change names it");
            let identity = Identity { list: membership.list_digest(), node, incarnation };
            host.disk = Disk::new(identity, LogBase { at: Default::default(), membership });
            host.issued_journal = host.disk.journal_state.clone();
            host.config.joined = JoinInfo::new(&committed);
            host.is_spare = false;
            let at = now + host.rng.log_uniform(1_000, 2_000_000);
            let boot = host.boot_count;
            if !is_faulty {
                self.queue.push(at, WorldEvent::StartProcess { node, boot });
            }
        }
    }
}
