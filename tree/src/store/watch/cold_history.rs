//! Older changes of cold subtrees, kept after they have left the [`History`](super::history).
//!
//! Under full load, the history covers less than a second, but a client may need several seconds to
//! notice that its node hangs. Keeping all changes for that long would take hundreds of megabytes.
//! So the replica gives up only the changes of the hottest subtrees, and keeps all others.

use super::history_block::HistoryBlock;
use crate::api::{Path, SEPARATOR, Watch};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use zabkeeper_core::types::{Revision, WallTime};

/// Maximum memory of the changes in bytes.
const MAX_COLD_HISTORY_BYTES: usize = 256 << 10;
/// Time in milliseconds for which changes are kept, unless their subtree is too hot.
const RETENTION_MILLIS: u64 = 20_000;
/// Maximum number of hot subtrees. If more are needed, the whole tree counts as hot.
const MAX_HOT_SUBTREES: usize = 32;
/// Maximum depth of a hot subtree's top.
const MAX_HOT_SUBTREE_DEPTH: usize = 8;
/// A subtree is hot if it takes at least `1 / HOT_SHARE_DIVISOR` of the memory when the memory is
/// used up.
const HOT_SUBTREE_SHARE_DIVISOR: usize = 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct ColdHistory {
    /// All changes after this revision are known, except those of hot subtrees.
    base_revision: Revision,
    /// The changes, oldest first, each with the time at which it left the history.
    blocks: VecDeque<(WallTime, HistoryBlock)>,
    bytes: usize,
    /// Subtrees whose changes were dropped, oldest first.
    hot_subtrees: Vec<HotSubtree>,
}

#[derive(Clone, Debug)]
struct HotSubtree {
    /// Key of the subtree's top.
    root: String,
    /// Revision of the last dropped change.
    last_dropped_revision: Revision,
    /// Time until which new changes of the subtree are dropped without further examination.
    hot_until: WallTime,
}

impl ColdHistory {
    /// Creates an empty record, which begins after the revision `base_revision`.
    pub(super) fn empty_after(base_revision: Revision) -> Self {
        Self { base_revision, ..Self::default() }
    }

    pub(crate) const fn start_revision(&self) -> Revision {
        self.base_revision
    }

    /// True if the watch may have missed a change after this revision that is no longer known.
    pub(super) fn may_lack_changes(&self, watch: &Watch, after: Revision) -> bool {
        let affects_watch = |hot: &HotSubtree| {
            hot.last_dropped_revision > after && watch.overlaps(&Path::from_key(&hot.root))
        };
        after < self.base_revision || self.hot_subtrees.iter().any(affects_watch)
    }

    /// The blocks with changes after this revision, oldest first.
    pub(super) fn blocks_after(&self, after: Revision) -> impl Iterator<Item = &HistoryBlock> {
        let first = self.blocks.partition_point(|(_, block)| block.last_revision <= after);
        self.blocks.range(first..).map(|(_, block)| block)
    }

    /// Takes over the changes of a block that leaves the history at the time `now`.
    pub(crate) fn add(&mut self, now: WallTime, block: &HistoryBlock) {
        let retained = without_hot_changes(block, &mut self.hot_subtrees, now);
        if !retained.is_empty() {
            self.bytes += retained.memory_bytes();
            self.blocks.push_back((now, retained));
        }
        while self.bytes > MAX_COLD_HISTORY_BYTES {
            match self.blocks.front() {
                Some((time, oldest)) if retention_deadline(*time) <= now => {
                    self.discard_through(oldest.last_revision)
                }
                _ => self.drop_hottest_subtree(now),
            }
        }
    }

    /// Forgets everything up to a revision.
    pub(super) fn discard_through(&mut self, revision: Revision) {
        self.base_revision = self.base_revision.max(revision);
        while let Some((_, block)) =
            self.blocks.pop_front_if(|(_, block)| block.last_revision <= revision)
        {
            self.bytes -= block.memory_bytes();
        }
    }

    /// Drops all changes of the hottest subtree, and marks the subtree as hot.
    fn drop_hottest_subtree(&mut self, now: WallTime) {
        let active = self.hot_subtrees.iter().filter(|it| it.hot_until > now).count();
        let root = if active < MAX_HOT_SUBTREES { self.hottest_subtree() } else { String::new() };
        let existing = self.hot_subtrees.iter().position(|it| it.root == root);
        let last_dropped = existing
            .map_or(Revision::ZERO, |index| self.hot_subtrees.remove(index).last_dropped_revision);
        if self.hot_subtrees.len() > MAX_HOT_SUBTREES {
            let oldest = self.hot_subtrees.remove(0);
            self.discard_through(oldest.last_dropped_revision);
        }
        self.hot_subtrees.push(HotSubtree {
            root,
            last_dropped_revision: last_dropped,
            hot_until: retention_deadline(now),
        });
        for (_, block) in &mut self.blocks {
            *block = without_hot_changes(block, &mut self.hot_subtrees, now);
        }
        self.blocks.retain(|(_, block)| !block.is_empty());
        self.bytes = self.blocks.iter().map(|(_, block)| block.memory_bytes()).sum();
    }

    /// Descends from the root to the child with the most changes, as long as that child is hot.
    /// Returns the key at which the descent ends.
    fn hottest_subtree(&self) -> String {
        let changes = self.blocks.iter().flat_map(|(_, block)| block.encoded_changes());
        let mut keys: Vec<_> = changes.map(|change| (change.key, change.bytes.len())).collect();
        let hot_threshold =
            keys.iter().map(|(_, bytes)| bytes).sum::<usize>() / HOT_SUBTREE_SHARE_DIVISOR;
        let mut root: &[u8] = &[];
        for _ in 0..MAX_HOT_SUBTREE_DEPTH {
            let mut children = BTreeMap::<&[u8], usize>::new();
            for (key, bytes) in keys.iter().filter(|(key, _)| *key != root) {
                *children.entry(child_on_path_to(root, key)).or_default() += bytes;
            }
            let hot_children = children.into_iter().filter(|(_, bytes)| *bytes >= hot_threshold);
            let Some((child, _)) = hot_children.max_by_key(|(_, bytes)| *bytes) else { break };
            root = child;
            keys.retain(|(key, _)| subtree_contains(root, key));
        }
        String::from_utf8_lossy(root).into_owned()
    }
}

fn retention_deadline(time: WallTime) -> WallTime {
    WallTime::from_millis(time.as_millis().saturating_add(RETENTION_MILLIS))
}

/// Copies the changes that belong to no hot subtree, and records in `hot_subtrees` what was
/// dropped.
fn without_hot_changes(
    block: &HistoryBlock,
    hot_subtrees: &mut [HotSubtree],
    now: WallTime,
) -> HistoryBlock {
    // Under full load, most blocks contain only changes of one hot subtree.
    let covers_block = |hot: &&mut HotSubtree| {
        hot.hot_until > now && block.are_all_keys_below(hot.root.as_bytes())
    };
    if let Some(subtree) = hot_subtrees.iter_mut().find(covers_block) {
        subtree.last_dropped_revision = subtree.last_dropped_revision.max(block.last_revision);
        return HistoryBlock::empty_after(block.base_revision);
    }
    block.filtered(|revision, key| {
        let found = hot_subtrees
            .iter_mut()
            .find(|it| it.hot_until > now && subtree_contains(it.root.as_bytes(), key));
        let Some(subtree) = found else { return true };
        subtree.last_dropped_revision = subtree.last_dropped_revision.max(revision);
        false
    })
}

/// True if `key` is `root`, or is below `root`.
fn subtree_contains(root: &[u8], key: &[u8]) -> bool {
    let is_segment_end = |rest: &[u8]| rest.first().is_none_or(|next| *next == SEPARATOR as u8);
    root.is_empty() || key.strip_prefix(root).is_some_and(is_segment_end)
}

/// The child of `root` whose subtree contains `key`.
fn child_on_path_to<'a>(root: &[u8], key: &'a [u8]) -> &'a [u8] {
    let is_end = |(_, byte): &(usize, &u8)| **byte == SEPARATOR as u8;
    let end = key.iter().enumerate().skip(root.len() + 1).find(is_end);
    end.and_then(|(end, _)| key.get(..end)).unwrap_or(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Effect, WatchScope};
    use alloc::{format, vec};
    use proptest::prelude::*;

    fn watch(key: &str, scope: WatchScope) -> Watch {
        Watch { path: Path::parse(key).unwrap(), scope, values: true }
    }

    fn change(key: &str, bytes: usize) -> Effect {
        Effect::new(&Path::parse(key).unwrap(), (Some(0), Some(1)), Some(vec![7; bytes].into()))
    }

    /// Adds a block with one log entry.
    fn add(cold: &mut ColdHistory, millis: u64, revision: u64, effects: &[Effect]) {
        let mut block = HistoryBlock::empty_after(Revision::new(revision - 1));
        block.add(Revision::new(revision), effects);
        cold.add(WallTime::from_millis(millis), &block);
        assert!(
            cold.bytes <= MAX_COLD_HISTORY_BYTES && cold.hot_subtrees.len() <= MAX_HOT_SUBTREES + 1
        );
    }

    /// The changes that a watch would report, or `None` if some are lost.
    fn reported_changes(
        cold: &ColdHistory,
        watch: &Watch,
        after: u64,
    ) -> Option<Vec<(u64, Effect)>> {
        let after = Revision::new(after);
        let root = watch.path.to_key();
        let entries = cold.blocks_after(after).flat_map(|block| block.iter_after(after));
        let all = entries.flat_map(|entry| {
            let covered = entry.effects.into_iter().filter(|it| watch.scope.covers(&root, &it.key));
            covered.map(move |it| (entry.revision.get(), it.into_effect(true)))
        });
        (!cold.may_lack_changes(watch, after)).then(|| all.collect())
    }

    #[test]
    fn a_hot_subtree_does_not_displace_its_sibling() {
        let mut cold = ColdHistory::default();
        add(&mut cold, 0, 1, &[change("app/config", 10), change("app/jobs/first", 10)]);
        for n in 2..2_000 {
            add(&mut cold, 9 * n, n, &[change(&format!("app/jobs/{n}/state"), 4_000)]);
        }
        let config = reported_changes(&cold, &watch("app/config", WatchScope::Subtree), 0);
        assert_eq!(config, Some(vec![(1, change("app/config", 10))]));
        for key in ["", "app", "app/jobs", "app/jobs/7"] {
            assert_eq!(
                reported_changes(&cold, &watch(key, WatchScope::Subtree), 1_900),
                None,
                "{key}"
            );
        }
    }

    #[test]
    fn subtree_changes_are_retained_once_it_is_no_longer_hot() {
        let mut cold = ColdHistory::default();
        add(&mut cold, 0, 1, &[change("a", MAX_COLD_HISTORY_BYTES)]);
        add(&mut cold, RETENTION_MILLIS, 2, &[change("a", 1)]);
        assert_eq!(reported_changes(&cold, &watch("a", WatchScope::Node), 0), None);
        assert_eq!(
            reported_changes(&cold, &watch("a", WatchScope::Node), 1),
            Some(vec![(2, change("a", 1))])
        );
    }

    #[test]
    fn old_changes_are_evicted_for_new_ones() {
        let mut cold = ColdHistory::default();
        for n in 1..=1_000 {
            add(&mut cold, n * 1_000, n, &[change("a", 4_000)]);
        }
        let count = |after| {
            reported_changes(&cold, &watch("a", WatchScope::Node), after).map(|all| all.len())
        };
        assert_eq!((count(900), count(980)), (None, Some(20)));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]
        #[test]
        fn watch_report_never_silently_omits_changes(
            entries in prop::collection::vec(
                (0..1_500u64, prop::collection::vec(("([a-h]{1,2}/){0,2}[a-h]", 0..18u32), 1..4)),
                1..400,
            ),
            watches in prop::collection::vec(("([a-h]{1,2}(/[a-h])?)?", 0..3usize, 0..400u64), 60),
        ) {
            let mut cold = ColdHistory::default();
            let mut all = Vec::new();
            let mut millis = 0;
            for (revision, (pause, changes)) in (1..).zip(entries) {
                let effects: Vec<_> = changes.iter().map(|(key, bits)| change(key, 1 << bits)).collect();
                millis += pause;
                add(&mut cold, millis, revision, &effects);
                all.extend(effects.into_iter().map(|effect| (revision, effect)));
            }
            for (key, scope, after) in watches {
                let watch = watch(&key, [WatchScope::Node, WatchScope::Children, WatchScope::Subtree][scope]);
                let covered = |effect: &Effect| watch.scope.covers(&watch.path.to_key(), &effect.key);
                let expected = all.iter().filter(|(revision, effect)| *revision > after && covered(effect));
                let reported = reported_changes(&cold, &watch, after);
                prop_assert!(reported.is_none_or(|reported| reported.iter().eq(expected)));
            }
        }
    }
}
