//! Index of watches by path and scope. The scope is the key itself, its children, or its subtree.
//! The time to find the watches for a change hardly depends on the number of other watches.

use super::effects::Effect;
use super::key::Key;
use super::path::{common_parent, is_below, parent_key};
use super::watch::{Reach, Watch};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;

/// An index of the watches at a replica. Each watch is identified by a value of the type `T`.
#[derive(Clone, Debug)]
pub struct Watches<T> {
    /// For each watched key, its watches by scope.
    by_key: BTreeMap<Key, BTreeMap<Reach, BTreeSet<T>>>,
    len: usize,
}

/// Watches with the same path and scope, and the changes that they cover, as positions in the list
/// of changes.
type Heard<'a, T> = (&'a BTreeSet<T>, Vec<usize>);

impl<T: Copy + Ord> Watches<T> {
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
    pub fn add(&mut self, watch: &Watch, name: T) {
        let at = self.by_key.entry(watch.path.key()).or_default().entry(watch.reach).or_default();
        self.len += usize::from(at.insert(name));
    }

    /// Removes a watch.
    pub fn remove(&mut self, watch: &Watch, name: T) {
        let key = watch.path.key();
        let Some(at) = self.by_key.get_mut(&key) else { return };
        let Some(names) = at.get_mut(&watch.reach) else { return };
        self.len -= usize::from(names.remove(&name));
        if names.is_empty() {
            at.remove(&watch.reach);
        }
        if at.is_empty() {
            self.by_key.remove(&key);
        }
    }

    /// Returns the watches with the same path and scope as `watch`.
    pub fn at(&self, watch: &Watch) -> impl Iterator<Item = T> {
        let at = self.by_key.get(&watch.path.key()).and_then(|at| at.get(&watch.reach));
        at.into_iter().flatten().copied()
    }

    /// Finds the watches that cover at least one of these changes. Each result is a group of
    /// watches with the same path and scope, and the changes that they cover, as positions in
    /// `effects`.
    pub fn heard_by<'a>(&'a self, effects: &'a [Effect]) -> impl Iterator<Item = Heard<'a, T>> {
        let mut heard: BTreeMap<(&Key, Reach), Heard<'_, T>> = BTreeMap::new();
        for (index, effect) in effects.iter().enumerate() {
            for (key, at) in self.at_or_above(&effect.key) {
                let covers = |reach: &Reach| match reach {
                    Reach::Node => *key == effect.key,
                    Reach::Children => parent_key(&effect.key) == Some(key),
                    Reach::Subtree => true,
                };
                for (reach, names) in at.iter().filter(|(reach, _)| covers(reach)) {
                    heard.entry((key, *reach)).or_insert((names, Vec::new())).1.push(index);
                }
            }
        }
        heard.into_values()
    }

    /// Watched keys at or above `key`, deepest first.
    ///
    /// The search finds the last watched key that sorts at or before `key`. If this is neither
    /// `key` nor an ancestor of `key`, the search continues at the closest common ancestor of the
    /// two keys. This skips no watched ancestor of `key`: an ancestor below the common ancestor
    /// would sort between the two keys, so the search would have found it instead.
    fn at_or_above<'a>(
        &'a self,
        key: &'a str,
    ) -> impl Iterator<Item = (&'a Key, &'a BTreeMap<Reach, BTreeSet<T>>)> {
        let mut bound = Some(key);
        core::iter::from_fn(move || {
            while let Some(upto) = bound {
                let (found, at) = self.last_up_to(upto)?;
                if **found == *key || is_below(key, found) {
                    bound = parent_key(key.get(..found.len()).unwrap_or_default());
                    return Some((found, at));
                }
                bound =
                    planted!(SearchEveryLevel, Some(common_parent(key, found)) => parent_key(upto));
            }
            None
        })
    }

    /// The last watched key that sorts at or before `key`.
    fn last_up_to(&self, key: &str) -> Option<(&Key, &BTreeMap<Reach, BTreeSet<T>>)> {
        #[cfg(feature = "mutants")]
        crate::mutants::count_watch_search();
        let range = (Bound::Unbounded, Bound::Included(key.as_bytes()));
        self.by_key.range::<[u8], _>(range).next_back()
    }
}

impl<T: Copy + Ord> Default for Watches<T> {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Path;
    use alloc::string::String;
    use proptest::prelude::*;

    fn key(text: &str) -> Key {
        Path::parse(text).unwrap().key()
    }

    #[test]
    fn two_keys_have_a_common_parent() {
        for (a, b, parent) in [
            ("a/b", "a/b", "a/b"),
            ("a/b", "a/b/c", "a/b"),
            ("a/b/c", "a/b", "a/b"),
            ("a/bc", "a/b", "a"),
            ("a/b", "a/bc", "a"),
            ("ab", "a", ""),
            ("", "a", ""),
        ] {
            assert_eq!(common_parent(&key(a), &key(b)), &*key(parent), "{a} and {b}");
        }
    }

    proptest! {
        #[test]
        fn all_watched_keys_above_a_key_are_found(
            watched in prop::collection::btree_set("(a|b|ab)(/(a|b|ab)){0,4}", 0..12),
            text in "(a|b|ab)(/(a|b|ab)){0,5}",
        ) {
            let mut watches = Watches::new();
            for (name, text) in watched.iter().enumerate() {
                let path = Path::parse(text).unwrap();
                watches.add(&Watch { path, reach: Reach::Subtree, values: false }, name);
            }
            let path = Path::parse(&text).unwrap();
            let above = |other: &&String| path.starts_with(&Path::parse(other).unwrap());
            let expected: Vec<Key> = watched.iter().filter(above).map(|text| key(text)).collect();
            let key = key(&text);
            let mut found: Vec<Key> = watches.at_or_above(&key).map(|(key, _)| key.clone()).collect();
            found.reverse();
            prop_assert_eq!(found, expected);
        }
    }
}
