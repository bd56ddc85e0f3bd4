//! Whatever another program does to the history's files, the node keeps every write, starts, and
//! records a readable history from then on.

use super::support::{
    begin_next_pair, files, history_dir, record, recording_ensemble, run_on, set_age, value_at,
    wait_until_recorded, wait_until_recorded_in,
};
use crate::cli_support::wait_until;
use crate::incidents::fixtures::ensemble;
use crate::security::expect_success;
use crate::support::{TestNode, filler, key};
use serde_json::json;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use zabkeeper_client::Operations;

#[derive(Clone, Copy, Debug)]
enum Damage {
    Delete,
    Empty,
    Truncate,
    Overwrite,
}

impl Damage {
    fn apply(self, path: &Path) {
        let file = fs::File::options().write(true).open(path).unwrap();
        let bytes = file.metadata().unwrap().len();
        let result = match self {
            Self::Delete => fs::remove_file(path),
            Self::Empty => file.set_len(0),
            Self::Truncate => file.set_len(bytes / 2),
            Self::Overwrite => fs::write(path, vec![0xff; bytes as usize]),
        };
        result.unwrap();
    }
}

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in files(from, "") {
        fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
    }
}

/// Waits until the node has noticed any damage, and then tries all commands on a new deletion.
fn assert_records_again(node: &mut TestNode) {
    wait_until("a new value can be read", || {
        let revision = record(node, "probe", "1");
        run_on(node, &["get", "probe", "--at", &revision]).exit_code == 0
    });
    let revision = record(node, "config", "precious");
    node.succeed(&["delete", "config"]);
    wait_until_recorded(node);
    node.stop();
    node.restart();
    node.wait_until_serving();
    wait_until_recorded(node);
    assert_eq!(value_at(node, "config", &revision), "precious");
    let history = run_on(node, &["history", "config", "--values"]);
    assert!(history.stdout.contains("delete  /config"), "{history:#?}");
    let names_cause = [": at revision", "has a gap"].iter().any(|it| history.stderr.contains(it));
    assert!(history.exit_code == 0 || names_cause, "{history:#?}");
    let plan = expect_success(run_on(node, &["undelete", "config"]));
    assert!(plan.contains("create"), "{plan}");
}

fn damage_file(suffix: &str, index: usize, damage: Damage, is_stopped: bool) {
    let mut ensemble = recording_ensemble();
    let node = &mut ensemble[0];
    record(node, "first", "1");
    begin_next_pair(node);
    record(node, "second", &filler(2, 10_000));
    if is_stopped {
        node.stop();
    }
    damage.apply(&files(&history_dir(node), suffix)[index]);
    if is_stopped {
        node.restart();
    }
    assert_records_again(node);
    assert_eq!(node.succeed(&["get", "first"]), "1\n");
    assert_eq!(node.succeed(&["get", "second", "--no-newline"]), filler(2, 10_000));
}

fn damage_each_file(is_stopped: bool) {
    for (suffix, index) in [(".zkb", 0), (".zkb", 1), (".zkl", 0), (".zkl", 1), ("owner", 0)] {
        // The cases mostly wait for the recorder.
        std::thread::scope(|scope| {
            for damage in [Damage::Delete, Damage::Empty, Damage::Truncate, Damage::Overwrite] {
                let thread =
                    std::thread::Builder::new().name(format!("{damage:?} {suffix} {index}"));
                thread
                    .spawn_scoped(scope, move || damage_file(suffix, index, damage, is_stopped))
                    .unwrap();
            }
        });
    }
}

#[test]
#[ignore = "needs time"]
fn a_running_node_records_again_after_damage_to_any_file() {
    damage_each_file(false);
}

#[test]
#[ignore = "needs minutes"]
fn a_stopped_node_records_again_after_damage_to_any_file() {
    damage_each_file(true);
}

#[test]
#[ignore = "needs time"]
fn copying_a_saved_history_back_loses_neither_writes_nor_their_history() {
    let mut ensemble = recording_ensemble();
    let mut client = ensemble.client();
    let node = &mut ensemble[0];
    for number in 0..20 {
        client.set(&key("large"), filler(number, 500_000).into_bytes().into()).unwrap();
    }
    wait_until_recorded(node);
    assert_eq!(node.newest_segment().metadata().unwrap().nlink(), 1);
    let saved = node.path("saved");
    copy_files(&history_dir(node), &saved);
    fs::write(saved.join("base.unfinished"), "a part of a base").unwrap();
    for state in ["running", "stopped"] {
        let revision = record(node, "app", state);
        if state == "stopped" {
            node.stop();
        }
        copy_files(&saved, &history_dir(node));
        if state == "stopped" {
            node.restart();
        }
        record(node, "later", "1");
        assert_eq!(node.succeed(&["get", "app", "--no-newline"]), state);
        assert_eq!(value_at(node, "app", &revision), state);
    }
}

#[test]
#[ignore = "needs time"]
fn each_of_several_deletions_in_a_row_is_noticed_and_followed_by_a_new_pair() {
    let ensemble = recording_ensemble();
    let node = &ensemble[0];
    for value in ["1", "2", "3"] {
        fs::remove_file(files(&history_dir(node), ".zkl").pop().unwrap()).unwrap();
        assert_eq!(value_at(node, "app", &record(node, "app", value)), value);
    }
    node.wait_for_log(&["another program has deleted or written"]);
}

#[test]
#[ignore = "needs time"]
fn reading_linking_and_touching_the_files_begins_no_new_pair() {
    let mut ensemble = recording_ensemble();
    let node = &mut ensemble[0];
    let dir = history_dir(node);
    record(node, "app", "1");
    let before = files(&dir, "");
    copy_files(&dir, &node.path("saved"));
    for (index, file) in before.iter().enumerate() {
        fs::hard_link(file, node.path(&format!("link{index}"))).unwrap();
        set_age(file, 1);
    }
    // An idle node adds a mark after each check of its files.
    let log_bytes = || files(&dir, ".zkl")[0].metadata().unwrap().len();
    for _ in 0..2 {
        let bytes = log_bytes();
        wait_until("the log has another mark", || log_bytes() > bytes);
    }
    assert!(!node.log().contains("another program"), "{}", node.log());
    node.stop();
    node.restart();
    record(node, "app", "2");
    assert_eq!(files(&dir, ""), before);
}

#[test]
fn a_damaged_owner_in_a_configured_directory_is_replaced() {
    let mut ensemble = ensemble(1, json!({"History": {"Dir": "elsewhere"}}));
    let node = &mut ensemble[0];
    let dir = node.path("elsewhere");
    wait_until_recorded_in(node, &dir);
    for content in [b"some text".as_slice(), b"\xff \xfe"] {
        node.stop();
        fs::write(dir.join("owner"), content).unwrap();
        node.restart();
        node.succeed(&["set", "app", "1"]);
        wait_until_recorded_in(node, &dir);
    }
}
