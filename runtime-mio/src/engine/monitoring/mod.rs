//! What an operator sees of a running node: log lines, metrics and status.

pub(crate) mod details;
pub(crate) mod disk_space;
pub(crate) mod loop_timing;
pub(crate) mod observation;
mod role_stats;
pub(crate) mod telemetry;
