//! Lets the members follow the lines `server.N` of `zoo.cfg`.
//! docs/internals/decisions/0015-takeover.md has the rules and their reasons.
//!
//! `reconciler` decides without I/O while the node runs. `reconciler_thread` performs its actions.

pub(super) mod advice;
pub(super) mod effect;
pub(super) mod inventory;
pub(super) mod native_ports;
pub(super) mod newer_data;
pub(super) mod old_directory;
pub(super) mod planner;
pub(super) mod poller;
pub(super) mod readiness;
mod reconciler;
pub(super) mod reconciler_thread;
pub(super) mod record;
pub(super) mod reloader;
pub(super) mod report;
pub(super) mod standing;
pub(super) mod stored;
pub(super) mod survey;
mod target;
pub(super) mod trusted_hosts;
pub(super) mod verdict;

#[cfg(test)]
pub(super) mod tests;
