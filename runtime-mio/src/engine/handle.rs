//! Lets other threads reach the event loop, whatever its application is.

use super::exit_reason::ExitReason;
use super::monitoring::disk_space::{DiskSpace, disk_space};
use super::shared::EngineShared;
use crate::host_filter::HostFilter;
use crate::metrics::Metrics;
use crate::storage::StorageEngine;
use crate::tls::NodeTls;
use mio::Waker;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, PoisonError};
use zabkeeper_core::types::{NodeId, Txid};
use zabkeeper_core::zab::{Member, Membership, ProbeResult, Status};

/// Maximum number of queued requests from this process. If a queue is full, callers block.
pub const INBOX_CAPACITY: usize = 1024;

#[derive(Clone, Debug)]
pub struct EngineHandle {
    pub(super) inbox_sender: SyncSender<EngineRequest>,
    pub(super) waker: Arc<Waker>,
    pub(crate) shared: Arc<EngineShared>,
}

/// The error returned by calls to a node that no longer runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotRunningError;

#[derive(Debug)]
pub enum EngineRequest {
    Status(SyncSender<Status>),
    ProbeResults(Vec<ProbeResult>),
    Located(BTreeMap<NodeId, Member>),
    Redirect(Arc<Membership>),
    RequireTxid(Txid),
    Stop,
}

impl EngineHandle {
    pub fn send_request(&self, request: EngineRequest) -> Result<(), NotRunningError> {
        self.inbox_sender.send(request).map_err(|_| NotRunningError)?;
        self.wake();
        Ok(())
    }

    /// Makes the event loop read its own inbox, and that of its frontend.
    pub fn wake(&self) {
        // This fails only if the system lacks resources. The request is already in its queue, and
        // the event loop takes it after the next wake-up.
        let _ = self.waker.wake();
    }

    pub fn status(&self) -> Result<Status, NotRunningError> {
        let (reply_sender, status) = sync_channel(1);
        self.send_request(EngineRequest::Status(reply_sender))?;
        status.recv().map_err(|_| NotRunningError)
    }

    pub fn node_id(&self) -> NodeId {
        self.shared.node
    }

    /// Like [`Self::wake`], for a thread that must not keep the node's shared data alive.
    pub fn waker(&self) -> Arc<Waker> {
        Arc::clone(&self.waker)
    }

    pub fn data_dir(&self) -> &Path {
        &self.shared.data_dir
    }

    pub fn storage_engine(&self) -> StorageEngine {
        self.shared.storage_engine
    }

    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.shared.metrics
    }

    /// The address at which this process can always reach the node's client port.
    pub fn local_request_addr(&self) -> SocketAddr {
        self.shared.local_request_addr
    }

    pub fn tls(&self) -> Option<&NodeTls> {
        self.shared.tls.as_ref()
    }

    pub fn host_filter(&self) -> Option<&HostFilter> {
        self.shared.host_filter.as_ref()
    }

    pub fn disk_space(&self) -> Option<DiskSpace> {
        let dir = self.shared.data_dir.clone();
        self.shared.disk_space.query(move || disk_space(&dir))
    }

    pub fn stop(&self) {
        // An error means that the node has already stopped.
        let _ = self.send_request(EngineRequest::Stop);
    }

    pub fn exit_reason(&self) -> Option<ExitReason> {
        self.shared.exit_reason.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl fmt::Display for NotRunningError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the node does not run any more")
    }
}

impl std::error::Error for NotRunningError {}
