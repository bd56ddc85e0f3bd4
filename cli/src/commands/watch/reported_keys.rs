//! The keys that the command of `watch --exec` believes to exist.
//!
//! The command is not told about a gap, because it could mistake such an event for an empty value.
//! So the watch itself must find the keys that the state after a gap lacks.
//!
//! For that, the watch lists the existing keys at its start, and keeps their names in memory. It
//! reports the missing keys as `deleted`, children before their parents. A key that was deleted and
//! created again is reported as `present`, and a key that an ACL hides is not reported as `deleted`.

use std::collections::BTreeSet;
use zabkeeper_core::types::ClusterId;
use zabkeeper_tree::api::Path;

/// Holds no values and no deleted keys, so its size follows the number of watched keys.
#[derive(Debug, Default)]
pub(super) struct ReportedKeys {
    /// The ensemble from which the keys came.
    ensemble: Option<ClusterId>,
    /// The keys that were listed or reported since the latest gap.
    present: BTreeSet<Path>,
    /// The keys that were listed or reported only before the latest gap.
    missing: BTreeSet<Path>,
}

impl ReportedKeys {
    pub(super) fn new(ensemble: Option<ClusterId>) -> Self {
        Self { ensemble, ..Self::default() }
    }

    /// Forgets the keys of any other ensemble. A node that has started without its volume lacks
    /// them, although nobody has deleted them. Returns true if one ensemble has replaced another.
    pub(super) fn set_ensemble(&mut self, ensemble: Option<ClusterId>) -> bool {
        if ensemble == self.ensemble {
            return false;
        }
        let is_replaced = self.ensemble.is_some() && ensemble.is_some();
        *self = Self::new(ensemble);
        is_replaced
    }

    pub(super) fn insert(&mut self, key: Path) {
        self.missing.remove(&key);
        self.present.insert(key);
    }

    pub(super) fn remove(&mut self, key: &Path) {
        self.missing.remove(key);
        self.present.remove(key);
    }

    pub(super) fn on_gap(&mut self) {
        self.missing.append(&mut self.present);
    }

    /// The missing keys outside the subtrees of `protected_keys`, children before their parents.
    pub(super) fn missing_outside(&self, protected_keys: &[Path]) -> Vec<Path> {
        let is_hidden = |key: &Path| protected_keys.iter().any(|top| key.starts_with(top));
        self.missing.iter().rev().filter(|key| !is_hidden(key)).cloned().collect()
    }

    /// The missing keys below `top`, children before their parents.
    pub(super) fn missing_below(&self, top: &Path) -> Vec<Path> {
        let subtree = self.missing.range(top.clone()..).take_while(|key| key.starts_with(top));
        let mut keys: Vec<Path> = subtree.filter(|key| *key != top).cloned().collect();
        keys.reverse();
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> Path {
        Path::parse(text).unwrap()
    }

    fn after_gap(reported: &[&str]) -> ReportedKeys {
        let mut keys = ReportedKeys::default();
        for key in reported {
            keys.insert(path(key));
        }
        keys.on_gap();
        keys
    }

    #[test]
    fn a_second_gap_keeps_the_keys_of_both_earlier_states() {
        let mut keys = after_gap(&["a", "b", "c"]);
        keys.insert(path("a"));
        keys.insert(path("new"));
        keys.on_gap();
        keys.insert(path("b"));
        assert_eq!(keys.missing_outside(&[]), ["new", "c", "a"].map(path));
    }

    #[test]
    fn deleted_keys_are_forgotten() {
        let mut keys = after_gap(&["old"]);
        keys.insert(path("new"));
        keys.remove(&path("old"));
        keys.remove(&path("new"));
        keys.on_gap();
        assert!(keys.missing_outside(&[]).is_empty());
    }

    #[test]
    fn a_subtree_does_not_include_siblings_with_a_similar_name() {
        let keys = after_gap(&["a", "a/b", "a/b/c", "a-b", "ab"]);
        assert_eq!(keys.missing_below(&path("a")), ["a/b/c", "a/b"].map(path));
        assert_eq!(keys.missing_outside(&[path("a")]), ["ab", "a-b"].map(path));
    }
}
