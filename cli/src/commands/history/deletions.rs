//! Finds runs of deletions in the history. Many clients delete a subtree key by key, and a point
//! inside such a run has only a part of it.

use super::author::split_session;
use super::point::{earlier_by, format_time, now};
use super::progress::monitor_replay;
use super::source::{describe_ranges, early_end, open_history};
use crate::exit::Failure;
use crate::output::{pluralize, print_stderr};
use std::collections::HashSet;
use std::fmt;
use std::time::Duration;
use zabkeeper_core::api::{Command, Owner, Path};
use zabkeeper_core::store::Store;
use zabkeeper_core::types::{EntryMeta, Revision, SessionId};
use zabkeeper_core::zab::{Entry, EntryBody};
use zabkeeper_runtime_mio::backup::{get_key, keys_below};
use zabkeeper_runtime_mio::recorder::{HistoryError, Point, RecordedRange, Replay};

/// The longest pause within a run, if one session deletes before and after it.
const MAX_PAUSE_OF_SESSION_MILLIS: u64 = 60_000;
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
}

impl RunTracker {
    fn may_continue(&self, millis: u64, is_same_session: bool) -> bool {
        let max_pause =
            if is_same_session { MAX_PAUSE_OF_SESSION_MILLIS } else { MAX_PAUSE_MILLIS };
        let is_recent = |run: DeletionRun| millis.saturating_sub(run.last.millis) <= max_pause;
        self.missing_keys > 0 && self.latest.is_some_and(is_recent)
    }

    fn add(&mut self, Step { at, session, deleted, created }: Step) {
        let is_same_session = session.is_some() && session == self.session;
        if deleted > 0 {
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

/// The latest run in the subtree. With a `point`, it is the latest one that has begun shortly before
/// that point, or lasts until then.
pub(crate) fn find_run(
    dir: &std::path::Path,
    subtree: &Path,
    point: Option<Point>,
) -> Result<Option<DeletionRun>, Failure> {
    let history = open_history(dir, Point::Time(now()))?;
    // The search goes backwards, and warns once, when it has first passed changes that it lacks.
    let first_range_before_gap = usize::from(early_end(&history, Point::Time(now())).is_none());
    let ranges = history.ranges().iter().rev();
    let ranges = ranges.filter(|range| point.is_none_or(|it| !it.is_before(range.start)));
    for (index, range) in ranges.enumerate() {
        if point.is_none() && index == first_range_before_gap {
            let ranges = describe_ranges(&history);
            print_stderr(format_args!("zabkeeper: {ranges}, so it may miss a later deletion"));
        }
        let mut seconds = FIRST_SEARCH_SECONDS;
        loop {
            let since = earlier(point.unwrap_or(Point::Time(range.end.time)), seconds);
            let (run, is_certain) = match scan(range, subtree, since, point) {
                Ok(result) => result,
                Err(error) => {
                    return Ok(Some(find_run_after_damage(range, error, subtree, point)?));
                }
            };
            let is_whole_range = !since.is_after(range.start);
            match run {
                Some(_) if is_certain || is_whole_range => return Ok(run),
                None if point.is_some() => return Ok(None),
                None if is_whole_range => break,
                _ => seconds = seconds.saturating_mul(SEARCH_GROWTH_FACTOR),
            }
        }
    }
    Ok(None)
}

/// Fails with `error` unless a later pair has a run, because the damage may hide the latest one.
fn find_run_after_damage(
    range: &RecordedRange,
    error: HistoryError,
    subtree: &Path,
    point: Option<Point>,
) -> Result<DeletionRun, HistoryError> {
    let is_wanted = |rest: &RecordedRange| point.is_none_or(|point| !point.is_before(rest.start));
    let Some(rest) = range.after_damage(&error).filter(is_wanted) else { return Err(error) };
    match scan(&rest, subtree, Point::Revision(rest.start.revision), point) {
        Ok((Some(run), is_certain)) => {
            if !is_certain {
                print_stderr(format_args!(
                    "zabkeeper: the deletion may have begun earlier, in a damaged file: {error}"
                ));
            }
            Ok(run)
        }
        Ok((None, _)) => Err(error),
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

/// Also returns whether the run has certainly begun after `since`.
fn scan(
    range: &RecordedRange,
    subtree: &Path,
    since: Point,
    point: Option<Point>,
) -> Result<(Option<DeletionRun>, bool), HistoryError> {
    let mut progress = monitor_replay();
    let mut replay = Replay::start(range, since, &mut progress)?;
    let keys =
        get_key(replay.store(), subtree).into_iter().chain(keys_below(replay.store(), subtree));
    let mut ephemeral: HashSet<Path> = keys
        .filter(|key| matches!(key.stat.owner, Owner::Session(_)))
        .map(|key| key.path)
        .collect();
    let (mut tracker, mut first_millis) = (RunTracker::default(), None);
    while let Some(entry) = replay.next_entry(Point::Revision(Revision::new(u64::MAX)))? {
        let meta: EntryMeta = entry.position().meta();
        let at = Moment { revision: meta.revision.get(), millis: meta.time.as_millis() };
        first_millis.get_or_insert(at.millis);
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
    let is_certain = |(run, millis): (DeletionRun, u64)| {
        run.first.millis.saturating_sub(millis) > MAX_PAUSE_OF_SESSION_MILLIS
    };
    Ok((tracker.latest, tracker.latest.zip(first_millis).is_some_and(is_certain)))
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

    /// Each step is its second, its session, and by how many keys the subtree grows. Returns the
    /// revision at which the latest run begins, where the first step has revision 1.
    fn first_of_latest(steps: &[(u64, u64, i64)]) -> u64 {
        let mut tracker = RunTracker::default();
        for (revision, &(second, session, growth)) in (1..).zip(steps) {
            tracker.add(Step {
                at: Moment { revision, millis: second * 1000 },
                session: Some(SessionId::new(session)),
                deleted: growth.min(0).unsigned_abs(),
                created: growth.max(0).unsigned_abs(),
            });
        }
        tracker.latest.unwrap().first.revision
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
