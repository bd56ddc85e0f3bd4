//! Decides when a server answers `imok`. A rollout that waits for this must stop before it
//! destroys the second copy of the data, but must go on when only its next step can help.

use super::planner::is_released;
use super::record::Record;
use super::report::{ServerList, server_name};
use super::survey::Survey;
use zabkeeper_core::types::{Incarnation, NodeId};
use zabkeeper_core::zab::{Member, MemberKind, Membership, Status, TargetRole};

/// The member with this server's name or address, but with another directory. While it is being
/// replaced, it has them under other purposes.
pub(super) fn find_predecessor<'a>(
    members: &'a Membership,
    servers: &ServerList,
    directory: Option<Incarnation>,
) -> Option<(NodeId, &'a Member)> {
    let name = server_name(servers.own_id);
    let addr = servers.own_line().map(|line| line.addr(line.quorum_port)).unwrap_or_default();
    let others = members.members().iter().filter(|(_, member)| member.incarnation != directory);
    let mut holders =
        others.filter(|(_, it)| it.addresses.contains(&name) || it.addresses.contains(&addr));
    holders.next().map(|(node, member)| (*node, member))
}

/// Whether a server without data takes the place of a voter. `None` if no member has answered.
pub(crate) fn replaces_voter(
    survey: &Survey,
    servers: &ServerList,
    directory: Option<Incarnation>,
) -> Option<bool> {
    let replaces = |members| {
        find_predecessor(members, servers, directory)
            .is_some_and(|(_, it)| it.kind == MemberKind::Voter)
    };
    survey.memberships().map(|members| replaces(members)).max()
}

/// True if a running node does not vote yet, but is meant to.
pub(super) fn is_becoming_voter(status: &Status, servers: &ServerList) -> bool {
    let members = &status.membership;
    let is_listed_as_voter = servers.voter(servers.own_id).is_some();
    if members.is_voter(status.node) {
        false
    } else if members.cluster().is_some() && members.members().contains_key(&status.node) {
        let pending = Record::read(members).unwrap_or_default().pending;
        members.changes().targets.get(&status.node) == Some(&TargetRole::Voter)
            || is_listed_as_voter && pending.contains(&servers.own_id)
    } else {
        // Until the node has the log, it knows the members, but not their future roles.
        let mut others = members.members().values();
        is_listed_as_voter || others.any(|it| it.kind == MemberKind::Voter && is_released(it))
    }
}

/// True if a newer membership of the node's ensemble lacks it.
pub(super) fn is_superseded(status: &Status, survey: &Survey) -> bool {
    let own = &status.membership;
    survey.memberships().any(|members| {
        members.cluster() == own.cluster()
            && members.version() > own.version()
            && !members.members().contains_key(&status.node)
    })
}

/// Whether a node whose directory the ensemble has refused may begin again without data. It must
/// not if it was removed on purpose, by a command or while it served.
pub(super) fn may_rejoin(survey: &Survey, servers: &ServerList, has_served: bool) -> bool {
    let Some(own_line) = servers.own_line() else { return false };
    let newest = survey.memberships().max_by_key(|members| members.version());
    let Some(members) = survey.leader(None).map(|it| &it.status.membership).or(newest) else {
        // The members answer only the hosts in their lines.
        return !has_served;
    };
    let holder = find_predecessor(members, servers, None);
    let record = Record::read(members);
    let is_listed = record.as_ref().is_none_or(|it| it.lines.contains_key(&servers.own_id));
    let is_awaited = is_listed && record.is_some_and(|it| it.pending.contains(&servers.own_id));
    is_awaited
        || holder.is_some_and(|(_, it)| it.addresses.contains(&own_line.addr(own_line.quorum_port)))
        || !has_served && (holder.is_some() || !is_listed)
}
