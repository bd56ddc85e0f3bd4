//! Lets the members follow the lines `server.N` of `zoo.cfg`.
//! docs/internals/decisions/0015-takeover.md has the rules and their reasons.
//!
//! `reconciler` decides without I/O while the node runs. `reconciler_thread` performs its actions.

pub(crate) mod advice;
mod change;
pub(crate) mod effect;
pub(crate) mod inventory;
pub(crate) mod native_ports;
pub(crate) mod newer_data;
pub(crate) mod old_directory;
pub(crate) mod planner;
pub(crate) mod poller;
pub(crate) mod readiness;
mod reconciler;
pub(crate) mod reconciler_thread;
pub(crate) mod record;
pub(crate) mod reloader;
pub(crate) mod report;
pub(crate) mod standing;
pub(crate) mod stored;
pub(crate) mod survey;
mod target;
pub(crate) mod trusted_hosts;
pub(crate) mod verdict;

#[cfg(test)]
pub(crate) mod tests;
