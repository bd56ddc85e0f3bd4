//! Says how to choose between servers that have different writes.

use super::paths::ServerPaths;
use crate::server_lines::inventory::{Inventory, NodeState};
use crate::server_lines::report::{ServerList, server_name};
use crate::server_lines::survey::{Answer, Survey};
use crate::server_lines::verdict::{Holder, Holders};
use zabkeeper_core::types::ClusterId;

/// Why a node does not follow the leader of its ensemble, if old copies of directories serve it.
pub(in crate::server_lines) fn describe_reset_ensemble(
    own: &NodeState,
    survey: &Survey,
    paths: &ServerPaths,
) -> Option<String> {
    let members = &own.status.membership;
    let mut outdated = own.outdated_members.clone();
    outdated.retain(|node| {
        let answer = members.members().get(node).and_then(|member| survey.of_member(member));
        answer.is_some_and(|answer| answer.status.role.is_serving())
    });
    if outdated.is_empty() {
        return None;
    }
    Some(format!(
        "the ensemble serves from old copies of the directories of {}, so this server may have \
         writes that it lacks. To join without them, stop this node, run {}, and start it again. \
         To keep them instead of the ensemble's later writes, stop all nodes, use {} as that \
         command, and start this node first",
        members.format_nodes(&outdated),
        paths.move_command(),
        paths.recover_command()
    ))
}

/// Why a node does not run with the data of an ensemble that the server `id` has replaced.
pub(crate) fn describe_replacement(id: u32, paths: &ServerPaths) -> String {
    let name = server_name(id);
    format!(
        "`recover` or `restore` on {name} has replaced this server's ensemble. If that was a drill \
         or a mistake, stop {name} and all servers that have joined it, and restart this node. Move \
         their data directories away before they start again, which gives up the new ensemble's \
         writes. Otherwise, this server may have writes that the new ensemble lacks. To join without \
         them, stop this node, run {}, and start it again",
        paths.move_command()
    )
}

/// Why a restored node does not serve alone. `serving_source` is a listed voter that has served the
/// ensemble from which the backup was taken.
pub(crate) fn describe_suspension(
    own: &Inventory,
    serving_source: Option<u32>,
    servers: &ServerList,
    survey: &Survey,
    paths: &ServerPaths,
) -> String {
    let count = servers.voters().count();
    let cause = list_ensembles(own, servers, survey)
        .unwrap_or_else(|| "another ensemble may run on the listed servers".to_owned());
    let mut condition =
        format!("until {} of the {count} voters run in its ensemble", count / 2 + 1);
    if let Some(name) = serving_source.map(server_name) {
        condition += &format!(
            ", and until {name} answers without the ensemble from which the backup was taken. If \
             that ensemble is lost or has stopped for good, restart this node. For a test, remove \
             its hosts from the lines, and restart this node"
        );
    }
    format!(
        "{cause}. So this server's restored data stays unused {condition}. \
         To join the other ensemble, stop this node, run {}, and start it again. That \
         loses nothing of the other ensemble, but gives up any writes that this server has accepted \
         since `restore` or `recover`. To replace that ensemble and give up its newer writes, stop \
         all its servers, move their data directories away, and start them again. If they are lost \
         for good, this server can serve alone, also without these writes: stop all servers, run \
         {}, and start this one. If it still waits, start empty servers in their place",
        paths.move_command(),
        paths.end_suspension_command()
    )
}

/// What to do with a running node whose listed voters have moved on to another ensemble.
pub(in crate::server_lines) fn describe_minority(
    own: &Inventory,
    servers: &ServerList,
    survey: &Survey,
    paths: &ServerPaths,
) -> Option<String> {
    is_in_minority(own, servers, survey).then(|| {
        format!(
            "a majority of the listed voters serves another ensemble. To join it without this \
         server's data, stop this node, run {}, and start it again{}",
            paths.move_command(),
            describe_minority_recovery(own, servers, survey, paths).unwrap_or_default()
        )
    })
}

/// A sole voter with `0.0.0.0` in its line may have taken its host from outdated lines. The ensemble
/// of the listed voters then seems to have nothing to do with it, so only the operator can decide.
pub(in crate::server_lines) fn describe_outdated_host(
    own: &Inventory,
    servers: &ServerList,
    survey: &Survey,
    paths: &ServerPaths,
) -> Option<String> {
    let host = servers.own_line()?.host.as_ref()?;
    let disagrees = |answer: &Answer| {
        let line = answer.report.servers.lines.get(&servers.own_id);
        answer.status.role.is_serving()
            && answer.log().is_some_and(|log| log.cluster != own.cluster)
            && line.is_some_and(|line| line.host.as_ref() != Some(host))
    };
    let others =
        servers.other_voters().filter(|(_, line)| survey.at_line(line).is_some_and(disagrees));
    (own.is_sole_voter() && servers.is_majority(others.map(|(id, _)| id))).then(|| {
        format!(
            "this server runs alone as {host}, but a majority of the listed voters serves another \
             ensemble, and lists it with another host. If that host is this machine, and you do not \
             need this server's data, stop this node, run {}, and start it again",
            paths.move_command()
        )
    })
}

fn is_in_minority(own: &Inventory, servers: &ServerList, survey: &Survey) -> bool {
    let others = Holders::find(own, servers, survey).other_ensembles.into_iter();
    servers.is_majority(others.filter(Holder::is_serving).map(|holder| holder.id))
}

/// Further sentences, if most listed voters serve an ensemble that was made from this server's. Only
/// `recover` can then bring this server's data back into use.
pub(crate) fn describe_minority_recovery(
    own: &Inventory,
    servers: &ServerList,
    survey: &Survey,
    paths: &ServerPaths,
) -> Option<String> {
    let mut points = survey.answers.values().filter_map(|answer| answer.report.restore.as_ref());
    let is_source = points.any(|point| point.source_cluster == Some(own.cluster));
    (is_source && is_in_minority(own, servers, survey)).then(|| {
        format!(
            ". This server may have newer writes, for example than a backup, but has no quorum. To \
             keep them, and give up the other ensemble's writes, stop all nodes, and move that \
             ensemble's data directories away. Then use {} here, and start this node first",
            paths.recover_command()
        )
    })
}

/// `None` unless a listed voter has the data of another ensemble.
pub(in crate::server_lines) fn describe_other_ensembles(
    own: &Inventory,
    servers: &ServerList,
    survey: &Survey,
) -> Option<String> {
    Some(format!(
        "{}. Data with writes stays as it is. Correct the lines, give each server its own directory \
         back, or stop the servers whose data you do not need, and start them without it",
        list_ensembles(own, servers, survey)?
    ))
}

fn list_ensembles(own: &Inventory, servers: &ServerList, survey: &Survey) -> Option<String> {
    let mut texts = Vec::new();
    for holder in Holders::find(own, servers, survey).other_ensembles {
        texts.push(format!("{} has {}", server_name(holder.id), describe_data(&holder.inventory)));
    }
    (!texts.is_empty()).then(|| {
        format!(
            "the listed servers have the data of different ensembles, or copies with different \
             writes: this one has {}, and {}",
            describe_data(own),
            texts.join(", and ")
        )
    })
}

fn describe_data(inventory: &Inventory) -> String {
    let size = match inventory.keys {
        _ if !inventory.has_writes => "no client has written to it".to_owned(),
        None => "of unknown size".to_owned(),
        Some(1) => "1 key".to_owned(),
        Some(keys @ 0..100) => format!("{keys} keys"),
        // An exact number would turn each write into a new line of the log.
        Some(keys) => format!("about {} keys", keys - keys % 10_u64.pow(keys.ilog10() - 1)),
    };
    format!("ensemble {} ({size})", ClusterId::new(inventory.cluster))
}
