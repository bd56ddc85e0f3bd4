//! Changes that watches have not reported yet.
//!
//! Watches with the same keys and options share a [`Topic`], which has one list of changes and the
//! position of each watch in this list. So the cost of adding a change does not depend on the
//! number of watches.

use super::effects::{Effect, common_parent};
use super::history::{bytes_of, is_too_much};
use super::key::SEPARATOR;
use super::path::Path;
use super::watch::{Told, Watch};
use super::watches::Watches;
use crate::words::Revision;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Maximum size of the changes that one topic keeps, in bytes. Above this size, the topic drops its
/// oldest changes, and ends the watches that have not reported these changes.
const TOPIC_BYTES: usize = 1 << 20;

/// Maximum size of a message with several changes, in bytes. A single change may be larger.
const MESSAGE: usize = 64 << 10;

/// A change is cheap to match with the watches if at most this number of its ancestors can be
/// watched.
const FEW: usize = 16;
/// Maximum number of searches in the index for expensive changes, in one turn of the event loop. A
/// search counts once more for every [`SEARCH_BYTES`] of the key.
const SEARCHES: usize = 50_000;
const SEARCH_BYTES: usize = 256;
/// Number of subtrees whose watches are ended separately in one turn of the event loop. Each takes
/// a visit to all topics, so a further subtree ends all watches.
const ENDED: usize = 4;

/// All watches at a replica, and the changes that some of them have not reported.
#[derive(Clone, Debug)]
pub struct Topics<T> {
    index: Watches<u64>,
    topics: BTreeMap<u64, Topic<T>>,
    last: u64,
    pending: Pending,
    /// Size of the changes in all topics, in bytes.
    bytes: usize,
    watchers: usize,
    /// Searches for expensive changes in this turn of the event loop.
    searches: usize,
    /// Subtrees whose watches have all been ended in this turn of the event loop.
    ended: Vec<Path>,
}

/// Topics in which watches may have changes to report.
#[derive(Clone, Debug, Default)]
struct Pending {
    /// The topics, by the revision of the first such change.
    by_revision: BTreeSet<(Revision, u64)>,
    /// The same topics, in the order of their next turns. May also contain removed topics.
    queue: VecDeque<u64>,
}

impl Pending {
    /// Adds a topic, if `round` is the revision of a round that has just begun.
    fn add(&mut self, id: u64, round: Option<Revision>) {
        if let Some(round) = round {
            self.by_revision.insert((round, id));
            self.queue.push_back(id);
        }
    }
}

/// Watches with the same keys and options, and their unreported changes.
#[derive(Clone, Debug)]
struct Topic<T> {
    watch: Watch,
    /// For each watch, the sequence number of the next change that it must report.
    watchers: BTreeMap<T, u64>,
    changes: VecDeque<Change>,
    /// Sequence number of the first element in `changes`. Changes are numbered consecutively.
    first: u64,
    bytes: usize,
    /// Watches that the current round has not visited yet. A round visits each watch of the topic,
    /// and lets it report its changes.
    visits: Vec<T>,
    /// Revision of the change or heartbeat that started the latest round. While this round is in
    /// progress, `Topics::pending` lists the topic under this revision.
    round: Revision,
    /// Revision of the first change that arrived during the current round. When the current round
    /// ends, another round begins for this change.
    later: Option<Revision>,
}

#[derive(Clone, Debug)]
struct Change {
    told: Told,
    bytes: usize,
    /// Number of watches that have not reported this change.
    left: usize,
}

impl<T: Copy + Ord> Topics<T> {
    /// Number of watches in all topics.
    pub const fn watches(&self) -> usize {
        self.watchers
    }

    /// Size of the unreported changes, in bytes.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// True if some watches may have changes to report.
    pub fn is_busy(&self) -> bool {
        !self.pending.by_revision.is_empty()
    }

    /// True if every watch has had its turn to report the changes up to this revision. Only watches
    /// on slow connections may still have unreported changes.
    pub fn is_reported(&self, revision: Revision) -> bool {
        self.pending.by_revision.first().is_none_or(|(first, _)| *first > revision)
    }

    /// Adds a watch for future changes. Returns the id of its topic.
    pub fn add(&mut self, watch: &Watch, watcher: T) -> u64 {
        self.ended.retain(|top| !watch.overlaps(top));
        let same = |id: &u64| self.topics.get(id).is_some_and(|topic| topic.watch == *watch);
        let known = self.index.at(watch).find(same);
        let id = known.unwrap_or_else(|| {
            self.last += 1;
            self.index.add(watch, self.last);
            self.topics.insert(self.last, Topic::new(watch.clone()));
            self.last
        });
        if let Some(topic) = self.topics.get_mut(&id) {
            topic.watchers.insert(watcher, topic.end());
            self.watchers += 1;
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
        self.watchers -= 1;
        self.bytes -= topic.bytes;
        if topic.watchers.is_empty() {
            self.index.remove(&topic.watch, id);
            self.pending.by_revision.remove(&(topic.round, id));
            self.topics.remove(&id);
        } else {
            topic.skip(next, usize::MAX);
            self.bytes += topic.bytes;
        }
    }

    /// Adds the changes of an applied command to the topics whose watches cover them.
    ///
    /// If the changes are too large, or if matching them would exceed the work of one turn of the
    /// event loop, ends the affected watches instead. Their clients then resume from the history.
    pub fn changed(&mut self, revision: Revision, effects: &[Effect]) {
        if self.watchers == 0 {
            return;
        }
        let searches = self.searches_for(effects);
        self.searches = self.searches.saturating_add(searches);
        if is_too_much(effects) || searches > 0 && self.searches > SEARCHES {
            return planted!(HideLargeChange, self.end_below(common_parent(effects), revision) => ());
        }
        for (ids, heard) in self.index.heard_by(effects) {
            // Copies the values, since a shared value would keep the whole command in memory.
            let heard = heard.iter().filter_map(|at| effects.get(*at));
            let whole: Arc<[Effect]> = heard.map(Effect::alone).collect();
            for id in ids {
                let Some(topic) = self.topics.get_mut(id) else { continue };
                let effects = match topic.watch.values {
                    true => whole.clone(),
                    false => whole.iter().map(Effect::bare).collect(),
                };
                self.bytes -= topic.bytes;
                topic.push(Told { revision, effects });
                self.bytes += topic.bytes;
                self.pending.add(*id, topic.visit(revision));
            }
        }
    }

    /// Upper bound for the searches that these changes need. Cheap changes do not count.
    fn searches_for(&self, effects: &[Effect]) -> usize {
        let searches = |key: &str| match self.topics.len().min(key.matches(SEPARATOR).count()) {
            ..=FEW => 0,
            ancestors => ancestors * (1 + key.len() / SEARCH_BYTES),
        };
        let long = effects.iter().filter(|effect| effect.key.len() > 2 * FEW);
        long.map(|effect| searches(&effect.key)).sum()
    }

    /// Ends the watches that can see changes at or below `top`.
    fn end_below(&mut self, top: Path, revision: Revision) {
        if !self.ended.iter().any(|ended| top.starts_with(ended)) {
            let top = if self.ended.len() < ENDED { top } else { Path::root() };
            self.missed(revision, |watch| watch.overlaps(&top));
            self.ended.push(top);
        }
    }

    /// Renews the limits for one turn of the event loop.
    pub fn end_turn(&mut self) {
        self.searches = 0;
        self.ended.clear();
        if !self.is_busy() {
            self.pending.queue.clear();
        }
    }

    /// If the unreported changes exceed `most` bytes, ends the watches that have the most of them.
    /// Frees a quarter more than necessary, so that this happens rarely.
    pub fn shrink_to(&mut self, most: usize, revision: Revision) {
        if self.bytes <= most {
            return;
        }
        let mut topics: Vec<_> = self.topics.iter_mut().filter(|(_, it)| it.bytes > 0).collect();
        topics.sort_by_key(|(_, topic)| topic.bytes);
        while self.bytes > most - most / 4
            && let Some((id, topic)) = topics.pop()
        {
            self.bytes -= topic.clear();
            self.pending.add(*id, topic.visit(revision));
        }
    }

    /// Queues a heartbeat for every watch. The heartbeat tells the client that it has received all
    /// changes up to `revision`.
    pub fn heartbeat(&mut self, revision: Revision) {
        for (id, topic) in &mut self.topics {
            self.bytes -= topic.bytes;
            topic.push(Told { revision, effects: Arc::default() });
            self.bytes += topic.bytes;
            self.pending.add(*id, topic.visit(revision));
        }
    }

    /// Ends all watches for which `may_see` returns true. Called when the replica cannot report the
    /// individual changes up to `revision`.
    pub fn missed(&mut self, revision: Revision, may_see: impl Fn(&Watch) -> bool) {
        for (id, topic) in &mut self.topics {
            if may_see(&topic.watch) {
                self.bytes -= topic.clear();
                self.pending.add(*id, topic.visit(revision));
            }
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
            let next = topic.visits.pop();
            if topic.visits.is_empty() {
                self.pending.by_revision.remove(&(topic.round, id));
                self.pending.add(id, topic.later.take().and_then(|revision| topic.visit(revision)));
            } else {
                self.pending.queue.push_back(id);
            }
            return next;
        }
    }

    /// Takes the next changes that a watch must report, and the revision of the last one. `None` if
    /// the watch has missed changes, or if the next change has more than `max` bytes.
    pub fn take(&mut self, id: u64, watcher: T, max: usize) -> Option<(Revision, Vec<Told>)> {
        let topic = self.topics.get_mut(&id)?;
        let next = topic.watchers.get(&watcher).copied().filter(|next| *next >= topic.first)?;
        let told = topic.told(next, max, MESSAGE)?;
        self.bytes -= topic.bytes;
        topic.skip(next, told.len());
        self.bytes += topic.bytes;
        topic.watchers.insert(watcher, next + told.len() as u64);
        Some((told.last().map_or(Revision::ZERO, |told| told.revision), told))
    }
}

impl<T: Copy + Ord> Topic<T> {
    fn new(watch: Watch) -> Self {
        let (watchers, changes, visits) = (BTreeMap::new(), VecDeque::new(), Vec::new());
        let round = Revision::ZERO;
        Self { watch, watchers, changes, first: 1, bytes: 0, visits, round, later: None }
    }

    /// Sequence number that the next new change will receive.
    fn end(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    /// Drops all changes, and returns their size in bytes. Moves `first` past the positions of all
    /// watches, so that [`Topics::take`] recognizes that they have missed changes.
    fn clear(&mut self) -> usize {
        self.first = self.end() + 1;
        self.changes.clear();
        core::mem::take(&mut self.bytes)
    }

    fn push(&mut self, told: Told) {
        let (bytes, left) = (bytes_of(&told.effects), self.watchers.len());
        while self.bytes + bytes > TOPIC_BYTES
            && let Some(oldest) = self.changes.pop_front()
        {
            self.first += 1;
            self.bytes -= oldest.bytes;
        }
        self.bytes += bytes;
        self.changes.push_back(Change { told, bytes, left });
    }

    /// Begins a round of visits to all watches of the topic. Returns the revision under which the
    /// caller must add the topic to `Topics::pending`. If a round is still in progress, schedules
    /// another round after it, and returns `None`.
    fn visit(&mut self, revision: Revision) -> Option<Revision> {
        if !self.visits.is_empty() {
            self.later.get_or_insert(revision);
            return None;
        }
        self.visits.extend(self.watchers.keys());
        self.round = revision;
        Some(revision)
    }

    /// Index in `changes` of the change with the number `next`.
    fn index(&self, next: u64) -> usize {
        usize::try_from(next.saturating_sub(self.first)).unwrap_or(usize::MAX)
    }

    /// Returns the changes from the sequence number `next` on, up to `enough` bytes in total.
    /// Includes the first change even if it is larger than `enough`. If it is larger than `max`,
    /// returns `None`.
    fn told(&self, next: u64, max: usize, enough: usize) -> Option<Vec<Told>> {
        let (mut told, mut bytes) = (Vec::new(), 0_usize);
        for change in self.changes.iter().skip(self.index(next)) {
            bytes = bytes.saturating_add(change.bytes);
            if bytes > max && told.is_empty() {
                return None;
            }
            if bytes > enough.min(max) && !told.is_empty() {
                break;
            }
            told.push(change.told.clone());
        }
        Some(told)
    }

    /// Records that one watch no longer needs `count` changes, beginning with the sequence number
    /// `next`. Then drops the oldest changes that no watch needs.
    fn skip(&mut self, next: u64, count: usize) {
        let start = self.index(next);
        for change in self.changes.iter_mut().skip(start).take(count) {
            change.left = change.left.saturating_sub(1);
        }
        while let Some(change) = self.changes.pop_front_if(|change| change.left == 0) {
            self.first += 1;
            self.bytes -= change.bytes;
        }
    }
}

impl<T: Copy + Ord> Default for Topics<T> {
    fn default() -> Self {
        let (index, topics, pending) = (Watches::new(), BTreeMap::new(), Pending::default());
        Self {
            index,
            topics,
            last: 0,
            pending,
            bytes: 0,
            watchers: 0,
            searches: 0,
            ended: Vec::new(),
        }
    }
}
