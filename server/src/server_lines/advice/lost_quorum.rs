//! Says why the voters cannot elect a leader, and which server can recover the ensemble.

use super::paths::ServerPaths;
use crate::server_lines::planner::is_released;
use crate::server_lines::report::{ServerLine, ServerList, Stage, server_name};
use crate::server_lines::survey::{Answer, Survey};
use zabkeeper_core::types::{ClusterId, Incarnation, NodeId};
use zabkeeper_core::zab::{Member, Membership, Status};

/// Why `members` cannot elect a leader, unless it is only that some are down. `own` is the status
/// of this node, which has no leader.
pub(in crate::server_lines) fn describe_lost_quorum(
    own: &Status,
    members: &Membership,
    survey: &Survey,
    servers: &ServerList,
    paths: &ServerPaths,
) -> Option<String> {
    let answer_of = |node| survey.of_member(members.members().get(&node)?);
    let mut answers = members.members().keys().filter_map(|node| answer_of(*node));
    if answers.any(|answer| answer.status.role.is_serving()) {
        return None;
    }
    let has_no_log = |node| answer_of(node).is_some_and(|it| it.status.last.is_zero());
    if members.voters().filter(|node| has_no_log(*node)).count() > members.voters().count() / 2
        && members.voters().all(|node| has_no_log(node) || answer_of(node).is_none())
    {
        return Some(format!(
            "the server that has converted ZooKeeper's data does not answer, and no node has \
             served yet. Start it. If it is lost for good, stop all nodes, and run `{} && {}` on \
             each. Then start ZooKeeper, or the nodes",
            paths.move_data(),
            paths.remove_fences()
        ));
    }
    let outdated = find_outdated_voters(members, survey, servers);
    let [mut misplaced, mut empty, mut unlisted, mut silent] = [const { Vec::new() }; 4];
    for node in
        members.voters().filter(|node| answer_of(*node).is_none() && !outdated.contains(node))
    {
        let member = members.members().get(&node)?;
        let line = servers.line_of(member);
        let place = line.map_or(member.addresses.clone(), ServerLine::addresses);
        let has_directory = |answer: &Answer| {
            answer.inventory().map(|it| it.directory) == member.incarnation.map(|it| it.get())
        };
        if survey.answers.values().any(has_directory) {
            misplaced.push(node);
        } else if survey.empty_server(member.server_id(), &place).is_some()
            || is_being_replaced(member, survey)
        {
            empty.push(node);
        } else if line.is_none() && !is_released(member) {
            unlisted.push(node);
        } else {
            silent.push(node);
        }
    }
    let votes = |node| answer_of(node).is_some() && !outdated.contains(&node);
    if members.is_quorum(|node| votes(node) || silent.contains(&node)) {
        return None;
    }
    // A voter that does not answer may have the newest data.
    let has_all_answers = misplaced.is_empty() && unlisted.is_empty() && silent.is_empty();
    let mut causes = Vec::new();
    for (nodes, cause) in [
        (
            misplaced,
            "whose directories have another myid at another address; restore the myid or the address",
        ),
        (outdated, "whose directories are old copies; bring their newest ones back"),
        (empty, "whose servers have no data of their own; bring their directories back"),
        (unlisted, "which the lines server.N no longer list; correct the lines, and start them"),
        (silent, "which do not answer; start them"),
    ] {
        if !nodes.is_empty() {
            causes.push(format!("{}, {cause}", members.format_nodes(&nodes)));
        }
    }
    let remedy = if has_all_answers {
        describe_recovery(own, members, survey, paths)?
    } else {
        "list and start an empty server in the place of each. This message then has the remedy. To \
         go on without them, follow \"Recovering with zoo.cfg\" in docs/backup.md"
            .into()
    };
    Some(format!(
        "a majority of the voters needs {}. If they are lost for good, {remedy}",
        causes.join("; or ")
    ))
}

/// The voters whose servers answer with an old copy of a directory.
fn find_outdated_voters(
    members: &Membership,
    survey: &Survey,
    servers: &ServerList,
) -> Vec<NodeId> {
    let log_of = |answer: &Answer| {
        answer.log().filter(|log| members.cluster() == Some(ClusterId::new(log.cluster)))
    };
    let holders = || survey.answers.values().filter(|answer| log_of(answer).is_some());
    let committed = survey.answers.values().filter_map(log_of).map(|log| log.committed).max();
    let (mut outdated, mut behind, mut empty_count) = (Vec::new(), Vec::new(), 0);
    let mut has_candidate = false;
    for (node, member) in members.members().iter().filter(|(node, _)| members.is_voter(**node)) {
        let answer = survey.of_member(member).or_else(|| survey.at_line(servers.line_of(member)?));
        let Some(log) = answer.and_then(log_of) else {
            let is_empty = answer.is_some_and(|answer| answer.report.stage == Stage::Joining);
            empty_count += usize::from(is_empty || is_being_replaced(member, survey));
            continue;
        };
        let is_refused =
            holders().any(|holder| holder.report.outdated_members.contains(&node.get()));
        let is_replaced = member.incarnation != Some(Incarnation::new(log.directory));
        let is_behind = Some(log.last) < committed;
        if is_refused || (is_replaced && is_behind) {
            outdated.push(*node);
        }
        if is_behind {
            behind.push(*node);
        } else {
            has_candidate = true;
        }
    }
    // Without old copies, each quorum has all committed entries. Here, only a learner has them.
    let is_reset = members.is_quorum(|node| behind.contains(&node))
        || behind.len() + empty_count == members.voters().count();
    if is_reset && !has_candidate { behind } else { outdated }
}

/// True if the member has given its name to a new directory, whose server answers.
fn is_being_replaced(member: &Member, survey: &Survey) -> bool {
    let has_name =
        |answer: &Answer| member.addresses.contains(&server_name(answer.report.servers.own_id));
    is_released(member) && survey.answers.values().any(has_name)
}

/// Only the server with the newest data, which may be a copy, prints the command.
fn describe_recovery(
    own: &Status,
    members: &Membership,
    survey: &Survey,
    paths: &ServerPaths,
) -> Option<String> {
    let cluster = members.cluster()?.get();
    let is_starting = |answer: &Answer| answer.report.log.is_some() && answer.inventory().is_none();
    if survey.answers.values().any(is_starting) {
        return None;
    }
    let holders = survey.answers.values().filter_map(|answer| {
        Some((answer, answer.inventory().filter(|inventory| inventory.cluster == cluster)?))
    });
    let (newest, _) = holders.max_by_key(|(answer, inventory)| {
        (inventory.log_end, inventory.standing, answer.report.servers.own_id)
    })?;
    let name = server_name(newest.report.servers.own_id);
    if newest.status.incarnation != own.incarnation {
        return Some(format!("see the log of {name}, which has the newest data"));
    }
    Some(format!(
        "stop this node, run {}, and start it again: {name} has the newest data. That can lose the \
         latest writes. The other servers then join it",
        paths.recover_command()
    ))
}
