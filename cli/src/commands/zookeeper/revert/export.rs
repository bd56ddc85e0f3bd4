//! Turns Zabkeeper's tree into ZooKeeper's snapshot, and finds what does not fit into one.

use crate::commands::zookeeper::convert::progress::Progress;
use std::collections::{HashMap, HashSet};
use std::io::{self, Write};
use zabkeeper_core::types::ClusterId;
use zabkeeper_tree::api::{AclEntry, Path, Secret};
use zabkeeper_tree::store::{ExportedNode, ImportedLifetime, ImportedStat, Store};
use zabkeeper_zookeeper::data_tree::{
    Owner, PersistedStat, RawAcl, RawAclEntry, Session, session_password,
};
use zabkeeper_zookeeper::files::SystemNode;
use zabkeeper_zookeeper::files::writer::{OPEN_ACL_KEY, SnapshotWriter};

/// About 35 years. Native keys can have a longer TTL.
const MAX_TTL_MILLIS: u64 = (1 << 40) - 1;

/// What the snapshot contains and omits.
#[derive(Default)]
pub(super) struct Inventory {
    pub(super) znodes: usize,
    pub(super) sessions: Vec<Session>,
    /// Their clients cannot resume them. They are written anyway, so that no lock is freed early.
    pub(super) unresumable_sessions: usize,
    /// Sessions from before a restore, which are omitted with their ephemeral nodes. ZooKeeper
    /// would let their clients resume them, without noticing that writes are lost.
    pub(super) foreign_sessions: HashSet<i64>,
    /// They are omitted with their descendants.
    pub(super) invalid_paths: Vec<Path>,
    pub(super) ttl_example: Option<Path>,
    pub(super) container_example: Option<Path>,
    pub(super) sequence_overflow_example: Option<Path>,
    /// Its size in bytes, and its node.
    pub(super) largest_value: Option<(usize, Path)>,
}

impl Inventory {
    fn count(&mut self, node: &ExportedNode<'_>) {
        self.znodes += 1;
        if matches!(node.stat.lifetime, ImportedLifetime::TimeToLive(_)) {
            self.ttl_example.get_or_insert_with(|| node.path.clone());
        }
        if matches!(node.stat.lifetime, ImportedLifetime::Container) {
            self.container_example.get_or_insert_with(|| node.path.clone());
        }
        if node.has_sequence_overflow {
            self.sequence_overflow_example.get_or_insert_with(|| node.path.clone());
        }
        let bytes = node.data.map_or(0, <[u8]>::len);
        if self.largest_value.as_ref().is_none_or(|(largest, _)| bytes > *largest) {
            self.largest_value = Some((bytes, node.path.clone()));
        }
    }

    fn is_omitted(&self, node: &ExportedNode<'_>) -> bool {
        let is_foreign = |id| self.foreign_sessions.contains(&id);
        !node.has_valid_name()
            || matches!(node.stat.lifetime, ImportedLifetime::Ephemeral(id) if is_foreign(id))
    }
}

/// A tree, with the results of a first pass over it.
pub(super) struct Export {
    store: Store,
    pub(super) inventory: Inventory,
    acls: Vec<RawAcl>,
    acl_keys_by_id: HashMap<u32, i64>,
    parents_of_omitted: HashSet<Path>,
    /// Each with the key of its ACL.
    system_nodes: Vec<(SystemNode, i64)>,
    /// True if containers and nodes with a TTL become persistent.
    pub(super) makes_persistent: bool,
}

impl Export {
    pub(super) fn new(
        store: Store,
        cluster: Option<ClusterId>,
        system_nodes: Vec<SystemNode>,
        progress: &mut Progress,
    ) -> Self {
        let mut inventory = Inventory { znodes: system_nodes.len(), ..Inventory::default() };
        for session in store.export_sessions() {
            let id = session.id;
            if session.cluster.is_some() && session.cluster != cluster {
                inventory.foreign_sessions.insert(id);
                continue;
            }
            let is_resumable = session.password == Some(Secret::new(session_password(id)));
            inventory.unresumable_sessions += usize::from(!is_resumable);
            inventory.sessions.push(Session { id, timeout_ms: session.timeout_millis });
        }
        let mut acls: Vec<RawAcl> = Vec::new();
        // ZooKeeper also finds keys by their lists, so it expects each list only once. The tree's
        // lists differ from each other, so only those of the system nodes must be compared.
        let system_node_count = system_nodes.len();
        let mut key_of = |acl: RawAcl| {
            if *acl == [RawAclEntry::open()] {
                return OPEN_ACL_KEY;
            }
            let index = acls.iter().take(system_node_count).position(|known| *known == acl);
            1 + index.unwrap_or_else(|| {
                acls.push(acl);
                acls.len() - 1
            }) as i64
        };
        let with_key = |node: SystemNode| (node.clone(), key_of(node.acl.into()));
        let system_nodes = system_nodes.into_iter().map(with_key).collect();
        let mut acl_keys_by_id = HashMap::new();
        let mut parents_of_omitted = HashSet::new();
        for (index, node) in reachable_nodes(&store).enumerate() {
            progress.report(format_args!("checking: {index} of {} znodes", store.len()));
            if inventory.is_omitted(&node) {
                parents_of_omitted.extend(node.path.parent());
                if !node.has_valid_name() {
                    inventory.invalid_paths.push(node.path);
                }
                continue;
            }
            inventory.count(&node);
            acl_keys_by_id.entry(node.acl_id).or_insert_with(|| {
                let Some(entries) = node.acl.entries() else { return OPEN_ACL_KEY };
                key_of(entries.iter().map(to_raw_entry).collect())
            });
        }
        Self {
            store,
            inventory,
            acls,
            acl_keys_by_id,
            parents_of_omitted,
            system_nodes,
            makes_persistent: false,
        }
    }

    /// Writes the snapshot with this zxid, and frees the tree.
    pub(super) fn write(
        self,
        output: impl Write,
        zxid: i64,
        progress: &mut Progress,
    ) -> io::Result<()> {
        let mut writer = SnapshotWriter::new(output, &self.inventory.sessions, &self.acls)?;
        let nodes = reachable_nodes(&self.store).filter(|node| !self.inventory.is_omitted(node));
        for (index, node) in nodes.enumerate() {
            progress.report(format_args!("writing: {index} of {} znodes", self.inventory.znodes));
            let mut stat = to_persisted_stat(&node.stat);
            if self.parents_of_omitted.contains(&node.path) {
                // As after a deletion, so that watches on the children fire.
                stat.pzxid = zxid;
            }
            if self.makes_persistent && matches!(stat.owner, Owner::Container | Owner::Ttl(_)) {
                stat.owner = Owner::Persistent;
            }
            let acl_key = self.acl_keys_by_id[&node.acl_id];
            writer.node(&node.path.to_string(), node.data, acl_key, &stat)?;
        }
        for (SystemNode { path, aversion, .. }, acl_key) in self.system_nodes {
            let stat = PersistedStat { aversion, ..PersistedStat::default() };
            writer.node(path, Some(&[]), acl_key, &stat)?;
        }
        writer.finish()?.flush()
    }
}

/// All nodes, except those below one with an invalid name.
fn reachable_nodes(store: &Store) -> impl Iterator<Item = ExportedNode<'_>> {
    let mut invalid: Option<Path> = None;
    store.export_nodes().filter(move |node| {
        let is_reachable = !invalid.as_ref().is_some_and(|top| node.path.starts_with(top));
        if is_reachable && !node.has_valid_name() {
            invalid = Some(node.path.clone());
        }
        is_reachable
    })
}

fn to_raw_entry(entry: &AclEntry) -> RawAclEntry {
    let (scheme, id) = entry.id.scheme_and_id();
    let permissions = entry.permissions.0.cast_signed();
    RawAclEntry { permissions, scheme: scheme.into(), id: id.into() }
}

fn to_persisted_stat(stat: &ImportedStat) -> PersistedStat {
    let ImportedStat { czxid, mzxid, pzxid, ctime, mtime, version, raw_cversion, aversion, .. } =
        *stat;
    let owner = match stat.lifetime {
        ImportedLifetime::Ephemeral(id) => Owner::Session(id),
        ImportedLifetime::Container => Owner::Container,
        ImportedLifetime::TimeToLive(millis) => {
            Owner::Ttl(millis.clamp(1, MAX_TTL_MILLIS).cast_signed())
        }
        _ => Owner::Persistent,
    };
    PersistedStat { czxid, mzxid, pzxid, ctime, mtime, version, raw_cversion, aversion, owner }
}
