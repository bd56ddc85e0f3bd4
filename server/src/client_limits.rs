//! The limits that the clients of a node will meet on this machine.

use crate::client::zookeeper::budgets::MemorySettings;
use crate::resources;
use crate::settings::Settings;
use zabkeeper_core::types::{Micros, RequestId};
use zabkeeper_runtime_mio::config::ServerConfig;
use zabkeeper_tree::service::{Limits, Service};

/// The memory that a watch of a ZooKeeper client needs, with a path of 100 bytes.
const WATCH_BYTES: usize = 388;
/// A derived number of connections leaves each this much of the memory for buffers. Idle connections
/// then cause no memory pressure, even with TLS.
const BUFFER_BYTES_PER_CLIENT: usize = 16 << 10;

/// The limits of a node that would start on this machine, with the resources of this process.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ClientLimits {
    pub connections: usize,
    pub connections_per_address: usize,
    /// The number of connections for which a full node makes room for each address.
    pub fair_share: Option<usize>,
    /// The number of watches of ZooKeeper's clients, if their paths have 100 bytes.
    pub watches: usize,
    /// True if the limit for descriptors lowers the number of connections.
    pub lacks_descriptors: bool,
    /// True if only more memory allows more watches.
    pub lacks_memory: bool,
    /// How long ZooKeeper's clients wait for a leader, unless their session timeout is too short.
    pub leader_wait: Micros,
}

impl ClientLimits {
    /// Size of the largest list that a node with these options, or with the defaults, allows on the
    /// ZooKeeper port if it has enough memory.
    pub fn max_list_bytes(settings: Option<&Settings>) -> usize {
        let clients_bytes =
            settings.and_then(|settings| settings.options().clients_bytes_setting());
        MemorySettings::new(clients_bytes, None).max_list_bytes()
    }

    pub fn of(settings: &Settings) -> Self {
        let configured = service_limits(settings.node());
        let zookeeper = settings.zookeeper();
        let connections =
            resources::fit_clients(max_clients(settings), has_key_api(settings), has_tls(settings));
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
            lacks_descriptors: connections < wanted_clients(settings),
            lacks_memory: watch_bytes == resources::fit_watch_bytes_to_host(usize::MAX),
            leader_wait: sync_limit.unwrap_or_default().max(configured.leader_wait),
        }
    }
}

/// `Limits.Clients`, or its default on this machine. A start lowers it if descriptors are scarce.
pub(crate) fn max_clients(settings: &Settings) -> usize {
    let possible =
        resources::clients_with_spare_descriptors(has_key_api(settings), has_tls(settings));
    wanted_clients(settings).min(possible).max(settings.node().net.clients)
}

/// The number of clients if descriptors were unlimited.
fn wanted_clients(settings: &Settings) -> usize {
    let net = &settings.node().net;
    if !settings.derives_max_clients {
        return net.clients;
    }
    net.clients.max(resources::fit_client_memory_to_host(net) / BUFFER_BYTES_PER_CLIENT)
}

pub(crate) fn has_key_api(settings: &Settings) -> bool {
    settings.admin().is_some_and(|admin| admin.has_key_api)
}

/// The limits for clients, from the configuration.
pub(crate) fn service_limits(config: &ServerConfig) -> Limits {
    let net = &config.net;
    Limits {
        max_value_bytes: net.value_bytes,
        max_clients: net.clients,
        max_clients_per_addr: net.max_clients_per_addr,
        memory_bytes: net.clients_memory,
        max_pending_requests: net.client_requests,
        max_unsent_bytes: net.client_buffer,
        stall_timeout: net.client_stall,
        min_read_bytes_per_second: net.client_rate,
        receive_timeout: net.client_request,
        idle_timeout: net.client_idle,
        leader_wait: config.core.timeouts.hold,
        ..Limits::default()
    }
}

fn has_tls(settings: &Settings) -> bool {
    settings.tls().is_some() || settings.zookeeper().is_some_and(|port| port.tls.is_some())
}
