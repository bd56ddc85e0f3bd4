//! Real nodes, each with its own TLS settings.

use crate::admin_port::http_get;
use crate::cli_support::{
    RunOutput, TEST_TIMEOUT, TestProcess, run, wait_until, zabkeeper_command,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use std::{process, thread};
use tempfile::TempDir;
use zabkeeper_client::{Client, Operations, Options, RoleStatus, Status, Tls};
use zabkeeper_core::api::Path;
use zabkeeper_runtime_mio::certs::{Authority, Validity};

/// The nodes that form the ensemble. A node with a higher id joins it.
pub(super) const FOUNDERS: [u32; 3] = [1, 2, 3];
const PORTS_PER_NODE: u16 = 4;

pub(super) struct Nodes {
    pub(super) authority: Authority,
    nodes: BTreeMap<u32, Node>,
    dir: TempDir,
}

struct Node {
    first_port: u16,
    /// `None` for a node without TLS.
    mode: Option<&'static str>,
    process: Option<TestProcess>,
}

fn reserve_ports() -> u16 {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(9_000);
    NEXT_PORT.fetch_add(PORTS_PER_NODE, Ordering::Relaxed)
}

/// A loopback address that only this process uses, so that the ports of a stopped node stay free.
pub(super) fn own_host() -> Ipv4Addr {
    let [_, high, middle, low] = process::id().to_be_bytes();
    Ipv4Addr::new(127, 128 | high, middle, low)
}

impl Nodes {
    /// Starts the founders, and waits until all of them serve.
    pub(super) fn start(mode: Option<&'static str>) -> Self {
        let authority = Authority::create("main").unwrap();
        let mut nodes =
            Self { authority, nodes: BTreeMap::new(), dir: tempfile::tempdir().unwrap() };
        FOUNDERS.into_iter().for_each(|id| nodes.add(id, mode));
        nodes.issue_certificates();
        FOUNDERS.into_iter().for_each(|id| nodes.spawn(id, &[]));
        nodes.wait_until_serving(&FOUNDERS);
        nodes
    }

    pub(super) fn add(&mut self, id: u32, mode: Option<&'static str>) {
        self.nodes.insert(id, Node { first_port: reserve_ports(), mode, process: None });
    }

    pub(super) fn issue_certificates(&self) {
        let node = self.authority.issue_node(&["127.0.0.1"], Validity::node()).unwrap();
        node.write(&self.path("node")).unwrap();
        let admin = self.authority.issue_client("admin", Validity::client()).unwrap();
        admin.write(&self.path("admin")).unwrap();
    }

    /// `node` and `admin` are the directories with certificates.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Replaces a file in one step, because running nodes may read it at any time.
    pub(super) fn replace_file(&self, name: &str, text: &str) {
        fs::write(self.path("staged"), text).unwrap();
        fs::rename(self.path("staged"), self.path(name)).unwrap();
    }

    fn addr(&self, id: u32, offset: u16) -> SocketAddr {
        (own_host(), self.nodes[&id].first_port + offset).into()
    }

    pub(super) fn election_addr(&self, id: u32) -> SocketAddr {
        self.addr(id, 0)
    }

    pub(super) fn message_addr(&self, id: u32) -> SocketAddr {
        self.addr(id, 1)
    }

    pub(super) fn endpoint(&self, id: u32) -> String {
        self.addr(id, 2).to_string()
    }

    fn node_mut(&mut self, id: u32) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    fn write_config(&self, id: u32) {
        let addresses = |id| json!({"ElectionAddr": self.election_addr(id), "MessageAddr": self.message_addr(id)});
        let mut config = json!({
            "Host": addresses(id),
            "AdminAddr": self.addr(id, 3),
            "DataDir": format!("n{id}"),
            "Limits": {"FreeBytes": 0},
            // A busy machine must not cause elections.
            "Timeouts": {"SyncMs": 10_000, "InitMs": 10_000, "DiskMs": 30_000},
        });
        config["Host"]["RequestAddr"] = self.endpoint(id).into();
        if FOUNDERS.contains(&id) {
            config["Peer"] = others(id).into_iter().map(addresses).collect::<Value>();
        } else {
            config["Join"] = json!(FOUNDERS.map(|founder| self.endpoint(founder)));
        }
        if let Some(mode) = self.nodes[&id].mode {
            config["Tls"] = json!({
                "Ca": "node/ca.crt",
                "Cert": "node/node.crt",
                "Key": "node/node.key",
                "Mode": mode,
                "ReloadMs": 50,
            });
        }
        self.replace_file(&format!("n{id}.json"), &config.to_string());
    }

    /// Starts a node, without waiting for it.
    pub(super) fn spawn(&mut self, id: u32, args: &[&str]) {
        self.write_config(id);
        let log = File::options().append(true).create(true).open(self.path(&format!("n{id}.log")));
        let mut command = zabkeeper_command(&["server", "--watch-stdin", "--log", "info"]);
        command.arg("--config").arg(self.path(&format!("n{id}.json"))).args(args);
        self.node_mut(id).process = Some(TestProcess::start(command.stderr(log.unwrap())));
    }

    /// Kills a node with SIGKILL.
    pub(super) fn kill(&mut self, id: u32) {
        self.node_mut(id).process = None;
    }

    pub(super) fn wait_for_exit(&mut self, id: u32) -> Option<i32> {
        self.node_mut(id).process.as_mut().unwrap().wait_for_exit()
    }

    /// Gives a stopped node new ports.
    pub(super) fn move_node(&mut self, id: u32) {
        self.node_mut(id).first_port = reserve_ports();
    }

    /// Changes the configuration file, which a running node with TLS reloads.
    pub(super) fn set_mode(&mut self, id: u32, mode: &'static str) {
        self.node_mut(id).mode = Some(mode);
        self.write_config(id);
    }

    fn client(&self, id: u32, timeout: Duration) -> Client {
        let mut options = Options::from_endpoints(vec![self.endpoint(id)]).timeout(timeout);
        if self.nodes[&id].mode == Some("require") {
            options = options.tls(Tls::from_dir(self.path("admin")).unwrap());
        }
        Client::open(options).unwrap()
    }

    pub(super) fn status(&self, id: u32) -> Status {
        self.client(id, TEST_TIMEOUT).status().unwrap()
    }

    /// Waits until a write through each of these nodes has succeeded.
    pub(super) fn wait_until_serving(&self, ids: &[u32]) {
        for id in ids {
            wait_until(&format!("n{id} serves"), || {
                let mut client = self.client(*id, Duration::from_secs(2));
                client.set(&Path::parse("key").unwrap(), b"value".as_slice().into()).is_ok()
            });
        }
    }

    /// Runs a command as `admin`. It must succeed.
    pub(super) fn run(&self, id: u32, args: &[&str]) -> RunOutput {
        let (endpoint, admin) = (self.endpoint(id), self.path("admin"));
        let mut args = [args, &["--endpoints", &endpoint, "--timeout", "60s"]].concat();
        if self.nodes[&id].mode == Some("require") {
            args.extend(["--tls", admin.to_str().unwrap()]);
        }
        let output = run(&args);
        assert_eq!(output.exit_code, 0, "{args:?}: {output:#?}");
        output
    }

    /// Waits until one of these nodes leads, and returns it.
    pub(super) fn leader(&self, ids: &[u32]) -> u32 {
        let mut leader = None;
        wait_until("a node leads", || {
            let leading = RoleStatus::Leading { established: true };
            leader = ids.iter().copied().find(|id| self.status(*id).role == leading);
            leader.is_some()
        });
        leader.unwrap()
    }

    /// Makes a founder the leader.
    pub(super) fn move_leader(&self, id: u32) {
        self.run(id, &["leader", "move", &format!("n{id}")]);
        self.wait_until_serving(&FOUNDERS);
        assert_eq!(self.status(id).role, RoleStatus::Leading { established: true });
    }

    /// The value of a metric, whose name lacks `zabkeeper_`.
    pub(super) fn metric(&self, id: u32, name: &str) -> u64 {
        let (_, page) = http_get(&self.addr(id, 3).to_string(), "/metrics");
        let prefix = format!("zabkeeper_{name} ");
        let value = page.lines().find_map(|line| line.strip_prefix(&prefix));
        value.unwrap_or_else(|| panic!("no {name} in {page}")).parse().unwrap()
    }

    /// Runs `action`, and waits until it has increased a metric.
    pub(super) fn expect_count(&self, id: u32, name: &str, action: impl FnOnce()) {
        let before = self.metric(id, name);
        action();
        wait_until(&format!("{name} of n{id} grows"), || self.metric(id, name) > before);
    }

    fn log(&self, id: u32) -> String {
        fs::read_to_string(self.path(&format!("n{id}.log"))).unwrap_or_default()
    }

    /// Waits for a line with all of these parts.
    pub(super) fn wait_for_log(&self, id: u32, parts: &[&str]) {
        wait_until(&format!("n{id} logs {parts:?}"), || {
            self.log(id).lines().any(|line| parts.iter().all(|part| line.contains(part)))
        });
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if thread::panicking() {
            self.nodes.keys().for_each(|id| eprintln!("log of n{id}:\n{}", self.log(*id)));
        }
    }
}

/// The founders other than `id`.
pub(super) fn others(id: u32) -> Vec<u32> {
    FOUNDERS.into_iter().filter(|other| *other != id).collect()
}
