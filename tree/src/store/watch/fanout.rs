//! Changes that watches have not reported yet.
//!
//! Watches with the same keys and options share a [`Topic`], which has one list of changes and the
//! position of each watch in this list. So the cost of adding a change does not depend on the
//! number of watches.

use super::history::exceeds_event_limits;
use super::index::WatchIndex;
use crate::api::{
    Effect, Path, Permissions, RevisionChanges, SEPARATOR, Watch, WatchScope, common_ancestor,
    total_effect_bytes,
};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use zabkeeper_core::types::Revision;

/// Maximum size of the changes that one topic keeps, in bytes. Above this size, the topic drops its
/// oldest changes, and ends the watches that have not reported these changes.
const MAX_TOPIC_BYTES: usize = 1 << 20;

/// Maximum size of a message with several changes, in bytes. A single change may be larger.
const MAX_MESSAGE_BYTES: usize = 64 << 10;

/// A change is cheap to match with the watches if at most this number of its ancestors can be
/// watched.
const MAX_ANCESTORS_FOR_CHEAP_MATCH: usize = 16;
/// Maximum number of searches in the index for expensive changes, in one loop iteration. A
/// search counts once more for every [`KEY_BYTES_PER_SEARCH_COST_UNIT`] of the key.
const MAX_SEARCHES_PER_ITERATION: usize = 50_000;
const KEY_BYTES_PER_SEARCH_COST_UNIT: usize = 256;
/// Number of subtrees whose watches are ended separately in one loop iteration. Each takes
/// a visit to all topics, so a further subtree ends all watches.
const MAX_SUBTREE_WATCH_RESETS: usize = 4;

/// All watches at a replica, and the changes that some of them have not reported.
#[derive(Clone, Debug)]
pub struct WatchFanout<T> {
    index: WatchIndex<u64>,
    topics: BTreeMap<u64, Topic<T>>,
    last_topic_id: u64,
    pending: PendingTopics,
    /// Size of the changes in all topics, in bytes.
    bytes: usize,
    watcher_count: usize,
    /// Searches for expensive changes in this loop iteration.
    index_search_count: usize,
    /// Subtrees whose watches have all been ended in this loop iteration.
    subtrees_with_ended_watches: Vec<Path>,
}

/// Topics in which watches may have changes to report.
#[derive(Clone, Debug, Default)]
struct PendingTopics {
    /// The topics, by the revision of the first such change.
    by_revision: BTreeSet<(Revision, u64)>,
    /// The same topics, in the order of their next turns. May also contain removed topics.
    queue: VecDeque<u64>,
}

impl PendingTopics {
    /// Begins a round of visits to all watches of a topic. If a round is still in progress,
    /// schedules another round after it.
    fn begin_round<T: Copy>(&mut self, id: u64, topic: &mut Topic<T>, revision: Revision) {
        if !topic.unvisited_watchers.is_empty() {
            topic.next_round_revision.get_or_insert(revision);
            return;
        }
        topic.unvisited_watchers.extend(topic.watchers.keys());
        topic.round_revision = revision;
        self.by_revision.insert((revision, id));
        self.queue.push_back(id);
    }
}

/// Watches with the same keys and options, and their unreported changes.
#[derive(Clone, Debug)]
struct Topic<T> {
    watch: Watch,
    /// True if the watches belong to admins.
    bypasses_acls: bool,
    /// For each watch, the sequence number of the next change that it must report.
    watchers: BTreeMap<T, u64>,
    changes: VecDeque<QueuedChange>,
    /// Sequence number of the first element in `changes`. Changes are numbered consecutively.
    first_sequence: u64,
    bytes: usize,
    /// Watches that the current round has not visited yet. A round visits each watch of the topic,
    /// and lets it report its changes.
    unvisited_watchers: Vec<T>,
    /// Revision of the change or heartbeat that started the latest round. While this round is in
    /// progress, `WatchFanout::pending` lists the topic under this revision.
    round_revision: Revision,
    /// Revision of the first change that arrived during the current round. When the current round
    /// ends, another round begins for this change.
    next_round_revision: Option<Revision>,
}

#[derive(Clone, Debug)]
struct QueuedChange {
    entry: RevisionChanges,
    bytes: usize,
    /// Number of watches that have not reported this change.
    pending_watcher_count: usize,
}

impl<T: Copy + Ord> WatchFanout<T> {
    /// Number of watches in all topics.
    pub const fn watch_count(&self) -> usize {
        self.watcher_count
    }

    /// Size of the unreported changes, in bytes.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// True if some watches may have changes to report.
    pub fn has_pending(&self) -> bool {
        !self.pending.by_revision.is_empty()
    }

    /// True if every watch has had its turn to report the changes up to this revision. Only watches
    /// on slow connections may still have unreported changes.
    pub fn is_reported_through(&self, revision: Revision) -> bool {
        self.pending.by_revision.first().is_none_or(|(first, _)| *first > revision)
    }

    /// Adds a watch for future changes of the keys that everybody may read. Returns the id of its
    /// topic.
    pub fn add(&mut self, watch: &Watch, watcher: T) -> u64 {
        self.subscribe(watch, false, watcher)
    }

    /// Like [`Self::add`], but with `bypasses_acls`, the watch also reports protected keys.
    pub(crate) fn subscribe(&mut self, watch: &Watch, bypasses_acls: bool, watcher: T) -> u64 {
        self.subtrees_with_ended_watches.retain(|subtree| !watch.overlaps(subtree));
        let is_same =
            |topic: &Topic<T>| topic.watch == *watch && topic.bypasses_acls == bypasses_acls;
        let is_same_watch = |id: &u64| self.topics.get(id).is_some_and(is_same);
        let existing = self.index.watchers_like(watch).find(is_same_watch);
        let id = existing.unwrap_or_else(|| {
            self.last_topic_id += 1;
            self.index.add(watch, self.last_topic_id);
            self.topics.insert(self.last_topic_id, Topic::new(watch.clone(), bypasses_acls));
            self.last_topic_id
        });
        if let Some(topic) = self.topics.get_mut(&id) {
            topic.watchers.insert(watcher, topic.next_sequence());
            self.watcher_count += 1;
        }
        id
    }

    /// Removes a watch from its topic. `id` is the id of the topic, or `None` if the watch has no
    /// topic.
    pub fn remove(&mut self, id: Option<u64>, watcher: T) {
        let Some((id, topic)) = id.and_then(|id| Some((id, self.topics.get_mut(&id)?))) else {
            return;
        };
        let Some(next) = topic.watchers.remove(&watcher) else { return };
        self.watcher_count -= 1;
        self.bytes -= topic.bytes;
        if topic.watchers.is_empty() {
            self.index.remove(&topic.watch, id);
            self.pending.by_revision.remove(&(topic.round_revision, id));
            self.topics.remove(&id);
        } else {
            topic.release_changes(next, usize::MAX);
            self.bytes += topic.bytes;
        }
    }

    /// Adds the changes of an applied command to the topics whose watches cover them.
    ///
    /// If the changes are too large, or if matching them would exceed the work of one turn of the
    /// event loop, ends the affected watches instead. Their clients then resume from the history.
    pub fn on_applied(&mut self, revision: Revision, effects: &[Effect]) {
        if self.watcher_count == 0 {
            return;
        }
        let searches = self.index_search_cost(effects);
        self.index_search_count = self.index_search_count.saturating_add(searches);
        if exceeds_event_limits(effects)
            || searches > 0 && self.index_search_count > MAX_SEARCHES_PER_ITERATION
        {
            mutant!(HideLargeChange => return);
            self.end_watches_below(common_ancestor(effects), revision);
            return;
        }
        for (ids, matched) in self.index.matching(effects) {
            // Copies the values, since a shared value would keep the whole command in memory.
            let matched = matched.iter().filter_map(|position| effects.get(*position));
            let (mut all, mut public) = (None, None);
            for id in ids {
                let Some(topic) = self.topics.get_mut(id) else { continue };
                let shared = if topic.bypasses_acls { &mut all } else { &mut public };
                let with_values: &Arc<[Effect]> = shared.get_or_insert_with(|| {
                    let readable = matched.clone().filter(|effect| topic.may_report(effect));
                    readable.map(Effect::with_unshared_value).collect()
                });
                if with_values.is_empty() {
                    continue;
                }
                let effects = if topic.watch.values {
                    with_values.clone()
                } else {
                    with_values.iter().map(Effect::without_value).collect()
                };
                self.bytes -= topic.bytes;
                topic.push(RevisionChanges { revision, effects });
                self.bytes += topic.bytes;
                self.pending.begin_round(*id, topic, revision);
            }
        }
        for effect in effects {
            if effect.before.is_none() && !Permissions::is_public(effect.access) {
                self.end_public_watches_on(effect.path(), revision);
            }
        }
    }

    /// Ends the watches that waited for a key, but may not read it. Their clients set them again,
    /// and are refused.
    fn end_public_watches_on(&mut self, path: Path, revision: Revision) {
        let mut watch = Watch { path, scope: WatchScope::Node, values: false };
        for scope in [WatchScope::Node, WatchScope::Children, WatchScope::Subtree] {
            watch.scope = scope;
            for id in self.index.watchers_like(&watch) {
                if let Some(topic) = self.topics.get_mut(&id).filter(|it| !it.bypasses_acls) {
                    self.bytes -= topic.clear();
                    self.pending.begin_round(id, topic, revision);
                }
            }
        }
    }

    /// Ends the watches for which keys at or below `subtree` may have become readable or unreadable.
    pub(crate) fn end_public_watches_below(&mut self, subtree: &Path, revision: Revision) {
        self.end_topics(revision, |topic| !topic.bypasses_acls && topic.watch.overlaps(subtree));
    }

    /// Upper bound for the searches that these changes need. Cheap changes do not count.
    fn index_search_cost(&self, effects: &[Effect]) -> usize {
        let searches = |key: &str| match self.topics.len().min(key.matches(SEPARATOR).count()) {
            ..=MAX_ANCESTORS_FOR_CHEAP_MATCH => 0,
            ancestors => ancestors * (1 + key.len() / KEY_BYTES_PER_SEARCH_COST_UNIT),
        };
        let long_keys =
            effects.iter().filter(|effect| effect.key.len() > 2 * MAX_ANCESTORS_FOR_CHEAP_MATCH);
        long_keys.map(|effect| searches(&effect.key)).sum()
    }

    /// Ends the watches that can see changes at or below `subtree`.
    fn end_watches_below(&mut self, subtree: Path, revision: Revision) {
        if !self.subtrees_with_ended_watches.iter().any(|ended| subtree.starts_with(ended)) {
            let subtree = if self.subtrees_with_ended_watches.len() < MAX_SUBTREE_WATCH_RESETS {
                subtree
            } else {
                Path::root()
            };
            self.end_watches(revision, |watch| watch.overlaps(&subtree));
            self.subtrees_with_ended_watches.push(subtree);
        }
    }

    /// Renews the limits for one loop iteration.
    pub fn end_iteration(&mut self) {
        self.index_search_count = 0;
        self.subtrees_with_ended_watches.clear();
        if !self.has_pending() {
            self.pending.queue.clear();
        }
    }

    /// If the unreported changes exceed `max_bytes` bytes, ends the watches that have the most of
    /// them. Frees a quarter more than necessary, so that this happens rarely.
    pub fn shrink_to(&mut self, max_bytes: usize, revision: Revision) {
        if self.bytes <= max_bytes {
            return;
        }
        let mut topics: Vec<_> = self.topics.iter_mut().filter(|(_, it)| it.bytes > 0).collect();
        topics.sort_by_key(|(_, topic)| topic.bytes);
        while self.bytes > max_bytes - max_bytes / 4
            && let Some((id, topic)) = topics.pop()
        {
            self.bytes -= topic.clear();
            self.pending.begin_round(*id, topic, revision);
        }
    }

    /// Queues a heartbeat for every watch. The heartbeat tells the client that it has received all
    /// changes up to `revision`.
    pub fn queue_heartbeat(&mut self, revision: Revision) {
        for (id, topic) in &mut self.topics {
            self.bytes -= topic.bytes;
            topic.push(RevisionChanges { revision, effects: Arc::default() });
            self.bytes += topic.bytes;
            self.pending.begin_round(*id, topic, revision);
        }
    }

    /// Ends all watches for which `is_affected` returns true. Called when the replica cannot report
    /// the individual changes up to `revision`.
    pub fn end_watches(&mut self, revision: Revision, is_affected: impl Fn(&Watch) -> bool) {
        self.end_topics(revision, |topic| is_affected(&topic.watch));
    }

    fn end_topics(&mut self, revision: Revision, is_affected: impl Fn(&Topic<T>) -> bool) {
        for (id, topic) in &mut self.topics {
            if is_affected(topic) {
                self.bytes -= topic.clear();
                self.pending.begin_round(*id, topic, revision);
            }
        }
    }

    /// Makes [`Self::next_watcher`] return the watches of a topic, even if it has no changes.
    pub(crate) fn visit_watchers(&mut self, id: u64, revision: Revision) {
        if let Some(topic) = self.topics.get_mut(&id) {
            self.pending.begin_round(id, topic, revision);
        }
    }

    /// Takes the next watches that may have changes to report: at most `max`.
    pub fn next_watchers(&mut self, max: usize) -> Vec<T> {
        core::iter::from_fn(|| self.next_watcher()).take(max).collect()
    }

    /// Takes the next watch that may have changes to report. The topics take turns, so that a topic
    /// with many watches does not delay the others.
    pub fn next_watcher(&mut self) -> Option<T> {
        loop {
            let id = self.pending.queue.pop_front()?;
            let Some(topic) = self.topics.get_mut(&id) else { continue };
            let next = topic.unvisited_watchers.pop();
            if topic.unvisited_watchers.is_empty() {
                self.pending.by_revision.remove(&(topic.round_revision, id));
                if let Some(revision) = topic.next_round_revision.take() {
                    self.pending.begin_round(id, topic, revision);
                }
            } else {
                self.pending.queue.push_back(id);
            }
            return next;
        }
    }

    /// Takes the next changes that a watch must report, and the revision of the last one. `None` if
    /// the watch has missed changes, or if the next change has more than `max_bytes` bytes.
    pub fn take_changes(
        &mut self,
        id: u64,
        watcher: T,
        max_bytes: usize,
    ) -> Option<(Revision, Vec<RevisionChanges>)> {
        let topic = self.topics.get_mut(&id)?;
        let next =
            topic.watchers.get(&watcher).copied().filter(|next| *next >= topic.first_sequence)?;
        let changes = topic.changes_from(next, max_bytes, MAX_MESSAGE_BYTES)?;
        self.bytes -= topic.bytes;
        topic.release_changes(next, changes.len());
        self.bytes += topic.bytes;
        topic.watchers.insert(watcher, next + changes.len() as u64);
        Some((changes.last().map_or(Revision::ZERO, |entry| entry.revision), changes))
    }
}

impl<T: Copy + Ord> Topic<T> {
    fn new(watch: Watch, bypasses_acls: bool) -> Self {
        Self {
            watch,
            bypasses_acls,
            watchers: BTreeMap::new(),
            changes: VecDeque::new(),
            first_sequence: 1,
            bytes: 0,
            unvisited_watchers: Vec::new(),
            round_revision: Revision::ZERO,
            next_round_revision: None,
        }
    }

    fn may_report(&self, effect: &Effect) -> bool {
        self.bypasses_acls || effect.is_public_in(&self.watch.path)
    }

    /// Sequence number that the next new change will receive.
    fn next_sequence(&self) -> u64 {
        self.first_sequence + self.changes.len() as u64
    }

    /// Drops all changes, and returns their size in bytes. Moves `first_sequence` past the
    /// positions of all watches, so that [`WatchFanout::take_changes`] recognizes that they have
    /// missed changes.
    fn clear(&mut self) -> usize {
        self.first_sequence = self.next_sequence() + 1;
        self.changes.clear();
        core::mem::take(&mut self.bytes)
    }

    fn push(&mut self, entry: RevisionChanges) {
        let bytes = total_effect_bytes(&entry.effects);
        let unreported_watchers = self.watchers.len();
        while self.bytes + bytes > MAX_TOPIC_BYTES
            && let Some(oldest) = self.changes.pop_front()
        {
            self.first_sequence += 1;
            self.bytes -= oldest.bytes;
        }
        self.bytes += bytes;
        self.changes.push_back(QueuedChange {
            entry,
            bytes,
            pending_watcher_count: unreported_watchers,
        });
    }

    /// Index in `changes` of the change with the number `next`.
    fn index_of(&self, next: u64) -> usize {
        usize::try_from(next.saturating_sub(self.first_sequence)).unwrap_or(usize::MAX)
    }

    /// Returns the changes from the sequence number `next` on, up to `target_bytes` bytes in total.
    /// Includes the first change even if it is larger than `target_bytes`. If it is larger than
    /// `max_bytes`, returns `None`.
    fn changes_from(
        &self,
        next: u64,
        max_bytes: usize,
        target_bytes: usize,
    ) -> Option<Vec<RevisionChanges>> {
        let mut changes = Vec::new();
        let mut bytes = 0_usize;
        for change in self.changes.iter().skip(self.index_of(next)) {
            bytes = bytes.saturating_add(change.bytes);
            if bytes > max_bytes && changes.is_empty() {
                return None;
            }
            if bytes > target_bytes.min(max_bytes) && !changes.is_empty() {
                break;
            }
            changes.push(change.entry.clone());
        }
        Some(changes)
    }

    /// Records that one watch no longer needs `count` changes, beginning with the sequence number
    /// `next`. Then drops the oldest changes that no watch needs.
    fn release_changes(&mut self, next: u64, count: usize) {
        let start = self.index_of(next);
        for change in self.changes.iter_mut().skip(start).take(count) {
            change.pending_watcher_count = change.pending_watcher_count.saturating_sub(1);
        }
        while let Some(change) =
            self.changes.pop_front_if(|change| change.pending_watcher_count == 0)
        {
            self.first_sequence += 1;
            self.bytes -= change.bytes;
        }
    }
}

impl<T: Copy + Ord> Default for WatchFanout<T> {
    fn default() -> Self {
        Self {
            index: WatchIndex::new(),
            topics: BTreeMap::new(),
            last_topic_id: 0,
            pending: PendingTopics::default(),
            bytes: 0,
            watcher_count: 0,
            index_search_count: 0,
            subtrees_with_ended_watches: Vec::new(),
        }
    }
}
