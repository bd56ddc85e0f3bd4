//! `--at` and `--from` of `get`, `export` and `backup`.

use super::support::{
    changes, files, history_dir, record, recording, recording_ensemble, run_on, value_at,
    wait_until_recorded, wait_until_recorded_in,
};
use crate::cli_support::{DevEnsemble, run, wait_until};
use crate::incidents::fixtures::{ensemble, restored_ensemble, save_backup, zookeeper_client};
use crate::security::{expect_failure, expect_success, path_str};
use crate::zookeeper::acls::{create, unreadable};
use crate::zookeeper::takeover::machine::{machines, run_all};
use jiff::Timestamp;
use serde_json::json;
use std::fs;
use zabkeeper_zookeeper::client::CreateFlags;

#[test]
fn a_point_is_a_revision_a_zxid_a_time_or_an_age() {
    let mut ensemble = recording_ensemble();
    let node = &mut ensemble[0];
    let first = record(node, "limit", "4");
    assert_eq!(value_at(node, "limit", &first), "4");
    record(node, "limit", "8");
    assert_eq!(value_at(node, "limit", &format!("{:#x}", first.parse::<u64>().unwrap())), "4");
    let raised_ms = changes(node, "limit")[1]["time_ms"].as_i64().unwrap();
    for (millis, value) in [(raised_ms - 1, "4"), (raised_ms, "8")] {
        let time = Timestamp::from_millisecond(millis).unwrap();
        let time = time.display_with_offset(jiff::tz::offset(2)).to_string();
        assert_eq!(value_at(node, "limit", &time), value);
    }
    // An idle node knows that nothing has changed, but a stopped one does not.
    let just_now = ["get", "limit", "--at", "1ms"];
    wait_until("the idle time is recorded", || run_on(node, &just_now).stdout == "8\n");
    node.stop();
    assert_eq!(value_at(node, "limit", &first), "4");
    expect_failure(&run_on(node, &just_now), 1, "was not recorded; the history has revisions");
}

#[test]
#[ignore = "needs time"]
fn protected_and_large_values_are_read_saved_and_restored() {
    let ensemble = recording_ensemble();
    let node = &ensemble[0];
    let large = "x".repeat(8 << 20);
    let mut client = zookeeper_client(node);
    client.create("/large", large.as_bytes(), CreateFlags::Persistent);
    create(&mut client, "/secret", unreadable(), CreateFlags::Persistent);
    let before = wait_until_recorded(node);
    node.succeed(&["delete", "secret"]);
    record(node, "large", "small");

    assert!(value_at(node, "large", &before) == large);
    assert_eq!(value_at(node, "secret", &before), "data");
    let table = expect_success(run_on(node, &["history", "large", "--values"]));
    assert!(table.contains("x\"... (8388608 bytes) -> \"small\"") && table.len() < 2000);
    let dir = history_dir(node);
    let export = node.succeed(&["export", "--at", &before, "--from", path_str(&dir)]);
    assert!(export.contains(&large) && export.contains("\"has_acl\":true"));

    let backup = node.path("before.zkb").display().to_string();
    expect_success(run_on(node, &["backup", &backup, "--at", &before]));
    assert_eq!(node.succeed(&["get", "secret", "--from", &backup]), "data\n");
    let restored = restored_ensemble(&backup, recording());
    let start = wait_until_recorded(&restored[0]);
    record(&restored[0], "large", "again");
    assert!(value_at(&restored[0], "large", &start) == large);
    assert!(changes(&restored[0], "large")[0]["old"]["value"] == large);
}

/// Both the node and its recorder lock their directory.
#[test]
fn history_can_be_in_the_data_directory_itself() {
    let mut ensemble = recording_ensemble();
    let node = &mut ensemble[0];
    node.stop();
    node.configure(json!({"History": {"Dir": "data"}}));
    node.restart();
    node.succeed(&["set", "color", "red"]);
    let revision = wait_until_recorded_in(node, &node.data_dir());
    assert_eq!(value_at(node, "color", &revision), "red");
}

#[test]
fn the_history_before_a_restore_is_set_aside_and_never_mixed() {
    let mut ensemble = ensemble(1, json!({"History": {"Dir": "elsewhere"}}));
    let node = &mut ensemble[0];
    let dir = node.path("elsewhere");
    let backup = save_backup(node, "old.zkb");
    node.succeed(&["set", "lost", "1"]);
    let lost = wait_until_recorded_in(node, &dir);
    node.stop();
    fs::remove_dir_all(node.data_dir()).unwrap();
    node.restore(backup);
    node.restart();
    node.wait_for_log(&["moved the history of an earlier ensemble"]);
    let restored = wait_until_recorded_in(node, &dir);
    expect_failure(&run_on(node, &["get", "lost", "--at", &lost]), 1, "was not recorded");
    let earlier = files(&dir, "").into_iter().find(|path| path.is_dir()).unwrap();
    assert_eq!(node.succeed(&["get", "lost", "--at", &lost, "--from", path_str(&earlier)]), "1\n");

    // `rsync` without `--delete` leaves the files of both in one directory.
    node.pause();
    for file in files(&earlier, "") {
        fs::copy(&file, dir.join(file.file_name().unwrap())).unwrap();
    }
    expect_failure(&run_on(node, &["history", "lost"]), 2, "belongs to another ensemble");
    node.resume();
    wait_until("the node has separated them again", || {
        run_on(node, &["get", "started", "--at", &restored]).exit_code == 0
    });
    node.configure(json!({"History": {"Hours": 0}}));
    node.restart();
    wait_until("both histories are deleted", || files(&dir, "") == [dir.join("owner")]);
}

#[test]
fn a_node_that_runs_from_zoo_cfg_records_and_can_be_reverted() {
    let mut machines = machines::<1>();
    run_all(&mut machines, 1);
    let node = &machines[0].node;
    let dir = node.path("zabkeeper/history");
    wait_until_recorded_in(node, &dir);
    zookeeper_client(node).create("/app", b"1", CreateFlags::Persistent);
    let created = wait_until_recorded_in(node, &dir);
    assert_eq!(value_at(node, "app", &created), "1");
    assert!(expect_success(run_on(node, &["history", "app"])).contains("create  /app  session"));
    assert!(expect_success(run_on(node, &["export", "--at", &created])).contains("/app"));
    expect_success(run_on(node, &["backup", "/dev/null", "--at", &created]));

    machines[0].node.stop();
    machines[0].succeed(&["zookeeper", "revert"]);
    assert!(!dir.exists());
    machines[0].set(json!({"History": {"Dir": "elsewhere"}}));
    run_all(&mut machines, 1);
    let node = &machines[0].node;
    let taken_over = wait_until_recorded_in(node, &node.path("elsewhere"));
    assert_eq!(value_at(node, "app", &taken_over), "1");
}

#[test]
fn the_nodes_of_dev_record() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let revision = dev.run_json(&["set", "answer", "42"])["revision"].to_string();
    let config = dev.ready_event["nodes"][0]["config"].as_str().unwrap();
    let args = ["get", "answer", "--at", &revision, "--config", config];
    wait_until("the write is recorded", || run(&args).stdout == "42\n");
}
