//! Fault injection: carries out the planned faults in the simulated world.

pub(crate) mod attacks;
pub(crate) mod firewall;
mod members;
pub mod recorded_traffic;
mod recreate;
pub(crate) mod twins;

use crate::check::quorum::{is_quorum, required_memberships};
use crate::check::{CheckResult, Violation};
use crate::run::plan::Fault;
use crate::world::disk::Disk;
use crate::world::host::Host;
use crate::world::rng::{RngExt, RngStream, stream_rng};
use crate::world::{World, WorldEvent, host_index};
use std::sync::Arc;
use zabkeeper_core::api::RequestResult;
use zabkeeper_core::types::{BootToken, ClusterId, Epoch, NodeId, Txid, WallTime};
use zabkeeper_core::zab::{
    BootTokens, Entry, EntryBody, EpochPromise, Event, HaltReason, Membership, Position, Record,
    RecordedToken,
};

impl World {
    /// Injects a planned fault. If the fault must wait for a transition of a node, arms it instead
    /// of injecting it.
    pub(crate) fn on_planned_fault(&mut self, index: usize) -> CheckResult {
        if self.quiet_period.is_some() {
            return Ok(());
        }
        let planned = &self.plan.faults[index];
        if planned.trigger.is_some() {
            self.armed_faults.push(index);
            return Ok(());
        }
        let fault = planned.fault.clone();
        let leader =
            self.checks.epochs.newest_leader().map_or(NodeId::new(1), |(_, leader)| leader);
        self.inject_fault(fault, leader)
    }

    /// Triggers the first armed fault that waits for this transition of a node. A crash in the
    /// middle of a step takes effect in the current step. All other faults are injected after the
    /// current step, because they may begin a step of their own.
    pub(crate) fn trigger_armed_fault(&mut self, node: NodeId, event_name: &str) {
        if self.quiet_period.is_some() {
            return;
        }
        let faults = &self.plan.faults;
        let is_triggered = |index: &usize| {
            faults
                .get(*index)
                .and_then(|planned| planned.trigger.as_deref())
                .is_some_and(|trigger| event_name.starts_with(trigger))
        };
        let Some(position) = self.armed_faults.iter().position(is_triggered) else { return };
        let index = self.armed_faults.remove(position);
        let fault = self.plan.faults[index].fault.clone();
        self.trace_event(node.get(), || format!("{event_name} springs {fault:?}"));
        self.count_event("fault: ambush");
        match fault {
            Fault::CrashInStep { node: 0, actions, downtime } => {
                self.host_mut(node).planned_crash = Some((actions, downtime));
            }
            fault => self
                .queue
                .push(self.now, WorldEvent::ScheduledFault { node, fault: Box::new(fault) }),
        }
    }

    /// Injects a fault immediately. If the fault names node 0, it affects `leader`.
    pub fn inject_fault(&mut self, fault: Fault, leader: NodeId) -> CheckResult {
        let now = self.now;
        self.count_event(&format!("fault: {}", fault.class()));
        self.trace_event(0, || format!("{fault:?}"));
        let target = |node: u32| if node == 0 { leader } else { NodeId::new(node) };
        match fault {
            Fault::Crash { node, downtime } => self.lose_power(target(node), downtime)?,
            Fault::CrashInStep { node, actions, downtime } => {
                let host = self.host_mut(target(node));
                if host.process.is_some() {
                    host.planned_crash = Some((actions, downtime));
                }
            }
            Fault::GracefulStop { node, drain, downtime } => {
                self.stop_gracefully(target(node), drain, downtime)?
            }
            Fault::TransferLeadership { node, to } => {
                let to = (to > 0).then(|| NodeId::new(to));
                self.deliver(target(node), Event::TransferLeadership(to))?;
            }
            Fault::PowerCut { downtime } => {
                let mut rng = stream_rng(self.plan.seed, RngStream::Faults).split(now);
                for id in 1..=self.hosts.len() as u32 {
                    let downtime = rng.between(1, downtime.max(1));
                    self.lose_power(NodeId::new(id), downtime)?;
                }
            }
            Fault::Pause { node, duration } => self.pause_process(target(node), duration),
            Fault::Isolate { node, inbound, outbound, duration } => {
                let node = target(node);
                let other_members = self.hosts.iter().map(|host| host.id).filter(|id| *id != node);
                let links = other_members.flat_map(|other| {
                    let inbound = inbound.then_some((other, node));
                    inbound.into_iter().chain(outbound.then_some((node, other)))
                });
                let links = links.collect();
                self.cut_links(links, duration);
            }
            Fault::CutLinks { links, duration } => {
                self.cut_links(to_node_links(links), duration);
            }
            Fault::BreakConnections { a, b } => {
                self.net.break_between(target(a), target(b), now, &mut self.queue);
            }
            Fault::DiskStall { node, duration } => {
                let disk = &mut self.host_mut(target(node)).disk;
                disk.stalled_until = disk.stalled_until.max(now + duration);
            }
            Fault::DiskFail { node, .. } => self.host_mut(target(node)).disk.fail_next_flush = true,
            Fault::RecreateEnsemble { downtime } => self.recreate_ensemble(downtime)?,
            Fault::WipeDisk { node, downtime } => self.wipe_disk(target(node), downtime)?,
            Fault::ForeignDisk { node, downtime } => {
                self.install_foreign_disk(target(node), downtime)?
            }
            Fault::OldDisk { node, downtime, after } => {
                let node = target(node);
                self.copy_disk(node, downtime)?;
                let fault = Box::new(Fault::RestoreDiskCopy { node: node.get(), downtime });
                self.queue.push(now + after, WorldEvent::ScheduledFault { node, fault });
            }
            Fault::RestoreDiskCopy { node, downtime } => {
                self.restore_disk_copy(target(node), downtime)?
            }
            Fault::ReplayVotes { node, epochs_back, duration } => {
                let (to, until) = (target(node), now + duration);
                self.queue.push(now, WorldEvent::ReplayVotes { to, epochs_back, until });
            }
            Fault::CutStreams { links, duration } => {
                let links = to_node_links(links);
                for (from, to) in &links {
                    self.net.cut_streams(*from, *to);
                }
                self.queue.push(now + duration, WorldEvent::HealStreams(links));
            }
            Fault::SlowLinks { links, rate, duration } => {
                let rate = rate * self.plan.options.scale();
                for (from, to) in to_node_links(links) {
                    self.net.link_speeds.slow_down(from, to, now + duration, rate);
                }
            }
            Fault::SlowDisk { node, latency, rate, duration } => {
                // Convert the rate from simulated to real bytes per second. Use at least 2 MB per
                // second, because nodes would consider a slower disk hung.
                let rate = match self.plan.options.wide {
                    Some(_) => (rate * self.plan.options.scale()).max(2_000_000),
                    None => rate,
                };
                self.host_mut(target(node)).disk_speed.slow_down(now + duration, latency, rate);
            }
            Fault::FullDisk { node, reserve, duration } => {
                self.fill_disk(target(node), reserve, duration);
            }
            Fault::StoreStall { node, duration } => {
                let disk = &mut self.host_mut(target(node)).disk;
                disk.store_stalled_until = disk.store_stalled_until.max(now + duration);
            }
            Fault::ForgeVotes { to, from, forgery } => {
                let (to, from) = (NodeId::new(to), NodeId::new(from));
                self.queue.push(now, WorldEvent::ForgedVote { to, from, forgery });
            }
            Fault::FakePeer { node, from, handshake } => {
                let (node, from) = (target(node), NodeId::new(from));
                self.queue.push(now, WorldEvent::FakePeer { node, from, handshake });
            }
            Fault::HostileClients { node, kind, count, requests, distinct_addresses } => {
                self.connect_hostile_clients(
                    target(node),
                    kind,
                    (count, requests),
                    distinct_addresses,
                )?;
            }
            Fault::Flood { node, kind, count, timeout } => {
                let node = target(node);
                self.queue.push(now, WorldEvent::RequestFlood { node, kind, count, timeout });
            }
            Fault::Suspend { node, duration } => {
                let node = target(node);
                if self.host(node).is_active() {
                    self.host_mut(node).suspend(now);
                    self.pause_process(node, duration);
                }
            }
            Fault::WallClockJump { node, millis } => {
                self.host_mut(target(node)).wall_skew_millis += millis
            }
            Fault::ChangeMembers { change, choice } => {
                self.change_members(leader, change, choice)?;
            }
        }
        Ok(())
    }

    /// Replays old votes to a node repeatedly, until the time `until`. Before the quiet period,
    /// replays the votes of the epoch that `epochs_back` selects. In the quiet period, replays only
    /// votes that must have no effect.
    pub(crate) fn replay_votes(&mut self, to: NodeId, epochs_back: u32, until: u64) -> CheckResult {
        let round = self.host(to).round();
        let votes = match &self.quiet_period {
            None => self.net.recorded.votes_of_epoch(epochs_back),
            // Leave out votes from the nodes that must recover. The receiver would reply to them,
            // and the reply could hide that the receiver fails to resend a lost message.
            Some(quiet) if epochs_back > 0 => {
                self.net.recorded.harmless_votes(round, |from| !quiet.healthy.contains(&from))
            }
            Some(_) => self.net.recorded.harmless_votes(round, |_| true),
        };
        let mut rng = stream_rng(self.plan.seed, RngStream::Network).split(self.now);
        for vote in votes.into_iter().filter(|vote| vote.from != to) {
            let at = self.now + rng.between(0, 5_000);
            self.queue.push(at, WorldEvent::Datagram { to, vote, seq: 0 });
        }
        if self.now < until {
            let interval = self.plan.options.timeouts.finalize.min(40_000) + 1_000;
            self.queue
                .push(self.now + interval, WorldEvent::ReplayVotes { to, epochs_back, until });
        }
        Ok(())
    }

    fn cut_links(&mut self, links: Vec<(NodeId, NodeId)>, duration: u64) {
        for (from, to) in &links {
            self.net.cut(*from, *to);
        }
        self.queue.push(self.now + duration, WorldEvent::HealLinks(links));
    }

    pub(crate) fn pause_process(&mut self, node: NodeId, duration: u64) {
        let now = self.now;
        let host = self.host_mut(node);
        let boot = host.boot_count;
        let Some(process) = &mut host.process else { return };
        if process.paused_inputs.is_none() {
            process.paused_inputs = Some(Vec::new());
            host.pause(now);
            self.queue.push(now + duration, WorldEvent::ResumeProcess { node, boot });
            self.trace_event(node.get(), || "is paused".to_string());
        }
    }

    /// Asks a process to stop. The process then accepts no new requests, and is killed after
    /// `drain` microseconds.
    fn stop_gracefully(&mut self, node: NodeId, drain: u64, downtime: u64) -> CheckResult {
        if drain == 0 {
            // The time for finishing requests is over, so kill the process. If the machine has
            // already restarted, leave its new process running.
            let is_stopping = self
                .connections_mut(node)
                .is_some_and(|connections| connections.service.is_stopping());
            return if is_stopping { self.lose_power(node, downtime) } else { Ok(()) };
        }
        self.deliver(node, Event::TransferLeadership(None))?;
        if let Some(connections) = self.connections_mut(node) {
            connections.service.begin_shutdown();
            let fault = Box::new(Fault::GracefulStop { node: node.get(), drain: 0, downtime });
            self.queue.push(self.now + drain, WorldEvent::ScheduledFault { node, fault });
        }
        Ok(())
    }

    /// Cuts the power of a machine, so that unflushed data on its disk is lost. The machine
    /// restarts after `downtime` microseconds.
    pub(crate) fn lose_power(&mut self, node: NodeId, downtime: u64) -> CheckResult {
        if self.host(node).process.is_none() {
            return Ok(());
        }
        self.trace_event(node.get(), || "crashes".to_string());
        self.count_event("crash");
        self.kill_process(node)?;
        let boot = self.host(node).boot_count;
        self.queue.push(self.now + downtime, WorldEvent::StartProcess { node, boot });
        Ok(())
    }

    /// Ends a process and loses its unflushed data, as in a power cut. If the node had halted, also
    /// schedules a restart, unless the node was removed from the ensemble or its disk was replaced.
    pub(crate) fn kill_process(&mut self, node: NodeId) -> CheckResult {
        let now = self.now;
        let seed = self.plan.seed;
        let host = self.host_mut(node);
        let Some(process) = host.process.take() else { return Ok(()) };
        let mut rng =
            stream_rng(seed, RngStream::Disk).split(u64::from(node.get())).split(host.boot_count);
        host.planned_crash = None;
        self.trace.record_diagram(|view| view.on_process_exit(now, node));
        let host = self.host_mut(node);
        host.disk
            .crash(&mut rng)
            .map_err(|detail| Violation::new("storage rules", format!("{node}: {detail}")))?;
        host.issued_journal = host.disk.journal_state.clone();
        self.net.break_process_conns(node, now, &mut self.queue);
        for call in process.connections.pending_local_calls(&process.pending_requests) {
            // For about half of the open requests, the client notices the end of the process
            // immediately. For the others, the client waits until the timeout.
            if rng.chance(500_000) {
                let result = Box::new(RequestResult::Unknown);
                self.queue.push(now + 1_000, WorldEvent::CallResult { call, result });
            }
        }
        let host = self.host(node);
        let restarts = host.halt_reason.as_ref().is_some_and(|why| *why != HaltReason::NotMember);
        if restarts && !host.disk_replaced {
            let (boot, downtime) = (self.host(node).boot_count, rng.log_uniform(1_000, 4_000_000));
            self.queue.push(now + downtime, WorldEvent::StartProcess { node, boot });
        }
        self.checks.on_disk_changed(&self.hosts, &self.hosts[host_index(node)])
    }

    /// Restarts the machine with an empty disk. Does nothing if the disks of the other members are
    /// not enough for a quorum. Also does nothing before the ensemble has formed, because the nodes
    /// could not distinguish the new disk from the old one.
    fn wipe_disk(&mut self, node: NodeId, downtime: u64) -> CheckResult {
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
    fn install_foreign_disk(&mut self, node: NodeId, downtime: u64) -> CheckResult {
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
    fn copy_disk(&mut self, node: NodeId, downtime: u64) -> CheckResult {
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
    fn restore_disk_copy(&mut self, node: NodeId, downtime: u64) -> CheckResult {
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
        (host.disk_replaced, host.has_foreign_disk) = (true, false);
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

/// Converts the node numbers of links to node ids. Leaves out links from a node to itself.
fn to_node_links(links: Vec<(u32, u32)>) -> Vec<(NodeId, NodeId)> {
    let links = links.into_iter().filter(|(a, b)| a != b);
    links.map(|(a, b)| (NodeId::new(a), NodeId::new(b))).collect()
}
