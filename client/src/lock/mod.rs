//! Locks. A lock is a key that exists as long as the session of its owner.

mod async_lock;
mod fair_waiter;
mod held_key;
mod monitor;
mod queue;
mod request;

pub use async_lock::AsyncLock;
pub use held_key::BlockReason;
pub(crate) use monitor::LossPolicy;
pub(crate) use request::LockRequest;

use crate::block_on::block_on;
use crate::error::ClientError;
use crate::member_cache::MemberCache;
use crate::options::{ClientOptions, Options};
use held_key::{HeldKey, MAX_DROP_WAIT};
use std::time::{Duration, Instant};
use zabkeeper_core::types::{Payload, Revision};
use zabkeeper_tree::api::Path;

/// A lock that this process holds. The lock is a key that is deleted when its session ends.
///
/// ```no_run
/// use std::time::Duration;
/// use zabkeeper_client::api::Path;
/// use zabkeeper_client::{Lock, Options};
///
/// let options = Options::new("127.0.0.1:4213")?;
/// let key = Path::parse("locks/reports")?;
/// let max_wait = Some(Duration::from_secs(60));
/// if let Some(mut lock) = Lock::open(options, &key, b"worker 7".to_vec().into(), max_wait)? {
///     while lock.is_held(Duration::ZERO) {
///         // Do a piece of work that ends before `lock.lease_expiry()`. Send `lock.token()` with
///         // each request to another service, which should refuse any token lower than the highest
///         // one that it has seen.
///         # break;
///     }
///     lock.release()?;
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Waiters are served in no particular order, so a distant client may never get a busy lock. With
/// [`Options::fair_locks`], they are served in the order of their arrival.
///
/// Dropping a `Lock` releases it, and blocks for up to two seconds until the ensemble has confirmed
/// this. If the ensemble cannot be reached, or the process ends without running destructors, as
/// with [`std::process::exit`], the key remains until the session times out.
#[derive(Debug)]
#[must_use = "the lock is released when this value is dropped"]
pub struct Lock(Ownership);

#[derive(Debug)]
enum Ownership {
    /// The lock ends when its key is lost.
    Single(Box<HeldKey>),
    /// The key is created again when it is lost.
    Recreated(Registration),
}

#[derive(Debug)]
struct Registration(AsyncLock);

impl Drop for Registration {
    fn drop(&mut self) {
        // The process may exit next, so do not leave the release to the thread.
        self.0.discard(MAX_DROP_WAIT);
    }
}

impl Lock {
    /// The queue of a [fair lock](Options::fair_locks) is the lock's key with this suffix.
    pub const QUEUE_SUFFIX: &'static str = queue::QUEUE_SUFFIX;

    /// Acquires the lock by creating the key with this value. Waits for up to `max_wait` while
    /// another client holds the lock or no node can be reached. Then returns `None` in the first
    /// case, and an error in the second. Without `max_wait`, the waiting time is not limited.
    pub fn open(
        options: Options,
        path: &Path,
        value: Payload,
        max_wait: Option<Duration>,
    ) -> Result<Option<Self>, ClientError> {
        let started_at = Instant::now();
        let keep_waiting =
            |_: &BlockReason| max_wait.is_none_or(|max_wait| started_at.elapsed() < max_wait);
        Self::acquire_with(options, path, value, &MemberCache::new(), keep_waiting)
    }

    /// Like [`Lock::open`], with [`ClientOptions`].
    pub fn acquire(
        options: ClientOptions,
        path: &Path,
        value: Payload,
        max_wait: Option<Duration>,
    ) -> Result<Option<Self>, ClientError> {
        Self::open(options.into(), path, value, max_wait)
    }

    /// Like [`Lock::acquire`], but waits as long as `keep_waiting` returns true. `keep_waiting` is
    /// called about ten times per second, beginning after the first attempt.
    pub fn acquire_while(
        options: ClientOptions,
        path: &Path,
        value: Payload,
        keep_waiting: impl FnMut(&BlockReason) -> bool,
    ) -> Result<Option<Self>, ClientError> {
        Self::acquire_with(options, path, value, &MemberCache::new(), keep_waiting)
    }

    /// Like [`Lock::acquire_while`], but shares what it learns about the ensemble with other
    /// clients.
    pub fn acquire_with(
        options: impl Into<Options>,
        path: &Path,
        value: Payload,
        cache: &MemberCache,
        keep_waiting: impl FnMut(&BlockReason) -> bool,
    ) -> Result<Option<Self>, ClientError> {
        let request = LockRequest {
            options: options.into(),
            path: path.clone(),
            value,
            cache: cache.clone(),
            max_wait: None,
        };
        let key = request.acquire_while(keep_waiting, || false)?;
        Ok(key.map(Self::from_key))
    }

    /// Acquires the lock on the calling thread.
    pub(crate) fn from_request(request: &LockRequest) -> Result<Option<Self>, ClientError> {
        Ok(request.acquire(|| false)?.map(Self::from_key))
    }

    fn from_key(key: HeldKey) -> Self {
        Self(Ownership::Single(Box::new(key)))
    }

    pub(crate) const fn from_registration(registration: AsyncLock) -> Self {
        Self(Ownership::Recreated(Registration(registration)))
    }

    /// The fencing token of the lock: the revision that created the key. It is higher than the
    /// token of every earlier holder, so a service can refuse late requests from a client that has
    /// lost the lock.
    pub fn token(&self) -> Revision {
        match &self.0 {
            Ownership::Single(key) => key.token(),
            Ownership::Recreated(registration) => registration.0.token(),
        }
    }

    /// The earliest time at which the lock may be lost. See
    /// [`SharedClient::lease_expiry`](crate::SharedClient::lease_expiry).
    pub fn lease_expiry(&self) -> Option<Instant> {
        match &self.0 {
            Ownership::Single(key) => key.lease_expiry(),
            Ownership::Recreated(registration) => registration.0.lease_expiry(),
        }
    }

    /// Watches the key for the time `duration`, and returns whether the lock is still held. Returns
    /// early if the lock is lost. If the last call ended more than three seconds ago, or the watch
    /// is not connected, a call can take half a second longer, because it reads the key.
    pub fn is_held(&mut self, duration: Duration) -> bool {
        match &mut self.0 {
            Ownership::Single(key) => key.is_held(duration),
            Ownership::Recreated(registration) => registration.0.is_held_blocking(duration),
        }
    }

    /// Releases the lock by ending its session, which deletes the key. Unlike dropping the lock,
    /// this reports whether the release has succeeded.
    pub fn release(self) -> Result<(), ClientError> {
        self.end_session(None)
    }

    /// Like [`Lock::release`], but with this time limit instead of the one in the client's options.
    /// If the ensemble cannot be reached, the call keeps trying until the time limit.
    pub fn release_within(self, timeout: Duration) -> Result<(), ClientError> {
        self.end_session(Some(timeout))
    }

    fn end_session(self, timeout: Option<Duration>) -> Result<(), ClientError> {
        match self.0 {
            Ownership::Single(mut key) => key.release(timeout),
            Ownership::Recreated(registration) => block_on(registration.0.end_session(timeout)),
        }
    }
}
