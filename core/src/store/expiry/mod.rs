//! Expiry of sessions, containers and keys with a time to live.

pub(crate) mod earlier_timeouts;
pub(crate) mod keepalives;
pub(crate) mod leader;
pub(crate) mod timers;
