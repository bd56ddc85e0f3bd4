//! One connection of the load generator.

use crate::driver::{ConnError, Driver, Op, RequestOutcome, ServerMessage};
use crate::socket::Socket;
use std::io::{self, ErrorKind, Read, Write};

/// An unanswered request. Times are in microseconds since the start of the generator.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InFlightRequest {
    pub(crate) op: Op,
    pub(crate) key_index: u32,
    /// The time at which the request was due. The latency is measured from this time.
    pub(crate) scheduled_at_micros: u64,
    /// The time at which the request was sent.
    pub(crate) sent_at_micros: u64,
}

/// The phase that a connection has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnState {
    Closed,
    /// The socket is connecting. This includes the TLS handshake and the token.
    Connecting,
    /// TCP is connected, but the server is not ready for requests yet.
    Handshaking,
    /// The server accepts requests.
    Open,
}

/// A connection to a server, with its unanswered requests.
#[derive(Debug)]
pub(crate) struct Conn<D> {
    /// Index of the server's address in the list of endpoints.
    pub(crate) endpoint_index: usize,
    stream: Option<Socket>,
    pub(crate) state: ConnState,
    driver: D,
    /// The time at which the connection was last opened, in microseconds since the start of the
    /// generator.
    opened_at_micros: u64,
    /// One slot for each simultaneous request. A slot contains its request until the answer
    /// arrives.
    in_flight: Vec<Option<InFlightRequest>>,
    /// Slots without a request.
    free_slots: Vec<u32>,
    /// Number of free slots that cannot be used until the server's flow control allows more
    /// requests.
    pub(crate) blocked_slot_count: usize,
    /// Encoded data to send. The socket has already accepted the first `written_len` bytes.
    outgoing: Vec<u8>,
    written_len: usize,
    /// The first part of an answer that has not arrived completely.
    incoming: Vec<u8>,
    /// True if the connection is in the engine's list of connections with data to write.
    pub(crate) needs_flush: bool,
    /// Number of watch events that the engine has not counted yet.
    pub(crate) new_event_count: u32,
}

impl<D: Driver> Conn<D> {
    /// Creates a closed connection for up to `max_in_flight` simultaneous requests.
    pub(crate) fn new(endpoint: usize, max_in_flight: u32, driver: D) -> Self {
        let slot_count = usize::try_from(max_in_flight).unwrap_or(usize::MAX);
        Self {
            endpoint_index: endpoint,
            stream: None,
            state: ConnState::Closed,
            driver,
            opened_at_micros: 0,
            in_flight: vec![None; slot_count],
            free_slots: (0..max_in_flight).rev().collect(),
            blocked_slot_count: 0,
            outgoing: Vec::new(),
            written_len: 0,
            incoming: Vec::new(),
            needs_flush: false,
            new_event_count: 0,
        }
    }

    /// Starts to use a socket that is still connecting.
    pub(crate) fn open(&mut self, stream: Socket, driver: D, now: u64) {
        self.stream = Some(stream);
        self.state = ConnState::Connecting;
        self.driver = driver;
        self.opened_at_micros = now;
    }

    /// Closes the connection. Calls `on_lost` for each request without an answer.
    pub(crate) fn close(&mut self, mut on_lost: impl FnMut(InFlightRequest)) {
        self.stream = None;
        self.state = ConnState::Closed;
        self.blocked_slot_count = 0;
        self.outgoing.clear();
        self.written_len = 0;
        self.incoming.clear();
        for (slot, entry) in (0..).zip(&mut self.in_flight) {
            if let Some(request) = entry.take() {
                self.free_slots.push(slot);
                on_lost(request);
            }
        }
    }

    /// Closes a connection whose session has ended. A reset frees the port at once: after an orderly
    /// close, thousands of connections per second would use up the machine's ports.
    pub(crate) fn reset(&mut self) {
        if let Some(stream) = &self.stream {
            // If this fails, the connection is closed in the orderly way.
            let _ = stream.reset_on_drop();
        }
        self.close(|_| {});
    }

    pub(crate) fn has_session(&self) -> bool {
        self.state == ConnState::Open && self.driver.has_session()
    }

    /// Handles an event of a connecting socket. Returns true if the socket is connected, and false
    /// if it is still connecting.
    pub(crate) fn finish_connect(&mut self) -> Result<bool, ConnError> {
        let Some(stream) = &mut self.stream else {
            return Ok(false);
        };
        if !stream.poll_connect()? {
            return Ok(false);
        }
        let is_ready = self.driver.start_handshake(&mut self.outgoing);
        self.state = if is_ready { ConnState::Open } else { ConnState::Handshaking };
        Ok(true)
    }

    /// True if the server accepts requests and there is a free slot.
    pub(crate) fn has_free_slot(&self) -> bool {
        self.state == ConnState::Open && !self.free_slots.is_empty()
    }

    /// True if the server's flow control allows a request.
    pub(crate) fn has_send_window(&self) -> bool {
        self.driver.has_send_window()
    }

    /// True if there is data to write.
    pub(crate) fn has_outgoing_data(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Encodes a request, if there is a free slot for it.
    pub(crate) fn queue_request(&mut self, mut request: InFlightRequest) {
        if request.op == Op::CloseSession {
            request.scheduled_at_micros = self.opened_at_micros;
        }
        if let Some(slot) = self.free_slots.pop()
            && let Some(entry) = self.in_flight.get_mut(usize::try_from(slot).unwrap_or(usize::MAX))
        {
            self.driver.encode_request(slot, request.op, request.key_index, &mut self.outgoing);
            *entry = Some(request);
        }
    }

    /// The time since which the client has been waiting for the server. If the connection is not
    /// ready for requests, this is the time at which it was opened. Otherwise, it is the time at
    /// which the oldest unanswered request was sent.
    pub(crate) fn waiting_since_micros(&self) -> Option<u64> {
        match self.state {
            ConnState::Closed => None,
            ConnState::Connecting | ConnState::Handshaking => Some(self.opened_at_micros),
            ConnState::Open => {
                self.in_flight.iter().flatten().map(|request| request.sent_at_micros).min()
            }
        }
    }

    /// Asks the server to end the session, if there is one.
    pub(crate) fn request_session_end(&mut self, now: u64) {
        if self.has_session() {
            self.queue_request(InFlightRequest {
                op: Op::CloseSession,
                key_index: 0,
                scheduled_at_micros: now,
                sent_at_micros: now,
            });
            // Ignore errors: if the connection is lost, the session expires.
            let _ = self.flush();
        }
    }

    /// Writes as much as the socket accepts.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        let Some(stream) = &mut self.stream else {
            return Ok(());
        };
        while let Some(rest) = self.outgoing.get(self.written_len..)
            && !rest.is_empty()
        {
            match stream.write(rest) {
                Ok(n) => self.written_len += n,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.outgoing.clear();
        self.written_len = 0;
        stream.flush()
    }

    /// Reads everything that is available, and calls `on_reply` for each answer. The content of
    /// `scratch` is overwritten.
    pub(crate) fn read(
        &mut self,
        scratch: &mut [u8],
        mut on_reply: impl FnMut(InFlightRequest, RequestOutcome),
    ) -> Result<(), ConnError> {
        loop {
            let Some(stream) = &mut self.stream else {
                return Ok(());
            };
            let len = match stream.read(scratch) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.into()),
                Ok(0) => return Err(ConnError::Closed),
                Ok(len) => len,
            };
            let received = scratch.get(..len).unwrap_or_default();
            if self.incoming.is_empty() {
                let consumed = self.process_messages(received, &mut on_reply)?;
                self.incoming.extend_from_slice(received.get(consumed..).unwrap_or_default());
            } else {
                let mut incoming = std::mem::take(&mut self.incoming);
                incoming.extend_from_slice(received);
                let consumed = self.process_messages(&incoming, &mut on_reply)?;
                incoming.drain(..consumed);
                self.incoming = incoming;
            }
            // A short read means that the socket is empty, as epoll(7) guarantees for streams.
            if len < scratch.len() {
                return Ok(());
            }
        }
    }

    /// Processes the complete messages at the start of `bytes`. Returns their total size in bytes.
    fn process_messages(
        &mut self,
        bytes: &[u8],
        on_reply: &mut impl FnMut(InFlightRequest, RequestOutcome),
    ) -> Result<usize, ConnError> {
        let Self { driver, outgoing, in_flight, free_slots, state, new_event_count, .. } = self;
        driver.receive(bytes, outgoing, &mut |message| match message {
            ServerMessage::Ready => *state = ConnState::Open,
            ServerMessage::WatchEvent => *new_event_count += 1,
            ServerMessage::Reply(slot, outcome) => {
                let entry = in_flight.get_mut(usize::try_from(slot).unwrap_or(usize::MAX));
                if let Some(request) = entry.and_then(Option::take) {
                    free_slots.push(slot);
                    on_reply(request, outcome);
                }
            }
        })
    }
}
