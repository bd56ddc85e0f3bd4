//! Carries out the decisions of a takeover, up to the point at which the node can start.

use super::decision::{Action, Takeover};
use super::poller::Poller;
use super::report::{Report, ServerList, Stage, StoredData};
use super::stored::{self, HOST_FILE, PROMISE_FILE, VOTERS_FILE};
use crate::config::{ServerConfig, ServerOptions};
use crate::server::join::JoiningNode;
use crate::server::join::listener::{JoinListener, SharedStatus};
use crate::server::sockets::Sockets;
use crate::server::start_error::StartError;
use crate::storage::{self, OpenError};
use crate::tls::node_connector;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::zab::{Member, Membership};

const MIN_LOG_INTERVAL: Duration = Duration::from_secs(1);
const MAX_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// Lets the other nodes find an obstacle too, instead of only missing this node.
const FAILURE_LINGER: Duration = Duration::from_secs(1);

/// The files of the ZooKeeper server that a node replaces.
pub trait ZooKeeperFiles {
    /// True if ZooKeeper cannot start with them.
    fn has_fence(&self) -> Result<bool, StartError>;
    /// Finds out how far the server has come.
    fn scan(&mut self) -> Result<StoredData, StartError>;
    /// Writes the scanned data into an unfinished data directory.
    fn convert(&mut self, config: &ServerConfig) -> Result<(), StartError>;
    /// Fails if the files have changed since they were scanned.
    fn check_unchanged(&self) -> Result<(), StartError>;
    /// Fails if they have writes, which may be newer than those of the node in `data_dir`.
    fn check_no_history(&self, data_dir: &Path) -> Result<(), StartError>;
    /// Durably prevents the start of ZooKeeper.
    fn ensure_fence(&self) -> Result<(), StartError>;
}

/// Returns when the node has data or has been added, and ZooKeeper is fenced. The bound `sockets`
/// show that ZooKeeper has stopped. `on_wait` is called before the node waits for others.
pub fn prepare(
    options: &mut ServerOptions,
    mut sockets: Sockets,
    servers: &mut ServerList,
    files: &mut dyn ZooKeeperFiles,
    on_wait: impl Fn(),
) -> Result<Sockets, StartError> {
    let dir = options.node().data_dir.clone();
    storage::create_private_dir(&dir).map_err(OpenError::io("create", &dir))?;
    discard_conversion(&dir)?;
    let has_data = storage::clear_dir_if_never_joined(&dir)?;
    if !has_data {
        storage::check_no_orphaned_data(&dir)?;
        on_wait();
    } else if !files.has_fence()? {
        files.check_no_history(&dir)?;
    }
    resolve_wildcard(options.node_mut(), &sockets, servers)?;
    if !has_data {
        let endpoints = options.join_endpoints().to_vec();
        sockets.takeover_report = Report::encode(servers, Stage::Starting);
        let node = JoiningNode::with_sockets(options.node().clone(), sockets, endpoints)?;
        (*options.node_mut(), sockets) = take_over_or_join(node, servers, files)?;
    }
    // The promise ends first, so that the old files are never offered once the node has run.
    stored::remove(&dir, PROMISE_FILE)?;
    files.ensure_fence()?;
    sockets.takeover_report = Report::encode(servers, Stage::Member);
    Ok(sockets)
}

/// True if a node would start with the data in `dir`, instead of taking over.
pub fn has_finished_data(dir: &Path) -> bool {
    storage::has_node_data(dir) && !has_unfinished_conversion(dir)
}

fn has_unfinished_conversion(dir: &Path) -> bool {
    // Without this file, the unfinished data is that of `zabkeeper restore`.
    dir.join(VOTERS_FILE).exists() && storage::has_unfinished_restore(dir)
}

fn take_over_or_join(
    mut node: JoiningNode,
    servers: &ServerList,
    files: &mut dyn ZooKeeperFiles,
) -> Result<(ServerConfig, Sockets), StartError> {
    let dir = node.config.data_dir.clone();
    let has_fence = files.has_fence()?;
    let promise = stored::read(&dir, PROMISE_FILE)?;
    if servers.voter(servers.own_id).is_none() {
        log::info!("this server is an observer, so it joins the ensemble as a learner");
        node = node.as_learner();
    } else if Takeover::may_offer(has_fence, promise) {
        let committed = node.listener()?.serve_during(|status| {
            let incarnation = node.incarnation().get();
            let takeover =
                Takeover::new(servers.clone(), incarnation, files.scan()?, has_fence, promise);
            negotiate(takeover, &mut node, servers, files, status)
        });
        node.unlocked(|_| Ok(discard_conversion(&dir)?))?;
        if committed? {
            return Ok((node.config, node.sockets));
        }
        log::info!(
            "waiting to be added to the ensemble. During a takeover, that is automatic. Otherwise, \
             run `zabkeeper member add {0}`, or `zabkeeper member replace OLD {0}` if this node \
             has lost its data. If that ensemble is left over, revert its nodes, and restart this one",
            node.request_addr()
        );
    } else {
        let text = format!(
            "{} has no data, and the fence shows that ZooKeeper's files are outdated. Bring the \
             directory back, finish `zabkeeper zookeeper revert`, or restore a backup",
            dir.display()
        );
        if servers.other_voters().next().is_none() {
            return Err(StartError::Takeover(text));
        }
        let addr = node.request_addr();
        log::warn!("{text}. If the other nodes run, use `zabkeeper member replace OLD {addr}`");
    }
    node.sockets.takeover_report = Report::encode(servers, Stage::Joining);
    node.wait()
}

/// Returns true if this node has created the ensemble, and false if another one has.
fn negotiate(
    mut takeover: Takeover,
    node: &mut JoiningNode,
    servers: &ServerList,
    files: &mut dyn ZooKeeperFiles,
    status: &SharedStatus,
) -> Result<bool, StartError> {
    let dir = &node.config.data_dir.clone();
    let mut poller = Poller::start(servers, &node_connector(node.sockets.tls.as_ref()))?;
    let mut wait_log = WaitLog::new();
    loop {
        let action = takeover.step(&poller.peers);
        status.set_takeover_report(Report::encode(servers, Stage::Offering(takeover.offer())));
        match action {
            Action::Wait(whom) => wait_log.update(whom),
            Action::Fail(text) => {
                thread::sleep(FAILURE_LINGER);
                return Err(StartError::Takeover(text));
            }
            Action::Convert => {
                stored::write(dir, VOTERS_FILE, &BTreeMap::<u32, u64>::new())?;
                node.unlocked(|config| files.convert(config))?;
                takeover.on_converted();
            }
            Action::Promise(ballot) => {
                files.check_unchanged()?;
                stored::write(dir, PROMISE_FILE, &ballot)?;
                files.ensure_fence()?;
                log::info!("created the fence: ZooKeeper no longer starts on this machine");
                takeover.on_promised(ballot);
                continue;
            }
            Action::Commit(voters) => {
                files.check_unchanged()?;
                stored::write(dir, VOTERS_FILE, &voters)?;
                storage::finish_restore(dir)?;
                return Ok(true);
            }
            Action::Join => return Ok(false),
        }
        poller.update();
    }
}

fn discard_conversion(dir: &Path) -> Result<(), OpenError> {
    if has_unfinished_conversion(dir) {
        storage::discard_restore(dir)?;
    }
    if storage::has_node_data(dir) { Ok(()) } else { stored::remove(dir, VOTERS_FILE) }
}

/// Replaces `0.0.0.0` in the node's own line with the host that another server has for it.
fn resolve_wildcard(
    config: &mut ServerConfig,
    sockets: &Sockets,
    servers: &mut ServerList,
) -> Result<(), StartError> {
    let own = servers.lines.get(&servers.own_id).filter(|line| line.host.is_none());
    let Some(mut own) = own.cloned() else { return Ok(()) };
    // A node without data asks again, because a wrong line may have been corrected.
    if storage::has_node_data(&config.data_dir) {
        own.host = stored::read(&config.data_dir, HOST_FILE)?;
    }
    if own.host.is_none() {
        let listener = JoinListener::new(sockets, SharedStatus::without_identity(config))?;
        own.host = Some(listener.serve_during(|status| {
            status.set_takeover_report(Report::encode(servers, Stage::Starting));
            ask_for_own_host(sockets, servers)
        })?);
        stored::write(&config.data_dir, HOST_FILE, &own.host)?;
    }
    let member = Member::initial(own.addr(own.election_port), own.addr(own.quorum_port));
    config.membership = Arc::new(Membership::initial([(config.node, member)].into()));
    config.request_addr = own.addr(own.request_port);
    config.core.client_addr.clone_from(&config.request_addr);
    servers.lines.insert(servers.own_id, own);
    Ok(())
}

fn ask_for_own_host(sockets: &Sockets, servers: &ServerList) -> Result<String, StartError> {
    let mut poller = Poller::start(servers, &node_connector(sockets.tls.as_ref()))?;
    let mut wait_log = WaitLog::new();
    loop {
        poller.update();
        let mut missing = Vec::new();
        for (id, peer) in &poller.peers {
            let Some(report) = &peer.report else {
                missing.push(format!("server.{id} ({})", peer.failures.join(", ")));
                continue;
            };
            let host = report.servers.lines.get(&servers.own_id).and_then(|it| it.host.clone());
            let is_valid =
                |host: &String| ServerConfig::normalize_node_address(&format!("{host}:1")).is_ok();
            if let Some(host) = host.filter(is_valid) {
                return Ok(host);
            }
            missing.push(format!(
                "server.{id} (it has no host for server.{}; check myid, or replace 0.0.0.0 with \
                 this machine's name)",
                servers.own_id
            ));
        }
        wait_log.update(missing.join(" and "));
    }
}

struct WaitLog {
    whom: String,
    logged_at: Instant,
}

impl WaitLog {
    fn new() -> Self {
        Self { whom: String::new(), logged_at: Instant::now() }
    }

    fn update(&mut self, whom: String) {
        let interval = if whom == self.whom { MAX_LOG_INTERVAL } else { MIN_LOG_INTERVAL };
        if self.logged_at.elapsed() >= interval {
            log::info!("the takeover needs all voters: waiting for {whom}");
            *self = Self { whom, logged_at: Instant::now() };
        }
    }
}
