//! Tests nodes that wait to be added, and the messages of the commands that add them.

use crate::cli_support::{run, until};
use crate::ensemble_support::{Ensemble, free_row};
use crate::machine::{Machine, accept, admin, members};
use serde_json::{Value, json};
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::Command;

fn log(machine: &Machine) -> String {
    fs::read_to_string(machine.dir.path().join("log")).unwrap_or_default()
}

fn host(client_port: u16) -> Value {
    let address = |below: u16| format!("127.0.0.1:{}", client_port - below);
    json!({"ElectionAddr": address(2), "MessageAddr": address(1), "RequestAddr": address(0)})
}

/// Starts the node with a configuration that has its addresses, and `value` in the field `field`.
fn start_with(machine: &mut Machine, field: &str, value: &Value) {
    let port = machine.address.rsplit_once(':').unwrap().1.parse().unwrap();
    let file = machine.dir.path().join("node.json");
    fs::write(&file, json!({"Host": host(port), field: value}).to_string()).unwrap();
    machine.run(&["--config", file.to_str().unwrap()]);
}

/// Starts an ensemble of one node.
fn single_node() -> Machine {
    let mut machine = Machine::new();
    start_with(&mut machine, "Peer", &json!([]));
    accept(&machine.address, &["set", "a", "b"]);
    machine
}

fn waiting_node(join: &str) -> Machine {
    let mut machine = Machine::new();
    machine.start(join);
    until("it waits", || machine.data().join("pending-join").exists());
    machine
}

#[test]
fn idle_clients_and_silent_join_addresses_do_not_delay_a_new_node() {
    let first = single_node();
    let silent = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let silent = silent.each_ref().map(|listener| listener.local_addr().unwrap().to_string());
    let new = waiting_node(&format!("{},{}", silent.join(","), first.address));
    let _idle: Vec<_> = (0..200).map(|_| TcpStream::connect(&new.address).unwrap()).collect();
    let add = ["member", "add", &new.address, "--endpoints", &first.address, "--timeout", "20s"];
    let ran = run(&add);
    assert_eq!(ran.code, 0, "{ran:#?}");
}

#[test]
fn a_node_refuses_join_addresses_of_different_ensembles() {
    let ensembles = [single_node(), single_node()];
    let mut new = Machine::new();
    new.start(&format!("{},{}", ensembles[0].address, ensembles[1].address));
    assert_eq!(new.exit_code(), Some(2));
    assert!(log(&new).contains("list only the nodes of one ensemble"), "{}", log(&new));
}

#[test]
fn a_wrong_join_port_is_reported() {
    let first = single_node();
    let port: u16 = first.address.rsplit_once(':').unwrap().1.parse().unwrap();
    let new = waiting_node(&format!("127.0.0.1:{}", port - 1));
    until("it names the right port", || log(&new).contains("client address (RequestAddr)"));
}

#[test]
fn clones_of_a_waiting_node_are_different_nodes() {
    let first = single_node();
    let mut image = waiting_node(&first.address);
    image.kill();
    let clones = [(); 2].map(|()| {
        let mut clone = Machine::new();
        let copied = Command::new("cp").arg("-r").args([image.data(), clone.data()]).status();
        assert!(copied.unwrap().success());
        clone.start(&first.address);
        clone
    });
    image.start(&first.address);
    for added in [&image, &clones[0], &clones[1]] {
        accept(&first.address, &["member", "add", &added.address]);
    }
    let list = admin(&first.address, &["member", "list", "--output", "json"]).out;
    let list: Value = serde_json::from_str(&list).unwrap();
    let addresses = list["members"].as_array().unwrap().iter().map(|member| &member["request"]);
    let expected = [&first, &image, &clones[0], &clones[1]].map(|node| json!(node.address));
    assert!(addresses.eq(&expected), "{list}");
}

#[test]
fn a_learner_that_has_lost_its_data_replaces_itself() {
    let first = single_node();
    let address = Machine::new().address;
    for name in ["n2", "n3"] {
        let mut learner = Machine::at(address.clone());
        learner.run(&["--join", &first.address, "--address", &address, "--learner"]);
        until("it is the only learner", || members(&first.address) == ["n1", name]);
        learner.ready();
    }
}

#[test]
fn messages_explain_how_one_node_grows() {
    let mut first = single_node();
    first.kill();
    start_with(&mut first, "Peer", &json!([host(free_row()), host(free_row())]));
    assert_eq!(first.exit_code(), Some(3));
    assert!(log(&first).contains("start the new nodes with Join"), "{}", log(&first));

    start_with(&mut first, "Peer", &json!([]));
    let new = waiting_node(&first.address);
    let ran = admin(&first.address, &["member", "add", &new.address]);
    let advice = format!("put \"Join\": [\"{}\"] into the configuration of n1", new.address);
    assert!(ran.code == 0 && ran.err.contains(&advice), "{ran:#?}");
    first.kill();
    start_with(&mut first, "Join", &json!([new.address]));
    assert_eq!(admin(&first.address, &["get", "a"]).out, "b\n");
}

#[test]
fn without_a_leader_a_command_says_which_nodes_have_answered() {
    let mut three = Ensemble::start("");
    three.kill(1);
    three.kill(2);
    let endpoint = three.endpoint(0);
    until("the command names the node", || {
        let ran = run(&["member", "list", "--endpoints", &endpoint, "--timeout", "1s"]);
        assert!(!ran.err.contains("no node could be reached"), "{ran:#?}");
        ran.err.contains(&format!("n1 at {endpoint} knows no leader"))
    });
}
