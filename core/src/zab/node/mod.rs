//! The consensus node, a state machine: it handles one event at a time and outputs actions.

mod admission;
mod dispatch;
mod inspect;
#[cfg(feature = "explore")]
mod model_check;
mod peer_auth;
mod probe;
mod role;
mod transition;
mod unsaved_state;

use crate::types::{Epoch, Instant, Now, WallTime};
use crate::zab::config::Config;
use crate::zab::context::{Context, Transition};
use crate::zab::error::{HaltReason, RestoreError};
use crate::zab::event::{Actions, NodeEvent};
use crate::zab::history::entry::Entry;
use crate::zab::history::log::Log;
use crate::zab::history::record::RecoveredState;
use crate::zab::roles::looking::Looking;
use crate::zab::state::NodeState;
use role::Role;

/// The consensus part of a node. It replicates commands, which only the application interprets.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Node {
    state: NodeState,
    role: Role,
    /// The latest time that the runtime has reported. Earlier times are ignored, so that the node's
    /// clock never goes backwards.
    latest_time: Instant,
    /// Set while the log's timestamps are ahead of the wall clock.
    clock_skew_anchor: Option<SkewAnchor>,
}

/// The log's last timestamp at a time on the monotonic clock. [`Node::with_log_timestamp`] computes
/// later timestamps from it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct SkewAnchor {
    at: Instant,
    timestamp: WallTime,
}

impl Node {
    /// Restores a node from the content of its disk. The caller must pass a different `seed` at
    /// each start: it identifies the process, and seeds the random number generator.
    pub fn restore(
        cfg: Config,
        recovered: RecoveredState,
        seed: u64,
        now: Now,
        out: &mut Actions,
    ) -> Result<Self, RestoreError> {
        let log = check_recovered(&cfg, &recovered)?;
        let committed = recovered.committed;
        let state = NodeState::new(cfg, recovered, log, seed);
        let mut node =
            Self { state, role: Role::Halted, latest_time: now.at, clock_skew_anchor: None };
        let mut cx = Context { state: &mut node.state, out, now };
        // Prune the log, in case the node stopped after a checkpoint but before the pruning.
        cx.trim_memory_log(|| None);
        cx.prune_journal(None, None);
        // Apply the committed entries at once: local reads must see them even if no leader is
        // elected.
        cx.apply(committed);
        cx.trim_memory_log(|| None);
        node.role = Role::Looking(Looking::start(&mut cx));
        node.elect_if_sole_voter(now, out);
        Ok(node)
    }

    /// Handles one event, and appends the resulting actions to `out`.
    pub fn handle(&mut self, now: Now, event: impl Into<NodeEvent>, out: &mut Actions) {
        self.step(now, event.into(), out);
    }

    fn step(&mut self, now: Now, event: NodeEvent, out: &mut Actions) {
        let now = self.advance_clock(now);
        if matches!(self.role, Role::Halted) {
            return admission::refuse_all(event, out);
        }
        let next = self.role.on_event(&mut Context { state: &mut self.state, out, now }, event);
        self.apply_transition(next, now, out);
        self.apply_transition(self.verify_leader_completeness(), now, out);
        if self.role.has_queued_forwards() || self.state.requests.has_unsent_writes() {
            let next = self.role.flush_writes(&mut Context { state: &mut self.state, out, now });
            self.apply_transition(next, now, out);
        }
        self.trim_memory_log(now, out);
    }

    /// See [`Replica::disable_early_commit`](crate::Replica::disable_early_commit).
    pub const fn disable_early_commit(&mut self) {
        self.state.allows_early_commit = false;
    }

    /// Stops the node for a reason that its application has found.
    pub(crate) fn halt(&mut self, now: Now, reason: HaltReason, out: &mut Actions) {
        if !self.is_halted() {
            let now = self.advance_clock(now);
            self.apply_transition(Transition::Halt(reason), now, out);
        }
    }

    fn advance_clock(&mut self, now: Now) -> Now {
        if now.at > self.latest_time {
            self.advance_monotonic(now.at);
        }
        self.with_log_timestamp(Now { at: self.latest_time, wall: now.wall })
    }

    /// Returns `now` with the wall-clock time replaced by the timestamp for the next log entry.
    ///
    /// Timestamps in the log never decrease, so a clock that ran fast can leave the log ahead of
    /// real time. Until real time has caught up, timestamps advance at half speed, so that timeouts
    /// measured by them still expire.
    pub(crate) fn with_log_timestamp(&mut self, now: Now) -> Now {
        // Discard the stored timestamp if the log entry that it came from was truncated.
        self.clock_skew_anchor.take_if(|anchor| anchor.timestamp > self.state.log.last().time);
        let anchor = self
            .clock_skew_anchor
            .unwrap_or(SkewAnchor { at: now.at, timestamp: WallTime::default() });
        let elapsed_ms = now.at.since(anchor.at).get() / 1000;
        let slewed_ms = anchor.timestamp.as_millis().saturating_add(elapsed_ms / 2);
        let last_entry_ms = self.state.log.last().time.as_millis();
        if last_entry_ms > slewed_ms && last_entry_ms > now.wall.as_millis() {
            self.clock_skew_anchor =
                Some(SkewAnchor { at: now.at, timestamp: WallTime::from_millis(last_entry_ms) });
        } else if slewed_ms <= now.wall.as_millis() {
            self.clock_skew_anchor = None;
        }
        Now { wall: WallTime::from_millis(slewed_ms.max(last_entry_ms)).max(now.wall), ..now }
    }

    /// Advances the node's clock. If a tick was due, but no event has arrived for longer than the
    /// `sync` timeout, the process was probably suspended. The suspension does not count as a delay
    /// of the disk.
    ///
    /// Shorter gaps do count as a delay of the disk. They also occur when clients keep the event
    /// loop busy, and a busy event loop must not hide a hung disk.
    fn advance_monotonic(&mut self, now: Instant) {
        let is_long_gap = now.since(self.latest_time) > self.state.cfg.timeouts.sync;
        if is_long_gap && let Some(deadline) = self.deadline() {
            self.state.on_process_suspended(now.since(deadline.max(self.latest_time)));
        }
        self.latest_time = now;
    }

    /// Drops old log entries from memory.
    fn trim_memory_log(&mut self, now: Now, out: &mut Actions) {
        let cx = &mut Context { state: &mut self.state, out, now };
        mutant!(PruneUnsaved => return cx.prune_without_checkpoint(self.role.retention_hold()));
        cx.trim_memory_log(|| self.role.sent_to_all());
    }

    /// The time at which the node needs the next [`Event::Tick`](crate::Event::Tick). Earlier ticks are harmless.
    pub fn deadline(&self) -> Option<Instant> {
        let state = &self.state;
        if matches!(self.role, Role::Halted) {
            return None;
        }
        let identify_deadline =
            state.unidentified_peers.values().min().map(|at| at.after(state.cfg.timeouts.init));
        let role = self.role.deadline(state);
        let requests = state.requests.deadline();
        Instant::earliest([
            role,
            requests,
            state.store_stall_deadline(),
            identify_deadline,
            state.commit.flush_at,
        ])
    }
}

fn check_recovered(cfg: &Config, recovered: &RecoveredState) -> Result<Log, RestoreError> {
    if cfg.node != recovered.identity.node {
        return Err(RestoreError::Node { configured: cfg.node, stored: recovered.identity.node });
    }
    if let Some(txid) = cfg.first_unsupported(&recovered.entries) {
        return Err(RestoreError::Unsupported(txid));
    }
    if recovered.base.membership.level() > cfg.versions.newest() {
        return Err(RestoreError::Unsupported(recovered.base.at.txid));
    }
    let mut log = Log::new(recovered.base.clone());
    for entry in &recovered.entries {
        log.append(Entry::clone(entry)).map_err(RestoreError::Log)?;
    }
    let accepted_epoch = recovered.promise.map_or(Epoch::ZERO, |promise| promise.epoch);
    if recovered.current > accepted_epoch {
        return Err(RestoreError::Epochs { accepted: accepted_epoch, current: recovered.current });
    }
    let last = log.last().txid;
    if last.epoch() > accepted_epoch {
        return Err(RestoreError::Unpromised(last));
    }
    if recovered.committed > last {
        return Err(RestoreError::CommittedLost { commit: recovered.committed, last });
    }
    if recovered.lives.current().is_none() {
        return Err(RestoreError::NoLife);
    }
    match log.position_at(recovered.applied.txid) {
        None => Err(RestoreError::Applied {
            base: recovered.base.at.txid,
            last,
            applied: recovered.applied.txid,
        }),
        Some(at) if at != recovered.applied => Err(RestoreError::AppliedChain(at.txid)),
        Some(_) => Ok(log),
    }
}
