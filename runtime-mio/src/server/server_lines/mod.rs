//! Lets the members follow the lines `server.N` of `zoo.cfg`.
//! docs/internals/decisions/0015-takeover.md has the rules and their reasons.
//!
//! `planner`, `readiness` and `advice` decide without I/O. `reconciler` carries their decisions out.

pub(super) mod advice;
pub(super) mod old_directory;
pub(super) mod planner;
pub(super) mod poller;
pub(super) mod readiness;
pub(super) mod reconciler;
pub(super) mod record;
pub(super) mod reloader;
pub(super) mod report;
pub(super) mod stored;
pub(super) mod survey;
mod target;

#[cfg(test)]
pub(super) mod tests;
