//! Tests `zabkeeper lock`, `elect` and `register`, which run a command while they own a key.

use crate::cli_support::{
    DevEnsemble, TEST_TIMEOUT, TestProcess, run, send_signal, wait_until, wrap_command,
    zabkeeper_command,
};
use crate::support::{timed, unused_addr};
use std::process::{Command, Stdio};
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

fn start_command(dev: &DevEnsemble, args: &[&str]) -> TestProcess {
    let mut command = zabkeeper_command(args);
    command.env("ZABKEEPER_ENDPOINTS", dev.endpoints()).stderr(Stdio::null());
    TestProcess::start(&mut command)
}

#[test]
fn a_lock_is_held_by_one_command_at_a_time_with_rising_tokens() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let log = tempfile::NamedTempFile::new().unwrap();
    let script =
        r#"note() { echo $ZABKEEPER_KEY $ZABKEEPER_TOKEN >>"$0"; }; note; sleep 0.2; note"#;
    let args = ["lock", "jobs/a", "--", "sh", "-c", script, log.path().to_str().unwrap()];
    let mut processes: Vec<_> = (0..4).map(|_| start_command(&dev, &args)).collect();
    for process in &mut processes {
        assert_eq!(process.wait_for_exit(), Some(0));
    }
    let mut tokens: Vec<u64> = Vec::new();
    for line in std::fs::read_to_string(log.path()).unwrap().lines() {
        tokens.push(line.strip_prefix("/jobs/a ").expect("the key").parse().expect("a number"));
    }
    // Each command logs its start and its end, so overlapping commands would break the order.
    assert!(tokens.len() == 8 && tokens.is_sorted(), "{tokens:?}");
    tokens.dedup();
    assert_eq!(tokens.len(), 4, "{tokens:?}");
    assert_eq!(dev.run(&["get", "jobs/a"]).exit_code, 1, "nobody holds it any more");
}

#[test]
fn wait_for_a_taken_lock_times_out() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let mut holder = start_command(&dev, &["lock", "a", "--", "sh", "-c", "echo held; sleep 60"]);
    holder.wait_for_line(|line| line == "held");
    let started_at = Instant::now();
    // Only `--wait` can end the command within the time limit of the test.
    let output =
        dev.run(&["lock", "a", "--wait", "300ms", "--timeout", "1h", "--", "echo", "never"]);
    assert_eq!((output.exit_code, output.stdout.as_str()), (1, ""), "{output:#?}");
    let holder_pid = format!(":{}", holder.child.id());
    assert!(
        output.stderr.contains("/a is held by ") && output.stderr.contains(&holder_pid),
        "{}",
        output.stderr
    );
    assert!(started_at.elapsed() >= Duration::from_millis(300));
    // After a signal, `zabkeeper lock` must first end the command, and then release the lock.
    holder.signal("TERM");
    assert_eq!(holder.wait_for_exit(), Some(128 + 15));
    let output = dev.run(&["lock", "a", "--", "sh", "-c", "exit 7"]);
    assert_eq!(output.exit_code, 7, "{output:#?}");
}

#[test]
fn a_command_is_stopped_when_its_lock_is_lost() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = "trap 'echo stopped; exit 0' TERM; echo held; sleep 60 & wait";
    let mut holder = start_command(&dev, &["lock", "a", "--", "sh", "-c", script]);
    holder.wait_for_line(|line| line == "held");
    dev.run(&["delete", "a"]);
    holder.wait_for_line(|line| line == "stopped");
    assert_eq!(holder.wait_for_exit(), Some(4));
    // The end of the session releases the lock even if its key still exists.
    assert_eq!(dev.run(&["session", "list"]).stdout, "");
}

#[test]
fn a_command_is_killed_at_once_if_its_lock_expired_while_the_holder_was_paused() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = "trap 'echo asked' TERM; echo held; while :; do sleep 0.1; done";
    let mut holder =
        start_command(&dev, &["lock", "a", "--session", "3s", "--", "sh", "-c", script]);
    holder.wait_for_line(|line| line == "held");
    holder.signal("STOP");
    wait_until("the lock has expired", || dev.run(&["get", "a"]).exit_code == 1);
    holder.signal("CONT");
    assert_eq!(holder.wait_for_exit(), Some(4));
    // The command received SIGKILL without a SIGTERM before it, so its trap printed nothing.
    assert_eq!(holder.lines.recv_timeout(TEST_TIMEOUT), Err(RecvTimeoutError::Disconnected));
}

#[test]
fn a_lock_is_held_until_all_processes_of_a_stopped_command_have_ended() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script =
        "exec 3<&0; (trap '' TERM USR1; echo held; read line <&3; echo rest) & exec sleep 60";
    for (signal, number) in [("TERM", 15), ("USR1", 10)] {
        let mut holder = start_command(&dev, &["lock", "a", "--", "sh", "-c", script]);
        holder.wait_for_line(|line| line == "held");
        holder.signal(signal);
        let read = dev.run(&["get", "a"]);
        drop(holder.child.stdin.take());
        holder.wait_for_line(|line| line == "rest");
        assert_eq!(read.exit_code, 0, "the second process was still running");
        assert_eq!(holder.wait_for_exit(), Some(128 + number));
        assert_eq!(dev.run(&["get", "a"]).exit_code, 1);
    }
}

#[test]
fn non_stop_signals_are_forwarded_to_the_command() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = "for it in QUIT USR1 USR2; do trap \"echo $it\" $it; done; echo held; \
                  while :; do sleep 60 & wait; done";
    let mut holder = start_command(&dev, &["lock", "a", "--", "sh", "-c", script]);
    holder.wait_for_line(|line| line == "held");
    for signal in ["QUIT", "USR1", "USR2"] {
        holder.signal(signal);
        holder.wait_for_line(|line| line == signal);
    }
    assert_eq!(dev.run(&["get", "a"]).exit_code, 0, "the lock is still held");
    holder.signal("TERM");
    assert_eq!(holder.wait_for_exit(), Some(128 + 15));
}

#[test]
#[ignore = "needs root"]
fn a_command_that_may_not_be_signalled_is_not_reported_as_stopped() {
    // Without the capability `CAP_KILL`, even root may not signal the processes of another user.
    let without_cap_kill = ["setpriv", "--bounding-set", "-kill"];
    let as_other_user = ["setpriv", "--reuid", "65534", "--clear-groups"];
    let probe = Command::new(without_cap_kill[0])
        .args(&without_cap_kill[1..])
        .args(as_other_user)
        .arg("true")
        .status();
    assert!(probe.is_ok_and(|status| status.success()), "changing the user needs setpriv and root");
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = "echo held >&2; read line; echo finished >&2";
    let args = [&["lock", "a", "--"][..], &as_other_user, &["sh", "-c", script]].concat();
    let mut command = wrap_command(&without_cap_kill, &zabkeeper_command(&args));
    let mut holder =
        TestProcess::start_reading_stderr(command.env("ZABKEEPER_ENDPOINTS", dev.endpoints()));
    holder.wait_for_line(|line| line == "held");
    dev.run(&["delete", "a"]);
    holder.wait_for_line(|line| line.contains("the command continues without the key"));
    drop(holder.child.stdin.take());
    holder.wait_for_line(|line| line == "finished");
    holder.wait_for_line(|line| line.contains("the lock is lost, and the command ended by itself"));
    assert_eq!(holder.wait_for_exit(), Some(4));
}

#[test]
fn a_lock_is_kept_when_the_user_tries_to_suspend_only_its_holder() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let args = ["lock", "a", "--session", "3s", "--", "sh", "-c", "echo held; exec sleep 60"];
    let mut holder = start_command(&dev, &args);
    holder.wait_for_line(|line| line == "held");
    // Ctrl-Z sends SIGTSTP. The process that holds the lock must ignore this signal: otherwise the
    // lock would expire while the command continues.
    holder.signal("TSTP");
    std::thread::sleep(Duration::from_secs(4));
    assert_eq!(dev.run(&["get", "a"]).exit_code, 0);
    holder.signal("TERM");
    assert_eq!(holder.wait_for_exit(), Some(128 + 15));
}

#[test]
fn waiting_for_a_command_uses_no_cpu() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = "trap 'echo ignored' TERM; echo held; while :; do sleep 0.1; done";
    let mut holder = start_command(&dev, &["lock", "a", "--", "sh", "-c", script]);
    holder.wait_for_line(|line| line == "held");
    dev.run(&["delete", "a"]);
    holder.wait_for_line(|line| line == "ignored");
    let cpu = || zabkeeper_load::process_cpu_time(holder.child.id()).expect("it runs");
    let before = cpu();
    std::thread::sleep(Duration::from_millis(500));
    let cpu_used = cpu() - before;
    assert!(cpu_used < Duration::from_millis(100), "{cpu_used:?}");
    assert_eq!(holder.wait_for_exit(), Some(4));
}

#[test]
fn another_machine_is_elected_when_the_first_one_dies() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let elect = |name: &str| {
        let script = format!("echo {name}; exec sleep 60");
        start_command(&dev, &["elect", "leader", "--session", "3s", "--", "sh", "-c", &script])
    };
    let first = elect("first");
    first.wait_for_line(|line| line == "first");
    let mut second = elect("second");
    first.signal("KILL");
    second.wait_for_line(|line| line == "second");
    second.signal("TERM");
    second.wait_for_exit();
}

#[test]
fn a_waiting_daemon_is_still_elected_after_a_reload() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let mut first =
        start_command(&dev, &["elect", "a", "--", "sh", "-c", "echo held; exec sleep 60"]);
    first.wait_for_line(|line| line == "held");
    // Like many daemons, `elect` does not stop on SIGHUP if it has no terminal. `setsid` starts it
    // without one.
    let mut second =
        wrap_command(&["setsid"], &zabkeeper_command(&["elect", "a", "--", "sleep", "60"]));
    let mut second =
        TestProcess::start_reading_stderr(second.env("ZABKEEPER_ENDPOINTS", dev.endpoints()));
    second.wait_for_line(|line| line.contains("waiting: /a is held by"));
    for signal in ["HUP", "USR1", "USR2"] {
        second.signal(signal);
    }
    first.signal("TERM");
    first.wait_for_exit();
    second.wait_for_line(|line| line.contains("elected, with token"));
    second.signal("TERM");
    second.wait_for_exit();
}

#[test]
fn a_service_is_registered_while_it_runs() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let mut service =
        start_command(&dev, &["register", "web/1", "10.0.0.5:80", "--", "sleep", "60"]);
    let registered = || dev.run(&["get", "web/1"]).stdout == "10.0.0.5:80\n";
    wait_until("it is registered", registered);
    // If the key of a service is deleted, the service keeps running and is registered again.
    dev.run(&["delete", "web/1"]);
    wait_until("it is registered again", registered);
    service.signal("TERM");
    service.wait_for_exit();
    assert_eq!(dev.run(&["get", "web/1"]).exit_code, 1);
}

#[test]
fn register_creates_the_key_before_starting_the_service() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let get = [env!("CARGO_BIN_EXE_zabkeeper"), "get", "web/1"];
    for _ in 0..5 {
        let output = dev.run(&[&["register", "web/1", "here", "--"][..], &get].concat());
        assert_eq!((output.exit_code, output.stdout.as_str()), (0, "here\n"), "{output:#?}");
    }
    // The key must be released if the program does not exist.
    assert_eq!(dev.run(&["register", "web/1", "here", "--", "/no/such/program"]).exit_code, 2);
    assert_eq!(dev.run(&["get", "web/1"]).exit_code, 1);
}

#[test]
fn a_service_that_ends_before_its_registration_leaves_a_warning() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    assert_eq!(dev.run(&["set", "web/1", "other"]).exit_code, 0);
    let output = dev.run(&["register", "web/1", "10.0.0.5:80", "--", "true"]);
    assert_eq!(output.exit_code, 0, "{output:#?}");
    assert!(
        output.stderr.contains("not registered yet: /web/1 is an ordinary key"),
        "{}",
        output.stderr
    );
    // `lock` creates the ephemeral key `a`. Ephemeral keys cannot have children, so `register`
    // cannot create `a/b`.
    let program = env!("CARGO_BIN_EXE_zabkeeper");
    let output = dev.run(&["lock", "a", "--", program, "register", "a/b", "x", "--", "true"]);
    assert!(output.stderr.contains("/a/b: "), "{output:#?}");
}

#[test]
fn register_starts_the_service_if_the_ensemble_is_down() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = listener.local_addr().expect("its address").to_string();
    // The endpoint accepts connections, but never replies.
    let args = ["register", "a", "b", "--timeout", "300ms", "--endpoints", &endpoint];
    let mut command =
        zabkeeper_command(&[&args[..], &["--", "sh", "-c", "sleep 0.5; exit 7"]].concat());
    assert_eq!(TestProcess::start(&mut command).wait_for_exit(), Some(7));
}

#[test]
fn lock_failures_are_explained() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    dev.run(&["set", "app/a", "1"]);
    let output = dev.run(&["lock", "app", "--", "true"]);
    assert_eq!(output.exit_code, 1);
    assert!(output.stderr.contains("/app is an ordinary key"), "{}", output.stderr);
    // The lock must be released if the program does not exist.
    let output = dev.run(&["lock", "b", "--", "/no/such/program"]);
    assert!(output.exit_code == 2 && output.stderr.contains("/no/such/program"), "{output:#?}");
    let args = ["lock", "b", "--wait", "0", "--timeout", "50s", "echo", "--not-an-option"];
    assert_eq!(dev.run(&args).exit_code, 0);
    // If the ensemble cannot be reached, it is unknown whether the lock is held. This case has its
    // own exit code.
    let dead_addr = unused_addr();
    for limits in [&["--wait", "0"][..], &["--wait", "1500ms", "--timeout", "1h"]] {
        let output = run(&[&["lock", "b", "--endpoints", &dead_addr], limits, &["true"]].concat());
        assert_eq!(output.exit_code, 3, "{output:#?}");
    }
}

#[test]
#[ignore = "needs an idle machine"]
fn wait_ends_on_time_if_the_lock_is_taken_or_no_node_runs() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let holder = start_command(&dev, &["lock", "a", "--", "sh", "-c", "echo held; exec sleep 60"]);
    holder.wait_for_line(|line| line == "held");
    let dead_addr = unused_addr();
    for (endpoints, exit_code) in [(dev.endpoints(), 1), (dead_addr.as_str(), 3)] {
        for wait in ["0", "1500ms"] {
            let args = ["lock", "a", "--wait", wait, "--endpoints", endpoints, "true"];
            let (output, elapsed) = timed(|| run(&args));
            assert_eq!(output.exit_code, exit_code, "{output:#?}");
            assert!(elapsed < Duration::from_secs(5), "{args:?} took {elapsed:?}");
        }
    }
}

#[test]
fn single_attempt_gets_an_explicit_timeout() {
    let args = "lock b --wait 0 --timeout 2s --endpoints 127.0.0.1:1 -- true";
    let started_at = Instant::now();
    let output = run(&args.split(' ').collect::<Vec<_>>());
    assert_eq!(output.exit_code, 3, "{output:#?}");
    assert!(started_at.elapsed() >= Duration::from_secs(2), "{:?}", started_at.elapsed());
}

#[test]
fn a_standby_reports_an_outage_after_it_has_named_the_holder() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let hold = ["lock", "job", "--session", "60s", "--", "sh", "-c", "echo held; exec cat"];
    let holder = start_command(&dev, &hold);
    holder.wait_for_line(|line| line == "held");
    let standbys = [[].as_slice(), &["--fair"]].map(|options| {
        let args = [&["elect", "job", "--timeout", "2s"], options, &["--", "cat"]].concat();
        TestProcess::start_reading_stderr(&mut dev.command(&args))
    });
    for standby in &standbys {
        standby.wait_for_line(|line| line.starts_with("zabkeeper: waiting: /job is held by"));
    }
    // A node that ends would free its port, on which the standbys could reach another test's node.
    send_signal(dev.pids()[0], "STOP");
    for standby in &standbys {
        standby.wait_for_line(|line| line.starts_with("zabkeeper: waiting: /job: "));
    }
    send_signal(dev.pids()[0], "CONT");
}
