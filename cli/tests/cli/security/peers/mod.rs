//! TLS between nodes, and authenticated votes.

mod members;
mod migration;
mod outsider;
mod votes;

use crate::cli_support::wait_until;
use crate::support::{Port, TestEnsemble, TestNode, key};
use std::time::Duration;
use zabkeeper_client::{Operations, RoleStatus};
use zabkeeper_core::types::NodeId;

const N1: usize = 0;
const N2: usize = 1;
const N3: usize = 2;
/// Not a member.
const N9: usize = 8;
const FOUNDERS: [usize; 3] = [N1, N2, N3];

fn id_of(node: usize) -> NodeId {
    NodeId::new(node as u32 + 1)
}

/// Without a mode, the nodes have no TLS.
fn start_ensemble(mode: Option<&'static str>) -> TestEnsemble {
    let builder = TestEnsemble::builder().port(Port::Admin);
    match mode {
        Some(mode) => builder.tls(mode).start(),
        None => builder.start(),
    }
}

/// Waits until a write through each of these nodes has succeeded.
fn wait_for_writes(ensemble: &TestEnsemble, nodes: &[usize]) {
    for &node in nodes {
        wait_until(&format!("{} serves", id_of(node)), || {
            let mut client = ensemble.client_with_timeout(&[node], Duration::from_secs(2));
            client.set(&key("key"), b"value".as_slice().into()).is_ok()
        });
    }
}

fn move_leader(ensemble: &TestEnsemble, node: usize) {
    ensemble[node].succeed(&["leader", "move", &id_of(node).to_string()]);
    wait_for_writes(ensemble, &FOUNDERS);
    assert_eq!(ensemble[node].status().role, RoleStatus::Leading { established: true });
}

/// Runs `action`, and waits until it has increased a metric.
fn expect_count(node: &TestNode, name: &str, action: impl FnOnce()) {
    let before = node.metric(name);
    action();
    wait_until(&format!("{name} grows"), || node.metric(name) > before);
}
