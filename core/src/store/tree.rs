//! The tree, and the execution of commands.

use super::checkpoint::{Taking, Touched};
use super::command::{self, Act, Said};
use super::derived::{Derived, due};
use super::effects::Effect;
use super::elements::is_apart;
use super::history::{History, TOLD};
use super::judged::{DELETE_NODES, MISSING_PARENTS};
use super::key::Key;
use super::node::Node;
use super::nodes::Nodes;
use super::path::{Path, end_of_subtree, is_below, parent_key};
use super::session::Author;
use super::shortened::EarlierTimeouts;
use super::snapshot::Held;
use super::stat::{CommandError, Found, Outcome, Owner, Stat};
use super::types::Answer;
use crate::replica::App;
use crate::words::{ConnId, Digest, Moment, Payload, Revision, Version};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;

/// Number of nodes that can be examined in the time it takes to change one node.
const LOOKS: usize = 8;

/// The metadata tree. The root always exists.
#[derive(Clone, Debug)]
pub struct Tree {
    pub(super) nodes: Nodes,
    /// Sum of the digests of all elements.
    pub(super) digest: Digest,
    /// Feature level of the ensemble.
    pub(super) level: Version,
    /// Elements that are being loaded. The digest already includes them.
    pub(super) loading: Vec<(Key, Node)>,
    /// Approximate memory usage of all elements, in bytes.
    pub(super) bytes: usize,
    /// Cost of the last command, measured in changed nodes.
    pub(super) effort: usize,
    /// To generate a name with the next number, a command searches the existing names for the
    /// highest number. This field counts the examined names that have no suitable number.
    pub(super) misfits: usize,
    /// The command that is being applied.
    pub(super) command: Option<Payload>,
    /// Changes made by the last command. If there are more than [`TOLD`] changes, the last element
    /// stands for all further changes.
    pub(super) effects: Vec<Effect>,
    /// Recent changes, from which interrupted watches can resume.
    pub(super) history: History,
    /// If the last command was a duplicate, the revision at which the original command was applied.
    pub(super) original: Option<Revision>,
    pub(super) derived: Derived,
    /// `None` outside of transactions.
    pub(super) undo: Option<Undo>,
    /// Keys changed since the last [`App::begin_changes`], possibly with duplicates.
    pub(super) changed: Touched,
    /// Changes that are being read for a checkpoint.
    pub(super) taking: Option<Taking>,
    /// Changes up to this revision belong to earlier checkpoints. `changed` contains the keys of
    /// all later changes.
    pub(super) taken: Revision,
    /// Revision of the last command applied, or of the loaded state.
    pub(super) newest: Revision,
    /// States that are frozen for snapshots.
    pub(super) held: BTreeMap<ConnId, Held>,
    pub(super) earlier_timeouts: EarlierTimeouts,
}

/// Data to roll back the current transaction.
#[derive(Clone, Debug, Default)]
pub(super) struct Undo {
    /// Versions of the changed nodes from before the transaction. `None` if a node was created.
    pub(super) nodes: Vec<(Key, Option<Node>)>,
    /// Number of changes, including repeated changes of the same node.
    pub(super) changes: usize,
}

impl Tree {
    /// Number of nodes, including the root.
    pub fn len(&self) -> usize {
        self.nodes.len() - self.derived.apart
    }

    /// Feature level of the ensemble, on which the effect of commands can depend.
    pub const fn level(&self) -> Version {
        self.level
    }

    /// Number of open sessions.
    pub fn sessions(&self) -> usize {
        self.derived.sessions()
    }

    /// True if only the root exists.
    pub fn is_empty(&self) -> bool {
        self.len() == 1
    }

    /// Revision of the last command applied, or of the loaded state.
    pub(super) fn newest(&self) -> Revision {
        self.newest
    }

    /// Records that the state store already has all changes up to this revision.
    pub(super) fn loaded(&mut self, touched: Revision) {
        self.newest = self.newest.max(touched);
        self.taken = self.newest;
    }

    /// Applies a committed command, and returns its result. `at` is the revision and time of the
    /// command's log entry. This release must [support](App::knows) the command.
    pub fn change(&mut self, at: Moment, command: &[u8]) -> Answer {
        debug_assert!(at.revision > self.newest, "entries are applied in their order");
        (self.newest, self.history.now) = (at.revision, at.time);
        (self.effort, self.misfits) = (1, 0);
        self.original = None;
        self.effects.clear();
        match command::read_logged(command) {
            Ok((None, said)) => self.carry_out(at, said, None),
            Ok((Some(number), said)) => self.numbered(at, number, said),
            // A replica never logs a command that its release does not support: see `zab::Knows`.
            Err(_) => unreachable!("a command was committed that this release does not know"),
        }
    }

    pub(super) fn carry_out(
        &mut self,
        at: Moment,
        said: Said<'_>,
        author: Option<Author>,
    ) -> Answer {
        match said {
            Said::One(path, act) => Answer::Written(self.execute(at, path, act)),
            Said::Many(txn) => Answer::Transacted(self.transact(at, &txn, author)),
            Said::Session(command) => self.session_command(at, command),
        }
    }

    fn execute(&mut self, at: Moment, path: &str, act: Act<'_>) -> Outcome {
        self.may_change(path, !matches!(act, Act::Add(_) | Act::Set(_)))?;
        let key = Key::of(path);
        match act {
            Act::Add(value) => self.add(at, &key, value, Owner::None),
            Act::Set(value) => self.put(at, &key, value),
            Act::Delete => self.delete(at, &key, None),
            Act::DeleteAll(most) => self.delete(at, &key, Some(most as usize)),
            Act::Clear(most) => self.clear(at, &key, most as usize),
            Act::Reap(created) => self.reap(at, &key, created),
        }
    }

    /// Refuses changes to reserved keys, and the deletion of the root.
    pub(super) fn may_change(&self, path: &str, deletes: bool) -> Result<(), CommandError> {
        match path {
            "" if deletes => Err(CommandError::Root),
            path if is_reserved(path) => Err(CommandError::Reserved),
            _ => Ok(()),
        }
    }

    /// Creates a node. Fails if the node exists.
    pub(super) fn add(&mut self, at: Moment, key: &Key, value: &[u8], owner: Owner) -> Outcome {
        match self.nodes.contains_key(key) {
            true => Err(CommandError::Exists),
            false => self.create(at, key, value, owner),
        }
    }

    /// Sets the value of a node. Creates the node if it does not exist.
    pub(super) fn put(&mut self, at: Moment, key: &Key, value: &[u8]) -> Outcome {
        match self.set(at, key, value) {
            Some(stat) => Ok(stat),
            None => self.create(at, key, value, Owner::None),
        }
    }

    /// Creates a node and its missing parents.
    fn create(&mut self, at: Moment, key: &Key, value: &[u8], owner: Owner) -> Outcome {
        if let Owner::Session(session) = owner
            && self.derived.count_of(session) >= DELETE_NODES as usize
        {
            // When a session ends, a single command deletes all its ephemeral keys. So their number
            // is limited.
            return Err(CommandError::TooMany);
        }
        let mut missing = Vec::new();
        let mut child: &str = key;
        while let Some(parent) = parent_key(child) {
            // Fails if the closest existing ancestor is ephemeral. The command has not changed the
            // tree yet, so there is nothing to undo.
            if self.count_child(at, parent, |children| children.saturating_add(1))? {
                break;
            }
            missing.push(parent);
            if missing.len() > MISSING_PARENTS {
                return Err(CommandError::NoParent);
            }
            child = parent;
        }
        let stat = Stat::created(at);
        for parent in missing.into_iter().rev() {
            let stat = stat.with_children(at.revision, 1);
            self.insert(parent.into(), b"", stat);
        }
        let stat = Stat { owner, ..stat };
        self.insert(key.clone(), value, stat);
        Ok(stat)
    }

    /// Deletes an expired node, if it was created at the revision `created`.
    fn reap(&mut self, at: Moment, key: &Key, created: Revision) -> Outcome {
        let stat = self.nodes.get(key).map(Node::stat).ok_or(CommandError::NotFound)?;
        let over = due(&stat).is_some_and(|due| due <= at.time);
        if stat.created != created || !over {
            return Err(CommandError::Unmet);
        }
        self.delete(at, key, None)
    }

    /// Deletes a node and all nodes below it. Fails if there are more than `most` nodes below it.
    /// With `None`, the node must have no children.
    pub(super) fn delete(&mut self, at: Moment, key: &Key, most: Option<usize>) -> Outcome {
        let stat = match self.nodes.get(key) {
            Some(node) => node.stat(),
            None => return Err(CommandError::NotFound),
        };
        if stat.children > 0 {
            let most = most.ok_or(CommandError::HasChildren)?;
            let below: Vec<Key> = self
                .nodes
                .range::<[u8], _>((Bound::Excluded(key.as_bytes()), Bound::Unbounded))
                .map(|(below, _)| below.clone())
                .take_while(|below| is_below(below, key))
                .take(most.saturating_add(1))
                .collect();
            if below.len() > most {
                self.effort += below.len() / LOOKS;
                return Err(CommandError::TooMany);
            }
            for key in below.into_iter().rev() {
                self.remove(&key);
            }
        }
        self.remove(key);
        self.uncount(at, key);
        Ok(stat)
    }

    /// Deletes the last nodes of a subtree: at most `most`, but at least one. Children sort after
    /// their parent, so no remaining node loses its parent.
    fn clear(&mut self, at: Moment, key: &Key, most: usize) -> Outcome {
        let Some(stat) = self.nodes.get(key).map(Node::stat) else {
            return Err(CommandError::NotFound);
        };
        let end = end_of_subtree(key);
        let bounds = (Bound::Included(key.as_bytes()), Bound::Excluded(end.as_bytes()));
        let last = self.nodes.range::<[u8], _>(bounds).rev().map(|(key, _)| key.clone());
        let last: Vec<Key> = last.take(most.max(1)).collect();
        self.remove_all(at, &last);
        if self.nodes.contains_key(key) { Err(CommandError::Unfinished) } else { Ok(stat) }
    }

    /// Removes the nodes with the keys `gone`. If one of these nodes has children, `gone` must also
    /// contain the keys of all its children.
    pub(super) fn remove_all(&mut self, at: Moment, gone: &[Key]) {
        for gone in gone {
            self.remove(gone);
        }
        // Updates the child counts of the remaining parents. Each parent is updated once for all
        // its removed children.
        let mut lost: BTreeMap<&str, u64> = BTreeMap::new();
        let parents = gone.iter().map(|gone| parent_key(gone)).collect::<Vec<_>>();
        for siblings in parents.chunk_by(|a, b| a == b) {
            if let Some(Some(parent)) = siblings.first()
                && self.nodes.search(parent).is_some()
            {
                *lost.entry(parent).or_default() += siblings.len() as u64;
            }
        }
        for (parent, lost) in lost {
            let counted = self.count_child(at, parent, |children| children.saturating_sub(lost));
            assert!(counted == Ok(true), "a node had no parent");
        }
    }

    /// Decrements the parent's number of children after the node `key` was deleted.
    fn uncount(&mut self, at: Moment, key: &Key) {
        if let Some(parent) = parent_key(key) {
            let counted = self.count_child(at, parent, |children| children.saturating_sub(1));
            assert!(counted == Ok(true), "a node had no parent");
        }
    }

    // Commands change nodes only through the functions below. These functions also update all data
    // that depends on the nodes, such as the digest.

    /// Sets the value of a node, and returns its new stat. `None` if the node does not exist.
    fn set(&mut self, at: Moment, key: &Key, value: &[u8]) -> Option<Stat> {
        let node = self.nodes.get_mut(key)?;
        node.fetch();
        let before = node.stat();
        let old = (must_save(self.undo.as_ref(), self.newest, Some(&before))
            || is_held(&self.held, self.taking.as_ref(), key, &before))
        .then(|| node.clone());
        let after = before.set(at);
        self.digest = self.digest.minus(node.digest());
        self.bytes = self.bytes.saturating_sub(node.footprint());
        node.set(key.as_bytes(), value, after);
        self.bytes += node.footprint();
        self.digest = self.digest.plus(node.digest());
        self.own(key, Some(&before), Some(&after));
        self.changed(key, Some(&before), old);
        let versions = (Some(before.version), Some(after.version));
        self.tell(key, versions, (&after, Some(value)));
        Some(after)
    }

    /// Replaces a node's number of children with the result of `count`, which receives the current
    /// number. Returns false if the node does not exist.
    ///
    /// Fails without a change if an ephemeral node would get a child.
    fn count_child(
        &mut self,
        at: Moment,
        key: &str,
        count: impl FnOnce(u64) -> u64,
    ) -> Result<bool, CommandError> {
        let key = &Key::from(key);
        let Some(node) = self.nodes.get(key) else { return Ok(false) };
        let before = node.stat();
        let after = before.with_children(at.revision, count(before.children));
        if matches!(before.owner, Owner::Session(_)) && after.children > 0 {
            return Err(CommandError::Ephemeral);
        }
        self.restat(key, after);
        Ok(true)
    }

    /// Replaces the stat of an existing node.
    pub(super) fn restat(&mut self, key: &Key, after: Stat) {
        let Some(node) = self.nodes.get_mut(key) else { return };
        let before = node.stat();
        let old = (must_save(self.undo.as_ref(), self.newest, Some(&before))
            || is_held(&self.held, self.taking.as_ref(), key, &before))
        .then(|| node.clone());
        self.digest = self.digest.minus(node.digest());
        self.bytes = self.bytes.saturating_sub(node.footprint());
        node.restat(key.as_bytes(), after);
        self.bytes += node.footprint();
        self.digest = self.digest.plus(node.digest());
        self.own(key, Some(&before), Some(&after));
        self.changed(key, Some(&before), old);
    }

    /// Writes an element that is not a node, such as a session. Watches do not report this change.
    pub(super) fn write_apart(&mut self, at: Moment, key: &Key, value: &[u8]) {
        if self.set(at, key, value).is_none() {
            self.insert(key.clone(), value, Stat::created(at));
        }
    }

    fn insert(&mut self, key: Key, value: &[u8], stat: Stat) {
        let node = Node::new(&key, value, stat);
        self.digest = self.digest.plus(node.digest());
        self.bytes += footprint(&key, &node);
        self.changed(&key, None, None);
        self.own(&key, None, Some(&stat));
        self.tell(&key, (None, Some(stat.version)), (&stat, Some(value)));
        let old = self.nodes.insert(key, node);
        assert!(old.is_none(), "a node was made that existed");
    }

    pub(super) fn remove(&mut self, key: &Key) {
        let Some(old) = self.nodes.remove(key) else { return };
        self.digest = self.digest.minus(old.digest());
        self.bytes = self.bytes.saturating_sub(footprint(key, &old));
        let stat = old.stat();
        self.own(key, Some(&stat), None);
        self.tell(key, (Some(stat.version), None), (&stat, None));
        self.changed(key, Some(&stat), Some(old));
    }

    /// Updates the derived indexes after an element was added, changed or removed.
    pub(super) fn own(&mut self, key: &Key, before: Option<&Stat>, after: Option<&Stat>) {
        let owned = |stat: &Option<&Stat>| stat.is_some_and(|stat| stat.owner != Owner::None);
        if owned(&before) || owned(&after) {
            before.into_iter().for_each(|stat| self.derived.remove(key, stat));
            after.into_iter().for_each(|stat| self.derived.add(key, stat));
        }
        if before.is_some() != after.is_some() && is_apart(key) {
            let apart = self.derived.apart;
            self.derived.apart = if after.is_some() { apart + 1 } else { apart - 1 };
        }
    }

    fn tell(
        &mut self,
        key: &Key,
        (before, after): (Option<u64>, Option<u64>),
        (stat, value): (&Stat, Option<&[u8]>),
    ) {
        if is_apart(key) {
            return;
        }
        if self.effects.len() > TOLD {
            // There are too many changes to report one by one. So the last element of `effects` is
            // extended to a subtree that contains all further changes.
            return self.effects.last_mut().map_or((), |last| last.extend_to(key));
        }
        // Most values are part of the command, which the log keeps in memory anyway. Sharing this
        // memory avoids a copy.
        let part = |value| self.command.as_ref().and_then(|command| command.part(value));
        let value = value.map(|value| part(value).unwrap_or_else(|| value.into()));
        let access = stat.access.list;
        self.effects.push(Effect { key: key.clone(), before, after, access, value });
    }

    /// Records a change for the next checkpoint. Keeps the node's old version for a rollback, and
    /// for snapshots and checkpoints that are being read.
    fn changed(&mut self, key: &Key, before: Option<&Stat>, mut old: Option<Node>) {
        self.effort += 1;
        if let (Some(before), Some(old)) = (before, &old) {
            self.held.values_mut().for_each(|held| held.keep(key, before, old));
        }
        let must_save = must_save(self.undo.as_ref(), self.newest, before);
        if let Some(taking) = self.taking.as_mut().filter(|it| it.wants(key, before)) {
            taking.keep(key, if must_save { old.clone() } else { old.take() });
        }
        // The changes of a transaction are added to the next checkpoint only after the transaction
        // has succeeded.
        let Some(undo) = &mut self.undo else { return self.enlist(key, before) };
        undo.changes += 1;
        undo.nodes.extend(must_save.then(|| (key.clone(), old)));
    }

    /// Adds a changed key to the next checkpoint, unless the checkpoint already includes the key.
    pub(super) fn enlist(&mut self, key: &Key, before: Option<&Stat>) {
        if before.is_none_or(|before| before.touched() <= self.taken) {
            self.changed.push(key.clone());
        }
    }

    pub(super) fn get(&self, path: &Path) -> Option<Found> {
        self.nodes.get(&path.key()).map(|node| Found {
            path: path.clone(),
            value: Some(node.payload()),
            stat: node.stat(),
        })
    }
}

/// True if the key is reserved. `/zookeeper` and all keys below it are reserved, because ZooKeeper
/// clients expect the system nodes of a ZooKeeper server there.
fn is_reserved(path: &str) -> bool {
    path.strip_prefix("zookeeper").is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// True if a rollback needs the node's current version. Only the first change of a node in the
/// transaction at the revision `now` saves it, although a parent changes with each new child.
fn must_save(undo: Option<&Undo>, now: Revision, before: Option<&Stat>) -> bool {
    undo.is_some() && before.is_none_or(|before| before.touched() < now)
}

/// True if the node's current version must be kept for a snapshot or checkpoint.
fn is_held(
    held: &BTreeMap<ConnId, Held>,
    taking: Option<&Taking>,
    key: &Key,
    before: &Stat,
) -> bool {
    held.values().any(|held| held.wants(key, before))
        || taking.is_some_and(|taking| taking.wants(key, Some(before)))
}

/// Approximate memory usage of a node in bytes: its entry in the map, and its data on the heap.
pub(super) fn footprint(key: &Key, node: &Node) -> usize {
    /// Size of a map entry in bytes, including unused space in the map's B-tree nodes.
    const PLACE: usize = 64;
    PLACE + key.footprint() + node.footprint()
}

/// Two trees are equal if they have the same nodes and frozen states, and if the same changes
/// remain for the next checkpoint.
impl PartialEq for Tree {
    fn eq(&self, other: &Self) -> bool {
        let pending = |tree: &Self| -> BTreeSet<Key> { tree.changed.keys().cloned().collect() };
        self.nodes == other.nodes
            && self.digest == other.digest
            && self.derived == other.derived
            && self.held == other.held
            && self.loading == other.loading
            && self.taking == other.taking
            && pending(self) == pending(other)
    }
}

impl Eq for Tree {}

impl Default for Tree {
    fn default() -> Self {
        Self::empty()
    }
}
