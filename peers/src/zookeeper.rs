//! Client for the part of ZooKeeper's protocol that the load generator needs. Each message consists
//! of its length and a jute record.

use crate::encoding::{key_name, read_i32};
use zabkeeper_load::{ConnError, Driver, Op, RequestOutcome, ServerMessage};

const SESSION_TIMEOUT_MS: i32 = 30_000;
// Request types, and the errors for missing and existing keys, as in ZooDefs and KeeperException.
const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const CLOSE_SESSION: i32 = -11;
const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;
/// Size of the header of an answer in bytes: xid, zxid and error.
const REPLY_HEADER_BYTES: usize = 16;

/// Client side of a connection. The xid of a request is its slot in the load generator plus one.
#[derive(Clone, Debug)]
pub(crate) struct ZooKeeperDriver {
    /// Value that all writes use.
    value: Vec<u8>,
    has_session: bool,
    /// For each slot in the load generator, the unanswered operation, if any.
    in_flight: Vec<Option<Op>>,
}

impl ZooKeeperDriver {
    /// Creates a client that writes this value.
    pub(crate) fn new(value: Vec<u8>) -> Self {
        Self { value, has_session: false, in_flight: Vec::new() }
    }

    fn decode_reply(&mut self, message: &[u8]) -> Result<Option<ServerMessage>, ConnError> {
        let too_short = || ConnError::ProtocolViolation("a short answer".to_owned());
        if !self.has_session {
            // The server's first answer contains the protocol version and the granted session
            // timeout, which is 0 if the server refuses the session.
            if read_i32(message, 4).ok_or_else(too_short)? <= 0 {
                return Err(ConnError::Closed);
            }
            self.has_session = true;
            return Ok(Some(ServerMessage::Ready));
        }
        let xid = read_i32(message, 0).ok_or_else(too_short)?;
        let error = read_i32(message, 12).ok_or_else(too_short)?;
        let slot = xid.checked_sub(1).and_then(|slot| u32::try_from(slot).ok());
        let pending_op = slot.and_then(|slot| self.in_flight.get_mut(slot as usize)?.take());
        let (Some(slot), Some(op)) = (slot, pending_op) else {
            return Ok(None); // answer to the request that closes the session
        };
        let len =
            || read_i32(message, REPLY_HEADER_BYTES).and_then(|len| usize::try_from(len).ok());
        let outcome = match (error, op) {
            (0, Op::Read) if len() != Some(self.value.len()) => RequestOutcome::Missing,
            (0, _) | (NODE_EXISTS, Op::Create) => RequestOutcome::Success,
            (NO_NODE, Op::Read) => RequestOutcome::Missing,
            _ => RequestOutcome::Refused,
        };
        Ok(Some(ServerMessage::Reply(slot, outcome)))
    }
}

impl Driver for ZooKeeperDriver {
    fn start_handshake(&mut self, out: &mut Vec<u8>) -> bool {
        put_length_prefixed(out, |out| {
            put_i32(out, 0); // version
            out.extend_from_slice(&0i64.to_be_bytes()); // the last zxid seen
            put_i32(out, SESSION_TIMEOUT_MS);
            out.extend_from_slice(&0i64.to_be_bytes()); // a new session
            put_buffer(out, &[0; 16]); // empty session password
            out.push(0); // read-only servers are not accepted
        });
        false
    }

    fn encode_request(&mut self, slot: u32, op: Op, key_index: u32, out: &mut Vec<u8>) {
        let index = slot as usize;
        if self.in_flight.len() <= index {
            self.in_flight.resize(index + 1, None);
        }
        self.in_flight[index] = Some(op);
        put_length_prefixed(out, |out| {
            put_i32(out, slot as i32 + 1);
            let kind = match op {
                Op::Create => CREATE,
                Op::Write => SET_DATA,
                Op::Read => GET_DATA,
            };
            put_i32(out, kind);
            put_buffer(out, key_name(key_index).as_bytes());
            match op {
                Op::Create => {
                    put_buffer(out, &self.value);
                    put_i32(out, 1); // one ACL entry: all permissions ...
                    put_i32(out, 31);
                    put_buffer(out, b"world"); // ... for everyone
                    put_buffer(out, b"anyone");
                    put_i32(out, 0); // persistent
                }
                Op::Write => {
                    put_buffer(out, &self.value);
                    put_i32(out, -1); // any version
                }
                Op::Read => out.push(0), // no watch
            }
        });
    }

    fn receive(
        &mut self,
        input: &[u8],
        _out: &mut Vec<u8>,
        on_message: &mut impl FnMut(ServerMessage),
    ) -> Result<usize, ConnError> {
        let mut consumed = 0;
        while let Some(len) = read_i32(input, consumed) {
            let len = usize::try_from(len)
                .map_err(|_| ConnError::ProtocolViolation("a negative length".to_owned()))?;
            let start = consumed + 4;
            let Some(message) = input.get(start..start.saturating_add(len)) else { break };
            consumed = start + len;
            self.decode_reply(message)?.into_iter().for_each(&mut *on_message);
        }
        Ok(consumed)
    }

    fn encode_goodbye(&mut self, out: &mut Vec<u8>) {
        put_length_prefixed(out, |out| {
            put_i32(out, i32::MAX);
            put_i32(out, CLOSE_SESSION);
        });
    }
}

fn put_i32(out: &mut Vec<u8>, number: i32) {
    out.extend_from_slice(&number.to_be_bytes());
}

fn put_buffer(out: &mut Vec<u8>, bytes: &[u8]) {
    put_length_prefixed(out, |out| out.extend_from_slice(bytes));
}

/// Appends the bytes that `fill` writes, preceded by their length.
fn put_length_prefixed(out: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    put_i32(out, 0);
    fill(out);
    let len = (out.len() - start - 4) as i32;
    out[start..start + 4].copy_from_slice(&len.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates the answer to the request with this xid.
    fn encode_reply(xid: i32, error: i32, rest: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        put_length_prefixed(&mut out, |out| {
            put_i32(out, xid);
            out.extend_from_slice(&7i64.to_be_bytes());
            put_i32(out, error);
            out.extend_from_slice(rest);
        });
        out
    }

    #[test]
    fn replies_match_requests_when_received_byte_by_byte() {
        let mut zookeeper = ZooKeeperDriver::new(b"value".to_vec());
        let mut sent = Vec::new();
        zookeeper.encode_request(0, Op::Read, 7, &mut sent);
        assert_eq!(sent.len(), 4 + 8 + 4 + "/bench-00000007".len() + 1);
        zookeeper.encode_request(1, Op::Write, 7, &mut sent);
        zookeeper.encode_request(2, Op::Create, 7, &mut sent);

        let mut received = Vec::new();
        put_length_prefixed(&mut received, |out| {
            put_i32(out, 0);
            put_i32(out, SESSION_TIMEOUT_MS);
        });
        received.extend(encode_reply(2, NO_NODE, &[]));
        received.extend(encode_reply(3, NODE_EXISTS, &[]));
        let mut data = Vec::new();
        put_buffer(&mut data, b"value");
        received.extend(encode_reply(1, 0, &data));

        let (mut messages, mut pending_bytes) = (Vec::new(), Vec::new());
        for byte in received {
            pending_bytes.push(byte);
            let consumed = zookeeper
                .receive(&pending_bytes, &mut Vec::new(), &mut |it| messages.push(it))
                .unwrap();
            pending_bytes.drain(..consumed);
        }
        let answer = ServerMessage::Reply;
        let expected = [
            answer(1, RequestOutcome::Refused),
            answer(2, RequestOutcome::Success),
            answer(0, RequestOutcome::Success),
        ];
        assert_eq!(messages[0], ServerMessage::Ready);
        assert_eq!(messages[1..], expected);
        assert_eq!(
            zookeeper.receive(&[255; 4], &mut Vec::new(), &mut |_| ()),
            Err(ConnError::ProtocolViolation("a negative length".to_owned()))
        );
    }
}
