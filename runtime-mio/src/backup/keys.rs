//! Lists the keys of a loaded state.

use zabkeeper_core::api::{KeyValue, Path, Query, Response};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::store::Store;

/// All keys in ascending order, with their values. Includes the root only if it has a value.
pub(super) fn list_all_keys(tree: &Store) -> Vec<KeyValue> {
    let (mut entries, mut after) = (Vec::new(), None);
    // A listing contains only the keys below the root, so read the root separately.
    let has_value = |root: &KeyValue| root.value.as_ref().is_some_and(|value| !value.is_empty());
    if let Response::KeyValue(root) = tree.query(&Query::Get { path: Path::root() }) {
        entries.extend(root.filter(has_value));
    }
    loop {
        let (path, recursive, limit, values) = (Path::root(), true, 1_000, true);
        let Response::List(Some(page)) =
            tree.query(&Query::List { path, recursive, after, limit, with_values: values })
        else {
            return entries;
        };
        after = page.nodes.last().map(|entry| entry.path.clone());
        entries.extend(page.nodes);
        if !page.more {
            return entries;
        }
    }
}
