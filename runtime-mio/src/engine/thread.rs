//! The thread that runs the event loop.

use super::exit_reason::ExitReason;
use super::handle::EngineHandle;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, PoisonError};
use std::thread::{self, JoinHandle};

/// Dropping this value stops the node, and waits until its thread has ended.
#[derive(Debug)]
pub(crate) struct NodeThread {
    handle: EngineHandle,
    thread: Option<JoinHandle<ExitReason>>,
}

impl NodeThread {
    pub(super) fn spawn(
        handle: EngineHandle,
        run: impl FnOnce() -> ExitReason + Send + 'static,
        on_exit: impl FnOnce(&ExitReason) + Send + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::clone(&handle.shared);
        let thread =
            thread::Builder::new().name(format!("node {}", shared.node)).spawn(move || {
                // Catch a panic, so that the handles report that the node has ended.
                let reason = catch_unwind(AssertUnwindSafe(run))
                    .unwrap_or_else(|panic| ExitReason::from_panic(&*panic));
                *shared.exit_reason.lock().unwrap_or_else(PoisonError::into_inner) =
                    Some(reason.clone());
                on_exit(&reason);
                reason
            })?;
        Ok(Self { handle, thread: Some(thread) })
    }

    pub(crate) fn join(&mut self) -> ExitReason {
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(reason)) => reason,
            Some(Err(panic)) => ExitReason::from_panic(&*panic),
            None => ExitReason::Stopped,
        }
    }
}

impl Drop for NodeThread {
    fn drop(&mut self) {
        self.handle.stop();
        self.join();
    }
}
