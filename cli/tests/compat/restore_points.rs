//! Writes and checks the directory of a server after `recover` or `restore`, which has the file
//! `restored-from`. Recorded data depends on the addresses here, so they must not change.

use crate::archive;
use crate::cli_support::BUILT;
use crate::data::fixtures;
use crate::report::assert_same;
use crate::server_lines::{keys, wait_for_voters};
use crate::support::{TestEnsemble, TestNode};
use serde_json::Value;
use std::fs;
use std::path::Path;

const RELEASES: [&str; 1] = ["0.7.0"];

const RECOVERED: &str = "after-recover.data";
const RESTORED: &str = "after-restore.data";
/// The keys of the ensemble from which both directories come.
const REPORT: &str = "after-keys.txt";

/// Three servers without data.
fn new_ensemble(program: &Path) -> TestEnsemble {
    let mut ensemble = TestEnsemble::builder().program(program).recorded_nodes(11, 3).build();
    ensemble.write_zoo_cfg(3);
    (0..3).for_each(|node| ensemble.write_myid(node));
    ensemble
}

/// Saves the `dataDir` of `server.1` after each command, before a node has run with it.
pub(crate) fn record(program: &Path, to: &Path) {
    let mut ensemble = new_ensemble(program);
    // After `recover`, the file describes each epoch of the log.
    for key in ["app/first-epoch", "app/second-epoch"] {
        ensemble.start_all();
        wait_for_voters(&ensemble);
        ensemble.succeed(&["set", key, "value"]);
        ensemble.stop_all();
    }
    ensemble.start_all();
    fs::write(to.join(REPORT), keys(&ensemble).join("\n") + "\n").expect("it is written");
    let backup = ensemble[0].path("backup.zkb").display().to_string();
    ensemble[0].succeed(&["backup", &backup, "--config", &ensemble[0].config_file]);
    ensemble.stop_all();

    let node = &ensemble[0];
    let node_dir = node.data_dir().join("zabkeeper").display().to_string();
    node.succeed(&["recover", "--data-dir", &node_dir, "--yes", "--config", &node.config_file]);
    fs::write(to.join(RECOVERED), archive::pack(&node.data_dir())).expect("it is written");

    fs::remove_dir_all(node.data_dir()).expect("it is removed");
    ensemble.write_myid(0);
    node.succeed(&["restore", &backup, "--config", &node.config_file]);
    fs::write(to.join(RESTORED), archive::pack(&node.data_dir())).expect("it is written");
}

fn restore_point(node: &TestNode) -> Value {
    let bytes = fs::read(node.data_dir().join("zabkeeper/restored-from")).expect("the file");
    serde_json::from_slice(&bytes).expect("JSON")
}

fn check(release: &str, data_file: &str) {
    let dir = fixtures().join(release);
    let report = fs::read_to_string(dir.join(REPORT)).expect("a report");
    let recorded_keys: Vec<_> = report.lines().map(str::to_owned).collect();
    let mut ensemble = new_ensemble(Path::new(BUILT));
    archive::unpack(&fs::read(dir.join(data_file)).expect("an archive"), &ensemble[0].data_dir());
    let recorded_point = restore_point(&ensemble[0]);

    ensemble.members = [0].into();
    ensemble.start_all();
    assert_same(&recorded_keys, &keys(&ensemble));
    ensemble.succeed(&["set", "app/new", "value"]);
    let written = keys(&ensemble);

    for node in [1, 2] {
        ensemble[node].spawn();
    }
    for node in [1, 2] {
        ensemble[node].wait_until_ready();
        ensemble.members.insert(node);
    }
    wait_for_voters(&ensemble);
    assert_same(&written, &keys(&ensemble));
    // A server that joins stores what the first one has read from its file.
    let copied_point = restore_point(&ensemble[1]);
    for (name, value) in recorded_point.as_object().expect("fields") {
        assert_eq!(copied_point[name], *value, "{name}");
    }
    ensemble.stop_all();
}

#[test]
#[ignore = "needs time"]
fn server_that_a_release_has_recovered_serves_and_admits_empty_servers() {
    for release in RELEASES {
        check(release, RECOVERED);
    }
}

#[test]
#[ignore = "needs time"]
fn server_that_a_release_has_restored_serves_and_admits_empty_servers() {
    for release in RELEASES {
        check(release, RESTORED);
    }
}
