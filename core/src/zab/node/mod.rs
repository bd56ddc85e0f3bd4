//! The consensus node, a state machine: it handles one event at a time and outputs actions.

mod admission;
mod change;
mod gate;
mod probe;
mod role;
#[cfg(feature = "explore")]
mod search;
mod table;
mod view;

use crate::words::{Epoch, Instant, Now, WallTime};
use crate::zab::config::Config;
use crate::zab::cx::Cx;
use crate::zab::error::RestoreError;
use crate::zab::event::{Actions, Event};
use crate::zab::history::entry::Entry;
use crate::zab::history::log::Log;
use crate::zab::history::storage::Recovered;
use crate::zab::roles::looking::Looking;
use crate::zab::state::State;
use role::Role;

/// The consensus part of a node. It replicates commands, which only the application interprets.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Node {
    state: State,
    role: Role,
    /// The latest time that the runtime has reported. Earlier times are ignored, so that the node's
    /// clock never goes backwards.
    latest: Instant,
    /// Set while the log's timestamps are ahead of the wall clock: a time on the monotonic clock,
    /// and the log's last timestamp at that time. [`Self::time`] computes later timestamps from
    /// these two.
    ahead: Option<(Instant, WallTime)>,
}

impl Node {
    /// Restores a node from the content of its disk. The caller must pass a different `seed` at
    /// each start: it identifies the process, and seeds the random number generator.
    pub fn restore(
        cfg: Config,
        disk: Recovered,
        seed: u64,
        now: Now,
        out: &mut Actions,
    ) -> Result<Self, RestoreError> {
        let log = check_recovered(&cfg, &disk)?;
        let committed = disk.committed;
        let points = (disk.applied, committed);
        let promises = (disk.promise, disk.current);
        let state = State::new(cfg, disk.identity, promises, log, disk.lives, points, seed);
        let mut node = Self { state, role: Role::Halted, latest: now.at, ahead: None };
        let mut cx = Cx { s: &mut node.state, out, now };
        // Prune the log, in case the node stopped after a checkpoint but before the pruning.
        cx.forget(|| None);
        cx.prune(None, None);
        // Apply the committed entries at once: local reads must see them even if no leader is
        // elected.
        cx.apply(committed);
        cx.forget(|| None);
        node.role = Role::Looking(Looking::start(&mut cx));
        node.settle(now, out);
        Ok(node)
    }

    /// Handles one event, and appends the resulting actions to `out`.
    pub fn handle(&mut self, now: Now, event: Event, out: &mut Actions) {
        let now = self.advance_clock(now);
        if matches!(self.role, Role::Halted) {
            return admission::refuse_all(event, out);
        }
        let next = self.role.on_event(&mut Cx { s: &mut self.state, out, now }, event);
        self.change(next, now, out);
        self.change(self.verify_leader_completeness(), now, out);
        if self.role.holds_writes() || self.state.requests.holds_writes() {
            let next = self.role.pass_writes(&mut Cx { s: &mut self.state, out, now });
            self.change(next, now, out);
        }
        self.forget(now, out);
    }

    fn advance_clock(&mut self, now: Now) -> Now {
        if now.at > self.latest {
            self.wake(now.at);
        }
        self.time(Now { at: self.latest, wall: now.wall })
    }

    /// Returns `now` with the wall-clock time replaced by the timestamp for the next log entry.
    ///
    /// Timestamps in the log never decrease, so a clock that ran fast can leave the log ahead of
    /// real time. Until real time has caught up, timestamps advance at half speed, so that timeouts
    /// measured by them still expire.
    pub(crate) fn time(&mut self, now: Now) -> Now {
        // Discard the stored timestamp if the log entry that it came from was truncated.
        self.ahead = self.ahead.filter(|(_, then)| *then <= self.state.log.last().time);
        let (since, then) = self.ahead.unwrap_or((now.at, WallTime::default()));
        let slow = then.as_millis().saturating_add(now.at.since(since).get() / 2_000);
        let last = self.state.log.last().time.as_millis();
        if last > slow && last > now.wall.as_millis() {
            self.ahead = Some((now.at, WallTime::from_millis(last)));
        } else if slow <= now.wall.as_millis() {
            self.ahead = None;
        }
        Now { wall: WallTime::from_millis(slow.max(last)).max(now.wall), ..now }
    }

    /// Advances the node's clock. If a tick was due, but no event has arrived for longer than the
    /// `sync` timeout, the process was probably suspended. The suspension does not count as a delay
    /// of the disk.
    ///
    /// Shorter gaps do count as a delay of the disk. They also occur when clients keep the event
    /// loop busy, and a busy event loop must not hide a hung disk.
    fn wake(&mut self, now: Instant) {
        let long = now.since(self.latest) > self.state.cfg.timeouts.sync;
        if long && let Some(due) = self.deadline() {
            self.state.slept(now.since(due.max(self.latest)));
        }
        self.latest = now;
    }

    /// Drops old log entries from memory.
    fn forget(&mut self, now: Now, out: &mut Actions) {
        let pin = || self.role.pin();
        let cx = &mut Cx { s: &mut self.state, out, now };
        planted!(PruneUnsaved, cx.forget(pin) => cx.forget_unsaved(pin));
    }

    /// The time at which the node needs the next [`Event::Tick`]. Earlier ticks are harmless.
    pub fn deadline(&self) -> Option<Instant> {
        let s = &self.state;
        if matches!(self.role, Role::Halted) {
            return None;
        }
        let strangers = s.strangers.values().min().map(|at| at.after(s.cfg.timeouts.init));
        let (role, requests) = (self.role.deadline(s), s.requests.deadline());
        Instant::earliest([role, requests, s.choked_at(), strangers, s.settle_at])
    }
}

fn check_recovered(cfg: &Config, disk: &Recovered) -> Result<Log, RestoreError> {
    if cfg.node != disk.identity.node {
        return Err(RestoreError::Node { configured: cfg.node, stored: disk.identity.node });
    }
    if let Some(txid) = cfg.unsupported(&disk.entries) {
        return Err(RestoreError::Unsupported(txid));
    }
    if disk.base.membership.level() > cfg.versions.newest() {
        return Err(RestoreError::Unsupported(disk.base.at.txid));
    }
    let mut log = Log::new(disk.base.clone());
    for entry in &disk.entries {
        log.append(Entry::clone(entry)).map_err(RestoreError::Log)?;
    }
    let accepted = disk.promise.map_or(Epoch::ZERO, |promise| promise.epoch);
    if disk.current > accepted {
        return Err(RestoreError::Epochs { accepted, current: disk.current });
    }
    let last = log.last().txid;
    if last.epoch() > accepted {
        return Err(RestoreError::Unpromised(last));
    }
    if disk.committed > last {
        return Err(RestoreError::CommittedLost { commit: disk.committed, last });
    }
    if disk.lives.present().is_none() {
        return Err(RestoreError::NoLife);
    }
    match log.position_at(disk.applied.txid) {
        None => {
            Err(RestoreError::Applied { base: disk.base.at.txid, last, applied: disk.applied.txid })
        }
        Some(at) if at != disk.applied => Err(RestoreError::AppliedChain(at.txid)),
        Some(_) => Ok(log),
    }
}
