//! The memory and time that the requests of ZooKeeper's clients need.

use crate::api::{CallerId, Key, Path, SEPARATOR, ZkOp, ZkQuery, ZkRead, ZkResponse};
use crate::store::codec::zookeeper::{ZkOpRef, ZkWriteRef};
use crate::store::tree::Store;
use zabkeeper_core::types::SessionId;

/// Size of a result in a multiRead without its data or names: a header, a length and a Stat.
pub(super) const RESULT_OVERHEAD_BYTES: usize = 9 + 4 + 68;

/// Approximate size of an ACL's entry in a reply, without its id.
pub(super) const ACL_ENTRY_OVERHEAD_BYTES: usize = 18;

/// Number of names that can be listed in the time of the cheapest read.
const NAMES_PER_COST_UNIT: usize = 4;

/// Number of descendants that can be counted in that time.
const COUNTED_NODES_PER_COST_UNIT: usize = 64;

/// Size of an ACL that can be copied, with masked digests, in that time.
const ACL_BYTES_PER_COST_UNIT: usize = 128;

/// Cost of a read that stopped at the limit of its reply. It uses up the budget of any step.
const OVERSIZED_REPLY_COST: usize = 1 << 20;

/// The cost of producing a response, relative to the cheapest one.
pub(crate) fn response_cost(response: &ZkResponse) -> usize {
    1 + match response {
        ZkResponse::Children(names, _) => names.len() / NAMES_PER_COST_UNIT,
        ZkResponse::Paths(paths) => paths.len(),
        ZkResponse::Acl(acl, _) => acl.memory_bytes() / ACL_BYTES_PER_COST_UNIT,
        ZkResponse::Count(count) => *count as usize / COUNTED_NODES_PER_COST_UNIT,
        ZkResponse::Multi(responses) => responses.iter().map(response_cost).sum(),
        ZkResponse::WatchesRestored { missed, watches } => missed.len() + watches.len(),
        ZkResponse::TooLarge => OVERSIZED_REPLY_COST,
        _ => 0,
    }
}

impl ZkOp {
    /// Size of the data that the operation sets, in bytes.
    pub(crate) fn data_bytes(&self) -> usize {
        match self {
            Self::Create { data: Some(data), .. } | Self::SetData { data: Some(data), .. } => {
                data.len()
            }
            _ => 0,
        }
    }
}

impl ZkWriteRef<'_> {
    /// True if an operation stores data or an ACL.
    pub(crate) fn writes_data(&self) -> bool {
        self.ops().any(|op| {
            matches!(op, ZkOpRef::Create(_) | ZkOpRef::SetData { .. } | ZkOpRef::SetAcl { .. })
        })
    }
}

impl Store {
    /// True if a write may increase the memory usage of the current state.
    pub(crate) fn may_zk_write_grow(&self, caller: CallerId, write: &ZkWriteRef<'_>) -> bool {
        write.ops().any(|op| match op {
            ZkOpRef::Create(_) => true,
            ZkOpRef::SetData { path, data, .. } => {
                self.may_value_grow(caller, path, data.map_or(0, <[u8]>::len))
            }
            ZkOpRef::SetAcl { acl, .. } => !acl.is_open(),
            ZkOpRef::Delete { .. } | ZkOpRef::Check { .. } | ZkOpRef::Fail(_) => false,
        })
    }

    /// The session's ephemeral keys whose paths, with their leading `/`, begin with `prefix`.
    pub(super) fn ephemeral_keys_with_prefix(
        &self,
        session: SessionId,
        prefix: &str,
    ) -> impl Iterator<Item = &Key> {
        let prefix = if prefix.trim().is_empty() { Some("") } else { prefix.strip_prefix('/') };
        let prefix = prefix.filter(|prefix| !prefix.contains(SEPARATOR)).map(Key::from_path);
        prefix.into_iter().flat_map(move |prefix| {
            let keys = self.indexes.ephemeral_keys_from(session, prefix.clone());
            keys.take_while(move |key| key.as_bytes().starts_with(prefix.as_bytes()))
        })
    }

    /// An upper bound for the size of the reply to a query in the current state, in bytes.
    pub(crate) fn zk_reply_bytes(&self, query: &ZkQuery) -> usize {
        let node = |path: &Path| self.all_elements().get(&path.to_key());
        let content_bytes = |read: &ZkRead| match read {
            ZkRead::GetData(path) => node(path).map_or(0, |node| node.value().len()),
            ZkRead::GetChildren(path) => {
                let key = path.to_key();
                let count = self.all_elements().get(&key).map_or(0, |node| node.stat().children);
                self.indexes.long_names.list_bytes(&key, count as usize)
            }
            ZkRead::GetAcl(path) => node(path)
                .map_or(0, |node| self.indexes.acls.get(node.stat().access.list).memory_bytes()),
            ZkRead::GetEphemerals(prefix) => query
                .session()
                .into_iter()
                .flat_map(|session| self.ephemeral_keys_with_prefix(session, prefix))
                .map(|key| size_of::<i32>() + "/".len() + key.len())
                .sum(),
            _ => 0,
        };
        let reads = match &query.read {
            ZkRead::Multi(reads) => reads.as_slice(),
            read => core::slice::from_ref(read),
        };
        let bytes = reads.iter().map(|read| RESULT_OVERHEAD_BYTES + content_bytes(read));
        bytes.fold(0, usize::saturating_add).min(query.max_reply_bytes)
    }
}
