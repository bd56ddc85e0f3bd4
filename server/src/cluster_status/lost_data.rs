//! Finds members that run with empty data directories, if the members that still have data do not
//! form a majority.

use super::summary::ClusterStatus;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{RoleStatus, Status};

impl ClusterStatus {
    /// Returns a warning if members have lost their data, and the nodes that still have data do not
    /// form a majority. Otherwise, returns `None`.
    pub fn lost_data_warning(&self) -> Option<String> {
        describe_lost_data(&self.statuses().collect::<Vec<_>>())
    }
}

fn describe_lost_data(statuses: &[&Status]) -> Option<String> {
    let looking = || statuses.iter().filter(|status| status.role == RoleStatus::Looking);
    let with_data = looking().filter(|status| status.membership.cluster().is_some());
    let newest = with_data.clone().max_by_key(|status| status.membership.version())?;
    let members = &newest.membership;
    let with_data: Vec<NodeId> = with_data.map(|status| status.node).collect();
    let without_data =
        looking().filter(|status| status.membership.cluster().is_none() && status.last.is_zero());
    // A member that has lost its data may have a new id, so identify it by its address.
    let without_data = without_data.filter_map(|status| {
        let election_addr = status.membership.members().get(&status.node)?.election_addr();
        members
            .members()
            .iter()
            .find(|(_, member)| member.election_addr() == election_addr)
            .map(|(node, _)| *node)
    });
    let without_data: Vec<NodeId> = without_data.collect();
    let has_leader = statuses.iter().any(|status| status.role.is_serving());
    if has_leader || without_data.is_empty() || members.is_quorum(|node| with_data.contains(&node))
    {
        return None;
    }
    let names =
        |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" and ");
    let (run_verb, directories) = match without_data.len() {
        1 => ("runs", "an empty data directory"),
        _ => ("run", "empty data directories"),
    };
    let have_verb = if with_data.len() == 1 { "has" } else { "have" };
    let remedy = if members.is_quorum(|node| !without_data.contains(&node)) {
        "start the other members"
    } else {
        "see `zabkeeper recover --help`"
    };
    Some(format!(
        "{} {run_verb} with {directories}, and {} {have_verb} the data: do not delete it; {remedy}",
        names(&without_data),
        names(&with_data)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use zabkeeper_core::types::{ClusterId, Epoch, Incarnation, Txid};
    use zabkeeper_core::zab::{Member, Membership};

    /// The status of a node without a leader. `has_data` is true if the node has the ensemble's
    /// data.
    fn status(node: u32, has_data: bool) -> Status {
        let member = |node| (NodeId::new(node), Member::initial(format!("h{node}:1"), "h:2"));
        let members = (1..=3).map(member).collect();
        let first = Txid::first(Epoch::new(1));
        let (last, membership) = if has_data {
            (first, Membership::new(first, ClusterId::new(7), members))
        } else {
            (Txid::ZERO, Membership::initial(members))
        };
        Status {
            last,
            ..Status::initial(NodeId::new(node), Incarnation::new(1), Arc::new(membership))
        }
    }

    #[test]
    fn warning_names_the_last_node_with_data() {
        let warning_for = |has_data: [bool; 3]| {
            let all: Vec<Status> =
                (1..).zip(has_data).map(|(node, has_data)| status(node, has_data)).collect();
            describe_lost_data(&all.iter().collect::<Vec<_>>())
        };
        let text = warning_for([true, false, false]).unwrap();
        let start = "n2 and n3 run with empty data directories, and n1 has the data: do not delete";
        assert!(text.starts_with(start) && text.contains("recover --help"), "{text}");
        let text = describe_lost_data(&[&status(1, true), &status(2, false)]).unwrap();
        assert!(text.ends_with("start the other members"), "{text}");
        assert_eq!(warning_for([false, false, false]), None, "a new ensemble");
        assert_eq!(warning_for([true, true, false]), None, "a majority can elect a leader");
    }
}
