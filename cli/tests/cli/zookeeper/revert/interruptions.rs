//! The order of the steps: ZooKeeper can start only with current files, and never beside the node.

use super::machine::{LOG_DIR, Machine, SNAPSHOT_DIR, file_sizes};
use crate::cli_support::{wrap_command, zabkeeper_command};
use crate::support::TestNode;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, chown};
use std::process::Command;

fn stopped_node() -> (TestNode, Machine) {
    let mut node = TestNode::new().start();
    node.succeed(&["set", "key", "first"]);
    node.stop();
    let machine = Machine::new(&node);
    (node, machine)
}

#[track_caller]
fn assert_reverted(machine: &Machine, value: &str) {
    assert_eq!(machine.reverted_tree().node("/key").unwrap().data, Some(value.into()));
}

#[test]
fn a_running_node_and_another_revert_keep_the_command_out() {
    let mut node = TestNode::new().start();
    let machine = Machine::new(&node);
    let output = machine.run(&mut machine.command(&[]));
    assert!(output.exit_code == 1 && output.stderr.contains("stop all nodes"), "{output:#?}");
    assert!(machine.fence().exists() && machine.path(LOG_DIR).join("log.1").exists());
    node.stop();
    let dir = File::open(node.data_dir()).unwrap();
    dir.lock().unwrap();
    machine.assert_only_prints(&[], 1, &["another revert is running"]);
}

#[test]
fn a_dry_run_and_a_second_run_change_nothing() {
    let (_node, machine) = stopped_node();
    machine.assert_only_prints(&["--dry-run"], 0, &["5 znodes", "without --dry-run"]);
    machine.revert(&[]);
    assert_reverted(&machine, "first");
    fs::write(machine.path(LOG_DIR).join("log.300000001"), "ZooKeeper has written").unwrap();
    machine.assert_only_prints(&[], 0, &["reverted already"]);
}

#[test]
fn a_node_that_was_started_empty_after_a_revert_does_not_replace_the_snapshot() {
    let (mut node, machine) = stopped_node();
    machine.revert(&[]);
    node = node.start();
    node.stop();
    machine.assert_only_prints(&[], 2, &["there is no fence"]);
}

#[test]
fn by_default_the_node_and_the_logs_are_in_the_data_dir() {
    let (node, machine) = stopped_node();
    fs::write(machine.path("zoo.cfg"), "dataDir=data\nclientPort=2181").unwrap();
    machine.assert_only_prints(&[], 2, &["within the node's directory"]);
    fs::write(machine.path("zoo.cfg"), "dataDir=logs\nclientPort=2181").unwrap();
    fs::rename(node.data_dir(), machine.path("logs/zabkeeper")).unwrap();
    let output = machine.run(&mut zabkeeper_command(&["zookeeper", "revert", "zoo.cfg"]));
    assert_eq!(output.exit_code, 0, "{output:#?}");
    assert!(!machine.fence().exists());
    assert_eq!(file_sizes(&machine.path(LOG_DIR)).len(), 4);
}

#[test]
fn without_the_data_of_a_node_the_fence_stays_even_after_an_earlier_revert() {
    let (node, machine) = stopped_node();
    machine.revert(&[]);
    fs::write(machine.fence(), "the next takeover").unwrap();
    let advice = ["complete the takeover", "--output on a machine with data"];
    machine.assert_only_prints(&[], 2, &advice);
    fs::write(machine.path("data/restoring"), "").unwrap();
    machine.assert_only_prints(&[], 2, &advice);
    fs::remove_dir_all(node.data_dir()).unwrap();
    machine.assert_only_prints(&[], 2, &advice);
    fs::remove_file(machine.fence()).unwrap();
    machine.assert_only_prints(&[], 2, &["--data-dir"]);
}

#[test]
fn a_node_that_runs_again_after_a_failed_revert_loses_no_write() {
    let (mut node, machine) = stopped_node();
    fs::remove_file(machine.fence()).unwrap();
    // A directory with the name of the temporary file makes writes fail: first the snapshot, and
    // then the last file.
    for dir in [SNAPSHOT_DIR, LOG_DIR] {
        let obstacle = machine.path(dir).join("zabkeeper.tmp");
        fs::create_dir(&obstacle).unwrap();
        let output = machine.run(&mut machine.command(&[]));
        assert!(output.exit_code == 1 && output.stderr.contains("cannot write"), "{output:#?}");
        assert!(fs::read_to_string(machine.fence()).unwrap().contains("zookeeper revert"));
        fs::remove_dir(obstacle).unwrap();
        node = node.start();
        node.succeed(&["set", "key", dir]);
        node.kill();
    }
    machine.revert(&[]);
    assert_reverted(&machine, LOG_DIR);
}

#[test]
fn no_node_starts_once_its_files_begin_to_move() {
    let (node, machine) = stopped_node();
    fs::create_dir(machine.path("data/reverting")).unwrap();
    let assert_refused = || {
        let output = node.run_until_exit();
        assert!(output.stderr.contains("revert` was interrupted"), "{output:#?}");
    };
    assert_refused();
    fs::rename(node.newest_segment(), machine.path("data/reverting/journal")).unwrap();
    assert_refused();
    machine.assert_only_prints(&["--dry-run"], 0, &["an interrupted run"]);
}

#[test]
#[ignore = "needs strace"]
fn a_revert_that_is_killed_or_fails_at_any_step_is_completed_by_the_next_one() {
    let (_node, original) = stopped_node();
    let node_file_count = file_sizes(&original.path("data")).len();
    for fault in ["fsync:signal=KILL", "/^rename:signal=KILL", "fsync:error=ENOSPC"] {
        for step in 1.. {
            let dir = tempfile::tempdir().unwrap();
            let machine = Machine { dir: dir.path().join("copy") };
            let copied = original.run(Command::new("cp").args(["-al", "."]).arg(&machine.dir));
            assert_eq!(copied.exit_code, 0, "{copied:#?}");
            let inject = format!("inject={fault}:when={step}");
            let strace = ["strace", "-o", "trace", "-e", &inject];
            let output = machine.run(&mut wrap_command(&strace, &machine.command(&[])));
            println!("{inject}: {output:?}");
            if !machine.fence().exists() {
                assert_reverted(&machine, "first");
            }
            machine.revert(&[]);
            assert_reverted(&machine, "first");
            assert!(!machine.path("data/reverting").exists());
            let mut files = file_sizes(&machine.path("data"));
            files.retain(|file, _| !file.ends_with("revert-system-nodes"));
            assert_eq!(files.len(), node_file_count);
            let trace = fs::read_to_string(machine.path("trace")).unwrap();
            if !trace.contains("INJECTED") && !trace.contains("killed by") {
                assert!(output.exit_code == 0 && step > 10);
                break;
            }
        }
    }
}

#[test]
#[ignore = "needs mounts"]
fn revert_works_on_mount_points_and_leaves_the_fence_on_a_full_disk() {
    let (_node, machine) = stopped_node();
    let run_after = |mounts: &str| {
        let script = format!("{mounts}; exec \"$@\"");
        let wrapper = ["unshare", "--mount", "sh", "-ec", &script, "sh"];
        machine.run(&mut wrap_command(&wrapper, &machine.command(&[])))
    };
    let full = run_after("mount -t tmpfs -o size=4k tmpfs zk; echo 1 >zk/myid");
    assert!(full.exit_code == 1 && full.stderr.contains("free some space"), "{full:#?}");
    assert!(machine.fence().exists());
    let mounted = run_after("for dir in data */version-2; do mount --bind $dir $dir; done");
    assert!(mounted.stdout.contains("version-2/version-2.before-"), "{mounted:#?}");
    assert_reverted(&machine, "first");
}

#[test]
#[ignore = "needs root"]
fn the_files_that_root_reverts_belong_to_the_owner_of_the_data_dir() {
    let (_node, machine) = stopped_node();
    let dir = machine.path(SNAPSHOT_DIR);
    fs::remove_dir_all(&dir).unwrap();
    chown(machine.path("zk"), Some(1234), Some(5678)).unwrap();
    machine.revert(&[]);
    let paths = file_sizes(&dir).into_keys().chain([dir]);
    let owners = paths.map(|path| path.metadata().unwrap()).map(|it| (it.uid(), it.gid()));
    assert_eq!(Vec::from_iter(owners), [(1234, 5678); 4]);
}
