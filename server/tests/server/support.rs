//! Helpers for the server tests: ensembles that run inside the test process, and a client that can
//! send arbitrary bytes.

#![allow(dead_code, reason = "each of the two test programs uses a part")]

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use zabkeeper_core::types::{Micros, NodeId, ReadLevel, Revision, Txid};
use zabkeeper_core::zab::{Member, Membership, RoleStatus, Timeouts};
use zabkeeper_proto::client::{self, ClientReply, ClientRequest};
use zabkeeper_proto::frame;
use zabkeeper_runtime_mio::config::{ServerConfig, ServerOptions};
use zabkeeper_server::Settings;
use zabkeeper_server::settings::ZooKeeperConfig;
use zabkeeper_server::{Server, Sockets};
use zabkeeper_tree::api::{Command, Op, Path, Query, RequestResult, Response};

/// Time limit for every step of a test. It is long enough for a slow machine.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeAddrs {
    pub(crate) election: SocketAddr,
    pub(crate) message: SocketAddr,
    pub(crate) request: SocketAddr,
}

pub(crate) struct TestEnsemble {
    pub(crate) servers: Vec<Server>,
    pub(crate) addrs: Vec<NodeAddrs>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) dir: TempDir,
}

impl TestEnsemble {
    /// Starts `count` nodes. `configure` can change the configuration of each node.
    pub(crate) fn start(count: u32, configure: impl Fn(&mut ServerConfig)) -> Self {
        Self::start_with_settings(count, |mut config| {
            configure(&mut config);
            ServerOptions::from(config).into()
        })
    }

    /// Starts `count` nodes with ZooKeeper ports, and waits until all of them serve.
    pub(crate) fn start_with_zookeeper(
        count: u32,
        configure: impl Fn(&mut ServerConfig, &mut ZooKeeperConfig),
    ) -> Self {
        let ensemble = Self::start_with_settings(count, |mut config| {
            let mut zookeeper = ZooKeeperConfig::new("127.0.0.1:0");
            configure(&mut config, &mut zookeeper);
            Settings::from(ServerOptions::from(config)).with_zookeeper(zookeeper)
        });
        for server in &ensemble.servers {
            // A new ensemble gets its feature level with its first log entry.
            let has_formed = || server.handle().status().unwrap().applied > Txid::ZERO;
            eventually("the node serves", || is_serving(server) && has_formed());
        }
        ensemble
    }

    fn start_with_settings(count: u32, to_settings: impl Fn(ServerConfig) -> Settings) -> Self {
        // `RUST_LOG=debug` shows the logs of the nodes.
        let _ = env_logger::builder().is_test(true).try_init();
        let dir = tempfile::tempdir().unwrap();
        let sockets: Vec<Sockets> = (0..count).map(|_| Sockets::loopback().unwrap()).collect();
        let addrs: Vec<NodeAddrs> = sockets.iter().map(addrs_of).collect();
        let membership = membership_of(&addrs);
        let mut servers = Vec::new();
        for (id, sockets) in (1..).zip(sockets) {
            let settings = to_settings(node_config(&dir, id, &membership, &sockets));
            servers.push(Server::start_bound(settings, sockets).unwrap());
        }
        Self { servers, addrs, membership, dir }
    }

    /// Writes a key through the node with this index.
    pub(crate) fn set(&self, index: usize, key: &str, value: &[u8]) {
        match self.servers[index].handle().execute(set_op(key, value), STEP_TIMEOUT) {
            RequestResult::Done { response: Response::Written(Ok(_)), .. } => {}
            other => panic!("writing {key} ended as {other:?}"),
        }
    }

    /// Reads a key through the node with this index.
    pub(crate) fn get(&self, index: usize, key: &str) -> Option<Vec<u8>> {
        value_of(self.servers[index].handle().execute(get_op(key), STEP_TIMEOUT))
    }

    /// Returns the value of the counter `name` of the node with this index.
    pub(crate) fn counter_value(&self, index: usize, name: &str) -> u64 {
        counter_value(&self.servers[index], name)
    }

    pub(crate) fn zookeeper_addr(&self, index: usize) -> SocketAddr {
        self.servers[index].handle().zookeeper_addr().unwrap()
    }

    /// True if a recent log line of the node with this index contains `text`.
    pub(crate) fn has_logged(&self, index: usize, text: &str) -> bool {
        let log = self.servers[index].handle().observe(STEP_TIMEOUT).unwrap().log;
        log.iter().any(|line| line.text.contains(text))
    }

    /// Stops all nodes cleanly.
    pub(crate) fn stop(self) {
        // If the followers stopped during a transfer of the leadership, the leader would wait for
        // them until its timeout.
        for server in self.servers {
            server.stop();
            assert_eq!(server.wait().exit_code(), 0);
        }
    }
}

pub(crate) fn addrs_of(sockets: &Sockets) -> NodeAddrs {
    NodeAddrs {
        election: sockets.election_addr().unwrap(),
        message: sockets.message_addr().unwrap(),
        request: sockets.request_addr().unwrap(),
    }
}

/// The membership of an ensemble with these addresses. The node ids start at 1.
pub(crate) fn membership_of(addrs: &[NodeAddrs]) -> Arc<Membership> {
    let members: BTreeMap<NodeId, Member> = (1..)
        .zip(addrs)
        .map(|(id, addrs)| {
            let member = Member::initial(addrs.election.to_string(), addrs.message.to_string());
            (NodeId::new(id), member)
        })
        .collect();
    Arc::new(Membership::initial(members))
}

pub(crate) fn node_config(
    dir: &TempDir,
    id: u32,
    membership: &Arc<Membership>,
    sockets: &Sockets,
) -> ServerConfig {
    let request_addr = addrs_of(sockets).request.to_string();
    let data_dir = dir.path().join(id.to_string());
    let mut config = ServerConfig::new(NodeId::new(id), membership.clone(), request_addr, data_dir);
    // A busy machine must cause neither elections nor refusals.
    config.core.timeouts.sync = Micros::millis(10_000);
    config.core.timeouts.init = Micros::millis(10_000);
    config.core.timeouts.hold = Micros::millis(20_000);
    config.core.timeouts.disk = Micros::millis(30_000);
    config
}

/// For tests that wait for a timeout of the nodes, or that check that none expires.
pub(crate) fn use_default_timeouts(config: &mut ServerConfig) {
    config.core.timeouts = Timeouts::default();
}

pub(crate) fn counter_value(server: &Server, name: &str) -> u64 {
    let metrics = server.handle().metrics();
    let found = metrics.counters().find(|(counter, _)| counter.info().name == name);
    found.unwrap_or_else(|| panic!("nothing is counted as {name}")).1
}

pub(crate) fn is_serving(server: &Server) -> bool {
    match server.handle().status().unwrap().role {
        RoleStatus::Following { serving, .. } => serving,
        RoleStatus::Leading { established } => established,
        RoleStatus::Looking | RoleStatus::Halted => false,
    }
}

/// Calls `condition` repeatedly until it returns true. Panics after a time limit.
pub(crate) fn eventually(description: &str, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < STEP_TIMEOUT, "timed out waiting until {description}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

pub(crate) fn set_op(key: &str, value: &[u8]) -> Op {
    Op::Write(Command::Set { path: Path::parse(key).unwrap(), value: value.into() })
}

pub(crate) fn get_op(key: &str) -> Op {
    read_op(key, ReadLevel::Linearizable)
}

pub(crate) fn local_get_op(key: &str) -> Op {
    read_op(key, ReadLevel::Local(Revision::ZERO))
}

fn read_op(key: &str, level: ReadLevel) -> Op {
    let path = Path::parse(key).unwrap();
    Op::Read { query: Query::Get { path }, level }
}

/// Extracts the value from the result of a `get`. Returns `None` if the key does not exist.
pub(crate) fn value_of(result: RequestResult<Response>) -> Option<Vec<u8>> {
    match result {
        RequestResult::Done { response: Response::KeyValue(found), .. } => {
            found.map(|found| found.value.unwrap().to_vec())
        }
        other => panic!("reading ended as {other:?}"),
    }
}

/// A client connection that sends and receives raw bytes.
pub(crate) struct RawClient {
    pub(crate) stream: TcpStream,
    unread: Vec<u8>,
}

impl RawClient {
    pub(crate) fn connect(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(STEP_TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(STEP_TIMEOUT)).unwrap();
        Self { stream, unread: Vec::new() }
    }

    pub(crate) fn send(&mut self, id: u64, op: Op) {
        self.stream.write_all(&encode_request(id, op)).unwrap();
    }

    pub(crate) fn receive(&mut self) -> ClientReply {
        loop {
            let limit = frame::MAX_REPLY_BODY;
            if let Some(found) = frame::parse(&self.unread, frame::Kind::Reply, limit).unwrap() {
                let reply = client::decode_reply(&found).unwrap();
                let size = found.encoded_len();
                self.unread.drain(..size);
                return reply;
            }
            let mut chunk = vec![0; 64 << 10];
            let count = self.stream.read(&mut chunk).unwrap();
            assert_ne!(count, 0, "the server closed the connection");
            self.unread.extend_from_slice(&chunk[..count]);
        }
    }

    pub(crate) fn call(&mut self, id: u64, op: Op) -> RequestResult<Response> {
        self.send(id, op);
        let reply = self.receive();
        assert_eq!(reply.id, id);
        reply.result
    }
}

pub(crate) fn encode_request(id: u64, op: Op) -> Vec<u8> {
    let mut bytes = Vec::new();
    let timeout_ms = u32::try_from(STEP_TIMEOUT.as_millis()).unwrap();
    client::encode_request(&ClientRequest { id, timeout_ms, op }, &mut bytes);
    bytes
}

/// Sends bytes to a port, and waits until the server closes the connection. Returns the server's
/// reply.
pub(crate) fn send_until_closed(to: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(to).unwrap();
    stream.set_read_timeout(Some(STEP_TIMEOUT)).unwrap();
    // Ignore errors, because the server may close the connection before it has read all bytes.
    let _ = stream.write_all(bytes);
    let mut rest = Vec::new();
    if let Err(error) = stream.read_to_end(&mut rest) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
    rest
}

/// The memory usage of this process, which also runs the nodes. See [`rerun_test_in_own_process`].
pub(crate) fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = statm.split(' ').nth(1).unwrap().parse().unwrap();
    pages * 4096
}

/// Runs the current test again in a process of its own, so that other tests do not count towards
/// its memory. Returns true once it has passed there. In that process, returns false.
pub(crate) fn rerun_test_in_own_process() -> bool {
    const OWN_PROCESS_ENV_VAR: &str = "ZABKEEPER_TEST_ALONE";
    if std::env::var_os(OWN_PROCESS_ENV_VAR).is_some() {
        return false;
    }
    let thread = std::thread::current();
    let test_name = thread.name().unwrap();
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    command.args(["--include-ignored", "--exact", test_name]);
    let output = command.env(OWN_PROCESS_ENV_VAR, "1").output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains(" 1 passed"), "{report}");
    true
}
