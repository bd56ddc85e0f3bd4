//! Binds the ports of a node, and starts it once it belongs to an ensemble.

use super::fence_watch;
use super::remedy::start_failure;
use super::retry::{BIND_TIMEOUT, StartupRetry};
use super::systemd::notify;
use crate::commands::zookeeper::convert::local::LocalFiles;
use crate::config::drop_in::ReplacedServer;
use crate::exit::{Failure, OTHER_FAILURE};
use log::{info, warn};
use std::io::ErrorKind;
use std::sync::mpsc::Receiver;
use zabkeeper_runtime_mio::config::ServerConfig;
use zabkeeper_server::admin_port::ZooKeeperHttp;
use zabkeeper_server::settings::Settings;
use zabkeeper_server::takeover;
use zabkeeper_server::takeover::ReconcilerThread;
use zabkeeper_server::{BoundServer, JoiningServer, Server, StartError};

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        Self::new(error.exit_code(), error)
    }
}

/// A node that joins an ensemble waits, without a time limit, until the ensemble has added it.
pub(super) fn start_server(mut settings: Settings) -> Result<Server, StartError> {
    let Some(joining) = retry_bind(|| JoiningServer::bind(&settings))? else {
        let bound = bind(&settings)?;
        return Server::start_from(settings, bound);
    };
    let address = joining.request_addr();
    if settings.options().is_learner() {
        info!("asking the ensemble to add this node as a learner")
    } else {
        info!(
            "waiting to be added to the ensemble: run `zabkeeper member add {address}`, or \
             `zabkeeper member replace OLD {address}` if it replaces a node"
        )
    }
    notify("READY=1\nSTATUS=waiting to be added to the ensemble");
    let bound = joining.wait(&mut settings)?;
    info!("added to the ensemble as {}", settings.node().node);
    Server::start_from(settings, bound)
}

pub(super) struct StartedNode {
    pub(super) server: Server,
    /// With `zoo.cfg`, the host may come from the other servers.
    pub(super) config: ServerConfig,
    pub(super) zookeeper_http: Option<ZooKeeperHttp>,
    pub(super) reconciler: Option<ReconcilerThread>,
    /// Has the error if the node has stopped because ZooKeeper writes behind the fence.
    pub(super) fence_breach: Option<Receiver<String>>,
}

/// For a port that is in use, although `zoo.cfg` does not name it.
pub(super) const SHARED_MACHINE_ADVICE: &str = "If a node of another ensemble runs on this machine, \
    choose other ports with a line such as zabkeeper.requestPort=5103 on all servers of this one. If an \
    empty server of this ensemble has the port, stop it, and start it after the others";

pub(super) fn start_in_place_of(
    mut replaced: ReplacedServer,
    mut settings: Settings,
) -> Result<StartedNode, Failure> {
    let bound = bind(&settings).map_err(|failure| match &failure {
        StartError::Bind { error, .. } if error.kind() == ErrorKind::AddrInUse => Failure::new(
            OTHER_FAILURE,
            format_args!("{failure}. If ZooKeeper runs, stop it first. {SHARED_MACHINE_ADVICE}"),
        ),
        _ => failure.into(),
    })?;
    let zookeeper_http = start_zookeeper_http(&settings, Some(&bound))?;
    let mut files = LocalFiles::of(&replaced, &settings);
    let node_dir = settings.node().data_dir.clone();
    let fence = files.fence();
    if !takeover::has_finished_data(&node_dir) {
        replaced.layout.check_data_dir_is_visible().map_err(Failure::usage)?;
    } else if let Some(error) = fence.log_changed_at().and_then(|_| fence.find_later_writes()) {
        return Err(Failure::usage(error));
    }
    let reloader = replaced.reloader();
    let paths = replaced.paths(&settings);
    let on_wait = || notify("READY=1\nSTATUS=taking over from ZooKeeper");
    let servers = &mut replaced.servers;
    let to_failure = |error| start_failure(&error, &paths);
    let bound = takeover::prepare(&mut settings, bound, servers, &mut files, &paths, on_wait)
        .map_err(to_failure)?;
    replaced.layout.empty_start.remove_initialize_file();
    let config = settings.node().clone();
    let server = Server::start_from(settings, bound).map_err(to_failure)?;
    let reconciler =
        Some(ReconcilerThread::spawn(server.handle(), replaced.servers, paths, reloader)?);
    let fence_breach = Some(fence_watch::spawn(fence, replaced.layout.data_dir, server.handle())?);
    Ok(StartedNode { server, config, zookeeper_http, reconciler, fence_breach })
}

/// `bound` is a node that runs from `zoo.cfg`. Its AdminServer is optional:
/// ZooKeeper's ensembles run without it too if another program has its port.
pub(super) fn start_zookeeper_http(
    settings: &Settings,
    bound: Option<&BoundServer>,
) -> Result<Option<ZooKeeperHttp>, Failure> {
    let Some(mut config) = settings.zookeeper().cloned() else { return Ok(None) };
    let ports = match bound {
        None => ZooKeeperHttp::start(&config),
        Some(bound) => ZooKeeperHttp::start_in_place_of(&config, bound).or_else(|error| {
            if config.admin_server_addr.take().is_none() {
                return Err(error);
            }
            ZooKeeperHttp::start_in_place_of(&config, bound)
                .inspect(|_| warn!("{error}; the node runs without this port"))
        }),
    };
    ports.map(Some).map_err(|error| Failure::new(OTHER_FAILURE, error))
}

fn bind(settings: &Settings) -> Result<BoundServer, StartError> {
    retry_bind(|| BoundServer::bind(settings))
}

/// Waits up to [`BIND_TIMEOUT`] until the node can listen on its addresses.
fn retry_bind<T>(bind: impl Fn() -> Result<T, StartError>) -> Result<T, StartError> {
    let mut retry = StartupRetry::new(BIND_TIMEOUT);
    loop {
        match bind() {
            Err(error) if error.is_transient() && !retry.is_expired() => {
                retry.wait_for_next_attempt(error)
            }
            result => return result,
        }
    }
}
