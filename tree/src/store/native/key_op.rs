//! Execution of the commands on a single key or subtree.

use crate::api::{CommandError, Key, Owner, Stat, WriteResult};
use crate::store::codec::command::KeyOp;
use crate::store::tree::Store;
use crate::store::tree::access::AuthorizedTree;
use crate::store::tree::edit::NewNode;
use crate::store::tree::indexes::wall_clock_expiry;
use crate::store::zookeeper::system_nodes::is_reserved;
use zabkeeper_core::types::{EntryMeta, Revision};

impl AuthorizedTree<'_, &mut Store> {
    pub(crate) fn apply_key_op(
        &mut self,
        meta: EntryMeta,
        path: &str,
        op: KeyOp<'_>,
    ) -> WriteResult {
        check_not_reserved(path)?;
        let key = Key::from_path(path);
        match op {
            KeyOp::Add(value) => self.create(meta, &key, NewNode::native(value, Owner::None)),
            KeyOp::Set(value) => self.put(meta, &key, value),
            KeyOp::Delete => self.delete(meta, &key, None, |_| Ok(())),
            KeyOp::DeleteRecursive(max_keys) => {
                self.delete(meta, &key, Some(max_keys as usize), |_| Ok(()))
            }
            KeyOp::Clear(max_keys) => self.clear(meta, &key, max_keys as usize),
            KeyOp::DeleteExpired(created) => {
                self.delete(meta, &key, None, |stat| check_expired(meta, stat, created))
            }
        }
    }
}

pub(super) fn check_not_reserved(path: &str) -> Result<(), CommandError> {
    if is_reserved(path) { Err(CommandError::Reserved) } else { Ok(()) }
}

/// Fails unless a node has expired, and was created at the revision `created`.
fn check_expired(meta: EntryMeta, stat: &Stat, created: Revision) -> Result<(), CommandError> {
    let is_expired = wall_clock_expiry(stat).is_some_and(|expires_at| expires_at <= meta.time);
    if is_expired && stat.created == created { Ok(()) } else { Err(CommandError::CheckFailed) }
}
