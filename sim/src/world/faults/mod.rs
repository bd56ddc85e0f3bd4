//! Fault injection: carries out the planned faults in the simulated world.

mod attacks;
mod disks;
pub(crate) mod firewall;
mod members;
mod processes;
mod recreate;
mod twins;

use super::World;
use crate::model::event::WorldEvent;
use crate::model::host::PlannedCrash;
use crate::plan::fault::Fault;
use crate::rng::{RngStream, stream_rng};
use crate::violation::CheckResult;
use zabkeeper_core::types::{NodeId, RngExt};
use zabkeeper_core::zab::Event;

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
                self.host_mut(node).planned_crash =
                    Some(PlannedCrash { actions_left: actions, downtime_micros: downtime });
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
                    host.planned_crash =
                        Some(PlannedCrash { actions_left: actions, downtime_micros: downtime });
                }
            }
            Fault::GracefulStop { node, drain, downtime } => {
                self.stop_gracefully(target(node), drain, downtime)?
            }
            Fault::TransferLeadership { node, to } => {
                let to = (to > 0).then(|| NodeId::new(to));
                self.deliver(target(node), Event::TransferLeadership(to))?;
            }
            Fault::PowerCut { downtime } => self.cut_all_power(downtime)?,
            Fault::Pause { node, duration } => self.pause_process(target(node), duration),
            Fault::Isolate { node, inbound, outbound, duration } => {
                self.isolate(target(node), inbound, outbound, duration)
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
                let to = target(node);
                let until = now + duration;
                self.queue.push(now, WorldEvent::ReplayVotes { to, epochs_back, until });
            }
            Fault::CutStreams { links, duration } => {
                self.cut_streams(to_node_links(links), duration)
            }
            Fault::SlowLinks { links, rate, duration } => {
                let rate = rate * self.plan.options.scale();
                for (from, to) in to_node_links(links) {
                    self.net.link_speeds.slow_down(from, to, now + duration, rate);
                }
            }
            Fault::SlowDisk { node, latency, rate, duration } => {
                self.slow_down_disk(target(node), latency, rate, now + duration)
            }
            Fault::FullDisk { node, reserve, duration } => {
                self.fill_disk(target(node), reserve, duration);
            }
            Fault::StoreStall { node, duration } => {
                let disk = &mut self.host_mut(target(node)).disk;
                disk.store_stalled_until = disk.store_stalled_until.max(now + duration);
            }
            Fault::ForgeVotes { to, from, forgery } => {
                let to = NodeId::new(to);
                let from = NodeId::new(from);
                self.queue.push(now, WorldEvent::ForgedVote { to, from, forgery });
            }
            Fault::FakePeer { node, from, handshake } => {
                let node = target(node);
                let from = NodeId::new(from);
                self.queue.push(now, WorldEvent::FakePeer { node, from, handshake });
            }
            Fault::HostileClients { node, kind, count, requests, distinct_addresses } => {
                self.connect_hostile_clients(
                    target(node),
                    kind,
                    count,
                    requests,
                    distinct_addresses,
                )?;
            }
            Fault::Flood { node, kind, count, timeout } => {
                let node = target(node);
                self.queue.push(
                    now,
                    WorldEvent::RequestFlood { node, kind, count, timeout_micros: timeout },
                );
            }
            Fault::Suspend { node, duration } => self.suspend_machine(target(node), duration),
            Fault::WallClockJump { node, millis } => {
                self.host_mut(target(node)).wall_skew_millis += millis
            }
            Fault::ChangeMembers { change, choice } => {
                self.change_members(leader, change, choice)?;
            }
            Fault::RaiseFeatureLevel => self.raise_feature_level(leader)?,
            Fault::IsolateZooKeeperNode { inbound, outbound, duration, pause } => {
                let isolation = Fault::Isolate { node: 0, inbound, outbound, duration };
                let mut conns =
                    self.zookeeper_clients.values().filter_map(|process| process.net_conn);
                if let Some(node) = conns.find_map(|conn| self.net.peer(conn)) {
                    self.pause_and_isolate(node, pause, isolation);
                }
            }
            Fault::PauseAndIsolate { pause, duration } => {
                let isolation = Fault::Isolate { node: 0, inbound: true, outbound: true, duration };
                self.pause_and_isolate(leader, pause, isolation);
            }
            Fault::ForceReadOnlyMode { duration } => {
                for node in 1..=self.plan.machine_count() {
                    let isolation =
                        Fault::Isolate { node, inbound: true, outbound: true, duration };
                    self.pause_and_isolate(NodeId::new(node), 0, isolation);
                }
            }
        }
        Ok(())
    }

    fn cut_all_power(&mut self, max_downtime: u64) -> CheckResult {
        let mut rng = stream_rng(self.plan.seed, RngStream::Faults).split(self.now);
        for id in 1..=self.hosts.len() as u32 {
            let downtime = rng.between(1, max_downtime.max(1));
            self.lose_power(NodeId::new(id), downtime)?;
        }
        Ok(())
    }

    fn cut_streams(&mut self, links: Vec<(NodeId, NodeId)>, duration: u64) {
        for (from, to) in &links {
            self.net.cut_streams(*from, *to);
        }
        self.queue.push(self.now + duration, WorldEvent::HealStreams(links));
    }

    fn slow_down_disk(&mut self, node: NodeId, latency: u64, rate: u64, until: u64) {
        // Convert the rate from simulated to real bytes per second. Use at least 2 MB per
        // second, because nodes would consider a slower disk hung.
        let rate = match self.plan.options.wide {
            Some(_) => (rate * self.plan.options.scale()).max(2_000_000),
            None => rate,
        };
        self.host_mut(node).disk_speed.slow_down(until, latency, rate);
    }

    fn suspend_machine(&mut self, node: NodeId, duration: u64) {
        let now = self.now;
        if self.host(node).is_active() {
            self.host_mut(node).suspend(now);
            self.pause_process(node, duration);
        }
    }

    fn pause_and_isolate(&mut self, node: NodeId, pause: u64, isolation: Fault) {
        self.armed_faults.clear();
        if pause > 0 {
            self.pause_process(node, pause);
        }
        // When the node resumes, it finds old heartbeats, which look like signs of a live leader.
        let at = self.now + pause.min(2 * self.plan.options.timeouts.ping);
        self.queue.push(at, WorldEvent::ScheduledFault { node, fault: Box::new(isolation) });
    }

    fn isolate(&mut self, node: NodeId, inbound: bool, outbound: bool, duration: u64) {
        let mut links = Vec::new();
        for other in self.hosts.iter().map(|host| host.id).filter(|id| *id != node) {
            if inbound {
                links.push((other, node));
            }
            if outbound {
                links.push((node, other));
            }
        }
        self.cut_links(links, duration);
    }

    fn cut_links(&mut self, links: Vec<(NodeId, NodeId)>, duration: u64) {
        for (from, to) in &links {
            self.net.cut(*from, *to);
        }
        self.queue.push(self.now + duration, WorldEvent::HealLinks(links));
    }
}

/// Converts the node numbers of links to node ids. Leaves out links from a node to itself.
fn to_node_links(links: Vec<(u32, u32)>) -> Vec<(NodeId, NodeId)> {
    let links = links.into_iter().filter(|(a, b)| a != b);
    links.map(|(a, b)| (NodeId::new(a), NodeId::new(b))).collect()
}
