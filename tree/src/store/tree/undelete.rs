//! Executes the command that undeletes keys. Neither roles nor ACLs apply.

use super::Store;
use super::metadata::PrivateStat;
use super::node::Node;
use crate::api::{
    AclRef, CommandError, Key, Owner, Stat, TxnFailure, UndeleteLifetime, parent_key,
};
use crate::store::codec::acl::EncodedAcl;
use crate::store::codec::undelete::{OldNodeRef, UndeleteActionRef, UndeleteKeyRef, UndeleteRef};
use crate::store::zookeeper::system_nodes::is_reserved;
use alloc::vec::Vec;
use zabkeeper_core::types::{EntryMeta, Revision};

impl Store {
    /// Returns the keys that were skipped.
    #[cold]
    pub(crate) fn apply_undelete(
        &mut self,
        meta: EntryMeta,
        command: &UndeleteRef<'_>,
    ) -> Vec<TxnFailure> {
        let mut skipped = Vec::new();
        for (index, key) in (0..).zip(command.keys()) {
            self.apply_cost_in_nodes += 1;
            if let Err(error) = self.undelete_key(meta, key) {
                skipped.push(TxnFailure { index, error });
            }
        }
        skipped
    }

    fn undelete_key(
        &mut self,
        meta: EntryMeta,
        old: UndeleteKeyRef<'_>,
    ) -> Result<(), CommandError> {
        if is_reserved(old.path) {
            return Err(CommandError::Reserved);
        }
        let key = Key::from_path(old.path);
        let result = match old.action {
            UndeleteActionRef::Create(node) => self.recreate(meta, &key, &node),
            UndeleteActionRef::Overwrite { data, acl, expected } => {
                self.overwrite(meta, &key, data, acl, expected)
            }
            UndeleteActionRef::Keep => Ok(()),
        };
        mutant!(ConflictKeepsCounter => result?);
        result.and(self.raise_sequence_counter(meta, &key, old.next_sequence))
    }

    fn recreate(
        &mut self,
        meta: EntryMeta,
        key: &Key,
        old: &OldNodeRef<'_>,
    ) -> Result<(), CommandError> {
        if self.node(key).is_some() {
            return Err(CommandError::Exists);
        }
        let parent_key = Key::from(parent_key(key).unwrap_or_default());
        let parent = self.node(&parent_key).ok_or(CommandError::NoParent)?.stat();
        if matches!(parent.owner, Owner::Session(_)) {
            return Err(CommandError::EphemeralParent);
        }
        let parent = parent.with_child_count(meta.revision, parent.children.saturating_add(1));
        self.update_stat(&parent_key, |_, _| Ok(parent))?;
        let stat = Stat {
            version: old.version,
            owner: to_owner(old.lifetime),
            access: AclRef { list: self.intern_acl(meta, old.acl), version: old.acl_version },
            null: old.data.is_none(),
            ..Stat::for_new_node(meta)
        };
        let is_zookeeper_container = old.lifetime == UndeleteLifetime::ZooKeeperContainer;
        let private = PrivateStat { is_zookeeper_container, ..PrivateStat::default() };
        self.insert_element(key.clone(), old.data.unwrap_or_default(), stat, private);
        Ok(())
    }

    fn overwrite(
        &mut self,
        meta: EntryMeta,
        key: &Key,
        data: Option<&[u8]>,
        acl: EncodedAcl<'_>,
        expected: Revision,
    ) -> Result<(), CommandError> {
        let node = self.node(key).ok_or(CommandError::NotFound)?;
        mutant!(UndeleteOverLaterWrite: expected = node.content_revision());
        if node.content_revision() != expected {
            return Err(CommandError::CheckFailed);
        }
        let has_same_data = node.data() == data;
        let stat = node.stat();
        // The ACL comes first, because it decides which watches may see the value.
        let list = self.intern_acl(meta, acl);
        if list != stat.access.list {
            let access = AclRef { list, version: stat.access.version.wrapping_add(1) };
            self.update_stat(key, |_, _| Ok(Stat { access, ..stat }))?;
        }
        if !has_same_data {
            self.set_value(meta, key, data, |_, _| Ok(()))?;
        }
        Ok(())
    }

    /// Each skipped number counts as a child that was added and deleted.
    fn raise_sequence_counter(
        &mut self,
        meta: EntryMeta,
        key: &Key,
        next_sequence: u64,
    ) -> Result<(), CommandError> {
        let stat = self.node(key).ok_or(CommandError::NotFound)?.stat();
        let can_have_children = !matches!(stat.owner, Owner::Session(_));
        if can_have_children && next_sequence > stat.children_ever_created() {
            let children_version = 2 * next_sequence - stat.children;
            let raised = Stat { children_version, children_changed: meta.revision, ..stat };
            self.update_stat(key, |_, _| Ok(raised))?;
        }
        Ok(())
    }
}

impl Node {
    /// The value, or `None` if it is null.
    pub(super) fn data(&self) -> Option<&[u8]> {
        (!self.stat().null).then(|| self.value())
    }

    /// Revision of the last change of the value or the ACL.
    pub(super) fn content_revision(&self) -> Revision {
        self.stat().modified.max(self.private_stat().acl_changed)
    }
}

const fn to_owner(lifetime: UndeleteLifetime) -> Owner {
    match lifetime {
        UndeleteLifetime::Persistent => Owner::None,
        // A used container could expire before the next command brings its children.
        UndeleteLifetime::Container | UndeleteLifetime::ZooKeeperContainer => {
            Owner::Container { used: false }
        }
        UndeleteLifetime::TimeToLive(millis) => Owner::TimeToLive(millis),
    }
}
