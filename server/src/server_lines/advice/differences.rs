//! Says how the members differ from the lines `server.N`.

use super::paths::ServerPaths;
use crate::server_lines::planner::{Planner, is_planned_change, is_released};
use crate::server_lines::report::{ServerLine, Stage, server_name};
use crate::server_lines::survey::Answer;
use crate::server_lines::target::differing_lines;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::Member;

/// How the members, the recorded lines and the servers' files differ.
pub(in crate::server_lines) fn describe_differences(
    planner: &Planner<'_>,
    paths: &ServerPaths,
) -> Vec<String> {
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
        _ if server.inventory().is_some() && server.report.stage != Stage::Joining => {
            Some(format!("the server at {addr} has other data; its log says what it waits for"))
        }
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
