//! Followers commit without the leader's COMMIT, and release the reads if their disks hang.

use crate::cli_support::wait_until;
use crate::support::{Port, SLOW_JOURNAL, TestEnsemble, TestNode, key};
use crate::zookeeper_client::ZkClient;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use std::{fs, thread};
use zabkeeper_client::Operations;
use zabkeeper_zookeeper::client::{ConnectRequest, Request};

/// Three nodes that obey the files of `slow_journal.c`. The first one also gets `first_settings`.
fn start(timeouts: &Value, first_settings: Value) -> TestEnsemble {
    let builder = TestEnsemble::builder().config(json!({"Timeouts": timeouts}));
    let mut ensemble = builder.port(Port::ZooKeeper).build();
    ensemble[0].configure(first_settings);
    ensemble.nodes_mut().iter_mut().for_each(|node| node.spawn_preloaded(SLOW_JOURNAL));
    ensemble.nodes_mut().iter().for_each(|node| drop(node.wait_until_ready()));
    ensemble.wait_until_serving();
    // Each follower has requested the leader's ACKs before it forwards a write.
    for node in ensemble.members() {
        ensemble.client_of(&[node]).set(&key("a"), b"old".as_slice().into()).unwrap();
    }
    ensemble.wait_until_converged();
    ensemble
}

/// Starts a write at a follower, and waits until it is on the leader's disk, but on no other.
fn write_without_followers_disks(ensemble: &TestEnsemble, leader: usize) -> thread::JoinHandle<()> {
    let followers = ensemble.others(leader);
    followers.iter().for_each(|node| ensemble[*node].write("held", ""));
    let mut client = ensemble.client_with_timeout(&followers[..1], Duration::from_secs(120));
    let writer = thread::spawn(move || {
        client.set(&key("a"), b"new".as_slice().into()).unwrap();
    });
    wait_until("only the leader's disk has the write", || {
        let status = ensemble[leader].status();
        status.durable > status.committed
    });
    writer
}

fn release_disk(node: &TestNode) {
    fs::remove_file(node.path("held")).unwrap();
}

/// True if a follower commits a write while the leader is paused.
fn commits_early(first_settings: Value) -> bool {
    // A heartbeat would make a follower with a held disk decline the leader's ACKs.
    let timeouts = json!({"PingMs": 30_000, "SyncMs": 120_000, "DiskMs": 120_000});
    let ensemble = start(&timeouts, first_settings);
    let leader = ensemble.leader();
    let writer = write_without_followers_disks(&ensemble, leader);
    // This answer comes from a later iteration than the flush, so the leader has sent its ACK.
    let write = ensemble[leader].status().durable;
    ensemble[leader].pause();
    let follower = &ensemble[ensemble.others(leader)[0]];
    release_disk(follower);
    wait_until("the follower's disk has the write", || follower.status().durable == write);
    let is_committed = follower.status().committed == write;
    if is_committed {
        wait_until("the client has its answer", || writer.is_finished());
    }
    ensemble[leader].resume();
    writer.join().unwrap();
    assert_eq!(ensemble[leader].succeed(&["get", "a"]), "new\n");
    is_committed
}

#[test]
fn a_follower_answers_a_write_without_the_leader_unless_one_node_turns_that_off() {
    assert!(commits_early(json!({})));
    assert!(!commits_early(json!({"EarlyCommit": false})));
}

#[test]
#[ignore = "needs time"]
fn sessions_and_linearizable_reads_outlast_hung_disks_at_both_followers() {
    const SESSION_MILLIS: u16 = 8_000;
    let ensemble = start(&json!({"DiskMs": 120_000}), json!({}));
    let leader = ensemble.leader();
    let connect = |node: usize| {
        let request = ConnectRequest::new(SESSION_MILLIS.into());
        ZkClient::handshake(ensemble[node].addr(Port::ZooKeeper), &request).unwrap()
    };
    let mut clients: Vec<_> = ensemble.members().into_iter().map(connect).collect();
    ensemble.wait_until_converged();
    let writer = write_without_followers_disks(&ensemble, leader);
    let started_at = Instant::now();
    while started_at.elapsed() < Duration::from_millis(SESSION_MILLIS.into()) {
        for (node, client) in clients.iter_mut().enumerate() {
            client.call(&Request::Ping);
            assert_eq!(ensemble[node].succeed(&["get", "a"]), "old\n");
        }
    }
    for client in &mut clients {
        client.call(&Request::Sync { path: "/a".to_owned() });
    }
    ensemble.others(leader).into_iter().for_each(|node| release_disk(&ensemble[node]));
    writer.join().unwrap();
    for client in &mut clients {
        client.call(&Request::Sync { path: "/a".to_owned() });
        assert_eq!(client.get_and_watch("/a"), b"new");
    }
}
