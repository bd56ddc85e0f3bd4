//! Lists the keys of a loaded state.

use zabkeeper_core::api::{KeyValue, Path, Query, Response};
use zabkeeper_core::store::Store;

/// All keys in ascending order, with their values. Includes the root only if it has a value.
pub(super) fn list_all_keys(tree: &Store) -> Vec<KeyValue> {
    let mut entries = Vec::new();
    let mut after = None;
    // A listing contains only the keys below the root, so read the root separately.
    let has_value = |root: &KeyValue| root.value.as_ref().is_some_and(|value| !value.is_empty());
    if let Response::KeyValue(Some(root)) =
        tree.query_ignoring_acls(&Query::Get { path: Path::root() })
        && has_value(&root)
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
