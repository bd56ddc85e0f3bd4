//! The thread that runs the application's jobs, such as encoding the state for a checkpoint.
//!
//! The state thread does not run them, because it must go on storing the parts of a snapshot.

use super::thread::user_code_thread;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use zabkeeper_core::replica::application::Job;

/// Dropping this value waits for the submitted jobs.
pub(super) struct JobThread {
    /// `None` only while this value is dropped.
    running: Option<(Sender<Job>, JoinHandle<()>)>,
    results: Receiver<thread::Result<()>>,
}

impl JobThread {
    /// The thread calls `notify` after each job.
    pub(super) fn spawn(notify: impl Fn() + Send + 'static) -> io::Result<Self> {
        let (job_sender, jobs) = channel::<Job>();
        let (result_sender, results) = channel();
        let thread = user_code_thread().name("jobs".to_owned()).spawn(move || {
            for job in jobs {
                let _ = result_sender.send(catch_unwind(AssertUnwindSafe(job)));
                notify();
            }
        })?;
        Ok(Self { running: Some((job_sender, thread)), results })
    }

    pub(super) fn submit(&self, job: Job) {
        if let Some((jobs, _)) = &self.running {
            let _ = jobs.send(job);
        }
    }

    /// True if a job has ended since the last call. Passes on the panic of a job, because the
    /// replica would otherwise wait for that job forever.
    pub(super) fn take_ended(&self) -> bool {
        let mut has_ended = false;
        for result in self.results.try_iter() {
            result.unwrap_or_else(|panic| resume_unwind(panic));
            has_ended = true;
        }
        has_ended
    }
}

impl Drop for JobThread {
    fn drop(&mut self) {
        if let Some((jobs, thread)) = self.running.take() {
            drop(jobs);
            let _ = thread.join();
        }
    }
}
