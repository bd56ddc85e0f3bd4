//! What an operator sees of a running node: log lines, metrics and status.

pub(crate) mod details;
pub(crate) mod disk_space;
pub(crate) mod loop_timing;
pub(crate) mod observation;
pub(crate) mod prometheus;
pub(crate) mod role_name;
mod role_stats;
pub(crate) mod telemetry;
