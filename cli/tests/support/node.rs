//! A node with its addresses, its configuration file, its data and its log.

use super::addresses::{Addresses, Port};
use super::http::{Http, http_get};
use crate::cli_support::{
    BUILT, RunOutput, TEST_TIMEOUT, TestProcess, program_command, run_with_input, to_run_output,
    wait_until,
};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use tempfile::TempDir;
use zabkeeper_client::{Client, Operations, Options, RoleStatus, Status, Tls};

/// The process is killed, and its files are deleted, when this value is dropped.
pub(crate) struct TestNode {
    process: Option<TestProcess>,
    pub(crate) addresses: Addresses,
    pub(crate) endpoint: String,
    pub(crate) admin_addr: String,
    pub(crate) config_file: String,
    /// The program of the next start, and of commands.
    pub(crate) program: PathBuf,
    /// The TLS directory of commands and clients.
    pub(crate) credentials: Option<PathBuf>,
    server_options: Vec<String>,
    config: Value,
    dir: TempDir,
}

impl TestNode {
    /// Configures a node that forms an ensemble alone, but does not start it.
    pub(crate) fn new() -> Self {
        Self::at(Addresses::reserve())
    }

    pub(crate) fn at(addresses: Addresses) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = json!({
            "Peer": [],
            "DataDir": "data",
            // The disk of the test machine may be almost full.
            "Limits": {"FreeBytes": 0},
            // A busy machine must not cause elections.
            "Timeouts": {"SyncMs": 10_000, "InitMs": 10_000, "DiskMs": 30_000},
        });
        let mut node = Self {
            process: None,
            addresses: addresses.clone(),
            endpoint: String::new(),
            admin_addr: String::new(),
            config_file: dir.path().join("node.json").display().to_string(),
            program: BUILT.into(),
            credentials: None,
            server_options: Vec::new(),
            config,
            dir,
        };
        node.move_to(addresses);
        node
    }

    /// Gives the node other addresses for its next start.
    pub(crate) fn move_to(&mut self, addresses: Addresses) {
        self.endpoint = addresses.get(Port::Request);
        self.admin_addr = addresses.get(Port::Admin);
        let mut host = addresses.peer();
        host["RequestAddr"] = self.endpoint.as_str().into();
        self.addresses = addresses;
        self.configure(json!({"Host": host}));
    }

    /// Changes the configuration file with a JSON merge patch, in which `null` removes a field.
    /// `Join` and `Peer` replace each other.
    pub(crate) fn configure(&mut self, patch: Value) {
        for (field, replaced) in [("Join", "Peer"), ("Peer", "Join")] {
            if patch.get(field).is_some() {
                merge(&mut self.config, json!({replaced: null}));
            }
        }
        merge(&mut self.config, patch);
        self.write("node.json", &self.config.to_string());
    }

    /// Opens the admin port or a ZooKeeper port at the next start.
    pub(crate) fn open_port(&mut self, port: Port) {
        let addr = self.addr(port);
        self.configure(match port {
            Port::Admin => json!({"AdminAddr": addr}),
            Port::ZooKeeper => json!({"ZooKeeperAddr": addr}),
            Port::ZooKeeperTls => json!({"ZooKeeper": {"Tls": {"Addr": addr}}}),
            Port::Election | Port::Message | Port::Request => panic!("{port:?} is always open"),
        });
    }

    /// Adds options of `server` to all later starts.
    pub(crate) fn add_options(&mut self, options: &[&str]) {
        self.server_options.extend(options.iter().map(ToString::to_string));
    }

    pub(crate) fn with(mut self, patch: Value) -> Self {
        self.configure(patch);
        self
    }

    pub(crate) fn with_port(mut self, port: Port) -> Self {
        self.open_port(port);
        self
    }

    /// Starts the node, and waits until it serves clients.
    pub(crate) fn start(mut self) -> Self {
        self.restart();
        self.wait_until_serving();
        self
    }

    pub(crate) fn addr(&self, port: Port) -> String {
        self.addresses.get(port)
    }

    /// A file beside the configuration file.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.path("data")
    }

    /// The newest file of the journal.
    pub(crate) fn newest_segment(&self) -> PathBuf {
        let entries = fs::read_dir(self.data_dir()).expect("a data directory");
        let files = entries.map(|entry| entry.expect("an entry").path());
        files.filter(|path| path.to_string_lossy().contains("/journal-")).max().expect("a journal")
    }

    /// The total size of the journal's files whose names begin with `prefix`.
    pub(crate) fn segment_bytes(&self, prefix: &str) -> u64 {
        let entries = fs::read_dir(self.data_dir()).expect("a data directory").flatten();
        let files = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
        files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
    }

    /// Replaces a file in one step, because the node may read it at any time.
    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.path("staged"), text).expect("the file is written");
        fs::rename(self.path("staged"), self.path(name)).expect("the file is replaced");
    }

    /// Creates the data directory from a backup.
    pub(crate) fn restore(&self, backup: impl AsRef<Path>) {
        let backup = backup.as_ref().to_str().expect("a path in UTF-8");
        self.succeed(&["restore", backup, "--config", &self.config_file]);
    }

    pub(crate) fn server_command(&self, args: &[&str]) -> Command {
        let mut command = program_command(&self.program, &["server", "--watch-stdin"]);
        command.args(["--log", "info"]).args(args).args(&self.server_options);
        command
    }

    /// Starts the process with the configuration file, without waiting for it.
    pub(crate) fn spawn(&mut self) {
        self.spawn_command(self.server_command(&["--config", &self.config_file]));
    }

    /// Starts the node in its own directory, with this C code as a library in `LD_PRELOAD`.
    pub(crate) fn spawn_preloaded(&mut self, source: &str) {
        self.spawn_command(self.preloaded_command(source));
    }

    pub(crate) fn preloaded_command(&self, source: &str) -> Command {
        self.write("preload.c", source);
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o", "preload.so", "preload.c"]);
        assert!(compiler.current_dir(self.path("")).status().expect("a C compiler").success());
        let mut server = self.server_command(&["--config", &self.config_file]);
        server.env("LD_PRELOAD", self.path("preload.so")).current_dir(self.path(""));
        server
    }

    /// Like [`Self::spawn`], but with `--join` instead of the configuration file.
    pub(crate) fn spawn_joining(&mut self, join: &str) {
        let mut command = self.server_command(&["--join", join, "--address", &self.endpoint]);
        command.arg("--data-dir").arg(self.data_dir());
        self.spawn_command(command);
    }

    pub(crate) fn spawn_command(&mut self, mut command: Command) {
        // Otherwise, the new process could find its ports still in use.
        self.kill();
        let log = File::options().append(true).create(true).open(self.path("log"));
        self.process = Some(TestProcess::start(command.stderr(log.expect("the log opens"))));
    }

    /// Stops the node if it runs, and starts it. Returns its `ready` line.
    pub(crate) fn restart(&mut self) -> String {
        self.stop();
        self.spawn();
        self.wait_until_ready()
    }

    /// Starts a node that is expected to end by itself.
    pub(crate) fn run_until_exit(&self) -> RunOutput {
        let mut command = program_command(&self.program, &["server", "--config"]);
        to_run_output(&run_with_input(command.arg(&self.config_file), b""))
    }

    /// Waits for the `ready` line, and returns it. The node need not have a leader yet.
    pub(crate) fn wait_until_ready(&self) -> String {
        self.process().wait_for_line(|line| line.starts_with("ready "))
    }

    /// Uses the admin port if there is one, because its probe needs no credentials.
    pub(crate) fn wait_until_serving(&self) {
        wait_until("the node serves", || match self.config.get("AdminAddr") {
            Some(_) => self
                .http()
                .send("GET", "/readyz", b"")
                .is_ok_and(|connection| connection.finish().is_ok_and(|reply| reply.status == 200)),
            None => self.status().role.is_serving(),
        });
    }

    /// A node can answer before its own disk has a write, so a kill could lose that write there.
    pub(crate) fn wait_until_flushed(&self) {
        let applied = self.status().applied;
        wait_until("the journal has the applied entries", || self.status().durable >= applied);
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub(crate) fn process(&self) -> &TestProcess {
        self.process.as_ref().expect("the node runs")
    }

    pub(crate) fn pause(&self) {
        self.process().signal("STOP");
    }

    pub(crate) fn resume(&self) {
        self.process().signal("CONT");
    }

    /// Kills the node with SIGKILL, and waits until it has ended.
    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    /// Stops the node cleanly, if it runs.
    pub(crate) fn stop(&mut self) {
        if let Some(process) = &mut self.process {
            drop(process.child.stdin.take());
            assert_eq!(self.wait_for_exit(), Some(0), "a clean stop");
        }
    }

    pub(crate) fn wait_for_exit(&mut self) -> Option<i32> {
        self.process.take().expect("the node runs").wait_for_exit()
    }

    /// The log of all starts.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    /// Waits for a line that contains all `parts`.
    pub(crate) fn wait_for_log(&self, parts: &[&str]) {
        let has_parts = |line: &str| parts.iter().all(|part| line.contains(part));
        wait_until(&format!("the log has {parts:?}"), || self.log().lines().any(has_parts));
    }

    /// A client command for this node.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = program_command(&self.program, args);
        command.env("ZABKEEPER_ENDPOINTS", &self.endpoint).env("ZABKEEPER_TIMEOUT", "50s");
        command.envs(self.credentials.iter().map(|dir| ("ZABKEEPER_TLS", dir)));
        command
    }

    pub(crate) fn run(&self, args: &[&str]) -> RunOutput {
        to_run_output(&run_with_input(&mut self.command(args), b""))
    }

    /// Runs a client command with the credentials in `tls_dir`.
    pub(crate) fn run_as(&self, tls_dir: impl AsRef<Path>, args: &[&str]) -> RunOutput {
        let mut command = self.command(args);
        to_run_output(&run_with_input(command.env("ZABKEEPER_TLS", tls_dir.as_ref()), b""))
    }

    /// Runs a command that must succeed, and returns its stdout.
    #[track_caller]
    pub(crate) fn succeed(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert_eq!(output.exit_code, 0, "{args:?}: {output:#?}");
        output.stdout
    }

    /// Options for a client with this node's credentials, which tries `endpoints` in their order.
    pub(crate) fn client_options(&self, endpoints: &str) -> Options {
        let options = Options::new(endpoints).expect("endpoints").in_order().timeout(TEST_TIMEOUT);
        match &self.credentials {
            Some(dir) => options.tls(Tls::from_dir(dir).expect("credentials")),
            None => options,
        }
    }

    pub(crate) fn status(&self) -> Status {
        let mut client = Client::open(self.client_options(&self.endpoint)).expect("a client");
        client.status().expect("the node answers")
    }

    pub(crate) fn http(&self) -> Http {
        Http::new(&self.admin_addr)
    }

    /// Like [`Self::http`], with the token in the data directory.
    pub(crate) fn http_as_owner(&self) -> Http {
        self.http().with_token(&read_node_token(&self.data_dir()))
    }

    /// The value of a metric, whose name lacks `zabkeeper_`. Waits for the event loop, because the
    /// gauges are missing if it does not answer in time.
    pub(crate) fn metric(&self, name: &str) -> u64 {
        let mut page = String::new();
        wait_until("the node answers", || {
            page = http_get(&self.admin_addr, "/metrics").1;
            page.lines().any(|line| line == "zabkeeper_up 1")
        });
        let prefix = format!("zabkeeper_{name} ");
        let value = page.lines().find_map(|line| line.strip_prefix(&prefix));
        value.unwrap_or_else(|| panic!("no {name} in {page}")).parse().expect("an integer")
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("log of {}:\n{}", self.endpoint, self.log());
        }
    }
}

/// Applies a JSON merge patch, as RFC 7386 defines it.
fn merge(target: &mut Value, patch: Value) {
    let Value::Object(fields) = patch else {
        *target = patch;
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, value) in fields {
        if value.is_null() {
            target.as_object_mut().expect("an object").remove(&name);
        } else {
            merge(&mut target[name], value);
        }
    }
}

/// Kills these nodes. The leader comes last, or the survivors could begin to follow one of them.
pub(crate) fn kill_leader_last<'a>(nodes: impl IntoIterator<Item = &'a mut TestNode>) {
    let mut nodes: Vec<&mut TestNode> = nodes.into_iter().collect();
    nodes.sort_by_cached_key(|node| matches!(node.status().role, RoleStatus::Leading { .. }));
    nodes.into_iter().for_each(TestNode::kill);
}

/// The token that a node without `AdminTokenFile` has written at its start.
pub(crate) fn read_node_token(data_dir: &Path) -> String {
    let text = fs::read_to_string(data_dir.join("undelete-token")).expect("the node's token");
    text.trim().to_owned()
}
