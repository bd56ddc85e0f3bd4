//! Lists the keys of a loaded state.

use std::collections::BTreeMap;
use zabkeeper_core::api::{AccessMode, Acl, KeyValue, Path, Query, Response};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::store::Store;
use zabkeeper_core::types::Digest;

/// The keys of a stopped node or of a backup.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoredKeys {
    /// The digest of the state.
    pub digest: Digest,
    /// All keys in ascending order, with their values.
    pub keys: Vec<KeyValue>,
    /// The ACLs other than the open one, by their id in [`Stat::access`](zabkeeper_core::api::Stat).
    pub acls: BTreeMap<u32, Acl>,
    /// Whether the permissions of users are enforced.
    pub access_mode: AccessMode,
    /// The number of users, without the built-in `admin`.
    pub user_count: usize,
    /// The number of roles.
    pub role_count: usize,
}

impl StoredKeys {
    pub(super) fn of(tree: &Store) -> Self {
        let keys = list_all_keys(tree);
        let mut acls = BTreeMap::new();
        for key in keys.iter().filter(|key| key.stat.access.list != 0) {
            acls.entry(key.stat.access.list)
                .or_insert_with(|| tree.acl(&key.path).unwrap_or_default());
        }
        let access = tree.access();
        Self {
            digest: tree.digest(),
            keys,
            acls,
            access_mode: access.mode(),
            user_count: access.user_count(),
            role_count: access.role_count(),
        }
    }
}

/// All keys in ascending order, with their values. Includes the root only if it has a value or
/// an ACL.
fn list_all_keys(tree: &Store) -> Vec<KeyValue> {
    let mut entries = Vec::new();
    let mut after = None;
    // A listing contains only the keys below the root, so read the root separately.
    let has_value = |root: &KeyValue| root.value.as_ref().is_some_and(|value| !value.is_empty());
    if let Response::KeyValue(Some(root)) =
        tree.query_ignoring_acls(&Query::Get { path: Path::root() })
        && (has_value(&root) || root.stat.access.list != 0)
    {
        entries.push(root);
    }
    loop {
        let list = Query::List {
            path: Path::root(),
            recursive: true,
            after,
            limit: 1_000,
            with_values: true,
        };
        let Response::List(Some(page)) = tree.query_ignoring_acls(&list) else {
            return entries;
        };
        after = page.nodes.last().map(|entry| entry.path.clone());
        entries.extend(page.nodes);
        if !page.more {
            return entries;
        }
    }
}
