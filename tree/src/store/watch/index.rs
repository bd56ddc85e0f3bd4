//! Index of watches by path and scope. The scope is the key itself, its children, or its subtree.
//! The time to find the watches for a change hardly depends on the number of other watches.

use crate::api::{Effect, Key, Watch, WatchScope, common_ancestor_key, is_below, parent_key};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;

/// An index of the watches at a replica. Each watch is identified by a value of the type `T`.
#[derive(Clone, Debug)]
pub struct WatchIndex<T> {
    /// For each watched key, its watches by scope.
    by_key: BTreeMap<Key, BTreeMap<WatchScope, BTreeSet<T>>>,
    len: usize,
}

/// Watches with the same path and scope, and the changes that they cover, as positions in the list
/// of changes.
type WatchMatch<'a, T> = (&'a BTreeSet<T>, Vec<usize>);

impl<T: Copy + Ord> WatchIndex<T> {
    /// Creates an empty index.
    pub const fn new() -> Self {
        Self { by_key: BTreeMap::new(), len: 0 }
    }

    /// Number of watches.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// True if there are no watches.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds a watch.
    pub fn add(&mut self, watch: &Watch, watcher: T) {
        let watchers =
            self.by_key.entry(watch.path.to_key()).or_default().entry(watch.scope).or_default();
        self.len += usize::from(watchers.insert(watcher));
    }

    /// Removes a watch.
    pub fn remove(&mut self, watch: &Watch, watcher: T) {
        let key = watch.path.to_key();
        let Some(by_scope) = self.by_key.get_mut(&key) else { return };
        let Some(watchers) = by_scope.get_mut(&watch.scope) else { return };
        self.len -= usize::from(watchers.remove(&watcher));
        if watchers.is_empty() {
            by_scope.remove(&watch.scope);
        }
        if by_scope.is_empty() {
            self.by_key.remove(&key);
        }
    }

    /// Returns the watches with the same path and scope as `watch`.
    pub fn watchers_like(&self, watch: &Watch) -> impl Iterator<Item = T> {
        let group = self.by_key.get(&watch.path.to_key()).and_then(|group| group.get(&watch.scope));
        group.into_iter().flatten().copied()
    }

    /// Finds the watches that cover at least one of these changes. Each result is a group of
    /// watches with the same path and scope, and the changes that they cover, as positions in
    /// `effects`.
    pub fn matching<'a>(
        &'a self,
        effects: &'a [Effect],
    ) -> impl Iterator<Item = WatchMatch<'a, T>> {
        let mut matches: BTreeMap<(&Key, WatchScope), WatchMatch<'_, T>> = BTreeMap::new();
        for (index, effect) in effects.iter().enumerate() {
            for (key, by_scope) in self.watched_ancestors(&effect.key) {
                let covers = |scope: &WatchScope| match scope {
                    WatchScope::Node => *key == effect.key,
                    WatchScope::Children => parent_key(&effect.key) == Some(key),
                    WatchScope::Subtree => true,
                };
                for (scope, watchers) in by_scope.iter().filter(|(scope, _)| covers(scope)) {
                    let (_, positions) =
                        matches.entry((key, *scope)).or_insert((watchers, Vec::new()));
                    positions.push(index);
                }
            }
        }
        matches.into_values()
    }

    /// Watched keys at or above `key`, deepest first.
    ///
    /// The search finds the last watched key that sorts at or before `key`. If this is neither
    /// `key` nor an ancestor of `key`, the search continues at the closest common ancestor of the
    /// two keys. This skips no watched ancestor of `key`: an ancestor below the common ancestor
    /// would sort between the two keys, so the search would have found it instead.
    fn watched_ancestors<'a>(
        &'a self,
        key: &'a str,
    ) -> impl Iterator<Item = (&'a Key, &'a BTreeMap<WatchScope, BTreeSet<T>>)> {
        let mut bound = Some(key);
        core::iter::from_fn(move || {
            while let Some(upper) = bound {
                let (found, by_scope) = self.last_at_or_before(upper)?;
                if **found == *key || is_below(key, found) {
                    bound = parent_key(key.get(..found.len()).unwrap_or_default());
                    return Some((found, by_scope));
                }
                bound = Some(common_ancestor_key(key, found));
                mutant!(SearchEveryLevel => bound = parent_key(upper));
            }
            None
        })
    }

    /// The last watched key that sorts at or before `key`.
    fn last_at_or_before(&self, key: &str) -> Option<(&Key, &BTreeMap<WatchScope, BTreeSet<T>>)> {
        #[cfg(feature = "mutants")]
        zabkeeper_core::mutants::record_watch_search();
        let range = (Bound::Unbounded, Bound::Included(key.as_bytes()));
        self.by_key.range::<[u8], _>(range).next_back()
    }
}

impl<T: Copy + Ord> Default for WatchIndex<T> {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Path;
    use alloc::string::String;
    use proptest::prelude::*;

    fn key(text: &str) -> Key {
        Path::parse(text).unwrap().to_key()
    }

    #[test]
    fn common_ancestor_of_two_keys() {
        for (a, b, parent) in [
            ("a/b", "a/b", "a/b"),
            ("a/b", "a/b/c", "a/b"),
            ("a/b/c", "a/b", "a/b"),
            ("a/bc", "a/b", "a"),
            ("a/b", "a/bc", "a"),
            ("ab", "a", ""),
            ("", "a", ""),
        ] {
            assert_eq!(common_ancestor_key(&key(a), &key(b)), &*key(parent), "{a} and {b}");
        }
    }

    proptest! {
        #[test]
        fn all_watched_ancestors_are_found(
            watched in prop::collection::btree_set("(a|b|ab)(/(a|b|ab)){0,4}", 0..12),
            text in "(a|b|ab)(/(a|b|ab)){0,5}",
        ) {
            let mut watches = WatchIndex::new();
            for (watcher, text) in watched.iter().enumerate() {
                let path = Path::parse(text).unwrap();
                watches.add(&Watch { path, scope: WatchScope::Subtree, values: false }, watcher);
            }
            let path = Path::parse(&text).unwrap();
            let is_ancestor = |other: &&String| path.starts_with(&Path::parse(other).unwrap());
            let expected: Vec<Key> = watched.iter().filter(is_ancestor).map(|text| key(text)).collect();
            let key = key(&text);
            let mut found: Vec<Key> = watches.watched_ancestors(&key).map(|(key, _)| key.clone()).collect();
            found.reverse();
            prop_assert_eq!(found, expected);
        }
    }
}
