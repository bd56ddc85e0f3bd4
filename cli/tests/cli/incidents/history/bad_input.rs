//! Wrong arguments, wrong settings and damaged files.

use super::support::{
    begin_next_pair, files, history_dir, record, recording_ensemble, run_on, value_at,
};
use crate::cli_support::{run, run_with_input, to_run_output, wrap_command, zabkeeper_command};
use crate::incidents::fixtures::save_backup;
use crate::security::{expect_failure, path_str};
use crate::support::{TestNode, key};
use serde_json::json;
use std::fs::{self, File};
use std::path::Path;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Digest, Epoch, Payload, Revision, Txid, WallTime};
use zabkeeper_core::zab::{Entry, EntryBody, Position};
use zabkeeper_server::backup::write_tree;
use zabkeeper_server::recorder::{LogEncoder, Mark, base_path, log_path};
use zabkeeper_tree::api::Command;
use zabkeeper_tree::store::Store;

#[test]
fn wrong_arguments_get_their_exit_code_and_a_remedy() {
    let ensemble = recording_ensemble();
    let node = &ensemble[0];
    let now = record(node, "app", "1");
    let (backup, dir) = (save_backup(node, "now.zkb"), history_dir(node));
    let ranges = "was not recorded; the history has revisions";
    for (args, code, message) in [
        (&["get", "app", "--at", "1h"][..], 1, ranges),
        (&["get", "app", "--at", "999"], 1, ranges),
        (&["history", "app", "--until", "1d"], 1, ranges),
        (&["get", "absent", "--at", &now], 1, "does not exist"),
        (&["export", "absent", "--at", &now], 1, "does not exist"),
        (&["history", "absent"], 1, "no such key"),
        (&["history", "app", "--from", path_str(&node.data_dir())], 1, "has no history"),
        (&["get", "app", "--at", "2027-01-05T09:30:00"], 2, "UTC or a numeric offset"),
        (&["get", "app", "--at", "1.5"], 2, "write a revision"),
        (&["get", "app", "--at", &now, "--local"], 2, "cannot be used with"),
        (&["get", "app", "--at", &now, "--from", &backup], 2, "a backup has only one state"),
        (&["get", "app", "--from", path_str(&dir)], 2, "with --at"),
        (&["get", "app", "--from", &node.config_file], 2, "not a backup"),
        (&["history", ""], 2, "the key ''"),
        (&["history", "app", "--since", "1m", "--until", "2m"], 2, "later than --until"),
        (&["history", "app", "--from", path_str(&node.path("absent"))], 2, "No such file"),
    ] {
        expect_failure(&run_on(node, args), code, message);
    }
    expect_failure(&node.run(&["get", "app", "--at", &now]), 2, "no port serves history");
}

#[test]
fn an_invalid_setting_or_the_directory_of_another_node_prevents_the_start() {
    let ensemble = recording_ensemble();
    for (setting, message) in [
        (json!(true), "History: expected an object"),
        (json!({"Hours": -1}), "History.Hours: expected a whole number"),
        (json!({"Bytes": 1000}), "History.Bytes: expected a whole number"),
        (json!({"Days": 1}), "History.Days: there is no such field"),
        (json!({"Dir": ""}), "History.Dir: name a directory"),
        (json!({"Dir": history_dir(&ensemble[0])}), "belongs to the node at"),
        (json!({"Dir": history_dir(&ensemble[0]), "Hours": 0}), "belongs to the node at"),
    ] {
        let node = TestNode::new().with(json!({"History": setting}));
        expect_failure(&run_on(&node, &["server", "--check"]), 2, message);
        expect_failure(&node.run_until_exit(), 2, message);
    }
}

fn damage(file: &Path, text: &str) {
    let mut bytes = fs::read(file).unwrap();
    let index = bytes.windows(text.len()).position(|window| window == text.as_bytes()).unwrap();
    bytes[index] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[test]
fn damage_is_reported_with_its_file_and_revision_and_spares_the_rest() {
    let mut ensemble = recording_ensemble();
    let node = &mut ensemble[0];
    let [first, second, _] = ["first", "second", "third"].map(|value| record(node, "app", value));
    begin_next_pair(node);
    let fourth = record(node, "app", "fourth");
    record(node, "app", "fifth");
    node.stop();
    let [bases, logs] = [".zkb", ".zkl"].map(|suffix| files(&history_dir(node), suffix));

    let newest = File::options().write(true).open(&logs[1]).unwrap();
    newest.set_len(newest.metadata().unwrap().len() - 1).unwrap();
    damage(&logs[0], "second");
    let message = format!("{}: at revision {first}: it is damaged", logs[0].display());
    expect_failure(&run_on(node, &["get", "app", "--at", &second]), 2, &message);
    expect_failure(&run_on(node, &["history", "app", "--until", &fourth]), 2, &message);
    assert_eq!(value_at(node, "app", &first), "first");

    for file in [&bases[0], &logs[0]] {
        damage(file, "zabkeeper");
        let message = format!("{}: at revision", file.display());
        expect_failure(&run_on(node, &["get", "app", "--at", &first]), 2, &message);
        assert_eq!(value_at(node, "app", &fourth), "fourth");
    }
}

#[test]
fn a_restart_does_not_cut_off_the_entries_behind_damage() {
    let mut ensemble = recording_ensemble();
    let node = &mut ensemble[0];
    record(node, "app", "first");
    record(node, "app", "second");
    node.stop();
    let log = files(&history_dir(node), ".zkl").remove(0);
    damage(&log, "first");
    let bytes = fs::read(&log).unwrap();
    node.restart();
    node.wait_for_log(&["is damaged after revision"]);
    assert_eq!(value_at(node, "app", &record(node, "app", "third")), "third");
    assert_eq!(fs::read(&log).unwrap(), bytes);
}

#[test]
fn history_shows_the_changes_of_a_leader_whose_clock_is_ahead() {
    let dir = tempfile::tempdir().unwrap();
    write_pair(
        dir.path(),
        [Command::Set { path: key("app"), value: vec![1].into() }.encode()],
        None,
    );
    let output = run(&["history", "app", "--from", path_str(dir.path())]);
    assert!(output.stdout.contains("create  /app"), "{output:#?}");
}

#[test]
fn a_node_whose_clock_was_ahead_does_not_cover_a_gap_with_its_idle_time() {
    let dir = tempfile::tempdir().unwrap();
    for (revision, entry_ms, idle_ms) in [(1, 1_000, 99_000), (5, 9_000, 9_000)] {
        let time = WallTime::from_millis(entry_ms);
        let position = Position { revision: Revision::new(revision), time, ..Position::ZERO };
        let mark = Mark { position, time: WallTime::from_millis(idle_ms), digest: None };
        fs::write(log_path(dir.path(), revision), LogEncoder::default().encode_start("", &mark))
            .unwrap();
        fs::write(base_path(dir.path(), revision), "").unwrap();
    }
    let output = run(&["get", "/", "--at", "1970-01-01T00:00:05Z", "--from", path_str(dir.path())]);
    expect_failure(&output, 1, "and after a gap");
}

/// Writes a pair with an empty base, and commands from the year 2248 with `digest` after each.
fn write_pair(dir: &Path, commands: impl IntoIterator<Item = Payload>, digest: Option<Digest>) {
    let header = json!({"revision": 0, "last": [0, 0], "time_ms": 0, "digest": 0, "feature_level": 5, "node": ""});
    let mut base = File::create(base_path(dir, 0)).unwrap();
    write_tree(&mut Store::empty(), &serde_json::from_value(header).unwrap(), &mut base).unwrap();
    let (mut position, time) = (Position::ZERO, WallTime::from_millis(1 << 43));
    let mut encoder = LogEncoder::default();
    let mut log = encoder.encode_start("", &Mark { position, time, digest: Some(Digest::ZERO) });
    for (counter, command) in (1..).zip(commands) {
        let txid = Txid::new(Epoch::new(1), counter).unwrap();
        let entry = Entry::new(position, txid, time, None, EntryBody::Command(command));
        position = entry.position();
        log.extend(encoder.encode_batch(vec![entry], &Mark { position, time, digest }));
    }
    fs::write(log_path(dir, 0), log).unwrap();
}

#[test]
fn a_wrong_digest_and_an_unknown_command_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let set = Command::Set { path: key("app"), value: vec![1].into() }.encode();
    for (command, message) in [(set, "the digest"), (vec![99].into(), "the command is unknown")] {
        write_pair(dir.path(), [command], Some(Digest::new(7)));
        let output = run(&["get", "app", "--at", "1", "--from", path_str(dir.path())]);
        expect_failure(&output, 2, &format!("0.zkl: at revision 1: {message}"));
    }
}

#[test]
fn a_replay_stops_at_half_of_the_available_memory() {
    let dir = tempfile::tempdir().unwrap();
    let set =
        |n: u8| Command::Set { path: key(&n.to_string()), value: vec![n; 1 << 20].into() }.encode();
    write_pair(dir.path(), (0..30).map(set), None);
    let get = zabkeeper_command(&["get", "0", "--at", "30", "--from", path_str(dir.path())]);
    let mut limited = wrap_command(&["sh", "-c", "ulimit -d 49152; exec \"$@\"", "sh"], &get);
    let output = to_run_output(&run_with_input(&mut limited, b""));
    expect_failure(&output, 1, "more than 24 MiB, half of the available memory");
}
