//! Replies to clients: their order, and when they are encoded and sent.

use super::budget::SMALL;
use super::conn::{Conn, Waits};
use super::transport::{Reply, Transport};
use super::{ITSELF, PLACE_BITS, Service};
use crate::store::{Answer, Op, SessionError, Then};
use crate::words::{ConnId, End, Instant, ReadLevel, RefuseReason, Ticket};
use alloc::boxed::Box;

impl Service {
    /// Processes the replica's reply to a request.
    pub fn answered(&mut self, ticket: Ticket, end: End<Answer>) {
        if let End::Done { revision, .. } = &end {
            self.applied = self.applied.max(*revision);
        }
        let place = (ticket.get() & ((1 << PLACE_BITS) - 1)) as usize;
        if place == ITSELF {
            self.own.extend(self.calls.remove(&ticket).map(|id| (id, once(end))));
            return;
        }
        // If a new connection has taken the index of a closed one, the reply is dropped: the new
        // connection has no request with this ticket.
        let Some(conn) = self.conns.at(place) else { return };
        let Some(it) = self.conns.get_mut(conn) else { return };
        if it.waits == Waits::State(ticket) {
            return self.state_reached(conn, end);
        }
        let Some(open) = it.request(ticket) else { return };
        let (id, session) = (open.id, open.session);
        if open.keys > self.limits.exempt_keys() {
            match end {
                End::Done { .. } => self.throttle.answered(open.keys),
                End::Unknown => self.throttle.abandon(open.keys, self.now),
                End::Refused(_) | End::Invalid(_) => {}
            }
        }
        if open.watch {
            self.set_watch(conn, id, &end);
        }
        let Some(it) = self.conns.get_mut(conn) else { return };
        if let End::Done { answer: Answer::Session(Err(why)), .. } = &end
            && matches!(why, SessionError::Gone | SessionError::Moved)
            // The connection may have switched to another session after this request. Data from the
            // client must still count as a keepalive for the new session.
            && it.session == session
        {
            // The client has lost the session, so further data from it must not count as a
            // keepalive.
            it.session = None;
        }
        it.answer(ticket, end);
        match it.ready().is_some() {
            true => self.queue_for_writing(conn),
            // This reply must wait until an earlier one is sent. In the meantime, its size counts
            // towards the connection's memory usage.
            false => self.settle(conn, None),
        }
    }

    /// Continues a read request that waited until this node's state was recent enough. If the
    /// replica has returned an error instead, the error becomes the reply.
    fn state_reached(&mut self, conn: ConnId, end: End<Answer>) {
        let Some(it) = self.conns.get_mut(conn) else { return };
        let Some(asked) = &mut it.next else { return };
        match (end, &mut asked.op) {
            (End::Done { revision, .. }, Ok(Op::Read { level, .. })) => {
                *level = ReadLevel::Local(revision);
                it.leaderless = false;
            }
            (end, op) => {
                it.leaderless = end == End::Refused(RefuseReason::NoLeader);
                *op = Err(Box::new(end));
            }
        }
        self.resume(conn);
    }

    /// Returns the next reply to a request that this process itself has sent, with the id of the
    /// request.
    pub fn next_own(&mut self) -> Option<(u64, End<Answer>)> {
        self.own.pop_front()
    }

    /// Must be called when the socket of a connection accepts data again.
    pub fn writable(&mut self, conn: ConnId) {
        if self.conns.get(conn).is_some_and(|it| it.backlog > 0) {
            self.queue_for_writing(conn);
        }
    }

    pub(super) fn queue_for_writing(&mut self, conn: ConnId) {
        if let Some(it) = self.conns.get_mut(conn).filter(|it| !it.due) {
            it.due = true;
            if it.behind { &mut self.lagging } else { &mut self.writing }.push_back(conn);
        }
    }

    /// Reports changes to watches and sends replies, until the current turn of the event loop has
    /// used up its time. Serves the connections whose watches have a backlog last.
    pub fn write(&mut self, now: Instant, transport: &mut impl Transport) {
        self.now = now;
        self.throttle.begin_pause(now);
        self.notify(transport);
        for lags in [false, true] {
            let waiting = if lags { &self.lagging } else { &self.writing }.len();
            for index in 0..waiting {
                let queue = if lags { &mut self.lagging } else { &mut self.writing };
                let is_late = index > 0 && transport.is_late();
                let Some(conn) = queue.pop_front_if(|_| !is_late) else { break };
                if lags {
                    self.catch_up(conn, transport);
                }
                self.write_one(conn, self.share(waiting), transport);
            }
        }
        planted!(KeepListingsWaiting, self.reserve() => ());
    }

    /// Sends up to `share` of the replies that are ready, as long as the send buffer has space.
    /// Then closes the connection if it is finished, or queues it for further work.
    pub(super) fn write_one(&mut self, conn: ConnId, share: usize, transport: &mut impl Transport) {
        self.active = self.now;
        let Some(it) = self.conns.get_mut(conn) else { return };
        it.due = false;
        // A watch must report a change before any reply can show it to the same client. So the
        // watches of this connection do not wait for their turn.
        if !it.behind && it.ready().is_some() && !self.topics.is_reported(self.applied) {
            planted!(ReplyBeforeChange, self.catch_up(conn, transport) => ());
        }
        for _ in 0..share {
            if !self.may_reply(conn) {
                break;
            }
            let Some(it) = self.conns.get_mut(conn) else { return };
            let Some((open, end)) = it.ready() else { return };
            let (id, watch, page, bytes) = (open.id, open.watch, open.page, open.bytes);
            it.backlog = transport.reply(conn, Reply { id, end, is_event: false });
            it.requests.pop_front();
            it.replies -= bytes;
            it.lists &= !page;
            if bytes > SMALL || page || it.outgoing > 0 && !it.needs_outgoing() {
                planted!(KeepPage, it.outgoing = 0 => ());
                self.settle_buffers(conn, transport);
            }
            if watch {
                self.start_watch((conn, id), transport);
            }
        }
        let Some(it) = self.conns.get_mut(conn) else { return };
        if it.backlog > 0 {
            match transport.write(conn) {
                Some(sent) => it.sent(sent, self.now),
                None => return self.close(conn, None, transport),
            }
        }
        self.settle_buffers(conn, transport);
        let short = self.budget.is_short();
        let Some(it) = self.conns.get(conn) else { return };
        if it.is_finished() {
            return self.close(conn, None, transport);
        }
        let continues = it.waits == Waits::Replies && it.may_ask(&self.limits, short);
        if it.backlog == 0 && !it.starved && (it.behind || it.ready().is_some()) {
            self.queue_for_writing(conn);
        }
        if continues {
            planted!(KeepPaused, self.resume(conn) => ());
        }
    }

    /// True if the next reply of a connection is ready and may be sent now. If there is no memory
    /// for the reply, the connection starts to wait for memory.
    fn may_reply(&mut self, conn: ConnId) -> bool {
        let full = self.budget.buffer(self.limits.buffer);
        let can_send = |it: &&mut Conn| it.backlog < full && !it.starved && !it.behind;
        let Some(it) = self.conns.get_mut(conn).filter(can_send) else { return false };
        let Some(bytes) = it.ready().map(|(open, _)| open.bytes) else { return false };
        let is_large = bytes > SMALL.max(self.budget.overtaking_bytes());
        let is_reserved = it.outgoing >= bytes.min(self.limits.page());
        it.starved = is_large && !is_reserved && !self.budget.has(bytes);
        if it.starved {
            // Keeping a smaller reservation while waiting could cause a deadlock.
            it.outgoing = 0;
            self.reserving.push_back(conn);
        }
        !it.starved
    }

    /// Measures the buffers of a connection, and updates the connection's memory usage.
    pub(super) fn settle_buffers(&mut self, conn: ConnId, transport: &mut impl Transport) {
        if self.conns.get(conn).is_some() {
            let buffers = transport.memory(conn, self.budget.is_short());
            self.settle(conn, Some(buffers));
        }
    }
}

/// A watch that this process itself has requested ends with its first reply. To get further
/// changes, the caller must repeat the request.
fn once(mut end: End<Answer>) -> End<Answer> {
    if let End::Done { answer: Answer::Changes(changes), .. } = &mut end
        && changes.then == Then::Live
    {
        changes.then = Then::Ask;
    }
    end
}
