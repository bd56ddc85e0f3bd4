//! State of the clients that keep a user's machine busy. Each makes one call after another.

use crate::model::host::WALL_CLOCK_START_MILLIS;
use crate::model::machine_clock::MachineClock;
use crate::plan::Plan;
use crate::rng::{RngStream, stream_rng};
use std::collections::BTreeMap;
use zabkeeper_core::types::{Payload, Rng, RngExt};

/// The share of the commands that are planned for the time of the faults.
const PERCENT_DURING_FAULTS: u64 = 70;

#[derive(Debug)]
pub(crate) struct Proposers {
    pub(crate) rng: Rng,
    pub(crate) clock: MachineClock,
    pub(crate) client_count: u32,
    /// The number of commands after which the run ends.
    pub(crate) goal: usize,
    /// The planned time between two commands while there are faults.
    pub(crate) interval_micros: u64,
    /// The index of the first planned fault that is still to come.
    pub(crate) next_fault: usize,
    /// The command and its id for each `propose_once` that has not ended, by the number of the call.
    pub(crate) attempts: BTreeMap<usize, Payload>,
    /// The commands with an id that have got a response.
    pub(crate) answered: Vec<Payload>,
    /// The time of the latest such response.
    pub(crate) answered_at: u64,
}

impl Proposers {
    pub(crate) fn new(plan: &Plan) -> Self {
        let mut rng = stream_rng(plan.seed, RngStream::Clients);
        let goal = rng.between(500, 1_200);
        Self {
            clock: MachineClock::new(rng.split(0), WALL_CLOCK_START_MILLIS),
            client_count: rng.between(1, 3) as u32,
            goal: goal as usize,
            interval_micros: plan.options.duration / (goal * PERCENT_DURING_FAULTS / 100),
            next_fault: 0,
            attempts: BTreeMap::new(),
            answered: Vec::new(),
            answered_at: 0,
            rng,
        }
    }
}
