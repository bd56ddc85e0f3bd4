//! The machine of one ZooKeeper server.

use crate::cli_support::{
    RunOutput, TEST_TIMEOUT, run_with_input, to_run_output, wait_until, zabkeeper_command,
};
use crate::support::{Port, TestNode, own_host};
use crate::zookeeper::convert::copy_sample;
use serde_json::{Value, json};
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use zabkeeper_zookeeper::files::FENCE_NAME;

pub(crate) struct Machine {
    pub(crate) node: TestNode,
    pub(crate) flags: Option<String>,
}

/// Servers without data. The native ports of all lie in the first one's block of ports.
pub(crate) fn machines<const COUNT: usize>() -> [Machine; COUNT] {
    let new_machines = || [(); COUNT].map(|()| Machine { node: TestNode::new(), flags: None });
    let mut machines = new_machines();
    // The native port of a fifth server lies in the next block, which no other test may have.
    let base_port = |machine: &Machine| machine.node.addresses.base_port;
    while COUNT > 4 && base_port(&machines[1]) != base_port(&machines[0]) + 40 {
        machines = new_machines();
    }
    let lines: String = (1..).zip(&machines).map(|(id, machine)| machine.line(id) + "\n").collect();
    let (host, first_port) = (own_host(), machines[0].node.addresses.port(Port::Request));
    for (index, machine) in (0..).zip(&mut machines) {
        let node = &mut machine.node;
        node.endpoint = format!("{host}:{}", first_port + 10 * index);
        node.config_file = node.path("zoo.cfg").display().to_string();
        node.write("myid", &(index + 1).to_string());
        let (dir, port) = (node.path(""), node.addresses.port(Port::ZooKeeper));
        let text = format!(
            "dataDir={}\nclientPortAddress={host}\nclientPort={port}\nadmin.enableServer=false\n\
             extendedTypesEnabled=true\nzabkeeper.settings=settings.json\n\
             zabkeeper.requestPort={first_port}\n{lines}",
            dir.display()
        );
        node.write("zoo.cfg", &text);
        machine.set(json!({}));
    }
    machines
}

impl Machine {
    pub(crate) fn line(&self, id: usize) -> String {
        let election_port = self.node.addresses.port(Port::Election);
        format!("server.{id}={}:{election_port}", self.node.addr(Port::Message))
    }

    /// Appends to `zoo.cfg`, in which the last of equal keys wins.
    pub(crate) fn append(&self, lines: &str) {
        let text = fs::read_to_string(&self.node.config_file).unwrap();
        self.node.write("zoo.cfg", &format!("{text}{lines}\n"));
    }

    /// Replaces the lines `server.N` in `zoo.cfg`.
    pub(crate) fn set_lines(&self, lines: &[String]) {
        let text = fs::read_to_string(&self.node.config_file).unwrap();
        let settings = text.lines().filter(|line| !line.starts_with("server."));
        let all: Vec<_> = settings.chain(lines.iter().map(String::as_str)).collect();
        self.node.write("zoo.cfg", &(all.join("\n") + "\n"));
    }

    /// Replaces the file of `zabkeeper.settings`.
    pub(crate) fn set(&self, mut settings: Value) {
        settings["AdminAddr"] = self.node.admin_addr.as_str().into();
        settings["limits"] = json!({"FreeBytes": 0});
        settings["Timeouts"] = json!({"SyncMs": 10_000, "InitMs": 10_000, "DiskMs": 30_000});
        self.node.write("settings.json", &settings.to_string());
    }

    pub(crate) fn add_data(&self) {
        copy_sample("ensemble-snappy", "", &self.node.path(""));
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.node.path("version-2").join(name)
    }

    pub(crate) fn has_fence(&self) -> bool {
        self.file(FENCE_NAME).exists()
    }

    fn with_flags(&self, mut command: Command) -> Command {
        command.envs(self.flags.iter().map(|flags| ("SERVER_JVMFLAGS", flags)));
        command
    }

    pub(crate) fn spawn(&mut self) {
        let command = self.node.server_command(&["--config", &self.node.config_file]);
        self.node.spawn_command(self.with_flags(command));
    }

    /// Runs a command with `zoo.cfg` as its last argument.
    pub(crate) fn run(&self, args: &[&str]) -> RunOutput {
        let mut command = self.with_flags(zabkeeper_command(args));
        command.arg(&self.node.config_file).env("ZABKEEPER_TIMEOUT", "50s");
        to_run_output(&run_with_input(&mut command, b""))
    }

    #[track_caller]
    pub(crate) fn succeed(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert_eq!(output.exit_code, 0, "{output:#?}");
        output.stdout
    }

    #[track_caller]
    pub(crate) fn assert_start_fails(&self, message: &str) {
        let output = self.run(&["server", "--config"]);
        assert!(output.exit_code == 2 && output.stderr.contains(message), "{output:#?}");
    }

    /// `None` if the connection ends without a reply. A starting node first refuses connections,
    /// and it closes the open ones when it stops waiting for the other servers.
    pub(crate) fn try_word(&self, word: &str) -> Option<String> {
        let mut stream = TcpStream::connect(self.node.addr(Port::ZooKeeper)).ok()?;
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        stream.write_all(word.as_bytes()).ok()?;
        match io::read_to_string(stream) {
            Err(error) if error.kind() == ErrorKind::ConnectionReset => None,
            result => Some(result.unwrap()).filter(|reply| !reply.is_empty()),
        }
    }

    /// Returns the first reply to a four-letter word.
    pub(crate) fn word(&self, word: &str) -> String {
        let mut reply = None;
        wait_until("the ZooKeeper port answers", || {
            reply = self.try_word(word);
            reply.is_some()
        });
        reply.unwrap()
    }
}

/// Starts the stopped nodes, and waits until all serve, with this number of voters.
pub(crate) fn run_all(machines: &mut [Machine], voters: usize) {
    for machine in machines.iter_mut().filter(|machine| !machine.node.is_running()) {
        machine.spawn();
    }
    for machine in machines {
        machine.node.wait_until_ready();
        wait_until("all voters have been added", || {
            let status = machine.node.status();
            let is_final = status.membership.changes().running().is_none();
            status.role.is_serving() && is_final && status.membership.voters().count() == voters
        });
        machine.node.wait_until_flushed();
        assert!(machine.has_fence());
    }
}
