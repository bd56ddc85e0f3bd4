//! Faults that replace the disk of a machine with an empty, foreign or old one.

use crate::check::quorum::{is_quorum, required_memberships};
use crate::model::disk::Disk;
use crate::model::event::WorldEvent;
use crate::model::host::Host;
use crate::violation::CheckResult;
use crate::world::World;
use std::sync::Arc;
use zabkeeper_core::types::{BootToken, ClusterId, Epoch, NodeId, Txid, WallTime};
use zabkeeper_core::zab::{
    BootTokens, Entry, EntryBody, EpochPromise, Membership, Position, Record, RecordedToken,
};

impl World {
    /// Restarts the machine with an empty disk. Does nothing if the disks of the other members are
    /// not enough for a quorum. Also does nothing before the ensemble has formed, because the nodes
    /// could not distinguish the new disk from the old one.
    pub(super) fn wipe_disk(&mut self, node: NodeId, downtime: u64) -> CheckResult {
        if !self.others_recorded_formation(node) || !self.may_lose_disk(node) {
            return Ok(());
        }
        self.trace_event(node.get(), || "its disk is wiped".to_string());
        self.count_event("disk wiped");
        let (identity, base) = self.new_disk_identity(node);
        self.replace_disk(node, Disk::new(identity, base), downtime)
    }

    /// Restarts the machine with the disk of another ensemble that uses the same addresses. The
    /// epoch on this disk is later than any epoch that the simulated ensemble reaches.
    pub(super) fn install_foreign_disk(&mut self, node: NodeId, downtime: u64) -> CheckResult {
        if !self.others_recorded_formation(node) || !self.may_lose_disk(node) {
            return Ok(());
        }
        self.trace_event(node.get(), || "it gets its disk of another ensemble".to_string());
        self.count_event("disk of another ensemble");
        let disk = self.foreign_disk(node);
        self.replace_disk(node, disk, downtime)?;
        self.host_mut(node).has_foreign_disk = true;
        Ok(())
    }

    fn foreign_disk(&mut self, node: NodeId) -> Disk {
        let epoch = Epoch::new(1 << 16);
        let at = Txid::first(epoch);
        let (identity, base) = self.new_disk_identity(node);
        let mut members = base.membership.members().clone();
        for (id, member) in &mut members {
            let disk =
                if *id == node { identity } else { self.new_disk_identity(*id).0 }.incarnation;
            member.incarnation = Some(disk);
            member.life = Some(RecordedToken { at, life: BootToken::new(disk.get()) });
        }
        let cluster = ClusterId::new(identity.incarnation.get());
        let formation = EntryBody::Membership(Arc::new(Membership::new(at, cluster, members)));
        let entry = Entry::new(Position::ZERO, at, WallTime::default(), None, formation);
        let records = [
            Record::Begin(BootTokens::first(BootToken::new(identity.incarnation.get()))),
            Record::Promise(EpochPromise { epoch, leader: node }),
            Record::Append { entries: vec![entry], commit: at },
            Record::Enter(epoch),
        ];
        Disk::with_records(identity, base, &records).expect("records as a node writes them")
    }

    /// Returns the machines of all committed members except `node`.
    fn other_members(&self, node: NodeId) -> impl Iterator<Item = &Host> {
        let members = self.checks.log.membership().members();
        self.hosts.iter().filter(move |host| host.id != node && members.contains_key(&host.id))
    }

    /// True if every member except `node` has stored on its disk that the ensemble has formed.
    fn others_recorded_formation(&self, node: NodeId) -> bool {
        self.other_members(node)
            .all(|host| host.formation_is_durable || host.config.joined.is_some())
    }

    /// True if the disks of the other members are enough for a quorum, both before and after the
    /// membership change in progress. Always false for a node that joined an existing ensemble,
    /// because with an empty disk, the node would wait to be added again.
    fn may_lose_disk(&self, node: NodeId) -> bool {
        let keeps_disk = |id| id != node && !self.host(id).disk_replaced;
        let is_safe = |membership: &Arc<Membership>| is_quorum(membership, true, keeps_disk);
        let host = self.host(node);
        // A majority of the initial members must also keep their disks. Otherwise, the members with
        // empty disks could form another ensemble. A single founder does so, and becomes a twin.
        let initial = self.checks.log.memberships().first().filter(|_| self.plan.options.nodes > 1);
        !host.disk_replaced
            && host.config.joined.is_none()
            && self.relevant_memberships().iter().chain(initial).all(is_safe)
    }

    /// Stops the machine, copies its disk and starts it again.
    pub(super) fn copy_disk(&mut self, node: NodeId, downtime: u64) -> CheckResult {
        self.lose_power(node, downtime)?;
        let host = self.host_mut(node);
        if host.process.is_none() && !host.disk_replaced {
            host.disk_copy = Some(host.disk.clone());
        }
        Ok(())
    }

    /// Replaces the machine's disk with an older copy of it. Does nothing if the disks of the other
    /// members are not enough for a quorum, or if the ensemble has not formed yet.
    ///
    /// Also does nothing if another member, or a former member that the copy still lists, cannot
    /// tell from its own disk that the copy is old. Such a member might accept the copy.
    pub(super) fn restore_disk_copy(&mut self, node: NodeId, downtime: u64) -> CheckResult {
        if self.quiet_period.is_some()
            || !self.others_recorded_formation(node)
            || !self.may_lose_disk(node)
        {
            return Ok(());
        }
        let Some(copy) = self.host_mut(node).disk_copy.take() else { return Ok(()) };
        let stale_evidence = |host: &Host| {
            let log = &host.disk.journal_state.log;
            let member = log.membership_at(log.last().txid).members().get(&node)?.life;
            let is_committed = |recorded: &RecordedToken| {
                self.checks.log.committed_position(recorded.at).is_some()
            };
            member
                .filter(is_committed)
                .filter(|recorded| !copy.journal_state.lives.is_consistent_with(*recorded))
        };
        let required = required_memberships(&copy.journal_state, copy.state.at.txid);
        let is_needed = |host: &&Host| {
            host.id != node
                && required.iter().any(|members| members.members().contains_key(&host.id))
        };
        let needed_hosts = self.hosts.iter().filter(is_needed);
        let all_detect = self
            .other_members(node)
            .chain(needed_hosts)
            .all(|host| host.disk_replaced || stale_evidence(host).is_some());
        if !all_detect {
            self.count_event("an old disk that somebody would not know");
            return Ok(());
        }
        self.trace_event(node.get(), || "an old copy of its disk is put back".to_string());
        self.count_event("old disk put back");
        self.replace_disk(node, copy, downtime)
    }

    /// Replaces the disk of a member, and restarts the machine after `downtime` microseconds.
    fn replace_disk(&mut self, node: NodeId, disk: Disk, downtime: u64) -> CheckResult {
        self.kill_process(node)?;
        let host = self.host_mut(node);
        host.halt_reason = None;
        host.previous_journal = Some(host.disk.journal_state.clone());
        host.disk_replaced = true;
        host.has_foreign_disk = false;
        host.formation_is_durable = false;
        host.disk_copy = None;
        let is_sole_quorum =
            |members: &Arc<Membership>| is_quorum(members, true, |voter| voter == node);
        host.is_twin = required_memberships(&disk.journal_state, disk.state.at.txid)
            .iter()
            .all(is_sole_quorum);
        host.disk = disk;
        host.issued_journal = host.disk.journal_state.clone();
        let boot = host.boot_count;
        if host.is_twin {
            self.count_event("twin");
        }
        self.checks.on_disk_wiped(node);
        self.queue.push(self.now + downtime, WorldEvent::StartProcess { node, boot });
        Ok(())
    }
}
