//! `zookeeper convert`, with data directories that ZooKeeper has written.

use crate::backup::make_fifo;
use crate::cli_support::{RunOutput, run, wait_until};
use crate::support::{Port, TestNode};
use crate::zookeeper_client::{ZkClient, create_request, send_word};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::thread;
use zabkeeper_tree::api::{Permissions, ZkError, ZkStat};
use zabkeeper_zookeeper::client::{AclItem, ConnectRequest, CreateFlags, Request, Response};
use zabkeeper_zookeeper::data_tree::{
    DataNode, DataTree, PersistedStat, RawAclEntry, Session, session_password,
};
use zabkeeper_zookeeper::files::writer::write_snapshot;

const SUPER_CREDENTIALS: &str = "root:password";

fn sample_dir(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../zookeeper/tests/data").join(name)
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn convert(args: &[&str]) -> RunOutput {
    run(&[&["zookeeper", "convert"], args].concat())
}

fn convert_to_json(args: &[&str]) -> Value {
    let output = convert(&[args, &["--output", "json"]].concat());
    assert_eq!(output.exit_code, 0, "{output:#?}");
    serde_json::from_str(&output.stdout).unwrap()
}

#[track_caller]
fn assert_refused(args: &[&str], message: &str) {
    let output = convert(args);
    assert!(output.exit_code == 2 && output.stderr.contains(message), "{output:#?}");
}

/// Copies the files of a sample whose names begin with `prefix` to `dir/version-2`.
pub(super) fn copy_sample(name: &str, prefix: &str, dir: &Path) {
    fs::create_dir_all(dir.join("version-2")).unwrap();
    for entry in fs::read_dir(sample_dir(name).join("version-2")).unwrap().map(Result::unwrap) {
        if entry.file_name().to_str().unwrap().starts_with(prefix) {
            let copy = dir.join("version-2").join(entry.file_name());
            fs::write(copy, fs::read(entry.path()).unwrap()).unwrap();
        }
    }
}

/// The only node of an ensemble that was restored from a backup.
struct RestoredNode {
    node: TestNode,
    addr: String,
}

impl RestoredNode {
    fn start(backup: &Path) -> Self {
        let mut node = TestNode::new().with_port(Port::Admin).with_port(Port::ZooKeeper);
        node.configure(json!({"ZooKeeper": {"SuperDigestFile": "super"}}));
        node.write("super", &zabkeeper_zookeeper::digest_id(SUPER_CREDENTIALS.as_bytes()));
        node.restore(backup);
        node.restart();
        let addr = node.addr(Port::ZooKeeper);
        wait_until("the node serves", || send_word(&addr, "isro") == "rw");
        Self { node, addr }
    }

    /// `None` if the node reports that the session has expired.
    fn resume(&self, session_id: i64, last_zxid_seen: i64) -> Option<ZkClient> {
        let password = session_password(session_id).to_vec();
        let request =
            ConnectRequest { session_id, password, last_zxid_seen, ..ConnectRequest::new(40_000) };
        let client = ZkClient::handshake(&self.addr, &request).unwrap();
        (client.session.session_id == session_id).then_some(client)
    }
}

fn stat_json(stat: &ZkStat) -> Value {
    json!({
        "czxid": stat.czxid, "mzxid": stat.mzxid, "pzxid": stat.pzxid,
        "ctime": stat.ctime, "mtime": stat.mtime,
        "version": stat.version, "cversion": stat.cversion, "aversion": stat.aversion,
        "ephemeralOwner": stat.ephemeral_owner,
        "dataLength": stat.data_length, "numChildren": stat.num_children,
    })
}

fn assert_node_equals(client: &mut ZkClient, expected: &Value) {
    let path = expected["path"].as_str().unwrap();
    let get = Request::GetData { path: path.into(), watch: false };
    let Response::Data(data, stat) = client.call(&get) else { panic!("{path}") };
    assert_eq!(json!(data.map(|data| STANDARD.encode(data))), expected["data"], "{path}");
    assert_eq!(stat_json(&stat), expected["stat"], "{path}");
    let Response::Acl(acl, _) = client.call(&Request::GetAcl { path: path.into() }) else {
        panic!("{path}")
    };
    let to_json =
        |it: &AclItem| json!({"perms": it.permissions.0, "scheme": it.scheme, "id": it.id});
    assert_eq!(acl.iter().map(to_json).collect::<Value>(), expected["acl"], "{path}");
}

/// Converts and restores a sample, and compares it with its listed content.
fn check_sample(name: &str, dir: &Path) -> (RestoredNode, Value) {
    let expected = fs::read(sample_dir(name).join("expected.json")).unwrap();
    let expected: Value = serde_json::from_slice(&expected).unwrap();
    let mut nodes = expected["nodes"].as_array().unwrap().clone();
    nodes.retain(|node| !node["path"].as_str().unwrap().starts_with("/zookeeper"));
    let count = |kind: &str| nodes.iter().filter(|node| node["kind"] == kind).count();
    let backup = dir.join("converted.zkb");
    let summary = convert_to_json(&[text(&sample_dir(name)), text(&backup)]);
    assert_eq!(summary["last_zxid"], expected["lastZxid"]);
    assert_eq!(summary["kept"]["znodes"], nodes.len());
    assert_eq!(summary["kept"]["sessions"], expected["sessions"].as_array().unwrap().len());

    let listed = run(&["inspect", text(&backup), "--values", "--output", "json"]).stdout;
    for (kind, field, owner) in [
        ("ephemeral", "ephemeral_znodes", "\"session\":"),
        ("container", "containers", "\"container\":"),
        ("ttl", "ttl_znodes", "\"time_to_live_ms\":100000000000"),
    ] {
        assert_eq!(summary["kept"][field], count(kind));
        assert_eq!(listed.matches(owner).count(), count(kind), "{kind}");
    }

    let node = RestoredNode::start(&backup);
    let session_id = expected["sessions"][0]["id"].as_i64().unwrap();
    let mut client = node.resume(session_id, expected["lastZxid"].as_i64().unwrap()).unwrap();
    client.call(&Request::Auth { scheme: "digest".into(), credentials: SUPER_CREDENTIALS.into() });
    for expected in &nodes {
        assert_node_equals(&mut client, expected);
    }
    let create = create_request("/early/queue/item-", b"", CreateFlags::PersistentSequential);
    assert_eq!(
        client.call(&create),
        Response::Created("/early/queue/item-0000000015".into(), None)
    );
    (node, expected)
}

#[test]
fn files_of_a_standalone_server_keep_every_field_and_their_sessions_for_one_restore() {
    let dir = tempfile::tempdir().unwrap();
    let (node, expected) = check_sample("standalone", dir.path());
    let [resumed, idle] = [0, 1].map(|index| expected["sessions"][index]["id"].as_i64().unwrap());
    let last_zxid = expected["lastZxid"].as_i64().unwrap();

    let backup = dir.path().join("ordinary.zkb");
    assert_eq!(run(&["backup", text(&backup), "--config", &node.node.config_file]).exit_code, 0);
    let restored = RestoredNode::start(&backup);
    assert!(restored.resume(resumed, last_zxid).is_none());
    assert!(restored.resume(idle, last_zxid).is_some());
    assert!(node.resume(idle, last_zxid + 1).is_none(), "this client has seen a lost write");
}

#[test]
fn compressed_files_of_an_ensemble_and_a_running_server_keep_every_field() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _) = check_sample("ensemble-snappy", dir.path());
    let [digest, copy] = ["digest", "copy.zkb"].map(|name| dir.path().join(name));
    fs::write(&digest, SUPER_CREDENTIALS).unwrap();
    let source = format!("{}/early", node.addr);
    let summary = convert_to_json(&[&source, text(&copy), "--digest-file", text(&digest)]);
    assert_eq!(summary["kept"]["sessions"], 0);
    let copied = RestoredNode::start(&copy);
    for path in ["/acl", "/data", "/queue"] {
        let args = [&source, &copied.addr, "--path", path, "--digest-file", text(&digest)];
        let compared = run(&[&["zookeeper", "compare"][..], &args].concat());
        assert_eq!(compared.exit_code, 0, "{compared:#?}");
    }
}

#[test]
fn the_newest_server_is_picked_and_may_have_its_logs_elsewhere() {
    let dir = tempfile::tempdir().unwrap();
    let [lagging, data, logs, zoo_cfg, file] =
        ["lagging", "data", "logs", "zoo.cfg", "out"].map(|name| dir.path().join(name));
    copy_sample("ensemble-snappy", "", &lagging);
    fs::remove_file(lagging.join("version-2/log.200000001")).unwrap();
    copy_sample("ensemble-snappy", "snapshot", &data);
    copy_sample("ensemble-snappy", "currentEpoch", &data);
    copy_sample("ensemble-snappy", "log", &logs);
    fs::write(&zoo_cfg, format!("dataDir={}\ndataLogDir={}\n", text(&data), text(&logs))).unwrap();
    let epoch_file = lagging.join("version-2/currentEpoch");
    let [lagging, data, logs, zoo_cfg, file] =
        [&lagging, &data, &logs, &zoo_cfg, &file].map(|it| text(it));

    assert_refused(&[data, "--log-dir", logs], "write SOURCE, and then FILE");
    assert_refused(&[data, file], "with --log-dir");
    assert_refused(&[data, file, "--log-dir", data], "with --log-dir");
    assert_refused(&[lagging, data, file, "--log-dir", logs], "once for each source");
    let summary = convert_to_json(&[lagging, "--log-dir", lagging, data, "--log-dir", logs, file]);
    assert_eq!(summary["source"], data);
    assert_eq!(summary["last_zxid"], 0x2_0000_0063_i64);

    assert_refused(&[zoo_cfg, file], "replace it with --force");
    fs::write(epoch_file, "3").unwrap();
    let output = convert(&[zoo_cfg, lagging, file, "--force"]);
    for line in [
        format!("server    {zoo_cfg}: epoch 2, last zxid 0x200000063\n"),
        format!("picked    {lagging}: "),
        format!("next      zabkeeper restore {file} "),
    ] {
        assert!(output.stdout.contains(&line), "{line}: {output:#?}");
    }
}

#[test]
fn a_directory_counts_as_one_server_only() {
    let dir = tempfile::tempdir().unwrap();
    let [data, other, zoo_cfg, file] =
        ["data", "other", "zoo.cfg", "out"].map(|name| dir.path().join(name));
    copy_sample("standalone", "", &data);
    copy_sample("standalone", "", &other);
    fs::write(&zoo_cfg, format!("dataDir={}/../data/version-2\n", text(&other))).unwrap();
    let [data, other, zoo_cfg, file] = [&data, &other, &zoo_cfg, &file].map(|it| text(it));
    assert_refused(&[data, other, zoo_cfg, file], "both use");
    assert_refused(&[data, other, file, "--log-dir", data, "--log-dir", data], "both use");
}

#[test]
fn unusable_files_are_skipped_only_if_their_epoch_is_outdated() {
    let dir = tempfile::tempdir().unwrap();
    let [intact, no_logs, renamed, file] =
        ["intact", "no-logs", "renamed", "out"].map(|name| dir.path().join(name));
    copy_sample("ensemble-snappy", "", &intact);
    fs::write(intact.join("version-2/log.100000001.gz"), "").unwrap();
    copy_sample("ensemble-snappy", "snapshot", &no_logs);
    copy_sample("ensemble-snappy", "", &renamed);
    let log = renamed.join("version-2/log.200000001");
    fs::rename(&log, log.with_extension("200000001.gz")).unwrap();
    assert_refused(&[text(&renamed), text(&file)], "renamed or compressed");
    for unusable in [no_logs, renamed] {
        let args = [text(&unusable), text(&intact), text(&file), "--force"];
        let epoch_file = unusable.join("version-2/currentEpoch");
        fs::write(&epoch_file, "2").unwrap();
        assert_refused(&args, "leave this server out");
        fs::write(&epoch_file, "1").unwrap();
        let summary = convert_to_json(&args);
        assert_eq!(summary["source"], text(&intact));
        for warning in ["epoch 1 is outdated", "log.100000001.gz, because"] {
            assert!(summary["warnings"].to_string().contains(warning), "{summary}");
        }
    }
}

#[test]
fn a_wrong_source_or_target_is_explained_and_nothing_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let [data, file, missing] = ["data", "out", "missing"].map(|name| dir.path().join(name));
    copy_sample("standalone", "", &data);
    let log = data.join("version-2/log.82");
    let mut damaged = fs::read(&log).unwrap();
    damaged[40] ^= 1;
    fs::write(&log, damaged).unwrap();
    let inside = data.join("../data/out");
    for (args, message) in [
        ([&*missing, &file], "as they are on this machine"),
        ([dir.path(), &file], "has no snapshots or logs"),
        ([&log, &file], "neither a directory nor a zoo.cfg"),
        ([&data, &inside], "is within a source"),
        ([&data, dir.path()], "the last argument is the backup"),
        ([&data, &file], "log.82"),
    ] {
        assert_refused(&args.map(text), message);
    }
    assert!(!file.exists() && !inside.exists());
}

#[test]
fn files_that_change_during_the_run_need_allow_changes() {
    let dir = tempfile::tempdir().unwrap();
    let [data, zoo_cfg, file] = ["data", "zoo.cfg", "out"].map(|name| dir.path().join(name));
    copy_sample("standalone", "", &data);
    // The command lists the first source, and then waits for the second, which is a pipe.
    make_fifo(&zoo_cfg);
    for (flag, exit_code) in [("--force", 1), ("--allow-changes", 0)] {
        let (pipe, log) = (zoo_cfg.clone(), data.join("version-2/log.82"));
        thread::spawn(move || {
            let mut pipe = File::options().write(true).open(pipe).unwrap();
            File::options().append(true).open(log).unwrap().write_all(&[0]).unwrap();
            writeln!(pipe, "dataDir={}", text(&sample_dir("standalone"))).unwrap();
        });
        let output = convert(&[text(&data), text(&zoo_cfg), text(&file), flag]);
        assert_eq!((output.exit_code, file.exists()), (exit_code, exit_code == 0), "{output:#?}");
        let report = if exit_code == 0 { &output.stdout } else { &output.stderr };
        assert!(report.contains("log.82 has changed meanwhile"), "{output:#?}");
    }
}

/// Writes a data directory with an empty log, and a snapshot with these nodes below the root.
fn write_data_dir(dir: &Path, mut tree: DataTree, nodes: &[(String, RawAclEntry)]) {
    let mut insert = |path: &str, zxid, entry: &RawAclEntry| {
        let stat = PersistedStat { czxid: zxid, mzxid: zxid, pzxid: zxid, ..Default::default() };
        tree.insert_node(path, DataNode { data: None, acl: [entry.clone()].into(), stat });
    };
    insert("/", 0, &RawAclEntry::open());
    for (path, entry) in nodes {
        insert(path, 1, entry);
    }
    fs::create_dir(dir).unwrap();
    fs::write(dir.join(format!("log.{:x}", tree.last_zxid() + 1)), "").unwrap();
    fs::write(dir.join(format!("snapshot.{:x}", tree.last_zxid())), write_snapshot(&tree)).unwrap();
}

#[test]
fn paths_that_cannot_be_kept_are_listed_up_to_a_limit() {
    let dir = tempfile::tempdir().unwrap();
    let [data, file] = ["data", "out"].map(|name| dir.path().join(name));
    let mut tree = DataTree::new();
    tree.set_last_zxid(1);
    let long_path = |number| (format!("/{number:0>5000}"), RawAclEntry::open());
    write_data_dir(&data, tree, &(0..50).map(long_path).collect::<Vec<_>>());
    let output = convert(&[text(&data), text(&file)]);
    assert_eq!((output.exit_code, output.stderr.matches("has 5000 bytes").count()), (2, 20));
    assert!(output.stderr.contains("50 znodes cannot be converted"), "{output:#?}");
    assert!(!file.exists());
}

#[test]
fn znodes_of_an_application_below_zookeeper_prevent_the_conversion() {
    let dir = tempfile::tempdir().unwrap();
    let [data, file] = ["data", "out"].map(|name| dir.path().join(name));
    let mut tree = DataTree::new();
    tree.set_last_zxid(1);
    let paths = ["/zookeeper", "/zookeeper/config", "/zookeeper/config/a", "/zookeeper/quotas"];
    write_data_dir(&data, tree, &paths.map(|path| (path.to_owned(), RawAclEntry::open())));
    let output = convert(&[text(&data), text(&file)]);
    for part in ["/zookeeper/config/a: ", "/zookeeper/quotas: ", "2 znodes cannot be converted"] {
        assert!(output.exit_code == 2 && output.stderr.contains(part), "{output:#?}");
    }
    assert!(!file.exists());
}

#[test]
fn huge_epochs_and_session_ids_and_unknown_schemes_are_kept() {
    const EPOCH: i64 = (1 << 30) - 256;
    const SESSION_ID: i64 = i64::MIN + 7;
    let dir = tempfile::tempdir().unwrap();
    let [data, file] = ["data", "out"].map(|name| dir.path().join(name));
    let mut tree = DataTree::new();
    tree.set_last_zxid(((EPOCH - 1) << 32) + 5);
    tree.insert_session(Session { id: SESSION_ID, timeout_ms: 60_000 });
    let reserved = ["", "/quota", "/quota/a", "/quota/a/zookeeper_limits"];
    let mut nodes = reserved.map(|it| (format!("/zookeeper{it}"), RawAclEntry::open())).to_vec();
    let custom = RawAclEntry { scheme: "ldap".into(), id: "a:b".into(), ..RawAclEntry::open() };
    nodes.push(("/a".into(), custom));
    write_data_dir(&data, tree, &nodes);
    fs::write(data.join("currentEpoch"), EPOCH.to_string()).unwrap();
    let summary = convert_to_json(&[text(&data), text(&file)]);
    assert_eq!(summary["dropped"], json!({"quotas": 1, "reserved_znodes": 0}));
    for warning in ["contains no transaction", "set on /a", "scheme 'ldap'"] {
        assert!(summary["warnings"].to_string().contains(warning), "{warning}: {summary}");
    }

    let node = RestoredNode::start(&file);
    // The leader of the last epoch has shown this zxid, but has written nothing.
    let mut client = node.resume(SESSION_ID, EPOCH << 32).unwrap();
    let get = Request::GetData { path: "/a".into(), watch: false };
    assert_eq!(client.call(&get), Response::Error(ZkError::NoAuth.code()));
    assert!(client.last_zxid > EPOCH << 32);
    client.call(&Request::Auth { scheme: "digest".into(), credentials: SUPER_CREDENTIALS.into() });
    let Response::Acl(acl, _) = client.call(&Request::GetAcl { path: "/a".into() }) else {
        panic!()
    };
    assert_eq!(acl, [AclItem::new(Permissions::ALL, "ldap", "a:b")]);

    let session = |args: &[&str]| node.node.run(&[&["session"], args].concat());
    let listed: Value =
        serde_json::from_str(&session(&["list", "--output", "json"]).stdout).unwrap();
    assert_eq!(listed["session"], SESSION_ID.cast_unsigned());
    assert_eq!(listed["id"], SESSION_ID.cast_unsigned().to_string());
    assert_eq!(session(&["kill", &format!("{SESSION_ID:#x}")]).exit_code, 0);
    assert!(node.resume(SESSION_ID, client.last_zxid).is_none());
}

#[test]
fn current_files_in_a_forgotten_or_wrong_directory_are_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("out");
    let arrange = |name: &str, prefixes: &[&str]| {
        let path = dir.path().join(name);
        prefixes.iter().for_each(|prefix| copy_sample("ensemble-snappy", prefix, &path));
        text(&path).to_owned()
    };
    let file = text(&file);
    let data = arrange("data", &["snapshot", "log.1"]);
    let logs = arrange("logs", &["log.1", "log.2"]);
    let summary = convert_to_json(&[&data, file, "--log-dir", &logs]);
    assert_eq!(summary["last_zxid"], 0x2_0000_0063_i64);

    let new_logs = arrange("new-logs", &["snapshot.0", "log.2"]);
    let new_snapshots = arrange("new-snapshots", &["snapshot.1", "log.1"]);
    let args = [&new_logs, file, "--force", "--log-dir", &new_snapshots];
    assert_refused(&args, "has logs up to zxid 0x200000063");
    let old_snapshots = arrange("old-snapshots", &["snapshot.0"]);
    let only_snapshots = arrange("only-snapshots", &["snapshot.1"]);
    let args = [&old_snapshots, file, "--force", "--log-dir", &only_snapshots];
    assert_refused(&args, "has snapshots up to zxid 0x1000000aa");
}

#[test]
fn logs_that_end_before_the_snapshot_need_a_server_that_ends_there_too() {
    let dir = tempfile::tempdir().unwrap();
    let [follower, leader, file] = ["follower", "leader", "out"].map(|name| dir.path().join(name));
    for server in [&follower, &leader] {
        let mut tree = DataTree::new();
        tree.set_last_zxid(0x1_0000_0005);
        write_data_dir(server, tree, &[]);
        fs::write(server.join("currentEpoch"), "1").unwrap();
    }
    fs::rename(follower.join("log.100000006"), follower.join("log.1")).unwrap();
    assert_refused(&[text(&follower), text(&file)], "with --log-dir");
    let summary = convert_to_json(&[text(&follower), text(&leader), text(&file)]);
    assert_eq!(summary["source"], text(&leader));
    assert!(summary["warnings"].to_string().contains("no transaction follows"), "{summary}");
}

#[test]
#[ignore = "needs time"]
fn lists_and_sessions_beyond_the_default_limits_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let [data, file] = ["data", "out"].map(|name| dir.path().join(name));
    let mut tree = DataTree::new();
    tree.set_last_zxid(1);
    (1..=4097).for_each(|id| tree.insert_session(Session { id, timeout_ms: 60_000 }));
    let children = (0..12_600).map(|number| format!("/backlog/{number:0>4000}"));
    let paths = children.chain(["/backlog".to_owned()]);
    write_data_dir(&data, tree, &paths.map(|it| (it, RawAclEntry::open())).collect::<Vec<_>>());
    let warnings = convert_to_json(&[text(&data), text(&file)])["warnings"].to_string();
    for warning in ["getChildren fails for /backlog (", "4097 sessions"] {
        assert!(warnings.contains(warning), "{warnings}");
    }
}
