//! Options of runs with limited bandwidth and a large state.

use serde::{Deserialize, Serialize};
use std::fmt::Debug;

/// Bandwidths and sizes. Rates are in bytes per second, and 0 means no limit. Times are in
/// microseconds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Bandwidth {
    /// Number of real bytes that a simulated byte represents.
    pub scale: u64,
    /// Time at which the limits begin to apply. The initial state is written before that time.
    pub from: u64,
    /// Bandwidth of each direction between two nodes.
    pub link_rate: u64,
    /// Write rate of the journal.
    pub journal_rate: u64,
    /// Write rate of the state store.
    pub store_rate: u64,
    /// Rate at which a process handles messages and applies entries.
    pub turn_rate: u64,
    /// Size of the initial state in bytes, before it is scaled down.
    pub state_bytes: u64,
    /// True if slowness is the only fault. An established leader must then keep its leadership.
    pub fair: bool,
}

/// Duration of a transfer in microseconds; 0 if the rate is unlimited.
pub fn transfer_micros(bytes: u64, rate: u64) -> u64 {
    match rate {
        0 => 0,
        rate => bytes.saturating_mul(1_000_000) / rate,
    }
}
