//! Large values, which the history keeps in segments of the journal.

use super::support::{
    begin_next_pair, files, history_dir, record, run_on, set_age, value_at, wait_until_recorded,
    wait_until_recorded_in,
};
use crate::cli_support::wait_until;
use crate::incidents::fixtures::{ensemble, secured_ensemble};
use crate::security::{expect_failure, expect_success, path_str};
use crate::support::{TestEnsemble, TestNode, key};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use zabkeeper_client::Operations;
use zabkeeper_runtime_mio::recorder::History;

const VALUE_BYTES: usize = 1_000_000;
const BLOCK_HEADER_BYTES: usize = 9;

fn value(letter: char) -> String {
    letter.to_string().repeat(VALUE_BYTES)
}

fn segments(node: &TestNode) -> Vec<PathBuf> {
    files(&history_dir(node), "").iter().flat_map(|dir| files(dir, ".zkl")).collect()
}

/// The last segment has one value. Also returns the revision of that value.
fn ensemble_with_two_segments() -> (TestEnsemble, String) {
    // Without a checkpoint, the journal keeps all entries.
    let ensemble = ensemble(1, json!({"History": {}, "Limits": {"CheckpointBytes": 1 << 30}}));
    let mut revision = wait_until_recorded(&ensemble[0]);
    wait_until("two segments are linked", || {
        revision = record(&ensemble[0], "app", &value('a'));
        segments(&ensemble[0]).len() == 2
    });
    (ensemble, revision)
}

fn last_reference_offset(log: &[u8]) -> usize {
    let header = [4, 24, 0, 0, 0];
    log.windows(header.len()).rposition(|bytes| bytes == header).unwrap()
}

/// Turns a link into a file of its own, as copying the directory does.
fn replace_file(path: &Path, content: &[u8]) {
    fs::remove_file(path).unwrap();
    fs::write(path, content).unwrap();
}

#[test]
#[ignore = "needs time"]
fn a_power_cut_at_any_step_of_linking_a_segment_loses_nothing() {
    let (mut ensemble, revision) = ensemble_with_two_segments();
    let node = &mut ensemble[0];
    node.kill();
    let log_file = files(&history_dir(node), ".zkl").remove(0);
    let log = fs::read(&log_file).unwrap();
    let reference = last_reference_offset(&log);
    let mark = reference + BLOCK_HEADER_BYTES + 24;
    for length in [reference, reference + 20, mark, mark + 20, log.len()] {
        for durable_links in 0..=2 {
            fs::write(&log_file, &log[..length]).unwrap();
            segments(node)[durable_links..].iter().for_each(|link| fs::remove_file(link).unwrap());
            node.restart();
            wait_until_recorded(node);
            assert!(value_at(node, "app", &revision) == value('a'), "{length}, {durable_links}");
            assert_eq!(files(&history_dir(node), ".zkl").len(), 2, "the log and its fence");
            assert_eq!(segments(node).len(), 2);
            node.kill();
        }
    }
}

#[test]
#[ignore = "needs time"]
fn a_copy_whose_segment_is_older_than_its_log_ends_earlier_and_its_node_completes_it() {
    let (mut ensemble, first) = ensemble_with_two_segments();
    let node = &mut ensemble[0];
    let link = segments(node).remove(1);
    let early_copy = fs::read(&link).unwrap();
    let second = record(node, "app", &value('b'));
    node.kill();
    replace_file(&link, &early_copy);
    let history = History::open(&history_dir(node)).unwrap();
    assert_eq!(history.ranges()[0].end.revision.get().to_string(), first);
    node.restart();
    let third = record(node, "app", &value('c'));
    assert!(
        [first, second, third].map(|at| value_at(node, "app", &at)) == ['a', 'b', 'c'].map(value)
    );
}

#[test]
#[ignore = "needs time"]
fn a_damaged_or_exchanged_segment_gives_an_error_instead_of_an_answer() {
    let (ensemble, revision) = ensemble_with_two_segments();
    let node = &ensemble[0];
    let links = segments(node);
    let mut damaged = fs::read(&links[0]).unwrap();
    damaged[VALUE_BYTES] ^= 1;
    for content in [damaged, fs::read(&links[1]).unwrap(), Vec::new()] {
        replace_file(&links[0], &content);
        expect_failure(&run_on(node, &["get", "app", "--at", &revision]), 2, "Choose another time");
    }
}

#[test]
#[ignore = "needs time"]
fn segments_count_towards_the_size_and_expire_with_their_own_pair() {
    let (mut ensemble, _) = ensemble_with_two_segments();
    let node = &mut ensemble[0];
    let dir = history_dir(node);
    let all_files = [files(&dir, ".zkb"), files(&dir, ".zkl"), segments(node)].concat();
    let bytes: u64 = all_files.iter().map(|file| file.metadata().unwrap().len()).sum();
    wait_until("the metric has all files", || node.metric("history_size_bytes") >= bytes);
    begin_next_pair(node);
    // The journal puts this value into the segment that has one of the previous pair.
    let revision = record(node, "app", &value('b'));
    set_age(&files(&dir, ".zkl")[0], 24);
    wait_until("the segments are gone", || segments(node).is_empty());
    node.kill();
    node.restart();
    assert!(value_at(node, "app", &revision) == value('b'));
    assert!(node.succeed(&["get", "app", "--no-newline"]) == value('b'));
}

#[test]
#[ignore = "needs time"]
fn segments_in_another_directory_outlast_the_journal_and_a_restore_with_tls_and_roles() {
    let mut ensemble = secured_ensemble(1, json!({"History": {"Dir": "elsewhere"}}));
    let mut client = ensemble.client();
    let node = &mut ensemble[0];
    let dir = node.path("elsewhere");
    let subdirectory = || files(&dir, "").into_iter().find(|path| path.is_dir());
    let mut revision = wait_until_recorded_in(node, &dir);
    wait_until("a segment is linked", || {
        client.set(&key("app"), value('a').as_bytes().into()).unwrap();
        revision = wait_until_recorded_in(node, &dir);
        subdirectory().is_some()
    });
    node.stop();
    fs::remove_dir_all(node.data_dir()).unwrap();
    let backup = node.path("past.zkb");
    expect_success(run_on(node, &["backup", path_str(&backup), "--at", &revision]));
    node.restore(backup);
    node.restart();
    node.wait_for_log(&["moved the history of an earlier ensemble"]);
    let earlier = subdirectory().unwrap();
    let past = ["get", "app", "--no-newline", "--at", &revision, "--from", path_str(&earlier)];
    assert!(node.succeed(&past) == value('a'));
    assert!(node.succeed(&["get", "app", "--no-newline"]) == value('a'));
}
