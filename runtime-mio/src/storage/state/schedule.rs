//! Remembers deletions and failed compactions, which decide when the next compaction runs.

use std::time::{Duration, Instant};

/// Time until a failed compaction is retried. Compactions fail for lack of space, for example.
pub(super) const COMPACTION_RETRY_DELAY: Duration = Duration::from_secs(3);

/// With at least this many tables, a failed compaction is retried after the next checkpoint, even
/// before [`COMPACTION_RETRY_DELAY`] has passed, because the manifest is already half full.
const URGENT_TABLE_COUNT: usize = 500;

#[derive(Clone, Copy)]
pub(super) struct CompactionSchedule {
    /// The time from which a failed compaction may be retried.
    pub retry_at: Option<Instant>,
    /// True from a failure until a full compaction succeeds. Until then, further failures are not
    /// logged.
    pub is_failing: bool,
    /// True from a failure until further elements are removed or a full compaction succeeds.
    /// Meanwhile, an incomplete reserve is no reason for another compaction, which would probably
    /// fail, too.
    pub is_stuck: bool,
    /// True if elements were removed since the last full compaction. Also true after a start, when
    /// this is not known.
    pub has_deletions: bool,
}

impl Default for CompactionSchedule {
    fn default() -> Self {
        Self { retry_at: None, is_failing: false, is_stuck: false, has_deletions: true }
    }
}

impl CompactionSchedule {
    pub(super) fn must_wait(&self, table_count: usize) -> bool {
        self.retry_at.is_some_and(|at| Instant::now() < at) && table_count < URGENT_TABLE_COUNT
    }

    pub(super) fn on_deletions(&mut self) {
        self.has_deletions = true;
        self.is_stuck = false;
    }

    pub(super) fn on_failure(&mut self) {
        self.retry_at = Some(Instant::now() + COMPACTION_RETRY_DELAY);
        self.is_failing = true;
        self.is_stuck = true;
        self.has_deletions = true;
    }

    pub(super) fn on_full_compaction_done(&mut self) {
        self.is_failing = false;
        self.is_stuck = false;
    }
}
