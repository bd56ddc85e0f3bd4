//! Loading of a tree from the elements of a snapshot or checkpoint.

use super::elements::{Kind, from_item, is_apart, of_session};
use super::key::Key;
use super::node::Node;
use super::nodes::Nodes;
use super::path::parent_key;
use super::session::Session;
use super::sessions::check_answers;
use super::stat::Owner;
use super::tree::{Tree, footprint};
use crate::replica::LoadError;
use crate::words::{Revision, SessionId};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// A node whose children are being counted, to check the recorded number of children.
struct Open<'a> {
    key: &'a str,
    claimed: u64,
    found: u64,
}

impl Open<'_> {
    fn close(self) -> Result<(), LoadError> {
        if self.claimed == self.found {
            Ok(())
        } else {
            Err(LoadError::Inconsistent("a node has another number of children than it says"))
        }
    }
}

impl Tree {
    /// Adds an element to the state that is being loaded.
    pub(super) fn load_element(&mut self, name: &[u8], value: &[u8]) -> Result<(), LoadError> {
        if let Ok((Kind::Changes, place)) = Kind::of(name) {
            return self.history.load(place, value);
        }
        let (key, node) = from_item(name, value)
            .map_err(|error| error.while_loading("an element of the state"))?;
        let stat = node.stat();
        if (stat.created == Revision::ZERO) != key.is_empty() {
            return Err(LoadError::Inconsistent("only the root was created by no entry"));
        }
        if !stat.counts_children() {
            return Err(LoadError::Inconsistent("a node has more children than were ever added"));
        }
        if stat.children > 0 && matches!(stat.owner, Owner::Session(_)) {
            return Err(LoadError::Inconsistent("an ephemeral node has children"));
        }
        self.loaded(stat.touched());
        self.digest = self.digest.plus(node.digest());
        self.bytes += footprint(&key, &node);
        self.own(&key, None, Some(&stat));
        self.loading.push((key, node));
        Ok(())
    }

    /// Checks the loaded elements, and makes them the state of the tree. Before this call, the tree
    /// must have only a root.
    pub(super) fn build(&mut self) -> Result<(), LoadError> {
        let mut loaded = core::mem::take(&mut self.loading);
        loaded.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        self.check_sessions(&loaded)?;
        check_shape(loaded.iter().filter(|(key, _)| !is_apart(key)))?;
        let before = core::mem::replace(&mut self.nodes, Nodes::from_sorted(loaded));
        for (key, node) in before.iter() {
            match self.nodes.contains_key(key) {
                true => self.bytes -= footprint(key, node),
                false => drop(self.nodes.insert(key.clone(), node.clone())),
            }
        }
        Ok(())
    }

    /// Checks that the stored results match their sessions, and that the session of every ephemeral
    /// key exists.
    fn check_sessions(&mut self, loaded: &[(Key, Node)]) -> Result<(), LoadError> {
        let mut sessions = BTreeMap::new();
        let mut kept: BTreeMap<SessionId, Vec<(u64, &Node)>> = BTreeMap::new();
        for (key, node) in loaded.iter().filter(|(key, _)| is_apart(key)) {
            match of_session(key) {
                Some((id, None)) => {
                    let session = Session::decode(node.value())
                        .map_err(|error| error.while_loading("a session"))?;
                    self.derived.attach(id, None, session.since);
                    if sessions.insert(id, session).is_some() {
                        return Err(LoadError::Inconsistent("two elements are the same session"));
                    }
                }
                Some((id, Some(number))) => kept.entry(id).or_default().push((number, node)),
                None => return Err(LoadError::Malformed("an element of the state")),
            }
        }
        for (id, session) in &sessions {
            let kept = kept.remove(id).unwrap_or_default();
            check_answers(session, &kept, self.newest())?;
        }
        let orphans =
            !kept.is_empty() || self.derived.owners().any(|id| !sessions.contains_key(&id));
        match orphans || self.derived.sessions() != sessions.len() {
            true => {
                Err(LoadError::Inconsistent("something belongs to a session that is not there"))
            }
            false => Ok(()),
        }
    }
}

/// Checks that there are no duplicate nodes, and that every node has a parent and the recorded
/// number of children.
fn check_shape<'a>(nodes: impl Iterator<Item = &'a (Key, Node)>) -> Result<(), LoadError> {
    // Nodes on the path from the root to the current node. Keys are sorted, so a node comes before
    // all nodes below it.
    let mut open: Vec<Open<'_>> = Vec::new();
    for (key, node) in nodes {
        // Converts the key to a string only once, since each conversion of a short key validates
        // its UTF-8.
        let key: &str = key;
        if open.last().is_some_and(|before| before.key == key) {
            return Err(LoadError::Inconsistent("two elements are the same node"));
        }
        if let Some(parent) = parent_key(key) {
            while let Some(done) = open.pop_if(|above| above.key != parent) {
                done.close()?;
            }
            match open.last_mut() {
                Some(above) => above.found += 1,
                None => return Err(LoadError::Inconsistent("a node has no parent")),
            }
        }
        open.push(Open { key, claimed: node.stat().children, found: 0 });
    }
    open.into_iter().try_for_each(Open::close)
}
