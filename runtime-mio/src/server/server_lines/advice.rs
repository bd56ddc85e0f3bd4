//! Says what the servers wait for, and what an operator can do about it.

use super::inventory::{Inventory, NodeState, Standing};
use super::planner::{Planner, is_planned_change, is_released};
use super::readiness::find_predecessor;
use super::record::Record;
use super::report::{ServerLine, ServerList, Stage, server_name};
use super::standing::StoredMember;
use super::survey::{Answer, Survey};
use super::target::differing_lines;
use super::verdict::{Holder, Holders, Obstacle};
use std::path::{Path, PathBuf};
use zabkeeper_core::types::{ClusterId, Incarnation, NodeId};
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
    /// The value of `zabkeeper.requestPort`.
    pub first_request_port: u16,
}

impl ServerPaths {
    /// A command of `zabkeeper` for this server.
    pub fn command(&self, arguments: &str) -> String {
        format!("`zabkeeper {arguments} --config {}`", quote(&self.zoo_cfg))
    }

    /// The command after which the server joins like an empty one.
    pub fn move_command(&self) -> String {
        let dir = quote(&self.node_dir);
        format!("`mv {dir} {dir}.old`")
    }

    /// The command that creates a new ensemble from the data of this server.
    pub fn recover_command(&self) -> String {
        self.command(&format!("recover --data-dir {} --yes", quote(&self.node_dir)))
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
    let mut answers = members.members().keys().filter_map(|node| answer_of(*node));
    if answers.any(|answer| answer.status.role.is_serving()) {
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

pub(crate) fn describe_lost_data(paths: &ServerPaths) -> String {
    let dir = paths.node_dir.display();
    format!("{dir} has no data, and the fence shows that ZooKeeper's files are outdated")
}

/// Why a node does not elect one of the servers that run.
pub(crate) fn describe_missing_writes(id: u32) -> String {
    format!(
        "{} has the newest data, with acknowledged writes that this server lacks. Start it if it \
         is down, and see its log. If it is lost for good, restart this node",
        server_name(id)
    )
}

/// Why a node does not follow the leader of its ensemble, if old copies of directories serve it.
pub(super) fn describe_reset_ensemble(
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
        "{name} has the newest data: `recover` or `restore` has replaced this server's ensemble. \
         This server may have writes that the new one lacks. To join without them, stop this node, \
         run {}, and start it again. To undo the replacement, do that on {name} instead",
        paths.move_command()
    )
}

/// Why a restored node does not serve alone.
pub(crate) fn describe_suspension(
    own: &Inventory,
    servers: &ServerList,
    survey: &Survey,
    paths: &ServerPaths,
) -> String {
    let count = servers.voters().count();
    let cause = list_ensembles(own, servers, survey)
        .unwrap_or_else(|| "another ensemble may run on the listed servers".to_owned());
    format!(
        "{cause}. So this server's restored data stays unused until {} of the {count} voters run in \
         its ensemble. To join the other ensemble, stop this node, run {}, and start it again. To \
         replace that ensemble and give up its writes, stop all its servers, and start them without \
         their data. To serve with fewer voters, stop all servers, move this directory away, and \
         repeat `restore` or `recover`",
        count / 2 + 1,
        paths.move_command()
    )
}

/// Why a server that has no data, or acts as if it had none, has not been added yet.
pub(crate) fn describe_waiting(own: &Answer, survey: &Survey, paths: &ServerPaths) -> String {
    let (servers, status) = (&own.report.servers, paths.command("status"));
    // The leader answers only the hosts in its own lines, so a follower may have to stand in.
    let follower = || survey.answers.values().find(|it| it.status.role.is_serving());
    let Some(leader) = survey.leader(None).or_else(follower) else {
        let others =
            survey.answers.values().filter(|it| it.report.servers.own_id != servers.own_id);
        let has_data = others
            .clone()
            .any(|it| it.is_member() || it.report.inventory.is_some() || it.report.log.is_some());
        return match survey.memberships().next() {
            Some(members) => describe_lost_quorum(&own.status, members, survey, servers, paths)
                .unwrap_or_else(|| describe_missing_leader(own, paths)),
            None if has_data => format!("it has no leader, see {status}"),
            None if survey.answers.len() < servers.lines.len() => format!(
                "no member answers. Start the other servers, with {} in their lines. If they run \
                 and log refused connections, add the servers' network to their RequestHosts",
                server_name(servers.own_id)
            ),
            None if servers.voter(servers.own_id).is_none() => {
                "no voter runs it yet; see their logs".to_owned()
            }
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
    let own_name = server_name(servers.own_id);
    let automatic = if leader.report.follows_lines {
        format!(
            "That is automatic if a majority of the voters has this line {own_name}; see {status}"
        )
    } else {
        "That is automatic only during a takeover, or once the leader runs from zoo.cfg with this \
         release"
            .to_owned()
    };
    let Some((node, _)) = find_predecessor(members, servers, Some(own.status.incarnation)) else {
        let option = if line.kind() == MemberKind::Learner { " --learner" } else { "" };
        let add = paths.command(&format!("member add {addr}{option}"));
        let is_unchanged = Record::read(members).is_some_and(|record| {
            record.lines.get(&servers.own_id) == Some(line)
                && !record.pending.contains(&servers.own_id)
        });
        if is_unchanged && !line.is_observer {
            return format!(
                "only a changed line adds a server, and {own_name} has not changed since a command \
                 has removed it, or since the upgrade from release 0.4.0. Run {add}"
            );
        }
        return format!("this server is new. {automatic}. By hand, run {add}");
    };
    let name = members.format_nodes(&[node]);
    if leader.leads() && !leader.status.absent_members().contains(&node) {
        return format!("{name} still takes part. Check myid and the own line, or stop that node");
    }
    let replace = paths.command(&format!("member replace {node} {addr}"));
    format!("this server replaces {name}. {automatic}. By hand, run {replace}")
}

fn describe_missing_leader(own: &Answer, paths: &ServerPaths) -> String {
    let text = format!("it has no leader, see {}", paths.command("status"));
    // Files without a fence show that ZooKeeper has had this server back.
    if own.report.has_zookeeper_data {
        format!("{text}. If it is left over, revert its nodes, and restart this one")
    } else {
        text
    }
}

/// What a server with a copied directory does.
pub(crate) fn describe_copy(
    stored: &StoredMember,
    servers: &ServerList,
    paths: &ServerPaths,
) -> String {
    format!(
        "{} belongs to {} at {}, but this is {} at {}, so it counts as a copy. It stays unchanged \
         until the ensemble has added this server. If its myid or its line is wrong, correct it",
        paths.node_dir.display(),
        stored.myid(servers).map(server_name).unwrap_or_default(),
        stored.member().map_or("", Member::message_addr),
        server_name(servers.own_id),
        servers.own_line().map(ServerLine::quorum_addr).unwrap_or_default(),
    )
}

/// Why a node does not start with its data yet.
pub(crate) fn describe_obstacle(
    obstacle: &Obstacle,
    own: &Inventory,
    servers: &ServerList,
    survey: &Survey,
) -> String {
    match obstacle {
        Obstacle::Absent(ids) => {
            let names: Vec<_> = ids.iter().copied().map(server_name).collect();
            let names = names.join(" and ");
            let start = "If a server is lost for good, start an empty one in its place";
            let (reason, remedy) = match own.standing {
                Standing::Copy if !own.is_sole_voter() => (
                    "this server has a copy of a data directory",
                    "If it is the original, restore its myid or its address",
                ),
                Standing::Copy => ("this server has a copy of a single server's data", start),
                Standing::Unnamed => ("this server's data was last used at another address", start),
                _ => {
                    ("this server was the only voter, and the new ones may have newer data", start)
                }
            };
            format!("{reason}: waiting until {names} run with these lines. {remedy}")
        }
        Obstacle::MissingVoters => "this server has a copy of a data directory, and no listed \
            server has its ensemble's quorum. List and start the original servers. If this is the \
            original, restore its myid or its address"
            .to_owned(),
        Obstacle::OtherEnsemble => {
            describe_other_ensembles(own, servers, survey).unwrap_or_default()
        }
        Obstacle::EarlierData(id) => format!(
            "no client has written to this server's data, but {} has or has had other data. Start \
             the servers that have it, with these lines. If it is ZooKeeper's, empty this server's \
             dataDir except for myid, and restart all. To begin empty, do that on all servers",
            server_name(*id)
        ),
    }
}

/// A further sentence, if a listed server has another host for this one.
pub(crate) fn describe_other_host(servers: &ServerList, survey: &Survey) -> Option<String> {
    let own = servers.own_line()?.host.as_ref()?;
    servers.others().find_map(|(id, line)| {
        let host =
            survey.at_line(line)?.report.servers.lines.get(&servers.own_id)?.host.as_ref()?;
        (host != own).then(|| {
            format!(
                ". This server has started as {own}, but {} lists it as {host}. Make the lines \
                 equal, and restart this node",
                server_name(id)
            )
        })
    })
}

/// What to do with a running node whose listed voters have moved on to another ensemble.
pub(super) fn describe_minority(
    own: &Inventory,
    servers: &ServerList,
    survey: &Survey,
    paths: &ServerPaths,
) -> Option<String> {
    let others = Holders::find(own, servers, survey).other_ensembles.into_iter();
    servers.is_majority(others.filter(Holder::is_serving).map(|holder| holder.id)).then(|| {
        format!(
            "a majority of the listed voters serves another ensemble. To join it without this \
             server's data, stop this node, run {}, and start it again",
            paths.move_command()
        )
    })
}

/// `None` unless a listed voter has the data of another ensemble.
pub(super) fn describe_other_ensembles(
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

pub(super) fn describe_missing_majority(servers: &ServerList) -> String {
    let count = servers.voters().count();
    format!(
        "the node has started with new lines server.N, so it serves no client until {} of these \
         {count} voters run in its ensemble",
        count / 2 + 1
    )
}
