//! Lets a fair waiter leave the queue before a signal ends the process. Its ticket would otherwise
//! delay the other waiters until its session expires.

use crate::signals::exit_by_signal;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A signal must end the process even if the ensemble does not answer.
const MAX_EXIT_DELAY: Duration = Duration::from_secs(2);

static STATE: Mutex<WaitState> = Mutex::new(WaitState::Idle);

enum WaitState {
    Idle,
    Waiting,
    /// Contains the number of the signal.
    Interrupted(i32),
}

/// Runs `wait`, which should return soon once [`is_interrupted`] is true. In that case, drops its
/// result and ends the process.
pub(super) fn defer_exit_during<T>(wait: impl FnOnce() -> T) -> T {
    *lock_state() = WaitState::Waiting;
    let result = wait();
    let state = std::mem::replace(&mut *lock_state(), WaitState::Idle);
    if let WaitState::Interrupted(signal) = state {
        drop(result);
        exit_by_signal(signal);
    }
    result
}

pub(super) fn is_interrupted() -> bool {
    matches!(*lock_state(), WaitState::Interrupted(_))
}

/// Ends the process by this signal, but first gives a call of [`defer_exit_during`] time to finish.
pub(super) fn interrupt_and_exit(signal: i32) -> ! {
    let mut state = lock_state();
    if matches!(*state, WaitState::Waiting) {
        *state = WaitState::Interrupted(signal);
        drop(state);
        std::thread::sleep(MAX_EXIT_DELAY);
    }
    exit_by_signal(signal)
}

fn lock_state() -> MutexGuard<'static, WaitState> {
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}
