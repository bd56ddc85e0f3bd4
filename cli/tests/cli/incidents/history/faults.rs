//! Recording while nodes crash, and while the history directory fails.

use super::support::{
    begin_next_pair, changes, files, history_dir, record, recording, recording_ensemble, run_on,
    value_at, wait_until_recorded, wait_until_recorded_in,
};
use crate::cli_support::{TestProcess, wait_until, wrap_command};
use crate::incidents::fixtures::{ensemble, save_backup};
use crate::security::{expect_failure, path_str};
use crate::support::{Port, TestEnsemble, TestNode, filler, key};
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::json;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::PathBuf;
use std::process::Command;
use zabkeeper_client::{Operations, Status};
use zabkeeper_server::backup::{BackupReader, read_keys};

/// Leaves the newest log as a power cut may: its end is missing, or was never written.
fn tear_log(node: &TestNode, zeros: usize) {
    let log = files(&history_dir(node), ".zkl").pop().unwrap();
    let file = File::options().write(true).open(log).unwrap();
    let length = file.metadata().unwrap().len() - 20;
    file.set_len(length).unwrap();
    file.write_all_at(&vec![0; zeros], length).unwrap();
}

/// Kills the leader when only its own disk has a write. Returns the node, which stays down.
fn lose_a_write(ensemble: &mut TestEnsemble) -> usize {
    let leader = ensemble.leader();
    let followers = ensemble.others(leader);
    followers.iter().for_each(|node| ensemble[*node].pause());
    let writer = TestProcess::start(&mut ensemble[leader].command(&["set", "uncommitted", "1"]));
    wait_until("the leader has flushed the write", || {
        let journal = fs::read(ensemble[leader].newest_segment()).unwrap();
        let status = ensemble[leader].status();
        status.durable > status.committed
            && String::from_utf8_lossy(&journal).contains("uncommitted")
    });
    drop(writer);
    ensemble.kill_all();
    followers.iter().for_each(|node| ensemble.restart(*node));
    ensemble.wait_until_serving();
    leader
}

fn write_and_sample(ensemble: &TestEnsemble, writes: u8, value_bytes: usize) -> Vec<Status> {
    let mut client = ensemble.client_of(&[ensemble.leader()]);
    let write = |number| {
        client
            .set(&key("app"), filler(usize::from(number), value_bytes).into_bytes().into())
            .unwrap();
        client.status().unwrap()
    };
    (0..writes).map(write).collect()
}

/// False if the revision is in a gap.
fn has_sampled_state(node: &TestNode, sample: &Status) -> bool {
    let file = node.path("past.zkb");
    let output =
        run_on(node, &["backup", path_str(&file), "--at", &sample.revision.get().to_string()]);
    if output.exit_code != 0 {
        expect_failure(&output, 1, "and after a gap");
        return false;
    }
    let mut backup = BackupReader::new(File::open(file).unwrap()).unwrap();
    assert_eq!(backup.header().revision, sample.revision.get());
    assert_eq!(read_keys(&mut backup).unwrap().digest, sample.digest);
    true
}

fn wait_until_all_have_recorded(ensemble: &TestEnsemble) {
    ensemble.wait_until_serving();
    ensemble.wait_until_converged();
    ensemble.members().into_iter().for_each(|node| drop(wait_until_recorded(&ensemble[node])));
}

#[test]
#[ignore = "needs time"]
fn after_leader_kills_and_power_cuts_each_revision_has_its_live_digest() {
    let mut ensemble = ensemble(3, recording());
    wait_until_all_have_recorded(&ensemble);
    let mut samples = Vec::new();
    for zeros in [0, 500] {
        samples.extend(write_and_sample(&ensemble, 2, 10));
        wait_until_all_have_recorded(&ensemble);
        let old_leader = lose_a_write(&mut ensemble);
        tear_log(&ensemble[old_leader], zeros);
        samples.extend(write_and_sample(&ensemble, 2, 10));
        ensemble.restart(old_leader);
    }
    wait_until_all_have_recorded(&ensemble);
    for node in ensemble.nodes_mut() {
        assert!(samples.iter().all(|sample| has_sampled_state(node, sample)));
        let keys: Vec<_> = changes(node, "/").iter().map(|change| change["key"].clone()).collect();
        assert_eq!(keys.iter().filter(|key| *key == "/app").count(), samples.len());
        assert!(!keys.contains(&json!("/uncommitted")));
    }
}

#[test]
#[ignore = "needs time"]
fn a_snapshot_leaves_a_gap_without_the_uncommitted_write_before_it() {
    let limits = json!({"RetainBytes": 65536, "CheckpointBytes": 1 << 20, "JournalBytes": 0});
    let mut ensemble = ensemble(3, json!({"History": {}, "Limits": limits}));
    wait_until_all_have_recorded(&ensemble);
    let before = write_and_sample(&ensemble, 1, 10);
    wait_until_all_have_recorded(&ensemble);
    let old_leader = lose_a_write(&mut ensemble);
    let missed_time = jiff::Timestamp::now().to_string();
    let missed = write_and_sample(&ensemble, 30, 1 << 20);
    ensemble.restart(old_leader);
    let node = &ensemble[old_leader];
    node.wait_for_log(&["so there will be a gap"]);
    wait_until_recorded(node);
    let after = write_and_sample(&ensemble, 1, 10);
    ensemble.wait_until_converged();
    wait_until_recorded(node);

    let found = [&before[0], &missed[0], &after[0]].map(|sample| has_sampled_state(node, sample));
    assert_eq!(found, [true, false, true]);
    expect_failure(&run_on(node, &["get", "app", "--at", &missed_time]), 1, "and after a gap");
    let uncommitted = run_on(node, &["history", "uncommitted"]);
    assert_eq!((uncommitted.exit_code, uncommitted.stdout.as_str()), (2, ""), "{uncommitted:#?}");
    assert_eq!(node.metric("history_gaps_total"), 1);
}

#[test]
fn a_node_that_joins_again_keeps_its_history() {
    let mut ensemble = ensemble(3, json!({"History": {"Dir": "elsewhere"}}));
    let dir = ensemble[2].path("elsewhere");
    ensemble[2].succeed(&["set", "app", "1"]);
    let before = wait_until_recorded_in(&ensemble[2], &dir);
    ensemble[2].stop();
    fs::remove_dir_all(ensemble[2].data_dir()).unwrap();
    ensemble.set_join(2);
    ensemble[2].spawn();
    ensemble[2].wait_for_log(&["waiting to be added"]);
    ensemble[0].succeed(&["member", "replace", "n3", &ensemble.endpoint(2)]);
    let node = &ensemble[2];
    node.wait_until_serving();
    node.succeed(&["set", "app", "2"]);
    let after = wait_until_recorded_in(node, &dir);
    assert_eq!([before, after].map(|at| value_at(node, "app", &at)), ["1", "2"]);
}

#[test]
fn a_crash_before_the_end_of_a_base_loses_nothing() {
    let mut ensemble = recording_ensemble();
    let node = &mut ensemble[0];
    let dir = history_dir(node);
    record(node, "app", "1");
    begin_next_pair(node);
    let second = record(node, "app", "2");
    node.kill();
    fs::rename(&files(&dir, ".zkb")[1], dir.join("base.unfinished")).unwrap();
    assert_eq!(value_at(node, "app", &second), "2");
    node.restart();
    wait_until("there is a new base", || files(&dir, ".zkb").len() == 2);
    record(node, "app", "3");
    assert_eq!(changes(node, "app").len(), 3);
}

#[test]
fn recording_begins_again_if_somebody_deletes_the_directory() {
    let ensemble = recording_ensemble();
    let node = &ensemble[0];
    // Otherwise, the node could replace a deleted file before the directory is gone.
    node.pause();
    fs::remove_dir_all(history_dir(node)).unwrap();
    node.resume();
    assert_eq!(value_at(node, "app", &record(node, "app", "1")), "1");
}

fn node_with_separate_dir() -> TestNode {
    TestNode::new().with_port(Port::Admin).with(json!({"History": {"Dir": "history"}}))
}

fn assert_works_without_history(mut node: TestNode) {
    node.wait_until_serving();
    node.succeed(&["set", "app", "1"]);
    save_backup(&node, "now.zkb");
    wait_until("the metric shows it", || node.metric("history_recording") == 0);
    node.stop();
}

#[test]
fn writes_backups_and_shutdown_work_if_the_directory_cannot_be_created() {
    let node = node_with_separate_dir();
    node.write("history", "a file");
    let node = node.start();
    node.wait_for_log(&["history is not recorded"]);
    assert_works_without_history(node);
}

#[test]
fn writes_backups_and_shutdown_work_if_the_directory_hangs() {
    let node = node_with_separate_dir();
    fs::create_dir(node.path("history")).unwrap();
    mkfifoat(CWD, node.path("history/owner"), Mode::RWXU).unwrap();
    assert_works_without_history(node.start());
}

#[test]
fn nothing_is_recorded_in_a_directory_to_which_everybody_can_write() {
    let node = node_with_separate_dir();
    let dir = node.path("history");
    fs::create_dir(&dir).unwrap();
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o777)).unwrap();
    let node = node.start();
    node.wait_for_log(&["other users can write to the directory"]);
    assert!(files(&dir, "").is_empty());
    assert_works_without_history(node);
}

/// Starts a node whose history is on a tmpfs. Also returns the path of that for this process.
fn start_on_tmpfs(options: &str) -> (TestNode, PathBuf) {
    let mut node = node_with_separate_dir().with(json!({"Limits": {"FreeBytes": 1 << 20}}));
    let dir = node.path("history").display().to_string();
    let script =
        format!("mkdir {dir}; mount -t tmpfs -o mode=700,{options} tmpfs {dir}; exec \"$@\"");
    let server = node.server_command(&["--config", &node.config_file]);
    node.spawn_command(wrap_command(&["unshare", "--mount", "sh", "-ec", &script, "sh"], &server));
    node.wait_until_serving();
    let dir = format!("/proc/{}/root{dir}", node.process().child.id());
    (node, dir.into())
}

#[test]
#[ignore = "needs mounts"]
fn writes_backups_and_shutdown_work_if_the_history_is_read_only() {
    let (node, _) = start_on_tmpfs("ro");
    node.wait_for_log(&["history is not recorded", "Read-only file system"]);
    assert_works_without_history(node);
}

#[test]
#[ignore = "needs mounts"]
fn history_deletes_itself_on_a_full_disk_and_returns_with_the_space() {
    let (node, dir) = start_on_tmpfs("size=8m");
    let fill_disk = || {
        wait_until_recorded_in(&node, &dir);
        fs::write(dir.join("filler"), vec![0; 8 << 20]).unwrap_err();
        wait_until("the history is gone", || {
            files(&dir, "") == ["filler", "owner"].map(|it| dir.join(it))
        });
    };
    fill_disk();
    node.wait_for_log(&["history is not recorded", "disk space is short"]);
    fs::remove_file(dir.join("filler")).unwrap();
    fill_disk();
    assert_works_without_history(node);
}

/// Removes the capabilities with which root can read any file.
fn with_permission_checks(command: &Command) -> Command {
    wrap_command(&["setpriv", "--bounding-set", "-dac_override,-dac_read_search"], command)
}

#[test]
#[ignore = "needs root"]
fn unreadable_subdirectories_and_an_unreadable_old_log_spoil_no_later_history() {
    let mut ensemble = recording_ensemble();
    let node = &mut ensemble[0];
    let old_revision = record(node, "app", "1");
    record(node, "app", "2");
    begin_next_pair(node);
    node.stop();
    let dir = history_dir(node);
    let no_access = || fs::Permissions::from_mode(0o000);
    fs::set_permissions(&files(&dir, ".zkl")[0], no_access()).unwrap();
    for name in ["earlier-1", "earlier-journal-00000000000000000001"] {
        fs::create_dir(dir.join(name)).unwrap();
        fs::set_permissions(dir.join(name), no_access()).unwrap();
    }
    let server = node.server_command(&["--config", &node.config_file]);
    node.spawn_command(with_permission_checks(&server));
    node.wait_until_serving();
    let new_revision = record(node, "app", "3");

    let get_at = |revision: &str| {
        let get = node.command(&["get", "app", "--at", revision, "--config", &node.config_file]);
        with_permission_checks(&get).output().unwrap()
    };
    let new = get_at(&new_revision);
    assert_eq!(new.stdout, b"3\n", "{new:?}");
    let old = get_at(&old_revision);
    assert!(!old.status.success(), "{old:?}");
    assert!(String::from_utf8_lossy(&old.stderr).contains("Permission denied"), "{old:?}");
}
