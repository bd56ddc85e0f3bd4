//! Says what a starting server waits for.

use super::ensembles::describe_other_ensembles;
use super::lost_quorum::describe_lost_quorum;
use super::paths::ServerPaths;
use crate::server_lines::inventory::{Inventory, Standing};
use crate::server_lines::readiness::find_predecessor;
use crate::server_lines::record::Record;
use crate::server_lines::report::{ServerLine, ServerList, server_name};
use crate::server_lines::standing::StoredMember;
use crate::server_lines::survey::{Answer, Survey};
use crate::server_lines::verdict::Obstacle;
use zabkeeper_core::zab::{Member, MemberKind};

pub(crate) fn describe_lost_data(paths: &ServerPaths) -> String {
    let dir = paths.node_dir.display();
    format!("{dir} has no data, and the fence shows that ZooKeeper's files are outdated")
}

/// Why a node does not elect one of the servers that run.
pub(crate) fn describe_missing_writes(id: u32) -> String {
    format!(
        "{} has the newest data, with acknowledged writes that this server lacks. Start it if it \
         is down, and see its log. If it is lost for good, restart this node, which gives up these \
         writes",
        server_name(id)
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
                 Bring the data directories back if you can. Restore a backup otherwise, which gives \
                 up the writes since then. To begin with these files instead, or empty if there are \
                 none, stop all nodes, run `{}` on each, and start them. That gives up all writes \
                 since the takeover",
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
             dataDir except for myid, and restart all. To begin empty, and give up that data, do that \
             on all servers",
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

pub(in crate::server_lines) fn describe_missing_majority(servers: &ServerList) -> String {
    let count = servers.voters().count();
    format!(
        "the node has started with new lines server.N, so it serves no client until {} of these \
         {count} voters run in its ensemble",
        count / 2 + 1
    )
}
