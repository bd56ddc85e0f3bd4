//! Old disks that return, and the commands that the nodes then print.

use super::copies::{assert_all_have, has_set_aside, start_first};
use super::lines::erase;
use super::machine::{Machine, machines, run_all};
use crate::cli_support::{BUILT, run, wait_until};
use crate::security::certificates::Certificates;
use crate::support::kill_leader_last;
use serde_json::json;
use std::fs;
use std::process::Command;

fn shell(machine: &Machine, script: &str) {
    let output =
        Command::new("sh").args(["-c", script]).current_dir(machine.node.path("")).output();
    assert!(output.as_ref().unwrap().status.success(), "{script}: {output:?}");
}

/// Runs the command in `text` that has this beginning.
pub(super) fn run_printed(machine: &Machine, text: &str, start: &str) {
    let command = text.split('`').find(|part| part.starts_with(start)).expect(text);
    match command.strip_prefix("zabkeeper ") {
        Some(arguments) => shell(machine, &format!("'{BUILT}' {arguments}")),
        None => shell(machine, command),
    }
}

pub(super) fn three_servers() -> [Machine; 3] {
    let mut machines = machines();
    start_first(&mut machines, 3);
    run_all(&mut machines, 3);
    machines
}

/// Afterwards, only the first machine has the key `later`.
fn reset_two_machines(machines: &mut [Machine; 3]) {
    for index in [1, 2] {
        machines[index].node.stop();
        shell(&machines[index], "cp -a zabkeeper snapshot");
        run_all(&mut machines[index..=index], 3);
    }
    machines[0].node.succeed(&["set", "later", "1"]);
    kill_leader_last(machines[1..].iter_mut().map(|machine| &mut machine.node));
    for machine in &machines[1..] {
        shell(machine, "rm -r zabkeeper && cp -a snapshot zabkeeper");
    }
    wait_until("the quorum is lost", || !machines[0].node.status().role.is_serving());
    machines[1..].iter_mut().for_each(Machine::spawn);
    machines[0].node.wait_for_log(&["are old copies", "server.1 has the newest data"]);
}

#[test]
#[ignore = "needs time"]
fn two_reset_machines_wait_for_the_intact_one_whose_command_keeps_all_writes() {
    let mut machines = three_servers();
    reset_two_machines(&mut machines);
    let status = machines[1].run(&["status", "--config"]);
    assert!(status.stdout.contains("zabkeeper recover") && status.exit_code == 3, "{status:#?}");
    assert!(!status.stderr.contains("start the nodes"), "{status:#?}");

    let log = machines[0].node.log();
    machines[0].node.stop();
    let dirs = [(0, "zabkeeper"), (1, "snapshot"), (2, "snapshot")];
    let [intact, one, other] =
        dirs.map(|(index, name)| machines[index].node.path(name).display().to_string());
    let comparison = run(&["recover", "--data-dir", &intact, &one, &other]);
    assert!(comparison.stdout.contains("cannot vote") && !comparison.stdout.contains("start them"));
    run_printed(&machines[0], &log, "zabkeeper recover");
    machines[0].spawn();
    wait_until("the old copies join", || machines.iter().all(has_set_aside));
    assert_all_have(&machines, "later");
}

pub(super) fn three_servers_with_roles(certs: &Certificates) -> [Machine; 3] {
    let [ca, cert, key] =
        ["node/ca.crt", "node/node.crt", "node/node.key"].map(|name| certs.path(name));
    let mut machines = machines();
    for machine in &mut machines {
        machine
            .set(json!({"Tls": {"Ca": ca, "Cert": cert, "Key": key, "Mode": "require-internode"}}));
        machine.node.credentials = Some(certs.path("admin").into());
    }
    run_all(&mut machines, 3);
    machines[0].node.succeed(&["role", "add", "reader", "read:/shared"]);
    machines[0].node.succeed(&["access", "on"]);
    machines
}

#[test]
#[ignore = "needs time"]
fn remedy_for_reset_machines_works_with_tls_and_keeps_the_roles() {
    let certs = Certificates::new();
    let mut machines = three_servers_with_roles(&certs);
    reset_two_machines(&mut machines);

    let log = machines[0].node.log();
    machines[0].node.stop();
    run_printed(&machines[0], &log, "zabkeeper recover");
    machines[0].spawn();
    wait_until("the old copies join", || machines.iter().all(has_set_aside));
    assert_all_have(&machines, "later");
    assert!(machines[2].node.succeed(&["role", "list"]).contains("reader"));
    let anonymous = run(&["get", "later", "--endpoints", &machines[2].node.endpoint]);
    assert!(anonymous.exit_code != 0 && anonymous.stdout.is_empty(), "{anonymous:#?}");
}

#[test]
#[ignore = "needs time"]
fn failed_site_gives_way_to_the_recovered_server_even_after_it_has_served_again() {
    let mut machines = three_servers();
    assert_all_have(&machines, "a");
    machines.iter_mut().for_each(|machine| machine.node.kill());
    let (survivor, site) = machines.split_first_mut().unwrap();
    let dir = survivor.node.path("zabkeeper").display().to_string();
    survivor.succeed(&["recover", "--data-dir", &dir, "--yes", "--config"]);
    survivor.spawn();
    survivor.node.succeed(&["set", "meanwhile", "1"]);
    survivor.node.stop();
    run_all(site, 3);
    survivor.spawn();
    for machine in site.iter() {
        machine.node.wait_for_log(&["on server.1 has replaced"]);
    }
    assert_eq!(survivor.node.succeed(&["get", "meanwhile"]), "1\n");
    for machine in site {
        assert!(!has_set_aside(machine));
        let log = machine.node.log();
        machine.node.stop();
        run_printed(machine, &log, "mv ");
    }
    run_all(&mut machines, 3);
    assert_all_have(&machines, "meanwhile");
}

/// Only the first machine, which is down, has the key `later`. The others serve from old copies,
/// and have longer logs with the key `other`.
fn split_servers() -> [Machine; 3] {
    let mut machines = three_servers();
    machines.iter_mut().for_each(|machine| machine.node.kill());
    machines.iter().for_each(|machine| shell(machine, "cp -a zabkeeper snapshot"));
    run_all(&mut machines, 3);
    machines[0].node.succeed(&["set", "later", "1"]);
    machines[0].node.stop();
    for machine in &mut machines[1..] {
        machine.node.kill();
        shell(machine, "rm -r zabkeeper && mv snapshot zabkeeper");
    }
    run_all(&mut machines[1..], 3);
    for _ in 0..20 {
        machines[1].node.succeed(&["set", "other", "1"]);
    }
    machines
}

pub(super) fn follow_advice_to_join(machine: &mut Machine) {
    machine.spawn();
    machine.node.wait_for_log(&["has replaced this server's ensemble"]);
    assert!(!has_set_aside(machine));
    let log = machine.node.log();
    machine.node.stop();
    run_printed(machine, &log, "mv ");
}

#[test]
#[ignore = "needs time"]
fn server_with_other_writes_waits_although_the_recovered_log_is_longer() {
    let mut machines = split_servers();
    machines[2].node.kill();
    machines[1].node.stop();
    let dir = machines[1].node.path("zabkeeper").display().to_string();
    machines[1].succeed(&["recover", "--data-dir", &dir, "--yes", "--config"]);
    machines[1].spawn();
    assert_all_have(&machines[1..2], "other");
    follow_advice_to_join(&mut machines[0]);
    run_all(&mut machines, 3);
    assert_all_have(&machines, "other");
    assert!(has_set_aside(&machines[2]));
}

#[test]
#[ignore = "needs time"]
fn intact_server_prints_how_to_replace_an_ensemble_of_old_copies() {
    let mut machines = split_servers();
    machines[0].spawn();
    machines[0].node.wait_for_log(&["serves from old copies", "stop all nodes"]);
    let log = machines[0].node.log();
    for machine in &mut machines {
        machine.node.stop();
    }
    run_printed(&machines[0], &log, "zabkeeper recover");
    machines[0].spawn();
    assert_all_have(&machines[..1], "later");
    machines[1..].iter_mut().for_each(follow_advice_to_join);
    run_all(&mut machines, 3);
    assert_all_have(&machines, "later");
}

#[test]
#[ignore = "needs time"]
fn sole_voter_without_data_exits_unless_its_observer_has_been_recovered() {
    let mut machines = machines::<2>();
    let observer_line = machines[1].line(2) + ":observer";
    machines.iter().for_each(|machine| machine.append(&observer_line));
    run_all(&mut machines, 1);
    let [voter, observer] = &mut machines;
    observer.node.succeed(&["set", "a", "1"]);
    erase(voter);
    voter.assert_start_fails("Bring the directory back");
    observer.node.stop();
    voter.assert_start_fails("on an observer, start that first");

    let dir = observer.node.path("zabkeeper").display().to_string();
    observer.succeed(&["recover", "--data-dir", &dir, "--yes", "--config"]);
    run_all(&mut machines[1..], 1);
    run_all(&mut machines[..1], 1);
    assert_all_have(&machines, "a");
}

#[test]
fn incomplete_directory_is_rescued_from_its_history() {
    let mut machines = machines::<1>();
    start_first(&mut machines, 1);
    let [machine] = &mut machines;
    let history = machine.node.path("zabkeeper/history").display().to_string();
    machine.node.succeed(&["set", "b", "1"]);
    wait_until("the history has the key", || {
        run(&["get", "a", "--at", "1ms", "--from", &history]).stdout == "1\n"
    });
    machine.node.stop();
    fs::remove_file(machine.node.path("zabkeeper/journal-0000000001.zkj")).unwrap();
    let output = machine.run(&["server", "--config"]);
    assert!(output.exit_code == 3 && !output.stderr.contains("new id"), "{output:#?}");
    // Moving the data also moves the history, so the backup must come before it.
    let steps = [
        "If other servers have",
        "`zabkeeper backup",
        "then move",
        "`zabkeeper restore",
        "restore a backup",
    ];
    assert!(steps.map(|step| output.stderr.find(step).expect(step)).is_sorted(), "{output:#?}");
    assert!(output.stderr.contains("gives up the writes after revision"), "{output:#?}");
    run_printed(machine, &output.stderr, "zabkeeper backup");
    run_printed(machine, &output.stderr, "mv ");
    run_printed(machine, &output.stderr, "zabkeeper restore");
    machine.spawn();
    assert_all_have(&machines, "a");
}
