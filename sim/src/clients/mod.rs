//! Simulated clients: their operations, calls and connections.

pub(crate) mod calls;
pub mod commands;
pub mod connections;
pub mod history;
pub mod hostile;
pub mod processes;
mod serving;
pub(crate) mod watchers;
