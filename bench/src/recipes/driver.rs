//! Runs a recipe in a session of ZooKeeper's protocol.

use std::collections::VecDeque;
use zabkeeper_load::{ConnError, Driver, DriverConfig, Op, RequestOutcome, ServerMessage};
use zabkeeper_zookeeper::client::{
    ConnectRequest, ConnectResponse, Create, CreateFlags, ReplyHeader, Request, split_frame,
};
use zabkeeper_zookeeper::jute::{LENGTH_BYTES, MalformedRecord, Reader};
use zabkeeper_zookeeper::{EVENT_XID, Opcode};

/// Ends an operation. A connection runs one at a time, so the slot is always the first.
pub(super) const SUCCESS: ServerMessage = ServerMessage::Reply(0, RequestOutcome::Success);

/// The behaviour of one client. Each connection has its own clone.
pub(crate) trait Recipe: Clone {
    /// The first request of a session. A reply must then report [`ServerMessage::Ready`].
    fn on_session(&mut self) -> Request;

    /// The first request of an operation.
    fn start_operation(&mut self) -> Request;

    fn on_event(&mut self) -> Request;

    fn on_reply(&mut self, reply: &Reply<'_>) -> Result<Step, ConnError>;
}

/// A recipe's reaction to a reply.
#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    Send(Request),
    Report(ServerMessage),
    Wait,
}

#[derive(Debug)]
pub(crate) struct Reply<'a> {
    pub(super) opcode: Opcode,
    pub(super) error: i32,
    pub(super) record: &'a [u8],
}

impl Reply<'_> {
    /// Borrows the names, because copies would take CPU time from the servers.
    pub(super) fn children(&self) -> Result<Vec<&[u8]>, MalformedRecord> {
        let mut reader = Reader::new(self.record);
        (0..reader.count(LENGTH_BYTES)?).map(|_| reader.buffer_or_empty()).collect()
    }

    pub(super) fn unexpected(&self) -> ConnError {
        ConnError::ProtocolViolation(format!("{:?} ended with code {}", self.opcode, self.error))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionState {
    Opening,
    Open,
    Closing,
}

#[derive(Clone, Debug)]
pub(crate) struct RecipeDriver<R> {
    recipe: R,
    state: SessionState,
    last_xid: i32,
    /// Oldest first.
    pending_requests: VecDeque<(i32, Opcode)>,
}

impl<R: Recipe> RecipeDriver<R> {
    pub(crate) fn new(recipe: R) -> Self {
        let state = SessionState::Opening;
        Self { recipe, state, last_xid: 0, pending_requests: VecDeque::new() }
    }

    fn send(&mut self, request: &Request, out: &mut Vec<u8>) {
        self.last_xid = self.last_xid.checked_add(1).unwrap_or(1);
        request.encode(self.last_xid, out);
        self.pending_requests.push_back((self.last_xid, request.opcode()));
    }

    fn on_packet(&mut self, packet: &[u8]) -> Result<Step, ConnError> {
        if self.state == SessionState::Opening {
            if ConnectResponse::decode(packet)?.session_id == 0 {
                return Err(ConnError::Closed);
            }
            self.state = SessionState::Open;
            return Ok(Step::Send(self.recipe.on_session()));
        }
        let (header, record) = ReplyHeader::decode(packet)?;
        match header.xid {
            // Other sessions end at the same time, which deletes their znodes.
            EVENT_XID if self.state == SessionState::Closing => Ok(Step::Wait),
            EVENT_XID => Ok(Step::Send(self.recipe.on_event())),
            xid => match self.pending_requests.pop_front().filter(|(sent, _)| *sent == xid) {
                Some((_, Opcode::CloseSession)) => Ok(Step::Report(SUCCESS)),
                Some((_, opcode)) => {
                    self.recipe.on_reply(&Reply { opcode, error: header.error, record })
                }
                None => Err(ConnError::ProtocolViolation(format!("unexpected xid {xid}"))),
            },
        }
    }
}

impl<R: Recipe> Driver for RecipeDriver<R> {
    fn start_handshake(&mut self, out: &mut Vec<u8>) -> bool {
        ConnectRequest::new(DriverConfig::SESSION_TIMEOUT_MILLIS.into()).encode(out);
        false
    }

    fn encode_request(&mut self, _slot: u32, op: Op, _key: u32, out: &mut Vec<u8>) {
        let request = if op == Op::CloseSession {
            self.state = SessionState::Closing;
            Request::CloseSession
        } else {
            self.recipe.start_operation()
        };
        self.send(&request, out);
    }

    fn receive(
        &mut self,
        input: &[u8],
        out: &mut Vec<u8>,
        on_message: &mut impl FnMut(ServerMessage),
    ) -> Result<usize, ConnError> {
        let mut consumed = 0;
        while let Some((packet, packet_bytes)) = split_frame(&input[consumed..])? {
            consumed += packet_bytes;
            match self.on_packet(packet)? {
                Step::Send(request) => self.send(&request, out),
                Step::Report(message) => on_message(message),
                Step::Wait => {}
            }
        }
        Ok(consumed)
    }

    fn has_session(&self) -> bool {
        self.state != SessionState::Opening
    }
}

pub(super) fn create(path: String, flags: CreateFlags) -> Request {
    Request::Create(Create::new(path, Some(Vec::new()), flags))
}

pub(super) fn delete(path: String) -> Request {
    Request::Delete { path, version: -1 }
}
