//! A lost site that serves again after a majority has joined a restored backup.

use super::copies::{assert_all_have, has_set_aside, start_first};
use super::lines::erase;
use super::machine::{machines, run_all};
use crate::cli_support::wait_until;

/// The servers 2 and 3 are lost, and return with `old_leader`. The restored ensemble still lists
/// server 2, and has a new machine as server 3.
fn assert_site_gives_way(old_leader: &str) {
    let mut machines = machines::<4>();
    start_first(&mut machines, 3);
    run_all(&mut machines[..3], 3);
    assert_all_have(&machines[..3], "a");
    let backup = machines[0].node.path("backup.zkb").display().to_string();
    machines[0].succeed(&["backup", &backup, "--config"]);
    machines.iter_mut().for_each(|machine| machine.node.kill());

    let [first, second, third, fourth] = machines;
    // All servers share a host. As a client port, the old server's native port counts as taken, so
    // the new machine gets the next one.
    let (_, taken_port) = third.node.endpoint.rsplit_once(':').unwrap();
    let lines = [first.line(1), format!("{};{taken_port}", second.line(2)), fourth.line(3)];
    fourth.node.write("myid", "3");
    let mut restored = [first, fourth];
    let mut site = [second, third];
    restored.iter().for_each(|machine| machine.set_lines(&lines));
    erase(&mut restored[0]);
    restored[0].succeed(&["restore", &backup, "--config"]);
    run_all(&mut restored, 2);
    restored[0].node.succeed(&["set", "restored", "1"]);

    restored.iter().for_each(|machine| machine.node.pause());
    run_all(&mut site, 3);
    site[1].node.succeed(&["leader", "move", old_leader]);
    site[1].node.succeed(&["set", "returned", "1"]);
    restored.iter().for_each(|machine| machine.node.resume());

    site[0].node.wait_for_log(&["has replaced"]);
    for machine in &site {
        wait_until("the old server stops serving", || !machine.word("srvr").contains("Mode: "));
        assert!(!has_set_aside(machine));
    }
    assert_all_have(&restored, "restored");
}

#[test]
#[ignore = "needs time"]
fn site_that_serves_gives_way_to_a_complete_restore() {
    assert_site_gives_way("server.2");
}

#[test]
#[ignore = "needs time"]
fn site_gives_way_although_the_line_of_its_leader_was_replaced() {
    assert_site_gives_way("server.3");
}
