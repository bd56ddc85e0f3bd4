//! Checks that no client can disturb other clients.

use crate::support::{
    RawClient, STEP_TIMEOUT, TestEnsemble, addrs_of, encode_request, eventually, local_get_op,
    membership_of, node_config, rerun_test_in_own_process, resident_bytes, set_op,
    use_default_timeouts, value_of,
};
use socket2::SockRef;
use std::assert_matches;
use std::io::{Read, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use zabkeeper_core::types::{Micros, ReadLevel, Revision};
use zabkeeper_runtime_mio::storage::lock_holder_pid;
use zabkeeper_server::{Server, Sockets};
use zabkeeper_tree::api::{
    Command, MIN_SESSION_MILLIS, Op, Path, Query, Refusal, RequestResult, Response, Secret,
    SessionCommand,
};

#[test]
fn pipelined_requests_are_answered_in_their_order() {
    let ensemble = TestEnsemble::start(3, |_| {});
    ensemble.set(1, "warm", b"up");
    let mut conn = RawClient::connect(ensemble.addrs[1].request);
    // Writes take longer than status requests and local reads. The replies must still arrive in the
    // order of the requests.
    let mut bytes = Vec::new();
    for id in 0..300 {
        bytes.extend(match id % 3 {
            0 => encode_request(id, set_op("k", format!("{id}").as_bytes())),
            1 => encode_request(id, local_get_op("warm")),
            _ => encode_request(id, Op::Status),
        });
    }
    conn.stream.write_all(&bytes).unwrap();
    for id in 0..300 {
        let reply = conn.receive();
        assert_eq!(reply.id, id);
        let is_expected = match id % 3 {
            0 => matches!(
                reply.result,
                RequestResult::Done { response: Response::Written(Ok(_)), .. }
            ),
            1 => matches!(reply.result, RequestResult::Done { .. }),
            _ => matches!(reply.result, RequestResult::Done { response: Response::Status(_), .. }),
        };
        assert!(is_expected, "{reply:?}");
    }
    ensemble.stop();
}

#[test]
fn requests_beyond_in_flight_limit_are_all_answered() {
    let ensemble = TestEnsemble::start(1, |config| config.net.client_requests = 4);
    let mut conn = RawClient::connect(ensemble.addrs[0].request);
    let bytes: Vec<u8> = (0..500).flat_map(|id| encode_request(id, set_op("k", b"v"))).collect();
    conn.stream.write_all(&bytes).unwrap();
    for id in 0..500 {
        assert_eq!(conn.receive().id, id);
    }
    ensemble.stop();
}

#[test]
fn a_half_closed_client_still_gets_its_replies() {
    let ensemble = TestEnsemble::start(1, |_| {});
    let mut conn = RawClient::connect(ensemble.addrs[0].request);
    ensemble.set(0, "k", b"v");
    conn.send(1, set_op("other", b"w"));
    conn.send(2, local_get_op("k"));
    conn.stream.shutdown(std::net::Shutdown::Write).unwrap();
    assert_matches!(
        conn.receive().result,
        RequestResult::Done { response: Response::Written(_), .. }
    );
    assert_eq!(value_of(conn.receive().result), Some(b"v".to_vec()));
    let mut rest = Vec::new();
    assert_eq!(conn.stream.read_to_end(&mut rest).unwrap(), 0);
    ensemble.stop();
}

#[test]
fn closing_connections_does_not_keep_session_alive() {
    let ensemble = TestEnsemble::start(1, use_default_timeouts);
    let handle = ensemble.servers[0].handle();
    let secret = Secret::new([7; Secret::BYTES]);
    let timeout = MIN_SESSION_MILLIS;
    let open = SessionCommand::Open { secret, timeout, stores_results: false };
    let opened = handle.execute(Op::Write(Command::Session(open)), STEP_TIMEOUT);
    let RequestResult::Done { response: Response::Session(Ok(session)), .. } = opened else {
        panic!("opening a session ended as {opened:?}");
    };
    let read = |query| Op::Read { query, level: ReadLevel::Local(Revision::ZERO) };
    let connect = |id| {
        let mut conn = RawClient::connect(ensemble.addrs[0].request);
        let alive = conn.call(id, read(Query::Session(session.attachment)));
        assert_matches!(alive, RequestResult::Done { response: Response::Session(Ok(_)), .. });
        conn
    };
    let conns: Vec<RawClient> = (0..200).map(connect).collect();
    // The session should last for about two seconds. If closing a connection counted as a
    // keepalive, the session would last until all connections are closed, which takes 20 seconds.
    let has_ended = (0..).zip(conns).any(|(index, conn)| {
        // Half of the connections are reset, as after a failure. The other connections are closed
        // normally.
        if index % 2 == 0 {
            SockRef::from(&conn.stream).set_linger(Some(Duration::ZERO)).unwrap();
        }
        drop(conn);
        std::thread::sleep(Duration::from_millis(100));
        match handle.execute(read(Query::Sessions { after: None, limit: 1 }), STEP_TIMEOUT) {
            RequestResult::Done { response: Response::Sessions { sessions, .. }, .. } => {
                sessions.is_empty()
            }
            other => panic!("listing the sessions ended as {other:?}"),
        }
    });
    assert!(has_ended);
    ensemble.stop();
}

#[test]
fn burst_of_clients_over_limit_still_gets_status() {
    let dir = tempfile::tempdir().unwrap();
    let sockets = Sockets::loopback().unwrap();
    let node_addrs = addrs_of(&sockets);
    let mut config = node_config(&dir, 1, &membership_of(&[node_addrs]), &sockets);
    config.net.clients = 1;
    // The clients connect before the node starts, so the node accepts all their connections in one
    // iteration of its event loop.
    let connect = |id| {
        let mut conn = RawClient::connect(node_addrs.request);
        conn.send(id, Op::Status);
        conn
    };
    let mut conns: Vec<RawClient> = (0..60).map(connect).collect();
    let server = Server::start_with_sockets(config, sockets).unwrap();
    for conn in &mut conns {
        let result = conn.receive().result;
        assert_matches!(result, RequestResult::Done { response: Response::Status(_), .. });
    }
    server.stop();
    assert_eq!(server.wait().exit_code(), 0);
}

#[test]
fn a_client_that_never_reads_is_dropped_and_delays_no_other() {
    let ensemble = TestEnsemble::start(1, |config| config.net.client_stall = Micros::millis(200));
    ensemble.set(0, "big", &vec![7; 512 << 10]);
    let mut stuck = RawClient::connect(ensemble.addrs[0].request);
    let requests: Vec<u8> =
        (0..500).flat_map(|id| encode_request(id, local_get_op("big"))).collect();
    stuck.stream.write_all(&requests).unwrap();
    let mut other = RawClient::connect(ensemble.addrs[0].request);
    let mut id = 0;
    eventually("the stuck client is dropped", || {
        id += 1;
        assert_matches!(
            other.call(id, set_op("k", b"v")),
            RequestResult::Done { response: Response::Written(_), .. }
        );
        ensemble.counter_value(0, "client.stuck") == 1
    });
    ensemble.stop();
}

#[test]
fn replies_larger_than_the_buffer_arrive_completely() {
    let ensemble = TestEnsemble::start(1, |config| config.net.client_buffer = 1 << 16);
    ensemble.set(0, "big", &vec![7; 1 << 20]);
    let mut conn = RawClient::connect(ensemble.addrs[0].request);
    // The node reads all these requests in one iteration of its event loop.
    let requests: Vec<u8> =
        (0..100).flat_map(|id| encode_request(id, local_get_op("big"))).collect();
    conn.stream.write_all(&requests).unwrap();
    for id in 0..100 {
        let reply = conn.receive();
        assert_eq!(reply.id, id);
        assert_eq!(value_of(reply.result).unwrap().len(), 1 << 20);
    }
    ensemble.stop();
}

#[test]
fn list_pages_are_built_only_as_clients_read_replies() {
    if rerun_test_in_own_process() {
        return;
    }
    let ensemble = TestEnsemble::start(1, |_| {});
    let mut conn = RawClient::connect(ensemble.addrs[0].request);
    let set_request = |id: u64| encode_request(id, set_op(&format!("dir/{id:04}"), &[7; 1000]));
    conn.stream.write_all(&(0..1000).flat_map(set_request).collect::<Vec<u8>>()).unwrap();
    (0..1000).for_each(|id| assert_eq!(conn.receive().id, id));

    // Twenty clients request listings of 5 GB in total. Nineteen of them do not read the replies.
    let path = Path::parse("dir").unwrap();
    let list =
        Query::List { path, recursive: false, after: None, limit: 10_000, with_values: true };
    let list = Op::Read { query: list, level: ReadLevel::Local(Revision::ZERO) };
    let before = resident_bytes();
    let mut non_readers: Vec<RawClient> = (0..20)
        .map(|_| {
            let mut conn = RawClient::connect(ensemble.addrs[0].request);
            let request_pair = |id: u64| {
                [
                    encode_request(2 * id, list.clone()),
                    encode_request(2 * id + 1, local_get_op("k")),
                ]
            };
            conn.stream
                .write_all(&(0..250).flat_map(request_pair).flatten().collect::<Vec<u8>>())
                .unwrap();
            conn
        })
        .collect();
    let started_at = Instant::now();
    for id in 1000..1020 {
        assert_matches!(
            conn.call(id, set_op("k", b"v")),
            RequestResult::Done { response: Response::Written(_), .. }
        );
    }
    assert!(started_at.elapsed() < STEP_TIMEOUT, "others waited {:?}", started_at.elapsed());
    let reader = non_readers.last_mut().unwrap();
    for id in 0..20 {
        let page = reader.receive();
        assert_eq!(page.id, 2 * id);
        let RequestResult::Done { response: Response::List(Some(page)), .. } = page.result else {
            panic!("{:?} is no page", page.result);
        };
        assert_eq!(page.nodes.len(), 949, "as many as a page holds");
        assert_eq!(reader.receive().id, 2 * id + 1);
    }
    let growth = resident_bytes().saturating_sub(before);
    assert!(growth < 400 << 20, "{growth} bytes for pages that nobody reads");
    drop(non_readers);
    ensemble.stop();
}

#[test]
#[ignore = "needs an idle machine"]
fn a_flood_on_one_connection_does_not_starve_another() {
    let ensemble = TestEnsemble::start(1, |_| {});
    ensemble.set(0, "k", b"v");
    let addr = ensemble.addrs[0].request;
    let stop = AtomicBool::new(false);
    let reply_bytes = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            let mut flood = RawClient::connect(addr);
            let mut reader = flood.stream.try_clone().unwrap();
            let stop = &stop;
            let reply_bytes = &reply_bytes;
            scope.spawn(move || {
                let chunk: Vec<u8> =
                    (0..500).flat_map(|id| encode_request(id, local_get_op("k"))).collect();
                while !stop.load(Ordering::Relaxed) {
                    flood.stream.write_all(&chunk).unwrap();
                }
                flood.stream.shutdown(std::net::Shutdown::Write).unwrap();
            });
            scope.spawn(move || {
                let mut buffer = vec![0; 256 << 10];
                loop {
                    match reader.read(&mut buffer).unwrap() {
                        0 => return,
                        count => reply_bytes.fetch_add(count as u64, Ordering::Relaxed),
                    };
                }
            });
        }
        eventually("the flood runs", || reply_bytes.load(Ordering::Relaxed) > 1 << 20);
        let mut light_client = RawClient::connect(addr);
        let mut slowest = Duration::ZERO;
        for id in 0..100 {
            let started_at = Instant::now();
            assert_matches!(light_client.call(id, local_get_op("k")), RequestResult::Done { .. });
            slowest = slowest.max(started_at.elapsed());
        }
        stop.store(true, Ordering::Relaxed);
        assert!(slowest < Duration::from_secs(1), "a request waited {slowest:?}");
    });
    ensemble.stop();
}

#[test]
fn oversized_value_is_refused_and_connection_stays_usable() {
    let ensemble = TestEnsemble::start(1, |config| config.core.limits.command_bytes = 1 << 10);
    let mut conn = RawClient::connect(ensemble.addrs[0].request);
    let refused = conn.call(1, set_op("k", &[1; 2 << 10]));
    assert_eq!(refused, RequestResult::Refused(Refusal::TooLarge));
    assert_matches!(
        conn.call(2, set_op("k", b"small")),
        RequestResult::Done { response: Response::Written(_), .. }
    );
    ensemble.stop();
}

#[test]
fn pipelined_listings_without_leader_time_out_concurrently() {
    let leader_wait = Micros::millis(500);
    let mut ensemble = TestEnsemble::start(3, |config| {
        use_default_timeouts(config);
        config.core.timeouts.hold = leader_wait;
    });
    ensemble.set(0, "dir/k", b"v");
    for other in ensemble.servers.drain(1..) {
        other.stop();
        other.wait();
    }
    let path = Path::parse("dir").unwrap();
    let list = Query::List { path, recursive: false, after: None, limit: 10, with_values: false };
    let list = Op::Read { query: list, level: ReadLevel::Linearizable };
    let mut conn = RawClient::connect(ensemble.addrs[0].request);
    let mut bytes: Vec<u8> = (0..30).flat_map(|id| encode_request(id, list.clone())).collect();
    bytes.extend(encode_request(30, set_op("k", b"w")));
    let started_at = Instant::now();
    conn.stream.write_all(&bytes).unwrap();
    for id in 0..30 {
        let reply = conn.receive();
        assert_eq!((reply.id, reply.result), (id, RequestResult::Refused(Refusal::NoLeader)));
    }
    assert_eq!(conn.receive().id, 30);
    // Without a leader, the node refuses a listing after 500 ms. If the 30 listings waited one
    // after another, the test would take 15 seconds.
    let elapsed = started_at.elapsed();
    assert!(elapsed < Duration::from_secs(8), "{elapsed:?}");
    ensemble.stop();
}

#[test]
fn a_stopping_node_refuses_requests() {
    let mut ensemble = TestEnsemble::start(1, |_| {});
    ensemble.set(0, "k", b"v");
    let server = ensemble.servers.remove(0);
    let handle = server.handle();
    server.stop();
    assert_eq!(server.wait().exit_code(), 0);
    let result = handle.execute(set_op("k", b"w"), STEP_TIMEOUT);
    assert_eq!(result, RequestResult::Refused(Refusal::Stopping));
    assert!(handle.status().is_err());
    assert_eq!(handle.exit_reason().map(|reason| reason.exit_code()), Some(0));
}

#[test]
fn shutdown_closes_connections_without_waiting_for_slow_disk() {
    let mut ensemble = TestEnsemble::start(1, |_| {});
    ensemble.set(0, "k", b"v");
    let mut conn = RawClient::connect(ensemble.addrs[0].request);
    assert_eq!(value_of(conn.call(1, local_get_op("k"))), Some(b"v".to_vec()));
    // When a node stops, it refills its reserve. Replace this file with a pipe,
    // so that the node cannot finish stopping before the test opens the pipe.
    let dir = ensemble.dir.path().join("1");
    let pipe = dir.join("pipe");
    let reserve = dir.join("reserve");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    std::fs::rename(&pipe, &reserve).unwrap();
    let server = ensemble.servers.remove(0);
    server.stop();
    let closed = conn.stream.read(&mut [0]);
    let exited = server.handle().exit_reason();
    let lock_owner = lock_holder_pid(&dir);
    let other_end = std::fs::File::options().read(true).write(true).open(&reserve).unwrap();
    assert_eq!(server.wait().exit_code(), 0);
    drop(other_end);
    assert_eq!(closed.unwrap(), 0, "the connection is closed");
    assert_eq!(
        (exited, lock_owner),
        (None, Some(std::process::id())),
        "the directory is still in use"
    );
}
