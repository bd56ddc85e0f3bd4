//! Watches the free disk space. While space is short, clients may only delete keys. This leaves
//! enough space for the node to write accepted data, merge tables, and start.
//!
//! Also notices if the data directory is deleted or replaced.

use super::free_space::{FreeSpace, query_free_space};
use super::reserve;
use crate::storage::error::StorageFailure;
use crate::storage::journal::archive::ArchivePurge;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Interval between checks of the free space while enough is free.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between checks of the free space while little is free. It is short enough that the
/// writes between two checks cannot fill the disk.
const LOW_SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

const MIN_FREE_INODES: u64 = 16;

/// The result of the monitor's latest check, for threads that must not wait for a file system.
#[derive(Clone, Debug, Default)]
pub(crate) struct LatestFreeSpace(Arc<Mutex<Option<FreeSpace>>>);

impl LatestFreeSpace {
    pub(crate) fn get(&self) -> Option<FreeSpace> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, space: Option<FreeSpace>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = space;
    }
}

/// Decides whether space is short.
pub(crate) struct SpaceMonitor {
    dir: PathBuf,
    /// The configured number of bytes that should be free.
    min_free_bytes: u64,
    is_space_low: bool,
    latest: LatestFreeSpace,
}

impl SpaceMonitor {
    pub(crate) fn new(dir: &Path, min_free_bytes: u64) -> Self {
        let latest = LatestFreeSpace::default();
        Self { dir: dir.to_path_buf(), min_free_bytes, is_space_low: false, latest }
    }

    pub(crate) fn latest_free_space(&self) -> LatestFreeSpace {
        self.latest.clone()
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Checks the space regularly until `stop` is closed. Calls `report_shortage` when a shortage
    /// of space begins or ends, and `purge_archive` during a shortage. Fails if `is_dir_lost`
    /// returns true twice in a row.
    pub(crate) fn run(
        mut self,
        stop: &Receiver<()>,
        is_dir_lost: impl Fn() -> bool,
        report_shortage: impl Fn(bool),
        purge_archive: impl Fn(ArchivePurge),
    ) -> Result<(), StorageFailure> {
        let mut was_lost = false;
        loop {
            let lost = is_dir_lost();
            if lost && was_lost {
                let dir = self.dir.display();
                let reason = format!(
                    "the data directory {dir} was deleted or replaced while the node was running"
                );
                return Err(StorageFailure::Refused(reason));
            }
            was_lost = lost;
            // Skip the check if the free space is unknown. Also skip it if the data directory is
            // lost, so that no reserve is created in a directory that has replaced it.
            let space = if lost { None } else { query_free_space(&self.dir).ok().flatten() };
            self.latest.set(space);
            if let Some(space) = space {
                let is_reserve_full = reserve::fill_unless_recently_used(&self.dir, space);
                if let Some(is_short) = self.update_low_space_state(space, is_reserve_full) {
                    report_shortage(is_short);
                }
                if let Some(purge) = self.select_archive_purge(space) {
                    purge_archive(purge);
                }
            }
            let is_low = lost
                || space.is_some_and(|space| {
                    self.is_space_low || space.needs_compaction_before_write()
                });
            let interval = if is_low { LOW_SPACE_CHECK_INTERVAL } else { CHECK_INTERVAL };
            if stop.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
                return Ok(());
            }
        }
    }

    /// If space is short, selects which archived journal segments to delete. Only followers that
    /// lag behind need archived segments.
    fn select_archive_purge(&self, space: FreeSpace) -> Option<ArchivePurge> {
        let is_critical = space.free_bytes < space.required_bytes(self.min_free_bytes) / 2;
        self.is_space_low.then_some(if is_critical {
            ArchivePurge::All
        } else {
            ArchivePurge::Unpinned
        })
    }

    /// Returns whether space is short, or `None` if that has not changed. An incomplete reserve is
    /// also treated as a shortage, because the node has used it or cannot fill it.
    fn update_low_space_state(&mut self, space: FreeSpace, is_reserve_full: bool) -> Option<bool> {
        let required = space.required_bytes(self.min_free_bytes);
        // To end a shortage, require an eighth more free space. Otherwise, the next shortage could
        // follow immediately.
        let threshold = if self.is_space_low { required + required / 8 } else { required };
        let dir = self.dir.display();
        let free = space.free_bytes >> 20;
        let reason = if space.free_bytes < threshold {
            let required = required >> 20;
            Some(format!("{free} MiB are free, and {required} MiB should be (Limits.FreeBytes)"))
        } else if space.free_inodes < MIN_FREE_INODES {
            Some(format!("only {} inodes are free: delete files", space.free_inodes))
        } else if self.min_free_bytes > 0 && !is_reserve_full {
            Some("the reserve is incomplete: if this lasts, check the disk quota".to_owned())
        } else {
            None
        };
        if reason.is_some() == self.is_space_low {
            return None;
        }
        self.is_space_low = reason.is_some();
        match reason {
            Some(reason) => log::warn!(
                "space is short for {dir}: {reason}. Until there is enough, writes that add data are refused"
            ),
            None => log::info!("{free} MiB are free for {dir}: all writes are accepted again"),
        }
        Some(self.is_space_low)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use std::sync::mpsc::channel;

    const TOTAL_BYTES: u64 = 1 << 40;

    fn free_space(free: u64, total_bytes: u64) -> FreeSpace {
        FreeSpace { free_bytes: free, total_bytes, free_inodes: 1 << 20 }
    }

    #[test]
    fn low_space_state_clears_with_hysteresis() {
        let mut monitor = SpaceMonitor::new(Path::new("/"), 160);
        assert_eq!(monitor.update_low_space_state(free_space(160, TOTAL_BYTES), true), None);
        assert_eq!(monitor.update_low_space_state(free_space(159, TOTAL_BYTES), true), Some(true));
        assert_eq!(monitor.update_low_space_state(free_space(179, TOTAL_BYTES), true), None);
        assert_eq!(monitor.update_low_space_state(free_space(180, TOTAL_BYTES), true), Some(false));
        // On a file system of 800 bytes, an eighth (100 bytes) should be free, not the configured
        // 160 bytes.
        assert_eq!(monitor.update_low_space_state(free_space(100, 800), true), None);
        assert_eq!(monitor.update_low_space_state(free_space(99, 800), true), Some(true));
    }

    #[test]
    fn missing_inodes_or_a_missing_reserve_count_as_short_space() {
        let mut monitor = SpaceMonitor::new(Path::new("/"), 160);
        assert_eq!(
            monitor.update_low_space_state(free_space(1 << 30, TOTAL_BYTES), false),
            Some(true)
        );
        assert_eq!(
            monitor.update_low_space_state(free_space(1 << 30, TOTAL_BYTES), true),
            Some(false)
        );
        let few_inodes =
            FreeSpace { free_inodes: MIN_FREE_INODES - 1, ..free_space(1 << 30, TOTAL_BYTES) };
        assert_eq!(monitor.update_low_space_state(few_inodes, true), Some(true));
    }

    #[test]
    fn pinned_segments_are_purged_last() {
        let mut monitor = SpaceMonitor::new(Path::new("/"), 160);
        assert_eq!(monitor.select_archive_purge(free_space(10, TOTAL_BYTES)), None);
        monitor.is_space_low = true;
        assert_eq!(
            monitor.select_archive_purge(free_space(80, TOTAL_BYTES)),
            Some(ArchivePurge::Unpinned)
        );
        assert_eq!(
            monitor.select_archive_purge(free_space(79, TOTAL_BYTES)),
            Some(ArchivePurge::All)
        );
    }

    #[test]
    fn an_idle_node_notices_low_space_and_stops_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let (stop, stopped) = channel();
        let (sender, reports) = channel();
        let purge_count = Mutex::new(0);
        std::thread::scope(|scope| {
            let monitor = SpaceMonitor { is_space_low: true, ..SpaceMonitor::new(dir.path(), 0) };
            let purge_archive = |_| *purge_count.lock().unwrap() += 1;
            let report_shortage = move |is_short| sender.send(is_short).unwrap();
            scope.spawn(move || {
                monitor.run(&stopped, || false, report_shortage, purge_archive).unwrap()
            });
            assert_eq!(reports.recv(), Ok(false));
            drop(stop);
        });
        assert_eq!(*purge_count.lock().unwrap(), 0);
    }

    #[test]
    fn a_directory_is_only_reported_as_lost_after_two_checks_in_a_row() {
        let dir = tempfile::tempdir().unwrap();
        let (_stop, stopped) = channel();
        let checks = Mutex::new([true, false, true, true].into_iter());
        let is_dir_lost = || checks.lock().unwrap().next().unwrap();
        let result = SpaceMonitor::new(dir.path(), 0).run(&stopped, is_dir_lost, |_| {}, |_| {});
        assert!(result.unwrap_err().to_string().contains("was deleted or replaced"));
        assert_eq!(checks.lock().unwrap().len(), 0);
    }
}
