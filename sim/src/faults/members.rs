//! Membership changes, as requested by an operator.

use crate::check::Check;
use crate::run::plan::MemberChange;
use crate::world::dice::Dice;
use crate::world::disk::Disk;
use crate::world::host::Host;
use crate::world::{Occur, World};
use std::sync::Arc;
use zabkeeper_core::words::{ChangeId, Incarnation, NodeId};
use zabkeeper_core::zab::{
    AdminRequest, Base, CHANGES_SINCE, ChangeRequest, ChangeStep, Event, Identity, Joined, Member,
    MemberKind, Membership, TargetRole,
};

impl World {
    /// True if the run has additional machines that can become members.
    pub(crate) fn has_spares(&self) -> bool {
        self.hosts.len() > self.plan.options.nodes as usize
    }

    /// Requests a membership change from the leader. Does nothing if the change is impossible at
    /// the moment.
    pub(crate) fn change_members(
        &mut self,
        leader: NodeId,
        change: MemberChange,
        choice: u32,
    ) -> Check {
        let Some(process) = &self.host(leader).process else { return Ok(()) };
        let node = process.replica.node();
        let known = node.ensemble().latest();
        let request = match change {
            // An absent node might run an older release. Raising the feature level could then
            // exclude this node from the ensemble forever.
            _ if known.level() < CHANGES_SINCE && !node.status().absent().is_empty() => {
                return Ok(());
            }
            _ if known.level() < CHANGES_SINCE => AdminRequest::RaiseLevel(CHANGES_SINCE),
            MemberChange::Cancel => match node.ensemble().committed().changes().running() {
                Some(running) => AdminRequest::Cancel(running.id),
                None => return Ok(()),
            },
            change => AdminRequest::Change(ChangeRequest {
                id: ChangeId::new(self.now),
                base: known.version(),
                steps: self.steps(known, change, choice),
            }),
        };
        if let Err(why) = node.check_admin(&request) {
            self.tell(leader.get(), || format!("refuses {request:?}: {why}"));
            self.mark("change of the members refused");
            return Ok(());
        }
        self.mark(&format!("member change: {change:?}"));
        self.deliver(leader, Event::Administer(request))
    }

    fn steps(&self, known: &Membership, change: MemberChange, choice: u32) -> Vec<ChangeStep> {
        let nodes = |kind| {
            let members = known.members().iter().filter(move |(_, member)| member.kind == kind);
            members.map(|(node, _)| *node).collect::<Vec<_>>()
        };
        let (voters, learners) = (nodes(MemberKind::Voter), nodes(MemberKind::Learner));
        let one = |nodes: &[NodeId]| nodes.get(choice as usize % nodes.len().max(1)).copied();
        let set = |role| move |node| ChangeStep::SetRole { node, role };
        let add = |kind, count| self.add(known, kind, count);
        match change {
            MemberChange::AddVoter => add(MemberKind::Voter, 1),
            MemberChange::AddLearner => add(MemberKind::Learner, 1),
            MemberChange::Remove => {
                let all = [voters, learners].concat();
                one(&all).map(set(TargetRole::Removed)).into_iter().collect()
            }
            MemberChange::Replace => {
                let (old, mut new) = (one(&voters), add(MemberKind::Voter, 1));
                // If `choice` is even, the new node takes over the addresses of the old node.
                if let (Some(old), Some(ChangeStep::Add { addresses, .. })) = (old, new.first_mut())
                    && choice.is_multiple_of(2)
                {
                    *addresses = known.members()[&old].addresses.clone();
                }
                old.map(set(TargetRole::Removed)).into_iter().chain(new).collect()
            }
            MemberChange::ReplaceAll => {
                let new = add(MemberKind::Voter, voters.len());
                voters.into_iter().map(set(TargetRole::Removed)).chain(new).collect()
            }
            MemberChange::ReplaceOthers => {
                let kept = one(&voters);
                let others = voters.into_iter().filter(|node| Some(*node) != kept);
                let others = others.collect::<Vec<_>>();
                let new = add(MemberKind::Voter, others.len());
                others.into_iter().map(set(TargetRole::Removed)).chain(new).collect()
            }
            MemberChange::Promote => {
                one(&learners).map(set(TargetRole::Voter)).into_iter().collect()
            }
            MemberChange::Demote => {
                one(&voters).map(set(TargetRole::Learner)).into_iter().collect()
            }
            MemberChange::Cancel => Vec::new(),
            MemberChange::Move => {
                let moved = one(&[voters, learners].concat());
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
    fn add(&self, known: &Membership, kind: MemberKind, count: usize) -> Vec<ChangeStep> {
        let highest = known.members().last_key_value().map_or(NodeId::new(0), |(node, _)| *node);
        let used = known.changes().last_id.max(highest).get() as usize;
        let step = |host: &Host| {
            let (id, now) = (host.id, self.now);
            let addresses =
                Member::initial(format!("e{id}@{now}"), format!("m{id}@{now}")).addresses;
            let directory = Incarnation::new(u64::from(id.get()) << 48 | now);
            ChangeStep::Add { directory, addresses, kind }
        };
        self.hosts.iter().skip(used).take(count).map(step).collect()
    }

    /// Starts the spare machines that have become members of the ensemble.
    pub(crate) fn start_new_members(&mut self) {
        if !self.has_spares() {
            return;
        }
        let known = self.checks.order.membership().clone();
        let new = self.hosts.iter().filter(|host| host.spare);
        let new = new.map(|host| host.id).filter(|node| known.members().contains_key(node));
        for node in new.collect::<Vec<_>>() {
            self.tell(node.get(), || "is added to the ensemble".to_string());
            let membership = Arc::new(known.to_join());
            let (now, core) = (self.now, self.quiet.as_ref().map(|quiet| &quiet.core));
            let broken = core.is_some_and(|core| !core.contains(&node));
            let host = self.host_mut(node);
            let incarnation = known.members()[&node].incarnation.expect("a change names it");
            let identity = Identity { list: membership.list_digest(), node, incarnation };
            host.disk = Disk::new(identity, Base { at: Default::default(), membership });
            host.issued = host.disk.image.clone();
            host.config.joined = Joined::new(&known);
            host.spare = false;
            let (at, boot) = (now + host.rng.magnitude(1_000, 2_000_000), host.boots);
            if !broken {
                self.queue.push(at, Occur::Start { node, boot });
            }
        }
    }
}
