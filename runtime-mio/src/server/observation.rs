//! The state of a node at one moment, for monitoring.

use super::event_loop::EventLoop;
use crate::metrics::Gauge;
use crate::storage::room;
use log::Level;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;
use zabkeeper_core::replica::App;
use zabkeeper_core::words::WallTime;
use zabkeeper_core::zab::Status;

/// Maximum time to wait for the free space. A healthy file system reports it immediately.
const PATIENCE: Duration = Duration::from_millis(200);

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

pub(super) fn disk_space(dir: &Path) -> Option<DiskSpace> {
    let room = room(dir).ok().flatten()?;
    Some(DiskSpace { free: room.free, size: room.whole })
}

/// Queries the disk space in separate threads, because a file system may hang.
#[derive(Debug, Default)]
pub(super) struct DiskProbe {
    state: Mutex<Probe>,
    done: Condvar,
}

#[derive(Debug, Default)]
struct Probe {
    /// True while a query runs. There is at most one, so that a file system that hangs does not
    /// block more and more threads.
    is_running: bool,
    /// The result of the last complete query.
    last: Option<DiskSpace>,
}

impl DiskProbe {
    /// Calls `query`, unless an earlier query still runs. Returns the result, or the previous one
    /// if the file system does not answer in time.
    pub(super) fn space(
        self: &Arc<Self>,
        query: impl FnOnce() -> Option<DiskSpace> + Send + 'static,
    ) -> Option<DiskSpace> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if !state.is_running {
            let probe = Arc::clone(self);
            let work = move || {
                let last = query();
                let mut state = probe.state.lock().unwrap_or_else(PoisonError::into_inner);
                *state = Probe { is_running: false, last };
                probe.done.notify_all();
            };
            let thread = thread::Builder::new().name("disk space".to_owned()).spawn(work);
            state.is_running = thread.is_ok();
        }
        let waited = self.done.wait_timeout_while(state, PATIENCE, |state| state.is_running);
        waited.unwrap_or_else(PoisonError::into_inner).0.last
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
    pub(super) fn observe(&self) -> Observation {
        let status = self.cx.status();
        let ((connections, watches), memory) = self.handlers.clients.usage();
        let tree = self.cx.replica.app();
        let value = |gauge| match gauge {
            Gauge::ClientConnections => connections,
            Gauge::ClientWatches => watches,
            Gauge::ClientMemory => memory,
            Gauge::ClientUnread => self.handlers.clients.unread(),
            Gauge::RequestWaiting => status.waiting,
            Gauge::RequestMemory => self.cx.load.waiting,
            Gauge::DiskQueue => self.cx.load.disk,
            Gauge::LogMemory => status.log_bytes,
            Gauge::StateKeys => tree.len(),
            Gauge::StateSessions => tree.sessions(),
            Gauge::StateMemory => tree.bytes(),
            Gauge::StateMemoryLimit => self.cx.shared.max_state_bytes,
        };
        let gauges = Gauge::ALL.iter().map(|gauge| (*gauge, value(*gauge) as u64)).collect();
        Observation { gauges, log: self.cx.report.recent(), disk: None, status }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    #[test]
    fn a_file_system_that_hangs_delays_observations_only_briefly() {
        let probe = Arc::new(DiskProbe::default());
        let space = |free| Some(DiskSpace { free, size: 9 });
        // Repeat the query, because a busy machine may start the thread late.
        while probe.space(move || space(1)) != space(1) {}
        let (release, released) = channel::<()>();
        let hangs = move || {
            let _ = released.recv();
            space(2)
        };
        assert_eq!(probe.space(hangs), space(1));
        assert_eq!(probe.space(move || space(3)), space(1), "a second query was started");
        drop(release);
        while probe.space(move || space(4)) != space(4) {}
    }
}
