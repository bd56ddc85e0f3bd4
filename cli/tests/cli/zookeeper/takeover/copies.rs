//! Directories that are copied, have run alone, or move: there is never a second ensemble.

use super::lines::{ensemble, erase, is_ok, members};
use super::machine::{Machine, machines, run_all};
use crate::cli_support::wait_until;
use crate::support::{Port, unused_addr};
use crate::zookeeper_client::ZkClient;
use serde_json::json;
use std::fs;
use std::process::Command;

/// Like a snapshot of the source's disk. The target keeps its `myid`.
fn copy_disk(source: &Machine, target: &Machine) {
    let is_running = source.node.is_running();
    if is_running {
        source.node.pause();
    }
    let mut command = Command::new("cp");
    command.arg("-a").args(["zabkeeper", "version-2"].map(|name| source.node.path(name)));
    assert!(command.arg(target.node.path("")).status().unwrap().success());
    if is_running {
        source.node.resume();
    }
}

pub(super) fn has_set_aside(machine: &Machine) -> bool {
    let mut entries = fs::read_dir(machine.node.path("zabkeeper")).unwrap();
    entries.any(|entry| entry.unwrap().file_name().to_string_lossy().starts_with("replaced-"))
}

/// The lines of these machines, with the numbers from `first_id` on.
fn lines(machines: &[Machine], first_id: usize) -> Vec<String> {
    (first_id..).zip(machines).map(|(id, machine)| machine.line(id)).collect()
}

/// Gives the machines these lines, and restarts one after the other, as a rollout does.
fn roll(machines: &mut [Machine], lines: &[String]) {
    for machine in machines {
        machine.set_lines(lines);
        machine.node.stop();
        machine.spawn();
        wait_until("imok", || is_ok(machine));
    }
}

pub(super) fn assert_all_have(machines: &[Machine], key: &str) {
    for machine in machines {
        assert_eq!(machine.node.succeed(&["get", key]), "1\n");
        machine.node.wait_until_flushed();
    }
}

/// Starts the first `count` machines with only their own lines, and writes the key `a`.
pub(super) fn start_first(machines: &mut [Machine], count: usize) {
    let lines = lines(&machines[..count], 1);
    for machine in &mut machines[..count] {
        machine.set_lines(&lines);
        machine.spawn();
    }
    machines[0].succeed(&["set", "a", "1", "--config"]);
}

#[test]
#[ignore = "needs time"]
fn two_cloned_machines_wait_and_join_as_new_servers() {
    let mut machines = machines::<5>();
    start_first(&mut machines, 3);
    run_all(&mut machines[..3], 3);
    let five = lines(&machines, 1);
    let (old, clones) = machines.split_at_mut(3);
    for (source, clone) in old[1..].iter().zip(clones.iter_mut()) {
        copy_disk(source, clone);
        clone.spawn();
    }
    old[0].succeed(&["set", "after-the-snapshot", "1", "--config"]);
    for clone in clones.iter() {
        clone.node.wait_for_log(&["counts as a copy"]);
        clone.node.wait_for_log(&["waiting to be added to the ensemble: this server is new"]);
        assert!(is_ok(clone) && !has_set_aside(clone));
        assert!(ZkClient::try_connect(clone.node.addr(Port::ZooKeeper)).is_none());
    }
    roll(old, &five);
    run_all(&mut machines, 5);
    assert_all_have(&machines, "after-the-snapshot");
    assert_eq!(machines.each_ref().map(has_set_aside), [false, false, false, true, true]);
    let expected = ["n1 voter server.1", "n2 voter server.2", "n3 voter server.3"];
    assert_eq!(members(&machines[0])[..3], expected);
}

#[test]
#[ignore = "needs time"]
fn newest_copy_of_a_single_server_wins_even_with_another_myid() {
    let mut machines = machines::<3>();
    let three = lines(&machines, 1);
    // The single server becomes `server.3`, and an older copy gets its `myid`.
    machines[2].set_lines(&[machines[2].line(1)]);
    machines[2].spawn();
    machines[2].succeed(&["set", "old", "1", "--config"]);
    copy_disk(&machines[2], &machines[0]);
    copy_disk(&machines[2], &machines[1]);
    machines[2].succeed(&["set", "new", "1", "--config"]);
    machines[2].node.stop();
    machines[2].set_lines(&three);
    // A clone boots with the file of its original, which gives it the higher epoch.
    machines[0].set_lines(&[machines[2].line(1)]);
    for _ in 0..2 {
        machines[0].spawn();
        machines[0].succeed(&["get", "old", "--config"]);
        machines[0].node.stop();
    }
    machines[0].set_lines(&three);
    machines[..2].iter_mut().for_each(Machine::spawn);
    machines[0].node.wait_for_log(&["waiting until server.3 run"]);
    run_all(&mut machines, 3);
    assert_all_have(&machines, "new");
    assert_eq!(machines.each_ref().map(has_set_aside), [true, true, false]);
}

#[test]
#[ignore = "needs time"]
fn machine_that_ran_alone_joins_only_if_no_client_has_written_to_it() {
    let mut machines = machines::<3>();
    let three = lines(&machines, 1);
    for (id, machine) in (1..).zip(&mut machines) {
        machine.set_lines(&[machine.line(id)]);
        machine.spawn();
        machine.node.wait_until_ready();
        wait_until("a session opens", || {
            ZkClient::try_connect(machine.node.addr(Port::ZooKeeper)).is_some()
        });
        if id != 2 {
            machine.succeed(&["set", "a", &id.to_string(), "--config"]);
        }
        machine.node.stop();
        machine.set_lines(&three);
    }
    machines[1].spawn();
    machines[1].node.wait_for_log(&["waiting until server.1 and server.3 run"]);
    run_all(&mut machines[..2], 2);
    assert_all_have(&machines[..2], "a");

    machines[2].spawn();
    machines[2].node.wait_for_log(&["different ensembles", "(1 key), and server.1 has ensemble"]);
    wait_until("status names both", || {
        machines[0].run(&["status", "--config"]).stdout.contains("different ensembles")
    });
    assert!(!has_set_aside(&machines[2]));
    assert!(ZkClient::try_connect(machines[2].node.addr(Port::ZooKeeper)).is_none());
}

#[test]
#[ignore = "needs time"]
fn copy_for_tests_stays_away_from_production() {
    let production = ensemble::<3>();
    let mut tests = machines::<3>();
    for (source, target) in production.iter().zip(&tests) {
        copy_disk(source, target);
    }
    let state = || production.each_ref().map(|it| (it.node.status().accepted, members(it)));
    let strays = || production.each_ref().map(|it| it.node.status().misaddressed_votes.len());
    let before = state();
    // The log of the copy keeps the address of the third server, also after a restart.
    for _ in 0..2 {
        run_all(&mut tests[..2], 3);
        tests[0].succeed(&["set", "b", "1", "--config"]);
        tests[..2].iter_mut().for_each(|machine| machine.node.stop());
    }
    assert_eq!((state(), strays()), (before, [0; 3]));
    assert_ne!(production[2].node.run(&["get", "b"]).exit_code, 0);
}

#[test]
#[ignore = "needs time"]
fn all_servers_get_new_numbers_and_addresses_at_once() {
    let mut old = ensemble::<3>();
    old.iter_mut().for_each(|machine| machine.node.stop());
    let mut new = machines::<3>();
    let lines = lines(&new, 11);
    for (id, (source, target)) in (11..).zip(old.iter().zip(&new)) {
        copy_disk(source, target);
        target.set_lines(&lines);
        target.node.write("myid", &id.to_string());
    }
    run_all(&mut new, 3);
    assert_all_have(&new, "a");
}

#[test]
#[ignore = "needs time"]
fn swapped_disks_destroy_nothing_and_the_log_names_the_remedy() {
    let mut machines = ensemble::<3>();
    let swap = |machines: &mut [Machine; 3]| {
        machines[1..].iter_mut().for_each(|machine| machine.node.stop());
        let [one, other] = [1, 2].map(|index| machines[index].node.path("zabkeeper"));
        let spare = machines[0].node.path("spare");
        for (from, to) in [(&one, &spare), (&other, &one), (&spare, &other)] {
            fs::rename(from, to).unwrap();
        }
        machines[1..].iter_mut().for_each(Machine::spawn);
    };
    swap(&mut machines);
    machines[0].node.wait_for_log(&["have another myid at another address"]);
    assert!(machines.iter().all(|machine| !machine.node.log().contains("zabkeeper recover")));
    assert!(!is_ok(&machines[1]));
    swap(&mut machines);
    run_all(&mut machines[1..], 3);
    assert_all_have(&machines, "a");
    assert!(!machines.iter().any(has_set_aside));
}

#[test]
#[ignore = "needs time"]
fn new_lines_without_their_majority_close_all_ports_and_keep_sessions() {
    let mut machines = machines::<2>();
    machines[0].set(json!({"AdminKeyApi": true}));
    machines.iter().for_each(|machine| machine.append("tickTime=500\nmaxSessionTimeout=3000"));
    start_first(&mut machines, 2);
    run_all(&mut machines, 2);
    let two = lines(&machines, 1);
    let absent = (3..=5).map(|id| format!("server.{id}={}:{}", unused_addr(), 3000 + id));
    let five: Vec<_> = two.iter().cloned().chain(absent).collect();
    let addr = machines[0].node.addr(Port::ZooKeeper);
    let client = ZkClient::connect(&addr);
    machines.iter_mut().for_each(|machine| machine.node.stop());
    for machine in &mut machines {
        machine.set_lines(&five);
        machine.spawn();
    }
    let node = &machines[0].node;
    node.wait_for_log(&["serves no client until 3 of these 5 voters run"]);
    assert!(ZkClient::try_connect(&addr).is_none());
    assert!(machines[0].word("srvr").contains("not currently serving"));
    node.http().get("/readyz").expect(503);
    node.http().get("/v1/kv/a").expect(503);
    // Together with the wait for the warning, this outlasts the session's timeout.
    assert_ne!(node.run(&["get", "a", "--timeout", "2s"]).exit_code, 0);
    assert_ne!(node.run(&["set", "a", "2", "--timeout", "1s"]).exit_code, 0);

    machines.iter_mut().for_each(|machine| machine.node.kill());
    machines.iter().for_each(|machine| machine.set_lines(&two));
    run_all(&mut machines, 2);
    assert_all_have(&machines, "a");
    assert!(client.resume_at(&addr).is_some_and(|it| it.session.session_id != 0));
}

#[test]
#[ignore = "needs time"]
fn servers_on_one_host_keep_their_native_ports() {
    let mut machines = ensemble::<4>();
    let rest = lines(&machines[1..], 2);
    roll(&mut machines[1..], &rest);
    assert_eq!(machines[0].node.wait_for_exit(), Some(8));
    erase(&mut machines[2]);
    machines[2].spawn();
    wait_until("imok", || is_ok(&machines[2]));
    run_all(&mut machines[1..], 3);
    assert_all_have(&machines[1..], "a");
    assert_eq!(members(&machines[1])[2], "n5 voter server.3");
}

#[test]
fn log_explains_a_missing_first_server_and_a_deleted_fence() {
    let [mut first, mut second] = machines();
    first.spawn();
    first.node.wait_for_log(&["a new ensemble", "server.2", "leave out its line"]);
    second.spawn();
    first.succeed(&["set", "a", "1", "--config"]);
    first.node.stop();
    fs::remove_dir_all(first.node.path("version-2")).unwrap();
    first.spawn();
    first.node.wait_for_log(&["fence in version-2 is missing", "To begin empty"]);
}

#[test]
#[ignore = "needs time"]
fn status_says_on_every_machine_what_a_restored_server_waits_for() {
    let mut machines = machines::<3>();
    start_first(&mut machines, 3);
    run_all(&mut machines, 3);
    let backup = machines[0].node.path("nightly.zkb").display().to_string();
    machines[0].succeed(&["backup", &backup, "--config"]);
    erase(&mut machines[2]);
    machines[2].succeed(&["restore", &backup, "--config"]);
    assert_all_have(&machines[..2], "a");
    machines[2].spawn();
    let prefix = format!("{}: ", machines[2].node.endpoint);
    for machine in &machines {
        wait_until("the status has the remedy", || {
            let status = machine.run(&["status", "--config"]).stdout;
            status.lines().any(|line| line.starts_with(&prefix) && line.contains("`mv "))
        });
        let status = machine.succeed(&["status", "--config"]);
        assert!(!status.contains("waits to be added"), "{status}");
    }

    let alone = machines[2].node.run(&["status"]);
    assert_eq!(alone.exit_code, 3);
    assert!(alone.stderr.contains("some servers wait"), "{alone:#?}");
}
