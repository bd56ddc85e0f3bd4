//! Start of the quiet period: chooses the nodes that must recover, and how the other nodes fail.

use super::RECOVERY_POLL_MICROS;
use crate::check::quorum::{active_memberships, is_quorum, voters};
use crate::model::event::WorldEvent;
use crate::model::host::Host;
use crate::model::queue::FAR_FUTURE_MICROS;
use crate::model::quiet_period::QuietPeriod;
use crate::rng::{RngStream, stream_rng};
use crate::violation::CheckResult;
use crate::world::World;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zabkeeper_core::types::{NodeId, Rng, RngExt, Txid};
use zabkeeper_core::zab::Membership;

impl World {
    /// Chooses a random quorum of the nodes that kept their disks. In two cases, chooses all nodes
    /// that kept their disks:
    ///
    /// - None of the nodes in the quorum knows that the ensemble has formed. An ensemble can form
    ///   only if all nodes take part.
    /// - A process has yet to handle a requested membership change, which may need any node.
    ///
    /// If `committed_only` is true, the nodes need only be a quorum of the committed membership.
    /// Most voters of an uncommitted or planned membership may then be lost.
    pub(crate) fn choose_healthy_nodes(
        &self,
        rng: &mut Rng,
        committed_only: bool,
    ) -> BTreeSet<NodeId> {
        let memberships = if committed_only {
            vec![self.checks.log.membership().clone()]
        } else {
            self.relevant_memberships()
        };
        let is_member = |host: &&Host| {
            !host.disk_replaced
                && memberships.iter().any(|membership| membership.members().contains_key(&host.id))
        };
        let mut intact: Vec<NodeId> =
            self.hosts.iter().filter(is_member).map(|host| host.id).collect();
        rng.shuffle(&mut intact);
        // A node with an uncommitted membership is the most likely one to obstruct an election.
        if rng.split(1).chance(700_000) {
            intact.sort_by_key(|node| !self.has_uncommitted_membership(*node));
        }
        let all = intact.iter().copied().collect();
        let quorum = voters(self.checks.log.membership()).count() / 2 + 1;
        let size = if rng.chance(600_000) {
            quorum
        } else {
            rng.between(quorum as u64, intact.len() as u64) as usize
        };
        let mut healthy = BTreeSet::new();
        for node in intact {
            let has_quorum = |membership: &Arc<Membership>| {
                is_quorum(membership, true, |id| healthy.contains(&id))
            };
            if healthy.len() >= size && memberships.iter().all(has_quorum) {
                break;
            }
            healthy.insert(node);
        }
        let formed = healthy.iter().any(|node| self.host(*node).formation_is_durable);
        if formed && !self.hosts.iter().any(Host::has_queued_member_change) { healthy } else { all }
    }

    fn has_uncommitted_membership(&self, node: NodeId) -> bool {
        let log = &self.host(node).disk.journal_state.log;
        let newest = log.membership_at(log.last().txid).version();
        self.checks.log.committed_position(newest).is_none()
    }

    /// True if the disks of these nodes allow them to elect one of them: for each membership in
    /// force at the candidate, the nodes with no longer history must be a quorum.
    pub(crate) fn can_elect(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let history = |host: &Host| {
            (host.disk.journal_state.current, host.disk.journal_state.log.last().txid)
        };
        nodes.iter().map(|node| self.host(*node)).any(|candidate| {
            let would_vote =
                |node| nodes.contains(&node) && history(self.host(node)) <= history(candidate);
            let memberships = active_memberships(candidate, &candidate.disk.journal_state);
            memberships.iter().any(|membership| membership.is_voter(candidate.id))
                && memberships.iter().all(|membership| is_quorum(membership, true, would_vote))
        })
    }

    /// Memberships whose quorums may be needed to elect a leader or to commit an entry. The
    /// previous membership is included until a quorum has recorded on disk that the current one is
    /// committed.
    pub(crate) fn relevant_memberships(&self) -> Vec<Arc<Membership>> {
        let committed = self.checks.log.membership();
        let has_recorded_commit =
            |node| self.host(node).disk.journal_state.committed >= committed.version();
        let commit_is_recorded = is_quorum(committed, true, has_recorded_commit);
        let previous =
            self.checks.log.memberships().iter().rev().nth(1).filter(|_| !commit_is_recorded);
        let logs = self
            .hosts
            .iter()
            .filter(|host| !host.has_foreign_disk && !host.is_twin)
            .map(|host| &host.issued_journal.log);
        let newest = logs.map(|log| log.membership_at(log.last().txid));
        let newer = newest.filter(|membership| membership.version() > committed.version());
        let all = newer.chain(previous.cloned()).chain([committed.clone()]);
        let all: Vec<Arc<Membership>> = all.collect();
        let changing = all.iter().filter(|membership| membership.changes().running().is_some());
        let changed =
            changing.map(|membership| Arc::new(membership.finish_change(membership.version())));
        changed.chain(all.iter().cloned()).collect()
    }

    pub(crate) fn heal_node(&mut self, node: NodeId, rng: &mut Rng) {
        let now = self.now;
        let host = self.host_mut(node);
        host.disk.stalled_until = 0;
        host.disk.store_stalled_until = 0;
        host.disk_speed.end_slowdown();
        host.free_space.end_disk_full();
        host.disk.fail_next_flush = false;
        host.planned_crash = None;
        let boot = host.boot_count;
        let delay = rng.between(0, 500_000);
        match &host.process {
            None => self.queue.push(now + delay, WorldEvent::StartProcess { node, boot }),
            Some(process) if process.paused_inputs.is_some() => {
                self.queue.push(now + delay, WorldEvent::ResumeProcess { node, boot });
            }
            Some(_) => {}
        }
        self.resume_flushes(node);
    }

    /// Injects a random, permanent fault into a node that need not recover.
    pub(crate) fn fail_node_permanently(&mut self, node: NodeId, rng: &mut Rng) -> CheckResult {
        let others: Vec<NodeId> =
            self.hosts.iter().map(|host| host.id).filter(|id| *id != node).collect();
        let mut cut_inbound = false;
        let mut cut_outbound = false;
        if self.host(node).process.is_none() {
            return self.kill_permanently(node);
        }
        match rng.weighted_index(&[3, 1, 2, 2, 1, 1]) {
            0 => return self.kill_permanently(node),
            1 => {
                cut_inbound = true;
                cut_outbound = true;
            }
            2 => cut_inbound = true,
            3 => cut_outbound = true,
            4 => self.pause_process(node, FAR_FUTURE_MICROS),
            _ => self.host_mut(node).disk.stalled_until = FAR_FUTURE_MICROS,
        }
        for other in others {
            if cut_inbound {
                self.net.cut(other, node);
            }
            if cut_outbound {
                self.net.cut(node, other);
            }
        }
        Ok(())
    }

    /// Cuts each direction of each link on its own, except between two healthy nodes.
    fn cut_random_links(&mut self, healthy: &BTreeSet<NodeId>, rng: &mut Rng) {
        self.count_event("quiet with random cuts outside the healthy quorum");
        let nodes: Vec<NodeId> = self.hosts.iter().map(|host| host.id).collect();
        for from in &nodes {
            for to in nodes.iter().filter(|to| *to != from) {
                let is_spared = |node: &NodeId| healthy.contains(node) || self.host(*node).is_twin;
                if !(is_spared(from) && is_spared(to)) && rng.chance(LINK_CUT_PPM) {
                    self.trace_event(0, || format!("quiet: {from} cannot reach {to}"));
                    self.net.cut(*from, *to);
                }
            }
        }
    }

    fn kill_permanently(&mut self, node: NodeId) -> CheckResult {
        self.kill_process(node)?;
        self.host_mut(node).boot_count += 1;
        Ok(())
    }
}

/// Chance, in parts per million, that the healthy nodes are chosen without regard to membership
/// changes.
const COMMITTED_QUORUM_ONLY_PPM: u32 = 500_000;
/// Chance that the other nodes keep running behind random cuts, instead of failing as a whole.
const RANDOM_CUTS_PPM: u32 = 250_000;
const LINK_CUT_PPM: u32 = 400_000;

impl World {
    /// Ends the faults and starts the quiet period.
    pub(crate) fn start_quiet_period(&mut self) -> CheckResult {
        let mut rng = stream_rng(self.plan.seed, RngStream::QuietPeriod);
        self.net.end_faults(rng.chance(400_000));
        self.net.link_speeds.end_slowdown();
        // A run with a user's machine goes on after the recovery, so it needs a quorum.
        let committed_only =
            self.proposers.is_none() && rng.split(0).chance(COMMITTED_QUORUM_ONLY_PPM);
        let healthy = self.choose_healthy_nodes(&mut rng, committed_only);
        let has_quorum = |membership: &Arc<Membership>| {
            is_quorum(membership, true, |node| healthy.contains(&node))
        };
        let lacks_new_quorum =
            committed_only && !self.relevant_memberships().iter().all(has_quorum);
        if lacks_new_quorum {
            self.count_event("quiet without a quorum of the new voters");
        }
        self.trace_event(0, || format!("quiet: the core is {healthy:?}"));
        let nodes: Vec<NodeId> = self.hosts.iter().map(|host| host.id).collect();
        for a in &nodes {
            for b in nodes.iter().filter(|b| *b != a) {
                self.net.heal_fully(*a, *b, self.now, &mut self.queue);
            }
        }
        let has_random_cuts =
            self.proposers.is_none() && !lacks_new_quorum && rng.split(2).chance(RANDOM_CUTS_PPM);
        self.quiet_period = Some(QuietPeriod {
            healthy_nodes: healthy.clone(),
            lacks_new_quorum,
            has_random_cuts,
            // The time limit starts when the messages in transit on slow links have arrived.
            started_at: self.now.max(self.net.busy_until()),
            last_recovery: None,
            has_faulty_leader: false,
            deadline_resets: 0,
            follower_dropped: false,
            deadline_extensions: 0,
            nodes_recovered: false,
            membership_version: Txid::ZERO,
            probes: BTreeMap::new(),
        });
        self.end_zookeeper_faults()?;
        self.disconnect_user_clients();
        for node in &nodes {
            self.close_hostile_clients(*node);
            if self
                .connections_mut(*node)
                .is_some_and(|connections| connections.service.is_stopping())
            {
                self.lose_power(*node, 1_000)?;
            }
        }
        for node in nodes {
            if has_random_cuts || healthy.contains(&node) || self.host(node).is_twin {
                self.heal_node(node, &mut rng)
            } else {
                self.fail_node_permanently(node, &mut rng)?
            }
        }
        if has_random_cuts {
            self.cut_random_links(&healthy, &mut rng);
        }
        if rng.chance(400_000) {
            let epochs_back = rng.between(0, 1) as u32;
            self.action_rates.has_forged_messages = true;
            for to in healthy {
                self.queue
                    .push(self.now, WorldEvent::ReplayVotes { to, epochs_back, until: u64::MAX });
            }
        }
        self.queue.push(self.now + RECOVERY_POLL_MICROS, WorldEvent::CheckRecovery);
        Ok(())
    }
}
