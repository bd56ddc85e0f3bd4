//! Loading of a tree from the elements of a snapshot or checkpoint.

use super::format::{
    AccessKey, ElementKind, SessionKey, from_item, is_internal_key, parse_acl_key,
    parse_session_key,
};
use crate::api::{Key, Owner, Permissions, parent_key};
use crate::store::codec::acl::EncodedAcl;
use crate::store::session::apply::check_stored_results;
use crate::store::session::record::SessionState;
use crate::store::tree::node::Node;
use zabkeeper_core::replica::LoadError;

use crate::store::tree::Store;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use zabkeeper_core::types::{Revision, SessionId};

/// A node whose children are being counted, to check the recorded number of children.
struct ChildCounter<'a> {
    key: &'a str,
    recorded_children: u64,
    counted_children: u64,
}

impl ChildCounter<'_> {
    fn verify(self) -> Result<(), LoadError> {
        if self.recorded_children == self.counted_children {
            Ok(())
        } else {
            Err(LoadError::Inconsistent("a node has another number of children than it says"))
        }
    }
}

impl Store {
    /// Adds an element to the state that is being loaded.
    pub(crate) fn load_element(&mut self, name: &[u8], value: &[u8]) -> Result<(), LoadError> {
        if let Ok((ElementKind::HistoryBlock, index)) = ElementKind::split_name(name) {
            return self.history.load_block(index, value);
        }
        let (key, node) = from_item(name, value)
            .map_err(|error| error.to_load_error("an element of the state"))?;
        self.load_decoded_element(key, node)
    }

    pub(crate) fn load_decoded_element(&mut self, key: Key, node: Node) -> Result<(), LoadError> {
        let stat = node.stat();
        if (stat.created == Revision::ZERO) != key.is_empty() {
            return Err(LoadError::Inconsistent("only the root was created by no entry"));
        }
        if !stat.has_consistent_child_count() {
            return Err(LoadError::Inconsistent("a node has more children than were ever added"));
        }
        if stat.children > 0 && matches!(stat.owner, Owner::Session(_)) {
            return Err(LoadError::Inconsistent("an ephemeral node has children"));
        }
        if let Some(id) = parse_acl_key(&key) {
            self.load_acl(id, node.value())?;
        }
        if let Some(access_key) = AccessKey::parse(&key) {
            self.load_access_element(access_key, &node)?;
        }
        self.mark_loaded(node.revisions().last_change);
        self.account_for_added_element(&key, &node);
        self.loaded_elements.push((key, node));
        Ok(())
    }

    fn load_acl(&mut self, id: u32, bytes: &[u8]) -> Result<(), LoadError> {
        let acl = EncodedAcl::validate(bytes).map_err(|error| error.to_load_error("an ACL"))?;
        let public = Permissions(acl.public_permissions().0 & Permissions::ALL.0);
        if acl.is_open() || public != Permissions::of_anyone(id) {
            return Err(LoadError::Inconsistent("an ACL has other permissions than its id says"));
        }
        if !self.register_acl(id, acl) {
            return Err(LoadError::Inconsistent("two elements are the same ACL"));
        }
        Ok(())
    }

    /// Checks the loaded elements, and makes them the state of the tree. Before this call, the tree
    /// must have only a root.
    pub(crate) fn build_from_loaded_elements(&mut self) -> Result<(), LoadError> {
        let mut loaded = core::mem::take(&mut self.loaded_elements);
        loaded.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        self.check_sessions(&loaded)?;
        self.check_loaded_access()?;
        if !self.indexes.acls.is_consistent() {
            return Err(LoadError::Inconsistent(
                "the ACL of a node is missing, or an ACL is unused",
            ));
        }
        check_tree_structure(loaded.iter().filter(|(key, _)| !is_internal_key(key)))?;
        self.install_elements(loaded);
        Ok(())
    }

    /// Checks that the stored results match their sessions, and that the session of every ephemeral
    /// key exists.
    fn check_sessions(&mut self, loaded: &[(Key, Node)]) -> Result<(), LoadError> {
        let mut sessions = BTreeMap::new();
        let mut results: BTreeMap<SessionId, Vec<(u64, &Node)>> = BTreeMap::new();
        for (key, node) in loaded.iter().filter(|(key, _)| is_internal_key(key)) {
            match parse_session_key(key) {
                Some(SessionKey { session: id, sequence: None }) => {
                    let session = SessionState::decode(node.value())
                        .map_err(|error| error.to_load_error("a session"))?;
                    self.indexes.attach_session(id, None, session.attached_at);
                    self.indexes.access.set_session_owner(id, session.owner);
                    if sessions.insert(id, session).is_some() {
                        return Err(LoadError::Inconsistent("two elements are the same session"));
                    }
                }
                Some(SessionKey { session: id, sequence: Some(sequence) }) => {
                    results.entry(id).or_default().push((sequence, node))
                }
                None if parse_acl_key(key).is_some() || AccessKey::parse(key).is_some() => {}
                None => return Err(LoadError::Malformed("an element of the state")),
            }
        }
        for (id, session) in &sessions {
            let results = results.remove(id).unwrap_or_default();
            check_stored_results(session, &results, self.last_revision())?;
        }
        let has_orphans = !results.is_empty()
            || self.indexes.sessions_with_ephemeral_keys().any(|id| !sessions.contains_key(&id));
        if has_orphans || self.indexes.session_count() != sessions.len() {
            return Err(LoadError::Inconsistent(
                "something belongs to a session that is not there",
            ));
        }
        Ok(())
    }
}

/// Checks that there are no duplicate nodes, and that every node has a parent and the recorded
/// number of children.
fn check_tree_structure<'a>(nodes: impl Iterator<Item = &'a (Key, Node)>) -> Result<(), LoadError> {
    // Nodes on the path from the root to the current node. Keys are sorted, so a node comes before
    // all nodes below it.
    let mut ancestors: Vec<ChildCounter<'_>> = Vec::new();
    for (key, node) in nodes {
        // Converts the key to a string only once, since each conversion of a short key validates
        // its UTF-8.
        let key: &str = key;
        if ancestors.last().is_some_and(|previous| previous.key == key) {
            return Err(LoadError::Inconsistent("two elements are the same node"));
        }
        if let Some(parent) = parent_key(key) {
            while let Some(finished) = ancestors.pop_if(|ancestor| ancestor.key != parent) {
                finished.verify()?;
            }
            match ancestors.last_mut() {
                Some(ancestor) => ancestor.counted_children += 1,
                None => return Err(LoadError::Inconsistent("a node has no parent")),
            }
        }
        ancestors.push(ChildCounter {
            key,
            recorded_children: node.stat().children,
            counted_children: 0,
        });
    }
    ancestors.into_iter().try_for_each(ChildCounter::verify)
}
