//! Changes several keys atomically.

use super::entry::{Entry, to_payload};
use super::error::Error;
use crate::block_on::block_on;
use crate::operations::typed_op::TypedOp;
use crate::shared_client::SharedClient;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{
    Check, CreateMode, ExpectedState, ParentPolicy, Path, PathError, Step, Txn,
};

/// A transaction. If all conditions hold, [`Transaction::commit`] executes all changes at the same
/// revision. Otherwise, it changes nothing.
///
/// ```no_run
/// # let client = zabkeeper_client::kv::Client::connect("127.0.0.1:4213")?;
/// client
///     .transaction()
///     .if_exists("jobs/new/17")
///     .delete("jobs/new/17")
///     .set("jobs/taken/17", "worker 3")
///     .commit()?;
/// # Ok::<(), zabkeeper_client::kv::Error>(())
/// ```
#[derive(Debug)]
#[must_use = "a transaction changes nothing before `commit`"]
pub struct Transaction<'a>(pub(super) AsyncTransaction<'a>);

impl Transaction<'_> {
    /// Requires that the key exists.
    pub fn if_exists(self, key: &str) -> Self {
        Self(self.0.if_exists(key))
    }

    /// Requires that the key does not exist.
    pub fn if_absent(self, key: &str) -> Self {
        Self(self.0.if_absent(key))
    }

    /// Requires that the key was not changed or deleted after the entry was read.
    pub fn if_unchanged(self, entry: &Entry) -> Self {
        Self(self.0.if_unchanged(entry))
    }

    /// Requires that the key has this value.
    pub fn if_value(self, key: &str, value: impl AsRef<[u8]>) -> Self {
        Self(self.0.if_value(key, value))
    }

    /// Sets a key, and creates it if needed.
    pub fn set(self, key: &str, value: impl AsRef<[u8]>) -> Self {
        Self(self.0.set(key, value))
    }

    /// Creates a key. The transaction fails with [`Error::Exists`] if the key exists.
    pub fn create(self, key: &str, value: impl AsRef<[u8]>) -> Self {
        Self(self.0.create(key, value))
    }

    /// Deletes a key. The transaction fails with [`Error::NotFound`] if the key does not exist.
    pub fn delete(self, key: &str) -> Self {
        Self(self.0.delete(key))
    }

    /// Deletes a key and all keys below it. The transaction fails with [`Error::NotFound`] if the
    /// key does not exist.
    pub fn delete_all(self, key: &str) -> Self {
        Self(self.0.delete_all(key))
    }

    /// Executes the transaction. Fails with [`Error::Changed`] if a condition does not hold.
    pub fn commit(self) -> Result<Revision, Error> {
        block_on(self.0.commit())
    }
}

/// The async form of [`Transaction`].
#[derive(Debug)]
#[must_use = "a transaction changes nothing before `commit`"]
pub struct AsyncTransaction<'a> {
    client: &'a SharedClient,
    txn: Txn,
    /// The first invalid key. `commit` reports it.
    path_error: Option<PathError>,
}

impl<'a> AsyncTransaction<'a> {
    pub(super) fn new(client: &'a SharedClient) -> Self {
        Self { client, txn: Txn::default(), path_error: None }
    }

    /// Requires that the key exists.
    pub fn if_exists(self, key: &str) -> Self {
        self.add_check(key, ExpectedState::Present)
    }

    /// Requires that the key does not exist.
    pub fn if_absent(self, key: &str) -> Self {
        self.add_check(key, ExpectedState::Absent)
    }

    /// Requires that the key was not changed or deleted after the entry was read.
    pub fn if_unchanged(self, entry: &Entry) -> Self {
        self.add_check(entry.key(), ExpectedState::Revision(entry.revision()))
    }

    /// Requires that the key has this value.
    pub fn if_value(self, key: &str, value: impl AsRef<[u8]>) -> Self {
        self.add_check(key, ExpectedState::Value(to_payload(value)))
    }

    /// Sets a key, and creates it if needed.
    pub fn set(self, key: &str, value: impl AsRef<[u8]>) -> Self {
        let value = to_payload(value);
        self.add_step(key, |path| Step::Set { path, value, parents: ParentPolicy::Make })
    }

    /// Creates a key. The transaction fails with [`Error::Exists`] if the key exists.
    pub fn create(self, key: &str, value: impl AsRef<[u8]>) -> Self {
        let value = to_payload(value);
        let mode = CreateMode::Persistent;
        self.add_step(key, |path| Step::Add { path, value, parents: ParentPolicy::Make, mode })
    }

    /// Deletes a key. The transaction fails with [`Error::NotFound`] if the key does not exist.
    pub fn delete(self, key: &str) -> Self {
        self.add_step(key, |path| Step::Delete { path, recursive: false })
    }

    /// Deletes a key and all keys below it. The transaction fails with [`Error::NotFound`] if the
    /// key does not exist.
    pub fn delete_all(self, key: &str) -> Self {
        self.add_step(key, |path| Step::Delete { path, recursive: true })
    }

    /// Executes the transaction. Fails with [`Error::Changed`] if a condition does not hold.
    pub async fn commit(self) -> Result<Revision, Error> {
        if let Some(error) = self.path_error {
            return Err(error.into());
        }
        let (revision, txn_result) = self.client.submit(TypedOp::transact(self.txn)).await?;
        match txn_result.steps {
            Ok(_) if txn_result.checks_passed => Ok(revision),
            Ok(_) => Err(Error::Changed),
            Err(failure) => Err(failure.error.into()),
        }
    }

    fn add_check(mut self, key: &str, expected: ExpectedState) -> Self {
        if let Some(path) = self.parse_key(key) {
            self.txn.checks.push(Check { path, expected });
        }
        self
    }

    fn add_step(mut self, key: &str, step: impl FnOnce(Path) -> Step) -> Self {
        if let Some(path) = self.parse_key(key) {
            self.txn.then.push(step(path));
        }
        self
    }

    fn parse_key(&mut self, key: &str) -> Option<Path> {
        match Path::parse(key) {
            Ok(path) => Some(path),
            Err(error) => {
                self.path_error.get_or_insert(error);
                None
            }
        }
    }
}
