//! Runs a user's [`Machine`](zabkeeper_machine::Machine) in the simulated world.

mod checker;
mod history;
mod reference;
mod replay;
mod replica;
mod simulation;
mod text;

pub use checker::Transition;
pub use simulation::{Simulation, SimulationFailure};
