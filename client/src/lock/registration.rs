//! The registration of a service: a thread creates the key again whenever it is lost.

use super::held_key::{Blocked, HeldKey, MAX_DROP_WAIT};
use crate::{ClientError, ClientOptions, Hook, MemberCache, Shared};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::store::Path;
use zabkeeper_core::words::{Payload, Revision};

/// Interval at which the lease is checked, and failed attempts are repeated.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The registrations of this process. A program that notices the loss of its key may register again
/// before it drops the earlier registration. That one must then give up the key, or the call would
/// wait forever.
static REGISTRATIONS: Mutex<Vec<Weak<Control>>> = Mutex::new(Vec::new());

/// The instance of a service that is registered.
#[derive(Debug)]
pub(super) struct Instance {
    pub(super) options: ClientOptions,
    pub(super) path: Path,
    pub(super) value: Payload,
    pub(super) cache: MemberCache,
}

/// Dropping this value deletes the key, and ends the thread.
#[derive(Debug)]
pub(super) struct Registration(Arc<Control>);

/// The data that a [`Registration`] shares with its thread.
#[derive(Debug)]
struct Control {
    instance: Instance,
    state: Mutex<KeyState>,
    /// Notified when the key is lost, or the registration is stopped.
    changed: Condvar,
}

#[derive(Debug)]
struct KeyState {
    /// The client whose session owns the key. `None` while the key is missing.
    client: Option<Shared>,
    token: Revision,
    is_stopped: bool,
    /// True once the program has learned that the key was missing.
    is_loss_reported: bool,
}

impl Instance {
    fn acquire(&self, waits: impl FnMut(&Blocked) -> bool) -> Result<Option<HeldKey>, ClientError> {
        HeldKey::acquire(self.options.clone(), &self.path, self.value.clone(), &self.cache, waits)
    }

    fn has_same_key(&self, other: &Self) -> bool {
        self.path == other.path
            && self.options.prefix == other.options.prefix
            && self.options.endpoints == other.options.endpoints
    }
}

impl Registration {
    /// Creates the key, and starts the thread. Waits for the key as long as `waits` returns true.
    pub(super) fn start(
        mut instance: Instance,
        waits: impl FnMut(&Blocked) -> bool,
    ) -> Result<Option<Self>, ClientError> {
        // A panic of the hook would otherwise end the thread.
        instance.options.hook = instance.options.hook.map(Hook::ignoring_panics);
        stop_predecessors(&instance);
        let Some(key) = instance.acquire(waits)? else { return Ok(None) };
        let state = Mutex::new(KeyState {
            client: Some(key.client().clone()),
            token: key.token(),
            is_stopped: false,
            is_loss_reported: false,
        });
        let control = Arc::new(Control { instance, state, changed: Condvar::new() });
        let registration = Self(Arc::clone(&control));
        registrations().push(Arc::downgrade(&control));
        thread::Builder::new()
            .name("zabkeeper registration".to_owned())
            .spawn(move || control.run(key))
            .map_err(|error| ClientError::Options(format!("cannot start a thread: {error}")))?;
        Ok(Some(registration))
    }

    pub(super) fn token(&self) -> Revision {
        self.0.state().token
    }

    pub(super) fn lives_until(&self) -> Option<Instant> {
        self.0.state().lives_until()
    }

    pub(super) fn is_held(&self, within: Duration) -> bool {
        let begun = Instant::now();
        let mut state = self.0.state();
        while let Some(lives_until) = state.lives_until() {
            let remaining = within.saturating_sub(begun.elapsed());
            if remaining.is_zero() {
                return true;
            }
            let lease = lives_until.saturating_duration_since(Instant::now());
            state = self.0.wait(state, remaining.min(lease).min(CHECK_INTERVAL));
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
    fn lives_until(&mut self) -> Option<Instant> {
        let until = self.client.as_ref().and_then(Shared::lives_until);
        self.is_loss_reported |= until.is_none();
        until
    }
}

impl Control {
    fn state(&self) -> MutexGuard<'_, KeyState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(
        &self,
        state: MutexGuard<'a, KeyState>,
        timeout: Duration,
    ) -> MutexGuard<'a, KeyState> {
        self.changed.wait_timeout(state, timeout).unwrap_or_else(PoisonError::into_inner).0
    }

    fn is_stopped(&self) -> bool {
        self.state().is_stopped
    }

    /// Makes the thread end. Returns the client that owns the key, if there is one.
    fn stop(&self) -> Option<Shared> {
        let mut state = self.state();
        state.is_stopped = true;
        self.changed.notify_all();
        state.client.take()
    }

    fn run(&self, first: HeldKey) {
        let mut next = Some(first);
        while let Some(key) = next {
            self.watch(key);
            next = self.register_again();
        }
    }

    /// Returns once the key is lost or the registration is stopped, and ends the key's session.
    fn watch(&self, mut key: HeldKey) {
        while !key.is_lost() && !self.is_stopped() {
            // If only the lease has expired, the session may survive the outage, and with it the
            // key.
            if !key.is_held(CHECK_INTERVAL) && !key.is_lost() {
                drop(self.wait(self.state(), CHECK_INTERVAL));
            }
        }
        self.state().client = None;
        self.changed.notify_all();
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
                Ok(None) | Err(_) => drop(self.wait(state, CHECK_INTERVAL)),
            }
        }
        None
    }
}

fn registrations() -> MutexGuard<'static, Vec<Weak<Control>>> {
    REGISTRATIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Stops the registrations of the same key that the program considers lost. Their threads release
/// the key.
fn stop_predecessors(instance: &Instance) {
    let mut registrations = registrations();
    registrations.retain(|control| control.strong_count() > 0);
    for control in registrations.iter().filter_map(Weak::upgrade) {
        if control.instance.has_same_key(instance) && control.state().is_loss_reported {
            control.stop();
        }
    }
}
