//! What nodes with a JSON configuration say after most of their disks were reset to snapshots.

use crate::cli_support::{run, wait_until};
use crate::support::{TestEnsemble, kill_leader_last};
use serde_json::Value;
use std::fs;
use std::process::Command;

const WARNING: &str = "Do not empty its directory";

/// Afterwards, only the first `intact_count` nodes have the key `later`.
fn reset_ensemble(node_count: usize, intact_count: usize) -> TestEnsemble {
    let mut ensemble = TestEnsemble::builder().nodes(node_count).start();
    ensemble.stop_all();
    for node in &ensemble.nodes_mut()[intact_count..] {
        let mut copy = Command::new("cp");
        copy.arg("-a").arg(node.data_dir()).arg(node.path("snapshot"));
        assert!(copy.status().unwrap().success());
    }
    ensemble.start_all();
    ensemble.wait_until_serving();
    ensemble.succeed(&["set", "later", "1"]);
    ensemble.wait_until_converged();
    let (intact, reset) = ensemble.nodes_mut().split_at_mut(intact_count);
    kill_leader_last(reset.iter_mut());
    for node in reset.iter() {
        fs::remove_dir_all(node.data_dir()).unwrap();
        fs::rename(node.path("snapshot"), node.data_dir()).unwrap();
    }
    wait_until("the quorum is lost", || intact.iter().all(|node| !node.status().role.is_serving()));
    for node in reset {
        node.restart();
    }
    ensemble
}

fn wait_for_warnings(ensemble: &TestEnsemble, intact_count: usize) {
    wait_until("exactly the intact nodes warn", || {
        let status = ensemble.run(&["status", "--output", "json"]).stdout;
        let status: Value = serde_json::from_str(&status).unwrap();
        let warns = |node: &usize| status["nodes"][node]["warnings"].to_string().contains(WARNING);
        (0..ensemble.count()).filter(warns).eq(0..intact_count)
    });
    assert_eq!(ensemble.run(&["status"]).stdout.matches(WARNING).count(), intact_count);
}

fn follow_remedy(mut ensemble: TestEnsemble, intact_count: usize) {
    ensemble[0].wait_for_log(&[WARNING]);
    ensemble.stop_all();
    let mut dirs = Vec::new();
    for node in ensemble.nodes_mut() {
        fs::rename(node.data_dir(), node.path("moved")).unwrap();
        dirs.push(node.path("moved").display().to_string());
    }
    let log = ensemble[0].log();
    let command = log.split('`').find(|part| part.starts_with("zabkeeper recover")).expect(&log);
    let command = command.replace("DIRS", &dirs[..intact_count].join(" "));
    let command = command.replace("FILE", &ensemble[0].config_file) + " --yes";
    let output = run(&command.split(' ').skip(1).collect::<Vec<_>>());
    assert_eq!(output.exit_code, 0, "{output:#?}");
    ensemble.restart(0);
    let founder = ensemble.endpoint(0);
    for node in ensemble.others(0) {
        ensemble[node].spawn_joining(&founder);
        wait_until("the node waits to be added", || {
            ensemble[node].run(&["status"]).stdout.contains("waits to be added")
        });
        ensemble[0].succeed(&["member", "add", &ensemble.endpoint(node)]);
        assert_eq!(ensemble[node].succeed(&["get", "later"]), "1\n");
    }
}

#[test]
#[ignore = "needs time"]
fn intact_node_beside_serving_old_copies_prints_a_remedy_even_after_a_restart() {
    let mut ensemble = reset_ensemble(3, 1);
    ensemble[1].succeed(&["set", "other", "1"]);
    wait_for_warnings(&ensemble, 1);
    ensemble.succeed(&["status"]);
    ensemble.restart(0);
    wait_for_warnings(&ensemble, 1);
    follow_remedy(ensemble, 1);
}

#[test]
#[ignore = "needs minutes"]
fn one_or_two_intact_nodes_of_five_print_a_remedy() {
    for intact_count in [1, 2] {
        let ensemble = reset_ensemble(5, intact_count);
        wait_for_warnings(&ensemble, intact_count);
        follow_remedy(ensemble, intact_count);
    }
}

#[test]
#[ignore = "needs time"]
fn intact_nodes_print_a_remedy_if_the_old_copies_have_no_quorum_either() {
    let ensemble = reset_ensemble(4, 2);
    wait_for_warnings(&ensemble, 2);
    assert_eq!(ensemble.run(&["status"]).exit_code, 3);
    follow_remedy(ensemble, 2);
}
