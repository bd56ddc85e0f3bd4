//! The commands of an operator who reaches a follower, but not the addresses of the members.

use super::expect_failure;
use crate::cli_support::{run, wait_until};
use crate::support::{Port, TestEnsemble, own_host};
use serde_json::{Value, json};

/// Nothing listens at this address.
const MEMBER_IP: &str = "127.0.0.83";

#[test]
#[ignore = "needs time"]
fn commands_name_the_leader_that_they_cannot_reach() {
    let mut ensemble = TestEnsemble::builder().build();
    let member_addrs = [0, 1, 2].map(|it| ensemble[it].addresses.on(MEMBER_IP).get(Port::Request));
    for (node, addr) in ensemble.nodes_mut().iter_mut().zip(&member_addrs) {
        node.configure(json!({"Host": {"RequestAddr": addr, "ListenIp": own_host()}}));
    }
    ensemble.start_all();
    let find_leader = || {
        (0..3).find(|node| {
            let status =
                run(&["status", "--output=json", "--endpoints", &ensemble.endpoint(*node)]);
            serde_json::from_str::<Value>(&status.stdout).unwrap()["leader"].is_string()
        })
    };
    for command in ["status", "member list", "member remove n3", "leader move", "upgrade"] {
        // An election on a busy machine can change the leader meanwhile.
        wait_until(&format!("{command} names the leader"), || {
            let Some(leader) = find_leader() else { return false };
            let tunnel = ensemble.endpoint((leader + 1) % 3);
            let args = format!("{command} --timeout 1s --endpoints {tunnel}");
            let output = run(&args.split(' ').collect::<Vec<_>>());
            let addr = &member_addrs[leader];
            let text = format!("n{} leads, but its client port {addr} cannot be", leader + 1);
            let blames = output.stderr.contains("majority") || output.stderr.contains("recover");
            output.exit_code == 3 && output.stderr.contains(&text) && !blames
        });
    }
    let output = run(&["member", "list", "--timeout=200ms", "--endpoints", &member_addrs[0]]);
    expect_failure(&output, 3, "Check the addresses");
    assert!(!output.stderr.contains("recover"), "{output:#?}");
}
