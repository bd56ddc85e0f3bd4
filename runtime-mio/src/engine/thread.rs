//! The thread that loads the state, and then runs the event loop.
//!
//! glibc returns freed memory to the arena of the thread that has allocated it. If another thread
//! loaded the state, new values could not reuse the memory of those that they replace.

use super::exit_reason::ExitReason;
use super::handle::EngineHandle;
use super::start_error::StartError;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::PoisonError;
use std::sync::mpsc::channel;
use std::thread::{self, JoinHandle};
use std::{fs, io};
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

/// Is called after the node has released its ports and its data directory.
pub(super) type ExitHook = Box<dyn FnOnce(&ExitReason)>;

/// An event loop that has not run yet.
pub(super) struct ReadyLoop {
    pub(super) handle: EngineHandle,
    pub(super) run: Box<dyn FnOnce() -> ExitReason>,
    pub(super) on_exit: Option<ExitHook>,
}

impl ReadyLoop {
    fn run_until_exit(self, runs_user_code: bool) -> ExitReason {
        let Self { handle, run, on_exit } = self;
        let shared = &handle.shared;
        // The id comes from the data directory, so it is unknown when the thread is spawned. The
        // name only helps tools such as `top`.
        let _ = fs::write("/proc/thread-self/comm", format!("node {}", shared.node));
        // Catch a panic, so that the handles report that the node has ended.
        let reason = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
            if runs_user_code {
                ExitReason::from_user_panic(&*panic)
            } else {
                ExitReason::from_panic(&*panic)
            }
        });
        *shared.exit_reason.lock().unwrap_or_else(PoisonError::into_inner) = Some(reason.clone());
        if let Some(on_exit) = on_exit {
            on_exit(&reason);
        }
        reason
    }
}

/// Dropping this value stops the node, and waits until its thread has ended.
#[derive(Debug)]
pub struct NodeThread {
    handle: EngineHandle,
    thread: Option<JoinHandle<ExitReason>>,
}

impl NodeThread {
    /// Waits until `prepare` has returned on the new thread. Passes on its error or its panic.
    pub(super) fn spawn<T: Send + 'static>(
        runs_user_code: bool,
        prepare: impl FnOnce() -> Result<(ReadyLoop, T), StartError> + Send + 'static,
    ) -> Result<(Self, T), StartError> {
        let (sender, receiver) = channel();
        let builder = if runs_user_code { user_code_thread() } else { thread::Builder::new() };
        let thread = builder.name("node".to_owned()).spawn(move || match prepare() {
            Ok((event_loop, output)) => {
                let _ = sender.send(Ok((event_loop.handle.clone(), output)));
                event_loop.run_until_exit(runs_user_code)
            }
            Err(error) => {
                let _ = sender.send(Err(error));
                ExitReason::Stopped
            }
        });
        let thread = thread.map_err(StartError::spawn_failed)?;
        let Ok(prepared) = receiver.recv() else {
            resume_unwind(thread.join().expect_err("only a panic prevents the result"));
        };
        let (handle, output) = prepared?;
        Ok((Self { handle, thread: Some(thread) }, output))
    }

    pub fn join(&mut self) -> ExitReason {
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
