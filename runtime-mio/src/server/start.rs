//! Builds an event loop from a configuration: sockets, disk, state and node, in this order.

use super::address_change::AddressChange;
use super::client::handler::ClientHandler;
use super::context::Context;
use super::diagnostics::Diagnostics;
use super::disk::DiskQueue;
use super::election::handler::ElectionHandler;
use super::election::prober::ClusterProber;
use super::event_loop::{EventLoop, PortHandlers};
use super::handle::LoopRequest;
use super::monitoring::telemetry::Telemetry;
use super::peer::handler::PeerHandler;
use super::ports::WAKER_TOKEN;
use super::shared::ServerShared;
use super::sockets::Sockets;
use super::start_error::StartError;
use super::{join, resources};
use crate::config::{JoinConfig, MIN_CLIENT_MEMORY_BYTES, NetLimits, ServerConfig};
use crate::event_log::format_members;
use crate::metrics::Metrics;
use crate::net::NameCache;
use crate::storage::{self, BootstrapConfig, OpenedStorage, StorageThread};
use mio::{Poll, Waker};
use std::collections::VecDeque;
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};
use zabkeeper_client::parts::Clock;
use zabkeeper_core::replica::Replica;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::service::{Limits, NodeBacklog, Service};
use zabkeeper_core::store::Store;
use zabkeeper_core::types::{BootToken, Digest, Incarnation, NodeId, RequestId};
use zabkeeper_core::zab::{JoinInfo, Member, Membership, Position};

/// A node that is ready to run.
pub(super) struct PreparedServer {
    pub(super) event_loop: EventLoop,
    pub(super) waker: Arc<Waker>,
    pub(super) shared: Arc<ServerShared>,
    /// The addresses that the ensemble must record, if the configured addresses have changed.
    pub(super) address_change: Option<AddressChange>,
    pub(super) prober: ClusterProber,
}

/// Builds the event loop. The node sends and answers nothing before the loop runs.
pub(super) fn prepare(
    JoinConfig { server: config, endpoints }: JoinConfig,
    sockets: Sockets,
    inbox: Receiver<LoopRequest>,
) -> Result<PreparedServer, StartError> {
    let clock = Clock::start();
    let mut config = fit_to_resources(config);
    config.data_dir = storage::absolute_path(config.data_dir);
    let pending_id = match storage::has_node_data(&config.data_dir) {
        true => None,
        false => join::read_pending_id(&config.data_dir)?,
    };
    if pending_id.is_some() && config.membership.cluster().is_none() {
        return Err(StartError::Joining(config.data_dir));
    }
    let (mut prober, invitations) = ClusterProber::new(&config, &endpoints);
    let bootstrap = BootstrapConfig {
        node: config.node,
        membership: Arc::clone(&config.membership),
        incarnation: pending_id.unwrap_or_else(|| Incarnation::new(rand::random())),
        secret: rand::random(),
        life: BootToken::new(rand::random()),
    };
    let opened = storage::open(&config.data_dir, &config.storage, &bootstrap)?;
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
    log_data_dir(&config, &recovered, created && joined.is_none());
    let app = load_state(items, digest, recovered.applied)?;
    let (mut replica, mut outputs) =
        Replica::restore(config.core.clone(), recovered, app, rand::random(), clock.now())
            .map_err(StartError::Restore)?;
    replica.share_step_limits();
    let probe_results = prober.probe_before_start(&replica.status());
    replica.handle_probes(clock.now(), &probe_results, &mut outputs);
    let members = replica.node().ensemble().latest();
    let incarnation = replica.node().status().incarnation;
    let address_change = configured
        .as_ref()
        .and_then(|member| AddressChange::detect(&config, member, incarnation, members));
    let configured = configured.filter(|_| address_change.is_none());
    log_ensemble((config.node, joined), configured.as_ref(), members);

    let poll = Poll::new().map_err(StartError::socket_setup_failed)?;
    let waker = Arc::new(
        Waker::new(poll.registry(), WAKER_TOKEN).map_err(StartError::socket_setup_failed)?,
    );
    let local_request_addr =
        sockets.local_request_addr().map_err(StartError::socket_setup_failed)?;
    let election = sockets.clone_election().map_err(StartError::socket_setup_failed)?;
    let (election_socket, listeners) =
        sockets.register(poll.registry()).map_err(StartError::socket_setup_failed)?;
    let notify = {
        let waker = Arc::clone(&waker);
        // Ignore errors. Waking the event loop only fails if the system lacks resources, and a
        // later call will succeed.
        move || drop(waker.wake())
    };
    let name_cache = NameCache::new(election_addr, &config.request_addr, notify.clone());
    let storage = StorageThread::spawn(store, notify).map_err(StartError::spawn_failed)?;
    let metrics = Arc::new(Metrics::default());
    let shared = Arc::new(ServerShared {
        node: config.node,
        max_command_bytes: config.core.limits.command_bytes,
        max_state_bytes: config.core.limits.state_bytes,
        metrics: Arc::clone(&metrics),
        data_dir: config.data_dir.clone(),
        disk_space: Arc::default(),
        local_request_addr,
        exit_reason: Mutex::new(None),
    });
    let diagnostics =
        Diagnostics::new(Arc::clone(&shared), election, name_cache.resolver(), &mut replica);
    let net = &config.net;
    let handlers = PortHandlers {
        election: ElectionHandler::new(election_socket, invitations),
        peers: PeerHandler::new(net.peer_buffer, config.core.timeouts.init),
        clients: ClientHandler::new(Service::new(service_limits(net), RequestId::new(0))),
    };
    let cx = Context {
        now: clock.now(),
        load: NodeBacklog::default(),
        poll,
        name_cache,
        telemetry: Telemetry::new(config.node, metrics),
        diagnostics,
        replica,
        pending_events: VecDeque::new(),
        shared: Arc::clone(&shared),
    };
    let disk = DiskQueue::new(storage);
    let event_loop = EventLoop::new(clock, cx, (listeners, handlers), disk, outputs, inbox);
    Ok(PreparedServer { event_loop, waker, shared, address_change, prober })
}

/// Limits the tree to 1/`TREE_MEMORY_DIVISOR` of the memory, unless the configuration sets a limit.
/// The fraction is small because a follower briefly holds two trees when it installs a snapshot.
const TREE_MEMORY_DIVISOR: u64 = 3;
/// Limits all client connections together to 1/`CLIENT_MEMORY_DIVISOR` of the memory.
const CLIENT_MEMORY_DIVISOR: u64 = 8;
/// On a small file system, limits each journal segment, and the log between two checkpoints, to
/// 1/`DISK_SIZE_DIVISOR` of the file system's size.
const DISK_SIZE_DIVISOR: u64 = 64;
/// `DISK_SIZE_DIVISOR` never reduces the limit for the log between two checkpoints below this
/// number of bytes.
const MIN_CHECKPOINT_BYTES: usize = 2 << 20;

/// Adapts the configuration to the descriptors, memory and disk space available to this process.
fn fit_to_resources(mut config: ServerConfig) -> ServerConfig {
    let node = config.node;
    let fd_limit = resources::raise_fd_limit();
    let net = &mut config.net;
    let max_clients = resources::max_clients(net.clients, fd_limit);
    if max_clients < net.clients {
        log::warn!(
            "{node}: {max_clients} clients may connect, not {}: this process may have {} descriptors, and \
             keeps some for its disk and for peers; see `ulimit -Hn`, LimitNOFILE",
            net.clients,
            fd_limit.unwrap_or(usize::MAX)
        );
        net.clients = max_clients;
    }
    let memory = resources::memory_limit();
    let memory_share =
        |divisor: u64| memory.map(|total| usize::try_from(total / divisor).unwrap_or(usize::MAX));
    if let Some(limit) = memory_share(CLIENT_MEMORY_DIVISOR) {
        net.clients_memory = net.clients_memory.min(limit.max(MIN_CLIENT_MEMORY_BYTES));
    }
    let max_state_bytes = &mut config.core.limits.state_bytes;
    if *max_state_bytes == usize::MAX
        && let Some(limit) = memory_share(TREE_MEMORY_DIVISOR)
    {
        *max_state_bytes = limit;
    }
    let (disk_bytes, limits) =
        (storage::file_system_bytes(&config.data_dir), &mut config.core.limits);
    if let Some(disk_bytes) = disk_bytes {
        let disk_share = usize::try_from(disk_bytes / DISK_SIZE_DIVISOR).unwrap_or(usize::MAX);
        limits.checkpoint_bytes = limits.checkpoint_bytes.min(disk_share.max(MIN_CHECKPOINT_BYTES));
        config.storage.journal.limit_segment_bytes(disk_bytes / DISK_SIZE_DIVISOR);
    }
    let max_state_bytes = limits.state_bytes;
    log::info!(
        "{node}: memory limits: {max_state_bytes} bytes for keys, {} bytes for clients",
        net.clients_memory
    );
    config
}

/// The limits for clients, from the configuration.
fn service_limits(net: &NetLimits) -> Limits {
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
        ..Limits::default()
    }
}

/// Logs what the data directory contains when the node starts.
fn log_data_dir(
    config: &ServerConfig,
    recovered: &zabkeeper_core::zab::RecoveredState,
    created: bool,
) {
    let node = config.node;
    let dir = std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    if let Some(why) = storage::volatility_reason(&dir) {
        log::warn!(
            "{node}: a power cut loses everything in {}: {why}. Put DataDir on a disk, unless this is \
             a test",
            dir.display()
        );
    }
    let dir = dir.display();
    let identity = &recovered.identity;
    if created {
        // Warn, because only the operator can tell whether this is the first start or the wrong
        // directory.
        log::warn!(
            "{node}: initialised the empty data directory {dir} ({}). If this node had data before, \
             stop it, and correct DataDir",
            identity.incarnation
        );
    } else {
        let last = recovered.entries.last().map_or(recovered.base.at.txid, |e| e.txid);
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
    (node, joined): (NodeId, Option<JoinInfo>),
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
    let (mut tree, at) = (Store::empty(), applied.txid);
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
