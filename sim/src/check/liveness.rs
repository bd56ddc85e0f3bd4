//! The quiet period at the end of a run. The faults of a random quorum and of its links end, while
//! each other node gets a permanent fault. The quorum, called the *core*, must then recover within
//! a time limit.
//!
//! If the faults of all nodes ended, some bugs would stay hidden. For example, a node that can send
//! but not receive might keep the others from working.

use crate::check::quorum::{is_quorum, voters};
use crate::check::{CheckResult, Violation};
use crate::clients::calls::PROBE_CLIENT_ID;
use crate::run::options::SimOptions;
use crate::run::plan::{OpKind, PlannedOp};
use crate::world::rng::{RngExt, RngStream, stream_rng};
use crate::world::{World, WorldEvent};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zabkeeper_core::api::RequestResult;
use zabkeeper_core::types::{Epoch, NodeId, Txid};
use zabkeeper_core::zab::{Log, Membership, RoleStatus};

/// State of the quiet period.
#[derive(Debug)]
pub struct QuietPeriod {
    /// The nodes without faults, which must recover.
    pub healthy: BTreeSet<NodeId>,
    /// True if the core lacks a quorum of an uncommitted or planned membership. It must then
    /// recover only if its disks allow it to elect a leader.
    lacks_new_quorum: bool,
    started_at: u64,
    /// Time and epoch of the last complete recovery, in which all nodes without faults and all
    /// clients had recovered.
    recovered: Option<(u64, Epoch)>,
    /// True if the nodes without faults recovered under a leader that is not one of them. Such a
    /// leader may fail later, and then another node must take over.
    has_faulty_leader: bool,
    /// Number of times that the time limit for the recovery was restarted.
    deadline_resets: usize,
    /// True if a leader disconnected a follower that was too slow. The follower then has to join
    /// again.
    follower_dropped: bool,
    /// Number of times that the deadline was extended because a slow link was still busy.
    deadline_extensions: usize,
    /// True once the nodes without faults have recovered, even if clients still wait.
    nodes_recovered: bool,
    /// Version of the membership at the last complete recovery.
    membership_version: Txid,
    probes: BTreeMap<(NodeId, bool), usize>,
}

/// Chance, in parts per million, that the core is chosen without regard to membership changes.
const COMMITTED_QUORUM_ONLY_PPM: u32 = 500_000;

/// Microseconds between two checks of the cluster.
const RECOVERY_POLL_MICROS: u64 = 20_000;

/// Identifies the test write of the client that may use any node. Every other test request goes to
/// one particular node.
const ANY_NODE_PROBE: (NodeId, bool) = (NodeId::new(0), true);

/// Additional time for a client to find a working node, in microseconds. It is enough for two
/// failed probes and a successful one.
const CLIENT_FAILOVER_MICROS: u64 = 20_000_000;

/// Timeout of a probe in microseconds.
const PROBE_TIMEOUT_MICROS: u64 = 5_000_000;

/// Maximum number of times that the deadline is extended because a slow link is busy.
const MAX_DEADLINE_EXTENSIONS: usize = 4;

/// Requests from before the quiet period can use up the txids of an epoch, or delay followers. The
/// time limit is then restarted, until the total number of restarts reaches this value plus the
/// number of nodes without faults.
const MAX_EXTRA_DEADLINE_RESETS: usize = 40;

impl World {
    /// Ends the faults and starts the quiet period.
    pub(crate) fn start_quiet_period(&mut self) -> CheckResult {
        let mut rng = stream_rng(self.plan.seed, RngStream::QuietPeriod);
        self.net.end_faults(rng.chance(400_000));
        self.net.link_speeds.end_slowdown();
        let committed_only = rng.split(0).chance(COMMITTED_QUORUM_ONLY_PPM);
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
        self.quiet_period = Some(QuietPeriod {
            healthy: healthy.clone(),
            lacks_new_quorum,
            // The time limit starts when the messages in transit on slow links have arrived.
            started_at: self.now.max(self.net.busy_until()),
            recovered: None,
            has_faulty_leader: false,
            deadline_resets: 0,
            follower_dropped: false,
            deadline_extensions: 0,
            nodes_recovered: false,
            membership_version: Txid::ZERO,
            probes: BTreeMap::new(),
        });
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
            match healthy.contains(&node) || self.host(node).is_twin {
                true => self.heal_node(node, &mut rng),
                false => self.fail_node_permanently(node, &mut rng)?,
            }
        }
        if rng.chance(400_000) {
            let epochs_back = rng.between(0, 1) as u32;
            self.action_rates.has_forgeries = true;
            for to in healthy {
                self.queue
                    .push(self.now, WorldEvent::ReplayVotes { to, epochs_back, until: u64::MAX });
            }
        }
        self.queue.push(self.now + RECOVERY_POLL_MICROS, WorldEvent::CheckRecovery);
        Ok(())
    }

    /// Removes former members from `QuietPeriod::healthy`, the set of nodes that must recover.
    /// Returns true if the membership has changed since the last complete recovery.
    fn drop_removed_members(&mut self) -> bool {
        let (committed, all) = (self.checks.log.membership(), self.checks.log.memberships());
        let Some(quiet) = &mut self.quiet_period else { return false };
        // Only former members leave the set of nodes that must recover. A node that was never a
        // member may still join the ensemble.
        quiet.healthy.retain(|node| {
            let is_member = |membership: &Arc<Membership>| membership.members().contains_key(node);
            is_member(committed) || !all.iter().any(is_member)
        });
        quiet.recovered.is_some() && committed.version() != quiet.membership_version
    }

    /// Checks whether the nodes without faults have recovered. The run succeeds if they then keep
    /// their leader for a while.
    pub(crate) fn poll_recovery(&mut self) -> CheckResult {
        let result = self.check_recovery();
        let is_hopeless =
            |quiet: &QuietPeriod| quiet.lacks_new_quorum && !self.can_elect(&quiet.healthy);
        if result.is_err() && self.quiet_period.as_ref().is_some_and(is_hopeless) {
            self.count_event("a change of the members needs voters that are lost");
            self.end_run();
            return Ok(());
        }
        result
    }

    fn check_recovery(&mut self) -> CheckResult {
        if self.has_spares() && self.drop_removed_members() {
            return self.reset_recovery_deadline();
        }
        let blocker = self.unrecovered_reason();
        if let Some(quiet) = &mut self.quiet_period {
            quiet.nodes_recovered |= blocker.is_none();
        }
        let Some(quiet) = &self.quiet_period else { return Ok(()) };
        let (started_at, recovered) = (quiet.started_at, quiet.recovered);
        let timeouts = &self.plan.options.timeouts;
        // After the nodes have recovered, clients get additional time, because they may still be
        // trying faulty nodes.
        let (name, limit) = match quiet.nodes_recovered {
            false => ("liveness (L1, L3, L4)", self.recovery_limit()),
            true => (
                "liveness (L7): clients get through",
                self.recovery_limit() + CLIENT_FAILOVER_MICROS,
            ),
        };
        let blocker = blocker.or_else(|| self.unrecovered_clients_reason());
        let epoch = self.checks.epochs.newest_leader().map_or(Epoch::ZERO, |(epoch, _)| epoch);
        match (blocker, recovered) {
            (None, None) => {
                let took_millis = (self.now.saturating_sub(started_at)) / 1_000;
                self.trace_event(0, || format!("recovered after {took_millis} ms"));
                self.count_event(recovery_time_bucket(took_millis));
                let leader = self.checks.epochs.newest_leader().map(|(_, leader)| leader);
                let version = self.checks.log.membership().version();
                if let Some(quiet) = &mut self.quiet_period {
                    quiet.membership_version = version;
                    quiet.recovered = Some((self.now, epoch));
                    quiet.has_faulty_leader =
                        leader.is_some_and(|leader| !quiet.healthy.contains(&leader));
                }
            }
            // L2: after the recovery, the epoch must not change unless another election is needed,
            // for example because a voter has promised a later epoch.
            (_, Some((at, recovered_epoch))) => {
                let leader = self.checks.epochs.newest_leader().map(|(_, leader)| leader);
                let leader_is_faulty =
                    leader.is_some_and(|leader| !quiet.healthy.contains(&leader));
                if leader_is_faulty || quiet.has_faulty_leader {
                    self.end_run();
                    return Ok(());
                }
                let leaderless = self.leaderless_reason();
                if epoch != recovered_epoch || leaderless.is_some() {
                    let election_needed = self.has_locked_out_node(recovered_epoch)
                        || self.is_epoch_exhausted(recovered_epoch)
                        || epoch == recovered_epoch && self.take_follower_dropped();
                    if election_needed {
                        return self.reset_recovery_deadline();
                    }
                    let detail = format!(
                        "the core had recovered in {recovered_epoch}, now it is {epoch}: {}",
                        leaderless.unwrap_or_default()
                    );
                    return Err(Violation::new("liveness (L2): stays settled", detail));
                }
                if self.now > at + 3 * timeouts.sync
                    && !self.awaits_expiry(at + self.recovery_limit())?
                {
                    self.end_run();
                    return Ok(());
                }
            }
            (Some(why), None) => {
                if self.now > started_at + limit
                    && self.leaderless_reason().is_some()
                    && self.is_epoch_exhausted(epoch)
                {
                    return self.reset_recovery_deadline();
                }
                if self.now > started_at + limit && self.maybe_extend_deadline() {
                    return Ok(());
                }
                if self.now > started_at + limit {
                    let waited = (self.now - started_at) / 1_000;
                    let memory = self.memory_of_clients();
                    let detail =
                        format!("after {waited} ms of quiet {why}. Memory of clients: {memory}");
                    return Err(Violation::new(name, detail));
                }
                self.send_probe_calls();
            }
        }
        self.queue.push(self.now + RECOVERY_POLL_MICROS, WorldEvent::CheckRecovery);
        Ok(())
    }

    /// Describes the memory that each node uses for its clients.
    fn memory_of_clients(&mut self) -> String {
        let nodes: Vec<NodeId> = self.hosts.iter().map(|host| host.id).collect();
        let memory = |node| {
            Some(format!("{node}: {}", self.connections_mut(node)?.service.describe_memory()))
        };
        nodes.into_iter().filter_map(memory).collect::<Vec<_>>().join("; ")
    }

    /// Time limit for the recovery in microseconds.
    fn recovery_limit(&self) -> u64 {
        let timeouts = &self.plan.options.timeouts;
        let election =
            2 * (timeouts.sync + timeouts.resend_max + timeouts.finalize) + 2 * timeouts.init;
        election
            + 2 * timeouts.disk
            + 5_000_000
            + self.plan.options.transfer_allowance()
            + 20 * self.plan.options.net.latency_max
            + self.backlog_micros()
    }

    /// Time in microseconds to replicate all client requests. It includes the elections that are
    /// needed when the txids of an epoch are used up.
    fn backlog_micros(&self) -> u64 {
        const ENTRY_BYTES: usize = 200;
        let SimOptions { limits, net, disk, timeouts, service, .. } = &self.plan.options;
        let per_client = service.as_ref().map_or(u64::MAX, |service| service.requests as u64);
        let in_flight = (limits.window_bytes / ENTRY_BYTES).min(limits.pending_requests) as u64;
        let in_flight = in_flight.min(per_client).max(1);
        let op_count = self.plan.ops.len() as u64;
        let election = timeouts.sync + timeouts.finalize + 10 * net.latency_max;
        op_count * 2 * net.latency_max / in_flight
            + op_count * disk.flush_max
                / disk.batch.clamp(1, (limits.message_bytes / ENTRY_BYTES).max(1) as u64)
            + op_count / limits.counter_max.max(1) * election
    }

    /// True if a running node outside `QuietPeriod::healthy` has promised an epoch later than
    /// `epoch`, so that another election is needed. This excuse is accepted only while
    /// `QuietPeriod::deadline_resets` is below the number of nodes in the core. After that, endless
    /// elections count as a violation.
    fn has_locked_out_node(&self, epoch: Epoch) -> bool {
        let resets_remain = |quiet: &&QuietPeriod| quiet.deadline_resets < quiet.healthy.len();
        let Some(quiet) = self.quiet_period.as_ref().filter(resets_remain) else { return false };
        let faulty = self.hosts.iter().filter(|host| !quiet.healthy.contains(&host.id));
        let mut promises = faulty.filter_map(|host| Some(host.process.as_ref()?.status.accepted));
        promises.any(|promised| promised > epoch)
    }

    /// True if client requests have used up all txids of the epoch `epoch`, so that a new epoch
    /// must begin or has begun already. Always false after the maximum number of restarts of the
    /// time limit, so that endless elections count as a violation.
    fn is_epoch_exhausted(&self, epoch: Epoch) -> bool {
        let counter_max = self.plan.options.limits.counter_max;
        let end = Txid::new(epoch, u64::MAX).unwrap_or_default();
        let is_full = |log: &Log| {
            log.floor(end)
                .is_some_and(|at| at.txid.epoch() == epoch && at.txid.counter() >= counter_max)
        };
        // Nodes may have pruned the last entry of the epoch, so the committed history is searched
        // as well.
        let next = epoch.next().unwrap_or(epoch);
        let last = self.checks.log.committed_before(next).txid;
        let committed = last.epoch() == epoch && last.counter() >= counter_max;
        (committed || self.hosts.iter().any(|host| is_full(&host.issued_journal.log)))
            && self.quiet_period.as_ref().is_some_and(|quiet| {
                quiet.deadline_resets < quiet.healthy.len() + MAX_EXTRA_DEADLINE_RESETS
            })
    }

    /// Extends the deadline if a slow link is still busy with old requests, because
    /// acknowledgements queue behind them. The time limit then starts when the link is idle.
    fn maybe_extend_deadline(&mut self) -> bool {
        let busy_until = self.net.busy_until();
        let Some(quiet) = self
            .quiet_period
            .as_mut()
            .filter(|quiet| quiet.deadline_extensions < MAX_DEADLINE_EXTENSIONS)
        else {
            return false;
        };
        let is_backlogged = busy_until > self.now + PROBE_TIMEOUT_MICROS;
        if is_backlogged {
            quiet.deadline_extensions += 1;
            quiet.started_at = busy_until;
            self.queue.push(busy_until, WorldEvent::CheckRecovery);
        }
        is_backlogged
    }

    /// Records that a leader disconnected a slow follower. The log entries that the follower needed
    /// were already deleted.
    pub(crate) fn record_follower_dropped(&mut self) {
        if let Some(quiet) = &mut self.quiet_period {
            quiet.follower_dropped = true;
        }
    }

    fn take_follower_dropped(&mut self) -> bool {
        let resets_remain = |quiet: &&mut QuietPeriod| {
            quiet.deadline_resets < quiet.healthy.len() + MAX_EXTRA_DEADLINE_RESETS
        };
        let quiet = self.quiet_period.as_mut().filter(resets_remain);
        quiet.is_some_and(|quiet| std::mem::take(&mut quiet.follower_dropped))
    }

    /// Restarts the time limit of the recovery, because an election was needed or the members
    /// changed.
    fn reset_recovery_deadline(&mut self) -> CheckResult {
        let now = self.now;
        self.trace_event(0, || {
            "a full epoch, or a voter that was locked out or too slow".to_string()
        });
        self.count_event("recovered again after a needed election");
        if let Some(quiet) = &mut self.quiet_period {
            (quiet.recovered, quiet.started_at, quiet.nodes_recovered) = (None, now, false);
            quiet.deadline_resets += 1;
            quiet.probes.clear();
        }
        self.queue.push(now + RECOVERY_POLL_MICROS, WorldEvent::CheckRecovery);
        Ok(())
    }

    /// The nodes without faults that are members of the ensemble. Other nodes without faults may
    /// still join it.
    fn healthy_members<'a>(
        &'a self,
        quiet: &'a QuietPeriod,
    ) -> impl Iterator<Item = NodeId> + Clone + 'a {
        let members = self.checks.log.membership().members();
        quiet.healthy.iter().copied().filter(|node| members.contains_key(node))
    }

    /// Reason why the nodes without faults do not all follow the same leader in the same epoch, or
    /// `None` if they do.
    fn leaderless_reason(&self) -> Option<String> {
        let quiet = self.quiet_period.as_ref()?;
        let mut leaders = BTreeSet::new();
        for node in self.healthy_members(quiet) {
            let Some(process) = &self.host(node).process else {
                return Some(format!("{node} is not running"));
            };
            let epoch = process.status.current;
            match &process.status.role {
                RoleStatus::Leading { established: true } => leaders.insert((node, epoch)),
                // The leader may be a faulty node, because not every fault prevents a node from
                // leading.
                RoleStatus::Following { serving: true, leader } => leaders.insert((*leader, epoch)),
                role => return Some(format!("{node} is {role:?}")),
            };
        }
        (leaders.len() != 1).then(|| format!("the leaders are {leaders:?}"))
    }

    /// Reason why the nodes without faults have not recovered yet, or `None` if they have.
    pub(crate) fn unrecovered_reason(&self) -> Option<String> {
        let quiet = self.quiet_period.as_ref()?;
        if let Some(leaderless) = self.leaderless_reason() {
            return Some(leaderless);
        }
        let mut positions = BTreeSet::new();
        for process in
            self.healthy_members(quiet).filter_map(|node| self.host(node).process.as_ref())
        {
            let status = &process.status;
            positions.insert((status.committed, status.applied, status.digest));
            // Ignore calls of the client that may use any node. The client may have tried other
            // nodes first, so its call may have reached this node only a moment ago.
            let is_late = |call: &&Option<usize>| {
                call.is_none_or(|call| self.history.calls[call].op.client != PROBE_CLIENT_ID)
            };
            if let Some(call) = process.pending_requests.values().find(is_late) {
                return Some(format!("{} has not answered call {call:?}", status.node));
            }
        }
        if positions.len() != 1 {
            return Some(format!("the nodes stand at {positions:?}"));
        }
        if let Some(change) = self.unfinished_change(&quiet.healthy) {
            return Some(change);
        }
        if let Some(twin) = self.running_twin(&quiet.healthy) {
            return Some(twin);
        }
        let mut untested =
            self.healthy_members(quiet).flat_map(|node| [(node, true), (node, false)]);
        let untested = untested.find(|probe| !self.probe_succeeded(*probe));
        let (node, is_write) = untested?;
        let kind = if is_write { "write" } else { "read" };
        Some(format!("no new {kind} through {node} succeeded"))
    }

    /// Describes a membership change that is still in progress although it waits only for nodes
    /// without faults. Also reports a leader that is no longer a voter.
    fn unfinished_change(&self, healthy: &BTreeSet<NodeId>) -> Option<String> {
        let (_, leader) = self.checks.epochs.newest_leader()?;
        let mut voters = voters(self.checks.log.membership());
        if healthy.contains(&leader) && !voters.any(|node| node == leader) {
            return Some(format!("{leader} leads, though it is no voter any more"));
        }
        let status = &self.host(leader).process.as_ref()?.status;
        let change = status.membership.changes().status.as_ref()?;
        let waits_for_healthy = change.waiting_for.iter().all(|node| healthy.contains(node));
        waits_for_healthy.then(|| format!("the members are still changing: {change:?}"))
    }

    /// Reason why the production clients have not recovered yet, or `None` if they have.
    fn unrecovered_clients_reason(&self) -> Option<String> {
        self.plan.options.clients.as_ref()?;
        if !self.probe_succeeded(ANY_NODE_PROBE) {
            return Some("no new write of a client that knows all nodes succeeded".to_string());
        }
        let waiting =
            self.clients.waiting_client().map(|client| format!("client {client} still waits"));
        waiting.or_else(|| self.clients.unreported_changes(&self.checks.log))
    }

    fn probe_succeeded(&self, probe: (NodeId, bool)) -> bool {
        let quiet = self.quiet_period.as_ref();
        let call = quiet.and_then(|quiet| quiet.probes.get(&probe));
        call.and_then(|call| self.history.calls[*call].outcome.as_ref())
            .is_some_and(|(_, result)| matches!(result, RequestResult::Done { .. }))
    }

    /// Sends a write and a read through each node without faults, and repeats them until they
    /// succeed.
    fn send_probe_calls(&mut self) {
        let Some(quiet) = &self.quiet_period else { return };
        let per_node = self.healthy_members(quiet).flat_map(|node| [(node, true), (node, false)]);
        let any_node = self.plan.options.clients.as_ref().map(|_| ANY_NODE_PROBE);
        let wanted: Vec<(NodeId, bool)> = per_node.chain(any_node).collect();
        for probe in wanted {
            let last = self.quiet_period.as_ref().and_then(|quiet| quiet.probes.get(&probe));
            let in_flight = last.is_some_and(|call| self.history.calls[*call].outcome.is_none());
            if in_flight || self.probe_succeeded(probe) {
                continue;
            }
            let (node, is_write) = probe;
            let call = self.history.add(PlannedOp {
                at: self.now,
                client: PROBE_CLIENT_ID + node.get(),
                node: node.get().max(1),
                kind: if is_write { OpKind::Set } else { OpKind::Get },
                key: 1,
                size: 0,
                timeout: PROBE_TIMEOUT_MICROS,
            });
            self.queue.push(self.now, WorldEvent::StartCalls(vec![call]));
            if let Some(quiet) = &mut self.quiet_period {
                quiet.probes.insert(probe, call);
            }
        }
    }
}

/// Describes the range to which a recovery time belongs. The summary of a run counts the recoveries
/// in each range.
fn recovery_time_bucket(millis: u64) -> &'static str {
    match millis {
        0..=499 => "recovered within 0.5 s",
        500..=1_999 => "recovered within 2 s",
        2_000..=9_999 => "recovered within 10 s",
        _ => "recovered after more than 10 s",
    }
}
