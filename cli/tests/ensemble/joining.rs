//! Tests nodes that wait to be added, and the messages of the commands that add them.

use crate::cli_support::{run, wait_until};
use crate::ensemble_support::{Ensemble, free_consecutive_ports};
use crate::machine::{TestMachine, member_names, run_admin, run_admin_ok};
use serde_json::{Value, json};
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::Command;

fn host_config(client_port: u16) -> Value {
    let address = |offset: u16| format!("127.0.0.1:{}", client_port - offset);
    json!({"ElectionAddr": address(2), "MessageAddr": address(1), "RequestAddr": address(0)})
}

/// Starts the node with a configuration that has its addresses, and `value` in the field `field`.
fn start_with_field(machine: &mut TestMachine, field: &str, value: &Value) {
    let port = machine.address.rsplit_once(':').unwrap().1.parse().unwrap();
    let file = machine.dir.path().join("node.json");
    fs::write(&file, json!({"Host": host_config(port), field: value}).to_string()).unwrap();
    machine.start_server(&["--config", file.to_str().unwrap()]);
}

/// Starts an ensemble of one node.
fn start_single_node() -> TestMachine {
    let mut machine = TestMachine::new();
    start_with_field(&mut machine, "Peer", &json!([]));
    run_admin_ok(&machine.address, &["set", "a", "b"]);
    machine
}

fn start_waiting_node(join: &str) -> TestMachine {
    let mut machine = TestMachine::new();
    machine.start_joining(join);
    wait_until("it waits", || machine.data_dir().join("pending-join").exists());
    machine
}

#[test]
fn idle_clients_and_silent_join_addresses_do_not_delay_a_new_node() {
    let first = start_single_node();
    let silent = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let silent = silent.each_ref().map(|listener| listener.local_addr().unwrap().to_string());
    let new = start_waiting_node(&format!("{},{}", silent.join(","), first.address));
    let _idle: Vec<_> = (0..200).map(|_| TcpStream::connect(&new.address).unwrap()).collect();
    let add = ["member", "add", &new.address, "--endpoints", &first.address, "--timeout", "20s"];
    let output = run(&add);
    assert_eq!(output.exit_code, 0, "{output:#?}");
}

#[test]
fn a_node_refuses_join_addresses_of_different_ensembles() {
    let ensembles = [start_single_node(), start_single_node()];
    let mut new = TestMachine::new();
    new.start_joining(&format!("{},{}", ensembles[0].address, ensembles[1].address));
    assert_eq!(new.wait_for_exit(), Some(2));
    assert!(new.log().contains("list only the nodes of one ensemble"), "{}", new.log());
}

#[test]
fn a_wrong_join_port_is_reported() {
    let first = start_single_node();
    let port: u16 = first.address.rsplit_once(':').unwrap().1.parse().unwrap();
    let new = start_waiting_node(&format!("127.0.0.1:{}", port - 1));
    wait_until("it names the right port", || new.log().contains("client address (RequestAddr)"));
}

#[test]
fn clones_of_a_waiting_node_are_different_nodes() {
    let first = start_single_node();
    let mut original = start_waiting_node(&first.address);
    original.kill();
    let clones = [(); 2].map(|()| {
        let mut clone = TestMachine::new();
        let copied =
            Command::new("cp").arg("-r").args([original.data_dir(), clone.data_dir()]).status();
        assert!(copied.unwrap().success());
        clone.start_joining(&first.address);
        clone
    });
    original.start_joining(&first.address);
    for added in [&original, &clones[0], &clones[1]] {
        run_admin_ok(&first.address, &["member", "add", &added.address]);
    }
    let list = run_admin(&first.address, &["member", "list", "--output", "json"]).stdout;
    let list: Value = serde_json::from_str(&list).unwrap();
    let addresses = list["members"].as_array().unwrap().iter().map(|member| &member["request"]);
    let expected = [&first, &original, &clones[0], &clones[1]].map(|node| json!(node.address));
    assert!(addresses.eq(&expected), "{list}");
}

#[test]
fn a_learner_that_has_lost_its_data_replaces_itself() {
    let first = start_single_node();
    let address = TestMachine::new().address;
    for name in ["n2", "n3"] {
        let mut learner = TestMachine::with_address(address.clone());
        learner.start_server(&["--join", &first.address, "--address", &address, "--learner"]);
        wait_until("it is the only learner", || member_names(&first.address) == ["n1", name]);
        learner.wait_until_ready();
    }
}

#[test]
fn messages_explain_how_to_grow_a_single_node() {
    let mut first = start_single_node();
    first.kill();
    start_with_field(
        &mut first,
        "Peer",
        &json!([host_config(free_consecutive_ports()), host_config(free_consecutive_ports())]),
    );
    assert_eq!(first.wait_for_exit(), Some(3));
    assert!(first.log().contains("start the new nodes with Join"), "{}", first.log());

    start_with_field(&mut first, "Peer", &json!([]));
    let new = start_waiting_node(&first.address);
    let output = run_admin(&first.address, &["member", "add", &new.address]);
    let advice = format!("of n1 has Peer, now put \"Join\": [\"{}\"] in its place", new.address);
    assert!(output.exit_code == 0 && output.stderr.contains(&advice), "{output:#?}");
    first.kill();
    start_with_field(&mut first, "Join", &json!([new.address]));
    assert_eq!(run_admin(&first.address, &["get", "a"]).stdout, "b\n");
}

#[test]
fn no_leader_error_lists_the_responding_nodes() {
    let mut ensemble = Ensemble::start("");
    ensemble.kill(1);
    ensemble.kill(2);
    let endpoint = ensemble.endpoint(0);
    wait_until("the command names the node", || {
        let output = run(&["member", "list", "--endpoints", &endpoint, "--timeout", "1s"]);
        assert!(!output.stderr.contains("no node could be reached"), "{output:#?}");
        output.stderr.contains(&format!("n1 at {endpoint} knows no leader"))
    });
}
