//! Expiry of containers and of keys with a time to live.
//!
//! Lifetimes are measured with monotonic clocks, since wall clocks can be set. Every replica
//! measures them, since it may become the leader. Wall clocks only determine the age of changes
//! that were made before the replica first caught up with its leader.

use super::derived::Derived;
use super::judged::UNUSED_CONTAINER_MILLIS;
use super::key::Key;
use super::node::Node;
use super::nodes::Nodes;
use super::stat::{Owner, Stat};
use crate::words::{Instant, Micros, Now, Revision, WallTime};
use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;

/// Maximum number of changes that one update of the timers processes. Also the maximum number of
/// timers that one search for outdated timers examines.
const PART: usize = 10_000;

/// Beginning and length of a key's lifetime. An expired key is kept as long as it has children.
struct Span {
    /// Revision and wall time at which the lifetime begins.
    from: (Revision, WallTime),
    length: Micros,
}

/// Lifetime of a key. `None` if it is unlimited or depends on a session.
fn span(stat: &Stat) -> Option<Span> {
    let (from, millis) = match stat.owner {
        Owner::None | Owner::Session(_) => return None,
        Owner::Container { used: true } => ((stat.created, stat.created_at), 0),
        Owner::Container { used: false } => {
            ((stat.created, stat.created_at), UNUSED_CONTAINER_MILLIS)
        }
        Owner::TimeToLive(millis) => ((stat.modified, stat.modified_at), millis),
    };
    Some(Span { from, length: Micros::new(millis.saturating_mul(1000)) })
}

/// Lifetime of one key, as measured by this replica.
#[derive(Clone, Copy, Debug)]
struct Timer {
    /// Revision of the change that began the key's lifetime.
    from: Revision,
    /// Monotonic time at which this replica noticed the change.
    applied: Instant,
    /// Age of the change when this replica noticed it.
    age: Micros,
    /// Time at which the key expires. `None` while it has children.
    ends: Option<Instant>,
}

/// Timers of the keys that can expire. They use this replica's monotonic clock.
#[derive(Clone, Debug, Default)]
pub(super) struct Timers {
    /// The last change that was processed. `None` before the first change.
    seen: Option<(Revision, Key)>,
    /// True once the timers have caught up with all changes. Before that, the replica computes the
    /// age of a change from wall clocks. Afterwards, it treats every change as just made, so that a
    /// wrong clock cannot shorten a lifetime. A change that arrives late therefore prolongs the
    /// key's lifetime.
    started: bool,
    /// Time of the last update, and the number of changes that later updates with the same time can
    /// still process. Updates with the same time share one limit, because a runtime may process
    /// many events with the same time before it sends any message.
    part: Option<(Instant, usize)>,
    timers: BTreeMap<Key, Timer>,
    ends: BTreeSet<(Instant, Key)>,
    /// Position of the search for outdated timers: the last key that was examined. `None` if the
    /// next search begins with the first key.
    searched: Option<Key>,
}

impl Timers {
    /// Updates the timers for changes that were applied since the last call, and removes outdated
    /// timers.
    pub(super) fn update(&mut self, derived: &Derived, nodes: &Nodes, now: Now) {
        if derived.expiring() == 0 && self.timers.is_empty() {
            self.started = true;
            return;
        }
        let left = self.part.filter(|(at, _)| *at == now.at).map(|(_, left)| left);
        let most = left.unwrap_or(PART);
        if most == 0 {
            return;
        }
        let seen = self.seen.take();
        let mut part = 0;
        let mut last = None;
        for change in derived.expiring_after(seen.as_ref()).take(most) {
            if let Some(stat) = nodes.get(&change.1).map(Node::stat) {
                self.set(&change.1, &stat, now);
            }
            (part, last) = (part + 1, Some(change.clone()));
        }
        self.seen = last.or(seen);
        self.started |= part < most;
        self.part = Some((now.at, most - part));
        if left.is_none() {
            self.remove_outdated(derived, nodes);
        }
    }

    /// Removes some of the outdated timers.
    fn remove_outdated(&mut self, derived: &Derived, nodes: &Nodes) {
        // Most of the outdated timers belong to expired keys that the leader has deleted. These
        // timers have the earliest expiry times, so they are found first.
        for _ in 0..PART {
            let Some((_, key)) = self.ends.first().cloned() else { break };
            if self.check(&key, nodes).is_some() {
                break;
            }
        }
        // The other outdated timers can have any expiry time. To find them, the replica must go
        // through all timers. So it searches for them only when there are far more timers than keys
        // that can expire.
        if self.timers.len() > 2 * derived.expiring() + 1_000 {
            let start = self.searched.take().map_or(Bound::Unbounded, Bound::Excluded);
            let part = self.timers.range::<Key, _>((start, Bound::Unbounded)).take(PART);
            let mut part: Vec<Key> = part.map(|(key, _)| key.clone()).collect();
            for key in &part {
                self.check(key, nodes);
            }
            self.searched = part.pop();
        }
    }

    /// Returns the stat of a key with a timer. If the timer is outdated, removes it and returns
    /// `None`: the key may have been deleted, and perhaps created again, since the timer began.
    fn check(&mut self, key: &Key, nodes: &Nodes) -> Option<Stat> {
        let Entry::Occupied(timer) = self.timers.entry(key.clone()) else { return None };
        let stat = nodes.get(key).map(Node::stat);
        let stat = stat.filter(|stat| span(stat).is_some_and(|it| it.from.0 == timer.get().from));
        if stat.is_none()
            && let Some(ends) = timer.remove().ends
        {
            self.ends.remove(&(ends, key.clone()));
        }
        stat
    }

    fn set(&mut self, key: &Key, stat: &Stat, now: Now) {
        let Some(Span { from: (from, time), length }) = span(stat) else { return };
        let entry = self.timers.entry(key.clone());
        let known = if let Entry::Occupied(known) = &entry { Some(*known.get()) } else { None };
        let started = self.started;
        planted!(ExpireByWallClock: started = false);
        let (applied, age) = match known.filter(|known| known.from == from) {
            Some(known) => (known.applied, known.age),
            None if started => (now.at, Micros::new(0)),
            None => {
                let age = now.wall.as_millis().saturating_sub(time.as_millis());
                (now.at, Micros::millis(age))
            }
        };
        let left = Micros::new(length.get().saturating_sub(age.get()));
        let ends = (stat.children == 0).then(|| applied.after(left));
        planted!(KeepInheritedKeys: ends = ends.filter(|_| started));
        if let Some(before) = known.and_then(|known| known.ends) {
            self.ends.remove(&(before, key.clone()));
        }
        self.ends.extend(ends.map(|ends| (ends, key.clone())));
        entry.insert_entry(Timer { from, applied, age, ends });
    }

    /// Planted bug: once a key has expired, the keys of the next second count as expired too.
    #[cfg(feature = "mutants")]
    fn end_of_early_batch(&self, now: Instant) -> Instant {
        let is_batch = self.ends.first().is_some_and(|(ends, _)| *ends <= now);
        if is_batch { now.after(Micros::millis(1_000)) } else { now }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.timers.len()
    }

    /// Expired keys and their stats, earliest expiry first: at most `max` keys, with a total length
    /// of at most `bytes`. Removes the outdated timers that it examines, so that the next call can
    /// examine further timers.
    pub(super) fn expired(
        &mut self,
        nodes: &Nodes,
        now: Instant,
        max: usize,
        mut bytes: usize,
    ) -> Vec<(Key, Stat)> {
        planted!(ExpireEarly: now = Instant::from_micros(u64::MAX));
        planted!(FillBatchEarly: now = self.end_of_early_batch(now));
        // Up to `max` timers belong to keys that the last call returned, and that are deleted now.
        let over = self.ends.iter().take_while(|(ends, _)| *ends <= now).take(2 * max);
        let over: Vec<Key> = over.map(|(_, key)| key.clone()).collect();
        let checked = over.into_iter().map(|key| (self.check(&key, nodes), key));
        let fitting = |(key, stat): (Key, Stat)| {
            bytes = bytes.checked_sub(key.as_bytes().len())?;
            Some((key, stat))
        };
        checked.filter_map(|(stat, key)| Some((key, stat?))).take(max).map_while(fitting).collect()
    }
}
