//! The metadata of a node: how commands change its stat, and the fields that clients do not see.

use crate::api::{Owner, Stat};
use zabkeeper_core::types::{Digest, Digester, EntryMeta, Revision};

/// Flags of a [`PrivateStat`], from feature level 4 on. They share a byte with those of the stat.
/// With the first flag, the revision follows the numbers of the stat.
pub(super) const FLAG_ACL_CHANGED: u8 = 16;
pub(super) const FLAG_ZOOKEEPER_CONTAINER: u8 = 32;

/// Metadata that clients do not see. [`Stat`] is a released type, and cannot grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct PrivateStat {
    /// Revision at which the ACL was last set. Zero if the node still has its first ACL.
    pub(crate) acl_changed: Revision,
    /// True for a container that expires as in ZooKeeper: only after it has had a child, and with a
    /// delay. The recipes of Curator race with a faster deletion.
    pub(crate) is_zookeeper_container: bool,
}

impl PrivateStat {
    pub(super) fn flags(self) -> u8 {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        flag(self.acl_changed != Revision::ZERO, FLAG_ACL_CHANGED)
            | flag(self.is_zookeeper_container, FLAG_ZOOKEEPER_CONTAINER)
    }

    /// Zero for the default, so that it does not affect the digests of lower feature levels.
    pub(super) fn digest(self, key: &[u8]) -> Digest {
        if self == Self::default() {
            return Digest::ZERO;
        }
        let digester = Digester::after(Digest::ZERO).number(3).bytes(key);
        digester.number(self.flags().into()).number(self.acl_changed.get()).finish()
    }
}

/// The revisions that decide whether a snapshot, checkpoint or rollback needs a version of a node.
#[derive(Clone, Copy)]
pub(crate) struct NodeRevisions {
    pub(crate) created: Revision,
    /// Revision of the last change of any kind, including one of the ACL.
    pub(crate) last_change: Revision,
}

impl Stat {
    /// Stat of a node that is created at the revision and time `meta`.
    pub(crate) fn for_new_node(meta: EntryMeta) -> Self {
        Self {
            created: meta.revision,
            modified: meta.revision,
            created_at: meta.time,
            modified_at: meta.time,
            ..Self::default()
        }
    }

    /// True if `children` and `children_version` are consistent. Each addition and each deletion of
    /// a child increases the version by one.
    pub(crate) fn has_consistent_child_count(&self) -> bool {
        let version = self.children_version;
        let children = self.children;
        version >= children && (version - children).is_multiple_of(2)
    }

    /// Number of additions of children: the mean of `children_version`, which counts additions plus
    /// deletions, and `children`, which counts additions minus deletions.
    pub(crate) const fn children_ever_created(&self) -> u64 {
        self.children_version.midpoint(self.children)
    }

    /// Revision of the last change to the node's value or to its set of children.
    pub(crate) fn last_change(&self) -> Revision {
        self.modified.max(self.children_changed)
    }

    /// Returns the stat that the node has after its value is set.
    pub(super) const fn after_set(mut self, meta: EntryMeta) -> Self {
        self.modified = meta.revision;
        self.modified_at = meta.time;
        self.version = self.version.saturating_add(1);
        self.null = false;
        self
    }

    /// Returns the stat that the node has after children are added or deleted.
    pub(super) const fn with_child_count(mut self, revision: Revision, children: u64) -> Self {
        let changes = self.children.abs_diff(children);
        if let Owner::Container { used: false } = self.owner
            && children > 0
        {
            self.owner = Owner::Container { used: true };
        }
        self.children_version = self.children_version.saturating_add(changes);
        self.children_changed = revision;
        self.children = children;
        self
    }
}
