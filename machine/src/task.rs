//! A computation that is handed out as a [`Job`], and the place where its result arrives.

use std::sync::{Arc, Mutex, PoisonError};
use zabkeeper_core::replica::application::Job;

#[derive(Clone, Debug)]
pub(crate) struct Task<I, O> {
    /// `None` once the job was handed out.
    input: Option<I>,
    compute: fn(I) -> O,
    output: Arc<Mutex<Option<O>>>,
}

impl<I: Send + 'static, O: Clone + Send + 'static> Task<I, O> {
    pub(crate) fn new(input: I, compute: fn(I) -> O) -> Self {
        Self { input: Some(input), compute, output: Arc::default() }
    }

    /// If the task is dropped before the job begins, the job only drops the input.
    pub(crate) fn take_job(&mut self) -> Option<Job> {
        let (input, compute) = (self.input.take()?, self.compute);
        let output = Arc::downgrade(&self.output);
        Some(Box::new(move || {
            if output.strong_count() == 0 {
                return;
            }
            let result = compute(input);
            if let Some(output) = output.upgrade() {
                *output.lock().unwrap_or_else(PoisonError::into_inner) = Some(result);
            }
        }))
    }

    /// `None` until the job has ended. The caller drops the task once it has the output.
    pub(crate) fn take_output(&self) -> Option<O> {
        let mut output = self.output.lock().unwrap_or_else(PoisonError::into_inner);
        // A clone of this task may wait for the same job.
        if Arc::strong_count(&self.output) > 1 { output.clone() } else { output.take() }
    }
}
