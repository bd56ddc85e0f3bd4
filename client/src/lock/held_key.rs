//! Acquires a key that exists as long as a session, and watches it.

use crate::{Calls, ClientError, ClientOptions, MemberCache, SessionOptions, Shared, Watching};
use std::time::{Duration, Instant};
use zabkeeper_core::client::{Heard, Position, SessionState};
use zabkeeper_core::store::{CommandError, Found, Lasts, Path, Reach, Watch};
use zabkeeper_core::words::{Payload, ReadLevel, RefuseReason, Revision};

/// Timeout of the lock's session if the options do not contain a session.
const SESSION: Duration = Duration::from_secs(10);
/// Interval at which the caller is asked whether to continue waiting. Also the pause after a failed
/// attempt to acquire the lock.
const ASK: Duration = Duration::from_millis(100);
/// Interval at which the key is read while another client holds the lock. Normally, the watch
/// reports the release earlier.
const READ: Duration = Duration::from_secs(2);

/// Interval at which [`HeldKey::is_held`] checks the lease while it waits. Also the time limit for
/// reading the lock's key, which is necessary only if the watch may have missed the loss of the
/// lock.
const READ_AGAIN: Duration = Duration::from_millis(500);
/// Maximum time to wait until the watch on an acquired lock is connected.
const CONNECT: Duration = Duration::from_secs(1);
/// Maximum time for which dropping a lock blocks. It is long enough for the election of a leader.
pub(super) const MAX_DROP_WAIT: Duration = Duration::from_secs(2);

/// A key with a session of its own. Dropping this value ends the session.
#[derive(Debug)]
pub(super) struct HeldKey {
    client: Shared,
    is_released: bool,
    watching: Watching,
    path: Path,
    token: Revision,
    lost: bool,
    /// True if the key must be read, because the reports of the watch do not show whether the lock
    /// is lost.
    unsure: bool,
    /// The time at which the last read of the key ended.
    read_at: Option<Instant>,
}

/// The reason why a lock could not be acquired yet.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Blocked {
    /// Another client holds the lock. Contains the key with the value that the holder has set.
    Held(Found),
    /// The last attempt failed. The client tries again.
    Failed(ClientError),
}

impl HeldKey {
    /// See [`Lock::acquire_while`](super::Lock::acquire_while).
    pub(super) fn acquire(
        options: ClientOptions,
        path: &Path,
        value: Payload,
        cache: &MemberCache,
        mut waits: impl FnMut(&Blocked) -> bool,
    ) -> Result<Option<Self>, ClientError> {
        let watch = Watch { path: path.clone(), reach: Reach::Node, values: false };
        let without_session = ClientOptions { session: None, ..options.clone() };
        let mut watching =
            Watching::start_with(without_session.clone(), watch.clone(), None, cache)?;
        let mut client = start(&options, cache)?;
        loop {
            let blocked = match client.get(path, ReadLevel::Linearizable).map(|read| read.answer) {
                Ok(Some(found)) => Blocked::Held(found),
                Ok(None) => match client.create(path, value.clone(), Lasts::Session) {
                    Ok(written) => {
                        let (path, token) = (path.clone(), written.revision);
                        // The watch begins just before the creation of the key. So it reports the
                        // creation and all later changes, but not the deletion of the previous
                        // holder's key.
                        let before = Position::new(Revision::new(token.get() - 1), None);
                        let watching =
                            Watching::start_with(without_session, watch, Some(before), cache);
                        let watching = watching.inspect_err(|_| drop(client.end_session()))?;
                        let mut lock = Self::new(client, watching, path, token);
                        lock.connect();
                        return Ok(Some(lock));
                    }
                    // Another client has just acquired the lock. The next read returns that
                    // client's value.
                    Err(ClientError::Rejected(CommandError::Exists)) => continue,
                    Err(error) => Blocked::Failed(error),
                },
                Err(error) => Blocked::Failed(error),
            };
            let longest = match &blocked {
                Blocked::Failed(error) if is_final(error) => return Err(error.clone()),
                Blocked::Failed(_) => ASK,
                Blocked::Held(_) => READ,
            };
            let goes_on = wait(&mut watching, longest, &mut || waits(&blocked))?;
            // Despite the error, the key may have been created in this session. Ending the session
            // deletes it, and the next attempt uses a new session.
            if let Blocked::Failed(ClientError::Unknown | ClientError::Session(_)) = blocked {
                let _ = client.end_session();
                client = start(&options, cache)?;
            }
            match blocked {
                _ if goes_on => {}
                Blocked::Held(_) => return Ok(None),
                Blocked::Failed(error) => return Err(error),
            }
        }
    }

    fn new(client: Shared, watching: Watching, path: Path, token: Revision) -> Self {
        Self {
            client,
            is_released: false,
            watching,
            path,
            token,
            lost: false,
            unsure: false,
            read_at: None,
        }
    }

    /// Waits for the first report of the watch, so that the watch is connected. Later calls of
    /// [`HeldKey::is_held`] then need not read the key.
    fn connect(&mut self) {
        if let Ok(Some(heard)) = self.watching.next_within(CONNECT) {
            self.hear(&heard);
        }
    }

    pub(super) const fn client(&self) -> &Shared {
        &self.client
    }

    /// True if the key is certainly lost. After an expired lease, the session may still be renewed.
    pub(super) fn is_lost(&self) -> bool {
        self.lost || matches!(self.client.session(), Some(SessionState::Ended(_)))
    }

    pub(super) const fn token(&self) -> Revision {
        self.token
    }

    pub(super) fn lives_until(&self) -> Option<Instant> {
        self.client.lives_until().filter(|_| !self.lost)
    }

    pub(super) fn is_held(&mut self, within: Duration) -> bool {
        let until = Instant::now().checked_add(within);
        while let Some(lives_until) = self.lives_until() {
            // Wait at most until the lease ends. Usually, a keepalive has renewed the lease by
            // then. Interrupt the wait regularly to check the lease: while the machine is
            // suspended, the wait's timer stops, but the session's timeout continues.
            let next = until.map_or(lives_until, |until| until.min(lives_until));
            let left = next.saturating_duration_since(Instant::now()).min(READ_AGAIN);
            match self.watching.next_within(left) {
                Ok(Some(heard)) => {
                    self.hear(&heard);
                    continue;
                }
                Ok(None) => {}
                Err(_) => {
                    self.unsure = true;
                    std::thread::sleep(left);
                }
            }
            // If the session may have expired during the wait, the lock counts as lost, and the key
            // need not be read.
            if self.lives_until().is_some() && (self.unsure || self.is_unwatched()) {
                self.read();
            }
            if until.is_some_and(|until| until <= Instant::now()) {
                break;
            }
        }
        self.lives_until().is_some()
    }

    /// Updates `lost` and `unsure` after a report of the watch.
    fn hear(&mut self, heard: &Heard) {
        match heard {
            // The first report is the creation of the key.
            Heard::Changes(told) if told.revision == self.token => {}
            Heard::Changes(told) if told.effects.iter().any(|it| it.after.is_none()) => {
                self.lost = true;
            }
            // The change may be a transaction that deleted the key and created it again. So the key
            // must be read.
            Heard::Changes(_) => self.unsure = true,
            // After the watch has missed changes, it reports the current state. An empty report has
            // two possible reasons: the key does not exist, or the watch has already reported a
            // newer change of the key. So the key must be read.
            Heard::State(found) if found.is_empty() => self.unsure = true,
            Heard::State(found) => self.lost |= !found.iter().any(|found| self.is_own(found)),
            Heard::Upto(_) | Heard::Lost(_) | Heard::Whole => {}
        }
    }

    /// True if the watch may have missed a change, and the key was not read recently.
    fn is_unwatched(&self) -> bool {
        !self.watching.is_current() && self.read_at.is_none_or(|at| at.elapsed() >= READ_AGAIN)
    }

    /// Reads the key to find out whether it is still the one that this lock has created. Gives up
    /// at the end of the lease, because the caller must then learn immediately that the lock may be
    /// lost.
    fn read(&mut self) {
        let lease = self.lives_until().map(|until| until.saturating_duration_since(Instant::now()));
        let mut client = self.client.clone();
        client.set_timeout(lease.map_or(READ_AGAIN, |left| left.min(READ_AGAIN)));
        if let Ok(read) = client.get(&self.path, ReadLevel::Linearizable) {
            self.lost |= !read.answer.is_some_and(|found| self.is_own(&found));
            self.unsure = false;
        }
        self.read_at = Some(Instant::now());
    }

    fn is_own(&self, found: &Found) -> bool {
        found.stat.created == self.token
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

fn start(options: &ClientOptions, cache: &MemberCache) -> Result<Shared, ClientError> {
    let mut options = options.clone();
    let timeout = options.session.as_ref().map_or(SESSION, |session| session.timeout);
    // An ended session cannot be used again, so each attempt has its own session.
    options.session = Some(SessionOptions::new(timeout));
    Shared::start_with(options, cache)
}

/// True if another attempt would fail for the same reason.
fn is_final(error: &ClientError) -> bool {
    matches!(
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
fn wait(
    watching: &mut Watching,
    longest: Duration,
    waits: &mut impl FnMut() -> bool,
) -> Result<bool, ClientError> {
    let begun = Instant::now();
    loop {
        if !waits() {
            return Ok(false);
        }
        match watching.next_within(ASK)? {
            Some(Heard::Changes(told)) if told.effects.iter().all(|it| it.after.is_some()) => {}
            None | Some(Heard::Upto(_)) => {}
            Some(_) => return Ok(true),
        }
        if begun.elapsed() >= longest {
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
    use zabkeeper_core::store::{Answer, Attachment, Command, Op, Query, SessionInfo, Stat};
    use zabkeeper_core::words::{End, SessionId, WallTime};

    /// Starts a simulated node, and returns options for its clients. The node opens sessions, and
    /// answers reads of a key with `found`, but never answers a watch. If `refuses` is given, the
    /// node refuses all writes for this reason.
    fn node(found: Option<Found>, refuses: Option<RefuseReason>) -> ClientOptions {
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        let options = ClientOptions::new(vec![node.local_addr().unwrap().to_string()]);
        let attachment = Attachment { session: SessionId::new(1), since: Revision::new(1) };
        let (opened_at, timeout) = (WallTime::from_millis(0), 10_000);
        let info = SessionInfo { attachment, opened_at, timeout, last: 0, keys: 1 };
        let done = |answer| Some(End::Done { revision: Revision::new(1), answer });
        let answer = move |op: &Op| match op {
            Op::Read { query: Query::Watch { .. }, .. } => None,
            Op::Read { query: Query::Get { .. }, .. } => done(Answer::Node(found.clone())),
            Op::Write(Command::Numbered(..)) if refuses.is_some() => refuses.map(End::Refused),
            _ => done(Answer::Session(Ok(info))),
        };
        thread::spawn(move || {
            for stream in node.incoming().flatten() {
                let answer = answer.clone();
                thread::spawn(move || serve_with(stream, answer));
            }
        });
        options
    }

    /// Returns a lock with this fencing token. Its client uses a simulated node.
    fn lock(token: Revision, found: Option<Found>) -> HeldKey {
        let options = node(found, None);
        let path = Path::root();
        let watch = Watch { path: path.clone(), reach: Reach::Node, values: false };
        let watching = Watching::new(options.clone(), watch, None).unwrap();
        HeldKey::new(start(&options, &MemberCache::new()).unwrap(), watching, path, token)
    }

    #[test]
    fn a_lost_lock_is_noticed_while_the_watch_is_not_connected() {
        let mut lock = lock(Revision::new(5), None);
        let write = Command::Set { path: Path::root(), value: b"".as_slice().into() };
        lock.client.call(Op::Write(write)).unwrap();
        assert!(lock.lives_until().is_some());
        // A call notices the loss when its read of the key is answered. On a busy machine, this may
        // take several calls.
        assert!((0..100).any(|_| !lock.is_held(Duration::from_millis(20))));
        assert!(lock.lost);
    }

    #[test]
    fn a_lock_is_not_attempted_again_if_every_node_would_refuse_it() {
        for why in [RefuseReason::TooLarge, RefuseReason::Unsupported] {
            let refused = ClientError::Refused(why);
            let waits = |blocked: &Blocked| {
                assert_ne!(*blocked, Blocked::Failed(refused.clone()));
                true
            };
            let (options, value) = (node(None, Some(why)), b"".as_slice().into());
            let lock = HeldKey::acquire(options, &Path::root(), value, &MemberCache::new(), waits);
            assert_eq!(lock.unwrap_err(), refused);
        }
    }

    #[test]
    fn an_empty_state_does_not_prove_that_the_lock_is_lost() {
        let key = |created| {
            let stat = Stat { created: Revision::new(created), ..Stat::default() };
            Found { path: Path::root(), value: None, stat }
        };
        for (found, lost) in [(Some(key(5)), false), (Some(key(6)), true), (None, true)] {
            let mut lock = lock(Revision::new(5), found);
            lock.hear(&Heard::State(Vec::new()));
            assert!(!lock.lost);
            lock.read();
            assert!(!lock.unsure);
            assert_eq!(lock.lost, lost);
        }
    }
}
