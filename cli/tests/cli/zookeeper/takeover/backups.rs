//! A backup that is restored on one server, while the others keep their data.

use super::copies::assert_all_have;
use super::lines::{ensemble, erase};
use super::machine::{Machine, run_all};
use super::restores::{
    follow_advice_to_join, run_printed, three_servers, three_servers_with_roles,
};
use crate::cli_support::wait_until;
use crate::security::certificates::Certificates;
use zabkeeper_server::takeover::ServerPaths;

const SUSPENDED: &str = "restored data stays unused";

/// Stops the first machine, and gives it a backup that lacks the key `today`.
fn restore_on_first(machines: &mut [Machine; 3]) {
    // A backup without keys would count as empty.
    machines[0].node.succeed(&["set", "yesterday", "1"]);
    let backup = machines[1].node.path("backup.zkb").display().to_string();
    let mut arguments = vec!["backup", &backup];
    if let Some(credentials) = &machines[0].node.credentials {
        arguments.extend(["--tls", credentials.to_str().unwrap()]);
    }
    arguments.push("--config");
    machines[0].succeed(&arguments);
    machines[1].node.succeed(&["set", "today", "1"]);
    assert_all_have(machines, "today");
    erase(&mut machines[0]);
    machines[0].succeed(&["restore", &backup, "--config"]);
}

fn rejoin_first(machines: &mut [Machine; 3]) {
    let log = machines[0].node.log();
    machines[0].node.stop();
    run_printed(&machines[0], &log, "mv ");
    run_all(&mut machines[..1], 3);
    assert_all_have(machines, "today");
}

#[test]
#[ignore = "needs time"]
fn majority_keeps_serving_beside_a_backup_that_has_run_without_reaching_it() {
    let mut machines = three_servers();
    restore_on_first(&mut machines);
    machines[1..].iter().for_each(|machine| machine.node.pause());
    run_all(&mut machines[..1], 1);
    machines[1..].iter().for_each(|machine| machine.node.resume());
    machines[0].node.wait_for_log(&[SUSPENDED]);
    assert_all_have(&machines[1..], "today");
    assert!(machines[1..].iter().all(|machine| !machine.node.log().contains("stops serving")));
    rejoin_first(&mut machines);
}

#[test]
#[ignore = "needs time"]
fn backup_stays_suspended_through_a_restart_of_all_servers_with_tls_and_roles() {
    let certs = Certificates::new();
    let mut machines = three_servers_with_roles(&certs);
    restore_on_first(&mut machines);
    machines[0].spawn();
    machines[0].node.wait_for_log(&[SUSPENDED]);
    machines.iter_mut().for_each(|machine| machine.node.kill());
    machines[0].spawn();
    machines[0].node.wait_for_log(&["another ensemble may run", SUSPENDED]);
    run_all(&mut machines[1..], 3);
    assert_all_have(&machines[1..], "today");
    rejoin_first(&mut machines);
}

#[test]
#[ignore = "needs time"]
fn suspended_backup_takes_over_once_a_majority_has_joined_it() {
    let mut machines = three_servers();
    restore_on_first(&mut machines);
    machines[0].spawn();
    machines[0].node.wait_for_log(&[SUSPENDED]);
    erase(&mut machines[1]);
    wait_until("the quorum is lost", || !machines[2].node.status().role.is_serving());
    run_all(&mut machines[..2], 2);
    machines[0].node.succeed(&["add", "today", "1"]);
    assert!(machines[1].node.path("zabkeeper/restored-from").exists());
    machines[2].node.wait_for_log(&["has replaced"]);
}

#[test]
#[ignore = "needs time"]
fn old_servers_that_start_give_way_to_a_backup_that_has_taken_over() {
    let mut machines = three_servers();
    restore_on_first(&mut machines);
    machines[1..].iter_mut().for_each(|machine| machine.node.kill());
    run_all(&mut machines[..1], 1);
    machines[0].node.succeed(&["set", "meanwhile", "1"]);
    machines[2].spawn();
    machines[2].node.wait_for_log(&["has replaced"]);
    follow_advice_to_join(&mut machines[1]);
    run_all(&mut machines[1..2], 2);
    assert_all_have(&machines[..2], "meanwhile");
}

#[test]
#[ignore = "needs time"]
fn printed_move_works_in_a_second_incident_and_keeps_the_data_of_the_first() {
    let mut machines = three_servers();
    for incident in ["spring", "autumn"] {
        restore_on_first(&mut machines);
        machines[0].node.write(&format!("zabkeeper/{incident}"), "");
        machines[0].node.write("log", "");
        machines[0].spawn();
        machines[0].node.wait_for_log(&[SUSPENDED]);
        rejoin_first(&mut machines);
    }
    assert!(machines[0].node.path("zabkeeper.old/autumn").exists());
    assert!(machines[0].node.path("zabkeeper.old.~1~/spring").exists());
}

#[test]
#[ignore = "needs time"]
fn move_for_a_mount_point_makes_room_for_a_restore_each_time() {
    let mut machines = ensemble::<1>();
    let backup = machines[0].node.path("backup.zkb").display().to_string();
    machines[0].succeed(&["backup", &backup, "--config"]);
    let node_dir = machines[0].node.path("zabkeeper");
    let manual = include_str!("../../../../../docs/backup.md").replace("\\\n  ", "");
    let command = manual.lines().find(|line| line.starts_with("find DIR/")).unwrap();
    let command_for = |dir: &str| format!("`{}`", command.replace("DIR", dir));
    let mount_point = ServerPaths { node_dir: "/proc".into(), ..ServerPaths::default() };
    assert_eq!(mount_point.move_command(), command_for("/proc"));
    for _ in 0..2 {
        machines[0].node.stop();
        run_printed(&machines[0], &command_for(node_dir.to_str().unwrap()), "find ");
        machines[0].succeed(&["restore", &backup, "--config"]);
        run_all(&mut machines, 1);
        assert_all_have(&machines, "a");
    }
    let names = node_dir.read_dir().unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(names.filter(|name| name.to_string_lossy().starts_with("replaced-")).count(), 2);
}

/// The other two servers return, suspend the first one, and fail for good. It follows its advice.
fn end_suspension_of_first(machines: &mut [Machine; 3]) {
    run_all(&mut machines[1..], 3);
    machines[0].spawn();
    machines[0].node.wait_for_log(&[SUSPENDED, "gives up any writes"]);
    machines[1..].iter_mut().for_each(|machine| machine.node.kill());
    let log = machines[0].node.log();
    machines[0].node.stop();
    run_printed(&machines[0], &log, "rm ");
    run_all(&mut machines[..1], 1);
    machines[0].node.succeed(&["set", "afterwards", "1"]);
}

#[test]
#[ignore = "needs time"]
fn printed_command_ends_the_suspension_after_recover() {
    let mut machines = three_servers();
    assert_all_have(&machines, "a");
    machines.iter_mut().for_each(|machine| machine.node.kill());
    let dir = machines[0].node.path("zabkeeper").display().to_string();
    machines[0].succeed(&["recover", "--data-dir", &dir, "--yes", "--config"]);
    end_suspension_of_first(&mut machines);
    assert_all_have(&machines[..1], "a");

    machines[1..].iter_mut().for_each(follow_advice_to_join);
    run_all(&mut machines[1..], 3);
    assert_all_have(&machines, "afterwards");
}

#[test]
#[ignore = "needs time"]
fn printed_command_ends_the_suspension_of_a_backup_and_keeps_its_writes() {
    let mut machines = three_servers();
    restore_on_first(&mut machines);
    machines[1..].iter_mut().for_each(|machine| machine.node.kill());
    run_all(&mut machines[..1], 1);
    machines[0].node.succeed(&["set", "meanwhile", "1"]);
    machines[0].node.stop();
    end_suspension_of_first(&mut machines);
    assert_all_have(&machines[..1], "meanwhile");
}

#[test]
#[ignore = "needs time"]
fn intact_server_prints_how_to_keep_its_writes_after_a_backup_has_taken_over() {
    let mut machines = three_servers();
    restore_on_first(&mut machines);
    machines[0].spawn();
    machines[0].node.wait_for_log(&[SUSPENDED]);
    erase(&mut machines[1]);
    wait_until("the quorum is lost", || !machines[2].node.status().role.is_serving());
    run_all(&mut machines[..2], 2);
    machines[2].node.wait_for_log(&["has replaced", "`zabkeeper recover"]);

    let log = machines[2].node.log();
    machines[2].node.stop();
    machines[..2].iter_mut().for_each(erase);
    run_printed(&machines[2], &log, "zabkeeper recover");
    machines[2].spawn();
    assert_all_have(&machines[2..], "today");
    run_all(&mut machines, 3);
    assert_all_have(&machines, "today");
}
