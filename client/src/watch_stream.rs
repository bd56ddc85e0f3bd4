//! Watches keys for changes.

use crate::error::ClientError;
use crate::member_cache::MemberCache;
use crate::net::clock::Clock;
use crate::options::{ClientOptions, Options};
use crate::prefix::Prefix;
use crate::random;
use crate::sockets::{SocketEvent, SocketSet};
use crate::trace::Counters;
use mio::Waker;
use rand::RngExt;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant as StdInstant};
use zabkeeper_core::types::{ClusterId, Instant, Micros, Revision};
use zabkeeper_tree::api::{Op, Path, Refusal, RequestResult, Response, Watch};
use zabkeeper_tree::client::{Action, Event, Position, WatchEvent, Watcher};

/// While a watch is not connected, each pause between two calls of [`WatchStream::next_within`]
/// counts as at most 1 / `CALLER_PAUSE_LIMIT_DIVISOR` of the time limit for opening a connection.
/// So the watch can connect even if its caller makes only short calls with long pauses.
const CALLER_PAUSE_LIMIT_DIVISOR: u64 = 5;

/// If no message has arrived for this time, the watch may be outdated. Nodes send a heartbeat every
/// two seconds.
const MAX_MESSAGE_AGE: Micros = Micros::millis(3_000);

/// A watch, which reports all changes in order. If it has missed changes, for example because it
/// was disconnected for too long, it reports [`WatchEvent::Lost`] and then the current state.
///
/// The watch has its own connection. If this connection is lost, the watch continues at another
/// node.
///
/// ```no_run
/// use zabkeeper_client::api::{Path, Watch, WatchScope};
/// use zabkeeper_client::{Options, WatchEvent, WatchStream};
///
/// let watch = Watch { path: Path::parse("app")?, scope: WatchScope::Subtree, values: true };
/// for event in WatchStream::open(Options::new("127.0.0.1:4213")?, watch, None)? {
///     if let WatchEvent::Changes(changes) = event? {
///         for effect in changes.effects.iter() {
///             println!("{} {}", changes.revision, effect.path());
///         }
///     }
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct WatchStream {
    watcher: Watcher,
    sockets: SocketSet,
    clock: Clock,
    pending_events: VecDeque<WatchEvent>,
    prefix: Prefix,
    is_cancelled: Arc<AtomicBool>,
    /// True if the latest request to a node was answered.
    is_request_answered: bool,
    /// The time at which the last call of [`WatchStream::next_within`] ended.
    last_call_ended_at: Instant,
    /// While the watch is not connected, a pause between two calls advances the clock of the state
    /// machine by at most this time.
    max_counted_caller_pause: Micros,
    /// Total time that is excluded from the clock of the state machine. See
    /// [`WatchStream::exclude_caller_pause_from_clock`].
    excluded_pause_time: Micros,
    /// The time at which the last wait for events ended.
    last_poll_at: Instant,
    /// Earliest time at which the last message can have arrived. The exact time is unknown.
    last_message_at: Instant,
}

/// Ends a [`WatchStream`] from another thread.
#[derive(Clone, Debug)]
pub struct Canceller {
    is_cancelled: Arc<AtomicBool>,
    waker: Arc<Waker>,
}

impl Canceller {
    /// Ends the watch. Its iterator then returns `None`.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
        // An error means that the watch has already been dropped.
        let _ = self.waker.wake();
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }
}

impl WatchStream {
    /// Starts a watch that reports all changes after `position`. If the position belongs to another
    /// ensemble, the watch first reports [`WatchEvent::Lost`] and the current state. Without a
    /// position, it starts at the current revision, which it first reports as [`WatchEvent::Upto`].
    pub fn open(
        options: Options,
        watch: Watch,
        position: Option<Position>,
    ) -> Result<Self, ClientError> {
        Self::start_with(options, watch, position, &MemberCache::new())
    }

    /// Like [`WatchStream::open`], with [`ClientOptions`] and a revision.
    ///
    /// A revision does not identify its ensemble. If the ensemble may be replaced by a new one,
    /// save [`WatchStream::position`] instead, and continue with [`WatchStream::resume`].
    pub fn new(
        options: ClientOptions,
        watch: Watch,
        after: Option<Revision>,
    ) -> Result<Self, ClientError> {
        let position = after.map(|after| Position::new(after, None));
        Self::start_with(options, watch, position, &MemberCache::new())
    }

    /// Like [`WatchStream::open`], with [`ClientOptions`].
    pub fn resume(
        options: ClientOptions,
        watch: Watch,
        position: Position,
    ) -> Result<Self, ClientError> {
        Self::start_with(options, watch, Some(position), &MemberCache::new())
    }

    /// Like [`WatchStream::open`], but shares what it learns about the ensemble with other clients.
    pub fn start_with(
        options: impl Into<Options>,
        mut watch: Watch,
        position: Option<Position>,
        cache: &MemberCache,
    ) -> Result<Self, ClientError> {
        let options = options.into();
        let sockets = SocketSet::open(&options, cache)?;
        let config = options.state_machine_config();
        let prefix = Prefix::new(options.prefix);
        prefix.add_to_path(&mut watch.path)?;
        let max_counted_pause =
            Micros::new(config.connect_timeout.get() / CALLER_PAUSE_LIMIT_DIVISOR);
        let seed = random::new_rng().random();
        let now = Instant::default();
        let watcher = match position {
            Some(position) => Watcher::resume(config, watch, position, seed, now),
            None => Watcher::new(config, watch, None, seed, now),
        };
        Ok(Self {
            watcher,
            sockets,
            clock: Clock::start(),
            pending_events: VecDeque::new(),
            prefix,
            is_cancelled: Arc::default(),
            is_request_answered: false,
            last_call_ended_at: now,
            last_poll_at: now,
            last_message_at: now,
            max_counted_caller_pause: max_counted_pause,
            excluded_pause_time: Micros::default(),
        })
    }

    /// See [`Watcher::list_names_first`]. The watch holds back its events during that listing,
    /// because a slow caller would delay it until changes are lost.
    #[doc(hidden)]
    pub const fn list_names_first(&mut self) {
        self.watcher.list_names_first();
    }

    /// Returns a handle with which another thread can end this watch.
    pub fn canceller(&self) -> Canceller {
        Canceller { is_cancelled: Arc::clone(&self.is_cancelled), waker: self.sockets.waker() }
    }

    /// True once a [`Canceller`] has ended this watch.
    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    /// The counters of this watch, which any thread can read. `begun`, `ended`, `failed` and
    /// `retries` stay 0, because they count only the requests of a client.
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.sockets.tracer().counters)
    }

    /// The revision of [`WatchStream::position`].
    pub fn last_revision(&self) -> Option<Revision> {
        self.position().map(Position::revision)
    }

    /// The position from which another watch can continue: this watch has returned all changes up
    /// to it. `None` while the watch reads the current state, or has events that it has not
    /// returned yet. If the watch was started without a revision, also `None` before its first
    /// event.
    pub fn position(&self) -> Option<Position> {
        self.watcher.position().filter(|_| self.pending_events.is_empty())
    }

    /// The ensemble that is watched. `None` until a node has identified it.
    pub const fn ensemble(&self) -> Option<ClusterId> {
        self.watcher.ensemble()
    }

    /// The first 100 keys that the latest current state has omitted, with the keys below them,
    /// because an ACL forbids the client to read them. Complete at [`WatchEvent::Whole`].
    pub fn protected_keys(&self) -> Vec<Path> {
        let mut keys = self.watcher.protected_keys().to_vec();
        keys.iter_mut().for_each(|key| self.prefix.strip_from_path(key));
        keys
    }

    /// True if a [`WatchEvent::Lost`] has not been returned yet. [`WatchStream::protected_keys`]
    /// then already belongs to the state that follows it.
    #[doc(hidden)]
    pub fn has_pending_gap(&self) -> bool {
        self.pending_events.iter().any(|event| matches!(event, WatchEvent::Lost(_)))
    }

    /// Waits up to `timeout` for the next event. Returns `None` if there is none in this time.
    /// Fails if the endpoints belong to different ensembles, or with a
    /// [denial](ClientError::is_denial). A further call tries again.
    pub fn next_within(&mut self, timeout: Duration) -> Result<Option<WatchEvent>, ClientError> {
        self.next_observed_within(timeout, |_| {})
    }

    /// Like [`Iterator::next`], but calls `observe` before each wait for the sockets.
    pub(crate) fn next_with_observer(
        &mut self,
        observe: impl Fn(&Self),
    ) -> Option<Result<WatchEvent, ClientError>> {
        self.next_observed_within(Duration::MAX, observe).transpose()
    }

    fn next_observed_within(
        &mut self,
        timeout: Duration,
        observe: impl Fn(&Self),
    ) -> Result<Option<WatchEvent>, ClientError> {
        self.exclude_caller_pause_from_clock();
        let result = self.wait_for_event(timeout, observe);
        self.last_call_ended_at = self.now();
        result
    }

    /// True if the watch reports all changes: a node has accepted it, and is still connected.
    pub fn is_live(&self) -> bool {
        self.is_request_answered && self.sockets.is_open() && !self.watcher.is_listing_names()
    }

    /// True if the watch is live, and its last message certainly arrived less than
    /// [`MAX_MESSAGE_AGE`] ago.
    pub(super) fn is_up_to_date(&self) -> bool {
        self.is_live() && self.clock.monotonic().since(self.last_message_at) < MAX_MESSAGE_AGE
    }

    /// Makes the watch ignore panics of the hook. See [`Hook`](super::Hook).
    pub(super) fn catch_hook_panics(&mut self) {
        self.sockets.catch_hook_panics();
    }

    /// Excludes most of the pause since the last call from the clock of the state machine, unless
    /// the watch is connected. A connection attempt makes progress only during calls. If its time
    /// limit included the pauses, a caller with long pauses between short calls would never be
    /// connected. Once the watch is connected, the whole pause counts, because heartbeats also
    /// arrive during a pause.
    fn exclude_caller_pause_from_clock(&mut self) {
        if !self.is_live() {
            let pause = self.now().since(self.last_call_ended_at).get();
            let skipped = pause.saturating_sub(self.max_counted_caller_pause.get());
            self.excluded_pause_time = Micros::new(self.excluded_pause_time.get() + skipped);
        }
    }

    /// The current time of the state machine, which does not include the skipped pauses.
    fn now(&self) -> Instant {
        let micros = self.clock.monotonic().as_micros();
        Instant::from_micros(micros.saturating_sub(self.excluded_pause_time.get()))
    }

    fn has_event(&self) -> bool {
        !self.pending_events.is_empty() && !self.watcher.is_listing_names()
    }

    fn wait_for_event(
        &mut self,
        timeout: Duration,
        observe: impl Fn(&Self),
    ) -> Result<Option<WatchEvent>, ClientError> {
        let deadline = StdInstant::now().checked_add(timeout);
        loop {
            if self.has_event() {
                return Ok(self.pending_events.pop_front());
            }
            // Check for a cancellation before waiting: its wake-up may have interrupted an earlier
            // wait, and would then not interrupt this one.
            if self.is_cancelled() {
                return Ok(None);
            }
            observe(self);
            let remaining =
                deadline.map(|deadline| deadline.saturating_duration_since(StdInstant::now()));
            let timer = self.watcher.deadline().since(self.now());
            let timer = Duration::from_micros(timer.get());
            let socket_events =
                self.sockets.wait(Some(remaining.map_or(timer, |remaining| remaining.min(timer))));
            // The messages in `socket_events` arrived at an unknown time after the end of the
            // previous wait.
            let previous_poll_at =
                std::mem::replace(&mut self.last_poll_at, self.clock.monotonic());
            let socket_events = socket_events.map_err(ClientError::from_poll_error)?;
            self.handle_socket_events(socket_events, previous_poll_at)?;
            self.handle(Event::Tick);
            if remaining == Some(Duration::ZERO) && !self.has_event() {
                return Ok(None);
            }
        }
    }

    fn handle_socket_events(
        &mut self,
        socket_events: Vec<SocketEvent>,
        previous_poll_at: Instant,
    ) -> Result<(), ClientError> {
        let mut mixed_ensembles = None;
        let mut may_be_denied = false;
        for socket_event in socket_events {
            match socket_event {
                SocketEvent::Event(event) => {
                    if let Event::Received { .. } = event {
                        self.last_message_at = previous_poll_at;
                    }
                    may_be_denied = true;
                    self.handle(event);
                }
                SocketEvent::Denied(conn, reason) => {
                    may_be_denied = true;
                    self.run_watcher(|watcher, now, out, events| {
                        watcher.on_handshake_refused(now, conn, reason, out, events);
                    });
                }
                SocketEvent::Progress(conn) => self.watcher.on_transfer_progress(self.now(), conn),
                SocketEvent::Connected(conn, ensemble) => {
                    self.run_watcher(|watcher, now, out, events| {
                        watcher.on_connected(now, conn, ensemble, out, events);
                    })
                }
                SocketEvent::MixedEnsembles(nodes) => mixed_ensembles = Some(nodes),
            }
        }
        if let Some(nodes) = mixed_ensembles {
            return Err(ClientError::MixedEnsembles(nodes));
        }
        match self.denial() {
            Some(denial) if may_be_denied => Err(denial),
            _ => Ok(()),
        }
    }

    /// Other endpoints may accept credentials that one node has refused, but not grant permissions
    /// that it has refused.
    fn denial(&self) -> Option<ClientError> {
        let error = self.sockets.endpoints().fail_fast_error().filter(ClientError::is_denial);
        error.or_else(|| self.failure().filter(|error| *error == ClientError::PermissionDenied))
    }

    /// The reason why the watch cannot report anything: no endpoint can be reached, or no node
    /// accepts the watch. `None` if the watch works.
    pub fn failure(&self) -> Option<ClientError> {
        if let Some(error) = self.sockets.endpoints().fail_fast_error() {
            return Some(error);
        }
        match self.watcher.last_refusal() {
            None => None,
            Some(RequestResult::Refused(reason @ Refusal::AuthenticationRequired)) => {
                Some(self.sockets.endpoints().denial().unwrap_or((*reason).into()))
            }
            Some(RequestResult::Refused(reason)) => Some((*reason).into()),
            Some(RequestResult::Invalid(reason)) => Some(ClientError::Invalid(reason.clone())),
            Some(RequestResult::Done { response: Response::PermissionDenied, .. }) => {
                Some(ClientError::PermissionDenied)
            }
            Some(RequestResult::Unknown | RequestResult::Done { .. }) => Some(ClientError::Unknown),
        }
    }

    fn handle(&mut self, event: Event<Op, Response>) {
        if matches!(event, Event::Received { .. }) {
            self.is_request_answered = true;
        }
        self.run_watcher(|watcher, now, out, events| watcher.handle(now, event, out, events));
    }

    fn run_watcher(
        &mut self,
        step: impl FnOnce(&mut Watcher, Instant, &mut Vec<Action<Op, Response>>, &mut Vec<WatchEvent>),
    ) {
        let mut actions = Vec::new();
        let mut events = Vec::new();
        let now = self.now();
        step(&mut self.watcher, now, &mut actions, &mut events);
        for mut event in events {
            self.prefix.strip_from_watch_event(&mut event);
            self.pending_events.push_back(event);
        }
        for action in actions {
            match action {
                Action::Connect { conn, endpoint } => self.sockets.connect(conn, endpoint),
                Action::Close(conn) => self.sockets.close(conn),
                Action::Send { conn, id, op, timeout: node_timeout } => {
                    self.is_request_answered = false;
                    self.sockets.send(conn, id, op, node_timeout);
                }
                Action::Done { .. } => {}
            }
        }
    }
}

impl Iterator for WatchStream {
    type Item = Result<WatchEvent, ClientError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_within(Duration::MAX).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sockets::tests::serve_response;
    use std::assert_matches;
    use std::io::ErrorKind;
    use std::net::TcpListener;
    use std::thread;
    use zabkeeper_tree::api::{Path, WatchReport, WatchScope, WatchStatus};

    fn watch_at(listener: &TcpListener) -> WatchStream {
        watch_with(ClientOptions::new(vec![listener.local_addr().unwrap().to_string()]))
    }

    fn watch_with(options: ClientOptions) -> WatchStream {
        let watch = Watch { path: Path::root(), scope: WatchScope::Subtree, values: false };
        WatchStream::new(options, watch, None).unwrap()
    }

    #[test]
    fn a_watch_is_connected_even_if_its_caller_never_waits() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut options = ClientOptions::new(vec![listener.local_addr().unwrap().to_string()]);
        // With a timeout of 100 ms, the time limit for opening a connection is 50 ms.
        options.timeout = Duration::from_millis(100);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let response = Response::Changes(WatchReport {
                    changes: Vec::new(),
                    status: WatchStatus::Live,
                });
                thread::spawn(move || serve_response(stream, &response));
            }
        });
        let mut stream = watch_with(options);
        let event = (0..100).find_map(|_| {
            // Between two calls, the caller works for longer than the time limit for opening a
            // connection.
            thread::sleep(Duration::from_millis(60));
            stream.next_within(Duration::ZERO).unwrap()
        });
        assert_eq!(event, Some(WatchEvent::Upto(Revision::new(1))));
        assert!(stream.is_live());
    }

    #[test]
    fn a_cancelled_watch_returns_its_last_event_and_ends_without_waiting() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let mut stream = watch_at(&listener);
        stream.pending_events.push_back(WatchEvent::Whole);
        stream.canceller().cancel();
        assert_eq!(stream.next(), Some(Ok(WatchEvent::Whole)));
        assert_eq!(stream.next(), None);
        // If the watch had waited for an event, it would have opened a connection.
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }

    #[test]
    fn closed_connections_are_reported_as_unreachable() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut stream = watch_at(&listener);
        thread::spawn(move || listener.incoming().for_each(drop));
        let error = loop {
            assert_eq!(stream.next_within(Duration::from_millis(10)), Ok(None));
            if let Some(error) = stream.failure() {
                break error;
            }
        };
        assert_matches!(error, ClientError::Unreachable(_), "{error}");
    }
}
