//! The requests of this node's clients, from arrival to answer.
//!
//! A write is *queued* until there is a leader that can log it, and then *sent* to that leader. The
//! client gets its answer when this node applies the write's entry, whichever leader committed the
//! entry.
//!
//! A new leader's log may lack a write that was sent to the previous leader. The previous leader
//! cannot commit that write any more, because a quorum has entered a later epoch. So the node sends
//! the write to the new leader.
//!
//! The outcome of a sent write is unknown only if its deadline passes, if this node stops, or if a
//! snapshot replaces the log entries that would show the outcome.

use crate::types::{Instant, Payload, RefuseReason, RequestId, Revision, Txid};
use crate::zab::event::{Actions, Submission, Upcall};
use crate::zab::history::entry::{Position, RequestOrigin};
use crate::zab::message::ForwardedWrite;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PendingWrite {
    /// The client's request; `None` if the client no longer waits for an answer.
    request_id: Option<RequestId>,
    body: Payload,
    /// The time at which the client stops waiting.
    deadline: Instant,
    /// The time at which [`PendingRequests::expire_requests`] next checks the write. This is the
    /// deadline, or an earlier time at which the write is refused if there is no leader.
    next_check_at: Instant,
    is_sent: bool,
    grows_state: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum ReadState {
    /// The read waits until this node can ask a leader for a read index.
    Queued,
    /// The read waits for the leader's answer to the read-index request with this number.
    AwaitingIndex(u64),
    /// The read waits until this entry, its read index, is applied.
    AwaitingApply(Txid),
    /// The read needs no leader. It waits until this node has applied this revision, which the
    /// client has already seen.
    AwaitingRevision(Revision),
}

/// The waiting requests of this node's clients.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PendingRequests {
    process_id: u64,
    next_seq: u64,
    next_read_index_id: u64,
    write_bytes: usize,
    /// The size in bytes of the writes that were sent but are not answered yet.
    in_flight_bytes: usize,
    /// The number of the first write that was not sent to a leader yet. All writes with lower
    /// numbers were sent.
    first_unsent_seq: u64,
    writes: BTreeMap<u64, PendingWrite>,
    reads: BTreeMap<RequestId, (ReadState, ReadDeadlines)>,
    /// The reads in the state [`ReadState::Queued`], so that [`PendingRequests::start_read_index`]
    /// need not search all reads.
    queued_reads: BTreeSet<RequestId>,
    /// The unanswered read-index requests, with the reads that wait for each.
    read_index_batches: BTreeMap<u64, Vec<RequestId>>,
    /// The reads in the state [`ReadState::AwaitingApply`], in the order in which they can be
    /// answered.
    reads_by_index: BTreeSet<(Txid, RequestId)>,
    /// The reads in the state [`ReadState::AwaitingRevision`], in the order in which they can be
    /// answered.
    reads_by_revision: BTreeSet<(Revision, RequestId)>,
    deadlines: BTreeSet<(Instant, RequestKey)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct ReadDeadlines {
    /// The time at which [`PendingRequests::expire_requests`] next checks the read.
    next_check_at: Instant,
    /// The time at which the read is refused even if there is a leader.
    deadline: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum RequestKey {
    Write(u64),
    Read(RequestId),
}

impl PendingRequests {
    pub(crate) fn new(process_id: u64) -> Self {
        Self {
            process_id,
            next_seq: 1,
            next_read_index_id: 1,
            write_bytes: 0,
            in_flight_bytes: 0,
            first_unsent_seq: 1,
            writes: BTreeMap::new(),
            reads: BTreeMap::new(),
            queued_reads: BTreeSet::new(),
            read_index_batches: BTreeMap::new(),
            reads_by_index: BTreeSet::new(),
            reads_by_revision: BTreeSet::new(),
            deadlines: BTreeSet::new(),
        }
    }

    #[cfg(feature = "explore")]
    pub(crate) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase) {
        for write in self.writes.values_mut() {
            rebase.shift_instant(&mut write.deadline);
            rebase.shift_instant(&mut write.next_check_at);
        }
        for (_, deadlines) in self.reads.values_mut() {
            rebase.shift_instant(&mut deadlines.deadline);
            rebase.shift_instant(&mut deadlines.next_check_at);
        }
        for (mut at, key) in mem::take(&mut self.deadlines) {
            rebase.shift_instant(&mut at);
            self.deadlines.insert((at, key));
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.writes.len() + self.reads.len()
    }

    pub(crate) fn write_count(&self) -> usize {
        self.writes.len()
    }

    /// The number of local reads that wait for newer entries.
    pub(crate) fn local_read_count(&self) -> usize {
        self.reads_by_revision.len()
    }

    /// The total size in bytes of the unanswered writes, whether sent or not.
    pub(crate) fn write_bytes(&self) -> usize {
        self.write_bytes
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Adds a write, which waits for a leader until the time `leader_deadline` or until its own
    /// deadline, whichever is earlier.
    pub(crate) fn queue_write(&mut self, submission: Submission, leader_deadline: Instant) {
        let Submission { ticket: request_id, body, deadline, grows: grows_state } = submission;
        let seq = self.next_seq;
        self.next_seq += 1;
        self.write_bytes += body.len();
        let next_check_at = deadline.min(leader_deadline);
        self.deadlines.insert((next_check_at, RequestKey::Write(seq)));
        let write = PendingWrite {
            request_id: Some(request_id),
            body,
            deadline,
            next_check_at,
            is_sent: false,
            grows_state,
        };
        self.writes.insert(seq, write);
    }

    /// The size in bytes of the writes that were sent but are not answered yet.
    pub(crate) fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes
    }

    /// The writes that were sent to a leader, and whose clients wait for an answer.
    pub(crate) fn sent_writes(&self) -> impl Iterator<Item = (RequestId, &Payload)> {
        let sent = self.writes.iter().take_while(|(_, write)| write.is_sent);
        sent.filter_map(|(_, write)| write.request_id.zip(Some(&write.body)))
    }

    /// The total size in bytes of the writes that wait to be sent to a leader.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.write_bytes - self.in_flight_bytes
    }

    pub(crate) fn has_unsent_writes(&self) -> bool {
        self.writes.range(self.first_unsent_seq..).next().is_some()
    }

    /// Marks waiting writes as sent, and returns them in arrival order. Stops once their total size
    /// is at least `budget` bytes, so the last write can raise the total above `budget`.
    pub(crate) fn take_writes_to_send(&mut self, mut budget: usize) -> Vec<ForwardedWrite> {
        let process_id = self.process_id;
        let mut batch = Vec::new();
        for (seq, write) in self.writes.range_mut(self.first_unsent_seq..) {
            if budget == 0 {
                break;
            }
            budget = budget.saturating_sub(write.body.len().max(1));
            write.is_sent = true;
            self.in_flight_bytes += write.body.len();
            self.first_unsent_seq = seq + 1;
            let origin = RequestOrigin { boot: process_id, seq: *seq };
            batch.push(ForwardedWrite { origin, body: write.body.clone() });
        }
        batch
    }

    /// Handles a new leader. `logged` lists the unapplied requests in the leader's log. All other
    /// sent writes were certainly not executed, and wait to be sent again. Returns the number of
    /// these writes.
    pub(crate) fn requeue_lost_writes(
        &mut self,
        logged: impl Iterator<Item = RequestOrigin>,
    ) -> usize {
        let process_id = self.process_id;
        let logged: BTreeSet<u64> =
            logged.filter(|origin| origin.boot == process_id).map(|origin| origin.seq).collect();
        let mut requeued = 0;
        let lost: Vec<u64> = self
            .writes
            .iter()
            .filter(|(seq, write)| write.is_sent && !logged.contains(seq))
            .map(|(seq, _)| *seq)
            .collect();
        // Writes are sent in the order of their numbers, and all writes below `first_unsent_seq`
        // count as sent. So the lost writes get new numbers. The writes that were never sent get
        // new numbers after them, so that no write overtakes an earlier one of the same client.
        let unsent: Vec<u64> =
            self.writes.iter().filter(|(_, write)| !write.is_sent).map(|(seq, _)| *seq).collect();
        self.first_unsent_seq = self.next_seq;
        for seq in lost.iter().chain(&unsent) {
            let Some(mut write) = self.writes.remove(seq) else {
                continue;
            };
            if write.is_sent {
                self.in_flight_bytes -= write.body.len();
            }
            self.deadlines.remove(&(write.next_check_at, RequestKey::Write(*seq)));
            if write.request_id.is_none() {
                self.write_bytes -= write.body.len();
                continue;
            }
            requeued += usize::from(write.is_sent);
            write.is_sent = false;
            let seq = self.next_seq;
            self.next_seq += 1;
            self.deadlines.insert((write.next_check_at, RequestKey::Write(seq)));
            self.writes.insert(seq, write);
        }
        requeued
    }

    /// Removes the write of an applied entry, and returns its request id.
    pub(crate) fn on_applied(&mut self, origin: RequestOrigin) -> Option<RequestId> {
        if origin.boot != self.process_id {
            return None;
        }
        self.remove_write(origin.seq).and_then(|write| write.request_id)
    }

    /// Tells clients that the leader has refused their writes, and did not execute them.
    pub(crate) fn on_refused(
        &mut self,
        origins: &[RequestOrigin],
        why: RefuseReason,
        out: &mut Actions,
    ) {
        let process_id = self.process_id;
        for origin in origins.iter().filter(|origin| origin.boot == process_id) {
            let request_id = self.remove_write(origin.seq).and_then(|write| write.request_id);
            if let Some(request_id) = request_id {
                out.upcall(Upcall::Refuse { ticket: request_id, why });
            }
        }
    }

    /// Reports that the outcome of all sent writes is unknown, because a snapshot has replaced the
    /// log entries that would show it.
    pub(crate) fn fail_sent_as_unknown(&mut self, out: &mut Actions) {
        let sent: Vec<u64> =
            self.writes.iter().filter(|(_, write)| write.is_sent).map(|(seq, _)| *seq).collect();
        for seq in sent {
            if let Some(request_id) = self.remove_write(seq).and_then(|write| write.request_id) {
                out.upcall(Upcall::Unknown(request_id));
            }
        }
    }

    /// Adds a linearizable read. Without a leader, the read waits at most until `leader_deadline`.
    /// With a leader, it can wait until the client's `deadline`.
    pub(crate) fn queue_read(
        &mut self,
        request_id: RequestId,
        leader_deadline: Instant,
        deadline: Instant,
    ) {
        let next_check_at = leader_deadline.min(deadline);
        self.deadlines.insert((next_check_at, RequestKey::Read(request_id)));
        self.reads
            .insert(request_id, (ReadState::Queued, ReadDeadlines { next_check_at, deadline }));
        self.queued_reads.insert(request_id);
    }

    /// Adds a local read that waits until the node has applied the revision `min_revision`.
    pub(crate) fn queue_local_read(
        &mut self,
        request_id: RequestId,
        deadline: Instant,
        min_revision: Revision,
    ) {
        self.deadlines.insert((deadline, RequestKey::Read(request_id)));
        self.reads.insert(
            request_id,
            (
                ReadState::AwaitingRevision(min_revision),
                ReadDeadlines { next_check_at: deadline, deadline },
            ),
        );
        self.reads_by_revision.insert((min_revision, request_id));
    }

    /// Creates one read-index request for all reads that wait for a leader, and returns its number.
    /// `None` if there are no such reads.
    pub(crate) fn start_read_index(&mut self) -> Option<u64> {
        let read_index_id = self.next_read_index_id;
        if self.queued_reads.is_empty() {
            return None;
        }
        let request_ids: Vec<RequestId> = mem::take(&mut self.queued_reads).into_iter().collect();
        for request_id in &request_ids {
            if let Some((read, _)) = self.reads.get_mut(request_id) {
                *read = ReadState::AwaitingIndex(read_index_id);
            }
        }
        self.next_read_index_id += 1;
        self.read_index_batches.insert(read_index_id, request_ids);
        Some(read_index_id)
    }

    /// Handles the leader's answer to a read-index request: the reads can be answered once the
    /// entry `index` is applied.
    pub(crate) fn on_read_index(&mut self, read_index_id: u64, index: Txid) {
        for request_id in self.read_index_batches.remove(&read_index_id).into_iter().flatten() {
            if let Some((read, _)) = self.reads.get_mut(&request_id) {
                *read = ReadState::AwaitingApply(index);
                self.reads_by_index.insert((index, request_id));
            }
        }
    }

    /// Handles a later read index that may be lower. It suffices for the reads that already have one.
    pub(crate) fn lower_read_indexes(&mut self, index: Txid) {
        for (_, request_id) in self.reads_by_index.split_off(&(index, RequestId::new(u64::MAX))) {
            if let Some((read, _)) = self.reads.get_mut(&request_id) {
                *read = ReadState::AwaitingApply(index);
                self.reads_by_index.insert((index, request_id));
            }
        }
    }

    /// Releases the reads that can be answered, because all entries up to `applied` are applied.
    pub(crate) fn release_ready_reads(&mut self, applied: Position, out: &mut Actions) {
        let next_by_index = |requests: &Self| {
            let &(index, request_id) = requests.reads_by_index.first()?;
            (index <= applied.txid).then_some(request_id)
        };
        let next_by_revision = |requests: &Self| {
            let &(revision, request_id) = requests.reads_by_revision.first()?;
            (revision <= applied.revision).then_some(request_id)
        };
        while let Some(request_id) = next_by_index(self).or_else(|| next_by_revision(self)) {
            self.remove_read(request_id);
            out.upcall(Upcall::Readable(request_id));
        }
    }

    /// Refuses the writes that wait for a leader, and the waiting linearizable reads, because this
    /// node cannot serve them. Requests that wait until they are cancelled stay.
    pub(crate) fn refuse_queued_requests(&mut self, out: &mut Actions) {
        let why = RefuseReason::NoLeader;
        let unsent = self.writes.range(self.first_unsent_seq..);
        let unsent = unsent.filter(|(_, write)| write.deadline != Instant::UNTIL_CANCELLED);
        for seq in unsent.map(|(seq, _)| *seq).collect::<Vec<_>>() {
            let request_id = self.remove_write(seq).and_then(|write| write.request_id);
            if let Some(request_id) = request_id {
                out.upcall(Upcall::Refuse { ticket: request_id, why });
            }
        }
        let is_waiting =
            |read: &ReadState| matches!(read, ReadState::Queued | ReadState::AwaitingApply(_));
        let waiting_reads = self.reads.iter().filter(|(_, (read, deadlines))| {
            is_waiting(read) && deadlines.deadline != Instant::UNTIL_CANCELLED
        });
        for request_id in waiting_reads.map(|(request_id, _)| *request_id).collect::<Vec<_>>() {
            self.remove_read(request_id);
            out.upcall(Upcall::Refuse { ticket: request_id, why });
        }
    }

    /// Refuses waiting writes that make the state grow, because there is no space for more data.
    pub(crate) fn refuse_state_growing_writes(&mut self, out: &mut Actions) {
        let unsent =
            self.writes.range(self.first_unsent_seq..).filter(|(_, write)| write.grows_state);
        for seq in unsent.map(|(seq, _)| *seq).collect::<Vec<_>>() {
            let request_id = self.remove_write(seq).and_then(|write| write.request_id);
            let why = RefuseReason::NoSpace;
            if let Some(request_id) = request_id {
                out.upcall(Upcall::Refuse { ticket: request_id, why });
            }
        }
    }

    /// Handles the loss of the leader. Reads without a read index must ask the next leader. Reads
    /// with a read index after `commit` must ask again, because the entry at that index may be
    /// lost.
    pub(crate) fn requeue_reads(&mut self, commit: Txid) {
        let uncommitted = self.reads_by_index.split_off(&(commit, RequestId::new(u64::MAX)));
        let unanswered = mem::take(&mut self.read_index_batches).into_values().flatten();
        for request_id in
            unanswered.chain(uncommitted.into_iter().map(|(_, request_id)| request_id))
        {
            if let Some((read, _)) = self.reads.get_mut(&request_id) {
                *read = ReadState::Queued;
                self.queued_reads.insert(request_id);
            }
        }
    }

    /// Ends the requests whose time has run out. `has_leader` is true if there is a leader.
    ///
    /// With a leader, reads and unsent writes wait until their deadline. Then reads are refused as
    /// [`RefuseReason::TimedOut`], and unsent writes as [`RefuseReason::Busy`]. Without a leader,
    /// both can be refused earlier, as [`RefuseReason::NoLeader`]. Sent writes always wait until
    /// their deadline, and then have an unknown outcome.
    ///
    /// With a leader, such a write counts towards the flow-control window until it is applied,
    /// refused or lost. Otherwise, clients with short timeouts could fill a slow link, and the
    /// leader's queue.
    pub(crate) fn expire_requests(&mut self, now: Instant, has_leader: bool, out: &mut Actions) {
        let why = if has_leader { RefuseReason::Busy } else { RefuseReason::NoLeader };
        while let Some((at, key)) = self.deadlines.first().copied().filter(|(at, _)| *at <= now) {
            self.deadlines.remove(&(at, key));
            match key {
                RequestKey::Write(seq) => {
                    let Some(write) = self.writes.get_mut(&seq) else { continue };
                    if write.deadline <= now && write.is_sent && has_leader {
                        write.deadline = Instant::UNTIL_CANCELLED;
                        if let Some(request_id) = write.request_id.take() {
                            out.upcall(Upcall::Unknown(request_id));
                        }
                    }
                    if write.deadline > now && (write.is_sent || has_leader) {
                        write.next_check_at = write.deadline;
                        self.deadlines.insert((write.next_check_at, RequestKey::Write(seq)));
                        continue;
                    }
                    let Some(write) = self.remove_write(seq) else { continue };
                    self.fail_write(write, why, out);
                }
                RequestKey::Read(request_id) => {
                    let may_keep_waiting = |(_, deadlines): &&mut (ReadState, ReadDeadlines)| {
                        has_leader && deadlines.deadline > now
                    };
                    if let Some((_, deadlines)) =
                        self.reads.get_mut(&request_id).filter(may_keep_waiting)
                    {
                        deadlines.next_check_at = deadlines.deadline;
                        self.deadlines
                            .insert((deadlines.next_check_at, RequestKey::Read(request_id)));
                        continue;
                    }
                    self.remove_read(request_id);
                    let why =
                        if has_leader { RefuseReason::TimedOut } else { RefuseReason::NoLeader };
                    out.upcall(Upcall::Refuse { ticket: request_id, why });
                }
            }
        }
    }

    /// Answers all requests, because the node stops.
    pub(crate) fn fail_all(&mut self, out: &mut Actions) {
        for (_, write) in mem::take(&mut self.writes) {
            self.fail_write(write, RefuseReason::Stopping, out);
        }
        for (request_id, _) in mem::take(&mut self.reads) {
            out.upcall(Upcall::Refuse { ticket: request_id, why: RefuseReason::Stopping });
        }
        let next_seq = self.next_seq;
        *self = Self { next_seq, first_unsent_seq: next_seq, ..Self::new(self.process_id) };
    }

    /// Drops the requests whose clients no longer wait for an answer. Writes that were already sent
    /// to a leader may still be executed.
    pub(crate) fn cancel(&mut self, request_ids: &[RequestId]) {
        let cancelled: BTreeSet<RequestId> = request_ids.iter().copied().collect();
        for request_id in request_ids {
            self.remove_read(*request_id);
        }
        let mut unsent = Vec::new();
        for (seq, write) in self.writes.iter_mut() {
            if write.request_id.is_some_and(|request_id| cancelled.contains(&request_id)) {
                write.request_id = None;
                if !write.is_sent {
                    unsent.push(*seq);
                }
            }
        }
        for seq in unsent {
            self.remove_write(seq);
        }
    }

    fn fail_write(&self, write: PendingWrite, why: RefuseReason, out: &mut Actions) {
        match write.request_id {
            Some(request_id) if write.is_sent => out.upcall(Upcall::Unknown(request_id)),
            Some(request_id) => out.upcall(Upcall::Refuse { ticket: request_id, why }),
            None => {}
        }
    }

    fn remove_write(&mut self, seq: u64) -> Option<PendingWrite> {
        let write = self.writes.remove(&seq)?;
        self.write_bytes -= write.body.len();
        if write.is_sent {
            self.in_flight_bytes -= write.body.len();
        }
        self.deadlines.remove(&(write.next_check_at, RequestKey::Write(seq)));
        Some(write)
    }

    fn remove_read(&mut self, request_id: RequestId) {
        let Some((read, ReadDeadlines { next_check_at, .. })) = self.reads.remove(&request_id)
        else {
            return;
        };
        self.deadlines.remove(&(next_check_at, RequestKey::Read(request_id)));
        match read {
            ReadState::Queued => {
                self.queued_reads.remove(&request_id);
            }
            ReadState::AwaitingIndex(_) => {}
            ReadState::AwaitingApply(index) => {
                self.reads_by_index.remove(&(index, request_id));
            }
            ReadState::AwaitingRevision(min_revision) => {
                self.reads_by_revision.remove(&(min_revision, request_id));
            }
        }
    }
}
