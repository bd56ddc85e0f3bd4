//! Watches keys for changes.

use super::options::config;
use super::prefix::Prefix;
use super::sockets::{News, Sockets};
use super::{ClientError, ClientOptions, Counters, MemberCache, random};
use crate::clock::Clock;
use mio::Waker;
use rand::RngExt;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant as StdInstant};
use zabkeeper_core::client::{Action, Event, Heard, Position, Watcher};
use zabkeeper_core::store::{Answer, Op, Watch};
use zabkeeper_core::words::{ClusterId, End, Instant, Micros, Revision};
use zabkeeper_proto::client::ClientRequest;

/// While a watch is not connected, each pause between two calls of [`Watching::next_within`] counts
/// as at most 1 / `CALLS` of the time limit for opening a connection. So the watch can connect even
/// if its caller makes only short calls with long pauses.
const CALLS: u64 = 5;

/// If no message has arrived for this time, the watch may be outdated. Nodes send a heartbeat every
/// two seconds.
const RECENT: Micros = Micros::millis(3_000);

/// A watch, which reports all changes in order. If it has missed changes, for example because it
/// was disconnected for too long, it reports [`Heard::Lost`] and then the current state.
///
/// The watch has its own connection. If this connection is lost, the watch continues at another
/// node.
///
/// ```no_run
/// use zabkeeper_client::store::{Path, Reach, Watch};
/// use zabkeeper_client::{ClientOptions, Heard, Watching};
///
/// let options = ClientOptions::new(vec!["127.0.0.1:4213".to_owned()]);
/// let watch = Watch { path: Path::parse("app")?, reach: Reach::Subtree, values: true };
/// for heard in Watching::new(options, watch, None)? {
///     if let Heard::Changes(told) = heard? {
///         told.effects.iter().for_each(|effect| println!("{} {}", told.revision, effect.path()));
///     }
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Watching {
    machine: Watcher,
    sockets: Sockets,
    clock: Clock,
    heard: VecDeque<Heard>,
    prefix: Prefix,
    cancelled: Arc<AtomicBool>,
    /// True if the latest request to a node was answered.
    answered: bool,
    /// The time at which the last call of [`Watching::next_within`] ended.
    paused: Instant,
    /// While the watch is not connected, a pause between two calls advances the clock of the state
    /// machine by at most this time.
    pause_max: Micros,
    /// Total time that is excluded from the clock of the state machine. See
    /// [`Watching::skip_pause`].
    skipped: Micros,
    /// The time at which the last wait for events ended.
    polled: Instant,
    /// Earliest time at which the last message can have arrived. The exact time is unknown.
    received: Instant,
}

/// Ends a [`Watching`] from another thread.
#[derive(Clone, Debug)]
pub struct Canceller {
    cancelled: Arc<AtomicBool>,
    waker: Arc<Waker>,
}

impl Canceller {
    /// Ends the watch. Its iterator then returns `None`.
    pub fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
        // An error means that the watch has already been dropped.
        let _ = self.waker.wake();
    }
}

impl Watching {
    /// Starts a watch that reports all changes after this revision. With `None`, the watch starts
    /// at the current revision, which it first reports as [`Heard::Upto`].
    ///
    /// A revision does not identify its ensemble. If the ensemble may be replaced by a new one,
    /// save [`Watching::position`] instead, and continue with [`Watching::resume`].
    pub fn new(
        options: ClientOptions,
        watch: Watch,
        after: Option<Revision>,
    ) -> Result<Self, ClientError> {
        let position = after.map(|after| Position::new(after, None));
        Self::start_with(options, watch, position, &MemberCache::new())
    }

    /// Starts a watch that reports all changes after this position. If the position belongs to
    /// another ensemble, the watch first reports [`Heard::Lost`] and the current state.
    pub fn resume(
        options: ClientOptions,
        watch: Watch,
        position: Position,
    ) -> Result<Self, ClientError> {
        Self::start_with(options, watch, Some(position), &MemberCache::new())
    }

    /// Like [`Watching::resume`], but shares what it learns about the ensemble with other clients.
    /// Without a position, the watch starts at the current revision.
    pub fn start_with(
        options: ClientOptions,
        mut watch: Watch,
        position: Option<Position>,
        cache: &MemberCache,
    ) -> Result<Self, ClientError> {
        let sockets = Sockets::open(&options, cache)?;
        let config = config(&options);
        let prefix = Prefix::new(options.prefix);
        prefix.lead(&mut watch.path)?;
        let pause_max = Micros::new(config.connect_timeout.get() / CALLS);
        let (seed, now) = (random::generator().random(), Instant::default());
        let machine = match position {
            Some(position) => Watcher::resume(config, watch, position, seed, now),
            None => Watcher::new(config, watch, None, seed, now),
        };
        let (clock, heard, cancelled) = (Clock::start(), VecDeque::new(), Arc::default());
        Ok(Self {
            machine,
            sockets,
            clock,
            heard,
            prefix,
            cancelled,
            answered: false,
            paused: now,
            polled: now,
            received: now,
            pause_max,
            skipped: Micros::default(),
        })
    }

    /// Returns a handle with which another thread can end this watch.
    pub fn canceller(&self) -> Canceller {
        Canceller { cancelled: Arc::clone(&self.cancelled), waker: self.sockets.waker() }
    }

    /// True once a [`Canceller`] has ended this watch.
    pub fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Relaxed)
    }

    /// The counters of this watch, which any thread can read. `begun`, `ended`, `failed` and
    /// `retries` stay 0, because they count only the requests of a client.
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.sockets.trace().counters)
    }

    /// The revision of [`Watching::position`].
    pub fn after(&self) -> Option<Revision> {
        self.position().map(Position::revision)
    }

    /// The position from which another watch can continue: this watch has returned all changes up
    /// to it. `None` while the watch reads the current state, or has reports that it has not
    /// returned yet. If the watch was started without a revision, also `None` before its first
    /// report.
    pub fn position(&self) -> Option<Position> {
        self.machine.position().filter(|_| self.heard.is_empty())
    }

    /// The ensemble that is watched. `None` until a node has identified it.
    pub const fn ensemble(&self) -> Option<ClusterId> {
        self.machine.ensemble()
    }

    /// Waits up to `longest` for the next report. Returns `None` if there is none in this time.
    /// Fails if the endpoints belong to different ensembles.
    pub fn next_within(&mut self, longest: Duration) -> Result<Option<Heard>, ClientError> {
        self.skip_pause();
        let heard = self.wait(longest);
        self.paused = self.now();
        heard
    }

    /// True if the watch reports all changes: a node has accepted it, and is still connected.
    pub fn is_live(&self) -> bool {
        self.answered && self.sockets.is_open()
    }

    /// True if the watch is live, and its last message certainly arrived less than [`RECENT`] ago.
    pub(super) fn is_current(&self) -> bool {
        self.is_live() && self.clock.at().since(self.received) < RECENT
    }

    /// Makes the watch ignore panics of the hook. See [`Hook`](super::Hook).
    pub(super) fn catch_panics(&mut self) {
        self.sockets.catch_panics();
    }

    /// Excludes most of the pause since the last call from the clock of the state machine, unless
    /// the watch is connected. A connection attempt makes progress only during calls. If its time
    /// limit included the pauses, a caller with long pauses between short calls would never be
    /// connected. Once the watch is connected, the whole pause counts, because heartbeats also
    /// arrive during a pause.
    fn skip_pause(&mut self) {
        if !self.is_live() {
            let pause = self.now().since(self.paused).get();
            let skipped = pause.saturating_sub(self.pause_max.get());
            self.skipped = Micros::new(self.skipped.get() + skipped);
        }
    }

    /// The current time of the state machine, which does not include the skipped pauses.
    fn now(&self) -> Instant {
        let micros = self.clock.at().as_micros();
        Instant::from_micros(micros.saturating_sub(self.skipped.get()))
    }

    fn wait(&mut self, longest: Duration) -> Result<Option<Heard>, ClientError> {
        let until = StdInstant::now().checked_add(longest);
        loop {
            if let Some(heard) = self.heard.pop_front() {
                return Ok(Some(heard));
            }
            // Check for a cancellation before waiting: its wake-up may have interrupted an earlier
            // wait, and would then not interrupt this one.
            if self.is_cancelled() {
                return Ok(None);
            }
            let left = until.map(|until| until.saturating_duration_since(StdInstant::now()));
            let due = self.machine.deadline().since(self.now());
            let due = Duration::from_micros(due.get());
            let events = self.sockets.wait(Some(left.map_or(due, |left| left.min(due))));
            // The messages in `events` arrived at an unknown time after the end of the previous
            // wait.
            let before = std::mem::replace(&mut self.polled, self.clock.at());
            let mut refusal = None;
            for news in events.map_err(ClientError::sockets)? {
                if let News::Event(Event::Received { .. }) = &news {
                    self.received = before;
                }
                match news {
                    News::Event(event) => self.handle(event),
                    News::Progress(conn) => self.machine.progressed(self.now(), conn),
                    News::Connected(conn, ensemble) => self.drive(|machine, now, out, heard| {
                        machine.connected_to(now, conn, ensemble, out, heard);
                    }),
                    News::MixedEnsembles(nodes) => refusal = Some(nodes),
                }
            }
            if let Some(nodes) = refusal {
                return Err(ClientError::MixedEnsembles(nodes));
            }
            self.handle(Event::Tick);
            if left == Some(Duration::ZERO) && self.heard.is_empty() {
                return Ok(None);
            }
        }
    }

    /// The reason why the watch cannot report anything: no endpoint can be reached, or no node
    /// accepts the watch. `None` if the watch works.
    pub fn trouble(&self) -> Option<ClientError> {
        let failure = self.sockets.endpoints().early_failure();
        match self.machine.refused() {
            _ if failure.is_some() => failure,
            None => None,
            Some(End::Refused(why)) => Some(ClientError::Refused(*why)),
            Some(End::Invalid(why)) => Some(ClientError::Invalid(why.clone())),
            Some(End::Unknown | End::Done { .. }) => Some(ClientError::Unknown),
        }
    }

    fn handle(&mut self, event: Event<Op, Answer>) {
        self.answered |= matches!(event, Event::Received { .. });
        self.drive(|machine, now, out, heard| machine.handle(now, event, out, heard));
    }

    fn drive(
        &mut self,
        step: impl FnOnce(&mut Watcher, Instant, &mut Vec<Action<Op, Answer>>, &mut Vec<Heard>),
    ) {
        let (mut actions, mut heard) = (Vec::new(), Vec::new());
        let now = self.now();
        step(&mut self.machine, now, &mut actions, &mut heard);
        heard.iter_mut().for_each(|heard| self.prefix.leave_heard(heard));
        self.heard.extend(heard);
        for action in actions {
            match action {
                Action::Connect { conn, endpoint } => self.sockets.connect(conn, endpoint),
                Action::Close(conn) => self.sockets.close(conn),
                Action::Send { conn, id, op, wait } => {
                    self.answered = false;
                    let timeout_ms = u32::try_from(wait.get() / 1000).unwrap_or(u32::MAX);
                    self.sockets.send(conn, &ClientRequest { id: id.get(), timeout_ms, op });
                }
                Action::Done { .. } => {}
            }
        }
    }
}

impl Iterator for Watching {
    type Item = Result<Heard, ClientError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_within(Duration::MAX).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sockets::tests::serve_answer;
    use std::io::ErrorKind;
    use std::net::TcpListener;
    use std::thread;
    use zabkeeper_core::store::{Changes, Path, Reach, Then};

    fn watch(node: &TcpListener) -> Watching {
        watch_with(ClientOptions::new(vec![node.local_addr().unwrap().to_string()]))
    }

    fn watch_with(options: ClientOptions) -> Watching {
        let watch = Watch { path: Path::root(), reach: Reach::Subtree, values: false };
        Watching::new(options, watch, None).unwrap()
    }

    #[test]
    fn a_watch_is_connected_even_if_its_caller_never_waits() {
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut options = ClientOptions::new(vec![node.local_addr().unwrap().to_string()]);
        // With a timeout of 100 ms, the time limit for opening a connection is 50 ms.
        options.timeout = Duration::from_millis(100);
        thread::spawn(move || {
            for stream in node.incoming().flatten() {
                let answer = Answer::Changes(Changes { told: Vec::new(), then: Then::Live });
                thread::spawn(move || serve_answer(stream, &answer));
            }
        });
        let mut watching = watch_with(options);
        let heard = (0..100).find_map(|_| {
            // Between two calls, the caller works for longer than the time limit for opening a
            // connection.
            thread::sleep(Duration::from_millis(60));
            watching.next_within(Duration::ZERO).unwrap()
        });
        assert_eq!(heard, Some(Heard::Upto(Revision::new(1))));
        assert!(watching.is_live());
    }

    #[test]
    fn a_cancelled_watch_returns_its_last_report_and_ends_without_waiting() {
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        node.set_nonblocking(true).unwrap();
        let mut watching = watch(&node);
        watching.heard.push_back(Heard::Whole);
        watching.canceller().cancel();
        assert_eq!(watching.next(), Some(Ok(Heard::Whole)));
        assert_eq!(watching.next(), None);
        // If the watch had waited for a report, it would have opened a connection.
        assert_eq!(node.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }

    #[test]
    fn a_watch_whose_connections_are_closed_reports_no_time_limit() {
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut watching = watch(&node);
        thread::spawn(move || node.incoming().for_each(drop));
        let trouble = loop {
            assert_eq!(watching.next_within(Duration::from_millis(10)), Ok(None));
            if let Some(trouble) = watching.trouble() {
                break trouble;
            }
        };
        assert!(matches!(trouble, ClientError::Unreachable(_)), "{trouble}");
    }
}
