//! Builds data directories, and checks what loading them returns.

use std::io;
use zabkeeper_zookeeper::data_tree::{DataNode, DataTree, Owner, RawAclEntry, Session};
use zabkeeper_zookeeper::files::writer::{
    CreateTxn, LogWriter, MemoryFiles, Txn, TxnHeader, encode_txn, write_snapshot,
};
use zabkeeper_zookeeper::files::{FileError, LoadReport, load};

pub(crate) const MAX_VALUE_BYTES: usize = 100_000;
pub(crate) const SESSION: i64 = 7;
pub(crate) const FILE_HEADER_BYTES: usize = 16;
pub(crate) const RECORD_HEADER_BYTES: usize = 12;

pub(crate) const fn zxid(epoch: i64, counter: i64) -> i64 {
    epoch << 32 | counter
}

pub(crate) fn files<const N: usize>(contents: [(&str, Vec<u8>); N]) -> MemoryFiles {
    MemoryFiles(contents.into_iter().map(|(name, bytes)| (name.into(), bytes)).collect())
}

pub(crate) fn try_load(files: &MemoryFiles) -> Result<(DataTree, LoadReport), FileError> {
    load(&files.names(), files, MAX_VALUE_BYTES, &mut |_| {})
}

#[track_caller]
pub(crate) fn load_tree(files: &MemoryFiles) -> DataTree {
    try_load(files).unwrap().0
}

#[track_caller]
pub(crate) fn assert_error(files: &MemoryFiles, expected: &str) {
    let message = try_load(files).unwrap_err().to_string();
    assert!(message.contains(expected), "{message}");
}

/// Checks that there is one note for each element of `expected`, and that it contains that text.
#[track_caller]
pub(crate) fn assert_notes(files: &MemoryFiles, expected: &[&str]) {
    let notes: Vec<String> =
        try_load(files).unwrap().1.notes.iter().map(|it| it.to_string()).collect();
    assert_eq!(notes.len(), expected.len(), "{notes:?}");
    assert!(notes.iter().zip(expected).all(|(note, text)| note.contains(text)), "{notes:?}");
}

/// Everything in a tree, in a form that can be compared.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Content {
    pub(crate) last_zxid: i64,
    pub(crate) sessions: Vec<Session>,
    pub(crate) nodes: Vec<(String, DataNode)>,
}

impl From<DataTree> for Content {
    fn from(tree: DataTree) -> Self {
        Self {
            last_zxid: tree.last_zxid(),
            sessions: tree.sessions().collect(),
            nodes: tree.into_iter().collect(),
        }
    }
}

pub(crate) fn node() -> DataNode {
    let acl = [RawAclEntry::open()].into();
    DataNode { data: Some(Vec::new()), acl, stat: Default::default() }
}

pub(crate) fn new_tree() -> DataTree {
    let mut tree = DataTree::new();
    for path in ["/", "/zookeeper", "/zookeeper/quota"] {
        tree.insert_node(path, node());
    }
    tree
}

pub(crate) fn empty_snapshot() -> Vec<u8> {
    write_snapshot(&new_tree())
}

pub(crate) fn create_owned(path: &str, owner: Owner, parent_cversion: Option<i32>) -> Txn<'_> {
    let acl = vec![RawAclEntry::open()];
    Txn::Create(CreateTxn { path, data: Some(b"new"), acl, owner, parent_cversion })
}

pub(crate) fn create(path: &str, parent_cversion: i32) -> Txn<'_> {
    create_owned(path, Owner::Persistent, Some(parent_cversion))
}

pub(crate) const fn set_data<'a>(path: &'a str, data: &'a [u8], version: i32) -> Txn<'a> {
    Txn::SetData { path, data: Some(data), version }
}

pub(crate) fn body(zxid: i64, txn: &Txn<'_>) -> Vec<u8> {
    encode_txn(&TxnHeader { session: SESSION, zxid, time: 1000 }, txn, None)
}

pub(crate) fn log_of_bodies<T: AsRef<[u8]>>(bodies: impl IntoIterator<Item = T>) -> Vec<u8> {
    let write = || {
        let mut log = LogWriter::new(Vec::new())?;
        bodies.into_iter().try_for_each(|body| log.append_body(body.as_ref()))?;
        io::Result::Ok(log.into_inner())
    };
    write().unwrap()
}

/// A log with consecutive zxids.
pub(crate) fn log(first_zxid: i64, txns: &[Txn<'_>]) -> Vec<u8> {
    log_of_bodies((first_zxid..).zip(txns).map(|(zxid, txn)| body(zxid, txn)))
}

/// A log whose transactions change no node, so that only their zxids matter.
pub(crate) fn idle_log(zxids: impl IntoIterator<Item = i64>) -> Vec<u8> {
    log_of_bodies(zxids.into_iter().map(|zxid| body(zxid, &Txn::Error { code: -101 })))
}

/// The offset of the record with this index in an [`idle_log`].
pub(crate) fn idle_offset(index: usize) -> usize {
    idle_log(0..index as i64).len()
}

/// A new server's snapshot, and a log.
pub(crate) fn with_log(log: Vec<u8>) -> MemoryFiles {
    files([("snapshot.0", empty_snapshot()), ("log.1", log)])
}
