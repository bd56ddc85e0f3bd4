//! The cost of a request, which a node determines before it decodes the request.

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
