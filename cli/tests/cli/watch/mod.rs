//! Tests `zabkeeper watch`: how it stops and resumes, and how it runs commands.

mod gaps;

use crate::cli_support::{
    DevEnsemble, TestProcess, is_alive, open_pty, run_with_input, to_run_output, wait_until,
    wrap_command, zabkeeper_command,
};
use serde_json::Value;
use std::assert_matches;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

/// Changes several keys in one transaction, and returns the revision before the transaction.
fn set_three_keys(dev: &DevEnsemble, parent: &str) -> String {
    let before = dev.run_json(&["set", "before", "1"])["revision"].to_string();
    let steps = format!("then set {parent}/a 1\nthen set {parent}/b 2\nthen set {parent}/c 3\n");
    let output = dev.run_with_input(&["txn"], steps.as_bytes());
    assert_eq!(output.exit_code, 0, "{output:#?}");
    before
}

#[test]
fn a_watch_stops_and_continues_between_revisions() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let start_revision = set_three_keys(&dev, "jobs");
    let watch = |from: &str, extra_args: &[&str]| {
        let output =
            dev.run(&[&["watch", "jobs", "--from", from, "--count", "1"], extra_args].concat());
        assert_eq!(output.exit_code, 0, "{output:#?}");
        output.stdout
    };
    let out = watch(&start_revision, &[]);
    let keys: Vec<_> = out.lines().filter_map(|line| line.split(' ').nth(2)).collect();
    assert_eq!(keys, ["/jobs", "/jobs/a", "/jobs/b", "/jobs/c"]);
    let revision = out.split(' ').next().expect("a line begins with its revision");
    dev.run(&["set", "jobs/d", "4"]);
    assert!(watch(revision, &[]).contains("created /jobs/d 4"), "nothing is missing or doubled");

    let lines = watch(&start_revision, &["--output", "json"]);
    let lines: Vec<Value> = lines.lines().map(|it| serde_json::from_str(it).unwrap()).collect();
    let number: u64 = revision.parse().unwrap();
    assert!(lines.iter().all(|line| line["revision"] == number), "{lines:#?}");
    let positions = lines.iter().map(|line| line["position"].as_str().unwrap());
    let positions: Vec<_> = positions.map(|position| position.split_once('@').unwrap()).collect();
    // A watch that stops in the middle of a transaction must receive the whole transaction again
    // when it resumes. So only the last line contains the transaction's revision as its position.
    // The other lines contain the previous revision.
    let revisions: Vec<_> = positions.iter().map(|(revision, _)| *revision).collect();
    assert_eq!(revisions, [&start_revision, &start_revision, &start_revision, revision]);

    // The command of `--exec` must receive the same positions that the JSON output contains.
    let command = "echo $ZABKEEPER_REVISION $ZABKEEPER_POSITION";
    let (_, ensemble) = positions[0];
    let line = |revision: &str| format!("{revision} {revision}@{ensemble}\n");
    let expected =
        [line(&start_revision), line(&start_revision), line(&start_revision), line(revision)]
            .concat();
    assert_eq!(watch(&start_revision, &["--exec", command]), expected);
    // A watch that resumes from a position of another ensemble must print the current state.
    assert!(watch("9999@1", &[]).contains("present /jobs/d 4"));

    // To report the current state, a watch runs the command once for each key. Only the last
    // command gets the revision of the state as its position. The others get 0, because a watch
    // that resumes from there must receive the whole state again.
    let out = watch("9999@1", &["--exec", "echo $ZABKEEPER_POSITION"]);
    let printed_positions: Vec<_> = out.lines().collect();
    let (last, others) = printed_positions.split_last().expect("there are keys");
    assert!(others.iter().all(|position| *position == format!("0@{ensemble}")), "{out}");
    let newest = dev.run_json(&["set", "jobs/a", "5"])["revision"].to_string();
    assert_eq!(watch(last, &["--exec", "echo $ZABKEEPER_KEY"]), "/jobs/a\n");
    // Each line shows the revision at which its key was last changed. In the last line, this is not
    // the newest revision, so the watch must also print the revision from which to continue.
    let output = dev.run(&["watch", "jobs", "--from", "9999@1", "--count", "1"]);
    assert!(output.stderr.contains(&format!("use --from {newest}\n")), "{}", output.stderr);
}

#[test]
fn a_batch_is_one_transaction_or_all_current_keys_even_if_there_are_none() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let command = "echo $ZABKEEPER_EVENT $ZABKEEPER_KEY $ZABKEEPER_REVISION $(wc -l)";
    let args = ["watch", "jobs", "--batch", "--exec", command];
    let watch = |more: &[&str]| dev.run(&[&args[..], more].concat()).stdout;
    let revision = || dev.run_json(&["get", "/"])["revision"].to_string();
    assert_eq!(watch(&["--initial", "--count", "0"]), format!("present /jobs {} 0\n", revision()));

    let (start, first) = (set_three_keys(&dev, "jobs"), revision());
    dev.run_json(&["delete", "jobs/a"]);
    let second = revision();
    let expected = format!("changed /jobs {first} 4\nchanged /jobs {second} 1\n");
    assert_eq!(watch(&["--from", &start, "--count", "5"]), expected);
    assert_eq!(watch(&["--initial", "--count", "0"]), format!("present /jobs {second} 3\n"));
    assert_eq!(dev.run(&["watch", "--batch"]).exit_code, 2);
}

#[test]
fn the_command_gets_the_endpoints_and_credentials_unless_its_variables_name_another_ensemble() {
    let dev = DevEnsemble::start(&["--nodes", "1", "--tls"]);
    dev.run_json(&["set", "key", "value"]);
    let tls = dev.ready_event["tls"].as_str().unwrap();
    let watch = |exec: &str| {
        let connection = ["--endpoints", dev.endpoints(), "--tls", tls];
        let args = ["watch", "key", "--initial", "--count", "1", "--exec", exec];
        zabkeeper_command(&[&args[..], &connection].concat())
    };
    let get = format!("'{}' get key", env!("CARGO_BIN_EXE_zabkeeper"));
    assert_eq!(run_with_input(&mut watch(&get), b"").stdout, b"value\n");
    let mut other = watch("echo $ZABKEEPER_ENDPOINTS $ZABKEEPER_TLS");
    other.env("ZABKEEPER_ENDPOINTS", "127.0.0.1:1");
    assert_eq!(run_with_input(&mut other, b"").stdout, b"127.0.0.1:1\n");
}

#[test]
fn an_initial_watch_reports_the_current_keys_and_then_the_changes() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    set_three_keys(&dev, "jobs");
    let revision = dev.run_json(&["set", "jobs/a", "new"])["revision"].to_string();
    let watch = |args: &[&str]| {
        let output = dev.run(&[&["watch", "--initial"], args].concat());
        assert_eq!(output.exit_code, 0, "{output:#?}");
        assert!(!output.stderr.contains("missing"), "{output:#?}");
        output.stdout
    };
    let expected = format!("{revision} present /jobs/a new\n");
    assert_eq!(watch(&["jobs/a", "--only", "--count", "1"]), expected);
    assert_eq!(watch(&["absent", "--count", "0"]), "");
    let command = "echo $ZABKEEPER_EVENT $ZABKEEPER_KEY $(cat)";
    assert_eq!(
        watch(&["jobs/", "--children", "--count", "1", "--exec", command]),
        "present /jobs/a new\npresent /jobs/b 2\npresent /jobs/c 3\n"
    );
    assert_eq!(dev.run(&["watch", "--initial", "--from", "1"]).exit_code, 2);

    let args = ["watch", "later", "--only", "--initial", "--count", "1", "--output", "json"];
    let mut watch = TestProcess::start(&mut dev.command(&args));
    assert_eq!(next_change(&watch)["event"], "whole");
    dev.run(&["set", "later", "1"]);
    assert_eq!(next_change(&watch)["event"], "created");
    assert_eq!(watch.wait_for_exit(), Some(0));

    check_initial_watch_during_writes(&dev);
}

fn next_change(watch: &TestProcess) -> Value {
    serde_json::from_str(&watch.wait_for_line(|line| !line.contains(r#""upto""#))).unwrap()
}

/// Changes a key after the watch has begun, but before it has read the page with this key.
fn check_initial_watch_during_writes(dev: &DevEnsemble) {
    const KEY_COUNT: usize = 2100;
    let keys = (0..KEY_COUNT).map(|n| format!("{{\"key\":\"/many/{n:04}\",\"value\":\"old\"}}\n"));
    let import = dev.run_with_input(&["import", "-"], keys.collect::<String>().as_bytes());
    assert_eq!(import.exit_code, 0, "{import:#?}");
    let args = ["watch", "many", "--children", "--initial", "--count", "0", "--output", "json"];
    let mut child = dev.command(&args).stdout(Stdio::piped()).spawn().unwrap();
    // The first page does not fit into the pipe, so the watch waits until the test reads on.
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    let first = lines.next().unwrap();
    dev.run(&["set", "many/2099", "new"]);
    let lines: Vec<_> = [first].into_iter().chain(lines).collect();
    assert!(child.wait().unwrap().success());
    let of_changed_key: Vec<_> = lines.iter().filter(|it| it.contains("/many/2099")).collect();
    assert_matches!(of_changed_key[..], [it] if it.contains("new"), "{of_changed_key:#?}");
    assert_eq!(lines.iter().filter(|line| line.contains("/many/")).count(), KEY_COUNT);
}

#[test]
fn stopping_a_watch_stops_its_exec_command() {
    stop_watch_with(&[("TERM", 15)]);
}

#[test]
#[ignore = "needs time"]
fn other_signals_stop_the_exec_command_of_a_watch_too() {
    stop_watch_with(&[("INT", 2), ("HUP", 1), ("USR1", 10)]);
}

fn stop_watch_with(signals: &[(&str, i32)]) {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    for &(signal, number) in signals {
        let start_revision = dev.run_json(&["set", "conf", "old"])["revision"].to_string();
        // The shell's child process ignores the signals that end the shell, so it ends a little
        // later than the shell.
        let command = "trap 'exit 0' TERM INT HUP USR1; (trap '' TERM INT HUP USR1; \
                       while kill -0 $$; do sleep 0.1; done; sleep 0.3) & \
                       echo $$ $!; sleep 60 & wait";
        let watch = ["watch", "conf", "--from", &start_revision, "--exec", command];
        // Start the watch without a terminal, so that the command gets its own process group.
        let mut watch = wrap_command(&["setsid"], &zabkeeper_command(&watch));
        watch.env("ZABKEEPER_ENDPOINTS", dev.endpoints()).stderr(Stdio::null());
        let mut watch = TestProcess::start(&mut watch);
        dev.run(&["set", "conf", "new"]);
        let line = watch.wait_for_line(|_| true);
        let processes: Vec<u32> = line.split(' ').map(|id| id.parse().unwrap()).collect();
        assert!(processes.iter().all(|id| is_alive(*id)), "{line}");
        watch.signal(signal);
        let mut status = None;
        wait_until("the watch ends", || {
            status = watch.child.try_wait().expect("the process can be waited for");
            status.is_some()
        });
        assert!(!processes.iter().any(|id| is_alive(*id)), "{signal}: a process is left");
        assert_eq!(status.and_then(|status| status.signal()), Some(number));
    }
}

#[test]
fn exec_command_can_read_from_the_terminal() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let start_revision = set_three_keys(&dev, "jobs");
    let command = "read answer < /dev/tty; echo $ZABKEEPER_KEY $answer";
    let args =
        ["watch", "jobs", "--only", "--from", &start_revision, "--count", "1", "--exec", command];
    let (mut pty_master, pty_slave) = open_pty();
    let mut watch = wrap_command(&["setsid", "--ctty"], &zabkeeper_command(&args));
    watch.env("ZABKEEPER_ENDPOINTS", dev.endpoints()).stdin(pty_slave).stdout(Stdio::piped());
    let mut watch = TestProcess::spawn(&mut watch);
    pty_master.write_all(b"yes\n").unwrap();
    assert_eq!(watch.wait_for_line(|_| true), "/jobs yes");
    assert_eq!(watch.wait_for_exit(), Some(0));
}

#[test]
fn a_command_at_a_terminal_gets_each_signal_once() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let start_revision = set_three_keys(&dev, "jobs");
    // Each signal interrupts only one `wait`. This test sends three signals, so the command needs
    // three `wait`s. `sleep` must inherit the ignored SIGINT, because Ctrl-C can arrive before the
    // new process has run for the first time.
    let command = "trap '' INT; sleep 60 & trap 'echo INT' INT; \
                   trap 'kill $!; echo end; exit' TERM; echo ready; wait; wait; wait";
    let args = ["watch", "jobs", "--only", "--from", &start_revision, "--exec", command];
    let (mut pty_master, pty_slave) = open_pty();
    let mut watch = wrap_command(&["setsid", "--ctty"], &zabkeeper_command(&args));
    watch.env("ZABKEEPER_ENDPOINTS", dev.endpoints()).stdin(pty_slave).stdout(Stdio::piped());
    let mut watch = TestProcess::spawn(&mut watch);
    assert_eq!(watch.wait_for_line(|_| true), "ready");
    // Send this signal only to the watch, which must pass it on to the command.
    watch.signal("INT");
    assert_eq!(watch.wait_for_line(|_| true), "INT");
    // After Ctrl-C, the terminal sends the signal to the watch and to the command.
    pty_master.write_all(b"\x03").unwrap();
    assert_eq!(watch.wait_for_line(|_| true), "INT");
    watch.signal("TERM");
    assert_eq!(watch.wait_for_line(|_| true), "end");
    assert_eq!(watch.wait_for_exit(), Some(128 + 15));
}

#[test]
fn a_watch_reports_failed_commands() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let start_revision = set_three_keys(&dev, "jobs");
    let command = r#"test "$ZABKEEPER_KEY" != /jobs/b"#;
    let output =
        dev.run(&["watch", "jobs", "--from", &start_revision, "--count", "4", "--exec", command]);
    assert_eq!(output.exit_code, 1, "{output:#?}");
    assert!(output.stderr.contains("1 of 4 commands failed"), "{}", output.stderr);
}

#[test]
fn watch_gets_exit_statuses_if_parent_ignores_sigchld() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let start_revision = set_three_keys(&dev, "jobs");
    let watch = zabkeeper_command(&[
        "watch",
        "jobs",
        "--from",
        &start_revision,
        "--count",
        "4",
        "--exec",
        "true",
    ]);
    // The watch inherits the ignored SIGCHLD from `env`. `trap '' CHLD` does not have this effect
    // in every shell.
    let mut watch = wrap_command(&["env", "--ignore-signal=CHLD"], &watch);
    let output =
        to_run_output(&run_with_input(watch.env("ZABKEEPER_ENDPOINTS", dev.endpoints()), b""));
    assert_eq!(output.exit_code, 0, "{output:#?}");
}

#[test]
fn a_watch_leaves_no_zombies() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let start_revision = set_three_keys(&dev, "jobs");
    let watch = zabkeeper_command(&[
        "watch",
        "jobs",
        "--only",
        "--from",
        &start_revision,
        "--exec",
        "echo ran",
    ]);
    // Like process 1 of a container, the watch gets a child that it has not started.
    let wrapper = ["sh", "-c", "sleep 60 & echo $!; exec \"$@\"", "sh"];
    let mut watch = wrap_command(&wrapper, &watch);
    let watch = TestProcess::start(watch.env("ZABKEEPER_ENDPOINTS", dev.endpoints()));
    let child: u32 = watch.wait_for_line(|_| true).parse().unwrap();
    watch.wait_for_line(|line| line == "ran");
    crate::cli_support::send_signal(child, "KILL");
    wait_until("the zombie is removed", || !std::fs::exists(format!("/proc/{child}")).unwrap());
}
