//! Tests `recover` and `inspect` with the data directories that remain after an ensemble has lost
//! its majority.

use crate::cli_support::{
    BUILT, DevEnsemble, TestProcess, closed_pipe, is_alive, open_pty, run, send_signal,
    to_run_output, wait_until, zabkeeper_command,
};
use crate::support::{TestEnsemble, TestNode};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;

/// Number of tests that run in parallel, each with a different combination of remaining nodes. This
/// saves time, because a test mostly waits for the disk.
const PARALLEL_CASES: usize = 4;

/// The data directories of nodes that were stopped one after another. `last_key_indexes[i]` is the
/// number of the last key that node `i` has stored.
struct StoppedNodes {
    dirs: Vec<PathBuf>,
    last_key_indexes: Vec<usize>,
}

/// Writes a key, stops a node, writes the next key, and so on, until there is no majority.
fn stop_nodes_one_by_one(node_count: usize, dir: &Path) -> StoppedNodes {
    let data_dir = dir.to_str().unwrap();
    let dev = DevEnsemble::start(&["--nodes", &node_count.to_string(), "--data-dir", data_dir]);
    let endpoints: Vec<&str> = dev.endpoints().split(',').collect();
    let minority = node_count.div_ceil(2) - 1;
    for (index, endpoint) in endpoints.iter().take(minority + 1).enumerate() {
        let key = format!("written/{index}");
        assert_eq!(dev.run(&["set", &key, "value"]).exit_code, 0);
        if index < minority {
            let read = ["get", &key, "--local", "--endpoints", endpoint];
            wait_until("the node has the key", || run(&read).exit_code == 0);
            let pid = dev.pids()[index];
            send_signal(pid, "TERM");
            wait_until("the node has stopped", || !is_alive(pid));
        }
    }
    dev.pids()[minority..].iter().for_each(|pid| send_signal(*pid, "KILL"));
    wait_until("all nodes have stopped", || !dev.pids().into_iter().any(is_alive));
    StoppedNodes {
        dirs: (1..=node_count).map(|node| dir.join(format!("n{node}"))).collect(),
        last_key_indexes: (0..node_count).map(|node| node.min(minority)).collect(),
    }
}

/// The contents of all files below a directory.
fn read_all_files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(read_all_files(&path));
        } else {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files
}

/// Tries every combination of remaining nodes, several of them in parallel.
fn recover_every_combination(node_count: usize) {
    let temp_dir = tempfile::tempdir().unwrap();
    let old = temp_dir.path().join("old");
    let stopped = stop_nodes_one_by_one(node_count, &old);
    let before = read_all_files(&old);
    thread::scope(|scope| {
        for thread_index in 0..PARALLEL_CASES {
            let stopped = &stopped;
            scope.spawn(move || {
                for node_mask in (1..1_usize << node_count)
                    .filter(|node_mask| node_mask % PARALLEL_CASES == thread_index)
                {
                    let present =
                        (0..node_count).filter(|node| node_mask & 1 << node != 0).collect();
                    recover_and_check(stopped, present);
                }
            });
        }
    });
    assert!(read_all_files(&old) == before, "the old directories were changed");
}

/// Runs `recover` with the directories of the nodes `present`. If these nodes do not form a
/// majority, creates a new ensemble from them.
fn recover_and_check(stopped: &StoppedNodes, present: Vec<usize>) {
    let node_count = stopped.dirs.len();
    let dirs = present.iter().map(|node| stopped.dirs[*node].to_str().unwrap());
    let args: Vec<&str> = ["recover", "--data-dir"].into_iter().chain(dirs).collect();
    let report = run(&[&args[..], &["--output", "json"]].concat());
    let report: Value = serde_json::from_str(&report.stdout).unwrap();
    let missing = (0..node_count).filter(|node| !present.contains(node));
    let missing: Vec<String> = missing.map(|node| format!("n{}", node + 1)).collect();
    assert_eq!(report["missing"], json!(missing));
    let is_majority = present.len() > node_count / 2;
    assert_eq!(report["majority"], is_majority);
    assert_eq!(report["may_lack_writes"], !is_majority);

    let mut node = TestNode::new();
    let created = run(&[&args[..], &["--config", &node.config_file, "--yes"]].concat());
    if is_majority {
        assert!(created.exit_code == 3 && created.stderr.contains("are a majority"), "{created:?}");
        assert!(!node.data_dir().exists());
        return;
    }
    assert_eq!(created.exit_code, 0, "{created:?}");
    // The missing nodes may have used the revisions of uncommitted entries for other writes.
    let loss_warning = format!("Writes after {} may be lost", report["committed"]);
    assert!(created.stdout.contains(&loss_warning), "{created:?}");
    // An attempt that cannot succeed must fail without asking for a confirmation.
    let again = run(&[&args[..], &["--config", &node.config_file]].concat());
    assert!(
        again.exit_code == 2 && again.stderr.contains("contains the data of a node"),
        "{again:?}"
    );
    node.restart();
    let keys = node.succeed(&["list", "written"]);
    let last = present.iter().map(|node| stopped.last_key_indexes[*node]).max().unwrap();
    let expected: String = (0..=last).map(|key| format!("/written/{key}\n")).collect();
    assert_eq!(keys, expected, "recovered from {present:?}");
    node.succeed(&["set", "new", "1"]);
}

#[test]
#[ignore = "needs time"]
fn three_node_ensemble_recovers_from_any_data_dirs() {
    recover_every_combination(3);
}

#[test]
#[ignore = "needs time"]
fn five_node_ensemble_recovers_from_one_or_two_data_dirs() {
    recover_every_combination(5);
}

/// Also returns its data directory.
fn killed_single_node() -> (TestNode, String) {
    let mut node = TestNode::new().start();
    node.succeed(&["set", "a", "1"]);
    node.kill();
    let data_dir = node.data_dir().display().to_string();
    (node, data_dir)
}

#[test]
fn closed_pipe_fails_recover_only_if_confirmation_is_needed() {
    let (_old_node, old) = killed_single_node();
    let new = TestNode::new();
    let args = ["recover", "--data-dir", &old, "--config", &new.config_file, "--new-addresses"];

    // Without `--yes`, `recover` must fail if it cannot print its question.
    let (_pty_master, pty_slave) = open_pty();
    let mut without_yes = zabkeeper_command(&args);
    without_yes.stdin(pty_slave).stdout(Stdio::piped()).stderr(closed_pipe());
    assert_eq!(TestProcess::spawn(&mut without_yes).wait_for_exit(), Some(3));
    assert!(!new.data_dir().exists());

    let mut with_yes = zabkeeper_command(&[&args[..], &["--yes"]].concat());
    let created = to_run_output(&with_yes.stdout(closed_pipe()).output().unwrap());
    assert!(created.exit_code == 0 && created.stderr.contains("the new ensemble"), "{created:?}");
    assert!(new.data_dir().exists());
}

#[test]
fn the_directory_of_a_stopped_node_can_be_inspected() {
    let mut node = TestNode::new().start();
    for number in 0..20 {
        node.succeed(&["set", &format!("app/{number}"), &format!("value {number}")]);
    }
    let listed = node.succeed(&["list", "--recursive", "--values", "--output", "json"]);
    let data = node.data_dir();
    let inspect = ["inspect", data.to_str().unwrap()];
    let refused = run(&inspect);
    let pid = format!("is in use by process {}", node.process().child.id());
    assert!(refused.exit_code != 0 && refused.stderr.contains(&pid), "{refused:?}");
    node.kill();
    let before = read_all_files(&data);
    let inspected = run(&[&inspect[..], &["--values", "--output", "json"]].concat());
    assert_eq!(inspected.stdout, listed);
    let text = run(&inspect).stdout;
    let address = format!("request {}", node.endpoint);
    assert!(text.contains(", 21 keys\n") && text.contains(&address), "{text}");
    assert!(read_all_files(&data) == before, "the directory was changed");
}

#[test]
fn unsuitable_directories_are_refused_with_the_reason() {
    let [(node, one), (_other_node, two)] = [(); 2].map(|()| killed_single_node());
    let assert_refused = |dirs: &[&str], expected_error: &str| {
        let output = run(&[&["recover", "--data-dir"], dirs].concat());
        assert!(output.exit_code != 0 && output.stderr.contains(expected_error), "{output:?}");
    };
    assert_refused(&[&one, &two], "different ensembles");
    assert_refused(&[&one, &one], "both belong to");
    assert_refused(&[node.path("").to_str().unwrap()], "it has no journal");
}

/// Runs the manual's commands for a JSON configuration, with `node` as the only remaining one.
fn recover_as_in_the_manual(node: &TestNode) {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/backup.md");
    let page = fs::read_to_string(page).unwrap();
    let (_, section) = page.split_once("### Recovering with a JSON").unwrap();
    let (_, block) = section.split_once("```sh\n").unwrap();
    let (commands, _) = block.split_once("chown").unwrap();
    let script = commands
        .replace(" /tmp/from-n2", "")
        .replace("/etc/zabkeeper/zabkeeper.json", &node.config_file)
        .replace("/var/lib/zabkeeper", node.data_dir().to_str().unwrap())
        .replace("zabkeeper recover", &format!("'{BUILT}' recover --yes"));
    let output = Command::new("sh").args(["-c", &script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

#[test]
#[ignore = "needs time"]
fn commands_of_the_manual_recover_the_newest_data_in_a_second_incident() {
    let mut ensemble = TestEnsemble::start();
    let lose_majority = |ensemble: &mut TestEnsemble, key: &str| {
        ensemble[0].succeed(&["set", key, "1"]);
        ensemble[0].wait_until_flushed();
        ensemble.kill_all();
        recover_as_in_the_manual(&ensemble[0]);
        ensemble.restart(0);
        assert_eq!(ensemble[0].succeed(&["get", key]), "1\n");
    };
    lose_majority(&mut ensemble, "spring");

    let first = ensemble.endpoint(0);
    for node in &mut ensemble.nodes_mut()[1..] {
        fs::remove_dir_all(node.data_dir()).unwrap();
        node.configure(json!({"Join": [&first]}));
        node.spawn();
        node.wait_for_log(&["waiting to be added"]);
    }
    ensemble[0].succeed(&["member", "add", &ensemble.endpoint(1), &ensemble.endpoint(2)]);
    lose_majority(&mut ensemble, "autumn");
    assert!(ensemble[0].path("data.old.~1~").exists());
}
