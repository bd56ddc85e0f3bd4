//! `zookeeper check` beside a process that looks like ZooKeeper.

use super::machine::{Machine, machines};
use super::way_back::write_log;
use crate::support::Port;
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::thread;
use zabkeeper_zookeeper::data_tree::{DataNode, DataTree, PersistedStat, RawAclEntry};
use zabkeeper_zookeeper::files::writer::{Txn, write_snapshot};

/// A shell with the command line of a server. It ends when its input is closed.
fn spawn_java(machine: &Machine, flags: &[&str]) -> Child {
    let mut command = Command::new("sh");
    command.arg0("java").args(["-c", "read line"]).args(flags).stdin(Stdio::piped());
    command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg("zoo.cfg");
    command.env("_JAVA_OPTIONS", "-Djute.maxbuffer=2000000").current_dir(machine.node.path(""));
    command.spawn().unwrap()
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
    let mut java = spawn_java(&machine, &flags);
    let report = check(&machine);
    assert_lists(&report["obstacles"], &["-Dzookeeper.skipACL", "-Djute.maxbuffer"]);
    let remarks = ["read-only", "-Dx.y", "a.jar", "not stat, srvr", "a copy of it is no backup"];
    assert_lists(&report["remarks"], &remarks);
    assert_lists(&report["remarks"], &["fewer figures", "pending_syncs", "isro"]);
    machine.flags = report["server_jvmflags"].as_str().map(str::to_owned);
    assert_eq!(check(&machine)["obstacles"], json!([]));
    java.wait().unwrap();
}

#[test]
fn node_does_not_begin_empty_in_another_directory_than_zookeepers() {
    let [machine] = machines();
    machine.append("dataDir=data-of-zookeeper");
    fs::create_dir(machine.node.path("data-of-zookeeper")).unwrap();
    let mut java = spawn_java(&machine, &[]);
    assert_lists(&check(&machine)["obstacles"], &["is not the directory that ZooKeeper knows"]);
    java.wait().unwrap();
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
        for mut socket in listener.incoming().map(Result::unwrap).take(2) {
            socket.read_exact(&mut [0; 4]).unwrap();
            socket.write_all(b"Connections: 1\nZxid: 0x7f00000001\nNode count: 9\n").unwrap();
        }
    });
    assert_lists(&check(&machine)["obstacles"], &["serves 9 znodes"]);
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
