//! The tree at every revision, as ZooKeeper's clients must see it.

use crate::check::access::state::CallerRoles;
use crate::variants::unknown_variant;
use std::collections::BTreeMap;
use std::ops::Bound;
use zabkeeper_core::types::{Payload, Revision, SessionId};
use zabkeeper_core::zab::Entry;
use zabkeeper_tree::api::{
    Acl, AclScheme, NameList, Path, Permission, Permissions, ZkError, ZkEvent, ZkEventKind, ZkIds,
    ZkRead, ZkResponse, ZkStat,
};

/// Stands for the last committed revision.
pub(super) const LATEST_REVISION: Revision = Revision::new(u64::MAX);

#[derive(Clone, Debug, Default)]
pub(super) struct Znode {
    pub(super) data: Option<Payload>,
    pub(super) acl: Acl,
    pub(super) stat: ZkStat,
    /// Zero if the ACL was never set.
    pub(super) acl_zxid: i64,
    /// True for a container that a ZooKeeper client has created.
    pub(super) is_container: bool,
}

/// An event that a change causes. A connection needs READ in the ACL to receive it.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) event: ZkEvent,
    pub(super) acl: Acl,
    /// The closest key at or above the changed one that `world:anyone` could not read.
    pub(super) hidden_by: Option<Path>,
}

#[derive(Debug)]
pub(super) struct TreeHistory {
    /// The states of each node. `None` stands for a deletion.
    nodes: BTreeMap<Path, Vec<(Revision, Option<Znode>)>>,
    changes: BTreeMap<Revision, Vec<Change>>,
}

impl Default for TreeHistory {
    fn default() -> Self {
        let root = (Path::root(), vec![(Revision::ZERO, Some(Znode::default()))]);
        Self { nodes: BTreeMap::from([root]), changes: BTreeMap::new() }
    }
}

impl TreeHistory {
    pub(super) fn node_at(&self, path: &Path, at: Revision) -> Option<&Znode> {
        state_at(self.nodes.get(path)?, at)
    }

    /// The nodes at and below `path`.
    pub(super) fn subtree_at<'a>(
        &'a self,
        path: &'a Path,
        at: Revision,
    ) -> impl Iterator<Item = (&'a Path, &'a Znode)> {
        let subtree = self.nodes.range(path..).take_while(|(key, _)| key.starts_with(path));
        subtree.filter_map(move |(key, states)| Some((key, state_at(states, at)?)))
    }

    /// The changes of the entries after `after` and up to `upto`.
    pub(super) fn changes_between(
        &self,
        after: Revision,
        upto: Revision,
    ) -> impl Iterator<Item = (Revision, &Change)> {
        let entries = self.changes.range((Bound::Excluded(after), Bound::Included(upto)));
        entries.flat_map(|(at, changes)| changes.iter().map(|change| (*at, change)))
    }

    pub(super) fn last_change_revision(&self) -> Revision {
        self.changes.last_key_value().map_or(Revision::ZERO, |(at, _)| *at)
    }

    /// True if the node has ever had an ACL that hid it from `world:anyone`.
    pub(super) fn was_ever_hidden(&self, path: &Path) -> bool {
        let states = self.nodes.get(path).into_iter().flatten();
        let mut nodes = states.filter_map(|(_, node)| node.as_ref());
        nodes.any(Znode::is_hidden)
    }

    pub(super) fn commit(&mut self, update: TreeUpdate) {
        for (path, node) in update.nodes {
            self.nodes.entry(path).or_default().push((update.revision, node));
        }
        if !update.changes.is_empty() {
            self.changes.insert(update.revision, update.changes);
        }
    }
}

fn state_at(states: &[(Revision, Option<Znode>)], at: Revision) -> Option<&Znode> {
    let end = states.partition_point(|(revision, _)| *revision <= at);
    states[..end].last()?.1.as_ref()
}

/// The changes of one entry.
#[derive(Debug)]
pub(super) struct TreeUpdate {
    revision: Revision,
    nodes: BTreeMap<Path, Option<Znode>>,
    pub(super) changes: Vec<Change>,
}

/// The tree in the middle of an entry. Its callers check that each change is possible.
pub(super) struct TreeDraft<'a> {
    history: &'a TreeHistory,
    pub(super) zxid: i64,
    time: i64,
    pub(super) update: TreeUpdate,
}

impl<'a> TreeDraft<'a> {
    pub(super) fn new(history: &'a TreeHistory, entry: &Entry) -> Self {
        let revision = entry.revision;
        Self {
            history,
            zxid: revision.get() as i64,
            time: entry.time.as_millis() as i64,
            update: TreeUpdate { revision, nodes: BTreeMap::new(), changes: Vec::new() },
        }
    }

    pub(super) fn node(&self, path: &Path) -> Option<&Znode> {
        match self.update.nodes.get(path) {
            Some(node) => node.as_ref(),
            None => self.history.node_at(path, LATEST_REVISION),
        }
    }

    pub(super) fn node_mut(&mut self, path: &Path) -> &mut Znode {
        let committed = || self.history.node_at(path, LATEST_REVISION).cloned();
        let node = self.update.nodes.entry(path.clone()).or_insert_with(committed);
        node.as_mut().expect("only existing nodes are changed")
    }

    pub(super) fn create(&mut self, path: &Path, data: Option<Payload>, acl: Acl) {
        let stat = ZkStat {
            czxid: self.zxid,
            mzxid: self.zxid,
            pzxid: self.zxid,
            ctime: self.time,
            mtime: self.time,
            data_length: data_length(data.as_ref()),
            ..ZkStat::default()
        };
        let node = Znode { data, acl, stat, acl_zxid: 0, is_container: false };
        self.update.nodes.insert(path.clone(), Some(node));
        self.record_change(ZkEventKind::Created, path);
        self.change_parent(path, 1);
    }

    pub(super) fn set_data(&mut self, path: &Path, data: Option<Payload>) {
        let (mzxid, mtime) = (self.zxid, self.time);
        let node = self.node_mut(path);
        let version = node.stat.version + 1;
        let data_length = data_length(data.as_ref());
        node.stat = ZkStat { mzxid, mtime, version, data_length, ..node.stat };
        node.data = data;
        self.record_change(ZkEventKind::DataChanged, path);
    }

    pub(super) fn set_acl(&mut self, path: &Path, acl: Acl) -> ZkStat {
        let zxid = self.zxid;
        let node = self.node_mut(path);
        node.acl = acl;
        node.acl_zxid = zxid;
        node.stat.aversion += 1;
        node.stat
    }

    pub(super) fn delete(&mut self, path: &Path) {
        self.record_change(ZkEventKind::Deleted, path);
        self.update.nodes.insert(path.clone(), None);
        self.change_parent(path, -1);
    }

    fn change_parent(&mut self, child: &Path, added_children: i32) {
        let parent = child.parent().unwrap_or_default();
        let zxid = self.zxid;
        let stat = &mut self.node_mut(&parent).stat;
        stat.pzxid = zxid;
        stat.cversion += 1;
        stat.num_children += added_children;
        self.record_change(ZkEventKind::ChildrenChanged, &parent);
    }

    fn record_change(&mut self, kind: ZkEventKind, path: &Path) {
        let acl = self.node(path).expect("only existing nodes are changed").acl.clone();
        let hidden_by = std::iter::successors(Some(path.clone()), Path::parent)
            .find(|path| self.node(path).is_some_and(Znode::is_hidden));
        let event = ZkEvent { kind, path: path.clone() };
        self.update.changes.push(Change { event, acl, hidden_by });
    }
}

fn data_length(data: Option<&Payload>) -> i32 {
    data.map_or(0, |data| data.len() as i32)
}

/// The tree at one revision, as one connection sees it.
pub(super) struct TreeView<'a> {
    pub(super) history: &'a TreeHistory,
    pub(super) at: Revision,
    pub(super) session: SessionId,
    pub(super) ids: &'a ZkIds,
    pub(super) roles: CallerRoles<'a>,
}

impl TreeView<'_> {
    /// The correct response to a read. Lists are sorted by their text.
    pub(super) fn read(&self, read: &ZkRead) -> ZkResponse {
        self.try_read(read).unwrap_or_else(ZkResponse::Error)
    }

    fn try_read(&self, read: &ZkRead) -> Result<ZkResponse, ZkError> {
        let readable = |path| self.permitted_node(path, Permissions::READ);
        Ok(match read {
            ZkRead::Nothing | ZkRead::SetWatches { .. } => ZkResponse::Empty,
            ZkRead::Exists(path) if self.roles.only_lead_to_grant(Permission::Read, path) => {
                permitted(self.history.node_at(path, self.at), self.ids, Permissions::READ)?;
                ZkResponse::Stat(ZkStat::default())
            }
            ZkRead::Exists(path) => ZkResponse::Stat(readable(path)?.stat),
            ZkRead::GetData(path) => {
                let node = readable(path)?;
                ZkResponse::Data(node.data.clone(), node.stat)
            }
            ZkRead::GetChildren(path) => {
                let stat = readable(path)?.stat;
                let keys = self.history.subtree_at(path, self.at).map(|(key, _)| key);
                let children = keys.filter(|key| key.parent().as_ref() == Some(path));
                ZkResponse::Children(sorted_names(children.map(|it| it.name().to_owned())), stat)
            }
            ZkRead::GetAcl(path) => {
                let node = self.permitted_node(path, Permissions::READ | Permissions::ADMIN)?;
                let is_admin = node.acl.permits(self.ids, Permissions::ADMIN);
                let acl = if is_admin { node.acl.clone() } else { without_digests(&node.acl) };
                ZkResponse::Acl(acl, node.stat)
            }
            ZkRead::GetAllChildrenNumber(path) => {
                readable(path)?;
                ZkResponse::Count(self.history.subtree_at(path, self.at).count() as u64 - 1)
            }
            ZkRead::GetEphemerals(prefix) => {
                let root = Path::root();
                let nodes = self.history.subtree_at(&root, self.at);
                let owned = nodes.filter(|(_, node)| node.is_owned_by(self.session));
                let paths = owned.map(|(path, _)| path.to_string());
                ZkResponse::Paths(sorted_names(paths.filter(|path| path.starts_with(prefix))))
            }
            ZkRead::Multi(reads) => {
                ZkResponse::Multi(reads.iter().map(|read| self.read(read)).collect())
            }
            _ => unknown_variant(),
        })
    }

    pub(super) fn permitted_node(
        &self,
        path: &Path,
        wanted: Permissions,
    ) -> Result<&Znode, ZkError> {
        if self.roles.refuse(Permission::Read, path) {
            return Err(ZkError::NoAuth);
        }
        permitted(self.history.node_at(path, self.at), self.ids, wanted)
    }
}

impl Znode {
    pub(super) fn is_hidden(&self) -> bool {
        !self.acl.permits(&ZkIds::default(), Permissions::READ)
    }

    pub(super) fn is_owned_by(&self, session: SessionId) -> bool {
        self.stat.ephemeral_owner == session.get() as i64
    }
}

/// The node, if it exists and grants one of the permissions `wanted`.
pub(super) fn permitted<'a>(
    node: Option<&'a Znode>,
    ids: &ZkIds,
    wanted: Permissions,
) -> Result<&'a Znode, ZkError> {
    let node = node.ok_or(ZkError::NoNode)?;
    if node.acl.permits(ids, wanted) { Ok(node) } else { Err(ZkError::NoAuth) }
}

fn without_digests(acl: &Acl) -> Acl {
    let mut entries = acl.entries().unwrap_or_default().to_vec();
    for entry in entries.iter_mut().filter(|entry| entry.id.scheme == AclScheme::Digest) {
        entry.id.id = format!("{}:x", entry.id.id.split(':').next().unwrap_or_default());
    }
    Acl::new(entries)
}

/// Sorts names, because a server may send them in any order.
pub(crate) fn sorted_names(names: impl IntoIterator<Item = String>) -> NameList {
    let mut names: Vec<String> = names.into_iter().collect();
    names.sort();
    let mut list = NameList::default();
    for name in &names {
        list.push(name);
    }
    list
}
