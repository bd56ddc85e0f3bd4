//! Receives snapshots and log entries.
//!
//! Each part of a snapshot is passed to the state store and to the application, and is acknowledged
//! once the state store has stored it. If the connection breaks, a leader can resume the transfer
//! on a new connection.

use super::leader_conn::{FollowerPhase, LeaderConn, LeaderParams, SyncState};
use crate::types::{ConnId, Txid};
use crate::zab::context::{Context, Transition};
use crate::zab::error::{HaltReason, PeerFault};
use crate::zab::event::{Action, Upcall};
use crate::zab::history::entry::{ContinuityError, Entry, EntryBody, Position};
use crate::zab::message::{Message, SnapshotHeader};
use crate::zab::note::Note;
use crate::zab::snapshot::install::{maybe_install, on_snapshot_sealed, on_snapshot_verified};
use crate::zab::snapshot::receive::{ReceivePhase, SnapshotReceiver};
use alloc::vec::Vec;

impl LeaderConn {
    pub(super) fn on_snapshot(
        &mut self,
        cx: &mut Context<'_>,
        header: SnapshotHeader,
    ) -> Result<(), PeerFault> {
        let FollowerPhase::Syncing(acked_epoch, sync @ SyncState { snapshot: None, .. }) =
            &mut self.phase
        else {
            return Err(PeerFault::Unexpected("SNAPSHOT"));
        };
        if sync.is_prefix_confirmed {
            return Err(PeerFault::Unexpected("SNAPSHOT amid the history"));
        }
        // The snapshot's membership must belong to this node's ensemble, and must not be newer than
        // the snapshot.
        let own_cluster = cx.state.cluster();
        let consistent = header.membership.version() <= header.at.txid
            && (own_cluster.is_none() || own_cluster == header.membership.cluster());
        if cx.state.is_installing_snapshot()
            || header.at.txid.epoch() > acked_epoch.params.epoch
            || !consistent
        {
            return Err(PeerFault::Unexpected("this SNAPSHOT"));
        }
        // The snapshot must reach beyond the end of this node's log. Installing a shorter one would
        // remove entries that a quorum may need.
        let is_behind_log = header.at.txid <= cx.state.log.last().txid;
        mutant!(SnapshotOfLess: is_behind_log = false);
        if is_behind_log {
            return Err(PeerFault::OldSnapshot(header.at.txid));
        }
        cx.abort_suspended_snapshot();
        cx.state.snapshot.last_stage_id = cx.state.snapshot.last_stage_id.wrapping_add(1);
        sync.snapshot = Some(SnapshotReceiver::begin(
            cx.state.snapshot.last_stage_id,
            header,
            cx.now.at,
            cx.out,
        ));
        Ok(())
    }

    /// Handles SNAPSHOT-RESUME: the leader continues a snapshot whose transfer began on an earlier
    /// connection.
    pub(super) fn on_snapshot_resume(
        &mut self,
        cx: &mut Context<'_>,
        at: Txid,
        offset: u64,
    ) -> Result<(), PeerFault> {
        let FollowerPhase::Syncing(_, sync @ SyncState { snapshot: None, .. }) = &mut self.phase
        else {
            return Err(PeerFault::Unexpected("SNAPSHOT-RESUME"));
        };
        if sync.is_prefix_confirmed {
            return Err(PeerFault::Unexpected("SNAPSHOT-RESUME amid the history"));
        }
        // The transfer must continue the interrupted snapshot at the first missing byte, and the
        // snapshot must reach beyond the end of this node's log.
        let can_resume = |receiver: &mut SnapshotReceiver| {
            receiver.last_txid() == at
                && receiver.bytes_received == offset
                && at > cx.state.log.last().txid
        };
        let Some(mut suspended) = cx.state.snapshot.suspended.take_if(can_resume) else {
            return Err(PeerFault::Unexpected("this SNAPSHOT-RESUME"));
        };
        suspended.bytes_acked = suspended.bytes_acked.max(offset);
        cx.note(Note::SnapshotResumed { at, bytes: offset });
        sync.snapshot = Some(suspended);
        Ok(())
    }

    pub(super) fn on_snapshot_chunk(
        &mut self,
        cx: &mut Context<'_>,
        offset: u64,
        bytes: &[u8],
        is_last: bool,
    ) -> Result<(), PeerFault> {
        let FollowerPhase::Syncing(_, SyncState { snapshot: Some(receiver), .. }) = &mut self.phase
        else {
            return Err(PeerFault::Unexpected("a snapshot part"));
        };
        // If the transfer was interrupted after all bytes had arrived, the leader resumes it with
        // an empty last part.
        let is_expected = receiver.phase == ReceivePhase::Receiving || is_last && bytes.is_empty();
        if offset != receiver.bytes_received || receiver.has_last_chunk || !is_expected {
            return Err(PeerFault::Chunk(offset));
        }
        let items = receiver.decoder.decode(bytes).ok_or(PeerFault::Chunk(offset))?;
        receiver.bytes_received = receiver.bytes_received.saturating_add(bytes.len() as u64);
        if is_last && receiver.decoder.partial_item_len() > 0 {
            return Err(PeerFault::Chunk(offset));
        }
        if !items.is_empty() {
            let end =
                receiver.bytes_received.saturating_sub(receiver.decoder.partial_item_len() as u64);
            receiver.unstaged_offsets.push_back(end);
            cx.state.backoff.record_progress();
            cx.out.push(Action::Stage { stage: receiver.stage_id, items: items.clone() });
            cx.out.upcall(Upcall::InstallItems { stage: receiver.stage_id, items });
        }
        mutant!(AckPartUnstaged => receiver.unstaged_offsets.clear());
        if let Some(upto) = receiver.next_ack_offset() {
            cx.send(self.conn, Message::SnapshotChunkAck { upto, done: false });
        }
        if is_last {
            receiver.on_stream_end(cx.out);
            maybe_install(cx, receiver);
        }
        Ok(())
    }

    /// Sends the delayed acknowledgement of log entries if the state store has caught up.
    pub(super) fn on_store_progress(&mut self, cx: &mut Context<'_>) {
        if let FollowerPhase::Syncing(_, sync) = &mut self.phase
            && let Some(upto) = sync.deferred_ack.take()
        {
            sync.acknowledge_entries(cx, self.conn, upto);
        }
    }

    /// Records how many parts of a snapshot the state store has stored, and acknowledges them.
    pub(super) fn on_snapshot_staged(&mut self, cx: &mut Context<'_>, stage_id: u64, parts: u64) {
        let leader = self.leader;
        let FollowerPhase::Syncing(_, SyncState { snapshot: Some(receiver), .. }) = &mut self.phase
        else {
            return cx.on_suspended_snapshot_staged(stage_id, parts);
        };
        if !receiver.on_parts_staged(stage_id, parts) {
            return;
        }
        let ack = receiver.next_ack_offset();
        let is_report_due = receiver.try_start_progress_report(cx.now.at);
        let bytes = receiver.bytes_staged;
        if let Some(upto) = ack {
            cx.send(self.conn, Message::SnapshotChunkAck { upto, done: false });
        }
        if is_report_due {
            cx.note(Note::Installing { leader, bytes });
        }
    }

    pub(super) fn on_log_entries(
        &mut self,
        cx: &mut Context<'_>,
        entries: Vec<Entry>,
    ) -> Result<Transition, PeerFault> {
        let FollowerPhase::Syncing(acked_epoch, sync @ SyncState { snapshot: None, .. }) =
            &mut self.phase
        else {
            return Err(PeerFault::Unexpected("LOG-ENTRIES"));
        };
        let in_history = entries.iter().all(|entry| entry.txid.epoch() <= acked_epoch.params.epoch);
        if !in_history {
            return Err(PeerFault::Gap);
        }
        let end = sync.unwritten_entries.last().map_or(cx.state.log.last(), Entry::position);
        check_continuity(end, &entries)?;
        if let Some(at) = cx.state.cfg.first_unsupported(&entries) {
            return acked_epoch.params.on_unsupported_entry(at);
        }
        cx.abort_suspended_snapshot();
        sync.is_prefix_confirmed = true;
        sync.unwritten_entries.extend(entries);
        if cx.state.io.is_flushed() {
            sync.write_entries(cx);
        }
        mutant!(AckHistoryAtArrival => cx.send(self.conn, cx.premature_entries_ack(&sync.unwritten_entries)));
        Ok(Transition::Stay)
    }

    /// Acknowledges durable entries of the history, or an installed snapshot.
    pub(super) fn acknowledge_sync(&mut self, cx: &mut Context<'_>, upto: Txid) {
        let FollowerPhase::Syncing(_, sync) = &mut self.phase else {
            return cx.send(self.conn, Message::LogEntriesAck { upto });
        };
        match sync.snapshot.take_if(|receiver| receiver.phase == ReceivePhase::InstallIssued) {
            Some(installed) => {
                let upto = installed.bytes_received;
                cx.send(self.conn, Message::SnapshotChunkAck { upto, done: true });
            }
            None => sync.acknowledge_entries(cx, self.conn, upto),
        }
    }

    /// Handles the application's verdict on a snapshot: only a valid one may replace the state.
    pub(super) fn on_snapshot_verified(
        &mut self,
        cx: &mut Context<'_>,
        stage_id: u64,
        is_valid: bool,
    ) -> Result<(), PeerFault> {
        let FollowerPhase::Syncing(_, SyncState { snapshot: Some(receiver), .. }) = &mut self.phase
        else {
            cx.on_suspended_snapshot_verified(stage_id, is_valid);
            return Ok(());
        };
        if !is_valid && receiver.is_rejectable(stage_id) {
            return Err(PeerFault::SnapshotDigest);
        }
        if receiver.is_in_phase(stage_id, ReceivePhase::Verifying) {
            on_snapshot_verified(cx, receiver);
        }
        Ok(())
    }

    /// Installs a snapshot that the state store has made durable.
    pub(super) fn on_snapshot_sealed(&mut self, cx: &mut Context<'_>, stage_id: u64) {
        let FollowerPhase::Syncing(_, SyncState { snapshot: Some(receiver), .. }) = &mut self.phase
        else {
            return cx.on_suspended_snapshot_sealed(stage_id);
        };
        if receiver.is_in_phase(stage_id, ReceivePhase::Sealing) {
            on_snapshot_sealed(cx, receiver);
        }
    }
}

impl LeaderParams {
    /// Handles an entry that this release does not support. If the entry is committed, the node
    /// halts. Otherwise the node retries later, because the entry may still be truncated.
    pub(super) fn on_unsupported_entry(&self, at: Txid) -> Result<Transition, PeerFault> {
        if at <= self.committed {
            Ok(Transition::Halt(HaltReason::Unsupported { at }))
        } else {
            Err(PeerFault::Unsupported(at))
        }
    }
}

impl SyncState {
    /// Writes all pending entries of the history to disk. Combines the entries of several messages
    /// into one write.
    pub(super) fn write_entries(&mut self, cx: &mut Context<'_>) {
        if !self.unwritten_entries.is_empty() {
            cx.append(core::mem::take(&mut self.unwritten_entries));
        }
    }

    /// Acknowledges entries of the history. If the state store is too far behind, the
    /// acknowledgement waits until it has caught up.
    fn acknowledge_entries(&mut self, cx: &mut Context<'_>, conn: ConnId, upto: Txid) {
        let must_defer = cx.state.is_store_lagging();
        self.deferred_ack = must_defer.then_some(upto);
        if !must_defer {
            cx.send(conn, Message::LogEntriesAck { upto });
        }
    }
}

/// Checks that the entries continue the log after `end`, in order and without a gap.
pub(super) fn check_continuity(mut end: Position, entries: &[Entry]) -> Result<(), PeerFault> {
    for entry in entries {
        entry.check_follows(end).map_err(|_: ContinuityError| PeerFault::Gap)?;
        end = entry.position();
        // The version of a membership is the txid of its entry. An entry that violates this cannot
        // come from a leader's log.
        if let EntryBody::Membership(membership) = &entry.body
            && membership.version() != entry.txid
        {
            return Err(PeerFault::Unexpected("a membership of another name"));
        }
    }
    if entries.is_empty() { Err(PeerFault::Unexpected("no entries")) } else { Ok(()) }
}
