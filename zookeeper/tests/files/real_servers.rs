//! Directories that real servers have written, and what their clients saw.

use crate::directory::{Content, assert_notes, load_tree, try_load};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use std::assert_matches;
use std::fs;
use std::path::PathBuf;
use zabkeeper_zookeeper::data_tree::{DataNode, DataTree, Owner, session_password};
use zabkeeper_zookeeper::files::writer::MemoryFiles;
use zabkeeper_zookeeper::files::{FENCE_NAME, Note, is_snapshot, last_zxid};

const SERVERS: [&str; 4] = ["release-3.4", "standalone", "ensemble-snappy", "release-3.9-gzip"];

fn server_dir(server: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(server)
}

fn read_files(server: &str) -> MemoryFiles {
    let entries = fs::read_dir(server_dir(server).join("version-2")).unwrap().map(Result::unwrap);
    let read = |it: fs::DirEntry| (it.path().display().to_string(), fs::read(it.path()).unwrap());
    MemoryFiles(entries.map(read).collect())
}

fn client_view(tree: &DataTree, path: &str, node: &DataNode) -> Value {
    let prefix = format!("{}/", path.trim_end_matches('/'));
    let names = tree.iter().filter_map(|(other, _)| other.strip_prefix(&prefix));
    let children = names.filter(|name| !name.is_empty() && !name.contains('/')).count() as i32;
    let stat = node.stat;
    let (kind, session) = match stat.owner {
        Owner::Persistent => ("persistent", 0),
        Owner::Session(id) => ("ephemeral", id),
        Owner::Container => ("container", 0),
        Owner::Ttl(_) => ("ttl", 0),
    };
    let acl = node
        .acl
        .iter()
        .map(|it| json!({"perms": it.permissions, "scheme": it.scheme, "id": it.id}));
    let mut view = json!({
        "path": path,
        "kind": kind,
        "data": node.data.as_ref().map(|data| BASE64_STANDARD.encode(data)),
        "acl": Vec::from_iter(acl),
        "stat": {
            "czxid": stat.czxid, "mzxid": stat.mzxid, "pzxid": stat.pzxid,
            "ctime": stat.ctime, "mtime": stat.mtime,
            "version": stat.version, "aversion": stat.aversion,
            "cversion": 2 * stat.raw_cversion - children, "numChildren": children,
            "ephemeralOwner": session, "dataLength": node.data.as_ref().map_or(0, Vec::len),
        },
    });
    if let Owner::Ttl(millis) = stat.owner {
        view["ttl"] = millis.into();
    }
    view
}

/// Removes what a server changes without a transaction.
fn logged_part(mut view: Value) -> Value {
    if view["path"] == "/zookeeper/config" {
        view["stat"]["mtime"].take();
    }
    if view["path"] == "/zookeeper/quota/early/zookeeper_stats" {
        view["data"].take();
        view["stat"]["dataLength"].take();
    }
    view
}

#[test]
fn trees_equal_what_clients_saw() {
    for server in SERVERS {
        let expected = fs::read(server_dir(server).join("expected.json")).unwrap();
        let expected: Value = serde_json::from_slice(&expected).unwrap();
        let files = read_files(server);
        let (tree, report) = try_load(&files).unwrap();
        assert!(report.notes.is_empty(), "{server}: {report:?}");
        assert_eq!(report.is_digest_verified, server != "release-3.4", "{server}");
        assert_eq!(expected["lastZxid"], tree.last_zxid());
        assert_eq!(last_zxid(&files.names(), &files).unwrap(), tree.last_zxid());

        let sessions = tree.sessions().map(|session| {
            let password = session_password(session.id).map(|byte| format!("{byte:02x}")).concat();
            json!({"id": session.id, "timeout": session.timeout_ms, "password": password})
        });
        assert_eq!(expected["sessions"], Value::from_iter(sessions));
        let nodes = expected["nodes"].as_array().unwrap();
        assert_eq!(tree.len(), nodes.len());
        for node in nodes {
            let path = node["path"].as_str().unwrap();
            let view = client_view(&tree, path, &tree.node(path).unwrap());
            assert_eq!(logged_part(view), logged_part(node.clone()), "{server}");
        }
    }
}

#[test]
fn the_logs_alone_give_the_same_tree() {
    let without_internal_nodes = |files: &MemoryFiles| {
        let mut content = Content::from(load_tree(files));
        content.nodes.retain(|(path, _)| !path.starts_with("/zookeeper/"));
        content
    };
    for server in SERVERS {
        let mut files = read_files(server);
        let expected = without_internal_nodes(&files);
        files.0.retain(|name, _| !is_snapshot(name));
        assert_eq!(without_internal_nodes(&files), expected, "{server}");
        assert_notes(&files, &["without a snapshot"]);
    }
}

#[test]
fn incomplete_snapshots_are_replaced_by_the_logs() {
    for server in SERVERS {
        let mut files = read_files(server);
        let (expected, report) = try_load(&files).unwrap();
        let snapshot = files.0.get_mut(&report.snapshot.unwrap()).unwrap();
        snapshot.truncate(snapshot.len() / 2);
        let (tree, report) = try_load(&files).unwrap();
        assert_matches!(report.notes[0], Note::SkippedSnapshot(_), "{server}: {report:?}");
        assert_eq!((tree.len(), tree.last_zxid()), (expected.len(), expected.last_zxid()));
    }
}

#[test]
fn the_loss_of_the_end_of_an_epoch_is_an_error() {
    let mut files = read_files("ensemble-snappy");
    files.0.retain(|name, _| !name.ends_with("snapshot.1000000aa.snappy"));
    assert!(try_load(&files).unwrap().1.is_digest_verified);
    let (_, log) = files.0.iter_mut().find(|(name, _)| name.ends_with("log.100000001")).unwrap();
    let written_bytes = log.iter().rposition(|byte| *byte != 0).unwrap();
    log[written_bytes - 500..].fill(0);
    let message = try_load(&files).unwrap_err().to_string();
    assert!(message.contains("log.200000001, offset"), "{message}");
}

#[test]
fn the_fence_is_not_read_as_a_log() {
    let mut files = read_files("standalone");
    let expected = Content::from(load_tree(&files));
    files.0.insert(format!("version-2/{FENCE_NAME}"), b"Zabkeeper has taken over".into());
    assert_eq!(last_zxid(&files.names(), &files).unwrap(), expected.last_zxid);
    assert_eq!(Content::from(load_tree(&files)), expected);
}
