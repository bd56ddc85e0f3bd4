//! A plain model of a ZooKeeper server, which executes requests and logs their results.

use crate::directory::{Content, new_tree};
use std::collections::BTreeMap;
use zabkeeper_zookeeper::data_tree::{
    DataNode, DataTree, Owner, PersistedStat, RawAcl, RawAclEntry, Session,
};
use zabkeeper_zookeeper::files::writer::{
    CreateTxn, SnapshotWriter, Txn, TxnHeader, encode_txn, tree_digest,
};

/// Few paths, so that requests often meet the same nodes. `/a-b` sorts between `/a` and `/a/a`.
pub(crate) const PATHS: [&str; 8] = ["/a", "/a-b", "/b", "/a/a", "/a/b", "/b/a", "/a/a/a", "/"];

/// The last two are ids of servers 255 and 128 that look like TTLs.
pub(crate) const SESSIONS: [i64; 3] = [1, (0xff << 56) | 5, i64::MIN | 5];

const VALUES: [Option<&[u8]>; 4] = [None, Some(b""), Some(b"B\0\0\0\0"), Some(b"value")];

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Create { path: &'static str, owner: Owner, variant: usize },
    Delete { path: &'static str },
    SetData { path: &'static str, variant: usize },
    SetAcl { path: &'static str, variant: usize },
}

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Write(Vec<Operation>),
    /// Opens the session, or closes it if it is open.
    ToggleSession,
}

#[derive(Clone, Debug)]
pub(crate) struct Model {
    nodes: BTreeMap<String, DataNode>,
    sessions: BTreeMap<i64, i32>,
    /// All ACLs so far. As in ZooKeeper, a key is never reused.
    acls: Vec<RawAcl>,
    pub(crate) last_zxid: i64,
}

fn parent_of(path: &str) -> &str {
    &path[..path.rfind('/').unwrap().max(1)]
}

fn acl(variant: usize) -> Vec<RawAclEntry> {
    vec![RawAclEntry { permissions: 31, scheme: "ip".into(), id: format!("10.0.0.{variant}") }]
}

impl Model {
    pub(crate) fn new() -> Self {
        let acls = vec![[RawAclEntry::open()].into()];
        Self {
            nodes: new_tree().into_iter().collect(),
            sessions: BTreeMap::new(),
            acls,
            last_zxid: 0,
        }
    }

    fn tree(&self) -> DataTree {
        let mut tree = DataTree::new();
        for (path, node) in &self.nodes {
            tree.insert_node(path.as_str(), node.clone());
        }
        tree
    }

    pub(crate) fn content(&self) -> Content {
        Content {
            last_zxid: self.last_zxid,
            sessions: self
                .sessions
                .iter()
                .map(|(&id, &timeout_ms)| Session { id, timeout_ms })
                .collect(),
            nodes: self.nodes.clone().into_iter().collect(),
        }
    }

    /// Returns the body of the record. Before 3.6, it has no digest and lists no ephemeral nodes.
    pub(crate) fn execute(
        &mut self,
        header: TxnHeader,
        request: &Request,
        is_3_6: bool,
    ) -> Vec<u8> {
        self.last_zxid = header.zxid;
        let txn = match request {
            Request::Write(operations) => self.write(header, operations),
            Request::ToggleSession => self.toggle_session(header, is_3_6),
        };
        encode_txn(&header, &txn, is_3_6.then(|| tree_digest(&self.tree())))
    }

    fn toggle_session(&mut self, header: TxnHeader, lists_paths: bool) -> Txn<'static> {
        if self.sessions.remove(&header.session).is_none() {
            self.sessions.insert(header.session, 4000);
            return Txn::CreateSession { timeout_ms: 4000 };
        }
        let owner = Owner::Session(header.session);
        let is_owned = |path: &&str| self.nodes.get(*path).is_some_and(|it| it.stat.owner == owner);
        let paths: Vec<&str> = PATHS.into_iter().filter(is_owned).collect();
        for path in &paths {
            self.delete(path, header.zxid).unwrap();
        }
        Txn::CloseSession { ephemeral_paths: lists_paths.then_some(paths) }
    }

    fn write(&mut self, header: TxnHeader, operations: &[Operation]) -> Txn<'static> {
        let before = self.clone();
        let execute = |it| self.execute_operation(header, it).unwrap_or(Txn::Error { code: -101 });
        let mut txns: Vec<Txn<'_>> = operations.iter().map(execute).collect();
        if txns.iter().any(|txn| matches!(txn, Txn::Error { .. })) {
            *self = before;
        }
        if txns.len() == 1 { txns.remove(0) } else { Txn::Multi(txns) }
    }

    fn execute_operation(
        &mut self,
        header: TxnHeader,
        operation: &Operation,
    ) -> Option<Txn<'static>> {
        match *operation {
            Operation::Create { path, owner, variant } => self.create(header, path, owner, variant),
            Operation::Delete { path } => self.delete(path, header.zxid),
            Operation::SetData { path, variant } => {
                let node = self.nodes.get_mut(path)?;
                let data = VALUES[variant % VALUES.len()];
                node.data = data.map(Vec::from);
                node.stat.version += 1;
                node.stat.mzxid = header.zxid;
                node.stat.mtime = header.time;
                Some(Txn::SetData { path, data, version: node.stat.version })
            }
            Operation::SetAcl { path, variant } => {
                let node = self.nodes.get_mut(path)?;
                node.acl = acl(variant).into();
                node.stat.aversion += 1;
                self.acls.push(node.acl.clone());
                Some(Txn::SetAcl { path, acl: acl(variant), version: node.stat.aversion })
            }
        }
    }

    fn create(
        &mut self,
        header: TxnHeader,
        path: &'static str,
        owner: Owner,
        variant: usize,
    ) -> Option<Txn<'static>> {
        let TxnHeader { session, zxid, time } = header;
        let owner = match owner {
            Owner::Session(_) if !self.sessions.contains_key(&session) => return None,
            Owner::Session(_) => Owner::Session(session),
            other => other,
        };
        if self.nodes.contains_key(path) {
            return None;
        }
        let parent = &mut self.nodes.get_mut(parent_of(path))?.stat;
        if matches!(parent.owner, Owner::Session(_)) {
            return None;
        }
        parent.raw_cversion += 1;
        parent.pzxid = zxid;
        let parent_cversion = Some(parent.raw_cversion);
        let stat = PersistedStat {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time,
            mtime: time,
            owner,
            ..PersistedStat::default()
        };
        let data = VALUES[variant % VALUES.len()];
        let node = DataNode { data: data.map(Vec::from), acl: acl(variant).into(), stat };
        self.acls.push(node.acl.clone());
        self.nodes.insert(path.into(), node);
        Some(Txn::Create(CreateTxn { path, data, acl: acl(variant), owner, parent_cversion }))
    }

    fn delete(&mut self, path: &'static str, zxid: i64) -> Option<Txn<'static>> {
        if !self.children(path).is_empty() {
            return None;
        }
        self.nodes.remove(path)?;
        self.nodes.get_mut(parent_of(path)).unwrap().stat.pzxid = zxid;
        Some(Txn::Delete { path })
    }

    fn children(&self, path: &str) -> Vec<String> {
        self.nodes.keys().filter(|it| *it != "/" && parent_of(it) == path).cloned().collect()
    }
}

/// Writes a snapshot as ZooKeeper does, while the server passes through `states`. Before each
/// step, the next element of `delays` says how many transactions are applied.
pub(crate) fn write_fuzzy_snapshot(states: &[Model], delays: &[usize]) -> Vec<u8> {
    let mut delays = delays.iter();
    let mut now = 0;
    let mut next_state = || {
        now += delays.next().unwrap_or(&0);
        &states[now.min(states.len() - 1)]
    };
    let sessions = next_state().content().sessions;
    let mut writer = SnapshotWriter::new(Vec::new(), &sessions, &next_state().acls).unwrap();
    let mut pending_paths = vec![String::from("/")];
    while let Some(path) = pending_paths.pop() {
        let state = next_state();
        if let Some(node) = state.nodes.get(&path) {
            let key = state.acls.iter().position(|acl| *acl == node.acl).unwrap() as i64 + 1;
            writer.node(&path, node.data.as_deref(), key, &node.stat).unwrap();
            pending_paths.extend(state.children(&path));
        }
    }
    writer.finish().unwrap()
}
