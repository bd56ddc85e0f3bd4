//! Lists the nodes and sessions of a store as ZooKeeper stores them: the inverse of `import.rs`.

use super::import::{ImportedLifetime, ImportedStat};
use super::session::record::SessionKind;
use super::snapshot::format::{is_internal_key, parse_session_key, session_key_range};
use super::tree::Store;
use super::zookeeper::system_nodes::is_reserved;
use crate::api::{Acl, Owner, Path, Secret, Stat, is_valid_znode_name};
use core::ops::Bound;
use zabkeeper_core::types::{ClusterId, SessionId};

/// A node of the tree.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ExportedNode<'a> {
    /// Its path.
    pub path: Path,
    /// Its value. `None` is null.
    pub data: Option<&'a [u8]>,
    /// Its access control list.
    pub acl: &'a Acl,
    /// Nodes with the same number share their list.
    pub acl_id: u32,
    /// Its metadata. Counters have their low 32 bits, as on the ZooKeeper port.
    pub stat: ImportedStat,
    /// True if the next sequence number does not fit into `raw_cversion`.
    pub has_sequence_overflow: bool,
}

impl ExportedNode<'_> {
    /// False if only native clients can create a node of this name in its parent.
    pub fn has_valid_name(&self) -> bool {
        let path = &self.path;
        path.is_root() || (is_valid_znode_name(path.name()) && !is_reserved(path.as_str()))
    }
}

/// An open session.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ExportedSession {
    /// Its id.
    pub id: i64,
    /// Its timeout.
    pub timeout_millis: i32,
    /// `None` for the session of a native client.
    pub password: Option<Secret>,
    /// The only cluster in which it may be resumed, if it is bound to one.
    pub cluster: Option<ClusterId>,
}

impl Store {
    /// All nodes, regardless of permissions. Each is directly followed by its descendants.
    #[doc(hidden)]
    pub fn export_nodes(&self) -> impl Iterator<Item = ExportedNode<'_>> {
        let elements = self.all_elements().iter_from(Bound::Unbounded);
        elements.filter(|(key, _)| !is_internal_key(key)).map(|(key, node)| {
            let stat = node.stat();
            ExportedNode {
                path: Path::from_key(key),
                data: (!stat.null).then(|| node.value()),
                acl: self.indexes.acls.get(stat.access.list),
                acl_id: stat.access.list,
                stat: export_stat(&stat),
                has_sequence_overflow: i32::try_from(stat.children_ever_created()).is_err(),
            }
        })
    }

    /// All sessions.
    #[doc(hidden)]
    pub fn export_sessions(&self) -> impl Iterator<Item = ExportedSession> {
        self.internal_elements(session_key_range(SessionId::new(1))).filter_map(|(key, _)| {
            let id = parse_session_key(key)?.session;
            let session = self.get_session(id)?;
            Some(ExportedSession {
                id: id.get().cast_signed(),
                timeout_millis: i32::try_from(session.timeout_millis).unwrap_or(i32::MAX),
                password: (session.kind != SessionKind::Native).then_some(session.secret),
                cluster: match session.kind {
                    SessionKind::ZooKeeper(cluster) => Some(cluster),
                    SessionKind::Native | SessionKind::Imported(_) => None,
                },
            })
        })
    }
}

fn export_stat(stat: &Stat) -> ImportedStat {
    ImportedStat {
        czxid: stat.created.get().cast_signed(),
        mzxid: stat.modified.get().cast_signed(),
        pzxid: stat.children_changed.max(stat.created).get().cast_signed(),
        ctime: stat.created_at.as_millis().cast_signed(),
        mtime: stat.modified_at.as_millis().cast_signed(),
        version: stat.version as i32,
        raw_cversion: stat.children_ever_created() as i32,
        aversion: stat.access.version.cast_signed(),
        lifetime: match stat.owner {
            Owner::None => ImportedLifetime::Persistent,
            Owner::Session(id) => ImportedLifetime::Ephemeral(id.get().cast_signed()),
            Owner::Container { .. } => ImportedLifetime::Container,
            Owner::TimeToLive(millis) => ImportedLifetime::TimeToLive(millis),
        },
    }
}
