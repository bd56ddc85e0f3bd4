//! The same keys need about the same memory, however they have reached a node.

use crate::cli_support::wait_until;
use crate::support::{TestEnsemble, TestNode, key};
use serde_json::json;
use std::fs;
use zabkeeper_client::Operations;

const KEY_COUNT: usize = 16_000;
const VALUE_BYTES: usize = 4000;
const WRITER_COUNT: usize = 16;

fn anonymous_kib(node: &TestNode) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", node.process().child.id())).unwrap();
    let field = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    field.trim().strip_suffix(" kB").unwrap().parse().unwrap()
}

fn write_all_keys(ensemble: &TestEnsemble, nodes: &[usize], byte: u8) {
    std::thread::scope(|scope| {
        for first in 0..WRITER_COUNT {
            let mut client = ensemble.client_of(nodes);
            scope.spawn(move || {
                for number in (first..KEY_COUNT).step_by(WRITER_COUNT) {
                    client
                        .set(&key(&format!("k{number}")), vec![byte; VALUE_BYTES].into())
                        .unwrap();
                }
            });
        }
    });
}

#[test]
#[ignore = "needs time"]
fn neither_a_restart_nor_a_full_copy_leaves_the_memory_of_a_second_tree() {
    let limits = json!({"Limits": {"JournalBytes": 0, "CheckpointBytes": 4 << 20}});
    let mut ensemble = TestEnsemble::builder().config(limits).start();
    let follower = ensemble.others(ensemble.leader())[0];
    let others = ensemble.others(follower);
    write_all_keys(&ensemble, &others, 1);
    ensemble.wait_until_converged();
    // Buffers vary with the speed of the disk, but by far less than a second tree would add.
    let max_kib = anonymous_kib(&ensemble[follower]) + (KEY_COUNT * VALUE_BYTES / 2 / 1024) as u64;

    ensemble.kill(follower);
    ensemble.restart(follower);
    ensemble.wait_until_converged();
    write_all_keys(&ensemble, &others, 2);
    ensemble.wait_until_converged();
    let used_kib = anonymous_kib(&ensemble[follower]);
    assert!(used_kib < max_kib, "{used_kib} KiB after a restart, above {max_kib}");

    ensemble.kill(follower);
    let logged = ensemble[follower].log().len();
    write_all_keys(&ensemble, &others, 3);
    ensemble.restart(follower);
    ensemble.wait_until_converged();
    assert!(ensemble[follower].log()[logged..].contains("snapshot"));
    let used_kib = anonymous_kib(&ensemble[follower]);
    assert!(used_kib < max_kib, "{used_kib} KiB after a full copy, above {max_kib}");
}

#[test]
#[ignore = "needs time"]
fn loading_from_sled_keeps_no_second_copy_in_its_cache() {
    let config = json!({"Storage": "tables", "Limits": {"CheckpointBytes": 4 << 20}});
    let mut ensemble = TestEnsemble::builder().nodes(1).config(config).start();
    write_all_keys(&ensemble, &[0], 1);
    let max_kib = anonymous_kib(&ensemble[0]) + (KEY_COUNT * VALUE_BYTES * 3 / 4 / 1024) as u64;
    ensemble[0].configure(json!({"Storage": "sled"}));
    // The first of these starts changes the engine.
    for _ in 0..2 {
        ensemble.stop_all();
        ensemble.start_all();
        ensemble.wait_until_serving();
    }
    wait_until("the node needs little more than with tables", || {
        anonymous_kib(&ensemble[0]) < max_kib
    });
}
