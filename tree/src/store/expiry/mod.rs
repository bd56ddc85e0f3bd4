//! Expiry of sessions, containers and keys with a time to live.

pub(super) mod earlier_timeouts;
pub(super) mod keepalives;
mod leader;
mod report;
mod timers;
