//! State of one connection: its unanswered requests in order, its watches, and its memory.

use super::budget::{Charge, SMALL};
use super::limits::Limits;
use super::transport::{Asked, Fault, Sent};
use crate::store::{Answer, Watch};
use crate::words::{End, Instant, Micros, SessionId, Ticket};
use alloc::collections::{BTreeMap, VecDeque};
use core::mem;
use core::net::IpAddr;

/// Expected size of the first reply on a connection, in bytes.
const UNKNOWN: usize = 16 << 10;
/// Number of requests that a connection may have in progress even if their replies are expected to
/// be large.
const ALWAYS: usize = 4;
/// While a connection's unanswered transactions have at most this number of checks and steps, they
/// count as ordinary writes: they neither wait for large transactions nor delay them.
pub(super) const FEW_STEPS: usize = 64;
/// Approximate memory of a path with its metadata, or of any small message, in bytes.
const REST: usize = 256;

/// What a connection must wait for before it is read again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Waits {
    /// The connection waits for nothing: it is read as soon as data arrives.
    #[default]
    Nothing,
    /// The connection waits until some of its replies are sent.
    Replies,
    /// The next write waits until the disk has caught up, or until other transactions are done.
    Disk,
    /// The next write is costly, and waits until other costly writes are done.
    CostlyWrites,
    /// The connection waits until this number of bytes is reserved for its next request, or for the
    /// reply to that request.
    Memory(usize),
    /// The next request waits until the node's state is recent enough for it. To find out when this
    /// is the case, the service has sent the replica a read with this ticket.
    State(Ticket),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Conn {
    /// IP address of the client. The number of clients with the same address is limited.
    pub(super) addr: Option<IpAddr>,
    /// True if this is a status-only connection: the client can only ask for the node's status.
    pub(super) control: bool,
    /// True once the client has closed its sending side. The client can still receive replies.
    pub(super) ended: bool,
    pub(super) waits: Waits,
    /// The next request, if it has arrived but cannot start yet.
    pub(super) next: Option<Asked>,
    /// Time by which the next request must start.
    pub(super) deadline: Instant,
    /// True if the socket may have unread data.
    pub(super) unread: bool,
    /// True while the connection is queued for reading.
    pub(super) queued: bool,
    /// True while the connection is queued for writing.
    pub(super) due: bool,
    /// True while the next reply waits for memory.
    pub(super) starved: bool,
    /// The session that last used the connection.
    pub(super) session: Option<SessionId>,
    /// Last time at which the node decided whether the connection's data counts as a keepalive.
    pub(super) signed: Instant,
    /// True once a listing has timed out waiting for a leader. Until there is a leader, further
    /// listings are refused immediately.
    pub(super) leaderless: bool,
    /// Requests whose replies have not been sent, oldest first.
    pub(super) requests: VecDeque<Open>,
    /// Watches, by the ids that the client gave them.
    pub(super) watches: BTreeMap<u64, Watching>,
    /// True if a watch has changes to report for which the send buffer had no space.
    pub(super) behind: bool,
    /// Size of the connection's buffers in bytes, as reported by the transport.
    pub(super) buffers: usize,
    /// Memory reserved for a large request, in bytes.
    pub(super) incoming: usize,
    /// Memory reserved for a large reply, in bytes.
    pub(super) outgoing: usize,
    /// True if the last reservation overtook others.
    pub(super) has_overtaken: bool,
    /// True from the start of a listing until its page is in the send buffer.
    pub(super) lists: bool,
    pub(super) watch_bytes: usize,
    /// Memory of the requests in progress, in bytes.
    asked: usize,
    /// Memory of the replies that are not encoded yet, in bytes.
    pub(super) replies: usize,
    /// Number of checks and steps in unanswered transactions.
    pub(super) steps: usize,
    /// Number of keys that unanswered writes touch beyond those that they name.
    pub(super) keys: usize,
    /// Moving average of a reply's size, in bytes.
    typical: usize,
    /// Memory usage of the connection, as counted in the memory budget.
    pub(super) charged: Charge,
    /// Number of bytes in the send buffer.
    pub(super) backlog: usize,
    /// Time at which the connection last made progress, for example by receiving or sending data.
    pub(super) progress: Instant,
    /// Time at which the first part of an incomplete request arrived.
    pub(super) partial: Option<Instant>,
    /// Measures how fast the client reads its replies: the start of the current interval, the bytes
    /// sent since then, and the bytes left after the last write. `None` if nothing is left to send.
    window: Option<(Instant, usize, usize)>,
    /// True once [`Conn::needs_try`] has asked for an attempt to write.
    tried: bool,
}

/// A request whose reply has not been sent.
#[derive(Clone, Debug, Default)]
pub(super) struct Open {
    pub(super) id: u64,
    pub(super) ticket: Ticket,
    /// The session to which the request belongs.
    pub(super) session: Option<SessionId>,
    /// True if the reply starts a watch.
    pub(super) watch: bool,
    /// True if the reply is a page of a listing.
    pub(super) page: bool,
    /// The reply, once it is known.
    pub(super) end: Option<End<Answer>>,
    /// Memory of the reply in bytes, or of the request while the reply is unknown.
    pub(super) bytes: usize,
    /// Number of checks and steps, if the request is a transaction.
    pub(super) steps: usize,
    /// Number of keys that a write touches beyond those that it names.
    pub(super) keys: usize,
}

#[derive(Clone, Debug)]
pub(super) struct Watching {
    pub(super) watch: Watch,
    /// Id of this watch's topic, which collects the changes for all watches with the same keys and
    /// options. `None` until the node has set the watch.
    pub(super) topic: Option<u64>,
    /// True once the reply that starts the watch is in the send buffer.
    pub(super) started: bool,
}

impl Watching {
    /// Approximate memory of the watch in bytes, including its entry in the index of topics.
    pub(super) fn bytes(&self) -> usize {
        REST + 2 * self.watch.path.as_str().len()
    }
}

impl Conn {
    pub(super) fn new(addr: IpAddr, control: bool, now: Instant) -> Self {
        Self { addr: Some(addr), control, progress: now, typical: UNKNOWN, ..Self::default() }
    }

    /// Adds a request, which may already have a reply.
    pub(super) fn open(&mut self, open: Open) {
        let bytes = open.end.as_ref().map_or(REST + open.bytes, weight);
        *if open.end.is_some() { &mut self.replies } else { &mut self.asked } += bytes;
        self.lists |= open.page;
        self.steps += open.steps;
        self.keys += open.keys;
        self.requests.push_back(Open { bytes, ..open });
        // A refused listing needs no memory for its page.
        if !self.needs_outgoing() {
            self.outgoing = 0;
        }
    }

    /// Finds the unanswered request with this ticket. `requests` is sorted by ticket.
    pub(super) fn request(&mut self, ticket: Ticket) -> Option<&mut Open> {
        let at = self.requests.partition_point(|open| open.ticket < ticket);
        self.requests.get_mut(at).filter(|open| open.ticket == ticket && open.end.is_none())
    }

    /// Stores the reply to a request.
    pub(super) fn answer(&mut self, ticket: Ticket, end: End<Answer>) {
        let Some(open) = self.request(ticket) else { return };
        let bytes = weight(&end);
        let asked = mem::replace(&mut open.bytes, bytes);
        open.end = Some(end);
        let (steps, keys) = (open.steps, open.keys);
        self.steps -= steps;
        self.keys -= keys;
        (self.asked, self.replies) = (self.asked - asked, self.replies + bytes);
        self.typical = self.typical - self.typical / 8 + bytes / 8;
        planted!(AnswerAsReady => self.requests.make_contiguous().sort_by_key(|it| it.end.is_none()));
    }

    /// The oldest request, if its reply is ready to be sent.
    pub(super) fn ready(&self) -> Option<(&Open, &End<Answer>)> {
        let open = self.requests.front()?;
        Some((open, open.end.as_ref()?))
    }

    /// True if the connection may still need the memory that is reserved for a large reply.
    pub(super) fn needs_outgoing(&self) -> bool {
        self.lists || self.next.is_some() || self.ready().is_some()
    }

    /// True if the connection may start one more request. This depends on the number of its open
    /// requests, the expected size of their replies, and the free memory. A connection without open
    /// requests or unsent replies may always start one.
    pub(super) fn may_ask(&self, limits: &Limits, short: bool) -> bool {
        let open = self.requests.len();
        let unsent = self.backlog + self.replies + open * self.typical;
        let hoards = short && self.uses() > SMALL;
        let may = open < limits.requests && !hoards && (unsent < limits.buffer || open < ALWAYS);
        may || open == 0 && self.backlog == 0
    }

    /// True if the next request must wait until replies are sent. A request that already occupies
    /// memory does not wait: the replies may need this memory before they can be sent, so waiting
    /// could cause a deadlock.
    pub(super) fn must_pause(&self, limits: &Limits, short: bool) -> bool {
        self.incoming == 0 && self.next.is_none() && !self.may_ask(limits, short)
    }

    /// True if all requests of this connection are answered, and all replies are sent.
    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty() && self.backlog == 0 && self.next.is_none()
    }

    /// True if the connection can be closed: the client sends nothing more, and has received all
    /// replies.
    pub(super) fn is_finished(&self) -> bool {
        self.ended && self.is_idle() && !self.queued && self.waits == Waits::Nothing
    }

    pub(super) fn charge(&self, limits: &Limits) -> Charge {
        let next = self.next.as_ref().map_or(0, |asked| asked.bytes);
        let held = self.buffers.max(self.incoming) + self.outgoing;
        // In these cases, the request may depend on others that still need memory. If its own
        // memory counted as reserved, it could block them, and cause a deadlock.
        let is_stuck = matches!(self.waits, Waits::Memory(_) | Waits::State(_) | Waits::Replies);
        // If overtaking reservations counted, a stream of them could keep a large one waiting
        // forever.
        let in_order = if self.has_overtaken { 0 } else { self.incoming + self.outgoing };
        Charge {
            used: held + next + self.asked + self.watch_bytes,
            reserved: in_order + if is_stuck { 0 } else { next },
            // A send buffer keeps its size until the client has read all of it.
            unsent: if self.backlog > 0 { self.buffers.max(self.backlog) } else { 0 },
            watches: self.watch_bytes,
            replies: self.replies,
            steps: if self.steps > FEW_STEPS { self.steps } else { 0 },
            keys: if self.keys > limits.exempt_keys() { self.keys } else { 0 },
        }
    }

    /// Memory that the connection uses, including unsent replies, in bytes.
    pub(super) const fn uses(&self) -> usize {
        self.charged.used + self.charged.replies
    }

    /// Memory that the connection waits for, in bytes: the total, and the part that must still be
    /// reserved.
    pub(super) fn wants(&self) -> (usize, usize) {
        let reply = self.ready().filter(|_| self.starved).map(|(open, _)| open.bytes);
        match (reply, self.waits) {
            (Some(bytes), _) => (bytes, bytes),
            (None, Waits::Memory(bytes)) if self.next.is_some() => (bytes, bytes),
            (None, Waits::Memory(bytes)) => (bytes, bytes.saturating_sub(self.buffers)),
            _ => (0, 0),
        }
    }

    /// Records how much data the socket has accepted, and how much is left to send.
    pub(super) fn sent(&mut self, Sent { bytes, left }: Sent, now: Instant) {
        if bytes > 0 {
            self.progress = now;
        }
        self.backlog = left;
        self.window = match self.window {
            _ if left == 0 => None,
            Some((since, sent, before)) if bytes < before => Some((since, sent + bytes, left)),
            // The socket has accepted all bytes that were left after the last write, so a new
            // interval for measuring the client's speed begins.
            _ => Some((now, 0, left)),
        };
        self.tried &= self.window.is_some_and(|(since, ..)| since < now);
    }

    /// True if the node must try to write, to find out whether the client reads its replies too
    /// slowly. The socket alone does not show this: it reports free space only when much of its
    /// buffer is free.
    pub(super) fn needs_try(&mut self, now: Instant, limits: &Limits) -> bool {
        let window = self.window.filter(|_| !self.due);
        let is_late = window.is_some_and(|(since, ..)| now.since(since) > limits.stall);
        is_late && !mem::replace(&mut self.tried, true)
    }

    /// Returns the reason to close the connection, if there is one: it is idle, a request has not
    /// arrived completely in time, or the client reads its replies too slowly.
    pub(super) fn fault(&mut self, now: Instant, limits: &Limits) -> Option<Fault> {
        let silent = now.since(self.progress);
        let is_idle = self.is_idle() && self.watches.is_empty() && !self.queued;
        let overstays = self.control && silent.get() > limits.stall.get() / 2;
        if overstays || is_idle && silent > limits.idle {
            return Some(Fault::Idle);
        }
        // The deadline for an incomplete request is suspended while the node does not read from the
        // connection.
        if self.waits != Waits::Nothing || self.queued {
            self.partial = self.partial.map(|_| now);
        }
        if self.partial.is_some_and(|since| now.since(since) > limits.request) {
            return Some(Fault::Unfinished);
        }
        // While the connection is queued for writing, the delay is caused by the node, not by the
        // client.
        let (since, sent, left) = self.window.filter(|_| !self.due)?;
        let span = now.since(since);
        if span <= limits.stall {
            return None;
        }
        (self.window, self.tried) = (Some((now, 0, left)), false);
        let enough = limits.rate as u128 * u128::from(span.get()) / 1_000_000;
        ((sent as u128) < enough).then_some(Fault::Stuck)
    }

    /// True if the node does not read the connection because its client has not read any replies
    /// after the time `since`.
    pub(super) fn is_blocked_by_client(&self, since: Instant) -> bool {
        self.waits == Waits::Replies && self.backlog > 0 && !self.due && self.progress <= since
    }

    /// True if the connection uses more than `large` bytes, and has made no progress for `span`
    /// because it waits for its client.
    pub(super) fn hoards(&self, now: Instant, span: Micros, large: usize) -> bool {
        let is_read = self.waits == Waits::Nothing && !self.queued;
        let client = self.window.is_some() && !self.due || self.partial.is_some() && is_read;
        client && self.uses() > large && now.since(self.progress) >= span
    }
}

/// Approximate memory of a reply that is not encoded yet, in bytes.
pub(super) fn weight(end: &End<Answer>) -> usize {
    REST + if let End::Done { answer, .. } = end { answer.bytes(REST) } else { 0 }
}
