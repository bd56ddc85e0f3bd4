//! The quiet period at the end of a run. The faults of a random quorum and of its links end, while
//! each other node gets a permanent fault, or its links get random cuts. The *healthy* nodes must
//! then recover within a time limit.
//!
//! If the faults of all nodes ended, some bugs would stay hidden. For example, a node that can send
//! but not receive might keep the others from working.

mod expiry;
mod healing;
mod liveness;
mod progress;

/// Microseconds between two checks of the cluster.
const RECOVERY_POLL_MICROS: u64 = 20_000;

/// Timeout of a probe in microseconds.
const PROBE_TIMEOUT_MICROS: u64 = 5_000_000;
