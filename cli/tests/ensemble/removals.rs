//! Tests that removed nodes exit, even if they or the leader were down during the change.

use crate::cli_support::until;
use crate::ensemble_support::Ensemble;
use crate::machine::{Counter, Machine, accept, admin, members};
use std::time::Duration;
use std::{fs, thread};

/// Runs a command that changes the members, and kills the leader after `delay` milliseconds.
/// Restarts the leader once the command has succeeded.
fn change_and_kill(three: &mut Ensemble, command: &[&str], delay: u64) {
    let endpoints = [0, 1, 2].map(|node| three.endpoint(node)).join(",");
    let leader = three.leader_of(&[0, 1, 2]);
    thread::scope(|scope| {
        scope.spawn(|| accept(&endpoints, command));
        thread::sleep(Duration::from_millis(delay));
        three.kill(leader);
    });
    three.spawn(leader);
}

#[test]
fn killing_the_leader_during_a_change_loses_nothing() {
    let mut three = Ensemble::start("");
    let endpoints = [0, 1, 2].map(|node| three.endpoint(node)).join(",");
    // For a longer test, `ZABKEEPER_KILLS` sets a number of additional rounds with random delays.
    let rounds = std::env::var("ZABKEEPER_KILLS").map_or(0, |rounds| rounds.parse().unwrap());
    let random = (0..rounds).map(|_| rand::random::<u64>() % 200);
    for delay in [0, 5, 20, 60].into_iter().chain(random) {
        let writer = Counter::start(three.client(&[0, 1, 2]));
        let mut new = [Machine::new(), Machine::new()];
        new.iter_mut().for_each(|node| node.start(&endpoints));
        change_and_kill(&mut three, &["member", "add", &new[0].address, &new[1].address], delay);
        let five = members(&endpoints);
        assert_eq!(five.len(), 5);
        // One of the new nodes may have become the leader. The move fails until n1 has caught up.
        until("n1 leads", || admin(&endpoints, &["leader", "move", "n1"]).code == 0);
        until("all old nodes serve", || {
            (0..3).all(|node| three.status(node).is_some_and(|it| it.role.is_serving()))
        });
        let added = five.iter().map(String::as_str).filter(|it| !["n1", "n2", "n3"].contains(it));
        let remove: Vec<&str> = ["member", "remove"].into_iter().chain(added).collect();
        change_and_kill(&mut three, &remove, delay);
        for node in &mut new {
            assert_eq!(node.exit_code(), Some(8), "after a kill at {delay} ms");
        }
        assert_eq!(members(&endpoints), ["n1", "n2", "n3"]);
        writer.check(three.client(&[0, 1, 2]));
        accept(&endpoints, &["delete", "count", "--recursive"]);
    }
}

#[test]
fn a_removed_node_exits_although_its_old_majority_is_gone() {
    let mut three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    three.kill(2);
    let mut new = [Machine::new(), Machine::new()];
    new.iter_mut().for_each(|node| node.start(&endpoints));
    accept(&endpoints, &["member", "add", &new[0].address, &new[1].address]);
    accept(&endpoints, &["member", "remove", "n2", "n3"]);
    assert_eq!(three.exit_code(1), Some(8));
    // Of the members that n3 knows, only n1 still runs.
    let (code, log) = three.run_to_end(2);
    assert_eq!(code, Some(8), "{log}");
    for log in [three.log(1), log] {
        assert!(!log.contains("ERROR"), "a planned removal is logged as an error: {log}");
    }
}

#[test]
fn a_replaced_node_exits_although_it_lost_its_disk() {
    let mut three = Ensemble::start("");
    let endpoints = three.endpoint(0);
    three.kill(2);
    fs::remove_dir_all(three.data_path(2)).unwrap();
    let mut new = Machine::new();
    new.start(&endpoints);
    accept(&endpoints, &["member", "replace", "n3", &new.address]);
    let (code, log) = three.run_to_end(2);
    assert_eq!(code, Some(8), "{log}");
}
