//! Lets the members follow the lines `server.N` of `zoo.cfg`.
//! docs/internals/decisions/0015-takeover.md has the rules and their reasons.
//!
//! `standing`, `verdict`, `planner`, `readiness` and `advice` decide without I/O. `reconciler`
//! carries their decisions out while the node runs, and `takeover` before it does.

pub(super) mod advice;
pub(super) mod inventory;
pub(super) mod native_ports;
pub(super) mod old_directory;
pub(super) mod planner;
pub(super) mod poller;
pub(super) mod readiness;
pub(super) mod reconciler;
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
