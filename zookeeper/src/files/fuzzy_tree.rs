//! The tree during a replay.
//!
//! ZooKeeper applies transactions while it writes a snapshot. So the snapshot contains everything
//! up to the zxid in its name, and arbitrary parts of later transactions. Nodes can be missing or
//! too new, and can refer to unknown ACLs, until the replay has caught up. [`FuzzyTree`] keeps a
//! list of each kind of defect, and returns the tree only if the replay has repaired all of them.

use super::error::{FileError, Location, OversizedValue, Problem};
use super::owner::decode_ttl;
use super::report::Note;
use super::tree_digest::INTERNAL_PREFIX;
use super::txn::{CreateTxn, Txn, TxnHeader};
use crate::data_tree::{AclIndex, DataTree, Owner, PackedNode, PersistedStat, RawAclEntry};
use std::collections::BTreeMap;
use std::ops::Bound;

type ByPath<T> = BTreeMap<Box<str>, T>;

/// The data of a node.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Data(Option<&'a [u8]>),
    Oversized { bytes: usize },
}

struct EphemeralOrigin {
    location: Location,
    /// If true, the supposed session id may be a TTL.
    is_from_snapshot: bool,
}

pub(super) struct FuzzyTree {
    pub(super) tree: DataTree,
    pub(super) max_value_bytes: usize,
    /// True once the zxids no longer prove that no transaction is missing. Only then are versions
    /// checked, since bugs of old releases have let them skip numbers.
    pub(super) checks_versions: bool,
    /// The first use of a missing node while `checks_versions` is true. A later deletion repairs
    /// the tree, but does not show whether the snapshot was ahead or the creation was lost.
    pub(super) first_doubt: Option<FileError>,
    /// False if the replay has begun without a snapshot.
    may_be_ahead: bool,
    ephemerals: BTreeMap<i64, ByPath<EphemeralOrigin>>,
    oversized_values: ByPath<OversizedValue>,
    unknown_acls: ByPath<Location>,
    /// Nodes that a transaction has changed, although they were missing. A deletion must follow.
    missing_nodes: ByPath<Location>,
    /// Like `missing_nodes`, but they got a child, so they cannot be ephemeral.
    missing_parents: ByPath<Location>,
    /// Nodes that were deleted although they had children. A creation must follow.
    deleted_parents: ByPath<Location>,
}

impl FuzzyTree {
    pub(super) fn new(max_value_bytes: usize) -> Self {
        Self {
            tree: DataTree::new(),
            max_value_bytes,
            checks_versions: false,
            first_doubt: None,
            may_be_ahead: true,
            ephemerals: BTreeMap::new(),
            oversized_values: ByPath::new(),
            unknown_acls: ByPath::new(),
            missing_nodes: ByPath::new(),
            missing_parents: ByPath::new(),
            deleted_parents: ByPath::new(),
        }
    }

    /// The tree of a new server of release 3.4. Later releases always write a snapshot.
    pub(super) fn with_built_in_nodes(max_value_bytes: usize) -> Self {
        let mut fuzzy = Self { may_be_ahead: false, ..Self::new(max_value_bytes) };
        let acl = fuzzy.tree.intern_acl(&[RawAclEntry::open()]);
        for path in ["/", "/zookeeper", "/zookeeper/quota"] {
            let node = PackedNode::new(Some(&[]), acl, &PersistedStat::default());
            fuzzy.tree.nodes.insert(path.into(), node);
        }
        fuzzy
    }

    /// Adds a node of the snapshot. Returns false if the path was already there.
    pub(super) fn restore_node(
        &mut self,
        path: &str,
        value: Value<'_>,
        acl: Option<AclIndex>,
        stat: &PersistedStat,
        location: &Location,
    ) -> bool {
        let acl = acl.unwrap_or_else(|| {
            self.unknown_acls.insert(path.into(), location.clone());
            self.tree.intern_acl(&[])
        });
        self.index_ephemeral(path, stat.owner, location, true);
        self.store(path, value, acl, stat, location).is_none()
    }

    pub(super) fn apply(
        &mut self,
        header: TxnHeader,
        txn: &Txn<'_>,
        location: &Location,
    ) -> Result<(), Problem> {
        match txn {
            Txn::Create(create) => self.create(header, create, location)?,
            Txn::Delete { path } => self.delete(path, header.zxid, location),
            Txn::SetData { path, data, version } => {
                self.set_data(header, path, *data, *version, location)?;
            }
            Txn::SetAcl { path, acl, version } => {
                self.set_acl(header.zxid, path, acl, *version, location)?;
            }
            Txn::Multi(operations) => {
                if !operations.iter().any(|it| matches!(it, Txn::Error { .. })) {
                    operations.iter().try_for_each(|it| self.apply(header, it, location))?;
                }
            }
            Txn::CreateSession { timeout_ms } => {
                self.tree.sessions.insert(header.session, *timeout_ms);
            }
            Txn::CloseSession { ephemeral_paths } => {
                self.close_session(header, ephemeral_paths.as_deref(), location);
            }
            Txn::Check { .. } | Txn::Error { .. } => {}
        }
        Ok(())
    }

    fn create(
        &mut self,
        header: TxnHeader,
        create: &CreateTxn<'_>,
        location: &Location,
    ) -> Result<(), Problem> {
        let TxnHeader { zxid, time, .. } = header;
        let path = create.path;
        let parent_path = parent_of(path);
        let Some(parent) = self.tree.nodes.get_mut(parent_path) else {
            note_missing(&mut self.missing_parents, parent_path, location);
            self.note_doubt(parent_path, location);
            return Ok(());
        };
        let old_parent = parent.stat();
        let is_counted = old_parent.pzxid >= zxid;
        let own_count = old_parent.raw_cversion.saturating_add(i32::from(!is_counted));
        let cversion = create.parent_cversion.unwrap_or(own_count);
        if cversion > old_parent.raw_cversion {
            parent.update_stat(|stat| {
                stat.raw_cversion = cversion;
                stat.pzxid = zxid;
            });
        }
        self.check_version(parent_path, &old_parent, zxid, old_parent.raw_cversion, cversion)?;

        let stat = PersistedStat {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time,
            mtime: time,
            owner: create.owner,
            ..PersistedStat::default()
        };
        let acl = self.tree.intern_acl(&create.acl);
        if let Some(old) = self.store(path, self.value(create.data), acl, &stat, location) {
            if self.checks_versions && old.stat().czxid < zxid {
                return Err(Problem::MissingChange { path: path.into() });
            }
            self.forget(path, &old);
        }
        self.index_ephemeral(path, create.owner, location, false);
        Ok(())
    }

    fn delete(&mut self, path: &str, zxid: i64, location: &Location) {
        if let Some(parent) = self.tree.nodes.get_mut(parent_of(path)) {
            parent.update_stat(|stat| stat.pzxid = stat.pzxid.max(zxid));
        }
        self.missing_nodes.remove(path);
        self.missing_parents.remove(path);
        let Some(node) = self.tree.nodes.remove(path) else {
            self.note_doubt(path, location);
            return;
        };
        self.oversized_values.remove(path);
        self.forget(path, &node);
        if self.first_descendant(path).is_some() {
            self.deleted_parents.insert(path.into(), location.clone());
        }
    }

    fn set_data(
        &mut self,
        header: TxnHeader,
        path: &str,
        data: Option<&[u8]>,
        version: i32,
        location: &Location,
    ) -> Result<(), Problem> {
        let Some(node) = self.tree.nodes.get(path) else {
            note_missing(&mut self.missing_nodes, path, location);
            self.note_doubt(path, location);
            return Ok(());
        };
        let old = node.stat();
        self.check_version(path, &old, header.zxid, old.version, version)?;
        let stat = PersistedStat { mzxid: header.zxid, mtime: header.time, version, ..old };
        self.store(path, self.value(data), node.acl(), &stat, location);
        Ok(())
    }

    fn set_acl(
        &mut self,
        zxid: i64,
        path: &str,
        acl: &[RawAclEntry],
        version: i32,
        location: &Location,
    ) -> Result<(), Problem> {
        let acl = self.tree.intern_acl(acl);
        let Some(node) = self.tree.nodes.get_mut(path) else {
            note_missing(&mut self.missing_nodes, path, location);
            self.note_doubt(path, location);
            return Ok(());
        };
        let old = node.stat();
        node.set_acl(acl);
        node.update_stat(|stat| stat.aversion = version);
        self.unknown_acls.remove(path);
        self.check_version(path, &old, zxid, old.aversion, version)
    }

    fn close_session(&mut self, header: TxnHeader, paths: Option<&[&str]>, location: &Location) {
        self.tree.sessions.remove(&header.session);
        if paths.is_none() && self.may_be_ahead {
            // Any of them may have belonged to this session.
            self.missing_nodes.clear();
        }
        for path in paths.unwrap_or_default() {
            self.delete(path, header.zxid, location);
        }
        for path in self.ephemerals.remove(&header.session).unwrap_or_default().keys() {
            self.delete(path, header.zxid, location);
        }
    }

    fn note_doubt(&mut self, path: &str, location: &Location) {
        if self.checks_versions && self.first_doubt.is_none() && !path.starts_with(INTERNAL_PREFIX)
        {
            self.first_doubt = Some(location.error(Problem::MissingNode { path: path.into() }));
        }
    }

    /// A snapshot can be ahead of a transaction, but never behind. So if a version grows by more
    /// than 1, an earlier transaction is missing, unless the snapshot has a later node of that name.
    fn check_version(
        &self,
        path: &str,
        stat: &PersistedStat,
        zxid: i64,
        old_version: i32,
        new_version: i32,
    ) -> Result<(), Problem> {
        let has_jumped = old_version >= 0 && new_version > old_version.saturating_add(1);
        let is_comparable = stat.czxid < zxid && !path.starts_with(INTERNAL_PREFIX);
        if self.checks_versions && has_jumped && is_comparable {
            return Err(Problem::MissingChange { path: path.into() });
        }
        Ok(())
    }

    fn value<'a>(&self, data: Option<&'a [u8]>) -> Value<'a> {
        match data.map(<[u8]>::len) {
            Some(bytes) if bytes > self.max_value_bytes => Value::Oversized { bytes },
            _ => Value::Data(data),
        }
    }

    /// Returns the node that it has replaced.
    fn store(
        &mut self,
        path: &str,
        value: Value<'_>,
        acl: AclIndex,
        stat: &PersistedStat,
        location: &Location,
    ) -> Option<PackedNode> {
        let data = match value {
            Value::Data(data) => {
                self.oversized_values.remove(path);
                data
            }
            Value::Oversized { bytes } => {
                let value = OversizedValue { path: path.into(), bytes, location: location.clone() };
                self.oversized_values.insert(path.into(), value);
                None
            }
        };
        self.tree.nodes.insert(path.into(), PackedNode::new(data, acl, stat))
    }

    fn index_ephemeral(&mut self, path: &str, owner: Owner, at: &Location, is_from_snapshot: bool) {
        if let Owner::Session(id) = owner {
            let origin = EphemeralOrigin { location: at.clone(), is_from_snapshot };
            self.ephemerals.entry(id).or_default().insert(path.into(), origin);
        }
    }

    /// Removes what is known about the owner and the ACL of a node that is gone.
    fn forget(&mut self, path: &str, node: &PackedNode) {
        self.unknown_acls.remove(path);
        if let Owner::Session(id) = node.stat().owner
            && let Some(paths) = self.ephemerals.get_mut(&id)
        {
            paths.remove(path);
        }
    }

    /// False while the tree has placeholders for oversized values.
    pub(super) fn has_all_values(&self) -> bool {
        self.oversized_values.is_empty()
    }

    fn first_descendant(&self, path: &str) -> Option<&str> {
        let prefix = format!("{path}/");
        let bounds = (Bound::Included(prefix.as_str()), Bound::Unbounded);
        let (first, _) = self.tree.nodes.range::<str, _>(bounds).next()?;
        first.starts_with(&prefix).then_some(first)
    }

    /// Returns the tree if the replay has left no defect.
    pub(super) fn finish(mut self, notes: &mut Vec<Note>) -> Result<DataTree, FileError> {
        if let Some((path, location)) =
            self.missing_parents.iter().chain(&self.missing_nodes).next()
        {
            return Err(location.error(Problem::MissingChange { path: path.to_string() }));
        }
        for (parent, location) in &self.deleted_parents {
            if !self.tree.nodes.contains_key(parent)
                && let Some(path) = self.first_descendant(parent)
            {
                return Err(location.error(Problem::Orphan { path: path.into() }));
            }
        }
        if let Some((path, location)) = self.unknown_acls.pop_first() {
            return Err(location.error(Problem::UnknownAcl { path: path.into() }));
        }
        self.decode_ttls(notes)?;
        if !self.oversized_values.is_empty() {
            let values = self.oversized_values.into_values().collect();
            return Err(Problem::OversizedValues { values, max_bytes: self.max_value_bytes }.into());
        }
        Ok(self.tree)
    }

    /// Every owner that is not a session must be a TTL.
    fn decode_ttls(&mut self, notes: &mut Vec<Note>) -> Result<(), FileError> {
        let mut old_ttl_nodes = 0;
        for (session, paths) in std::mem::take(&mut self.ephemerals) {
            if self.tree.sessions.contains_key(&session) {
                continue;
            }
            for (path, origin) in paths {
                let Some(ttl) = decode_ttl(session).filter(|_| origin.is_from_snapshot) else {
                    let problem = Problem::UnknownSession { path: path.into(), session };
                    return Err(origin.location.error(problem));
                };
                old_ttl_nodes += usize::from(ttl.has_old_encoding);
                if let Some(node) = self.tree.nodes.get_mut(&path) {
                    node.update_stat(|stat| stat.owner = Owner::Ttl(ttl.millis));
                }
            }
        }
        if old_ttl_nodes > 0 {
            notes.push(Note::OldTtlEncoding { nodes: old_ttl_nodes });
        }
        Ok(())
    }
}

fn note_missing(missing: &mut ByPath<Location>, path: &str, location: &Location) {
    if !path.starts_with(INTERNAL_PREFIX) {
        missing.entry(path.into()).or_insert_with(|| location.clone());
    }
}

pub(super) fn parent_of(path: &str) -> &str {
    match path.rsplit_once('/') {
        None | Some(("", _)) => "/",
        Some((parent, _)) => parent,
    }
}
