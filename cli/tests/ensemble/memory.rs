//! The same keys need about the same memory, however they have reached a node.

use crate::cli_support::{wait_until, wrap_command};
use crate::support::{Port, TestEnsemble, TestNode, filler, key};
use serde_json::json;
use std::fs;
use std::time::Duration;
use zabkeeper_client::{Client, Operations};

const KEY_COUNT: usize = 16_000;
const VALUE_BYTES: usize = 4000;
const WRITER_COUNT: usize = 16;

/// Without optimisation, sled needs minutes for a full copy on a busy machine.
const SLED_COPY_LIMIT: Duration = Duration::from_mins(10);

/// What sled may add to the peak of a full copy.
pub(crate) const MAX_SLED_KIB: u64 = 64 << 10;

pub(crate) fn status_kib(pid: u32, name: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let field = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap();
    field.trim().strip_suffix(" kB").unwrap().parse().unwrap()
}

fn anonymous_kib(node: &TestNode) -> u64 {
    status_kib(node.process().child.id(), "RssAnon")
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
#[ignore = "needs minutes"]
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
#[ignore = "needs minutes"]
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

#[test]
#[ignore = "needs minutes"]
fn sled_adds_little_memory_to_a_full_copy_of_the_tree() {
    let limits = json!({"Limits": {"JournalBytes": 0, "CheckpointBytes": 4 << 20}});
    let mut ensemble = TestEnsemble::builder().config(limits).start();
    let leader = ensemble.leader();
    let followers = ensemble.others(leader);
    ensemble[followers[1]].configure(json!({"Storage": "sled"}));
    ensemble.restart(followers[1]);
    let rewrite = |ensemble: &TestEnsemble, byte| {
        let mut client = ensemble.client_of(&[leader]);
        for number in 0..750 {
            client
                .set(&key(&format!("k{number}")), filler(byte, 100_000).into_bytes().into())
                .unwrap();
        }
    };
    rewrite(&ensemble, 9);
    let [tables_kib, sled_kib] = [0, 1].map(|round| {
        let follower = followers[round];
        ensemble.converge_within(SLED_COPY_LIMIT);
        ensemble.kill(follower);
        let logged = ensemble[follower].log().len();
        rewrite(&ensemble, round);
        ensemble.restart(follower);
        ensemble.converge_within(SLED_COPY_LIMIT);
        assert!(ensemble[follower].log()[logged..].contains("snapshot"));
        status_kib(ensemble[follower].process().child.id(), "VmHWM")
    });
    println!("{tables_kib} KiB with tables, {sled_kib} KiB with sled");
    assert!(sled_kib < tables_kib + MAX_SLED_KIB);
}

#[test]
fn limit_of_the_tree_leaves_memory_for_the_engine_of_the_existing_data() {
    let mut node = TestNode::new().with_port(Port::Admin);
    let steps = [
        (json!({}), 512 << 20),
        (json!({"Storage": "sled"}), ((1536 - 64) << 20) / 3),
        (json!({"Storage": null}), ((1536 - 64) << 20) / 3),
        (json!({"Limits": {"TreeBytes": 1 << 30}}), 1 << 30),
    ];
    for (settings, expected_bytes) in steps {
        node.configure(settings);
        let server = node.server_command(&["--config", &node.config_file]);
        let script = format!("ulimit -d {} && exec \"$@\"", 1536 << 10);
        node.spawn_command(wrap_command(&["sh", "-c", &script, "sh"], &server));
        node.wait_until_serving();
        assert_eq!(node.metric("state_memory_limit_bytes"), expected_bytes);
    }
    assert!(!node.log().contains("the stored data needs"));
}

#[test]
fn node_whose_data_exceeds_its_limit_warns_and_serves_reads_and_deletes() {
    let settings = json!({"Storage": "sled", "Limits": {"CheckpointEntries": 1}});
    let mut node = TestNode::new().with_port(Port::Admin).with(settings).start();
    let mut client = Client::open(node.client_options(&node.endpoint)).unwrap();
    for name in ["large", "other"] {
        client.set(&key(name), vec![b'x'; 600_000].into()).unwrap();
    }
    let checkpoint_count = node.metric("disk_checkpoints_total");
    // The next checkpoint may have begun before the write.
    wait_until("a checkpoint has the values", || {
        node.succeed(&["set", "small", "1"]);
        node.metric("disk_checkpoints_total") > checkpoint_count + 1
    });
    node.configure(json!({"Limits": {"TreeBytes": 1 << 20}}));
    node.restart();
    node.wait_for_log(&["the stored data needs", "Limits.TreeBytes is 1048576"]);
    assert_eq!(node.succeed(&["get", "large"]).len(), 600_001);
    assert_ne!(node.run(&["set", "new", "1"]).exit_code, 0);
    node.succeed(&["delete", "large"]);
    wait_until("writes are accepted", || node.run(&["set", "new", "1"]).exit_code == 0);
}
