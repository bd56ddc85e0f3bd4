//! Expiry of containers and of keys with a time to live.
//!
//! Lifetimes are measured with monotonic clocks, since wall clocks can be set. Every replica
//! measures them, since it may become the leader. Wall clocks only determine the age of changes
//! that were made before the replica first caught up with its leader. That clock may have been
//! corrected since, so it must confirm such an age before the key is deleted.

use crate::api::{Key, Owner, Stat};
use crate::store::tree::apply_limits::UNUSED_CONTAINER_TTL_MILLIS;
use crate::store::tree::indexes::DerivedIndexes;
use crate::store::tree::node::Node;
use crate::store::tree::view::ElementView;
use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;
use zabkeeper_core::types::{Instant, Micros, Now, Revision, WallTime};

/// Maximum number of changes that one update of the timers processes. Also the maximum number of
/// timers that one search for outdated timers examines.
const MAX_TIMERS_PER_UPDATE: usize = 10_000;

/// Default time for which a container of a ZooKeeper client outlives its last child.
const ZOOKEEPER_CONTAINER_DELAY_MILLIS: u64 = 60_000;

/// Beginning and length of a key's lifetime. An expired key is kept as long as it has children.
struct Lifetime {
    start_revision: Revision,
    /// `None` if the stat does not record this time.
    start_time: Option<WallTime>,
    duration: Micros,
}

impl Lifetime {
    /// The age according to the wall clock.
    fn age_at(&self, wall: WallTime) -> Micros {
        Micros::millis(wall.as_millis().saturating_sub(self.start_time.unwrap_or(wall).as_millis()))
    }

    fn remaining_at(&self, age: Micros) -> Micros {
        Micros::new(self.duration.get().saturating_sub(age.get()))
    }
}

/// Lifetime of a key. `None` if it is unlimited or depends on a session.
fn lifetime_of(node: &Node, container_delay_millis: Option<u64>) -> Option<Lifetime> {
    let stat = node.stat();
    let creation = (stat.created, Some(stat.created_at));
    let ((start_revision, start_time), millis) = match stat.owner {
        Owner::None | Owner::Session(_) => return None,
        Owner::Container { used } if node.private_stat().is_zookeeper_container => {
            let millis = container_delay_millis.unwrap_or(ZOOKEEPER_CONTAINER_DELAY_MILLIS);
            used.then_some(((stat.children_changed, None), millis))?
        }
        Owner::Container { used: true } => (creation, 0),
        Owner::Container { used: false } => (creation, UNUSED_CONTAINER_TTL_MILLIS),
        Owner::TimeToLive(millis) => ((stat.modified, Some(stat.modified_at)), millis),
    };
    Some(Lifetime {
        start_revision,
        start_time,
        duration: Micros::new(millis.saturating_mul(1000)),
    })
}

/// Lifetime of one key, as measured by this replica.
#[derive(Clone, Copy, Debug)]
struct ExpiryTimer {
    /// Revision of the change that began the key's lifetime.
    start_revision: Revision,
    /// Monotonic time at which this replica noticed the change.
    observed_at: Instant,
    /// Age of the change when this replica noticed it.
    initial_age: Micros,
    /// Time at which the key expires. `None` while it has children.
    expires_at: Option<Instant>,
}

/// Timers of the keys that can expire. They use this replica's monotonic clock.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExpiryTimers {
    pub(super) container_delay_millis: Option<u64>,
    /// The last change that was processed. `None` before the first change.
    last_processed_change: Option<(Revision, Key)>,
    /// True once the timers have caught up with all changes. Before that, the replica computes the
    /// age of a change from wall clocks. Afterwards, it treats every change as just made, so that a
    /// wrong clock cannot shorten a lifetime. A change that arrives late therefore prolongs the
    /// key's lifetime.
    is_caught_up: bool,
    /// Time of the last update. Updates with the same time share one limit, because a runtime may
    /// process many events with the same time before it sends any message.
    updated_at: Option<Instant>,
    /// Number of changes that further updates with the same time can process.
    remaining_change_budget: usize,
    by_key: BTreeMap<Key, ExpiryTimer>,
    by_deadline: BTreeSet<(Instant, Key)>,
    /// Position of the search for outdated timers: the last key that was examined. `None` if the
    /// next search begins with the first key.
    cleanup_cursor: Option<Key>,
}

impl ExpiryTimers {
    /// Updates the timers for changes that were applied since the last call, and removes outdated
    /// timers.
    pub(crate) fn update(&mut self, indexes: &DerivedIndexes, nodes: ElementView<'_>, now: Now) {
        if indexes.expiring_key_count() == 0 && self.by_key.is_empty() {
            self.is_caught_up = true;
            return;
        }
        let is_same_time = self.updated_at == Some(now.at);
        let limit = if is_same_time { self.remaining_change_budget } else { MAX_TIMERS_PER_UPDATE };
        if limit == 0 {
            return;
        }
        let last_processed = self.last_processed_change.take();
        let mut processed = 0;
        let mut last = None;
        for change in indexes.expiring_keys_after(last_processed.as_ref()).take(limit) {
            let (_, key) = change;
            if let Some(node) = nodes.get(key) {
                self.set_timer(key, node, now);
            }
            processed += 1;
            last = Some(change.clone());
        }
        self.last_processed_change = last.or(last_processed);
        if processed < limit {
            self.is_caught_up = true;
        }
        self.updated_at = Some(now.at);
        self.remaining_change_budget = limit - processed;
        if !is_same_time {
            self.remove_outdated(indexes, nodes);
        }
    }

    /// Removes some of the outdated timers.
    fn remove_outdated(&mut self, indexes: &DerivedIndexes, nodes: ElementView<'_>) {
        // Most of the outdated timers belong to expired keys that the leader has deleted. These
        // timers have the earliest expiry times, so they are found first.
        for _ in 0..MAX_TIMERS_PER_UPDATE {
            let Some((_, key)) = self.by_deadline.first().cloned() else { break };
            if self.validate_timer(&key, nodes).is_some() {
                break;
            }
        }
        // The other outdated timers can have any expiry time. To find them, the replica must go
        // through all timers. So it searches for them only when there are far more timers than keys
        // that can expire.
        if self.by_key.len() > 2 * indexes.expiring_key_count() + 1_000 {
            let start = self.cleanup_cursor.take().map_or(Bound::Unbounded, Bound::Excluded);
            let batch =
                self.by_key.range::<Key, _>((start, Bound::Unbounded)).take(MAX_TIMERS_PER_UPDATE);
            let mut batch: Vec<Key> = batch.map(|(key, _)| key.clone()).collect();
            for key in &batch {
                self.validate_timer(key, nodes);
            }
            self.cleanup_cursor = batch.pop();
        }
    }

    /// Returns the stat of a key with a timer. If the timer is outdated, removes it and returns
    /// `None`: the key may have been deleted, and perhaps created again, since the timer began.
    fn validate_timer(&mut self, key: &Key, nodes: ElementView<'_>) -> Option<Stat> {
        let Entry::Occupied(timer) = self.by_key.entry(key.clone()) else { return None };
        let node = nodes.get(key).filter(|node| {
            lifetime_of(node, self.container_delay_millis)
                .is_some_and(|it| it.start_revision == timer.get().start_revision)
        });
        let stat = node.map(Node::stat);
        if stat.is_none()
            && let Some(expires_at) = timer.remove().expires_at
        {
            self.by_deadline.remove(&(expires_at, key.clone()));
        }
        stat
    }

    fn set_timer(&mut self, key: &Key, node: &Node, now: Now) {
        let Some(lifetime) = lifetime_of(node, self.container_delay_millis) else { return };
        let start_revision = lifetime.start_revision;
        let entry = self.by_key.entry(key.clone());
        let existing =
            if let Entry::Occupied(existing) = &entry { Some(*existing.get()) } else { None };
        let is_caught_up = self.is_caught_up;
        mutant!(ExpireByWallClock: is_caught_up = false);
        let (observed_at, initial_age) =
            match existing.filter(|existing| existing.start_revision == start_revision) {
                Some(existing) => (existing.observed_at, existing.initial_age),
                None if is_caught_up => (now.at, Micros::new(0)),
                None => (now.at, lifetime.age_at(now.wall)),
            };
        let remaining = lifetime.remaining_at(initial_age);
        let expires_at = (node.stat().children == 0).then(|| observed_at.after(remaining));
        mutant!(KeepInheritedKeys: expires_at = expires_at.filter(|_| is_caught_up));
        if let Some(old_deadline) = existing.and_then(|existing| existing.expires_at) {
            self.by_deadline.remove(&(old_deadline, key.clone()));
        }
        if let Some(expires_at) = expires_at {
            self.by_deadline.insert((expires_at, key.clone()));
        }
        entry.insert_entry(ExpiryTimer { start_revision, observed_at, initial_age, expires_at });
    }

    /// Sets a timer that has fired again, unless the wall clock confirms the key's age, or this
    /// replica has seen the whole lifetime pass. Returns true if it has set the timer.
    fn postpone_if_early(&mut self, key: &Key, nodes: ElementView<'_>, now: Now) -> bool {
        let lifetime =
            nodes.get(key).and_then(|node| lifetime_of(node, self.container_delay_millis));
        let (Some(lifetime), Some(timer)) = (lifetime, self.by_key.get_mut(key)) else {
            return false;
        };
        let by_wall_clock = now.at.after(lifetime.remaining_at(lifetime.age_at(now.wall)));
        let expires_at = by_wall_clock.min(timer.observed_at.after(lifetime.duration));
        if expires_at <= now.at {
            return false;
        }
        if let Some(old_deadline) = timer.expires_at.replace(expires_at) {
            self.by_deadline.remove(&(old_deadline, key.clone()));
        }
        self.by_deadline.insert((expires_at, key.clone()));
        true
    }

    /// Planted bug: once a key has expired, the keys of the next second count as expired too.
    #[cfg(feature = "mutants")]
    fn premature_expiry_cutoff(&self, now: Instant) -> Instant {
        let is_batch = self.by_deadline.first().is_some_and(|(expires_at, _)| *expires_at <= now);
        if is_batch { now.after(Micros::millis(1_000)) } else { now }
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Expired keys and their stats, earliest expiry first: at most `max_keys` keys, with a total
    /// length of at most `max_bytes`. Removes the outdated timers that it examines, so that the
    /// next call can examine further timers.
    pub(super) fn expired_keys(
        &mut self,
        nodes: ElementView<'_>,
        now: Now,
        max_keys: usize,
        mut max_bytes: usize,
    ) -> Vec<(Key, Stat)> {
        mutant!(ExpireEarly: now = Now { at: Instant::from_micros(u64::MAX), ..now });
        mutant!(FillBatchEarly: now = Now { at: self.premature_expiry_cutoff(now.at), ..now });
        // Up to `max_keys` timers belong to keys that the last call returned, and that are deleted
        // now.
        let expired = self
            .by_deadline
            .iter()
            .take_while(|(expires_at, _)| *expires_at <= now.at)
            .take(2 * max_keys);
        let candidates: Vec<Key> = expired.map(|(_, key)| key.clone()).collect();
        let mut keys = Vec::new();
        for key in candidates {
            if keys.len() == max_keys {
                break;
            }
            let Some(stat) = self.validate_timer(&key, nodes) else { continue };
            if self.postpone_if_early(&key, nodes, now) {
                continue;
            }
            let Some(bytes_left) = max_bytes.checked_sub(key.as_bytes().len()) else { break };
            max_bytes = bytes_left;
            keys.push((key, stat));
        }
        keys
    }
}
