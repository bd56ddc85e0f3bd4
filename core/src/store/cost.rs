//! The cost of a request, which a node estimates before it starts the request.

use super::path::Path;
use super::session::SessionCommand;
use super::tree::Tree;
use super::txn::Step;
use super::types::Command;

/// Minimum cost of each check and each step of a transaction, in bytes. An element can be encoded
/// in four bytes, but takes as long to process as a much larger part of a value.
const ELEMENT: usize = 64;

/// Cost of a request that is `bytes` long and contains `elements` checks and steps, in bytes.
///
/// The cost takes the place of the request's length, both in the limit on the size of a request and
/// in the limit on the work of one turn of the event loop.
pub fn request_cost(bytes: usize, elements: usize) -> usize {
    planted!(IgnoreElements => return bytes);
    bytes.max(elements.saturating_mul(ELEMENT))
}

impl Command {
    /// Number of checks and steps, or 0 if the command is not a transaction.
    pub(crate) fn elements(&self) -> usize {
        match self {
            Self::Transact(txn) => txn.checks.len() + txn.then.len() + txn.otherwise.len(),
            Self::Numbered(_, command) => command.elements(),
            _ => 0,
        }
    }
}

impl Tree {
    /// Number of keys that a command would delete or examine in the current state, in addition to
    /// those that it names. Counts both branches of a transaction, and stops at about `enough`.
    #[doc(hidden)]
    pub fn implied_keys(&self, command: &Command, enough: usize) -> usize {
        match command {
            Command::Delete { path, recursive: true } | Command::Clear { path } => {
                self.count_below(path, enough)
            }
            Command::Transact(txn) => self.implied_keys_of_steps(txn.steps(), enough),
            Command::Session(SessionCommand::End(by)) => {
                self.derived.count_of(by.session).min(enough)
            }
            Command::Numbered(_, command) => self.implied_keys(command, enough),
            Command::Add { .. }
            | Command::Set { .. }
            | Command::Delete { recursive: false, .. }
            | Command::Reap { .. }
            | Command::Session(_) => 0,
        }
    }

    fn implied_keys_of_steps<'a>(
        &self,
        steps: impl Iterator<Item = &'a Step>,
        enough: usize,
    ) -> usize {
        let mut deleted = 0;
        let mut misfits = 0;
        for step in steps {
            match step {
                Step::Delete { path, recursive: true } => {
                    deleted += self.count_below(path, enough - deleted);
                }
                Step::Next { above, prefix, .. } => {
                    self.highest_number(&above.key(), prefix, &mut misfits);
                }
                _ => {}
            }
        }
        deleted + misfits
    }

    fn count_below(&self, path: &Path, enough: usize) -> usize {
        self.below(&path.key(), None, true).take(enough).count()
    }
}
