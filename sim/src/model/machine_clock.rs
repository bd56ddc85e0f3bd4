//! The wall clock of a run with a user's machine.
//!
//! It stands still between its steps, so commands can have equal times, or lie exactly one lease
//! apart. A run passes through phases in random order, and each phase has steps of one scale. A
//! lease of any length thus outlasts many commands in some phases, and none in others.

use zabkeeper_core::types::{Rng, RngExt};

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// The usual lengths of leases are small multiples of one of these.
const UNITS_MILLIS: [u64; 13] = [
    0,
    1,
    10,
    250,
    SECOND,
    5 * SECOND,
    30 * SECOND,
    MINUTE,
    5 * MINUTE,
    HOUR,
    6 * HOUR,
    DAY,
    7 * DAY,
];

/// A number in the state that lies further ahead is unlikely to be a time.
const MAX_DEADLINE_DISTANCE_MILLIS: u64 = 400 * DAY;

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// Steps of a few whole units.
    Regular { unit: u64 },
    /// Steps of any length up to two units.
    Irregular { unit: u64 },
    /// Steps to the next time that the state mentions, or to a millisecond before or after it.
    Deadlines,
}

#[derive(Debug)]
pub(crate) struct MachineClock {
    rng: Rng,
    millis: u64,
    phase: Phase,
    steps_left: u64,
    later_phases: Vec<Phase>,
}

impl MachineClock {
    pub(crate) const fn new(rng: Rng, millis: u64) -> Self {
        Self { rng, millis, phase: Phase::Deadlines, steps_left: 0, later_phases: Vec::new() }
    }

    pub(crate) const fn millis(&self) -> u64 {
        self.millis
    }

    /// Moves the clock on from `from`. `describe_state` returns the `Debug` text of the machine.
    pub(crate) fn step(&mut self, from: u64, describe_state: impl FnOnce() -> String) {
        if self.steps_left == 0 {
            self.begin_phase();
        }
        self.steps_left -= 1;
        self.millis = match self.phase {
            Phase::Regular { unit } => from + unit * self.rng.pick(&[1, 1, 1, 1, 2, 3]),
            Phase::Irregular { unit } => from + self.rng.between(0, 2 * unit),
            Phase::Deadlines => match next_deadline(&describe_state(), from) {
                Some(deadline) => deadline - 1 + self.rng.pick(&[0, 1, 1, 2]),
                None => from + self.rng.log_uniform(0, DAY),
            },
        };
    }

    fn begin_phase(&mut self) {
        if self.later_phases.is_empty() {
            self.later_phases = vec![Phase::Deadlines; 2];
            for unit in UNITS_MILLIS {
                let is_regular = self.rng.chance(700_000);
                let phase =
                    if is_regular { Phase::Regular { unit } } else { Phase::Irregular { unit } };
                self.later_phases.push(phase);
            }
            self.rng.shuffle(&mut self.later_phases);
        }
        self.phase = self.later_phases.pop().expect("the phases were just refilled");
        // While hardly any time passes, a state can fill up with things that would expire.
        let is_calm =
            matches!(self.phase, Phase::Regular { unit: 1 } | Phase::Irregular { unit: 1 });
        self.steps_left = self.rng.between(8, if is_calm { 200 } else { 32 });
    }
}

/// The lowest number in `text` that looks like a time after `now`, in milliseconds since 1970.
fn next_deadline(text: &str, now: u64) -> Option<u64> {
    let words = text.split(|letter: char| !letter.is_ascii_digit());
    let numbers = words.filter_map(|word| word.parse().ok());
    numbers.filter(|number| (now + 1..now + MAX_DEADLINE_DISTANCE_MILLIS).contains(number)).min()
}
