//! ZooKeeper's watches and events.

use crate::api::path::Path;

/// The kinds of watch. A connection can have several kinds on one path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ZkWatchKind {
    /// Fires once, when the node is changed or deleted.
    Data,
    /// A data watch on a missing node. It differs from [`Self::Data`] only in setWatches.
    Exists,
    /// Fires once, when a child is created or deleted, or when the node is deleted.
    Children,
    /// Fires for every event of the node.
    Persistent,
    /// Fires whenever the node or a descendant is created, changed or deleted.
    Recursive,
}

/// A watch of a connection.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ZkWatch {
    pub path: Path,
    pub kind: ZkWatchKind,
}

/// The watches that checkWatches and removeWatches refer to. The number is the type in the request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ZkWatchFilter {
    /// Child watches.
    Children = 1,
    /// Data watches, including those on missing nodes.
    Data = 2,
    /// Watches of every kind.
    Any = 3,
    /// Persistent watches that are not recursive.
    Persistent = 4,
    /// Recursive watches.
    Recursive = 5,
}

/// What has happened to a watched node. The number is the type in the event.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the variants")]
pub enum ZkEventKind {
    Created = 1,
    Deleted = 2,
    DataChanged = 3,
    ChildrenChanged = 4,
}

/// The notification of a watch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ZkEvent {
    pub kind: ZkEventKind,
    pub path: Path,
}

/// Numbers of ZooKeeper watches on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ZkWatchCounts {
    /// Connections with at least one watch.
    pub connections: usize,
    /// Paths with at least one watch.
    pub paths: usize,
    /// Watches of all kinds.
    pub watches: usize,
    /// Memory of the watches and of unsent events.
    pub bytes: usize,
}
