//! The ensembles against which each command is tested.

use crate::security::path_str;
use crate::support::{Port, TestEnsemble, TestEnsembleBuilder, TestNode};
use crate::zookeeper::takeover::machine::{machines, run_all};
use crate::zookeeper_client::ZkClient;
use serde_json::{Value, json};
use zabkeeper_tree::api::MAX_LARGE_VALUE_BYTES;

/// The user of [`secured_ensemble`] who may only read and write `/app`.
pub(super) const RESTRICTED_USER: &str = "billing";

fn builder(nodes: usize, settings: Value) -> TestEnsembleBuilder {
    let defaults = json!({"AdminKeyApi": true, "Limits": {"ValueBytes": MAX_LARGE_VALUE_BYTES}});
    TestEnsemble::builder().nodes(nodes).port(Port::Admin).config(defaults).config(settings)
}

/// Serves all three client protocols, accepts the largest values, and has the key `started`.
pub(super) fn ensemble(nodes: usize, settings: Value) -> TestEnsemble {
    let ensemble = builder(nodes, settings).port(Port::ZooKeeper).start();
    // A node refuses ZooKeeper's clients until it has applied the first entry.
    ensemble.wait_until_converged();
    ensemble
}

/// Requires TLS, has access control on, and no ZooKeeper port. Commands act as `admin`.
pub(super) fn secured_ensemble(nodes: usize, settings: Value) -> TestEnsemble {
    let ensemble = builder(nodes, settings).tls("require").start();
    let dir = ensemble.tls_dir(RESTRICTED_USER);
    ensemble.succeed(&["role", "add", "app", "read,write:/app"]);
    ensemble.succeed(&["user", "add", RESTRICTED_USER, "--role", "app", "--out", path_str(&dir)]);
    ensemble.succeed(&["access", "on"]);
    ensemble
}

/// Saves a backup beside the node's configuration, and returns its path.
pub(super) fn save_backup(node: &TestNode, name: &str) -> String {
    let file = node.path(name).display().to_string();
    node.succeed(&["backup", &file, "--config", &node.config_file]);
    file
}

/// Like [`ensemble`], with one node that is restored from `backup`.
pub(super) fn restored_ensemble(backup: &str, settings: Value) -> TestEnsemble {
    let mut ensemble = builder(1, settings).port(Port::ZooKeeper).build();
    ensemble[0].restore(backup);
    ensemble.start_all();
    ensemble.wait_until_serving();
    ensemble
}

/// A running node whose `config_file` is a `zoo.cfg`.
pub(super) fn zoo_cfg_node() -> TestNode {
    let mut machines = machines::<1>();
    run_all(&mut machines, 1);
    let [machine] = machines;
    machine.node
}

pub(super) fn zookeeper_client(node: &TestNode) -> ZkClient {
    ZkClient::connect(node.addr(Port::ZooKeeper))
}

pub(super) fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
}
