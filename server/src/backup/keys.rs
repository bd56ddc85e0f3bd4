//! Lists the keys of a loaded state.

use std::collections::BTreeMap;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::Digest;
use zabkeeper_tree::api::{AccessMode, Acl, KeyValue, Path, Query, Response};
use zabkeeper_tree::store::Store;

/// The keys of a stopped node or of a backup.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoredKeys {
    /// The digest of the state.
    pub digest: Digest,
    /// All keys in ascending order, with their values.
    pub keys: Vec<KeyValue>,
    /// The ACLs other than the open one, by their id in [`Stat::access`](zabkeeper_tree::api::Stat).
    pub acls: BTreeMap<u32, Acl>,
    /// Whether the permissions of users are enforced.
    pub access_mode: AccessMode,
    /// The number of users, without the built-in `admin`.
    pub user_count: usize,
    /// The number of roles.
    pub role_count: usize,
}

impl StoredKeys {
    /// Collects the keys of a tree.
    pub fn of(tree: &Store) -> Self {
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
    let root = Path::root();
    let has_value = |root: &KeyValue| root.value.as_ref().is_some_and(|value| !value.is_empty());
    let top = get_key(tree, &root).filter(|root| has_value(root) || root.stat.access.list != 0);
    top.into_iter().chain(keys_below(tree, &root)).collect()
}

/// A key with its value, whatever its ACL.
pub fn get_key(tree: &Store, path: &Path) -> Option<KeyValue> {
    match tree.query_ignoring_acls(&Query::Get { path: path.clone() }) {
        Response::KeyValue(key) => key,
        _ => None,
    }
}

/// All keys below `path` in ascending order, with their values, whatever their ACLs.
pub fn keys_below(tree: &Store, path: &Path) -> impl Iterator<Item = KeyValue> {
    let read_page = move |after| {
        let list = Query::List {
            path: path.clone(),
            recursive: true,
            after,
            limit: 1_000,
            with_values: true,
        };
        match tree.query_ignoring_acls(&list) {
            Response::List(page) => page,
            _ => None,
        }
    };
    let pages = std::iter::successors(read_page(None), move |page| {
        let last = page.nodes.last().filter(|_| page.more)?;
        read_page(Some(last.path.clone()))
    });
    pages.flat_map(|page| page.nodes)
}
