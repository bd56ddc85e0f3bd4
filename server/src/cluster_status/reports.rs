//! The replies of single nodes, and the members that they name.

use std::collections::BTreeSet;
use std::mem;
use std::net::IpAddr;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{RoleStatus, Status};

/// The error for a member that did not reply and whose address is unknown.
pub const NO_ADDRESS_ERROR: &str = "it did not answer, and its client address is not known";

/// The result of querying one address.
#[derive(Clone, Debug)]
pub struct NodeReport {
    /// The address that was queried, as `host:port`.
    pub addr: String,
    /// The node's status, or the reason why the query failed.
    pub said: Result<Status, String>,
}

/// False only if both nodes know their ensembles, and these differ.
pub(super) fn is_same_ensemble(a: &Status, b: &Status) -> bool {
    a.membership.cluster().zip(b.membership.cluster()).is_none_or(|(a, b)| a == b)
}

pub(super) fn is_leader(report: &NodeReport) -> bool {
    report.said.as_ref().is_ok_and(|it| it.role == RoleStatus::Leading { established: true })
}

/// The client addresses of the leader and of the followers, as reported in a node's status.
pub(super) fn advertised_addresses(report: &NodeReport) -> Vec<String> {
    let Ok(status) = &report.said else {
        return Vec::new();
    };
    let followers = status.followers.iter().map(|follower| &follower.client_addr);
    let all = followers.chain([&status.leader_addr]);
    all.filter(|addr| !addr.is_empty()).cloned().collect()
}

/// If the leader has not replied, but another node has replied at the leader's address, returns
/// this address.
pub(super) fn unreached_leader_address(reports: &[NodeReport]) -> Option<String> {
    let replies =
        || reports.iter().filter_map(|report| Some((&report.addr, report.said.as_ref().ok()?)));
    let mut statuses = replies().map(|(_, status)| status);
    let follower = statuses.find(|status| match status.role {
        RoleStatus::Following { leader, serving: true } => {
            replies().all(|(_, other)| other.node != leader)
                && replies().any(|(addr, _)| *addr == status.leader_addr)
        }
        _ => false,
    });
    follower.map(|status| status.leader_addr.clone())
}

/// The status with the newest membership.
pub(super) fn newest_status(reports: &[NodeReport]) -> Option<&Status> {
    let statuses = reports.iter().filter_map(|report| report.said.as_ref().ok());
    statuses.max_by_key(|status| status.membership.version())
}

/// Returns the members that have not replied, with their addresses in the newest membership. Omits
/// a member if the query of its address has failed, because `reports` already contains this
/// failure. `reports` may contain another form of the address, see [`may_be_same_node`].
pub(super) fn absent_members(reports: &[NodeReport]) -> Vec<(NodeId, &str)> {
    let statuses = reports.iter().filter_map(|report| report.said.as_ref().ok());
    let reached: BTreeSet<NodeId> = statuses.map(|status| status.node).collect();
    let members = newest_status(reports).into_iter().flat_map(|status| status.membership.members());
    let absent = members.filter(|(node, _)| !reached.contains(node));
    let mut absent: Vec<_> = absent.map(|(node, member)| (*node, member.client_addr())).collect();
    let mut failed: Vec<&str> = reports
        .iter()
        .filter(|report| report.said.is_err())
        .map(|report| report.addr.as_str())
        .collect();
    // Match equal addresses first, because each failed query can account for only one member.
    for matches in [|a: &str, b: &str| a == b, may_be_same_node] {
        for (node, addr) in mem::take(&mut absent) {
            if let Some(index) = failed.iter().position(|failed| matches(failed, addr)) {
                failed.remove(index);
            } else {
                absent.push((node, addr));
            }
        }
    }
    absent
}

/// True if two different addresses may belong to the same node. Their ports must be equal, and the
/// hosts must be a name and an IP address, or a short and a full name. An empty address is unknown,
/// so it may belong to any node.
fn may_be_same_node(a: &str, b: &str) -> bool {
    if a.is_empty() || b.is_empty() {
        return true;
    }
    let (Some((a, port)), Some((b, other_port))) = (a.rsplit_once(':'), b.rsplit_once(':')) else {
        return false;
    };
    let is_ip = |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let short_name = |host: &str| host.split('.').next().map(str::to_ascii_lowercase);
    port == other_port
        && match (is_ip(a), is_ip(b)) {
            (true, true) => false,
            (false, false) => short_name(a) == short_name(b),
            _ => true,
        }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use zabkeeper_core::types::Incarnation;
    use zabkeeper_core::zab::{Addresses, Member, Membership};

    /// The members that [`absent_members`] returns if n1 has replied, and the query of the address
    /// `failed` has failed. `addresses` are the addresses of n1, n2 and n3.
    fn absent_members_after_failed_query(failed: &str, addresses: [&str; 3]) -> Vec<u32> {
        let members = (1..).zip(addresses).map(|(id, address)| {
            let mut member = Member::initial(format!("e{id}"), format!("m{id}"));
            member.addresses.set(Addresses::REQUEST, address);
            (NodeId::new(id), member)
        });
        let membership = Arc::new(Membership::initial(members.collect()));
        let status = Status::initial(NodeId::new(1), Incarnation::new(1), membership);
        let reports = [
            NodeReport { addr: addresses[0].to_owned(), said: Ok(status) },
            NodeReport { addr: failed.to_owned(), said: Err("refused".to_owned()) },
        ];
        absent_members(&reports).into_iter().map(|(node, _)| node.get()).collect()
    }

    #[test]
    fn absent_members_omit_only_member_at_failed_address() {
        let addresses = ["10.0.0.1:5003", "10.0.0.2:5003", "10.0.0.4:5003"];
        assert_eq!(absent_members_after_failed_query("10.0.0.2:5003", addresses), [3]);
        assert_eq!(
            absent_members_after_failed_query("10.0.0.3:5003", addresses),
            [2, 3],
            "a former member"
        );
        let names = ["db1.lan:5003", "db2.lan:5003", "db4.lan:5003"];
        assert_eq!(absent_members_after_failed_query("db4:5003", names), [2]);
        assert_eq!(absent_members_after_failed_query("db3:5003", names), [2, 3]);
        let local = ["127.0.0.1:4213", "127.0.0.1:4223", "127.0.0.1:4233"];
        assert_eq!(absent_members_after_failed_query("localhost:4233", local), [2]);
    }
}
