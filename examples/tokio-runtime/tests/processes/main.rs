//! Tests with real processes, sockets and files.

mod harness;

use harness::{Ensemble, FOUNDERS, PROGRAM, TIMEOUT, wait_for};
use std::fs;
use std::io::{ErrorKind, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::process::Command;

#[test]
fn others_go_on_when_the_leader_is_killed() {
    let mut ensemble = Ensemble::running();
    ensemble.write(1, 0..5);
    let old_leader = ensemble.leader();
    ensemble.kill(old_leader);
    ensemble.write(ensemble.leader(), 5..10);
    ensemble.start(old_leader);
    for node in FOUNDERS {
        ensemble.verify(node, 0..10);
    }
}

#[test]
fn confirmed_writes_survive_when_all_nodes_are_killed() {
    let mut ensemble = Ensemble::running();
    // The first restart has only the journal, and the second also has checkpoints.
    for keys in [0..5, 5..70] {
        ensemble.write(1, keys.clone());
        ensemble.nodes.clear();
        for node in FOUNDERS {
            ensemble.start(node);
        }
        for node in FOUNDERS {
            ensemble.verify(node, 0..keys.end);
        }
    }
}

#[test]
fn absent_node_catches_up_by_snapshot() {
    let mut ensemble = Ensemble::running();
    ensemble.kill(3);
    ensemble.write(1, 0..100);
    // Once no journal has the first write, only a snapshot can deliver it.
    wait_for("shorter journals", || {
        ensemble.write(1, 99..100);
        let has_first_write = |node| ensemble.file_contains(node, "journal", "value-0.");
        (!has_first_write(1) && !has_first_write(2)).then_some(())
    });
    ensemble.start(3);
    ensemble.verify(3, 0..100);
    assert!(ensemble.nodes[&3].log().contains("n3: Installed("));

    ensemble.kill(3);
    assert!(ensemble.file_contains(3, "state", "value-0."));
    assert!(!ensemble.file_contains(3, "journal", "value-0."));
    ensemble.start(3);
    ensemble.verify(3, 0..100);
}

#[test]
fn fourth_node_joins_and_votes() {
    let mut ensemble = Ensemble::running();
    ensemble.write(1, 0..30);
    ensemble.start(4);
    ensemble.verify(4, 0..30);
    for node in 1..=4 {
        wait_for("four voters", || ensemble.status(node).contains("4 voters").then_some(()));
    }

    // A quorum is now three, so these writes need the new node.
    ensemble.nodes.clear();
    for node in 2..=4 {
        ensemble.start(node);
    }
    ensemble.write(2, 30..35);
    ensemble.verify(4, 0..35);
}

#[test]
fn torn_last_record_is_dropped() {
    let mut ensemble = Ensemble::running();
    ensemble.write(3, 0..5);
    ensemble.kill(3);
    let path = ensemble.directory(3).join("journal");
    let mut journal = fs::read(&path).unwrap();
    // This appends a header and the beginning of its body, like an interrupted write.
    journal.extend_from_within(..20);
    fs::write(&path, journal).unwrap();
    ensemble.start(3);
    ensemble.write(3, 5..10);
    assert!(ensemble.nodes[&3].log().contains("dropping a torn record"));

    // If the torn bytes had stayed, they would now be damage in the middle.
    ensemble.kill(3);
    ensemble.start(3);
    ensemble.verify(3, 0..10);
}

#[test]
fn damage_in_the_middle_prevents_the_start() {
    let mut ensemble = Ensemble::running();
    ensemble.write(3, 0..5);
    ensemble.kill(3);
    let path = ensemble.directory(3).join("journal");
    let mut journal = fs::read(&path).unwrap();
    let middle = journal.len() / 2;
    journal[middle] ^= 1;
    fs::write(&path, &journal).unwrap();

    ensemble.start(3);
    let mut process = ensemble.nodes.remove(&3).unwrap();
    assert_eq!(process.wait().code(), Some(1));
    assert!(process.log().contains("journal is damaged at byte"));
    assert_eq!(fs::read(&path).unwrap(), journal);
    ensemble.verify(1, 0..5);
}

#[test]
fn one_command_runs_three_nodes_and_leaves_none_behind() {
    let ensemble = Ensemble::stopped();
    let mut launcher = ensemble.start_with_one_command();
    ensemble.write(1, 0..3);
    for node in FOUNDERS {
        ensemble.verify(node, 0..3);
    }
    let address = ensemble.address(2).to_string();
    let output = Command::new(PROGRAM).args(["ask", &address, "status"]).output().unwrap();
    assert!(output.stdout.starts_with(b"n2 is "));

    launcher.press_ctrl_c();
    assert!(launcher.wait().success());
    for node in FOUNDERS {
        assert!(ensemble.has_ended(node));
        assert!(ensemble.file_contains(node, "state", "value-2."), "no final checkpoint");
    }
}

#[test]
fn nodes_stop_cleanly_when_the_one_command_is_killed() {
    let ensemble = Ensemble::stopped();
    for round in 0..2 {
        let launcher = ensemble.start_with_one_command();
        ensemble.write(1, round..round + 1);
        for node in FOUNDERS {
            ensemble.verify(node, 0..round + 1);
        }
        drop(launcher);
        for node in FOUNDERS {
            wait_for("the end of a node", || ensemble.has_ended(node).then_some(()));
        }
    }
}

#[test]
fn one_command_fails_if_a_port_is_in_use() {
    let ensemble = Ensemble::stopped();
    let _occupant = TcpListener::bind(ensemble.address(2)).unwrap();
    let mut launcher = ensemble.start_with_one_command();
    assert_eq!(launcher.wait().code(), Some(1));
    assert!(launcher.log().contains("cannot listen on"));
}

#[test]
fn bad_input_does_no_harm() {
    let ensemble = Ensemble::running();
    ensemble.expect_reply(1, "set key", "error expected `set KEY VALUE`, `get KEY` or `status`");
    let client_address = ensemble.address(1);
    let mut peer_address = client_address;
    peer_address.set_port(client_address.port() + 1);
    let garbage = [0xff; 4096];
    UdpSocket::bind((peer_address.ip(), 0)).unwrap().send_to(&garbage, peer_address).unwrap();
    for address in [client_address, peer_address] {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        // The node must hang up, instead of collecting 64 MiB.
        let error = (0..16_384).find_map(|_| stream.write_all(&garbage).err()).unwrap();
        assert!(matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset));
    }
    ensemble.write(1, 0..1);
    assert!(!ensemble.nodes[&1].log().contains("panicked"));
}
