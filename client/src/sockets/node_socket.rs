//! One connection to a node, and the attempts to open it.

use crate::net::conn::{Conn, ReadStatus};
use crate::net::connector::DialedConn;
use mio::event::Event;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::mem;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabkeeper_proto::client::{ClientRequest, encode_request, encode_subscription};
use zabkeeper_tree::api::{Op, Token};
use zabkeeper_tree::client::{ClientConnection, HANDSHAKE_TIMEOUT};

/// The request id of the handshake: a status request, which the client sends first on each
/// connection, and repeats regularly. No other request has this id.
pub(crate) const HANDSHAKE_ID: u64 = 0;

/// The id of the status that a node sends whenever the membership changes.
pub(crate) const MEMBERS_NOTIFICATION_ID: u64 = u64::MAX;

/// Maximum pause before the client tries the next address of a name. If there are many addresses,
/// the pause is shorter, so that the client tries all of them within the time limit.
const MAX_CONNECT_ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Maximum amount of unsent data in the kernel, in bytes. With this limit, the kernel accepts more
/// data only after it has sent earlier data. So the client notices whether a large request makes
/// progress.
const MAX_KERNEL_BACKLOG_BYTES: usize = 64 << 10;

/// Maximum time for which the client assumes that the kernel is still sending the last bytes of a
/// large request. In this time, a link with 128 kbit/s transfers [`MAX_KERNEL_BACKLOG_BYTES`]
/// bytes.
const MAX_KERNEL_DRAIN_TIME: Duration = Duration::from_secs(4);

/// A connection to a node. Until a node has answered, there can be several attempts in progress,
/// each with another address of the same name. The first attempt that gets an answer becomes the
/// connection.
#[derive(Debug)]
pub(crate) struct NodeSocket {
    pub(crate) endpoint_index: usize,
    pub(crate) conn: Conn,
    /// The token for `conn`.
    token: Option<Token>,
    /// The state of the protocol with the node. `None` until TCP is connected.
    pub(crate) protocol: Option<ClientConnection>,
    /// False if the node has last reported that it does not serve clients.
    pub(crate) is_serving: bool,
    /// The time at which the last status request was sent.
    pub(crate) last_status_request_at: Instant,
    /// True if a part of a reply was received, or a part of the queued requests was sent, and
    /// [`SocketSet`](super::SocketSet) has not reported this progress yet.
    has_unreported_progress: bool,
    /// The time until which the kernel may still be sending the last bytes of a large request.
    kernel_sending_until: Option<Instant>,
    /// The time since which queued requests have been waiting for space in the kernel's send
    /// buffer. `None` if the kernel has accepted all requests.
    blocked_since: Option<Instant>,
    /// Addresses of the name that were not tried yet.
    pub(crate) untried_addrs: VecDeque<SocketAddr>,
    /// The other attempts in progress, besides `conn`.
    other_attempts: VecDeque<ConnectAttempt>,
    connect_attempt_delay: Duration,
    next_attempt_at: Instant,
}

#[derive(Debug)]
struct ConnectAttempt {
    conn: Conn,
    token: Option<Token>,
    protocol: Option<ClientConnection>,
}

impl NodeSocket {
    /// Creates a connection whose first attempt, `dialed`, is already in progress. Until a node
    /// answers, the client also tries the addresses in `untried_addrs`, one after another. The
    /// pauses between these attempts are so short that all attempts begin within the time
    /// `connect_timeout`.
    pub(crate) fn new(
        endpoint: usize,
        dialed: DialedConn,
        untried_addrs: VecDeque<SocketAddr>,
        connect_timeout: Duration,
    ) -> Self {
        let divisor = u32::try_from(untried_addrs.len()).unwrap_or(u32::MAX).saturating_add(2);
        let attempt_delay = MAX_CONNECT_ATTEMPT_DELAY.min(connect_timeout / divisor);
        let next_attempt_at = Instant::now() + attempt_delay;
        let other_attempts = VecDeque::new();
        let last_status_request_at = Instant::now();
        Self {
            endpoint_index: endpoint,
            conn: dialed.conn,
            token: dialed.token,
            protocol: None,
            is_serving: true,
            last_status_request_at,
            has_unreported_progress: false,
            kernel_sending_until: None,
            blocked_since: None,
            untried_addrs,
            other_attempts,
            connect_attempt_delay: attempt_delay,
            next_attempt_at,
        }
    }

    pub(crate) const fn has_token(&self) -> bool {
        self.token.is_some()
    }

    /// Sets the options that only a connected socket accepts.
    pub(crate) fn set_socket_options(&self) {
        // Ignore errors, because the connection works without these options. They only reduce
        // latency, and help to detect dead peers and stalled requests.
        let _ = self.conn.set_socket_options();
        let _ = self.conn.limit_kernel_backlog(MAX_KERNEL_BACKLOG_BYTES);
    }

    /// Asks the node for its status, which identifies the ensemble and its members. The token
    /// precedes the first such request.
    pub(crate) fn send_status_request(&mut self) {
        let timeout_ms = u32::try_from(HANDSHAKE_TIMEOUT.get() / 1000).unwrap_or(u32::MAX);
        match (&mut self.protocol, self.token) {
            (Some(protocol), _) => protocol.register_request(HANDSHAKE_ID, &Op::Status),
            (None, None) => self.protocol = Some(ClientConnection::start_handshake(HANDSHAKE_ID).0),
            (None, Some(token)) => {
                let (protocol, [op, _]) =
                    ClientConnection::start_handshake_with_token(HANDSHAKE_ID, token);
                self.protocol = Some(protocol);
                encode_request(
                    &ClientRequest { id: HANDSHAKE_ID, timeout_ms, op },
                    self.conn.output(),
                );
            }
        }
        self.last_status_request_at = Instant::now();
        let request = ClientRequest { id: HANDSHAKE_ID, timeout_ms, op: Op::Status };
        encode_subscription(&request, MEMBERS_NOTIFICATION_ID, self.conn.output());
    }

    /// Time until the next address must be tried. `None` if the connection is open, or if there are
    /// no more addresses.
    pub(crate) fn time_until_next_attempt(&self) -> Option<Duration> {
        let is_needed = !self.is_open() && !self.untried_addrs.is_empty();
        is_needed.then(|| self.next_attempt_at.saturating_duration_since(Instant::now()))
    }

    /// Removes and returns the next address if it must be tried now.
    pub(crate) fn take_due_address(&mut self) -> Option<SocketAddr> {
        if self.time_until_next_attempt() != Some(Duration::ZERO) {
            return None;
        }
        self.next_attempt_at = Instant::now() + self.connect_attempt_delay;
        self.untried_addrs.pop_front()
    }

    /// Adds an attempt at another address.
    pub(crate) fn add_connect_attempt(&mut self, DialedConn { conn, token, .. }: DialedConn) {
        self.other_attempts.push_back(ConnectAttempt { conn, token, protocol: None });
    }

    /// Number of attempts in progress.
    pub(crate) fn attempt_count(&self) -> usize {
        1 + self.other_attempts.len()
    }

    /// The addresses of the other attempts in progress.
    pub(crate) fn other_attempt_addrs(&self) -> impl Iterator<Item = SocketAddr> {
        self.other_attempts.iter().map(|attempt| attempt.conn.peer())
    }

    /// If a node has answered, ends all other attempts. Otherwise, makes the next attempt the
    /// current one, so that repeated calls reach all attempts in turn.
    pub(crate) fn rotate_connect_attempts(&mut self) {
        if self.is_open() {
            self.other_attempts.clear();
        } else if let Some(next) = self.other_attempts.pop_front() {
            let previous = self.switch_connect_attempt(next);
            self.other_attempts.push_back(previous);
        }
    }

    /// Makes `next` the current attempt, and returns the previous one.
    fn switch_connect_attempt(&mut self, next: ConnectAttempt) -> ConnectAttempt {
        ConnectAttempt {
            conn: mem::replace(&mut self.conn, next.conn),
            token: mem::replace(&mut self.token, next.token),
            protocol: mem::replace(&mut self.protocol, next.protocol),
        }
    }

    /// Replaces the failed attempt with another one that is in progress, and lets the client try
    /// the next address immediately. Returns false if no other attempt is in progress.
    pub(crate) fn replace_failed_attempt(&mut self) -> bool {
        self.next_attempt_at = Instant::now();
        let Some(next) = self.other_attempts.pop_front() else { return false };
        self.switch_connect_attempt(next);
        true
    }

    /// Passes an event to all attempts, because all of them share one token.
    pub(crate) fn on_event(&mut self, event: &Event) {
        self.conn.on_event(event);
        for attempt in &mut self.other_attempts {
            attempt.conn.on_event(event);
        }
    }

    /// True once the node has answered. Requests can then be sent.
    pub(crate) fn is_open(&self) -> bool {
        self.protocol.as_ref().is_some_and(ClientConnection::is_open)
    }

    /// Writes queued requests, as far as the kernel accepts them.
    pub(crate) fn write(&mut self) -> io::Result<()> {
        let blocked_since = self.blocked_since;
        let written_before = self.conn.total_written();
        self.conn.write()?;
        let is_blocked = self.conn.unsent_len() > 0 && !self.conn.is_handshaking();
        self.blocked_since = is_blocked.then(|| blocked_since.unwrap_or_else(Instant::now));
        // Requests that the kernel accepts immediately are no sign of progress: it accepts them
        // even if the node hangs.
        if let Some(since) = blocked_since
            && self.conn.total_written() > written_before
        {
            self.has_unreported_progress = true;
            // The kernel still has to send the last data. Allow twice the time for which the
            // requests were blocked.
            let drain_time = (since.elapsed() * 2).min(MAX_KERNEL_DRAIN_TIME);
            self.kernel_sending_until = (!is_blocked).then(|| Instant::now() + drain_time);
        }
        Ok(())
    }

    /// Clears the recorded progress after a complete reply, because the reply itself shows that the
    /// node works.
    pub(crate) fn clear_transfer_progress(&mut self) {
        self.has_unreported_progress = false;
        self.kernel_sending_until = None;
    }

    /// True if a transfer has made progress since the last call, or if the kernel may still be
    /// sending the last bytes of a large request.
    pub(crate) fn take_transfer_progress(&mut self) -> bool {
        let is_kernel_sending =
            self.kernel_sending_until.is_some_and(|until| Instant::now() < until);
        mem::take(&mut self.has_unreported_progress) || is_kernel_sending
    }

    /// Reads all available data. Its size needs no limit, because the client has requested all of
    /// it.
    pub(crate) fn read(&mut self) -> io::Result<()> {
        let unread_before = self.conn.unread().len();
        let status = self.conn.read(usize::MAX)?;
        if self.conn.unread().len() > unread_before {
            self.has_unreported_progress = true;
        }
        match status {
            ReadStatus::Drained | ReadStatus::MaybeMore => Ok(()),
            ReadStatus::Eof => {
                let message = "the node closed the connection";
                Err(io::Error::new(ErrorKind::UnexpectedEof, message))
            }
        }
    }
}
