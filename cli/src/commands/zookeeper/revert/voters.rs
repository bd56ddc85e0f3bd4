//! Checks that every majority of ZooKeeper's servers is also a majority of the nodes. Only then
//! does ZooKeeper's election find every acknowledged write.

use std::collections::BTreeSet;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Membership, TargetRole};
use zabkeeper_zookeeper::zoo_cfg::Server;

const OUTPUT_REMEDY: &str = "or use --output, and copy its result to all servers";

/// The reason why `node` cannot become the server `server_id`, if there is one.
pub(super) fn find_obstacle(
    membership: &Membership,
    node: NodeId,
    servers: &[Server],
    server_id: u32,
) -> Option<String> {
    let mut targets = membership.changes().targets.iter();
    if targets.any(|(id, role)| (*role == TargetRole::Voter) != membership.is_voter(*id)) {
        return Some(format!(
            "the voters are changing; run the nodes until the change has ended, {OUTPUT_REMEDY}"
        ));
    }
    if servers.len() <= 1 && membership.voters().eq([node]) {
        return None;
    }
    let node_addr = |id: NodeId| {
        membership.members().get(&id).map_or(String::new(), |it| it.message_addr().to_lowercase())
    };
    let own_addr = node_addr(node);
    // The own line then has neither the host nor the port under which the others reach the server.
    let server_addr = |server: &Server| match server.id == server_id && server.host.is_wildcard() {
        true => own_addr.clone(),
        false => format!("{}:{}", server.host, server.quorum_port),
    };
    let mut participants = servers.iter().filter(|server| !server.is_observer);
    let configured: BTreeSet<String> = participants.clone().map(server_addr).collect();
    let voters: BTreeSet<String> = membership.voters().map(node_addr).collect();
    if voters != configured {
        let [voters, configured] = [voters, configured].map(|it| Vec::from_iter(it).join(", "));
        let configured = if servers.is_empty() { "a standalone server" } else { &configured };
        return Some(format!(
            "the voters are {voters}, but the configuration has {configured}, so ZooKeeper could \
             lose writes; start the nodes if the takeover is incomplete, correct the server.N \
             lines, {OUTPUT_REMEDY}"
        ));
    }
    let expected_addr = server_addr(participants.find(|server| server.id == server_id)?);
    (expected_addr != own_addr).then(|| {
        format!(
            "the data belongs to {node} at {own_addr}, but server.{server_id} is {expected_addr}; \
             check myid and --data-dir"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::zab::{Member, MemberChanges};
    use zabkeeper_zookeeper::zoo_cfg::{Properties, ZooConfig};

    #[test]
    fn own_line_with_a_wildcard_may_have_other_ports_than_the_published_ones() {
        let members = [(1, "a:12888"), (2, "b:12889")]
            .map(|(id, addr)| (NodeId::new(id), Member::initial("x:1", addr)));
        let is_obstacle = |other_port| {
            let text = format!(
                "dataDir=/d\nclientPort=1\nserver.1=0.0.0.0:2888:3888\nserver.2=b:{other_port}:2"
            );
            let config = ZooConfig::new(Properties::parse("f", text.as_bytes()).unwrap(), None);
            let membership = Membership::initial(members.clone().into());
            find_obstacle(&membership, NodeId::new(1), &config.unwrap().servers, 1).is_some()
        };
        assert!(!is_obstacle(12889) && is_obstacle(2888));
    }

    #[test]
    fn a_running_change_is_an_obstacle_only_if_it_concerns_the_voters() {
        let node = NodeId::new(1);
        let is_obstacle = |id, role| {
            let targets = [(NodeId::new(id), role)].into();
            let membership = Membership::initial([(node, Member::initial("a:1", "a:2"))].into())
                .with_changes(MemberChanges { targets, ..MemberChanges::default() });
            find_obstacle(&membership, node, &[], 1).is_some()
        };
        assert!(is_obstacle(2, TargetRole::Voter) && is_obstacle(1, TargetRole::Removed));
        assert!(!is_obstacle(2, TargetRole::Learner) && !is_obstacle(1, TargetRole::Voter));
    }
}
