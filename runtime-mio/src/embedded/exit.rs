//! Tells the handles of a node that its thread has ended.

use super::pending::{self, Pending, Promise, lock};
use crate::engine::exit_reason::ExitReason;
use std::mem;
use std::sync::Mutex;

#[derive(Default)]
pub(super) struct ExitSignal(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    reason: Option<ExitReason>,
    waiters: Vec<Promise<ExitReason>>,
}

impl ExitSignal {
    pub(super) fn wait(&self) -> impl Future<Output = ExitReason> + Send + use<> {
        let pending = self.subscribe();
        // The node's thread sends the signal even after a panic, so no promise is ever dropped.
        async move { pending.await.unwrap_or_else(|error| ExitReason::Failed(error.to_string())) }
    }

    fn subscribe(&self) -> Pending<ExitReason> {
        let mut inner = lock(&self.0);
        if let Some(reason) = &inner.reason {
            return Pending::ready(Ok(reason.clone()));
        }
        let (promise, pending) = pending::channel();
        pending::add_waiter(&mut inner.waiters, promise);
        pending
    }

    pub(super) fn send(&self, reason: &ExitReason) {
        let mut inner = lock(&self.0);
        inner.reason = Some(reason.clone());
        let waiters = mem::take(&mut inner.waiters);
        // A waker may run its task at once, and that may call the node again.
        drop(inner);
        for waiter in waiters {
            waiter.complete_with(|| Ok(reason.clone()));
        }
    }
}
