//! Client for etcd's KV service: gRPC calls over HTTP/2 without TLS. It must use little CPU time,
//! because the measured servers run on the same machine.

use std::collections::HashMap;
use zabkeeper_load::{
    ConnError, Driver, KEYS_PER_GROUP, Op, RequestOutcome, ServerMessage, ValuePool,
};

// Types and flags of HTTP/2 frames (RFC 9113).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
/// Flag that marks a SETTINGS or PING frame as an acknowledgement.
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
const FRAME_HEADER_BYTES: usize = 9;
/// Largest frame that every server accepts, in bytes.
const MAX_FRAME_BYTES: usize = 16_384;
/// Initial flow-control window of a connection, in bytes.
const DEFAULT_WINDOW_BYTES: u32 = 65_535;
const MAX_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// The highest bit of a frame's stream id is reserved.
const STREAM_ID_MASK: u32 = (1 << 31) - 1;
/// Size of the header of a gRPC message in bytes: a flag for compression, and the length.
const GRPC_HEADER_BYTES: usize = 5;
/// Upper bound on the size of a put request without its value, in bytes.
const PUT_OVERHEAD_BYTES: usize = 64;

/// Client side of a connection. Each request has its own stream.
#[derive(Clone, Debug)]
pub(crate) struct EtcdDriver {
    /// True if reads are serializable: the contacted node answers them without the leader.
    serializable: bool,
    /// Value that all writes use.
    values: ValuePool,
    next_stream_id: u32,
    /// Unanswered requests by HTTP/2 stream: the slot in the load generator, the operation, and the
    /// number of bytes received so far.
    in_flight: HashMap<u32, (u32, Op, usize)>,
    /// Number of bytes that the server's flow control still allows the client to send.
    send_window_bytes: i64,
    /// Number of bytes received since the last window update.
    bytes_since_window_update: u32,
    /// Buffer for the message of a request.
    message: Vec<u8>,
}

impl EtcdDriver {
    /// Creates a client that writes these values. With `serializable`, the contacted node answers
    /// reads without the leader.
    pub(crate) fn new(values: ValuePool, serializable: bool) -> Self {
        Self {
            serializable,
            values,
            next_stream_id: 1,
            in_flight: HashMap::new(),
            send_window_bytes: i64::from(DEFAULT_WINDOW_BYTES),
            bytes_since_window_update: 0,
            message: Vec::new(),
        }
    }

    /// Handles a frame from the server. When the last frame of an answer has arrived, passes the
    /// answer to `on_message`.
    fn on_frame(
        &mut self,
        header: FrameHeader,
        body: &[u8],
        out: &mut Vec<u8>,
        on_message: &mut impl FnMut(ServerMessage),
    ) -> Result<(), ConnError> {
        let needs_ack = header.flags & ACK == 0;
        match header.kind {
            DATA => {
                self.bytes_since_window_update =
                    self.bytes_since_window_update.saturating_add(body.len() as u32);
                if let Some((.., bytes)) = self.in_flight.get_mut(&header.stream_id) {
                    *bytes += body.len();
                }
            }
            SETTINGS if needs_ack => {
                put_frame(out, SETTINGS, ACK, 0, &[]);
                on_message(ServerMessage::Ready);
            }
            PING if needs_ack => put_frame(out, PING, ACK, 0, body),
            WINDOW_UPDATE if header.stream_id == 0 => {
                self.send_window_bytes += i64::from(
                    read_i32(body, 0)
                        .ok_or_else(|| ConnError::ProtocolViolation("a short frame".to_owned()))?,
                );
            }
            // The server accepts no more requests.
            GOAWAY => return Err(ConnError::Closed),
            _ => {}
        }
        let ends_stream = matches!(header.kind, DATA | HEADERS) && header.flags & END_STREAM != 0;
        if (ends_stream || header.kind == RST_STREAM)
            && let Some((slot, op, bytes)) = self.in_flight.remove(&header.stream_id)
        {
            let outcome = match bytes
                .checked_sub(GRPC_HEADER_BYTES)
                .filter(|bytes| ends_stream && *bytes > 0)
            {
                // A failed call has no message, only a status in its trailers. The server may still
                // have executed the request.
                None => RequestOutcome::Unknown,
                Some(bytes) if op == Op::Read && bytes < self.values.value_bytes() => {
                    RequestOutcome::Missing
                }
                Some(_) => RequestOutcome::Success,
            };
            on_message(ServerMessage::Reply(slot, outcome));
        }
        Ok(())
    }
}

impl Driver for EtcdDriver {
    fn start_handshake(&mut self, out: &mut Vec<u8>) -> bool {
        out.extend_from_slice(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        let mut settings = INITIAL_WINDOW_SIZE.to_vec();
        settings.extend_from_slice(&MAX_WINDOW_BYTES.to_be_bytes());
        put_frame(out, SETTINGS, 0, 0, &settings);
        put_frame(
            out,
            WINDOW_UPDATE,
            0,
            0,
            &(MAX_WINDOW_BYTES - DEFAULT_WINDOW_BYTES).to_be_bytes(),
        );
        false
    }

    fn has_send_window(&self) -> bool {
        usize::try_from(self.send_window_bytes)
            .is_ok_and(|send_window| send_window >= self.values.value_bytes() + PUT_OVERHEAD_BYTES)
    }

    fn encode_request(&mut self, slot: u32, op: Op, key_index: u32, out: &mut Vec<u8>) {
        let stream = self.next_stream_id;
        self.next_stream_id += 2;
        self.in_flight.insert(stream, (slot, op, 0));
        let path: &[u8] = match op {
            Op::Read => b"/etcdserverpb.KV/Range",
            Op::Create | Op::Write => b"/etcdserverpb.KV/Put",
            _ => unreachable!("no load for etcd contains {op:?}"),
        };
        put_frame(out, HEADERS, END_HEADERS, stream, &encode_headers(path, stream == 1));
        let message = &mut self.message;
        message.clear();
        message.extend_from_slice(&[0; GRPC_HEADER_BYTES]);
        put_field(message, 1, key_name(key_index).as_bytes());
        if op != Op::Read {
            put_field(message, 2, self.values.next_value());
        } else if self.serializable {
            message.extend_from_slice(&[7 << 3, 1]);
        }
        let len = (message.len() - GRPC_HEADER_BYTES) as u32;
        message[1..GRPC_HEADER_BYTES].copy_from_slice(&len.to_be_bytes());
        self.send_window_bytes -= message.len() as i64;
        let mut parts = message.chunks(MAX_FRAME_BYTES).peekable();
        while let Some(part) = parts.next() {
            let flags = if parts.peek().is_none() { END_STREAM } else { 0 };
            put_frame(out, DATA, flags, stream, part);
        }
    }

    fn receive(
        &mut self,
        input: &[u8],
        out: &mut Vec<u8>,
        on_message: &mut impl FnMut(ServerMessage),
    ) -> Result<usize, ConnError> {
        let mut consumed = 0;
        while let Some(header) = FrameHeader::parse(&input[consumed..]) {
            let start = consumed + FRAME_HEADER_BYTES;
            let Some(body) = input.get(start..start + header.len) else { break };
            consumed = start + header.len;
            self.on_frame(header, body, out, on_message)?;
        }
        if self.bytes_since_window_update > MAX_WINDOW_BYTES / 4 {
            put_frame(out, WINDOW_UPDATE, 0, 0, &self.bytes_since_window_update.to_be_bytes());
            self.bytes_since_window_update = 0;
        }
        Ok(consumed)
    }
}

#[derive(Clone, Copy, Debug)]
struct FrameHeader {
    len: usize,
    kind: u8,
    flags: u8,
    stream_id: u32,
}

impl FrameHeader {
    fn parse(input: &[u8]) -> Option<Self> {
        let &[l0, l1, l2, kind, flags, s0, s1, s2, s3] =
            input.first_chunk::<FRAME_HEADER_BYTES>()?;
        Some(Self {
            len: u32::from_be_bytes([0, l0, l1, l2]) as usize,
            kind,
            flags,
            stream_id: u32::from_be_bytes([s0, s1, s2, s3]) & STREAM_ID_MASK,
        })
    }
}

/// A name as long as the paths in the other systems.
fn key_name(number: u32) -> String {
    format!("/bench/{:05}/{number:08}", number / KEYS_PER_GROUP)
}

/// Reads the big-endian number at `offset`, if `bytes` is long enough.
fn read_i32(bytes: &[u8], offset: usize) -> Option<i32> {
    Some(i32::from_be_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn put_frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, body: &[u8]) {
    out.extend_from_slice(&(body.len() as u32).to_be_bytes()[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(body);
}

/// Headers of a request (RFC 7541). The `is_first` request of a connection adds the constant
/// headers to the header table. Later requests refer to them by index.
fn encode_headers(path: &[u8], is_first: bool) -> Vec<u8> {
    let mut block = vec![0x83, 0x86, 0x04, path.len() as u8]; // POST, http, and this path
    block.extend_from_slice(path);
    if !is_first {
        block.extend_from_slice(&[0x80 | 64, 0x80 | 63, 0x80 | 62]);
        return block;
    }
    let indexed_headers: [(&[u8], &[u8]); 3] = [
        (b"\x41", b"127.0.0.1"),        // :authority
        (b"\x5f", b"application/grpc"), // content-type
        (b"\x40\x02te", b"trailers"),
    ];
    for (name, value) in indexed_headers {
        block.extend_from_slice(name);
        block.push(value.len() as u8);
        block.extend_from_slice(value);
    }
    block
}

/// Appends a field of type `bytes` in the format of protocol buffers.
fn put_field(out: &mut Vec<u8>, field_number: u8, bytes: &[u8]) {
    out.push(field_number << 3 | 2);
    let mut len = bytes.len();
    while len >= 0x80 {
        out.push(len as u8 | 0x80);
        len >>= 7;
    }
    out.push(len as u8);
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_match_requests_when_received_byte_by_byte() {
        let mut etcd =
            EtcdDriver::new(ValuePool::new(256, zabkeeper_load::ValueContent::Random), false);
        let mut sent = Vec::new();
        for slot in 0..3 {
            etcd.encode_request(slot, Op::Read, 7, &mut sent);
        }

        let mut received = Vec::new();
        put_frame(&mut received, SETTINGS, 0, 0, &[]);
        put_frame(&mut received, SETTINGS, ACK, 0, &[]);
        put_frame(&mut received, PING, 0, 0, b"12345678");
        put_frame(&mut received, HEADERS, END_HEADERS, 3, &[0x88]);
        put_frame(&mut received, HEADERS, END_HEADERS | END_STREAM, 1, &[0x88]); // a failed call
        put_frame(&mut received, DATA, 0, 3, &[0; 105]);
        put_frame(&mut received, DATA, 0, 3, &[0; 200]);
        put_frame(&mut received, HEADERS, END_HEADERS | END_STREAM, 3, &[]);
        put_frame(&mut received, DATA, 0, 5, &[0; 105]);
        put_frame(&mut received, RST_STREAM, 0, 5, &[0; 4]);

        let (mut messages, mut buffer, mut out) = (Vec::new(), Vec::new(), Vec::new());
        for byte in received {
            buffer.push(byte);
            let consumed = etcd.receive(&buffer, &mut out, &mut |it| messages.push(it)).unwrap();
            buffer.drain(..consumed);
        }
        let answer = ServerMessage::Reply;
        let expected = [
            answer(0, RequestOutcome::Unknown),
            answer(1, RequestOutcome::Success),
            answer(2, RequestOutcome::Unknown),
        ];
        assert_eq!(messages[0], ServerMessage::Ready);
        assert_eq!(messages[1..], expected);
        let mut answers = Vec::new();
        put_frame(&mut answers, SETTINGS, ACK, 0, &[]);
        put_frame(&mut answers, PING, ACK, 0, b"12345678");
        assert_eq!(out, answers);
    }

    #[test]
    fn requests_respect_flow_control_window() {
        let mut etcd =
            EtcdDriver::new(ValuePool::new(10_000, zabkeeper_load::ValueContent::Random), false);
        let mut sent = 0;
        while etcd.has_send_window() {
            etcd.encode_request(0, Op::Write, 7, &mut Vec::new());
            sent += 1;
        }
        assert_eq!(sent, 6);
        let mut update = Vec::new();
        put_frame(&mut update, WINDOW_UPDATE, 0, 0, &20_000u32.to_be_bytes());
        etcd.receive(&update, &mut Vec::new(), &mut |_| ()).unwrap();
        assert!(etcd.has_send_window());
    }
}
