//! Acquires a key that exists as long as a session, and watches it.

use crate::error::ClientError;
use crate::member_cache::MemberCache;
use crate::operations::Operations;
use crate::options::{Options, SessionOptions};
use crate::shared_client::SharedClient;
use crate::watch_stream::WatchStream;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{Payload, ReadLevel, RefuseReason, Revision};
use zabkeeper_tree::api::{CreateMode, KeyValue, Path, RejectReason, Watch, WatchScope};
use zabkeeper_tree::client::{Position, SessionState, WatchEvent};

/// Timeout of the lock's session if the options do not set one.
const DEFAULT_SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which the caller is asked whether to continue waiting. Also the pause after a failed
/// attempt to acquire the lock.
pub(super) const WAIT_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which the key is read while another client holds the lock. Normally, the watch
/// reports the release earlier.
pub(super) const HOLDER_READ_INTERVAL: Duration = Duration::from_secs(2);

/// Interval at which [`HeldKey::is_held`] checks the lease while it waits. Also the time limit for
/// reading the lock's key, which is necessary only if the watch may have missed the loss of the
/// lock.
pub(super) const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time to wait until the watch on an acquired lock is connected.
const WATCH_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for which dropping a lock blocks. It is long enough for the election of a leader.
pub(super) const MAX_DROP_WAIT: Duration = Duration::from_secs(2);

/// A key with a session of its own. Dropping this value ends the session.
#[derive(Debug)]
pub(super) struct HeldKey {
    client: SharedClient,
    is_released: bool,
    watch_stream: WatchStream,
    path: Path,
    fencing_token: Revision,
    is_lost: bool,
    /// True if the key must be read, because the events of the watch do not show whether the lock
    /// is lost.
    needs_ownership_check: bool,
    /// The time at which the last read of the key ended.
    last_read_at: Option<Instant>,
}

/// The reason why a lock could not be acquired yet.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum BlockReason {
    /// Another client holds the lock. Contains the key with the value that the holder has set.
    Held(KeyValue),
    /// The last attempt failed. The client tries again.
    Failed(ClientError),
    /// The lock is free, but an earlier [fair](Options::fair_locks) waiter goes first. Contains the
    /// ticket directly before this client's, with the value that its waiter has set.
    Queued(KeyValue),
}

impl HeldKey {
    /// See [`Lock::acquire_while`](super::Lock::acquire_while). Once `is_cancelled` returns true,
    /// no further attempt to create the key begins.
    pub(super) fn acquire(
        options: Options,
        path: &Path,
        value: Payload,
        cache: &MemberCache,
        mut keep_waiting: impl FnMut(&BlockReason) -> bool,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Option<Self>, ClientError> {
        let mut watch_stream = watch_key(&options, path, None, cache)?;
        let mut client = start_session_client(&options, cache)?;
        while !is_cancelled() {
            let blocked = match try_create(&mut client, path, &value, &is_cancelled) {
                Ok(CreateResult::Created(token)) => {
                    return Self::start(client, &options, path, token, cache).map(Some);
                }
                Ok(CreateResult::Exists(holder)) => BlockReason::Held(holder),
                Ok(CreateResult::Cancelled) => break,
                Err(error) => BlockReason::Failed(error),
            };
            let max_wait = match &blocked {
                BlockReason::Failed(error) if is_permanent(error) => return Err(error.clone()),
                BlockReason::Failed(_) => WAIT_POLL_INTERVAL,
                BlockReason::Held(_) | BlockReason::Queued(_) => HOLDER_READ_INTERVAL,
            };
            let mut should_wait = || !is_cancelled() && keep_waiting(&blocked);
            let should_continue = wait_for_release(&mut watch_stream, max_wait, &mut should_wait)?;
            // Despite the error, the key may have been created in this session. Ending the session
            // deletes it, and the next attempt uses a new session.
            if let BlockReason::Failed(ClientError::Unknown | ClientError::Session(_)) = blocked {
                let _ = client.end_session();
                client = start_session_client(&options, cache)?;
            }
            match blocked {
                _ if should_continue => {}
                BlockReason::Held(_) | BlockReason::Queued(_) => return Ok(None),
                BlockReason::Failed(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Begins to watch a key that `client` has created at the revision `token`.
    pub(super) fn start(
        mut client: SharedClient,
        options: &Options,
        path: &Path,
        token: Revision,
        cache: &MemberCache,
    ) -> Result<Self, ClientError> {
        // The watch begins just before the creation of the key. So it reports the creation and all
        // later changes, but not the deletion of the previous holder's key.
        let position = Position::new(Revision::new(token.get() - 1), None);
        match watch_key(options, path, Some(position), cache) {
            Ok(watch_stream) => {
                let mut key = Self::new(client, watch_stream, path.clone(), token);
                key.wait_until_watch_connected();
                Ok(key)
            }
            Err(error) => {
                let _ = client.end_session();
                Err(error)
            }
        }
    }

    fn new(
        client: SharedClient,
        watch_stream: WatchStream,
        path: Path,
        fencing_token: Revision,
    ) -> Self {
        Self {
            client,
            is_released: false,
            watch_stream,
            path,
            fencing_token,
            is_lost: false,
            needs_ownership_check: false,
            last_read_at: None,
        }
    }

    /// Waits for the first event of the watch, so that the watch is connected. Later calls of
    /// [`HeldKey::is_held`] then need not read the key.
    fn wait_until_watch_connected(&mut self) {
        if let Ok(Some(event)) = self.watch_stream.next_within(WATCH_CONNECT_TIMEOUT) {
            self.on_watch_event(&event);
        }
    }

    pub(super) const fn client(&self) -> &SharedClient {
        &self.client
    }

    /// True if the key is certainly lost. After an expired lease, the session may still be renewed.
    pub(super) fn is_lost(&self) -> bool {
        self.is_lost || matches!(self.client.session(), Some(SessionState::Ended(_)))
    }

    pub(super) const fn token(&self) -> Revision {
        self.fencing_token
    }

    pub(super) fn lease_expiry(&self) -> Option<Instant> {
        self.client.lease_expiry().filter(|_| !self.is_lost)
    }

    pub(super) fn is_held(&mut self, duration: Duration) -> bool {
        let deadline = Instant::now().checked_add(duration);
        while let Some(lease_expiry) = self.lease_expiry() {
            // Wait at most until the lease ends. Usually, a keepalive has renewed the lease by
            // then. Interrupt the wait regularly to check the lease: while the machine is
            // suspended, the wait's timer stops, but the session's timeout continues.
            let wake_at = deadline.map_or(lease_expiry, |deadline| deadline.min(lease_expiry));
            let remaining =
                wake_at.saturating_duration_since(Instant::now()).min(LEASE_CHECK_INTERVAL);
            match self.watch_stream.next_within(remaining) {
                Ok(Some(event)) => {
                    self.on_watch_event(&event);
                    continue;
                }
                Ok(None) => {}
                Err(_) => {
                    self.needs_ownership_check = true;
                    std::thread::sleep(remaining);
                }
            }
            // If the session may have expired during the wait, the lock counts as lost, and the key
            // need not be read.
            if self.lease_expiry().is_some()
                && (self.needs_ownership_check || self.may_have_missed_change())
            {
                self.verify_key();
            }
            if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                break;
            }
        }
        self.lease_expiry().is_some()
    }

    /// Updates `is_lost` and `needs_ownership_check` after an event of the watch.
    fn on_watch_event(&mut self, event: &WatchEvent) {
        match event {
            // The first event is the creation of the key.
            WatchEvent::Changes(changes) if changes.revision == self.fencing_token => {}
            WatchEvent::Changes(changes) if changes.effects.iter().any(|it| it.after.is_none()) => {
                self.is_lost = true;
            }
            // The change may be a transaction that deleted the key and created it again. So the key
            // must be read.
            WatchEvent::Changes(_) => self.needs_ownership_check = true,
            // After the watch has missed changes, it reports the current state. An empty event has
            // two possible reasons: the key does not exist, or the watch has already reported a
            // newer change of the key. So the key must be read.
            WatchEvent::State(keys) if keys.is_empty() => self.needs_ownership_check = true,
            WatchEvent::State(keys) => {
                if !keys.iter().any(|it| self.is_own_key(it)) {
                    self.is_lost = true;
                }
            }
            WatchEvent::Upto(_) | WatchEvent::Lost(_) | WatchEvent::Whole => {}
        }
    }

    /// True if the watch may have missed a change, and the key was not read recently.
    fn may_have_missed_change(&self) -> bool {
        !self.watch_stream.is_up_to_date()
            && self.last_read_at.is_none_or(|at| at.elapsed() >= LEASE_CHECK_INTERVAL)
    }

    /// Reads the key to find out whether it is still the one that this lock has created. Gives up
    /// at the end of the lease, because the caller must then learn immediately that the lock may be
    /// lost.
    fn verify_key(&mut self) {
        let lease =
            self.lease_expiry().map(|expiry| expiry.saturating_duration_since(Instant::now()));
        let mut client = self.client.clone();
        client.set_timeout(
            lease.map_or(LEASE_CHECK_INTERVAL, |remaining| remaining.min(LEASE_CHECK_INTERVAL)),
        );
        if let Ok(read) = client.get(&self.path, ReadLevel::Linearizable) {
            if !read.answer.is_some_and(|it| self.is_own_key(&it)) {
                self.is_lost = true;
            }
            self.needs_ownership_check = false;
        }
        self.last_read_at = Some(Instant::now());
    }

    fn is_own_key(&self, key_value: &KeyValue) -> bool {
        key_value.stat.created == self.fencing_token
    }

    /// Ends the session. Without `timeout`, the client's time limit applies.
    pub(super) fn release(&mut self, timeout: Option<Duration>) -> Result<(), ClientError> {
        self.is_released = true;
        if let Some(timeout) = timeout {
            self.client.set_timeout(timeout);
        }
        self.client.end_session()
    }
}

impl Drop for HeldKey {
    fn drop(&mut self) {
        if !self.is_released {
            self.client.discard_session(MAX_DROP_WAIT);
        }
    }
}

enum CreateResult {
    Created(Revision),
    Exists(KeyValue),
    Cancelled,
}

fn try_create(
    client: &mut SharedClient,
    path: &Path,
    value: &Payload,
    is_cancelled: impl Fn() -> bool,
) -> Result<CreateResult, ClientError> {
    loop {
        let read = client.get(path, ReadLevel::Linearizable)?;
        if let Some(holder) = read.answer {
            return Ok(CreateResult::Exists(holder));
        }
        // The read can last as long as an outage. A key that is created after that would announce a
        // leader or a service that has given up long ago.
        if is_cancelled() {
            return Ok(CreateResult::Cancelled);
        }
        match client.create_with_mode(path, value.clone(), CreateMode::Ephemeral) {
            Ok(written) => return Ok(CreateResult::Created(written.revision)),
            // Another client has just acquired the lock. The next read returns that client's value.
            Err(ClientError::Rejected(RejectReason::Exists)) => {}
            Err(error) => return Err(error),
        }
    }
}

pub(super) fn watch_key(
    options: &Options,
    path: &Path,
    position: Option<Position>,
    cache: &MemberCache,
) -> Result<WatchStream, ClientError> {
    let watch = Watch { path: path.clone(), scope: WatchScope::Node, values: false };
    WatchStream::start_with(options.clone(), watch, position, cache)
}

pub(super) fn start_session_client(
    options: &Options,
    cache: &MemberCache,
) -> Result<SharedClient, ClientError> {
    let mut options = options.clone();
    let timeout = session_timeout(&options);
    // An ended session cannot be used again, so each attempt has its own session.
    options.session = Some(SessionOptions::new(timeout));
    SharedClient::start_with(options, cache)
}

pub(super) fn session_timeout(options: &Options) -> Duration {
    let client_timeout = options.session.as_ref().map(|session| session.timeout);
    options.lock_session_timeout.or(client_timeout).unwrap_or(DEFAULT_SESSION_TIMEOUT)
}

/// True if another attempt would fail for the same reason.
pub(super) fn is_permanent(error: &ClientError) -> bool {
    error.is_denial()
        || matches!(
            error,
            ClientError::Rejected(_)
                | ClientError::Options(_)
                | ClientError::TooLarge { .. }
                | ClientError::Invalid(_)
                | ClientError::MixedEnsembles(_)
                | ClientError::Refused(RefuseReason::TooLarge | RefuseReason::Unsupported)
        )
}

/// Waits until the lock may be free, or the next attempt is due. Returns false if the caller does
/// not want to wait any longer.
pub(super) fn wait_for_release(
    watch_stream: &mut WatchStream,
    max_wait: Duration,
    keep_waiting: &mut impl FnMut() -> bool,
) -> Result<bool, ClientError> {
    let started_at = Instant::now();
    loop {
        if !keep_waiting() {
            return Ok(false);
        }
        match watch_stream.next_within(WAIT_POLL_INTERVAL)? {
            Some(WatchEvent::Changes(changes))
                if changes.effects.iter().all(|it| it.after.is_some()) => {}
            None | Some(WatchEvent::Upto(_)) => {}
            Some(_) => return Ok(true),
        }
        if started_at.elapsed() >= max_wait {
            return Ok(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sockets::tests::serve_with;
    use std::net::TcpListener;
    use std::thread;
    use zabkeeper_core::types::{SessionId, WallTime};
    use zabkeeper_tree::api::{
        Attachment, Command, Op, Query, Refusal, RequestResult, Response, SessionInfo, Stat,
    };

    /// Starts a simulated node, and returns options for its clients. The node opens sessions, and
    /// answers reads of a key with `key_value`, but never answers a watch. If `refusal` is given,
    /// the node refuses all writes for this reason.
    fn start_fake_node(key_value: Option<KeyValue>, refusal: Option<Refusal>) -> Options {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let options = Options::from_endpoints(vec![listener.local_addr().unwrap().to_string()]);
        let attachment = Attachment { session: SessionId::new(1), since: Revision::new(1) };
        let opened_at = WallTime::from_millis(0);
        let info = SessionInfo { attachment, opened_at, timeout: 10_000, last: 0, keys: 1 };
        let done = |response| Some(RequestResult::Done { revision: Revision::new(1), response });
        let respond = move |op: &Op| match op {
            Op::Read { query: Query::Watch { .. }, .. } => None,
            Op::Read { query: Query::Get { .. }, .. } => {
                done(Response::KeyValue(key_value.clone()))
            }
            Op::Write(Command::Sequenced(..)) if refusal.is_some() => {
                refusal.map(RequestResult::Refused)
            }
            _ => done(Response::Session(Ok(info))),
        };
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let respond = respond.clone();
                thread::spawn(move || serve_with(stream, respond));
            }
        });
        options
    }

    /// Returns a lock with this fencing token. Its client uses a simulated node.
    fn lock_with_token(token: Revision, key_value: Option<KeyValue>) -> HeldKey {
        let options = start_fake_node(key_value, None);
        let path = Path::root();
        let watch = Watch { path: path.clone(), scope: WatchScope::Node, values: false };
        let watch_stream = WatchStream::open(options.clone(), watch, None).unwrap();
        HeldKey::new(
            start_session_client(&options, &MemberCache::new()).unwrap(),
            watch_stream,
            path,
            token,
        )
    }

    #[test]
    fn a_lost_lock_is_noticed_while_the_watch_is_not_connected() {
        let mut lock = lock_with_token(Revision::new(5), None);
        let write = Command::Set { path: Path::root(), value: b"".as_slice().into() };
        lock.client.execute(Op::Write(write)).unwrap();
        assert!(lock.lease_expiry().is_some());
        // A call notices the loss when its read of the key is answered. On a busy machine, this may
        // take several calls.
        assert!((0..100).any(|_| !lock.is_held(Duration::from_millis(20))));
        assert!(lock.is_lost);
    }

    #[test]
    fn a_lock_is_not_attempted_again_if_every_node_would_refuse_it() {
        for reason in [RefuseReason::TooLarge, RefuseReason::Unsupported] {
            let refused = ClientError::Refused(reason);
            let keep_waiting = |blocked: &BlockReason| {
                assert_ne!(*blocked, BlockReason::Failed(refused.clone()));
                true
            };
            let options = start_fake_node(None, Some(reason.into()));
            let value = b"".as_slice().into();
            let lock = HeldKey::acquire(
                options,
                &Path::root(),
                value,
                &MemberCache::new(),
                keep_waiting,
                || false,
            );
            assert_eq!(lock.unwrap_err(), refused);
        }
    }

    #[test]
    fn empty_watch_state_does_not_mark_the_lock_lost() {
        let key = |created| {
            let stat = Stat { created: Revision::new(created), ..Stat::default() };
            KeyValue { path: Path::root(), value: None, stat }
        };
        for (key_value, expect_lost) in [(Some(key(5)), false), (Some(key(6)), true), (None, true)]
        {
            let mut lock = lock_with_token(Revision::new(5), key_value);
            lock.on_watch_event(&WatchEvent::State(Vec::new()));
            assert!(!lock.is_lost);
            lock.verify_key();
            assert!(!lock.needs_ownership_check);
            assert_eq!(lock.is_lost, expect_lost);
        }
    }
}
