//! Checks that clients cannot exhaust the resources that a node needs.
//!
//! These tests are a program of their own, because their load would disturb the timing of others.

#[path = "server/support.rs"]
mod support;
#[path = "server/zookeeper_client.rs"]
mod zookeeper_client;
#[path = "server/zookeeper_floods.rs"]
mod zookeeper_floods;

use std::assert_matches;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use support::{
    RawClient, TestEnsemble, encode_request, eventually, local_get_op, rerun_test_in_own_process,
    resident_bytes, set_op, use_default_timeouts, value_of,
};
use zabkeeper_client::{Client, ClientError, ClientOptions, Operations};
use zabkeeper_core::types::{Micros, ReadLevel, Revision};
use zabkeeper_tree::api::{
    Command, Op, ParentPolicy, Path, Query, Refusal, RejectReason, RequestResult, Response, Step,
    Txn,
};
use zabkeeper_tree::store::{MAX_KEYS_PER_CLEAR, MAX_KEYS_PER_DELETE};

fn is_refused(result: &RequestResult<Response>, why: Refusal) -> bool {
    *result == RequestResult::Refused(why)
}

/// Waits until the node closes the connection. Fails if the read times out.
#[track_caller]
fn expect_closed(stream: &mut impl Read) {
    match stream.read(&mut [0; 1]) {
        Ok(count) => assert_eq!(count, 0, "the node has sent data"),
        Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset, "it is still open"),
    }
}

#[test]
fn surplus_clients_get_only_the_status_and_a_redirect() {
    let ensemble = TestEnsemble::start(1, |config| config.net.clients = 2);
    let addr = ensemble.addrs[0].request;
    let mut first = RawClient::connect(addr);
    let mut second = RawClient::connect(addr);
    first.call(1, Op::Status);
    second.call(1, Op::Status);
    // These connections exceed the limit of two clients, so the node only answers status requests
    // on them.
    let mut surplus: Vec<RawClient> = (0..12).map(|_| RawClient::connect(addr)).collect();
    for conn in &mut surplus {
        assert_matches!(
            conn.call(1, Op::Status),
            RequestResult::Done { response: Response::Status(_), .. }
        );
        assert!(is_refused(&conn.call(2, set_op("k", b"v")), Refusal::Full));
        assert!(is_refused(&conn.call(3, local_get_op("k")), Refusal::Full));
    }
    eventually("it is counted", || ensemble.counter_value(0, "client.too_many") == 12);
    assert_matches!(
        first.call(2, set_op("k", b"v")),
        RequestResult::Done { response: Response::Written(_), .. }
    );
    drop(first);
    eventually("a new client has the free place", || {
        let mut late = RawClient::connect(addr);
        matches!(
            late.call(1, set_op("k", b"w")),
            RequestResult::Done { response: Response::Written(_), .. }
        )
    });
    ensemble.stop();
}

#[test]
#[ignore = "needs time"]
fn idle_clients_over_limit_are_disconnected() {
    let ensemble = TestEnsemble::start(1, |config| config.net.clients = 1);
    let addr = ensemble.addrs[0].request;
    let mut first = RawClient::connect(addr);
    first.call(1, Op::Status);
    let mut idle: Vec<TcpStream> = (0..40).map(|_| TcpStream::connect(addr).unwrap()).collect();
    // The node closes the oldest idle connections, so that a new client can still request the
    // status.
    assert_matches!(
        RawClient::connect(addr).call(1, Op::Status),
        RequestResult::Done { response: Response::Status(_), .. }
    );
    for stream in &mut idle {
        stream.set_read_timeout(Some(support::STEP_TIMEOUT)).unwrap();
        expect_closed(stream);
    }
    assert_matches!(
        first.call(2, set_op("k", b"v")),
        RequestResult::Done { response: Response::Written(_), .. }
    );
    ensemble.stop();
}

#[test]
fn idle_clients_are_disconnected() {
    let ensemble = TestEnsemble::start(1, |config| {
        config.net.clients = 1;
        config.net.client_idle = Micros::millis(2_000);
    });
    let addr = ensemble.addrs[0].request;
    let mut idle = RawClient::connect(addr);
    idle.call(1, Op::Status);
    expect_closed(&mut idle.stream);
    eventually("there is a place", || {
        let mut conn = RawClient::connect(addr);
        matches!(
            conn.call(1, set_op("k", b"v")),
            RequestResult::Done { response: Response::Written(_), .. }
        )
    });
    ensemble.stop();
}

#[test]
fn incomplete_request_times_out() {
    let ensemble = TestEnsemble::start(1, |config| {
        config.net.client_request = Micros::millis(1_000);
    });
    let addr = ensemble.addrs[0].request;
    for bytes in [encode_request(1, set_op("k", &[1; 500 << 10])), encode_request(1, Op::Status)] {
        let mut incomplete = RawClient::connect(addr);
        incomplete.stream.write_all(&bytes[..bytes.len() - 1]).unwrap();
        expect_closed(&mut incomplete.stream);
    }
    eventually("both are counted", || ensemble.counter_value(0, "client.unfinished") == 2);
    let mut slow = RawClient::connect(addr);
    for id in 0..8 {
        // Each request arrives in two pieces, 200 ms apart. The time limit of 1 s must apply to
        // each request separately, not to all eight requests together.
        let bytes = encode_request(id, set_op("k", b"v"));
        let (head, tail) = bytes.split_at(20);
        slow.stream.write_all(head).unwrap();
        std::thread::sleep(Duration::from_millis(200));
        slow.stream.write_all(tail).unwrap();
        assert_matches!(
            slow.receive().result,
            RequestResult::Done { response: Response::Written(_), .. }
        );
    }
    ensemble.stop();
}

#[test]
#[ignore = "needs time"]
fn incomplete_requests_stay_within_the_memory_limit() {
    if rerun_test_in_own_process() {
        return;
    }
    let ensemble = TestEnsemble::start(1, |config| config.net.clients_memory = 8 << 20);
    let addr = ensemble.addrs[0].request;
    ensemble.set(0, "warm", b"up");
    let before = resident_bytes();
    let full_request = encode_request(1, set_op("k", &vec![1; 1 << 20]));
    let incomplete: Vec<TcpStream> = (0..32)
        .map(|_| {
            let stream = TcpStream::connect(addr).unwrap();
            stream.set_write_timeout(Some(Duration::from_millis(20))).unwrap();
            // Writing to the socket may time out, because the node stops reading when it reaches
            // its memory limit.
            let _ = (&stream).write_all(&full_request[..full_request.len() - 1]);
            stream
        })
        .collect();
    let mut other = RawClient::connect(addr);
    assert_matches!(
        other.call(1, set_op("small", b"v")),
        RequestResult::Done { response: Response::Written(_), .. }
    );
    let growth = resident_bytes().saturating_sub(before);
    assert!(growth < 40 << 20, "{growth} bytes for requests that do not end");
    // The node disconnects clients that make no progress, so that there is memory for a large
    // request.
    assert_matches!(
        other.call(2, set_op("large", &vec![1; 1 << 20])),
        RequestResult::Done { response: Response::Written(_), .. }
    );
    assert!(ensemble.counter_value(0, "client.greedy") > 0);
    drop(incomplete);
    ensemble.stop();
}

#[test]
fn small_requests_do_not_wait_for_slow_uploads() {
    let ensemble = TestEnsemble::start(1, |config| {
        config.net.clients_memory = 8 << 20;
        config.net.client_stall = Micros::millis(600_000);
    });
    let addr = ensemble.addrs[0].request;
    ensemble.set(0, "dir/a", b"v");
    let full_request = encode_request(1, set_op("k", &vec![1; 1 << 20]));
    let mut uploads: Vec<RawClient> = (0..12).map(|_| RawClient::connect(addr)).collect();
    for upload in &mut uploads {
        // The reply shows that the node has read the beginning of the upload too.
        let bytes = [&encode_request(0, Op::Status), &full_request[..100]].concat();
        upload.stream.write_all(&bytes).unwrap();
        upload.receive();
    }
    let path = Path::parse("dir").unwrap();
    let query =
        Query::List { path, recursive: false, after: None, limit: 10_000, with_values: true };
    let list = Op::Read { query, level: ReadLevel::Linearizable };
    let mut other = RawClient::connect(addr);
    for op in [list.clone(), set_op("dir/b", &[1; 8 << 10]), list] {
        assert_matches!(other.call(1, op), RequestResult::Done { .. });
    }
    assert_eq!(
        ensemble.counter_value(0, "client.greedy") + ensemble.counter_value(0, "client.unfinished"),
        0
    );
    drop(uploads);
    ensemble.stop();
}

#[test]
fn large_recursive_deletes_start_one_after_another() {
    let ensemble = TestEnsemble::start(1, |_| ());
    let mut conn = RawClient::connect(ensemble.addrs[0].request);
    let root = Path::parse("big").unwrap();
    let transact = |then| Op::Write(Command::Txn(Txn { then, ..Txn::default() }));
    let create = |number: u32| Step::Set {
        path: root.child(&number.to_string()).unwrap(),
        value: Vec::new().into(),
        parents: ParentPolicy::Make,
    };
    ensemble.set(0, "big", b"");
    assert_matches!(
        conn.call(1, transact((0..5_000).map(create).collect())),
        RequestResult::Done { .. }
    );
    // The second step fails, so the deletion can be repeated.
    let failing = transact(vec![Step::Delete { path: root, recursive: true }; 2]);
    let requests = [
        encode_request(2, failing.clone()),
        encode_request(3, failing),
        encode_request(4, Op::Status),
    ];
    conn.stream.write_all(&requests.concat()).unwrap();
    let [first, _, status] = [(); 3].map(|()| match conn.receive().result {
        RequestResult::Done { revision, .. } => revision,
        other => panic!("{other:?}"),
    });
    assert!(status >= first, "the node read on before it had applied the first transaction");
    ensemble.stop();
}

#[test]
#[ignore = "needs time"]
fn unread_listings_stay_within_the_memory_limit() {
    if rerun_test_in_own_process() {
        return;
    }
    let ensemble = TestEnsemble::start(1, |config| {
        config.net.clients_memory = 8 << 20;
        config.net.client_stall = Micros::millis(20_000);
    });
    let addr = ensemble.addrs[0].request;
    let mut conn = RawClient::connect(addr);
    let set_request = |id: u64| encode_request(id, set_op(&format!("dir/{id:04}"), &[7; 4000]));
    conn.stream.write_all(&(0..300).flat_map(set_request).collect::<Vec<u8>>()).unwrap();
    (0..300).for_each(|id| assert_eq!(conn.receive().id, id));
    let path = Path::parse("dir").unwrap();
    let list =
        Query::List { path, recursive: false, after: None, limit: 10_000, with_values: true };
    let list = Op::Read { query: list, level: ReadLevel::Local(Revision::ZERO) };
    let requests: Vec<u8> = (0..20).flat_map(|id| encode_request(id, list.clone())).collect();
    let before = resident_bytes();
    let non_readers: Vec<TcpStream> = (0..30)
        .map(|_| {
            let mut stream = TcpStream::connect(addr).unwrap();
            stream.write_all(&requests).unwrap();
            stream
        })
        .collect();
    // Although the other clients do not read their replies, the node has enough memory to serve the
    // last client.
    let mut last = RawClient::connect(addr);
    last.stream.write_all(&requests).unwrap();
    for id in 0..20 {
        assert_eq!(last.receive().id, id);
    }
    let growth = resident_bytes().saturating_sub(before);
    assert!(growth < 60 << 20, "{growth} bytes for pages that nobody reads");
    drop(non_readers);
    ensemble.stop();
}

#[test]
fn client_below_minimum_read_rate_is_dropped() {
    let ensemble = TestEnsemble::start(1, |config| {
        config.net.client_stall = Micros::millis(300);
        config.net.client_rate = 1 << 20;
    });
    ensemble.set(0, "big", &vec![7; 512 << 10]);
    let mut slow = RawClient::connect(ensemble.addrs[0].request);
    let requests: Vec<u8> =
        (0..200).flat_map(|id| encode_request(id, local_get_op("big"))).collect();
    slow.stream.write_all(&requests).unwrap();
    let mut small_buffer = [0; 16 << 10];
    eventually("it is dropped", || {
        std::thread::sleep(Duration::from_millis(20));
        let _ = slow.stream.read(&mut small_buffer);
        ensemble.counter_value(0, "client.stuck") == 1
    });
    ensemble.stop();
}

#[test]
fn too_large_requests_are_refused_without_disconnecting() {
    let ensemble = TestEnsemble::start(1, |config| {
        config.net.value_bytes = 1000;
        config.core.limits.command_bytes = 9 << 10;
    });
    let mut conn = RawClient::connect(ensemble.addrs[0].request);
    assert_matches!(
        conn.call(1, set_op("k", &[1; 1000])),
        RequestResult::Done { response: Response::Written(_), .. }
    );
    let last = ensemble.servers[0].handle().status().unwrap().last;
    for (id, excess) in [1, 100, 8_000, 9_000, 16_000, 20_000, 200_000, 3 << 20].iter().enumerate()
    {
        let id = id as u64 + 2;
        let result = conn.call(id, set_op("k", &vec![1; 1000 + excess]));
        assert!(is_refused(&result, Refusal::TooLarge), "{excess} over: {result:?}");
    }
    assert_eq!(ensemble.servers[0].handle().status().unwrap().last, last, "no entry was made");
    assert_eq!(value_of(conn.call(20, local_get_op("k"))).map(|value| value.len()), Some(1000));
    ensemble.stop();
}

#[test]
fn full_tree_refuses_growth_but_accepts_deletes() {
    let ensemble = TestEnsemble::start(3, |config| config.core.limits.state_bytes = 100 << 10);
    let handle = ensemble.servers[1].handle();
    let send = |op| handle.execute(op, support::STEP_TIMEOUT);
    let mut stored = 0;
    let result = loop {
        match send(set_op(&format!("dir/{stored}"), &[1; 1 << 10])) {
            RequestResult::Done { response: Response::Written(_), .. } => stored += 1,
            result => break result,
        }
        assert!(stored < 200, "it has no end");
    };
    assert!(is_refused(&result, Refusal::NoSpace));
    assert!(stored > 50, "{stored} KiB in 100");
    assert_matches!(
        send(set_op("dir/0", &[2; 1 << 10])),
        RequestResult::Done { response: Response::Written(_), .. }
    );
    let delete = Command::Delete { path: Path::parse("dir").unwrap(), recursive: true };
    assert_matches!(
        send(Op::Write(delete)),
        RequestResult::Done { response: Response::Written(Ok(_)), .. }
    );
    assert_matches!(
        send(set_op("new", &[1; 1 << 10])),
        RequestResult::Done { response: Response::Written(_), .. }
    );
    ensemble.stop();
}

#[test]
#[ignore = "needs time"]
fn tree_at_key_limit_accepts_deletes_and_overwrites() {
    let ensemble = TestEnsemble::start(3, |config| config.core.limits.state_elements = 1_000);
    let handle = ensemble.servers[1].handle();
    let send = |op| handle.execute(op, support::STEP_TIMEOUT);
    let is_done =
        |result| matches!(result, RequestResult::Done { response: Response::Written(Ok(_)), .. });
    let stored =
        (0..2_000).take_while(|n| is_done(send(set_op(&format!("dir/{n}"), b"v")))).count();
    assert!((900..1_100).contains(&stored), "{stored} keys of a thousand");
    assert!(is_refused(&send(set_op("dir/more", b"v")), Refusal::NoSpace));
    assert!(is_done(send(set_op("dir/0", b"w"))));
    let delete = Command::Delete { path: Path::parse("dir").unwrap(), recursive: true };
    assert!(is_done(send(Op::Write(delete))));
    assert!(is_done(send(set_op("new", b"v"))));
    ensemble.stop();
}

#[test]
#[ignore = "needs time"]
fn a_subtree_too_large_for_one_command_is_deleted_in_parts() {
    let ensemble = TestEnsemble::start(1, |_| {});
    let addr = ensemble.addrs[0].request;
    let mut conn = RawClient::connect(addr);
    let count = u64::from(MAX_KEYS_PER_DELETE) + 1;
    for first_id in (0..count).step_by(1000) {
        let ids = first_id..count.min(first_id + 1000);
        let set_request = |id: u64| encode_request(id, set_op(&format!("dir/{id}"), b""));
        conn.stream.write_all(&ids.clone().flat_map(set_request).collect::<Vec<u8>>()).unwrap();
        ids.for_each(|id| assert_eq!(conn.receive().id, id));
    }
    let mut client = Client::connect(ClientOptions::new(vec![addr.to_string()])).unwrap();
    let dir = Path::parse("dir").unwrap();
    let refused = client.delete(&dir, true);
    assert_matches!(refused, Err(ClientError::Rejected(RejectReason::TooMany)));
    let deleted = client.delete_all(&dir).unwrap();
    assert_eq!(deleted.parts, count.div_ceil(u64::from(MAX_KEYS_PER_CLEAR)));
    assert_eq!(client.get(&dir, ReadLevel::Linearizable).unwrap().answer, None);
    client.set(&dir, b"v".as_slice().into()).unwrap();
    assert_eq!(client.delete_all(&dir).unwrap().parts, 1);
    ensemble.stop();
}

/// Run this test with `FLOOD_CLIENTS=1000 FLOOD_SECONDS=20` to repeat the measurement in
/// `docs/internals/benchmarks.md`.
#[test]
#[ignore = "needs an idle machine"]
fn a_flood_of_requests_causes_no_election_and_delays_no_client() {
    let env_number = |name: &str, default| {
        std::env::var(name).map_or(default, |text| text.parse::<u64>().expect("a number"))
    };
    let clients = env_number("FLOOD_CLIENTS", 160);
    let seconds = env_number("FLOOD_SECONDS", 3);
    let ensemble = TestEnsemble::start(3, use_default_timeouts);
    ensemble.set(0, "k", b"v");
    let has_led = |index: usize| ensemble.counter_value(index, "note.established") > 0;
    let leader = (0..3).find(|index| has_led(*index)).unwrap();
    let status = || ensemble.servers[leader].handle().status().unwrap();
    let before = status().current;
    let stop = AtomicBool::new(false);
    let addr = ensemble.addrs[leader].request;
    let mut latencies = hdrhistogram::Histogram::<u64>::new(3).unwrap();
    std::thread::scope(|scope| {
        for op in [Op::Status, local_get_op("k")] {
            let stop = &stop;
            scope.spawn(move || flood(addr, clients / 2, &op, stop));
        }
        let mut light_client = RawClient::connect(addr);
        let deadline = Instant::now() + Duration::from_secs(seconds);
        for id in 0.. {
            let started_at = Instant::now();
            assert_matches!(light_client.call(id, local_get_op("k")), RequestResult::Done { .. });
            latencies.record(started_at.elapsed().as_micros() as u64).unwrap();
            if Instant::now() > deadline {
                break;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        stop.store(true, Ordering::Relaxed);
    });
    let longest = status().longest_iteration;
    println!(
        "{clients} clients flood the leader; another one waits: median {} us, p99 {} us, p99.9 {} \
         us, at most {} us; longest turn {longest:?}",
        latencies.value_at_quantile(0.5),
        latencies.value_at_quantile(0.99),
        latencies.value_at_quantile(0.999),
        latencies.max(),
    );
    assert_eq!(status().current, before, "another leader was elected");
    // The limits are generous, because other processes may slow down the machine.
    assert!(latencies.max() < 2_000_000, "a request waited {} us", latencies.max());
    assert!(longest < Micros::millis(700), "a turn took {longest:?}");
    ensemble.stop();
}

/// Opens `clients` connections, and sends `op` repeatedly on each, as fast as the node reads.
fn flood(addr: std::net::SocketAddr, clients: u64, op: &Op, stop: &AtomicBool) {
    // The clients run with a low priority, so that the node gets enough processor time. The test
    // measures the node's fairness between clients, not that of the scheduler.
    let _ = rustix::process::nice(19);
    let chunk: Vec<u8> = (0..1000).flat_map(|id| encode_request(id, op.clone())).collect();
    let connect = |_| {
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_nonblocking(true).unwrap();
        (stream, 0)
    };
    let mut conns: Vec<(TcpStream, usize)> = (0..clients).map(connect).collect();
    let mut buffer = vec![0; 256 << 10];
    while !stop.load(Ordering::Relaxed) {
        for (stream, offset) in &mut conns {
            let _ = stream.read(&mut buffer);
            if let Ok(count) = stream.write(&chunk[*offset..]) {
                *offset = (*offset + count) % chunk.len();
            }
        }
    }
}
