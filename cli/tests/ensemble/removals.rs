//! Tests that removed nodes exit, even if they or the leader were down during the change.

use crate::cli_support::wait_until;
use crate::operator::{CountingWriter, member_names, run_admin, run_admin_ok};
use crate::support::{TestEnsemble, TestNode};
use std::time::Duration;
use std::{fs, thread};

/// Runs a command that changes the members, and kills the leader after `delay_ms` milliseconds.
/// Restarts the leader once the command has succeeded.
fn kill_leader_during_change(ensemble: &mut TestEnsemble, command: &[&str], delay_ms: u64) {
    let endpoints = ensemble.endpoints();
    let leader = ensemble.leader();
    thread::scope(|scope| {
        scope.spawn(|| run_admin_ok(&endpoints, command));
        thread::sleep(Duration::from_millis(delay_ms));
        ensemble.kill(leader);
    });
    ensemble.restart(leader);
}

#[test]
#[ignore = "needs time"]
fn killing_the_leader_during_a_change_loses_nothing() {
    let mut ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoints();
    // For a longer test, `ZABKEEPER_KILLS` sets a number of additional rounds with random delays.
    let rounds = std::env::var("ZABKEEPER_KILLS").map_or(0, |rounds| rounds.parse().unwrap());
    let random_delays = (0..rounds).map(|_| rand::random::<u64>() % 200);
    for delay_ms in [0, 5, 20, 60].into_iter().chain(random_delays) {
        let writer = CountingWriter::start(ensemble.client());
        let mut new = [TestNode::new(), TestNode::new()];
        for node in &mut new {
            node.spawn_joining(&endpoints);
        }
        kill_leader_during_change(
            &mut ensemble,
            &["member", "add", &new[0].endpoint, &new[1].endpoint],
            delay_ms,
        );
        let all_members = member_names(&endpoints);
        assert_eq!(all_members.len(), 5);
        // One of the new nodes may have become the leader. The move fails until n1 has caught up.
        wait_until("n1 leads", || run_admin(&endpoints, &["leader", "move", "n1"]).exit_code == 0);
        ensemble.wait_until_serving();
        let added =
            all_members.iter().map(String::as_str).filter(|it| !["n1", "n2", "n3"].contains(it));
        let remove: Vec<&str> = ["member", "remove"].into_iter().chain(added).collect();
        kill_leader_during_change(&mut ensemble, &remove, delay_ms);
        for node in &mut new {
            assert_eq!(node.wait_for_exit(), Some(8), "after a kill at {delay_ms} ms");
        }
        assert_eq!(member_names(&endpoints), ["n1", "n2", "n3"]);
        writer.stop_and_verify(ensemble.client());
        run_admin_ok(&endpoints, &["delete", "count", "--recursive"]);
    }
}

#[test]
fn a_removed_node_exits_although_its_old_majority_is_gone() {
    let mut ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    ensemble.kill(2);
    let mut new = [TestNode::new(), TestNode::new()];
    for node in &mut new {
        node.spawn_joining(&endpoints);
    }
    run_admin_ok(&endpoints, &["member", "add", &new[0].endpoint, &new[1].endpoint]);
    run_admin_ok(&endpoints, &["member", "remove", "n2", "n3"]);
    assert_eq!(ensemble[1].wait_for_exit(), Some(8));
    // Of the members that n3 knows, only n1 still runs.
    let output = ensemble[2].run_until_exit();
    assert_eq!(output.exit_code, 8, "{output:#?}");
    for log in [ensemble[1].log(), output.stderr] {
        assert!(!log.contains("ERROR"), "a planned removal is logged as an error: {log}");
    }
}

#[test]
fn a_replaced_node_exits_although_it_lost_its_disk() {
    let mut ensemble = TestEnsemble::start();
    let endpoints = ensemble.endpoint(0);
    ensemble.kill(2);
    fs::remove_dir_all(ensemble[2].data_dir()).unwrap();
    let mut new = TestNode::new();
    new.spawn_joining(&endpoints);
    run_admin_ok(&endpoints, &["member", "replace", "n3", &new.endpoint]);
    let output = ensemble[2].run_until_exit();
    assert_eq!(output.exit_code, 8, "{output:#?}");
}
