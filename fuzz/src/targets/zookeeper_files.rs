//! Fuzz target for ZooKeeper's snapshots and transaction logs.
//!
//! An input has a mode, the snapshot's zxid, two bytes with the snapshot's length, the snapshot and
//! the log. In the first three modes, the files are used as they are, and the mode selects the
//! compression. In the other three, the target adds checksums and zxids.

use crate::input::split_length_prefixed;
use zabkeeper_zookeeper::data_tree::{DataTree, Owner};
use zabkeeper_zookeeper::files::writer::{LogWriter, MemoryFiles};
use zabkeeper_zookeeper::files::{FileError, LoadReport, Problem, last_zxid, load};

const SUFFIXES: [&str; 3] = ["", ".gz", ".snappy"];
const MAX_VALUE_BYTES: usize = 16;

/// The position of the zxid in a transaction.
const ZXID_RANGE: std::ops::Range<usize> = 12..20;

/// Fuzz target for a snapshot with one log.
pub fn zookeeper_files(input: &[u8]) {
    let files = split_files(input);
    let quick_zxid = last_zxid(&files.names(), &files);
    match load_zookeeper_files(input) {
        Ok((tree, _)) => {
            assert_eq!(quick_zxid.unwrap(), tree.last_zxid());
            check_tree(&tree);
        }
        Err(error) => {
            let message = error.to_string();
            let names_file = files.0.keys().any(|name| message.contains(name));
            assert!(names_file || matches!(error.problem, Problem::NoFiles), "{message}");
        }
    }
}

/// Loads the files in an input of [`zookeeper_files`].
pub fn load_zookeeper_files(input: &[u8]) -> Result<(DataTree, LoadReport), FileError> {
    let files = split_files(input);
    load(&files.names(), &files, MAX_VALUE_BYTES, &mut |_| {})
}

fn split_files(input: &[u8]) -> MemoryFiles {
    let Some((&[mode, zxid, low, high], rest)) = input.split_first_chunk() else {
        return MemoryFiles::default();
    };
    let snapshot_bytes = usize::from(u16::from_le_bytes([low, high])).min(rest.len());
    let (snapshot, log) = rest.split_at(snapshot_bytes);
    let (suffix, snapshot, log) = match SUFFIXES.get(usize::from(mode) % (2 * SUFFIXES.len())) {
        Some(suffix) => (*suffix, snapshot.to_vec(), log.to_vec()),
        None => ("", add_seal(snapshot), frame_txns(log)),
    };
    MemoryFiles([(format!("snapshot.{zxid:x}{suffix}"), snapshot), ("log.1".into(), log)].into())
}

fn add_seal(snapshot: &[u8]) -> Vec<u8> {
    let checksum = u64::from(adler2::adler32_slice(snapshot));
    [snapshot, &checksum.to_be_bytes(), b"\0\0\0\x01/"].concat()
}

/// Gives the transactions consecutive zxids. An empty one starts a new epoch.
fn frame_txns(bodies: &[u8]) -> Vec<u8> {
    let mut log = LogWriter::new(Vec::new()).unwrap();
    let mut zxid = 0_i64;
    for body in split_length_prefixed(bodies) {
        let mut body = body.to_vec();
        if let Some(field) = body.get_mut(ZXID_RANGE) {
            zxid += 1;
            field.copy_from_slice(&zxid.to_be_bytes());
            log.append_body(&body).unwrap();
        } else if body.is_empty() {
            zxid = ((zxid >> 32) + 1) << 32;
        }
    }
    log.into_inner()
}

fn check_tree(tree: &DataTree) {
    assert!(tree.node("/").is_some());
    for (path, node) in tree.iter() {
        let parent = &path[..path.rfind('/').unwrap().max(1)];
        assert!(tree.node(parent).is_some(), "{path}");
        assert!(node.data.is_none_or(|data| data.len() <= MAX_VALUE_BYTES), "{path}");
        if let Owner::Session(id) = node.stat.owner {
            assert!(tree.sessions().any(|session| session.id == id), "{path}");
        }
        let newest_zxid = node.stat.czxid.max(node.stat.mzxid).max(node.stat.pzxid);
        assert!(newest_zxid <= tree.last_zxid() || path == "/zookeeper/config", "{path}");
    }
}
