//! Lets simultaneous requests share one blocking operation.

use super::response::HttpError;
use hyper::StatusCode;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

/// A blocking operation that uses at most one thread, however many requests need its result. A
/// request waits for at most two runs, and never for other kinds of work.
#[derive(Debug)]
pub(super) struct SharedLookup<T> {
    latest: Arc<Mutex<Option<LookupResult<T>>>>,
}

#[derive(Debug)]
struct LookupResult<T> {
    started_at: Instant,
    value: Result<T, HttpError>,
}

impl<T> Default for SharedLookup<T> {
    fn default() -> Self {
        Self { latest: Arc::default() }
    }
}

impl<T: Clone + Send + 'static> SharedLookup<T> {
    /// The result of a run that started after this call, so it is never older than the request.
    pub(super) async fn run(
        &self,
        lookup: impl FnOnce() -> Result<T, HttpError> + Send + 'static,
    ) -> Result<T, HttpError> {
        let requested_at = Instant::now();
        let mut latest = Arc::clone(&self.latest).lock_owned().await;
        if let Some(result) = latest.as_ref().filter(|result| result.started_at > requested_at) {
            return result.value.clone();
        }
        // The thread continues if the request is dropped, so it must hold the lock itself.
        let work = spawn_blocking(move || {
            let started_at = Instant::now();
            let value = lookup();
            *latest = Some(LookupResult { started_at, value: value.clone() });
            value
        });
        work.await.map_err(|error| HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, error))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;
    use tokio::runtime;
    use tokio::sync::oneshot;
    use tokio::task::yield_now;

    #[test]
    fn concurrent_requests_share_the_next_lookup() {
        runtime::Builder::new_current_thread().build().unwrap().block_on(async {
            let lookup = Arc::new(SharedLookup::default());
            let (start, started) = oneshot::channel();
            let (finish, finished) = channel();
            let shared = Arc::clone(&lookup);
            let slow_lookup = move || {
                start.send(()).unwrap();
                Ok(finished.recv().unwrap())
            };
            let first = tokio::spawn(async move { shared.run(slow_lookup).await });
            started.await.unwrap();
            let waiting = [1, 2, 3].map(|number| {
                let shared = Arc::clone(&lookup);
                tokio::spawn(async move { shared.run(move || Ok(number)).await })
            });
            yield_now().await;
            finish.send(0).unwrap();
            assert_eq!(first.await.unwrap(), Ok(0));
            for request in waiting {
                assert_eq!(request.await.unwrap(), Ok(1));
            }
            assert_eq!(lookup.run(|| Ok(4)).await, Ok(4));
        });
    }
}
