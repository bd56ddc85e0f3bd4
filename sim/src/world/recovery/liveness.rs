//! Checks that the healthy nodes recover within a time limit, and then keep their leader.

use super::{PROBE_TIMEOUT_MICROS, RECOVERY_POLL_MICROS};
use crate::model::event::WorldEvent;
use crate::model::quiet_period::{QuietPeriod, Recovery};
use crate::plan::options::SimOptions;
use crate::violation::{CheckResult, fail};
use crate::world::World;
use std::sync::Arc;
use zabkeeper_core::types::{Epoch, NodeId, Txid};
use zabkeeper_core::zab::{Log, Membership};

/// Additional time for a client to find a working node, in microseconds. It is enough for two
/// failed probes and a successful one.
const CLIENT_FAILOVER_MICROS: u64 = 20_000_000;

/// Maximum number of times that the deadline is extended because a slow link is busy.
const MAX_DEADLINE_EXTENSIONS: usize = 4;

/// Requests from before the quiet period can use up the txids of an epoch, or delay followers. The
/// time limit is then restarted, until the total number of restarts reaches this value plus the
/// number of healthy nodes.
const MAX_EXTRA_DEADLINE_RESETS: usize = 40;

impl World {
    /// Removes former members from `QuietPeriod::healthy_nodes`, the set of nodes that must
    /// recover. Returns true if the membership has changed since the last complete recovery.
    fn drop_removed_members(&mut self) -> bool {
        let committed = self.checks.log.membership();
        let all = self.checks.log.memberships();
        let Some(quiet) = &mut self.quiet_period else { return false };
        // Only former members leave the set of nodes that must recover. A node that was never a
        // member may still join the ensemble.
        quiet.healthy_nodes.retain(|node| {
            let is_member = |membership: &Arc<Membership>| membership.members().contains_key(node);
            is_member(committed) || !all.iter().any(is_member)
        });
        quiet.last_recovery.is_some() && committed.version() != quiet.membership_version
    }

    /// Checks whether the healthy nodes have recovered. The run succeeds if they then keep
    /// their leader for a while.
    pub(crate) fn poll_recovery(&mut self) -> CheckResult {
        let result = self.check_recovery();
        let is_hopeless =
            |quiet: &QuietPeriod| quiet.lacks_new_quorum && !self.can_elect(&quiet.healthy_nodes);
        if result.is_err() && self.quiet_period.as_ref().is_some_and(is_hopeless) {
            self.count_event("a change of the members needs voters that are lost");
            self.end_run();
            return Ok(());
        }
        result
    }

    fn check_recovery(&mut self) -> CheckResult {
        if self.has_spare_machines() && self.drop_removed_members() {
            return self.reset_recovery_deadline();
        }
        let blocker = self.unrecovered_reason();
        let Some(quiet) = &mut self.quiet_period else { return Ok(()) };
        quiet.nodes_recovered |= blocker.is_none();
        if let Some(recovery) = quiet.last_recovery {
            return self.check_leader_is_stable(recovery);
        }
        let blocker = blocker.or_else(|| self.unrecovered_clients_reason());
        match blocker.or_else(|| self.unrecovered_zookeeper_client()) {
            Some(blocker) => self.check_recovery_deadline(&blocker),
            None => {
                self.record_recovery();
                self.schedule_recovery_check();
                Ok(())
            }
        }
    }

    fn schedule_recovery_check(&mut self) {
        self.queue.push(self.now + RECOVERY_POLL_MICROS, WorldEvent::CheckRecovery);
    }

    fn newest_epoch(&self) -> Epoch {
        self.checks.epochs.newest_leader().map_or(Epoch::ZERO, |(epoch, _)| epoch)
    }

    fn is_leader_faulty(&self, quiet: &QuietPeriod) -> bool {
        self.checks
            .epochs
            .newest_leader()
            .is_some_and(|(_, leader)| !quiet.healthy_nodes.contains(&leader))
    }

    fn record_recovery(&mut self) {
        let recovery = Recovery { at: self.now, epoch: self.newest_epoch() };
        let has_faulty_leader =
            self.quiet_period.as_ref().is_some_and(|quiet| self.is_leader_faulty(quiet));
        let Some(quiet) = &mut self.quiet_period else { return };
        quiet.membership_version = self.checks.log.membership().version();
        quiet.last_recovery = Some(recovery);
        quiet.has_faulty_leader = has_faulty_leader;
        let took_millis = self.now.saturating_sub(quiet.started_at) / 1_000;
        self.trace_event(0, || format!("recovered after {took_millis} ms"));
        self.count_event(recovery_time_bucket(took_millis));
    }

    /// L2: after the recovery, the epoch must not change unless another election is needed, for
    /// example because a voter has promised a later epoch. Ends the run once the leader has been
    /// stable for long enough.
    fn check_leader_is_stable(&mut self, recovery: Recovery) -> CheckResult {
        let Some(quiet) = &self.quiet_period else { return Ok(()) };
        if quiet.has_faulty_leader || self.is_leader_faulty(quiet) {
            self.end_run();
            return Ok(());
        }
        let epoch = self.newest_epoch();
        let leaderless = self.leaderless_reason();
        if epoch != recovery.epoch || leaderless.is_some() {
            let election_needed = self.has_locked_out_node(recovery.epoch)
                || self.is_epoch_exhausted(recovery.epoch)
                || epoch == recovery.epoch && self.take_follower_dropped();
            if election_needed {
                return self.reset_recovery_deadline();
            }
            fail!(
                "liveness (L2): stays settled",
                "the core had recovered in {}, now it is {epoch}: {}",
                recovery.epoch,
                leaderless.unwrap_or_default()
            );
        }
        if self.now > recovery.at + 3 * self.plan.options.timeouts.sync
            && !self.awaits_expiry(recovery.at + self.recovery_limit_micros())?
        {
            self.end_run();
        } else {
            self.schedule_recovery_check();
        }
        Ok(())
    }

    /// Checks that time is left for the recovery. `blocker` describes what has not recovered yet.
    fn check_recovery_deadline(&mut self, blocker: &str) -> CheckResult {
        let Some(quiet) = &self.quiet_period else { return Ok(()) };
        let started_at = quiet.started_at;
        // After the nodes have recovered, clients get additional time, because they may still be
        // trying faulty nodes.
        let (invariant, extra_micros) = if quiet.nodes_recovered {
            ("liveness (L7): clients get through", CLIENT_FAILOVER_MICROS)
        } else {
            ("liveness (L1, L3, L4)", 0)
        };
        let limit = self.recovery_limit_micros() + self.snapshot_micros(quiet) + extra_micros;
        if self.now <= started_at + limit {
            self.send_probe_calls();
            self.schedule_recovery_check();
            return Ok(());
        }
        if self.leaderless_reason().is_some() && self.is_epoch_exhausted(self.newest_epoch()) {
            return self.reset_recovery_deadline();
        }
        if self.maybe_extend_deadline() {
            return Ok(());
        }
        let waited_millis = (self.now - started_at) / 1_000;
        let memory = self.describe_client_memory();
        fail!(invariant, "after {waited_millis} ms of quiet {blocker}. Memory of clients: {memory}")
    }

    /// Describes the memory that each node uses for its clients.
    fn describe_client_memory(&mut self) -> String {
        let nodes: Vec<NodeId> = self.hosts.iter().map(|host| host.id).collect();
        let memory = |node| {
            Some(format!("{node}: {}", self.connections_mut(node)?.service.describe_memory()))
        };
        nodes.into_iter().filter_map(memory).collect::<Vec<_>>().join("; ")
    }

    /// Time limit for the recovery in microseconds.
    fn recovery_limit_micros(&self) -> u64 {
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

    /// Time in microseconds for one round trip per full window of a node's latest snapshot. Only
    /// received bytes count, so a transfer that stalls or keeps restarting still misses the limit.
    fn snapshot_micros(&self, quiet: &QuietPeriod) -> u64 {
        let SimOptions { limits, net, .. } = &self.plan.options;
        let disks = quiet.healthy_nodes.iter().map(|node| &self.host(*node).disk);
        let bytes = disks.map(|disk| disk.submitted_snapshot_bytes).max().unwrap_or(0);
        let window_bytes = limits.window_chunks.saturating_mul(limits.message_bytes as u64);
        bytes / window_bytes.max(1) * 2 * net.latency_max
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

    /// True if a running node outside `QuietPeriod::healthy_nodes` has promised an epoch later than
    /// `epoch`, so that another election is needed. This excuse is accepted only while
    /// `QuietPeriod::deadline_resets` is below the number of healthy nodes. After that, endless
    /// elections count as a violation.
    fn has_locked_out_node(&self, epoch: Epoch) -> bool {
        let resets_remain =
            |quiet: &&QuietPeriod| quiet.deadline_resets < quiet.healthy_nodes.len();
        let Some(quiet) = self.quiet_period.as_ref().filter(resets_remain) else { return false };
        let faulty = self.hosts.iter().filter(|host| !quiet.healthy_nodes.contains(&host.id));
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
                quiet.deadline_resets < quiet.healthy_nodes.len() + MAX_EXTRA_DEADLINE_RESETS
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
            quiet.deadline_resets < quiet.healthy_nodes.len() + MAX_EXTRA_DEADLINE_RESETS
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
            quiet.last_recovery = None;
            quiet.started_at = now;
            quiet.nodes_recovered = false;
            quiet.deadline_resets += 1;
            quiet.probes.clear();
        }
        self.schedule_recovery_check();
        Ok(())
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
