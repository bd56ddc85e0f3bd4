//! Finds a history directory, and says what it covers.

use super::point::{earlier_by, format_time, just_before, now};
use crate::config::drop_in::load_history_dir;
use crate::exit::{Failure, REFUSED, unreadable_file_error};
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};
use zabkeeper_core::types::EntryMeta;
use zabkeeper_server::recorder::{History, HistoryError, Point, RecordedRange};

/// A running node extends its history at least once a second.
const MAX_RECORDER_DELAY: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl From<HistoryError> for Failure {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::NotRecorded | HistoryError::OutOfMemory { .. } => {
                Self::new(REFUSED, error)
            }
            HistoryError::Unreadable { .. } | HistoryError::Damaged { .. } => Self::usage(error),
        }
    }
}

pub(crate) fn find_dir(from: Option<&Path>, config: Option<&Path>) -> Result<PathBuf, Failure> {
    match (from, config) {
        (Some(dir), _) => match dir.metadata() {
            Ok(metadata) if metadata.is_dir() => Ok(dir.to_owned()),
            Ok(_) => Err(unreadable_file_error(
                dir,
                "a backup has only one state; `history` and --at need a history directory",
            )),
            Err(error) => Err(unreadable_file_error(dir, error)),
        },
        (None, Some(config)) => load_history_dir(config),
        (None, None) => Err(Failure::usage(
            "no port serves history: on a node's machine, name its configuration with --config or \
             the variable ZABKEEPER_CONFIG; or name a copy of its history directory with --from",
        )),
    }
}

/// If a node is recording, waits briefly until it has reached `until`, so that a command sees the
/// write before it.
pub(super) fn open_history(dir: &Path, until: Point) -> Result<History, Failure> {
    let started_at = Instant::now();
    loop {
        let history = History::open(dir)?;
        let Some(&RecordedRange { end, .. }) = history.ranges().last() else {
            return Err(history
                .damage_between(until, until)
                .map_or_else(|| no_history(dir), Into::into));
        };
        // An old end may also come from a leader whose clock is behind.
        let may_grow =
            matches!(until, Point::Revision(_)) || end.time > earlier_by(now(), MAX_RECORDER_DELAY);
        if !until.is_after(end) || !may_grow || started_at.elapsed() > MAX_RECORDER_DELAY {
            return Ok(history);
        }
        sleep(POLL_INTERVAL);
    }
}

/// The end of the history, if that is clearly before `until`.
pub(super) fn early_end(history: &History, until: Point) -> Option<Point> {
    let end = history.ranges().last()?.end;
    let until = match until {
        Point::Time(time) => Point::Time(earlier_by(time.min(now()), MAX_RECORDER_DELAY)),
        revision => revision,
    };
    let is_current = end.time > earlier_by(now(), MAX_RECORDER_DELAY);
    (until.is_after(end) && !is_current).then_some(Point::Time(end.time))
}

/// Describes the last gap that may hide changes from `since` to `until`.
pub(super) fn gap_between(history: &History, since: Point, until: Point) -> Option<Failure> {
    // A range has the state at its start, but not the change that has led to this state.
    let [before, after] = history.ranges().array_windows().rfind(|[before, after]| {
        until.is_after(before.end) && just_before(since).is_before(after.start)
    })?;
    let [last, next] = [before.end, after.start].map(describe_entry);
    Some(Failure::usage(format_args!(
        "changes may be missing: the history has a gap between revisions {last} and {next}. Use \
         the history of another node, or see only the later changes with --since {}",
        after.start.revision.get().saturating_add(1)
    )))
}

/// The newest history that `zookeeper revert` or a replacement has moved aside.
fn find_moved_history(dir: &Path) -> Option<PathBuf> {
    let entries = fs::read_dir(dir.parent()?).ok()?.flatten().filter(|entry| {
        ["reverted-", "replaced-"]
            .iter()
            .any(|it| entry.file_name().to_string_lossy().starts_with(it))
    });
    let moved = entries.filter_map(|entry| Some(entry.path().join(dir.file_name()?)));
    moved
        .filter_map(|path| Some((path.metadata().ok()?.modified().ok()?, path)))
        .max()
        .map(|it| it.1)
}

fn no_history(dir: &Path) -> Failure {
    if let Some(moved) = find_moved_history(dir) {
        let (dir, moved) = (dir.display(), moved.display());
        let message =
            format!("{dir} has no history; for that of the earlier node, use --from {moved}");
        return Failure::new(REFUSED, message);
    }
    let message = format!(
        "{} has no history. A node records it with \"History\": {{\"Hours\": 24}} in its \
         configuration, and logs a warning if it cannot. If the node runs with --data-dir DIR, use \
         --from DIR/history",
        dir.display()
    );
    Failure::new(REFUSED, message)
}

pub(super) fn not_recorded(wanted: &str, history: &History) -> Failure {
    Failure::new(REFUSED, format_args!("{wanted} was not recorded; {}", describe_ranges(history)))
}

fn describe_entry(entry: EntryMeta) -> String {
    format!("{} ({})", entry.revision.get(), format_time(entry.time.as_millis()))
}

pub(super) fn describe_ranges(history: &History) -> String {
    let describe =
        |it: &RecordedRange| format!("{} to {}", describe_entry(it.start), describe_entry(it.end));
    let ranges: Vec<_> = history.ranges().iter().map(describe).collect();
    format!("the history has revisions {}", ranges.join(", and after a gap "))
}
