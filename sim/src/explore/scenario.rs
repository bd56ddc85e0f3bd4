//! Configuration of a search.

use super::world::{Budget, ExtraOrderings};
use std::fmt::{self, Debug};
use zabkeeper_core::mutants::Mutant;

/// Initial state of a search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
pub enum InitialState {
    /// Nodes that have just started with empty disks.
    Boot,
    /// An established leader that all other nodes follow.
    Established,
}

/// Configuration of a search.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Number of nodes.
    pub nodes: u8,
    /// Initial state.
    pub initial_state: InitialState,
    /// Number of times that each kind of event may happen.
    pub budget: Budget,
    /// Additional orders of events that the search tries.
    pub orderings: ExtraOrderings,
    /// Bug to inject into the core, if any.
    pub mutant: Option<Mutant>,
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Budget { proposals, crashes, network_faults: losses, timeouts } = self.budget;
        let from = match self.initial_state {
            InitialState::Boot => "empty disks",
            InitialState::Established => "an established leader",
        };
        write!(
            f,
            "{} nodes, from {from}: {proposals} proposals, {crashes} crashes, {losses} losses, \
             {timeouts} timeouts",
            self.nodes
        )?;
        match self.mutant {
            Some(mutant) => write!(f, ", {mutant:?} planted"),
            None => Ok(()),
        }
    }
}
