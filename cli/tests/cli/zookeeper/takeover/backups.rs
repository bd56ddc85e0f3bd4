//! A backup that is restored on one server, while the others keep their data.

use super::copies::assert_all_have;
use super::lines::erase;
use super::machine::{Machine, run_all};
use super::restores::{
    follow_advice_to_join, run_printed, three_servers, three_servers_with_roles,
};
use crate::cli_support::wait_until;
use crate::security::certificates::Certificates;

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
    machines[2].node.wait_for_log(&["a majority of the listed voters serves another ensemble"]);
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
