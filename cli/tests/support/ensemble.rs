//! An ensemble of real processes, which tests can kill, pause, reconfigure and restart.

use super::addresses::{Addresses, Port};
use super::node::TestNode;
use crate::cli_support::{
    BUILT, RunOutput, TEST_TIMEOUT, run_with_input, to_run_output, wait_until, wait_within,
    zabkeeper_command,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;
use zabkeeper_client::{Client, Operations, Options, RoleStatus, Status, Tls};
use zabkeeper_tree::api;

pub(crate) struct TestEnsembleBuilder {
    node_count: usize,
    recorded_addresses: Option<Vec<Addresses>>,
    program: PathBuf,
    patches: Vec<Value>,
    ports: Vec<Port>,
    tls_mode: Option<&'static str>,
}

impl TestEnsembleBuilder {
    pub(crate) fn nodes(self, node_count: usize) -> Self {
        Self { node_count, ..self }
    }

    /// Uses the addresses in 127.83.`network`.0/24, which recorded logs contain.
    pub(crate) fn recorded_nodes(self, network: u8, count: u8) -> Self {
        let hosts = (1..=count).map(|number| [127, 83, network, number].into());
        Self { recorded_addresses: Some(hosts.map(Addresses::recorded).collect()), ..self }
    }

    pub(crate) fn program(self, program: impl Into<PathBuf>) -> Self {
        Self { program: program.into(), ..self }
    }

    /// See [`TestNode::configure`].
    pub(crate) fn config(mut self, patch: Value) -> Self {
        self.patches.push(patch);
        self
    }

    /// For tests that wait for a timeout of the nodes, or that check that none expires.
    pub(crate) fn default_timeouts(self) -> Self {
        self.config(json!({"Timeouts": null}))
    }

    /// Nodes that write checkpoints often, and keep only the newest segment of their journal.
    pub(crate) fn forgetful(self) -> Self {
        let limits = json!({"CheckpointEntries": 10, "RetainEntries": 1, "JournalBytes": 0});
        self.config(json!({"Limits": limits}))
    }

    pub(crate) fn port(mut self, port: Port) -> Self {
        self.ports.push(port);
        self
    }

    /// Issues certificates. With the mode `require`, commands and clients act as `admin`.
    pub(crate) fn tls(self, mode: &'static str) -> Self {
        Self { tls_mode: Some(mode), ..self }
    }

    /// Writes the configurations, but starts no node.
    pub(crate) fn build(mut self) -> TestEnsemble {
        let addresses = self.recorded_addresses.take().unwrap_or_else(|| {
            let mut reserved: Vec<_> = (0..self.node_count).map(|_| Addresses::reserve()).collect();
            // The order of the election addresses determines the ids.
            reserved.sort_by_key(|addresses| addresses.base_port);
            reserved
        });
        let dir = tempfile::tempdir().expect("a temporary directory");
        let members = (0..addresses.len()).collect();
        let mut ensemble = TestEnsemble { nodes: Vec::new(), members, template: self, dir };
        for addresses in addresses {
            ensemble.push_node(addresses);
        }
        for node in ensemble.members() {
            ensemble.set_peers(node, ensemble.count());
        }
        ensemble
    }

    /// Starts all nodes, waits until they serve, and writes the key `started`.
    pub(crate) fn start(self) -> TestEnsemble {
        let mut ensemble = self.build();
        ensemble.start_all();
        ensemble.wait_until_serving();
        let started = api::Path::parse("started").expect("a key");
        ensemble.client().set(&started, b"".as_slice().into()).expect("a write works");
        ensemble
    }
}

/// The node with the index 0 is n1.
pub(crate) struct TestEnsemble {
    nodes: Vec<TestNode>,
    /// The nodes that clients use. The others have not joined yet, or were removed.
    pub(crate) members: BTreeSet<usize>,
    template: TestEnsembleBuilder,
    dir: TempDir,
}

impl TestEnsemble {
    /// By default, three nodes of this build.
    pub(crate) fn builder() -> TestEnsembleBuilder {
        TestEnsembleBuilder {
            node_count: 3,
            recorded_addresses: None,
            program: BUILT.into(),
            patches: Vec::new(),
            ports: Vec::new(),
            tls_mode: None,
        }
    }

    pub(crate) fn start() -> Self {
        Self::builder().start()
    }

    fn push_node(&mut self, addresses: Addresses) -> usize {
        let mut node = TestNode::at(addresses);
        node.program.clone_from(&self.template.program);
        self.template.patches.iter().for_each(|patch| node.configure(patch.clone()));
        self.template.ports.iter().for_each(|port| node.open_port(*port));
        let index = self.count();
        self.nodes.push(node);
        if let Some(mode) = self.template.tls_mode {
            self.set_tls_mode(index, mode);
            self[index].credentials = (mode == "require").then(|| self.tls_dir("admin"));
        }
        index
    }

    /// Configures another node like the first ones, but with `Join`. Returns its index.
    pub(crate) fn add_node(&mut self) -> usize {
        let node = self.push_node(Addresses::reserve());
        self.set_join(node);
        node
    }

    /// Lists the first `count` nodes in the `Peer` of a node.
    pub(crate) fn set_peers(&mut self, node: usize, count: usize) {
        let others = (0..count).filter(|other| *other != node);
        let peers: Value = others.map(|other| self[other].addresses.peer()).collect();
        self[node].configure(json!({"Peer": peers}));
    }

    /// Lists all other nodes in the `Join` of a node.
    pub(crate) fn set_join(&mut self, node: usize) {
        let others = (0..self.count()).filter(|other| *other != node);
        let endpoints: Value = others.map(|other| self.endpoint(other)).collect();
        self[node].configure(json!({"Join": endpoints}));
    }

    /// Issues the certificates that are missing. A running node with TLS reloads its mode.
    pub(crate) fn set_tls_mode(&mut self, node: usize, mode: &str) {
        let dir = self.tls_dir(&format!("n{}", node + 1));
        if !dir.exists() {
            self.create_authority();
            self.certs(&["node", "--out", dir.to_str().expect("a path in UTF-8")]);
        }
        let [ca, cert, key] = ["ca.crt", "node.crt", "node.key"].map(|name| dir.join(name));
        let tls = json!({"Ca": ca, "Cert": cert, "Key": key, "Mode": mode, "ReloadMs": 50});
        self[node].configure(json!({"Tls": tls}));
    }

    /// Creates the CA and the certificate of `admin`, unless they exist.
    pub(crate) fn create_authority(&self) {
        if !self.tls_dir("admin").exists() {
            self.certs(&["init"]);
            self.certs(&["client", "admin"]);
        }
    }

    /// Runs a subcommand of `certs` in [`Self::dir`].
    pub(crate) fn certs(&self, args: &[&str]) {
        let dir = self.dir().to_str().expect("a path in UTF-8");
        let mut command = zabkeeper_command(&[&["certs"], args, &["--dir", dir]].concat());
        command.env("ZABKEEPER_ENDPOINTS", self.endpoint(0));
        command.env("ZABKEEPER_TLS", self.tls_dir("admin"));
        let output = to_run_output(&run_with_input(&mut command, b""));
        assert_eq!(output.exit_code, 0, "{args:?}: {output:#?}");
    }

    /// The directory that contains `authority/` and `certs/`.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The TLS directory of a node such as `n1`, or of a user.
    pub(crate) fn tls_dir(&self, name: &str) -> PathBuf {
        self.dir().join("certs").join(name)
    }

    pub(crate) fn tls(&self, user: &str) -> Tls {
        Tls::from_dir(self.tls_dir(user)).expect("credentials")
    }

    pub(crate) fn count(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn nodes_mut(&mut self) -> &mut [TestNode] {
        &mut self.nodes
    }

    pub(crate) fn members(&self) -> Vec<usize> {
        self.members.iter().copied().collect()
    }

    /// The members other than `node`.
    pub(crate) fn others(&self, node: usize) -> Vec<usize> {
        self.members.iter().copied().filter(|other| *other != node).collect()
    }

    fn running_members(&self) -> impl Iterator<Item = usize> {
        self.members.iter().copied().filter(|node| self[*node].is_running())
    }

    /// Starts the members with their existing data, and waits for their `ready` lines.
    pub(crate) fn start_all(&mut self) {
        self.members().into_iter().for_each(|node| self[node].spawn());
        self.members().into_iter().for_each(|node| drop(self[node].wait_until_ready()));
    }

    pub(crate) fn stop_all(&mut self) {
        self.nodes.iter_mut().for_each(TestNode::stop);
    }

    pub(crate) fn kill_all(&mut self) {
        self.nodes.iter_mut().for_each(TestNode::kill);
    }

    pub(crate) fn kill(&mut self, node: usize) {
        self[node].kill();
    }

    pub(crate) fn restart(&mut self, node: usize) {
        self[node].restart();
    }

    pub(crate) fn endpoint(&self, node: usize) -> String {
        self[node].endpoint.clone()
    }

    pub(crate) fn endpoints(&self) -> String {
        self.endpoints_of(&self.members())
    }

    pub(crate) fn endpoints_of(&self, nodes: &[usize]) -> String {
        nodes.iter().map(|node| self.endpoint(*node)).collect::<Vec<_>>().join(",")
    }

    /// Runs a client command against all members.
    pub(crate) fn run(&self, args: &[&str]) -> RunOutput {
        let mut command = self[0].command(args);
        to_run_output(&run_with_input(command.env("ZABKEEPER_ENDPOINTS", self.endpoints()), b""))
    }

    /// Runs a command that must succeed, and returns its stdout.
    #[track_caller]
    pub(crate) fn succeed(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert_eq!(output.exit_code, 0, "{args:?}: {output:#?}");
        output.stdout
    }

    pub(crate) fn client_options(&self) -> Options {
        self[0].client_options(&self.endpoints())
    }

    pub(crate) fn client(&self) -> Client {
        self.client_of(&self.members())
    }

    /// Returns a client that tries these nodes in this order.
    pub(crate) fn client_of(&self, nodes: &[usize]) -> Client {
        Client::open(self[0].client_options(&self.endpoints_of(nodes))).expect("a client")
    }

    pub(crate) fn client_with_timeout(&self, nodes: &[usize], timeout: Duration) -> Client {
        let options = self[0].client_options(&self.endpoints_of(nodes));
        Client::open(options.timeout(timeout)).expect("a client")
    }

    /// Waits until a running member is an established leader, and returns its index.
    pub(crate) fn leader(&self) -> usize {
        let leading = RoleStatus::Leading { established: true };
        let mut leader = None;
        wait_until("a leader is established", || {
            leader = self.running_members().find(|node| self[*node].status().role == leading);
            leader.is_some()
        });
        leader.expect("found")
    }

    pub(crate) fn wait_until_serving(&self) {
        self.running_members().for_each(|node| self[node].wait_until_serving());
    }

    /// Waits until the running members have the same state.
    pub(crate) fn wait_until_converged(&self) {
        self.converge_within(TEST_TIMEOUT);
    }

    /// Like [`Self::wait_until_converged`], for a copy that needs many seconds of CPU time.
    pub(crate) fn converge_within(&self, limit: Duration) {
        // A node applies entries before its own disk has them, and many tests kill it next.
        let state = |status: Status| {
            (status.durable >= status.applied).then_some((status.applied, status.digest))
        };
        wait_within(limit, "all nodes hold the same state, and have flushed it", || {
            let mut states = self.running_members().map(|node| state(self[node].status()));
            let first = states.next().expect("a node runs");
            first.is_some() && states.all(|other| other == first)
        });
    }
}

impl Index<usize> for TestEnsemble {
    type Output = TestNode;

    fn index(&self, node: usize) -> &TestNode {
        &self.nodes[node]
    }
}

impl IndexMut<usize> for TestEnsemble {
    fn index_mut(&mut self, node: usize) -> &mut TestNode {
        &mut self.nodes[node]
    }
}
