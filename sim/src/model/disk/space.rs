//! Free space of a machine's disk. Like the production storage, the simulated disk reports a
//! shortage of space and has a reserve. Once the reserve is used up, no flush completes until space
//! is free.

use std::collections::BTreeSet;
use std::fmt::Debug;
use zabkeeper_core::types::RequestId;

/// Free space of a disk: whether the disk is full, and how much of its reserve is left.
#[derive(Clone, Debug, Default)]
pub struct FreeSpace {
    /// Time until which the disk is full.
    pub(crate) full_until: u64,
    /// Number of bytes left in the reserve.
    pub(crate) reserve_bytes: u64,
    /// Start number of the process that was informed that the disk is full; `None` if no process
    /// was informed.
    pub(crate) notified_boot: Option<u64>,
    /// Requests that the node must refuse: they store data, and arrived while the node knew that
    /// its disk was full.
    pub(crate) expected_refusals: BTreeSet<RequestId>,
}

impl FreeSpace {
    /// Subtracts the size of a flush from the reserve if the disk is full.
    pub fn consume_reserve(&mut self, bytes: u64, now: u64) {
        if now < self.full_until {
            self.reserve_bytes = self.reserve_bytes.saturating_sub(bytes);
        }
    }

    /// True if the disk is full and its reserve is used up, so that nothing can be written.
    pub fn is_exhausted(&self, now: u64) -> bool {
        now < self.full_until && self.reserve_bytes == 0
    }

    /// Forgets the requests of the previous process, because they will never be answered.
    pub fn clear_expected_refusals(&mut self) {
        self.expected_refusals.clear();
    }

    /// Frees the space that the other program used.
    pub fn end_disk_full(&mut self) {
        self.full_until = 0;
    }
}
