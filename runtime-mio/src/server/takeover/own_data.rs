//! Holds back a node that has data until the other servers show that it may run with it.

use super::waiting::Watcher;
use crate::backup::StoppedNode;
use crate::config::ServerOptions;
use crate::engine::address_change;
use crate::engine::join::listener::JoinListener;
use crate::engine::join::{Admission, JoiningNode};
use crate::engine::sockets::Sockets;
use crate::engine::start_error::StartError;
use crate::server::server_lines::advice::{ServerPaths, describe_copy, describe_obstacle};
use crate::server::server_lines::inventory::{Inventory, LastWrite, Standing, Usage};
use crate::server::server_lines::old_directory;
use crate::server::server_lines::report::Stage;
use crate::server::server_lines::standing::StoredMember;
use crate::server::server_lines::stored::UNCONFIRMED_FILE;
use crate::server::server_lines::verdict::{Verdict, judge};
use crate::storage::{self, OfflineDir, OpenError};
use std::path::Path;
use zabkeeper_core::zab::Addresses;

/// `None` if the directory has no data. Removes the journal of a node that never was a member.
pub(super) fn read_member(dir: &Path) -> Result<Option<StoredMember>, OpenError> {
    if !storage::has_node_data(dir) {
        return Ok(None);
    }
    let offline = OfflineDir::open(dir)?;
    let member = StoredMember {
        node: offline.identity.node,
        members: offline.newest_members(),
        first_members: offline.initial_membership.clone(),
        last_addr: address_change::read_addresses(dir)
            .map(|addresses| addresses.get(Addresses::MESSAGE).to_owned()),
        is_unconfirmed: dir.join(UNCONFIRMED_FILE).exists(),
    };
    drop(offline);
    let has_data =
        member.members.cluster().is_some() || storage::clear_dir_if_never_joined(dir, None)?;
    Ok(has_data.then_some(member))
}

/// Returns the sockets, and true if the node runs with its data. Otherwise, an ensemble has added
/// the server, its data is set aside, and `options` has its new id.
pub(super) fn run_or_join(
    options: &mut ServerOptions,
    sockets: Sockets,
    member: &StoredMember,
    watcher: &mut Watcher<'_>,
    paths: &ServerPaths,
) -> Result<(Sockets, bool), StartError> {
    let standing = member.standing(&watcher.servers);
    if standing == Standing::Copy {
        log::warn!("{}", describe_copy(member, &watcher.servers, paths));
    }
    let listener = JoinListener::without_identity(&sockets, options.node())?;
    let inventory = listener.serve_during(|| take_inventory(&paths.node_dir, member, standing))?;
    let Some(inventory) = inventory else { return Ok((sockets, true)) };
    sockets.published.lock().has_writes = inventory.has_writes;
    let endpoints = options.join_endpoints().to_vec();
    let mut node = JoiningNode::with_sockets(options.node().clone(), sockets, endpoints)?;
    let admission = node.listener()?.serve_during(|| wait(&node, inventory, watcher, paths))?;
    let Some(admission) = admission else { return Ok((node.sockets, true)) };
    node.unlocked(|config| {
        old_directory::begin(&config.data_dir)?;
        Ok(old_directory::finish_if_begun(&config.data_dir)?)
    })?;
    let (config, sockets) = node.wait_with(|_| Ok(admission))?;
    sockets.published.lock().has_writes = false;
    *options.node_mut() = config;
    Ok((sockets, false))
}

/// `None` if the ensemble has not formed, which happens only with a configuration in JSON.
fn take_inventory(
    dir: &Path,
    member: &StoredMember,
    standing: Standing,
) -> Result<Option<Inventory>, OpenError> {
    let stopped = StoppedNode::new(dir, OfflineDir::open(dir)?);
    // If the state cannot be loaded, it counts as valuable, and a start with it reports the error.
    let tree = stopped.load_tree().ok();
    let usage = tree.as_ref().map_or(Usage::UNKNOWN, Usage::of);
    let last_write = tree.as_ref().map(LastWrite::of);
    let log_end = (stopped.highest_epoch(), stopped.last_position().txid);
    let (node, directory) = (member.node, stopped.incarnation());
    let inventory = Inventory::new(node, directory, &member.members, log_end, usage);
    let has_pending_lines = member.has_pending_lines();
    Ok(inventory.map(|inventory| Inventory {
        standing,
        last_write,
        has_pending_lines,
        ..inventory
    }))
}

/// `None` if the node may run with its data.
fn wait(
    node: &JoiningNode,
    inventory: Inventory,
    watcher: &mut Watcher<'_>,
    paths: &ServerPaths,
) -> Result<Option<Admission>, StartError> {
    watcher.set_inventory(inventory);
    let (mut stage, mut reason) = (Stage::Starting, None);
    loop {
        let acts_as_empty = stage == Stage::Joining || inventory.standing == Standing::Copy;
        watcher.act_as_empty(acts_as_empty.then(|| node.incarnation()));
        // Of two servers that start together, at least one thus sees the data of the other.
        watcher.publish_wait(stage, reason);
        watcher.update(&[])?;
        if let Some(admission) = watcher.find_admission(node) {
            return Ok(Some(admission));
        }
        let survey = watcher.poller.survey();
        (stage, reason) = match judge(&inventory, &watcher.servers, &survey) {
            Verdict::Run => return Ok(None),
            Verdict::Join => (Stage::Joining, Some(watcher.ask_for_admission(node, paths))),
            Verdict::Wait(obstacle) => {
                let text = describe_obstacle(&obstacle, &inventory, &watcher.servers, &survey);
                (Stage::Starting, Some(text).filter(|_| survey.is_complete))
            }
        };
    }
}
