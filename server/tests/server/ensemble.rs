//! Tests of three nodes with real sockets and disks: the nodes form an ensemble, serve clients,
//! restart, and reject nodes from outside the ensemble.

use crate::support::{
    RawClient, STEP_TIMEOUT, TestEnsemble, addrs_of, counter_value, encode_request, eventually,
    get_op, is_serving, local_get_op, membership_of, node_config, set_op, use_default_timeouts,
    value_of,
};
use std::assert_matches;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use zabkeeper_core::types::{Epoch, Micros, NodeId, Txid};
use zabkeeper_core::zab::{Member, Membership, Rejection, RoleStatus};
use zabkeeper_proto::{Datagram, encode_datagram};
use zabkeeper_runtime_mio::config::ServerConfig;
use zabkeeper_runtime_mio::metrics::{Counter, Timer};
use zabkeeper_server::{Handle, Server, Sockets, StartError};
use zabkeeper_tree::api::{Refusal, RequestResult, Response};

#[test]
fn writes_through_any_node_are_readable_on_all_nodes() {
    let ensemble = TestEnsemble::start(3, |_| {});
    for (writer, addrs) in ensemble.addrs.iter().enumerate() {
        let mut conn = RawClient::connect(addrs.request);
        for number in 0..20 {
            let key = format!("from/{writer}/{number}");
            match conn.call(number, set_op(&key, key.as_bytes())) {
                RequestResult::Done { response: Response::Written(Ok(_)), .. } => {}
                other => panic!("{other:?}"),
            }
        }
    }
    for reader in &ensemble.addrs {
        let mut conn = RawClient::connect(reader.request);
        for writer in 0..3 {
            let key = format!("from/{writer}/19");
            assert_eq!(value_of(conn.call(1, get_op(&key))), Some(key.into_bytes()));
        }
    }
    ensemble.stop();
}

#[test]
fn server_handle_exposes_live_metrics() {
    let ensemble = TestEnsemble::start(3, |_| {});
    ensemble.set(0, "warm", b"up");
    let mut conn = RawClient::connect(ensemble.addrs[0].request);
    let metrics = ensemble.servers[0].handle().metrics();
    let flush_count = || -> u64 {
        let servers = ensemble.servers.iter();
        servers.map(|server| server.handle().metrics().count(Counter::DiskFlushes)).sum()
    };
    let before = flush_count();
    let mut bytes = 0;
    for id in 0..30 {
        let write = set_op("k", b"v");
        let read = local_get_op("k");
        bytes += encode_request(id, write.clone()).len() + encode_request(id, read.clone()).len();
        conn.call(id, write);
        conn.call(id, read);
    }
    assert_eq!(metrics.count(Counter::ClientRequests), 60);
    assert_eq!(metrics.count(Counter::ClientBytesReceived), bytes as u64);
    assert!(flush_count() >= before + 60, "two nodes flush each write before the next");
    let [write, read] = [Timer::ClientWrite, Timer::ClientRead].map(|span| metrics.histogram(span));
    assert_eq!((write.count(), read.count()), (30, 30));
    assert!(write.sum() > read.sum(), "a write waits for disks: {write:?}, {read:?}");
    assert!(metrics.histogram(Timer::Turn).count() >= 60);
    for counter in [Counter::PeerReceived, Counter::PeerSent, Counter::ElectionReceived] {
        assert!(metrics.count(counter) > 0, "{counter:?}");
    }
    ensemble.stop();
}

#[test]
#[ignore = "needs time"]
fn followers_elect_new_leader_after_leader_stops() {
    let mut ensemble = TestEnsemble::start(3, use_default_timeouts);
    ensemble.set(0, "before", b"1");
    let is_leader = |server: &Server| {
        let role = server.handle().status().unwrap().role;
        role == RoleStatus::Leading { established: true }
    };
    let leader = ensemble.servers.iter().position(is_leader).unwrap();
    let stopped = ensemble.servers.remove(leader);
    stopped.stop();
    assert_eq!(stopped.wait().exit_code(), 0);
    ensemble.set(0, "after", b"2");
    assert_eq!(ensemble.get(1, "before"), Some(b"1".to_vec()));
    assert_eq!(ensemble.get(1, "after"), Some(b"2".to_vec()));
    let epoch = ensemble.servers[0].handle().status().unwrap().current;
    assert!(epoch > Epoch::new(1), "{epoch}");

    // A single remaining node refuses requests, and gives the reason.
    let alone = ensemble.servers.remove(0);
    drop(ensemble.servers.remove(0));
    let timeout = Duration::from_millis(2_500);
    for op in [set_op("alone", b"3"), get_op("after")] {
        let result = alone.handle().execute(op, timeout);
        let acceptable = [RequestResult::Refused(Refusal::NoLeader), RequestResult::Unknown];
        assert!(acceptable.contains(&result), "{result:?}");
    }
    let result = alone.handle().execute(get_op("after"), timeout);
    assert_eq!(result, RequestResult::Refused(Refusal::NoLeader));
}

#[test]
fn a_stopping_leader_transfers_its_leadership() {
    let mut ensemble = TestEnsemble::start(3, |_| {});
    ensemble.set(0, "before", b"1");
    eventually("all nodes serve", || ensemble.servers.iter().all(is_serving));
    let is_leader = |server: &Server| {
        server.handle().status().unwrap().role == RoleStatus::Leading { established: true }
    };
    let leader = ensemble.servers.remove(ensemble.servers.iter().position(is_leader).unwrap());
    let elections = |server: &Server| server.handle().metrics().count(Counter::NoteLooking);
    let before: Vec<u64> = ensemble.servers.iter().map(elections).collect();
    let done = AtomicBool::new(false);
    let write = |handle: Handle| {
        let mut written = 0_u32;
        while !done.load(Ordering::Relaxed) {
            let key = format!("of/{}", handle.node());
            match handle.execute(set_op(&key, &written.to_be_bytes()), STEP_TIMEOUT) {
                RequestResult::Done { .. } => written += 1,
                RequestResult::Refused(Refusal::Stopping) => break,
                other => panic!("{other:?} after {written} writes at {}", handle.node()),
            }
        }
        written
    };
    std::thread::scope(|scope| {
        let write = &write;
        let handles = ensemble.servers.iter().chain([&leader]).map(Server::handle);
        let writers: Vec<_> = handles.map(|handle| scope.spawn(move || write(handle))).collect();
        eventually("all write", || leader.handle().status().unwrap().revision.get() > 100);
        for node in ensemble.membership.members().keys() {
            eventually("each has written", || ensemble.get(0, &format!("of/{node}")).is_some());
        }
        leader.stop();
        assert_eq!(leader.wait().exit_code(), 0);
        ensemble.set(0, "after", b"2");
        done.store(true, Ordering::Relaxed);
        assert!(writers.into_iter().all(|writer| writer.join().unwrap() > 0));
    });
    assert!(ensemble.servers.iter().any(is_leader));
    let after: Vec<u64> = ensemble.servers.iter().map(elections).collect();
    assert_eq!(before, after, "nobody looked for a leader");
}

#[test]
fn restarted_node_keeps_its_data_and_catches_up() {
    let mut ensemble = TestEnsemble::start(3, |_| {});
    ensemble.set(0, "first", b"1");
    let server = ensemble.servers.remove(2);
    server.stop();
    assert_eq!(server.wait().exit_code(), 0);
    ensemble.set(0, "second", b"2");
    let mut config = node_config(&ensemble.dir, 3, &ensemble.membership, &loopback_sockets());
    config.request_addr = ensemble.addrs[2].request.to_string();
    let restarted = Server::start(config).unwrap();
    for (key, value) in [("first", b"1"), ("second", b"2")] {
        assert_eq!(
            value_of(restarted.handle().execute(get_op(key), STEP_TIMEOUT)),
            Some(value.to_vec())
        );
    }
    let digest = |server: &Server| {
        let status = server.handle().status().unwrap();
        (status.applied, status.digest)
    };
    eventually("the states are equal", || digest(&restarted) == digest(&ensemble.servers[0]));
    drop(restarted);
    ensemble.stop();
}

#[test]
fn a_node_of_another_ensemble_is_refused_with_the_reason() {
    let ensemble = TestEnsemble::start(3, |_| {});
    ensemble.set(0, "k", b"v");
    // The foreign node's list of members contains two members of the ensemble, and the foreign node
    // itself.
    let sockets = loopback_sockets();
    let listed = [ensemble.addrs[0], ensemble.addrs[1], addrs_of(&sockets)];
    let foreign = membership_of(&listed);
    let dir = tempfile::tempdir().unwrap();
    let config = node_config(&dir, 3, &foreign, &sockets);
    let foreign_node = Server::start_with_sockets(config, sockets).unwrap();
    eventually("the stranger learns why", || counter_value(&foreign_node, "election.rejected") > 0);
    eventually("the ensemble notes it", || ensemble.counter_value(0, "note.foreign_vote") > 0);
    assert!(!is_serving(&foreign_node));
    for index in 0..3 {
        // The ensemble must not reject the member whose id the foreign node uses.
        assert_eq!(ensemble.counter_value(index, "election.rejected"), 0);
        assert_eq!(ensemble.get(index, "k"), Some(b"v".to_vec()));
    }
    drop(foreign_node);
    ensemble.stop();
}

#[test]
fn node_with_duplicate_id_is_rejected() {
    let ensemble = TestEnsemble::start(3, |_| {});
    ensemble.set(0, "k", b"v");
    // Start a second node with the id 3. It has the same list of members, but other ports and an
    // empty directory.
    let sockets = loopback_sockets();
    let dir = tempfile::tempdir().unwrap();
    let config = node_config(&dir, 3, &ensemble.membership, &sockets);
    let duplicate = Server::start_with_sockets(config, sockets).unwrap();
    eventually("the double learns why", || {
        counter_value(&duplicate, "election.rejected") > 0
            || duplicate.handle().exit_reason().is_some()
    });
    eventually("the ensemble notes it", || {
        ensemble.counter_value(0, "note.wrong_disk") + ensemble.counter_value(1, "note.wrong_disk")
            > 0
    });
    for index in 0..3 {
        assert_eq!(ensemble.get(index, "k"), Some(b"v".to_vec()));
    }
    drop(duplicate);
    ensemble.stop();
}

#[test]
fn wiped_node_halts_and_others_keep_serving() {
    let mut ensemble = TestEnsemble::start(3, |_| {});
    ensemble.set(0, "k", b"v");
    let server = ensemble.servers.remove(2);
    server.stop();
    assert_eq!(server.wait().exit_code(), 0);
    std::fs::remove_dir_all(ensemble.dir.path().join("3")).unwrap();
    let reason = start_third_node(&ensemble).wait();
    assert_eq!(reason.exit_code(), 9, "{reason}");
    assert!(reason.to_string().contains("wiped"), "{reason}");
    assert_eq!(ensemble.get(1, "k"), Some(b"v".to_vec()));
    ensemble.stop();
}

#[test]
fn a_halting_node_refuses_waiting_requests() {
    let mut ensemble = TestEnsemble::start(3, |_| {});
    ensemble.set(0, "k", b"v");
    assert_eq!(ensemble.get(1, "k"), Some(b"v".to_vec()));
    for index in [2, 0] {
        let server = ensemble.servers.remove(index);
        server.stop();
        assert_eq!(server.wait().exit_code(), 0);
    }
    std::fs::remove_dir_all(ensemble.dir.path().join("3")).unwrap();
    let start = |id: u32, request: SocketAddr| {
        let mut config = node_config(&ensemble.dir, id, &ensemble.membership, &loopback_sockets());
        config.request_addr = request.to_string();
        // There is no leader, so the write waits. It must not time out before the node halts.
        config.core.timeouts.hold = Micros::millis(60_000);
        Server::start(config).unwrap()
    };
    // A wiped node halts once two other nodes have rejected it. Only one other node is running, so
    // the wiped node does not halt yet.
    let wiped = start(3, ensemble.addrs[2].request);
    let mut conn = RawClient::connect(ensemble.addrs[2].request);
    conn.send(1, set_op("k", b"w"));
    eventually("the write waits", || wiped.handle().metrics().count(Counter::ClientRequests) == 1);
    let first = start(1, ensemble.addrs[0].request);
    assert_eq!(conn.receive().result, RequestResult::Refused(Refusal::Stopping));
    assert_eq!(wiped.wait().exit_code(), 9);
    drop(first);
    ensemble.stop();
}

/// Starts the third node with the current content of its directory.
fn start_third_node(ensemble: &TestEnsemble) -> Server {
    let mut config = node_config(&ensemble.dir, 3, &ensemble.membership, &loopback_sockets());
    config.request_addr = ensemble.addrs[2].request.to_string();
    Server::start(config).unwrap()
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target)
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[test]
fn an_old_copy_of_a_data_directory_is_refused() {
    let mut ensemble = TestEnsemble::start(3, |_| {});
    ensemble.set(0, "before", b"v");
    let stop_third = |ensemble: &mut TestEnsemble| {
        let server = ensemble.servers.remove(2);
        server.stop();
        assert_eq!(server.wait().exit_code(), 0);
    };
    let dir = ensemble.dir.path().join("3");
    let old_copy = tempfile::tempdir().unwrap();
    stop_third(&mut ensemble);
    copy_dir(&dir, old_copy.path());
    // Start the third node again, and let it acknowledge another write. Then replace its directory
    // with the copy that was made before this write.
    let third = start_third_node(&ensemble);
    eventually("the third node serves again", || is_serving(&third));
    ensemble.servers.push(third);
    ensemble.set(2, "precious", b"v");
    stop_third(&mut ensemble);
    std::fs::remove_dir_all(&dir).unwrap();
    copy_dir(old_copy.path(), &dir);
    let reason = start_third_node(&ensemble).wait();
    assert_eq!(reason.exit_code(), 9, "{reason}");
    assert!(reason.to_string().contains("older copy"), "{reason}");
    assert_eq!(ensemble.get(1, "precious"), Some(b"v".to_vec()));
    ensemble.stop();
}

#[test]
fn a_failed_start_has_a_reason_and_an_exit_code() {
    let ensemble = TestEnsemble::start(1, |_| {});
    ensemble.set(0, "k", b"v");
    let mut port_in_use = node_config(&ensemble.dir, 1, &ensemble.membership, &loopback_sockets());
    port_in_use.request_addr = ensemble.addrs[0].request.to_string();
    let error = Server::start(port_in_use).unwrap_err();
    assert_matches!(error, StartError::Bind { .. }, "{error}");
    assert_eq!(error.exit_code(), 1);
    assert!(error.to_string().contains("another process uses the port"), "{error}");

    // Two nodes cannot use the same directory.
    let sockets = loopback_sockets();
    let same_dir = node_config(&ensemble.dir, 1, &ensemble.membership, &sockets);
    let error = Server::start_with_sockets(same_dir, sockets).unwrap_err();
    assert_eq!(error.exit_code(), 1, "{error}");

    // A node rejects a data directory that belongs to a different list of members.
    let dir = ensemble.dir.path().to_path_buf();
    let other_dir = tempfile::tempdir().unwrap();
    let TestEnsemble { servers, dir: guard, .. } = ensemble;
    drop(servers);
    let sockets = loopback_sockets();
    let other = membership_of(&[addrs_of(&sockets), addrs_of(&loopback_sockets())]);
    let mut config = node_config(&other_dir, 1, &other, &sockets);
    config.data_dir = dir.join("1");
    let error = Server::start_with_sockets(config, sockets).unwrap_err();
    assert_eq!(error.exit_code(), 3, "{error}");
    drop(guard);
}

#[test]
fn nodes_that_listen_on_all_addresses_accept_ipv4_votes() {
    let wildcard_ip: IpAddr = match UdpSocket::bind("[::]:0") {
        Ok(_) => Ipv6Addr::UNSPECIFIED.into(),
        Err(_) => Ipv4Addr::UNSPECIFIED.into(),
    };
    let dir = tempfile::tempdir().unwrap();
    let sockets: Vec<Sockets> = (0..3).map(|_| loopback_sockets()).collect();
    let membership = membership_of(&sockets.iter().map(addrs_of).collect::<Vec<_>>());
    let configs = (1..).zip(&sockets).map(|(id, sockets)| {
        let config = node_config(&dir, id, &membership, sockets);
        ServerConfig { listen_ip: Some(wildcard_ip), ..config }
    });
    let configs: Vec<ServerConfig> = configs.collect();
    drop(sockets);
    let servers: Vec<Server> =
        configs.into_iter().map(|config| Server::start(config).unwrap()).collect();
    eventually("all nodes serve", || servers.iter().all(is_serving));
    for server in &servers {
        assert!(counter_value(server, "election.received") > 0);
        assert_eq!(server.handle().status().unwrap().misaddressed_votes, []);
        server.stop();
    }
}

#[test]
fn member_rejoins_despite_uncommitted_address_change() {
    let ensemble = TestEnsemble::start(2, use_default_timeouts);
    ensemble.set(0, "k", b"v");
    let TestEnsemble { mut servers, addrs, membership, dir } = ensemble;
    drop(servers.pop());
    let status = || servers[0].handle().status().unwrap();
    eventually("n1 looks for a leader", || status().role == RoleStatus::Looking);

    // A member reports an address change that will never be committed.
    let decoy_socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let second = NodeId::new(2);
    let address = decoy_socket.local_addr().unwrap().to_string();
    let known = status().membership;
    let mut members = known.members().clone();
    members.insert(second, Member::initial(address.clone(), address));
    let version = Txid::first(Epoch::new(99));
    let members = Arc::new(Membership::new(version, known.cluster().unwrap(), members));
    let why = Rejection::Redirect { members };
    let report =
        encode_datagram(&Datagram::Rejected { from: second, reason: why, omitted_members: 0 });
    decoy_socket.set_nonblocking(true).unwrap();
    eventually("n1 votes at the reported address", || {
        decoy_socket.send_to(&report, addrs[0].election).unwrap();
        decoy_socket.recv(&mut [0; 1024]).is_ok()
    });

    let request_addr = addrs[1].request.to_string();
    let data_dir = dir.path().join("2");
    let config = ServerConfig::new(second, membership, request_addr, data_dir);
    let restarted = Server::start(config).unwrap();
    eventually("both nodes serve", || is_serving(&servers[0]) && is_serving(&restarted));
}

#[test]
fn node_keeps_identity_after_address_change() {
    let ensemble = TestEnsemble::start(1, |_| {});
    ensemble.set(0, "k", b"v");
    let cluster = |server: &Server| server.handle().status().unwrap().membership.cluster();
    let before = cluster(&ensemble.servers[0]);
    assert!(before.is_some());
    let TestEnsemble { servers, dir, .. } = ensemble;
    drop(servers);
    let sockets = loopback_sockets();
    let moved = node_config(&dir, 1, &membership_of(&[addrs_of(&sockets)]), &sockets);
    let server = Server::start_with_sockets(moved, sockets).unwrap();
    eventually("it serves again", || is_serving(&server));
    assert_eq!(cluster(&server), before);
    assert_eq!(value_of(server.handle().execute(get_op("k"), STEP_TIMEOUT)), Some(b"v".to_vec()));
}

fn loopback_sockets() -> Sockets {
    Sockets::loopback().unwrap()
}
