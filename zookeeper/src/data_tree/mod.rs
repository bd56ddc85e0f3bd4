//! ZooKeeper's state as its files describe it: znodes, sessions and the last zxid.

mod node;
mod packed;

pub use node::{DataNode, Owner, PersistedStat, RawAcl, RawAclEntry};
pub(crate) use packed::{AclIndex, PackedNode};
use std::collections::{BTreeMap, btree_map};
use std::fmt;
use zabkeeper_core::types::SessionId;
use zabkeeper_tree::api;

/// A session that has not ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Session {
    /// The id that its client knows.
    pub id: i64,
    /// The negotiated timeout.
    pub timeout_ms: i32,
}

/// The znodes and sessions of a ZooKeeper server. The root has the path `/`.
///
/// Iteration is in the order of the paths' bytes. So a parent precedes its children, but other
/// nodes may come between them: `/a`, `/a-b`, `/a/b`.
#[derive(Clone, Default)]
pub struct DataTree {
    pub(crate) nodes: BTreeMap<Box<str>, PackedNode>,
    /// Timeouts in milliseconds, by session id.
    pub(crate) sessions: BTreeMap<i64, i32>,
    acls: Vec<RawAcl>,
    acl_indexes: BTreeMap<RawAcl, AclIndex>,
    last_zxid: i64,
}

impl DataTree {
    /// Creates a tree without any node, not even a root.
    pub fn new() -> Self {
        Self::default()
    }

    /// The zxid of the last transaction that the tree contains.
    pub const fn last_zxid(&self) -> i64 {
        self.last_zxid
    }

    /// Sets the result of [`Self::last_zxid`].
    pub const fn set_last_zxid(&mut self, zxid: i64) {
        self.last_zxid = zxid;
    }

    /// The sessions, in the order of their ids.
    pub fn sessions(&self) -> impl ExactSizeIterator<Item = Session> {
        self.sessions.iter().map(|(&id, &timeout_ms)| Session { id, timeout_ms })
    }

    /// Adds a session, or changes its timeout.
    pub fn insert_session(&mut self, session: Session) {
        self.sessions.insert(session.id, session.timeout_ms);
    }

    /// The number of nodes, including the root and `/zookeeper`.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// True if there is not even a root.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Adds or replaces a node. Its parent may be added later, and is not changed.
    pub fn insert_node(&mut self, path: impl Into<Box<str>>, node: DataNode) {
        let acl = self.intern_acl(&node.acl);
        self.nodes.insert(path.into(), PackedNode::new(node.data.as_deref(), acl, &node.stat));
    }

    /// A copy of the node at `path`.
    pub fn node(&self, path: &str) -> Option<DataNode> {
        self.nodes.get(path).map(|node| unpack(node, &self.acls))
    }

    /// The paths with copies of their nodes.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, DataNode)> {
        self.nodes.iter().map(|(path, node)| (&**path, unpack(node, &self.acls)))
    }

    /// The different ACLs, including those that no node has any more.
    pub fn acls(&self) -> &[RawAcl] {
        &self.acls
    }

    pub(crate) fn intern_acl(&mut self, entries: &[RawAclEntry]) -> AclIndex {
        if let Some(index) = self.acl_indexes.get(entries) {
            return *index;
        }
        let index = AclIndex::try_from(self.acls.len()).expect("2^32 ACLs do not fit into memory");
        let acl = RawAcl::from(entries);
        self.acls.push(acl.clone());
        self.acl_indexes.insert(acl, index);
        index
    }
}

impl fmt::Debug for DataTree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataTree")
            .field("nodes", &self.nodes.len())
            .field("sessions", &self.sessions.len())
            .field("last_zxid", &self.last_zxid)
            .finish()
    }
}

impl IntoIterator for DataTree {
    type Item = (String, DataNode);
    type IntoIter = IntoNodes;

    fn into_iter(self) -> IntoNodes {
        IntoNodes { nodes: self.nodes.into_iter(), acls: self.acls }
    }
}

/// The paths and nodes of a [`DataTree`], parents first. It frees their memory as it advances.
pub struct IntoNodes {
    nodes: btree_map::IntoIter<Box<str>, PackedNode>,
    acls: Vec<RawAcl>,
}

impl Iterator for IntoNodes {
    type Item = (String, DataNode);

    fn next(&mut self) -> Option<Self::Item> {
        let (path, node) = self.nodes.next()?;
        Some((path.into(), unpack(&node, &self.acls)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.nodes.size_hint()
    }
}

fn unpack(node: &PackedNode, acls: &[RawAcl]) -> DataNode {
    let acl = acls[node.acl() as usize].clone();
    DataNode { data: node.data().map(Vec::from), acl, stat: node.stat() }
}

/// The password of a session. ZooKeeper does not store it, but seeds `java.util.Random` with the id.
pub fn session_password(id: i64) -> [u8; 16] {
    *api::session_password(SessionId::new(id.cast_unsigned())).reveal()
}
