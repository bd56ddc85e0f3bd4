//! Measures the iterations of the event loop and their phases, so that the log shows why a node was
//! unresponsive.

use std::fmt;
use std::time::Duration;
use zabkeeper_core::types::{Instant, Micros};

/// Duration above which a loop iteration is logged.
const SLOW_ITERATION_THRESHOLD: Micros = Micros::millis(1_000);
/// Minimum time for which the longest iteration is remembered.
const LONGEST_ITERATION_WINDOW: Micros = Micros::millis(10_000);

/// The phases of a loop iteration, in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LoopPhase {
    /// Processing messages and votes from other nodes, and calls from other threads of this
    /// process.
    Peers,
    /// Reading requests from clients.
    Clients,
    /// Processing completed disk operations, running timers, and passing client requests to the
    /// core.
    Core,
    /// Writing to peers, disk and clients.
    Write,
}

const PHASE_NAMES: [(LoopPhase, &str); 4] = [
    (LoopPhase::Peers, "peers"),
    (LoopPhase::Clients, "reading clients"),
    (LoopPhase::Core, "the protocol and the tree"),
    (LoopPhase::Write, "writing"),
];

/// Measures the iterations of the event loop.
#[derive(Debug, Default)]
pub(crate) struct LoopTimer {
    started_at: Instant,
    last_phase_ended_at: Instant,
    phase_ends: [Instant; PHASE_NAMES.len()],
    /// Duration of the longest iteration after `window_started_at`.
    longest_in_window: Micros,
    /// Duration of the longest iteration in the window before `window_started_at`.
    longest_in_previous_window: Micros,
    window_started_at: Instant,
}

/// A loop iteration that took too long.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SlowIteration {
    started_at: Instant,
    phase_ends: [Instant; PHASE_NAMES.len()],
}

impl LoopTimer {
    /// Begins an iteration of the event loop. Call this after the wait for events.
    pub(crate) fn begin_iteration(&mut self, now: Instant) {
        self.started_at = now;
        self.last_phase_ended_at = now;
        self.phase_ends = [now; PHASE_NAMES.len()];
    }

    /// Ends a phase of the iteration.
    pub(crate) fn end_phase(&mut self, phase: LoopPhase, now: Instant) {
        for end in self.phase_ends.iter_mut().skip(phase as usize) {
            *end = now;
        }
        self.last_phase_ended_at = now;
    }

    /// Duration of the iteration up to the end of its last finished phase.
    pub(crate) fn elapsed(&self) -> Micros {
        self.last_phase_ended_at.since(self.started_at)
    }

    /// Ends the iteration. The caller must have ended the last phase. Returns the iteration if it
    /// took too long.
    pub(crate) fn end_iteration(&mut self) -> Option<SlowIteration> {
        let elapsed = self.elapsed();
        if self.last_phase_ended_at.since(self.window_started_at) > LONGEST_ITERATION_WINDOW {
            self.longest_in_previous_window = self.longest_in_window;
            self.longest_in_window = Micros::new(0);
            self.window_started_at = self.last_phase_ended_at;
        }
        self.longest_in_window = self.longest_in_window.max(elapsed);
        (elapsed > SLOW_ITERATION_THRESHOLD)
            .then_some(SlowIteration { started_at: self.started_at, phase_ends: self.phase_ends })
    }

    /// Duration of the longest recent iteration. All iterations of the last ten seconds count as
    /// recent.
    pub(crate) fn longest_iteration(&self) -> Micros {
        self.longest_in_window.max(self.longest_in_previous_window)
    }
}

impl fmt::Display for SlowIteration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let between = |from: Instant, to: Instant| Duration::from_micros(to.since(from).get());
        let last = self.phase_ends.last().copied().unwrap_or(self.started_at);
        write!(f, "a turn of the loop took {:.2?}:", between(self.started_at, last))?;
        let mut from = self.started_at;
        for (index, ((_, name), end)) in PHASE_NAMES.iter().zip(self.phase_ends).enumerate() {
            let comma = if index == 0 { "" } else { "," };
            write!(f, "{comma} {name} {:.2?}", between(from, end))?;
            from = end;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_iteration_reports_phases_and_updates_longest() {
        let at = |millis: u64| Instant::from_micros(millis * 1000);
        let mut timer = LoopTimer::default();
        timer.begin_iteration(at(0));
        timer.end_phase(LoopPhase::Peers, at(100));
        timer.end_phase(LoopPhase::Clients, at(900));
        timer.end_phase(LoopPhase::Core, at(950));
        timer.end_phase(LoopPhase::Write, at(1500));
        let text = timer.end_iteration().expect("it was long").to_string();
        assert_eq!(
            text,
            "a turn of the loop took 1.50s: peers 100.00ms, reading clients 800.00ms, \
             the protocol and the tree 50.00ms, writing 550.00ms"
        );
        timer.begin_iteration(at(11_000));
        timer.end_phase(LoopPhase::Write, at(11_010));
        assert_eq!(timer.end_iteration(), None);
        assert_eq!(timer.longest_iteration(), Micros::millis(1500));
        timer.begin_iteration(at(30_000));
        timer.end_phase(LoopPhase::Write, at(30_001));
        assert_eq!(timer.end_iteration(), None);
        timer.begin_iteration(at(50_000));
        timer.end_phase(LoopPhase::Write, at(50_001));
        assert_eq!(timer.end_iteration(), None);
        assert_eq!(timer.longest_iteration(), Micros::millis(1));
    }
}
