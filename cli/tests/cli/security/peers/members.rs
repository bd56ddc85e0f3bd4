//! Changes of the members with the mode `require`.

use super::{N1, N2, N3, id_of, start_ensemble, wait_for_writes};
use crate::support::{Addresses, Port};

const REMOVED_EXIT_CODE: i32 = 8;

#[test]
#[ignore = "needs time"]
fn nodes_join_move_and_leave() {
    let mut nodes = start_ensemble(Some("require"));
    nodes.kill(N3);
    let n4 = nodes.add_node();
    nodes[n4].spawn();
    nodes[n4].wait_for_log(&["member add"]);
    // The leader promotes a node only after the future voters have tested each other's ports.
    nodes[N1].succeed(&["member", "replace", "n3", &nodes.endpoint(n4)]);
    let n5 = nodes.add_node();
    nodes[n5].add_options(&["--learner"]);
    nodes[n5].spawn();
    wait_for_writes(&nodes, &[n4, n5]);

    nodes[N3].spawn();
    assert_eq!(nodes[N3].wait_for_exit(), Some(REMOVED_EXIT_CODE));

    nodes.kill(n4);
    nodes[n4].move_to(Addresses::reserve());
    nodes[n4].spawn();
    nodes[n4].wait_for_log(&["the ensemble knows its new addresses"]);
    wait_for_writes(&nodes, &[n4]);
    let members = nodes[n4].status().membership;
    let moved = &members.members()[&id_of(n4)];
    assert_eq!(moved.election_addr(), nodes[n4].addr(Port::Election));

    // Now every quorum needs the node that has moved.
    nodes.kill(N1);
    wait_for_writes(&nodes, &[N2, n4, n5]);
}
