//! A node that serves ahead of its journal.

use super::support::{files, history_dir, record, value_at, wait_until_recorded};
use crate::cli_support::wait_until;
use crate::incidents::fixtures::ensemble;
use crate::support::TestEnsemble;
use serde_json::json;
use std::fs;
use std::process::Command;
use std::time::Duration;

/// The first node obeys the files of `slow_journal.c`.
fn ensemble_with_slow_journal() -> TestEnsemble {
    let mut ensemble = ensemble(3, json!({"History": {}, "Timeouts": {"DiskMs": 60_000}}));
    let node = &mut ensemble[0];
    node.write("slow_journal.c", include_str!("slow_journal.c"));
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o", "slow_journal.so", "slow_journal.c"]);
    assert!(compiler.current_dir(node.path("")).status().unwrap().success());
    let mut server = node.server_command(&["--config", &node.config_file]);
    server.env("LD_PRELOAD", node.path("slow_journal.so")).current_dir(node.path(""));
    node.spawn_command(server);
    ensemble.wait_until_serving();
    wait_until_recorded(&ensemble[0]);
    ensemble
}

#[test]
#[ignore = "needs time"]
fn status_shows_a_slow_disk_until_it_recovers_and_the_history_keeps_up() {
    let ensemble = ensemble_with_slow_journal();
    let node = &ensemble[0];
    let has_warning = || {
        let revision = record(node, "app", "1");
        assert_eq!(value_at(node, "app", &revision), "1");
        let status = ensemble.succeed(&["status"]);
        status.lines().any(|line| line.contains("n1") && line.contains("slow disk: a flush takes"))
    };
    node.write("slow", "");
    wait_until("the status warns", has_warning);
    fs::remove_file(node.path("slow")).unwrap();
    wait_until("the warning ends", || !has_warning());
}

#[test]
#[ignore = "needs time"]
fn a_node_answers_without_its_journal_but_begins_no_history_ahead_of_it() {
    let mut ensemble = ensemble_with_slow_journal();
    let node = &mut ensemble[0];
    node.write("held", "");
    node.succeed(&["set", "app", "1"]);
    let status = node.status();
    assert!(status.applied > status.durable);
    let dir = history_dir(node);
    fs::remove_dir_all(&dir).unwrap();
    wait_until("the recorder begins again", || dir.join("owner").exists());
    // A recorder that does not wait for the journal creates its log within milliseconds.
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(files(&dir, ""), [dir.join("owner")]);
    node.kill();
    node.restart();
    node.wait_until_serving();
    assert_eq!(node.succeed(&["get", "app"]), "1\n");
}
