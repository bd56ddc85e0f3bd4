//! A client for async programs. It works with any async runtime.

use super::sockets::check_process;
use super::typed::Typed;
use super::{
    Asked, Canceller, ClientError, ClientOptions, Compared, Done, Heard, Listing, Read, Shared,
    Watching, Written,
};
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread;
use zabkeeper_core::client::Position;
use zabkeeper_core::store::{
    Command, Expected, Found, Lasts, Page, Parents, Path, Step, Transacted, Txn, Watch,
};
use zabkeeper_core::words::{Payload, ReadLevel, Revision};
use zabkeeper_core::zab::Status;

/// Maximum number of reports that a watch buffers until the program reads them.
const AHEAD: usize = 16;

/// A client for async programs. Clones share their connection and their session.
///
/// ```no_run
/// use zabkeeper_client::store::Path;
/// use zabkeeper_client::words::ReadLevel;
/// use zabkeeper_client::{AsyncClient, ClientOptions};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = AsyncClient::start(ClientOptions::new(vec!["127.0.0.1:4213".to_owned()]))?;
/// let key = Path::parse("answer")?;
/// client.set(&key, b"42".to_vec().into()).await?;
/// let read = client.get(&key, ReadLevel::Linearizable).await?;
/// # Ok(())
/// # }
/// ```
///
/// Each call immediately passes its request to the client's thread. Dropping the returned future
/// does not cancel the request. However, if the program exits before the future is ready, the
/// request may never be sent.
#[derive(Clone, Debug)]
pub struct AsyncClient(Shared);

/// A future that returns the result of a request that an [`AsyncClient`] has sent.
#[must_use = "the result is only known after `.await`"]
#[derive(Debug)]
pub struct Reply<T> {
    asked: Asked,
    read: fn(Done) -> Result<T, ClientError>,
}

impl<T> Future for Reply<T> {
    type Output = Result<T, ClientError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let done = Future::poll(Pin::new(&mut self.asked), cx);
        done.map(|done| done.and_then(self.read))
    }
}

impl From<Shared> for AsyncClient {
    fn from(client: Shared) -> Self {
        Self(client)
    }
}

impl AsyncClient {
    /// Starts the client's thread. The first request opens the connection.
    pub fn start(options: ClientOptions) -> Result<Self, ClientError> {
        Shared::start(options).map(Self)
    }

    /// Returns the blocking form of this client, which also offers the less common operations.
    pub const fn blocking(&self) -> &Shared {
        &self.0
    }

    fn ask<T>(&self, typed: Typed<T>) -> Reply<T> {
        Reply { asked: self.0.begin(typed.op), read: typed.read }
    }

    /// Reads one key. See [`Calls::get`](super::Calls::get).
    pub fn get(&self, path: &Path, level: ReadLevel) -> Reply<Read<Found>> {
        self.ask(Typed::get(path, level))
    }

    /// Sets a key, and creates it if needed.
    pub fn set(&self, path: &Path, value: Payload) -> Reply<Written> {
        self.ask(Typed::write(Command::Set { path: path.clone(), value }))
    }

    /// Creates a key. Rejected if the key already exists.
    pub fn add(&self, path: &Path, value: Payload) -> Reply<Written> {
        self.ask(Typed::write(Command::Add { path: path.clone(), value }))
    }

    /// Deletes a key. See [`Calls::delete`](super::Calls::delete).
    pub fn delete(&self, path: &Path, recursive: bool) -> Reply<Written> {
        self.ask(Typed::write(Command::Delete { path: path.clone(), recursive }))
    }

    /// Sets a key's value if the key matches `expected`. See
    /// [`Calls::compare_and_set`](super::Calls::compare_and_set).
    pub fn compare_and_set(
        &self,
        path: &Path,
        expected: Expected,
        value: Payload,
    ) -> Reply<Compared> {
        let step = Step::Set { path: path.clone(), value, parents: Parents::Make };
        self.ask(Typed::compare(path.clone(), expected, step))
    }

    /// Deletes a key if it matches `expected`. The key must not have children.
    pub fn compare_and_delete(&self, path: &Path, expected: Expected) -> Reply<Compared> {
        let step = Step::Delete { path: path.clone(), recursive: false };
        self.ask(Typed::compare(path.clone(), expected, step))
    }

    /// Creates a key with the given lifetime. Rejected if the key already exists.
    pub fn create(&self, path: &Path, value: Payload, lasts: Lasts) -> Reply<Written> {
        self.ask(Typed::create(path, value, lasts))
    }

    /// Creates a key whose name ends with a sequence number. See
    /// [`Calls::create_next`](super::Calls::create_next).
    pub fn create_next(
        &self,
        above: &Path,
        prefix: &str,
        value: Payload,
        lasts: Lasts,
    ) -> Reply<(Path, Written)> {
        self.ask(Typed::create_next(above, prefix, value, lasts))
    }

    /// Executes a transaction. Its steps take effect at the same revision, or not at all.
    pub fn transact(&self, txn: Txn) -> Reply<(Revision, Transacted)> {
        self.ask(Typed::transact(txn))
    }

    /// Reads one page of a listing.
    pub fn list(&self, listing: &Listing, level: ReadLevel) -> Reply<Read<Page>> {
        self.ask(Typed::list(listing, level))
    }

    /// Returns the status of the node that answers the request.
    pub fn status(&self) -> Reply<Status> {
        self.ask(Typed::status())
    }
}

/// A [`Watching`] for async programs. It has its own thread, which ends when this value is dropped.
#[derive(Debug)]
pub struct AsyncWatching {
    queue: Arc<Queue>,
    canceller: Canceller,
    position: Option<Position>,
    /// Id of the process in which the watch's thread runs.
    process: u32,
}

/// The reports that the watch's thread has received, but the program has not read yet.
#[derive(Debug, Default)]
struct Queue {
    state: Mutex<Reports>,
    /// Notified when the queue has room for another report.
    taken: Condvar,
}

#[derive(Debug, Default)]
struct Reports {
    /// The reports that the program has not read yet, each with the position from which another
    /// watch can continue after that report.
    waiting: VecDeque<(Result<Heard, ClientError>, Option<Position>)>,
    /// True once the program has dropped the watch, or the thread has ended.
    closed: bool,
    waker: Option<Waker>,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Reports> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a report. Blocks the thread while the queue is full. Returns false if the program has
    /// dropped the watch.
    fn push(&self, heard: Result<Heard, ClientError>, position: Option<Position>) -> bool {
        let mut state = self.lock();
        while state.waiting.len() >= AHEAD && !state.closed {
            state = self.taken.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.waiting.push_back((heard, position));
        let (waker, closed) = (state.waker.take(), state.closed);
        // Unlock the queue before waking the task: some executors run the task during this call,
        // and the task locks the queue.
        drop(state);
        waker.into_iter().for_each(Waker::wake);
        !closed
    }

    fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        let waker = state.waker.take();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
        self.taken.notify_all();
    }
}

/// Closes the queue when the watch's thread ends, even after a panic.
struct Closes(Arc<Queue>);

impl Drop for Closes {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl AsyncWatching {
    /// Starts a watch. Its first report is [`Heard::Upto`] with a revision. The watch then reports
    /// all changes after this revision. To miss no change after an earlier read or write, call
    /// [`AsyncWatching::new`] with a [`Watching`] that begins at the revision of that read or
    /// write.
    pub fn start(options: ClientOptions, watch: Watch) -> Result<Self, ClientError> {
        Self::new(Watching::new(options, watch, None)?)
    }

    /// Moves a watch to a thread of its own.
    pub fn new(mut watching: Watching) -> Result<Self, ClientError> {
        watching.catch_panics();
        let queue = Arc::new(Queue::default());
        let (canceller, position) = (watching.canceller(), watching.position());
        let shared = Closes(Arc::clone(&queue));
        let run = move || {
            while let Some(heard) = watching.next() {
                let failed = heard.is_err();
                if !shared.0.push(heard, watching.position()) || failed {
                    break;
                }
            }
        };
        thread::Builder::new()
            .name("zabkeeper watch".to_owned())
            .spawn(run)
            .map_err(|error| ClientError::Options(format!("cannot start a thread: {error}")))?;
        Ok(Self { queue, canceller, position, process: std::process::id() })
    }

    /// Waits for the next report. An error ends the watch: all later calls return `None`. If the
    /// returned future is dropped, no report is lost.
    pub async fn next(&mut self) -> Option<Result<Heard, ClientError>> {
        let (queue, process) = (&self.queue, self.process);
        let report = poll_fn(|cx| {
            let mut state = queue.lock();
            if let Some(report) = state.waiting.pop_front() {
                queue.taken.notify_all();
                return Poll::Ready(Some(report));
            }
            if state.closed {
                return Poll::Ready(None);
            }
            if let Err(error) = check_process(process) {
                state.closed = true;
                return Poll::Ready(Some((Err(ClientError::sockets(error)), None)));
            }
            state.waker = Some(cx.waker().clone());
            Poll::Pending
        });
        let (heard, position) = report.await?;
        self.position = position;
        Some(heard)
    }

    /// The position after the last returned report, from which another watch can continue. See
    /// [`Watching::position`].
    pub const fn position(&self) -> Option<Position> {
        self.position
    }
}

impl Drop for AsyncWatching {
    fn drop(&mut self) {
        self.queue.close();
        self.canceller.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use std::pin::pin;
    use zabkeeper_core::store::Reach;

    #[test]
    fn a_watch_that_is_used_after_a_fork_ends_with_an_error() {
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        let options = ClientOptions::new(vec![node.local_addr().unwrap().to_string()]);
        let watch = Watch { path: Path::root(), reach: Reach::Node, values: false };
        let mut watching = AsyncWatching::start(options, watch).unwrap();
        // No process of a program has this id, so the watch behaves as in a forked child.
        watching.process = 0;
        let mut next = || pin!(watching.next()).poll(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(Some(Err(error))) = next() else { panic!("the watch waits") };
        assert!(error.to_string().contains("after a fork"), "{error}");
        assert_eq!(next(), Poll::Ready(None));
    }
}
