//! Tests `recover` and `inspect` with the data directories that remain after an ensemble has lost
//! its majority.

use crate::backup::{closed_pipe, config, run};
use crate::cli_support::{
    Dev, Process, eventually, is_alive, ran, signal, terminal, until, zabkeeper,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread;

/// Number of tests that run in parallel, each with a different combination of remaining nodes. This
/// saves time, because a test mostly waits for the disk.
const THREADS: usize = 4;

/// The data directories of nodes that were stopped one after another. `lasts[i]` is the number of
/// the last key that node `i` has stored.
struct Remains {
    dirs: Vec<PathBuf>,
    lasts: Vec<usize>,
}

/// Writes a key, stops a node, writes the next key, and so on, until there is no majority.
fn lose_nodes(nodes: usize, dir: &Path) -> Remains {
    let place = dir.to_str().unwrap();
    let dev = Dev::start(&["--nodes", &nodes.to_string(), "--data-dir", place]);
    let endpoints: Vec<&str> = dev.endpoints().split(',').collect();
    let minority = nodes.div_ceil(2) - 1;
    for (lost, endpoint) in endpoints.iter().take(minority + 1).enumerate() {
        let key = format!("written/{lost}");
        assert_eq!(dev.run(&["set", &key, "value"]).code, 0);
        if lost < minority {
            let read = ["get", &key, "--local", "--endpoints", endpoint];
            eventually("the node has the key", || run(&read).code == 0);
            let pid = dev.pids()[lost];
            signal(pid, "TERM");
            until("the node has stopped", || !is_alive(pid));
        }
    }
    dev.pids()[minority..].iter().for_each(|pid| signal(*pid, "KILL"));
    until("all nodes have stopped", || !dev.pids().into_iter().any(is_alive));
    Remains {
        dirs: (1..=nodes).map(|node| dir.join(format!("n{node}"))).collect(),
        lasts: (0..nodes).map(|node| node.min(minority)).collect(),
    }
}

/// The contents of all files below a directory.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => all.extend(contents(&path)),
            false => drop(all.insert(path.clone(), fs::read(path).unwrap())),
        }
    }
    all
}

/// Tries every combination of remaining nodes, several of them in parallel.
fn recover_every_combination(nodes: usize) {
    let temporary = tempfile::tempdir().unwrap();
    let old = temporary.path().join("old");
    let remains = lose_nodes(nodes, &old);
    let before = contents(&old);
    thread::scope(|scope| {
        for part in 0..THREADS {
            let (remains, new) = (&remains, temporary.path());
            scope.spawn(move || {
                for set in (1..1_usize << nodes).filter(|set| set % THREADS == part) {
                    let present = (0..nodes).filter(|node| set & 1 << node != 0).collect();
                    recover(remains, present, &new.join(set.to_string()));
                }
            });
        }
    });
    assert!(contents(&old) == before, "the old directories were changed");
}

/// Runs `recover` with the directories of the nodes `present`. If these nodes do not form a
/// majority, creates a new ensemble from them.
fn recover(remains: &Remains, present: Vec<usize>, new: &Path) {
    let nodes = remains.dirs.len();
    let dirs = present.iter().map(|node| remains.dirs[*node].to_str().unwrap());
    let args: Vec<&str> = ["recover", "--data-dir"].into_iter().chain(dirs).collect();
    let report = run(&[&args[..], &["--output", "json"]].concat());
    let report: Value = serde_json::from_str(&report.out).unwrap();
    let missing = (0..nodes).filter(|node| !present.contains(node));
    let missing: Vec<String> = missing.map(|node| format!("n{}", node + 1)).collect();
    assert_eq!(report["missing"], json!(missing));
    let is_majority = present.len() > nodes / 2;
    assert_eq!(report["majority"], is_majority);
    assert_eq!(report["may_lack_writes"], !is_majority);

    let (config, endpoint) = config(new, json!({"Peer": []}));
    let created = run(&[&args[..], &["--config", &config, "--yes"]].concat());
    if is_majority {
        assert!(created.code == 3 && created.err.contains("are a majority"), "{created:?}");
        assert!(!new.join("data").exists());
        return;
    }
    assert_eq!(created.code, 0, "{created:?}");
    // The missing nodes may have used the revisions of uncommitted entries for other writes.
    let loss = format!("Writes after {} may be lost", report["committed"]);
    assert!(created.out.contains(&loss), "{created:?}");
    // An attempt that cannot succeed must fail without asking for a confirmation.
    let again = run(&[&args[..], &["--config", &config]].concat());
    assert!(again.code == 2 && again.err.contains("contains the data of a node"), "{again:?}");
    let node = Process::start(&mut zabkeeper(&["server", "--config", &config]));
    node.line(|line| line.starts_with("ready "));
    let keys = run(&["list", "written", "--endpoints", &endpoint]).out;
    let last = present.iter().map(|node| remains.lasts[*node]).max().unwrap();
    let wanted: String = (0..=last).map(|key| format!("/written/{key}\n")).collect();
    assert_eq!(keys, wanted, "recovered from {present:?}");
    assert_eq!(run(&["set", "new", "1", "--endpoints", &endpoint]).code, 0);
}

#[test]
fn three_nodes_are_recovered_from_any_of_them() {
    recover_every_combination(3);
}

#[test]
fn five_nodes_are_recovered_from_any_one_or_two_of_them() {
    recover_every_combination(5);
}

#[test]
fn a_closed_pipe_neither_stops_a_recovery_nor_hides_that_nothing_was_done() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (dir.path().join("old"), dir.path().join("new"));
    let (config_file, endpoint) = config(&old, json!({"Peer": []}));
    let node = Process::start(&mut zabkeeper(&["server", "--config", &config_file]));
    assert_eq!(run(&["set", "a", "1", "--endpoints", &endpoint]).code, 0);
    drop(node);
    let (old, (config_file, _)) = (old.join("data"), config(&new, json!({"Peer": []})));
    let old = old.to_str().unwrap();
    let args = ["recover", "--data-dir", old, "--config", &config_file, "--new-addresses"];

    // Without `--yes`, `recover` must fail if it cannot print its question.
    let (_person, program) = terminal();
    let mut unasked = zabkeeper(&args);
    unasked.stdin(program).stdout(Stdio::piped()).stderr(closed_pipe());
    assert_eq!(Process::spawn(&mut unasked).exit_code(), Some(3));
    assert!(!new.join("data").exists());

    let mut unread = zabkeeper(&[&args[..], &["--yes"]].concat());
    let created = ran(&unread.stdout(closed_pipe()).output().unwrap());
    assert!(created.code == 0 && created.err.contains("the new ensemble"), "{created:?}");
    assert!(new.join("data").exists());
}

#[test]
fn the_directory_of_a_stopped_node_can_be_inspected() {
    let dir = tempfile::tempdir().unwrap();
    let (config, endpoint) = config(dir.path(), json!({"Peer": []}));
    let mut node = Process::start(&mut zabkeeper(&["server", "--config", &config]));
    node.line(|line| line.starts_with("ready "));
    for number in 0..20 {
        let value = format!("value {number}");
        let key = format!("app/{number}");
        assert_eq!(run(&["set", &key, &value, "--endpoints", &endpoint]).code, 0);
    }
    let list = ["list", "--recursive", "--values", "--output", "json", "--endpoints", &endpoint];
    let listed = run(&list).out;
    let data = dir.path().join("data");
    let inspect = ["inspect", data.to_str().unwrap()];
    let refused = run(&inspect);
    let pid = format!("is in use by process {}", node.child.id());
    assert!(refused.code != 0 && refused.err.contains(&pid), "{refused:?}");
    node.signal("KILL");
    node.exit_code();
    let before = contents(&data);
    let found = run(&[&inspect[..], &["--values", "--output", "json"]].concat());
    assert_eq!(found.out, listed);
    let text = run(&inspect).out;
    let address = format!("request {endpoint}");
    assert!(text.contains(", 21 keys\n") && text.contains(&address), "{text}");
    assert!(contents(&data) == before, "the directory was changed");
}

#[test]
fn unsuitable_directories_are_refused_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let (one, two) = (dir.path().join("one"), dir.path().join("two"));
    for dir in [&one, &two] {
        let (config, endpoint) = config(dir, json!({"Peer": []}));
        let _node = Process::start(&mut zabkeeper(&["server", "--config", &config]));
        assert_eq!(run(&["set", "a", "1", "--endpoints", &endpoint]).code, 0);
    }
    let data = [&one, &two].map(|dir| dir.join("data").to_str().unwrap().to_owned());
    let refused = |dirs: &[&str], why: &str| {
        let ran = run(&[&["recover", "--data-dir"], dirs].concat());
        assert!(ran.code != 0 && ran.err.contains(why), "{ran:?}");
    };
    refused(&[&data[0], &data[1]], "different ensembles");
    refused(&[&data[0], &data[0]], "both belong to");
    refused(&[one.to_str().unwrap()], "it has no journal");
}
