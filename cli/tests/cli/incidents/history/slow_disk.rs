//! A node that serves ahead of its journal.

use super::support::{files, history_dir, record, value_at, wait_until_recorded};
use crate::cli_support::{TestProcess, wait_until};
use crate::incidents::fixtures::ensemble;
use crate::support::{SLOW_JOURNAL, TestEnsemble, filler, key};
use serde_json::json;
use std::fs;
use std::time::Duration;
use zabkeeper_client::Operations;

/// The first node obeys the files of `slow_journal.c`.
fn ensemble_with_slow_journal(node_count: usize, disk_millis: u64) -> TestEnsemble {
    let mut ensemble =
        ensemble(node_count, json!({"History": {}, "Timeouts": {"DiskMs": disk_millis}}));
    ensemble[0].spawn_preloaded(SLOW_JOURNAL);
    ensemble.wait_until_serving();
    wait_until_recorded(&ensemble[0]);
    ensemble
}

#[test]
#[ignore = "needs time"]
fn status_shows_a_slow_disk_until_it_recovers_and_the_history_keeps_up() {
    let ensemble = ensemble_with_slow_journal(3, 60_000);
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
    let mut ensemble = ensemble_with_slow_journal(3, 60_000);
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

#[test]
#[ignore = "needs time"]
fn a_new_segment_may_take_longer_than_the_disk_timeout_but_a_single_write_may_not() {
    // The timeout is just below four slow flushes, so the real disk may stall for almost six seconds.
    let ensemble = ensemble_with_slow_journal(1, 7_900);
    let node = &ensemble[0];
    let mut client = ensemble.client_with_timeout(&[0], Duration::from_secs(60));
    let mut write = || client.set(&key("large"), filler(7, 1_000_000).into_bytes().into()).unwrap();
    for _ in 0..8 {
        write();
    }
    let first_segment = node.newest_segment();
    node.write("slow-flushes", "");
    write();
    assert_ne!(node.newest_segment(), first_segment);
    assert!(!node.log().contains("too slow"), "{}", node.log());

    node.write("held", "");
    let _writer = TestProcess::start(&mut node.command(&["set", "app", "1"]));
    node.wait_for_log(&["too slow"]);
}
