//! Wakes a poll when the last owner of a value is gone.

use mio::Waker;
use std::sync::Arc;

/// Interrupts the client's wait when it is dropped.
#[derive(Debug)]
pub(crate) struct WakeGuard(pub(crate) Arc<Waker>);

impl Drop for WakeGuard {
    fn drop(&mut self) {
        // If the client has ended, there is nothing to wake.
        let _ = self.0.wake();
    }
}
