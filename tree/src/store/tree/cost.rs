//! The cost of a request, which a node estimates before it starts the request.

use super::Store;
use crate::api::{
    AccessMode, CallerId, Command, Key, Path, Permission, SessionCommand, Step, ZkCommand,
};

/// Minimum cost of each check and each step of a transaction, in bytes. An element can be encoded
/// in four bytes, but takes as long to process as a much larger part of a value.
const MIN_TXN_ELEMENT_COST_BYTES: usize = 64;

/// Cost of a request that is `bytes` long and contains `elements` checks and steps, in bytes.
///
/// The cost takes the place of the request's length, both in the limit on the size of a request and
/// in the limit on the work of one loop iteration.
pub fn request_cost(bytes: usize, elements: usize) -> usize {
    mutant!(IgnoreElements => return bytes);
    bytes.max(elements.saturating_mul(MIN_TXN_ELEMENT_COST_BYTES))
}

impl Command {
    /// Number of checks and steps of a transaction, of operations of a multi, or of the names and
    /// grants in a change of a user or role. 0 for a single write.
    pub(crate) fn txn_element_count(&self) -> usize {
        match self {
            Self::Txn(txn) => txn.checks.len() + txn.then.len() + txn.otherwise.len(),
            Self::ZooKeeper(ZkCommand::Write { ops, .. }) if ops.len() > 1 => ops.len(),
            Self::Access(command) => command.element_count(),
            Self::Sequenced(_, command)
            | Self::AsCaller(_, command)
            | Self::WithCredential(_, command) => command.txn_element_count(),
            _ => 0,
        }
    }
}

impl Store {
    /// True if setting a key to a value of this size may need more memory. The result decides
    /// whether a full node refuses the write, so it must reveal nothing about a forbidden key.
    pub(crate) fn may_value_grow(&self, caller: CallerId, path: &str, value_bytes: usize) -> bool {
        let key = Key::from_path(path);
        let table = self.access();
        let is_forbidden = table.mode() == AccessMode::On
            && !table.has_grant(caller, Permission::Write, key.as_bytes());
        is_forbidden || self.node(&key).is_none_or(|node| node.value().len() < value_bytes)
    }

    /// Number of keys that a command would delete or examine in the current state, in addition to
    /// those that it names. Counts both branches of a transaction, and stops at about `limit`.
    ///
    /// If the command names its caller, the deletions that access control forbids do not count.
    #[doc(hidden)]
    pub fn implicit_key_count(&self, command: &Command, limit: usize) -> usize {
        self.implicit_key_count_as(CallerId::Process, command, limit)
    }

    fn implicit_key_count_as(&self, caller: CallerId, command: &Command, limit: usize) -> usize {
        match command {
            Command::Delete { path, recursive: true } | Command::Clear { path } => {
                self.count_deletable_descendants(caller, path, limit)
            }
            Command::Txn(txn) | Command::Expiry(txn) => {
                self.implicit_key_count_of_steps(caller, txn.steps(), limit)
            }
            Command::Session(SessionCommand::End(attachment))
                if self.access().may_use_session(caller, attachment.session) =>
            {
                self.indexes.ephemeral_key_count(attachment.session).min(limit)
            }
            Command::Sequenced(_, command) => self.implicit_key_count_as(caller, command, limit),
            Command::AsCaller(..) | Command::WithCredential(..) => {
                let (caller, command) = command.split_caller();
                self.implicit_key_count_as(caller, command, limit)
            }
            Command::Add { .. }
            | Command::Set { .. }
            | Command::Delete { recursive: false, .. }
            | Command::DeleteExpired { .. }
            | Command::ZooKeeper(_)
            | Command::Access(_)
            | Command::Undelete(_)
            | Command::Session(_) => 0,
        }
    }

    fn implicit_key_count_of_steps<'a>(
        &self,
        caller: CallerId,
        steps: impl Iterator<Item = &'a Step>,
        limit: usize,
    ) -> usize {
        let mut deleted = 0;
        let mut skipped_names = 0;
        for step in steps {
            match step {
                Step::Delete { path, recursive: true } => {
                    deleted += self.count_deletable_descendants(caller, path, limit - deleted);
                }
                Step::AddSequential { parent, prefix, .. } => {
                    self.highest_suffix(&parent.to_key(), prefix, &mut skipped_names);
                }
                _ => {}
            }
        }
        deleted + skipped_names
    }

    fn count_deletable_descendants(&self, caller: CallerId, path: &Path, limit: usize) -> usize {
        let table = self.access();
        if table.mode() == AccessMode::On && !table.allows(caller, Permission::Write, path) {
            return 0;
        }
        self.descendants(&path.to_key(), None, true).take(limit).count()
    }
}
