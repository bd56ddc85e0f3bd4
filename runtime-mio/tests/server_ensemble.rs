//! Tests of three nodes with real sockets and disks: the nodes form an ensemble, serve clients,
//! restart, and reject nodes from outside the ensemble.

mod server_support;

use server_support::{
    Ensemble, LONG, Wire, addrs, config, count, eventually, get, get_local, membership, request,
    serves, set, value_of,
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use zabkeeper_core::store::Answer;
use zabkeeper_core::words::{End, Epoch, Micros, NodeId, RefuseReason, Txid};
use zabkeeper_core::zab::{Member, Membership, Rejection, RoleStatus};
use zabkeeper_proto::{Datagram, encode_datagram};
use zabkeeper_runtime_mio::config::ServerConfig;
use zabkeeper_runtime_mio::metrics::{Counter, Span};
use zabkeeper_runtime_mio::server::{Handle, Server, Sockets, StartError};

#[test]
fn what_one_node_writes_every_node_reads() {
    let ensemble = Ensemble::start(3, |_| {});
    for writer in 0..3 {
        let mut wire = Wire::connect(ensemble.addrs[writer].request);
        for number in 0..20 {
            let key = format!("from/{writer}/{number}");
            match wire.ask(number, set(&key, key.as_bytes())) {
                End::Done { answer: Answer::Written(Ok(_)), .. } => {}
                other => panic!("{other:?}"),
            }
        }
    }
    for reader in &ensemble.addrs {
        let mut wire = Wire::connect(reader.request);
        for writer in 0..3 {
            let key = format!("from/{writer}/19");
            assert_eq!(value_of(wire.ask(1, get(&key))), Some(key.into_bytes()));
        }
    }
    ensemble.stop();
}

#[test]
fn other_threads_can_observe_a_running_node() {
    let ensemble = Ensemble::start(3, |_| {});
    ensemble.set(0, "warm", b"up");
    let mut wire = Wire::connect(ensemble.addrs[0].request);
    let metrics = ensemble.servers[0].handle().metrics();
    let before = metrics.count(Counter::DiskFlushes);
    let mut bytes = 0;
    for id in 0..30 {
        let (write, read) = (set("k", b"v"), get_local("k"));
        bytes += request(id, write.clone()).len() + request(id, read.clone()).len();
        wire.ask(id, write);
        wire.ask(id, read);
    }
    assert_eq!(metrics.count(Counter::ClientRequests), 60);
    assert_eq!(metrics.count(Counter::ClientBytesReceived), bytes as u64);
    assert!(
        metrics.count(Counter::DiskFlushes) >= before + 30,
        "one flush for each write at least"
    );
    let [write, read] = [Span::ClientWrite, Span::ClientRead].map(|span| metrics.spans(span));
    assert_eq!((write.count(), read.count()), (30, 30));
    assert!(write.sum() > read.sum(), "a write waits for disks: {write:?}, {read:?}");
    assert!(metrics.spans(Span::Turn).count() >= 60);
    for counter in [Counter::PeerReceived, Counter::PeerSent, Counter::ElectionReceived] {
        assert!(metrics.count(counter) > 0, "{counter:?}");
    }
    ensemble.stop();
}

#[test]
fn the_others_go_on_when_the_leader_stops() {
    let mut ensemble = Ensemble::start(3, |_| {});
    ensemble.set(0, "before", b"1");
    let leads = |server: &Server| {
        let role = server.handle().status().unwrap().role;
        role == RoleStatus::Leading { established: true }
    };
    let leader = ensemble.servers.iter().position(leads).unwrap();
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
    let wait = Duration::from_millis(2_500);
    for op in [set("alone", b"3"), get("after")] {
        let result = alone.handle().request(op, wait);
        let acceptable = [End::Refused(RefuseReason::NoLeader), End::Unknown];
        assert!(acceptable.contains(&result), "{result:?}");
    }
    let result = alone.handle().request(get("after"), wait);
    assert_eq!(result, End::Refused(RefuseReason::NoLeader));
}

#[test]
fn a_stopping_leader_transfers_its_leadership() {
    let mut ensemble = Ensemble::start(3, |_| {});
    ensemble.set(0, "before", b"1");
    let leads = |server: &Server| {
        server.handle().status().unwrap().role == RoleStatus::Leading { established: true }
    };
    let leader = ensemble.servers.remove(ensemble.servers.iter().position(leads).unwrap());
    let elections = |server: &Server| server.handle().metrics().count(Counter::NoteLooking);
    let before: Vec<u64> = ensemble.servers.iter().map(elections).collect();
    let done = AtomicBool::new(false);
    let write = |handle: Handle| {
        let mut written = 0_u32;
        while !done.load(Ordering::Relaxed) {
            let key = format!("of/{}", handle.node());
            match handle.request(set(&key, &written.to_be_bytes()), LONG) {
                End::Done { .. } => written += 1,
                End::Refused(RefuseReason::Stopping) => break,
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
        leader.stop();
        assert_eq!(leader.wait().exit_code(), 0);
        ensemble.set(0, "after", b"2");
        done.store(true, Ordering::Relaxed);
        assert!(writers.into_iter().all(|writer| writer.join().unwrap() > 0));
    });
    assert!(ensemble.servers.iter().any(leads));
    let after: Vec<u64> = ensemble.servers.iter().map(elections).collect();
    assert_eq!(before, after, "nobody looked for a leader");
}

#[test]
fn a_node_comes_back_with_its_data() {
    let mut ensemble = Ensemble::start(3, |_| {});
    ensemble.set(0, "first", b"1");
    let server = ensemble.servers.remove(2);
    server.stop();
    assert_eq!(server.wait().exit_code(), 0);
    ensemble.set(0, "second", b"2");
    let mut config = config(&ensemble.dir, 3, &ensemble.membership, &loopback());
    config.request_addr = ensemble.addrs[2].request.to_string();
    let back = Server::start(config).unwrap();
    for (key, value) in [("first", b"1"), ("second", b"2")] {
        assert_eq!(value_of(back.handle().request(get(key), LONG)), Some(value.to_vec()));
    }
    let digest = |server: &Server| {
        let status = server.handle().status().unwrap();
        (status.applied, status.digest)
    };
    eventually("the states are equal", || digest(&back) == digest(&ensemble.servers[0]));
    drop(back);
    ensemble.stop();
}

#[test]
fn a_node_of_another_ensemble_is_refused_with_the_reason() {
    let ensemble = Ensemble::start(3, |_| {});
    ensemble.set(0, "k", b"v");
    // The foreign node's list of members contains two members of the ensemble, and the foreign node
    // itself.
    let sockets = loopback();
    let listed = [ensemble.addrs[0], ensemble.addrs[1], addrs(&sockets)];
    let foreign = membership(&listed);
    let dir = tempfile::tempdir().unwrap();
    let config = config(&dir, 3, &foreign, &sockets);
    let stranger = Server::start_with_sockets(config, sockets).unwrap();
    eventually("the stranger learns why", || count(&stranger, "election.rejected") > 0);
    eventually("the ensemble notes it", || ensemble.count(0, "note.foreign_vote") > 0);
    assert!(!serves(&stranger));
    for index in 0..3 {
        // The ensemble must not reject the member whose id the foreign node uses.
        assert_eq!(ensemble.count(index, "election.rejected"), 0);
        assert_eq!(ensemble.get(index, "k"), Some(b"v".to_vec()));
    }
    drop(stranger);
    ensemble.stop();
}

#[test]
fn a_second_node_with_a_members_id_is_kept_out() {
    let ensemble = Ensemble::start(3, |_| {});
    ensemble.set(0, "k", b"v");
    // Start a second node with the id 3. It has the same list of members, but other ports and an
    // empty directory.
    let sockets = loopback();
    let dir = tempfile::tempdir().unwrap();
    let config = config(&dir, 3, &ensemble.membership, &sockets);
    let double = Server::start_with_sockets(config, sockets).unwrap();
    eventually("the double learns why", || {
        count(&double, "election.rejected") > 0 || double.handle().exited().is_some()
    });
    eventually("the ensemble notes it", || {
        ensemble.count(0, "note.wrong_disk") + ensemble.count(1, "note.wrong_disk") > 0
    });
    for index in 0..3 {
        assert_eq!(ensemble.get(index, "k"), Some(b"v".to_vec()));
    }
    drop(double);
    ensemble.stop();
}

#[test]
fn a_wiped_node_halts_and_the_others_go_on() {
    let mut ensemble = Ensemble::start(3, |_| {});
    ensemble.set(0, "k", b"v");
    let server = ensemble.servers.remove(2);
    server.stop();
    assert_eq!(server.wait().exit_code(), 0);
    std::fs::remove_dir_all(ensemble.dir.path().join("3")).unwrap();
    let reason = start_third(&ensemble).wait();
    assert_eq!(reason.exit_code(), 9, "{reason}");
    assert!(reason.to_string().contains("wiped"), "{reason}");
    assert_eq!(ensemble.get(1, "k"), Some(b"v".to_vec()));
    ensemble.stop();
}

#[test]
fn a_halting_node_refuses_waiting_requests() {
    let mut ensemble = Ensemble::start(3, |_| {});
    ensemble.set(0, "k", b"v");
    assert_eq!(ensemble.get(1, "k"), Some(b"v".to_vec()));
    for index in [2, 0] {
        let server = ensemble.servers.remove(index);
        server.stop();
        assert_eq!(server.wait().exit_code(), 0);
    }
    std::fs::remove_dir_all(ensemble.dir.path().join("3")).unwrap();
    let start = |id: u32, request: SocketAddr| {
        let mut config = config(&ensemble.dir, id, &ensemble.membership, &loopback());
        config.request_addr = request.to_string();
        // There is no leader, so the write waits. It must not time out before the node halts.
        config.core.timeouts.hold = Micros::millis(60_000);
        Server::start(config).unwrap()
    };
    // A wiped node halts once two other nodes have rejected it. Only one other node is running, so
    // the wiped node does not halt yet.
    let wiped = start(3, ensemble.addrs[2].request);
    let mut wire = Wire::connect(ensemble.addrs[2].request);
    wire.send(1, set("k", b"w"));
    eventually("the write waits", || wiped.handle().metrics().count(Counter::ClientRequests) == 1);
    let first = start(1, ensemble.addrs[0].request);
    assert_eq!(wire.receive().end, End::Refused(RefuseReason::Stopping));
    assert_eq!(wiped.wait().exit_code(), 9);
    drop(first);
    ensemble.stop();
}

/// Starts the third node with the current content of its directory.
fn start_third(ensemble: &Ensemble) -> Server {
    let mut config = config(&ensemble.dir, 3, &ensemble.membership, &loopback());
    config.request_addr = ensemble.addrs[2].request.to_string();
    Server::start(config).unwrap()
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy(&entry.path(), &target),
            false => drop(std::fs::copy(entry.path(), target).unwrap()),
        }
    }
}

#[test]
fn an_old_copy_of_a_data_directory_is_refused() {
    let mut ensemble = Ensemble::start(3, |_| {});
    ensemble.set(0, "before", b"v");
    let stop_third = |ensemble: &mut Ensemble| {
        let server = ensemble.servers.remove(2);
        server.stop();
        assert_eq!(server.wait().exit_code(), 0);
    };
    let dir = ensemble.dir.path().join("3");
    let kept = tempfile::tempdir().unwrap();
    stop_third(&mut ensemble);
    copy(&dir, kept.path());
    // Start the third node again, and let it acknowledge another write. Then replace its directory
    // with the copy that was made before this write.
    let third = start_third(&ensemble);
    eventually("the third node serves again", || serves(&third));
    ensemble.servers.push(third);
    ensemble.set(2, "precious", b"v");
    stop_third(&mut ensemble);
    std::fs::remove_dir_all(&dir).unwrap();
    copy(kept.path(), &dir);
    let reason = start_third(&ensemble).wait();
    assert_eq!(reason.exit_code(), 9, "{reason}");
    assert!(reason.to_string().contains("older copy"), "{reason}");
    assert_eq!(ensemble.get(1, "precious"), Some(b"v".to_vec()));
    ensemble.stop();
}

#[test]
fn a_failed_start_has_a_reason_and_an_exit_code() {
    let ensemble = Ensemble::start(1, |_| {});
    ensemble.set(0, "k", b"v");
    let mut taken = config(&ensemble.dir, 1, &ensemble.membership, &loopback());
    taken.request_addr = ensemble.addrs[0].request.to_string();
    let error = Server::start(taken).unwrap_err();
    assert!(matches!(error, StartError::Bind { .. }), "{error}");
    assert_eq!(error.exit_code(), 1);
    assert!(error.to_string().contains("another process uses the port"), "{error}");

    // Two nodes cannot use the same directory.
    let sockets = loopback();
    let same_dir = config(&ensemble.dir, 1, &ensemble.membership, &sockets);
    let error = Server::start_with_sockets(same_dir, sockets).unwrap_err();
    assert_eq!(error.exit_code(), 1, "{error}");

    // A node rejects a data directory that belongs to a different list of members.
    let dir = ensemble.dir.path().to_path_buf();
    let kept = tempfile::tempdir().unwrap();
    let Ensemble { servers, dir: guard, .. } = ensemble;
    drop(servers);
    let sockets = loopback();
    let other = membership(&[addrs(&sockets), addrs(&loopback())]);
    let mut config = config(&kept, 1, &other, &sockets);
    config.data_dir = dir.join("1");
    let error = Server::start_with_sockets(config, sockets).unwrap_err();
    assert_eq!(error.exit_code(), 3, "{error}");
    drop(guard);
}

#[test]
fn nodes_that_listen_on_all_addresses_accept_ipv4_votes() {
    let every: IpAddr = match UdpSocket::bind("[::]:0") {
        Ok(_) => Ipv6Addr::UNSPECIFIED.into(),
        Err(_) => Ipv4Addr::UNSPECIFIED.into(),
    };
    let dir = tempfile::tempdir().unwrap();
    let sockets: Vec<Sockets> = (0..3).map(|_| loopback()).collect();
    let membership = membership(&sockets.iter().map(addrs).collect::<Vec<_>>());
    let configs = (1..).zip(&sockets).map(|(id, sockets)| {
        let config = config(&dir, id, &membership, sockets);
        ServerConfig { listen_ip: Some(every), ..config }
    });
    let configs: Vec<ServerConfig> = configs.collect();
    drop(sockets);
    let servers: Vec<Server> =
        configs.into_iter().map(|config| Server::start(config).unwrap()).collect();
    eventually("all nodes serve", || servers.iter().all(serves));
    for server in &servers {
        assert!(count(server, "election.received") > 0);
        assert_eq!(server.handle().status().unwrap().strays, []);
        server.stop();
    }
}

#[test]
fn a_member_is_found_although_a_newer_membership_names_other_addresses() {
    let ensemble = Ensemble::start(2, |_| {});
    ensemble.set(0, "k", b"v");
    let Ensemble { mut servers, addrs, membership, dir } = ensemble;
    drop(servers.pop());
    let status = || servers[0].handle().status().unwrap();
    eventually("n1 looks for a leader", || status().role == RoleStatus::Looking);

    // A member reports an address change that will never be committed.
    let (unused, second) = (UdpSocket::bind("127.0.0.1:0").unwrap(), NodeId::new(2));
    let address = unused.local_addr().unwrap().to_string();
    let known = status().membership;
    let mut members = known.members().clone();
    members.insert(second, Member::initial(address.clone(), address));
    let version = Txid::first(Epoch::new(99));
    let members = Arc::new(Membership::new(version, known.cluster().unwrap(), members));
    let why = Rejection::Redirect { members };
    let report = encode_datagram(&Datagram::Rejected { from: second, why, omitted: 0 });
    unused.set_nonblocking(true).unwrap();
    eventually("n1 votes at the reported address", || {
        unused.send_to(&report, addrs[0].election).unwrap();
        unused.recv(&mut [0; 1024]).is_ok()
    });

    let (request_addr, data_dir) = (addrs[1].request.to_string(), dir.path().join("2"));
    let config = ServerConfig::new(second, membership, request_addr, data_dir);
    let restarted = Server::start(config).unwrap();
    eventually("both nodes serve", || serves(&servers[0]) && serves(&restarted));
}

#[test]
fn a_node_whose_address_has_changed_is_the_same_node() {
    let ensemble = Ensemble::start(1, |_| {});
    ensemble.set(0, "k", b"v");
    let cluster = |server: &Server| server.handle().status().unwrap().membership.cluster();
    let before = cluster(&ensemble.servers[0]);
    assert!(before.is_some());
    let Ensemble { servers, dir, .. } = ensemble;
    drop(servers);
    let sockets = loopback();
    let moved = config(&dir, 1, &membership(&[addrs(&sockets)]), &sockets);
    let server = Server::start_with_sockets(moved, sockets).unwrap();
    eventually("it serves again", || serves(&server));
    assert_eq!(cluster(&server), before);
    assert_eq!(value_of(server.handle().request(get("k"), LONG)), Some(b"v".to_vec()));
}

fn loopback() -> Sockets {
    Sockets::loopback().unwrap()
}
