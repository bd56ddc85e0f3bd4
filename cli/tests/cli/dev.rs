//! Runs `zabkeeper dev` with real processes, which are started, used, killed and stopped.

use crate::cli_support::{
    DevEnsemble, LONG_NODE_TIMEOUTS, TestProcess, is_alive, open_pty, run, send_signal,
    to_run_output, wait_until, zabkeeper_command,
};
use crate::support::{Addresses, unused_addr};
use serde_json::Value;
use std::ffi::OsStr;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use zabkeeper_client::{Client, ClientOptions, Completion, Operations};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_server::recorder::History;
use zabkeeper_tree::api::{Command, Op, Path as KeyPath, Response};

#[test]
fn commands_work_through_every_node() {
    let dev = DevEnsemble::start(&LONG_NODE_TIMEOUTS);
    assert_eq!(dev.endpoints().split(',').count(), 3);
    let data = dev.ready_event["data_dir"].as_str().unwrap().to_owned();

    assert_eq!(dev.run(&["set", "answer", "42"]).stdout, "");
    for endpoint in dev.endpoints().split(',') {
        let read = run(&["get", "/answer", "--endpoints", endpoint]);
        assert_eq!((read.exit_code, read.stdout.as_str()), (0, "42\n"));
    }
    let duplicate = dev.run(&["add", "answer", "1"]);
    assert_eq!(duplicate.exit_code, 1);
    assert!(duplicate.stderr.contains("/answer: the key exists"), "{}", duplicate.stderr);
    let absent = dev.run(&["get", "absent"]);
    assert_eq!((absent.exit_code, absent.stdout.as_str()), (1, ""));
    assert!(absent.stderr.contains("/absent: the key does not exist"));
    assert_eq!(dev.run(&["list", "absent"]).exit_code, 1);

    let added = dev.run_json(&["add", "app/a b", "x"]);
    assert_eq!(added["key"], "/app/a b");
    assert_eq!(added["revision"], added["created"]);
    let binary = dev.run_with_input(&["set", "app/bin", "-"], &[0xff, 0]);
    assert_eq!(binary.exit_code, 0, "{binary:#?}");
    assert_eq!(dev.run_json(&["get", "app/bin"])["value_base64"], "/wA=");
    assert_eq!(dev.run_json(&["get", "app/a b"])["value"], "x");
    assert_eq!(dev.run(&["get", "app/a b", "--local", "-n"]).stdout, "x");

    let non_empty = dev.run(&["delete", "app"]);
    assert_eq!(non_empty.exit_code, 1);
    assert!(non_empty.stderr.contains("--recursive"), "{}", non_empty.stderr);
    let list = dev.run(&["list", "--recursive", "--values"]);
    assert_eq!(list.stdout, "/answer\t42\n/app\t\n/app/a b\tx\n/app/bin\t\\xff\\u{0}\n");
    assert_eq!(dev.run(&["list", "app", "--limit", "1"]).stdout, "/app/a b\n");
    assert_eq!(dev.run(&["list", "app/", "--limit", "1"]).stdout, "/app/a b\n");
    assert_eq!(dev.run(&["delete", "app", "--recursive"]).exit_code, 0);
    assert_eq!(dev.run(&["list"]).stdout, "/answer\n");

    stop_dev(dev);
    assert!(!Path::new(&data).exists(), "the temporary directory is removed");
}

/// Stops `dev`, and checks that all its processes have ended.
fn stop_dev(mut dev: DevEnsemble) {
    let pids = dev.pids();
    dev.process.signal("TERM");
    assert_eq!(dev.process.wait_for_exit(), Some(0));
    assert_eq!(pids.iter().filter(|pid| is_alive(**pid)).count(), 0);
}

/// Returns what `status` prints to stdout, and to a terminal that is its stderr.
fn status_on_terminal(dev: &DevEnsemble) -> (String, String) {
    let (mut master, slave) = open_pty();
    let mut command = zabkeeper_command(&["status", "--endpoints", dev.endpoints()]);
    let table = command.stderr(slave).output().unwrap().stdout;
    drop(command);
    let mut terminal = Vec::new();
    // Linux reports an error instead of the end, once the other side is closed.
    let _ = master.read_to_end(&mut terminal);
    (String::from_utf8(table).unwrap(), String::from_utf8(terminal).unwrap())
}

#[test]
fn status_says_that_a_single_node_tolerates_no_failure() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    wait_until("a table without warnings gets the verdict", || {
        let (table, terminal) = status_on_terminal(&dev);
        let has_warnings = table.lines().count() > 2;
        has_warnings || terminal.contains("n1 leads, and the ensemble tolerates no failure")
    });
}

#[test]
fn set_and_add_name_the_limit_of_missing_parents() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let key_below = |parents| format!("{}key", "a/".repeat(parents));
    for command in [&["set"][..], &["set", "--ttl", "1h"], &["add"], &["add", "--numbered"]] {
        let output = dev.run(&[command, &[&key_below(33), "value"]].concat());
        assert_eq!(output.exit_code, 1, "{output:#?}");
        assert!(output.stderr.contains("at most 32 missing parents"), "{command:?}: {output:#?}");
    }
    assert_eq!(dev.run(&["set", &key_below(32), "value"]).exit_code, 0);
}

#[test]
fn status_finds_all_nodes_from_one_and_names_missing_ones() {
    // A pause that is long enough to cause an election then also causes a warning.
    let dev = DevEnsemble::start(&["--set", "Timeouts.SyncMs=2500"]);
    let first = dev.endpoints().split(',').next().unwrap();
    let all_agree = |status: &Value| {
        let nodes = status["nodes"].as_array().unwrap();
        let is_up = |node: &&Value| node["serving"] == true && node["same"] == true;
        nodes.len() == 3 && nodes.iter().filter(is_up).count() == 3
    };
    let mut status = Value::Null;
    wait_until("all nodes agree", || {
        status = dev.run_json(&["status", "--endpoints", first]);
        all_agree(&status)
    });
    let nodes = status["nodes"].as_array().unwrap();
    let leaders = nodes.iter().filter(|node| node["role"] == "leading");
    let leaders: Vec<_> = leaders.map(|node| &node["node"]).collect();
    assert_eq!(leaders, [&status["leader"]]);

    let verdict = format!(
        "all is well: {} leads, and the ensemble tolerates 1 failure",
        leaders[0].as_str().unwrap()
    );
    // After a pause of this machine, the nodes warn of a blocked event loop instead.
    wait_until("a table without warnings gets the verdict", || {
        let (table, terminal) = status_on_terminal(&dev);
        let has_warnings = table.lines().count() != 4;
        assert!(!(has_warnings && terminal.contains("all is well")), "{table}{terminal}");
        has_warnings || terminal.contains(&verdict)
    });
    assert!(!dev.run(&["status"]).stderr.contains("all is well"));

    let follower = nodes.iter().find(|node| node["role"] == "following").unwrap();
    let name = follower["node"].as_str().unwrap();
    let index = usize::from(name.as_bytes()[1] - b'1');
    send_signal(dev.pids()[index], "KILL");
    let event = dev.process.wait_for_line(|line| line.contains("\"ended\""));
    let event: Value = serde_json::from_str(&event).unwrap();
    assert_eq!((&event["node"], &event["how"]), (&follower["node"], &Value::from("signal 9")));
    assert!(!event["log_tail"].as_array().unwrap().is_empty());

    assert_eq!(dev.run(&["set", "still", "here", "--timeout", "30s"]).exit_code, 0);
    assert!(!status_on_terminal(&dev).1.contains("all is well"));
    let table = dev.run(&["status"]);
    assert_eq!(table.exit_code, 0, "{table:#?}");
    assert!(table.stdout.starts_with("node  address"), "{}", table.stdout);
    assert!(table.stdout.contains("no: Connection refused"), "{}", table.stdout);
    assert!(table.stdout.contains("leading"), "{}", table.stdout);
    // `status` also shows the stopped node, because the other nodes know the client addresses of
    // all members.
    let status = dev.run_json(&["status"]);
    let stopped_node = status["nodes"].as_array().unwrap().iter().find(|node| node["node"] == name);
    assert_eq!(stopped_node.map(|node| &node["reached"]), Some(&Value::Bool(false)), "{status}");
    // Two spellings of an address must not count as two nodes.
    let localhost_endpoints = dev.endpoints().replace("127.0.0.1", "localhost");
    let status = dev.run_json(&["status", "--endpoints", &localhost_endpoints]);
    assert_eq!(status["nodes"].as_array().unwrap().len(), 3, "{status}");
    stop_dev(dev);
}

#[test]
fn dev_shutdown_also_stops_restarted_nodes() {
    let dev = DevEnsemble::start(&[]);
    send_signal(dev.pids()[2], "KILL");
    dev.process.wait_for_line(|line| line.contains("\"ended\""));
    let node = &dev.ready_event["nodes"][2];
    let config = node["config"].as_str().unwrap();
    let data = config.strip_suffix(".json").unwrap();
    let args = ["server", "--config", config, "--data-dir", data];
    let mut restarted = TestProcess::start(&mut zabkeeper_command(&args));
    restarted.wait_for_line(|line| line.starts_with("ready "));
    // `dev` must not exit when its other nodes have ended, because the node that was restarted by
    // hand is still running.
    for pid in &dev.pids()[..2] {
        send_signal(*pid, "KILL");
        dev.process.wait_for_line(|line| line.contains("\"ended\""));
    }
    stop_dev(dev);
    assert_eq!(restarted.wait_for_exit(), Some(0));
}

#[test]
fn dev_on_non_default_ports_prints_the_endpoints_variable() {
    // Two ensembles cannot use the default ports at the same time, so one of them gets other ports.
    let start = || TestProcess::start(&mut zabkeeper_command(&["dev", "--nodes", "1"]));
    let ensembles = [start(), start()];
    let advice = ensembles.each_ref().map(|dev| {
        let mut lines = Vec::new();
        dev.wait_for_line(|line| {
            // A busy machine adds these lines.
            if !line.starts_with("Still waiting") && !line.contains("records no history yet") {
                lines.push(line.to_owned());
            }
            line.starts_with("Ctrl-C")
        });
        let text = lines.join("\n");
        assert!(lines.len() <= 13 && !text.contains("--endpoints"), "{text}");
        let has_advice = text.contains("export ZABKEEPER_ENDPOINTS=127.0.0.1:");
        assert_ne!(text.contains("clients 127.0.0.1:4213 "), has_advice, "{text}");
        has_advice
    });
    assert!(advice.contains(&true));
}

#[test]
fn all_nodes_record_their_history_when_dev_is_ready() {
    let dev = DevEnsemble::start(&[]);
    let dir = Path::new(dev.ready_event["data_dir"].as_str().unwrap());
    for node in ["n1", "n2", "n3"] {
        let history = History::open(&dir.join(node).join("history")).unwrap();
        assert!(!history.ranges().is_empty(), "{node} has no history");
    }
}

#[test]
fn dev_does_not_wait_for_a_history_that_is_turned_off() {
    let dev = DevEnsemble::start(&["--nodes", "1", "--set", "History.Hours=0"]);
    assert_eq!(dev.ready_event.get("without_history"), None);
}

#[test]
#[ignore = "needs time"]
fn dev_names_a_node_that_cannot_record_its_history() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [text_args, json_args] = dirs.each_ref().map(|dir| {
        std::fs::create_dir(dir.path().join("n1")).unwrap();
        std::fs::write(dir.path().join("n1/history"), "in the way of a directory").unwrap();
        ["--nodes", "1", "--data-dir", dir.path().to_str().unwrap()]
    });
    let text = TestProcess::start(zabkeeper_command(&["dev"]).args(text_args));
    let dev = DevEnsemble::start(&json_args);
    assert_eq!(dev.ready_event["without_history"], serde_json::json!(["n1"]));
    assert_eq!(dev.run(&["set", "a", "1"]).exit_code, 0);
    text.wait_for_line(|line| line.starts_with("n1 records no history yet"));
    text.wait_for_line(|line| line.starts_with("Ctrl-C"));
}

/// Parallel tests compete for the default ports, so this test writes the file that points to `dev`.
/// The commands in docs/start.md use the file that `dev` writes itself.
#[test]
fn history_and_undelete_find_dev_unless_another_ensemble_is_named() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let temp = tempfile::tempdir().unwrap();
    let pointer =
        temp.path().join(format!("zabkeeper-dev.{}", rustix::process::geteuid().as_raw()));
    std::fs::write(&pointer, dev.ready_event["data_dir"].as_str().unwrap()).unwrap();
    let pointer = std::fs::File::open(pointer).unwrap();
    pointer.lock().unwrap();
    let command = |line: &str| {
        let mut command = zabkeeper_command(&line.split(' ').collect::<Vec<_>>());
        command.env("TMPDIR", temp.path());
        command
    };
    let output = |command: &mut std::process::Command| to_run_output(&command.output().unwrap());

    assert_eq!(dev.run(&["set", "app/a", "1"]).exit_code, 0);
    assert_eq!(dev.run(&["delete", "app/a"]).exit_code, 0);
    wait_until("the deletion is recorded", || {
        output(&mut command("history app")).stdout.contains("delete")
    });
    for line in ["history app", "undelete app --yes", "get app --at 1s"] {
        let refused = output(command(line).env("ZABKEEPER_ENDPOINTS", unused_addr()));
        assert!(refused.exit_code == 2 && refused.stderr.contains("--config"), "{refused:#?}");
    }
    let undeleted = output(&mut command("undelete app --yes"));
    assert_eq!(undeleted.exit_code, 0, "{undeleted:#?}");
    assert_eq!(dev.run(&["get", "app/a"]).stdout, "1\n");
}

#[test]
#[ignore = "needs time"]
fn without_a_majority_only_local_reads_work() {
    let dev = DevEnsemble::start(&[]);
    assert_eq!(dev.run(&["set", "a", "1"]).exit_code, 0);
    let last = dev.endpoints().split(',').next_back().unwrap();
    // A linearizable read through the last node ensures that this node has applied the write before
    // the other nodes are killed.
    assert_eq!(run(&["get", "a", "--endpoints", last]).stdout, "1\n");
    let pids = dev.pids();
    send_signal(pids[0], "KILL");
    send_signal(pids[1], "KILL");
    wait_until("the others are gone", || !is_alive(pids[0]) && !is_alive(pids[1]));
    // The node only notices after its timeout that it has lost the majority. Until then, the result
    // of a write is unknown.
    let mut refused = run(&["get", "a", "--endpoints", last, "--timeout", "2s"]);
    wait_until("the last node notices the lost majority", || {
        refused = run(&["set", "a", "2", "--endpoints", last, "--timeout", "2s"]);
        refused.exit_code == 3
    });
    assert!(refused.stderr.contains("no leader with a majority"), "{}", refused.stderr);
    let read = run(&["get", "a", "--endpoints", last, "--timeout", "1s"]);
    assert_eq!((read.exit_code, read.stdout.as_str()), (3, ""), "{read:#?}");
    let local = run(&["get", "a", "--endpoints", last, "--local"]);
    assert_eq!((local.exit_code, local.stdout.as_str()), (0, "1\n"));
    let status = dev.run(&["status"]);
    assert_eq!(status.exit_code, 3, "{status:#?}");
    // The state of this node may be outdated, so the node must refuse to create a backup.
    let saved = run(&["backup", "-", "--admin", dev.admin_addr(2)]);
    assert_eq!((saved.exit_code, saved.stdout.as_str()), (3, ""), "{saved:#?}");
    assert!(saved.stderr.contains("is not up to date: no leader"), "{}", saved.stderr);
    stop_dev(dev);
}

#[test]
fn reused_data_dir_keeps_data_and_ports() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().to_str().unwrap();
    let ports = Addresses::reserve();
    let base_port = ports.base_port.to_string();
    let dev = DevEnsemble::start(&["--nodes", "1", "--data-dir", dir, "--base-port", &base_port]);
    let endpoints = dev.endpoints().to_owned();
    assert_eq!(dev.run(&["set", "kept", "yes"]).exit_code, 0);
    let second = run(&["dev", "--data-dir", dir]);
    assert_eq!(second.exit_code, 1, "{second:#?}");
    assert!(second.stderr.contains("another `zabkeeper dev`"), "{}", second.stderr);
    stop_dev(dev);
    let dev = DevEnsemble::start(&["--data-dir", dir]);
    assert_eq!(dev.endpoints(), endpoints);
    assert_eq!(dev.run(&["get", "kept"]).stdout, "yes\n");
    stop_dev(dev);
    let resized = run(&["dev", "--data-dir", dir, "--nodes", "3"]);
    assert_eq!(resized.exit_code, 2, "{resized:#?}");
}

#[test]
fn two_new_ensembles_cannot_share_a_data_dir() {
    let dir = tempfile::tempdir().unwrap();
    // Simulate a first `dev` that has locked the directory, but has not written any file yet.
    let first = std::fs::File::open(dir.path()).unwrap();
    first.lock().unwrap();
    let second = run(&["dev", "--data-dir", dir.path().to_str().unwrap()]);
    assert_eq!(second.exit_code, 1, "{second:#?}");
    assert!(second.stderr.contains("another `zabkeeper dev` uses"), "{}", second.stderr);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn moved_or_copied_data_dir_is_used_at_its_new_path() {
    let dir = tempfile::tempdir().unwrap();
    // A directory whose name is not UTF-8 must work, too.
    let path_of = |name: &[u8]| dir.path().join(OsStr::from_bytes(name));
    let first = path_of(b"first");
    let moved = path_of(b"od\xff");
    let copy = path_of(b"copy");
    let ports = Addresses::reserve();
    let base_port = ports.base_port.to_string();
    let start = |data: &Path| {
        let mut command =
            zabkeeper_command(&["dev", "--output", "json", "--nodes", "1", "--data-dir"]);
        DevEnsemble::from_command(command.arg(data).args(["--base-port", &base_port]))
    };
    let dev = start(&first);
    assert_eq!(dev.run(&["set", "who", "original"]).exit_code, 0);
    stop_dev(dev);
    std::fs::rename(&first, &moved).unwrap();
    let copied = std::process::Command::new("cp").arg("-r").arg(&moved).arg(&copy).status();
    assert!(copied.unwrap().success());
    let dev = start(&copy);
    assert_eq!(dev.run(&["get", "who"]).stdout, "original\n");
    assert_eq!(dev.run(&["set", "who", "copy"]).exit_code, 0);
    stop_dev(dev);
    let dev = start(&moved);
    assert_eq!(dev.run(&["get", "who"]).stdout, "original\n");
    stop_dev(dev);
    assert!(!first.exists(), "the old directory was created again");
}

#[test]
fn the_path_of_the_program_need_not_be_utf_8() {
    let mut command = zabkeeper_command(&["dev", "--output", "json", "--nodes", "1"]);
    stop_dev(DevEnsemble::from_command(command.arg0(OsStr::from_bytes(b"od\xff/zabkeeper"))));
}

#[test]
fn node_start_failure_is_reported_and_stops_all_nodes() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("n2"), "in the way of a directory").unwrap();
    let output = run(&["dev", "--data-dir", dir.path().to_str().unwrap()]);
    assert_eq!(output.exit_code, 1, "{output:#?}");
    assert!(output.stderr.contains("n2 ended before the ensemble was formed"), "{}", output.stderr);
    let log = dir.path().join("n2.log");
    assert!(
        output.stdout.contains(&format!("The end of {}:\n  | zabkeeper server: ", log.display()))
    );
    assert!(output.stdout.contains("n1 stopped: exit code 0"), "{}", output.stdout);
}

#[test]
fn the_nodes_die_with_their_parent() {
    let mut dev = DevEnsemble::start(&["--nodes", "2"]);
    let pids = dev.pids();
    assert!(pids.iter().all(|pid| is_alive(*pid)));
    dev.process.signal("KILL");
    dev.process.wait_for_exit();
    wait_until("all nodes are gone", || !pids.iter().any(|pid| is_alive(*pid)));
    // `dev` was killed, so it could not remove its temporary directory.
    std::fs::remove_dir_all(dev.ready_event["data_dir"].as_str().unwrap()).unwrap();
}

#[test]
fn the_interactive_client_works_through_a_pipe() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    // As in gometa, a client with `--prompts` asks for missing arguments: the key, the value and
    // the number of repetitions.
    let gometa = ["client", "--prompts"];
    let output = dev.run_with_input(&gometa, b"Add\nkey\nsome value\n3\nGet\nkey-2\nGet key 2\n");
    assert_eq!(output.exit_code, 0, "{output:#?}");
    let lines: Vec<_> = output.stdout.lines().collect();
    assert!(lines[0].starts_with("Done 3 times, last at "), "{}", output.stdout);
    assert_eq!(lines[1..], ["some value-2", "some value-0", "some value-1"]);
    let output = dev.run_with_input(
        &["client", "--output", "json"],
        b"Set 'a b' \"x y\"\nGet 'a b'\nGet absent\nfrobnicate\nDelete 'a b'\nList\n",
    );
    assert_eq!(output.exit_code, 1, "the first failure's: {output:#?}");
    assert!(output.stderr.contains("/absent: the key does not exist"), "{}", output.stderr);
    assert!(output.stderr.contains("no command 'frobnicate'"), "{}", output.stderr);
    let json = output.stdout.lines().map(|line| serde_json::from_str(line).unwrap());
    let json: Vec<Value> = json.collect();
    assert_eq!((&json[1]["key"], &json[1]["value"]), (&"/a b".into(), &"x y".into()));
    assert_eq!(json.len(), 6, "set, get, delete, and three listed: {}", output.stdout);
    let output = dev.run_with_input(&gometa, b"Set\nkey\n");
    assert_eq!(output.exit_code, 2, "{output:#?}");
    stop_dev(dev);
}

#[test]
fn interactive_client_selects_a_host_by_index() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let dead = unused_addr();
    let both = format!("{dead},{}", dev.endpoints());
    let client = ["client", "--endpoints", &both];
    let chosen = dev.run_with_input(&client, b"1\nSet a 1\nGet a\nquit\nGet b\n");
    assert_eq!(chosen.exit_code, 0, "{chosen:#?}");
    assert!(chosen.stdout.ends_with("1\n"), "{}", chosen.stdout);
    let dead = dev.run_with_input(&[&client[..], &["--timeout", "1s"]].concat(), b"0\nGet a\n");
    assert_eq!(dead.exit_code, 3, "no other host than the chosen one: {dead:#?}");
    let any_host = dev.run_with_input(&client, b"Get a\n");
    assert_eq!((any_host.exit_code, any_host.stdout.as_str()), (0, "1\n"), "{any_host:#?}");
    assert_eq!(dev.run_with_input(&client, b"7\nGet a\n").exit_code, 2);
    stop_dev(dev);
}

#[test]
fn client_pipelines_writes_in_order() {
    let dev = DevEnsemble::start(&LONG_NODE_TIMEOUTS);
    let endpoints = dev.endpoints().split(',').map(str::to_owned).collect();
    let mut client = Client::connect(ClientOptions::new(endpoints)).unwrap();
    let path = KeyPath::parse("counter").unwrap();
    for value in 0..500 {
        let path = path.clone();
        let value = value.to_string().into_bytes().into();
        client.send(Op::Write(Command::Set { path, value })).unwrap();
    }
    let mut revisions = Vec::new();
    while let Some((request_id, result)) = client.receive().unwrap() {
        match result.unwrap() {
            Completion { revision, response: Response::Written(write_result), .. } => {
                assert!(write_result.is_ok());
                revisions.push((request_id, revision));
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(revisions.len(), 500);
    assert!(revisions.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1), "done in another order");
    let read = client.get(&path, ReadLevel::Linearizable).unwrap();
    assert_eq!(read.answer.unwrap().value.as_deref(), Some(&b"499"[..]));
    stop_dev(dev);
}
