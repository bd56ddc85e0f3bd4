//! `server --check` agrees with the start, and no node begins empty beside ZooKeeper's data.

use crate::cli_support::run;
use crate::support::{Port, TestNode};
use serde_json::json;
use std::fs;
use std::net::TcpListener;
use std::path::Path;

#[track_caller]
fn assert_check_and_start_fail(node: &TestNode, data_dir: &Path, message: &str) {
    let start = ["server", "--config", &node.config_file, "--data-dir", data_dir.to_str().unwrap()];
    let checked = run(&[&start[..], &["--check"]].concat());
    assert!(checked.exit_code == 2 && checked.stderr.contains(message), "{checked:#?}");
    let started = run(&start);
    assert!(started.exit_code != 0 && started.stderr.contains(message), "{started:#?}");
}

#[track_caller]
fn check(node: &TestNode, data_dir: &Path) -> String {
    let output = run(&[
        "server",
        "--check",
        "--config",
        &node.config_file,
        "--data-dir",
        data_dir.to_str().unwrap(),
    ]);
    assert_eq!(output.exit_code, 0, "{output:#?}");
    output.stdout
}

/// Runs a single node until it has stored a write.
fn write_once(node: &mut TestNode, data_dir: &Path) {
    node.configure(json!({"DataDir": data_dir}));
    node.restart();
    node.succeed(&["set", "a", "1"]);
    assert!(check(node, data_dir).contains(": in order\n"));
    node.kill();
}

#[test]
fn only_a_node_that_has_data_or_joins_starts_beside_zookeepers_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = TestNode::new();
    let zookeeper = dir.path().join("zookeeper");
    let [used, new] = ["used", "new"].map(|name| zookeeper.join(name));
    fs::create_dir_all(zookeeper.join("version-2")).unwrap();
    write_once(&mut node, &used);
    fs::write(zookeeper.join("version-2/snapshot.0"), "").unwrap();
    for data_dir in [&zookeeper, &new, &zookeeper.join("version-2")] {
        assert_check_and_start_fail(&node, data_dir, "`zabkeeper zookeeper convert`");
    }
    assert!(!new.exists());

    node.restart();
    let mut joining = TestNode::new().with(json!({"Join": [node.endpoint], "DataDir": new}));
    check(&joining, &new);
    joining.add_options(&["--learner"]);
    joining.restart();
}

#[test]
fn check_fails_for_a_data_directory_that_the_start_refuses() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = TestNode::new();
    let data = dir.path().join("used");
    write_once(&mut node, &data);
    assert!(check(&node, &data).contains(": in order\n"));

    let peer = json!({"ElectionAddr": "127.0.0.1:1", "MessageAddr": "127.0.0.1:2"});
    node.configure(json!({"Peer": [peer]}));
    assert_check_and_start_fail(&node, &data, "belongs to another cluster");
    node.configure(json!({"Peer": []}));

    for (file, content, message) in [
        ("restoring", "", "is incomplete"),
        ("pending-join", "7", "waits to be added"),
        ("state-0000000001", "", "there is no journal"),
    ] {
        let data = dir.path().join(file);
        fs::create_dir(&data).unwrap();
        fs::write(data.join(file), content).unwrap();
        assert_check_and_start_fail(&node, &data, message);
    }
}

#[test]
fn check_reports_addresses_on_which_the_node_cannot_listen() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = TestNode::new();
    let data = dir.path().join("unused");
    let _other_program = TcpListener::bind(&node.endpoint).unwrap();
    assert!(check(&node, &data).contains("warning: RequestAddr: the node cannot listen"));
    node.configure(json!({"AdminAddr": "192.0.2.1:5004"}));
    assert!(check(&node, &data).contains("does not have the address 192.0.2.1"));
    node.configure(json!({"AdminAddr": node.addresses.on("0.0.0.0").get(Port::Request)}));
    let output = run(&["server", "--check", "--config", &node.config_file]);
    assert!(output.exit_code == 2 && output.stderr.contains("both use port"), "{output:#?}");
}
