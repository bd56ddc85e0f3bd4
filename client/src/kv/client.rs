//! The client of the simple interface.

use super::entry::{Entry, to_payload};
use super::error::Error;
use super::list::Entries;
use super::transaction::Transaction;
use super::watch::Watch;
use crate::error::ClientError;
use crate::lock::{BlockReason, Lock};
use crate::member_cache::MemberCache;
use crate::operations::Operations;
use crate::operations::typed_op::{Listing, TypedOp};
use crate::options::Options;
use crate::results::{CasResult, Read};
use crate::shared_client::SharedClient;
use std::time::{Duration, Instant};
use zabkeeper_core::api::{
    Command, CreateMode, ExpectedState, KeyValue, Owner, ParentPolicy, Path, Step,
};
use zabkeeper_core::types::{ReadLevel, Revision};

/// A client that several threads can use at the same time. Clones share its connection.
///
/// If a node fails, the client continues with another one. A request that gets no answer within the
/// [time limit](Options::timeout) fails. The [`Error`] says whether it may have been executed.
#[derive(Clone, Debug)]
pub struct Client {
    shared: SharedClient,
    options: Options,
    /// Passes the addresses of new nodes on to locks and watches, which have their own connections.
    cache: MemberCache,
}

impl Client {
    /// Creates a client with the default options. `nodes` contains the client addresses of one or
    /// more nodes, such as `10.0.0.1:5003,10.0.0.2:5003`. The first request opens the connection,
    /// so this call succeeds even if no node runs.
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

    /// The complete interface of this client, for example to send many requests at the same time.
    pub const fn shared(&self) -> &SharedClient {
        &self.shared
    }

    fn execute<T>(&self, typed_op: TypedOp<T>) -> Result<T, Error> {
        Ok(self.shared.send(typed_op.op).wait().and_then(typed_op.decode)?)
    }

    /// Reads a key. The result reflects every write that was acknowledged before this call.
    pub fn get(&self, key: &str) -> Result<Option<Entry>, Error> {
        self.read(key, ReadLevel::Linearizable)
    }

    /// Reads a key from the state of the connected node, without asking the leader. The result may
    /// be outdated, but is never older than what this client has already seen.
    pub fn get_local(&self, key: &str) -> Result<Option<Entry>, Error> {
        self.read(key, ReadLevel::Local(Revision::ZERO))
    }

    fn read(&self, key: &str, level: ReadLevel) -> Result<Option<Entry>, Error> {
        let read: Read<KeyValue> = self.execute(TypedOp::get(&Path::parse(key)?, level))?;
        Ok(read.answer.map(Entry::from))
    }

    /// Sets a key, and creates it if needed. Missing parents are created, too.
    pub fn set(&self, key: &str, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        let command = Command::Set { path: Path::parse(key)?, value: to_payload(value) };
        self.execute(TypedOp::write(command)).map(|written| written.revision)
    }

    /// Sets a key with a time to live: the key is deleted if its value is not set again within
    /// `ttl`.
    pub fn set_with_ttl(
        &self,
        key: &str,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Revision, Error> {
        let written =
            self.shared.clone().set_with_ttl(&Path::parse(key)?, to_payload(value), ttl)?;
        Ok(written.revision)
    }

    /// Creates a key. Fails with [`Error::Exists`] if the key exists.
    pub fn create(&self, key: &str, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        let command = Command::Add { path: Path::parse(key)?, value: to_payload(value) };
        self.execute(TypedOp::write(command)).map(|written| written.revision)
    }

    /// Creates a key whose name is `prefix` followed by a number, and returns the key. Later keys
    /// with the same prefix have higher numbers, and come later in listings:
    /// `queue/job-0000000000`, then `queue/job-0000000001`.
    pub fn create_numbered(&self, prefix: &str, value: impl AsRef<[u8]>) -> Result<String, Error> {
        let (parent, name) = prefix.rsplit_once('/').unwrap_or(("", prefix));
        let parent = Path::parse(parent)?;
        let created =
            TypedOp::create_sequential(&parent, name, to_payload(value), CreateMode::Persistent);
        self.execute(created).map(|(path, _)| path.as_str().to_owned())
    }

    /// Replaces the value of an entry. Fails with [`Error::Changed`] if the key was changed or
    /// deleted after the entry was read.
    pub fn replace(&self, entry: &Entry, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        let path = Path::parse(entry.key())?;
        let step = Step::Set { path, value: to_payload(value), parents: ParentPolicy::Make };
        self.change_if_unchanged(entry, step)
    }

    /// Deletes the key of an entry. Fails with [`Error::Changed`] if the key was changed or deleted
    /// after the entry was read.
    pub fn delete_unchanged(&self, entry: &Entry) -> Result<Revision, Error> {
        let path = Path::parse(entry.key())?;
        self.change_if_unchanged(entry, Step::Delete { path, recursive: false })
    }

    fn change_if_unchanged(&self, entry: &Entry, change: Step) -> Result<Revision, Error> {
        let expected = ExpectedState::Revision(entry.revision());
        match self.execute(TypedOp::compare_and_swap(
            Path::parse(entry.key())?,
            expected,
            change,
        ))? {
            CasResult::Done(written) => Ok(written.revision),
            CasResult::Differs(_) => Err(Error::Changed),
        }
    }

    /// Reads a key, and sets it to the result of `change`. Starts again if another client changes
    /// the key in between. `change` gets `None` if the key does not exist.
    ///
    /// ```no_run
    /// # let client = zabkeeper_client::kv::Client::connect("127.0.0.1:4213")?;
    /// client.update("visits", |before| {
    ///     let visits = before.and_then(|entry| entry.text()?.parse::<u64>().ok());
    ///     (visits.unwrap_or(0) + 1).to_string()
    /// })?;
    /// # Ok::<(), zabkeeper_client::kv::Error>(())
    /// ```
    pub fn update<V: AsRef<[u8]>>(
        &self,
        key: &str,
        mut change: impl FnMut(Option<&Entry>) -> V,
    ) -> Result<Revision, Error> {
        loop {
            let before = self.get(key)?;
            let value = change(before.as_ref());
            let result = match &before {
                Some(entry) => self.replace(entry, value),
                None => self.create(key, value),
            };
            match result {
                Err(Error::Changed | Error::Exists) => {}
                result => return result,
            }
        }
    }

    /// Deletes a key. Fails with [`Error::NotFound`] if the key does not exist, and with
    /// [`Error::HasChildren`] if there are keys below it.
    pub fn delete(&self, key: &str) -> Result<Revision, Error> {
        let path = Path::parse(key)?;
        let delete = Command::Delete { path, recursive: false };
        self.execute(TypedOp::write(delete)).map(|written| written.revision)
    }

    /// Deletes a key and all keys below it. Fails with [`Error::NotFound`] if the key does not
    /// exist. Needs several writes if there are many keys, so other clients can see a partly
    /// deleted tree.
    pub fn delete_all(&self, key: &str) -> Result<Revision, Error> {
        let deleted = self.shared.clone().delete_all(&Path::parse(key)?)?;
        Ok(deleted.written.revision)
    }

    /// Lists the children of a key, with their values. The result is empty if the key does not
    /// exist.
    pub fn list(&self, key: &str) -> Result<Entries, Error> {
        self.entries(key, false)
    }

    /// Lists all keys below a key, with their values.
    pub fn list_all(&self, key: &str) -> Result<Entries, Error> {
        self.entries(key, true)
    }

    fn entries(&self, key: &str, recursive: bool) -> Result<Entries, Error> {
        let listing = Listing { recursive, values: true, ..Listing::below(Path::parse(key)?) };
        Ok(Entries::new(self.shared.clone(), listing))
    }

    /// Begins a transaction, which changes several keys atomically.
    pub fn transaction(&self) -> Transaction<'_> {
        Transaction::new(&self.shared)
    }

    /// Reports the current value of a key and of all keys below it, and then each change. The
    /// watch keeps trying while no node can be reached: see [`Watch::failure`].
    pub fn watch(&self, key: &str) -> Result<Watch, Error> {
        Watch::start(self.options.clone(), Path::parse(key)?, &self.cache)
    }

    /// Acquires a lock. Fails if the ensemble does not answer within the time limit. If another
    /// client holds the lock, waits without a limit, even if the nodes fail in the meantime.
    ///
    /// The lock is a key, which is deleted when the returned [`Lock`] is dropped or
    /// [released](Lock::release). If this process fails, the key is deleted about ten seconds
    /// later. Check [`Lock::is_held`] before each step that needs the lock.
    pub fn lock(&self, key: &str) -> Result<Lock, Error> {
        self.elect(key, "")
    }

    /// Like [`Client::lock`], but gives up after the time `max_wait`: returns `None` if another
    /// client still holds the lock, and fails if no node can be reached. The call can take longer
    /// than `max_wait`, because each request may use the client's whole time limit.
    pub fn try_lock(&self, key: &str, max_wait: Duration) -> Result<Option<Lock>, Error> {
        self.acquire(key, Some(max_wait), |options, path, keep_waiting| {
            Lock::acquire_with(options, path, to_payload(""), &self.cache, keep_waiting)
        })
    }

    /// Takes part in a leader election: waits until this client is elected. Only one client is
    /// elected at a time. All clients can read the `value` of the elected client with
    /// [`Client::get`].
    ///
    /// The result is a [lock](Client::lock). If it is lost or released, another client is elected.
    pub fn elect(&self, key: &str, value: impl AsRef<[u8]>) -> Result<Lock, Error> {
        let lock = self.acquire(key, None, |options, path, keep_waiting| {
            Lock::acquire_with(options, path, to_payload(value), &self.cache, keep_waiting)
        })?;
        Ok(lock.expect("without a time limit, the call waits until it has the lock"))
    }

    /// Registers an instance of a service: creates a key that exists as long as this process runs
    /// and keeps the returned [`Lock`]. If an earlier instance has failed and left the same key,
    /// waits until that key is deleted, like [`Client::lock`].
    ///
    /// If the key is lost, a thread creates it again as soon as possible. [`Lock::is_held`] returns
    /// false until then. If the program reacts to this by registering the key again, the new
    /// registration replaces the earlier one.
    pub fn register(&self, key: &str, value: impl AsRef<[u8]>) -> Result<Lock, Error> {
        let lock = self.acquire(key, None, |options, path, keep_waiting| {
            Lock::register(options, path, to_payload(value), &self.cache, keep_waiting)
        })?;
        Ok(lock.expect("without a time limit, the call waits until it has the key"))
    }

    /// Calls `acquire` with a function that decides how long to wait for the key.
    fn acquire(
        &self,
        key: &str,
        max_wait: Option<Duration>,
        acquire: impl FnOnce(Options, &Path, WaitPolicy<'_>) -> Result<Option<Lock>, ClientError>,
    ) -> Result<Option<Lock>, Error> {
        let started_at = Instant::now();
        let mut is_persistent_key = false;
        let mut wait_limit = Some(max_wait.unwrap_or(self.options.timeout));
        let mut keep_waiting = |blocked: &BlockReason| {
            if let BlockReason::Held(holder) = blocked {
                is_persistent_key = holder.stat.owner == Owner::None;
                // The ensemble has answered. From now on, a standby must outlast outages.
                wait_limit = max_wait;
            }
            !is_persistent_key
                && wait_limit.is_none_or(|wait_limit| started_at.elapsed() < wait_limit)
        };
        let path = Path::parse(key)?;
        let lock = acquire(self.options.clone(), &path, &mut keep_waiting)?;
        if is_persistent_key {
            Err(Error::Invalid(format!("{path} is an ordinary key, which nobody releases")))
        } else {
            Ok(lock)
        }
    }
}

/// Returns true to keep waiting for a key.
type WaitPolicy<'a> = &'a mut dyn FnMut(&BlockReason) -> bool;
