//! The data that the event loop shares with other threads.

use super::exit_reason::ExitReason;
use super::monitoring::disk_space::DiskSpaceMonitor;
use super::peer_policy::PeerPolicy;
use crate::host_filter::HostFilter;
use crate::metrics::Metrics;
use crate::storage::StorageEngine;
use crate::tls::NodeTls;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use zabkeeper_core::types::NodeId;

#[derive(Debug)]
pub(crate) struct EngineShared {
    pub(crate) node: NodeId,
    pub(crate) max_state_bytes: usize,
    pub(crate) storage_engine: StorageEngine,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) data_dir: PathBuf,
    pub(super) disk_space: Arc<DiskSpaceMonitor>,
    /// The address at which this process can always reach the node's client port.
    pub(crate) local_request_addr: SocketAddr,
    pub(crate) tls: Option<NodeTls>,
    pub(crate) peer_policy: PeerPolicy,
    pub(crate) host_filter: Option<HostFilter>,
    pub(super) exit_reason: Mutex<Option<ExitReason>>,
}
