//! State of the clients that keep a user's machine busy. Each makes one call after another.

use crate::model::host::WALL_CLOCK_START_MILLIS;
use crate::model::machine_clock::MachineClock;
use crate::rng::{RngStream, stream_rng};
use std::collections::BTreeMap;
use zabkeeper_core::types::{Payload, Rng, RngExt};

#[derive(Debug)]
pub(crate) struct Proposers {
    pub(crate) rng: Rng,
    pub(crate) clock: MachineClock,
    pub(crate) client_count: u32,
    /// The number of commands after which the run ends.
    pub(crate) goal: usize,
    /// The command and its id for each `propose_once` that has not ended, by the number of the call.
    pub(crate) attempts: BTreeMap<usize, Payload>,
    /// The commands with an id that have got a response.
    pub(crate) answered: Vec<Payload>,
}

impl Proposers {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = stream_rng(seed, RngStream::Clients);
        Self {
            clock: MachineClock::new(rng.split(0), WALL_CLOCK_START_MILLIS),
            client_count: rng.between(1, 3) as u32,
            goal: rng.between(500, 1_200) as usize,
            attempts: BTreeMap::new(),
            answered: Vec::new(),
            rng,
        }
    }
}
