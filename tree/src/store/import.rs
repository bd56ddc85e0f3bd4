//! Builds a store from the nodes and sessions of a ZooKeeper server.
//!
//! The result passes through the same checks as a snapshot that is loaded.

use super::codec::acl::{EncodedAcl, encode_acl};
use super::codec::primitives::MAX_VALUE_BYTES;
use super::session::record::{SessionKind, SessionState};
use super::snapshot::format::{acl_key, session_key};
use super::tree::Store;
use super::tree::acl_table::OPEN_ACL_ID;
use super::tree::metadata::PrivateStat;
use super::tree::node::Node;
use super::zookeeper::system_nodes::is_reserved;
use crate::api::{
    Acl, AclRef, Key, LARGE_VALUES_FEATURE_LEVEL, MAX_LARGE_VALUE_BYTES, MAX_SESSION_MILLIS,
    MIN_SESSION_MILLIS, Owner, Path, PathError, Secret, Stat, ZOOKEEPER_FEATURE_LEVEL,
    is_valid_znode_name, parent_key,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::fmt;
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{EntryMeta, Revision, SessionId, WallTime};

/// The highest zxid that can be imported. Nodes refuse revisions from 2^62 on, so this leaves a
/// trillion of them.
const MAX_ZXID: i64 = (1 << 62) - (1 << 40);

/// The condition under which an imported node is deleted automatically.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum ImportedLifetime {
    /// Never.
    #[default]
    Persistent,
    /// When the session with this id ends.
    Ephemeral(i64),
    /// A minute after its last child was deleted.
    Container,
    /// When it has no children, and was not set for this number of milliseconds.
    TimeToLive(u64),
}

/// The metadata of a node, as ZooKeeper stores it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(missing_docs, reason = "ZooKeeper defines the fields")]
pub struct ImportedStat {
    pub czxid: i64,
    pub mzxid: i64,
    pub pzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    /// The number of children ever created, which is also the next sequence number. Clients see
    /// twice this number minus the children.
    pub raw_cversion: i32,
    pub aversion: i32,
    pub lifetime: ImportedLifetime,
}

/// The reason why a node, a session or the whole tree cannot be imported.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ImportError {
    /// The path is not that of a key.
    Path(PathError),
    /// The path has a character that the ZooKeeper port refuses in writes.
    ForbiddenCharacter,
    /// The node is `/zookeeper`, or lies below it.
    Reserved,
    /// The data is too large. Contains its size in bytes.
    ValueTooLarge(usize),
    /// The ACL is too large. Contains its size in bytes.
    AclTooLarge(usize),
    /// A zxid is negative or too high, or the czxid of another node than the root is 0.
    Zxid(i64),
    /// A session id is 0 or -1, or was added before.
    SessionId(i64),
    /// The parent of this node is missing.
    NoParent(Path),
    /// This node is ephemeral, but has children.
    EphemeralParent(Path),
    /// The nodes and sessions do not fit together in another way.
    Inconsistent(LoadError),
}

impl fmt::Display for ImportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(error) => error.fmt(f),
            Self::ForbiddenCharacter => f.write_str("the path has a character that is not allowed"),
            Self::Reserved => f.write_str("the path is reserved"),
            Self::ValueTooLarge(bytes) => {
                write!(
                    f,
                    "the data has {bytes} bytes, more than the {MAX_LARGE_VALUE_BYTES} allowed"
                )
            }
            Self::AclTooLarge(bytes) => {
                write!(f, "the ACL has {bytes} bytes, more than the {MAX_VALUE_BYTES} allowed")
            }
            Self::Zxid(zxid) => write!(f, "the zxid {zxid:#x} is out of range"),
            Self::SessionId(id) => write!(f, "the session id {id:#x} is invalid or repeated"),
            Self::NoParent(path) => write!(f, "the parent of {path} is missing"),
            Self::EphemeralParent(path) => write!(f, "{path} is ephemeral, but has children"),
            Self::Inconsistent(error) => error.fmt(f),
        }
    }
}

impl core::error::Error for ImportError {}

/// The result of a [`TreeBuilder`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ImportedTree {
    /// The state, at the lowest feature level that has the ZooKeeper port and allows its values.
    pub store: Store,
    /// The revision of the state, which is above every imported zxid.
    pub revision: Revision,
    /// The time of the last change, but no later than the time of the import. The times of an
    /// ensemble never go back, so a time in the future would make TTL nodes expire early.
    pub time: WallTime,
    /// Number of nodes whose raw cversion was raised to the number of their children.
    pub raised_counter_count: usize,
}

/// Builds a [`Store`] from ZooKeeper's nodes and sessions, which can be added in any order. A node
/// or session that is refused leaves the builder unchanged.
#[derive(Debug)]
pub struct TreeBuilder {
    /// Receives the ACLs at once, and all other elements at the end.
    store: Store,
    /// Their stats count no children yet.
    nodes: Vec<(Key, Node)>,
    sessions: BTreeMap<SessionId, (Secret, u64)>,
    /// Spares encoding a shared list for each of its nodes. The clone keeps the address in use.
    acl_results_by_address: BTreeMap<usize, (Acl, Result<u32, ImportError>)>,
    acl_ids_by_encoding: BTreeMap<Vec<u8>, u32>,
    acl_ids: BTreeSet<u32>,
    last_zxid: Revision,
    last_change_at: WallTime,
    now: WallTime,
}

impl TreeBuilder {
    /// Begins an import at the time `now`. `last_zxid` is the highest zxid that ZooKeeper can have
    /// shown with this state. A client that has seen a higher one cannot resume its session.
    pub fn new(last_zxid: i64, now: WallTime) -> Result<Self, ImportError> {
        Ok(Self {
            store: Store::empty(),
            nodes: Vec::new(),
            sessions: BTreeMap::new(),
            acl_results_by_address: BTreeMap::new(),
            acl_ids_by_encoding: BTreeMap::new(),
            acl_ids: BTreeSet::new(),
            last_zxid: to_revision(last_zxid)?,
            last_change_at: WallTime::default(),
            now,
        })
    }

    /// Adds a session. Its timeout is moved into the range that sessions can have.
    pub fn add_session(
        &mut self,
        id: i64,
        timeout_millis: i32,
        password: Secret,
    ) -> Result<(), ImportError> {
        let session = to_session_id(id)?;
        if self.sessions.contains_key(&session) {
            return Err(ImportError::SessionId(id));
        }
        let timeout_millis = u64::try_from(timeout_millis).unwrap_or(0);
        let timeout_millis = timeout_millis.clamp(MIN_SESSION_MILLIS, MAX_SESSION_MILLIS);
        self.sessions.insert(session, (password, timeout_millis));
        Ok(())
    }

    /// Adds a node. `data` is `None` if it is null. The root must be added too, unless the tree has
    /// no other nodes. It is always persistent, and has the czxid 0. Nodes with equal ACLs should
    /// get clones of one list, which is then encoded only once.
    pub fn add_node(
        &mut self,
        path: &str,
        data: Option<&[u8]>,
        acl: &Acl,
        imported: &ImportedStat,
    ) -> Result<(), ImportError> {
        let key = to_key(path)?;
        let value = data.unwrap_or_default();
        if value.len() > MAX_LARGE_VALUE_BYTES {
            return Err(ImportError::ValueTooLarge(value.len()));
        }
        let imported = &if key.is_empty() {
            // The root of a copy may be any node of the original.
            ImportedStat { czxid: 0, lifetime: ImportedLifetime::Persistent, ..*imported }
        } else if imported.czxid == 0 {
            return Err(ImportError::Zxid(0));
        } else {
            *imported
        };
        let mut stat = Stat { null: data.is_none(), ..to_childless_stat(imported)? };
        stat.access.list = self.intern_acl(acl)?;
        // A copy from a running server can contain changes after the zxid at which it began.
        self.last_zxid = self.last_zxid.max(stat.created).max(stat.last_change());
        self.last_change_at = self.last_change_at.max(stat.modified_at);
        let is_zookeeper_container = imported.lifetime == ImportedLifetime::Container;
        let private = PrivateStat { is_zookeeper_container, ..PrivateStat::default() };
        let node = Node::with_private_stat(key.as_bytes(), value, stat, private);
        self.nodes.push((key, node));
        Ok(())
    }

    /// Checks that the nodes form a tree, and that the session of each ephemeral node was added.
    pub fn finish(self) -> Result<ImportedTree, ImportError> {
        let Self { mut store, mut nodes, sessions, last_zxid, last_change_at, now, .. } = self;
        nodes.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        let child_counts = count_children(&nodes)?;
        let mut raised_counter_count = 0;
        let mut level = ZOOKEEPER_FEATURE_LEVEL;
        store.loaded_elements.reserve_exact(nodes.len() + sessions.len());
        for ((key, mut node), children) in nodes.into_iter().zip(child_counts) {
            if node.value().len() > MAX_VALUE_BYTES {
                level = LARGE_VALUES_FEATURE_LEVEL;
            }
            if children > 0 {
                let stat = node.stat();
                if matches!(stat.owner, Owner::Session(_)) {
                    return Err(ImportError::EphemeralParent(Path::from_key(&key)));
                }
                raised_counter_count += usize::from(stat.children_ever_created() < children);
                node.set_stat(key.as_bytes(), with_children(stat, children));
            }
            store.load_decoded_element(key, node).map_err(ImportError::Inconsistent)?;
        }
        let mut revision = last_zxid.next();
        for (id, (secret, timeout_millis)) in sessions {
            // The revision of an attachment identifies it, so each session needs its own.
            revision = revision.next();
            let kind = SessionKind::Imported(last_zxid);
            let mut bytes = Vec::new();
            SessionState::new(kind, secret, timeout_millis, revision).encode_into(&mut bytes);
            load_internal(&mut store, session_key(id), &bytes, EntryMeta { revision, time: now })?;
        }
        store.finish_load(revision).map_err(ImportError::Inconsistent)?;
        store.set_feature_level(level);
        Ok(ImportedTree { store, revision, time: last_change_at.min(now), raised_counter_count })
    }

    /// Returns the id of an ACL, and stores the ACL if it is new.
    fn intern_acl(&mut self, acl: &Acl) -> Result<u32, ImportError> {
        let Some(entries) = acl.entries() else { return Ok(OPEN_ACL_ID) };
        let address = entries.as_ptr().addr();
        if let Some((_, result)) = self.acl_results_by_address.get(&address) {
            return result.clone();
        }
        let result = self.intern_acl_by_encoding(acl);
        self.acl_results_by_address.insert(address, (acl.clone(), result.clone()));
        result
    }

    fn intern_acl_by_encoding(&mut self, acl: &Acl) -> Result<u32, ImportError> {
        let bytes = encode_acl(acl);
        if let Some(id) = self.acl_ids_by_encoding.get(&bytes) {
            return Ok(*id);
        }
        if bytes.len() > MAX_VALUE_BYTES {
            return Err(ImportError::AclTooLarge(bytes.len()));
        }
        let public = EncodedAcl::validate(&bytes)
            .map_err(|error| ImportError::Inconsistent(error.to_load_error("an ACL")))?
            .public_permissions();
        let mut candidates = self.store.indexes.acls.id_candidates(&bytes, public, 0);
        let id =
            candidates.find(|id| !self.acl_ids.contains(id)).expect("the candidates never end");
        let meta = EntryMeta { revision: self.last_zxid.next(), time: self.now };
        load_internal(&mut self.store, acl_key(id), &bytes, meta)?;
        self.acl_ids.insert(id);
        self.acl_ids_by_encoding.insert(bytes, id);
        Ok(id)
    }
}

fn load_internal(
    store: &mut Store,
    key: Key,
    value: &[u8],
    meta: EntryMeta,
) -> Result<(), ImportError> {
    let node = Node::new(&key, value, Stat::for_new_node(meta));
    store.load_decoded_element(key, node).map_err(ImportError::Inconsistent)
}

fn to_key(path: &str) -> Result<Key, ImportError> {
    let path = Path::parse(path).map_err(ImportError::Path)?;
    if is_reserved(path.as_str()) {
        return Err(ImportError::Reserved);
    }
    if !path.segments().all(is_valid_znode_name) {
        return Err(ImportError::ForbiddenCharacter);
    }
    Ok(path.to_key())
}

fn to_revision(zxid: i64) -> Result<Revision, ImportError> {
    match zxid {
        0..=MAX_ZXID => Ok(Revision::new(zxid.cast_unsigned())),
        _ => Err(ImportError::Zxid(zxid)),
    }
}

/// In a handshake, 0 asks for a new session, and the port uses -1 for a session that cannot exist.
const fn to_session_id(id: i64) -> Result<SessionId, ImportError> {
    match id {
        0 | -1 => Err(ImportError::SessionId(id)),
        _ => Ok(SessionId::new(id.cast_unsigned())),
    }
}

/// The stat as it would be after the deletion of all children. Times and 32-bit counters keep their
/// bits, so clients see the same numbers, even negative ones.
fn to_childless_stat(imported: &ImportedStat) -> Result<Stat, ImportError> {
    let creations = u64::from(imported.raw_cversion.cast_unsigned());
    // Without a revision for its children, a node that never had any gets the compact form.
    let had_children = creations > 0 || imported.pzxid != imported.czxid;
    Ok(Stat {
        created: to_revision(imported.czxid)?,
        modified: to_revision(imported.mzxid)?,
        created_at: WallTime::from_millis(imported.ctime.cast_unsigned()),
        modified_at: WallTime::from_millis(imported.mtime.cast_unsigned()),
        version: imported.version.cast_unsigned().into(),
        children_version: 2 * creations,
        children_changed: if had_children { to_revision(imported.pzxid)? } else { Revision::ZERO },
        children: 0,
        owner: match imported.lifetime {
            ImportedLifetime::Persistent => Owner::None,
            ImportedLifetime::Ephemeral(id) => Owner::Session(to_session_id(id)?),
            ImportedLifetime::Container => Owner::Container { used: creations > 0 },
            ImportedLifetime::TimeToLive(millis) => Owner::TimeToLive(millis),
        },
        access: AclRef { list: OPEN_ACL_ID, version: imported.aversion.cast_unsigned() },
        null: false,
    })
}

fn with_children(childless: Stat, children: u64) -> Stat {
    let creations = childless.children_ever_created().max(children);
    let owner = match childless.owner {
        Owner::Container { .. } => Owner::Container { used: true },
        owner => owner,
    };
    Stat { children, children_version: 2 * creations - children, owner, ..childless }
}

/// The number of children of each node. `nodes` must be sorted.
fn count_children(nodes: &[(Key, Node)]) -> Result<Vec<u64>, ImportError> {
    let mut counts = alloc::vec![0; nodes.len()];
    let mut ancestors: Vec<(&str, usize)> = Vec::new();
    for (index, (key, _)) in nodes.iter().enumerate() {
        let key: &str = key;
        if let Some(parent) = parent_key(key) {
            while ancestors.pop_if(|(ancestor, _)| *ancestor != parent).is_some() {}
            let count = ancestors.last().and_then(|(_, index)| counts.get_mut(*index));
            *count.ok_or_else(|| ImportError::NoParent(Path::from_key(key)))? += 1;
        }
        ancestors.push((key, index));
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{AclEntry, Permissions, ZkId};
    use core::assert_matches;

    fn acl(id: &str) -> Acl {
        let id = ZkId::imported("sasl", id);
        Acl::new(alloc::vec![AclEntry { permissions: Permissions::ALL, id }])
    }

    #[test]
    fn a_shared_acl_is_encoded_once_even_if_it_is_refused() {
        let mut builder = TreeBuilder::new(1, WallTime::default()).unwrap();
        // Each of these lists is dropped before the next one is allocated.
        let [a, b, second_a] = ["a", "b", "a"].map(|id| builder.intern_acl(&acl(id)).unwrap());
        assert!(a == second_a && a != b);

        let [small, huge] = [1, MAX_VALUE_BYTES].map(|bytes| acl(&"c".repeat(bytes)));
        let results = [&small, &huge].map(|acl| builder.intern_acl(acl));
        assert_matches!(results, [Ok(_), Err(ImportError::AclTooLarge(_))]);
        // Another encoding would now get another id.
        builder.acl_ids_by_encoding.clear();
        assert_eq!([small, huge].map(|acl| builder.intern_acl(&acl)), results);
        assert_eq!(builder.acl_results_by_address.len(), 5);
    }
}
