//! Compares a subtree of an earlier state with a snapshot of the current one, to find the keys to
//! undelete. The snapshot's values are not kept.

use super::Store;
use super::acl_table::OPEN_ACL_ID;
use super::node::Node;
use crate::api::{
    Acl, Key, Owner, Path, UndeleteAction, UndeleteKey, UndeleteLifetime, is_below, parent_key,
};
use crate::store::codec::acl::EncodedAcl;
use crate::store::codec::primitives::DecodeError;
use crate::store::snapshot::format::{from_item, is_internal_key, parse_acl_key};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use zabkeeper_core::types::Revision;
use zabkeeper_core::zab::SnapshotItem;

/// The differences between an old subtree, with its ancestors, and the current state.
#[derive(Debug)]
pub struct UndeletePlan<'a> {
    old: &'a Store,
    top: Key,
    overwrites: bool,
    current_nodes: BTreeMap<Key, CurrentNode>,
    current_acls: BTreeMap<u32, Acl>,
}

/// A node that exists in both states.
#[derive(Debug)]
struct CurrentNode {
    has_same_data: bool,
    is_ephemeral: bool,
    acl_id: u32,
    content_revision: Revision,
    next_sequence: u64,
}

/// A difference, and what is done about it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum UndeleteStep {
    /// The key belongs into a command.
    Write(UndeleteKey),
    /// The key keeps a value or ACL that differs from the old one.
    Keep(Path),
    /// The key is missing, but was ephemeral.
    SkipEphemeral(Path),
}

impl<'a> UndeletePlan<'a> {
    /// `None` if `old` does not have the key `top`. With `overwrites`, existing keys of the subtree
    /// get their old value and ACL, unless they are ephemeral in either state.
    pub fn new(old: &'a Store, top: &Path, overwrites: bool) -> Option<Self> {
        let top = top.to_key();
        old.node(&top)?;
        let current_acls = BTreeMap::from([(OPEN_ACL_ID, Acl::OPEN)]);
        Some(Self { old, top, overwrites, current_nodes: BTreeMap::new(), current_acls })
    }

    /// Takes an element of the current state, in any order.
    pub fn compare(&mut self, item: &SnapshotItem) -> Result<(), DecodeError> {
        let (key, node) = from_item(&item.key, &item.value)?;
        if let Some(id) = parse_acl_key(&key) {
            self.current_acls.insert(id, EncodedAcl::validate(node.value())?.decode());
        } else if !is_internal_key(&key)
            && (key == self.top || is_below(&key, &self.top) || is_below(&self.top, &key))
            && let Some(old) = self.old.node(&key)
        {
            let stat = node.stat();
            let current = CurrentNode {
                has_same_data: node.data() == old.data(),
                is_ephemeral: lifetime(&node).is_none(),
                acl_id: stat.access.list,
                content_revision: node.content_revision(),
                next_sequence: stat.children_ever_created(),
            };
            self.current_nodes.insert(key, current);
        }
        Ok(())
    }

    /// The steps in the order of their keys, once all elements were compared.
    pub fn steps(&self) -> impl Iterator<Item = UndeleteStep> {
        let upwards = core::iter::successors(Some(&*self.top), |key| parent_key(key));
        let upwards: Vec<Key> = upwards.map(Key::from).collect();
        let down_to_top = upwards.into_iter().rev().filter_map(|key| {
            let old = self.old.node(&key)?;
            Some(self.steps_of(&key, old))
        });
        let descendants = self.old.descendants(&self.top, None, true);
        down_to_top.chain(descendants.map(|(key, old)| self.steps_of(key, old))).flatten()
    }

    fn steps_of(&self, key: &Key, old: &Node) -> Vec<UndeleteStep> {
        let path = Path::from_key(key);
        let stat = old.stat();
        let data = old.data().map(|_| old.payload());
        let acl = self.old.indexes.acls.get(stat.access.list).clone();
        let next_sequence = stat.children_ever_created();
        let write =
            |action| UndeleteStep::Write(UndeleteKey { path: path.clone(), next_sequence, action });
        let current = match (self.current_nodes.get(key), lifetime(old)) {
            (Some(current), Some(_)) => current,
            (Some(_), None) => return Vec::new(),
            (None, None) => return [UndeleteStep::SkipEphemeral(path)].into(),
            (None, Some(lifetime)) => {
                let (version, acl_version) = (stat.version, stat.access.version);
                let create = UndeleteAction::Create { data, acl, version, acl_version, lifetime };
                return [write(create)].into();
            }
        };
        let has_same_acl = self.current_acls.get(&current.acl_id) == Some(&acl);
        let is_in_subtree = key.len() >= self.top.len();
        // The old ACL of an ancestor may have been all that protected the subtree.
        let differs = !has_same_acl || (is_in_subtree && !current.has_same_data);
        if differs && is_in_subtree && self.overwrites && !current.is_ephemeral {
            let expected = current.content_revision;
            return [write(UndeleteAction::Overwrite { data, acl, expected })].into();
        }
        let has_lower_counter = current.next_sequence < next_sequence && !current.is_ephemeral;
        let raise = has_lower_counter.then(|| write(UndeleteAction::Keep));
        differs.then_some(UndeleteStep::Keep(path)).into_iter().chain(raise).collect()
    }
}

/// `None` for an ephemeral node.
fn lifetime(node: &Node) -> Option<UndeleteLifetime> {
    Some(match node.stat().owner {
        Owner::Session(_) => return None,
        Owner::None => UndeleteLifetime::Persistent,
        Owner::Container { .. } if node.private_stat().is_zookeeper_container => {
            UndeleteLifetime::ZooKeeperContainer
        }
        Owner::Container { .. } => UndeleteLifetime::Container,
        Owner::TimeToLive(millis) => UndeleteLifetime::TimeToLive(millis),
    })
}
