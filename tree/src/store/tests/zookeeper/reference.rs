//! Naive implementation of ZooKeeper's tree, with its own counters and without shared ACLs.

use super::fixture::WriteOutcome;
use crate::api::{
    Acl, AclScheme, Command, Path, Permissions, ZkError, ZkId, ZkIds, ZkLifetime, ZkOp,
    ZkOpFailure, ZkOpResult, ZkStat,
};
use crate::store::tests::reference_tree::entry_meta;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use zabkeeper_core::types::Payload;

#[derive(Clone, Default)]
pub(super) struct Znode {
    pub(super) data: Option<Payload>,
    pub(super) acl: Acl,
    /// As in ZooKeeper's memory, `cversion` counts only the creations of children.
    stat: ZkStat,
}

#[derive(Clone)]
pub(super) struct ReferenceZnodes {
    pub(super) nodes: BTreeMap<Path, Znode>,
    /// The zxid, session and ids of the current request.
    pub(super) zxid: i64,
    pub(super) session: i64,
    pub(super) ids: ZkIds,
}

/// Compares every entry with every id. The only network in these tests is `10.0.0.0/8`.
pub(super) fn permits(acl: &Acl, ids: &ZkIds, wanted: Permissions) -> bool {
    let has = |scheme| ids.as_slice().iter().any(|id| id.scheme == scheme);
    let applies = |id: &ZkId| match id.scheme {
        AclScheme::World => true,
        AclScheme::Ip => has(AclScheme::Ip),
        _ => ids.as_slice().contains(id),
    };
    let Some(entries) = acl.entries() else { return true };
    has(AclScheme::Super)
        || entries.iter().any(|it| it.permissions.intersects(wanted) && applies(&it.id))
}

fn check_version(actual: i32, expected: i32) -> Result<(), ZkError> {
    if expected == -1 || expected == actual { Ok(()) } else { Err(ZkError::BadVersion) }
}

impl ReferenceZnodes {
    pub(super) fn new() -> Self {
        let root = Znode { data: Some(Vec::new().into()), ..Znode::default() };
        Self { nodes: [(Path::root(), root)].into(), zxid: 0, session: 0, ids: ZkIds::default() }
    }

    pub(super) fn children(&self, path: &Path) -> Vec<Path> {
        self.nodes.keys().filter(|key| key.parent().as_ref() == Some(path)).cloned().collect()
    }

    pub(super) fn stat(&self, path: &Path) -> ZkStat {
        let Znode { data, stat, .. } = &self.nodes[path];
        let num_children = self.children(path).len() as i32 + i32::from(path.is_root());
        let data_length = data.as_ref().map_or(0, |data| data.len() as i32);
        ZkStat { cversion: 2 * stat.cversion - num_children, num_children, data_length, ..*stat }
    }

    pub(super) fn authorize(
        &mut self,
        path: &Path,
        wanted: Permissions,
    ) -> Result<&mut Znode, ZkError> {
        let node = self.nodes.get_mut(path).ok_or(ZkError::NoNode)?;
        if permits(&node.acl, &self.ids, wanted) { Ok(node) } else { Err(ZkError::NoAuth) }
    }

    pub(super) fn multi(&mut self, ops: &[ZkOp]) -> WriteOutcome {
        let mut copy = self.clone();
        let results = (0..)
            .zip(ops)
            .map(|(index, op)| copy.apply(op).map_err(|error| ZkOpFailure { index, error }));
        let results = results.collect::<WriteOutcome>()?;
        *self = copy;
        Ok(results)
    }

    pub(super) fn end_session(&mut self) {
        for (path, node) in self.nodes.clone() {
            if node.stat.ephemeral_owner == self.session {
                self.remove(&path);
            }
        }
    }

    /// Executes a native command as the multi that has the same effect. Returns true on success.
    pub(super) fn apply_native(&mut self, command: &Command) -> bool {
        let path = command.paths()[0];
        let create = |path: &Path, value: &[u8]| ZkOp::Create {
            parent: path.parent().unwrap_or_default(),
            name: path.name().into(),
            data: Some(value.into()),
            acl: Acl::OPEN,
            lifetime: ZkLifetime::Persistent,
            is_sequential: false,
        };
        let delete = |path: &Path| ZkOp::Delete {
            parent: path.parent().unwrap(),
            name: path.name().into(),
            version: -1,
        };
        let exists = self.nodes.contains_key(path);
        let mut ops: Vec<ZkOp> = match command {
            Command::Set { value, .. } if exists => {
                [ZkOp::SetData { path: path.clone(), data: Some(value.clone()), version: -1 }]
                    .into()
            }
            Command::Add { value, .. } | Command::Set { value, .. } if !exists => {
                let ancestors = core::iter::successors(path.parent(), Path::parent);
                let missing = ancestors.filter(|ancestor| !self.nodes.contains_key(ancestor));
                [create(path, value)]
                    .into_iter()
                    .chain(missing.map(|it| create(&it, b"")))
                    .collect()
            }
            Command::Add { .. } => return false,
            _ if path.is_root() || !exists => return false,
            Command::Delete { recursive: false, .. } => [delete(path)].into(),
            _ => self.nodes.keys().filter(|key| key.starts_with(path)).map(delete).collect(),
        };
        ops.reverse();
        self.ids = ZkIds::default();
        self.multi(&ops).is_ok()
    }

    fn apply(&mut self, op: &ZkOp) -> Result<ZkOpResult, ZkError> {
        let zxid = self.zxid;
        let time = entry_meta(zxid as u64).time.as_millis() as i64;
        match op.clone() {
            ZkOp::Create { parent, name, data, acl, lifetime, is_sequential } => {
                let parent_stat = &mut self.authorize(&parent, Permissions::CREATE)?.stat;
                let before = *parent_stat;
                parent_stat.cversion += 1;
                parent_stat.pzxid = zxid;
                let name =
                    if is_sequential { format!("{name}{:010}", before.cversion) } else { name };
                let path = parent.child(&name).unwrap();
                let mut stat = ZkStat {
                    czxid: zxid,
                    mzxid: zxid,
                    pzxid: zxid,
                    ctime: time,
                    mtime: time,
                    ..ZkStat::default()
                };
                if lifetime == ZkLifetime::Ephemeral {
                    stat.ephemeral_owner = self.session;
                }
                if self.nodes.insert(path.clone(), Znode { data, acl, stat }).is_some() {
                    return Err(ZkError::NodeExists);
                }
                if before.ephemeral_owner != 0 {
                    return Err(ZkError::NoChildrenForEphemerals);
                }
                Ok(ZkOpResult::Created(path.clone(), self.stat(&path)))
            }
            ZkOp::Delete { parent, name, version } => self.delete(&parent, &name, version),
            ZkOp::SetData { path, data, version } => {
                let node = self.authorize(&path, Permissions::WRITE)?;
                check_version(node.stat.version, version)?;
                node.data = data;
                node.stat = ZkStat {
                    version: node.stat.version + 1,
                    mzxid: zxid,
                    mtime: time,
                    ..node.stat
                };
                Ok(ZkOpResult::Updated(self.stat(&path)))
            }
            ZkOp::SetAcl { path, acl, version } => {
                let node = self.authorize(&path, Permissions::ADMIN)?;
                check_version(node.stat.aversion, version)?;
                node.acl = acl;
                node.stat.aversion += 1;
                Ok(ZkOpResult::Updated(self.stat(&path)))
            }
            ZkOp::Check { path, version } => {
                check_version(self.authorize(&path, Permissions::READ)?.stat.version, version)?;
                Ok(ZkOpResult::Done)
            }
            ZkOp::Fail(error) => Err(error),
        }
    }

    fn delete(&mut self, parent: &Path, name: &str, version: i32) -> Result<ZkOpResult, ZkError> {
        self.authorize(parent, Permissions::DELETE)?;
        let path = parent.child(name).unwrap();
        check_version(self.nodes.get(&path).ok_or(ZkError::NoNode)?.stat.version, version)?;
        if !self.children(&path).is_empty() {
            return Err(ZkError::NotEmpty);
        }
        self.remove(&path);
        Ok(ZkOpResult::Done)
    }

    fn remove(&mut self, path: &Path) {
        self.nodes.remove(path);
        self.nodes.get_mut(&path.parent().unwrap()).unwrap().stat.pzxid = self.zxid;
    }
}
