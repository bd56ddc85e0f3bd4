//! Listings, page by page. The cost of a page depends on its own size, not on the number of keys
//! below the listed keys.

use crate::api::{CallerId, CommandError, Key, KeyValue, Page, Path, Query};
use crate::store::access::checker::RoleChecker;
use crate::store::tree::Store;
use crate::store::tree::access::{AuthorizedTree, ListedKey};
use crate::store::tree::node::Node;
use alloc::vec::Vec;
use zabkeeper_core::types::SessionId;

/// Approximate size limit of a page in bytes. The first node is included even if it is larger.
pub const MAX_PAGE_BYTES: usize = 1 << 20;

/// Approximate size of a listed node in bytes, without its path and value.
const NODE_OVERHEAD_BYTES: usize = 96;

impl AuthorizedTree<'_, &Store> {
    /// Fails at a key whose value or children the page would show, but the principal may not read.
    /// Other unreadable keys are listed with an empty stat, since their parent shows their names.
    pub(crate) fn list(
        &self,
        path: &Path,
        recursive: bool,
        after: Option<&Path>,
        limit: u32,
        with_values: bool,
    ) -> Result<Page, CommandError> {
        let parent = path.to_key();
        let keys = self.read_subtree(&parent, after, recursive)?.map(|listed| match listed {
            Ok((key, None)) if with_values => {
                // The read records the ACL for the audit log.
                self.read(key).and(Err(CommandError::PermissionDenied))
            }
            listed => listed,
        });
        fill_page(keys, limit, with_values)
    }

    /// Answers [`Query::PartialList`].
    pub(crate) fn list_partially(
        &self,
        path: &Path,
        recursive: bool,
        after: Option<&Path>,
        limit: u32,
        with_values: bool,
    ) -> Result<Page, CommandError> {
        let parent = path.to_key();
        fill_page(
            self.read_subtree_partially(&parent, after, recursive)?.map(Ok),
            limit,
            with_values,
        )
    }

    /// Answers [`Query::SessionKeys`].
    pub(crate) fn list_session_keys(
        &self,
        session: SessionId,
        path: &Path,
        after: Option<&Path>,
        limit: u32,
    ) -> Result<Page, CommandError> {
        let top = path.to_key();
        fill_page(self.read_session_keys(session, &top, after)?.map(Ok), limit, false)
    }
}

fn fill_page<'a>(
    keys: impl Iterator<Item = Result<ListedKey<'a>, CommandError>>,
    limit: u32,
    with_values: bool,
) -> Result<Page, CommandError> {
    let mut page = Page { nodes: Vec::new(), more: false };
    let mut bytes_left = MAX_PAGE_BYTES;
    for listed in keys {
        if page.nodes.len() >= limit as usize {
            page.more = true;
            break;
        }
        let (key, node) = listed?;
        let size = page_entry_bytes(key, node, with_values);
        if bytes_left < size && !page.nodes.is_empty() {
            page.more = true;
            break;
        }
        bytes_left = bytes_left.saturating_sub(size);
        page.nodes.push(KeyValue {
            path: Path::from_key(key),
            value: node.filter(|_| with_values).map(Node::payload),
            stat: node.map(Node::stat).unwrap_or_default(),
        });
    }
    Ok(page)
}

impl Store {
    /// Approximate size in bytes of the response to a listing or a resumed watch. Stops counting at
    /// [`MAX_PAGE_BYTES`]. The reply to a ZooKeeper client has no pages, so its estimate can be
    /// larger. Ignores roles, which can change before the query is answered.
    #[doc(hidden)]
    pub fn page_bytes(&self, query: &Query) -> usize {
        let (caller, query) = query.split_caller();
        let roles = RoleChecker::new(CallerId::Process);
        let principal = self.native_principal(caller);
        let tree = AuthorizedTree::new(self, &roles, principal);
        match query {
            Query::ZooKeeper(query) => self.zk_reply_bytes(query),
            Query::List { path, recursive, after, limit, with_values }
            | Query::PartialList { path, recursive, after, limit, with_values } => {
                let parent = path.to_key();
                let keys = tree.read_subtree_partially(&parent, after.as_ref(), *recursive);
                keys.map_or(0, |keys| listed_bytes(keys.take(*limit as usize), *with_values))
            }
            // The roles decide which keys fill the page, so the limit does not help here.
            Query::SessionKeys { session, .. } => {
                let keys = self.indexes.ephemeral_keys_from(*session, Path::root().to_key());
                listed_bytes(keys.map(|key| (key, None)), false)
            }
            _ => self.answer_as(query, &roles, principal).memory_bytes(NODE_OVERHEAD_BYTES),
        }
    }
}

/// Stops counting at [`MAX_PAGE_BYTES`].
fn listed_bytes<'a>(keys: impl Iterator<Item = ListedKey<'a>>, with_values: bool) -> usize {
    let mut bytes = 0;
    for (key, node) in keys {
        bytes += page_entry_bytes(key, node, with_values);
        if bytes >= MAX_PAGE_BYTES {
            break;
        }
    }
    bytes
}

fn page_entry_bytes(key: &Key, node: Option<&Node>, with_values: bool) -> usize {
    let value_bytes = node.filter(|_| with_values).map_or(0, |node| node.value().len());
    NODE_OVERHEAD_BYTES + key.len() + value_bytes
}
