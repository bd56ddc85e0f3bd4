//! The thread that runs the event loop.

use super::exit_reason::ExitReason;
use super::handle::EngineHandle;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, PoisonError};
use std::thread::{self, JoinHandle};
use zabkeeper_machine::adapter::STACK_BYTES;

/// A thread whose stack is large enough for a deeply nested state.
pub(super) fn user_code_thread() -> thread::Builder {
    thread::Builder::new().stack_size(STACK_BYTES)
}

/// Runs `work` on such a thread, and waits for it. The caller's own stack may be too small.
pub(crate) fn run_with_large_stack<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let thread = user_code_thread().spawn_scoped(scope, work)?;
        Ok(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// Dropping this value stops the node, and waits until its thread has ended.
#[derive(Debug)]
pub(crate) struct NodeThread {
    handle: EngineHandle,
    thread: Option<JoinHandle<ExitReason>>,
}

impl NodeThread {
    pub(super) fn spawn(
        handle: EngineHandle,
        runs_user_code: bool,
        run: impl FnOnce() -> ExitReason + Send + 'static,
        on_exit: impl FnOnce(&ExitReason) + Send + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::clone(&handle.shared);
        let builder = if runs_user_code { user_code_thread() } else { thread::Builder::new() };
        let thread = builder.name(format!("node {}", shared.node)).spawn(move || {
            // Catch a panic, so that the handles report that the node has ended.
            let reason = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
                if runs_user_code {
                    ExitReason::from_user_panic(&*panic)
                } else {
                    ExitReason::from_panic(&*panic)
                }
            });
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
