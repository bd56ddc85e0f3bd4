//! Simulated conditions on each network path. Faults change the conditions, and the proxies apply
//! them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(super) const NODE_COUNT: usize = 3;
/// Index that represents the clients as the source or destination of a network path. Lower indices
/// represent nodes.
pub(super) const CLIENTS_INDEX: usize = NODE_COUNT;
const ENDPOINT_COUNT: usize = NODE_COUNT + 1;

/// Conditions on a network path in one direction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LinkConditions {
    /// False if the path is blocked: datagrams are lost, and connections stall without an error.
    pub(super) is_open: bool,
    /// Probability that a datagram is lost, in millionths.
    pub(super) loss_ppm: u32,
    /// Probability that a datagram is duplicated, in millionths. The duplicate may arrive much
    /// later.
    pub(super) duplicate_ppm: u32,
    /// Maximum delay in microseconds. Delays are random, so datagrams can overtake each other.
    pub(super) max_delay_micros: u64,
    /// Bandwidth of each connection in bytes per second, or 0 for no limit.
    pub(super) bytes_per_second: u64,
    /// Number of times that all connections on this network path were broken.
    pub(super) cut_count: u64,
}

const HEALTHY_LINK: LinkConditions = LinkConditions {
    is_open: true,
    loss_ppm: 0,
    duplicate_ppm: 0,
    max_delay_micros: 0,
    bytes_per_second: 0,
    cut_count: 0,
};

/// Conditions on all network paths.
#[derive(Debug)]
pub(super) struct NetworkConditions {
    links: Mutex<[[LinkConditions; ENDPOINT_COUNT]; ENDPOINT_COUNT]>,
    is_stopped: AtomicBool,
}

impl Default for NetworkConditions {
    fn default() -> Self {
        Self {
            links: Mutex::new([[HEALTHY_LINK; ENDPOINT_COUNT]; ENDPOINT_COUNT]),
            is_stopped: AtomicBool::new(false),
        }
    }
}

impl NetworkConditions {
    /// Returns the current conditions on a network path.
    pub(super) fn link(&self, from: usize, to: usize) -> LinkConditions {
        self.lock()[from][to]
    }

    /// Changes the conditions on all network paths for which `selects(from, to)` returns true.
    pub(super) fn update_links(
        &self,
        selects: impl Fn(usize, usize) -> bool,
        update: impl Fn(&mut LinkConditions),
    ) {
        for (from, row) in self.lock().iter_mut().enumerate() {
            for (to, link) in row.iter_mut().enumerate() {
                if selects(from, to) {
                    update(link);
                }
            }
        }
    }

    /// Opens all network paths, and ends all packet loss, delays and bandwidth limits. Broken
    /// connections stay broken.
    pub(super) fn heal_all(&self) {
        self.update_links(
            |_, _| true,
            |link| *link = LinkConditions { cut_count: link.cut_count, ..HEALTHY_LINK },
        );
    }

    /// Stops the proxies.
    pub(super) fn stop_proxies(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// True if the proxies must stop.
    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, [[LinkConditions; ENDPOINT_COUNT]; ENDPOINT_COUNT]> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
