//! How the members follow the lines `server.N`, and how that fits with commands and backups.

use super::machine::{Machine, machines, run_all};
use crate::cli_support::{run, wait_until};
use crate::support::{Http, unused_addr};
use serde_json::Value;
use std::fs;

/// Running servers with the key `a`.
pub(super) fn ensemble<const COUNT: usize>() -> [Machine; COUNT] {
    let mut machines = machines();
    run_all(&mut machines, COUNT);
    machines[0].succeed(&["set", "a", "1", "--config"]);
    machines
}

pub(super) fn erase(machine: &mut Machine) {
    machine.node.kill();
    fs::remove_dir_all(machine.node.path("zabkeeper")).unwrap();
}

pub(super) fn is_ok(machine: &Machine) -> bool {
    machine.try_word("ruok").is_some_and(|reply| reply == "imok")
}

/// Such as `n1 voter server.1`.
pub(super) fn members(machine: &Machine) -> Vec<String> {
    let list = machine.succeed(&["member", "list", "--config"]);
    let rows = list.lines().skip(1).map(|row| row.split_whitespace().collect::<Vec<_>>());
    rows.map(|row| format!("{} {} {}", row[0], row[1], row[row.len() - 1])).collect()
}

/// Stopped servers, of which the first `restored` have the backup of [`ensemble`].
fn from_backup<const COUNT: usize>(restored: usize) -> [Machine; COUNT] {
    let [source] = ensemble();
    let backup = source.node.path("backup.zkb").display().to_string();
    source.succeed(&["backup", &backup, "--config"]);
    let machines = machines();
    for machine in &machines[..restored] {
        machine.succeed(&["restore", &backup, "--config"]);
    }
    machines
}

#[test]
#[ignore = "needs time"]
fn empty_server_takes_its_place_and_its_old_directory_is_set_aside() {
    let mut machines = ensemble::<3>();
    let (dir, old_dir) = (machines[1].node.path("zabkeeper"), machines[1].node.path("old"));
    machines[1].node.kill();
    fs::rename(&dir, &old_dir).unwrap();
    machines[1].spawn();
    wait_until("imok", || is_ok(&machines[1]));
    assert_eq!(members(&machines[0])[2], "n4 voter server.2");
    assert!(machines[1].word("conf").contains("serverId=2"));
    let status = machines[0].succeed(&["status", "--output", "json", "--config"]);
    let nodes = &serde_json::from_str::<Value>(&status).unwrap()["nodes"];
    assert!(nodes.as_array().unwrap().iter().any(|it| it["server"] == "server.2"), "{status}");
    // A script for release 0.4.0 still runs this command.
    machines[0].succeed(&["member", "replace", "n2", &machines[1].node.endpoint, "--config"]);

    machines[0].succeed(&["set", "a", "2", "--config"]);
    erase(&mut machines[1]);
    fs::rename(&old_dir, &dir).unwrap();
    machines[1].spawn();
    wait_until("it joins again", || members(&machines[0])[2] == "n5 voter server.2");
    wait_until("imok", || is_ok(&machines[1]));
    assert_eq!(machines[1].node.succeed(&["get", "a"]), "2\n");
    let mut entries = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
    let aside = entries.find(|path| path.to_string_lossy().contains("/replaced-")).unwrap();
    assert!(aside.join("addresses").exists());
}

#[test]
#[ignore = "needs time"]
fn two_empty_servers_of_three_stop_a_rollout_until_the_printed_command_has_run() {
    let mut machines = ensemble::<3>();
    machines[0].node.succeed(&["get", "a"]);
    let http_addr = unused_addr();
    let (host, port) = http_addr.split_once(':').unwrap();
    machines[1].append(&format!(
        "admin.enableServer=true\nadmin.serverAddress={host}\nadmin.serverPort={port}"
    ));
    machines[1..].iter_mut().for_each(erase);
    machines[1..].iter_mut().for_each(Machine::spawn);
    machines[0].node.wait_for_log(&["whose servers have no data", "zabkeeper recover"]);
    assert!(machines[1..].iter().all(|it| it.word("ruok").contains("not currently serving")));
    Http::new(&http_addr).get("/commands/ruok").expect(503);

    let status = machines[0].run(&["status", "--config"]).stdout;
    let command = status.split('`').find_map(|text| text.strip_prefix("zabkeeper recover "));
    let arguments = ["recover"].into_iter().chain(command.expect(&status).split(' '));
    machines[0].node.stop();
    let output = run(&arguments.collect::<Vec<_>>());
    assert_eq!(output.exit_code, 0, "{output:#?}");
    run_all(&mut machines, 3);
    assert_eq!(machines[2].node.succeed(&["get", "a"]), "1\n");
    wait_until("HTTP reports it", || Http::new(&http_addr).get("/commands/ruok").status == 200);
}

#[test]
#[ignore = "needs time"]
fn commands_accept_server_names_and_restarts_do_not_undo_them() {
    let mut machines = ensemble::<4>();
    machines[0].succeed(&["leader", "move", "server.1", "--config"]);
    // This member has founded the ensemble, so it has the recorded lines.
    machines[0].succeed(&["member", "remove", "server.4", "--config"]);
    assert_eq!(machines[3].node.wait_for_exit(), Some(8));
    machines[0].succeed(&["member", "demote", "server.3", "--config"]);
    let unknown = machines[0].run(&["member", "promote", "server.9", "--config"]);
    assert!(unknown.exit_code != 0 && unknown.stderr.contains("server.9"), "{unknown:#?}");

    machines[..3].iter_mut().for_each(|machine| machine.node.stop());
    run_all(&mut machines[..3], 2);
    assert_eq!(machines[3].run(&["server", "--config"]).exit_code, 8);
    erase(&mut machines[3]);
    machines[3].spawn();
    wait_until("status names both differences", || {
        let status = machines[0].run(&["status", "--config"]).stdout;
        status.contains("only a changed line") && status.contains("member promote n3")
    });
    let expected = ["n1 voter server.1", "n2 voter server.2", "n3 learner server.3"];
    assert_eq!(members(&machines[0]), expected);
    wait_until("the leader's metric counts them", || {
        machines[..2].iter().any(|it| it.node.metric("server_lines_warnings") == 2)
    });
}

#[test]
#[ignore = "needs time"]
fn servers_that_start_in_turn_join_a_restored_one() {
    let mut machines = from_backup::<5>(1);
    for machine in &mut machines {
        machine.spawn();
        wait_until("imok", || is_ok(machine));
    }
    run_all(&mut machines, 5);
    assert_eq!(machines[4].node.succeed(&["get", "a"]), "1\n");
}

#[test]
#[ignore = "needs time"]
fn two_restored_servers_do_not_go_on_as_two_ensembles() {
    let mut machines = from_backup::<5>(2);
    for pair in [[0, 2], [1, 3]] {
        pair.into_iter().for_each(|index| machines[index].spawn());
        machines[pair[1]].node.wait_until_ready();
        pair.into_iter().for_each(|index| machines[index].node.pause());
    }
    machines[..4].iter().for_each(|machine| machine.node.resume());
    let waits = |machine: &Machine| {
        machine.node.log().contains("stops serving")
            && machine.try_word("srvr").is_some_and(|reply| reply.contains("not currently serving"))
    };
    wait_until("one of them stops serving", || machines[..2].iter().any(waits));
    for machine in &machines[..2] {
        machine.node.wait_for_log(&["the data of different ensembles"]);
    }
}

#[test]
#[ignore = "needs time"]
fn reloaded_lines_grow_and_shrink_an_ensemble_without_restarts() {
    let mut machines = machines::<3>();
    let files = machines.each_ref().map(|it| fs::read_to_string(&it.node.config_file).unwrap());
    let list = |machines: &[Machine], count: usize| {
        for (machine, text) in machines.iter().zip(&files) {
            let lines: Vec<_> = text.lines().collect();
            let kept = lines[..lines.len() - 3 + count].join("\n");
            machine.node.write("zoo.cfg", &format!("{kept}\nzabkeeper.reloadServers=true\n"));
        }
    };
    let has_voters = |machine: &Machine, count| {
        let members = members(machine);
        members.len() == count && members.iter().all(|it| it.contains(" voter "))
    };
    list(&machines, 1);
    machines[0].spawn();
    machines[0].succeed(&["set", "a", "1", "--config"]);
    list(&machines, 3);
    machines[1..].iter_mut().for_each(Machine::spawn);
    wait_until("the ensemble has grown", || has_voters(&machines[0], 3));
    assert_eq!(machines[2].succeed(&["get", "a", "--config"]), "1\n");

    list(&machines, 2);
    assert_eq!(machines[2].node.wait_for_exit(), Some(8));
    wait_until("the ensemble has shrunk", || has_voters(&machines[0], 2));
    list(&machines, 3);
    machines[2].spawn();
    wait_until("the server has returned", || has_voters(&machines[0], 3));
}
