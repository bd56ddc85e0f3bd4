//! `undelete` and `history` on a node whose history lacks changes.

use crate::cli_support::{run_with_input, to_run_output, wait_until};
use crate::incidents::fixtures::{ensemble, restored_ensemble, save_backup, zookeeper_client};
use crate::incidents::history::support::{run_on, wait_until_recorded};
use crate::security::{expect_failure, expect_success, path_str};
use crate::support::{Port, TestEnsemble, filler, key};
use crate::zookeeper_client::ZkClient;
use serde_json::json;
use std::time::Duration;
use std::{fs, thread};
use zabkeeper_client::Operations;
use zabkeeper_server::recorder::History;
use zabkeeper_zookeeper::client::Request;

/// Longer than the pause that separates the deletions of different senders.
const PAUSE_BETWEEN_RUNS: Duration = Duration::from_millis(2_100);

fn delete(client: &mut ZkClient, path: &str) {
    client.call(&Request::Delete { path: path.into(), version: -1 });
}

/// Returns three nodes that soon forget their log, the leader, and a follower.
fn forgetful_ensemble() -> (TestEnsemble, usize, usize) {
    let limits = json!({"RetainBytes": 65536, "CheckpointBytes": 1 << 20, "JournalBytes": 0});
    let ensemble = ensemble(3, json!({"History": {}, "Limits": limits}));
    wait_until_all_have_recorded(&ensemble);
    let leader = ensemble.leader();
    let follower = ensemble.others(leader)[0];
    (ensemble, leader, follower)
}

fn wait_until_all_have_recorded(ensemble: &TestEnsemble) -> String {
    ensemble.wait_until_converged();
    for node in ensemble.members() {
        wait_until_recorded(&ensemble[node]);
    }
    ensemble[0].status().revision.get().to_string()
}

fn return_with_full_copy(ensemble: &mut TestEnsemble, follower: usize) {
    let mut client = ensemble.client_of(&[ensemble.leader()]);
    for number in 0..30 {
        client.set(&key("filler"), filler(number, 1 << 20).into_bytes().into()).unwrap();
    }
    ensemble.restart(follower);
    let dir = ensemble[follower].data_dir().join("history");
    wait_until("the history has a gap", || History::open(&dir).unwrap().ranges().len() == 2);
    wait_until_all_have_recorded(ensemble);
}

#[test]
#[ignore = "needs time"]
fn a_deletion_that_the_history_lacks_is_neither_denied_nor_replaced_by_an_earlier_one() {
    let (mut ensemble, intact, away) = forgetful_ensemble();
    ensemble.succeed(&["set", "app/db", "old"]);
    let old = wait_until_all_have_recorded(&ensemble);
    ensemble.succeed(&["delete", "app/db"]);
    ensemble.succeed(&["set", "app/db", "latest"]);
    let latest = wait_until_all_have_recorded(&ensemble);
    ensemble[away].stop();
    ensemble[intact].succeed(&["delete", "app/db"]);
    let remedy =
        format!("another node, or accept the state before these deletions with --at {old}");

    // The history of the stopped node ends early.
    let dir = ensemble[away].data_dir().join("history");
    let from_stopped = ["undelete", "app", "--yes", "--from", path_str(&dir)];
    expect_failure(&run_on(&ensemble[intact], &from_stopped), 2, &remedy);
    expect_success(run_on(&ensemble[away], &["history", "app"]));

    return_with_full_copy(&mut ensemble, away);
    let node = &ensemble[away];
    expect_failure(&run_on(node, &["undelete", "app", "--yes"]), 2, &remedy);
    let next = (node.status().revision.get() + 1).to_string();
    expect_success(run_on(node, &["history", "filler", "--since", &next]));
    assert_eq!(node.run(&["get", "app/db"]).exit_code, 1);
    let history = run_on(node, &["history", "app/db", "--since", &latest]);
    assert!(history.exit_code == 2 && history.stdout.contains("create"), "{history:#?}");
    assert!(history.stderr.contains("another node"), "{history:#?}");
    let in_gap = (latest.parse::<u64>().unwrap() + 5).to_string();
    for period in [&["--since", &in_gap][..], &["--since", &in_gap, "--until", &in_gap]] {
        expect_failure(&run_on(node, &[&["history", "app"], period].concat()), 2, "has a gap");
    }
    expect_success(run_on(node, &["history", "app", "--until", &latest]));
    assert!(expect_success(run_on(node, &["undelete", "app", "--at", &old])).contains("/app/db"));

    expect_success(run_on(&ensemble[intact], &["undelete", "app", "--yes"]));
    assert_eq!(node.succeed(&["get", "app/db"]), "latest\n");

    // The gap does not matter to later changes.
    let after_gap = history.stderr.trim_end().rsplit(' ').next().unwrap();
    node.succeed(&["set", "app/db", "newest"]);
    thread::sleep(PAUSE_BETWEEN_RUNS);
    node.succeed(&["delete", "app/db"]);
    wait_until_all_have_recorded(&ensemble);
    let later = expect_success(run_on(node, &["history", "app", "--since", after_gap]));
    assert!(later.contains("delete"), "{later}");
    expect_success(run_on(node, &["undelete", "app", "--yes"]));
    assert_eq!(node.succeed(&["get", "app/db"]), "newest\n");
}

#[test]
#[ignore = "needs time"]
fn a_run_that_may_have_begun_in_a_gap_is_refused() {
    let (mut ensemble, intact, away) = forgetful_ensemble();
    ensemble.succeed(&["set", "app/a", "1"]);
    ensemble.succeed(&["set", "app/b", "2"]);
    wait_until_all_have_recorded(&ensemble);
    ensemble[away].stop();
    let mut client = zookeeper_client(&ensemble[intact]);
    delete(&mut client, "/app/a");
    return_with_full_copy(&mut ensemble, away);
    delete(&mut client, "/app/b");
    wait_until_all_have_recorded(&ensemble);
    let output = run_on(&ensemble[away], &["undelete", "app", "--yes"]);
    expect_failure(&output, 2, "may have begun earlier");
    assert_eq!(ensemble.succeed(&["list", "app"]), "");
}

#[test]
fn a_run_that_may_have_begun_before_the_history_is_refused() {
    let mut ensemble = ensemble(1, json!({}));
    let node = &mut ensemble[0];
    for name in ["app/a", "app/b", "intact/a"] {
        node.succeed(&["set", name, "1"]);
    }
    let mut client = zookeeper_client(node);
    delete(&mut client, "/app/a");
    node.stop();
    node.configure(json!({"History": {}}));
    node.restart();
    node.wait_until_serving();
    wait_until_recorded(node);
    let mut client = client.resume_at(node.addr(Port::ZooKeeper)).unwrap();
    delete(&mut client, "/app/b");
    delete(&mut client, "/intact/a");
    wait_until_recorded(node);
    expect_failure(&run_on(node, &["undelete", "app"]), 2, "may have begun earlier");
    assert!(expect_success(run_on(node, &["undelete", "intact"])).contains("/intact/a"));
}

#[test]
fn a_restored_ensemble_uses_its_own_history_at_once_and_an_earlier_one_only_with_at() {
    let original = ensemble(1, json!({"History": {}}));
    wait_until_recorded(&original[0]);
    for name in ["app/kept", "app/gone", "old"] {
        original.succeed(&["set", name, "1"]);
    }
    original.succeed(&["delete", "app/gone"]);
    let before = wait_until_recorded(&original[0]);
    original.succeed(&["delete", "old"]);
    wait_until_recorded(&original[0]);
    let restored = restored_ensemble(&save_backup(&original[0], "backup"), json!({"History": {}}));
    let node = &restored[0];
    wait_until_recorded(node);
    node.succeed(&["delete", "app/kept"]);
    expect_success(run_on(node, &["undelete", "app", "--yes"]));
    assert_eq!(node.succeed(&["get", "app/kept"]), "1\n");

    let dir = original[0].data_dir().join("history");
    let from_original = ["undelete", "old", "--yes", "--from", path_str(&dir)];
    expect_failure(&run_on(node, &from_original), 2, &format!("--at {before}"));
    expect_success(run_on(node, &[&from_original[..], &["--at", &before]].concat()));
}

#[test]
fn neither_writes_during_the_command_nor_a_slow_clock_make_the_history_incomplete() {
    let mut ensemble = ensemble(1, json!({"History": {}}));
    // The times of entries never go back, so the node needs a new log.
    ensemble[0].stop();
    fs::remove_dir_all(ensemble[0].data_dir()).unwrap();
    ensemble[0].spawn_preloaded(include_str!("slow_clock.c"));
    let node = &ensemble[0];
    node.wait_until_serving();
    wait_until_recorded(node);
    node.succeed(&["set", "app", "1"]);
    node.succeed(&["delete", "app"]);
    wait_until_recorded(node);
    let mut client = ensemble.client();
    let mut command = node.command(&["undelete", "app", "--yes", "--config", &node.config_file]);
    let undelete = thread::spawn(move || to_run_output(&run_with_input(&mut command, b"")));
    while !undelete.is_finished() {
        client.set(&key("busy"), vec![1].into()).unwrap();
    }
    expect_success(undelete.join().unwrap());
}
