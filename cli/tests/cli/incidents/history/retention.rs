//! The limits for the size and the age of the history.

use super::support::{
    begin_next_pair, files, history_dir, record, recording_ensemble, run_on, set_age, value_at,
    wait_until_recorded,
};
use crate::cli_support::wait_until;
use crate::incidents::fixtures::ensemble;
use crate::security::expect_failure;
use crate::support::{filler, key};
use serde_json::json;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;
use zabkeeper_client::Operations;

const MAX_BYTES: u64 = 1 << 20;

/// Reads the newest files first, so that a deleted file is not counted together with the bytes that
/// took its place.
fn total_bytes(dir: &Path) -> u64 {
    files(dir, "").iter().rev().filter_map(|file| file.metadata().ok()).map(|it| it.len()).sum()
}

#[test]
fn the_directory_never_exceeds_its_size_and_keeps_the_latest_changes() {
    let ensemble = ensemble(1, json!({"History": {"Bytes": MAX_BYTES}}));
    let node = &ensemble[0];
    let first = wait_until_recorded(node);
    let value = |number: usize| filler(number, 100_000);
    let revisions: Vec<_> = std::thread::scope(|scope| {
        let dir = history_dir(node);
        let (_writing, done) = channel::<()>();
        scope.spawn(move || {
            let timeout = RecvTimeoutError::Timeout;
            while done.recv_timeout(Duration::from_millis(1)) == Err(timeout) {
                assert!(total_bytes(&dir) <= MAX_BYTES);
            }
        });
        (0..25).map(|number| record(node, "key", &value(number))).collect()
    });
    assert!(value_at(node, "key", &revisions[23]) == value(23));
    expect_failure(&run_on(node, &["get", "started", "--at", &first]), 1, "was not recorded");
    assert_eq!(node.metric("history_gaps_total"), 0);
    assert!((MAX_BYTES / 4..=MAX_BYTES).contains(&node.metric("history_size_bytes")));
    wait_until("nothing lags", || node.metric("history_lag_entries") == 0);
    assert!(node.metric("history_oldest_seconds") > 0);
}

#[test]
fn recording_pauses_while_the_data_is_too_large_and_then_catches_up() {
    let ensemble = ensemble(1, json!({"History": {"Bytes": MAX_BYTES}}));
    let node = &ensemble[0];
    wait_until_recorded(node);
    let written =
        ensemble.client().set(&key("large"), filler(0, 300_000).into_bytes().into()).unwrap();
    let warning = "raise History.Bytes to more than 120";
    node.wait_for_log(&[warning]);
    wait_until("the console warns", || node.http().get("/v1/history").text().contains(warning));
    wait_until("the metric shows it", || node.metric("history_recording") == 0);
    record(node, "large", "small");
    assert_eq!(value_at(node, "large", &written.revision.get().to_string()).len(), 300_000);
}

#[test]
fn a_deleted_value_leaves_the_files_of_an_idle_node_in_time() {
    let ensemble = recording_ensemble();
    let node = &ensemble[0];
    let dir = history_dir(node);
    let has_marker = || {
        let mut contents = files(&dir, "").into_iter().filter_map(|file| fs::read(file).ok());
        contents.any(|bytes| String::from_utf8_lossy(&bytes).contains("hunter2"))
    };
    record(node, "password", "hunter2");
    node.succeed(&["delete", "password"]);
    let deleted = wait_until_recorded(node);
    begin_next_pair(node);
    assert!(has_marker());
    assert_eq!(dir.metadata().unwrap().mode() & 0o777, 0o700);
    assert!(files(&dir, "").iter().all(|file| file.metadata().unwrap().mode() & 0o777 == 0o600));

    set_age(&files(&dir, ".zkl")[0], 24);
    wait_until("the value is gone", || !has_marker());
    assert_eq!(value_at(node, "started", &deleted), "");
}

#[test]
fn files_without_a_setting_cause_a_warning_and_zero_hours_deletes_only_them() {
    let mut ensemble = recording_ensemble();
    let node = &mut ensemble[0];
    let dir = history_dir(node);
    fs::write(dir.join("20270105.zkb"), "a user's backup").unwrap();
    node.configure(json!({"History": null}));
    node.restart();
    node.wait_for_log(&["still has old values", "set History.Hours to 0"]);
    node.configure(json!({"History": {"Hours": 0}}));
    node.restart();
    wait_until("the history is gone", || {
        files(&dir, "") == ["20270105.zkb", "owner"].map(|it| dir.join(it))
    });
    expect_failure(&run_on(node, &["history", "started"]), 1, "has no history");
}
