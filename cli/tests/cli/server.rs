//! Tests `zabkeeper server` under a supervisor: the ready line, clean stops and exit codes.

use crate::cli_support::{
    TEST_TIMEOUT, TestProcess, free_port, open_pty, run, run_with_input, to_run_output,
    wrap_command, zabkeeper_command,
};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use serde_json::json;
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};

/// Writes the configuration of a single node. Returns the file and the node's client address.
fn write_single_node_config(dir: &Path) -> (String, String) {
    let [election, message, request_addr] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let config = json!({
        "Host": {"ElectionAddr": election, "MessageAddr": message, "RequestAddr": request_addr},
        "Peer": [],
    });
    let file = dir.join("node.json");
    fs::write(&file, config.to_string()).unwrap();
    (file.to_str().unwrap().to_owned(), request_addr)
}

fn start_node(dir: &Path, extra_args: &[&str]) -> (TestProcess, String) {
    let (file, request_addr) = write_single_node_config(dir);
    let data = dir.join("data");
    let args = ["server", "--config", &file, "--data-dir", data.to_str().unwrap()];
    let process = TestProcess::start(zabkeeper_command(&args).args(extra_args));
    let ready = process.wait_for_line(|_| true);
    assert!(ready.starts_with("ready node=n1 election=127.0.0.1:"), "{ready}");
    assert!(ready.ends_with(&format!(" request={request_addr}")), "{ready}");
    (process, request_addr)
}

#[test]
fn sigterm_and_sigint_stop_the_server_cleanly() {
    for name in ["TERM", "INT"] {
        let dir = tempfile::tempdir().unwrap();
        let (mut process, request_addr) = start_node(dir.path(), &[]);
        assert_eq!(run(&["set", "a", "1", "--endpoints", &request_addr]).exit_code, 0);
        process.signal(name);
        assert_eq!(process.wait_for_exit(), Some(0));
        assert!(process.lines.try_recv().is_err(), "one line, no more");
        assert!(dir.path().join("data").is_dir());
    }
}

#[test]
fn watch_stdin_stops_the_server_on_a_line_or_eof() {
    for sends_line in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (mut process, _) = start_node(dir.path(), &["--watch-stdin"]);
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
    let dir = tempfile::tempdir().unwrap();
    let name = dir.path().join("systemd");
    let socket = UnixDatagram::bind(&name).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let receive = || {
        let mut bytes = [0; 100];
        let count = socket.recv(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes[..count]).into_owned()
    };
    let (file, _) = write_single_node_config(dir.path());
    let mut server = zabkeeper_command(&["server", "--config", &file]);
    let mut process = TestProcess::start(server.env("NOTIFY_SOCKET", &name));
    assert!(receive().starts_with("READY=1\n"));
    process.signal("TERM");
    assert_eq!(receive(), "STOPPING=1");
    assert_eq!(process.wait_for_exit(), Some(0));
}

#[test]
fn a_running_node_sends_keepalives_to_the_watchdog_of_systemd() {
    let dir = tempfile::tempdir().unwrap();
    let name = dir.path().join("systemd");
    let socket = UnixDatagram::bind(&name).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let (file, _) = write_single_node_config(dir.path());
    let mut server = zabkeeper_command(&["server", "--config", &file]);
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
    let dir = tempfile::tempdir().unwrap();
    let (mut process, request_addr) = start_node(dir.path(), &[]);
    drop(process.child.stdin.take());
    assert_eq!(run(&["set", "a", "1", "--endpoints", &request_addr]).exit_code, 0);
    process.signal("TERM");
    assert_eq!(process.wait_for_exit(), Some(0));
}

#[test]
fn data_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (mut process, request_addr) = start_node(dir.path(), &[]);
    assert_eq!(run(&["set", "a", "1", "--endpoints", &request_addr]).exit_code, 0);
    process.signal("KILL");
    process.wait_for_exit();
    let (_process, request_addr) = restart_node(dir.path(), &request_addr);
    let read = run(&["get", "a", "--endpoints", &request_addr]);
    assert_eq!((read.exit_code, read.stdout.as_str()), (0, "1\n"));
}

/// Starts a stopped node with its existing configuration and data.
fn restart_node(dir: &Path, request_addr: &str) -> (TestProcess, String) {
    let file = dir.join("node.json");
    let data = dir.join("data");
    let args = ["--data-dir", data.to_str().unwrap(), "--config", file.to_str().unwrap()];
    let process = TestProcess::start(zabkeeper_command(&["server"]).args(args));
    process.wait_for_line(|line| line.starts_with("ready "));
    (process, request_addr.to_owned())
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
    let dir = tempfile::tempdir().unwrap();
    let (file, _) = write_single_node_config(dir.path());
    let mut command = zabkeeper_command(&["server", "--check", "--config", &file]);
    let output = to_run_output(&run_with_input(command.env("RUST_LOG", "info,=?/["), b""));
    assert_eq!(output.exit_code, 0, "{output:#?}");
    assert!(output.stderr.contains("the variable RUST_LOG: 'info,=?/['"), "{}", output.stderr);
}

#[test]
fn config_check_has_no_side_effects() {
    let dir = tempfile::tempdir().unwrap();
    let (file, request_addr) = write_single_node_config(dir.path());
    let output = run(&["server", "--check", "--config", &file]);
    assert_eq!((output.exit_code, output.stderr.as_str()), (0, ""), "{output:#?}");
    let data = dir.path().join("zabkeeper-data/1");
    assert!(output.stdout.contains("node n1: election 127.0.0.1:"), "{}", output.stdout);
    assert!(output.stdout.contains(&format!("requests {request_addr}\n")), "{}", output.stdout);
    assert!(output.stdout.contains(&format!("data directory {} (not there", data.display())));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "the file, and nothing more");
    fs::write(&file, "{}").unwrap();
    let output = run(&["server", "--check", "--config", &file]);
    assert_eq!((output.exit_code, output.stdout.as_str()), (2, ""), "{output:#?}");
    assert!(output.stderr.contains("Host") && output.stderr.contains(&file), "{}", output.stderr);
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
        "DataDir": blocking_file.join("data"),
    });
    fs::write(&file, config.to_string()).unwrap();
    let output = run(&["server", "--check", "--config", file.to_str().unwrap()]);
    assert_eq!((output.exit_code, output.stderr.as_str()), (0, ""), "{output:#?}");
    assert!(
        output.stdout.contains("an ensemble of 2 nodes: serves requests while 2 run\n"),
        "{}",
        output.stdout
    );
    let expected = format!("cannot be created in {}: not a directory", blocking_file.display());
    assert!(output.stdout.contains(&expected), "{}", output.stdout);
}

#[test]
fn blocked_log_output_does_not_block_serving_or_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let (file, request_addr) = write_single_node_config(dir.path());
    // The node's stderr is a pipe that is already full, so every write to it blocks.
    let (_reader, mut writer) = std::io::pipe().unwrap();
    let blocking = fcntl_getfl(&writer).unwrap();
    fcntl_setfl(&writer, blocking | OFlags::NONBLOCK).unwrap();
    while writer.write(&[b'.'; 4096]).is_ok() {}
    fcntl_setfl(&writer, blocking).unwrap();
    let mut command = zabkeeper_command(&["server", "--log", "trace", "--config", &file]);
    let mut process = TestProcess::start(command.stderr(writer));
    process.wait_for_line(|line| line.starts_with("ready "));
    assert_eq!(run(&["set", "a", "1", "--endpoints", &request_addr]).exit_code, 0);
    process.signal("TERM");
    assert_eq!(process.wait_for_exit(), Some(0));
}

#[test]
fn signals_that_were_ignored_when_it_started_stay_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let (file, request_addr) = write_single_node_config(dir.path());
    let server = format!("exec {} server --config {file}", env!("CARGO_BIN_EXE_zabkeeper"));
    let mut shell = Command::new("sh");
    shell.stderr(Stdio::piped());
    let mut process = TestProcess::start(shell.args(["-c", &format!("trap '' HUP INT; {server}")]));
    process.wait_for_line(|line| line.starts_with("ready "));
    process.signal("HUP");
    process.signal("INT");
    assert_eq!(run(&["set", "a", "1", "--endpoints", &request_addr]).exit_code, 0);
    process.signal("TERM");
    assert_eq!(process.wait_for_exit(), Some(0));
}

#[test]
fn sighup_stops_a_node_only_if_it_was_started_from_a_terminal() {
    let dir = tempfile::tempdir().unwrap();
    let (file, request_addr) = write_single_node_config(dir.path());
    let server = zabkeeper_command(&["server", "--config", &file]);
    let mut daemon = TestProcess::start_reading_stderr(&mut wrap_command(&["setsid"], &server));
    daemon.wait_for_line(|line| line.contains("listens on"));
    daemon.signal("HUP");
    daemon.wait_for_line(|line| line.contains("SIGHUP ignored"));
    assert_eq!(run(&["set", "a", "1", "--endpoints", &request_addr]).exit_code, 0);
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
        let dir = tempfile::tempdir().unwrap();
        let (file, _) = write_single_node_config(dir.path());
        // 192.0.2.7 is reserved for documentation, so no machine has this address.
        let text = fs::read_to_string(&file).unwrap().replace("127.0.0.1", "192.0.2.7");
        fs::write(&file, text).unwrap();
        let command = &mut zabkeeper_command(&["server", "--watch-stdin", "--config", &file]);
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
    let dir = tempfile::tempdir().unwrap();
    let addrs = [0; 3].map(|_| [(); 3].map(|()| format!("127.0.0.1:{}", free_port())));
    let node = |index: usize, with_request_addr: bool| {
        let [election, message, client] = &addrs[index];
        let mut node = json!({"Id": index + 1, "ElectionAddr": election, "MessageAddr": message});
        if with_request_addr {
            node["RequestAddr"] = client.as_str().into();
        }
        node
    };
    let file = dir.path().join("n1.json");
    let config = json!({"Host": node(0, true), "Peer": [node(1, false), node(2, false)]});
    fs::write(&file, config.to_string()).unwrap();
    let mut command = zabkeeper_command(&["server", "--config", file.to_str().unwrap()]);
    let process = TestProcess::start_reading_stderr(&mut command);
    let missing = format!("n2 ({}), n3 ({})", addrs[1][0], addrs[2][0]);
    let line = process.wait_for_line(|line| line.contains("listens on"));
    assert!(line.contains(&addrs[0][0]), "{line}");
    let line = process.wait_for_line(|line| line.contains("has not formed yet"));
    assert!(line.contains(&format!("waiting for {missing}")), "{line}");
    let status = run(&["status", "--endpoints", &addrs[0][2]]);
    assert_eq!(status.exit_code, 3, "{status:#?}");
    assert!(
        status.stdout.contains(&format!("n1: forming: waits for {missing}\n")),
        "{}",
        status.stdout
    );
    assert!(status.stderr.contains("not formed"), "{}", status.stderr);
    let status = run(&["status", "--endpoints", &addrs[0][2], "--output", "json"]);
    let status: serde_json::Value = serde_json::from_str(&status.stdout).unwrap();
    let issue = &status["nodes"][0]["obstacles"][0];
    assert_eq!(issue["kind"], "forming");
    assert_eq!(issue["missing"], json!(["n2", "n3"]));
    // A liveness probe must succeed while the node waits for the other nodes. Otherwise, the
    // supervisor would restart the node.
    let probe = run(&["get", "/", "--local", "--endpoints", &addrs[0][2]]);
    assert_eq!(probe.exit_code, 0, "{probe:#?}");
}

#[test]
fn default_data_dir_is_private_and_next_to_the_config() {
    let dir = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let (file, request_addr) = write_single_node_config(dir.path());
    let mut command = zabkeeper_command(&["server", "--config", &file]);
    let mut process = TestProcess::start_reading_stderr(command.current_dir(elsewhere.path()));
    let data = dir.path().join("zabkeeper-data/1");
    let line = process.wait_for_line(|line| line.contains("initialised the empty data directory"));
    assert!(line.contains("WARN") && line.contains(data.to_str().unwrap()), "{line}");
    assert_eq!(
        run(&["set", "a", "1", "--endpoints", &request_addr, "--timeout", "30s"]).exit_code,
        0
    );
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
    Command::new("strace").arg("-V").output().expect("strace is installed");
    let dir = tempfile::tempdir().unwrap();
    let (file, _) = write_single_node_config(dir.path());
    let trace = dir.path().join("trace");
    let data = dir.path().join("new/and/new");
    let mut command = Command::new("strace");
    command.stderr(Stdio::piped());
    command.args(["-f", "-y", "-e", "trace=fsync", "-o"]).arg(&trace);
    let data_dir = data.to_str().unwrap();
    let args = ["server", "--config", &file, "--data-dir", data_dir, "--watch-stdin"];
    let node = zabkeeper_command(&args);
    let mut process = TestProcess::start(command.arg(node.get_program()).args(node.get_args()));
    process.wait_for_line(|line| line.contains("ready"));
    drop(process.child.stdin.take());
    assert_eq!(process.wait_for_exit(), Some(0));
    let trace = fs::read_to_string(trace).unwrap();
    for created in [data.as_path(), &dir.path().join("new/and"), &dir.path().join("new")] {
        let parent = format!("<{}>", created.parent().unwrap().display());
        assert!(trace.contains(&parent), "{parent} is not flushed:\n{trace}");
    }
}

#[test]
fn data_of_another_ensemble_exits_with_3() {
    let dir = tempfile::tempdir().unwrap();
    let (mut process, request_addr) = start_node(dir.path(), &[]);
    assert_eq!(run(&["set", "a", "1", "--endpoints", &request_addr]).exit_code, 0);
    process.signal("TERM");
    assert_eq!(process.wait_for_exit(), Some(0));
    // The configuration contains new addresses and an unknown peer, so it contradicts the ensemble
    // in the data directory. Without the peer, the node would start, because its own addresses may
    // change.
    let (file, _) = write_single_node_config(dir.path());
    let mut config: serde_json::Value =
        serde_json::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
    let peer = json!({"ElectionAddr": "127.0.0.1:1", "MessageAddr": "127.0.0.1:2"});
    config["Peer"] = json!([peer]);
    fs::write(&file, config.to_string()).unwrap();
    let data = dir.path().join("data");
    let output = run(&["server", "--config", &file, "--data-dir", data.to_str().unwrap()]);
    assert_eq!(output.exit_code, 3, "{output:#?}");
    assert_eq!(output.stdout, "", "no ready line");
}

/// Starts a node, and restarts it with another client address. Returns the process, the new address
/// and the old address.
fn restart_on_new_address(dir: &Path) -> (TestProcess, String, String) {
    let (mut process, old) = start_node(dir, &[]);
    assert_eq!(run(&["set", "a", "1", "--endpoints", &old]).exit_code, 0);
    process.signal("TERM");
    assert_eq!(process.wait_for_exit(), Some(0));
    let file = dir.join("node.json");
    let new = format!("127.0.0.1:{}", free_port());
    let config = fs::read_to_string(&file).unwrap().replace(&old, &new);
    fs::write(&file, config).unwrap();
    let (process, new) = restart_node(dir, &new);
    (process, new, old)
}

#[test]
fn status_lists_a_moved_node_once() {
    let dir = tempfile::tempdir().unwrap();
    let (_process, new, _) = restart_on_new_address(dir.path());
    assert_eq!(run(&["set", "a", "2", "--endpoints", &new]).exit_code, 0);
    let status = run(&["status", "--endpoints", &new, "--output", "json"]);
    let report: serde_json::Value = serde_json::from_str(&status.stdout).unwrap();
    let nodes = report["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 1, "one node, and it is up: {report:#}");
}

#[test]
fn status_checks_which_node_answers_at_an_address() {
    let dir = tempfile::tempdir().unwrap();
    let (_process, new, old) = restart_on_new_address(dir.path());

    // Another ensemble takes over the old address. Its only node has the id 2, and reaches a higher
    // epoch through restarts.
    let other = tempfile::tempdir().unwrap();
    let [election, message] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let config = json!({
        "Host": {"Id": 2, "ElectionAddr": election, "MessageAddr": message, "RequestAddr": old},
        "Peer": [],
    });
    fs::write(other.path().join("node.json"), config.to_string()).unwrap();
    for _ in 0..4 {
        let (mut process, _) = restart_node(other.path(), &old);
        assert_eq!(run(&["set", "b", "1", "--endpoints", &old]).exit_code, 0);
        process.signal("TERM");
        process.wait_for_exit();
    }
    let (_foreign, _) = restart_node(other.path(), &old);
    assert_eq!(run(&["set", "b", "1", "--endpoints", &old]).exit_code, 0);
    assert_eq!(run(&["set", "a", "2", "--endpoints", &new]).exit_code, 0);
    let status = run(&["status", "--endpoints", &new, "--output", "json"]);
    let report: serde_json::Value = serde_json::from_str(&status.stdout).unwrap();
    assert_eq!(report["leader"], "n1", "{report:#}");
}
