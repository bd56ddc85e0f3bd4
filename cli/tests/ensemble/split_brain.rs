//! Tests that no second ensemble keeps serving beside the real one.

use crate::operator::{run_admin, run_admin_ok};
use crate::support::{Port, TestNode};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

const EXIT_WRONG_DISK: Option<i32> = Some(9);
const EXIT_OTHER_ENSEMBLE: Option<i32> = Some(3);

fn start_with_config(node: &mut TestNode, patch: Value) {
    node.configure(patch);
    node.spawn();
}

fn start_single_node() -> TestNode {
    let node = TestNode::new().with_port(Port::Admin).start();
    node.succeed(&["set", "key", "value"]);
    node
}

/// Adds `count` voters to the ensemble of `first`.
fn add_voters(first: &TestNode, count: usize) -> Vec<TestNode> {
    let mut added: Vec<TestNode> = (0..count).map(|_| TestNode::new()).collect();
    for machine in &mut added {
        machine.spawn_joining(&first.endpoint);
    }
    let mut command = vec!["member", "add"];
    command.extend(added.iter().map(|machine| machine.endpoint.as_str()));
    run_admin_ok(&first.endpoint, &command);
    added
}

fn copy_dir(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Saves a backup of a new ensemble in the directory of the returned machine.
fn create_backup() -> (TestNode, String) {
    let mut machine = start_single_node();
    let file = machine.path("backup").display().to_string();
    machine.succeed(&["backup", &file, "--admin", &machine.admin_addr]);
    machine.kill();
    (machine, file)
}

#[test]
#[ignore = "needs time"]
fn the_first_node_of_a_grown_ensemble_stops_after_losing_its_disk() {
    // With only one other voter, the real ensemble has no leader.
    for count in [1, 2] {
        let mut first = start_single_node();
        let _added = add_voters(&first, count);
        first.kill();
        fs::remove_dir_all(first.data_dir()).unwrap();
        for _restart in 0..2 {
            start_with_config(&mut first, json!({"Peer": []}));
            assert_eq!(first.wait_for_exit(), EXIT_WRONG_DISK);
        }
        assert!(first.log().contains("member replace"), "{}", first.log());
    }
}

#[test]
fn first_node_of_a_grown_ensemble_stops_on_an_outdated_copy() {
    let mut first = start_single_node();
    first.kill();
    let copy = first.path("copy");
    copy_dir(&first.data_dir(), &copy);
    start_with_config(&mut first, json!({"Peer": []}));
    let added = add_voters(&first, 2);
    for config in [json!({"Peer": []}), json!({"Join": [added[0].endpoint]})] {
        first.kill();
        fs::remove_dir_all(first.data_dir()).unwrap();
        copy_dir(&copy, &first.data_dir());
        start_with_config(&mut first, config);
        assert_eq!(first.wait_for_exit(), EXIT_WRONG_DISK);
    }
    run_admin_ok(&added[0].endpoint, &["set", "key", "later"]);
}

#[test]
fn only_one_node_serves_if_all_restore_the_same_backup() {
    let (_source, file) = create_backup();
    let mut machines = [TestNode::new(), TestNode::new(), TestNode::new()];
    let peers = json!({"Peer": machines.each_ref().map(|it| it.addresses.peer())});
    for machine in &mut machines {
        machine.configure(peers.clone());
        machine.restore(&file);
    }
    let [first, others @ ..] = &mut machines;
    first.spawn();
    run_admin_ok(&first.endpoint, &["get", "key"]);
    for machine in others {
        machine.spawn();
        assert_eq!(machine.wait_for_exit(), EXIT_OTHER_ENSEMBLE);
        assert!(machine.log().contains("restored on one node only"), "{}", machine.log());
    }
    run_admin_ok(&first.endpoint, &["get", "key"]);
}

#[test]
fn a_node_with_data_stops_if_join_names_another_ensemble() {
    let mut node = start_single_node();
    let other = start_single_node();
    node.kill();
    start_with_config(&mut node, json!({"Join": [other.endpoint]}));
    assert_eq!(node.wait_for_exit(), EXIT_OTHER_ENSEMBLE);
    run_admin_ok(&other.endpoint, &["get", "key"]);
}

#[test]
#[ignore = "needs time"]
fn member_stops_on_foreign_join_address_only_if_edited() {
    let mut first = start_single_node();
    let mut added = add_voters(&first, 2);
    run_admin_ok(&added[0].endpoint, &["member", "remove", "n1"]);
    assert_eq!(first.wait_for_exit(), Some(8));
    fs::remove_dir_all(first.data_dir()).unwrap();
    start_with_config(&mut first, json!({"Peer": []}));
    run_admin_ok(&first.endpoint, &["set", "key", "other"]);

    let member = &mut added[0];
    member.kill();
    member.spawn_joining(&first.endpoint);
    run_admin_ok(&member.endpoint, &["set", "key", "later"]);
    member.kill();
    let other = start_single_node();
    member.spawn_joining(&other.endpoint);
    assert_eq!(member.wait_for_exit(), EXIT_OTHER_ENSEMBLE);
}

#[test]
#[ignore = "needs time"]
fn a_new_node_stops_if_its_peer_serves_another_ensemble() {
    let mut node = TestNode::new();
    let other = start_single_node();
    let peers = json!({"Peer": [node.addresses.peer(), other.addresses.peer()]});
    start_with_config(&mut node, peers);
    assert_eq!(node.wait_for_exit(), EXIT_OTHER_ENSEMBLE);
    run_admin_ok(&other.endpoint, &["get", "key"]);
}

#[test]
fn status_fails_for_nodes_of_different_ensembles_and_shows_releases() {
    let one = start_single_node();
    let other = start_single_node();
    let both = format!("{},{}", one.endpoint, other.endpoint);
    let output = run_admin(&both, &["status"]);
    assert_eq!(output.exit_code, 3, "{output:#?}");
    assert!(output.stderr.contains("different ensembles"), "{output:#?}");
    assert_eq!(
        output.stdout.lines().filter(|row| row.ends_with(env!("CARGO_PKG_VERSION"))).count(),
        2,
        "{output:#?}"
    );
    run_admin_ok(&one.endpoint, &["status"]);
}
