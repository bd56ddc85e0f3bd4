//! A client for async programs. It works with any async runtime.

use crate::error::ClientError;
use crate::fork::check_not_forked;
use crate::operations::typed_op::{Listing, TypedOp};
use crate::options::{ClientOptions, Options};
use crate::reply_slot::Reply;
use crate::results::{CasResult, Read, Written};
use crate::shared_client::SharedClient;
use crate::watch_stream::{Canceller, WatchStream};
use futures_core::Stream;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread;
use zabkeeper_core::types::{Payload, ReadLevel, Revision};
use zabkeeper_core::zab::Status;
use zabkeeper_tree::api::{
    Authentication, Command, CreateMode, ExpectedState, KeyValue, Page, ParentPolicy, Path, Step,
    Txn, TxnResult, Watch,
};
use zabkeeper_tree::client::{Position, WatchEvent};

/// Maximum number of events that a watch buffers until the program reads them.
const MAX_BUFFERED_EVENTS: usize = 16;

/// The complete interface for async programs. Most programs need only
/// [`kv::AsyncClient`](crate::kv::AsyncClient). Clones share their connection and their session.
///
/// ```no_run
/// use zabkeeper_client::api::Path;
/// use zabkeeper_client::types::ReadLevel;
/// use zabkeeper_client::{AsyncClient, Options};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = AsyncClient::open(Options::new("127.0.0.1:4213")?)?;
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
pub struct AsyncClient(SharedClient);

impl From<SharedClient> for AsyncClient {
    fn from(client: SharedClient) -> Self {
        Self(client)
    }
}

impl AsyncClient {
    /// Starts the client's thread. The first request opens the connection.
    pub fn open(options: Options) -> Result<Self, ClientError> {
        SharedClient::open(options).map(Self)
    }

    /// Like [`AsyncClient::open`], with [`ClientOptions`].
    pub fn start(options: ClientOptions) -> Result<Self, ClientError> {
        Self::open(options.into())
    }

    /// Returns the blocking form of this client, which also offers the less common operations.
    pub const fn blocking(&self) -> &SharedClient {
        &self.0
    }

    pub(crate) fn submit<T>(&self, typed_op: TypedOp<T>) -> Reply<T> {
        self.0.submit(typed_op)
    }

    /// Reads one key. See [`Operations::get`](super::Operations::get).
    pub fn get(&self, path: &Path, level: ReadLevel) -> Reply<Read<KeyValue>> {
        self.submit(TypedOp::get(path, level))
    }

    /// Sets a key, and creates it if needed.
    pub fn set(&self, path: &Path, value: Payload) -> Reply<Written> {
        self.submit(TypedOp::write(Command::Set { path: path.clone(), value }))
    }

    /// Creates a key. Rejected if the key already exists.
    pub fn add(&self, path: &Path, value: Payload) -> Reply<Written> {
        self.submit(TypedOp::write(Command::Add { path: path.clone(), value }))
    }

    /// Deletes a key. See [`Operations::delete`](super::Operations::delete).
    pub fn delete(&self, path: &Path, recursive: bool) -> Reply<Written> {
        self.submit(TypedOp::write(Command::Delete { path: path.clone(), recursive }))
    }

    /// Sets a key's value if the key matches `expected`. See
    /// [`Operations::compare_and_set`](super::Operations::compare_and_set).
    pub fn compare_and_set(
        &self,
        path: &Path,
        expected: ExpectedState,
        value: Payload,
    ) -> Reply<CasResult> {
        let step = Step::Set { path: path.clone(), value, parents: ParentPolicy::Make };
        self.submit(TypedOp::compare_and_swap(path.clone(), expected, step))
    }

    /// Deletes a key if it matches `expected`. The key must not have children.
    pub fn compare_and_delete(&self, path: &Path, expected: ExpectedState) -> Reply<CasResult> {
        let step = Step::Delete { path: path.clone(), recursive: false };
        self.submit(TypedOp::compare_and_swap(path.clone(), expected, step))
    }

    /// Creates a key with the given lifetime. Rejected if the key already exists.
    pub fn create_with_mode(
        &self,
        path: &Path,
        value: Payload,
        mode: CreateMode,
    ) -> Reply<Written> {
        self.submit(TypedOp::create(path, value, mode))
    }

    /// Creates a key whose name ends with a sequence number. See
    /// [`Operations::create_sequential`](super::Operations::create_sequential).
    pub fn create_sequential(
        &self,
        parent: &Path,
        prefix: &str,
        value: Payload,
        mode: CreateMode,
    ) -> Reply<(Path, Written)> {
        self.submit(TypedOp::create_sequential(parent, prefix, value, mode))
    }

    /// Executes a transaction. Its steps take effect at the same revision, or not at all.
    pub fn run_txn(&self, txn: Txn) -> Reply<(Revision, TxnResult)> {
        self.submit(TypedOp::transact(txn))
    }

    /// Reads one page of a listing.
    pub fn list(&self, listing: &Listing, level: ReadLevel) -> Reply<Read<Page>> {
        self.submit(TypedOp::list(listing, level))
    }

    /// Returns the status of the node that answers the request.
    pub fn status(&self) -> Reply<Status> {
        self.submit(TypedOp::status())
    }

    /// Returns the user as whom the connected node knows this client.
    pub fn whoami(&self) -> Reply<Authentication> {
        self.submit(TypedOp::whoami())
    }
}

/// A [`WatchStream`] for async programs. It has its own thread, which ends when this value is
/// dropped.
#[derive(Debug)]
pub struct AsyncWatchStream {
    queue: Arc<EventQueue>,
    pub(crate) canceller: Canceller,
    position: Option<Position>,
    /// Id of the process in which the watch's thread runs.
    owner_pid: u32,
}

/// What the thread of a watch does after an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ErrorPolicy {
    End,
    /// Tries again once the program has read the error.
    Continue,
}

/// The events that the watch's thread has received, but the program has not read yet.
#[derive(Debug, Default)]
struct EventQueue {
    state: Mutex<QueueState>,
    /// Notified when the queue has space for another event.
    not_full: Condvar,
}

#[derive(Debug, Default)]
struct QueueState {
    events: VecDeque<QueuedEvent>,
    /// True once the program has dropped the watch, or the thread has ended.
    is_closed: bool,
    waker: Option<Waker>,
    /// See [`WatchStream::failure`].
    failure: Option<ClientError>,
    /// See [`WatchStream::protected_keys`].
    protected_keys: Vec<Path>,
}

#[derive(Debug)]
struct QueuedEvent {
    event: Result<WatchEvent, ClientError>,
    /// The position from which another watch can continue after this event.
    position: Option<Position>,
}

impl EventQueue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an event. Blocks the thread while the queue is full. Returns false if the program has
    /// dropped the watch.
    fn push(&self, event: Result<WatchEvent, ClientError>, position: Option<Position>) -> bool {
        let mut state = self.lock();
        while state.events.len() >= MAX_BUFFERED_EVENTS && !state.is_closed {
            state = self.not_full.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.events.push_back(QueuedEvent { event, position });
        let waker = state.waker.take();
        let is_closed = state.is_closed;
        // Unlock the queue before waking the task: some executors run the task during this call,
        // and the task locks the queue.
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        !is_closed
    }

    /// Blocks the thread until the program has read all events, or dropped the watch.
    fn wait_until_empty(&self) {
        let has_events = |state: &mut QueueState| !state.events.is_empty() && !state.is_closed;
        drop(self.not_full.wait_while(self.lock(), has_events));
    }

    fn close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        self.not_full.notify_all();
    }
}

/// Closes the queue when the watch's thread ends, even after a panic.
struct CloseOnDrop(Arc<EventQueue>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl AsyncWatchStream {
    /// Starts a watch. Its first event is [`WatchEvent::Upto`] with a revision. The watch then
    /// reports all changes after this revision. To miss no change after an earlier read or write,
    /// call [`AsyncWatchStream::new`] with a [`WatchStream`] that begins at the revision of that
    /// read or write.
    pub fn open(options: Options, watch: Watch) -> Result<Self, ClientError> {
        Self::new(WatchStream::open(options, watch, None)?)
    }

    /// Like [`AsyncWatchStream::open`], with [`ClientOptions`].
    pub fn start(options: ClientOptions, watch: Watch) -> Result<Self, ClientError> {
        Self::open(options.into(), watch)
    }

    /// Moves a watch to a thread of its own.
    pub fn new(stream: WatchStream) -> Result<Self, ClientError> {
        Self::spawn(stream, ErrorPolicy::End)
    }

    pub(crate) fn spawn(
        mut stream: WatchStream,
        error_policy: ErrorPolicy,
    ) -> Result<Self, ClientError> {
        stream.catch_hook_panics();
        let queue = Arc::new(EventQueue::default());
        let canceller = stream.canceller();
        let position = stream.position();
        let queue_guard = CloseOnDrop(Arc::clone(&queue));
        let run = move || {
            let queue = &queue_guard.0;
            let publish_failure = |stream: &WatchStream| queue.lock().failure = stream.failure();
            while let Some(event) = stream.next_with_observer(publish_failure) {
                let has_failed = event.is_err();
                publish_failure(&stream);
                if matches!(event, Ok(WatchEvent::Whole)) {
                    queue.lock().protected_keys = stream.protected_keys();
                }
                if !queue.push(event, stream.position()) {
                    break;
                }
                match error_policy {
                    ErrorPolicy::End if has_failed => break,
                    ErrorPolicy::Continue if has_failed => queue.wait_until_empty(),
                    _ => {}
                }
            }
        };
        thread::Builder::new()
            .name("zabkeeper watch".to_owned())
            .spawn(run)
            .map_err(ClientError::from_spawn_error)?;
        Ok(Self { queue, canceller, position, owner_pid: std::process::id() })
    }

    /// Waits for the next event. An error ends the watch: all later calls return `None`. If the
    /// returned future is dropped, no event is lost.
    pub async fn next(&mut self) -> Option<Result<WatchEvent, ClientError>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    pub(crate) fn protected_keys(&self) -> Vec<Path> {
        self.queue.lock().protected_keys.clone()
    }

    pub(crate) fn failure(&self) -> Option<ClientError> {
        self.queue.lock().failure.clone()
    }

    /// The position after the last returned event, from which another watch can continue. See
    /// [`WatchStream::position`].
    pub const fn position(&self) -> Option<Position> {
        self.position
    }
}

impl Stream for AsyncWatchStream {
    type Item = Result<WatchEvent, ClientError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { queue, position, owner_pid, .. } = self.get_mut();
        let mut state = queue.lock();
        if let Some(queued) = state.events.pop_front() {
            queue.not_full.notify_all();
            *position = queued.position;
            return Poll::Ready(Some(queued.event));
        }
        if state.is_closed {
            return Poll::Ready(None);
        }
        if let Err(error) = check_not_forked(*owner_pid) {
            state.is_closed = true;
            *position = None;
            return Poll::Ready(Some(Err(ClientError::from_poll_error(error))));
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for AsyncWatchStream {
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
    use zabkeeper_tree::api::WatchScope;

    #[test]
    fn a_watch_that_is_used_after_a_fork_ends_with_an_error() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let options = ClientOptions::new(vec![listener.local_addr().unwrap().to_string()]);
        let watch = Watch { path: Path::root(), scope: WatchScope::Node, values: false };
        let mut stream = AsyncWatchStream::start(options, watch).unwrap();
        // No process of a program has this id, so the watch behaves as in a forked child.
        stream.owner_pid = 0;
        let mut next = || pin!(stream.next()).poll(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(Some(Err(error))) = next() else { panic!("the watch waits") };
        assert!(error.to_string().contains("after a fork"), "{error}");
        assert_eq!(next(), Poll::Ready(None));
    }
}
