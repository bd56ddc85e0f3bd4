//! Encodes and decodes Zabkeeper's client protocol for the load generator.

use super::request_encoder::CachingEncoder;
use std::collections::VecDeque;
use std::rc::Rc;
use zabkeeper_load::{ConnError, Driver, Op, RequestOutcome, ServerMessage};
use zabkeeper_proto::client::{ReplyKind, decode_reply_kind};
use zabkeeper_proto::frame;

/// The client side of a connection to a node. Replies arrive in the order of the requests.
#[derive(Clone, Debug)]
pub(super) struct ZabkeeperDriver {
    encoder: Rc<CachingEncoder>,
    /// Oldest first.
    pending_requests: VecDeque<PendingRequest>,
}

#[derive(Clone, Debug)]
struct PendingRequest {
    /// The slot of the request in the load generator.
    generator_slot: u32,
    op: Op,
    key_index: u32,
}

impl ZabkeeperDriver {
    /// Creates the client side of a connection, which sends the requests that `encoder` encodes.
    pub(super) fn new(encoder: CachingEncoder) -> Self {
        Self { encoder: Rc::new(encoder), pending_requests: VecDeque::new() }
    }
}

impl Driver for ZabkeeperDriver {
    fn encode_request(&mut self, slot: u32, op: Op, key: u32, out: &mut Vec<u8>) {
        self.encoder.encode(op, key, out);
        self.pending_requests.push_back(PendingRequest {
            generator_slot: slot,
            op,
            key_index: key,
        });
    }

    fn receive(
        &mut self,
        input: &[u8],
        _out: &mut Vec<u8>,
        emit: &mut impl FnMut(ServerMessage),
    ) -> Result<usize, ConnError> {
        let mut consumed = 0;
        loop {
            let rest = input.get(consumed..).unwrap_or_default();
            let frame = match frame::parse(rest, frame::Kind::Reply, frame::MAX_REPLY_BODY) {
                Ok(Some(frame)) => frame,
                Ok(None) => return Ok(consumed),
                Err(error) => return Err(ConnError::ProtocolViolation(error.to_string())),
            };
            consumed += frame.encoded_len();
            let (id, reply_kind) = decode_reply_kind(&frame)
                .map_err(|error| ConnError::ProtocolViolation(error.to_string()))?;
            match self.pending_requests.pop_front() {
                Some(PendingRequest { generator_slot: slot, op, key_index: key })
                    if u64::from(key) == id =>
                {
                    emit(ServerMessage::Reply(slot, classify_reply(op, reply_kind)));
                }
                _ => {
                    return Err(ConnError::ProtocolViolation(
                        "an answer to another question".to_owned(),
                    ));
                }
            }
        }
    }
}

fn classify_reply(op: Op, reply_kind: ReplyKind) -> RequestOutcome {
    match (op, reply_kind) {
        (Op::Create | Op::Write, ReplyKind::Written) | (Op::Read, ReplyKind::Found) => {
            RequestOutcome::Success
        }
        (Op::Create | Op::Write, ReplyKind::Failed) => RequestOutcome::Rejected,
        (Op::Read, ReplyKind::Missing) => RequestOutcome::Missing,
        (_, ReplyKind::Refused) => RequestOutcome::Refused,
        (_, ReplyKind::Unknown) => RequestOutcome::Unknown,
        _ => RequestOutcome::Invalid,
    }
}
