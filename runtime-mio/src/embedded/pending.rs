//! A result that the event loop passes to a caller, who may block or be asynchronous.

use super::error::{CallError, Refusal};
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::{fmt, mem};

thread_local! {
    static IS_IN_CLOSURE: Cell<bool> = const { Cell::new(false) };
}

/// The result of a call that has already been sent. Await it in any executor, or block with
/// [`Pending::wait`]. Dropping it does not cancel the call.
#[must_use = "the call may fail"]
pub struct Pending<T, E = CallError>(Arc<Mutex<Slot<T, E>>>);

/// The end that gives the result.
pub(super) struct Promise<T, E = CallError> {
    slot: Option<Arc<Mutex<Slot<T, E>>>>,
    error_if_dropped: fn() -> E,
}

struct Slot<T, E> {
    /// The outer error is the panic of a closure.
    result: Option<thread::Result<Result<T, E>>>,
    waker: Option<Waker>,
}

/// If the promise is dropped, the caller learns that the node has stopped.
pub(super) fn channel<T>() -> (Promise<T>, Pending<T>) {
    channel_with(|| Refusal::Stopped.into())
}

pub(super) fn channel_with<T, E>(error_if_dropped: fn() -> E) -> (Promise<T, E>, Pending<T, E>) {
    let slot = Arc::new(Mutex::new(Slot { result: None, waker: None }));
    (Promise { slot: Some(Arc::clone(&slot)), error_if_dropped }, Pending(slot))
}

/// Also drops the promises that nobody awaits, because a caller may give up again and again.
pub(super) fn add_waiter<T>(waiters: &mut Vec<Promise<T>>, promise: Promise<T>) {
    if waiters.len() == waiters.capacity() {
        waiters.retain(|waiter| !waiter.is_abandoned());
    }
    waiters.push(promise);
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Panics in the closure of a read, where waiting for the node would block it forever.
#[track_caller]
pub(super) fn assert_may_block() {
    assert!(!IS_IN_CLOSURE.get(), "the closure of a read must not wait for a node");
}

impl<T, E> Promise<T, E> {
    /// A panic of `work` reaches the caller.
    pub(super) fn complete_with(mut self, work: impl FnOnce() -> Result<T, E>) {
        let was_in_closure = IS_IN_CLOSURE.replace(true);
        let result = catch_unwind(AssertUnwindSafe(work));
        IS_IN_CLOSURE.set(was_in_closure);
        self.set(result);
    }

    fn is_abandoned(&self) -> bool {
        self.slot.as_ref().is_none_or(|slot| Arc::strong_count(slot) == 1)
    }

    fn set(&mut self, result: thread::Result<Result<T, E>>) {
        let Some(slot) = self.slot.take() else { return };
        let before = mem::replace(&mut *lock(&slot), Slot { result: Some(result), waker: None });
        before.waker.into_iter().for_each(Waker::wake);
    }
}

impl<T, E> Drop for Promise<T, E> {
    fn drop(&mut self) {
        if self.slot.is_some() {
            self.set(Ok(Err((self.error_if_dropped)())));
        }
    }
}

impl<T, E> Pending<T, E> {
    pub(super) fn ready(result: Result<T, E>) -> Self {
        Self(Arc::new(Mutex::new(Slot { result: Some(Ok(result)), waker: None })))
    }

    /// Blocks this thread until the result is known.
    ///
    /// # Panics
    /// If the closure of a read has panicked, or if it is called from such a closure.
    #[track_caller]
    pub fn wait(mut self) -> Result<T, E> {
        assert_may_block();
        let waker = Waker::from(Arc::new(ThreadWaker(thread::current())));
        loop {
            match Pin::new(&mut self).poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(result) => return result,
                Poll::Pending => thread::park(),
            }
        }
    }
}

impl<T, E> Future for Pending<T, E> {
    type Output = Result<T, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slot = lock(&self.0);
        let Some(result) = slot.result.take() else {
            slot.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        drop(slot);
        Poll::Ready(result.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

impl<T, E> fmt::Debug for Pending<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
