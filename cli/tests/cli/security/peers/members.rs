//! Changes of the members with the mode `require`.

use super::nodes::Nodes;
use zabkeeper_core::types::NodeId;

const REMOVED_EXIT_CODE: i32 = 8;

#[test]
fn nodes_join_move_and_leave() {
    let mut nodes = Nodes::start(Some("require"));
    nodes.kill(3);
    nodes.add(4, Some("require"));
    nodes.spawn(4, &[]);
    nodes.wait_for_log(4, &["member add"]);
    // The leader promotes a node only after the future voters have tested each other's ports.
    nodes.run(1, &["member", "replace", "n3", &nodes.endpoint(4)]);
    nodes.add(5, Some("require"));
    nodes.spawn(5, &["--learner"]);
    nodes.wait_until_serving(&[4, 5]);

    nodes.spawn(3, &[]);
    assert_eq!(nodes.wait_for_exit(3), Some(REMOVED_EXIT_CODE));

    nodes.kill(4);
    nodes.move_node(4);
    nodes.spawn(4, &[]);
    nodes.wait_for_log(4, &["the ensemble knows its new addresses"]);
    nodes.wait_until_serving(&[4]);
    let members = nodes.status(4).membership;
    let moved = &members.members()[&NodeId::new(4)];
    assert_eq!(moved.election_addr(), nodes.election_addr(4).to_string());

    // Now every quorum needs the node that has moved.
    nodes.kill(1);
    nodes.wait_until_serving(&[2, 4, 5]);
}
