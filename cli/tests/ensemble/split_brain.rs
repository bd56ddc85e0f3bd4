//! Tests that no second ensemble keeps serving beside the real one.

use crate::cli_support::run;
use crate::ensemble_support::free_consecutive_ports;
use crate::machine::{TestMachine, run_admin, run_admin_ok};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

const EXIT_WRONG_DISK: Option<i32> = Some(9);
const EXIT_OTHER_ENSEMBLE: Option<i32> = Some(3);

/// The addresses of a machine, as a configuration file lists them.
fn addresses(machine: &TestMachine) -> Value {
    let (host, port) = machine.address.rsplit_once(':').unwrap();
    let port: u16 = port.parse().unwrap();
    json!({
        "ElectionAddr": format!("{host}:{}", port - 2),
        "MessageAddr": format!("{host}:{}", port - 1),
    })
}

/// Writes a configuration file with the fields of `extra`, and returns its path.
fn write_config(machine: &TestMachine, mut extra: Value) -> String {
    extra["Host"] = addresses(machine);
    extra["Host"]["RequestAddr"] = machine.address.as_str().into();
    extra["DataDir"] = "data".into();
    let file = machine.dir.path().join("zabkeeper.json");
    fs::write(&file, extra.to_string()).unwrap();
    file.display().to_string()
}

fn start_with_config(machine: &mut TestMachine, extra: Value) {
    let file = write_config(machine, extra);
    machine.start_server(&["--config", &file]);
}

fn start_single_node() -> TestMachine {
    let mut machine = TestMachine::new();
    start_with_config(&mut machine, json!({"Peer": []}));
    run_admin_ok(&machine.address, &["set", "key", "value"]);
    machine
}

/// Adds `count` voters to the ensemble of `first`.
fn add_voters(first: &TestMachine, count: usize) -> Vec<TestMachine> {
    let mut added: Vec<TestMachine> = (0..count).map(|_| TestMachine::new()).collect();
    for machine in &mut added {
        machine.start_joining(&first.address);
    }
    let mut command = vec!["member", "add"];
    command.extend(added.iter().map(|machine| machine.address.as_str()));
    run_admin_ok(&first.address, &command);
    added
}

fn copy_dir(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Saves a backup of a new ensemble in the directory of the returned machine.
fn create_backup() -> (TestMachine, String) {
    let mut machine = TestMachine::new();
    let admin_addr = format!("127.0.0.1:{}", free_consecutive_ports());
    start_with_config(&mut machine, json!({"Peer": [], "AdminAddr": admin_addr}));
    run_admin_ok(&machine.address, &["set", "key", "value"]);
    let file = machine.dir.path().join("backup").display().to_string();
    assert_eq!(run(&["backup", &file, "--admin", &admin_addr]).exit_code, 0);
    machine.kill();
    (machine, file)
}

#[test]
fn the_first_node_of_a_grown_ensemble_stops_after_losing_its_disk() {
    // With only one other voter, the real ensemble has no leader.
    for count in [1, 2] {
        let mut first = start_single_node();
        let _added = add_voters(&first, count);
        first.kill();
        fs::remove_dir_all(first.data_dir()).unwrap();
        for _restart in 0..2 {
            start_with_config(&mut first, json!({"Peer": []}));
            assert_eq!(first.wait_for_exit(), EXIT_WRONG_DISK, "{}", first.log());
        }
        assert!(first.log().contains("member replace"), "{}", first.log());
    }
}

#[test]
fn first_node_of_a_grown_ensemble_stops_on_an_outdated_copy() {
    let mut first = start_single_node();
    first.kill();
    let copy = first.dir.path().join("copy");
    copy_dir(&first.data_dir(), &copy);
    start_with_config(&mut first, json!({"Peer": []}));
    let added = add_voters(&first, 2);
    for config in [json!({"Peer": []}), json!({"Join": [added[0].address]})] {
        first.kill();
        fs::remove_dir_all(first.data_dir()).unwrap();
        copy_dir(&copy, &first.data_dir());
        start_with_config(&mut first, config);
        assert_eq!(first.wait_for_exit(), EXIT_WRONG_DISK, "{}", first.log());
    }
    run_admin_ok(&added[0].address, &["set", "key", "later"]);
}

#[test]
fn only_one_node_serves_if_all_restore_the_same_backup() {
    let (_source, file) = create_backup();
    let mut machines = [TestMachine::new(), TestMachine::new(), TestMachine::new()];
    let peers = json!({"Peer": machines.iter().map(addresses).collect::<Vec<_>>()});
    for machine in &machines {
        let config = write_config(machine, peers.clone());
        assert_eq!(run(&["restore", &file, "--config", &config]).exit_code, 0);
    }
    let [first, others @ ..] = &mut machines;
    start_with_config(first, peers.clone());
    run_admin_ok(&first.address, &["get", "key"]);
    for machine in others {
        start_with_config(machine, peers.clone());
        assert_eq!(machine.wait_for_exit(), EXIT_OTHER_ENSEMBLE, "{}", machine.log());
        assert!(machine.log().contains("restored on one node only"), "{}", machine.log());
    }
    run_admin_ok(&first.address, &["get", "key"]);
}

#[test]
fn a_node_with_data_stops_if_join_names_another_ensemble() {
    let mut node = start_single_node();
    let other = start_single_node();
    node.kill();
    start_with_config(&mut node, json!({"Join": [other.address]}));
    assert_eq!(node.wait_for_exit(), EXIT_OTHER_ENSEMBLE, "{}", node.log());
    run_admin_ok(&other.address, &["get", "key"]);
}

#[test]
fn member_stops_on_foreign_join_address_only_if_edited() {
    let mut first = start_single_node();
    let mut added = add_voters(&first, 2);
    run_admin_ok(&added[0].address, &["member", "remove", "n1"]);
    assert_eq!(first.wait_for_exit(), Some(8));
    fs::remove_dir_all(first.data_dir()).unwrap();
    start_with_config(&mut first, json!({"Peer": []}));
    run_admin_ok(&first.address, &["set", "key", "other"]);

    let member = &mut added[0];
    member.kill();
    member.start_joining(&first.address);
    run_admin_ok(&member.address, &["set", "key", "later"]);
    member.kill();
    let other = start_single_node();
    member.start_joining(&other.address);
    assert_eq!(member.wait_for_exit(), EXIT_OTHER_ENSEMBLE, "{}", member.log());
}

#[test]
fn a_new_node_stops_if_its_peer_serves_another_ensemble() {
    let mut node = TestMachine::new();
    let other = start_single_node();
    let peers = json!({"Peer": [addresses(&node), addresses(&other)]});
    start_with_config(&mut node, peers);
    assert_eq!(node.wait_for_exit(), EXIT_OTHER_ENSEMBLE, "{}", node.log());
    run_admin_ok(&other.address, &["get", "key"]);
}

#[test]
fn status_fails_for_nodes_of_different_ensembles_and_shows_releases() {
    let one = start_single_node();
    let other = start_single_node();
    let both = format!("{},{}", one.address, other.address);
    let output = run_admin(&both, &["status"]);
    assert_eq!(output.exit_code, 3, "{output:#?}");
    assert!(output.stderr.contains("different ensembles"), "{output:#?}");
    assert_eq!(
        output.stdout.lines().filter(|row| row.ends_with(env!("CARGO_PKG_VERSION"))).count(),
        2,
        "{output:#?}"
    );
    run_admin_ok(&one.address, &["status"]);
}
