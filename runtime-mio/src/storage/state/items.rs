//! Iterates over the elements of a stored application state: keys with their values.

use super::merge_iter::MergeIter;
use crate::storage::error::{Corruption, OpenError};
use zabkeeper_core::types::{Digest, Digester};

/// The digest of one element. If two sets of elements have equal sums of digests, the sets are
/// almost certainly equal.
pub(crate) fn element_digest(key: &[u8], value: &[u8]) -> Digest {
    Digester::after(Digest::ZERO).bytes(key).bytes(value).finish()
}

/// A key and its value.
pub type Element<'a> = (&'a [u8], &'a [u8]);

/// The elements of a stored state, sorted by key.
pub struct StateIter {
    merge_iter: MergeIter,
}

impl StateIter {
    pub(crate) fn new(merge_iter: MergeIter) -> Self {
        Self { merge_iter }
    }

    /// The next element; `None` after the last one.
    ///
    /// # Errors
    /// Returns an error if the stored data is damaged or cannot be read. All later calls return the
    /// same error.
    pub fn next_element(&mut self) -> Result<Option<Element<'_>>, Corruption> {
        self.read_next().map_err(|error| error.to_corruption())
    }

    /// Like [`Self::next_element`], but distinguishes damage from a failed system call. Must not be
    /// called again after an error, because later calls report every error as damage.
    pub(crate) fn read_next(&mut self) -> Result<Option<Element<'_>>, OpenError> {
        // Skip tombstones.
        while self.merge_iter.advance()? && matches!(self.merge_iter.record(), Some((_, None))) {}
        Ok(self.merge_iter.record().and_then(|(key, value)| Some((key, value?))))
    }
}
