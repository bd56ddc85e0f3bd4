//! Carries out the decisions of a takeover, up to the point at which the node can start.

use super::decision::{Action, Directories, Takeover};
use super::own_host::OwnHost;
use super::waiting::{Watcher, ZooKeeperFiles};
use super::{own_data, room};
use crate::config::{ServerConfig, ServerOptions};
use crate::engine::address_change;
use crate::engine::join::JoiningNode;
use crate::engine::join::listener::JoinListener;
use crate::engine::published::{Published, Readiness};
use crate::engine::sockets::Sockets;
use crate::engine::start_error::StartError;
use crate::server::server_lines::advice::ServerPaths;
use crate::server::server_lines::old_directory;
use crate::server::server_lines::record::config_with_members;
use crate::server::server_lines::report::{Report, ServerList, Stage};
use crate::server::server_lines::standing::StoredMember;
use crate::server::server_lines::stored::{
    self, PROMISE_FILE, UNCONFIRMED_FILE, VOTERS_FILE, save_own_addresses,
};
use crate::server::server_lines::trusted_hosts::{trust_lines, trust_members};
use crate::storage::{self, OpenError};
use std::path::Path;
use std::thread;
use std::time::Duration;
use zabkeeper_core::zab::Addresses;

/// Lets the other nodes find an obstacle too, instead of only missing this node.
const FAILURE_LINGER: Duration = Duration::from_secs(1);

/// Returns when the node may run with its data or has been added, and ZooKeeper is fenced. The bound `sockets`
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
    let mut member = own_data::read_member(&dir)?;
    if member.is_none() {
        storage::check_no_orphaned_data(&dir)?;
        on_wait();
    } else if !files.has_fence()? {
        files.check_no_history(&dir)?;
        if member.as_ref().is_some_and(|member| member.last_addr.is_some()) {
            log::warn!(
                "the fence in version-2 is missing, and is created again. The node's data is not \
                 there, but in {}. To begin empty, stop all nodes, and remove both on each machine",
                dir.display()
            );
        }
    }
    let has_host = |servers: &ServerList| servers.own_line().is_some_and(|it| it.host.is_some());
    // A node without data asks again, because a wrong line may have been corrected.
    if let Some(member) = member.as_ref().filter(|_| !has_host(servers))
        && let Some(host) = OwnHost::read(&dir, member, servers)?
    {
        host.fill_in(options.node_mut(), servers);
    }
    let can_start = |member: &StoredMember| has_host(servers) && !member.must_be_judged(servers);
    let mut has_ensemble_moved = false;
    if !member.as_ref().is_some_and(can_start) {
        if member.is_some() {
            on_wait();
        }
        let promise = stored::read(&dir, PROMISE_FILE)?;
        let is_outdated = member.is_none() && !Takeover::may_offer(files.has_fence()?, promise);
        let mut watcher = Watcher::new(servers, files, &sockets, is_outdated)?;
        let mut new_host = None;
        if !has_host(servers) {
            // Until it knows its host, a server with another `myid` may turn out to have a copy.
            if let Some(member) = &member {
                watcher.is_empty = member.has_other_myid(servers);
            }
            let listener = JoinListener::without_identity(&sockets, options.node())?;
            let host = new_host.insert(listener.serve_during(|| OwnHost::ask(&mut watcher))?);
            host.fill_in(options.node_mut(), servers);
            watcher.servers.clone_from(servers);
        }
        match &member {
            None => {
                let endpoints = options.join_endpoints().to_vec();
                let node = JoiningNode::with_sockets(options.node().clone(), sockets, endpoints)?;
                (*options.node_mut(), sockets) = take_over_or_join(node, &mut watcher, paths)?;
            }
            Some(stored) if stored.must_be_judged(servers) => {
                let keeps_data;
                (sockets, keeps_data) =
                    own_data::run_or_join(options, sockets, stored, &mut watcher, paths)?;
                member = member.filter(|_| keeps_data);
            }
            Some(_) => {}
        }
        has_ensemble_moved = watcher.poller.survey().has_moved();
        // A copy must not change the host in its directory, in case its `myid` is a mistake.
        new_host.map_or(Ok(()), |host| host.write(&dir))?;
    }
    let members = member.as_ref().map_or(&options.node().membership, |member| &member.members);
    sockets.published.lock().first_members = Some(members.clone());
    trust_lines(sockets.tls.as_ref(), servers);
    trust_members(sockets.tls.as_ref(), [members.as_ref()]);
    if let Some(member) = &member {
        resume(&dir, member, servers, &sockets.published)?;
    }
    if member.as_ref().map_or(has_ensemble_moved, |member| member.has_moved(servers)) {
        // The log may record this node's address before those of the others, so the next start
        // must find another one here.
        if member.is_none_or(|member| member.last_addr.is_none()) {
            address_change::save_addresses(&dir, &Addresses::default());
        }
        sockets.published.lock().allowed_addresses = Some(servers.addresses());
    } else {
        save_own_addresses(&dir, servers);
    }
    // The promise ends first, so that the old files are never offered once the node has run.
    stored::remove(&dir, PROMISE_FILE)?;
    files.ensure_fence()?;
    Report::new(servers, Stage::Member).publish(&sockets.published);
    Ok(sockets)
}

/// Sets the conditions under which a node starts with its data.
fn resume(
    dir: &Path,
    member: &StoredMember,
    servers: &ServerList,
    published: &Published,
) -> Result<(), OpenError> {
    published.set_awaits_majority(member.awaits_majority(servers));
    if !published.awaits_majority() {
        stored::remove(dir, UNCONFIRMED_FILE)?;
    } else if member.is_sole_voter() {
        // It records the new lines at once, so its next start would take them for old ones.
        stored::write(dir, UNCONFIRMED_FILE, &())?;
    }
    let is_alone = servers.others().next().is_none();
    published.set_readiness(if is_alone { Readiness::Ready } else { Readiness::Loading });
    Ok(())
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
    // The server may belong to a running ensemble, of which only an observer answers.
    while (watcher.is_empty || promise.is_some()) && !watcher.is_outdated {
        watcher.update(&[])?;
        if watcher.poller.survey().is_complete {
            break;
        }
    }
    while !watcher.is_outdated {
        if takeover.offer().promise.is_some() && watcher.find_admission(node).is_some() {
            break;
        }
        takeover.set_room(room::measure(&node.config));
        let action = takeover.step(&watcher.poller.peers(servers));
        watcher.publish(Stage::Offering(takeover.offer()));
        match action {
            Action::Wait(whom) => watcher.log_wait(describe_missing_voters(watcher, &whom)),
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

fn describe_missing_voters(watcher: &Watcher<'_>, whom: &str) -> String {
    let survey = watcher.poller.survey();
    let mut others = watcher.servers.other_voters().map(|(_, line)| survey.at_line(line));
    let has_files = survey.answers.values().any(|answer| answer.report.has_zookeeper_data);
    if !watcher.is_empty || has_files || others.all(|answer| answer.is_some()) {
        return format!("the takeover needs all voters: waiting for {whom}");
    }
    format!(
        "the servers that answer are empty, but a silent one may have data. So a new ensemble, like \
         the takeover, needs all voters once: waiting for {whom}. If a server is new and will not \
         start soon, leave out its line server.N on all others, and add it later"
    )
}
