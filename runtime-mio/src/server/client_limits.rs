//! The limits that the clients of a node will meet, for messages that precede its start.

use super::start::service_limits;
use crate::config::ServerOptions;
use crate::engine::resources;
use zabkeeper_core::service::{Limits, Service};
use zabkeeper_core::types::{Micros, RequestId};

/// The memory that a watch of a ZooKeeper client needs, without its path.
const WATCH_BYTES: usize = 256;

/// The limits of a node that would start on this machine, with the resources of this process.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ClientLimits {
    pub connections: usize,
    pub connections_per_address: usize,
    /// The number of connections for which a full node makes room for each address.
    pub fair_share: Option<usize>,
    /// The approximate number of watches of ZooKeeper's clients.
    pub watches: usize,
    /// True if the limit for descriptors lowers the number of connections.
    pub lacks_descriptors: bool,
    /// True if the memory lowers the number of watches.
    pub lacks_memory: bool,
    /// How long ZooKeeper's clients wait for a leader, unless their session timeout is too short.
    pub leader_wait: Micros,
}

impl ClientLimits {
    pub fn of(options: &ServerOptions) -> Self {
        let configured = service_limits(options.node());
        let zookeeper = options.zookeeper();
        let has_tls = options.tls().is_some() || zookeeper.is_some_and(|port| port.tls.is_some());
        let has_key_api = options.admin().is_some_and(|admin| admin.has_key_api);
        let connections = resources::fit_clients(configured.max_clients, has_key_api, has_tls);
        let configured_bytes = zookeeper.map_or(0, |port| port.watch_bytes);
        let watch_bytes = resources::fit_watch_bytes_to_host(configured_bytes);
        let zoo_cfg = zookeeper.and_then(|port| port.zoo_cfg.as_ref());
        let sync_limit = zoo_cfg.and_then(|zoo_cfg| zoo_cfg.sync_limit);
        let limits = Limits { max_clients: connections, ..configured };
        Self {
            connections,
            connections_per_address: Service::new(limits, RequestId::new(0)).max_clients_per_addr(),
            fair_share: zoo_cfg.and_then(|zoo_cfg| zoo_cfg.fair_share),
            watches: watch_bytes / WATCH_BYTES,
            lacks_descriptors: connections < configured.max_clients,
            lacks_memory: watch_bytes < configured_bytes,
            leader_wait: sync_limit.unwrap_or_default().max(configured.leader_wait),
        }
    }
}
