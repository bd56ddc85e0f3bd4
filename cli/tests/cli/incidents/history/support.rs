//! Nodes that record their history, and their files.

use crate::cli_support::{RunOutput, wait_until};
use crate::incidents::fixtures::{ensemble, json_lines};
use crate::security::expect_success;
use crate::support::{TestEnsemble, TestNode, key};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use zabkeeper_client::{Client, Operations};
use zabkeeper_server::recorder::History;

pub(super) fn recording() -> Value {
    json!({"History": {"Hours": 24}})
}

/// One node that has its first base.
pub(super) fn recording_ensemble() -> TestEnsemble {
    let ensemble = ensemble(1, recording());
    wait_until_recorded(&ensemble[0]);
    ensemble
}

pub(super) fn history_dir(node: &TestNode) -> PathBuf {
    node.data_dir().join("history")
}

/// Returns the node's revision, once its history has it.
pub(crate) fn wait_until_recorded(node: &TestNode) -> String {
    wait_until_recorded_in(node, &history_dir(node))
}

pub(super) fn wait_until_recorded_in(node: &TestNode, dir: &Path) -> String {
    let mut revision = node.status().revision;
    wait_until("the history has the node's revision", || {
        let history = History::open(dir).unwrap();
        history.ranges().last().is_some_and(|range| {
            // A node that has just started may apply another entry before its recording begins.
            revision = revision.max(range.start.revision);
            range.end.revision >= revision
        })
    });
    revision.get().to_string()
}

/// Sets a key, and returns the revision once it is recorded.
pub(super) fn record(node: &TestNode, name: &str, value: &str) -> String {
    let mut client = Client::open(node.client_options(&node.endpoint)).unwrap();
    client.set(&key(name), value.as_bytes().into()).unwrap();
    wait_until_recorded(node)
}

/// Runs a command with the node's configuration.
pub(crate) fn run_on(node: &TestNode, args: &[&str]) -> RunOutput {
    node.run(&[args, &["--config", &node.config_file]].concat())
}

#[track_caller]
pub(super) fn value_at(node: &TestNode, key: &str, at: &str) -> String {
    expect_success(run_on(node, &["get", key, "--at", at, "--no-newline"]))
}

/// All changes of a subtree so far, with their values.
pub(super) fn changes(node: &TestNode, key: &str) -> Vec<Value> {
    let until = wait_until_recorded(node);
    let args = ["history", key, "--until", &until, "--values", "--output", "json"];
    json_lines(&expect_success(run_on(node, &args)))
}

/// The files whose names end with `suffix`, oldest first.
pub(super) fn files(dir: &Path, suffix: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = paths.filter(|it| it.to_string_lossy().ends_with(suffix)).collect();
    files.sort();
    files
}

pub(super) fn set_age(file: &Path, hours: u64) {
    let time = SystemTime::now() - Duration::from_secs(hours * 3600);
    File::open(file).unwrap().set_modified(time).unwrap();
}

/// Lets a quarter of `History.Hours` pass for the newest pair, which must have an entry.
pub(super) fn begin_next_pair(node: &TestNode) {
    let bases = files(&history_dir(node), ".zkb");
    set_age(bases.last().unwrap(), 6);
    wait_until("there is another base", || files(&history_dir(node), ".zkb").len() > bases.len());
}
