//! A client for many threads. It has a thread of its own, which keeps the session alive between
//! calls. The requests of all callers can be in progress at the same time.
//!
//! ```no_run
//! use std::time::Duration;
//! use zabkeeper_client::api::{CreateMode, Path};
//! use zabkeeper_client::{Operations, Options, SessionOptions, SharedClient};
//!
//! let session = SessionOptions::new(Duration::from_secs(10));
//! let mut client = SharedClient::open(Options::new("127.0.0.1:4213")?.session(session))?;
//! // The key is deleted ten to twenty seconds after this process has ended.
//! let key = Path::parse("workers/7")?;
//! client.create_with_mode(&key, b"here".to_vec().into(), CreateMode::Ephemeral)?;
//! let mut other = client.clone();
//! std::thread::spawn(move || other.set(&Path::parse("a").unwrap(), b"1".to_vec().into()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`AsyncClient`](super::AsyncClient) is the same client for async programs.

use crate::block_on::block_on;
use crate::client::Client;
use crate::error::ClientError;
use crate::fork::check_not_forked;
use crate::member_cache::MemberCache;
use crate::net::clock::Clock;
use crate::net::wake_guard::WakeGuard;
use crate::operations::Operations;
use crate::operations::typed_op::TypedOp;
use crate::options::{ClientOptions, Options};
use crate::reply_slot::{PendingReply, Reply, ReplySender};
use crate::results::Completion;
use crate::sockets::endpoints::OtherMembers;
use crate::trace::Counters;
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{self, Micros, RequestId};
use zabkeeper_tree::api::{Op, Response, SessionError};
use zabkeeper_tree::client::SessionState;

/// Interval at which an idle client checks whether it can still reach the ensemble.
const MEMBER_REFRESH_INTERVAL: Micros = Micros::millis(60_000);
/// Time after which an idle client that has lost its connection tries to reach the ensemble again.
const RECONNECT_DELAY: Micros = Micros::millis(1_000);
/// Maximum time for which an idle client sleeps. After each sleep, it asks the connected node, if
/// there is one, for the current members.
const MAX_IDLE_SLEEP: Micros = Micros::millis(10_000);
/// Maximum number of jobs that the client's thread accepts before it handles its connections and
/// timers again.
const MAX_JOBS_PER_ITERATION: usize = 100;

/// A job for the client's thread.
struct Job {
    kind: JobKind,
    timeout: Duration,
    reply_sender: ReplySender,
}

enum JobKind {
    Execute(Op),
    EndSession,
}

/// A client that threads share by cloning it. The client ends when the last clone is dropped. Its
/// session then ends after the session's timeout. [`SharedClient::end_session`] ends it earlier.
#[derive(Clone, Debug)]
pub struct SharedClient {
    job_sender: Sender<Job>,
    /// Also wakes the client's thread when the last clone is dropped.
    waker: Arc<WakeGuard>,
    counters: Arc<Counters>,
    other_members: OtherMembers,
    /// Time limit for the requests of this clone of the client.
    timeout: Duration,
    session: Arc<Mutex<Option<SessionState>>>,
    clock: Clock,
    /// Id of the process that has created the client.
    owner_pid: u32,
}

impl SharedClient {
    /// Starts the client's thread. The first write opens the session.
    pub fn open(options: Options) -> Result<Self, ClientError> {
        Self::start_with(options, &MemberCache::new())
    }

    /// Like [`SharedClient::open`], with [`ClientOptions`].
    pub fn start(options: ClientOptions) -> Result<Self, ClientError> {
        Self::open(options.into())
    }

    /// Like [`SharedClient::open`], but shares what it learns about the ensemble with other
    /// clients.
    pub fn start_with(
        options: impl Into<Options>,
        cache: &MemberCache,
    ) -> Result<Self, ClientError> {
        let options = options.into();
        let timeout = options.timeout;
        let mut client = Client::connect_with(options, cache)?;
        client.sockets.catch_hook_panics();
        let (job_sender, job_receiver) = channel();
        let client_thread = ClientThread::new(client, job_receiver);
        let client = &client_thread.client;
        let shared = Self {
            job_sender,
            waker: Arc::new(WakeGuard(client.sockets.waker())),
            counters: client.counters(),
            other_members: client.sockets.endpoints().other_members().clone(),
            timeout,
            session: Arc::clone(&client_thread.session_state),
            clock: client.clock,
            owner_pid: std::process::id(),
        };
        thread::Builder::new()
            .name("zabkeeper client".to_owned())
            .spawn(move || client_thread.run())
            .map_err(ClientError::from_spawn_error)?;
        Ok(shared)
    }

    /// Sets the time limit for later requests of this clone of the client. Other clones are not
    /// affected.
    pub const fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// The counters, which all clones of the client share.
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }

    /// The addresses of members that have replaced the nodes in the client's options. A
    /// [`MemberCache`] passes them on to further clients and watches.
    pub fn new_members(&self) -> Vec<String> {
        self.other_members.replacement_addresses()
    }

    /// Begins an operation without waiting for its result. The operations of each thread are sent
    /// in order. With a session, writes are also executed in this order.
    pub fn send(&self, op: Op) -> PendingReply {
        self.enqueue(JobKind::Execute(op))
    }

    pub(crate) fn submit<T>(&self, typed_op: TypedOp<T>) -> Reply<T> {
        Reply { pending: self.send(typed_op.op), decode: typed_op.decode }
    }

    fn enqueue(&self, kind: JobKind) -> PendingReply {
        let (reply_sender, pending) = PendingReply::new(self.owner_pid);
        // The client's thread does not exist in a forked child process, so nothing would ever take
        // the job from the queue.
        if let Err(error) = check_not_forked(self.owner_pid) {
            reply_sender.send(Err(ClientError::from_poll_error(error)));
            return pending;
        }
        // If the client's thread has ended, the job is dropped together with `reply_sender`, the
        // sender of its result. The caller then gets an error.
        let _ = self.job_sender.send(Job { kind, timeout: self.timeout, reply_sender });
        let _ = self.waker.0.wake();
        pending
    }

    /// The state of the session. `None` if the client has no session. [`SessionState::Open`]
    /// contains the time until which the session certainly lasts, measured by this client's clock.
    ///
    /// ```no_run
    /// use zabkeeper_client::types::SessionId;
    /// use zabkeeper_client::{SessionState, SharedClient};
    ///
    /// // The id for `SessionOptions::resume`, with which another process continues the session.
    /// fn id(client: &SharedClient) -> Option<SessionId> {
    ///     let SessionState::Open(info, _) = client.session()? else { return None };
    ///     Some(info.attachment.session)
    /// }
    /// ```
    pub fn session(&self) -> Option<SessionState> {
        *self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The earliest time at which the session may end. `None` if the session may already have
    /// ended. Work that depends on the session must stop before this time.
    ///
    /// Call this method before each piece of work instead of storing its result: while the machine
    /// is suspended, an [`Instant`] stands still, but the session's timeout continues. `zabkeeper
    /// session kill` ends a session at once, regardless of this time.
    pub fn lease_expiry(&self) -> Option<Instant> {
        let SessionState::Open(_, expiry) = self.session()? else { return None };
        // Read `Instant::now` first. The result is then never too late, even if the machine is
        // suspended before the next line.
        let now = Instant::now();
        let remaining = Duration::from_micros(expiry.since(self.clock.monotonic()).get());
        if remaining.is_zero() { None } else { now.checked_add(remaining) }
    }

    /// Ends the session, and deletes all keys that belong to it. `Ok` means that the session has
    /// ended. After [`ClientError::Unknown`], the session may continue until its timeout, but this
    /// client does not use it any more.
    pub fn end_session(&mut self) -> Result<(), ClientError> {
        block_on(self.end_session_async())
    }

    pub(crate) async fn end_session_async(&self) -> Result<(), ClientError> {
        match self.enqueue(JobKind::EndSession).await?.response {
            Response::Session(Ok(_) | Err(SessionError::Gone)) => Ok(()),
            Response::Session(Err(reason)) => Err(ClientError::Session(reason)),
            _ => Err(ClientError::Unknown),
        }
    }

    /// Ends the session, and waits at most `max_wait` for that. The client's thread then keeps
    /// trying until the client's time limit.
    pub(super) fn discard_session(&mut self, max_wait: Duration) {
        self.timeout = self.timeout.max(max_wait);
        self.enqueue(JobKind::EndSession).wait_at_most(max_wait);
    }
}

impl Operations for SharedClient {
    fn execute(&mut self, op: Op) -> Result<Completion, ClientError> {
        self.send(op).wait()
    }
}

/// The state of the queue after [`ClientThread::accept_jobs`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum JobQueueStatus {
    /// There may be more jobs.
    MaybeMore,
    /// There are no more jobs at the moment.
    Empty,
    /// There are no more jobs, and all clones of the client are dropped.
    Closed,
}

/// The data of the client's thread.
struct ClientThread {
    client: Client,
    job_receiver: Receiver<Job>,
    session_state: Arc<Mutex<Option<SessionState>>>,
    reply_senders: BTreeMap<RequestId, ReplySender>,
    /// The time at which the client, if it is idle, next asks for the current members.
    next_member_refresh_at: types::Instant,
    /// True if a connection was open when the thread last checked.
    was_connected: bool,
}

impl ClientThread {
    fn new(client: Client, job_receiver: Receiver<Job>) -> Self {
        Self {
            job_receiver,
            session_state: Arc::new(Mutex::new(client.session())),
            reply_senders: BTreeMap::new(),
            next_member_refresh_at: client.now().after(MEMBER_REFRESH_INTERVAL),
            was_connected: false,
            client,
        }
    }

    /// Runs until all clones of the client are dropped and all requests have ended.
    fn run(mut self) {
        loop {
            let queue_status = self.accept_jobs();
            // Publish the session's new state before the client sends the request that ends the
            // session. Once this request is sent, no thread may rely on the session.
            self.publish_session_state();
            if queue_status == JobQueueStatus::Closed && self.reply_senders.is_empty() {
                return;
            }
            // Do not wait if there are more jobs, or results that the callers have not received
            // yet. If waiting fails, the thread ends. Its closed channels then tell the callers
            // that their results are unknown.
            let may_block =
                queue_status != JobQueueStatus::MaybeMore && self.client.results.is_empty();
            let now = self.client.now();
            let deadline = if may_block {
                self.next_member_refresh_at.min(now.after(MAX_IDLE_SLEEP))
            } else {
                now
            };
            if self.client.poll_once(Some(deadline)).is_err() {
                return;
            }
            self.maybe_refresh_members();
            let results = std::mem::take(&mut self.client.results);
            // Callers may read the session's state as soon as they have their results, so publish
            // it first.
            self.publish_session_state();
            for (request_id, result) in results {
                if let Some(reply_sender) = self.reply_senders.remove(&request_id) {
                    reply_sender.send(result);
                }
            }
        }
    }

    /// Asks for the current members at regular intervals, and soon after the loss of a connection.
    /// Otherwise, a client that is idle while all nodes are replaced could never reach the ensemble
    /// again.
    fn maybe_refresh_members(&mut self) {
        let now = self.client.now();
        let is_connected = self.client.sockets.is_open();
        if self.was_connected && !is_connected {
            self.next_member_refresh_at =
                self.next_member_refresh_at.min(now.after(RECONNECT_DELAY));
        }
        self.was_connected = is_connected;
        if self.next_member_refresh_at <= now {
            self.next_member_refresh_at = now.after(MEMBER_REFRESH_INTERVAL);
            self.client.refresh_members();
        }
    }

    fn publish_session_state(&self) {
        *self.session_state.lock().unwrap_or_else(PoisonError::into_inner) = self.client.session();
    }

    /// Accepts new jobs, but not more than [`MAX_JOBS_PER_ITERATION`]. Otherwise, a long queue
    /// would delay replies and keepalives.
    fn accept_jobs(&mut self) -> JobQueueStatus {
        for _ in 0..MAX_JOBS_PER_ITERATION {
            let Job { kind, timeout, reply_sender } = match self.job_receiver.try_recv() {
                Ok(job) => job,
                Err(TryRecvError::Empty) => return JobQueueStatus::Empty,
                Err(TryRecvError::Disconnected) => return JobQueueStatus::Closed,
            };
            let submitted = match kind {
                JobKind::Execute(op) => self.client.submit_within(timeout, op),
                JobKind::EndSession => {
                    let request_id = self.client.submit_end_session(timeout);
                    // The request to end the session may be sent while the next job is submitted,
                    // so publish the session's new state first.
                    self.publish_session_state();
                    Ok(request_id)
                }
            };
            match submitted {
                Ok(request_id) => {
                    self.reply_senders.insert(request_id, reply_sender);
                }
                Err(error) => reply_sender.send(Err(error)),
            }
        }
        JobQueueStatus::MaybeMore
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Hook;
    use crate::sockets::tests::serve_response;
    use std::net::TcpListener;
    use zabkeeper_core::types::ReadLevel;
    use zabkeeper_tree::api::Path;

    fn options(listener: &TcpListener) -> Options {
        Options::from_endpoints(vec![listener.local_addr().unwrap().to_string()])
    }

    #[test]
    fn a_panic_in_the_hook_does_not_end_the_client() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let hook = Hook::from_fn(|_| panic!("this hook always fails"));
        let mut client = SharedClient::open(options(&listener).hook(hook)).unwrap();
        thread::spawn(move || {
            let response = Response::KeyValue(None);
            listener.incoming().flatten().for_each(|stream| serve_response(stream, &response));
        });
        for _ in 0..2 {
            let read = client.get(&Path::root(), ReadLevel::Linearizable);
            assert_eq!(read.unwrap().answer, None);
        }
    }

    #[test]
    fn a_client_that_is_used_after_a_fork_reports_an_error() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = SharedClient::open(options(&listener)).unwrap();
        // No process of a program has this id, so the client behaves as in a forked child.
        client.owner_pid = 0;
        let read = client.get(&Path::root(), ReadLevel::Linearizable);
        assert!(read.unwrap_err().to_string().contains("after a fork"));
    }

    #[test]
    fn member_refresh_does_not_delay_shutdown() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::open(options(&listener)).unwrap();
        let waker = client.sockets.waker();
        let counters = client.counters();
        let (job_sender, job_receiver) = channel();
        let next_member_refresh_at = client.now();
        let client_thread =
            ClientThread { next_member_refresh_at, ..ClientThread::new(client, job_receiver) };
        let thread = thread::spawn(move || client_thread.run());
        // The node accepts the connection, but never answers.
        let (_stream, _) = listener.accept().unwrap();
        drop(job_sender);
        waker.wake().unwrap();
        thread.join().unwrap();
        assert_eq!((counters.begun.get(), counters.troubles.get()), (0, 0));
    }

    #[test]
    fn long_job_queue_is_processed_in_batches() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::open(options(&listener)).unwrap();
        let (job_sender, job_receiver) = channel();
        for _ in 0..=MAX_JOBS_PER_ITERATION {
            let (reply_sender, _) = PendingReply::new(std::process::id());
            let kind = JobKind::Execute(Op::Status);
            job_sender.send(Job { kind, timeout: Duration::from_secs(60), reply_sender }).unwrap();
        }
        let mut client_thread = ClientThread::new(client, job_receiver);
        assert_eq!(
            (client_thread.accept_jobs(), client_thread.reply_senders.len()),
            (JobQueueStatus::MaybeMore, MAX_JOBS_PER_ITERATION)
        );
        assert_eq!(
            (client_thread.accept_jobs(), client_thread.reply_senders.len()),
            (JobQueueStatus::Empty, MAX_JOBS_PER_ITERATION + 1)
        );
        drop(job_sender);
        assert_eq!(client_thread.accept_jobs(), JobQueueStatus::Closed);
    }

    #[test]
    fn connection_failures_are_reported_only_while_a_caller_waits() {
        // This listener is closed immediately, and no other test uses the IP address. So no process
        // listens on the port.
        let unreachable = options(&TcpListener::bind("127.0.0.79:0").unwrap());
        let mut client = Client::open(unreachable).unwrap();
        let counters = client.counters();
        client.refresh_members();
        while client.sockets.endpoints().fail_fast_error().is_none() {
            client.poll_once(None).unwrap();
        }
        assert_eq!(counters.troubles.get(), 0);
        client.send(Op::Status).unwrap();
        while counters.troubles.get() == 0 {
            client.poll_once(None).unwrap();
        }
    }
}
