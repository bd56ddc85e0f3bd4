//! Carries out the decisions of a takeover, up to the point at which the node can start.

use super::decision::{Action, Directories, Takeover};
use super::room;
use super::waiting::{Watcher, ZooKeeperFiles};
use crate::config::{ServerConfig, ServerOptions};
use crate::engine::join::JoiningNode;
use crate::engine::join::listener::JoinListener;
use crate::engine::published::Readiness;
use crate::engine::sockets::Sockets;
use crate::engine::start_error::StartError;
use crate::server::server_lines::advice::ServerPaths;
use crate::server::server_lines::old_directory;
use crate::server::server_lines::record::config_with_members;
use crate::server::server_lines::report::{Report, ServerLine, ServerList, Stage};
use crate::server::server_lines::stored::{self, HOST_FILE, PORTS_FILE, PROMISE_FILE, VOTERS_FILE};
use crate::storage::{self, OpenError};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use zabkeeper_core::zab::{Member, Membership};

/// Lets the other nodes find an obstacle too, instead of only missing this node.
const FAILURE_LINGER: Duration = Duration::from_secs(1);

/// Returns when the node has data or has been added, and ZooKeeper is fenced. The bound `sockets`
/// show that ZooKeeper has stopped. `on_wait` is called before the node waits for others.
pub fn prepare(
    options: &mut ServerOptions,
    mut sockets: Sockets,
    servers: &mut ServerList,
    files: &mut dyn ZooKeeperFiles,
    paths: &ServerPaths,
    on_wait: impl Fn(),
) -> Result<Sockets, StartError> {
    sockets.published.lock().origin = Some(paths.origin.clone());
    let dir = options.node().data_dir.clone();
    storage::create_private_dir(&dir).map_err(OpenError::io("create", &dir))?;
    old_directory::finish_if_begun(&dir)?;
    discard_conversion(&dir)?;
    let has_data = storage::clear_dir_if_never_joined(&dir, None)?;
    if !has_data {
        storage::check_no_orphaned_data(&dir)?;
        on_wait();
    } else if !files.has_fence()? {
        files.check_no_history(&dir)?;
    }
    // A node without data asks again, because a wrong line may have been corrected.
    if has_data && let Some(host) = stored::read(&dir, HOST_FILE)? {
        fill_in_host(options.node_mut(), servers, host, stored::read(&dir, PORTS_FILE)?);
    }
    let has_host = servers.own_line().is_some_and(|line| line.host.is_some());
    if !has_data || !has_host {
        let promise = stored::read(&dir, PROMISE_FILE)?;
        let is_outdated = !has_data && !Takeover::may_offer(files.has_fence()?, promise);
        let mut watcher = Watcher::new(servers, files, &sockets, is_outdated)?;
        if !has_host {
            let listener = JoinListener::without_identity(&sockets, options.node())?;
            let (host, published) = listener.serve_during(|| ask_for_own_host(&mut watcher))?;
            let ports = servers.own_line().map(|own| [ports_of(own), published]);
            stored::write(&dir, PORTS_FILE, &ports.unwrap_or_default())?;
            stored::write(&dir, HOST_FILE, &host)?;
            fill_in_host(options.node_mut(), servers, host, ports);
            watcher.servers.clone_from(servers);
        }
        if !has_data {
            let endpoints = options.join_endpoints().to_vec();
            let node = JoiningNode::with_sockets(options.node().clone(), sockets, endpoints)?;
            (*options.node_mut(), sockets) = take_over_or_join(node, &mut watcher, paths)?;
        }
    }
    if has_data {
        let is_alone = servers.others().next().is_none();
        sockets.published.set_readiness(if is_alone {
            Readiness::Ready
        } else {
            Readiness::Loading
        });
    }
    // The promise ends first, so that the old files are never offered once the node has run.
    stored::remove(&dir, PROMISE_FILE)?;
    files.ensure_fence()?;
    Report::new(servers, Stage::Member).publish(&sockets.published);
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
    watcher: &mut Watcher<'_>,
    paths: &ServerPaths,
) -> Result<(ServerConfig, Sockets), StartError> {
    let dir = node.config.data_dir.clone();
    watcher.set_directory(Some(node.incarnation()));
    if watcher.servers.voter(watcher.servers.own_id).is_none() {
        log::info!("this server is an observer, so it joins the ensemble as a learner");
    } else if !watcher.is_outdated {
        let committed = node.listener()?.serve_during(|| negotiate(&mut node, watcher));
        node.unlocked(|_| Ok(discard_conversion(&dir)?))?;
        if committed? {
            return Ok((node.config, node.sockets));
        }
    } else {
        let text = format!(
            "{} has no data, and the fence shows that ZooKeeper's files are outdated",
            dir.display()
        );
        if watcher.servers.other_voters().next().is_none() {
            return Err(StartError::Takeover(format!(
                "{text}. Bring the directory back, finish `zabkeeper zookeeper revert`, or restore \
                 a backup"
            )));
        }
        log::info!("{text}, so the node joins the ensemble of the other servers");
    }
    node.wait_with(|node| watcher.wait_for_admission(node, paths))
}

/// Returns true if this node has created the ensemble, and false if another one has.
fn negotiate(node: &mut JoiningNode, watcher: &mut Watcher<'_>) -> Result<bool, StartError> {
    let (dir, servers) = (&node.config.data_dir.clone(), &watcher.servers.clone());
    let (has_fence, promise) = (watcher.files.has_fence()?, stored::read(dir, PROMISE_FILE)?);
    let data = watcher.files.scan()?;
    // A promise lasts, so the position on which it rests must last too.
    watcher.files.flush()?;
    let mut takeover =
        Takeover::new(servers.clone(), node.incarnation().get(), data, has_fence, promise);
    // An empty server may belong to a running ensemble, of which only an observer answers.
    while watcher.is_empty && !watcher.is_outdated {
        watcher.update(&[])?;
        if watcher.poller.survey().is_complete {
            break;
        }
    }
    while !watcher.is_outdated {
        takeover.set_room(room::measure(&node.config));
        let action = takeover.step(&watcher.poller.peers(servers));
        watcher.publish(Stage::Offering(takeover.offer()));
        match action {
            Action::Wait(whom) => {
                watcher.log_wait(format!("the takeover needs all voters: waiting for {whom}"));
            }
            Action::Fail(text) => {
                thread::sleep(FAILURE_LINGER);
                return Err(StartError::Takeover(text));
            }
            Action::Convert(voters) => {
                let directories = voters.clone().into_iter().chain(waiting_observers(watcher));
                let config = config_with_members(&node.config, servers, &directories.collect());
                node.unlocked(|_| {
                    discard_conversion(dir)?;
                    stored::write(dir, VOTERS_FILE, &Directories::new())?;
                    takeover.on_converted(voters, watcher.files.convert(&config)?);
                    Ok(())
                })?;
            }
            Action::Promise(ballot) => {
                watcher.files.check_unchanged()?;
                stored::write(dir, PROMISE_FILE, &ballot)?;
                watcher.files.ensure_fence()?;
                log::info!("created the fence: ZooKeeper no longer starts on this machine");
                takeover.on_promised(ballot);
                continue;
            }
            Action::Commit(voters) => {
                watcher.files.check_unchanged()?;
                stored::write(dir, VOTERS_FILE, &voters)?;
                storage::finish_restore(dir)?;
                return Ok(true);
            }
            Action::Join => break,
        }
        watcher.update(&[])?;
    }
    Ok(false)
}

/// Observers that are members from the start get their numbers as ids. Later ones get the next id.
fn waiting_observers(watcher: &Watcher<'_>) -> Directories {
    let survey = watcher.poller.survey();
    let observers = watcher.servers.others().filter(|(_, line)| line.is_observer);
    let waiting = observers.filter_map(|(id, line)| {
        Some((id, survey.empty_server(Some(id), &line.addresses())?.status.incarnation.get()))
    });
    waiting.collect()
}

fn discard_conversion(dir: &Path) -> Result<(), OpenError> {
    if has_unfinished_conversion(dir) {
        storage::discard_restore(dir)?;
    }
    if storage::has_node_data(dir) { Ok(()) } else { stored::remove(dir, VOTERS_FILE) }
}

type Ports = [u16; 2];

const fn ports_of(line: &ServerLine) -> Ports {
    [line.quorum_port, line.election_port]
}

/// Replaces `0.0.0.0` in the node's own line with the host that another server has for it. `ports`
/// are those of the two lines. The sockets are bound already, so they keep the former ones.
fn fill_in_host(
    config: &mut ServerConfig,
    servers: &mut ServerList,
    host: String,
    ports: Option<[Ports; 2]>,
) {
    let own = servers.lines.get_mut(&servers.own_id);
    let Some(own) = own.filter(|line| line.host.is_none()) else { return };
    own.host = Some(host);
    if let Some([_, published]) = ports.filter(|[local, _]| *local == ports_of(own)) {
        [own.quorum_port, own.election_port] = published;
    }
    let member = Member::initial(own.addr(own.election_port), own.addr(own.quorum_port));
    config.membership = Arc::new(Membership::initial([(config.node, member)].into()));
    config.request_addr = own.request_addr();
    config.core.client_addr.clone_from(&config.request_addr);
}

fn ask_for_own_host(watcher: &mut Watcher<'_>) -> Result<(String, Ports), StartError> {
    let own_id = watcher.servers.own_id;
    loop {
        watcher.update(&[])?;
        let mut missing = Vec::new();
        for (id, peer) in watcher.poller.peers(&watcher.servers) {
            let Some(report) = &peer.report else {
                missing.push(format!("server.{id} ({})", peer.failures.join(", ")));
                continue;
            };
            let line = report.servers.lines.get(&own_id);
            let host = line.and_then(|it| it.host.clone());
            let is_valid =
                |host: &String| ServerConfig::normalize_node_address(&format!("{host}:1")).is_ok();
            if let Some(found) = host.filter(is_valid).zip(line.map(ports_of)) {
                return Ok(found);
            }
            missing.push(format!(
                "server.{id} (it has no host for server.{own_id}; check myid, or replace 0.0.0.0 \
                 with this machine's name)"
            ));
        }
        let missing = missing.join(" and ");
        watcher.log_wait(format!("this server's own line has no host: waiting for {missing}"));
    }
}
