//! Decides how far large values may extend the interval between checkpoints. The history writes
//! each value a second time, and rarer checkpoints make up for that.

/// A restart must read and apply up to this much more of the log, but usually at most half of it.
/// A disk with 125 MB/s reads that half within a second.
const MAX_EXTRA_BYTES: u64 = 224 << 20;

/// The disk space that the log has for itself. Whatever it takes beyond that counts towards
/// `History.Bytes`.
pub(super) fn usual_log_bytes(state_bytes: u64) -> u64 {
    const PARTLY_USED_SEGMENTS_BYTES: u64 = 16 << 20;
    let unsaved_bytes = state_bytes.clamp(64 << 20, 256 << 20);
    unsaved_bytes + MAX_EXTRA_BYTES / 2 + PARTLY_USED_SEGMENTS_BYTES
}

#[derive(Clone, Copy)]
pub(super) struct Headroom {
    /// The size of the history on the journal's file system. The free space does not show a quota.
    /// If the node hits one, deleting the history must free all that the longer journal has taken.
    pub(super) history_bytes: u64,
    /// The size up to which the history can grow.
    pub(super) max_history_bytes: u64,
    /// The free disk space that nothing else needs.
    pub(super) disk_bytes: u64,
    /// The unused part of the tree's share of the memory. A restart holds the whole log in memory.
    pub(super) memory_bytes: u64,
}

impl Headroom {
    pub(super) fn extra_log_bytes(self) -> u64 {
        // The second of two intervals is only filled by entries that a growing history records too.
        let later_history_bytes =
            self.history_bytes.saturating_mul(2).min(self.max_history_bytes / 2);
        let history_bytes = self.history_bytes.max(later_history_bytes);
        MAX_EXTRA_BYTES.min(history_bytes).min(self.disk_bytes / 2).min(self.memory_bytes / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AMPLE: Headroom = Headroom {
        history_bytes: 1 << 30,
        max_history_bytes: 1 << 31,
        disk_bytes: 1 << 40,
        memory_bytes: 1 << 33,
    };

    #[test]
    fn the_scarcest_resource_limits_the_log() {
        assert_eq!(AMPLE.extra_log_bytes(), 224 << 20);
        let young = Headroom { history_bytes: 1000, ..AMPLE };
        assert_eq!(young.extra_log_bytes(), 2000);
        assert_eq!(Headroom { max_history_bytes: 1200, ..young }.extra_log_bytes(), 1000);
        assert_eq!(Headroom { history_bytes: 0, ..AMPLE }.extra_log_bytes(), 0);
        assert_eq!(Headroom { disk_bytes: 0, ..AMPLE }.extra_log_bytes(), 0);
        assert_eq!(Headroom { memory_bytes: 120 << 20, ..AMPLE }.extra_log_bytes(), 60 << 20);
    }
}
