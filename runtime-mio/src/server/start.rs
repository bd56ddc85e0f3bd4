//! Builds an event loop from a configuration: sockets, disk, state and node, in this order.

use super::clients::Clients;
use super::cx::Cx;
use super::diagnostics::Diagnostics;
use super::disk::Disk;
use super::event_loop::EventLoop;
use super::moved::Moved;
use super::peers::Peers;
use super::ports::{Handlers, WAKER};
use super::prober::Prober;
use super::report::Report;
use super::votes::Votes;
use super::{Call, Shared, Sockets, join, resources};
use crate::config::{CLIENTS_MEMORY_MIN, JoinConfig, NetLimits, ServerConfig};
use crate::exit_code;
use crate::metrics::Metrics;
use crate::net::Names;
use crate::notes::member_list;
use crate::storage::{self, Bootstrap, OpenError, Opened, StorageThread};
use mio::{Poll, Waker};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};
use std::{fmt, io};
use zabkeeper_client::parts::Clock;
use zabkeeper_core::replica::{App, LoadError, Replica};
use zabkeeper_core::service::{Limits, Load, Service};
use zabkeeper_core::store::Tree;
use zabkeeper_core::words::{Digest, Incarnation, Life, NodeId, Ticket, Txid};
use zabkeeper_core::zab::{Joined, Member, Membership, Position, RestoreError};

/// The reason why a node cannot start.
#[derive(Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum StartError {
    /// The configured node is not in the configured membership.
    NotMember(NodeId),
    /// The node cannot listen on an address.
    Bind {
        /// The key of the address in the configuration.
        field: &'static str,
        addr: String,
        error: io::Error,
    },
    /// The name in one of the node's own addresses cannot be resolved.
    Resolve {
        /// The key of the address in the configuration.
        field: &'static str,
        addr: String,
        error: io::Error,
    },
    /// The data directory cannot be opened.
    Storage(OpenError),
    /// The stored state of the application cannot be loaded.
    State {
        /// The last entry that the stored state contains.
        at: Txid,
        /// The reason why the state cannot be loaded.
        error: LoadError,
    },
    /// The application's state differs from the one that was stored.
    StateDigest {
        /// The last entry that the stored state contains.
        at: Txid,
        /// The digest that was stored with the state.
        stored: Digest,
        /// The digest of the loaded state.
        found: Digest,
    },
    /// The node in this data directory is waiting to be added to an ensemble, but the configuration
    /// does not say which one.
    Joining(PathBuf),
    /// The node waits to be added, and these two addresses in `Join` belong to different ensembles.
    AmbiguousJoin([String; 2]),
    /// The stored data is not a valid state of a node, or needs a newer release.
    Restore(RestoreError),
    /// A system call that no other variant describes has failed.
    System {
        /// The operation that failed, as a verb with its object.
        what: &'static str,
        error: io::Error,
    },
}

impl StartError {
    pub(super) fn thread(error: io::Error) -> Self {
        let what = "start a thread";
        Self::System { what, error }
    }

    fn poll(error: io::Error) -> Self {
        let what = "watch the sockets";
        Self::System { what, error }
    }

    /// True if a later attempt may succeed with the same configuration. After a boot, addresses and
    /// names may not be available immediately.
    pub fn may_pass(&self) -> bool {
        match self {
            Self::Bind { error, .. } => error.kind() == io::ErrorKind::AddrNotAvailable,
            Self::Resolve { .. } => true,
            _ => false,
        }
    }

    /// The exit code for a process whose node cannot start. See [`exit_code`].
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::NotMember(_) | Self::Joining(_) | Self::AmbiguousJoin(_) => 2,
            // A later attempt may succeed, because addresses and names may not be available right
            // after a boot.
            Self::Bind { .. } | Self::Resolve { .. } => 1,
            Self::Storage(OpenError::Io { .. } | OpenError::InUse { .. } | OpenError::NoFlush) => 1,
            Self::Storage(OpenError::Version { found, supported, .. }) if found > supported => {
                exit_code::NEWER_DATA
            }
            Self::Storage(OpenError::Unsupported { .. })
            | Self::State { error: LoadError::Unsupported(_), .. }
            | Self::Restore(RestoreError::Unsupported(_)) => exit_code::NEWER_DATA,
            Self::Storage(_) => 3,
            Self::State { .. } | Self::StateDigest { .. } | Self::Restore(_) => 3,
            Self::System { .. } => 1,
        }
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let damaged = "the data directory is damaged; keep it, and do not start this node with it \
                       again";
        let newer = "the data directory is that of a newer release: start that one";
        match self {
            Self::NotMember(node) => write!(f, "{node} is not among the configured members"),
            Self::Joining(dir) => write!(
                f,
                "{} belongs to a node that waits to be added to an ensemble: start it with Join in \
                 its configuration, or remove the directory",
                dir.display()
            ),
            Self::AmbiguousJoin([first, second]) => write!(
                f,
                "{first} and {second} belong to different ensembles: list only the nodes of one \
                 ensemble in Join or --join. `zabkeeper member list --endpoints ADDRESS` shows the \
                 members of each"
            ),
            Self::Bind { field, addr, error } => {
                write!(f, "cannot listen on {addr} ({field}): {error}")?;
                match error.kind() {
                    io::ErrorKind::AddrInUse => {
                        write!(f, "; another process uses the port, perhaps this node already runs")
                    }
                    io::ErrorKind::AddrNotAvailable => {
                        write!(
                            f,
                            "; this machine does not have that address now: check that Host \
                             describes this machine, or set Host.ListenIp behind address \
                             translation"
                        )
                    }
                    _ => Ok(()),
                }
            }
            Self::Resolve { field, addr, error } => write!(
                f,
                "cannot listen on {addr} ({field}): the name cannot be resolved now: {error}"
            ),
            Self::Storage(error) => write!(f, "{error}"),
            Self::State { error: error @ LoadError::Unsupported(_), .. } => {
                write!(f, "{error}; {newer}")
            }
            Self::Restore(error @ RestoreError::Unsupported(_)) => write!(f, "{error}; {newer}"),
            Self::State { at, error } => write!(f, "{damaged}: the state at {at}: {error}"),
            Self::StateDigest { at, stored, found } => write!(
                f,
                "{damaged}: the state at {at} was stored with the digest {stored} and has {found}"
            ),
            Self::Restore(error) => write!(f, "{damaged}: {error}"),
            Self::System { what, error } => write!(f, "cannot {what}: {error}"),
        }
    }
}

impl std::error::Error for StartError {}

impl From<OpenError> for StartError {
    fn from(error: OpenError) -> Self {
        Self::Storage(error)
    }
}

/// A node that is ready to run.
pub(super) struct Prepared {
    pub(super) event_loop: EventLoop,
    pub(super) waker: Arc<Waker>,
    pub(super) shared: Arc<Shared>,
    /// The addresses that the ensemble must record, if the configured addresses have changed.
    pub(super) moved: Option<Moved>,
    pub(super) prober: Prober,
}

/// Builds the event loop. The node sends and answers nothing before the loop runs.
pub(super) fn prepare(
    JoinConfig { server: config, endpoints }: JoinConfig,
    sockets: Sockets,
    calls: Receiver<Call>,
) -> Result<Prepared, StartError> {
    let clock = Clock::start();
    let mut config = fit(config);
    config.data_dir = storage::absolute(config.data_dir);
    let pending = match storage::is_used(&config.data_dir) {
        true => None,
        false => join::pending(&config.data_dir)?,
    };
    if pending.is_some() && config.membership.cluster().is_none() {
        return Err(StartError::Joining(config.data_dir));
    }
    let (mut prober, invitations) = Prober::new(&config, &endpoints);
    let bootstrap = Bootstrap {
        node: config.node,
        membership: Arc::clone(&config.membership),
        incarnation: pending.unwrap_or_else(|| Incarnation::new(rand::random())),
        secret: rand::random(),
        life: Life::new(rand::random()),
    };
    let opened = storage::open(&config.data_dir, &config.storage, &bootstrap)?;
    let Opened { store, recovered, digest, items, created, joined } = opened;
    config.core.joined = joined;
    join::forget(&config.data_dir);
    let configured = sockets.joined_with.clone();
    let configured = configured.or_else(|| config.membership.members().get(&config.node).cloned());
    // Use the node id in the data directory, not the configured one. If the configuration contains
    // no ids, the nodes are numbered in the order of their addresses, so a new address can change
    // the configured id.
    config.node = recovered.identity.node;
    config.core.node = config.node;
    let own = sockets.tell(config.node).map_err(StartError::poll)?;
    tell_start(&config, &recovered, created && joined.is_none());
    let app = load_state(items, digest, recovered.applied)?;
    let (mut replica, mut outputs) =
        Replica::restore(config.core.clone(), recovered, app, rand::random(), clock.now())
            .map_err(StartError::Restore)?;
    replica.share_limits();
    let probed = prober.probe_before_start(&replica.status());
    replica.handle_probes(clock.now(), &probed, &mut outputs);
    let members = replica.node().ensemble().latest();
    let disk = replica.node().status().incarnation;
    let moved = configured.as_ref().and_then(|own| Moved::detect(&config, own, disk, members));
    let configured = configured.filter(|_| moved.is_none());
    tell_ensemble((config.node, joined), configured.as_ref(), members);

    let poll = Poll::new().map_err(StartError::poll)?;
    let waker = Arc::new(Waker::new(poll.registry(), WAKER).map_err(StartError::poll)?);
    let local_request_addr = sockets.local_request_addr().map_err(StartError::poll)?;
    let election = sockets.clone_election().map_err(StartError::poll)?;
    let (votes, listeners) = sockets.watch(poll.registry()).map_err(StartError::poll)?;
    let notify = {
        let waker = Arc::clone(&waker);
        // Ignore errors. Waking the event loop only fails if the system lacks resources, and a
        // later call will succeed.
        move || drop(waker.wake())
    };
    let names = Names::new(own, &config.request_addr, notify.clone());
    let storage = StorageThread::spawn(store, notify).map_err(StartError::thread)?;
    let metrics = Arc::new(Metrics::default());
    let shared = Arc::new(Shared {
        node: config.node,
        command_bytes: config.core.limits.command_bytes,
        max_state_bytes: config.core.limits.state_bytes,
        metrics: Arc::clone(&metrics),
        data_dir: config.data_dir.clone(),
        disk_probe: Arc::default(),
        local_request_addr,
        exit: Mutex::new(None),
    });
    let diagnostics =
        Diagnostics::new(Arc::clone(&shared), election, names.resolver(), &mut replica);
    let net = &config.net;
    let handlers = Handlers {
        votes: Votes::new(votes, invitations),
        peers: Peers::new(net.peer_buffer, config.core.timeouts.init),
        clients: Clients::new(Service::new(service_limits(net), Ticket::new(0))),
    };
    let cx = Cx {
        now: clock.now(),
        load: Load::default(),
        poll,
        names,
        report: Report::new(config.node, metrics),
        diagnostics,
        replica,
        events: VecDeque::new(),
        shared: Arc::clone(&shared),
    };
    let disk = Disk::new(storage);
    let event_loop = EventLoop::new(clock, cx, (listeners, handlers), disk, outputs, calls);
    Ok(Prepared { event_loop, waker, shared, moved, prober })
}

/// Limits the tree to 1/`TREE_SHARE` of the memory, unless the configuration sets a limit. The
/// fraction is small because a follower briefly holds two trees when it installs a snapshot.
const TREE_SHARE: u64 = 3;
/// Limits all client connections together to 1/`CLIENTS_SHARE` of the memory.
const CLIENTS_SHARE: u64 = 8;
/// On a small file system, limits each journal segment, and the log between two checkpoints, to
/// 1/`DISK_SHARE` of the file system's size.
const DISK_SHARE: u64 = 64;
/// `DISK_SHARE` never reduces the limit for the log between two checkpoints below this number of
/// bytes.
const CHECKPOINT_MIN: usize = 2 << 20;

/// Adapts the configuration to the descriptors, memory and disk space available to this process.
fn fit(mut config: ServerConfig) -> ServerConfig {
    let node = config.node;
    let descriptors = resources::raise_descriptors();
    let net = &mut config.net;
    let places = resources::places(net.clients, descriptors);
    if places < net.clients {
        log::warn!(
            "{node}: {places} clients may connect, not {}: this process may have {} descriptors, and \
             keeps some for its disk and for peers; see `ulimit -Hn`, LimitNOFILE",
            net.clients,
            descriptors.unwrap_or(usize::MAX)
        );
        net.clients = places;
    }
    let memory = resources::memory();
    let share = |of: u64| memory.map(|all| usize::try_from(all / of).unwrap_or(usize::MAX));
    if let Some(most) = share(CLIENTS_SHARE) {
        net.clients_memory = net.clients_memory.min(most.max(CLIENTS_MEMORY_MIN));
    }
    let state = &mut config.core.limits.state_bytes;
    if *state == usize::MAX
        && let Some(most) = share(TREE_SHARE)
    {
        *state = most;
    }
    let (bytes, limits) = (storage::size(&config.data_dir), &mut config.core.limits);
    if let Some(bytes) = bytes {
        let share = usize::try_from(bytes / DISK_SHARE).unwrap_or(usize::MAX);
        limits.checkpoint_bytes = limits.checkpoint_bytes.min(share.max(CHECKPOINT_MIN));
        config.storage.journal.fit(bytes / DISK_SHARE);
    }
    let state = limits.state_bytes;
    log::info!(
        "{node}: memory limits: {state} bytes for keys, {} bytes for clients",
        net.clients_memory
    );
    config
}

/// The limits for clients, from the configuration.
fn service_limits(net: &NetLimits) -> Limits {
    Limits {
        value: net.value_bytes,
        clients: net.clients,
        clients_of_one: net.clients_of_one,
        memory: net.clients_memory,
        requests: net.client_requests,
        buffer: net.client_buffer,
        stall: net.client_stall,
        rate: net.client_rate,
        request: net.client_request,
        idle: net.client_idle,
        ..Limits::default()
    }
}

/// Logs what the data directory contains when the node starts.
fn tell_start(config: &ServerConfig, recovered: &zabkeeper_core::zab::Recovered, created: bool) {
    let node = config.node;
    let dir = std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    if let Some(why) = storage::volatile(&dir) {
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
fn tell_ensemble(
    (node, joined): (NodeId, Option<Joined>),
    configured: Option<&Member>,
    membership: &Membership,
) {
    let members = member_list(membership);
    match membership.cluster().or(joined.map(|joined| joined.cluster)) {
        Some(cluster) => log::info!("{node}: ensemble {cluster} {members}"),
        None => log::info!("{node}: not in an ensemble yet; configured to form one with {members}"),
    }
    let places = |member: &Member| [member.election().to_owned(), member.message().to_owned()];
    let known = membership.members().get(&node).map(places);
    if let (Some(known), Some(own)) = (known, configured.map(places))
        && known != own
    {
        log::warn!(
            "{node}: the other nodes connect to {}, as recorded in the log, but the configuration says \
             {}: both must reach this node",
            known.join(" and "),
            own.join(" and ")
        );
    }
    let voters = membership.voters().count();
    if voters.is_multiple_of(2) {
        log::warn!("{node}: {voters} voters survive no more failures than {} would", voters - 1);
    }
}

/// Loads the application's state from the disk, and verifies its digest.
pub(crate) fn load_state(
    mut items: storage::Items,
    stored: Digest,
    applied: Position,
) -> Result<Tree, StartError> {
    let (mut tree, at) = (Tree::empty(), applied.txid);
    let state = |error| StartError::State { at, error };
    while let Some((key, value)) = items.read_next()? {
        tree.load(key, value).map_err(state)?;
    }
    tree.finish_load(applied.revision).map_err(state)?;
    let found = tree.digest();
    if found != stored {
        return Err(StartError::StateDigest { at, stored, found });
    }
    Ok(tree)
}
