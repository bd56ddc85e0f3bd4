//! Loads that ZooKeeper serves, with real sockets.

use crate::support::{TestEnsemble, eventually, use_default_timeouts};
use crate::zookeeper_client::{ZkClient, create_request, set_request};
use std::assert_matches;
use std::net::SocketAddr;
use zabkeeper_zookeeper::client::{CreateFlags, Request, Response};

fn create_children(addr: SocketAddr, count: usize, name_bytes: usize) {
    let mut owner = ZkClient::connect(addr);
    owner.create("/dir", b"", CreateFlags::Persistent);
    for number in 0..count {
        owner.create(&format!("/dir/{number:0name_bytes$}"), b"", CreateFlags::Persistent);
    }
}

fn list() -> Request {
    Request::GetChildren { path: "/dir".into(), watch: true }
}

fn child_count(response: &Response) -> usize {
    let Response::Children(names, _) = response else { panic!("{response:?}") };
    names.len()
}

#[test]
fn herd_lists_more_long_names_than_fit_into_the_memory_for_clients() {
    let ensemble =
        TestEnsemble::start_with_zookeeper(1, |config, _| config.net.clients_memory = 4 << 20);
    let addr = ensemble.zookeeper_addr(0);
    create_children(addr, 50, 4_000);
    let mut clients: Vec<ZkClient> = (0..100).map(|_| ZkClient::connect(addr)).collect();
    for client in &mut clients {
        client.send(&[list(), list()]);
    }
    std::thread::scope(|scope| {
        for client in &mut clients {
            scope.spawn(|| {
                (0..2).for_each(|_| assert_eq!(child_count(&client.receive(&list())), 50))
            });
        }
    });
    ensemble.stop();
}

#[test]
fn list_may_use_most_of_the_memory_for_clients() {
    let ensemble =
        TestEnsemble::start_with_zookeeper(1, |config, _| config.net.clients_memory = 1 << 20);
    create_children(ensemble.zookeeper_addr(0), 175, 4_000);
    assert_eq!(child_count(&ZkClient::connect(ensemble.zookeeper_addr(0)).call(&list())), 175);
    ensemble.stop();
}

#[test]
#[ignore = "needs time"]
fn more_pipelined_writes_than_the_replica_queues_wait_instead_of_failing() {
    let ensemble = TestEnsemble::start_with_zookeeper(3, |config, _| {
        use_default_timeouts(config);
        config.core.limits.pending_requests = 8_400;
    });
    let mut clients: Vec<ZkClient> =
        (0..32).map(|_| ZkClient::connect(ensemble.zookeeper_addr(0))).collect();
    let writes = vec![set_request("/", b""); 1_000];
    for client in &mut clients {
        client.send(&writes);
    }
    for client in &mut clients {
        for write in &writes {
            assert_matches!(client.receive(write), Response::Stat(_));
        }
    }
    ensemble.stop();
}

#[test]
fn session_ends_although_a_reset_follows_its_close() {
    let ensemble = TestEnsemble::start_with_zookeeper(1, |_, _| {});
    // With writes in front of it, the node reads closeSession only after the reset.
    for write_count in [0, 1, 300] {
        let mut client = ZkClient::connect(ensemble.zookeeper_addr(0));
        client.send(&[create_request("/lock", b"", CreateFlags::Ephemeral)]);
        client.stream.peek(&mut [0]).unwrap();
        assert!(ensemble.get(0, "lock").is_some());
        client.stream.set_nodelay(true).unwrap();
        let mut requests = vec![set_request("/lock", b""); write_count];
        requests.push(Request::CloseSession);
        client.send(&requests);
        drop(client);
        eventually("the lock is released", || ensemble.get(0, "lock").is_none());
    }
    ensemble.stop();
}
