//! Injects each kind of fault, and schedules its end.

use super::{Fault, HealAction, Nemesis};
use crate::ensemble::SMALL_DISK_NODE;
use crate::flood;
use crate::link_conditions::{CLIENT_ENDPOINT_INDEX, LinkConditions, NODE_COUNT};
use zabkeeper_core::types::RngExt;
use zabkeeper_core::zab::RoleStatus;

impl Nemesis<'_> {
    pub(super) fn inject(&mut self, fault: Fault) -> Result<(), String> {
        match fault {
            Fault::Kill => {
                let node = self.rng.below(NODE_COUNT as u64) as usize;
                self.kill(node, 3000);
            }
            Fault::KillLeader => {
                if let Some(node) = self.leader() {
                    self.kill(node, 3000);
                }
            }
            Fault::KillAll => {
                (0..NODE_COUNT).for_each(|node| self.kill(node, 1500));
                self.count_fault("kill all");
            }
            Fault::Pause => {
                let node = self.rng.below(NODE_COUNT as u64) as usize;
                self.pause(node);
            }
            Fault::PauseLeader => {
                if let Some(node) = self.leader() {
                    self.pause(node);
                }
            }
            Fault::Partition => self.partition(),
            Fault::CutOffClients => {
                let node = self.rng.below(NODE_COUNT as u64) as usize;
                let both_directions = self.rng.chance(500_000);
                self.block_links("clients from", node, |from, to| {
                    (from == node && to == CLIENT_ENDPOINT_INDEX)
                        || (both_directions && from == CLIENT_ENDPOINT_INDEX && to == node)
                });
            }
            Fault::CutConnections => self.cut_connections(),
            Fault::LossyLinks => self.make_links_lossy(),
            Fault::SlowLinks => self.slow_down_links(),
            Fault::SlowDisk => self.slow_down_disks()?,
            Fault::Flood => self.flood(),
            Fault::FullDisk => self.fill_disk()?,
        }
        Ok(())
    }

    fn cut_connections(&mut self) {
        let node = self.rng.below(NODE_COUNT as u64 + 1) as usize;
        let affects_all = self.rng.chance(300_000);
        self.count_fault("cut connections");
        self.log_event(&format!(
            "cut connections of n{}{}",
            node + 1,
            if affects_all { ", and all others" } else { "" }
        ));
        let selects = |from, to| affects_all || from == node || to == node;
        self.ensemble.network.update_links(selects, |link| link.disconnect_count += 1);
    }

    fn make_links_lossy(&mut self) {
        let lossy = LinkConditions {
            loss_ppm: self.rng.between(200_000, 900_000) as u32,
            duplicate_ppm: self.rng.between(0, 500_000) as u32,
            max_delay_micros: self.rng.log_uniform(10_000, 600_000),
            ..self.baseline_link
        };
        self.count_fault("squall");
        self.log_event(&format!("squall: {lossy:?}"));
        self.set_peer_links(lossy);
        let duration = self.random_millis(200, 3000);
        self.schedule_heal(duration, HealAction::RestoreLinks);
    }

    fn slow_down_links(&mut self) {
        let rate = self.rng.log_uniform(30_000, 10_000_000);
        self.count_fault("slow links");
        self.log_event(&format!("slow links: {rate} bytes a second"));
        self.set_peer_links(LinkConditions { bytes_per_second: rate, ..self.baseline_link });
        let duration = self.random_millis(500, 5000);
        self.schedule_heal(duration, HealAction::RestoreLinks);
    }

    fn slow_down_disks(&mut self) -> Result<(), String> {
        if self.ensemble.has_slow_disks() {
            let delay = self.random_millis(5, 1000);
            let affects_all = self.rng.chance(300_000);
            let chosen = self.rng.below(NODE_COUNT as u64) as usize;
            self.count_fault("slow disk");
            self.log_event(&format!(
                "slow disk: {delay:?} a flush, n{}, all: {affects_all}",
                chosen + 1
            ));
            for node in (0..NODE_COUNT).filter(|node| affects_all || *node == chosen) {
                let result = self.ensemble.set_flush_delay(node, delay);
                result.map_err(|error| format!("slowing a disk: {error}"))?;
            }
            let duration = self.random_millis(500, 5000);
            self.schedule_heal(duration, HealAction::ClearFlushDelays);
        }
        Ok(())
    }

    pub(super) fn flood(&mut self) {
        let node = self.rng.below(NODE_COUNT as u64) as usize;
        let kind = flood::FloodKind::random(&mut self.rng);
        let clients = self.rng.log_uniform(20, 400) as usize;
        self.count_fault("flood");
        self.log_event(&format!("flood: {clients} {kind:?} at n{}", node + 1));
        self.floods.push(self.ensemble.start_flood(node, kind, clients));
        let duration = self.random_millis(500, 5000);
        self.schedule_heal(duration, HealAction::EndFlood);
    }

    fn fill_disk(&mut self) -> Result<(), String> {
        if self.ensemble.has_small_disk() && !self.ensemble.is_disk_full() {
            self.disk_was_full = true;
            self.count_fault("full disk");
            self.log_event(&format!("n{}: disk full", SMALL_DISK_NODE + 1));
            self.ensemble.fill_disk().map_err(|error| format!("filling a disk: {error}"))?;
            let duration = self.random_millis(500, 8000);
            self.schedule_heal(duration, HealAction::FreeDisk);
        }
        Ok(())
    }

    pub(super) fn kill(&mut self, node: usize, max_downtime_ms: u64) {
        if self.ensemble.is_running(node) {
            self.count_fault("kill -9");
            self.log_event(&format!("kill n{}", node + 1));
            self.ensemble.kill(node);
            let delay = self.random_millis(10, max_downtime_ms);
            self.schedule_heal(delay, HealAction::Start(node));
        }
    }

    fn pause(&mut self, node: usize) {
        if self.ensemble.is_running(node) {
            self.count_fault("stop and continue");
            self.log_event(&format!("stop n{}", node + 1));
            self.ensemble.pause(node);
            let delay = self.random_millis(50, 4000);
            self.schedule_heal(delay, HealAction::Resume(node));
        }
    }

    fn partition(&mut self) {
        let node = self.rng.below(NODE_COUNT as u64) as usize;
        let other = (node + 1 + self.rng.below(NODE_COUNT as u64 - 1) as usize) % NODE_COUNT;
        let is_peer_link = |from, to| from != CLIENT_ENDPOINT_INDEX && to != CLIENT_ENDPOINT_INDEX;
        match self.rng.below(6) {
            0 => self.block_links("all paths to and from", node, |from, to| {
                is_peer_link(from, to) && (from == node || to == node)
            }),
            1 => self.block_links("all paths from", node, |from, to| {
                is_peer_link(from, to) && from == node
            }),
            2 => self
                .block_links("all paths to", node, |from, to| is_peer_link(from, to) && to == node),
            3 => self.block_links("one path from", node, |from, to| from == node && to == other),
            4 => self.block_links("both paths to another from", node, |from, to| {
                (from == node && to == other) || (from == other && to == node)
            }),
            _ => self.block_links("everything, also", node, |from, to| from != to),
        }
    }

    fn block_links(
        &mut self,
        description: &str,
        node: usize,
        selects: impl Fn(usize, usize) -> bool,
    ) {
        self.count_fault("partition");
        self.log_event(&format!("closed: {description} n{}", node + 1));
        self.ensemble.network.update_links(selects, |link| link.is_open = false);
        let duration = self.random_millis(100, 4000);
        self.schedule_heal(duration, HealAction::OpenLinks);
    }

    fn leader(&self) -> Option<usize> {
        (0..NODE_COUNT).find(|node| {
            let role = self.ensemble.status(*node).map(|status| status.role);
            matches!(role, Some(RoleStatus::Leading { .. }))
        })
    }
}
