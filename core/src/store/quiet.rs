//! Older changes of quiet subtrees, kept after they have left the [`History`](super::history).
//!
//! Under full load, the history covers less than a second, but a client may need several seconds to
//! notice that its node hangs. Keeping all changes for that long would take hundreds of megabytes.
//! So the replica gives up only the changes of the busiest subtrees, and keeps all others.

use super::key::SEPARATOR;
use super::past::Part;
use super::path::Path;
use super::watch::Watch;
use crate::words::{Revision, WallTime};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

/// Maximum memory of the changes in bytes.
pub(super) const QUIET_BYTES: usize = 256 << 10;
/// Time in milliseconds for which changes are kept, unless their subtree is too busy.
pub(super) const QUIET_MILLIS: u64 = 20_000;
/// Maximum number of busy subtrees. If more are needed, the whole tree counts as busy.
const SUBTREES: usize = 32;
/// Maximum depth of a busy subtree's top.
const LEVELS: usize = 8;
/// A subtree is busy if it takes at least `1 / SHARE` of the memory when the memory is used up.
const SHARE: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Quiet {
    /// All changes after this revision are known, except those of busy subtrees.
    since: Revision,
    /// The changes, oldest first, each with the time at which it left the history.
    parts: VecDeque<(WallTime, Part)>,
    bytes: usize,
    /// Subtrees whose changes were dropped, oldest first.
    busy: Vec<Busy>,
}

#[derive(Clone, Debug)]
struct Busy {
    /// Key of the subtree's top.
    top: String,
    /// Revision of the last dropped change.
    dropped: Revision,
    /// Time until which new changes of the subtree are dropped without further examination.
    until: WallTime,
}

impl Quiet {
    /// Creates an empty record, which begins after the revision `since`.
    pub(super) fn after(since: Revision) -> Self {
        Self { since, ..Self::default() }
    }

    #[cfg(feature = "mutants")]
    pub(super) const fn since(&self) -> Revision {
        self.since
    }

    /// True if the watch may have missed a change after this revision that is no longer known.
    pub(super) fn lacks(&self, watch: &Watch, after: Revision) -> bool {
        let hides = |it: &Busy| it.dropped > after && watch.overlaps(&Path::from_key(&it.top));
        after < self.since || self.busy.iter().any(hides)
    }

    /// The parts with changes after this revision, oldest first.
    pub(super) fn parts_after(&self, after: Revision) -> impl Iterator<Item = &Part> {
        let first = self.parts.partition_point(|(_, part)| part.last <= after);
        self.parts.range(first..).map(|(_, part)| part)
    }

    /// Takes over the changes of a part that leaves the history at the time `now`.
    pub(super) fn add(&mut self, now: WallTime, part: &Part) {
        let kept = without_busy(part, &mut self.busy, now);
        if !kept.is_empty() {
            self.bytes += kept.memory();
            self.parts.push_back((now, kept));
        }
        while self.bytes > QUIET_BYTES {
            match self.parts.front() {
                Some((time, oldest)) if expiry(*time) <= now => self.forget(oldest.last),
                _ => self.drop_busiest(now),
            }
        }
    }

    /// Forgets everything up to a revision.
    pub(super) fn forget(&mut self, upto: Revision) {
        self.since = self.since.max(upto);
        while let Some((_, part)) = self.parts.pop_front_if(|(_, part)| part.last <= upto) {
            self.bytes -= part.memory();
        }
    }

    /// Drops all changes of the busiest subtree, and marks the subtree as busy.
    fn drop_busiest(&mut self, now: WallTime) {
        let active = self.busy.iter().filter(|it| it.until > now).count();
        let top = if active < SUBTREES { self.busiest() } else { String::new() };
        let known = self.busy.iter().position(|it| it.top == top);
        let dropped = known.map_or(Revision::ZERO, |at| self.busy.remove(at).dropped);
        if self.busy.len() > SUBTREES {
            let oldest = self.busy.remove(0);
            self.forget(oldest.dropped);
        }
        self.busy.push(Busy { top, dropped, until: expiry(now) });
        for (_, part) in &mut self.parts {
            *part = without_busy(part, &mut self.busy, now);
        }
        self.parts.retain(|(_, part)| !part.is_empty());
        self.bytes = self.parts.iter().map(|(_, part)| part.memory()).sum();
    }

    /// Descends from the root to the child with the most changes, as long as that child is busy.
    /// Returns the key at which the descent ends.
    fn busiest(&self) -> String {
        let changes = self.parts.iter().flat_map(|(_, part)| part.encoded());
        let mut keys: Vec<_> = changes.map(|change| (change.key, change.bytes.len())).collect();
        let least = keys.iter().map(|(_, bytes)| bytes).sum::<usize>() / SHARE;
        let mut top: &[u8] = &[];
        for _ in 0..LEVELS {
            let mut children = BTreeMap::<&[u8], usize>::new();
            for (key, bytes) in keys.iter().filter(|(key, _)| *key != top) {
                *children.entry(child_towards(top, key)).or_default() += bytes;
            }
            let busy = children.into_iter().filter(|(_, bytes)| *bytes >= least);
            let Some((child, _)) = busy.max_by_key(|(_, bytes)| *bytes) else { break };
            top = child;
            keys.retain(|(key, _)| contains(top, key));
        }
        String::from_utf8_lossy(top).into_owned()
    }
}

fn expiry(time: WallTime) -> WallTime {
    WallTime::from_millis(time.as_millis().saturating_add(QUIET_MILLIS))
}

/// Copies the changes that belong to no busy subtree, and records in `busy` what was dropped.
fn without_busy(part: &Part, busy: &mut [Busy], now: WallTime) -> Part {
    // Under full load, most parts contain only changes of one busy subtree.
    let has_all = |it: &&mut Busy| it.until > now && part.is_below(it.top.as_bytes());
    if let Some(subtree) = busy.iter_mut().find(has_all) {
        subtree.dropped = subtree.dropped.max(part.last);
        return Part::after(part.since);
    }
    part.filtered(|revision, key| {
        let found = busy.iter_mut().find(|it| it.until > now && contains(it.top.as_bytes(), key));
        found.map(|it| it.dropped = it.dropped.max(revision)).is_none()
    })
}

/// True if `key` is `top`, or is below `top`.
fn contains(top: &[u8], key: &[u8]) -> bool {
    let ends = |rest: &[u8]| rest.first().is_none_or(|next| *next == SEPARATOR as u8);
    top.is_empty() || key.strip_prefix(top).is_some_and(ends)
}

/// The child of `top` whose subtree contains `key`.
fn child_towards<'a>(top: &[u8], key: &'a [u8]) -> &'a [u8] {
    let is_end = |(_, byte): &(usize, &u8)| **byte == SEPARATOR as u8;
    let end = key.iter().enumerate().skip(top.len() + 1).find(is_end);
    end.and_then(|(end, _)| key.get(..end)).unwrap_or(key)
}

#[cfg(test)]
mod tests {
    use super::super::{Effect, Reach};
    use super::*;
    use alloc::{format, vec};
    use proptest::prelude::*;

    fn watch(key: &str, reach: Reach) -> Watch {
        Watch { path: Path::parse(key).unwrap(), reach, values: true }
    }

    fn change(key: &str, bytes: usize) -> Effect {
        Effect::new(&Path::parse(key).unwrap(), (Some(0), Some(1)), Some(vec![7; bytes].into()))
    }

    /// Adds a part with one log entry.
    fn add(quiet: &mut Quiet, millis: u64, revision: u64, effects: &[Effect]) {
        let mut part = Part::after(Revision::new(revision - 1));
        part.add(Revision::new(revision), effects);
        quiet.add(WallTime::from_millis(millis), &part);
        assert!(quiet.bytes <= QUIET_BYTES && quiet.busy.len() <= SUBTREES + 1);
    }

    /// The changes that a watch would report, or `None` if some are lost.
    fn report(quiet: &Quiet, watch: &Watch, after: u64) -> Option<Vec<(u64, Effect)>> {
        let (after, top) = (Revision::new(after), watch.path.key());
        let entries = quiet.parts_after(after).flat_map(|part| part.iter_after(after));
        let all = entries.flat_map(|did| {
            let covered = did.effects.into_iter().filter(|it| watch.reach.has(&top, &it.key));
            covered.map(move |it| (did.revision.get(), it.effect(true)))
        });
        (!quiet.lacks(watch, after)).then(|| all.collect())
    }

    #[test]
    fn a_busy_subtree_does_not_displace_its_sibling() {
        let mut quiet = Quiet::default();
        add(&mut quiet, 0, 1, &[change("app/config", 10), change("app/jobs/first", 10)]);
        for n in 2..2_000 {
            add(&mut quiet, 9 * n, n, &[change(&format!("app/jobs/{n}/state"), 4_000)]);
        }
        let config = report(&quiet, &watch("app/config", Reach::Subtree), 0);
        assert_eq!(config, Some(vec![(1, change("app/config", 10))]));
        for key in ["", "app", "app/jobs", "app/jobs/7"] {
            assert_eq!(report(&quiet, &watch(key, Reach::Subtree), 1_900), None, "{key}");
        }
    }

    #[test]
    fn a_subtree_is_kept_again_after_it_has_calmed_down() {
        let mut quiet = Quiet::default();
        add(&mut quiet, 0, 1, &[change("a", QUIET_BYTES)]);
        add(&mut quiet, QUIET_MILLIS, 2, &[change("a", 1)]);
        assert_eq!(report(&quiet, &watch("a", Reach::Node), 0), None);
        assert_eq!(report(&quiet, &watch("a", Reach::Node), 1), Some(vec![(2, change("a", 1))]));
    }

    #[test]
    fn old_changes_make_room_for_new_ones() {
        let mut quiet = Quiet::default();
        for n in 1..=1_000 {
            add(&mut quiet, n * 1_000, n, &[change("a", 4_000)]);
        }
        let count = |after| report(&quiet, &watch("a", Reach::Node), after).map(|all| all.len());
        assert_eq!((count(900), count(980)), (None, Some(20)));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]
        #[test]
        fn a_report_is_complete_or_lost(
            entries in prop::collection::vec(
                (0..1_500u64, prop::collection::vec(("([a-h]{1,2}/){0,2}[a-h]", 0..18u32), 1..4)),
                1..400,
            ),
            watches in prop::collection::vec(("([a-h]{1,2}(/[a-h])?)?", 0..3usize, 0..400u64), 60),
        ) {
            let (mut quiet, mut all, mut millis) = (Quiet::default(), Vec::new(), 0);
            for (revision, (pause, changes)) in (1..).zip(entries) {
                let effects: Vec<_> = changes.iter().map(|(key, bits)| change(key, 1 << bits)).collect();
                millis += pause;
                add(&mut quiet, millis, revision, &effects);
                all.extend(effects.into_iter().map(|effect| (revision, effect)));
            }
            for (key, reach, after) in watches {
                let watch = watch(&key, [Reach::Node, Reach::Children, Reach::Subtree][reach]);
                let covered = |effect: &Effect| watch.reach.has(&watch.path.key(), &effect.key);
                let expected = all.iter().filter(|(at, effect)| *at > after && covered(effect));
                let reported = report(&quiet, &watch, after);
                prop_assert!(reported.is_none_or(|reported| reported.iter().eq(expected)));
            }
        }
    }
}
