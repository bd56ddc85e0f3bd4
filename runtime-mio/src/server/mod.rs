//! Runs a node within a process. [`Server::start`] opens the disk and the sockets, and a thread
//! runs the event loop.
//!
//! The event loop owns the node and all sockets. The storage threads own the disk. The two sides
//! only share queues, and never wait for each other. The event loop has these parts:
//!
//! - `event_loop`: the order of work in a turn, and the execution of the node's actions
//! - `ports`: the table of ports, whose handlers are `votes`, `peers` and `clients`
//! - `disk`: the interface to the storage threads
//! - `telemetry`: log lines, metrics and status for the operator
//! - `context`: the context that all parts share
//!
//! The exit codes of a node's process are in [`exit_code`].

mod address_change;
mod backup;
mod client;
mod codec;
mod context;
mod diagnostics;
mod disk;
mod election;
mod event_loop;
mod join;
mod monitoring;
mod peer;
mod ports;
mod resources;
mod sockets;
mod start;

pub use backup::{CopyError, StateCopy};
pub use join::JoiningNode;
pub use monitoring::observation::{DiskSpace, LogLine, Observation};
use monitoring::observation::{DiskSpaceProbe, disk_space};
pub use sockets::Sockets;
pub use start::StartError;
pub(crate) use start::load_state;

use crate::config::{JoinConfig, ServerConfig};
use crate::exit_code;
use crate::metrics::Metrics;
use crate::storage::StorageFailure;
use backup::CopyRequest;
use mio::Waker;
use start::PreparedServer;
use std::any::Any;
use std::fmt;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use zabkeeper_core::api::{Op, Refusal, RequestResult, Response};
use zabkeeper_core::types::{Micros, NodeId};
use zabkeeper_core::zab::{HaltReason, ProbeResult, Status};

#[doc(hidden)]
pub use crate::v0_1::aliases::server::*;

/// Maximum number of queued requests from this process. If the queue is full, callers block.
const INBOX_CAPACITY: usize = 1024;

/// A running node. Dropping this value stops the node, and waits until its thread has ended.
#[derive(Debug)]
pub struct Server {
    handle: Handle,
    thread: Option<JoinHandle<ExitReason>>,
}

/// A handle to a running node, for any thread.
#[derive(Clone, Debug)]
pub struct Handle {
    inbox_sender: SyncSender<LoopRequest>,
    waker: Arc<Waker>,
    shared: Arc<ServerShared>,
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
    StorageFailed(StorageFailure),
    /// An unexpected error, such as a bug.
    Failed(String),
}

/// The error returned by calls to a node that no longer runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotRunningError;

/// Data shared by the event loop and the handles.
#[derive(Debug)]
struct ServerShared {
    node: NodeId,
    max_command_bytes: usize,
    max_state_bytes: usize,
    metrics: Arc<Metrics>,
    data_dir: PathBuf,
    disk_probe: Arc<DiskSpaceProbe>,
    /// See [`Sockets::local_request_addr`].
    local_request_addr: SocketAddr,
    exit_reason: Mutex<Option<ExitReason>>,
}

/// Pause before retrying a request that was refused because there was no leader.
const NO_LEADER_RETRY_DELAY: Duration = Duration::from_millis(20);

/// A request from another thread of this process to the event loop.
#[derive(Debug)]
enum LoopRequest {
    Request { op: Op, timeout: Micros, reply_sender: ReplyGuard },
    Status(SyncSender<Status>),
    Observe(SyncSender<Observation>),
    Copy(CopyRequest),
    ProbeResults(Vec<ProbeResult>),
    Stop,
}

/// A caller that waits for the answer to a request. If the event loop ends before it takes the
/// request, the caller receives a refusal, because the request was certainly not executed.
#[derive(Debug)]
struct ReplyGuard(Option<SyncSender<RequestResult<Response>>>);

impl ReplyGuard {
    /// Records that the event loop has taken the request. Returns the channel for the answer.
    fn into_sender(mut self) -> Option<SyncSender<RequestResult<Response>>> {
        self.0.take()
    }
}

impl Drop for ReplyGuard {
    fn drop(&mut self) {
        if let Some(reply_sender) = &self.0 {
            let _ = reply_sender.try_send(RequestResult::Refused(Refusal::Stopping));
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
        let (inbox_sender, inbox) = sync_channel(INBOX_CAPACITY);
        let PreparedServer { event_loop, waker, shared, address_change, prober } =
            start::prepare(config, sockets, inbox)?;
        let handle = Handle { inbox_sender, waker, shared: Arc::clone(&shared) };
        prober.spawn(handle.clone()).map_err(StartError::spawn_failed)?;
        if let Some(address_change) = address_change {
            address_change.spawn_recorder(handle.clone()).map_err(StartError::spawn_failed)?;
        }
        let name = format!("node {}", shared.node);
        let thread = std::thread::Builder::new()
            .name(name)
            .spawn(move || {
                // Catch a panic, so that `Handle::exit_reason` reports that the node has ended.
                let run = AssertUnwindSafe(|| event_loop.run());
                let reason =
                    catch_unwind(run).unwrap_or_else(|panic| panic_to_exit_reason(&*panic));
                *shared.exit_reason.lock().unwrap_or_else(PoisonError::into_inner) =
                    Some(reason.clone());
                reason
            })
            .map_err(StartError::spawn_failed)?;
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
            Some(Err(panic)) => panic_to_exit_reason(&*panic),
            None => ExitReason::Stopped,
        }
    }
}

fn panic_to_exit_reason(panic: &(dyn Any + Send)) -> ExitReason {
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
    pub fn execute(&self, op: Op, timeout: Duration) -> RequestResult<Response> {
        let started_at = Instant::now();
        loop {
            // The node waits for a leader only briefly, and then refuses the request. A refused
            // request was not executed, so it is safe to repeat it.
            let result =
                self.request_once(op.clone(), timeout.saturating_sub(started_at.elapsed()));
            let has_no_leader = matches!(result, RequestResult::Refused(Refusal::NoLeader));
            if !has_no_leader || started_at.elapsed() + NO_LEADER_RETRY_DELAY >= timeout {
                return result;
            }
            std::thread::sleep(NO_LEADER_RETRY_DELAY);
        }
    }

    fn request_once(&self, op: Op, timeout: Duration) -> RequestResult<Response> {
        let is_write = matches!(op, Op::Write(_));
        let (reply_sender, reply_receiver) = sync_channel(1);
        let timeout_micros = Micros::new(u64::try_from(timeout.as_micros()).unwrap_or(u64::MAX));
        let reply_sender = ReplyGuard(Some(reply_sender));
        if self
            .send_request(LoopRequest::Request { op, timeout: timeout_micros, reply_sender })
            .is_err()
        {
            return RequestResult::Refused(Refusal::Stopping);
        }
        reply_receiver.recv().unwrap_or(if is_write {
            RequestResult::Unknown
        } else {
            RequestResult::Refused(Refusal::Stopping)
        })
    }

    /// The current status of the node.
    pub fn status(&self) -> Result<Status, NotRunningError> {
        let (reply_sender, status) = sync_channel(1);
        self.send_request(LoopRequest::Status(reply_sender))?;
        status.recv().map_err(|_| NotRunningError)
    }

    /// The current state of the node, in more detail than [`Self::status`]. `None` if the node does
    /// not answer within `timeout`, or no longer runs: see [`Handle::exit_reason`].
    pub fn observe(&self, timeout: Duration) -> Option<Observation> {
        let (reply_sender, observation) = sync_channel(1);
        // If the queue is full, do not wait, but treat the node as not answering.
        self.inbox_sender.try_send(LoopRequest::Observe(reply_sender)).ok()?;
        let _ = self.waker.wake();
        let mut observation = observation.recv_timeout(timeout).ok()?;
        let dir = self.shared.data_dir.clone();
        observation.disk = self.shared.disk_probe.query_space(move || disk_space(&dir));
        Some(observation)
    }

    /// True if the event loop has ended. The storage threads may still write to the disk.
    pub(crate) fn has_loop_ended(&self) -> bool {
        let request = LoopRequest::Observe(sync_channel(1).0);
        let sent = self.inbox_sender.try_send(request);
        // The event loop takes calls only when it is woken, so the queue would otherwise fill up.
        let _ = self.waker.wake();
        matches!(sent, Err(TrySendError::Disconnected(_)))
    }

    /// Asks the node to stop; see [`Server::stop`].
    pub fn stop(&self) {
        // Ignore errors: they mean that the node has already stopped.
        let _ = self.send_request(LoopRequest::Stop);
    }

    /// The reason why the node no longer runs. `None` while it runs.
    pub fn exit_reason(&self) -> Option<ExitReason> {
        self.shared.exit_reason.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The node's counters and measurements since its start. They are updated while the node runs.
    pub fn metrics(&self) -> Arc<Metrics> {
        Arc::clone(&self.shared.metrics)
    }

    fn send_request(&self, call: LoopRequest) -> Result<(), NotRunningError> {
        self.inbox_sender.send(call).map_err(|_| NotRunningError)?;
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
            Self::Stopped => exit_code::SUCCESS,
            Self::Failed(_) => exit_code::OTHER_FAILURE,
            Self::StorageFailed(StorageFailure::Damaged(_)) => exit_code::DATA_DAMAGED,
            Self::StorageFailed(StorageFailure::Refused(_))
            | Self::Halted(HaltReason::Storage | HaltReason::StateStoreStalled) => {
                exit_code::DISK_FAILED
            }
            Self::Halted(
                HaltReason::WrongDisk { .. }
                | HaltReason::OldDisk
                | HaltReason::TwinOfMember { .. },
            ) => exit_code::WRONG_DISK,
            Self::Halted(HaltReason::ForeignPeer { .. }) => exit_code::DATA_DAMAGED,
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

impl fmt::Display for NotRunningError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the node does not run any more")
    }
}

impl std::error::Error for NotRunningError {}
