//! The registration of a service: a thread creates the key again whenever it is lost.

use super::held_key::{BlockReason, HeldKey, MAX_DROP_WAIT};
use crate::error::ClientError;
use crate::member_cache::MemberCache;
use crate::options::Options;
use crate::shared_client::SharedClient;
use crate::trace::Hook;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::api::Path;
use zabkeeper_core::types::{Payload, Revision};

/// Interval at which the lease is checked, and failed attempts are repeated.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The registrations of this process. A program that notices the loss of its key may register again
/// before it drops the earlier registration. That one must then give up the key, or the call would
/// wait forever.
static REGISTRATIONS: Mutex<Vec<Weak<SharedRegistration>>> = Mutex::new(Vec::new());

/// The instance of a service that is registered.
#[derive(Debug)]
pub(super) struct ServiceInstance {
    pub(super) options: Options,
    pub(super) path: Path,
    pub(super) value: Payload,
    pub(super) cache: MemberCache,
}

/// Dropping this value deletes the key, and ends the thread.
#[derive(Debug)]
pub(super) struct Registration(Arc<SharedRegistration>);

/// The data that a [`Registration`] shares with its thread.
#[derive(Debug)]
struct SharedRegistration {
    instance: ServiceInstance,
    state: Mutex<KeyState>,
    /// Notified when the key is lost, or the registration is stopped.
    state_changed: Condvar,
}

#[derive(Debug)]
struct KeyState {
    /// The client whose session owns the key. `None` while the key is missing.
    client: Option<SharedClient>,
    token: Revision,
    is_stopped: bool,
    /// True once the program has learned that the key was missing.
    is_loss_reported: bool,
}

impl ServiceInstance {
    fn acquire(
        &self,
        keep_waiting: impl FnMut(&BlockReason) -> bool,
    ) -> Result<Option<HeldKey>, ClientError> {
        HeldKey::acquire(
            self.options.clone(),
            &self.path,
            self.value.clone(),
            &self.cache,
            keep_waiting,
        )
    }

    fn has_same_key(&self, other: &Self) -> bool {
        self.path == other.path
            && self.options.prefix == other.options.prefix
            && self.options.endpoints == other.options.endpoints
    }
}

impl Registration {
    /// Creates the key, and starts the thread. Waits for the key as long as `keep_waiting` returns
    /// true.
    pub(super) fn start(
        mut instance: ServiceInstance,
        keep_waiting: impl FnMut(&BlockReason) -> bool,
    ) -> Result<Option<Self>, ClientError> {
        // A panic of the hook would otherwise end the thread.
        instance.options.hook = instance.options.hook.map(Hook::ignoring_panics);
        stop_lost_registrations_of_key(&instance);
        let Some(key) = instance.acquire(keep_waiting)? else { return Ok(None) };
        let state = Mutex::new(KeyState {
            client: Some(key.client().clone()),
            token: key.token(),
            is_stopped: false,
            is_loss_reported: false,
        });
        let shared =
            Arc::new(SharedRegistration { instance, state, state_changed: Condvar::new() });
        let registration = Self(Arc::clone(&shared));
        registrations().push(Arc::downgrade(&shared));
        thread::Builder::new()
            .name("zabkeeper registration".to_owned())
            .spawn(move || shared.keep_registered(key))
            .map_err(ClientError::from_spawn_error)?;
        Ok(Some(registration))
    }

    pub(super) fn token(&self) -> Revision {
        self.0.state().token
    }

    pub(super) fn lease_expiry(&self) -> Option<Instant> {
        self.0.state().lease_expiry()
    }

    pub(super) fn is_held(&self, duration: Duration) -> bool {
        let started_at = Instant::now();
        let mut state = self.0.state();
        while let Some(lease_expiry) = state.lease_expiry() {
            let remaining = duration.saturating_sub(started_at.elapsed());
            if remaining.is_zero() {
                return true;
            }
            let lease = lease_expiry.saturating_duration_since(Instant::now());
            state = self.0.wait(state, remaining.min(lease).min(LEASE_CHECK_INTERVAL));
        }
        false
    }

    /// Ends the session. Without `timeout`, the client's time limit applies.
    pub(super) fn release(&self, timeout: Option<Duration>) -> Result<(), ClientError> {
        let Some(mut client) = self.0.stop() else { return Ok(()) };
        if let Some(timeout) = timeout {
            client.set_timeout(timeout);
        }
        client.end_session()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        // The process may exit next, so do not leave the release to the thread.
        if let Some(mut client) = self.0.stop() {
            client.discard_session(MAX_DROP_WAIT);
        }
    }
}

impl KeyState {
    fn lease_expiry(&mut self) -> Option<Instant> {
        let expiry = self.client.as_ref().and_then(SharedClient::lease_expiry);
        if expiry.is_none() {
            self.is_loss_reported = true;
        }
        expiry
    }
}

impl SharedRegistration {
    fn state(&self) -> MutexGuard<'_, KeyState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(
        &self,
        state: MutexGuard<'a, KeyState>,
        timeout: Duration,
    ) -> MutexGuard<'a, KeyState> {
        self.state_changed.wait_timeout(state, timeout).unwrap_or_else(PoisonError::into_inner).0
    }

    fn is_stopped(&self) -> bool {
        self.state().is_stopped
    }

    /// Makes the thread end. Returns the client that owns the key, if there is one.
    fn stop(&self) -> Option<SharedClient> {
        let mut state = self.state();
        state.is_stopped = true;
        self.state_changed.notify_all();
        state.client.take()
    }

    fn keep_registered(&self, first_key: HeldKey) {
        let mut next = Some(first_key);
        while let Some(key) = next {
            self.watch_until_lost(key);
            next = self.register_again();
        }
    }

    /// Returns once the key is lost or the registration is stopped, and ends the key's session.
    fn watch_until_lost(&self, mut key: HeldKey) {
        while !key.is_lost() && !self.is_stopped() {
            // If only the lease has expired, the session may survive the outage, and with it the
            // key.
            if !key.is_held(LEASE_CHECK_INTERVAL) && !key.is_lost() {
                drop(self.wait(self.state(), LEASE_CHECK_INTERVAL));
            }
        }
        self.state().client = None;
        self.state_changed.notify_all();
    }

    /// Waits until the key can be created. Returns `None` once the registration is stopped.
    fn register_again(&self) -> Option<HeldKey> {
        while !self.is_stopped() {
            let acquired = self.instance.acquire(|_| !self.is_stopped());
            let mut state = self.state();
            match acquired {
                _ if state.is_stopped => {}
                Ok(Some(key)) => {
                    state.client = Some(key.client().clone());
                    state.token = key.token();
                    return Some(key);
                }
                // Clients may still need the service, and an operator may remove the cause.
                Ok(None) | Err(_) => drop(self.wait(state, LEASE_CHECK_INTERVAL)),
            }
        }
        None
    }
}

fn registrations() -> MutexGuard<'static, Vec<Weak<SharedRegistration>>> {
    REGISTRATIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Stops the registrations of the same key that the program considers lost. Their threads release
/// the key.
fn stop_lost_registrations_of_key(instance: &ServiceInstance) {
    let mut registrations = registrations();
    registrations.retain(|shared| shared.strong_count() > 0);
    for shared in registrations.iter().filter_map(Weak::upgrade) {
        if shared.instance.has_same_key(instance) && shared.state().is_loss_reported {
            shared.stop();
        }
    }
}
