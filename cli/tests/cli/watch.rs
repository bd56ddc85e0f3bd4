//! Tests `zabkeeper watch`: how it stops and resumes, and how it runs commands.

use crate::cli_support::{
    Dev, Process, is_alive, ran, run_with, terminal, until, wrapped, zabkeeper,
};
use serde_json::Value;
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

/// Changes several keys in one transaction, and returns the revision before the transaction.
fn transact(dev: &Dev, above: &str) -> String {
    let before = dev.json(&["set", "before", "1"])["revision"].to_string();
    let steps = format!("then set {above}/a 1\nthen set {above}/b 2\nthen set {above}/c 3\n");
    let ran = dev.run_with(&["txn"], steps.as_bytes());
    assert_eq!(ran.code, 0, "{ran:#?}");
    before
}

#[test]
fn a_watch_stops_and_continues_between_revisions() {
    let dev = Dev::start(&["--nodes", "1"]);
    let begin = transact(&dev, "jobs");
    let watch = |from: &str, more: &[&str]| {
        let ran = dev.run(&[&["watch", "jobs", "--from", from, "--count", "1"], more].concat());
        assert_eq!(ran.code, 0, "{ran:#?}");
        ran.out
    };
    let out = watch(&begin, &[]);
    let keys: Vec<_> = out.lines().filter_map(|line| line.split(' ').nth(2)).collect();
    assert_eq!(keys, ["/jobs", "/jobs/a", "/jobs/b", "/jobs/c"]);
    let revision = out.split(' ').next().expect("a line begins with its revision");
    dev.run(&["set", "jobs/d", "4"]);
    assert!(watch(revision, &[]).contains("created /jobs/d 4"), "nothing is missing or doubled");

    let lines = watch(&begin, &["--output", "json"]);
    let lines: Vec<Value> = lines.lines().map(|it| serde_json::from_str(it).unwrap()).collect();
    let number: u64 = revision.parse().unwrap();
    assert!(lines.iter().all(|line| line["revision"] == number), "{lines:#?}");
    let positions = lines.iter().map(|line| line["position"].as_str().unwrap());
    let positions: Vec<_> = positions.map(|position| position.split_once('@').unwrap()).collect();
    // A watch that stops in the middle of a transaction must receive the whole transaction again
    // when it resumes. So only the last line contains the transaction's revision as its position.
    // The other lines contain the previous revision.
    let places: Vec<_> = positions.iter().map(|(place, _)| *place).collect();
    assert_eq!(places, [&begin, &begin, &begin, revision]);

    // The command of `--exec` must receive the same positions that the JSON output contains.
    let command = "echo $ZABKEEPER_REVISION $ZABKEEPER_POSITION";
    let (_, ensemble) = positions[0];
    let line = |place: &str| format!("{place} {place}@{ensemble}\n");
    let expected = [line(&begin), line(&begin), line(&begin), line(revision)].concat();
    assert_eq!(watch(&begin, &["--exec", command]), expected);
    // A watch that resumes from a position of another ensemble must print the current state.
    assert!(watch("9999@1", &[]).contains("present /jobs/d 4"));

    // To report the current state, a watch runs the command once for each key. Only the last
    // command gets the revision of the state as its position. The others get 0, because a watch
    // that resumes from there must receive the whole state again.
    let out = watch("9999@1", &["--exec", "echo $ZABKEEPER_POSITION"]);
    let places: Vec<_> = out.lines().collect();
    let (last, others) = places.split_last().expect("there are keys");
    assert!(others.iter().all(|place| *place == format!("0@{ensemble}")), "{out}");
    let newest = dev.json(&["set", "jobs/a", "5"])["revision"].to_string();
    assert_eq!(watch(last, &["--exec", "echo $ZABKEEPER_KEY"]), "/jobs/a\n");
    // Each line shows the revision at which its key was last changed. In the last line, this is not
    // the newest revision, so the watch must also print the revision from which to continue.
    let ran = dev.run(&["watch", "jobs", "--from", "9999@1", "--count", "1"]);
    assert!(ran.err.contains(&format!("use --from {newest}\n")), "{}", ran.err);
}

#[test]
fn a_command_ends_with_its_watch() {
    let dev = Dev::start(&["--nodes", "1"]);
    for (signal, number) in [("TERM", 15), ("INT", 2), ("HUP", 1), ("USR1", 10)] {
        let begin = dev.json(&["set", "conf", "old"])["revision"].to_string();
        // The shell's child process ignores the signals that end the shell, so it ends a little
        // later than the shell.
        let command = "trap 'exit 0' TERM INT HUP USR1; (trap '' TERM INT HUP USR1; sleep 0.3) & \
                       echo $$ $!; sleep 60 & wait";
        let watch = ["watch", "conf", "--from", &begin, "--exec", command];
        // Start the watch without a terminal, so that the command gets its own process group.
        let mut watch = wrapped(&["setsid"], &zabkeeper(&watch));
        watch.env("ZABKEEPER_ENDPOINTS", dev.endpoints()).stderr(Stdio::null());
        let mut watch = Process::start(&mut watch);
        dev.run(&["set", "conf", "new"]);
        let line = watch.line(|_| true);
        let processes: Vec<u32> = line.split(' ').map(|id| id.parse().unwrap()).collect();
        assert!(processes.iter().all(|id| is_alive(*id)), "{line}");
        watch.signal(signal);
        let mut status = None;
        until("the watch ends", || {
            status = watch.child.try_wait().expect("the process can be waited for");
            status.is_some()
        });
        assert!(!processes.iter().any(|id| is_alive(*id)), "{signal}: a process is left");
        assert_eq!(status.and_then(|status| status.signal()), Some(number));
    }
}

#[test]
fn a_command_can_ask_the_user_at_the_terminal() {
    let dev = Dev::start(&["--nodes", "1"]);
    let begin = transact(&dev, "jobs");
    let command = "read answer < /dev/tty; echo $ZABKEEPER_KEY $answer";
    let args = ["watch", "jobs", "--only", "--from", &begin, "--count", "1", "--exec", command];
    let (mut person, program) = terminal();
    let mut watch = wrapped(&["setsid", "--ctty"], &zabkeeper(&args));
    watch.env("ZABKEEPER_ENDPOINTS", dev.endpoints()).stdin(program).stdout(Stdio::piped());
    let mut watch = Process::spawn(&mut watch);
    person.write_all(b"yes\n").unwrap();
    assert_eq!(watch.line(|_| true), "/jobs yes");
    assert_eq!(watch.exit_code(), Some(0));
}

#[test]
fn a_command_at_a_terminal_gets_each_signal_once() {
    let dev = Dev::start(&["--nodes", "1"]);
    let begin = transact(&dev, "jobs");
    // Each signal interrupts only one `wait`. This test sends three signals, so the command needs
    // three `wait`s.
    let command = "sleep 60 & trap 'echo INT' INT; trap 'kill $!; echo end; exit' TERM; \
                   echo ready; wait; wait; wait";
    let args = ["watch", "jobs", "--only", "--from", &begin, "--exec", command];
    let (mut person, program) = terminal();
    let mut watch = wrapped(&["setsid", "--ctty"], &zabkeeper(&args));
    watch.env("ZABKEEPER_ENDPOINTS", dev.endpoints()).stdin(program).stdout(Stdio::piped());
    let mut watch = Process::spawn(&mut watch);
    assert_eq!(watch.line(|_| true), "ready");
    // Send this signal only to the watch, which must pass it on to the command.
    watch.signal("INT");
    assert_eq!(watch.line(|_| true), "INT");
    // After Ctrl-C, the terminal sends the signal to the watch and to the command.
    person.write_all(b"\x03").unwrap();
    assert_eq!(watch.line(|_| true), "INT");
    watch.signal("TERM");
    assert_eq!(watch.line(|_| true), "end");
    assert_eq!(watch.exit_code(), Some(128 + 15));
}

#[test]
fn a_watch_reports_failed_commands() {
    let dev = Dev::start(&["--nodes", "1"]);
    let begin = transact(&dev, "jobs");
    let command = r#"test "$ZABKEEPER_KEY" != /jobs/b"#;
    let ran = dev.run(&["watch", "jobs", "--from", &begin, "--count", "4", "--exec", command]);
    assert_eq!(ran.code, 1, "{ran:#?}");
    assert!(ran.err.contains("1 of 4 commands failed"), "{}", ran.err);
}

#[test]
fn a_watch_sees_how_its_commands_end_even_if_its_parent_ignores_sigchld() {
    let dev = Dev::start(&["--nodes", "1"]);
    let begin = transact(&dev, "jobs");
    let watch = zabkeeper(&["watch", "jobs", "--from", &begin, "--count", "4", "--exec", "true"]);
    // The watch inherits the ignored SIGCHLD from `env`. `trap '' CHLD` does not have this effect
    // in every shell.
    let mut watch = wrapped(&["env", "--ignore-signal=CHLD"], &watch);
    let ran = ran(&run_with(watch.env("ZABKEEPER_ENDPOINTS", dev.endpoints()), b""));
    assert_eq!(ran.code, 0, "{ran:#?}");
}

#[test]
fn a_watch_leaves_no_zombies() {
    let dev = Dev::start(&["--nodes", "1"]);
    let begin = transact(&dev, "jobs");
    let watch = zabkeeper(&["watch", "jobs", "--only", "--from", &begin, "--exec", "echo ran"]);
    // Like process 1 of a container, the watch gets a child that it has not started.
    let wrapper = ["sh", "-c", "sleep 60 & echo $!; exec \"$@\"", "sh"];
    let mut watch = wrapped(&wrapper, &watch);
    let watch = Process::start(watch.env("ZABKEEPER_ENDPOINTS", dev.endpoints()));
    let child: u32 = watch.line(|_| true).parse().unwrap();
    watch.line(|line| line == "ran");
    crate::cli_support::signal(child, "KILL");
    until("the zombie is removed", || !std::fs::exists(format!("/proc/{child}")).unwrap());
}
