//! The preview, the options, and bad input.

use super::fixtures::{back_up_and_delete_app, post_undelete, read_token, undelete};
use crate::cli_support::wait_until;
use crate::incidents::fixtures::{ensemble, json_lines, restored_ensemble, zookeeper_client};
use crate::security::{expect_failure, expect_success};
use serde_json::json;
use std::fs;
use zabkeeper_zookeeper::client::CreateFlags;

#[test]
fn preview_changes_nothing_and_existing_keys_change_only_with_overwrite() {
    let ensemble = ensemble(1, json!({}));
    let node = &ensemble[0];
    node.succeed(&["set", "app/limit", "4"]);
    node.succeed(&["set", "app/name", "old"]);
    zookeeper_client(node).create("/app/lock", b"", CreateFlags::Ephemeral);
    let backup = back_up_and_delete_app(node);
    node.succeed(&["set", "app/limit", "8"]);
    node.succeed(&["set", "app/new", "stays"]);

    let preview = expect_success(undelete(node, &backup, &[]));
    let start = "counter    /app\nkeep       /app/limit\nskip       /app/lock\n\
                 create     /app/name\nWould create 1 key as of revision ";
    assert!(preview.starts_with(start) && !preview.contains("another ensemble"), "{preview}");
    assert!(
        preview.ends_with("Nothing was changed. To proceed, repeat with --yes.\n"),
        "{preview}"
    );
    let lines =
        json_lines(&expect_success(undelete(node, &backup, &["--overwrite", "-o", "json"])));
    assert_eq!(lines[1], json!({"key": "/app/limit", "action": "overwrite", "reason": null}));
    let counts = ["created", "overwritten", "counters", "kept", "skipped"].map(|it| &lines[4][it]);
    assert_eq!(counts, [1, 1, 1, 0, 1]);
    assert_eq!(node.run(&["get", "app/name"]).exit_code, 1);

    let values = || ["app/limit", "app/name", "app/new"].map(|key| node.succeed(&["get", key]));
    expect_success(undelete(node, &backup, &["--yes"]));
    assert_eq!(values(), ["8\n", "old\n", "stays\n"]);
    let summary = expect_success(undelete(node, &backup, &["--yes", "--overwrite"]));
    assert!(summary.starts_with("Created 0 keys") && summary.contains("Overwrote 1 key."));
    assert_eq!(values(), ["4\n", "old\n", "stays\n"]);
    assert_eq!(node.run(&["get", "app/lock"]).exit_code, 1);
}

#[test]
fn age_is_reported_as_the_revision_to_repeat_with() {
    let ensemble = ensemble(1, json!({"History": {"Hours": 1}}));
    let node = &ensemble[0];
    node.succeed(&["set", "app", "1"]);
    let advice = format!("repeat with --at {}", node.status().revision.get());
    let args = ["undelete", "app", "--at", "1ms", "--config", &node.config_file, "--yes"];
    wait_until("the preview names it", || node.run(&args[..6]).stdout.contains(&advice));
    wait_until("the run names it", || node.run(&args).stderr.contains(&advice));
}

#[test]
fn bad_input_gets_its_exit_code_and_changes_nothing() {
    let ensemble = ensemble(1, json!({}));
    let node = &ensemble[0];
    node.succeed(&["set", "app", "1"]);
    let backup = back_up_and_delete_app(node);
    let damaged = node.path("damaged.zkb").display().to_string();
    let bytes = fs::read(&backup).unwrap();
    fs::write(&damaged, &bytes[..bytes.len() - 1]).unwrap();
    for (args, exit_code, message) in [
        (&["app"][..], 2, "--at"),
        (&["", "--from", &backup], 2, "empty"),
        (&["app", "--from", &backup, "--at", "1h"], 2, "--at"),
        (&["app", "--at", "2027-01-05T09:30:00"], 2, "offset"),
        (&["app", "--from", &damaged], 2, "damaged.zkb"),
        (&["app", "--at", "1h"], 1, "History"),
        (&["other", "--from", &backup], 1, "/other did not exist at revision"),
    ] {
        let output =
            node.run(&[&["undelete", "--yes", "--config", &node.config_file], args].concat());
        expect_failure(&output, exit_code, message);
    }
    assert_eq!(node.run(&["get", "app"]).exit_code, 1);
}

#[test]
fn ensemble_of_an_earlier_release_must_raise_its_feature_level() {
    let old_backup = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compat/0.3.0/backup.zkb");
    let ensemble = restored_ensemble(old_backup, json!({}));
    let node = &ensemble[0];
    node.succeed(&["set", "app", "1"]);
    let backup = back_up_and_delete_app(node);
    expect_failure(&undelete(node, &backup, &["--yes"]), 1, "has level 4");
    let http = node.http().with_token(&read_token(node));
    post_undelete(&http).expect(409);
    node.succeed(&["upgrade", "--raise"]);
    expect_success(undelete(node, &backup, &["--yes"]));
    assert_eq!(node.succeed(&["get", "app"]), "1\n");
}
