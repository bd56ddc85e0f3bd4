//! Builds an event loop from a configuration: sockets, disk, state and node, in this order.

use super::address_change::AddressChange;
use super::context::Context;
use super::diagnostics::Diagnostics;
use super::disk::DiskQueue;
use super::election::handler::ElectionHandler;
use super::election::prober::ClusterProber;
use super::event_loop::{EventLoop, PortHandlers};
use super::listeners::Listeners;
use super::monitoring::telemetry::Telemetry;
use super::peer::handler::PeerHandler;
use super::ports::WAKER_TOKEN;
use super::shared::ServerShared;
use super::sockets::{ACCEPT_BACKLOG, Sockets};
use super::start_error::StartError;
use super::vote_auth::VoteAuthenticator;
use super::{join, resources};
use crate::config::{JoinConfig, ServerConfig, ServerOptions, ZooKeeperConfig};
use crate::event_log::format_members;
use crate::net::NameCache;
use crate::recorder::owner::Owner;
use crate::server::client::handler::ClientHandler;
use crate::server::client::zookeeper::port::{BoundPorts, ZooKeeperPort};
use crate::server::handle::LoopRequest;
use crate::storage::fs::DirFs;
use crate::storage::{self, BootstrapConfig, LogReader, OfflineDir, OpenedStorage, StorageThread};
use crate::tls::{Handshakes, ZooKeeperTls, node_connector};
use mio::net::UdpSocket;
use mio::{Poll, Waker};
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use zabkeeper_client::parts::Clock;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{Outputs, Replica};
use zabkeeper_core::service::{Limits, NodeBacklog, Service};
use zabkeeper_core::store::Store;
use zabkeeper_core::types::{BootToken, Digest, Incarnation, Instant, NodeId, RequestId};
use zabkeeper_core::zab::{JoinInfo, Member, Membership, Position, RecoveredState};
use zabkeeper_zookeeper::CodecConfig;

/// A node that is ready to run.
pub(crate) struct PreparedServer {
    pub(crate) event_loop: EventLoop,
    pub(crate) waker: Arc<Waker>,
    pub(crate) shared: Arc<ServerShared>,
    /// The addresses that the ensemble must record, if the configured addresses have changed.
    pub(crate) address_change: Option<AddressChange>,
    pub(crate) prober: ClusterProber,
    pub(crate) incarnation: Incarnation,
    /// For the recorder of the history.
    pub(crate) journal: LogReader<DirFs>,
}

/// Builds the event loop. The node sends and answers nothing before the loop runs.
pub(crate) fn prepare(
    JoinConfig { server: config, endpoints }: JoinConfig,
    sockets: Sockets,
    inbox: Receiver<LoopRequest>,
) -> Result<PreparedServer, StartError> {
    let clock = Clock::start();
    // Report a wrong setting before the data directory is changed.
    let codec_config = check_zookeeper_port(&sockets)?;
    let zookeeper_tls = open_zookeeper_tls(&sockets)?;
    let mut config = resources::fit_limits_to_host(config);
    let has_tls = sockets.tls.is_some() || zookeeper_tls.is_some();
    let max_waiting = has_tls.then(|| resources::fit_handshakes_to_host(&mut config));
    config.data_dir = storage::absolute_path(config.data_dir);
    let (mut prober, invitations) =
        ClusterProber::new(&config, &endpoints, node_connector(sockets.tls.as_ref()));
    let RestoredNode { store, mut replica, outputs, election_addr, address_change } =
        restore_node(&mut config, &sockets, &mut prober, &clock)?;
    let mut clients = build_client_handler(&config, &sockets, codec_config, clock.monotonic())
        .map_err(StartError::socket_setup_failed)?;
    let shared = build_shared(&config, &sockets).map_err(StartError::socket_setup_failed)?;
    let allows_anonymous = sockets.allows_anonymous;
    let PolledSockets { poll, waker, election, probe_socket, listeners } =
        register_sockets(sockets).map_err(StartError::socket_setup_failed)?;
    let notify = wake_callback(&waker);
    clients.start_kerberos(notify.clone()).map_err(StartError::spawn_failed)?;
    let name_cache = NameCache::new(election_addr, &config.request_addr, notify.clone());
    let handshakes = start_tls(&shared, zookeeper_tls.as_ref(), max_waiting, &waker)?;
    let free_space = store.space_monitor.latest_free_space();
    let journal = LogReader::new(store.journal.fs.clone(), store.journal.segment_map.clone());
    let incarnation = replica.status().incarnation;
    let storage = StorageThread::spawn(store, notify).map_err(StartError::spawn_failed)?;
    let authenticator = build_authenticator(&shared, &probe_socket, &name_cache)?;
    let diagnostics = Diagnostics::new(
        Arc::clone(&shared),
        probe_socket,
        authenticator.clone(),
        name_cache.resolver(),
        &mut replica,
    );
    let handlers = PortHandlers {
        election: ElectionHandler::new(election, invitations, authenticator.clone()),
        peers: PeerHandler::new(config.net.peer_buffer, config.core.timeouts.init, authenticator),
        clients,
    };
    let cx = Context {
        now: clock.now(),
        backlog: NodeBacklog::default(),
        free_space,
        poll,
        name_cache,
        telemetry: Telemetry::new(config.node, Arc::clone(&shared.metrics)),
        diagnostics,
        replica,
        pending_events: VecDeque::new(),
        shared: Arc::clone(&shared),
        tls: shared.tls.clone(),
        zookeeper_tls,
        handshakes,
        plain_text_members: BTreeSet::new(),
        allows_anonymous,
    };
    let disk = DiskQueue::new(storage);
    let event_loop = EventLoop::new(clock, cx, listeners, handlers, disk, outputs, inbox);
    Ok(PreparedServer { event_loop, waker, shared, address_change, prober, incarnation, journal })
}

/// Ignores errors. Waking the event loop only fails if the system lacks resources, and a later call
/// will succeed.
fn wake_callback(waker: &Arc<Waker>) -> impl Fn() + Clone + Send + Sync + use<> {
    let waker = Arc::clone(waker);
    move || drop(waker.wake())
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

/// Starts the handshake thread. `max_waiting_clients` is present if any port has TLS.
fn start_tls(
    shared: &ServerShared,
    zookeeper_tls: Option<&ZooKeeperTls>,
    max_waiting_clients: Option<usize>,
    waker: &Arc<Waker>,
) -> Result<Option<Handshakes>, StartError> {
    let Some(max_clients) = max_waiting_clients else { return Ok(None) };
    let node = shared.node;
    if let Some(tls) = &shared.tls {
        tls.subscribe(waker, shared.zookeeper_addr.is_some())?;
        log::info!("{node}: TLS mode {}; {}", tls.mode(), tls.certificate());
    }
    if let Some(tls) = zookeeper_tls {
        let certificate = tls.certificate();
        log::info!("{node}: ZooKeeper.Tls: ClientAuth {}; {certificate}", tls.client_auth());
        if let Some(warning) = certificate.host_name_warning() {
            log::warn!("{node}: {warning}");
        }
        tls.spawn_reloader(wake_callback(waker)).map_err(StartError::spawn_failed)?;
    }
    Handshakes::spawn(max_clients, wake_callback(waker)).map(Some).map_err(StartError::spawn_failed)
}

/// `None` for a node without TLS.
fn build_authenticator(
    shared: &ServerShared,
    election_socket: &std::net::UdpSocket,
    name_cache: &NameCache,
) -> Result<Option<Arc<VoteAuthenticator>>, StartError> {
    let Some(tls) = shared.tls.clone() else { return Ok(None) };
    let socket = election_socket.try_clone().map_err(StartError::socket_setup_failed)?;
    Ok(Some(VoteAuthenticator::new(shared.node, tls, socket, name_cache.resolver())))
}

/// A node with the state from its data directory.
struct RestoredNode {
    store: storage::DiskStorage,
    replica: Replica<Store>,
    /// The node's first actions.
    outputs: Outputs<Store>,
    election_addr: SocketAddr,
    address_change: Option<AddressChange>,
}

/// Also updates `config` with the node's identity from the data directory.
fn restore_node(
    config: &mut ServerConfig,
    sockets: &Sockets,
    prober: &mut ClusterProber,
    clock: &Clock,
) -> Result<RestoredNode, StartError> {
    let opened = open_data_dir(config)?;
    let OpenedStorage { store, recovered, digest, items, created, joined } = opened;
    config.core.joined = joined;
    join::remove_id_files(&config.data_dir);
    let configured = sockets.configured_member.clone();
    let configured = configured.or_else(|| config.membership.members().get(&config.node).cloned());
    // Use the node id in the data directory, not the configured one. If the configuration contains
    // no ids, the nodes are numbered in the order of their addresses, so a new address can change
    // the configured id.
    config.node = recovered.identity.node;
    config.core.node = config.node;
    let election_addr =
        sockets.log_addresses(config.node).map_err(StartError::socket_setup_failed)?;
    log_data_dir(config, &recovered, created && joined.is_none());
    let app = load_state(items, digest, recovered.applied)?;
    let (mut replica, mut outputs) =
        Replica::restore(config.core.clone(), recovered, app, rand::random(), clock.now())
            .map_err(StartError::Restore)?;
    replica.share_step_limits();
    replica.audit_refusals();
    let probe_results = prober.probe_before_start(&replica.status());
    replica.handle_probes(clock.now(), &probe_results, &mut outputs);
    let members = replica.node().ensemble().latest();
    let incarnation = replica.node().status().incarnation;
    let address_change = configured
        .as_ref()
        .and_then(|member| AddressChange::detect(config, member, incarnation, members));
    let configured = configured.filter(|_| address_change.is_none());
    log_ensemble(config.node, joined, configured.as_ref(), members);
    Ok(RestoredNode { store, replica, outputs, election_addr, address_change })
}

fn open_data_dir(config: &ServerConfig) -> Result<OpenedStorage, StartError> {
    let pending_id = if storage::has_node_data(&config.data_dir) {
        None
    } else {
        check_first_start(config, config.membership.cluster().is_some())?
    };
    Ok(storage::open(&config.data_dir, &config.storage, &bootstrap_config(config, pending_id))?)
}

/// Checks that a node without data may start. Returns the id with which it has waited to be added.
fn check_first_start(
    config: &ServerConfig,
    is_joining: bool,
) -> Result<Option<Incarnation>, StartError> {
    let pending_id = join::read_pending_id(&config.data_dir)?;
    // A joining node gets the data of its ensemble, as all but the first do after a move.
    if is_joining {
        return Ok(pending_id);
    }
    if pending_id.is_some() {
        return Err(StartError::Joining(config.data_dir.clone()));
    }
    match storage::find_zookeeper_data(&config.data_dir) {
        Some(dir) => Err(StartError::ZooKeeperData(dir)),
        None => Ok(None),
    }
}

fn bootstrap_config(config: &ServerConfig, pending_id: Option<Incarnation>) -> BootstrapConfig {
    BootstrapConfig {
        node: config.node,
        membership: Arc::clone(&config.membership),
        incarnation: pending_id.unwrap_or_else(|| Incarnation::new(rand::random())),
        secret: rand::random(),
        life: BootToken::new(rand::random()),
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
    let offline = OfflineDir::open_as(dir, Some(&bootstrap_config(&config, None)))?;
    check_history_owner(options, Some(offline.identity.incarnation))?;
    let state = offline.open_state()?;
    load_state(state.items, state.meta.digest, state.meta.applied).map(drop)
}

pub(crate) fn check_history_owner(
    options: &ServerOptions,
    incarnation: Option<Incarnation>,
) -> Result<Owner, StartError> {
    let owner = Owner::new(options, incarnation);
    owner.check_configured_dir(options).map_err(StartError::HistoryDir)?;
    Ok(owner)
}

/// The node's sockets, registered with the event loop's `Poll`.
struct PolledSockets {
    poll: Poll,
    waker: Arc<Waker>,
    election: UdpSocket,
    /// A second handle to the election socket, for other threads.
    probe_socket: std::net::UdpSocket,
    listeners: Listeners,
}

fn register_sockets(sockets: Sockets) -> io::Result<PolledSockets> {
    let poll = Poll::new()?;
    let waker = Arc::new(Waker::new(poll.registry(), WAKER_TOKEN)?);
    let probe_socket = sockets.clone_election_socket()?;
    let (election, listeners) = sockets.register(poll.registry())?;
    Ok(PolledSockets { poll, waker, election, probe_socket, listeners })
}

fn build_shared(config: &ServerConfig, sockets: &Sockets) -> io::Result<Arc<ServerShared>> {
    let local_request_addr = sockets.local_request_addr()?;
    let (plain_addr, tls_addr) = (sockets.zookeeper_addr()?, sockets.zookeeper_tls_addr()?);
    let (tls, published) = (sockets.tls.clone(), sockets.published.clone());
    Ok(Arc::new(ServerShared::new(
        config,
        local_request_addr,
        plain_addr,
        tls_addr,
        tls,
        published,
    )))
}

/// `codec_config` is present if `sockets` has a ZooKeeper port.
fn build_client_handler(
    config: &ServerConfig,
    sockets: &Sockets,
    codec_config: Option<CodecConfig>,
    now: Instant,
) -> io::Result<ClientHandler> {
    let mut limits = service_limits(config);
    let (Some(zookeeper), Some(codec_config)) = (&sockets.zookeeper, codec_config) else {
        return Ok(ClientHandler::new(Service::new(limits, RequestId::new(0)), None));
    };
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
    let port = ZooKeeperPort::new(zookeeper, codec_config, config, &service, &ports, now)?;
    Ok(ClientHandler::new(service, Some(port)))
}

/// The limits for clients, from the configuration.
fn service_limits(config: &ServerConfig) -> Limits {
    let net = &config.net;
    Limits {
        max_value_bytes: net.value_bytes,
        max_clients: net.clients,
        max_clients_per_addr: net.clients_of_one,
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

/// Logs what the data directory contains when the node starts.
fn log_data_dir(config: &ServerConfig, recovered: &RecoveredState, is_new: bool) {
    let node = config.node;
    let dir = std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    if let Some(reason) = storage::volatility_reason(&dir) {
        log::warn!(
            "{node}: a power cut loses everything in {}: {reason}. Put DataDir on a disk, unless this is \
             a test",
            dir.display()
        );
    }
    let dir = dir.display();
    let identity = &recovered.identity;
    if is_new {
        // Warn, because only the operator can tell whether this is the first start or the wrong
        // directory.
        log::warn!(
            "{node}: initialised the empty data directory {dir} ({}). If this node had data before, \
             stop it, and correct DataDir",
            identity.incarnation
        );
    } else {
        let last = recovered.entries.last().map_or(recovered.base.at.txid, |entry| entry.txid);
        log::info!(
            "{node}: opened the data directory {dir} ({}): the log has {} to {last}, the state is at {}",
            identity.incarnation,
            recovered.base.at.txid,
            recovered.applied.txid,
        );
    }
}

/// Logs the members. Warns if this node's addresses in the log differ from the configured ones, or
/// if the number of voters is even.
fn log_ensemble(
    node: NodeId,
    joined: Option<JoinInfo>,
    configured: Option<&Member>,
    membership: &Membership,
) {
    let members = format_members(membership);
    match membership.cluster().or(joined.map(|joined| joined.cluster)) {
        Some(cluster) => log::info!("{node}: ensemble {cluster} {members}"),
        None => log::info!("{node}: not in an ensemble yet; configured to form one with {members}"),
    }
    let addrs_of =
        |member: &Member| [member.election_addr().to_owned(), member.message_addr().to_owned()];
    let recorded_addrs = membership.members().get(&node).map(addrs_of);
    if let (Some(recorded_addrs), Some(configured_addrs)) =
        (recorded_addrs, configured.map(addrs_of))
        && recorded_addrs != configured_addrs
    {
        log::warn!(
            "{node}: the other nodes connect to {}, as recorded in the log, but the configuration says \
             {}: both must reach this node",
            recorded_addrs.join(" and "),
            configured_addrs.join(" and ")
        );
    }
    let voters = membership.voters().count();
    if voters.is_multiple_of(2) {
        log::warn!("{node}: {voters} voters survive no more failures than {} would", voters - 1);
    }
}

/// Loads the application's state from the disk, and verifies its digest.
pub(crate) fn load_state(
    mut items: storage::StateIter,
    stored: Digest,
    applied: Position,
) -> Result<Store, StartError> {
    let mut tree = Store::empty();
    let at = applied.txid;
    let state_error = |error| StartError::State { at, error };
    while let Some((key, value)) = items.read_next()? {
        tree.load(key, value).map_err(state_error)?;
    }
    tree.finish_load(applied.revision).map_err(state_error)?;
    let found = tree.digest();
    if found != stored {
        return Err(StartError::StateDigest { at, stored, found });
    }
    Ok(tree)
}
