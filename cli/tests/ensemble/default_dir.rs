//! Nodes without `DataDir`, whose directory is named after an id that depends on their peers.

use crate::cli_support::run;
use crate::support::{TestEnsemble, TestNode};
use serde_json::json;
use std::fs;
use std::path::Path;

fn ensemble() -> TestEnsemble {
    TestEnsemble::builder().nodes(2).config(json!({"DataDir": null})).build()
}

/// Lets the second node form an ensemble alone, as n1, and then restores its list of peers.
fn run_alone(ensemble: &mut TestEnsemble) {
    ensemble.set_peers(1, 0);
    ensemble[1].restart();
    ensemble[1].wait_until_serving();
    ensemble[1].succeed(&["set", "kept", "x"]);
    ensemble[1].stop();
    ensemble.set_peers(1, 2);
}

#[track_caller]
fn assert_refuses(node: &TestNode, found: &Path) {
    let check = run(&["server", "--check", "--config", &node.config_file]);
    let message = format!("{} has the data of an ensemble", found.display());
    assert!(check.stderr.contains(&message), "{check:#?}");
    let start = node.run_until_exit();
    assert_eq!((check.exit_code, start.exit_code), (2, 2), "{start:#?}");
    assert!(start.stderr.contains(&message) && start.stderr.contains("DataDir"), "{start:#?}");
}

#[test]
fn edited_file_does_not_select_an_empty_directory_beside_the_old_one() {
    let mut ensemble = ensemble();
    run_alone(&mut ensemble);
    let old = ensemble[1].path("zabkeeper-data/1");
    assert_refuses(&ensemble[1], &old);
    let joined = ensemble[1].path("zabkeeper-data/joined");
    fs::rename(&old, &joined).unwrap();
    assert_refuses(&ensemble[1], &joined);
    assert!(!ensemble[1].path("zabkeeper-data/2").exists());

    // Both remedies work.
    ensemble[1].configure(json!({"DataDir": "elsewhere"}));
    ensemble[1].restart();
    ensemble[1].configure(json!({"DataDir": joined, "Peer": []}));
    ensemble[1].restart();
    ensemble[1].wait_until_serving();
    assert_eq!(ensemble[1].succeed(&["get", "kept"]), "x\n");
}

#[test]
fn edited_file_does_not_select_the_directory_of_an_ensemble_that_never_formed() {
    let mut ensemble = ensemble();
    ensemble[1].restart();
    run_alone(&mut ensemble);
    assert_refuses(&ensemble[1], &ensemble[1].path("zabkeeper-data/1"));
}

#[test]
fn nodes_in_one_folder_form_an_ensemble_which_another_one_joins() {
    let mut ensemble = TestEnsemble::builder().config(json!({"DataDir": null})).build();
    let folder = ensemble.dir().to_owned();
    let start = |ensemble: &mut TestEnsemble, index: usize| {
        let file = folder.join(format!("{index}.json"));
        fs::copy(&ensemble[index].config_file, &file).unwrap();
        let command = ensemble[index].server_command(&["--config", file.to_str().unwrap()]);
        ensemble[index].spawn_command(command);
    };
    // The third start is that of a node whose ensemble has not formed yet.
    for index in [0, 1, 0, 2] {
        start(&mut ensemble, index);
        ensemble[index].wait_until_ready();
    }
    ensemble.wait_until_serving();
    let joining = ensemble.add_node();
    start(&mut ensemble, joining);
    ensemble.succeed(&["member", "add", &ensemble.endpoint(joining)]);
    assert!(folder.join("zabkeeper-data/joined").is_dir());

    // A node that has lost its directory must not be advised to use that of a peer.
    ensemble[joining].kill();
    ensemble[1].kill();
    for name in ["2", "joined"] {
        fs::remove_dir_all(folder.join("zabkeeper-data").join(name)).unwrap();
    }
    start(&mut ensemble, 1);
    ensemble[1].wait_for_log(&["zabkeeper member replace"]);
}
