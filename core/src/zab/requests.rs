//! The requests of this node's clients, from arrival to answer.
//!
//! A write is *held* until there is a leader that can log it, and then *sent* to that leader. The
//! client gets its answer when this node applies the write's entry, whichever leader committed the
//! entry.
//!
//! A new leader's log may lack a write that was sent to the previous leader. The previous leader
//! cannot commit that write any more, because a quorum has entered a later epoch. So the node sends
//! the write to the new leader.
//!
//! The outcome of a sent write is unknown only if its deadline passes, if this node stops, or if a
//! snapshot replaces the log entries that would show the outcome.

use crate::words::{Instant, Micros, Payload, QueueMap, RefuseReason, Revision, Ticket, Txid};
use crate::zab::event::{Actions, Submission, Upcall};
use crate::zab::history::entry::{Origin, Position};
use crate::zab::message::Forwarded;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Write {
    /// The client's request; `None` if the client no longer waits for an answer.
    ticket: Option<Ticket>,
    body: Payload,
    /// The time at which the client stops waiting.
    deadline: Instant,
    /// The time at which [`Requests::expire`] next checks the write. This is the deadline, or an
    /// earlier time at which the write is refused if there is no leader.
    expiry: Instant,
    sent: bool,
    grows: bool,
    /// True if the write was sent, and its client's deadline has passed. See [`Requests::expire`].
    is_overdue: bool,
}

/// The state of a read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Read {
    /// The read waits until this node can ask a leader for a read index.
    Held,
    /// The read waits for the leader's answer to the read-index request with this number.
    Asked(u64),
    /// The read waits until this entry, its read index, is applied.
    Indexed(Txid),
    /// The read needs no leader. It waits until this node has applied this revision, which the
    /// client has already seen.
    Awaits(Revision),
}

/// The waiting requests of this node's clients.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Requests {
    boot: u64,
    next_seq: u64,
    next_question: u64,
    bytes: usize,
    /// The size in bytes of the writes that were sent but are not answered yet.
    sent: usize,
    /// The number of the first write that was not sent to a leader yet. All writes with lower
    /// numbers were sent.
    held_from: u64,
    writes: QueueMap<u64, Write>,
    reads: QueueMap<Ticket, (Read, Times)>,
    /// The reads in the state [`Read::Held`], so that [`Requests::ask`] need not search all reads.
    held: BTreeSet<Ticket>,
    /// The unanswered read-index requests, with the reads that wait for each.
    questions: BTreeMap<u64, Vec<Ticket>>,
    /// The reads in the state [`Read::Indexed`], in the order in which they can be answered.
    indexed: BTreeSet<(Txid, Ticket)>,
    /// The reads in the state [`Read::Awaits`], in the order in which they can be answered.
    awaiting: BTreeSet<(Revision, Ticket)>,
    deadlines: QueueMap<(Instant, Waiting), ()>,
}

/// Time limits of a read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Times {
    /// The time at which [`Requests::expire`] next checks the read.
    expiry: Instant,
    /// The time at which the read is refused even if there is a leader.
    deadline: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Waiting {
    Write(u64),
    Read(Ticket),
}

impl Requests {
    pub(crate) fn new(boot: u64) -> Self {
        Self {
            boot,
            next_seq: 1,
            next_question: 1,
            bytes: 0,
            sent: 0,
            held_from: 1,
            writes: QueueMap::new(),
            reads: QueueMap::new(),
            held: BTreeSet::new(),
            questions: BTreeMap::new(),
            indexed: BTreeSet::new(),
            awaiting: BTreeSet::new(),
            deadlines: QueueMap::new(),
        }
    }

    #[cfg(feature = "explore")]
    pub(crate) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase) {
        for (_, write) in self.writes.iter_mut() {
            rebase.instant(&mut write.deadline);
            rebase.instant(&mut write.expiry);
        }
        for (_, (_, times)) in self.reads.iter_mut() {
            rebase.instant(&mut times.deadline);
            rebase.instant(&mut times.expiry);
        }
        for ((mut at, waiting), ()) in self.deadlines.take() {
            rebase.instant(&mut at);
            self.deadlines.insert((at, waiting), ());
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.writes.len() + self.reads.len()
    }

    /// The number of local reads that wait for newer entries.
    pub(crate) fn awaits(&self) -> usize {
        self.awaiting.len()
    }

    /// The total size in bytes of the unanswered writes, whether sent or not.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| at)
    }

    /// Adds a write, which waits for a leader until the time `patience` or until its own deadline,
    /// whichever is earlier.
    pub(crate) fn hold_write(&mut self, submission: Submission, patience: Instant) {
        let Submission { ticket, body, deadline, grows } = submission;
        let seq = self.next_seq;
        self.next_seq += 1;
        self.bytes += body.len();
        let expiry = deadline.min(patience);
        self.deadlines.insert((expiry, Waiting::Write(seq)), ());
        let (ticket, sent, is_overdue) = (Some(ticket), false, false);
        self.writes.insert(seq, Write { ticket, body, deadline, expiry, sent, grows, is_overdue });
    }

    /// The size in bytes of the writes that were sent but are not answered yet.
    pub(crate) fn sent(&self) -> usize {
        self.sent
    }

    /// The writes that were sent to a leader, and whose clients wait for an answer.
    pub(crate) fn sent_writes(&self) -> impl Iterator<Item = (Ticket, &Payload)> {
        let sent = self.writes.iter().take_while(|(_, write)| write.sent);
        sent.filter_map(|(_, write)| write.ticket.zip(Some(&write.body)))
    }

    /// The total size in bytes of the writes that wait to be sent to a leader.
    pub(crate) fn held_bytes(&self) -> usize {
        self.bytes - self.sent
    }

    /// True if writes wait to be sent to a leader.
    pub(crate) fn holds_writes(&self) -> bool {
        self.writes.tail(self.held_from).next().is_some()
    }

    /// Marks waiting writes as sent, and returns them in arrival order. Stops once their total size
    /// is at least `room` bytes, so the last write can raise the total above `room`.
    pub(crate) fn send_writes(&mut self, mut room: usize) -> Vec<Forwarded> {
        let boot = self.boot;
        let mut list = Vec::new();
        for (seq, write) in self.writes.tail_mut(self.held_from) {
            if room == 0 {
                break;
            }
            room = room.saturating_sub(write.body.len().max(1));
            write.sent = true;
            self.sent += write.body.len();
            self.held_from = seq + 1;
            let origin = Origin { boot, seq: *seq };
            list.push(Forwarded { origin, body: write.body.clone() });
        }
        list
    }

    /// Handles a new leader. `logged` lists the unapplied requests in the leader's log. All other
    /// sent writes were certainly not executed, and wait to be sent again. Returns the number of
    /// these writes.
    pub(crate) fn rejoin(&mut self, logged: impl Iterator<Item = Origin>) -> usize {
        let boot = self.boot;
        let logged: BTreeSet<u64> = logged.filter(|o| o.boot == boot).map(|o| o.seq).collect();
        let mut again = 0;
        let lost: Vec<u64> = self
            .writes
            .iter()
            .filter(|(seq, write)| write.sent && !logged.contains(seq))
            .map(|(seq, _)| *seq)
            .collect();
        // Writes are sent in the order of their numbers, and all writes below `held_from` count as
        // sent. So the lost writes get new numbers. The writes that were never sent get new numbers
        // after them, so that no write overtakes an earlier one of the same client.
        let held: Vec<u64> =
            self.writes.iter().filter(|(_, w)| !w.sent).map(|(seq, _)| *seq).collect();
        self.held_from = self.next_seq;
        for seq in lost.iter().chain(&held) {
            let Some(mut write) = self.writes.remove(*seq) else {
                continue;
            };
            if write.sent {
                self.sent -= write.body.len();
            }
            self.deadlines.remove((write.expiry, Waiting::Write(*seq)));
            if write.ticket.is_none() {
                self.bytes -= write.body.len();
                continue;
            }
            again += usize::from(write.sent);
            write.sent = false;
            let seq = self.next_seq;
            self.next_seq += 1;
            self.deadlines.insert((write.expiry, Waiting::Write(seq)), ());
            self.writes.insert(seq, write);
        }
        again
    }

    /// Removes the write of an applied entry, and returns the ticket of its client.
    pub(crate) fn applied(&mut self, origin: Origin) -> Option<Ticket> {
        if origin.boot != self.boot {
            return None;
        }
        self.remove_write(origin.seq).and_then(|write| write.ticket)
    }

    /// Tells clients that the leader has refused their writes, and did not execute them.
    pub(crate) fn refused(&mut self, list: &[Origin], why: RefuseReason, out: &mut Actions) {
        let boot = self.boot;
        for origin in list.iter().filter(|origin| origin.boot == boot) {
            let ticket = self.remove_write(origin.seq).and_then(|write| write.ticket);
            if let Some(ticket) = ticket {
                out.call(Upcall::Refuse { ticket, why });
            }
        }
    }

    /// Reports that the outcome of all sent writes is unknown, because a snapshot has replaced the
    /// log entries that would show it.
    pub(crate) fn lose_sent(&mut self, out: &mut Actions) {
        let sent: Vec<u64> = self.writes.iter().filter(|(_, w)| w.sent).map(|(s, _)| *s).collect();
        for seq in sent {
            if let Some(ticket) = self.remove_write(seq).and_then(|write| write.ticket) {
                out.call(Upcall::Unknown(ticket));
            }
        }
    }

    /// Adds a linearizable read. Without a leader, the read waits at most until `patience`. With a
    /// leader, it can wait until the client's `deadline`.
    pub(crate) fn hold_read(&mut self, ticket: Ticket, patience: Instant, deadline: Instant) {
        let expiry = patience.min(deadline);
        self.deadlines.insert((expiry, Waiting::Read(ticket)), ());
        self.reads.insert(ticket, (Read::Held, Times { expiry, deadline }));
        self.held.insert(ticket);
    }

    /// Adds a local read that waits until the node has applied the revision `seen`.
    pub(crate) fn hold_await(&mut self, ticket: Ticket, deadline: Instant, seen: Revision) {
        self.deadlines.insert((deadline, Waiting::Read(ticket)), ());
        self.reads.insert(ticket, (Read::Awaits(seen), Times { expiry: deadline, deadline }));
        self.awaiting.insert((seen, ticket));
    }

    /// Creates one read-index request for all reads that wait for a leader, and returns its number.
    /// `None` if there are no such reads.
    pub(crate) fn ask(&mut self) -> Option<u64> {
        let question = self.next_question;
        if self.held.is_empty() {
            return None;
        }
        let tickets: Vec<Ticket> = core::mem::take(&mut self.held).into_iter().collect();
        for ticket in &tickets {
            if let Some((read, _)) = self.reads.get_mut(*ticket) {
                *read = Read::Asked(question);
            }
        }
        self.next_question += 1;
        self.questions.insert(question, tickets);
        Some(question)
    }

    /// Handles the leader's answer to a read-index request: the reads can be answered once the
    /// entry `index` is applied.
    pub(crate) fn indexed(&mut self, question: u64, index: Txid) {
        for ticket in self.questions.remove(&question).into_iter().flatten() {
            if let Some((read, _)) = self.reads.get_mut(ticket) {
                *read = Read::Indexed(index);
                self.indexed.insert((index, ticket));
            }
        }
    }

    /// Releases the reads that can be answered, because all entries up to `applied` are applied.
    pub(crate) fn readable(&mut self, applied: Position, out: &mut Actions) {
        let indexed =
            |all: &Self| all.indexed.first().filter(|it| it.0 <= applied.txid).map(|it| it.1);
        let awaiting =
            |all: &Self| all.awaiting.first().filter(|it| it.0 <= applied.revision).map(|it| it.1);
        while let Some(ticket) = indexed(self).or_else(|| awaiting(self)) {
            self.remove_read(ticket);
            out.call(Upcall::Readable(ticket));
        }
    }

    /// Refuses the writes that wait for a leader, and the waiting linearizable reads, because this
    /// node cannot serve them.
    pub(crate) fn refuse_held(&mut self, out: &mut Actions) {
        let why = RefuseReason::NoLeader;
        let held = self.writes.tail(self.held_from);
        for seq in held.map(|(seq, _)| *seq).collect::<Vec<_>>() {
            let ticket = self.remove_write(seq).and_then(|write| write.ticket);
            ticket.into_iter().for_each(|ticket| out.call(Upcall::Refuse { ticket, why }));
        }
        let waits = |read: &Read| matches!(read, Read::Held | Read::Indexed(_));
        let held = self.reads.iter().filter(|(_, (read, _))| waits(read));
        for ticket in held.map(|(ticket, _)| *ticket).collect::<Vec<_>>() {
            self.remove_read(ticket);
            out.call(Upcall::Refuse { ticket, why });
        }
    }

    /// Refuses waiting writes that make the state grow, because there is no room for more data.
    pub(crate) fn refuse_growing(&mut self, out: &mut Actions) {
        let held = self.writes.tail(self.held_from).filter(|(_, write)| write.grows);
        for seq in held.map(|(seq, _)| *seq).collect::<Vec<_>>() {
            let ticket = self.remove_write(seq).and_then(|write| write.ticket);
            let why = RefuseReason::NoSpace;
            ticket.into_iter().for_each(|ticket| out.call(Upcall::Refuse { ticket, why }));
        }
    }

    /// Handles the loss of the leader. Reads without a read index must ask the next leader. Reads
    /// with a read index after `commit` must ask again, because the entry at that index may be
    /// lost.
    pub(crate) fn hold_reads(&mut self, commit: Txid) {
        let open = self.indexed.split_off(&(commit, Ticket::new(u64::MAX)));
        let asked = core::mem::take(&mut self.questions).into_values().flatten();
        for ticket in asked.chain(open.into_iter().map(|(_, ticket)| ticket)) {
            if let Some((read, _)) = self.reads.get_mut(ticket) {
                *read = Read::Held;
                self.held.insert(ticket);
            }
        }
    }

    /// Ends the requests whose time has run out. `led` is true if there is a leader.
    ///
    /// With a leader, reads and unsent writes wait until their deadline. Then reads are refused as
    /// [`RefuseReason::TimedOut`], and unsent writes as [`RefuseReason::Busy`]. Without a leader,
    /// both can be refused earlier, as [`RefuseReason::NoLeader`]. Sent writes always wait until
    /// their deadline, and then have an unknown outcome.
    ///
    /// With a leader, an overdue write that was sent still counts towards the flow-control window
    /// for up to `linger`, because it may still be on its way. Otherwise, clients with short
    /// timeouts could fill a slow link, and this node's acknowledgements would wait behind them.
    pub(crate) fn expire(&mut self, now: Instant, led: bool, linger: Micros, out: &mut Actions) {
        let why = if led { RefuseReason::Busy } else { RefuseReason::NoLeader };
        while let Some((at, waiting)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            self.deadlines.remove((at, waiting));
            match waiting {
                Waiting::Write(seq) => {
                    let Some(write) = self.writes.get_mut(seq) else { continue };
                    if write.deadline <= now && write.sent && led && !write.is_overdue {
                        (write.is_overdue, write.deadline) = (true, now.after(linger));
                        if let Some(ticket) = write.ticket.take() {
                            out.call(Upcall::Unknown(ticket));
                        }
                    }
                    if write.deadline > now && (write.sent || led) {
                        write.expiry = write.deadline;
                        self.deadlines.insert((write.expiry, Waiting::Write(seq)), ());
                        continue;
                    }
                    let Some(write) = self.remove_write(seq) else { continue };
                    self.give_up(write, why, out);
                }
                Waiting::Read(ticket) => {
                    let waits = |(_, times): &&mut (Read, Times)| led && times.deadline > now;
                    if let Some((_, times)) = self.reads.get_mut(ticket).filter(waits) {
                        times.expiry = times.deadline;
                        self.deadlines.insert((times.expiry, Waiting::Read(ticket)), ());
                        continue;
                    }
                    self.remove_read(ticket);
                    let why = if led { RefuseReason::TimedOut } else { RefuseReason::NoLeader };
                    out.call(Upcall::Refuse { ticket, why });
                }
            }
        }
    }

    /// Answers all requests, because the node stops.
    pub(crate) fn stop(&mut self, out: &mut Actions) {
        for (_, write) in self.writes.take() {
            self.give_up(write, RefuseReason::Stopping, out);
        }
        for (ticket, _) in self.reads.take() {
            out.call(Upcall::Refuse { ticket, why: RefuseReason::Stopping });
        }
        let next_seq = self.next_seq;
        *self = Self { next_seq, held_from: next_seq, ..Self::new(self.boot) };
    }

    /// Drops the requests whose clients no longer wait for an answer. Writes that were already sent
    /// to a leader may still be executed.
    pub(crate) fn forget(&mut self, tickets: &[Ticket]) {
        let gone: BTreeSet<Ticket> = tickets.iter().copied().collect();
        for ticket in tickets {
            self.remove_read(*ticket);
        }
        let mut unsent = Vec::new();
        for (seq, write) in self.writes.iter_mut() {
            if write.ticket.is_some_and(|ticket| gone.contains(&ticket)) {
                write.ticket = None;
                if !write.sent {
                    unsent.push(*seq);
                }
            }
        }
        for seq in unsent {
            self.remove_write(seq);
        }
    }

    fn give_up(&self, write: Write, why: RefuseReason, out: &mut Actions) {
        match write.ticket {
            Some(ticket) if write.sent => out.call(Upcall::Unknown(ticket)),
            Some(ticket) => out.call(Upcall::Refuse { ticket, why }),
            None => {}
        }
    }

    fn remove_write(&mut self, seq: u64) -> Option<Write> {
        let write = self.writes.remove(seq)?;
        self.bytes -= write.body.len();
        if write.sent {
            self.sent -= write.body.len();
        }
        self.deadlines.remove((write.expiry, Waiting::Write(seq)));
        Some(write)
    }

    fn remove_read(&mut self, ticket: Ticket) {
        let Some((read, Times { expiry, .. })) = self.reads.remove(ticket) else { return };
        self.deadlines.remove((expiry, Waiting::Read(ticket)));
        match read {
            Read::Held => {
                self.held.remove(&ticket);
            }
            Read::Asked(_) => {}
            Read::Indexed(index) => {
                self.indexed.remove(&(index, ticket));
            }
            Read::Awaits(seen) => {
                self.awaiting.remove(&(seen, ticket));
            }
        }
    }
}
