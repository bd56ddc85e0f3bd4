//! The guard of a lock for async programs.

use super::held_key::LEASE_CHECK_INTERVAL;
use super::monitor::{KeyMonitor, LossPolicy};
use super::request::LockRequest;
use crate::error::ClientError;
use crate::timer::poll_within;
use std::future::poll_fn;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::{Duration, Instant};
use zabkeeper_core::types::Revision;

/// A lock, an election or a registration that a [`kv::AsyncClient`](crate::kv::AsyncClient) holds:
/// the async form of [`Lock`](super::Lock). Background threads keep its session alive and watch its
/// key, even while no task polls it.
///
/// Dropping an `AsyncLock` releases it in the background, and never blocks. If the process exits
/// right afterwards, the key may remain until the session times out. So await
/// [`AsyncLock::release`] before the end of `main`.
#[derive(Debug)]
#[must_use = "the lock is released when this value is dropped"]
pub struct AsyncLock(Arc<KeyMonitor>);

impl AsyncLock {
    pub(crate) async fn acquire(
        request: LockRequest,
        loss_policy: LossPolicy,
    ) -> Result<Option<Self>, ClientError> {
        // The guard exists during the wait, so that dropping this future stops the thread, and
        // releases a key that the thread has just created.
        let lock = Self(KeyMonitor::start(request, loss_policy)?);
        let is_acquired = poll_fn(|cx| lock.0.poll_acquired(cx)).await?;
        Ok(is_acquired.then_some(lock))
    }

    /// The fencing token of the lock. See [`Lock::token`](super::Lock::token).
    pub fn token(&self) -> Revision {
        self.0.token()
    }

    /// The earliest time at which the lock may be lost. See
    /// [`SharedClient::lease_expiry`](crate::SharedClient::lease_expiry).
    pub fn lease_expiry(&self) -> Option<Instant> {
        self.0.lease_expiry()
    }

    /// Waits for the time `duration`, and returns whether the lock is still held. Returns early if
    /// the lock is lost. So with [`Duration::MAX`], this future can be selected against the work
    /// that needs the lock. Dropping the future does not affect the lock.
    pub async fn is_held(&mut self, duration: Duration) -> bool {
        let started_at = Instant::now();
        loop {
            match self.check_lease(duration.saturating_sub(started_at.elapsed())) {
                Break(is_held) => return is_held,
                Continue(timeout) => poll_within(timeout, |cx| self.0.poll_lost(cx)).await,
            };
        }
    }

    /// Like [`AsyncLock::is_held`], but needs no timer, whose thread would outlive all clients.
    pub(super) fn is_held_blocking(&self, duration: Duration) -> bool {
        let started_at = Instant::now();
        loop {
            match self.check_lease(duration.saturating_sub(started_at.elapsed())) {
                Break(is_held) => return is_held,
                Continue(timeout) => self.0.wait_until_lost(timeout),
            }
        }
    }

    /// Returns the result of `is_held`, or the time until the next check.
    fn check_lease(&self, remaining: Duration) -> ControlFlow<bool, Duration> {
        let Some(lease_expiry) = self.lease_expiry() else { return Break(false) };
        if remaining.is_zero() {
            return Break(true);
        }
        let lease = lease_expiry.saturating_duration_since(Instant::now());
        Continue(remaining.min(lease).min(LEASE_CHECK_INTERVAL))
    }

    /// Releases the lock, and waits until the ensemble has confirmed this. If the future is
    /// dropped, the release continues in the background.
    pub async fn release(self) -> Result<(), ClientError> {
        self.end_session(None).await
    }

    /// Like [`AsyncLock::release`], but with this time limit instead of the one in the client's
    /// options.
    pub async fn release_within(self, timeout: Duration) -> Result<(), ClientError> {
        self.end_session(Some(timeout)).await
    }

    pub(super) async fn end_session(&self, timeout: Option<Duration>) -> Result<(), ClientError> {
        let Some(mut client) = self.0.stop() else { return Ok(()) };
        if let Some(timeout) = timeout {
            client.set_timeout(timeout);
        }
        client.end_session_async().await
    }

    /// Ends the session, and blocks for at most `max_wait`.
    pub(super) fn discard(&self, max_wait: Duration) {
        if let Some(mut client) = self.0.stop() {
            client.discard_session(max_wait);
        }
    }
}

impl Drop for AsyncLock {
    fn drop(&mut self) {
        self.discard(Duration::ZERO);
    }
}
