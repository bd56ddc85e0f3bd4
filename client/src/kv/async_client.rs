//! The async client of the simple interface. The blocking client runs the same code.

use super::entry::{Entry, to_payload};
use super::error::Error;
use super::list::AsyncEntries;
use super::transaction::AsyncTransaction;
use super::watch::AsyncWatch;
use crate::lock::{AsyncLock, LockRequest, LossPolicy};
use crate::member_cache::MemberCache;
use crate::operations::finish_delete_all;
use crate::operations::ttl::TtlWrite;
use crate::operations::typed_op::{Listing, TypedOp};
use crate::options::Options;
use crate::results::CasResult;
use crate::shared_client::SharedClient;
use std::time::Duration;
use zabkeeper_core::types::{Payload, ReadLevel, Revision};
use zabkeeper_tree::api::{Command, CreateMode, ExpectedState, ParentPolicy, Path, Step};

/// The async form of [`Client`](super::Client), with the same methods. Those that wait for the
/// ensemble are `async`. Clones share their connection. The page `docs/client.md` of the manual has
/// an example.
///
/// The client works with any executor, and never blocks it, not even when it is created or dropped.
/// Its futures are `Send` if their arguments are. One background thread serves all requests of a
/// client. Each watch adds a thread and a connection, and each lock, election or registration adds
/// two of each. One more thread serves the timers of the whole process.
///
/// # Cancellation
///
/// Every future may be dropped at any time. One that was never polled has sent nothing.
///
/// - A dropped write or commit may still be executed, as after [`Error::Unknown`]. `delete_all` may
///   leave a part of the keys.
/// - A dropped `lock`, `try_lock`, `elect` or `register` stops waiting. If it was just creating the
///   key, it deletes the key again.
/// - Dropping an [`AsyncLock`], or its `release`, releases the lock in the background.
/// - Dropping `next` or `next_within` of a watch or a listing loses nothing.
/// - Dropping an [`AsyncWatch`] ends the watch, and closes its connection.
#[derive(Clone, Debug)]
pub struct AsyncClient {
    shared: SharedClient,
    pub(super) options: Options,
    /// Passes the addresses of new nodes on to locks and watches, which have their own connections.
    pub(super) cache: MemberCache,
}

impl AsyncClient {
    /// Creates a client with the default options. `nodes` contains the client addresses of one or
    /// more nodes, such as `10.0.0.1:5003,10.0.0.2:5003`. The first request opens the connection,
    /// so there is nothing to await.
    pub fn connect(nodes: &str) -> Result<Self, Error> {
        Self::open(Options::new(nodes)?)
    }

    /// Creates a client. The first request opens the connection.
    pub fn open(options: Options) -> Result<Self, Error> {
        let cache = MemberCache::new();
        Ok(Self { shared: SharedClient::start_with(options.clone(), &cache)?, options, cache })
    }

    /// Returns a clone of this client with another time limit for its requests.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        let mut client = self.clone();
        client.shared.set_timeout(timeout);
        client.options.timeout = timeout;
        client
    }

    /// The complete interface of this client. Most of its methods block: convert a clone into a
    /// [`crate::AsyncClient`] for their async forms.
    pub const fn shared(&self) -> &SharedClient {
        &self.shared
    }

    async fn execute<T>(&self, typed_op: TypedOp<T>) -> Result<T, Error> {
        Ok(self.shared.submit(typed_op).await?)
    }

    async fn write(&self, command: Command) -> Result<Revision, Error> {
        Ok(self.execute(TypedOp::write(command)).await?.revision)
    }

    /// Reads a key. The result reflects every write that was acknowledged before this call.
    pub async fn get(&self, key: &str) -> Result<Option<Entry>, Error> {
        self.read(key, ReadLevel::Linearizable).await
    }

    /// Reads a key from the state of the connected node. See
    /// [`Client::get_local`](super::Client::get_local).
    pub async fn get_local(&self, key: &str) -> Result<Option<Entry>, Error> {
        self.read(key, ReadLevel::Local(Revision::ZERO)).await
    }

    async fn read(&self, key: &str, level: ReadLevel) -> Result<Option<Entry>, Error> {
        let read = self.execute(TypedOp::get(&Path::parse(key)?, level)).await?;
        Ok(read.answer.map(Entry::from))
    }

    /// Sets a key, and creates it if needed. Missing parents are created, too.
    pub async fn set(&self, key: &str, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        self.write(Command::Set { path: Path::parse(key)?, value: to_payload(value) }).await
    }

    /// Sets a key with a time to live: the key is deleted if its value is not set again within
    /// `ttl`.
    pub async fn set_with_ttl(
        &self,
        key: &str,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Revision, Error> {
        let path = Path::parse(key)?;
        let write = TtlWrite::new(&path, None, to_payload(value), ttl)?;
        let current = self.execute(TypedOp::get(&path, TtlWrite::READ_LEVEL)).await?.answer;
        match write.run(current, |op| self.shared.send(op)).await? {
            CasResult::Done(written) => Ok(written.revision),
            CasResult::Differs(_) => Err(Error::Unknown),
        }
    }

    /// Creates a key. Fails with [`Error::Exists`] if the key exists.
    pub async fn create(&self, key: &str, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        self.write(Command::Add { path: Path::parse(key)?, value: to_payload(value) }).await
    }

    /// Creates a key whose name is `prefix` followed by a number, and returns the key. See
    /// [`Client::create_numbered`](super::Client::create_numbered).
    pub async fn create_numbered(
        &self,
        prefix: &str,
        value: impl AsRef<[u8]>,
    ) -> Result<String, Error> {
        let (parent, name) = prefix.rsplit_once('/').unwrap_or(("", prefix));
        let parent = Path::parse(parent)?;
        let create =
            TypedOp::create_sequential(&parent, name, to_payload(value), CreateMode::Persistent);
        let (path, _) = self.execute(create).await?;
        Ok(path.as_str().to_owned())
    }

    /// Replaces the value of an entry. Fails with [`Error::Changed`] if the key was changed or
    /// deleted after the entry was read.
    pub async fn replace(&self, entry: &Entry, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        let path = Path::parse(entry.key())?;
        let step = Step::Set { path, value: to_payload(value), parents: ParentPolicy::Make };
        self.change_if_unchanged(entry, step).await
    }

    /// Deletes the key of an entry. Fails with [`Error::Changed`] if the key was changed or deleted
    /// after the entry was read.
    pub async fn delete_unchanged(&self, entry: &Entry) -> Result<Revision, Error> {
        let path = Path::parse(entry.key())?;
        self.change_if_unchanged(entry, Step::Delete { path, recursive: false }).await
    }

    async fn change_if_unchanged(&self, entry: &Entry, change: Step) -> Result<Revision, Error> {
        let expected = ExpectedState::Revision(entry.revision());
        let path = Path::parse(entry.key())?;
        match self.execute(TypedOp::compare_and_swap(path, expected, change)).await? {
            CasResult::Done(written) => Ok(written.revision),
            CasResult::Differs(_) => Err(Error::Changed),
        }
    }

    /// Reads a key, and sets it to the result of `change`. Starts again if another client changes
    /// the key in between. `change` gets `None` if the key does not exist.
    pub async fn update<V: AsRef<[u8]>>(
        &self,
        key: &str,
        mut change: impl FnMut(Option<&Entry>) -> V,
    ) -> Result<Revision, Error> {
        loop {
            let before = self.get(key).await?;
            let value = change(before.as_ref());
            let result = match &before {
                Some(entry) => self.replace(entry, value).await,
                None => self.create(key, value).await,
            };
            match result {
                Err(Error::Changed | Error::Exists) => {}
                result => return result,
            }
        }
    }

    /// Deletes a key. Fails with [`Error::NotFound`] if the key does not exist, and with
    /// [`Error::HasChildren`] if there are keys below it.
    pub async fn delete(&self, key: &str) -> Result<Revision, Error> {
        self.write(Command::Delete { path: Path::parse(key)?, recursive: false }).await
    }

    /// Deletes a key and all keys below it. See [`Client::delete_all`](super::Client::delete_all).
    pub async fn delete_all(&self, key: &str) -> Result<Revision, Error> {
        let path = Path::parse(key)?;
        let write = |command| self.shared.submit(TypedOp::write(command));
        let first_result = write(Command::Delete { path: path.clone(), recursive: true }).await;
        Ok(finish_delete_all(&path, first_result, write).await?.written.revision)
    }

    /// Lists the children of a key, with their values. The stream is empty if the key does not
    /// exist.
    pub fn list(&self, key: &str) -> Result<AsyncEntries, Error> {
        self.entries(key, false)
    }

    /// Lists all keys below a key, with their values.
    pub fn list_all(&self, key: &str) -> Result<AsyncEntries, Error> {
        self.entries(key, true)
    }

    fn entries(&self, key: &str, recursive: bool) -> Result<AsyncEntries, Error> {
        let listing = Listing { recursive, values: true, ..Listing::below(Path::parse(key)?) };
        Ok(AsyncEntries::new(self.shared.clone(), listing))
    }

    /// Begins a transaction, which changes several keys atomically.
    pub fn transaction(&self) -> AsyncTransaction<'_> {
        AsyncTransaction::new(&self.shared)
    }

    /// Reports the current value of a key and of all keys below it, and then each change. The
    /// watch keeps trying while no node can be reached: see [`AsyncWatch::failure`].
    pub fn watch(&self, key: &str) -> Result<AsyncWatch, Error> {
        AsyncWatch::start(self.options.clone(), Path::parse(key)?, &self.cache)
    }

    /// Acquires a lock, and waits while another client holds it. See
    /// [`Client::lock`](super::Client::lock).
    pub async fn lock(&self, key: &str) -> Result<AsyncLock, Error> {
        self.elect(key, "").await
    }

    /// Like [`AsyncClient::lock`], but gives up after the time `max_wait`. See
    /// [`Client::try_lock`](super::Client::try_lock).
    pub async fn try_lock(
        &self,
        key: &str,
        max_wait: Duration,
    ) -> Result<Option<AsyncLock>, Error> {
        let request = self.lock_request(key, to_payload(""), Some(max_wait))?;
        Ok(AsyncLock::acquire(request, LossPolicy::StayLost).await?)
    }

    /// Takes part in a leader election: waits until this client is elected. See
    /// [`Client::elect`](super::Client::elect).
    pub async fn elect(&self, key: &str, value: impl AsRef<[u8]>) -> Result<AsyncLock, Error> {
        self.acquire(key, to_payload(value), LossPolicy::StayLost).await
    }

    /// Registers an instance of a service: creates a key that exists as long as the returned guard,
    /// and creates it again if it is lost. See [`Client::register`](super::Client::register).
    pub async fn register(&self, key: &str, value: impl AsRef<[u8]>) -> Result<AsyncLock, Error> {
        self.acquire(key, to_payload(value), LossPolicy::Recreate).await
    }

    async fn acquire(
        &self,
        key: &str,
        value: Payload,
        loss_policy: LossPolicy,
    ) -> Result<AsyncLock, Error> {
        let mut request = self.lock_request(key, value, None)?;
        if loss_policy == LossPolicy::Recreate {
            // Beside a registration, a queue would look like another instance of the service.
            request.options.fair_locks = false;
        }
        let lock = AsyncLock::acquire(request, loss_policy).await?;
        Ok(lock.expect("without a time limit, the call waits until it has the key"))
    }

    pub(super) fn lock_request(
        &self,
        key: &str,
        value: Payload,
        max_wait: Option<Duration>,
    ) -> Result<LockRequest, Error> {
        let path = Path::parse(key)?;
        let options = self.options.clone();
        Ok(LockRequest { options, path, value, cache: self.cache.clone(), max_wait })
    }
}
