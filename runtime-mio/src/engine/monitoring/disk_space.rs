//! Reports the free disk space, without depending on a file system that hangs.

use crate::storage::query_free_space;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// Maximum time to wait for the free space. A healthy file system reports it immediately.
const DISK_QUERY_TIMEOUT: Duration = Duration::from_millis(200);

/// The space on a file system, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct DiskSpace {
    /// Free space, excluding the blocks that are reserved for root.
    pub free: u64,
    /// Size of the whole file system.
    pub size: u64,
}

pub(crate) fn disk_space(dir: &Path) -> Option<DiskSpace> {
    let space = query_free_space(dir).ok().flatten()?;
    Some(DiskSpace { free: space.free_bytes, size: space.total_bytes })
}

/// Queries the disk space in separate threads, because a file system may hang.
#[derive(Debug, Default)]
pub(crate) struct DiskSpaceMonitor {
    state: Mutex<DiskQueryState>,
    query_done: Condvar,
}

#[derive(Debug, Default)]
struct DiskQueryState {
    /// True while a query runs. There is at most one, so that a file system that hangs does not
    /// block more and more threads.
    is_running: bool,
    /// The result of the last complete query.
    last_result: Option<DiskSpace>,
}

impl DiskSpaceMonitor {
    /// Calls `measure`, unless an earlier query still runs. Returns the result, or the previous one
    /// if the file system does not answer in time.
    pub(crate) fn query(
        self: &Arc<Self>,
        measure: impl FnOnce() -> Option<DiskSpace> + Send + 'static,
    ) -> Option<DiskSpace> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if !state.is_running {
            let monitor = Arc::clone(self);
            let work = move || {
                let last_result = measure();
                let mut state = monitor.state.lock().unwrap_or_else(PoisonError::into_inner);
                *state = DiskQueryState { is_running: false, last_result };
                monitor.query_done.notify_all();
            };
            let thread = thread::Builder::new().name("disk space".to_owned()).spawn(work);
            state.is_running = thread.is_ok();
        }
        let waited =
            self.query_done.wait_timeout_while(state, DISK_QUERY_TIMEOUT, |state| state.is_running);
        waited.unwrap_or_else(PoisonError::into_inner).0.last_result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    #[test]
    fn a_file_system_that_hangs_delays_observations_only_briefly() {
        let monitor = Arc::new(DiskSpaceMonitor::default());
        let space = |free_bytes| Some(DiskSpace { free: free_bytes, size: 9 });
        // Repeat the query, because a busy machine may start the thread late.
        while monitor.query(move || space(1)) != space(1) {}
        let (release, released) = channel::<()>();
        let hanging_query = move || {
            let _ = released.recv();
            space(2)
        };
        assert_eq!(monitor.query(hanging_query), space(1));
        assert_eq!(monitor.query(move || space(3)), space(1), "a second query was started");
        drop(release);
        while monitor.query(move || space(4)) != space(4) {}
    }
}
