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
    let server_addr = |server: &Server| match own_addr.rsplit_once(':') {
        Some((host, _)) if server.id == server_id && server.host.is_wildcard() => {
            format!("{host}:{}", server.quorum_port)
        }
        _ => format!("{}:{}", server.host, server.quorum_port),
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
