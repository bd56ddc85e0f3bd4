//! The thread of an async lock or a registration. It acquires the key and watches it. For a
//! registration, it creates the key again whenever it is lost.

use super::held_key::{HeldKey, LEASE_CHECK_INTERVAL};
use super::request::LockRequest;
use crate::error::ClientError;
use crate::shared_client::SharedClient;
use crate::trace::Hook;
use std::mem::DropGuard;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::Revision;

/// The registrations of this process. A program that notices the loss of its key may register again
/// before it drops the earlier registration. That one must then give up the key, or the call would
/// wait forever.
static REGISTRATIONS: Mutex<Vec<Weak<KeyMonitor>>> = Mutex::new(Vec::new());

/// What happens when the key is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LossPolicy {
    StayLost,
    Recreate,
}

/// The data that a guard shares with its thread.
#[derive(Debug)]
pub(super) struct KeyMonitor {
    request: LockRequest,
    loss_policy: LossPolicy,
    state: Mutex<KeyState>,
    state_changed: Condvar,
}

#[derive(Debug)]
struct KeyState {
    /// Whether the thread has acquired the key. `None` while it waits for the first time.
    first_result: Option<Result<bool, ClientError>>,
    /// The client whose session owns the key. `None` while the key is missing.
    client: Option<SharedClient>,
    token: Revision,
    is_stopped: bool,
    /// True once the program has learned that the key was missing.
    is_loss_reported: bool,
    /// The task that waits for `first_result`, or for the loss of the key.
    waker: Option<Waker>,
}

impl KeyMonitor {
    /// Starts the thread. It runs until [`KeyMonitor::stop`], or until it has nothing left to do.
    pub(super) fn start(
        mut request: LockRequest,
        loss_policy: LossPolicy,
    ) -> Result<Arc<Self>, ClientError> {
        // A panic of the hook would otherwise end the thread.
        request.options.hook = request.options.hook.map(Hook::ignoring_panics);
        let state = Mutex::new(KeyState {
            first_result: None,
            client: None,
            token: Revision::ZERO,
            is_stopped: false,
            is_loss_reported: false,
            waker: None,
        });
        let monitor = Arc::new(Self { request, loss_policy, state, state_changed: Condvar::new() });
        // The waits of the lock must end with the thread, even after a panic.
        let guard = DropGuard::new(Arc::clone(&monitor), |monitor| drop(monitor.stop()));
        thread::Builder::new()
            .name("zabkeeper lock".to_owned())
            .spawn(move || guard.run())
            .map_err(ClientError::from_spawn_error)?;
        Ok(monitor)
    }

    /// Ready with true once the key is acquired, and with false if the wait was given up.
    pub(super) fn poll_acquired(&self, cx: &Context<'_>) -> Poll<Result<bool, ClientError>> {
        let mut state = self.state();
        match state.first_result.take() {
            Some(result) => Poll::Ready(result),
            None if state.is_stopped => Poll::Ready(Err(ClientError::Unknown)),
            None => {
                state.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Ready while the key is missing.
    pub(super) fn poll_lost(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state();
        if state.client.is_none() {
            return Poll::Ready(());
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Blocks until the key is missing, but not longer than `timeout`.
    pub(super) fn wait_until_lost(&self, timeout: Duration) {
        let has_key = |state: &mut KeyState| state.client.is_some();
        drop(self.state_changed.wait_timeout_while(self.state(), timeout, has_key));
    }

    pub(super) fn token(&self) -> Revision {
        self.state().token
    }

    pub(super) fn lease_expiry(&self) -> Option<Instant> {
        let mut state = self.state();
        let expiry = state.client.as_ref().and_then(SharedClient::lease_expiry);
        if expiry.is_none() {
            state.is_loss_reported = true;
        }
        expiry
    }

    /// Makes the thread end. Returns the client that owns the key, if there is one.
    pub(super) fn stop(&self) -> Option<SharedClient> {
        self.update(|state| {
            state.is_stopped = true;
            state.client.take()
        })
    }

    fn state(&self) -> MutexGuard<'_, KeyState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and wakes the task and the threads that wait for it.
    fn update<T>(&self, change: impl FnOnce(&mut KeyState) -> T) -> T {
        let mut state = self.state();
        let result = change(&mut state);
        let waker = state.waker.take();
        // Some executors run the task during `wake`, and the task locks the state.
        drop(state);
        self.state_changed.notify_all();
        if let Some(waker) = waker {
            waker.wake();
        }
        result
    }

    fn is_stopped(&self) -> bool {
        self.state().is_stopped
    }

    fn pause_unless_stopped(&self) {
        let is_running = |state: &mut KeyState| !state.is_stopped;
        drop(self.state_changed.wait_timeout_while(self.state(), LEASE_CHECK_INTERVAL, is_running));
    }

    fn run(self: &Arc<Self>) {
        if self.loss_policy == LossPolicy::Recreate {
            self.replace_lost_registrations();
        }
        let acquired = self.request.acquire(|| self.is_stopped());
        let first_result = acquired.as_ref().map(Option::is_some).map_err(ClientError::clone);
        let mut next_key = acquired.ok().flatten();
        if let Some(key) = &next_key {
            self.publish(key);
        }
        self.update(|state| state.first_result = Some(first_result));
        while let Some(key) = next_key {
            self.watch_until_lost(key);
            next_key = match self.loss_policy {
                LossPolicy::StayLost => None,
                LossPolicy::Recreate => self.acquire_again(),
            };
        }
    }

    fn publish(&self, key: &HeldKey) {
        let mut state = self.state();
        if !state.is_stopped {
            state.client = Some(key.client().clone());
            state.token = key.token();
        }
    }

    /// Returns once the key is lost or the monitor is stopped, and ends the key's session.
    fn watch_until_lost(&self, mut key: HeldKey) {
        while !key.is_lost() && !self.is_stopped() {
            // If only the lease has expired, the session may survive the outage, and with it the
            // key.
            if !key.is_held(LEASE_CHECK_INTERVAL) && !key.is_lost() {
                self.pause_unless_stopped();
            }
        }
        self.update(|state| state.client = None);
    }

    /// Waits until the key can be created. Returns `None` once the monitor is stopped.
    fn acquire_again(&self) -> Option<HeldKey> {
        while !self.is_stopped() {
            if let Ok(Some(key)) = self.request.acquire_while(|_| true, || self.is_stopped()) {
                self.publish(&key);
                return Some(key);
            }
            // Clients may still need the service, and an operator may remove the cause.
            self.pause_unless_stopped();
        }
        None
    }

    /// Stops the registrations of the same key that the program considers lost. Their threads
    /// release the key.
    fn replace_lost_registrations(self: &Arc<Self>) {
        let mut registrations = REGISTRATIONS.lock().unwrap_or_else(PoisonError::into_inner);
        registrations.retain(|monitor| monitor.strong_count() > 0);
        for other in registrations.iter().filter_map(Weak::upgrade) {
            if other.request.has_same_key(&self.request) && other.state().is_loss_reported {
                other.stop();
            }
        }
        registrations.push(Arc::downgrade(self));
    }
}
