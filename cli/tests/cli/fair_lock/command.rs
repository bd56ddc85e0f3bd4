//! `zabkeeper lock --fair`.

use super::{KEY, QUEUE, start_node, wait_for_queue, wait_until_nothing_is_left};
use crate::cli_support::{TestProcess, wait_until};
use crate::security::{SecureEnsemble, expect_failure, expect_success, path_str};
use crate::support::TestEnsemble;

/// These sessions outlast the tests, so only their clients can delete their keys.
const PLAIN: &[&str] = &["--session", "600s"];
const FAIR: &[&str] = &["--session", "600s", "--fair"];
const FAIR_WITH_SHORT_SESSION: &[&str] = &["--session", "4s", "--fair"];

/// Starts a job that holds the lock until its stdin ends, and logs its start and its end.
fn start_job(ensemble: &TestEnsemble, name: &str, options: &[&str]) -> TestProcess {
    let script = format!(
        r#"note() {{ echo $ZABKEEPER_TOKEN {name} >>"$0"; }}; note; echo held; cat; sleep 0.1; note"#
    );
    let log = ensemble.dir().join("jobs.log");
    let mut command = ensemble[0].command(&["lock", KEY, "--value", name]);
    command.args(options).args(["--", "sh", "-c", &script, path_str(&log)]);
    TestProcess::start(command.env("ZABKEEPER_ENDPOINTS", ensemble.endpoints()))
}

fn start_holder(ensemble: &TestEnsemble) -> TestProcess {
    let holder = start_job(ensemble, "holder", PLAIN);
    holder.wait_for_line(|line| line == "held");
    holder
}

fn finish(mut job: TestProcess) {
    drop(job.child.stdin.take());
    assert_eq!(job.wait_for_exit(), Some(0));
}

/// The names of all holders, in order. Checks that none have overlapped, and that tokens have risen.
fn logged_holders(ensemble: &TestEnsemble) -> Vec<String> {
    let log = std::fs::read_to_string(ensemble.dir().join("jobs.log")).unwrap();
    let lines: Vec<&str> = log.lines().collect();
    let mut names = Vec::new();
    let mut last_token = 0;
    for start_and_end in lines.chunks(2) {
        assert_eq!(start_and_end[0], start_and_end[1], "{log}");
        let (token, name) = start_and_end[0].split_once(' ').unwrap();
        let token: u64 = token.parse().unwrap();
        assert!(token > last_token, "{log}");
        last_token = token;
        names.push(name.to_owned());
    }
    names
}

fn replace_leader(ensemble: &mut TestEnsemble) {
    let leader = ensemble.leader();
    ensemble.kill(leader);
    assert_ne!(ensemble.leader(), leader);
    ensemble.restart(leader);
}

#[test]
#[ignore = "needs time"]
fn order_and_exclusion_survive_plain_clients_killed_waiters_and_changes_of_leader() {
    let mut ensemble = TestEnsemble::start();
    let mut holder = start_holder(&ensemble);
    let mut waiters = Vec::new();
    let mut victims = Vec::new();
    for name in ["victim-1", "fair-1", "fair-2", "victim-2", "fair-3", "fair-4"] {
        if name.starts_with("fair") {
            waiters.push(start_job(&ensemble, name, FAIR));
        } else {
            victims.push(start_job(&ensemble, name, FAIR_WITH_SHORT_SESSION));
        }
        wait_until("it has a ticket", || {
            ensemble.run(&["list", QUEUE, "--values"]).stdout.contains(name)
        });
    }
    // Dropping a process kills it with SIGKILL.
    drop(victims);
    let mut other_jobs = Vec::new();
    for waiter in waiters {
        let mut plain = start_job(&ensemble, "plain", PLAIN);
        drop(plain.child.stdin.take());
        // The leader fails while the lock is about to pass on.
        drop(holder.child.stdin.take());
        replace_leader(&mut ensemble);
        waiter.wait_for_line(|line| line == "held");
        other_jobs.extend([plain, holder]);
        holder = waiter;
    }
    finish(holder);
    other_jobs.into_iter().for_each(finish);
    let mut holders = logged_holders(&ensemble);
    assert_eq!(holders.len(), 9, "{holders:?}");
    holders.retain(|name| name != "plain");
    assert_eq!(holders, ["holder", "fair-1", "fair-2", "fair-3", "fair-4"]);
    wait_until("no key is left", || ensemble.succeed(&["list", "jobs"]).is_empty());
}

#[test]
fn a_waiter_that_gives_up_or_is_stopped_leaves_nothing_behind() {
    let ensemble = start_node();
    let holder = start_holder(&ensemble);
    for wait in ["0", "300ms"] {
        let args = [&["lock", KEY, "--wait", wait, "--timeout", "50s"], FAIR, &["true"]].concat();
        expect_failure(&ensemble.run(&args), 1, "/jobs/a is held by holder");
        wait_for_queue(&ensemble, &[]);
    }
    let mut waiter = start_job(&ensemble, "waiter", FAIR);
    wait_for_queue(&ensemble, &["waiter"]);
    waiter.signal("TERM");
    assert_eq!(waiter.wait_for_exit(), Some(128 + 15));
    finish(holder);
    wait_until_nothing_is_left(&ensemble);
}

#[test]
fn only_a_plain_client_takes_a_free_key_ahead_of_the_queue() {
    let ensemble = start_node();
    let holder = start_holder(&ensemble);
    let waiter = start_job(&ensemble, "waiter", FAIR);
    wait_for_queue(&ensemble, &["waiter"]);
    waiter.signal("STOP");
    finish(holder);
    let try_once = ["lock", KEY, "--fair", "--wait", "0", "--timeout", "50s", "true"];
    expect_failure(&ensemble.run(&try_once), 1, "is free, but waiter is ahead in the queue");
    ensemble.succeed(&["lock", KEY, "true"]);
    waiter.signal("CONT");
    finish(waiter);
    ensemble.succeed(&try_once);
}

#[test]
fn a_waiter_whose_ticket_is_deleted_starts_again_at_the_end() {
    let ensemble = start_node();
    let holder = start_holder(&ensemble);
    let first = start_job(&ensemble, "first", FAIR);
    wait_for_queue(&ensemble, &["first"]);
    first.signal("STOP");
    // In the new queue, the second waiter's ticket gets the name of the deleted one.
    ensemble.succeed(&["delete", QUEUE, "--recursive"]);
    let second = start_job(&ensemble, "second", FAIR);
    wait_for_queue(&ensemble, &["second"]);
    first.signal("CONT");
    wait_for_queue(&ensemble, &["second", "first"]);
    [holder, second, first].into_iter().for_each(finish);
    assert_eq!(logged_holders(&ensemble), ["holder", "second", "first"]);
}

#[test]
#[ignore = "needs time"]
fn a_waiter_whose_session_expires_starts_again_at_the_end() {
    let ensemble = start_node();
    let holder = start_holder(&ensemble);
    let first = start_job(&ensemble, "first", FAIR_WITH_SHORT_SESSION);
    wait_for_queue(&ensemble, &["first"]);
    first.signal("STOP");
    let second = start_job(&ensemble, "second", FAIR);
    finish(holder);
    second.wait_for_line(|line| line == "held");
    first.signal("CONT");
    wait_for_queue(&ensemble, &["first"]);
    finish(second);
    first.wait_for_line(|line| line == "held");
}

#[test]
#[ignore = "needs time"]
fn during_an_outage_waiters_keep_their_tickets_and_can_give_up() {
    let mut ensemble = start_node();
    let holder = start_holder(&ensemble);
    let patient = start_job(&ensemble, "patient", &[FAIR, &["--timeout", "3s"]].concat());
    wait_for_queue(&ensemble, &["patient"]);
    let mut stopped = start_job(&ensemble, "stopped", FAIR);
    wait_for_queue(&ensemble, &["patient", "stopped"]);
    let options = [FAIR, &["--timeout", "3s", "--wait", "15s"]].concat();
    let mut limited = start_job(&ensemble, "limited", &options);
    wait_for_queue(&ensemble, &["patient", "stopped", "limited"]);
    ensemble.kill(0);
    stopped.signal("TERM");
    assert_eq!(stopped.wait_for_exit(), Some(128 + 15));
    assert_eq!(limited.wait_for_exit(), Some(3));
    ensemble.restart(0);
    finish(holder);
    // The other two tickets remain, so a waiter that had lost its place would not finish.
    finish(patient);
}

#[test]
fn a_persistent_key_is_refused_as_a_lock_and_ignored_as_a_ticket() {
    let ensemble = start_node();
    ensemble.succeed(&["set", &format!("{QUEUE}/ticket-0000000000"), "copy"]);
    ensemble.succeed(&["elect", KEY, "--fair", "true"]);
    expect_failure(&ensemble.run(&["lock", "jobs", "--fair", "true"]), 1, "is an ordinary key");
}

#[test]
fn a_missing_permission_for_the_queue_is_explained() {
    let ensemble = SecureEnsemble::start(&["--nodes", "1"]);
    let user = ensemble.add_user("worker", &["read,write,watch:/a"]);
    ensemble.succeed(&["access", "on"]);
    expect_success(ensemble.run_as(&user, &["lock", "a", "true"]));
    let fair = ["lock", "a", "--fair", "true"];
    expect_failure(&ensemble.run_as(&user, &fair), 1, "watch on /a and on /a.lock-queue");
    ensemble.succeed(&["role", "grant", "worker", "read,write,watch:/a.lock-queue"]);
    expect_success(ensemble.run_as(&user, &fair));
}
