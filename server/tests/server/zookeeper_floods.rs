//! Checks that clients of the ZooKeeper port cannot exhaust a node. This file belongs to the test
//! program `server_limits`.

use crate::support::{
    STEP_TIMEOUT, TestEnsemble, rerun_test_in_own_process, resident_bytes, use_default_timeouts,
};
use crate::zookeeper_client::{ZkClient, create_request, set_request};
use std::assert_matches;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use zabkeeper_runtime_mio::metrics::Gauge;
use zabkeeper_zookeeper::client::{CreateFlags, Request, Response, SetWatches};

const CLIENT_MEMORY_BYTES: usize = 16 << 20;
const WATCH_MEMORY_BYTES: usize = 2 << 20;
const CHILD_COUNT: usize = 10_000;
const FLOOD_DURATION: Duration = Duration::from_secs(4);

/// A connection that repeats one request as fast as the node reads it.
struct Flooder {
    stream: TcpStream,
    packet: Vec<u8>,
    offset: usize,
    reads_replies: bool,
}

impl Flooder {
    /// `setup` is sent once.
    fn new(addr: SocketAddr, setup: &Request, request: &Request, reads_replies: bool) -> Self {
        let mut client = ZkClient::connect(addr);
        client.call(setup);
        client.stream.set_nonblocking(true).unwrap();
        let mut packet = Vec::new();
        while packet.len() < 16 << 10 {
            request.encode(1, &mut packet);
        }
        Self { stream: client.stream, packet, offset: 0, reads_replies }
    }

    /// Returns false once the node has closed the connection.
    fn pump(&mut self, buffer: &mut [u8]) -> bool {
        if self.reads_replies {
            let _ = self.stream.read(buffer);
        }
        match self.stream.write(&self.packet[self.offset..]) {
            Ok(count) => self.offset = (self.offset + count) % self.packet.len(),
            Err(error) => return error.kind() == ErrorKind::WouldBlock,
        }
        true
    }
}

fn child_path(number: usize) -> String {
    format!("/dir/{number:040}")
}

/// Huge multis, huge lists and values with and without a reader, and storms of watches and events.
fn connect_flooders(addr: SocketAddr) -> Vec<Flooder> {
    let multi =
        Request::Multi((0..CHILD_COUNT).map(|n| set_request(&child_path(n), b"")).collect());
    let list = Request::GetChildren { path: "/dir".into(), watch: true };
    let get = Request::GetData { path: "/large".into(), watch: false };
    let exists = (0..CHILD_COUNT).map(|number| format!("/absent/{number}")).collect();
    let set_watches = Request::SetWatches(SetWatches { exists, ..SetWatches::default() });
    let watch_all = Request::AddWatch { path: "/".into(), is_recursive: true };
    let mut flooders = Vec::new();
    for reads_replies in [true, false].repeat(3) {
        for request in [&multi, &list, &get, &set_watches] {
            flooders.push(Flooder::new(addr, &Request::Ping, request, reads_replies));
        }
        flooders.push(Flooder::new(addr, &watch_all, &get, reads_replies));
    }
    flooders
}

fn gauge_value(ensemble: &TestEnsemble, index: usize, wanted: Gauge) -> usize {
    let gauges = ensemble.servers[index].handle().observe(STEP_TIMEOUT).unwrap().gauges;
    let (_, value) = gauges.into_iter().find(|(gauge, _)| *gauge == wanted).unwrap();
    usize::try_from(value).unwrap()
}

#[test]
#[ignore = "needs time"]
fn flood_causes_no_election_and_stays_within_the_memory_limits() {
    if rerun_test_in_own_process() {
        return;
    }
    let ensemble = TestEnsemble::start_with_zookeeper(3, |config, port| {
        use_default_timeouts(config);
        config.net.clients_memory = CLIENT_MEMORY_BYTES;
        port.watch_bytes = WATCH_MEMORY_BYTES;
    });
    let leader =
        (0..3).find(|index| ensemble.counter_value(*index, "note.established") > 0).unwrap();
    let addr = ensemble.zookeeper_addr(leader);
    let mut bystander = ZkClient::connect(addr);
    bystander.create("/large", &vec![7; 1_000_000], CreateFlags::Persistent);
    bystander.create("/dir", b"", CreateFlags::Persistent);
    let create = |number| create_request(&child_path(number), b"", CreateFlags::Persistent);
    bystander.call(&Request::Multi((0..CHILD_COUNT).map(create).collect()));
    let epoch = || ensemble.servers[leader].handle().status().unwrap().current;
    let epoch_before = epoch();
    let mut flooders = connect_flooders(addr);
    let resident_before = resident_bytes();
    let deadline = Instant::now() + FLOOD_DURATION;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // The test measures the node's fairness between clients, not that of the scheduler.
            let _ = rustix::process::nice(19);
            let mut buffer = vec![0; 256 << 10];
            while Instant::now() < deadline {
                flooders.retain_mut(|flooder| flooder.pump(&mut buffer));
            }
        });
        while Instant::now() < deadline {
            assert_matches!(bystander.call(&set_request("/", b"")), Response::Stat(_));
            let client_bytes = gauge_value(&ensemble, leader, Gauge::ClientMemory);
            let watch_bytes = gauge_value(&ensemble, leader, Gauge::ZooKeeperWatchMemory);
            assert!(client_bytes < CLIENT_MEMORY_BYTES * 3 / 2, "{client_bytes} bytes for clients");
            assert!(watch_bytes <= WATCH_MEMORY_BYTES, "{watch_bytes} bytes for watches");
        }
    });
    let longest_iteration = ensemble.servers[leader].handle().status().unwrap().longest_iteration;
    println!("the longest turn of the leader took {longest_iteration}");
    assert_eq!(epoch(), epoch_before, "another leader was elected");
    assert!(ensemble.counter_value(leader, "zookeeper_close.watch_memory") > 0);
    // This includes the logs and the disk queues of all three nodes.
    let growth = resident_bytes().saturating_sub(resident_before);
    assert!(growth < 200 << 20, "the process grew by {growth} bytes");
    drop(flooders);
    ensemble.stop();
}
