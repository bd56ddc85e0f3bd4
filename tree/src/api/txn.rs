//! Transactions: conditions on any keys, and steps that depend on them. All steps take effect at
//! one revision, or none does.

use super::error::CommandError;
use super::path::Path;
use super::stat::{KeyValue, Stat};
use alloc::string::String;
use alloc::vec::Vec;
use zabkeeper_core::types::{Payload, Revision, Version};

/// A transaction. If all checks hold, it executes the steps in `then`. If not, it executes the
/// steps in `otherwise`.
///
/// Each step sees the changes of the steps before it. If a step fails, all changes are undone.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Txn {
    /// Conditions, which are evaluated first.
    pub checks: Vec<Check>,
    /// Steps to execute if all conditions hold.
    pub then: Vec<Step>,
    /// Steps to execute if a condition does not hold.
    pub otherwise: Vec<Step>,
}

/// A condition on one key.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Check {
    pub path: Path,
    pub expected: ExpectedState,
}

/// Expected state of a key. All variants except [`ExpectedState::Absent`] require that the key
/// exists.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ExpectedState {
    /// The key does not exist.
    Absent,
    /// The key exists, whatever its value.
    Present,
    /// The value was set this number of times since the key was created. 0 for a new key.
    Version(u64),
    /// The value was last set at this revision.
    Revision(Revision),
    /// The key has this value. A missing value counts as empty.
    Value(Payload),
    /// The key has this number of children.
    Children(u64),
}

/// One step of a transaction.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
#[non_exhaustive]
pub enum Step {
    /// Checks a condition. The step fails if the condition does not hold.
    Check(Check),
    /// Reads a key, including the changes of earlier steps.
    Get(Path),
    /// Creates a key. Fails if the key exists.
    Add { path: Path, value: Payload, parents: ParentPolicy, mode: CreateMode },
    /// Creates a key with a generated name: the prefix, followed by a number with at least ten
    /// digits.
    ///
    /// The number is higher than every number that was generated earlier for the same parent. So
    /// later names sort after earlier names with the same prefix.
    AddSequential {
        /// Path of the parent.
        parent: Path,
        /// Prefix of the name. May be empty.
        prefix: String,
        value: Payload,
        parents: ParentPolicy,
        mode: CreateMode,
    },
    /// Sets the value of a key. Creates the key if it does not exist.
    Set { path: Path, value: Payload, parents: ParentPolicy },
    /// Deletes a key. Fails if the key does not exist, or if it has children and `recursive` is
    /// false.
    Delete {
        path: Path,
        /// Also deletes all keys below `path`.
        recursive: bool,
    },
    /// Fails if the key has a ZooKeeper ACL other than the open one. Below the
    /// [`ACL_CHECK_FEATURE_LEVEL`], nodes refuse a transaction with this step.
    CheckNoAcl(Path),
}

/// The lowest feature level at which a transaction may have a [`Step::CheckNoAcl`].
pub const ACL_CHECK_FEATURE_LEVEL: Version = Version::new(6);

/// How to handle missing parents of a new key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum ParentPolicy {
    /// Missing parents are created with empty values.
    #[default]
    Make,
    /// The step fails if the parent does not exist.
    Need,
}

/// Lifetime of a new key, unless a command deletes it earlier.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub enum CreateMode {
    /// The key exists until a command deletes it.
    #[default]
    Persistent,
    /// Ephemeral: the key exists until the end of the session that created it. An ephemeral key
    /// cannot have children.
    Ephemeral,
    /// Container: the key exists until its last child is deleted, or for five minutes if it never
    /// has a child.
    Container,
    /// Time to live, in milliseconds since the value was last set. An expired key is kept as long
    /// as it has children.
    TtlMillis(u64),
}

/// Result of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TxnResult {
    /// True if all checks held, so that the steps of `then` were executed.
    pub checks_passed: bool,
    /// Results of the steps, or the index of the step that failed and the reason. A transaction
    /// with a failed step changes nothing.
    pub steps: Result<Vec<StepResult>, TxnFailure>,
}

/// Result of a step.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StepResult {
    /// Result of a [`Step::Check`] or [`Step::CheckNoAcl`] whose condition holds.
    CheckPassed,
    /// The key that was read, or `None` if it does not exist.
    Read(Option<KeyValue>),
    /// Stat of the key after the change. For a deleted key, its last stat.
    Written(Stat),
    /// Path and stat of the key that a [`Step::AddSequential`] created.
    CreatedSequential(Path, Stat),
}

/// Failure of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TxnFailure {
    /// Index of the step that failed, from 0.
    pub index: u32,
    /// Reason for the failure.
    pub error: CommandError,
}

impl Txn {
    /// Creates a transaction that executes `then` if the key is as expected, and otherwise reads
    /// the key.
    pub fn compare_or_get(path: Path, expected: ExpectedState, then: Step) -> Self {
        let otherwise = alloc::vec![Step::Get(path.clone())];
        Self { checks: alloc::vec![Check { path, expected }], then: alloc::vec![then], otherwise }
    }

    /// Size of the largest value in the transaction, in bytes.
    pub(crate) fn max_value_bytes(&self) -> usize {
        let steps = self.steps().map(Step::value_bytes);
        self.checks.iter().map(Check::value_bytes).chain(steps).max().unwrap_or(0)
    }

    /// True if a condition contains a revision. Such a transaction is valid only in the ensemble
    /// that assigned the revision.
    pub(crate) fn has_revision_check(&self) -> bool {
        let checks = self.steps().filter_map(|step| match step {
            Step::Check(check) => Some(check),
            _ => None,
        });
        let mut checks = self.checks.iter().chain(checks);
        checks.any(|check| matches!(check.expected, ExpectedState::Revision(_)))
    }

    /// All steps of `then`, followed by those of `otherwise`.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.then.iter().chain(&self.otherwise)
    }
}

impl Check {
    fn value_bytes(&self) -> usize {
        match &self.expected {
            ExpectedState::Value(value) => value.len(),
            _ => 0,
        }
    }
}

impl Step {
    /// Path of the key that the step checks, reads or changes. For [`Step::AddSequential`], the
    /// path of the parent.
    pub const fn path(&self) -> &Path {
        match self {
            Self::Check(check) => &check.path,
            Self::AddSequential { parent, .. } => parent,
            Self::Get(path)
            | Self::CheckNoAcl(path)
            | Self::Add { path, .. }
            | Self::Set { path, .. }
            | Self::Delete { path, .. } => path,
        }
    }

    /// Value that the step sets, if any.
    pub const fn value(&self) -> Option<&Payload> {
        match self {
            Self::Add { value, .. }
            | Self::AddSequential { value, .. }
            | Self::Set { value, .. } => Some(value),
            Self::Check(_) | Self::CheckNoAcl(_) | Self::Get(_) | Self::Delete { .. } => None,
        }
    }

    /// Size of the value that the step sets or compares, in bytes.
    fn value_bytes(&self) -> usize {
        match self {
            Self::Check(check) => check.value_bytes(),
            step => step.value().map_or(0, |value| value.len()),
        }
    }
}
