//! Runs a node within a process. [`Server::start`] opens the disk and the sockets, and a thread
//! runs the event loop.
//!
//! The event loop owns the node and all sockets. The storage threads own the disk. The two sides
//! only share queues, and never wait for each other. The event loop has these parts:
//!
//! - `event_loop`: the order of work in a turn, and the execution of the node's actions
//! - `ports`: the table of ports, whose handlers are `votes`, `peers` and `clients`
//! - `disk`: the interface to the storage threads
//! - `report`: log lines, metrics and status for the operator
//! - `cx`: the context that all parts share
//!
//! The exit codes of a node's process are in [`exit_code`].

mod callers;
mod clients;
mod copies;
mod cx;
mod diagnostics;
mod disk;
mod event_loop;
mod join;
mod lanes;
mod links;
mod moved;
mod observation;
mod peer;
mod peers;
mod ports;
mod prober;
mod report;
mod resources;
mod sockets;
mod start;
mod turn;
mod votes;
mod waits;
mod wire;

pub use copies::{CopyError, StateCopy};
pub use join::Joining;
use observation::{DiskProbe, disk_space};
pub use observation::{DiskSpace, LogLine, Observation};
pub use sockets::Sockets;
pub use start::StartError;
pub(crate) use start::load_state;

use crate::config::{JoinConfig, ServerConfig};
use crate::exit_code;
use crate::metrics::Metrics;
use crate::storage::Failure;
use copies::CopyCall;
use mio::Waker;
use start::Prepared;
use std::any::Any;
use std::fmt;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use zabkeeper_core::store::{Answer, Op};
use zabkeeper_core::words::{End, Micros, NodeId, RefuseReason};
use zabkeeper_core::zab::{HaltReason, ProbeResult, Status};

/// Maximum number of queued requests from this process. If the queue is full, callers block.
const CALLS: usize = 1024;

/// A running node. Dropping this value stops the node, and waits until its thread has ended.
#[derive(Debug)]
pub struct Server {
    handle: Handle,
    thread: Option<JoinHandle<ExitReason>>,
}

/// A handle to a running node, for any thread.
#[derive(Clone, Debug)]
pub struct Handle {
    calls: SyncSender<Call>,
    waker: Arc<Waker>,
    shared: Arc<Shared>,
}

/// The reason why a node no longer runs.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ExitReason {
    /// A stop was requested.
    Stopped,
    /// The node halted, because the protocol forbids it to continue.
    Halted(HaltReason),
    /// The disk failed, or contains damaged data.
    StorageFailed(Failure),
    /// An unexpected error, such as a bug.
    Failed(String),
}

/// The error returned by calls to a node that no longer runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotRunning;

/// Data shared by the event loop and the handles.
#[derive(Debug)]
struct Shared {
    node: NodeId,
    /// Maximum size of a command in bytes.
    command_bytes: usize,
    max_state_bytes: usize,
    metrics: Arc<Metrics>,
    data_dir: PathBuf,
    disk_probe: Arc<DiskProbe>,
    /// See [`Sockets::local_request_addr`].
    local_request_addr: SocketAddr,
    exit: Mutex<Option<ExitReason>>,
}

/// Pause before retrying a request that was refused because there was no leader.
const RETRY: Duration = Duration::from_millis(20);

/// A request from another thread of this process to the event loop.
#[derive(Debug)]
enum Call {
    Request { op: Op, wait: Micros, answer: Caller },
    Status(SyncSender<Status>),
    Observe(SyncSender<Observation>),
    Copy(CopyCall),
    Probed(Vec<ProbeResult>),
    Stop,
}

/// A caller that waits for the answer to a request. If the event loop ends before it takes the
/// request, the caller receives a refusal, because the request was certainly not executed.
#[derive(Debug)]
struct Caller(Option<SyncSender<End<Answer>>>);

impl Caller {
    /// Records that the event loop has taken the request. Returns the channel for the answer.
    fn taken(mut self) -> Option<SyncSender<End<Answer>>> {
        self.0.take()
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        if let Some(answer) = &self.0 {
            let _ = answer.try_send(End::Refused(RefuseReason::Stopping));
        }
    }
}

impl Server {
    /// Opens the data directory, binds the configured addresses and runs the node. Returns once the
    /// node runs, even if there is no leader yet.
    pub fn start(config: ServerConfig) -> Result<Self, StartError> {
        let sockets = Sockets::bind(&config)?;
        Self::start_with_sockets(config, sockets)
    }

    /// Like [`Server::start`], but with sockets that are already bound. See [`Sockets::loopback`].
    pub fn start_with_sockets(config: ServerConfig, sockets: Sockets) -> Result<Self, StartError> {
        Self::start_member(JoinConfig { server: config, endpoints: Vec::new() }, sockets)
    }

    /// Like [`Server::start_with_sockets`], for a node that has data and whose configuration may
    /// contain `Join`. The node stops if these addresses belong to another ensemble.
    pub fn start_member(config: JoinConfig, sockets: Sockets) -> Result<Self, StartError> {
        let (calls, inbox) = sync_channel(CALLS);
        let Prepared { event_loop, waker, shared, moved, prober } =
            start::prepare(config, sockets, inbox)?;
        let handle = Handle { calls, waker, shared: Arc::clone(&shared) };
        prober.spawn(handle.clone()).map_err(StartError::thread)?;
        if let Some(moved) = moved {
            moved.record(handle.clone()).map_err(StartError::thread)?;
        }
        let name = format!("node {}", shared.node);
        let thread = std::thread::Builder::new()
            .name(name)
            .spawn(move || {
                // Catch a panic, so that `Handle::exited` reports that the node has ended.
                let run = AssertUnwindSafe(|| event_loop.run());
                let reason = catch_unwind(run).unwrap_or_else(|panic| panicked(&*panic));
                *shared.exit.lock().unwrap_or_else(PoisonError::into_inner) = Some(reason.clone());
                reason
            })
            .map_err(StartError::thread)?;
        Ok(Self { handle, thread: Some(thread) })
    }

    /// A handle to this node, for other threads.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Asks the node to stop. The node then accepts no more requests, and waits up to a second for
    /// pending ones. Finally, it closes its connections and the data directory. [`Server::wait`]
    /// waits until the node has stopped.
    pub fn stop(&self) {
        self.handle.stop();
    }

    /// Waits until the node has stopped, and returns the reason.
    pub fn wait(mut self) -> ExitReason {
        self.join()
    }

    fn join(&mut self) -> ExitReason {
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(reason)) => reason,
            Some(Err(panic)) => panicked(&*panic),
            None => ExitReason::Stopped,
        }
    }
}

fn panicked(panic: &(dyn Any + Send)) -> ExitReason {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
    ExitReason::Failed(format!("a bug in the node: {text}"))
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
        self.join();
    }
}

impl Handle {
    /// The node's id.
    pub fn node(&self) -> NodeId {
        self.shared.node
    }

    /// The address at which this process can always reach the node's client port.
    pub(crate) fn local_request_addr(&self) -> SocketAddr {
        self.shared.local_request_addr
    }

    /// Executes `op` on the node. If there is no leader, waits for one. Returns after about
    /// `timeout` at the latest. The result of a write is `Unknown` if it is uncertain whether the
    /// write was executed, for example because the leader did not answer in time.
    pub fn request(&self, op: Op, timeout: Duration) -> End<Answer> {
        let begin = Instant::now();
        loop {
            // The node waits for a leader only briefly, and then refuses the request. A refused
            // request was not executed, so it is safe to repeat it.
            let end = self.request_once(op.clone(), timeout.saturating_sub(begin.elapsed()));
            let waits = matches!(end, End::Refused(RefuseReason::NoLeader));
            if !waits || begin.elapsed() + RETRY >= timeout {
                return end;
            }
            std::thread::sleep(RETRY);
        }
    }

    fn request_once(&self, op: Op, timeout: Duration) -> End<Answer> {
        let may_be_done = matches!(op, Op::Write(_));
        let (answer, result) = sync_channel(1);
        let wait = Micros::new(u64::try_from(timeout.as_micros()).unwrap_or(u64::MAX));
        let answer = Caller(Some(answer));
        if self.call(Call::Request { op, wait, answer }).is_err() {
            return End::Refused(RefuseReason::Stopping);
        }
        result.recv().unwrap_or(if may_be_done {
            End::Unknown
        } else {
            End::Refused(RefuseReason::Stopping)
        })
    }

    /// The current status of the node.
    pub fn status(&self) -> Result<Status, NotRunning> {
        let (answer, status) = sync_channel(1);
        self.call(Call::Status(answer))?;
        status.recv().map_err(|_| NotRunning)
    }

    /// The current state of the node, in more detail than [`Self::status`]. `None` if the node does
    /// not answer within `timeout`, or no longer runs: see [`Handle::exited`].
    pub fn observe(&self, timeout: Duration) -> Option<Observation> {
        let (answer, observation) = sync_channel(1);
        // If the queue is full, do not wait, but treat the node as not answering.
        self.calls.try_send(Call::Observe(answer)).ok()?;
        let _ = self.waker.wake();
        let mut observation = observation.recv_timeout(timeout).ok()?;
        let dir = self.shared.data_dir.clone();
        observation.disk = self.shared.disk_probe.space(move || disk_space(&dir));
        Some(observation)
    }

    /// True if the event loop has ended. The storage threads may still write to the disk.
    pub(crate) fn is_closing(&self) -> bool {
        let call = Call::Observe(sync_channel(1).0);
        let sent = self.calls.try_send(call);
        // The event loop takes calls only when it is woken, so the queue would otherwise fill up.
        let _ = self.waker.wake();
        matches!(sent, Err(TrySendError::Disconnected(_)))
    }

    /// Asks the node to stop; see [`Server::stop`].
    pub fn stop(&self) {
        // Ignore errors: they mean that the node has already stopped.
        let _ = self.call(Call::Stop);
    }

    /// The reason why the node no longer runs. `None` while it runs.
    pub fn exited(&self) -> Option<ExitReason> {
        self.shared.exit.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The node's counters and measurements since its start. They are updated while the node runs.
    pub fn metrics(&self) -> Arc<Metrics> {
        Arc::clone(&self.shared.metrics)
    }

    fn call(&self, call: Call) -> Result<(), NotRunning> {
        self.calls.send(call).map_err(|_| NotRunning)?;
        // Ignore a failed wake-up: the call is already in the queue, and the event loop takes it
        // after the next wake-up.
        let _ = self.waker.wake();
        Ok(())
    }
}

impl ExitReason {
    /// The exit code for a process whose node ended for this reason.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Stopped => exit_code::DONE,
            Self::Failed(_) => exit_code::OTHER,
            Self::StorageFailed(Failure::Damaged(_)) => exit_code::DAMAGED,
            Self::StorageFailed(Failure::Refused(_))
            | Self::Halted(HaltReason::Storage | HaltReason::StateStoreStalled) => {
                exit_code::DISK_FAILED
            }
            Self::Halted(
                HaltReason::WrongDisk { .. }
                | HaltReason::OldDisk
                | HaltReason::TwinOfMember { .. },
            ) => exit_code::WRONG_DISK,
            Self::Halted(HaltReason::ForeignPeer { .. }) => exit_code::DAMAGED,
            Self::Halted(HaltReason::NotMember) => exit_code::REMOVED,
            Self::Halted(HaltReason::Unsupported { .. }) => exit_code::NEWER_DATA,
            Self::Halted(_) => exit_code::HALTED,
        }
    }
}

impl fmt::Display for ExitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopped => write!(f, "the node stopped because it was asked to"),
            Self::Halted(reason) => write!(f, "the node halted: {reason}"),
            Self::StorageFailed(failure) => write!(f, "{failure}"),
            Self::Failed(why) => write!(f, "the node failed: {why}"),
        }
    }
}

impl fmt::Display for NotRunning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the node does not run any more")
    }
}

impl std::error::Error for NotRunning {}
