//! Starts the engine with the tree and its clients.

use crate::bound_server::BoundServer;
use crate::client::handler::ClientHandler;
use crate::client::zookeeper::budgets::MemorySettings;
use crate::client::zookeeper::port::{BoundPorts, ZooKeeperPort};
use crate::frontend::TreeFrontend;
use crate::handle::Handle;
use crate::published::Published;
use crate::recorder::owner::Owner;
use crate::settings::AnonymousAccess;
use crate::settings::Settings;
use crate::settings::ZooKeeperConfig;
use crate::shared::ServerShared;
use crate::standby::WaitingFrontend;
use crate::tls::ZooKeeperTls;
use crate::zookeeper_data::find_zookeeper_data;
use crate::{client_limits, resources};
use std::io;
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use zabkeeper_core::types::{Incarnation, Instant, RequestId};
use zabkeeper_core::zab::Position;
use zabkeeper_runtime_mio::config::ServerConfig;
use zabkeeper_runtime_mio::embedded::StartError;
use zabkeeper_runtime_mio::parts::INBOX_CAPACITY;
use zabkeeper_runtime_mio::parts::check_default_dir;
use zabkeeper_runtime_mio::parts::{ACCEPT_BACKLOG, Sockets};
use zabkeeper_runtime_mio::parts::{BoundNode, EngineHandle, StartOptions, prepare_node};
use zabkeeper_runtime_mio::parts::{
    FrontendSetup, PreparedNode, bootstrap_config_for_data, check_first_start, load_state,
};
use zabkeeper_runtime_mio::storage;
use zabkeeper_runtime_mio::storage::OfflineDir;
use zabkeeper_tree::service::Service;
use zabkeeper_tree::store::Store;
use zabkeeper_zookeeper::CodecConfig;

/// What the frontend needs to know about its ports, which the event loop takes.
struct PortSetup {
    /// Present if the node has a ZooKeeper port.
    codec_config: Option<CodecConfig>,
    zookeeper_tls: Option<ZooKeeperTls>,
    zookeeper_addr: Option<SocketAddr>,
    zookeeper_tls_addr: Option<SocketAddr>,
    published: Published,
}

pub(crate) fn prepare(
    settings: &Settings,
    BoundServer { node, frontend }: BoundServer,
) -> Result<(PreparedNode<Store, TreeFrontend>, Handle), StartError> {
    let mut config = settings.node().clone();
    config.data_dir = storage::absolute_path(config.data_dir);
    config.net.clients = client_limits::max_clients(settings);
    if client_limits::has_key_api(settings) {
        resources::fit_clients_to_key_api(&mut config);
    }
    // Report a wrong setting before the data directory is changed.
    let ports = PortSetup::new(settings, &node, &frontend)?;
    let mut config = resources::fit_limits_to_host(config);
    if !storage::has_node_data(&config.data_dir) {
        check_empty_start(&config, config.membership.cluster().is_some())?;
    }
    let has_tls = node.tls().is_some() || ports.zookeeper_tls.is_some();
    let mut published = frontend.published.lock();
    let start = StartOptions {
        ports: frontend.listeners.into_ports(ports.zookeeper_tls.as_ref()),
        plain_text_conflict: settings.plain_text_conflict(),
        max_waiting_clients: has_tls.then(|| resources::fit_handshakes_to_host(&mut config)),
        peer_policy: published.peer_policy.clone(),
        required_txid: published.startup.required_log.txid(),
        page_cache: mem::take(&mut published.page_cache),
    };
    drop(published);
    prepare_node(config, settings.options(), node, start, |setup| {
        build_frontend(setup, settings, ports)
    })
}

impl PortSetup {
    fn new(
        settings: &Settings,
        node: &BoundNode,
        frontend: &WaitingFrontend,
    ) -> Result<Self, StartError> {
        if let Some(tls) = node.tls() {
            tls.check_mode(settings.plain_text_conflict())?;
        }
        let codec_config = settings.zookeeper().map(ZooKeeperConfig::codec_config).transpose();
        let tls_config = settings.zookeeper().and_then(|port| port.tls.as_ref());
        let listeners = &frontend.listeners;
        Ok(Self {
            codec_config: codec_config.map_err(StartError::ZooKeeperConfig)?,
            zookeeper_tls: tls_config.map(|it| ZooKeeperTls::open(it, node.tls())).transpose()?,
            zookeeper_addr: listeners.plain_addr().map_err(StartError::socket_setup_failed)?,
            zookeeper_tls_addr: listeners.tls_addr().map_err(StartError::socket_setup_failed)?,
            published: frontend.published.clone(),
        })
    }
}

/// Checks that a node without data may start.
fn check_empty_start(config: &ServerConfig, is_joining: bool) -> Result<(), StartError> {
    check_first_start(config, is_joining)?;
    match find_zookeeper_data(&config.data_dir).filter(|_| !is_joining) {
        Some(dir) => Err(StartError::ZooKeeperData(dir)),
        None => Ok(()),
    }
}

fn build_frontend(
    FrontendSetup { config, sockets, replica, handle, now }: FrontendSetup<'_, Store>,
    settings: &Settings,
    ports: PortSetup,
) -> Result<(TreeFrontend, Handle), StartError> {
    log::info!(
        "memory limits: {} bytes for keys, {} bytes for clients",
        config.core.limits.state_bytes,
        config.net.clients_memory
    );
    replica.audit_refusals();
    let zoo_cfg = settings.zookeeper().and_then(|port| port.zoo_cfg.as_ref());
    if let Some(millis) = zoo_cfg.and_then(|zoo_cfg| zoo_cfg.container_delay_millis) {
        replica.keepalives_mut().set_container_delay_millis(millis);
    }
    let PortSetup { codec_config, zookeeper_tls, zookeeper_addr, zookeeper_tls_addr, published } =
        ports;
    if let Some(tls) = &zookeeper_tls {
        start_zookeeper_tls(tls, handle).map_err(StartError::spawn_failed)?;
    }
    let shared = ServerShared {
        zookeeper_addr,
        zookeeper_tls_addr,
        zookeeper_tls,
        published,
        ..ServerShared::new(config, settings.anonymous_access)
    };
    if shared.anonymous_access != AnonymousAccess::Open {
        shared.undelete_token.issue(handle.data_dir());
    }
    let shared = Arc::new(shared);
    let mut clients =
        build_client_handler(config, settings, sockets, codec_config, Arc::clone(&shared), now)
            .map_err(StartError::socket_setup_failed)?;
    let engine = handle.clone();
    clients.start_kerberos(move || engine.wake()).map_err(StartError::spawn_failed)?;
    let (inbox_sender, inbox) = sync_channel(INBOX_CAPACITY);
    let handle = Handle::new(handle.clone(), inbox_sender, Arc::clone(&shared));
    Ok((TreeFrontend::new(clients, inbox, shared, replica), handle))
}

fn start_zookeeper_tls(tls: &ZooKeeperTls, engine: &EngineHandle) -> io::Result<()> {
    let (node, certificate) = (engine.node_id(), tls.certificate());
    log::info!("{node}: ZooKeeper.Tls: ClientAuth {}; {certificate}", tls.client_auth());
    if let Some(warning) = certificate.host_name_warning() {
        log::warn!("{node}: {warning}");
    }
    let waker = engine.waker();
    // If this fails, the next reload wakes the loop.
    tls.spawn_reloader(move || drop(waker.wake()))
}

/// `codec_config` is present if the node has a ZooKeeper port.
fn build_client_handler(
    config: &ServerConfig,
    settings: &Settings,
    sockets: &Sockets,
    codec_config: Option<CodecConfig>,
    shared: Arc<ServerShared>,
    now: Instant,
) -> io::Result<ClientHandler> {
    let mut limits = client_limits::service_limits(config);
    let (Some(zookeeper), Some(mut codec_config)) = (settings.zookeeper(), codec_config) else {
        return Ok(ClientHandler::new(Service::new(limits, RequestId::new(0)), None, shared));
    };
    let memory = MemorySettings::new(
        settings.options().clients_bytes_setting(),
        zookeeper.watch_bytes_setting(),
    );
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
        zookeeper: shared.zookeeper_addr.map(|addr| addr.port()),
        zookeeper_tls: shared.zookeeper_tls_addr.map(|addr| addr.port()),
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

/// Reads the data directory as a start does, without changing it.
pub fn check_data_dir(settings: &Settings) -> Result<(), StartError> {
    let mut config = settings.node().clone();
    config.data_dir = storage::absolute_path(config.data_dir);
    let dir = &config.data_dir;
    if !storage::has_node_data(dir) {
        check_empty_start(&config, !settings.options().join_endpoints().is_empty())?;
        check_history_owner(settings, None)?;
        return if dir.exists() { Ok(storage::check_no_orphaned_data(dir)?) } else { Ok(()) };
    }
    let bootstrap = bootstrap_config_for_data(&config, settings.is_translated);
    let offline = OfflineDir::open_as(dir, Some(&bootstrap))?;
    if offline.journal_state.log.last() == Position::ZERO {
        check_default_dir(&config)?;
    }
    check_history_owner(settings, Some(offline.identity.incarnation))?;
    let state = offline.open_state(None)?;
    load_state::<Store>(state.items, state.meta.digest, state.meta.applied).map(drop)
}

pub(crate) fn check_history_owner(
    settings: &Settings,
    incarnation: Option<Incarnation>,
) -> Result<Owner, StartError> {
    let owner = Owner::new(settings, incarnation);
    owner.check_configured_dir(settings).map_err(StartError::HistoryDir)?;
    Ok(owner)
}
