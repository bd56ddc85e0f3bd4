//! ZooKeeper's rules for writes, with its order of errors. The simulated clients use only valid
//! paths, and stay within the limits of the store.

use super::tree::{TreeDraft, permitted};
use crate::check::access::state::CallerRoles;
use crate::variants::unknown_variant;
use zabkeeper_core::types::SessionId;
use zabkeeper_tree::api::{
    ANY_VERSION, Path, Permission, Permissions, ZkError, ZkIds, ZkLifetime, ZkOp, ZkOpFailure,
    ZkOpResult, ZkStat,
};

/// Executes the operations of one write.
pub(super) struct WriteExecution<'a> {
    pub(super) draft: TreeDraft<'a>,
    pub(super) session: SessionId,
    pub(super) ids: &'a ZkIds,
    pub(super) roles: CallerRoles<'a>,
}

impl WriteExecution<'_> {
    /// After a failure, the caller must discard the draft.
    pub(super) fn run(&mut self, ops: &[ZkOp]) -> Result<Vec<ZkOpResult>, ZkOpFailure> {
        let execute = |(index, op)| self.execute(op).map_err(|error| ZkOpFailure { index, error });
        (0..).zip(ops).map(execute).collect()
    }

    fn execute(&mut self, op: &ZkOp) -> Result<ZkOpResult, ZkError> {
        match op {
            ZkOp::Create { parent, name, data, acl, lifetime, is_sequential } => {
                let path = self.new_path(parent, name, *is_sequential)?;
                self.draft.create(&path, data.clone(), acl.clone());
                let node = self.draft.node_mut(&path);
                node.is_container = *lifetime == ZkLifetime::Container;
                if *lifetime == ZkLifetime::Ephemeral {
                    node.stat.ephemeral_owner = self.session.get() as i64;
                }
                Ok(ZkOpResult::Created(path, node.stat))
            }
            ZkOp::Delete { parent, name, version } => {
                let path = parent.child(name).expect("a plain segment");
                self.require(Permission::Write, &path)?;
                permitted(self.draft.node(parent), self.ids, Permissions::DELETE)?;
                let stat = self.draft.node(&path).ok_or(ZkError::NoNode)?.stat;
                check_version(stat.version, *version)?;
                if stat.num_children > 0 {
                    return Err(ZkError::NotEmpty);
                }
                self.draft.delete(&path);
                Ok(ZkOpResult::Done)
            }
            ZkOp::SetData { path, data, version } => {
                self.require(Permission::Write, path)?;
                let node = permitted(self.draft.node(path), self.ids, Permissions::WRITE)?;
                check_version(node.stat.version, *version)?;
                self.draft.set_data(path, data.clone());
                Ok(ZkOpResult::Updated(self.draft.node_mut(path).stat))
            }
            ZkOp::SetAcl { path, acl, version } => {
                self.require(Permission::Write, path)?;
                let node = permitted(self.draft.node(path), self.ids, Permissions::ADMIN)?;
                check_version(node.stat.aversion, *version)?;
                Ok(ZkOpResult::Updated(self.draft.set_acl(path, acl.clone())))
            }
            ZkOp::Check { path, version } => {
                self.require(Permission::Read, path)?;
                let node = permitted(self.draft.node(path), self.ids, Permissions::READ)?;
                check_version(node.stat.version, *version).map(|()| ZkOpResult::Done)
            }
            ZkOp::Fail(error) => Err(*error),
            _ => unknown_variant(),
        }
    }

    /// The path of a new node, if it can be created.
    fn new_path(&self, parent: &Path, name: &str, is_sequential: bool) -> Result<Path, ZkError> {
        let node = self.draft.node(parent);
        let stat = node.map(|node| node.stat).unwrap_or_default();
        let path = match is_sequential {
            true => sequential_path(parent, name, &stat),
            false => parent.child(name).expect("a plain segment"),
        };
        // Reporting a missing or ephemeral parent needs `write` on that parent.
        if self.draft.node(&path).is_none()
            || !self.roles.only_lead_to_grant(Permission::Write, &path)
        {
            self.require(Permission::Write, if node.is_some() { &path } else { parent })?;
        }
        permitted(node, self.ids, Permissions::CREATE)?;
        if self.draft.node(&path).is_some() {
            return Err(ZkError::NodeExists);
        }
        if stat.ephemeral_owner != 0 {
            self.require(Permission::Write, parent)?;
            return Err(ZkError::NoChildrenForEphemerals);
        }
        Ok(path)
    }

    fn require(&self, permission: Permission, path: &Path) -> Result<(), ZkError> {
        if self.roles.refuse(permission, path) { Err(ZkError::NoAuth) } else { Ok(()) }
    }
}

pub(super) fn sequential_path(parent: &Path, prefix: &str, parent_stat: &ZkStat) -> Path {
    let children_ever = (parent_stat.cversion + parent_stat.num_children) / 2;
    parent.child(&format!("{prefix}{children_ever:010}")).expect("a plain segment")
}

fn check_version(actual: i32, expected: i32) -> Result<(), ZkError> {
    if expected == ANY_VERSION || expected == actual { Ok(()) } else { Err(ZkError::BadVersion) }
}
