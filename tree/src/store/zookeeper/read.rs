//! Execution of reads.

use super::cost::{ACL_ENTRY_OVERHEAD_BYTES, RESULT_OVERHEAD_BYTES};
use super::stat::{to_zk_error, zk_stat_of};
use super::system_nodes::{SYSTEM_NODE_COUNT, SYSTEM_ROOT_NAME, SystemNode, is_reserved};
use crate::api::{
    Key, NameListBuilder, Path, Response, SEPARATOR, ZkError, ZkEvent, ZkEventKind, ZkQuery,
    ZkRead, ZkResponse, ZkStat, ZkWatch, ZkWatchKind,
};
use crate::store::access::checker::RoleChecker;
use crate::store::tree::Store;
use crate::store::tree::access::{AuthorizedTree, Principal};
use crate::store::tree::long_names::ESTIMATED_NAME_BYTES;
use crate::store::tree::node::Node;
use alloc::format;
use alloc::vec::Vec;
use zabkeeper_core::types::{Payload, Revision, SessionId};

/// Minimum size of a name in a reply: its length, and one character.
const MIN_NAME_BYTES: u64 = 5;

/// The reason why a read has no result.
enum ReadFailure {
    Error(ZkError),
    /// The reply would exceed its limit. This ends a multiRead too.
    TooLarge,
}

impl From<ZkError> for ReadFailure {
    fn from(error: ZkError) -> Self {
        Self::Error(error)
    }
}

/// The space that is left in a reply, in bytes.
struct ReplyBudget(usize);

impl ReplyBudget {
    fn charge(&mut self, bytes: usize) -> Result<(), ReadFailure> {
        self.0 = self.0.checked_sub(bytes).ok_or(ReadFailure::TooLarge)?;
        Ok(())
    }

    fn push_name(
        &mut self,
        names: &mut NameListBuilder,
        name: impl AsRef<[u8]>,
    ) -> Result<(), ReadFailure> {
        let name = name.as_ref();
        self.charge(size_of::<i32>() + name.len())?;
        names.push_utf8(name);
        Ok(())
    }
}

/// Executes the reads of one query.
struct QueryRunner<'a> {
    store: &'a Store,
    tree: AuthorizedTree<'a, &'a Store>,
    session: Option<SessionId>,
}

impl Store {
    pub(crate) fn has_ephemeral_keys(&self, session: SessionId) -> bool {
        self.indexes.ephemeral_key_count(session) > 0
    }

    pub(crate) fn answer_zk_query(&self, roles: &RoleChecker, query: &ZkQuery) -> Response {
        if let Some(attachment) = query.attachment {
            if let Err(error) = self.check_attachment(roles, attachment) {
                return Response::Session(Err(error));
            }
        } else if roles.require_user(self.access()).is_err() {
            return Response::PermissionDenied;
        }
        let tree = AuthorizedTree::new(self, roles, Principal::Reader(&query.ids));
        let runner = QueryRunner { store: self, tree, session: query.session() };
        let mut budget = ReplyBudget(query.max_reply_bytes);
        let result = match &query.read {
            ZkRead::Multi(reads) => runner.read_all(reads, &mut budget),
            // Data that could be written must be readable, however small the budget of clients is.
            ZkRead::GetData(path) => runner.get_data(path, &mut ReplyBudget(usize::MAX)),
            read => runner.read(read, &mut budget),
        };
        Response::ZooKeeper(match result {
            Ok(response) => response,
            Err(ReadFailure::Error(error)) => ZkResponse::Error(error),
            Err(ReadFailure::TooLarge) => ZkResponse::TooLarge,
        })
    }
}

impl QueryRunner<'_> {
    fn read_all(
        &self,
        reads: &[ZkRead],
        budget: &mut ReplyBudget,
    ) -> Result<ZkResponse, ReadFailure> {
        let mut responses = Vec::new();
        for read in reads {
            budget.charge(RESULT_OVERHEAD_BYTES)?;
            responses.push(match self.read(read, budget) {
                Err(ReadFailure::Error(error)) => ZkResponse::Error(error),
                // Finding a short name can take as long as finding a long one.
                Ok(ZkResponse::Children(names, stat)) => {
                    let estimate = names.len() * ESTIMATED_NAME_BYTES;
                    budget.charge(estimate.saturating_sub(names.encoded_bytes()))?;
                    ZkResponse::Children(names, stat)
                }
                result => result?,
            });
        }
        Ok(ZkResponse::Multi(responses))
    }

    fn read(&self, read: &ZkRead, budget: &mut ReplyBudget) -> Result<ZkResponse, ReadFailure> {
        match read {
            ZkRead::Nothing => Ok(ZkResponse::Empty),
            ZkRead::Exists(path) => Ok(ZkResponse::Stat(self.exists(path)?)),
            ZkRead::GetData(path) => self.get_data(path, budget),
            ZkRead::GetChildren(path) => self.get_children(path, budget),
            ZkRead::GetAcl(path) => self.get_acl(path, budget),
            ZkRead::GetAllChildrenNumber(path) => {
                Ok(ZkResponse::Count(self.count_descendants(path)? as u64))
            }
            ZkRead::GetEphemerals(prefix) => self.get_ephemerals(prefix, budget),
            ZkRead::SetWatches { since, watches } => Ok(self.restore_watches(*since, watches)),
            // A multiRead cannot contain another one.
            ZkRead::Multi(_) => Err(ZkError::Marshalling.into()),
            ZkRead::Fail(error) => Err((*error).into()),
        }
    }

    fn node(&self, key: &Key) -> Result<&Node, ZkError> {
        self.tree.read(key).map_err(to_zk_error)?.ok_or(ZkError::NoNode)
    }

    fn exists(&self, path: &Path) -> Result<ZkStat, ZkError> {
        if is_reserved(path.as_str()) {
            return SystemNode::find(path.as_str()).map(SystemNode::stat);
        }
        let key = path.to_key();
        let node = self.tree.find(&key).map_err(to_zk_error)?;
        Ok(node.map(|node| zk_stat_of(&key, node)).unwrap_or_default())
    }

    fn get_data(&self, path: &Path, budget: &mut ReplyBudget) -> Result<ZkResponse, ReadFailure> {
        if is_reserved(path.as_str()) {
            return Ok(ZkResponse::Data(Some(Payload::from(Vec::new())), self.exists(path)?));
        }
        let key = path.to_key();
        let node = self.node(&key)?;
        budget.charge(node.value().len())?;
        let data = (!node.stat().null).then(|| node.payload());
        Ok(ZkResponse::Data(data, zk_stat_of(&key, node)))
    }

    fn get_children(
        &self,
        path: &Path,
        budget: &mut ReplyBudget,
    ) -> Result<ZkResponse, ReadFailure> {
        let mut names = NameListBuilder::default();
        if is_reserved(path.as_str()) {
            let node = SystemNode::find(path.as_str())?;
            node.child_names().iter().try_for_each(|name| budget.push_name(&mut names, name))?;
            return Ok(ZkResponse::Children(names.build(), node.stat()));
        }
        let key = path.to_key();
        let (node, children) = self.tree.read_children(&key).map_err(to_zk_error)?;
        let stat = zk_stat_of(&key, node);
        // The access was checked above, for this client.
        if let Some(names) = self.store.recent_lists.get(path, &stat) {
            budget.charge(names.encoded_bytes())?;
            return Ok(ZkResponse::Children(names.clone(), stat));
        }
        if node.stat().children.saturating_mul(MIN_NAME_BYTES) > budget.0 as u64 {
            return Err(ReadFailure::TooLarge);
        }
        let max_bytes =
            self.store.indexes.long_names.list_bytes(&key, node.stat().children as usize);
        names.reserve(max_bytes.min(budget.0));
        let name_start = if path.is_root() { 0 } else { path.as_str().len() + 1 };
        for child in children {
            budget.push_name(&mut names, child.as_bytes().get(name_start..).unwrap_or_default())?;
        }
        if path.is_root() {
            budget.push_name(&mut names, SYSTEM_ROOT_NAME)?;
        }
        Ok(ZkResponse::Children(names.build(), stat))
    }

    fn get_acl(&self, path: &Path, budget: &mut ReplyBudget) -> Result<ZkResponse, ReadFailure> {
        if is_reserved(path.as_str()) {
            let node = SystemNode::find(path.as_str())?;
            return Ok(ZkResponse::Acl(node.acl(), node.stat()));
        }
        let key = path.to_key();
        let (acl, node) = self.tree.read_acl(&key).map_err(to_zk_error)?;
        for entry in acl.entries().unwrap_or_default() {
            budget.charge(ACL_ENTRY_OVERHEAD_BYTES + entry.id.id.len())?;
        }
        Ok(ZkResponse::Acl(acl, zk_stat_of(&key, node)))
    }

    fn count_descendants(&self, path: &Path) -> Result<usize, ZkError> {
        if is_reserved(path.as_str()) {
            return SystemNode::find(path.as_str()).map(|node| node.child_names().len());
        }
        let count = self.tree.count_descendants(&path.to_key()).map_err(to_zk_error)?;
        Ok(if path.is_root() { count + SYSTEM_NODE_COUNT } else { count })
    }

    /// Needs no permission, since the session has created these nodes.
    fn get_ephemerals(
        &self,
        prefix: &str,
        budget: &mut ReplyBudget,
    ) -> Result<ZkResponse, ReadFailure> {
        let mut paths = NameListBuilder::default();
        let keys_of = |session| self.store.ephemeral_keys_with_prefix(session, prefix);
        for key in self.session.into_iter().flat_map(keys_of) {
            budget.push_name(&mut paths, format!("/{}", key.replace(SEPARATOR, "/")))?;
        }
        Ok(ZkResponse::Paths(paths.build()))
    }

    /// Drops the watches that the caller's roles forbid. Clients ignore an error in the reply, so a
    /// refusal of the whole request would silently end their other watches too.
    fn restore_watches(&self, since: Revision, requested: &[ZkWatch]) -> ZkResponse {
        let mut missed = Vec::new();
        let mut watches = Vec::new();
        let is_allowed = |watch: &&ZkWatch| {
            is_reserved(watch.path.as_str())
                || self.tree.require_watch(&watch.path.to_key()).is_ok()
        };
        for watch in requested.iter().filter(is_allowed) {
            match self.missed_event(since, watch) {
                Some(kind) => missed.push(ZkEvent { kind, path: watch.path.clone() }),
                None => watches.push(watch.clone()),
            }
        }
        ZkResponse::WatchesRestored { missed, watches }
    }

    /// The event that a watch has missed after the revision `since`. A node that the connection may
    /// not read causes none.
    fn missed_event(&self, since: Revision, watch: &ZkWatch) -> Option<ZkEventKind> {
        let is_later = |zxid: i64| zxid.cast_unsigned() > since.get();
        mutant!(SetWatchesIgnoresChildren => if watch.kind == ZkWatchKind::Children { return None });
        match (watch.kind, self.exists(&watch.path)) {
            (ZkWatchKind::Data | ZkWatchKind::Children, Err(ZkError::NoNode)) => {
                Some(ZkEventKind::Deleted)
            }
            (ZkWatchKind::Exists, Ok(_)) => Some(ZkEventKind::Created),
            (ZkWatchKind::Data, Ok(stat)) if is_later(stat.mzxid) => Some(ZkEventKind::DataChanged),
            (ZkWatchKind::Children, Ok(stat)) if is_later(stat.pzxid) => {
                Some(ZkEventKind::ChildrenChanged)
            }
            _ => None,
        }
    }
}
