//! Reads only the znodes that ZooKeeper creates itself, which is much faster than loading the tree.

use super::error::{FileError, Location, Problem};
use super::input::FileOpener;
use super::log::{LogItem, LogReader};
use super::names::Directory;
use super::snapshot::read_nodes;
use super::txn::Txn;
use crate::data_tree::RawAclEntry;

const CONFIG_PATH: &str = "/zookeeper/config";
const PATHS: [&str; 3] = ["/zookeeper", CONFIG_PATH, "/zookeeper/quota"];
const READ_PERMISSION: i32 = 1;

/// `/zookeeper`, or one of its two children.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the fields are those of a node")]
pub struct SystemNode {
    pub path: &'static str,
    pub acl: Vec<RawAclEntry>,
    pub aversion: i32,
}

impl SystemNode {
    /// The nodes of a new server, with each parent before its children.
    pub fn defaults() -> Vec<Self> {
        let new_node = |path| {
            let read_only = RawAclEntry { permissions: READ_PERMISSION, ..RawAclEntry::open() };
            let (entry, aversion) =
                if path == CONFIG_PATH { (read_only, -1) } else { (RawAclEntry::open(), 0) };
            Self { path, acl: vec![entry], aversion }
        };
        PATHS.map(new_node).to_vec()
    }
}

/// Takes the same `names` as [`load`](super::load). The files of release 3.4 have only two nodes.
pub fn load_system_nodes(
    names: &[String],
    opener: &dyn FileOpener,
) -> Result<Vec<SystemNode>, FileError> {
    let directory = Directory::new(names);
    let is_wanted = |path: &str| path == "/" || PATHS.contains(&path);
    let snapshot = directory.snapshots.iter().rev().find_map(|file| {
        let snapshot = read_nodes(opener, *file, 0, is_wanted, &mut |_| {}).ok()?;
        Some((file.zxid, snapshot.tree.tree))
    });
    let mut nodes = SystemNode::defaults();
    match &snapshot {
        Some((_, tree)) => nodes.retain_mut(|node| {
            let Some(stored) = tree.node(node.path) else { return false };
            (node.acl, node.aversion) = (stored.acl.to_vec(), stored.stat.aversion);
            true
        }),
        // Later releases write a snapshot at their first start.
        None if directory.snapshots.is_empty() && !directory.logs.is_empty() => {
            nodes.retain(|node| node.path != CONFIG_PATH);
        }
        None => return Err(Problem::NoFiles.into()),
    }
    let snapshot_zxid = snapshot.map_or(0, |(zxid, _)| zxid);
    let first_log = directory.logs.iter().rposition(|log| log.zxid <= snapshot_zxid).unwrap_or(0);
    for log in &directory.logs[first_log..] {
        let mut reader = LogReader::open(opener, *log)?;
        while let LogItem::Txn(txn, _) = reader.read()? {
            let decoded = txn.decode().map_err(|it| Location::start_of(log.name).error(it))?;
            if let (Txn::SetAcl { path, acl, version }, _) = decoded
                && txn.header.zxid > snapshot_zxid
                && let Some(node) = nodes.iter_mut().find(|node| node.path == path)
            {
                (node.acl, node.aversion) = (acl, version);
            }
        }
    }
    Ok(nodes)
}
