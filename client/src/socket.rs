//! One connection to a node, and the attempts to open it.

use crate::conn::{Conn, Drained};
use mio::event::Event;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::mem;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabkeeper_core::client::{GREETING_WAIT, Talk};
use zabkeeper_core::store::Op;
use zabkeeper_proto::client::{ClientRequest, encode_subscription};

/// The request id of the greeting: a status request, which the client sends first on each
/// connection, and repeats regularly. No other request has this id.
pub(super) const GREETING: u64 = 0;

/// The id of the status that a node sends whenever the membership changes.
pub(super) const MEMBERS_NOTIFICATION: u64 = u64::MAX;

/// Maximum pause before the client tries the next address of a name. If there are many addresses,
/// the pause is shorter, so that the client tries all of them within the time limit.
const PAUSE: Duration = Duration::from_millis(250);

/// Maximum amount of unsent data in the kernel, in bytes. With this limit, the kernel accepts more
/// data only after it has sent earlier data. So the client notices whether a large request makes
/// progress.
const AHEAD: usize = 64 << 10;

/// Maximum time for which the client assumes that the kernel is still sending the last bytes of a
/// large request. In this time, a link with 128 kbit/s transfers [`AHEAD`] bytes.
const LAST_PART: Duration = Duration::from_secs(4);

/// A connection to a node. Until a node has answered, there can be several attempts in progress,
/// each with another address of the same name. The first attempt that gets an answer becomes the
/// connection.
#[derive(Debug)]
pub(super) struct Socket {
    pub(super) endpoint: usize,
    pub(super) conn: Conn,
    /// The state of the protocol with the node. `None` until TCP is connected.
    pub(super) talk: Option<Talk>,
    /// False if the node has last reported that it does not serve clients.
    pub(super) is_serving: bool,
    /// The time at which the last greeting was sent.
    pub(super) greeted: Instant,
    /// True if a part of an answer was received, or a part of the queued requests was sent, and
    /// [`Sockets`](super::sockets::Sockets) has not reported this progress yet.
    progress: bool,
    /// The time until which the kernel may still be sending the last bytes of a large request.
    sends_until: Option<Instant>,
    /// The time since which queued requests have been waiting for space in the kernel's send
    /// buffer. `None` if the kernel has accepted all requests.
    blocked: Option<Instant>,
    /// Addresses of the name that were not tried yet.
    pub(super) others: VecDeque<SocketAddr>,
    /// The other attempts in progress, besides `conn`.
    rivals: VecDeque<(Conn, Option<Talk>)>,
    pause: Duration,
    next_attempt: Instant,
}

impl Socket {
    /// Creates a connection whose first attempt, `conn`, is already in progress. Until a node
    /// answers, the client also tries the addresses in `others`, one after another. The pauses
    /// between these attempts are so short that all attempts begin within the time `patience`.
    pub(super) fn new(
        endpoint: usize,
        conn: Conn,
        others: VecDeque<SocketAddr>,
        patience: Duration,
    ) -> Self {
        let shares = u32::try_from(others.len()).unwrap_or(u32::MAX).saturating_add(2);
        let pause = PAUSE.min(patience / shares);
        let next_attempt = Instant::now() + pause;
        let rivals = VecDeque::new();
        let greeted = Instant::now();
        Self {
            endpoint,
            conn,
            talk: None,
            is_serving: true,
            greeted,
            progress: false,
            sends_until: None,
            blocked: None,
            others,
            rivals,
            pause,
            next_attempt,
        }
    }

    /// Sets the options that only a connected socket accepts.
    pub(super) fn tune(&self) {
        // Ignore errors, because the connection works without these options. They only reduce
        // latency, and help to detect dead peers and stalled requests.
        let _ = self.conn.tune();
        let _ = self.conn.hold_back(AHEAD);
    }

    /// Asks the node for its status, which identifies the ensemble and its members.
    pub(super) fn greet(&mut self) {
        match &mut self.talk {
            Some(talk) => talk.ask(GREETING, &Op::Status),
            none => *none = Some(Talk::begin(GREETING).0),
        }
        self.greeted = Instant::now();
        let timeout_ms = u32::try_from(GREETING_WAIT.get() / 1000).unwrap_or(u32::MAX);
        let greeting = ClientRequest { id: GREETING, timeout_ms, op: Op::Status };
        encode_subscription(&greeting, MEMBERS_NOTIFICATION, self.conn.output());
    }

    /// Time until the next address must be tried. `None` if the connection is open, or if there are
    /// no more addresses.
    pub(super) fn next_attempt(&self) -> Option<Duration> {
        let needed = !self.is_open() && !self.others.is_empty();
        needed.then(|| self.next_attempt.saturating_duration_since(Instant::now()))
    }

    /// Removes and returns the next address if it must be tried now.
    pub(super) fn take_address(&mut self) -> Option<SocketAddr> {
        self.next_attempt().filter(Duration::is_zero)?;
        self.next_attempt = Instant::now() + self.pause;
        self.others.pop_front()
    }

    /// Adds an attempt at another address.
    pub(super) fn add_attempt(&mut self, conn: Conn) {
        self.rivals.push_back((conn, None));
    }

    /// Number of attempts in progress.
    pub(super) fn attempts(&self) -> usize {
        1 + self.rivals.len()
    }

    /// The addresses of the other attempts in progress.
    pub(super) fn rivals(&self) -> impl Iterator<Item = SocketAddr> {
        self.rivals.iter().map(|(conn, _)| conn.peer())
    }

    /// If a node has answered, ends all other attempts. Otherwise, makes the next attempt the
    /// current one, so that repeated calls reach all attempts in turn.
    pub(super) fn turn(&mut self) {
        if self.is_open() {
            self.rivals.clear();
        } else if let Some((conn, talk)) = self.rivals.pop_front() {
            let before = (mem::replace(&mut self.conn, conn), mem::replace(&mut self.talk, talk));
            self.rivals.push_back(before);
        }
    }

    /// Replaces the failed attempt with another one that is in progress, and lets the client try
    /// the next address immediately. Returns false if no other attempt is in progress.
    pub(super) fn drop_attempt(&mut self) -> bool {
        self.next_attempt = Instant::now();
        let next = self.rivals.pop_front();
        next.map(|(conn, talk)| (self.conn, self.talk) = (conn, talk)).is_some()
    }

    /// Passes an event to all attempts, because all of them share one token.
    pub(super) fn reported(&mut self, event: &Event) {
        let rivals = self.rivals.iter_mut().map(|(conn, _)| conn);
        rivals.chain([&mut self.conn]).for_each(|conn| conn.reported(event));
    }

    /// True once the node has answered. Requests can then be sent.
    pub(super) fn is_open(&self) -> bool {
        self.talk.as_ref().is_some_and(Talk::is_open)
    }

    /// Writes queued requests, as far as the kernel accepts them.
    pub(super) fn write(&mut self) -> io::Result<()> {
        let (blocked, before) = (self.blocked, self.conn.taken());
        self.conn.write()?;
        let waits = self.conn.backlog() > 0;
        self.blocked = waits.then(|| blocked.unwrap_or_else(Instant::now));
        // Requests that the kernel accepts immediately are no sign of progress: it accepts them
        // even if the node hangs.
        if let Some(since) = blocked
            && self.conn.taken() > before
        {
            self.progress = true;
            // The kernel still has to send the last data. Allow twice the time for which the
            // requests were blocked.
            let rest = (since.elapsed() * 2).min(LAST_PART);
            self.sends_until = (!waits).then(|| Instant::now() + rest);
        }
        Ok(())
    }

    /// Clears the recorded progress after a complete reply, because the reply itself shows that the
    /// node works.
    pub(super) fn answered(&mut self) {
        (self.progress, self.sends_until) = (false, None);
    }

    /// True if a transfer has made progress since the last call, or if the kernel may still be
    /// sending the last bytes of a large request.
    pub(super) fn has_progress(&mut self) -> bool {
        let sends = self.sends_until.is_some_and(|until| Instant::now() < until);
        mem::take(&mut self.progress) || sends
    }

    /// Reads all available data. Its size needs no limit, because the client has requested all of
    /// it.
    pub(super) fn read(&mut self) -> io::Result<()> {
        let before = self.conn.unread().len();
        let drained = self.conn.read(usize::MAX)?;
        self.progress |= self.conn.unread().len() > before;
        match drained {
            Drained::Dry | Drained::More => Ok(()),
            Drained::Ended => {
                let what = "the node closed the connection";
                Err(io::Error::new(ErrorKind::UnexpectedEof, what))
            }
        }
    }
}
