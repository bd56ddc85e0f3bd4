//! Simulated clients: their operations, calls and connections.

pub(crate) mod access;
pub mod commands;
pub mod connections;
pub mod history;
pub mod hostile;
pub mod processes;
pub(crate) mod proposers;
pub(crate) mod transport;
pub(crate) mod zookeeper;
