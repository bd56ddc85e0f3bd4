//! Drives a run with a user's machine until it has applied hundreds of commands.
//!
//! Planned calls alone would commit little in a run whose faults leave no leader for most of the
//! time. So some clients react to their results: they retry, and catch up after an outage. Further
//! faults wait for them, and are thus spread over the commands.

use crate::clients::processes::PROBE_CLIENT_ID;
use crate::clients::proposers::Proposers;
use crate::model::event::WorldEvent;
use crate::model::machine::ReferenceMachine;
use crate::plan::op::{OpKind, PlannedOp};
use crate::violation::CheckResult;
use crate::world::World;
use std::panic::AssertUnwindSafe;
use zabkeeper_core::types::{NodeId, RngExt};

/// Planned clients have lower numbers, and those that probe the recovery have higher ones.
const FIRST_PROPOSER: u32 = 100;
const MIN_COMMANDS_AFTER_FAULTS: usize = 150;
/// A fault waits while the commands are further behind than this. Faults that are planned closer
/// to each other still coincide.
const MAX_LAG_COMMANDS: u64 = 30;
const FAULT_POLL_MICROS: u64 = 50_000;
/// Some faults last until the quiet period, so it cannot wait forever.
const MAX_FAULT_WAIT_MICROS: u64 = 20_000_000;
/// Ends a run whose faults have destroyed the quorum for good.
const MAX_IDLE_MICROS: u64 = 60_000_000;
const READ_PPM: u32 = 100_000;
/// The chance that a client repeats an answered `propose_once`, which may be many snapshots old.
const LATE_REPEAT_PPM: u32 = 50_000;

impl World {
    /// Runs the plan, the quiet period, and then further commands.
    pub(crate) fn run_machine(&mut self, reference: Box<dyn ReferenceMachine>) -> CheckResult {
        let proposers = Proposers::new(&self.plan);
        let goal = proposers.goal;
        self.checks.log.machine = Some(AssertUnwindSafe(reference));
        self.set_wall_clocks(proposers.clock.millis());
        self.proposers = Some(proposers);
        self.start_proposers();
        self.run()?;

        let goal = goal.max(self.applied_commands() + MIN_COMMANDS_AFTER_FAULTS);
        self.start_proposers();
        let recovered_at = self.now;
        while self.applied_commands() < goal
            && self.now < self.answered_at().max(recovered_at) + MAX_IDLE_MICROS
            && self.advance()?
        {}
        self.checks.log.machine.as_mut().map_or(Ok(()), |reference| reference.check_snapshot())
    }

    fn applied_commands(&self) -> usize {
        self.checks.log.machine.as_ref().map_or(0, |reference| reference.applied_commands())
    }

    fn answered_at(&self) -> u64 {
        self.proposers.as_ref().map_or(0, |proposers| proposers.answered_at)
    }

    /// Schedules a planned fault, or the end of all faults, again if it must wait for commands or
    /// for earlier faults. Returns true in that case, which never occurs in a run with the tree.
    pub(crate) fn postpone_for_proposers(&mut self, fault: Option<usize>) -> bool {
        let applied = self.applied_commands() as u64;
        let Some(proposers) = &mut self.proposers else { return false };
        let (index, planned_at, event) = match fault {
            Some(index) => (index, self.plan.faults[index].at, WorldEvent::PlannedFault(index)),
            None => {
                (self.plan.faults.len(), self.plan.options.duration, WorldEvent::StartQuietPeriod)
            }
        };
        let is_behind = (applied + MAX_LAG_COMMANDS) * proposers.interval_micros < planned_at;
        let may_wait = self.now < proposers.answered_at + MAX_FAULT_WAIT_MICROS;
        let must_wait = index > proposers.next_fault || is_behind && may_wait;
        if must_wait {
            self.queue.push(self.now + FAULT_POLL_MICROS, event);
        } else {
            proposers.next_fault += 1;
        }
        must_wait
    }

    fn start_proposers(&mut self) {
        let count = self.proposers.as_ref().map_or(0, |proposers| proposers.client_count);
        for client in FIRST_PROPOSER..FIRST_PROPOSER + count {
            self.schedule_proposer_call(client, None, OpKind::Set, 0);
        }
    }

    pub(super) const fn is_proposer(client: u32) -> bool {
        FIRST_PROPOSER <= client && client < PROBE_CLIENT_ID
    }

    /// Lets a client make its next call. `is_done` is true if this one has got a response.
    pub(super) fn on_proposer_call_ended(&mut self, call: usize, is_done: bool) {
        let PlannedOp { client, node, .. } = self.history.calls[call].op;
        let applied = self.applied_commands() as u64;
        let Some(proposers) = &mut self.proposers else { return };
        let attempt = proposers.attempts.remove(&call);
        // The time limits of the recovery make no allowance for further load.
        let is_recovering = self.quiet_period.is_some() && !self.finished;
        if !Self::is_proposer(client) || is_recovering {
            return;
        }
        let rng = &mut proposers.rng;
        let (repeated, delay) = if is_done {
            if let Some(attempt) = attempt {
                proposers.answered.push(attempt);
                proposers.answered_at = self.now;
            }
            let repeats = !proposers.answered.is_empty() && rng.chance(LATE_REPEAT_PPM);
            let repeated = repeats.then(|| rng.pick(&proposers.answered).clone());
            // The commands are spread over the time of the faults. After an outage, they are due.
            let ahead = rng.below(2 * u64::from(proposers.client_count));
            let due = (applied + ahead) * proposers.interval_micros;
            (repeated, if self.finished { 0 } else { due.saturating_sub(self.now) })
        } else {
            (attempt, rng.between(1_000, 50_000))
        };
        let reads = repeated.is_none() && rng.chance(READ_PPM);
        let kind = if reads { *rng.pick(&[OpKind::Get, OpKind::LocalList]) } else { OpKind::Set };
        let node = (is_done && repeated.is_none()).then_some(node);
        let next = self.schedule_proposer_call(client, node, kind, delay);
        if let (Some(proposers), Some(repeated)) = (&mut self.proposers, repeated) {
            proposers.attempts.insert(next, repeated);
        }
    }

    /// Returns the number of the call. Without a `node`, it goes to a random member.
    fn schedule_proposer_call(
        &mut self,
        client: u32,
        node: Option<u32>,
        kind: OpKind,
        delay: u64,
    ) -> usize {
        let rng = &mut self.proposers.as_mut().expect("a run with a machine").rng;
        let node = node.unwrap_or_else(|| {
            let members = self.checks.log.membership().members();
            rng.pick(&members.keys().copied().collect::<Vec<NodeId>>()).get()
        });
        // Some calls give up while their command is still on its way, so a retry meets it.
        let round_trip = 2 * self.plan.options.net.latency_max;
        let timeout_micros = round_trip + rng.log_uniform(20_000, 2_000_000);
        let at = self.now + delay;
        let op = PlannedOp { at, client, node, kind, key: 1, value_bytes: 0, timeout_micros };
        let call = self.history.add(op);
        self.queue.push(at, WorldEvent::StartCalls(vec![call]));
        call
    }
}
