//! Tests nodes that wait to be added, and the messages of the commands that add them.

use crate::cli_support::{run, wait_until};
use crate::operator::{member_names, run_admin, run_admin_ok};
use crate::support::{Addresses, Port, TestEnsemble, TestNode};
use serde_json::{Value, json};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

/// Starts an ensemble of one node.
fn start_single_node() -> TestNode {
    let node = TestNode::new().start();
    node.succeed(&["set", "a", "b"]);
    node
}

fn start_waiting_node(join: &str) -> TestNode {
    let mut machine = TestNode::new();
    machine.spawn_joining(join);
    wait_until("it waits", || machine.data_dir().join("pending-join").exists());
    machine
}

#[test]
fn idle_clients_and_silent_join_addresses_do_not_delay_a_new_node() {
    let first = start_single_node();
    let silent = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let silent = silent.each_ref().map(|listener| listener.local_addr().unwrap().to_string());
    let new = start_waiting_node(&format!("{},{}", silent.join(","), first.endpoint));
    let _idle: Vec<_> = (0..200).map(|_| TcpStream::connect(&new.endpoint).unwrap()).collect();
    let add = ["member", "add", &new.endpoint, "--endpoints", &first.endpoint, "--timeout", "20s"];
    let output = run(&add);
    assert_eq!(output.exit_code, 0, "{output:#?}");
}

#[test]
fn a_node_refuses_join_addresses_of_different_ensembles() {
    let ensembles = [start_single_node(), start_single_node()];
    let mut new = TestNode::new();
    new.spawn_joining(&format!("{},{}", ensembles[0].endpoint, ensembles[1].endpoint));
    assert_eq!(new.wait_for_exit(), Some(2));
    assert!(new.log().contains("list only the nodes of one ensemble"), "{}", new.log());
}

#[test]
fn a_wrong_join_port_is_reported() {
    let first = start_single_node();
    let new = start_waiting_node(&first.addr(Port::Message));
    wait_until("it names the right port", || new.log().contains("client address (RequestAddr)"));
}

#[test]
fn clones_of_a_waiting_node_are_different_nodes() {
    let first = start_single_node();
    let mut original = start_waiting_node(&first.endpoint);
    original.kill();
    let clones = [(); 2].map(|()| {
        let mut clone = TestNode::new();
        let copied =
            Command::new("cp").arg("-r").args([original.data_dir(), clone.data_dir()]).status();
        assert!(copied.unwrap().success());
        clone.spawn_joining(&first.endpoint);
        clone
    });
    original.spawn_joining(&first.endpoint);
    for added in [&original, &clones[0], &clones[1]] {
        run_admin_ok(&first.endpoint, &["member", "add", &added.endpoint]);
    }
    let list = run_admin(&first.endpoint, &["member", "list", "--output", "json"]).stdout;
    let list: Value = serde_json::from_str(&list).unwrap();
    let addresses = list["members"].as_array().unwrap().iter().map(|member| &member["request"]);
    let expected = [&first, &original, &clones[0], &clones[1]].map(|node| json!(node.endpoint));
    assert!(addresses.eq(&expected), "{list}");
}

#[test]
fn a_learner_that_has_lost_its_data_replaces_itself() {
    let first = start_single_node();
    let addresses = Addresses::reserve();
    for name in ["n2", "n3"] {
        let mut learner = TestNode::at(addresses.clone());
        learner.add_options(&["--learner"]);
        learner.spawn_joining(&first.endpoint);
        wait_until("it is the only learner", || member_names(&first.endpoint) == ["n1", name]);
        learner.wait_until_ready();
    }
}

#[test]
fn messages_explain_how_to_grow_a_single_node() {
    let mut first = start_single_node();
    first.kill();
    first.configure(json!({"Peer": [Addresses::reserve().peer(), Addresses::reserve().peer()]}));
    first.spawn();
    assert_eq!(first.wait_for_exit(), Some(3));
    assert!(first.log().contains("start the new nodes with Join"), "{}", first.log());

    first.configure(json!({"Peer": []}));
    first.spawn();
    let new = start_waiting_node(&first.endpoint);
    let output = run_admin(&first.endpoint, &["member", "add", &new.endpoint]);
    let advice = format!("of n1 has Peer, now put \"Join\": [\"{}\"] in its place", new.endpoint);
    assert!(output.exit_code == 0 && output.stderr.contains(&advice), "{output:#?}");
    first.kill();
    first.configure(json!({"Join": [new.endpoint]}));
    first.spawn();
    assert_eq!(run_admin(&first.endpoint, &["get", "a"]).stdout, "b\n");
}

#[test]
fn no_leader_error_lists_the_responding_nodes() {
    let mut ensemble = TestEnsemble::builder().default_timeouts().start();
    ensemble.kill(1);
    ensemble.kill(2);
    let endpoint = ensemble.endpoint(0);
    wait_until("the command names the node", || {
        let output = run(&["member", "list", "--endpoints", &endpoint, "--timeout", "1s"]);
        assert!(!output.stderr.contains("no node could be reached"), "{output:#?}");
        output.stderr.contains(&format!("n1 at {endpoint} knows no leader"))
    });
}
