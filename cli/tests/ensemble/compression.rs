//! Large text takes little disk space, and neither more memory nor more risk than other values.

use crate::cli_support::wait_until;
use crate::memory::status_kib;
use crate::support::flood::flood_with;
use crate::support::{Port, TestEnsemble, TestNode, filler, key, text};
use serde_json::json;
use std::fs;
use std::ops::Range;
use zabkeeper_client::Operations;
use zabkeeper_core::types::ReadLevel;

const VALUE_BYTES: usize = 200_000;
const KEY_COUNT: usize = 30;

fn file_bytes(node: &TestNode, extension: &str) -> usize {
    let list = |dir| fs::read_dir(dir).into_iter().flatten().flatten();
    let files = list(node.data_dir()).flat_map(|dir| list(dir.path()));
    let files = files.filter(|file| file.path().extension().is_some_and(|it| it == extension));
    files.filter_map(|file| file.metadata().ok()).map(|it| it.len() as usize).sum()
}

/// Each tenth value is incompressible.
fn value(number: usize) -> String {
    if number.is_multiple_of(10) { filler(number, VALUE_BYTES) } else { text(number, VALUE_BYTES) }
}

fn write(ensemble: &TestEnsemble, numbers: Range<usize>) {
    let mut client = ensemble.client_of(&[ensemble.leader()]);
    for number in numbers {
        let name = key(&format!("k{}", number % KEY_COUNT));
        client.set(&name, value(number).into_bytes().into()).unwrap();
    }
}

fn assert_all_nodes_have(ensemble: &TestEnsemble, numbers: Range<usize>) {
    ensemble.wait_until_converged();
    for node in ensemble.members() {
        let mut client = ensemble.client_of(&[node]);
        for number in numbers.clone() {
            let name = key(&format!("k{}", number % KEY_COUNT));
            let found = client.get(&name, ReadLevel::Linearizable).unwrap().answer.unwrap();
            assert!(found.value.unwrap().as_slice() == value(number).as_bytes(), "{number}");
        }
    }
}

#[test]
fn text_shrinks_in_the_history_and_the_tables_and_is_read_back_from_both() {
    let settings = json!({"History": {}, "Limits": {"CheckpointBytes": 1 << 20}});
    let mut ensemble = TestEnsemble::builder().nodes(1).port(Port::Admin).config(settings).start();
    wait_until("the history has begun", || ensemble[0].metric("history_recording") == 1);
    write(&ensemble, 0..KEY_COUNT);
    let node = &mut ensemble[0];
    let revision = node.status().revision.get().to_string();
    node.succeed(&["delete", "k7"]);
    let config = node.config_file.clone();
    let past = ["get", "k7", "--no-newline", "--at", &revision, "--config", &config];
    wait_until("the history has the value", || node.run(&past).stdout == value(7));
    node.succeed(&["undelete", "k7", "--at", &revision, "--yes", "--config", &config]);
    node.stop();
    for extension in ["zkl", "zkt"] {
        let bytes = file_bytes(node, extension);
        assert!((VALUE_BYTES..KEY_COUNT * VALUE_BYTES / 2).contains(&bytes), "{extension} {bytes}");
    }
    node.restart();
    assert_all_nodes_have(&ensemble, 0..KEY_COUNT);
}

#[test]
fn a_log_of_the_history_ends_even_if_its_entries_shrink_to_almost_nothing() {
    let settings = json!({"History": {"Bytes": 2 << 20}});
    let ensemble = TestEnsemble::builder().nodes(1).port(Port::Admin).config(settings).start();
    let node = &ensemble[0];
    wait_until("the history has begun", || node.metric("history_recording") == 1);
    let mut client = ensemble.client();
    for _ in 0..25 {
        client.set(&key("zeros"), vec![0; VALUE_BYTES].into()).unwrap();
    }
    wait_until("a later base has the value", || file_bytes(node, "zkb") > VALUE_BYTES);
}

#[test]
#[ignore = "needs time"]
fn text_survives_crashes_catching_up_full_copies_and_a_change_of_the_engine() {
    for (engine, other_engine) in [("tables", "sled"), ("sled", "tables")] {
        let limits = json!({"JournalBytes": 0, "CheckpointBytes": 4 << 20});
        let settings = json!({"Storage": engine, "Limits": limits});
        let mut ensemble = TestEnsemble::builder().config(settings).start();
        let follower = ensemble.others(ensemble.leader())[0];
        let mut written = 0;
        // The leader has the first writes in its log, but the later ones exceed a segment.
        for (count, needs_copy) in [(KEY_COUNT, false), (600, true)] {
            ensemble.kill(follower);
            write(&ensemble, written..written + count);
            written += count;
            ensemble.restart(follower);
            assert_all_nodes_have(&ensemble, written - KEY_COUNT..written);
            let has_copy = !ensemble[follower].data_dir().join("state-0000000000").exists();
            assert_eq!(has_copy, needs_copy);
        }
        ensemble.kill_all();
        ensemble[follower].configure(json!({"Storage": other_engine}));
        ensemble.start_all();
        assert_all_nodes_have(&ensemble, written - KEY_COUNT..written);
    }
}

#[test]
#[ignore = "needs time"]
fn a_restart_after_many_zeros_reads_few_of_them_and_needs_little_memory() {
    let mut ensemble = TestEnsemble::builder().nodes(1).start();
    flood_with(&ensemble, |bytes| vec![0; bytes], |bytes| bytes > 1 << 30);
    ensemble.kill(0);
    // Without a bound on its original bytes, a single segment would hold all of them.
    assert!(ensemble[0].newest_segment() >= ensemble[0].data_dir().join("journal-0000000014.zkj"));
    ensemble.restart(0);
    ensemble.wait_until_serving();
    let peak_kib = status_kib(ensemble[0].process().child.id(), "VmHWM");
    assert!(peak_kib < 256 << 10, "{peak_kib} KiB");
}
