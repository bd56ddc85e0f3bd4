//! Execution of writes. If several errors apply to an operation, clients depend on which one they
//! get, so the order of the checks is ZooKeeper's.

use super::stat::{to_zk_error, to_zk_stat, zk_stat_of};
use super::system_nodes::{SYSTEM_ROOT_NAME, SystemNode, is_reserved};
use crate::api::{
    ANY_VERSION, CommandError, Key, MAX_PATH_BYTES, Owner, Path, Permissions, Stat, ZkError,
    ZkLifetime, ZkOpFailure, ZkOpResult, is_valid_znode_name,
};
use crate::store::codec::zookeeper::{CreateRef, ZkOpRef, ZkWriteRef};
use crate::store::tree::Store;
use crate::store::tree::access::AuthorizedTree;
use crate::store::tree::edit::NewNode;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use zabkeeper_core::types::{EntryMeta, SessionId};

impl AuthorizedTree<'_, &mut Store> {
    /// Executes all operations of a write, or none.
    pub(crate) fn apply_zk_write(
        &mut self,
        meta: EntryMeta,
        write: &ZkWriteRef<'_>,
        session: SessionId,
    ) -> Result<Vec<ZkOpResult>, ZkOpFailure> {
        let apply_ops = |tree: &mut Self| {
            let mut results = Vec::with_capacity(write.op_count as usize);
            for (index, op) in (0..).zip(write.ops()) {
                let result = tree.apply_zk_op(meta, op, session);
                results.push(result.map_err(|error| ZkOpFailure { index, error })?);
            }
            Ok(results)
        };
        if write.op_count <= 1 {
            // An operation that fails has changed nothing, so it needs no undo log.
            return apply_ops(self);
        }
        self.charge(write.op_count as usize);
        self.atomically(apply_ops)
    }

    fn apply_zk_op(
        &mut self,
        meta: EntryMeta,
        op: ZkOpRef<'_>,
        session: SessionId,
    ) -> Result<ZkOpResult, ZkError> {
        match op {
            ZkOpRef::Create(create) => self.create_znode(meta, &create, session),
            ZkOpRef::Delete { parent, name, version } => {
                self.delete_znode(meta, parent, name, version).map(|()| ZkOpResult::Done)
            }
            ZkOpRef::SetData { path, data, version } => {
                let key = writable_key(path)?;
                let stat = self.set_value(meta, &key, data, has_version(version));
                let stat = stat.map_err(to_zk_error)?;
                Ok(ZkOpResult::Updated(to_zk_stat(&key, &stat, data.map_or(0, <[u8]>::len))))
            }
            ZkOpRef::SetAcl { path, acl, version } => {
                let key = writable_key(path)?;
                let condition = |stat: &Stat| check_version(stat.access.version.into(), version);
                let node = self.set_acl(meta, &key, acl, condition).map_err(to_zk_error)?;
                Ok(ZkOpResult::Updated(zk_stat_of(&key, node)))
            }
            ZkOpRef::Check { path, version } => {
                let stat = if is_reserved(path) {
                    SystemNode::find(path).map(|_| Stat::default())?
                } else {
                    self.authorize(&Key::from_path(path), Permissions::READ).map_err(to_zk_error)?
                };
                check_version(stat.version, version).map_err(to_zk_error)?;
                Ok(ZkOpResult::Done)
            }
            ZkOpRef::Fail(error) => Err(error),
        }
    }

    fn create_znode(
        &mut self,
        meta: EntryMeta,
        create: &CreateRef<'_>,
        session: SessionId,
    ) -> Result<ZkOpResult, ZkError> {
        if is_reserved(create.parent) {
            return Err(system_child_error(create, SystemNode::find(create.parent)?));
        }
        // A name with a separator would match a grant that is not about this parent's children.
        let child_key = |parent: &Stat| {
            if create.name.contains(['/', '\0']) {
                return Key::from_path(create.parent);
            }
            Key::from_path(&new_path_text(create, parent))
        };
        let parent = self.authorize_parent(&Key::from_path(create.parent), child_key);
        let path = new_path(create, &parent.map_err(to_zk_error)?)?;
        if path.as_str() == SYSTEM_ROOT_NAME {
            return Err(ZkError::NodeExists);
        }
        let new = NewNode {
            value: create.data,
            owner: match create.lifetime {
                ZkLifetime::Persistent => Owner::None,
                ZkLifetime::Ephemeral => Owner::Session(session),
                ZkLifetime::Container => Owner::Container { used: false },
                ZkLifetime::TimeToLive(millis) => Owner::TimeToLive(millis),
            },
            acl: create.acl,
            is_zookeeper_container: create.lifetime == ZkLifetime::Container,
        };
        let key = path.to_key();
        let stat = self.create(meta, &key, new).map_err(to_zk_error)?;
        Ok(ZkOpResult::Created(path, to_zk_stat(&key, &stat, create.data.map_or(0, <[u8]>::len))))
    }

    /// ZooKeeper does not validate the path of a deletion. So it can delete every native key.
    fn delete_znode(
        &mut self,
        meta: EntryMeta,
        parent: &str,
        name: &str,
        version: i32,
    ) -> Result<(), ZkError> {
        let path = join(parent, name);
        if path.is_empty() || SystemNode::find(&path).is_ok() {
            return Err(ZkError::BadArguments);
        }
        if is_reserved(parent) {
            let is_read_only = SystemNode::find(parent)? == SystemNode::Config;
            return Err(if is_read_only { ZkError::NoAuth } else { ZkError::NoNode });
        }
        if name.contains(['/', '\0']) {
            self.authorize(&Key::from_path(parent), Permissions::DELETE).map_err(to_zk_error)?;
            return Err(ZkError::NoNode);
        }
        self.delete(meta, &Key::from_path(&path), None, has_version(version))
            .map_err(to_zk_error)?;
        Ok(())
    }
}

/// The key of a node that may be changed.
fn writable_key(path: &str) -> Result<Key, ZkError> {
    if is_reserved(path) {
        SystemNode::find(path)?;
        return Err(ZkError::NoAuth);
    }
    Ok(Key::from_path(path))
}

/// The error for the creation of a node whose parent is a system node.
fn system_child_error(create: &CreateRef<'_>, parent: SystemNode) -> ZkError {
    if parent == SystemNode::Config {
        return ZkError::NoAuth;
    }
    match new_path(create, &Stat::default()) {
        Ok(path) if SystemNode::find(path.as_str()).is_ok() => ZkError::NodeExists,
        Ok(_) => ZkError::NoAuth,
        Err(error) => error,
    }
}

/// The path of a new node, with its sequence number. It may be invalid. `parent` is the stat of its
/// parent.
fn new_path_text(create: &CreateRef<'_>, parent: &Stat) -> String {
    let mut path = join(create.parent, create.name);
    if create.is_sequential {
        // Native clients skip the numbers in existing names, but that would change `cversion`.
        path.push_str(&format!("{:010}", parent.children_ever_created()));
    }
    path
}

fn new_path(create: &CreateRef<'_>, parent: &Stat) -> Result<Path, ZkError> {
    let path = new_path_text(create, parent);
    let is_valid = path.len() <= MAX_PATH_BYTES
        && !create.name.contains('/')
        && (path.is_empty() || path.split('/').all(is_valid_znode_name));
    if is_valid { Ok(Path::from_validated(&path)) } else { Err(ZkError::BadArguments) }
}

/// The text of a child's path, which may be invalid. Has spare capacity for a sequence number.
fn join(parent: &str, name: &str) -> String {
    let mut path = String::with_capacity(parent.len() + name.len() + "/0000000000".len());
    if !parent.is_empty() {
        path.push_str(parent);
        path.push('/');
    }
    path.push_str(name);
    path
}

fn has_version(expected: i32) -> impl FnOnce(&Stat) -> Result<(), CommandError> {
    move |stat| check_version(stat.version, expected)
}

/// Compares the low 32 bits, since clients see no others.
fn check_version(actual: u64, expected: i32) -> Result<(), CommandError> {
    let is_match = expected == ANY_VERSION || actual as i32 == expected;
    if is_match { Ok(()) } else { Err(CommandError::CheckFailed) }
}
