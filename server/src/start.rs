//! Starts the engine with the tree and its clients.

use super::client::handler::ClientHandler;
use super::client::zookeeper::budgets::MemorySettings;
use super::client::zookeeper::port::{BoundPorts, ZooKeeperPort};
use super::frontend::TreeFrontend;
use super::handle::Handle;
use super::shared::ServerShared;
use crate::config::AnonymousAccess;
use crate::config::{JoinConfig, ServerConfig, ServerOptions, ZooKeeperConfig};
use crate::engine::default_dir::check_default_dir;
use crate::engine::handle::INBOX_CAPACITY;
use crate::engine::resources;
use crate::engine::sockets::{ACCEPT_BACKLOG, Sockets};
use crate::engine::start::{
    self, FrontendSetup, PreparedNode, TlsSetup, bootstrap_config_for_data, check_first_start,
    load_state,
};
use crate::engine::start_error::StartError;
use crate::recorder::owner::Owner;
use crate::storage::{self, OfflineDir};
use crate::tls::ZooKeeperTls;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use zabkeeper_core::types::{Incarnation, Instant, RequestId};
use zabkeeper_core::zab::Position;
use zabkeeper_tree::service::{Limits, Service};
use zabkeeper_tree::store::Store;
use zabkeeper_zookeeper::CodecConfig;

pub(super) fn prepare(
    JoinConfig { server: config, endpoints }: JoinConfig,
    sockets: Sockets,
    options: &ServerOptions,
) -> Result<(PreparedNode<Store, TreeFrontend>, Handle), StartError> {
    // Report a wrong setting before the data directory is changed.
    let codec_config = check_zookeeper_port(&sockets)?;
    let zookeeper_tls = open_zookeeper_tls(&sockets)?;
    let watch_bytes = sockets.zookeeper.as_ref().and_then(|port| port.watch_bytes_setting());
    let memory = MemorySettings::new(options.clients_bytes_setting(), watch_bytes);
    let mut config = resources::fit_limits_to_host(config);
    let has_tls = sockets.tls.is_some() || zookeeper_tls.is_some();
    let max_waiting_clients = has_tls.then(|| resources::fit_handshakes_to_host(&mut config));
    let tls = TlsSetup { zookeeper_tls, max_waiting_clients };
    let config = JoinConfig { server: config, endpoints };
    start::prepare(config, sockets, tls, options, |setup| {
        build_frontend(setup, memory, codec_config)
    })
}

fn build_frontend(
    FrontendSetup { config, sockets, replica, handle, now }: FrontendSetup<'_, Store>,
    memory: MemorySettings,
    codec_config: Option<CodecConfig>,
) -> Result<(TreeFrontend, Handle), StartError> {
    log::info!(
        "memory limits: {} bytes for keys, {} bytes for clients",
        config.core.limits.state_bytes,
        config.net.clients_memory
    );
    replica.audit_refusals();
    let zoo_cfg = sockets.zookeeper.as_ref().and_then(|port| port.zoo_cfg.as_ref());
    if let Some(millis) = zoo_cfg.and_then(|zoo_cfg| zoo_cfg.container_delay_millis) {
        replica.keepalives_mut().set_container_delay_millis(millis);
    }
    let shared = ServerShared::new(config, sockets).map_err(StartError::socket_setup_failed)?;
    if shared.anonymous_access != AnonymousAccess::Open {
        shared.undelete_token.issue(&handle.shared.data_dir);
    }
    let shared = Arc::new(shared);
    let mut clients =
        build_client_handler(config, memory, sockets, codec_config, Arc::clone(&shared), now)
            .map_err(StartError::socket_setup_failed)?;
    let engine = handle.clone();
    clients.start_kerberos(move || engine.wake()).map_err(StartError::spawn_failed)?;
    let (inbox_sender, inbox) = sync_channel(INBOX_CAPACITY);
    let handle = Handle::new(handle.clone(), inbox_sender, Arc::clone(&shared));
    Ok((TreeFrontend::new(clients, inbox, shared, replica), handle))
}

fn check_zookeeper_port(sockets: &Sockets) -> Result<Option<CodecConfig>, StartError> {
    if let Some(tls) = &sockets.tls {
        tls.check_zookeeper_port(sockets.zookeeper.as_ref().is_some_and(|it| it.addr.is_some()))?;
    }
    let codec_config = sockets.zookeeper.as_ref().map(ZooKeeperConfig::codec_config);
    codec_config.transpose().map_err(StartError::ZooKeeperConfig)
}

fn open_zookeeper_tls(sockets: &Sockets) -> Result<Option<ZooKeeperTls>, StartError> {
    let config = sockets.zookeeper.as_ref().and_then(|zookeeper| zookeeper.tls.as_ref());
    Ok(config.map(|config| ZooKeeperTls::open(config, sockets.tls.as_ref())).transpose()?)
}

/// `codec_config` is present if `sockets` has a ZooKeeper port.
fn build_client_handler(
    config: &ServerConfig,
    memory: MemorySettings,
    sockets: &Sockets,
    codec_config: Option<CodecConfig>,
    shared: Arc<ServerShared>,
    now: Instant,
) -> io::Result<ClientHandler> {
    let mut limits = service_limits(config);
    let (Some(zookeeper), Some(mut codec_config)) = (&sockets.zookeeper, codec_config) else {
        return Ok(ClientHandler::new(Service::new(limits, RequestId::new(0)), None, shared));
    };
    limits.max_list_bytes = memory.max_list_bytes();
    limits.max_event_bytes_per_entry = memory.max_event_bytes_per_entry();
    limits.zookeeper_watch_bytes = resources::fit_watch_bytes_to_host(zookeeper.watch_bytes);
    log::info!(
        "{}: ZooKeeper port: session timeouts of {} to {} ms, {} bytes for watches, four-letter \
         words: {}",
        config.node,
        zookeeper.min_session_millis,
        zookeeper.max_session_millis,
        limits.zookeeper_watch_bytes,
        zookeeper.words,
    );
    let ports = BoundPorts {
        zookeeper: sockets.zookeeper_addr()?.map(|addr| addr.port()),
        zookeeper_tls: sockets.zookeeper_tls_addr()?.map(|addr| addr.port()),
        election: sockets.election_addr()?.port(),
        message: sockets.message_addr()?.port(),
        listen_backlog: ACCEPT_BACKLOG,
    };
    let mut service = Service::new(limits, RequestId::new(0));
    service.set_zookeeper_user(zookeeper.user.clone());
    if let Some(zoo_cfg) = &zookeeper.zoo_cfg {
        if let Some(limit) = zoo_cfg.sync_limit {
            service.set_zookeeper_sync_limit(limit);
        }
        if zoo_cfg.has_read_only_mode {
            service.allow_zookeeper_read_only_mode();
            codec_config.allows_read_only = true;
        }
        if let Some(conn_count) = zoo_cfg.fair_share {
            service.set_fair_share(conn_count);
        }
    }
    let port = ZooKeeperPort::new(zookeeper, codec_config, config, &service, memory, &ports, now)?;
    Ok(ClientHandler::new(service, Some(port), shared))
}

/// The limits for clients, from the configuration.
pub(super) fn service_limits(config: &ServerConfig) -> Limits {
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

/// Reads the data directory as a start does, without changing it.
pub fn check_data_dir(options: &ServerOptions) -> Result<(), StartError> {
    let mut config = options.node().clone();
    config.data_dir = storage::absolute_path(config.data_dir);
    let dir = &config.data_dir;
    if !storage::has_node_data(dir) {
        check_first_start(&config, !options.join_endpoints().is_empty())?;
        check_history_owner(options, None)?;
        return if dir.exists() { Ok(storage::check_no_orphaned_data(dir)?) } else { Ok(()) };
    }
    let bootstrap = bootstrap_config_for_data(&config, options.is_translated);
    let offline = OfflineDir::open_as(dir, Some(&bootstrap))?;
    if offline.journal_state.log.last() == Position::ZERO {
        check_default_dir(&config)?;
    }
    check_history_owner(options, Some(offline.identity.incarnation))?;
    let state = offline.open_state(None)?;
    load_state::<Store>(state.items, state.meta.digest, state.meta.applied).map(drop)
}

pub(super) fn check_history_owner(
    options: &ServerOptions,
    incarnation: Option<Incarnation>,
) -> Result<Owner, StartError> {
    let owner = Owner::new(options, incarnation);
    owner.check_configured_dir(options).map_err(StartError::HistoryDir)?;
    Ok(owner)
}
