//! Decides how far large values may extend the interval between checkpoints. The history writes
//! each value a second time, and rarer checkpoints make up for that.

/// A restart must read and apply up to this much more of the log, but usually at most half of it.
/// A disk with 125 MB/s reads that half within a second.
const MAX_EXTRA_BYTES: u64 = 224 << 20;
/// The same during a flood.
const MAX_FLOOD_BYTES: u64 = 1 << 30;
/// With a longer log, the checkpoints would hardly write less.
const MAX_LOG_TO_STATE_RATIO: u64 = 32;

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
    pub(super) state_bytes: u64,
}

impl Headroom {
    pub(super) fn extra_log_bytes(self) -> u64 {
        // The second of two intervals is only filled by entries that a growing history records too.
        let later_history_bytes =
            self.history_bytes.saturating_mul(2).min(self.max_history_bytes / 2);
        let history_bytes = self.history_bytes.max(later_history_bytes);
        MAX_EXTRA_BYTES.min(history_bytes).min(self.disk_bytes / 2).min(self.memory_bytes / 2)
    }

    /// Like [`Self::extra_log_bytes`], for a history that does not grow. A reserve must make up for
    /// what that history lacks of this size, so the log gets at most half of the space.
    pub(super) fn flood_log_bytes(self) -> u64 {
        let useful_bytes = self.state_bytes.saturating_mul(MAX_LOG_TO_STATE_RATIO);
        let disk_bytes = self.unused_bytes().min(self.max_history_bytes / 2);
        MAX_FLOOD_BYTES.min(useful_bytes).min(disk_bytes).min(self.memory_bytes / 2)
    }

    pub(super) fn unused_bytes(self) -> u64 {
        self.max_history_bytes.saturating_sub(self.history_bytes)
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
        state_bytes: 50 << 20,
    };

    #[test]
    fn log_of_a_flood_and_its_reserve_fit_beside_the_history() {
        for history_bytes in (0..=16).map(|sixteenths| sixteenths << 27) {
            let log_bytes = Headroom { history_bytes, ..AMPLE }.flood_log_bytes();
            assert_eq!(log_bytes, (1 << 30).min((1 << 31) - history_bytes));
            assert!(log_bytes + log_bytes.max(history_bytes) <= AMPLE.max_history_bytes);
        }
        let empty = Headroom { history_bytes: 0, ..AMPLE };
        assert_eq!(Headroom { max_history_bytes: 1 << 30, ..empty }.flood_log_bytes(), 1 << 29);
        assert_eq!(Headroom { max_history_bytes: 1 << 40, ..empty }.flood_log_bytes(), 1 << 30);
        assert_eq!(Headroom { memory_bytes: 120 << 20, ..empty }.flood_log_bytes(), 60 << 20);
        assert_eq!(Headroom { state_bytes: 1 << 20, ..empty }.flood_log_bytes(), 32 << 20);
    }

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
