//! The progress of an incoming snapshot, from its first byte until it is installed.

use super::stream::ItemDecoder;
use crate::types::{Instant, Micros, NodeId, Txid};
use crate::zab::event::{Action, Actions, Upcall};
use crate::zab::message::{SnapshotHeader, SnapshotResumePoint};
use crate::zab::note::Note;
use crate::zab::status::HealthIssue;
use alloc::collections::VecDeque;

/// The interval between progress reports ([`Note::Installing`]) of a snapshot transfer.
const PROGRESS_REPORT_INTERVAL: Micros = Micros::millis(5000);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ReceivePhase {
    Receiving,
    /// The snapshot is complete, and the application is verifying it.
    Verifying,
    /// The snapshot is valid, and the state store is making it durable.
    Sealing,
    /// The snapshot is durable, but the journal record that installs it has not been issued yet.
    Sealed,
    /// The journal record that installs the snapshot has been issued, so the snapshot cannot be
    /// dropped.
    InstallIssued,
}

/// A snapshot that is being received, or whose interrupted transfer waits to be resumed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SnapshotReceiver {
    pub(crate) header: SnapshotHeader,
    pub(crate) stage_id: u64,
    pub(crate) decoder: ItemDecoder,
    pub(crate) bytes_received: u64,
    /// The number of stream bytes that the state store has stored.
    pub(crate) bytes_staged: u64,
    pub(crate) bytes_acked: u64,
    /// The end offsets of the snapshot parts that were sent to the state store but are not stored
    /// yet.
    pub(crate) unstaged_offsets: VecDeque<u64>,
    parts_staged: u64,
    pub(crate) phase: ReceivePhase,
    /// True once the leader has sent the last part of the snapshot on the current connection.
    pub(crate) has_last_chunk: bool,
    /// The time of the last progress report. While the transfer is interrupted, the time of the
    /// interruption.
    pub(crate) last_report_at: Instant,
}

impl SnapshotReceiver {
    /// Prepares the state store and the application to receive a snapshot.
    pub(crate) fn begin(
        stage_id: u64,
        header: SnapshotHeader,
        now: Instant,
        out: &mut Actions,
    ) -> Self {
        out.push(Action::StageOpen(stage_id));
        out.upcall(Upcall::BeginInstall(header.clone()));
        Self {
            header,
            stage_id,
            decoder: ItemDecoder::default(),
            bytes_received: 0,
            bytes_staged: 0,
            bytes_acked: 0,
            unstaged_offsets: VecDeque::new(),
            parts_staged: 0,
            phase: ReceivePhase::Receiving,
            has_last_chunk: false,
            last_report_at: now,
        }
    }

    /// The progress of the transfer, from which a leader can resume it.
    pub(crate) fn resume_point(&self) -> SnapshotResumePoint {
        let is_complete = matches!(self.phase, ReceivePhase::Sealing | ReceivePhase::Sealed);
        SnapshotResumePoint {
            at: self.header.at,
            received: self.bytes_received,
            whole: is_complete,
        }
    }

    /// The last entry contained in the snapshot.
    pub(crate) fn last_txid(&self) -> Txid {
        self.header.at.txid
    }

    /// Drops the snapshot, unless it is already being installed.
    pub(crate) fn abort(self, out: &mut Actions) {
        if self.phase != ReceivePhase::InstallIssued {
            out.push(Action::StageDrop(self.stage_id));
            out.upcall(Upcall::AbortInstall);
        }
    }

    /// Keeps the snapshot for the next connection, unless it is already being installed.
    pub(crate) fn suspend(self, now: Instant) -> Option<Self> {
        (self.phase != ReceivePhase::InstallIssued).then_some(Self {
            last_report_at: now,
            has_last_chunk: false,
            ..self
        })
    }

    /// Records that the state store has stored `parts` parts in total. Returns false if `stage_id`
    /// identifies another snapshot.
    pub(crate) fn on_parts_staged(&mut self, stage_id: u64, parts: u64) -> bool {
        while self.stage_id == stage_id
            && self.parts_staged < parts
            && let Some(end) = self.unstaged_offsets.pop_front()
        {
            self.parts_staged += 1;
            self.bytes_staged = end;
        }
        self.stage_id == stage_id
    }

    /// Returns true if a progress report is due. If so, the next one is due after
    /// [`PROGRESS_REPORT_INTERVAL`].
    pub(crate) fn try_start_progress_report(&mut self, now: Instant) -> bool {
        let due = now >= self.last_report_at.after(PROGRESS_REPORT_INTERVAL);
        if due {
            self.last_report_at = now;
        }
        due
    }

    /// The offset up to which this node can acknowledge the snapshot's stream. `None` if this
    /// offset has not grown since the last acknowledgement.
    ///
    /// While the state store is still writing parts, the offset is the end of the last stored part.
    /// Otherwise, it is the end of the received bytes, even if the last element is incomplete: the
    /// leader may need this acknowledgement before it can send the rest of the element.
    pub(crate) fn next_ack_offset(&mut self) -> Option<u64> {
        let upto =
            if self.unstaged_offsets.is_empty() { self.bytes_received } else { self.bytes_staged };
        let has_advanced = upto > self.bytes_acked;
        self.bytes_acked = upto.max(self.bytes_acked);
        has_advanced.then_some(upto)
    }

    /// True if this snapshot has the id `stage_id`, and is currently at the step `phase`.
    pub(crate) fn is_in_phase(&self, stage_id: u64, phase: ReceivePhase) -> bool {
        (self.stage_id, self.phase) == (stage_id, phase)
    }

    /// True if this snapshot has the id `stage_id`, and the application can still reject the
    /// snapshot.
    pub(crate) fn is_rejectable(&self, stage_id: u64) -> bool {
        self.is_in_phase(stage_id, ReceivePhase::Receiving)
            || self.is_in_phase(stage_id, ReceivePhase::Verifying)
    }

    /// Handles the end of the stream: the application verifies the snapshot next.
    pub(crate) fn on_stream_end(&mut self, out: &mut Actions) {
        self.has_last_chunk = true;
        if self.phase == ReceivePhase::Receiving {
            self.phase = ReceivePhase::Verifying;
            out.upcall(Upcall::VerifyInstall(self.stage_id));
        }
    }

    /// Tells the state store to make the verified snapshot durable.
    pub(crate) fn seal(&mut self, out: &mut Actions) {
        self.phase = ReceivePhase::Sealing;
        let stage_id = self.stage_id;
        let at = self.header.at;
        let digest = self.header.digest;
        out.push(Action::Seal { stage: stage_id, at, digest });
        out.note(Note::Sealing { at: at.txid, bytes: self.bytes_received });
    }

    /// The progress of the snapshot, for status reports.
    pub(crate) fn health_issue(&self, leader: NodeId) -> HealthIssue {
        let bytes = self.bytes_received;
        let is_complete = self.phase != ReceivePhase::Receiving;
        let total = is_complete.then_some(bytes);
        HealthIssue::Installing { leader, bytes, total, sealing: is_complete }
    }
}
