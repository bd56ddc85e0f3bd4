//! `zookeeper check` beside a process that looks like ZooKeeper.

use super::machine::{Machine, machines};
use super::way_back::write_log;
use crate::cli_support::{run_with_input, to_run_output, wrap_command, zabkeeper_command};
use crate::support::Port;
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::thread::{self, JoinHandle};
use zabkeeper_zookeeper::data_tree::{DataNode, DataTree, PersistedStat, RawAclEntry};
use zabkeeper_zookeeper::files::writer::{Txn, gzip, write_snapshot};

const MAIN_CLASS: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";

/// A shell with the command line of a server. It ends when its input is closed.
fn java_command(machine: &Machine, flags: &[&str]) -> Command {
    let mut command = Command::new("sh");
    command.arg0("java").args(["-s", "--"]).args(flags).args([MAIN_CLASS, "zoo.cfg"]);
    command.env("_JAVA_OPTIONS", "-Djute.maxbuffer=2000000").current_dir(machine.node.path(""));
    command.stdin(Stdio::piped());
    command
}

/// A process with a socket that listens on the client port.
struct Server {
    process: Child,
    socket: TcpStream,
    /// Closes each connection, so that `srvr` fails at once.
    acceptor: JoinHandle<()>,
}

impl Server {
    fn spawn(machine: &Machine, command: &mut Command) -> Self {
        let listener = TcpListener::bind(machine.node.addr(Port::ZooKeeper)).unwrap();
        let copy = || OwnedFd::from(listener.try_clone().unwrap());
        let (process, socket) = (command.stdout(copy()).spawn().unwrap(), copy().into());
        let acceptor = thread::spawn(move || while listener.accept().is_ok() {});
        Self { process, socket, acceptor }
    }

    fn stop(mut self) {
        self.socket.shutdown(Shutdown::Both).unwrap();
        self.acceptor.join().unwrap();
        self.process.wait().unwrap();
    }
}

fn spawn_java(machine: &Machine, flags: &[&str]) -> Server {
    Server::spawn(machine, &mut java_command(machine, flags))
}

fn check(machine: &Machine) -> Value {
    let output = machine.run(&["zookeeper", "check", "--output", "json"]);
    let report: Value = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!(output.exit_code == 0, report["obstacles"] == json!([]), "{output:#?}");
    report
}

#[track_caller]
fn assert_lists(list: &Value, parts: &[&str]) {
    assert!(parts.iter().all(|part| list.to_string().contains(part)), "{parts:?}: {list:#}");
}

#[test]
fn flags_of_the_running_server_are_needed_printed_or_listed() {
    let [mut machine] = machines();
    machine.add_data();
    machine.append("admin.enableServer=true");
    assert_lists(&check(&machine)["remarks"], &["no running ZooKeeper", "does not answer srvr"]);

    let flags =
        ["-Dzookeeper.skipACL=yes", "-Dreadonlymode.enabled=true", "-Dx.y=1", "-javaagent:a.jar"];
    let java = spawn_java(&machine, &flags);
    let report = check(&machine);
    assert_lists(&report["obstacles"], &["-Dzookeeper.skipACL", "-Djute.maxbuffer"]);
    let remarks = ["read-only", "-Dx.y", "a.jar", "not stat, srvr", "a copy of it is no backup"];
    assert_lists(&report["remarks"], &remarks);
    assert_lists(&report["remarks"], &["fewer figures", "pending_syncs", "isro"]);
    machine.flags = report["server_jvmflags"].as_str().map(str::to_owned);
    assert_eq!(check(&machine)["obstacles"], json!([]));
    java.stop();
}

#[test]
fn only_the_options_of_the_process_at_the_client_port_count() {
    let [machine] = machines();
    let mut client = java_command(&machine, &["-Dzookeeper.superUser=client"]).spawn().unwrap();
    let mut command = java_command(&machine, &["-cp", "a.jar", "-Dzookeeper.maxCnxns=7"]);
    command.arg("-Dzookeeper.skipACL=yes");
    command.env("JAVA_TOOL_OPTIONS", "-Dnote='not -Dzookeeper.skipACL=yes'");
    let server = Server::spawn(&machine, &mut command);
    let report = check(&machine);
    assert_eq!(report["pid"], server.process.id());
    assert_eq!(report["server_jvmflags"], "-Djute.maxbuffer=2000000 -Dzookeeper.maxCnxns=7");
    client.wait().unwrap();
    server.stop();
}

#[test]
fn file_of_options_is_an_obstacle_until_the_flags_are_stated() {
    for (argument, variable) in
        [("@options", ""), ("-XX:VMOptionsFile=options", ""), ("-Xmx1g", "@options")]
    {
        let [mut machine] = machines();
        machine.node.write("options", "# -Dzookeeper.skipACL=yes\n-Dzookeeper.superUser=root");
        let mut command = java_command(&machine, &[argument]);
        command.env_remove("_JAVA_OPTIONS").env("JDK_JAVA_OPTIONS", variable);
        let java = Server::spawn(&machine, &mut command);
        let report = check(&machine);
        assert_lists(&report["obstacles"], &["reads further flags from", "SERVER_JVMFLAGS"]);
        assert!(report["server_jvmflags"].is_null() && !report.to_string().contains("skipACL"));

        machine.flags = Some("-Dzookeeper.superUser=root".to_owned());
        let report = check(&machine);
        assert_eq!(report["obstacles"], json!([]));
        assert_lists(&report["remarks"], &["SERVER_JVMFLAGS was not verified"]);
        java.stop();
    }
}

#[test]
fn unknown_process_at_the_client_port_is_an_obstacle_until_the_flags_are_stated() {
    let [mut machine] = machines();
    let proxy = Server::spawn(&machine, java_command(&machine, &[]).arg0("proxy"));
    assert_lists(&check(&machine)["obstacles"], &["not a Java process", "SERVER_JVMFLAGS"]);
    machine.flags = Some(String::new());
    assert_eq!(check(&machine)["obstacles"], json!([]));
    proxy.stop();
}

#[test]
#[ignore = "needs time"]
fn conversion_is_skipped_if_it_may_not_fit_into_the_free_memory() {
    let [machine] = machines();
    let mut tree = DataTree::new();
    let stat = PersistedStat { czxid: 1, mzxid: 1, pzxid: 1, ..PersistedStat::default() };
    for path in (0..200).map(|index| format!("/{index}")).chain(["/".to_owned()]) {
        let acl = [RawAclEntry::open()].into();
        tree.insert_node(path, DataNode { data: Some(vec![7; 100_000]), acl, stat });
    }
    let snapshot = write_snapshot(&tree);
    fs::create_dir(machine.file("")).unwrap();
    write_log(&machine, 1, &Txn::CreateSession { timeout_ms: 1000 });
    let command =
        zabkeeper_command(&["zookeeper", "check", "-o", "json", &machine.node.config_file]);
    for (name, bytes) in [("snapshot.0.gz", gzip(&snapshot)), ("snapshot.0", snapshot)] {
        fs::write(machine.file(name), bytes).unwrap();
        let mut limited =
            wrap_command(&["sh", "-c", "ulimit -d 20480; exec \"$@\"", "sh"], &command);
        let output = to_run_output(&run_with_input(&mut limited, b""));
        assert_eq!(output.exit_code, 0, "{output:#?}");
        let report: Value = serde_json::from_str(&output.stdout).unwrap();
        assert!(report["conversion_skipped"] == true && report["data"].is_null(), "{report:#}");
        assert_lists(&report["remarks"], &["20 MiB of free memory", "was not verified"]);

        let report = check(&machine);
        assert!(
            report["conversion_skipped"] == false && report["obstacles"] == json!([]),
            "{report:#}"
        );
        assert_lists(&report["data"], &["201 znodes"]);
        fs::remove_file(machine.file(name)).unwrap();
    }
}

#[test]
fn node_does_not_begin_empty_in_another_directory_than_zookeepers() {
    let [machine] = machines();
    machine.append("dataDir=data-of-zookeeper");
    fs::create_dir(machine.node.path("data-of-zookeeper")).unwrap();
    let java = spawn_java(&machine, &[]);
    assert_lists(&check(&machine)["obstacles"], &["is not the directory that ZooKeeper knows"]);
    java.stop();
    machine.assert_start_fails("dataDir is relative");

    fs::create_dir_all(machine.node.path("Ã¤/version-2")).unwrap();
    machine.append(&format!("dataDir={}", machine.node.path("ä").display()));
    machine.assert_start_fails("as Latin-1");
}

#[test]
fn data_must_be_what_the_server_serves_and_must_fit() {
    let [machine] = machines();
    let listener = TcpListener::bind(machine.node.addr(Port::ZooKeeper)).unwrap();
    let server = thread::spawn(move || {
        for mut socket in listener.incoming().map(Result::unwrap).take(4) {
            socket.read_exact(&mut [0; 4]).unwrap();
            socket.write_all(b"Connections: 1\nZxid: 0x7f00000001\nNode count: 9\n").unwrap();
            socket.write_all(b"zk_watch_count\t9000000000000\n").unwrap();
        }
    });
    let report = check(&machine);
    assert_lists(&report["obstacles"], &["serves 9 znodes"]);
    assert_lists(&report["remarks"], &["has 9000000000000 watches"]);
    let mut tree = DataTree::new();
    let stat = PersistedStat { czxid: 1, mzxid: 1, pzxid: 1, ..PersistedStat::default() };
    for path in (0..1001).map(|index| format!("/{index}")).chain(["/".to_owned()]) {
        let acl = [RawAclEntry::open()].into();
        tree.insert_node(path, DataNode { data: None, acl, stat });
    }
    fs::create_dir(machine.file("")).unwrap();
    fs::write(machine.file("snapshot.0"), write_snapshot(&tree)).unwrap();
    write_log(&machine, 1, &Txn::CreateSession { timeout_ms: 1000 });
    machine.node.write("settings.json", r#"{"Limits": {"TreeKeys": 1000}}"#);
    assert_lists(&check(&machine)["obstacles"], &["serves 9 znodes", "Limits.TreeKeys"]);
    server.join().unwrap();
}

#[test]
fn obstacles_come_first_then_the_findings_and_general_advice_last() {
    let [machine] = machines();
    machine.add_data();
    machine.append("enforceQuota=true");
    let text = machine.run(&["zookeeper", "check"]).stdout;
    let parts = ["no quotas", "exists and watch events need READ", "without a whitelist"];
    assert!(text.starts_with("obstacle"), "{text}");
    assert!(parts.map(|part| text.find(part).expect(&text)).is_sorted(), "{text}");
}
