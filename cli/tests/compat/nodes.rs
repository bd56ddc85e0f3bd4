//! Ensembles whose nodes run this build or a released version of the program.

use crate::cli_support::{
    RunOutput, TEST_TIMEOUT, TestProcess, run_with_input, send_signal, to_run_output, wait_until,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::time::Duration;
use tempfile::TempDir;
use zabkeeper_runtime_mio::certs::{Authority, Validity};
use zabkeeper_runtime_mio::client::{Client, ClientOptions};

pub(crate) const BUILT: &str = env!("CARGO_BIN_EXE_zabkeeper");

/// The program of a release. `.ci/release` builds these programs.
pub(crate) fn released(version: &str) -> PathBuf {
    let dir = std::env::var_os("ZABKEEPER_RELEASES");
    let dir = dir.expect("ZABKEEPER_RELEASES is not set: run this test with .ci/release");
    let program = PathBuf::from(dir).join(format!("zabkeeper-{version}"));
    assert!(program.is_file(), "{} does not exist", program.display());
    program
}

/// The first port of each node. It is below the range from which the system assigns ports.
const PORT: u16 = 4301;

/// A loopback address that only this process uses. Its last 24 bits consist of the process id,
/// which has at most 22 bits, and two bits of `block`.
fn own_host(block: u8) -> Ipv4Addr {
    let [_, high, middle, low] = process::id().to_be_bytes();
    Ipv4Addr::new(127, block | high, middle, low)
}

/// A loopback address of this process that no node of [`Addresses`] uses.
pub(crate) fn spare_host() -> Ipv4Addr {
    own_host(192)
}

/// The addresses of an ensemble's nodes.
#[derive(Debug)]
pub(crate) struct Addresses {
    hosts: Vec<(Ipv4Addr, u16)>,
    /// A listener that reserves the addresses, so that no other test run uses them.
    _lock: Option<TcpListener>,
}

impl Addresses {
    /// Returns the address of a node that forms an ensemble alone. Such a node can start at a
    /// different address than the one in its recorded log, so each test can use its own address.
    pub(crate) fn of_one(test: u16) -> Self {
        Self { hosts: vec![(own_host(128), PORT + 10 * test)], _lock: None }
    }

    /// Returns addresses for nodes without recorded data. Each test must pass its own number.
    pub(crate) fn private(test: u16, count: u16) -> Self {
        let first_port = |node| PORT + 100 * test + 10 * node;
        Self {
            hosts: (0..count).map(|node| (own_host(64), first_port(node))).collect(),
            _lock: None,
        }
    }

    /// Returns the addresses of nodes in 127.83.`network`.0/24. They are fixed, because the
    /// recorded logs contain them. Waits until no other test uses them.
    pub(crate) fn fixed(network: u8, count: u8) -> Self {
        let host = |number| Ipv4Addr::new(127, 83, network, number);
        let mut lock = None;
        wait_until("no other test run uses the addresses in the logs", || {
            lock = TcpListener::bind((host(0), PORT)).ok();
            lock.is_some()
        });
        Self { hosts: (1..=count).map(|number| (host(number), PORT)).collect(), _lock: lock }
    }

    fn at(&self, node: usize, port: u16) -> String {
        let (host, first) = self.hosts[node];
        format!("{host}:{}", first + port)
    }

    fn peer(&self, node: usize) -> Value {
        json!({"ElectionAddr": self.at(node, 0), "MessageAddr": self.at(node, 1)})
    }
}

/// How the configuration of a node names the other nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Bootstrap {
    /// `Peer` lists this many nodes, beginning with the first.
    Peers(usize),
    /// `Join` lists all other nodes.
    Join,
    /// Like `Join`, with the option `--learner`.
    Learner,
}

/// An ensemble of real processes, which are killed when this value is dropped.
pub(crate) struct Ensemble {
    program: PathBuf,
    addresses: Addresses,
    /// The section `Limits` of the configuration.
    limits: Value,
    bootstraps: Vec<Bootstrap>,
    /// The nodes that must serve clients. The others have not joined yet, or were removed.
    members: BTreeSet<usize>,
    has_admin_ports: bool,
    has_zookeeper_ports: bool,
    /// The section `Tls` of the configuration, for nodes that run this build.
    tls: Option<Value>,
    dir: TempDir,
    nodes: Vec<Option<TestProcess>>,
}

impl Ensemble {
    /// Prepares an ensemble whose nodes run `program`, but does not start them.
    pub(crate) fn new(program: impl Into<PathBuf>, addresses: Addresses) -> Self {
        let count = addresses.hosts.len();
        let dir = tempfile::tempdir().expect("a temporary directory");
        // Disables the limit for free disk space, because the disk of the test machine may be
        // almost full.
        let limits = json!({"FreeBytes": 0});
        Self {
            program: program.into(),
            addresses,
            limits,
            bootstraps: vec![Bootstrap::Peers(count); count],
            members: (0..count).collect(),
            has_admin_ports: false,
            has_zookeeper_ports: false,
            tls: None,
            dir,
            nodes: (0..count).map(|_| None).collect(),
        }
    }

    pub(crate) fn set_bootstraps(&mut self, bootstraps: &[Bootstrap]) {
        assert_eq!(bootstraps.len(), self.count());
        self.bootstraps = bootstraps.to_vec();
    }

    pub(crate) fn set_members(&mut self, members: &[usize]) {
        self.members = members.iter().copied().collect();
    }

    pub(crate) fn members(&self) -> Vec<usize> {
        self.members.iter().copied().collect()
    }

    /// Opens the admin port of nodes that are started later. Release 0.1.0 has no admin port.
    pub(crate) fn enable_admin_ports(&mut self) {
        self.has_admin_ports = true;
    }

    /// Opens the ZooKeeper port of nodes that are started later, which 0.2.0 does not have.
    pub(crate) fn enable_zookeeper_ports(&mut self) {
        self.has_zookeeper_ports = true;
    }

    /// Gives the mode `allow` to nodes that are started later with this build.
    pub(crate) fn allow_tls(&mut self) {
        let dir = self.dir.path().join("certs");
        let authority = Authority::create("main").expect("a CA");
        let credentials = authority.issue_node(&["localhost"], Validity::node());
        credentials.and_then(|it| it.write(&dir)).expect("a certificate");
        let [ca, cert, key] = ["ca.crt", "node.crt", "node.key"].map(|name| dir.join(name));
        self.tls = Some(json!({"Ca": ca, "Cert": cert, "Key": key, "Mode": "allow"}));
    }

    pub(crate) fn zookeeper_addr(&self, node: usize) -> String {
        self.addresses.at(node, 4)
    }

    /// Changes the program for nodes and commands that are started later.
    pub(crate) fn change_program(&mut self, program: impl Into<PathBuf>) {
        self.program = program.into();
    }

    /// Changes a limit for nodes that are started later.
    pub(crate) fn limit(&mut self, name: &str, value: u64) {
        self.limits[name] = value.into();
    }

    pub(crate) fn count(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn data(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("n{}", node + 1))
    }

    /// The text that a node has written to its log file.
    pub(crate) fn log(&self, node: usize) -> String {
        fs::read_to_string(self.file(node, "log")).expect("the log can be read")
    }

    fn file(&self, node: usize, ending: &str) -> PathBuf {
        self.data(node).with_extension(ending)
    }

    /// Starts a node with its existing data, and waits until it is ready.
    pub(crate) fn start(&mut self, node: usize) {
        let process = self.launch(node);
        process.wait_for_line(|line| line.starts_with("ready "));
        self.nodes[node] = Some(process);
    }

    /// Starts a process with the data of a node, without waiting until it is ready.
    pub(crate) fn launch(&self, node: usize) -> TestProcess {
        let log = File::options().append(true).create(true).open(self.file(node, "log"));
        let mut command = Command::new(&self.program);
        command.arg("server").arg("--config").arg(self.write_config(node));
        command.args(["--watch-stdin", "--log", "info"]);
        if self.bootstraps[node] == Bootstrap::Learner {
            command.arg("--learner");
        }
        TestProcess::start(command.stderr(log.expect("the log opens")))
    }

    fn write_config(&self, node: usize) -> PathBuf {
        let mut host = self.addresses.peer(node);
        host["RequestAddr"] = self.endpoint(node).into();
        let mut config = json!({"Host": host, "DataDir": self.data(node), "Limits": self.limits});
        let others = |count| (0..count).filter(move |other| *other != node);
        match self.bootstraps[node] {
            Bootstrap::Peers(count) => {
                config["Peer"] = others(count).map(|other| self.addresses.peer(other)).collect();
            }
            Bootstrap::Join | Bootstrap::Learner => {
                config["Join"] = others(self.count()).map(|other| self.endpoint(other)).collect();
            }
        }
        if self.has_admin_ports {
            config["AdminAddr"] = self.addresses.at(node, 3).into();
        }
        if self.has_zookeeper_ports {
            config["ZooKeeperAddr"] = self.zookeeper_addr(node).into();
        }
        if let Some(tls) = &self.tls
            && self.program == Path::new(BUILT)
        {
            config["Tls"] = tls.clone();
        }
        let file = self.file(node, "json");
        fs::write(&file, config.to_string()).expect("the configuration is written");
        file
    }

    pub(crate) fn start_all(&mut self) {
        self.members().into_iter().for_each(|node| self.start(node));
    }

    /// Starts a new node, and makes it a member with a command such as `member add`, to which the
    /// node's address is appended. A learner needs no command.
    pub(crate) fn join(&mut self, node: usize, program: &Path, command: &[&str]) {
        let client_program = std::mem::replace(&mut self.program, program.to_owned());
        let process = self.launch(node);
        self.program = client_program;
        let endpoint = self.endpoint(node);
        if !command.is_empty() {
            wait_until("the new node listens", || TcpStream::connect(&endpoint).is_ok());
            self.json(&self.endpoints(), &[command, &[&endpoint]].concat());
        }
        process.wait_for_line(|line| line.starts_with("ready "));
        self.nodes[node] = Some(process);
        self.members.insert(node);
    }

    /// Waits until a node that was removed from the ensemble has exited.
    pub(crate) fn expect_removal(&mut self, node: usize) {
        let mut process = self.nodes[node].take().expect("the node runs");
        assert_eq!(process.wait_for_exit(), Some(8), "{}", self.log(node));
        self.members.remove(&node);
    }

    /// Saves a backup from the admin port of a node.
    pub(crate) fn backup(&self, node: usize, file: &Path) {
        let mut command = Command::new(&self.program);
        command.arg("backup").arg(file).arg("--admin").arg(self.addresses.at(node, 3));
        let ran = to_run_output(&run_with_input(&mut command, b""));
        assert_eq!(ran.exit_code, 0, "{ran:#?}");
    }

    /// Creates the data directory of a node from a backup.
    pub(crate) fn restore(&self, node: usize, file: &Path) {
        let mut command = Command::new(&self.program);
        command.arg("restore").arg(file).arg("--config").arg(self.write_config(node));
        let ran = to_run_output(&run_with_input(&mut command, b""));
        assert_eq!(ran.exit_code, 0, "{ran:#?}");
    }

    /// Kills a node with SIGKILL, and waits until it has ended.
    pub(crate) fn kill(&mut self, node: usize) {
        self.nodes[node] = None;
    }

    pub(crate) fn pause(&self, node: usize) {
        send_signal(self.nodes[node].as_ref().expect("the node runs").child.id(), "STOP");
    }

    /// Stops a node cleanly, if it is running.
    pub(crate) fn stop(&mut self, node: usize) {
        if let Some(mut process) = self.nodes[node].take() {
            drop(process.child.stdin.take());
            assert_eq!(process.wait_for_exit(), Some(0), "a clean stop");
        }
    }

    pub(crate) fn stop_all(&mut self) {
        (0..self.count()).for_each(|node| self.stop(node));
    }

    pub(crate) fn endpoint(&self, node: usize) -> String {
        self.addresses.at(node, 2)
    }

    pub(crate) fn endpoints(&self) -> String {
        let all: Vec<String> = self.members.iter().map(|node| self.endpoint(*node)).collect();
        all.join(",")
    }

    /// Runs a client command against these endpoints.
    pub(crate) fn run(&self, endpoints: &str, args: &[&str]) -> RunOutput {
        let mut command = Command::new(&self.program);
        command.args(args).args(["--endpoints", endpoints, "--output", "json"]);
        to_run_output(&run_with_input(&mut command, b""))
    }

    /// Runs a client command, which must succeed, and returns its JSON output.
    pub(crate) fn json(&self, endpoints: &str, args: &[&str]) -> Vec<Value> {
        let ran = self.run(endpoints, args);
        assert_eq!(ran.exit_code, 0, "{args:?}: {ran:#?}");
        ran.stdout.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    pub(crate) fn client(&self) -> Client {
        self.client_of(&self.endpoints(), TEST_TIMEOUT)
    }

    pub(crate) fn client_of(&self, endpoints: &str, timeout: Duration) -> Client {
        let endpoints = endpoints.split(',').map(str::to_owned).collect();
        let options = ClientOptions { timeout, ..ClientOptions::new(endpoints) };
        Client::connect(options).expect("endpoints are well-formed")
    }

    /// Waits until all nodes serve clients and have the same state, and returns their status.
    pub(crate) fn settled(&self) -> Vec<Value> {
        let mut nodes = Vec::new();
        wait_until("all nodes serve and have applied the same", || {
            let ran = self.run(&self.endpoints(), &["status"]);
            let status: Value = serde_json::from_str(&ran.stdout).expect("JSON");
            nodes = status["nodes"].as_array().expect("nodes").clone();
            let applied = &nodes[0]["applied"];
            nodes.len() == self.members.len()
                && nodes.iter().all(|it| it["serving"] == true && it["applied"] == *applied)
        });
        nodes
    }

    /// The index of the leader.
    pub(crate) fn leader(&self) -> usize {
        let nodes = self.settled();
        let leader = nodes.iter().find(|node| node["role"] == "leading");
        let address = &leader.expect("a settled ensemble has a leader")["address"];
        (0..self.count()).find(|node| *address == self.endpoint(*node)).expect("a known address")
    }
}

/// The newest file of the journal.
pub(crate) fn newest_segment(data: &Path) -> PathBuf {
    let files = fs::read_dir(data).expect("a data directory").map_while(Result::ok);
    let files = files.map(|entry| entry.path());
    let journal = |path: &PathBuf| path.to_string_lossy().contains("/journal-");
    files.filter(journal).max().expect("a journal")
}
