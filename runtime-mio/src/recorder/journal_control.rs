//! Carries out the decisions about a flood of large values. The journal then takes disk space that
//! the history is allowed, so together they need no more than without a flood.

use super::checkpoint_interval::{Headroom, usual_log_bytes};
use super::directory::PAIR_DIVISOR;
use super::flood::{FloodDetector, FloodLimits, Phase, Sample};
use crate::storage::fs::DirFs;
use crate::storage::{LogReader, LogReserve};
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};
use zabkeeper_core::types::Txid;
use zabkeeper_core::zab::{Limits, Retention};

/// With less space, even a short burst would leave a gap.
const MIN_HISTORY_BYTES: u64 = 1_000_000_000;
/// A shorter burst fits into the segments that the journal recycles anyway.
pub(super) const MIN_LONG_BURST_BYTES: u64 = 64 << 20;
/// Each attempt to reserve space can use up a quota for a moment.
const RESERVE_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// What the history needs from the journal.
#[derive(Clone, Copy)]
pub(super) enum Demand {
    /// The entries after this one.
    After(Txid),
    /// The newest log may be continued, but its end is not known yet.
    Unknown,
    Nothing,
}

pub(super) struct JournalControl {
    detector: FloodDetector,
    has_default_interval: bool,
    has_default_retention: bool,
    /// `None` if the history has no space on the journal's file system.
    headroom: Option<Headroom>,
    reserve: Option<LogReserve>,
    may_reserve_at: Instant,
    lent_bytes: u64,
    /// True if the node has not caught up with its leader in the last attempt.
    pub(super) is_behind: bool,
}

impl JournalControl {
    pub(super) fn new(limits: &Limits) -> Self {
        let default = Limits::default();
        Self {
            detector: FloodDetector::default(),
            has_default_interval: limits.checkpoint_bytes == default.checkpoint_bytes
                && limits.checkpoint_entries == default.checkpoint_entries,
            has_default_retention: limits.journal_bytes == default.journal_bytes,
            headroom: None,
            reserve: None,
            may_reserve_at: Instant::now(),
            lent_bytes: 0,
            is_behind: false,
        }
    }

    /// The part of the history's space that the journal and the reserve occupy.
    pub(super) fn lent_bytes(&self) -> u64 {
        self.lent_bytes + self.reserve.as_ref().map_or(0, LogReserve::bytes)
    }

    pub(super) fn on_recording_begun(&mut self) {
        self.detector.on_recording_begun();
    }

    pub(super) const fn is_waiting_useless(&self) -> bool {
        self.detector.is_waiting_useless()
    }

    /// Samples the journal, and tells it what to keep.
    pub(super) fn update(&mut self, journal: &LogReader<DirFs>, demand: Demand) -> Phase {
        let segments = journal.segments();
        let usual_log_bytes = usual_log_bytes(self.headroom.map_or(0, |room| room.state_bytes));
        self.lent_bytes = match self.headroom {
            Some(_) => segments.log_bytes().saturating_sub(usual_log_bytes),
            None => 0,
        };
        let is_ample = |room: &Headroom| room.max_history_bytes >= MIN_HISTORY_BYTES;
        let Some(headroom) = self.headroom.filter(is_ample).filter(|_| self.has_default_retention)
        else {
            self.end_flood(journal);
            return Phase::Calm;
        };
        let max_lag_bytes = headroom.max_history_bytes / u64::from(PAIR_DIVISOR);
        let (mut pressure, now) = (journal.pressure().lock(), Instant::now());
        let sample = Sample {
            busy_time: pressure.busy_time(now),
            busy_flushes: pressure.busy_flushes,
            log_start_lsn: segments.log_start_lsn(),
            end_lsn: pressure.durable_lsn,
            is_behind: self.is_behind,
            lag_bytes: match demand {
                Demand::After(txid) => Some(segments.finished_bytes_after(txid)),
                Demand::Unknown | Demand::Nothing => None,
            },
        };
        self.detector.update(now, sample, FloodLimits { max_lag_bytes, usual_log_bytes });
        let phase = self.detector.phase();
        let hold = |after, most| Some(Retention { after: Some(after), most, bytes: 0 });
        pressure.history_hold = match (phase, demand) {
            (Phase::Burst { .. } | Phase::CatchingUp, Demand::After(txid)) => {
                self.lent_bytes = self.lent_bytes.max(sample.lag_bytes.unwrap_or(0));
                hold(txid, max_lag_bytes)
            }
            (_, Demand::Unknown) => hold(Txid::ZERO, max_lag_bytes.min(headroom.unused_bytes())),
            _ => None,
        };
        pressure.allows_bulk_segments = match phase {
            Phase::Burst { start_lsn } => sample.end_lsn - start_lsn >= MIN_LONG_BURST_BYTES,
            phase => phase == Phase::Flood,
        };
        phase
    }

    /// Returns the number of bytes by which large values may extend the log.
    pub(super) fn extra_log_bytes(&mut self, headroom: Option<Headroom>, data_dir: &Path) -> u64 {
        self.headroom = headroom.filter(|_| self.has_default_interval);
        let Some(headroom) = self.headroom else { return 0 };
        let (usual_bytes, flood_bytes) = (headroom.extra_log_bytes(), headroom.flood_log_bytes());
        let is_flood = self.detector.phase() == Phase::Flood;
        if is_flood && flood_bytes > usual_bytes && Instant::now() >= self.may_reserve_at {
            match self.reserve(flood_bytes.saturating_sub(headroom.history_bytes), data_dir) {
                Ok(()) => return flood_bytes,
                Err(error) => {
                    log::debug!("no space can be reserved for a longer log: {error}");
                    self.on_lack_of_space();
                }
            }
        }
        self.reserve = None;
        usual_bytes
    }

    fn reserve(&mut self, bytes: u64, data_dir: &Path) -> io::Result<()> {
        let reserve = self.reserve.take().map_or_else(|| LogReserve::create(data_dir), Ok)?;
        self.reserve.insert(reserve).resize(bytes)
    }

    pub(super) fn on_lack_of_space(&mut self) {
        self.reserve = None;
        self.may_reserve_at = Instant::now() + RESERVE_RETRY_INTERVAL;
    }

    /// Makes the journal behave as on a node without a history.
    pub(super) fn end_flood(&mut self, journal: &LogReader<DirFs>) {
        self.detector = FloodDetector::default();
        self.reserve = None;
        let mut pressure = journal.pressure().lock();
        pressure.history_hold = None;
        pressure.allows_bulk_segments = false;
    }
}
