//! The state of a node at one moment, for monitoring.

use crate::metrics::Gauge;
use crate::server::event_loop::EventLoop;
use crate::storage::query_free_space;
use log::Level;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::WallTime;
use zabkeeper_core::zab::Status;

/// Maximum time to wait for the free space. A healthy file system reports it immediately.
const DISK_QUERY_TIMEOUT: Duration = Duration::from_millis(200);

/// The state of a node at one moment.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Observation {
    /// The role, log positions and members of the node.
    pub status: Status,
    /// The current value of each gauge.
    pub gauges: Vec<(Gauge, u64)>,
    /// The latest lines that the node has logged, oldest first.
    pub log: Vec<LogLine>,
    /// The space on the file system of the data directory, if the file system reports it.
    pub disk: Option<DiskSpace>,
}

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
pub(crate) struct DiskSpaceProbe {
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

impl DiskSpaceProbe {
    /// Calls `query`, unless an earlier query still runs. Returns the result, or the previous one
    /// if the file system does not answer in time.
    pub(crate) fn query_space(
        self: &Arc<Self>,
        query: impl FnOnce() -> Option<DiskSpace> + Send + 'static,
    ) -> Option<DiskSpace> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if !state.is_running {
            let probe = Arc::clone(self);
            let work = move || {
                let last_result = query();
                let mut state = probe.state.lock().unwrap_or_else(PoisonError::into_inner);
                *state = DiskQueryState { is_running: false, last_result };
                probe.query_done.notify_all();
            };
            let thread = thread::Builder::new().name("disk space".to_owned()).spawn(work);
            state.is_running = thread.is_ok();
        }
        let waited =
            self.query_done.wait_timeout_while(state, DISK_QUERY_TIMEOUT, |state| state.is_running);
        waited.unwrap_or_else(PoisonError::into_inner).0.last_result
    }
}

/// A line in the log of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LogLine {
    /// Time at which the line was logged.
    pub at: WallTime,
    /// Severity of the line.
    pub level: Level,
    /// Text of the line, without time and level.
    pub text: String,
}

impl EventLoop {
    pub(crate) fn observe(&self) -> Observation {
        let status = self.cx.status();
        let ((connections, watches), memory) = self.handlers.clients.resource_usage();
        let tree = self.cx.replica.app();
        let gauge_value = |gauge| match gauge {
            Gauge::ClientConnections => connections,
            Gauge::ClientWatches => watches,
            Gauge::ClientMemory => memory,
            Gauge::ClientUnread => self.handlers.clients.unread_connections(),
            Gauge::RequestWaiting => status.waiting,
            Gauge::RequestMemory => self.cx.load.pending_write_bytes,
            Gauge::DiskQueue => self.cx.load.disk_bytes,
            Gauge::LogMemory => status.log_bytes,
            Gauge::StateKeys => tree.len(),
            Gauge::StateSessions => tree.session_count(),
            Gauge::StateMemory => tree.memory_bytes(),
            Gauge::StateMemoryLimit => self.cx.shared.max_state_bytes,
        };
        let gauges = Gauge::ALL.iter().map(|gauge| (*gauge, gauge_value(*gauge) as u64)).collect();
        Observation { gauges, log: self.cx.telemetry.recent_lines(), disk: None, status }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    #[test]
    fn a_file_system_that_hangs_delays_observations_only_briefly() {
        let probe = Arc::new(DiskSpaceProbe::default());
        let space = |free_bytes| Some(DiskSpace { free: free_bytes, size: 9 });
        // Repeat the query, because a busy machine may start the thread late.
        while probe.query_space(move || space(1)) != space(1) {}
        let (release, released) = channel::<()>();
        let hanging_query = move || {
            let _ = released.recv();
            space(2)
        };
        assert_eq!(probe.query_space(hanging_query), space(1));
        assert_eq!(probe.query_space(move || space(3)), space(1), "a second query was started");
        drop(release);
        while probe.query_space(move || space(4)) != space(4) {}
    }
}
