//! Simulated conditions on each network path. Faults change the conditions, and the proxies apply
//! them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) const NODE_COUNT: usize = 3;
/// Index that represents the clients as the source or destination of a network path. Lower indices
/// represent nodes.
pub(crate) const CLIENT_ENDPOINT_INDEX: usize = NODE_COUNT;
const ENDPOINT_COUNT: usize = NODE_COUNT + 1;

/// Conditions on a network path in one direction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LinkConditions {
    /// False if the path is blocked: datagrams are lost, and connections stall without an error.
    pub(crate) is_open: bool,
    /// Probability that a datagram is lost, in millionths.
    pub(crate) loss_ppm: u32,
    /// Probability that a datagram is duplicated, in millionths. The duplicate may arrive much
    /// later.
    pub(crate) duplicate_ppm: u32,
    /// Maximum delay in microseconds. Delays are random, so datagrams can overtake each other.
    pub(crate) max_delay_micros: u64,
    /// Bandwidth of each connection in bytes per second, or 0 for no limit.
    pub(crate) bytes_per_second: u64,
    /// Number of times that all connections on this network path were broken.
    pub(crate) disconnect_count: u64,
}

pub(crate) const HEALTHY_LINK: LinkConditions = LinkConditions {
    is_open: true,
    loss_ppm: 0,
    duplicate_ppm: 0,
    max_delay_micros: 0,
    bytes_per_second: 0,
    disconnect_count: 0,
};

/// Conditions on all network paths.
#[derive(Debug)]
pub(crate) struct NetworkConditions {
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
    pub(crate) fn link(&self, from: usize, to: usize) -> LinkConditions {
        self.lock()[from][to]
    }

    /// Changes the conditions on all network paths for which `selects(from, to)` returns true.
    pub(crate) fn update_links(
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
    pub(crate) fn heal_all(&self) {
        self.update_links(
            |_, _| true,
            |link| {
                *link = LinkConditions { disconnect_count: link.disconnect_count, ..HEALTHY_LINK }
            },
        );
    }

    /// Stops the proxies.
    pub(crate) fn stop_proxies(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// True if the proxies must stop.
    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, [[LinkConditions; ENDPOINT_COUNT]; ENDPOINT_COUNT]> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
