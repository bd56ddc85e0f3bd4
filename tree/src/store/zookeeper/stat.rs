//! The metadata and errors of the tree, as ZooKeeper's clients see them.

use crate::api::{CommandError, Key, Owner, Stat, ZkError, ZkStat};
use crate::store::tree::node::Node;

/// Converts the stat of the node with this key. Counters show their low 32 bits.
pub(super) fn to_zk_stat(key: &Key, stat: &Stat, data_bytes: usize) -> ZkStat {
    // ZooKeeper counts `/zookeeper` as a child of the root, but not its creation. It computes the
    // version as twice the creations minus the children.
    let system_children = i32::from(key.as_bytes().is_empty());
    ZkStat {
        czxid: stat.created.get().cast_signed(),
        mzxid: stat.modified.get().cast_signed(),
        ctime: stat.created_at.as_millis().cast_signed(),
        mtime: stat.modified_at.as_millis().cast_signed(),
        version: stat.version as i32,
        cversion: (stat.children_version as i32).wrapping_sub(system_children),
        aversion: stat.access.version.cast_signed(),
        ephemeral_owner: match stat.owner {
            Owner::Session(session) => session.get().cast_signed(),
            Owner::None | Owner::Container { .. } | Owner::TimeToLive(_) => 0,
        },
        data_length: data_bytes as i32,
        num_children: (stat.children as i32).wrapping_add(system_children),
        pzxid: stat.children_changed.max(stat.created).get().cast_signed(),
    }
}

pub(super) fn zk_stat_of(key: &Key, node: &Node) -> ZkStat {
    to_zk_stat(key, &node.stat(), node.value().len())
}

pub(super) const fn to_zk_error(error: CommandError) -> ZkError {
    match error {
        CommandError::Exists => ZkError::NodeExists,
        CommandError::NotFound | CommandError::NoParent => ZkError::NoNode,
        CommandError::HasChildren => ZkError::NotEmpty,
        CommandError::CheckFailed => ZkError::BadVersion,
        CommandError::EphemeralParent => ZkError::NoChildrenForEphemerals,
        CommandError::PermissionDenied | CommandError::Reserved => ZkError::NoAuth,
        // Every client knows this code, so it stands for all limits of the store.
        CommandError::RootNotDeletable
        | CommandError::TooManyKeys
        | CommandError::PartiallyDeleted
        | CommandError::TooLarge
        | CommandError::NoSession
        | CommandError::PathTooLong
        | CommandError::Other => ZkError::BadArguments,
    }
}
