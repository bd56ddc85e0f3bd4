//! Runs a user's [`Machine`](zabkeeper_machine::Machine) in the simulated world.

mod reference;
mod replica;
mod simulation;

pub use simulation::{Simulation, SimulationFailure};
