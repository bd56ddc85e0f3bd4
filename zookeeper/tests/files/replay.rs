//! The effects of particular transactions, and the checks of the final tree.

use crate::directory::*;
use std::sync::Arc;
use zabkeeper_zookeeper::data_tree::{Owner, PersistedStat, RawAclEntry, Session};
use zabkeeper_zookeeper::files::writer::{
    MemoryFiles, OPEN_ACL_KEY, SnapshotWriter, Txn, TxnHeader, encode_txn, write_snapshot,
};

/// The offset of the node after the root in a [`with_node`] without sessions.
const NODE_OFFSET: usize = 100;

/// A snapshot with the root and one more node, and a log.
fn with_node(
    path: &str,
    acl_key: i64,
    owner: Owner,
    sessions: &[Session],
    txns: &[Txn<'_>],
) -> MemoryFiles {
    let mut writer = SnapshotWriter::new(Vec::new(), sessions, &[]).unwrap();
    writer.node("/", None, OPEN_ACL_KEY, &node().stat).unwrap();
    writer.node(path, None, acl_key, &PersistedStat { owner, ..node().stat }).unwrap();
    let log = [idle_log([1]), log(2, txns).split_off(FILE_HEADER_BYTES)].concat();
    files([("snapshot.1", writer.finish().unwrap()), ("log.1", log)])
}

#[test]
fn old_creates_count_themselves_once() {
    let txns = [("/a", None), ("/b", Some(-1))]
        .map(|(path, it)| create_owned(path, Owner::Persistent, it));
    let mut files = with_log(log(1, &txns));
    let tree = load_tree(&files);
    assert_eq!(tree.node("/").unwrap().stat.raw_cversion, 2);
    files.0.insert("snapshot.1".into(), write_snapshot(&tree));
    assert_eq!(Content::from(load_tree(&files)), tree.into());
}

#[test]
fn types_that_share_a_record_have_the_same_effect() {
    const CREATE2: u8 = 15;
    const RECONFIG: u8 = 16;
    const DELETE_CONTAINER: u8 = 20;
    let txns = [create("/a", 1), set_data("/", b"x", 1), Txn::Delete { path: "/a" }];
    let bodies =
        (1..).zip(&txns).zip([CREATE2, RECONFIG, DELETE_CONTAINER]).map(|((zxid, txn), code)| {
            let mut body = body(zxid, txn);
            body[31] = code;
            body.extend(b"bytes of a later release");
            body
        });
    let expected = Content::from(load_tree(&with_log(log(1, &txns))));
    assert_eq!(Content::from(load_tree(&with_log(log_of_bodies(bodies)))), expected);
}

#[test]
fn closing_a_session_deletes_its_nodes_whatever_the_record_lists() {
    for paths in [None, Some(vec![]), Some(vec!["/abc"])] {
        for digest in [None, Some(1)] {
            let close = Txn::CloseSession { ephemeral_paths: paths.clone() };
            let tree = load_tree(&with_log(log_of_bodies([
                body(1, &Txn::CreateSession { timeout_ms: 4000 }),
                body(2, &create_owned("/abc", Owner::Session(SESSION), Some(1))),
                encode_txn(&TxnHeader { session: SESSION, zxid: 3, time: 0 }, &close, digest),
                // The made-up digest must not be the last one, which is checked.
                body(4, &Txn::CloseSession { ephemeral_paths: None }),
            ])));
            assert_eq!((tree.node("/abc"), tree.sessions().len()), (None, 0));
            assert_eq!(tree.node("/").unwrap().stat.pzxid, 3);
        }
    }
}

#[test]
fn an_owner_is_a_ttl_only_if_no_session_has_that_id() {
    for (id, notes) in [((0xff << 56) | 5000, &[][..]), (i64::MIN | 5000, &["3.5.3: 1"])] {
        let owner_of = |files: &MemoryFiles| load_tree(files).node("/a").unwrap().stat.owner;
        let sessions = [Session { id, timeout_ms: 4000 }];
        let with_session = with_node("/a", OPEN_ACL_KEY, Owner::Session(id), &sessions, &[]);
        assert_eq!(owner_of(&with_session), Owner::Session(id));
        let without = with_node("/a", OPEN_ACL_KEY, Owner::Session(id), &[], &[]);
        assert_eq!(owner_of(&without), Owner::Ttl(5000));
        assert_notes(&without, notes);
    }
}

#[test]
fn an_ephemeral_node_needs_its_session() {
    let files = with_node("/a", OPEN_ACL_KEY, Owner::Session(9), &[], &[]);
    assert_error(&files, &format!("snapshot.1, offset {NODE_OFFSET}: the ephemeral node \"/a\""));
    let header = TxnHeader { session: (0xff << 56) | 5000, zxid: 1, time: 0 };
    let body = encode_txn(&header, &create_owned("/a", Owner::Session(0), Some(1)), None);
    assert_error(&with_log(log_of_bodies([body])), "the unknown session 0xff00000000001388");
}

#[test]
fn an_unknown_acl_must_be_repaired() {
    let unrepaired = with_node("/a", 5, Owner::Persistent, &[], &[set_data("/a", b"", 1)]);
    assert_error(&unrepaired, &format!("offset {NODE_OFFSET}: no file contains the ACL of \"/a\""));
    let set_acl = Txn::SetAcl { path: "/a", acl: vec![RawAclEntry::open()], version: 1 };
    for repair in [set_acl, create("/a", 1)] {
        let tree = load_tree(&with_node("/a", 5, Owner::Persistent, &[], &[repair]));
        assert!(Arc::ptr_eq(&tree.node("/a").unwrap().acl, &tree.node("/").unwrap().acl));
    }
}

#[test]
fn every_node_needs_a_parent_and_a_path_of_its_own() {
    let orphan = with_node("/a/b", OPEN_ACL_KEY, Owner::Persistent, &[], &[]);
    let mut purged = orphan.clone();
    purged.0.insert("log.1".into(), Vec::new());
    assert_error(&purged, &format!("offset {NODE_OFFSET}: the node \"/a/b\" has no parent"));
    assert_notes(&orphan, &["has no parent", "without a snapshot"]);
    let twice = with_node("/", OPEN_ACL_KEY, Owner::Persistent, &[], &[]);
    assert_notes(&twice, &["the list of nodes is malformed", "without a snapshot"]);

    let txns = [create("/a", 1), create("/a-b", 2), create("/a/b", 1), Txn::Delete { path: "/a" }];
    let offset = log(1, &txns[..3]).len();
    assert_error(&with_log(log(1, &txns)), &format!("offset {offset}: the node \"/a/b\" has no"));
}

#[test]
fn debug_output_hides_digests() {
    let entry = RawAclEntry { permissions: 1, scheme: "digest".into(), id: "alice:hash".into() };
    assert_eq!(format!("{entry:?}"), "digest:alice:x:1");
}
