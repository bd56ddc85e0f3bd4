//! The example of the guide, as real processes. Each is this test program, started again.

use crate::cli_support::wait_until;
use crate::support::{TestEnsemble, TestEnsembleBuilder, TestNode, filler};
use serde_json::Value;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::{env, thread};

const CHILD_VARIABLE: &str = "SEATS_PROCESS";

mod seats {
    mod guide;

    include!("../../../examples/seats/src/main.rs");

    pub(super) fn run() {
        main();
    }
}

struct Process {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Process {
    fn spawn(node: &TestNode) -> Self {
        // The example reads its first argument, which the test harness takes for a further name.
        let mut child = Command::new(env::current_exe().unwrap())
            .args([&node.config_file, thread::current().name().unwrap()])
            .args(["--exact", "--include-ignored", "--nocapture"])
            .env(CHILD_VARIABLE, "")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(node.path("seats.log")).unwrap())
            .spawn()
            .unwrap();
        Self { output: BufReader::new(child.stdout.take().unwrap()), child }
    }

    /// Repeats a line that has certainly had no effect.
    fn ask(&mut self, line: &str) -> String {
        let (prefix, mut answer) = (format!("{line}: "), String::new());
        wait_until(line, || {
            writeln!(self.child.stdin.as_ref().unwrap(), "{line}").unwrap();
            let mut lines = (&mut self.output).lines().map(Result::unwrap);
            answer = lines.find_map(|it| Some(it.split_once(&prefix)?.1.to_owned())).unwrap();
            !answer.starts_with("not executed")
        });
        answer
    }

    /// A booking that gets no result is repeated. It may then find its own seat taken.
    fn book(&mut self, seat: u32) {
        wait_until("a result", || {
            self.ask(&format!("book {seat} g{seat}")).parse::<bool>().is_ok()
        });
    }

    fn assert_booked(&mut self, count: u32) {
        for seat in 0..count {
            assert_eq!(self.ask(&format!("owner {seat}")), format!("Some(\"g{seat}\")"));
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn survive_kills_and_grow(builder: TestEnsembleBuilder) {
    if env::var_os(CHILD_VARIABLE).is_some() {
        return seats::run();
    }
    let mut ensemble = builder.build();
    let mut processes: Vec<_> = (0..3).map(|index| Process::spawn(&ensemble[index])).collect();
    // These fill the first segment of the journal, so that the fourth process needs a snapshot.
    for _ in 0..10 {
        processes[0].ask(&format!("book 99 {}", filler(0, 1_000_000)));
    }
    (0..30).for_each(|seat| processes[seat as usize % 3].book(seat));
    let leader = (0..3).position(|index| !ensemble[index].status().followers.is_empty()).unwrap();
    drop(processes.remove(leader));
    (30..60).for_each(|seat| processes[seat as usize % 2].book(seat));
    processes.clear();
    processes = (0..3).map(|index| Process::spawn(&ensemble[index])).collect();
    processes.iter_mut().for_each(|process| process.assert_booked(60));
    assert_eq!(processes[0].ask("book 7 other"), "false");

    let fourth = ensemble.add_node();
    processes.push(Process::spawn(&ensemble[fourth]));
    ensemble.succeed(&["member", "add", &ensemble.endpoint(fourth)]);
    processes[fourth].assert_booked(60);
    let log = fs::read_to_string(ensemble[fourth].path("seats.log")).unwrap();
    assert!(log.contains("installed the leader's snapshot"), "{log}");
    ensemble.succeed(&["leader", "move", "n4"]);
    wait_until("all have applied the same commands", || {
        let output = ensemble.run(&["status", "--output", "json"]);
        let status: Value = serde_json::from_str(&output.stdout).unwrap();
        let nodes = status["nodes"].as_array().unwrap();
        let digest = &nodes[0]["digest"];
        let is_equal = |node: &&Value| node["application"] == "seats" && node["digest"] == *digest;
        status["leader"] == "n4" && !digest.is_null() && nodes.iter().filter(is_equal).count() == 4
    });
    if ensemble[0].credentials.is_some() {
        ensemble.certs(&["client", "ann"]);
        let output = ensemble[0].run_as(ensemble.tls_dir("ann"), &["leader", "move", "n1"]);
        assert!(output.exit_code != 0 && output.stderr.contains("permission"), "{output:#?}");
    }
}

#[test]
#[ignore = "needs time"]
fn example_loses_no_booking_through_kills_and_a_fourth_process_joins() {
    survive_kills_and_grow(TestEnsemble::builder().forgetful());
}

#[test]
#[ignore = "needs time"]
fn example_does_the_same_with_tls() {
    survive_kills_and_grow(TestEnsemble::builder().forgetful().tls("require"));
}
