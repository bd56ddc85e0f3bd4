//! Limits that the simulated nodes set for their clients.

use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use zabkeeper_core::types::{Micros, Rng, RngExt};
use zabkeeper_tree::service::Limits;

/// Values for the [`Limits`] of a node. They are so small that a few clients can reach them. Times
/// are in microseconds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the fields are those of the service's limits")]
pub struct ServiceOptions {
    pub clients: usize,
    pub controls: usize,
    pub memory: usize,
    pub requests: usize,
    pub buffer: usize,
    pub stall: u64,
    pub rate: usize,
    pub request: u64,
    pub idle: u64,
    pub batch: usize,
    pub disk: usize,
}

impl ServiceOptions {
    /// Chooses random limits that a few misbehaving clients can reach.
    pub fn generate(rng: &mut Rng) -> Self {
        // In half of the runs, the memory limit allows more watches than a node may notify in one
        // loop iteration. In the other runs, the limit is usually lower. In most runs, there is
        // enough memory for several of the largest requests, as on a real node.
        let (low, high) = if rng.chance(500_000) { (100_000, 400_000) } else { (20_000, 200_000) };
        let mut size = |low: u64, high: u64| rng.log_uniform(low, high) as usize;
        Self {
            clients: size(12, 48),
            controls: size(1, 8),
            memory: size(low, high),
            requests: size(1, 8),
            buffer: size(64, 16_384),
            rate: size(10, 1_000),
            batch: size(4, 64),
            disk: size(2_000, 1_000_000),
            stall: rng.log_uniform(200_000, 5_000_000),
            request: rng.log_uniform(200_000, 5_000_000),
            idle: rng.log_uniform(1_000_000, 20_000_000),
        }
    }

    /// Converts the options to the limits of the core's service.
    pub fn limits(&self) -> Limits {
        Limits {
            max_clients: self.clients,
            status_only: self.controls,
            memory_bytes: self.memory,
            max_pending_requests: self.requests,
            max_unsent_bytes: self.buffer,
            stall_timeout: Micros::new(self.stall),
            min_read_bytes_per_second: self.rate,
            receive_timeout: Micros::new(self.request),
            idle_timeout: Micros::new(self.idle),
            work_per_iteration: self.batch,
            max_disk_backlog_bytes: self.disk,
            ..Limits::default()
        }
    }
}

/// Returns the limits that the options specify, or the defaults if there are no options.
pub fn limits_or_default(options: Option<&ServiceOptions>) -> Limits {
    options.map_or_else(Limits::default, ServiceOptions::limits)
}
