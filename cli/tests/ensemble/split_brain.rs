//! Tests that no second ensemble keeps serving beside the real one.

use crate::cli_support::run;
use crate::ensemble_support::free_row;
use crate::machine::{Machine, accept, admin};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

const WRONG_DISK: Option<i32> = Some(9);
const OTHER_ENSEMBLE: Option<i32> = Some(3);

/// The addresses of a machine, as a configuration file lists them.
fn addresses(machine: &Machine) -> Value {
    let (host, port) = machine.address.rsplit_once(':').unwrap();
    let port: u16 = port.parse().unwrap();
    json!({
        "ElectionAddr": format!("{host}:{}", port - 2),
        "MessageAddr": format!("{host}:{}", port - 1),
    })
}

/// Writes a configuration file with the fields of `extra`, and returns its path.
fn configure(machine: &Machine, mut extra: Value) -> String {
    extra["Host"] = addresses(machine);
    extra["Host"]["RequestAddr"] = machine.address.as_str().into();
    extra["DataDir"] = "data".into();
    let file = machine.dir.path().join("zabkeeper.json");
    fs::write(&file, extra.to_string()).unwrap();
    file.display().to_string()
}

fn start(machine: &mut Machine, extra: Value) {
    let file = configure(machine, extra);
    machine.run(&["--config", &file]);
}

fn log(machine: &Machine) -> String {
    fs::read_to_string(machine.dir.path().join("log")).unwrap()
}

fn single_node() -> Machine {
    let mut machine = Machine::new();
    start(&mut machine, json!({"Peer": []}));
    accept(&machine.address, &["set", "key", "value"]);
    machine
}

/// Adds `count` voters to the ensemble of `first`.
fn grow(first: &Machine, count: usize) -> Vec<Machine> {
    let mut added: Vec<Machine> = (0..count).map(|_| Machine::new()).collect();
    added.iter_mut().for_each(|machine| machine.start(&first.address));
    let mut command = vec!["member", "add"];
    command.extend(added.iter().map(|machine| machine.address.as_str()));
    accept(&first.address, &command);
    added
}

fn copy_dir(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Saves a backup of a new ensemble in the directory of the returned machine.
fn backup() -> (Machine, String) {
    let mut machine = Machine::new();
    let admin_addr = format!("127.0.0.1:{}", free_row());
    start(&mut machine, json!({"Peer": [], "AdminAddr": admin_addr}));
    accept(&machine.address, &["set", "key", "value"]);
    let file = machine.dir.path().join("backup").display().to_string();
    assert_eq!(run(&["backup", &file, "--admin", &admin_addr]).code, 0);
    machine.kill();
    (machine, file)
}

#[test]
fn the_first_node_of_a_grown_ensemble_stops_after_losing_its_disk() {
    // With only one other voter, the real ensemble has no leader.
    for count in [1, 2] {
        let mut first = single_node();
        let _added = grow(&first, count);
        first.kill();
        fs::remove_dir_all(first.data()).unwrap();
        for _restart in 0..2 {
            start(&mut first, json!({"Peer": []}));
            assert_eq!(first.exit_code(), WRONG_DISK, "{}", log(&first));
        }
        assert!(log(&first).contains("member replace"), "{}", log(&first));
    }
}

#[test]
fn the_first_node_of_a_grown_ensemble_stops_on_a_copy_from_before() {
    let mut first = single_node();
    first.kill();
    let copy = first.dir.path().join("copy");
    copy_dir(&first.data(), &copy);
    start(&mut first, json!({"Peer": []}));
    let added = grow(&first, 2);
    for config in [json!({"Peer": []}), json!({"Join": [added[0].address]})] {
        first.kill();
        fs::remove_dir_all(first.data()).unwrap();
        copy_dir(&copy, &first.data());
        start(&mut first, config);
        assert_eq!(first.exit_code(), WRONG_DISK, "{}", log(&first));
    }
    accept(&added[0].address, &["set", "key", "later"]);
}

#[test]
fn a_backup_that_is_restored_on_every_node_serves_on_one() {
    let (_source, file) = backup();
    let mut machines = [Machine::new(), Machine::new(), Machine::new()];
    let peers = json!({"Peer": machines.iter().map(addresses).collect::<Vec<_>>()});
    for machine in &machines {
        let config = configure(machine, peers.clone());
        assert_eq!(run(&["restore", &file, "--config", &config]).code, 0);
    }
    let [first, others @ ..] = &mut machines;
    start(first, peers.clone());
    accept(&first.address, &["get", "key"]);
    for machine in others {
        start(machine, peers.clone());
        assert_eq!(machine.exit_code(), OTHER_ENSEMBLE, "{}", log(machine));
        assert!(log(machine).contains("restored on one node only"), "{}", log(machine));
    }
    accept(&first.address, &["get", "key"]);
}

#[test]
fn a_node_with_data_stops_if_join_names_another_ensemble() {
    let (mut node, other) = (single_node(), single_node());
    node.kill();
    start(&mut node, json!({"Join": [other.address]}));
    assert_eq!(node.exit_code(), OTHER_ENSEMBLE, "{}", log(&node));
    accept(&other.address, &["get", "key"]);
}

#[test]
fn a_member_stops_if_join_is_edited_to_name_another_ensemble_but_not_if_it_is_outdated() {
    let mut first = single_node();
    let mut added = grow(&first, 2);
    accept(&added[0].address, &["member", "remove", "n1"]);
    assert_eq!(first.exit_code(), Some(8));
    fs::remove_dir_all(first.data()).unwrap();
    start(&mut first, json!({"Peer": []}));
    accept(&first.address, &["set", "key", "other"]);

    let member = &mut added[0];
    member.kill();
    member.start(&first.address);
    accept(&member.address, &["set", "key", "later"]);
    member.kill();
    let other = single_node();
    member.start(&other.address);
    assert_eq!(member.exit_code(), OTHER_ENSEMBLE, "{}", log(member));
}

#[test]
fn a_new_node_stops_if_its_peer_serves_another_ensemble() {
    let (mut node, other) = (Machine::new(), single_node());
    let peers = json!({"Peer": [addresses(&node), addresses(&other)]});
    start(&mut node, peers);
    assert_eq!(node.exit_code(), OTHER_ENSEMBLE, "{}", log(&node));
    accept(&other.address, &["get", "key"]);
}

#[test]
fn status_fails_for_nodes_of_different_ensembles_and_shows_releases() {
    let (one, other) = (single_node(), single_node());
    let both = format!("{},{}", one.address, other.address);
    let ran = admin(&both, &["status"]);
    assert_eq!(ran.code, 3, "{ran:#?}");
    assert!(ran.err.contains("different ensembles"), "{ran:#?}");
    assert_eq!(
        ran.out.lines().filter(|row| row.ends_with(env!("CARGO_PKG_VERSION"))).count(),
        2,
        "{ran:#?}"
    );
    accept(&one.address, &["status"]);
}
