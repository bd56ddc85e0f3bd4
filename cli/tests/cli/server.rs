//! Tests `zabkeeper server` under a supervisor: the ready line, clean stops and exit codes.

mod check;

use crate::cli_support::{
    TEST_TIMEOUT, TestProcess, open_pty, run, run_with_input, to_run_output, wrap_command,
    zabkeeper_command,
};
use crate::support::{Addresses, Port, TestEnsemble, TestNode, unused_addr};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use serde_json::json;
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};

/// Starts a node as a supervisor would, which needs neither `--watch-stdin` nor a log file.
fn start_process(node: &TestNode, extra_args: &[&str]) -> TestProcess {
    let mut server = zabkeeper_command(&["server", "--config", &node.config_file]);
    let process = TestProcess::start(server.args(extra_args));
    let ready = process.wait_for_line(|_| true);
    let start = format!("ready node=n1 election={} ", node.addr(Port::Election));
    assert!(ready.starts_with(&start), "{ready}");
    assert!(ready.ends_with(&format!(" request={}", node.endpoint)), "{ready}");
    process
}

#[test]
fn sigterm_and_sigint_stop_the_server_cleanly() {
    for name in ["TERM", "INT"] {
        let node = TestNode::new();
        let mut process = start_process(&node, &[]);
        node.succeed(&["set", "a", "1"]);
        process.signal(name);
        assert_eq!(process.wait_for_exit(), Some(0));
        assert!(process.lines.try_recv().is_err(), "one line, no more");
        assert!(node.data_dir().is_dir());
    }
}

#[test]
fn watch_stdin_stops_the_server_on_a_line_or_eof() {
    for sends_line in [false, true] {
        let node = TestNode::new();
        let mut process = start_process(&node, &["--watch-stdin"]);
        let mut stdin = process.child.stdin.take().unwrap();
        if sends_line {
            stdin.write_all(b"\n").unwrap();
            assert_eq!(process.wait_for_exit(), Some(0));
        } else {
            drop(stdin);
            assert_eq!(process.wait_for_exit(), Some(0));
        }
    }
}

#[test]
fn systemd_is_notified_of_start_and_stop() {
    let node = TestNode::new();
    let name = node.path("systemd");
    let socket = UnixDatagram::bind(&name).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let receive = || {
        let mut bytes = [0; 100];
        let count = socket.recv(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes[..count]).into_owned()
    };
    let mut server = zabkeeper_command(&["server", "--config", &node.config_file]);
    let mut process = TestProcess::start(server.env("NOTIFY_SOCKET", &name));
    assert!(receive().starts_with("READY=1\n"));
    process.signal("TERM");
    assert_eq!(receive(), "STOPPING=1");
    assert_eq!(process.wait_for_exit(), Some(0));
}

#[test]
fn a_running_node_sends_keepalives_to_the_watchdog_of_systemd() {
    let node = TestNode::new();
    let name = node.path("systemd");
    let socket = UnixDatagram::bind(&name).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let mut server = zabkeeper_command(&["server", "--config", &node.config_file]);
    let _process =
        TestProcess::start(server.env("NOTIFY_SOCKET", &name).env("WATCHDOG_USEC", "80000"));
    let messages = std::iter::repeat_with(|| {
        let mut bytes = [0; 100];
        let count = socket.recv(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes[..count]).into_owned()
    });
    let after_start = messages.skip_while(|message| !message.starts_with("READY=1")).skip(1);
    assert_eq!(after_start.take(3).collect::<Vec<_>>(), ["WATCHDOG=1"; 3]);
}

#[test]
fn config_check_warns_of_likely_mistakes() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.json");
    let peer =
        |host| json!({"ElectionAddr": format!("{host}:1"), "MessageAddr": format!("{host}:2")});
    for (field, value, warning) in [
        ("AdminTokenFile", json!("missing"), "warning: cannot read the token in "),
        ("DataDir", json!("~/data"), "warning: ~ is not expanded"),
        ("Peer", ('b'..='p').map(peer).collect(), "warning: the configuration lists 16 voters"),
    ] {
        let mut config = json!({
            "Host": {"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"},
            "Peer": [],
            "AdminAddr": 5004,
        });
        config[field] = value;
        fs::write(&file, config.to_string()).unwrap();
        let output = run(&["server", "--check", "--config", file.to_str().unwrap()]);
        assert_eq!(output.exit_code, 0, "{output:#?}");
        assert!(
            output.stdout.contains(warning) && !output.stdout.contains("in order"),
            "{}",
            output.stdout
        );
    }
}

#[test]
fn server_ignores_stdin_without_watch_stdin() {
    let node = TestNode::new();
    let mut process = start_process(&node, &[]);
    drop(process.child.stdin.take());
    node.succeed(&["set", "a", "1"]);
    process.signal("TERM");
    assert_eq!(process.wait_for_exit(), Some(0));
}

#[test]
fn data_survives_a_restart() {
    let mut node = TestNode::new().start();
    node.succeed(&["set", "a", "1"]);
    node.kill();
    node.restart();
    assert_eq!(node.succeed(&["get", "a"]), "1\n");
}

#[test]
fn invalid_configuration_exits_with_2_and_names_the_field() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.json");
    fs::write(&file, r#"{"Host": {}, "Peers": []}"#).unwrap();
    let file = file.to_str().unwrap();
    let output = run(&["server", "--config", file]);
    assert_eq!(output.exit_code, 2, "{output:#?}");
    assert!(output.stderr.contains("Peers") && output.stderr.contains(file), "{}", output.stderr);
    assert_eq!(output.stdout, "", "no ready line");
    let output = run(&["server", "--config", file, "--log", "info,=?/["]);
    assert_eq!(output.exit_code, 2, "{output:#?}");
    assert!(output.stderr.contains("--log"), "{}", output.stderr);
}

#[test]
fn an_invalid_log_filter_is_reported_and_ignored() {
    let node = TestNode::new();
    let mut command = zabkeeper_command(&["server", "--check", "--config", &node.config_file]);
    let output = to_run_output(&run_with_input(command.env("RUST_LOG", "info,=?/["), b""));
    assert_eq!(output.exit_code, 0, "{output:#?}");
    assert!(output.stderr.contains("the variable RUST_LOG: 'info,=?/['"), "{}", output.stderr);
}

#[test]
fn a_file_without_peer_runs_only_with_the_flags_of_gometa() {
    let mut node = TestNode::new().with(json!({"Peer": null}));
    let refused = node.run_until_exit();
    assert!(refused.exit_code == 2 && refused.stderr.contains("Peer"), "{refused:#?}");
    node.spawn_command(zabkeeper_command(&["-config", &node.config_file]));
    node.wait_until_serving();
    node.wait_for_log(&["lists no Peer"]);
    let mut client = zabkeeper_command(&["-client", "-config", &node.config_file]);
    let output = to_run_output(&run_with_input(&mut client, b"0\nSet a 1\nGet a\n"));
    assert_eq!((output.exit_code, output.stdout.lines().last()), (0, Some("1")), "{output:#?}");

    let mut peer = TestNode::new().addresses.peer();
    peer["RequestAddr"] = json!("");
    let other = TestNode::new().with(json!({"Peer": [peer]}));
    assert_eq!(run(&["server", "--check", "--config", &other.config_file]).exit_code, 0);
}

#[test]
fn config_check_has_no_side_effects() {
    let node = TestNode::new().with(json!({"DataDir": null}));
    let output = run(&["server", "--check", "--config", &node.config_file]);
    assert_eq!((output.exit_code, output.stderr.as_str()), (0, ""), "{output:#?}");
    let data = node.path("zabkeeper-data/1");
    let election = format!("node n1: election {},", node.addr(Port::Election));
    assert!(output.stdout.contains(&election), "{}", output.stdout);
    assert!(output.stdout.contains(&format!("requests {}\n", node.endpoint)), "{}", output.stdout);
    assert!(output.stdout.contains(&format!("data directory {} (not there", data.display())));
    assert_eq!(fs::read_dir(node.path("")).unwrap().count(), 1, "the file, and nothing more");
    node.write("node.json", "{}");
    let output = run(&["server", "--check", "--config", &node.config_file]);
    assert_eq!((output.exit_code, output.stdout.as_str()), (2, ""), "{output:#?}");
    assert!(
        output.stderr.contains("Host") && output.stderr.contains(&node.config_file),
        "{}",
        output.stderr
    );
}

#[test]
fn config_check_shows_ensemble_size_and_data_dir_problems() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.json");
    let blocking_file = dir.path().join("taken");
    fs::write(&blocking_file, "a file").unwrap();
    let config = json!({
        "Host": {"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"},
        "Peer": [{"ElectionAddr": "b:1", "MessageAddr": "b:2"}],
    });
    fs::write(&file, config.to_string()).unwrap();
    let output = run(&["server", "--check", "--config", file.to_str().unwrap()]);
    assert_eq!((output.exit_code, output.stderr.as_str()), (0, ""), "{output:#?}");
    assert!(
        output.stdout.contains("an ensemble of 2 nodes: serves requests while 2 run\n"),
        "{}",
        output.stdout
    );
    for data_dir in [blocking_file.join("data"), blocking_file] {
        let args = ["--config", file.to_str().unwrap(), "--data-dir", data_dir.to_str().unwrap()];
        let output = run(&[&["server", "--check"], &args[..]].concat());
        assert!(output.exit_code == 2 && output.stderr.contains("Not a directory"), "{output:#?}");
    }
}

#[test]
fn blocked_log_output_does_not_block_serving_or_shutdown() {
    let node = TestNode::new();
    // The node's stderr is a pipe that is already full, so every write to it blocks.
    let (_reader, mut writer) = std::io::pipe().unwrap();
    let blocking = fcntl_getfl(&writer).unwrap();
    fcntl_setfl(&writer, blocking | OFlags::NONBLOCK).unwrap();
    while writer.write(&[b'.'; 4096]).is_ok() {}
    fcntl_setfl(&writer, blocking).unwrap();
    let mut command =
        zabkeeper_command(&["server", "--log", "trace", "--config", &node.config_file]);
    let mut process = TestProcess::start(command.stderr(writer));
    process.wait_for_line(|line| line.starts_with("ready "));
    node.succeed(&["set", "a", "1"]);
    process.signal("TERM");
    assert_eq!(process.wait_for_exit(), Some(0));
}

#[test]
fn signals_that_were_ignored_when_it_started_stay_ignored() {
    let node = TestNode::new();
    let server =
        format!("exec {} server --config {}", env!("CARGO_BIN_EXE_zabkeeper"), node.config_file);
    let mut shell = Command::new("sh");
    shell.stderr(Stdio::piped());
    let mut process = TestProcess::start(shell.args(["-c", &format!("trap '' HUP INT; {server}")]));
    process.wait_for_line(|line| line.starts_with("ready "));
    process.signal("HUP");
    process.signal("INT");
    node.succeed(&["set", "a", "1"]);
    process.signal("TERM");
    assert_eq!(process.wait_for_exit(), Some(0));
}

#[test]
fn sighup_stops_a_node_only_if_it_was_started_from_a_terminal() {
    let node = TestNode::new();
    let server = zabkeeper_command(&["server", "--config", &node.config_file]);
    let mut daemon = TestProcess::start_reading_stderr(&mut wrap_command(&["setsid"], &server));
    daemon.wait_for_line(|line| line.contains("listens on"));
    daemon.signal("HUP");
    daemon.wait_for_line(|line| line.contains("SIGHUP ignored"));
    node.succeed(&["set", "a", "1"]);
    daemon.signal("TERM");
    assert_eq!(daemon.wait_for_exit(), Some(0));

    let (_pty_master, pty_slave) = open_pty();
    let mut interactive = wrap_command(&["setsid", "--ctty"], &server);
    interactive.stdin(pty_slave).stdout(Stdio::piped());
    let mut interactive = TestProcess::spawn(&mut interactive);
    interactive.wait_for_line(|line| line.starts_with("ready "));
    interactive.signal("HUP");
    assert_eq!(interactive.wait_for_exit(), Some(0));
}

#[test]
fn a_node_waits_for_its_own_address_and_can_be_stopped() {
    for stops_by_stdin in [false, true] {
        // 192.0.2.7 is reserved for documentation, so no machine has this address.
        let node = TestNode::at(Addresses::reserve().on("192.0.2.7"));
        let command =
            &mut zabkeeper_command(&["server", "--watch-stdin", "--config", &node.config_file]);
        let mut process = TestProcess::start_reading_stderr(command);
        let line = process.wait_for_line(|line| line.contains("192.0.2.7"));
        assert!(line.contains("ElectionAddr") && line.contains("ListenIp"), "{line}");
        if stops_by_stdin {
            drop(process.child.stdin.take())
        } else {
            process.signal("TERM")
        }
        assert_eq!(process.wait_for_exit(), Some(0));
    }
}

#[test]
fn a_new_node_waits_until_it_can_find_its_address() {
    let dir = tempfile::tempdir().unwrap();
    // Each label of a host name has at most 63 characters. This name contains a longer label, so it
    // never resolves.
    let join = format!("{}:5003", "a".repeat(64));
    let args = ["server", "--join", &join, "--data-dir", dir.path().to_str().unwrap()];
    let checked = run(&[&args[..], &["--check"]].concat());
    assert_eq!(checked.exit_code, 2, "{checked:#?}");
    let mut process = TestProcess::start_reading_stderr(&mut zabkeeper_command(&args));
    process.wait_for_line(|line| line.contains("cannot find this machine's address"));
    process.signal("TERM");
    assert_eq!(process.wait_for_exit(), Some(0));
}

#[test]
fn missing_nodes_are_named_at_the_first_start() {
    let ensemble = TestEnsemble::builder().build();
    let node = &ensemble[0];
    let mut command = zabkeeper_command(&["server", "--config", &node.config_file]);
    let process = TestProcess::start_reading_stderr(&mut command);
    let [first, second, third] = [0, 1, 2].map(|node| ensemble[node].addr(Port::Election));
    let missing = format!("n2 ({second}), n3 ({third})");
    let line = process.wait_for_line(|line| line.contains("listens on"));
    assert!(line.contains(&first), "{line}");
    let line = process.wait_for_line(|line| line.contains("has not formed yet"));
    assert!(line.contains(&format!("waiting for {missing}")), "{line}");
    let status = run(&["status", "--endpoints", &node.endpoint]);
    assert_eq!(status.exit_code, 3, "{status:#?}");
    assert!(
        status.stdout.contains(&format!("n1: forming: waits for {missing}\n")),
        "{}",
        status.stdout
    );
    assert!(status.stderr.contains("not formed"), "{}", status.stderr);
    let status = run(&["status", "--endpoints", &node.endpoint, "--output", "json"]);
    let status: serde_json::Value = serde_json::from_str(&status.stdout).unwrap();
    let issue = &status["nodes"][0]["obstacles"][0];
    assert_eq!(issue["kind"], "forming");
    assert_eq!(issue["missing"], json!(["n2", "n3"]));
    // A liveness probe must succeed while the node waits for the other nodes. Otherwise, the
    // supervisor would restart the node.
    let probe = run(&["get", "/", "--local", "--endpoints", &node.endpoint]);
    assert_eq!(probe.exit_code, 0, "{probe:#?}");
}

#[test]
fn default_data_dir_is_private_and_next_to_the_config() {
    let node = TestNode::new().with(json!({"DataDir": null}));
    let elsewhere = tempfile::tempdir().unwrap();
    let mut command = zabkeeper_command(&["server", "--config", &node.config_file]);
    let mut process = TestProcess::start_reading_stderr(command.current_dir(elsewhere.path()));
    let data = node.path("zabkeeper-data/1");
    let line = process.wait_for_line(|line| line.contains("initialised the empty data directory"));
    assert!(line.contains("WARN") && line.contains(data.to_str().unwrap()), "{line}");
    node.succeed(&["set", "a", "1"]);
    process.signal("TERM");
    assert_eq!(process.wait_for_exit(), Some(0));
    assert_eq!(fs::read_dir(elsewhere.path()).unwrap().count(), 0);
    let mut paths = vec![data];
    while let Some(path) = paths.pop() {
        let metadata = fs::metadata(&path).unwrap();
        assert_eq!(metadata.permissions().mode() & 0o077, 0, "{}", path.display());
        if metadata.is_dir() {
            paths.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
    }
}

#[test]
#[ignore = "needs strace"]
fn parents_of_new_directories_are_fsynced() {
    let mut node = TestNode::new();
    let trace = node.path("trace");
    let data = node.path("new/and/new");
    let strace = ["strace", "-f", "-y", "-e", "trace=fsync", "-o", trace.to_str().unwrap()];
    let args = ["--config", &node.config_file, "--data-dir", data.to_str().unwrap()];
    node.spawn_command(wrap_command(&strace, &node.server_command(&args)));
    node.wait_until_ready();
    node.stop();
    let trace = fs::read_to_string(trace).unwrap();
    for created in [data.as_path(), &node.path("new/and"), &node.path("new")] {
        let parent = format!("<{}>", created.parent().unwrap().display());
        assert!(trace.contains(&parent), "{parent} is not flushed:\n{trace}");
    }
}

#[test]
fn data_of_another_ensemble_exits_with_3() {
    let mut node = TestNode::new().start();
    node.succeed(&["set", "a", "1"]);
    node.stop();
    // The configuration contains new addresses and an unknown peer, so it contradicts the ensemble
    // in the data directory. Without the peer, the node would start, because its own addresses may
    // change.
    node.move_to(Addresses::reserve());
    node.configure(json!({"Peer": [Addresses::reserve().peer()]}));
    let output = node.run_until_exit();
    assert_eq!(output.exit_code, 3, "{output:#?}");
    assert_eq!(output.stdout, "", "no ready line");
}

/// Starts a node, and restarts it with another client address. Also returns the old address.
fn restart_on_new_address() -> (TestNode, String) {
    let mut node = TestNode::new().start();
    node.succeed(&["set", "a", "1"]);
    let old = std::mem::replace(&mut node.endpoint, unused_addr());
    node.configure(json!({"Host": {"RequestAddr": node.endpoint}}));
    node.restart();
    (node, old)
}

fn status_after_write(node: &TestNode) -> serde_json::Value {
    node.succeed(&["set", "a", "2"]);
    serde_json::from_str(&node.run(&["status", "--output", "json"]).stdout).unwrap()
}

#[test]
fn status_lists_a_moved_node_once() {
    let report = status_after_write(&restart_on_new_address().0);
    let nodes = report["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 1, "one node, and it is up: {report:#}");
}

#[test]
fn status_checks_which_node_answers_at_an_address() {
    let (node, old) = restart_on_new_address();

    // Another ensemble takes over the old address. Its only node has the id 2, and reaches a higher
    // epoch through restarts.
    let mut other = TestNode::new().with(json!({"Host": {"Id": 2, "RequestAddr": old}}));
    other.endpoint = old;
    for _ in 0..5 {
        other.restart();
        other.succeed(&["set", "b", "1"]);
    }
    let report = status_after_write(&node);
    assert_eq!(report["leader"], "n1", "{report:#}");
}
