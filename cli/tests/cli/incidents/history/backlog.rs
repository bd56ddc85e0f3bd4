//! A history that falls behind the journal.

use super::support::{files, history_dir, record, run_on, value_at, wait_until_recorded};
use crate::cli_support::{wait_until, wrap_command};
use crate::incidents::fixtures::ensemble;
use crate::security::expect_success;
use crate::support::flood::{BUSY_JOURNAL, flood_until};
use crate::support::{Port, SLOW_JOURNAL, TestEnsemble, TestNode};
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::{Value, json};
use std::fs;
use zabkeeper_server::recorder::History;

const MIB: u64 = 1 << 20;

fn preloaded_node(settings: Value, source: &str) -> TestEnsemble {
    let mut ensemble = ensemble(1, settings);
    ensemble[0].spawn_preloaded(source);
    ensemble.wait_until_serving();
    wait_until_recorded(&ensemble[0]);
    ensemble
}

fn node_with_hung_history(history_bytes: u64) -> TestEnsemble {
    // Followers need no old segments, so all of them are kept for the history.
    let settings = json!({"History": {"Bytes": history_bytes}, "Limits": {"JournalBytes": 0}});
    let ensemble = preloaded_node(settings, SLOW_JOURNAL);
    record(&ensemble[0], "app", "first");
    ensemble[0].write("history-held", "");
    ensemble
}

fn resume_history(node: &mut TestNode) {
    fs::remove_file(node.path("history-held")).unwrap();
}

fn range_count(node: &TestNode) -> usize {
    History::open(&history_dir(node)).unwrap().ranges().len()
}

/// Changes and deletes the key `app` amid `bytes` of large values.
fn delete_amid_large_values(ensemble: &TestEnsemble, bytes: u64, mut observe: impl FnMut()) {
    let mut is_deleted = false;
    flood_until(ensemble, |written_bytes| {
        observe();
        if !is_deleted && written_bytes > bytes / 2 {
            ensemble.succeed(&["set", "app", "latest"]);
            ensemble.succeed(&["delete", "app"]);
            is_deleted = true;
        }
        written_bytes > bytes
    });
}

fn check_whole_history(node: &TestNode) {
    wait_until_recorded(node);
    assert_eq!((range_count(node), node.metric("history_gaps_total")), (1, 0));
    // This needs no further write.
    wait_until("the journal frees what it has kept", || node.segment_bytes("past-") <= 48 * MIB);
    expect_success(run_on(node, &["undelete", "app", "--yes"]));
    assert_eq!(node.succeed(&["get", "app"]), "latest\n");
}

fn check_history_after_hang(end_hang: fn(&mut TestNode)) {
    let mut ensemble = node_with_hung_history(400 * MIB);
    delete_amid_large_values(&ensemble, 220 * MIB, || {});
    let node = &mut ensemble[0];
    assert!(node.segment_bytes("past-") > 100 * MIB);
    end_hang(node);
    node.wait_until_serving();
    check_whole_history(node);
}

#[test]
#[ignore = "needs time"]
fn history_that_has_hung_catches_up() {
    check_history_after_hang(resume_history);
}

#[test]
#[ignore = "needs minutes"]
fn history_that_has_hung_catches_up_after_a_crash() {
    check_history_after_hang(|node| {
        node.kill();
        node.restart();
    });
}

#[test]
#[ignore = "needs minutes"]
fn history_that_has_hung_catches_up_after_a_stop() {
    check_history_after_hang(|node| {
        node.stop();
        node.restart();
    });
}

#[test]
#[ignore = "needs time"]
fn journal_keeps_no_more_than_the_history_may_have() {
    let mut ensemble = node_with_hung_history(64 * MIB);
    flood_until(&ensemble, |bytes| bytes > 200 * MIB);
    let node = &mut ensemble[0];
    wait_until("the oldest segments are gone", || node.segment_bytes("past-") <= 64 * MIB);
    resume_history(node);
    node.wait_for_log(&["so there will be a gap"]);
    assert_eq!(value_at(node, "app", &record(node, "app", "later")), "later");
    wait_until("nothing is kept", || node.segment_bytes("past-") == 0);
}

#[test]
#[ignore = "needs mounts"]
fn hung_history_that_fills_a_small_disk_makes_the_node_refuse_no_write() {
    let settings = json!({"History": {}, "Limits": {"FreeBytes": 64 * MIB}});
    let mut ensemble = TestEnsemble::builder().nodes(1).port(Port::Admin).config(settings).build();
    let node = &mut ensemble[0];
    let server = node.preloaded_command(SLOW_JOURNAL);
    let script = "mkdir data; mount -t tmpfs -o size=1200m,mode=700 tmpfs data; exec \"$@\"";
    let mut server = wrap_command(&["unshare", "--mount", "sh", "-ec", script, "sh"], &server);
    server.current_dir(node.path(""));
    node.spawn_command(server);
    ensemble.wait_until_serving();
    let node = &ensemble[0];
    flood_until(&ensemble, |_| node.metric("history_size_bytes") > 560 * MIB);
    node.write("history-held", "");
    flood_until(&ensemble, |bytes| bytes > 600 * MIB);
    assert!(!node.log().contains("space is short for"));
}

#[test]
#[ignore = "needs time"]
fn limit_of_the_journal_applies_unless_the_history_is_known_to_share_its_disk() {
    let settings = json!({"History": {"Dir": "history"}, "Limits": {"JournalBytes": 16 * MIB}});
    let mut ensemble = TestEnsemble::builder().nodes(1).config(settings).build();
    fs::create_dir(ensemble[0].path("history")).unwrap();
    mkfifoat(CWD, ensemble[0].path("history/owner"), Mode::RWXU).unwrap();
    ensemble.start_all();
    ensemble.wait_until_serving();
    flood_until(&ensemble, |bytes| bytes > 150 * MIB);
    wait_until("the oldest segments are gone", || ensemble[0].segment_bytes("past-") <= 24 * MIB);
}

#[test]
#[ignore = "needs minutes"]
fn saturated_journal_causes_neither_a_gap_nor_a_long_log() {
    let ensemble = preloaded_node(json!({"History": {"Bytes": 1000 * MIB}}), BUSY_JOURNAL);
    let node = &ensemble[0];
    let mut longest_log_bytes = 0;
    delete_amid_large_values(&ensemble, 700 * MIB, || {
        longest_log_bytes = longest_log_bytes.max(node.segment_bytes("journal-"));
    });
    // The bound is the sum of the two rows for the journal in the decision record.
    assert!(longest_log_bytes <= (104 + 224) * MIB, "{longest_log_bytes}");
    assert!(files(&history_dir(node), ".zkb").len() > 1, "new pairs begin under load");
    check_whole_history(node);
}
