//! An uninterrupted recording: copies entries from the journal, and begins new pairs.

use super::base_writer::BaseWriter;
use super::directory::{Directory, PAIR_DIVISOR};
use super::error::RecordError;
use super::files::{base_path, file_age};
use super::integrity::{FinishedLogs, is_base_intact};
use super::journal_tail::read_committed;
use super::log_format::{LogDecoder, Mark};
use super::log_writer::LogWriter;
use crate::handle::Handle;
use crate::state_copy::StateCopy;
use std::time::{Duration, Instant};
use std::{io, thread};
use zabkeeper_core::types::{Digest, Txid, WallTime};
use zabkeeper_core::zab::{Entry, Status};
use zabkeeper_runtime_mio::storage::LogReader;
use zabkeeper_runtime_mio::storage::compression::CompressedCommands;
use zabkeeper_runtime_mio::storage::fs::DirFs;

/// Small enough that a batch fits into the smallest `History.Bytes` beside a full pair.
const MAX_BATCH_BYTES: usize = 256 << 10;
/// A replay takes time for the original bytes. So if entries shrink by more than this factor, which
/// ordinary JSON does not, a log ends before it has its full size.
const MAX_COUNTED_RATIO: u64 = 8;
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Old files must still expire while the journal's disk hangs.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);

/// A state of the node, up to which the log is copied next.
struct Target {
    txid: Txid,
    digest: Digest,
    /// See [`Mark::time`].
    time: WallTime,
    /// Present if a new pair begins there.
    copy: Option<StateCopy>,
}

pub(super) struct Recording {
    node: Handle,
    log: LogWriter,
    base: Option<BaseWriter>,
    target: Option<Target>,
    finished_logs: FinishedLogs,
    /// True if later entries must not depend on the current pair.
    needs_new_pair: bool,
}

impl Recording {
    /// Continues `log`. If it depends on further files, or an unusable log follows it, it only gets
    /// the entries up to a new pair, so that there is no gap.
    pub(super) fn resume(node: Handle, dir: &mut Directory, log: &LogDecoder) -> io::Result<Self> {
        let revision = log.start.revision();
        let needs_new_pair =
            log.has_references || dir.own_pairs().any(|pair| pair.revision > revision);
        let log = LogWriter::resume(log)?;
        dir.current_revision = Some(revision);
        let finished_logs = FinishedLogs::list(dir);
        Ok(Self { node, log, base: None, target: None, finished_logs, needs_new_pair })
    }

    /// Begins a pair with the node's current state.
    pub(super) fn begin(
        node: Handle,
        dir: &mut Directory,
        status: &Status,
    ) -> Result<Self, RecordError> {
        let copy = copy_state(&node)?;
        wait_until_durable(&node, copy.position().txid)?;
        Self::begin_pair(node, dir, copy, WallTime::default(), status)
    }

    fn begin_pair(
        node: Handle,
        dir: &mut Directory,
        copy: StateCopy,
        time: WallTime,
        status: &Status,
    ) -> Result<Self, RecordError> {
        let position = copy.position();
        let mark = Mark { position, time: time.max(position.time), digest: Some(copy.digest()) };
        let log = LogWriter::create(dir, &ensemble_id(status), mark)?;
        let base = Some(BaseWriter::create(dir, copy, status)?);
        dir.scan()?;
        let finished_logs = FinishedLogs::list(dir);
        Ok(Self { node, log, base, target: None, finished_logs, needs_new_pair: false })
    }

    /// Fails if another program has changed a log. Without its base, a new pair begins.
    pub(super) fn check_files(&mut self, dir: &Directory) -> Result<(), RecordError> {
        self.log.check()?;
        self.finished_logs.check(dir)?;
        let has_base = dir.current_pair().is_some_and(|pair| pair.base.is_some());
        if has_base && self.base.is_none() && !self.needs_new_pair {
            let path = base_path(&dir.path, self.log.start().revision());
            if !is_base_intact(&path, self.log.start())? {
                self.needs_new_pair = true;
                self.node.warn_about_history(format!(
                    "{} is damaged; beginning a new file",
                    path.display()
                ));
            }
        }
        Ok(())
    }

    /// The original size of the entries that the current log has received.
    pub(super) const fn entry_bytes(&self) -> u64 {
        self.log.entry_bytes()
    }

    pub(super) const fn durable(&self) -> Txid {
        self.log.durable()
    }

    pub(super) const fn end(&self) -> Mark {
        self.log.end()
    }

    /// Copies entries until `deadline`. `status` has all that was committed before `time`. Returns
    /// true if more entries may wait.
    pub(super) fn copy_entries(
        &mut self,
        dir: &mut Directory,
        journal: &mut LogReader<DirFs>,
        status: &Status,
        time: WallTime,
        deadline: Instant,
    ) -> Result<bool, RecordError> {
        let has_old_target = self.target.is_some();
        let target = match self.target.take() {
            Some(target) => target,
            None => self.next_target(dir, status, time)?,
        };
        while self.end().position.txid < target.txid {
            // A node can apply an entry before its own disk has it.
            let upto = target.txid.min(status.durable);
            let is_durable = self.end().position.txid < upto;
            if !is_durable || Instant::now() >= deadline {
                self.target = Some(target);
                return Ok(is_durable);
            }
            let (entries, compressed) =
                read_committed(journal, self.end().position, upto, MAX_BATCH_BYTES)?;
            self.append(dir, entries, &compressed, &target)?;
        }
        // The time also follows a clock that was set back.
        if target.time > self.end().position.time && target.time != self.end().time {
            self.append(dir, Vec::new(), &CompressedCommands::default(), &target)?;
        }
        if let Some(copy) = target.copy {
            self.log.flush()?;
            self.log.check()?;
            *self = Self::begin_pair(self.node.clone(), dir, copy, self.end().time, status)?;
        }
        Ok(has_old_target)
    }

    fn next_target(
        &self,
        dir: &Directory,
        status: &Status,
        time: WallTime,
    ) -> Result<Target, RecordError> {
        if self.base.is_some() || !self.is_pair_due(dir) {
            return Ok(Target { txid: status.applied, digest: status.digest, time, copy: None });
        }
        let copy = copy_state(&self.node)?;
        Ok(Target { txid: copy.position().txid, digest: copy.digest(), time, copy: Some(copy) })
    }

    fn is_pair_due(&self, dir: &Directory) -> bool {
        let Some(base) = dir.current_pair().and_then(|pair| pair.base.as_ref()) else {
            return true;
        };
        let has_entries = dir.current_revision != Some(self.end().revision());
        self.needs_new_pair
            || self.log.bytes().max(self.log.entry_bytes() / MAX_COUNTED_RATIO)
                >= dir.max_log_bytes()
            || (has_entries && file_age(base) >= dir.retention.max_age / PAIR_DIVISOR)
    }

    fn append(
        &mut self,
        dir: &mut Directory,
        entries: Vec<Entry>,
        compressed: &CompressedCommands,
        target: &Target,
    ) -> Result<(), RecordError> {
        let position = entries.last().map_or(self.end().position, Entry::position);
        let mut mark = Mark { position, time: position.time, digest: None };
        if position.txid == target.txid {
            mark.time = mark.time.max(target.time);
            mark.digest = Some(target.digest);
        }
        self.log.append(dir, entries, compressed, mark)
    }

    /// Continues an unfinished base until `deadline`. Returns true if it is still unfinished.
    pub(super) fn write_base(
        &mut self,
        dir: &mut Directory,
        deadline: Instant,
    ) -> Result<bool, RecordError> {
        while let Some(base) = &mut self.base
            && Instant::now() < deadline
        {
            if base.write_part(dir)? {
                self.base = None;
            }
        }
        Ok(self.base.is_some())
    }

    /// Includes the base, because one large flush at its end could delay those of the journal.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.log.flush()?;
        self.base.as_ref().map_or(Ok(()), BaseWriter::flush)
    }
}

fn copy_state(node: &Handle) -> Result<StateCopy, RecordError> {
    node.copy_state_for_history().map_err(|_| RecordError::BaseInterrupted)
}

/// A node can apply an entry before its own disk has it, but no file may get ahead of the journal.
fn wait_until_durable(node: &Handle, txid: Txid) -> Result<(), RecordError> {
    let started_at = Instant::now();
    while node.status().map_err(|_| RecordError::NodeStopped)?.durable < txid {
        if started_at.elapsed() > FLUSH_TIMEOUT {
            return Err(RecordError::BaseInterrupted);
        }
        thread::sleep(FLUSH_POLL_INTERVAL);
    }
    Ok(())
}

pub(super) fn ensemble_id(status: &Status) -> String {
    status.membership.cluster().map(|id| id.to_string()).unwrap_or_default()
}
