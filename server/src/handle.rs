//! Lets other threads send requests to the event loop.

use crate::backup_stream::{CopyPurpose, CopyRequest};
use crate::client::load_sampler::{SampleRequest, SampleResult};
use crate::client::sockets::InProcessClient;
use crate::published::Published;
use crate::server_lines::inventory::NodeState;
use crate::shared::{HistoryGauges, ServerShared};
use crate::undelete_token::UndeleteToken;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::sync::oneshot;
use zabkeeper_core::types::{Micros, NodeId};
use zabkeeper_core::zab::Status;
use zabkeeper_runtime_mio::embedded::ExitReason;
use zabkeeper_runtime_mio::metrics::Metrics;
use zabkeeper_runtime_mio::parts::Observation;
use zabkeeper_runtime_mio::parts::{EngineHandle, NotRunningError};
use zabkeeper_runtime_mio::storage::StorageEngine;
use zabkeeper_runtime_mio::tls::{NodeTls, TlsMode};
use zabkeeper_tree::api::{
    AccessError, AccessMode, Authentication, Op, Path, Permissions, Refusal, RequestResult,
    Response, VerifiedIdentity,
};
use zabkeeper_zookeeper::words::MonitorReport;

/// Pause before retrying a request that was refused because there was no leader.
const NO_LEADER_RETRY_DELAY: Duration = Duration::from_millis(20);

/// A handle to a running node, for any thread.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(crate) engine: EngineHandle,
    inbox_sender: SyncSender<LoopRequest>,
    shared: Arc<ServerShared>,
}

/// A request from another thread of this process to the tree's frontend.
#[derive(Debug)]
pub(crate) enum LoopRequest {
    Execute { op: Op, timeout: Micros, reply_sender: ReplyGuard },
    Observe(SyncSender<Observation>),
    ZooKeeperReport(oneshot::Sender<Option<MonitorReport>>),
    Authenticate(VerifiedIdentity, oneshot::Sender<Result<Authentication, AccessError>>),
    WritePermissions(VerifiedIdentity, Path, oneshot::Sender<Permissions>),
    Connect(InProcessClient, oneshot::Sender<()>),
    Copy(CopyPurpose, CopyRequest),
    StateBytes(SyncSender<u64>),
    ExtendCheckpointInterval(usize),
    BeginCheckpoint,
    HistoryWarning(String),
    SampleLoad(SampleRequest),
    NodeState(SyncSender<NodeState>),
    KeepAllSessionsAlive,
    KeepImportedSessionsAlive,
}

/// A caller that waits for the result of a request. If the event loop ends before it takes the
/// request, the caller receives a refusal, because the request was certainly not executed.
#[derive(Debug)]
pub(crate) struct ReplyGuard(Option<SyncSender<RequestResult<Response>>>);

impl ReplyGuard {
    /// Records that the event loop has taken the request. Returns the channel for the result.
    pub(crate) fn into_sender(mut self) -> Option<SyncSender<RequestResult<Response>>> {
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

impl Handle {
    pub(crate) fn new(
        engine: EngineHandle,
        inbox_sender: SyncSender<LoopRequest>,
        shared: Arc<ServerShared>,
    ) -> Self {
        Self { engine, inbox_sender, shared }
    }

    /// The node's id.
    pub fn node(&self) -> NodeId {
        self.engine.node_id()
    }

    pub(crate) fn data_dir(&self) -> &std::path::Path {
        self.engine.data_dir()
    }

    pub(crate) fn record_finished_backup(&self) {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        self.shared.backup_finished_at.store(now.as_secs(), Ordering::Relaxed);
    }

    pub(crate) fn undelete_token(&self) -> &UndeleteToken {
        &self.shared.undelete_token
    }

    /// True if the node shows nothing but its health to callers without credentials.
    pub(crate) fn is_restricted(&self) -> bool {
        self.tls().is_some_and(|tls| tls.mode().requires_client_tls())
            || !matches!(self.access_mode(), Some(AccessMode::Off | AccessMode::LogOnly))
    }

    pub(crate) fn published(&self) -> &Published {
        &self.shared.published
    }

    /// The address at which this process can always reach the node's client port.
    pub(crate) fn local_request_addr(&self) -> SocketAddr {
        self.engine.local_request_addr()
    }

    /// The address of the node's ZooKeeper port in plain text, if it has one.
    pub fn zookeeper_addr(&self) -> Option<SocketAddr> {
        self.shared.zookeeper_addr
    }

    /// The address of the ZooKeeper port's TLS listener, if the node has one.
    pub fn zookeeper_tls_addr(&self) -> Option<SocketAddr> {
        self.shared.zookeeper_tls_addr
    }

    /// The node's TLS, if it has any, for example to change the mode.
    pub fn tls(&self) -> Option<&NodeTls> {
        self.engine.tls()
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
        let request = LoopRequest::Execute { op, timeout: timeout_micros, reply_sender };
        if self.send_request(request).is_err() {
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
        self.engine.status()
    }

    /// The current state of the node, in more detail than [`Self::status`]. `None` if the node does
    /// not answer within `timeout`, or no longer runs: see [`Handle::exit_reason`].
    pub fn observe(&self, timeout: Duration) -> Option<Observation> {
        let (reply_sender, observation) = sync_channel(1);
        // If the queue is full, do not wait, but treat the node as not answering.
        self.inbox_sender.try_send(LoopRequest::Observe(reply_sender)).ok()?;
        self.engine.wake();
        let mut observation = observation.recv_timeout(timeout).ok()?;
        observation.disk = self.engine.disk_space();
        Some(observation)
    }

    /// The access mode in the node's state, as of the last iteration of the event loop. `None`
    /// until the node has caught up, because an empty or old state says `off`. A node that accepts
    /// members in plain text does not wait: it gives its state to anybody who poses as one.
    pub(crate) fn access_mode(&self) -> Option<AccessMode> {
        let mode = &self.shared.access_mode;
        let accepts_any_member = self.tls().is_none_or(|tls| tls.mode() == TlsMode::Allow);
        (accepts_any_member || mode.has_caught_up()).then(|| mode.load())
    }

    /// Looks up an identity in the node's state. Unlike a query, this never blocks the thread, and
    /// is answered whatever the node's role. The channel closes if the node cannot take the request.
    pub(crate) fn authenticate(
        &self,
        identity: VerifiedIdentity,
    ) -> oneshot::Receiver<Result<Authentication, AccessError>> {
        self.request_without_blocking(|reply| LoopRequest::Authenticate(identity, reply))
    }

    /// Whether an identity may set and delete a key. Unlike an attempt, this writes no audit line.
    /// The channel closes if the node cannot take the request.
    pub(crate) fn write_permissions(
        &self,
        identity: VerifiedIdentity,
        path: Path,
    ) -> oneshot::Receiver<Permissions> {
        self.request_without_blocking(|reply| LoopRequest::WritePermissions(identity, path, reply))
    }

    /// `None` if the node does not serve. The channel closes if the node cannot take the request.
    pub(crate) fn zookeeper_report(&self) -> oneshot::Receiver<Option<MonitorReport>> {
        self.request_without_blocking(LoopRequest::ZooKeeperReport)
    }

    /// Counts the requests of clients. The channel closes if the node cannot take the request.
    pub(crate) fn sample_load(
        &self,
        duration: Micros,
        depth: usize,
    ) -> oneshot::Receiver<SampleResult> {
        self.request_without_blocking(|reply_sender| {
            LoopRequest::SampleLoad(SampleRequest { duration, depth, reply_sender })
        })
    }

    /// Adds a client. The channel closes if the node does not accept it.
    pub(crate) fn connect(&self, client: InProcessClient) -> oneshot::Receiver<()> {
        self.request_without_blocking(|reply| LoopRequest::Connect(client, reply))
    }

    fn request_without_blocking<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> LoopRequest,
    ) -> oneshot::Receiver<T> {
        let (reply_sender, reply) = oneshot::channel();
        if self.inbox_sender.try_send(request(reply_sender)).is_ok() {
            self.engine.wake();
        }
        reply
    }

    /// The approximate memory of all keys, values and sessions.
    pub(crate) fn state_bytes(&self) -> Result<u64, NotRunningError> {
        let (reply_sender, bytes) = sync_channel(1);
        self.send_request(LoopRequest::StateBytes(reply_sender))?;
        bytes.recv().map_err(|_| NotRunningError)
    }

    /// Sets how many bytes of large entries the journal may hold beyond its usual size.
    pub(crate) fn extend_checkpoint_interval(&self, max_bytes: u64) {
        let max_bytes = usize::try_from(max_bytes).unwrap_or(0);
        // A node that has stopped needs no limit.
        let _ = self.send_request(LoopRequest::ExtendCheckpointInterval(max_bytes));
    }

    pub(crate) fn storage_engine(&self) -> StorageEngine {
        self.engine.storage_engine()
    }

    pub(crate) fn request_checkpoint(&self) -> Result<(), NotRunningError> {
        self.send_request(LoopRequest::BeginCheckpoint)
    }

    pub(crate) fn node_state(&self) -> Result<NodeState, NotRunningError> {
        let (reply_sender, reply) = sync_channel(1);
        self.send_request(LoopRequest::NodeState(reply_sender))?;
        reply.recv().map_err(|_| NotRunningError)
    }

    /// Lets the node unpark the calling thread once, when it next applies a command.
    pub(crate) fn unpark_on_change(&self) {
        self.shared.change_waiter.register();
    }

    /// Shows a warning in the log and in the console, unless the node has stopped.
    pub(crate) fn warn_about_history(&self, text: String) {
        let _ = self.send_request(LoopRequest::HistoryWarning(text));
    }

    pub(crate) fn set_history_gauges(&self, gauges: HistoryGauges) {
        *self.shared.history.lock().unwrap_or_else(PoisonError::into_inner) = Some(gauges);
    }

    /// True if the event loop has ended. The storage threads may still write to the disk.
    pub(crate) fn has_loop_ended(&self) -> bool {
        let request = LoopRequest::Observe(sync_channel(1).0);
        let sent = self.inbox_sender.try_send(request);
        // The event loop takes requests only when it is woken, so the queue would otherwise fill
        // up.
        self.engine.wake();
        matches!(sent, Err(TrySendError::Disconnected(_)))
    }

    /// Asks the node to stop; see [`Server::stop`](super::Server::stop).
    pub fn stop(&self) {
        self.engine.stop();
    }

    /// The reason why the node no longer runs. `None` while it runs.
    pub fn exit_reason(&self) -> Option<ExitReason> {
        self.engine.exit_reason()
    }

    /// The node's counters and measurements since its start. They are updated while the node runs.
    pub fn metrics(&self) -> Arc<Metrics> {
        Arc::clone(self.engine.metrics())
    }

    pub(crate) fn send_request(&self, request: LoopRequest) -> Result<(), NotRunningError> {
        self.inbox_sender.send(request).map_err(|_| NotRunningError)?;
        self.engine.wake();
        Ok(())
    }
}
