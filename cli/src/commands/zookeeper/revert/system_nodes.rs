//! `/zookeeper` and its children. The node's tree lacks them, so they come from ZooKeeper's old
//! files.

use crate::config::server_config::ZkLayout;
use crate::files::durable;
use crate::files::fence::{DirOpener, VERSION_DIR, list};
use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};
use zabkeeper_zookeeper::data_tree::RawAclEntry;
use zabkeeper_zookeeper::files::{SystemNode, is_log, is_snapshot, load_system_nodes};

/// Lies in the node's directory, because an interrupted run may have moved the old files away.
const SAVED_FILE: &str = "revert-system-nodes";

/// The aversion and the ACL of each path.
type SavedNodes = BTreeMap<String, (i32, Vec<(i32, String, String)>)>;

/// `None` if the machine has no readable files of ZooKeeper.
pub(super) fn find(layout: &ZkLayout, node_dir: &Path) -> Option<Vec<SystemNode>> {
    if let Ok(json) = fs::read(node_dir.join(SAVED_FILE)) {
        return serde_json::from_slice(&json).ok().map(from_saved);
    }
    let mut paths = Vec::new();
    for (parent, is_wanted) in
        [(&layout.data_dir, is_snapshot as fn(&str) -> bool), (&layout.log_dir, is_log)]
    {
        let dir = parent.join(VERSION_DIR);
        let names = list(&dir, is_wanted).ok()?;
        paths.extend(names.iter().map(|name| dir.join(name).display().to_string()));
    }
    load_system_nodes(&paths, &DirOpener(Path::new(""))).ok()
}

pub(super) fn save(nodes: &[SystemNode], node_dir: &Path) -> io::Result<()> {
    let to_tuple = |it: &RawAclEntry| (it.permissions, it.scheme.to_string(), it.id.to_string());
    let to_saved = |node: &SystemNode| {
        (node.path.to_owned(), (node.aversion, node.acl.iter().map(to_tuple).collect()))
    };
    let saved: SavedNodes = nodes.iter().map(to_saved).collect();
    durable::write_text(&node_dir.join(SAVED_FILE), &serde_json::to_string(&saved)?)
}

fn from_saved(mut saved: SavedNodes) -> Vec<SystemNode> {
    let mut nodes = SystemNode::defaults();
    nodes.retain_mut(|node| {
        let Some((aversion, acl)) = saved.remove(node.path) else { return false };
        let to_entry = |(permissions, scheme, id): (i32, String, String)| RawAclEntry {
            permissions,
            scheme,
            id,
        };
        (node.aversion, node.acl) = (aversion, acl.into_iter().map(to_entry).collect());
        true
    });
    nodes
}

/// Only release 3.4 has no `/zookeeper/config`.
pub(super) fn is_from_release_3_4(nodes: &[SystemNode]) -> bool {
    nodes.iter().all(|node| node.path != "/zookeeper/config")
}
