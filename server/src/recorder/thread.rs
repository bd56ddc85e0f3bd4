//! The recorder's thread: decides when to record, and turns every failure into a warning.

use super::checkpoint_interval::{Headroom, usual_log_bytes};
use super::directory::{Directory, PAIR_DIVISOR, Retention};
use super::error::RecordError;
use super::files::list_pairs;
use super::owner::Owner;
use super::recording::{Recording, ensemble_id};
use super::resume::{read_newest_log, set_aside_other_ensembles};
use crate::handle::Handle;
use crate::settings::Settings;
use crate::shared::HistoryGauges;
use std::convert::Infallible;
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{io, mem, thread};
use zabkeeper_core::types::{ReadLevel, Txid, WallTime};
use zabkeeper_core::zab::{HealthIssue, Status};
use zabkeeper_runtime_mio::metrics::Counter;
use zabkeeper_runtime_mio::parts::default_tree_bytes;
use zabkeeper_runtime_mio::storage::DEFAULT_HISTORY_DIR;
use zabkeeper_runtime_mio::storage::fs::DirFs;
use zabkeeper_runtime_mio::storage::{LogReader, absolute_path, query_free_space};
use zabkeeper_tree::api::{Op, Query, RequestResult};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After a round with this many bytes, the next one begins sooner, so that the cache stays small.
const BUSY_ROUND_BYTES: u64 = 256 << 10;
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The journal keeps this much for the recorder, but at most a fraction of the tree's memory.
const MAX_CACHE_BYTES: usize = 16 << 20;
const CACHE_DIVISOR: usize = 16;
/// How often files are flushed, checked and pruned, and an idle node notes the time.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// Each attempt may copy the whole state, which an overloaded node should rarely do.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Nobody joins the thread, because its directory may hang. It ends soon after the node.
pub(crate) fn spawn(settings: &Settings, owner: Owner, node: Handle, journal: LogReader<DirFs>) {
    let data_dir = absolute_path(settings.node().data_dir.clone());
    let default_dir = data_dir.join(DEFAULT_HISTORY_DIR);
    let Some(config) = &settings.history else { return warn_of_leftovers(&node, &default_dir) };
    let min_free_bytes = settings.node().storage.free_bytes;
    let limits = &settings.node().core.limits;
    let tree_memory_bytes = default_tree_bytes(node.storage_engine());
    let recorder = Recorder {
        node: node.clone(),
        journal,
        path: config.dir.clone().map_or(default_dir, absolute_path),
        data_dir,
        owner,
        retention: Retention {
            max_age: config.max_age,
            max_bytes: config.max_bytes,
            min_free_bytes,
        },
        state_bytes: 0,
        max_state_bytes: u64::MAX,
        tree_memory_bytes: tree_memory_bytes.unwrap_or(0) as u64,
        cache_bytes: MAX_CACHE_BYTES.min(tree_memory_bytes.unwrap_or(usize::MAX) / CACHE_DIVISOR),
        may_extend_interval: limits.checkpoint_bytes.is_none(),
        max_journal_bytes: limits.journal_bytes as u64,
        recorded_upto: None,
        max_held_bytes: 0,
        next_attempt_at: None,
        may_resume: true,
        last_warning: String::new(),
        gauges: HistoryGauges::default(),
    };
    if let Err(error) = thread::Builder::new().name("history".to_owned()).spawn(|| recorder.run()) {
        node.warn_about_history(format!("history is not recorded: {error}"));
    }
}

fn warn_of_leftovers(node: &Handle, dir: &Path) {
    if list_pairs(dir).is_ok_and(|pairs| !pairs.is_empty()) {
        node.warn_about_history(format!(
            "{} still has old values, but History is not set; to delete them, set History.Hours to 0",
            dir.display()
        ));
    }
}

struct Recorder {
    node: Handle,
    journal: LogReader<DirFs>,
    path: PathBuf,
    data_dir: PathBuf,
    owner: Owner,
    retention: Retention,
    /// The memory of the node's state, and an estimate of that at which a base is too large.
    state_bytes: u64,
    max_state_bytes: u64,
    /// The share of the memory for the state, or 0 if it is unknown.
    tree_memory_bytes: u64,
    cache_bytes: usize,
    /// An interval between checkpoints that a user has set takes none of the history's space.
    may_extend_interval: bool,
    /// `Limits.JournalBytes`.
    max_journal_bytes: u64,
    /// The last durable entry of the log that will be continued. `None` if that is unknown.
    recorded_upto: Option<Txid>,
    /// The limit for the old segments that the journal keeps for the recorder.
    max_held_bytes: u64,
    /// `None` before the first attempt to record.
    next_attempt_at: Option<Instant>,
    /// False if continuing the newest log would fail again.
    may_resume: bool,
    last_warning: String,
    gauges: HistoryGauges,
}

impl Recorder {
    fn run(mut self) {
        if self.retention.max_age.is_zero() {
            if let Err(error) = self.delete_all() {
                self.warn(format!("cannot delete the history in {}: {error}", self.path.display()));
            }
            return;
        }
        self.node.set_history_gauges(self.gauges);
        // Nothing is known about the history's directory yet, and the first access may hang.
        self.limit_hold(self.retention.max_bytes / u64::from(PAIR_DIVISOR), false);
        while !self.node.has_loop_ended() {
            let result = catch_unwind(AssertUnwindSafe(|| self.record_until_error()));
            let panicked =
                |_| Err(io::Error::other("the recorder has a bug; please report it").into());
            let Err(error) = result.unwrap_or_else(panicked);
            // A gap says nothing about the disk, and an overloaded node needs no further checkpoint.
            if !matches!(error, RecordError::Gap(_)) {
                self.node.extend_checkpoint_interval(0);
            }
            self.journal.reset_cache(0);
            self.gauges.is_recording = false;
            self.node.set_history_gauges(self.gauges);
            self.on_error(&error);
            if self.recorded_upto.is_none() {
                self.journal.release_entries();
            }
            thread::sleep(MAINTENANCE_INTERVAL);
        }
    }

    fn delete_all(&self) -> io::Result<()> {
        if self.path.try_exists()? {
            let mut dir = Directory::open(&self.path, self.retention, &self.owner)?;
            dir.scan()?;
            while dir.remove_oldest()? {}
        }
        Ok(())
    }

    fn record_until_error(&mut self) -> Result<Infallible, RecordError> {
        let mut dir = Directory::open(&self.path, self.retention, &self.owner)?;
        let mut recording = self.wait_to_begin(&mut dir)?;
        self.recorded_upto = Some(recording.durable());
        self.journal.reset_cache(self.cache_bytes);
        self.prune(&mut dir)?;
        recording.check_files(&dir)?;
        // After a restart, the journal frees no old segments before the first checkpoint.
        if self.held_bytes() > 0 {
            self.node.request_checkpoint().map_err(|_| RecordError::NodeStopped)?;
        }
        let mut maintained_at = Instant::now();
        loop {
            let mut time = WallTime::default();
            if maintained_at.elapsed() >= MAINTENANCE_INTERVAL {
                maintained_at = Instant::now();
                recording.flush()?;
                self.prune(&mut dir)?;
                recording.check_files(&dir)?;
                time = self.catch_up()?.unwrap_or_default();
            }
            self.node.unpark_on_change();
            let status = self.status()?;
            let has_news = recording.end().revision() != status.revision.get();
            let started_at = Instant::now();
            let deadline = started_at + POLL_INTERVAL;
            let previous_bytes = recording.entry_bytes();
            let lags =
                recording.copy_entries(&mut dir, &mut self.journal, &status, time, deadline)?;
            self.recorded_upto = Some(recording.durable());
            self.update_hold();
            let writes_base = recording.write_base(&mut dir, Instant::now() + POLL_INTERVAL)?;
            self.gauges.revision = Some(recording.end().revision());
            self.gauges.is_recording |= !writes_base;
            self.publish_gauges(&dir);
            if !lags && (has_news || writes_base) {
                let is_busy = recording.entry_bytes() >= previous_bytes + BUSY_ROUND_BYTES;
                let interval = if is_busy { BUSY_POLL_INTERVAL } else { POLL_INTERVAL };
                thread::sleep(interval.saturating_sub(started_at.elapsed()));
            } else if !lags {
                thread::park_timeout(MAINTENANCE_INTERVAL.saturating_sub(maintained_at.elapsed()));
            }
        }
    }

    fn wait_to_begin(&mut self, dir: &mut Directory) -> Result<Recording, RecordError> {
        loop {
            self.prune(dir)?;
            let max_base_bytes = self.retention.max_bytes / u64::from(PAIR_DIVISOR);
            if dir.allowed_bytes() < 2 * self.state_bytes.min(max_base_bytes) {
                return Err(RecordError::DiskShort);
            }
            let now = Instant::now();
            if self.is_state_too_large() || self.next_attempt_at > Some(now) {
                thread::sleep(MAINTENANCE_INTERVAL);
            } else if self.catch_up()?.is_some() {
                // The first attempt does not count, because a restart often ends in a snapshot.
                let pause = self.next_attempt_at.map_or(Duration::ZERO, |_| RETRY_INTERVAL);
                self.next_attempt_at = Some(now + pause);
                return self.begin(dir);
            } else {
                thread::sleep(POLL_INTERVAL);
            }
        }
    }

    /// Continues the newest log, or begins a pair. The node must have caught up.
    fn begin(&mut self, dir: &mut Directory) -> Result<Recording, RecordError> {
        let status = self.status()?;
        let may_resume = mem::replace(&mut self.may_resume, true);
        self.update_hold();
        self.last_warning.clear();
        if let Some(earlier) = set_aside_other_ensembles(dir, &ensemble_id(&status))? {
            self.warn_of_earlier_history(&earlier);
        }
        if let Some(log) = read_newest_log(dir)? {
            let end = log.peek_last_mark().unwrap_or(log.mark);
            // A log is ahead if the disks of all nodes were rolled back.
            if log.ensemble != ensemble_id(&status) || end.position.revision > status.revision {
                self.warn_of_earlier_history(&dir.set_aside(&[])?);
            } else if end.position != log.mark.position {
                // Intact entries follow the damage, so it is no torn write that may be cut off.
                let (file, revision) = (log.path().display(), log.mark.revision());
                self.warn(format!(
                    "{file} is damaged after revision {revision}; beginning a new file"
                ));
            } else if may_resume {
                match Recording::resume(self.node.clone(), dir, &log) {
                    Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                        self.warn(format!(
                            "{}: {error}; beginning a new file",
                            log.path().display()
                        ));
                    }
                    result => return Ok(result?),
                }
            }
        }
        Recording::begin(self.node.clone(), dir, &status)
    }

    fn warn_of_earlier_history(&mut self, dir: &Path) {
        self.warn(format!("moved the history of an earlier ensemble to {}", dir.display()));
    }

    const fn is_state_too_large(&self) -> bool {
        self.state_bytes > self.max_state_bytes
    }

    /// The size of the old segments with entries that the history still needs.
    fn held_bytes(&self) -> u64 {
        self.recorded_upto.map_or(0, |txid| self.journal.segments().archived_bytes_after(txid))
    }

    /// The part of the history's space that the journal occupies, if both are on one file system.
    fn lent_bytes(&self) -> u64 {
        let log_bytes = self.journal.segments().log_bytes();
        let extra_bytes = log_bytes.saturating_sub(usual_log_bytes(self.state_bytes));
        self.held_bytes() + if self.may_extend_interval { extra_bytes } else { 0 }
    }

    /// The space of a history on another file system says nothing about that of the journal, so the
    /// journal's own limits apply too.
    fn limit_hold(&mut self, max_backlog_bytes: u64, shares_disk: bool) {
        self.max_held_bytes = max_backlog_bytes;
        if !shares_disk {
            let room_bytes =
                query_free_space(&self.data_dir).ok().flatten().map_or(u64::MAX, |space| {
                    self.retention.room_bytes(space, self.held_bytes(), self.state_bytes)
                });
            self.max_held_bytes = max_backlog_bytes.min(room_bytes).min(self.max_journal_bytes);
        }
        self.update_hold();
    }

    /// Tells the journal which entries to keep. That remains in force if this thread hangs.
    fn update_hold(&self) {
        if self.may_resume && !self.is_state_too_large() {
            let after = self.recorded_upto.unwrap_or(Txid::ZERO);
            self.journal.hold_entries(after, self.max_held_bytes);
        } else {
            self.journal.release_entries();
        }
    }

    fn prune(&mut self, dir: &mut Directory) -> Result<(), RecordError> {
        self.state_bytes = self.node.state_bytes().map_err(|_| RecordError::NodeStopped)?;
        let shares_disk = self.path.metadata()?.dev() == self.data_dir.metadata()?.dev();
        dir.prune(self.state_bytes, if shares_disk { self.lent_bytes() } else { 0 })?;
        self.publish_gauges(dir);
        // The node can lack inodes or quota although enough bytes are free.
        if self.status()?.obstacles.contains(&HealthIssue::DiskFull) && shares_disk {
            dir.remove_oldest()?;
            return Err(RecordError::DiskShort);
        }
        self.limit_hold(dir.max_backlog_bytes(), shares_disk);
        let headroom = Headroom {
            history_bytes: if shares_disk { dir.used_bytes() } else { 0 },
            max_history_bytes: dir.allowed_bytes(),
            disk_bytes: dir.surplus_bytes(),
            memory_bytes: self.tree_memory_bytes.saturating_sub(self.state_bytes),
        };
        self.node.extend_checkpoint_interval(headroom.extra_log_bytes());
        Ok(())
    }

    /// Returns a time before which the node has now applied every committed entry. Its role does
    /// not prove that, because a node that was paused still believes in it.
    fn catch_up(&self) -> Result<Option<WallTime>, RecordError> {
        if !self.status()?.role.is_serving() {
            return Ok(None);
        }
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        // Unlike the read of a key, this cannot be refused by an ACL.
        let query = Query::Sessions { after: None, limit: 1 };
        let read =
            self.node.execute(Op::Read { query, level: ReadLevel::Linearizable }, READ_TIMEOUT);
        let now = u64::try_from(now.as_millis()).ok().map(WallTime::from_millis);
        Ok(now.filter(|_| matches!(read, RequestResult::Done { .. })))
    }

    fn status(&self) -> Result<Status, RecordError> {
        self.node.status().map_err(|_| RecordError::NodeStopped)
    }

    fn publish_gauges(&mut self, dir: &Directory) {
        let oldest_base = dir.own_pairs().find_map(|pair| pair.base.as_ref());
        self.gauges.oldest_seconds = oldest_base.and_then(|base| base.mtime().try_into().ok());
        self.gauges.bytes = dir.used_bytes();
        self.node.set_history_gauges(self.gauges);
    }

    fn on_error(&mut self, error: &RecordError) {
        match error {
            RecordError::DiskShort => self.recorded_upto = None,
            RecordError::Gap(_) | RecordError::NoRoom => {
                self.recorded_upto = None;
                self.may_resume = false;
                self.node.metrics().increment(Counter::HistoryGaps);
            }
            // These errors are no sign of an overload, so the next attempt need not wait.
            RecordError::FileChanged(_) => self.next_attempt_at = None,
            RecordError::Io(error) if error.kind() == io::ErrorKind::NotFound => {
                self.next_attempt_at = None
            }
            RecordError::BaseTooLarge { min_history_bytes } => {
                self.recorded_upto = None;
                let share = self.retention.max_bytes as f64 / *min_history_bytes as f64;
                let state_bytes = self.node.state_bytes().unwrap_or_default().max(self.state_bytes);
                self.max_state_bytes = (state_bytes as f64 * share) as u64;
            }
            _ => {}
        }
        self.warn(format!("history is not recorded in {} for now: {error}", self.path.display()));
    }

    fn warn(&mut self, text: String) {
        if text != self.last_warning {
            self.last_warning.clone_from(&text);
            self.node.warn_about_history(text);
        }
    }
}
