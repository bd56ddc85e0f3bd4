//! The TLS listener of the ZooKeeper port.

mod all_listeners;
pub(super) mod key_stores;
mod listener;
pub(super) mod pki;
mod roles;

use crate::cli_support::RunOutput;
use crate::support::{Port, TestNode};
use serde_json::json;

fn new_node() -> TestNode {
    let node = TestNode::new().with_port(Port::Admin).with_port(Port::ZooKeeperTls);
    node.with(json!({"ZooKeeper": {"Words": ["*"]}}))
}

fn check_config(node: &TestNode) -> RunOutput {
    node.run(&["server", "--check", "--config", &node.config_file])
}

/// Starts the node with an empty log, and waits until it serves.
fn restart(node: &mut TestNode) {
    node.stop();
    node.write("log", "");
    let ready = node.restart();
    let listener = format!(" zookeeper-tls={}", node.addr(Port::ZooKeeperTls));
    assert!(ready.ends_with(&listener), "{ready}");
    node.succeed(&["set", "ready", "yes"]);
}
