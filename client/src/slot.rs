//! A channel for one result, for which a thread or an async task can wait.

use super::sockets::check_process;
use super::{ClientError, Done};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub(super) type Outcome = Result<Done, ClientError>;

#[derive(Debug)]
struct Slot {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// Id of the process whose thread sends the result.
    process: u32,
    outcome: Option<Outcome>,
    /// True once the sender was dropped. No further result can then arrive.
    closed: bool,
    waker: Option<Waker>,
}

impl Slot {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// The result, if it has arrived. If the client's thread has ended without a result, the result
    /// is unknown, because the thread may have sent the request. The same applies in a forked child
    /// process, in which the thread does not exist.
    fn take(&mut self) -> Option<Outcome> {
        self.outcome.take().or_else(|| {
            let is_lost = self.closed || check_process(self.process).is_err();
            is_lost.then_some(Err(ClientError::Unknown))
        })
    }
}

/// The sender of a result.
#[derive(Debug)]
pub(super) struct Teller(Arc<Slot>);

impl Teller {
    pub(super) fn tell(self, outcome: Outcome) {
        self.0.lock().outcome = Some(outcome);
    }
}

impl Drop for Teller {
    fn drop(&mut self) {
        let waker = {
            let mut state = self.0.lock();
            state.closed = true;
            state.waker.take()
        };
        self.0.changed.notify_all();
        waker.into_iter().for_each(Waker::wake);
    }
}

/// An operation in progress. Wait for its result with [`Asked::wait`], or with `.await`. Dropping
/// it does not cancel the operation.
#[derive(Debug)]
pub struct Asked(Arc<Slot>);

impl Asked {
    /// `process` is the id of the process that has created the client.
    pub(super) fn new(process: u32) -> (Teller, Self) {
        let state = Mutex::new(State { process, ..State::default() });
        let slot = Arc::new(Slot { state, changed: Condvar::new() });
        (Teller(Arc::clone(&slot)), Self(slot))
    }

    /// Waits for the result.
    pub fn wait(self) -> Result<Done, ClientError> {
        let mut state = self.0.lock();
        loop {
            if let Some(outcome) = state.take() {
                return outcome;
            }
            state = self.0.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Waits until the operation has ended, but not longer than `timeout`.
    pub(super) fn wait_at_most(self, timeout: Duration) {
        let is_pending = |state: &mut State| state.take().is_none();
        drop(self.0.changed.wait_timeout_while(self.0.lock(), timeout, is_pending));
    }

    /// The result, if it has arrived. Later calls return it again.
    pub fn poll(&mut self) -> Option<Result<Done, ClientError>> {
        let mut state = self.0.lock();
        let outcome = state.take();
        state.outcome.clone_from(&outcome);
        outcome
    }
}

impl Future for Asked {
    type Output = Result<Done, ClientError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.0.lock();
        match state.take() {
            Some(outcome) => Poll::Ready(outcome),
            None => {
                state.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forked_child_does_not_wait_for_a_call_of_its_parent() {
        // No process of a program has this id, so the call behaves as in a forked child.
        let (_teller, mut asked) = Asked::new(0);
        assert_eq!(asked.poll(), Some(Err(ClientError::Unknown)));
    }
}
