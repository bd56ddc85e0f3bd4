//! Sends the log to one follower.
//!
//! Each follower has a cursor in the leader's log. The next entries are read from memory or, if
//! they are too old, from disk.
//!
//! `sync_end` is the end of the log when the synchronisation is planned. Entries up to
//! `sync_end` are sent as LOG-ENTRIES, followed by NEW-LEADER. Later entries are sent as PROPOSE.
//!
//! For flow control, the leader limits the number of bytes that are sent but not yet on the
//! follower's disk.

use super::log_reader::{LogReader, UnreadableLog};
use super::snapshot_sender::SnapshotSender;
use crate::types::{ConnId, Epoch, Txid};
use crate::zab::context::Context;
use crate::zab::history::entry::{Entry, Position};
use crate::zab::message::{EpochAck, Message, SnapshotResumePoint};
use crate::zab::state::RetentionHold;
use crate::zab::sync_plan::{SyncPlan, plan_sync};
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// The maximum size of a LOG-ENTRIES message in bytes. It is small, because a message that is cut
/// off by a broken connection must be sent again.
const MAX_SYNC_MESSAGE_BYTES: usize = 8 << 10;

/// The replication progress of one follower.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Progress {
    /// The cursor: the last entry sent.
    last_sent: Txid,
    /// The end of the log when the synchronisation was planned.
    sync_end: Position,
    phase: ReplicationPhase,
    log_reader: LogReader,
    /// The last entry that the follower has acknowledged. During synchronisation, the leader sends
    /// no commit index beyond this entry.
    last_acked: Txid,
    /// The last commit index that the follower reported or that the leader sent to it. Used only
    /// during synchronisation.
    commit_sent: Txid,
    /// The last txid and the size in bytes of each unacknowledged message.
    in_flight: VecDeque<(Txid, usize)>,
    in_flight_bytes: usize,
    /// The number of bytes that the follower has acknowledged since it was last up to date. It
    /// determines how much of the log is kept for the follower (see
    /// [`RetentionHold::credit_bytes`]).
    catch_up_bytes: u64,
    /// The last entry of this epoch on the follower's disk: Raft's match index.
    pub(crate) matched: Txid,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum ReplicationPhase {
    /// The leader reads its disk to find out whether the log on disk reaches back to the end of the
    /// follower's log.
    Planning,
    /// The leader sends a snapshot, then the history after it.
    Snapshot(alloc::boxed::Box<SnapshotSender>),
    /// The leader sends the history up to `sync_end`.
    History,
    /// The leader has sent NEW-LEADER, and sends proposals. `has_acked_new_leader` is true once the
    /// follower has answered with NEW-LEADER-ACK.
    Broadcast { has_acked_new_leader: bool },
}

impl Progress {
    /// Begins to synchronise a follower whose log `ack` describes. Returns the plan, unless it
    /// depends on a disk read.
    ///
    /// `suspended` is an interrupted snapshot transfer to this follower. If `unreadable_after`
    /// contains a txid, the log entries after that txid cannot be read from disk.
    pub(crate) fn start(
        cx: &mut Context<'_>,
        conn: ConnId,
        ack: &EpochAck,
        suspended: Option<SnapshotSender>,
        unreadable_after: Option<Txid>,
    ) -> (Self, Option<SyncPlan>) {
        let mut progress = Self {
            last_sent: ack.last.txid,
            sync_end: cx.state.log.last(),
            phase: ReplicationPhase::Planning,
            log_reader: LogReader::default(),
            last_acked: Txid::ZERO,
            commit_sent: ack.commit,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            catch_up_bytes: 0,
            matched: Txid::ZERO,
        };
        // The entries before the checkpoint may have been applied by another version of a user's
        // application. A new node that applied them again could arrive at another state.
        let needs_snapshot = ack.last.txid.is_zero()
            && !cx.state.checkpointed_upto().is_zero()
            && cx.state.ensemble.latest().application().is_some();
        let floor = cx.state.log.floor(ack.last.txid).filter(|_| !needs_snapshot);
        let can_resume = |suspended: &SnapshotSender| {
            ack.staged.is_some_and(|resume_point| {
                suspended.can_resume(resume_point.at, resume_point.received)
            })
        };
        let (resumed, obsolete) = match suspended {
            Some(suspended) if floor.is_none() && can_resume(&suspended) => (Some(suspended), None),
            suspended => (None, suspended),
        };
        if let Some(obsolete) = obsolete {
            obsolete.close(cx);
        }
        if let (Some(mut sender), Some(resume_point)) = (resumed, ack.staged) {
            sender.resume(cx, conn, resume_point.received);
            progress.start_snapshot(sender);
            return (progress, Some(SyncPlan::Snap));
        }
        let complete_snapshot =
            ack.staged.filter(|resume_point| resume_point.whole && floor.is_none());
        if let Some(SnapshotResumePoint { at, received: bytes_received, .. }) = complete_snapshot
            && cx.state.log.position_at(at.txid) == Some(at)
        {
            progress.start_snapshot(SnapshotSender::resume_fully_received(
                cx,
                conn,
                at,
                bytes_received,
            ));
            return (progress, Some(SyncPlan::Snap));
        }
        let is_readable =
            unreadable_after.is_none_or(|unreadable_after| unreadable_after < ack.last.txid);
        mutant!(SnapshotOfLess: is_readable = ack.last == cx.state.log.last());
        if floor.is_none() && is_readable && !needs_snapshot {
            progress.log_reader.request_read(cx, conn, ack.last.txid);
            return (progress, None);
        }
        let plan = progress.begin_sync(cx, conn, ack, floor);
        (progress, Some(plan))
    }

    /// Decides how to synchronise the follower, and begins to do so. `floor` is the last position
    /// in the leader's history at or before the end of the follower's log.
    fn begin_sync(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        ack: &EpochAck,
        floor: Option<Position>,
    ) -> SyncPlan {
        let plan = plan_sync(ack, floor);
        mutant!(DiffByRange: plan = cx.plan_diff_without_prefix_check(ack, plan));
        mutant!(SnapshotOfLess: plan = cx.plan_snapshot_unless_logs_equal(ack, plan));
        self.sync_end = cx.state.log.last();
        match plan {
            SyncPlan::Diff(from) => self.start_sending_history(from.txid),
            SyncPlan::Trunc(to) => {
                cx.send(conn, Message::Truncate { to });
                self.start_sending_history(to.txid);
            }
            SyncPlan::Snap => self.start_snapshot(SnapshotSender::open(cx, conn)),
        }
        plan
    }

    fn start_sending_history(&mut self, from: Txid) {
        self.last_sent = from;
        self.last_acked = from;
        self.phase = ReplicationPhase::History;
    }

    fn start_snapshot(&mut self, sender: SnapshotSender) {
        self.last_sent = sender.position().txid;
        self.phase = ReplicationPhase::Snapshot(sender.into());
    }

    /// Handles the result of a disk read. Returns the synchronisation plan if it depended on this
    /// read. Fails if the entries that the follower needs cannot be read.
    pub(crate) fn on_log_read(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        ack: &EpochAck,
        from: Option<Position>,
        entries: Vec<Entry>,
    ) -> Result<Option<SyncPlan>, UnreadableLog> {
        if matches!(self.phase, ReplicationPhase::Planning) {
            let floor = self.log_reader.on_first_read(from, entries);
            return Ok(Some(self.begin_sync(cx, conn, ack, floor)));
        }
        self.log_reader.on_read(from, entries).map(|()| None)
    }

    pub(crate) fn last_sent(&self) -> Txid {
        self.last_sent
    }

    /// The log entries to keep for this follower: those that were not sent yet, up to a limit (see
    /// [`RetentionHold::credit_bytes`]).
    pub(crate) fn retention_hold(&self) -> RetentionHold {
        match &self.phase {
            ReplicationPhase::Snapshot(sender) => sender.retention_hold(),
            _ => RetentionHold {
                after: self.last_sent,
                credit_bytes: usize::try_from(self.catch_up_bytes).unwrap_or(usize::MAX),
            },
        }
    }

    /// True once the history and the epoch are durable at the follower.
    pub(crate) fn is_synced(&self) -> bool {
        matches!(self.phase, ReplicationPhase::Broadcast { has_acked_new_leader: true })
    }

    /// The last entry known to be on the follower's disk. Zero until the follower has the whole
    /// history.
    pub(crate) fn durable_txid(&self) -> Txid {
        if self.is_synced() { self.matched.max(self.sync_end.txid) } else { Txid::ZERO }
    }

    /// The number of entries that the follower lacks. This includes entries that have left this
    /// node's memory. `last` is the end of this node's log. Returns `None` until the follower has
    /// the whole history.
    pub(crate) fn lag_entries(&self, last: Position) -> Option<u64> {
        let durable = self.durable_txid();
        self.is_synced().then(|| {
            if durable.epoch() == last.txid.epoch() {
                last.txid.counter() - durable.counter()
            } else {
                last.revision.get() - self.sync_end.revision.get()
            }
        })
    }

    /// True if the follower can receive a new proposal at once: its cursor is at `last`, and its
    /// window has room.
    pub(crate) fn can_send_after(&self, last: Txid, window: usize) -> bool {
        matches!(self.phase, ReplicationPhase::Broadcast { .. })
            && self.last_sent == last
            && self.in_flight_bytes < window
    }

    /// Sends as much as the flow-control window allows.
    pub(crate) fn send_pending(&mut self, cx: &mut Context<'_>, conn: ConnId, epoch: Epoch) {
        loop {
            match &mut self.phase {
                ReplicationPhase::Planning => return,
                ReplicationPhase::Snapshot(sender) => return sender.send_pending_chunks(cx, conn),
                _ if self.in_flight_bytes >= cx.state.cfg.limits.window_bytes => return,
                ReplicationPhase::History if self.last_sent < self.sync_end.txid => {
                    let max_bytes = cx.state.cfg.limits.message_bytes.min(MAX_SYNC_MESSAGE_BYTES);
                    let entries = self.log_reader.next_batch(
                        cx,
                        conn,
                        self.last_sent,
                        self.sync_end.txid,
                        max_bytes,
                    );
                    let Some(last) = entries.last() else {
                        return;
                    };
                    self.on_sent(last.txid, entries.iter().map(|entry| entry.size()).sum());
                    cx.send(conn, Message::LogEntries { entries });
                    self.send_sync_commit(cx, conn, epoch);
                }
                ReplicationPhase::History => {
                    cx.send(conn, Message::NewLeader { epoch, end: self.sync_end });
                    self.phase = ReplicationPhase::Broadcast { has_acked_new_leader: false };
                    mutant!(AttachGap => self.last_sent = cx.state.log.last().txid);
                }
                ReplicationPhase::Broadcast { .. } => {
                    let upto = cx.state.log.last().txid;
                    let max_bytes = cx.state.cfg.limits.write_message_bytes();
                    let entries =
                        self.log_reader.next_batch(cx, conn, self.last_sent, upto, max_bytes);
                    let Some(last) = entries.last() else {
                        if self.last_sent == upto {
                            self.catch_up_bytes = 0;
                        }
                        return;
                    };
                    self.on_sent(last.txid, entries.iter().map(|entry| entry.size()).sum());
                    cx.send(conn, Message::Propose { epoch, entries });
                }
            }
        }
    }

    /// Sends the commit index during synchronisation, so that the follower can apply entries early
    /// and free their memory.
    ///
    /// The follower rejects a commit index that arrives before the first entries of the history. So
    /// the caller must send entries first.
    fn send_sync_commit(&mut self, cx: &mut Context<'_>, conn: ConnId, epoch: Epoch) {
        let upto = cx.state.commit.index.min(self.last_acked);
        if upto > self.commit_sent {
            self.commit_sent = upto;
            cx.send(conn, Message::Commit { epoch, upto });
        }
    }

    /// Moves the cursor past entries that were sent, and adds their size to the unacknowledged
    /// bytes.
    pub(crate) fn on_sent(&mut self, upto: Txid, bytes: usize) {
        self.last_sent = upto;
        self.in_flight.push_back((upto, bytes));
        self.in_flight_bytes += bytes;
    }

    /// True if the follower waits for this node to read log entries or snapshot data.
    pub(crate) fn is_waiting_for_read(&self) -> bool {
        match &self.phase {
            ReplicationPhase::Planning => true,
            ReplicationPhase::Snapshot(sender) => sender.is_waiting_for_read(),
            ReplicationPhase::History | ReplicationPhase::Broadcast { .. } => {
                self.in_flight.is_empty() && self.log_reader.is_read_pending()
            }
        }
    }

    /// The snapshot transfer, if one is under way.
    pub(crate) fn snapshot_sender(&self) -> Option<&SnapshotSender> {
        match &self.phase {
            ReplicationPhase::Snapshot(sender) => Some(sender),
            _ => None,
        }
    }

    /// Mutable access to the snapshot transfer, if one is under way.
    pub(crate) fn snapshot_sender_mut(&mut self) -> Option<&mut SnapshotSender> {
        match &mut self.phase {
            ReplicationPhase::Snapshot(sender) => Some(sender),
            _ => None,
        }
    }

    /// Ends the replication to this follower. Returns the snapshot transfer, if one was under way.
    pub(crate) fn into_snapshot_sender(self) -> Option<SnapshotSender> {
        match self.phase {
            ReplicationPhase::Snapshot(sender) => Some(*sender),
            _ => None,
        }
    }

    /// Handles an acknowledgement of snapshot bytes. Returns false if it contradicts what was sent.
    pub(crate) fn on_chunk_ack(&mut self, cx: &Context<'_>, upto: u64, is_installed: bool) -> bool {
        let ReplicationPhase::Snapshot(sender) = &mut self.phase else {
            return false;
        };
        if !sender.on_ack(cx.now.at, upto, is_installed) {
            return false;
        }
        sender.clamp_chunk_size(cx.state.cfg.limits.message_bytes);
        self.catch_up_bytes = self.catch_up_bytes.max(upto);
        if is_installed {
            self.phase = ReplicationPhase::History;
        }
        true
    }

    /// Handles an acknowledgement of entries, which frees room in the window. Returns false if
    /// these entries were never sent.
    pub(crate) fn on_entries_ack(&mut self, upto: Txid) -> bool {
        if upto > self.last_sent || matches!(self.phase, ReplicationPhase::Planning) {
            return false;
        }
        self.last_acked = self.last_acked.max(upto);
        while let Some((_, bytes)) = self.in_flight.pop_front_if(|(txid, _)| *txid <= upto) {
            self.in_flight_bytes -= bytes;
            self.catch_up_bytes = self.catch_up_bytes.saturating_add(bytes as u64);
        }
        true
    }

    /// Handles NEW-LEADER-ACK: the history and the epoch are on the follower's disk. Returns false
    /// if the message is unexpected.
    pub(crate) fn on_new_leader_ack(&mut self, epoch: Epoch, end: Txid) -> bool {
        if end != self.sync_end.txid
            || !matches!(self.phase, ReplicationPhase::Broadcast { has_acked_new_leader: false })
        {
            return false;
        }
        self.phase = ReplicationPhase::Broadcast { has_acked_new_leader: true };
        if end.epoch() == epoch {
            self.matched = self.matched.max(end);
        }
        self.on_entries_ack(end)
    }

    /// Handles an acknowledgement of this epoch's entries. Returns false if these entries cannot be
    /// on the follower's disk.
    pub(crate) fn on_ack(&mut self, epoch: Epoch, upto: Txid) -> bool {
        if !self.is_synced() || upto > self.last_sent || upto.epoch() != epoch {
            return false;
        }
        self.matched = self.matched.max(upto);
        self.on_entries_ack(upto)
    }
}
