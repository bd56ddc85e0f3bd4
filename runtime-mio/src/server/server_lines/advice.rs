//! Says what the servers wait for, and what an operator can do about it.

use super::planner::{Planner, is_planned_change, is_released};
use super::readiness::find_predecessor;
use super::report::{ServerLine, ServerList, Stage, server_name};
use super::survey::{Answer, Survey};
use super::target::differing_lines;
use std::path::{Path, PathBuf};
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Member, MemberKind, Membership, Status};

/// The files of a server, for commands that work as they are printed.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ServerPaths {
    pub zoo_cfg: PathBuf,
    pub node_dir: PathBuf,
    pub fences: Vec<PathBuf>,
    /// Tells the servers of one machine apart.
    pub origin: String,
}

impl ServerPaths {
    fn command(&self, arguments: &str) -> String {
        format!("`zabkeeper {arguments} --config {}`", quote(&self.zoo_cfg))
    }

    fn remove_fences(&self) -> String {
        format!("rm -f {}", self.fences.iter().map(|it| quote(it)).collect::<Vec<_>>().join(" "))
    }
}

fn quote(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = text.chars().all(|it| it.is_alphanumeric() || "/._-+:@".contains(it));
    if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// How the members, the recorded lines and the servers' files differ.
pub(super) fn describe_differences(planner: &Planner<'_>, paths: &ServerPaths) -> Vec<String> {
    let Planner { members, record, .. } = planner;
    if let Some(running) = members.changes().running() {
        let (id, command) = (running.id.get(), paths.command("member change-status"));
        let text = format!("the members follow the lines server.N in change {id}: see {command}");
        if is_planned_change(running.id) {
            return vec![text];
        } else if members.members().values().any(is_released) {
            return Vec::new();
        }
    }
    if record.lines.is_empty() {
        let text = "no majority of the voters runs with the same lines server.N; make them equal";
        return vec![text.to_owned()];
    }
    let unused_lines = record.lines.iter().filter(|(id, _)| planner.member_of(**id).is_none());
    let mut texts: Vec<_> =
        unused_lines.map(|(id, line)| describe_unused_line(planner, *id, line, paths)).collect();
    for (node, member) in members.members() {
        texts.extend(describe_member(planner, *node, member, paths));
        texts.extend(describe_file(planner, *node, member, paths));
    }
    texts
}

fn describe_unused_line(
    planner: &Planner<'_>,
    id: u32,
    line: &ServerLine,
    paths: &ServerPaths,
) -> String {
    let addr = line.request_addr();
    let option = if line.is_observer { " --learner" } else { "" };
    let add = paths.command(&format!("member add {addr}{option}"));
    let reason = match planner.survey.at_line(line) {
        _ if !planner.record.pending.contains(&id) && !line.is_observer => format!(
            "only a changed line changes the members. Remove the line, or start that server \
             without data, and run {add}"
        ),
        None => format!("it is added once it answers at {addr}, without data"),
        Some(server) if planner.may_have_other_writes(server) => format!(
            "it has files of ZooKeeper, and most listed servers may too. They may be newer than the \
             ensemble's data. Start all servers. To do without the files, run {add}"
        ),
        Some(server) => describe_stranger(id, line, server).unwrap_or("it is being added".into()),
    };
    format!("{} is listed, but is no member: {reason}", server_name(id))
}

/// What is wrong with the server at a line's address, which is not the line's member.
fn describe_stranger(id: u32, line: &ServerLine, server: &Answer) -> Option<String> {
    let (addr, file) = (line.request_addr(), &server.report.servers);
    match file.own_line() {
        Some(_) if file.own_id != id => {
            Some(format!("the server at {addr} has the myid {}; give it {id}", file.own_id))
        }
        _ if server.is_member() => Some(format!(
            "the node at {addr} has other data; unless it joins by itself, move its directory away"
        )),
        Some(own) if !own.has_ports_of(&line.addresses()) => {
            Some(format!("the server at {addr} has other ports in its own line; correct that"))
        }
        _ => None,
    }
}

fn describe_member(
    planner: &Planner<'_>,
    node: NodeId,
    member: &Member,
    paths: &ServerPaths,
) -> Option<String> {
    let (label, is_pending) = (planner.label(node), planner.is_pending(node));
    let command = |verb| paths.command(&format!("member {verb} {node}"));
    let needs_majority = "once a majority of the future voters runs";
    let Some(line) = planner.line_of(node) else {
        return Some(if is_pending {
            format!("{label} is no longer listed, and is removed {needs_majority}")
        } else {
            format!("{label} has no line server.N. Add one, or run {}", command("remove"))
        });
    };
    let other = planner.survey.at_line(line).filter(|server| !server.is_from(member));
    let id = planner.names.get(&node).copied().unwrap_or_default();
    if let Some(problem) = other.and_then(|server| describe_stranger(id, line, server)) {
        return Some(format!("{label} is not at its line's address: {problem}"));
    }
    if let Some(server) = planner.empty_server(node, &line.addresses()) {
        let addr = line.request_addr();
        let replace = paths.command(&format!("member replace {node} {addr}"));
        let obstacle = if planner.runs(node, member) {
            "it still runs elsewhere. Check myid, stop it"
        } else if planner.may_have_other_writes(server) {
            "most listed servers have files of ZooKeeper, which may be newer. Go back to them"
        } else if !is_pending && !line.is_at(member) {
            "that member has other addresses than its line. Start it"
        } else {
            return None;
        };
        return Some(format!("{addr} waits to replace {label}, but {obstacle}, or run {replace}"));
    }
    let (role, verb) =
        if line.is_observer { ("an observer", "demote") } else { ("a voter", "promote") };
    if member.kind != line.kind() && is_pending {
        Some(format!("{label} becomes {role} {needs_majority}, and has the data"))
    } else if member.kind != line.kind() {
        Some(format!("{label} is listed as {role}. Correct its line, or run {}", command(verb)))
    } else if !line.is_at(member) {
        let (listed, stored) = (line.addr(line.quorum_port), member.message_addr());
        let election = line.addr(line.election_port);
        let addresses = format!("--election {election} --message {listed} --request");
        let set = paths
            .command(&format!("member set-address {node} {addresses} {}", line.request_addr()));
        let remedy = if is_pending {
            "It moves once it answers there".to_owned()
        } else {
            format!("Correct its line, or run {set}")
        };
        Some(format!("{label} has the address {stored}, but its line has {listed}. {remedy}"))
    } else {
        None
    }
}

fn describe_file(
    planner: &Planner<'_>,
    node: NodeId,
    member: &Member,
    paths: &ServerPaths,
) -> Option<String> {
    let Planner { members, survey, record, names, .. } = planner;
    let file = &survey.of_member(member)?.report.servers;
    let is_reached = |line: &ServerLine| survey.finds(member, &line.request_addr());
    let differing = differing_lines(file, &record.lines, is_reached);
    if differing.is_empty() || file.lines.is_empty() {
        return None;
    }
    let differing: Vec<_> = differing.into_iter().map(server_name).collect();
    let is_listed = |voter| names.get(&voter).is_none_or(|id| file.lines.contains_key(id));
    // A server cannot run with a file that lacks its own line.
    let remedy = if members.is_quorum(is_listed) {
        format!("They count once {} voters run with them", members.quorum_size())
    } else {
        let unlisted = members.voters().filter(|voter| !is_listed(*voter));
        let unlisted: Vec<_> = unlisted.map(|voter| voter.to_string()).collect();
        let remove = paths.command(&format!("member remove {}", unlisted.join(" ")));
        format!("They leave out too many voters to get a majority. Correct them, or run {remove}")
    };
    let label = planner.label(node);
    Some(format!("{label} runs with other lines for {}. {remedy}", differing.join(", ")))
}

/// Why `members` cannot elect a leader, unless it is only that some are down. `own` is the status
/// of this node, which has no leader.
pub(super) fn describe_lost_quorum(
    own: &Status,
    members: &Membership,
    survey: &Survey,
    servers: &ServerList,
    paths: &ServerPaths,
) -> Option<String> {
    let answer_of = |node| survey.of_member(members.members().get(&node)?);
    if members
        .members()
        .keys()
        .filter_map(|it| answer_of(*it))
        .any(|it| it.status.role.is_serving())
    {
        return None;
    }
    let has_no_log = |node| answer_of(node).is_some_and(|it| it.status.last.is_zero());
    if members.voters().filter(|node| has_no_log(*node)).count() > members.voters().count() / 2
        && members.voters().all(|node| has_no_log(node) || answer_of(node).is_none())
    {
        let dir = quote(&paths.node_dir);
        return Some(format!(
            "the server that has converted ZooKeeper's data does not answer, and no node has \
             served yet. Start it. If it is lost for good, stop all nodes, and run `mv {dir} \
             {dir}.old && {}` on each. Then start ZooKeeper, or the nodes",
            paths.remove_fences()
        ));
    }
    let (mut empty, mut unlisted) = (Vec::new(), Vec::new());
    for node in members.voters().filter(|node| answer_of(*node).is_none()) {
        let member = members.members().get(&node)?;
        let line = servers.line_of(member);
        let place = line.map_or(member.addresses.clone(), ServerLine::addresses);
        if survey.empty_server(member.server_id(), &place).is_some() {
            empty.push(node);
        } else if line.is_none() && !is_released(member) {
            unlisted.push(node);
        }
    }
    if members.is_quorum(|node| !empty.contains(&node) && !unlisted.contains(&node)) {
        return None;
    }
    let mut causes = Vec::new();
    for (nodes, cause) in [
        (empty, "whose servers have no data; bring their directories back"),
        (unlisted, "which the lines server.N no longer list; start them again"),
    ] {
        if !nodes.is_empty() {
            causes.push(format!("{}, {cause}", members.format_nodes(&nodes)));
        }
    }
    let survivors = members.members().keys().filter_map(|node| answer_of(*node));
    let newest = survivors.max_by_key(|it| (it.status.current, it.status.last, it.status.node))?;
    let remedy = if newest.status.incarnation == own.incarnation {
        let dir = quote(&paths.node_dir);
        let recover = paths.command(&format!("recover --data-dir {dir} --yes"));
        format!(
            "stop this node, run {recover}, and start it again. That can lose the latest writes. \
             The other servers then join, once they have no data"
        )
    } else {
        let name = server_name(newest.report.servers.own_id);
        format!("see the log of {name}, which has the newest data")
    };
    Some(format!(
        "a majority of the voters needs {}. If they are lost for good, {remedy}",
        causes.join("; or ")
    ))
}

/// Why a server without data has not been added yet. `own` is its status.
pub(crate) fn describe_waiting(
    own: &Status,
    survey: &Survey,
    servers: &ServerList,
    paths: &ServerPaths,
) -> String {
    let status = paths.command("status");
    // The leader answers only the hosts in its own lines, so a follower may have to stand in.
    let follower = || survey.answers.values().find(|it| it.status.role.is_serving());
    let Some(leader) = survey.leader(None).or_else(follower) else {
        let mut others = survey.answers.values();
        let has_member = others.any(|it| it.report.stage == Stage::Member);
        return match survey.memberships().next() {
            Some(members) => {
                describe_lost_quorum(own, members, survey, servers, paths).unwrap_or(format!(
                    "it has no leader, see {status}. If it is left over, revert its nodes, and \
                     restart this one"
                ))
            }
            None if has_member => format!("it has no leader, see {status}"),
            None if survey.answers.len() < servers.lines.len() => format!(
                "no member answers. Start the other servers, with {} in their lines",
                server_name(servers.own_id)
            ),
            None => format!(
                "no server has its data, and the fence shows that ZooKeeper's files are outdated. \
                 Restore a backup. To begin with these files instead, or empty if there are none, \
                 stop all nodes, run `{}` on each, and start them",
                paths.remove_fences()
            ),
        };
    };
    let Some(line) = servers.own_line() else { return String::new() };
    let (members, addr) = (&leader.status.membership, line.request_addr());
    let automatic = if leader.report.follows_lines {
        let name = server_name(servers.own_id);
        format!("That is automatic if a majority of the voters has this line {name}; see {status}")
    } else {
        "That is automatic only during a takeover, or once the leader runs from zoo.cfg with this \
         release"
            .to_owned()
    };
    let Some((node, _)) = find_predecessor(members, servers, Some(own.incarnation)) else {
        let option = if line.kind() == MemberKind::Learner { " --learner" } else { "" };
        let add = paths.command(&format!("member add {addr}{option}"));
        return format!("this server is new. {automatic}. By hand, run {add}");
    };
    let name = members.format_nodes(&[node]);
    if leader.leads() && !leader.status.absent_members().contains(&node) {
        return format!("{name} still takes part. Check myid and the own line, or stop that node");
    }
    let replace = paths.command(&format!("member replace {node} {addr}"));
    format!("this server replaces {name}. {automatic}. By hand, run {replace}")
}
