//! The history beside the programs of earlier releases.

use crate::cli_support::{BUILT, wait_until};
use crate::releases::released;
use crate::support::{TestEnsemble, TestNode, key};
use serde_json::json;
use std::fs;
use std::path::Path;
use zabkeeper_client::Operations;
use zabkeeper_runtime_mio::recorder::{History, log_path};

#[test]
#[ignore = "needs the older releases"]
fn release_0_3_0_opens_a_data_directory_with_history() {
    let old = released("0.3.0");
    let mut ensemble = TestEnsemble::builder().nodes(1).program(&old).start();
    ensemble.change_program(BUILT);
    ensemble[0].configure(json!({"History": {}}));
    ensemble.restart(0);
    ensemble.json(&["set", "app", "1"]);
    let args = ["get", "app", "--at", "1ms", "--config", &ensemble[0].config_file];
    wait_until("the write is recorded", || ensemble.run(&args).stdout == "1\n");

    ensemble.change_program(&old);
    ensemble[0].configure(json!({"History": null}));
    ensemble.restart(0);
    assert_eq!(ensemble.succeed(&["get", "app"]), "1\n");
}

fn large_value(number: usize) -> String {
    format!("{number:04}").repeat(250_000)
}

/// Fills a segment of the journal with new keys. `revisions` has an element for each key.
fn write_large_values(ensemble: &TestEnsemble, revisions: &mut Vec<u64>) {
    let mut client = ensemble.client();
    for _ in 0..9 {
        let number = revisions.len();
        let written = client.set(&key(&number.to_string()), large_value(number).as_bytes().into());
        revisions.push(written.unwrap().revision.get());
    }
    wait_until("the first node has recorded the values", || {
        let history = History::open(&ensemble[0].data_dir().join("history")).unwrap();
        history.ranges().last().map(|range| range.end.revision.get()) >= revisions.last().copied()
    });
}

fn roll_to(program: &Path, ensemble: &mut TestEnsemble, revisions: &mut Vec<u64>) {
    ensemble.change_program(program);
    for node in 0..ensemble.count() {
        ensemble.kill(node);
        ensemble.restart(node);
        ensemble.wait_until_serving();
        write_large_values(ensemble, revisions);
    }
    ensemble.wait_until_converged();
}

fn has_linked_segments(node: &TestNode) -> bool {
    fs::read_dir(node.data_dir().join("history"))
        .unwrap()
        .any(|entry| entry.unwrap().path().is_dir())
}

/// False if the program refuses to answer. Fails if the answer is wrong.
fn reads_past_value(node: &TestNode, number: usize, revision: u64) -> bool {
    let (name, at) = (number.to_string(), revision.to_string());
    let output =
        node.run(&["get", &name, "--at", &at, "--no-newline", "--config", &node.config_file]);
    if output.exit_code == 2 && output.stderr.contains("a block is not understood") {
        return false;
    }
    assert!(output.stdout == large_value(number), "{number}: {}", output.stderr);
    true
}

#[test]
#[ignore = "needs the previous release"]
fn large_values_and_their_history_survive_an_upgrade_and_a_rollback() {
    let old = released("0.7.0");
    // The released program is not optimised, and takes long for large values.
    let settings =
        json!({"History": {}, "Timeouts": {"SyncMs": 10_000, "InitMs": 20_000, "DiskMs": 30_000}});
    let mut ensemble = TestEnsemble::builder().program(&old).config(settings).start();
    let mut revisions = Vec::new();
    write_large_values(&ensemble, &mut revisions);
    let before_upgrade = revisions.len() - 1;
    roll_to(BUILT.as_ref(), &mut ensemble, &mut revisions);
    wait_until("the first node links a segment", || {
        write_large_values(&ensemble, &mut revisions);
        has_linked_segments(&ensemble[0])
    });
    let before_rollback = revisions.len() - 1;
    roll_to(&old, &mut ensemble, &mut revisions);
    for number in 0..revisions.len() {
        assert!(
            ensemble.succeed(&["get", &number.to_string(), "--no-newline"]) == large_value(number)
        );
    }

    let node = &mut ensemble[0];
    let samples = [before_upgrade, before_rollback, revisions.len() - 1];
    assert_eq!(
        samples.map(|number| reads_past_value(node, number, revisions[number])),
        [true, false, true]
    );
    node.program = BUILT.into();
    assert_eq!(samples.map(|number| reads_past_value(node, number, revisions[number])), [true; 3]);
    node.program = old;
    node.configure(json!({"History": {"Hours": 0}}));
    node.restart();
    wait_until("the release has deleted the segments", || !has_linked_segments(node));
}

#[test]
#[ignore = "needs the previous release"]
fn a_rollback_after_a_power_cut_keeps_the_references_of_the_torn_log() {
    let mut ensemble = TestEnsemble::builder().nodes(1).config(json!({"History": {}})).start();
    let mut revisions = Vec::new();
    wait_until("a segment is linked", || {
        write_large_values(&ensemble, &mut revisions);
        has_linked_segments(&ensemble[0])
    });
    let node = &mut ensemble[0];
    node.kill();
    let dir = node.data_dir().join("history");
    let start = History::open(&dir).unwrap().ranges()[0].start.revision.get();
    let log = fs::File::options().write(true).open(log_path(&dir, start)).unwrap();
    log.set_len(log.metadata().unwrap().len() + 5).unwrap();
    node.program = released("0.7.0");
    node.restart();
    node.wait_for_log(&["beginning a new file"]);
    node.program = BUILT.into();
    let last = revisions.len() - 1;
    assert!(reads_past_value(node, last, revisions[last]));
}
