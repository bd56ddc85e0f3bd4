//! Limits the memory and the processor time that requests for keys take from the admin port.
//!
//! A request takes memory from the pools in the order of their declaration, so that requests
//! cannot wait for each other in a cycle.

use super::response::HttpError;
use hyper::StatusCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Up to this size, data needs no reservation, because the number of connections limits it. So
/// slow clients with large values cannot block small requests.
pub(super) const MAX_UNRESERVED_BYTES: usize = 16 << 10;
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct KeyBudget {
    /// Bodies of requests, with their decoded and encoded copies, and the keys of sessions.
    pub(super) requests: MemoryPool,
    /// The node's replies to reads, until they are rendered.
    pub(super) replies: MemoryPool,
    /// Bodies of responses, until their clients have read them.
    pub(super) responses: MemoryPool,
    worker: Arc<Semaphore>,
}

impl Default for KeyBudget {
    fn default() -> Self {
        Self {
            requests: MemoryPool::new(32 << 20),
            replies: MemoryPool::new(16 << 20),
            responses: MemoryPool::new(48 << 20),
            worker: Arc::new(Semaphore::new(1)),
        }
    }
}

impl KeyBudget {
    /// Runs a conversion of `bytes` bytes. Large ones run on another thread, so that they do not
    /// delay the probes, and one at a time, since JSON values take many times their size.
    /// Returns `None` if the port is being closed.
    pub(super) async fn offload<T: Send + 'static>(
        &self,
        bytes: usize,
        convert: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        if bytes <= MAX_UNRESERVED_BYTES {
            return Some(convert());
        }
        let permit = Arc::clone(&self.worker).acquire_owned().await.ok()?;
        // The thread continues if the client disconnects, so it must hold the permit itself.
        let work = move || {
            let _permit = permit;
            convert()
        };
        spawn_blocking(work).await.ok()
    }
}

#[derive(Clone, Debug)]
pub(super) struct MemoryPool {
    free_bytes: Arc<Semaphore>,
    capacity: u32,
}

impl MemoryPool {
    pub(super) fn new(capacity: u32) -> Self {
        Self { free_bytes: Arc::new(Semaphore::new(capacity as usize)), capacity }
    }

    /// Waits for memory without a time limit. More than the capacity takes the whole pool.
    pub(super) async fn wait_for(&self, bytes: usize) -> MemoryReservation {
        if bytes <= MAX_UNRESERVED_BYTES {
            return MemoryReservation::default();
        }
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.capacity);
        // Acquiring cannot fail, because the semaphore is never closed.
        MemoryReservation(Arc::clone(&self.free_bytes).acquire_many_owned(bytes).await.ok())
    }

    pub(super) async fn reserve(&self, bytes: usize) -> Result<MemoryReservation, HttpError> {
        timeout(RESERVATION_TIMEOUT, self.wait_for(bytes)).await.map_err(|_| {
            let text = "too many large requests or responses are in progress; try again later";
            HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text).with_code("busy")
        })
    }
}

/// Memory of a [`MemoryPool`]. Dropping the reservation returns it.
#[derive(Debug, Default)]
pub(super) struct MemoryReservation(Option<OwnedSemaphorePermit>);

impl MemoryReservation {
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        if let Some(permit) = &mut self.0 {
            drop(permit.split(permit.num_permits().saturating_sub(bytes)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    fn try_reserve(pool: &MemoryPool, bytes: usize) -> Option<MemoryReservation> {
        match pin!(pool.wait_for(bytes)).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(reservation) => Some(reservation),
            Poll::Pending => None,
        }
    }

    #[test]
    fn a_full_pool_delays_only_large_reservations() {
        let pool = MemoryPool::new(1 << 20);
        let mut whole = try_reserve(&pool, usize::MAX).unwrap();
        assert!(try_reserve(&pool, MAX_UNRESERVED_BYTES + 1).is_none());
        assert!(try_reserve(&pool, MAX_UNRESERVED_BYTES).is_some());
        whole.shrink_to(1 << 19);
        assert!(try_reserve(&pool, (1 << 19) + 1).is_none());
        assert!(try_reserve(&pool, 1 << 19).is_some());
        drop(whole);
        assert!(try_reserve(&pool, 1 << 20).is_some());
    }
}
