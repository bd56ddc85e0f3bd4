//! Finds runs of deletions in the history. Many clients delete a subtree key by key, and a point
//! inside such a run has only a part of it.

use super::author::split_session;
use super::point::{earlier_by, format_time, now};
use super::progress::monitor_replay;
use super::source::open_history;
use crate::exit::Failure;
use crate::output::pluralize;
use std::collections::HashSet;
use std::time::Duration;
use std::{fmt, iter, mem};
use zabkeeper_core::types::{EntryMeta, Revision, SessionId};
use zabkeeper_core::zab::{Entry, EntryBody};
use zabkeeper_server::backup::{get_key, keys_below};
use zabkeeper_server::recorder::{History, HistoryError, Point, RecordedRange, Replay};
use zabkeeper_tree::api::{Command, KeyValue, Owner, Path};
use zabkeeper_tree::store::Store;

/// The longest pause within a run, if one session deletes before and after it.
const MAX_PAUSE_OF_SESSION_MILLIS: u64 = 60_000;
/// Revisions grow more slowly than microseconds, except at a restore or a takeover. So a run does not
/// continue the deletions of an earlier ensemble.
const MAX_PAUSE_REVISIONS: u64 = MAX_PAUSE_OF_SESSION_MILLIS * 1000;
/// The same for different senders, as in a loop of a shell.
const MAX_PAUSE_MILLIS: u64 = 2_000;
/// The search begins this far before the point, and goes back further only if it must.
const FIRST_SEARCH_SECONDS: u64 = 600;
const REVISIONS_PER_SEARCH_SECOND: u64 = 100;
const SEARCH_GROWTH_FACTOR: u64 = 8;

/// Deletions of keys that are not ephemeral, which clients have asked for in quick succession.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DeletionRun {
    first: Moment,
    last: Moment,
    keys: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Moment {
    revision: u64,
    millis: u64,
}

impl From<EntryMeta> for Moment {
    fn from(entry: EntryMeta) -> Self {
        Self { revision: entry.revision.get(), millis: entry.time.as_millis() }
    }
}

/// The reason why a node with a complete history might find another run.
pub(super) enum Doubt {
    LaterGap,
    BeginningNotRecorded,
    BeginningDamaged(HistoryError),
}

impl DeletionRun {
    /// The last revision that has all of the keys.
    pub(crate) const fn revision_before(&self) -> u64 {
        self.first.revision.saturating_sub(1)
    }

    /// True if the state at this revision has only some of the keys.
    pub(crate) fn contains(&self, revision: u64) -> bool {
        (self.first.revision..self.last.revision).contains(&revision)
    }
}

impl fmt::Display for DeletionRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe =
            |at: Moment| format!("revision {} ({})", at.revision, format_time(at.millis));
        let keys = pluralize(self.keys, "key");
        if self.first == self.last {
            return write!(f, "{keys} at {}", describe(self.first));
        }
        write!(f, "{keys} from {} to {}", describe(self.first), describe(self.last))
    }
}

/// What one entry has done to the subtree.
#[derive(Clone, Copy)]
struct Step {
    at: Moment,
    session: Option<SessionId>,
    deleted: u64,
    created: u64,
}

#[derive(Default)]
struct RunTracker {
    latest: Option<DeletionRun>,
    session: Option<SessionId>,
    /// Deletions minus creations. At 0, the run has ended, so a queue that is in use forms no run.
    missing_keys: u64,
    /// The moment up to which deletions may be unknown, until a pause has ended their run.
    unknown_until: Option<Moment>,
}

const fn is_short_pause(from_millis: u64, to_millis: u64, is_same_session: bool) -> bool {
    let max_pause = if is_same_session { MAX_PAUSE_OF_SESSION_MILLIS } else { MAX_PAUSE_MILLIS };
    to_millis.saturating_sub(from_millis) <= max_pause
}

impl RunTracker {
    fn may_continue(&self, millis: u64, is_same_session: bool) -> bool {
        let is_recent = |run: DeletionRun| is_short_pause(run.last.millis, millis, is_same_session);
        self.missing_keys > 0 && self.latest.is_some_and(is_recent)
    }

    /// False if the latest run may be the rest of one that has begun with unknown deletions.
    fn has_beginning(&self) -> bool {
        let continues = |(unknown, run): (Moment, DeletionRun)| {
            is_short_pause(unknown.millis, run.first.millis, true)
        };
        !self.unknown_until.zip(self.latest).is_some_and(continues)
    }

    fn add(&mut self, Step { at, session, deleted, created }: Step) {
        let is_same_session = session.is_some() && session == self.session;
        if deleted > 0 {
            self.unknown_until = self.unknown_until.filter(|unknown| match self.latest {
                Some(run) => is_short_pause(run.last.millis, at.millis, is_same_session),
                None => {
                    // A session's id is the revision that opened it, unless it is from ZooKeeper.
                    let known_revisions = unknown.revision.saturating_add(1)..=at.revision;
                    let is_older = session.is_some_and(|id| !known_revisions.contains(&id.get()));
                    is_short_pause(unknown.millis, at.millis, is_older)
                }
            });
            if !self.may_continue(at.millis, is_same_session) {
                (self.latest, self.missing_keys) = (None, 0);
            }
            let run = self.latest.get_or_insert(DeletionRun { first: at, last: at, keys: 0 });
            (run.last, run.keys) = (at, run.keys + deleted);
            (self.session, self.missing_keys) = (session, self.missing_keys + deleted);
        } else if is_same_session {
            // The sender has turned to other work.
            self.missing_keys = 0;
        }
        self.missing_keys = self.missing_keys.saturating_sub(created);
    }
}

/// The latest run in the subtree that has begun shortly before `point`, or lasts until then.
pub(crate) fn find_run_at(
    dir: &std::path::Path,
    subtree: &Path,
    point: Point,
) -> Result<Option<DeletionRun>, Failure> {
    let history = open_history(dir, Point::Time(now()))?;
    Ok(find_run(&history, subtree, Some(point))?.map(|(run, _)| run))
}

/// Without a `point`, returns the latest run of the whole history.
pub(super) fn find_run(
    history: &History,
    subtree: &Path,
    point: Option<Point>,
) -> Result<Option<(DeletionRun, Option<Doubt>)>, HistoryError> {
    let ranges = history.ranges().iter().enumerate().rev();
    for (index, range) in ranges.filter(|(_, it)| point.is_none_or(|at| !at.is_before(it.start))) {
        let Some((run, doubt)) = find_run_in_range(range, index == 0, subtree, point)? else {
            if point.is_some() {
                break;
            }
            continue;
        };
        let is_last_range = index + 1 == history.ranges().len();
        return Ok(Some((run, if is_last_range { doubt } else { Some(Doubt::LaterGap) })));
    }
    Ok(None)
}

fn find_run_in_range(
    range: &RecordedRange,
    is_first_range: bool,
    subtree: &Path,
    point: Option<Point>,
) -> Result<Option<(DeletionRun, Option<Doubt>)>, HistoryError> {
    let mut seconds = FIRST_SEARCH_SECONDS;
    loop {
        let since = earlier(point.unwrap_or(Point::Time(range.end.time)), seconds);
        let is_whole_range = !since.is_after(range.start);
        let tracker = match scan(range, is_first_range && is_whole_range, subtree, since, point) {
            Ok(tracker) => tracker,
            Err(error) => return find_run_after_damage(range, error, subtree, point).map(Some),
        };
        match tracker.latest {
            Some(run) if tracker.has_beginning() => return Ok(Some((run, None))),
            Some(run) if is_whole_range => {
                return Ok(Some((run, Some(Doubt::BeginningNotRecorded))));
            }
            None if is_whole_range || point.is_some() => return Ok(None),
            _ => seconds = seconds.saturating_mul(SEARCH_GROWTH_FACTOR),
        }
    }
}

/// Fails with `error` unless a later pair has a run, because the damage may hide the latest one.
fn find_run_after_damage(
    range: &RecordedRange,
    error: HistoryError,
    subtree: &Path,
    point: Option<Point>,
) -> Result<(DeletionRun, Option<Doubt>), HistoryError> {
    let is_wanted = |rest: &RecordedRange| point.is_none_or(|point| !point.is_before(rest.start));
    let Some(rest) = range.after_damage(&error).filter(is_wanted) else { return Err(error) };
    match scan(&rest, false, subtree, Point::Revision(rest.start.revision), point) {
        Ok(tracker) => {
            let Some(run) = tracker.latest else { return Err(error) };
            Ok((run, (!tracker.has_beginning()).then_some(Doubt::BeginningDamaged(error))))
        }
        Err(error) => find_run_after_damage(&rest, error, subtree, point),
    }
}

fn earlier(point: Point, seconds: u64) -> Point {
    match point {
        Point::Time(time) => Point::Time(earlier_by(time, Duration::from_secs(seconds))),
        Point::Revision(revision) => Point::Revision(Revision::new(
            revision.get().saturating_sub(seconds.saturating_mul(REVISIONS_PER_SEARCH_SECOND)),
        )),
    }
}

/// `is_first_state` is true if the history has nothing before `since`.
fn scan(
    range: &RecordedRange,
    is_first_state: bool,
    subtree: &Path,
    since: Point,
    point: Option<Point>,
) -> Result<RunTracker, HistoryError> {
    let mut progress = monitor_replay();
    let mut replay = Replay::start(range, since, &mut progress)?;
    let store = replay.store();
    // An earlier deletion has left a trace in its parent. The ancestors nearly always have one, which
    // would hinder every use of a new history.
    let oldest_revision = range.start.revision.get().saturating_sub(MAX_PAUSE_REVISIONS);
    let has_lost_child = |key: &KeyValue| {
        key.stat.children_version > key.stat.children
            && key.stat.children_changed.get() >= oldest_revision
    };
    let mut ancestors = iter::successors(subtree.parent(), Path::parent);
    let mut may_follow_deletion = !is_first_state
        && ancestors.find_map(|path| get_key(store, &path)).is_some_and(|it| has_lost_child(&it));
    let mut ephemeral = HashSet::new();
    for key in get_key(store, subtree).into_iter().chain(keys_below(store, subtree)) {
        may_follow_deletion |= has_lost_child(&key);
        if matches!(key.stat.owner, Owner::Session(_)) {
            ephemeral.insert(key.path);
        }
    }
    let mut tracker = RunTracker::default();
    while let Some(entry) = replay.next_entry(Point::Revision(Revision::new(u64::MAX)))? {
        let meta: EntryMeta = entry.position().meta();
        let at = Moment::from(meta);
        if mem::take(&mut may_follow_deletion) {
            let start = if since.is_after(range.start) { at } else { range.start.into() };
            tracker.unknown_until = Some(start);
        }
        let is_past_point = point.is_some_and(|point| point.is_before(meta));
        if is_past_point && !tracker.may_continue(at.millis, tracker.session.is_some()) {
            break;
        }
        let earlier_run = tracker.latest;
        if let Some(step) = apply(&mut replay, &entry, at, subtree, &mut ephemeral)? {
            tracker.add(step);
        }
        if is_past_point && tracker.latest.map(|it| it.first) != earlier_run.map(|it| it.first) {
            tracker.latest = earlier_run;
            break;
        }
    }
    Ok(tracker)
}

/// `None` unless a client's command has changed the subtree.
fn apply(
    replay: &mut Replay<'_>,
    entry: &Entry,
    at: Moment,
    subtree: &Path,
    ephemeral: &mut HashSet<Path>,
) -> Result<Option<Step>, HistoryError> {
    replay.apply(entry)?;
    let effects: Vec<_> =
        replay.drain_effects().filter(|it| it.path().starts_with(subtree)).collect();
    let (EntryBody::Command(bytes), false) = (&entry.body, effects.is_empty()) else {
        return Ok(None);
    };
    let Ok(command) = Command::decode(bytes) else { return Ok(None) };
    let (session, command) = split_session(&command);
    let mut step = Step { at, session, deleted: 0, created: 0 };
    let mut has_ephemeral_deletion = false;
    for effect in effects {
        match (effect.before, effect.after) {
            (_, None) if ephemeral.remove(&effect.path()) => has_ephemeral_deletion = true,
            (_, None) => step.deleted += 1,
            (None, _) if is_ephemeral(replay.store(), &effect.path()) => {
                ephemeral.insert(effect.path());
            }
            (None, _) => step.created += 1,
            _ => {}
        }
    }
    let is_automatic = matches!(command, Command::Expiry(_) | Command::DeleteExpired { .. });
    // A client that deletes a live subtree also meets locks, which must not end its run.
    let is_ignored = is_automatic || has_ephemeral_deletion && step.deleted == 0;
    Ok((!is_ignored).then_some(step))
}

fn is_ephemeral(store: &Store, path: &Path) -> bool {
    get_key(store, path).is_some_and(|key| matches!(key.stat.owner, Owner::Session(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is its second, its session, and by how many keys the subtree grows. The first step
    /// has revision 1, and what happened up to second 0 is unknown.
    fn track(steps: &[(u64, u64, i64)]) -> RunTracker {
        let unknown_until = Some(Moment { revision: 0, millis: 0 });
        let mut tracker = RunTracker { unknown_until, ..RunTracker::default() };
        for (revision, &(second, session, growth)) in (1..).zip(steps) {
            tracker.add(Step {
                at: Moment { revision, millis: second * 1000 },
                session: Some(SessionId::new(session)),
                deleted: growth.min(0).unsigned_abs(),
                created: growth.max(0).unsigned_abs(),
            });
        }
        tracker
    }

    fn first_of_latest(steps: &[(u64, u64, i64)]) -> u64 {
        track(steps).latest.unwrap().first.revision
    }

    #[test]
    fn only_a_pause_separates_a_run_from_unknown_deletions() {
        const NEW: u64 = 1;
        const OLD: u64 = 1 << 56;
        for (steps, has_beginning) in [
            (&[(2, NEW, -1)][..], false),
            (&[(3, NEW, -1)], true),
            (&[(60, OLD, -1), (100, OLD, -1)], false),
            (&[(61, OLD, -1)], true),
            (&[(1, OLD, -1), (4, NEW, -1)], true),
            // One new key does not make up for an unknown number of deleted ones.
            (&[(1, OLD, -1), (2, NEW, 1), (30, OLD, -1)], false),
            // A queue that is in use never pauses.
            (&[(40, OLD, -1), (41, NEW, 1), (80, OLD, -1)], true),
        ] {
            assert_eq!(track(steps).has_beginning(), has_beginning, "{steps:?}");
        }
    }

    #[test]
    fn run_ends_with_a_pause_other_work_or_the_return_of_the_keys() {
        assert_eq!(first_of_latest(&[(0, 1, -1), (30, 1, -1), (31, 2, -1)]), 1);
        assert_eq!(first_of_latest(&[(0, 1, -1), (5, 2, -1), (50, 2, -1)]), 2);
        assert_eq!(first_of_latest(&[(0, 1, -1), (61, 1, -1)]), 2);
        assert_eq!(first_of_latest(&[(0, 1, -5), (0, 1, 0), (0, 1, -1)]), 3);
        assert_eq!(first_of_latest(&[(0, 1, -5), (0, 2, 1), (0, 2, 0), (0, 1, -1)]), 1);
        assert_eq!(first_of_latest(&[(0, 1, -1), (0, 2, 1), (0, 1, -1), (0, 2, 1)]), 3);
    }
}
