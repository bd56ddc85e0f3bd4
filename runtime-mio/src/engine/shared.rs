//! The data that the event loop shares with other threads.

use super::exit_reason::ExitReason;
use super::monitoring::disk_space::DiskSpaceMonitor;
use super::published::Published;
use crate::config::ServerConfig;
use crate::metrics::Metrics;
use crate::server::access_mode::SharedAccessMode;
use crate::tls::NodeTls;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use zabkeeper_core::store::MAX_VALUE_BYTES;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::Limits;

/// What the recorder of the history has last reported.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HistoryGauges {
    pub(crate) is_recording: bool,
    pub(crate) revision: Option<u64>,
    pub(crate) oldest_seconds: Option<u64>,
    pub(crate) bytes: u64,
}

#[derive(Debug)]
pub(crate) struct ServerShared {
    pub(crate) node: NodeId,
    /// The limit for native commands, which does not grow with the values of ZooKeeper's clients.
    pub(crate) max_command_bytes: usize,
    pub(crate) max_state_bytes: usize,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) data_dir: PathBuf,
    pub(crate) disk_space: Arc<DiskSpaceMonitor>,
    /// The address at which this process can always reach the node's client port.
    pub(crate) local_request_addr: SocketAddr,
    pub(crate) zookeeper_addr: Option<SocketAddr>,
    pub(crate) zookeeper_tls_addr: Option<SocketAddr>,
    pub(crate) tls: Option<NodeTls>,
    pub(crate) published: Published,
    pub(crate) access_mode: SharedAccessMode,
    /// `None` if the node keeps no history.
    pub(crate) history: Mutex<Option<HistoryGauges>>,
    pub(crate) exit_reason: Mutex<Option<ExitReason>>,
}

impl ServerShared {
    pub(crate) fn new(
        config: &ServerConfig,
        local_request_addr: SocketAddr,
        zookeeper_addr: Option<SocketAddr>,
        zookeeper_tls_addr: Option<SocketAddr>,
        tls: Option<NodeTls>,
        published: Published,
    ) -> Self {
        Self {
            node: config.node,
            max_command_bytes: if config.net.value_bytes > MAX_VALUE_BYTES {
                Limits::default().command_bytes
            } else {
                config.core.limits.command_bytes
            },
            max_state_bytes: config.core.limits.state_bytes,
            metrics: Arc::default(),
            data_dir: config.data_dir.clone(),
            disk_space: Arc::default(),
            local_request_addr,
            zookeeper_addr,
            zookeeper_tls_addr,
            tls,
            published,
            access_mode: SharedAccessMode::default(),
            history: Mutex::new(None),
            exit_reason: Mutex::new(None),
        }
    }
}
