//! What the snapshot contains, and the data that ZooKeeper cannot take.

use super::machine::{LOG_DIR, Machine, SNAPSHOT_DIR, read_files};
use crate::cli_support::wait_until;
use crate::support::{Port, TestEnsemble, TestNode};
use crate::zookeeper_client::{ZkClient, send_word};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zabkeeper_client::kv;
use zabkeeper_tree::store::MAX_VALUE_BYTES;
use zabkeeper_zookeeper::client::CreateFlags;
use zabkeeper_zookeeper::data_tree::{DataNode, DataTree, Owner, session_password};
use zabkeeper_zookeeper::files;

fn sample_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../zookeeper/tests/data/standalone/version-2")
}

fn ordinary_nodes(tree: &DataTree) -> Vec<(&str, DataNode)> {
    tree.iter().filter(|(path, _)| !path.starts_with("/zookeeper")).collect()
}

fn start_with_long_sessions(passwords: &str) -> TestNode {
    let millis = 3_600_000;
    let port =
        json!({"SessionPasswords": passwords, "MinSessionMs": millis, "MaxSessionMs": millis});
    TestNode::new().with_port(Port::ZooKeeper).with(json!({"ZooKeeper": port})).start()
}

fn hold_lock(node: &TestNode) -> ZkClient {
    let addr = node.addr(Port::ZooKeeper);
    wait_until("the node serves", || send_word(&addr, "isro") == "rw");
    let mut client = ZkClient::connect(addr);
    client.create("/lock", b"", CreateFlags::Ephemeral);
    client
}

#[test]
fn repeated_round_trips_keep_every_field_and_raise_the_zxid() {
    let sample = read_files(&sample_dir());
    let (original, _) =
        files::load(&sample.names(), &sample, MAX_VALUE_BYTES, &mut |_| {}).unwrap();
    let node = TestNode::new();
    let machine = Machine::new(&node);
    machine.configure(1, "extendedTypesEnabled=true");
    let mut source = sample_dir();
    let mut last_zxid = original.last_zxid();
    for _ in 0..3 {
        let mut convert = node.command(&["zookeeper", "convert", "--force"]);
        let converted = machine.run(convert.arg(&source).arg("backup"));
        assert_eq!(converted.exit_code, 0, "{converted:#?}");
        node.restore(node.path("backup"));
        fs::write(machine.fence(), "").unwrap();
        assert_warns_only_about_old_files(&machine.revert(&[]).stderr);
        let tree = machine.reverted_tree();
        assert_eq!(ordinary_nodes(&tree), ordinary_nodes(&original));
        assert!(tree.sessions().eq(original.sessions()));
        assert_eq!(tree.node("/zookeeper/config"), original.node("/zookeeper/config"));
        assert!(tree.node("/zookeeper/quota").is_some());
        assert!(tree.last_zxid() >> 32 > last_zxid >> 32);
        last_zxid = tree.last_zxid();
        source = machine.path("zoo.cfg");
    }
}

#[test]
fn all_obstacles_are_reported_at_once_and_each_has_a_remedy() {
    let mut ensemble = TestEnsemble::builder().nodes(1).tls("require").start();
    let client = kv::Client::open(ensemble.client_options()).unwrap();
    for key in ["a/😀/below", "a/\u{e000}", "a/valid"] {
        client.set(key, "").unwrap();
    }
    client.set("large", vec![1; MAX_VALUE_BYTES]).unwrap();
    client.set_with_ttl("lease", "", Duration::from_millis(1 << 41)).unwrap();
    drop(client);
    ensemble.succeed(&["access", "on"]);
    ensemble.stop_all();
    let machine = Machine::new(&ensemble[0]);
    let texts = [
        "/a/😀; omit it with --skip-invalid",
        "/lease; add extendedTypesEnabled=true",
        "-Djute.maxbuffer=1056768",
        "--drop-roles",
        "5 obstacles",
    ];
    machine.assert_only_prints(&[], 2, &texts);
    machine.assert_only_prints(&["--output", "new"], 2, &texts);

    let flags = ["--skip-invalid", "--drop-roles"];
    machine.configure(1, "extendedTypesEnabled=true\njute.maxbuffer=2000000");
    machine.assert_only_prints(&flags, 2, &["1 obstacle;", "/large"]);
    let output = machine.run(machine.command(&flags).env("JVMFLAGS", "-Djute.maxbuffer=1056768"));
    assert!(output.exit_code == 0 && output.stderr.contains("/a/😀 is omitted"), "{output:#?}");
    let tree = machine.reverted_tree();
    let paths: Vec<&str> = ordinary_nodes(&tree).iter().map(|(path, _)| *path).collect();
    assert_eq!(paths, ["/", "/a", "/a/valid", "/large", "/lease", "/started"]);
    let stat = |path| tree.node(path).unwrap().stat;
    assert_eq!(stat("/").raw_cversion, 4, "/zookeeper does not count");
    assert_eq!((stat("/a").raw_cversion, stat("/a").pzxid), (3, tree.last_zxid()));
    assert_eq!(stat("/lease").owner, Owner::Ttl((1 << 40) - 1));
}

#[test]
fn sessions_that_cannot_be_resumed_keep_their_locks_and_are_counted() {
    let mut node = start_with_long_sessions("random");
    let _holder = hold_lock(&node);
    let native = kv::Client::open(node.client_options(&node.endpoint)).unwrap();
    // A release would wait for the killed node.
    std::mem::forget((native.register("native", "").unwrap(), native));
    node.kill();
    let machine = Machine::new(&node);
    let output = machine.revert(&[]);
    assert!(output.stderr.contains("warning: 2 sessions with a native"), "{output:#?}");
    let tree = machine.reverted_tree();
    let owners = ["/lock", "/native"].map(|path| tree.node(path).unwrap().stat.owner);
    assert!(tree.sessions().map(|session| Owner::Session(session.id)).eq(owners));
}

#[test]
fn a_session_with_zookeepers_password_survives_unless_it_comes_from_a_backup() {
    let mut node = start_with_long_sessions("zookeeper").with_port(Port::Admin).start();
    let holder = hold_lock(&node);
    let id = holder.session.session_id;
    assert_eq!(holder.session.password, session_password(id));
    let backup = node.path("backup");
    node.succeed(&["backup", backup.to_str().unwrap(), "--config", &node.config_file]);
    node.kill();
    let machine = Machine::new(&node);
    assert_warns_only_about_old_files(&machine.revert(&[]).stderr);
    let tree = machine.reverted_tree();
    assert_eq!(tree.node("/lock").unwrap().stat.owner, Owner::Session(id));
    assert!(tree.last_zxid() > holder.last_zxid);

    node.restore(backup);
    fs::write(machine.fence(), "").unwrap();
    assert!(machine.revert(&[]).stderr.contains("omits 1 session from before a restore"));
    let tree = machine.reverted_tree();
    assert_eq!((tree.sessions().len(), tree.node("/lock")), (0, None));
}

#[test]
fn a_sequence_number_beyond_31_bits_causes_a_warning() {
    let mut node = TestNode::new().start();
    node.succeed(&["set", "jobs/job-5000000000", ""]);
    node.succeed(&["add", "jobs/job-", "", "--numbered"]);
    node.stop();
    Machine::new(&node).assert_only_prints(&["--dry-run"], 0, &["below /jobs, exceed"]);
}

#[test]
fn later_writes_of_zookeeper_are_not_replaced() {
    let mut node = TestNode::new().start();
    node.stop();
    let machine = Machine::new(&node);
    fs::copy(sample_dir().join("log.82"), machine.path(LOG_DIR).join("log.82")).unwrap();
    machine.assert_only_prints(&[], 2, &["which the node lacks"]);
}

#[test]
fn logs_are_replaced_only_behind_a_fence_which_may_be_in_either_directory() {
    let node = TestNode::new();
    let machine = Machine::new(&node);
    machine.configure(1, "extendedTypesEnabled=true");
    machine.run(node.command(&["zookeeper", "convert"]).arg(sample_dir()).arg("backup"));
    node.restore(node.path("backup"));
    fs::copy(sample_dir().join("log.82"), machine.path(LOG_DIR).join("log.82")).unwrap();
    fs::remove_file(machine.fence()).unwrap();
    machine.assert_only_prints(&[], 2, &["may have run since the move"]);
    fs::write(machine.path(SNAPSHOT_DIR).join(files::FENCE_NAME), "").unwrap();
    machine.revert(&[]);
    assert!(machine.reverted_tree().node("/early").is_some());
}

/// These machines have no files of ZooKeeper, from which `revert` could learn its ACLs and release.
fn assert_warns_only_about_old_files(stderr: &str) {
    let mut warnings = stderr.lines().filter(|line| line.contains("warning"));
    let is_expected =
        |line: &str| line.contains("no readable files") || line.contains("ZooKeeper 3.4 would");
    assert!(warnings.all(is_expected), "{stderr}");
}
