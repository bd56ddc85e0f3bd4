//! A channel for one result, for which a thread or an async task can wait.

use crate::error::ClientError;
use crate::fork::check_not_forked;
use crate::results::Completion;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub(super) type ReplyResult = Result<Completion, ClientError>;

#[derive(Debug)]
struct ReplySlot {
    state: Mutex<SlotState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct SlotState {
    /// Id of the process whose thread sends the result.
    owner_pid: u32,
    result: Option<ReplyResult>,
    /// True once the sender was dropped. No further result can then arrive.
    is_closed: bool,
    waker: Option<Waker>,
}

impl ReplySlot {
    fn lock(&self) -> MutexGuard<'_, SlotState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SlotState {
    /// The result, if it has arrived. If the client's thread has ended without a result, the result
    /// is unknown, because the thread may have sent the request. The same applies in a forked child
    /// process, in which the thread does not exist.
    fn take_result(&mut self) -> Option<ReplyResult> {
        self.result.take().or_else(|| {
            let is_lost = self.is_closed || check_not_forked(self.owner_pid).is_err();
            is_lost.then_some(Err(ClientError::Unknown))
        })
    }
}

/// The sender of a result.
#[derive(Debug)]
pub(super) struct ReplySender(Arc<ReplySlot>);

impl ReplySender {
    pub(super) fn send(self, result: ReplyResult) {
        self.0.lock().result = Some(result);
    }
}

impl Drop for ReplySender {
    fn drop(&mut self) {
        let waker = {
            let mut state = self.0.lock();
            state.is_closed = true;
            state.waker.take()
        };
        self.0.changed.notify_all();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// An operation in progress. Wait for its result with [`PendingReply::wait`], or with `.await`.
/// Dropping it does not cancel the operation.
#[derive(Debug)]
pub struct PendingReply(Arc<ReplySlot>);

impl PendingReply {
    /// `owner_pid` is the id of the process that has created the client.
    pub(super) fn new(owner_pid: u32) -> (ReplySender, Self) {
        let state = Mutex::new(SlotState { owner_pid, ..SlotState::default() });
        let slot = Arc::new(ReplySlot { state, changed: Condvar::new() });
        (ReplySender(Arc::clone(&slot)), Self(slot))
    }

    /// Waits for the result.
    pub fn wait(self) -> Result<Completion, ClientError> {
        let mut state = self.0.lock();
        loop {
            if let Some(result) = state.take_result() {
                return result;
            }
            state = self.0.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Waits until the operation has ended, but not longer than `timeout`.
    pub(super) fn wait_at_most(self, timeout: Duration) {
        let is_pending = |state: &mut SlotState| state.take_result().is_none();
        drop(self.0.changed.wait_timeout_while(self.0.lock(), timeout, is_pending));
    }

    /// The result, if it has arrived. Later calls return it again.
    pub fn poll(&mut self) -> Option<Result<Completion, ClientError>> {
        let mut state = self.0.lock();
        let result = state.take_result();
        state.result.clone_from(&result);
        result
    }
}

impl Future for PendingReply {
    type Output = Result<Completion, ClientError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.0.lock();
        match state.take_result() {
            Some(result) => Poll::Ready(result),
            None => {
                state.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

/// A future that returns the result of a request that an [`AsyncClient`](crate::AsyncClient) has
/// sent.
#[must_use = "the result is only known after `.await`"]
#[derive(Debug)]
pub struct Reply<T> {
    pub(crate) pending: PendingReply,
    pub(crate) decode: fn(Completion) -> Result<T, ClientError>,
}

impl<T> Future for Reply<T> {
    type Output = Result<T, ClientError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = Future::poll(Pin::new(&mut self.pending), cx);
        polled.map(|result| result.and_then(self.decode))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forked_child_does_not_wait_for_a_call_of_its_parent() {
        // No process of a program has this id, so the call behaves as in a forked child.
        let (_sender, mut pending) = PendingReply::new(0);
        assert_eq!(pending.poll(), Some(Err(ClientError::Unknown)));
    }
}
