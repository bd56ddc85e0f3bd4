//! The blocking client of the simple interface. It waits for the futures of the async client.

use super::async_client::AsyncClient;
use super::entry::{Entry, to_payload};
use super::error::Error;
use super::list::Entries;
use super::transaction::Transaction;
use super::watch::Watch;
use crate::block_on::block_on;
use crate::lock::Lock;
use crate::options::Options;
use crate::shared_client::SharedClient;
use std::time::Duration;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::Path;

/// A client that several threads can use at the same time. Clones share its connection.
///
/// If a node fails, the client continues with another one. A request that gets no answer within the
/// [time limit](Options::timeout) fails. The [`Error`] says whether it may have been executed.
///
/// Async programs use [`AsyncClient`]. [`From`] converts each of the two into the other, with the
/// same connection.
#[derive(Clone, Debug)]
pub struct Client(AsyncClient);

impl From<AsyncClient> for Client {
    fn from(client: AsyncClient) -> Self {
        Self(client)
    }
}

impl From<Client> for AsyncClient {
    fn from(client: Client) -> Self {
        client.0
    }
}

impl Client {
    /// Creates a client with the default options. `nodes` contains the client addresses of one or
    /// more nodes, such as `10.0.0.1:5003,10.0.0.2:5003`. The first request opens the connection,
    /// so this call succeeds even if no node runs.
    pub fn connect(nodes: &str) -> Result<Self, Error> {
        AsyncClient::connect(nodes).map(Self)
    }

    /// Creates a client. The first request opens the connection.
    pub fn open(options: Options) -> Result<Self, Error> {
        AsyncClient::open(options).map(Self)
    }

    /// Returns a clone of this client with another time limit for its requests.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self(self.0.with_timeout(timeout))
    }

    /// The complete interface of this client, for example to send many requests at the same time.
    pub const fn shared(&self) -> &SharedClient {
        self.0.shared()
    }

    /// Reads a key. The result reflects every write that was acknowledged before this call.
    pub fn get(&self, key: &str) -> Result<Option<Entry>, Error> {
        block_on(self.0.get(key))
    }

    /// Reads a key from the state of the connected node, without asking the leader. The result may
    /// be outdated, but is never older than what this client has already seen.
    pub fn get_local(&self, key: &str) -> Result<Option<Entry>, Error> {
        block_on(self.0.get_local(key))
    }

    /// Sets a key, and creates it if needed. Missing parents are created, too.
    pub fn set(&self, key: &str, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        block_on(self.0.set(key, value))
    }

    /// Sets a key with a time to live: the key is deleted if its value is not set again within
    /// `ttl`.
    pub fn set_with_ttl(
        &self,
        key: &str,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Revision, Error> {
        block_on(self.0.set_with_ttl(key, value, ttl))
    }

    /// Creates a key. Fails with [`Error::Exists`] if the key exists.
    pub fn create(&self, key: &str, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        block_on(self.0.create(key, value))
    }

    /// Creates a key whose name is `prefix` followed by a number, and returns the key. Later keys
    /// with the same prefix have higher numbers, and come later in listings:
    /// `queue/job-0000000000`, then `queue/job-0000000001`.
    pub fn create_numbered(&self, prefix: &str, value: impl AsRef<[u8]>) -> Result<String, Error> {
        block_on(self.0.create_numbered(prefix, value))
    }

    /// Replaces the value of an entry. Fails with [`Error::Changed`] if the key was changed or
    /// deleted after the entry was read.
    pub fn replace(&self, entry: &Entry, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        block_on(self.0.replace(entry, value))
    }

    /// Deletes the key of an entry. Fails with [`Error::Changed`] if the key was changed or deleted
    /// after the entry was read.
    pub fn delete_unchanged(&self, entry: &Entry) -> Result<Revision, Error> {
        block_on(self.0.delete_unchanged(entry))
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
        change: impl FnMut(Option<&Entry>) -> V,
    ) -> Result<Revision, Error> {
        block_on(self.0.update(key, change))
    }

    /// Deletes a key. Fails with [`Error::NotFound`] if the key does not exist, and with
    /// [`Error::HasChildren`] if there are keys below it.
    pub fn delete(&self, key: &str) -> Result<Revision, Error> {
        block_on(self.0.delete(key))
    }

    /// Deletes a key and all keys below it. Fails with [`Error::NotFound`] if the key does not
    /// exist. Needs several writes if there are many keys, so other clients can see a partly
    /// deleted tree.
    pub fn delete_all(&self, key: &str) -> Result<Revision, Error> {
        block_on(self.0.delete_all(key))
    }

    /// Lists the children of a key, with their values. The result is empty if the key does not
    /// exist.
    pub fn list(&self, key: &str) -> Result<Entries, Error> {
        self.0.list(key).map(Entries)
    }

    /// Lists all keys below a key, with their values.
    pub fn list_all(&self, key: &str) -> Result<Entries, Error> {
        self.0.list_all(key).map(Entries)
    }

    /// Begins a transaction, which changes several keys atomically.
    pub fn transaction(&self) -> Transaction<'_> {
        Transaction(self.0.transaction())
    }

    /// Reports the current value of a key and of all keys below it, and then each change. The
    /// watch keeps trying while no node can be reached: see [`Watch::failure`].
    pub fn watch(&self, key: &str) -> Result<Watch, Error> {
        Watch::start(self.0.options.clone(), Path::parse(key)?, &self.0.cache)
    }

    /// Acquires a lock. Fails if the ensemble does not answer within the time limit. If another
    /// client holds the lock, waits without a limit, even if the nodes fail in the meantime.
    /// Waiters are served in no particular order, unless they use [`Options::fair_locks`].
    ///
    /// The lock is a key, which is deleted when the returned [`Lock`] is dropped or
    /// [released](Lock::release). If this process fails, the key is deleted after the
    /// [session timeout](Options::session_timeout). Check [`Lock::is_held`] before each step that
    /// needs the lock.
    pub fn lock(&self, key: &str) -> Result<Lock, Error> {
        self.elect(key, "")
    }

    /// Like [`Client::lock`], but gives up after the time `max_wait`: returns `None` if another
    /// client still holds the lock, and fails if no node can be reached. The call can take longer
    /// than `max_wait`, because each request may use the client's whole time limit.
    pub fn try_lock(&self, key: &str, max_wait: Duration) -> Result<Option<Lock>, Error> {
        Ok(Lock::from_request(&self.0.lock_request(key, to_payload(""), Some(max_wait))?)?)
    }

    /// Takes part in a leader election: waits until this client is elected. Only one client is
    /// elected at a time. All clients can read the `value` of the elected client with
    /// [`Client::get`].
    ///
    /// The result is a [lock](Client::lock). If it is lost or released, another client is elected.
    pub fn elect(&self, key: &str, value: impl AsRef<[u8]>) -> Result<Lock, Error> {
        let lock = Lock::from_request(&self.0.lock_request(key, to_payload(value), None)?)?;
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
        block_on(self.0.register(key, value)).map(Lock::from_registration)
    }
}
