//! Interruptions, concurrent writes, and the limits of a node.

use super::fixtures::{
    app_content, assert_app_is_as_in, back_up_and_delete_app, create_app, undelete, undelete_args,
};
use crate::cli_support::{closed_pipe, to_run_output, wait_until};
use crate::incidents::fixtures::{ensemble, json_lines, save_backup, zookeeper_client};
use crate::security::{expect_failure, expect_success};
use crate::support::TestNode;
use serde_json::json;
use std::io::Read;
use std::process::{Child, Stdio};
use zabkeeper_zookeeper::client::CreateFlags;

/// Returns after the first batch. The command then stalls within the next two, as soon as its
/// output has filled the pipe.
fn start_stalling_undelete(node: &TestNode, backup: &str) -> Child {
    let mut command = node.command(&undelete_args(node, backup));
    command.args(["--yes", "--overwrite", "--output", "json"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut byte = [0];
    while byte != *b"\n" {
        child.stdout.as_mut().unwrap().read_exact(&mut byte).unwrap();
    }
    child
}

#[test]
#[ignore = "needs time"]
fn repeat_completes_after_the_command_and_the_leader_were_killed() {
    let mut ensemble = ensemble(3, json!({}));
    let leader = ensemble.leader();
    create_app(&ensemble[leader], 7_000);
    let backup = back_up_and_delete_app(&ensemble[leader]);

    let mut killed = start_stalling_undelete(&ensemble[leader], &backup);
    killed.kill().unwrap();
    killed.wait().unwrap();
    let orphaned = start_stalling_undelete(&ensemble[leader], &backup);
    ensemble.kill(leader);
    expect_failure(&to_run_output(&orphaned.wait_with_output().unwrap()), 4, "repeat the command");
    ensemble.restart(leader);
    ensemble.wait_until_serving();
    ensemble.succeed(&["set", "restarted", ""]);
    ensemble.wait_until_converged();

    let follower = &ensemble[ensemble.others(ensemble.leader())[0]];
    assert_eq!(follower.run(&["get", "app/queue"]).exit_code, 1);
    wait_until("it is ready", || follower.http().get("/readyz").status == 200);
    expect_success(undelete(follower, &backup, &["--yes"]));
    assert_app_is_as_in(follower, &backup);
    ensemble.wait_until_converged();
}

#[test]
fn concurrent_writes_survive_and_are_reported() {
    let ensemble = ensemble(1, json!({}));
    let node = &ensemble[0];
    create_app(node, 4_000);
    let backup = back_up_and_delete_app(node);
    node.succeed(&["set", "app/secret", "compared"]);
    let child = start_stalling_undelete(node, &backup);
    let keys = ["/app/queue", "/app/secret"];
    for key in keys {
        node.succeed(&["set", key, "concurrent"]);
    }
    let output = to_run_output(&child.wait_with_output().unwrap());
    expect_failure(&output, 1, "left out 2 keys with a conflict");
    let lines = json_lines(&output.stdout);
    let conflicts = lines.iter().filter(|line| line["action"] == "conflict");
    assert_eq!(conflicts.map(|line| &line["key"]).collect::<Vec<_>>(), keys);
    assert_eq!(keys.map(|key| node.succeed(&["get", key])), ["concurrent\n"; 2]);
    assert_eq!(app_content(&save_backup(node, "after.zkb")).len(), app_content(&backup).len());
}

#[test]
fn closed_output_does_not_stop_the_command() {
    let ensemble = ensemble(1, json!({}));
    let node = &ensemble[0];
    create_app(node, 1_500);
    let backup = back_up_and_delete_app(node);
    let mut command = node.command(&undelete_args(node, &backup));
    assert!(
        command.args(["--yes", "-o", "json"]).stdout(closed_pipe()).status().unwrap().success()
    );
    assert_app_is_as_in(node, &backup);
}

#[test]
#[ignore = "needs time"]
fn large_value_returns_only_within_the_limits_of_the_ensemble() {
    let source = ensemble(1, json!({}));
    create_app(&source[0], 0);
    let mut client = zookeeper_client(&source[0]);
    client.create("/app/large", &vec![7; 8 << 20], CreateFlags::Persistent);
    client.create("/app/medium", &[7; 20_000], CreateFlags::Persistent);
    let backup = back_up_and_delete_app(&source[0]);
    expect_success(undelete(&source[0], &backup, &["--yes"]));
    assert_app_is_as_in(&source[0], &backup);

    let small_values = ensemble(1, json!({"Limits": {"ValueBytes": 10_000}}));
    let output = undelete(&small_values[0], &backup, &["--yes"]);
    expect_failure(&output, 1, "left out 2 keys above the size limit");
    let expected = "too_large  /app/large\ntoo_large  /app/medium\nCreated 6 keys";
    assert!(output.stdout.starts_with(expected), "{output:#?}");

    let small_tree = ensemble(1, json!({"Limits": {"ValueBytes": 8 << 20, "TreeBytes": 8 << 20}}));
    // The keys before the large one have been written by then.
    expect_failure(&undelete(&small_tree[0], &backup, &["--yes"]), 4, "Limits.TreeBytes");
}
