//! A client for many threads. It has a thread of its own, which keeps the session alive between
//! calls. The requests of all callers can be in progress at the same time.
//!
//! ```no_run
//! use std::time::Duration;
//! use zabkeeper_client::store::{Lasts, Path};
//! use zabkeeper_client::{Calls, ClientOptions, SessionOptions, Shared};
//!
//! let mut options = ClientOptions::new(vec!["127.0.0.1:4213".to_owned()]);
//! options.session = Some(SessionOptions::new(Duration::from_secs(10)));
//! let mut client = Shared::start(options)?;
//! // The key is deleted ten to twenty seconds after this process has ended.
//! client.create(&Path::parse("workers/7")?, b"here".to_vec().into(), Lasts::Session)?;
//! let mut other = client.clone();
//! std::thread::spawn(move || other.set(&Path::parse("a").unwrap(), b"1".to_vec().into()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`AsyncClient`](super::AsyncClient) is the same client for async programs.

use super::endpoints::Others;
use super::slot::{Asked, Teller};
use super::sockets::{WakeGuard, check_process};
use super::{Calls, Client, ClientError, ClientOptions, Completed, Counters, Done, MemberCache};
use crate::clock::Clock;
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::client::SessionState;
use zabkeeper_core::store::{Answer, Op, SessionError};
use zabkeeper_core::words::{self, Micros, Ticket};

/// Interval at which an idle client checks whether it can still reach the ensemble.
const LOOK_AGAIN: Micros = Micros::millis(60_000);
/// Time after which an idle client that has lost its connection tries to reach the ensemble again.
const LOOK_SOON: Micros = Micros::millis(1_000);
/// Maximum time for which an idle client sleeps. After each sleep, it asks the connected node, if
/// there is one, for the current members.
const SLEEP: Micros = Micros::millis(10_000);
/// Maximum number of jobs that the client's thread accepts before it handles its connections and
/// timers again.
const PORTION: usize = 100;

/// A job for the client's thread, its time limit, and the channel for its result.
type Job = (Task, Duration, Teller);

enum Task {
    Do(Op),
    EndSession,
}

/// A client that threads share by cloning it. The client ends when the last clone is dropped. Its
/// session then ends after the session's timeout. [`Shared::end_session`] ends it earlier.
#[derive(Clone, Debug)]
pub struct Shared {
    jobs: Sender<Job>,
    /// Also wakes the client's thread when the last clone is dropped.
    waker: Arc<WakeGuard>,
    counters: Arc<Counters>,
    others: Others,
    /// Time limit for the requests of this clone of the client.
    timeout: Duration,
    session: Arc<Mutex<Option<SessionState>>>,
    clock: Clock,
    /// Id of the process that has created the client.
    process: u32,
}

impl Shared {
    /// Starts the client's thread. The first write opens the session.
    pub fn start(options: ClientOptions) -> Result<Self, ClientError> {
        Self::start_with(options, &MemberCache::new())
    }

    /// Like [`Shared::start`], but shares what it learns about the ensemble with other clients.
    pub fn start_with(options: ClientOptions, cache: &MemberCache) -> Result<Self, ClientError> {
        let timeout = options.timeout;
        let mut client = Client::connect_with(options, cache)?;
        client.sockets.catch_panics();
        let (counters, others) = (client.counters(), client.sockets.endpoints().others().clone());
        let (waker, clock) = (client.sockets.waker(), client.clock);
        let session = Arc::new(Mutex::new(client.session()));
        let (jobs, asked) = channel();
        let told = Arc::clone(&session);
        let (waiting, next_look) = (BTreeMap::new(), client.now().after(LOOK_AGAIN));
        let drive =
            move || Driver { client, asked, told, waiting, next_look, was_open: false }.run();
        thread::Builder::new()
            .name("zabkeeper client".to_owned())
            .spawn(drive)
            .map_err(|error| ClientError::Options(format!("cannot start a thread: {error}")))?;
        let waker = Arc::new(WakeGuard(waker));
        let process = std::process::id();
        Ok(Self { jobs, waker, counters, others, timeout, session, clock, process })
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
        self.others.get()
    }

    /// Begins an operation without waiting for its result. The operations of each thread are sent
    /// in order. With a session, writes are also executed in this order.
    pub fn begin(&self, op: Op) -> Asked {
        self.hand_over(Task::Do(op))
    }

    fn hand_over(&self, task: Task) -> Asked {
        let (teller, asked) = Asked::new(self.process);
        // The client's thread does not exist in a forked child process, so nothing would ever take
        // the job from the queue.
        if let Err(error) = check_process(self.process) {
            teller.tell(Err(ClientError::sockets(error)));
            return asked;
        }
        // If the client's thread has ended, the job is dropped together with `teller`, the sender
        // of its result. The caller then gets an error.
        let _ = self.jobs.send((task, self.timeout, teller));
        let _ = self.waker.0.wake();
        asked
    }

    /// The state of the session. `None` if the client has no session. [`SessionState::Open`]
    /// contains the time until which the session certainly lasts, measured by this client's clock.
    ///
    /// ```no_run
    /// use zabkeeper_client::words::SessionId;
    /// use zabkeeper_client::{SessionState, Shared};
    ///
    /// // The id for `SessionOptions::resume`, with which another process continues the session.
    /// fn id(client: &Shared) -> Option<SessionId> {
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
    pub fn lives_until(&self) -> Option<Instant> {
        let SessionState::Open(_, until) = self.session()? else { return None };
        // Read `Instant::now` first. The result is then never too late, even if the machine is
        // suspended before the next line.
        let now = Instant::now();
        let left = Duration::from_micros(until.since(self.clock.at()).get());
        if left.is_zero() { None } else { now.checked_add(left) }
    }

    /// Ends the session, and deletes all keys that belong to it. `Ok` means that the session has
    /// ended. After [`ClientError::Unknown`], the session may continue until its timeout, but this
    /// client does not use it any more.
    pub fn end_session(&mut self) -> Result<(), ClientError> {
        match self.hand_over(Task::EndSession).wait()?.answer {
            Answer::Session(Ok(_) | Err(SessionError::Gone)) => Ok(()),
            Answer::Session(Err(why)) => Err(ClientError::Session(why)),
            _ => Err(ClientError::Unknown),
        }
    }

    /// Ends the session, and waits at most `max_wait` for that. The client's thread then keeps
    /// trying until the client's time limit.
    pub(super) fn discard_session(&mut self, max_wait: Duration) {
        self.timeout = self.timeout.max(max_wait);
        self.hand_over(Task::EndSession).wait_at_most(max_wait);
    }
}

impl Calls for Shared {
    fn call(&mut self, op: Op) -> Result<Done, ClientError> {
        self.begin(op).wait()
    }
}

/// The state of the queue after [`Driver::take_jobs`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Queue {
    /// There may be more jobs.
    More,
    /// There are no more jobs at the moment.
    Empty,
    /// There are no more jobs, and all clones of the client are dropped.
    Closed,
}

/// The data of the client's thread.
struct Driver {
    client: Client,
    asked: Receiver<Job>,
    told: Arc<Mutex<Option<SessionState>>>,
    waiting: BTreeMap<Ticket, Teller>,
    /// The time at which the client, if it is idle, next asks for the current members.
    next_look: words::Instant,
    /// True if a connection was open when the thread last checked.
    was_open: bool,
}

impl Driver {
    /// Runs until all clones of the client are dropped and all requests have ended.
    fn run(mut self) {
        loop {
            let queue = self.take_jobs();
            // Publish the session's new state before the client sends the request that ends the
            // session. Once this request is sent, no thread may rely on the session.
            self.publish_session();
            if queue == Queue::Closed && self.waiting.is_empty() {
                return;
            }
            // Do not wait if there are more jobs, or results that the callers have not received
            // yet. If waiting fails, the thread ends. Its closed channels then tell the callers
            // that their results are unknown.
            let waits = queue != Queue::More && self.client.results.is_empty();
            let now = self.client.now();
            let until = if waits { self.next_look.min(now.after(SLEEP)) } else { now };
            if self.client.turn(Some(until)).is_err() {
                return;
            }
            self.look_for_members();
            let results = std::mem::take(&mut self.client.results);
            // Callers may read the session's state as soon as they have their results, so publish
            // it first.
            self.publish_session();
            results.into_iter().for_each(|completed| self.tell(completed));
        }
    }

    /// Asks for the current members at regular intervals, and soon after the loss of a connection.
    /// Otherwise, a client that is idle while all nodes are replaced could never reach the ensemble
    /// again.
    fn look_for_members(&mut self) {
        let now = self.client.now();
        let is_open = self.client.sockets.is_open();
        if std::mem::replace(&mut self.was_open, is_open) && !is_open {
            self.next_look = self.next_look.min(now.after(LOOK_SOON));
        }
        if self.next_look <= now {
            self.next_look = now.after(LOOK_AGAIN);
            self.client.look_for_members();
        }
    }

    fn publish_session(&self) {
        *self.told.lock().unwrap_or_else(PoisonError::into_inner) = self.client.session();
    }

    /// Accepts new jobs, but not more than [`PORTION`]. Otherwise, a long queue would delay answers
    /// and keepalives.
    fn take_jobs(&mut self) -> Queue {
        for _ in 0..PORTION {
            let (task, timeout, tell) = match self.asked.try_recv() {
                Ok(job) => job,
                Err(TryRecvError::Empty) => return Queue::Empty,
                Err(TryRecvError::Disconnected) => return Queue::Closed,
            };
            let submitted = match task {
                Task::Do(op) => self.client.submit_within(timeout, op),
                Task::EndSession => {
                    let ticket = self.client.submit_end(timeout);
                    // The request to end the session may be sent while the next job is submitted,
                    // so publish the session's new state first.
                    self.publish_session();
                    Ok(ticket)
                }
            };
            match submitted {
                Ok(ticket) => drop(self.waiting.insert(ticket, tell)),
                Err(error) => tell.tell(Err(error)),
            }
        }
        Queue::More
    }

    fn tell(&mut self, (ticket, outcome): Completed) {
        if let Some(tell) = self.waiting.remove(&ticket) {
            tell.tell(outcome);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Hook;
    use crate::sockets::tests::serve_answer;
    use std::net::TcpListener;
    use zabkeeper_core::store::Path;
    use zabkeeper_core::words::ReadLevel;

    fn options(node: &TcpListener) -> ClientOptions {
        ClientOptions::new(vec![node.local_addr().unwrap().to_string()])
    }

    #[test]
    fn a_panic_in_the_hook_does_not_end_the_client() {
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        let hook = Some(Hook::new(|_| panic!("this hook always fails")));
        let mut client = Shared::start(ClientOptions { hook, ..options(&node) }).unwrap();
        thread::spawn(move || {
            let answer = Answer::Node(None);
            node.incoming().flatten().for_each(|stream| serve_answer(stream, &answer));
        });
        for _ in 0..2 {
            let read = client.get(&Path::root(), ReadLevel::Linearizable);
            assert_eq!(read.unwrap().answer, None);
        }
    }

    #[test]
    fn a_client_that_is_used_after_a_fork_reports_an_error() {
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = Shared::start(options(&node)).unwrap();
        // No process of a program has this id, so the client behaves as in a forked child.
        client.process = 0;
        let read = client.get(&Path::root(), ReadLevel::Linearizable);
        assert!(read.unwrap_err().to_string().contains("after a fork"));
    }

    #[test]
    fn an_idle_client_looks_for_members_and_can_still_end_at_once() {
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::connect(options(&node)).unwrap();
        let (waker, counters) = (client.sockets.waker(), client.counters());
        let (jobs, asked) = channel();
        let (told, waiting, next_look) = (Arc::default(), BTreeMap::new(), client.now());
        let driver = Driver { client, asked, told, waiting, next_look, was_open: false };
        let thread = thread::spawn(move || driver.run());
        // The node accepts the connection, but never answers.
        let (_stream, _) = node.accept().unwrap();
        drop(jobs);
        waker.wake().unwrap();
        thread.join().unwrap();
        assert_eq!((counters.begun.get(), counters.troubles.get()), (0, 0));
    }

    #[test]
    fn a_long_queue_is_processed_in_portions() {
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::connect(options(&node)).unwrap();
        let (jobs, asked) = channel();
        for _ in 0..=PORTION {
            let (teller, _) = Asked::new(std::process::id());
            jobs.send((Task::Do(Op::Status), Duration::from_secs(60), teller)).unwrap();
        }
        let (told, waiting, next_look) = (Arc::default(), BTreeMap::new(), client.now());
        let mut driver = Driver { client, asked, told, waiting, next_look, was_open: false };
        assert_eq!((driver.take_jobs(), driver.waiting.len()), (Queue::More, PORTION));
        assert_eq!((driver.take_jobs(), driver.waiting.len()), (Queue::Empty, PORTION + 1));
        drop(jobs);
        assert_eq!(driver.take_jobs(), Queue::Closed);
    }

    #[test]
    fn connection_failures_are_reported_only_while_a_caller_waits() {
        // This listener is closed immediately, and no other test uses the IP address. So no process
        // listens on the port.
        let away = options(&TcpListener::bind("127.0.0.79:0").unwrap());
        let mut client = Client::connect(away).unwrap();
        let counters = client.counters();
        client.look_for_members();
        while client.sockets.endpoints().early_failure().is_none() {
            client.turn(None).unwrap();
        }
        assert_eq!(counters.troubles.get(), 0);
        client.submit(Op::Status).unwrap();
        while counters.troubles.get() == 0 {
            client.turn(None).unwrap();
        }
    }
}
