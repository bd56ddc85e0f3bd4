//! `/zookeeper` and its children, which ZooKeeper's clients expect. They are empty and read-only.
//! The tree does not contain them, so native clients never see them.

use crate::api::{Acl, AclEntry, Permissions, ZkError, ZkId, ZkStat};

/// Name of the topmost system node, a child of the root.
pub(super) const SYSTEM_ROOT_NAME: &str = "zookeeper";

/// Number of system nodes.
pub(super) const SYSTEM_NODE_COUNT: usize = 3;

/// True for `/zookeeper` and all paths below it. No client can write there.
pub(crate) fn is_reserved(path: &str) -> bool {
    path.strip_prefix(SYSTEM_ROOT_NAME).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SystemNode {
    Root,
    /// Empty, as on a standalone ZooKeeper. So clients keep the addresses that they were given.
    Config,
    Quota,
}

impl SystemNode {
    /// Finds the node with a reserved path.
    pub(super) fn find(path: &str) -> Result<Self, ZkError> {
        match path {
            SYSTEM_ROOT_NAME => Ok(Self::Root),
            "zookeeper/config" => Ok(Self::Config),
            "zookeeper/quota" => Ok(Self::Quota),
            _ => Err(ZkError::NoNode),
        }
    }

    pub(super) const fn child_names(self) -> &'static [&'static str] {
        match self {
            Self::Root => &["config", "quota"],
            Self::Config | Self::Quota => &[],
        }
    }

    pub(super) fn stat(self) -> ZkStat {
        let num_children = self.child_names().len() as i32;
        let aversion = if self == Self::Config { -1 } else { 0 };
        ZkStat { cversion: -num_children, num_children, aversion, ..ZkStat::default() }
    }

    /// The ACL that ZooKeeper shows for this node.
    pub(super) fn acl(self) -> Acl {
        match self {
            Self::Root | Self::Quota => Acl::OPEN,
            Self::Config => Acl::new(alloc::vec![AclEntry {
                permissions: Permissions::READ,
                id: ZkId::anyone()
            }]),
        }
    }
}
