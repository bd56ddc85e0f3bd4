//! The client port of a node that waits to be added. One thread serves all connections without
//! blocking, so that idle ones do not delay an operator.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use zabkeeper_core::api::{Op, OperatorRequest, Refusal, RequestResult, Response};
use zabkeeper_core::types::Revision;
use zabkeeper_core::zab::Status;
use zabkeeper_proto::client::{self, ClientReply, ClientRequest};
use zabkeeper_proto::frame;

/// If more clients connect, the oldest connection is closed.
const MAX_CONNECTIONS: usize = 128;
/// Much less than [`MAX_CONNECTIONS`], so that a new client has several rounds to send its request.
const MAX_ACCEPTS_PER_ROUND: usize = 32;
const MAX_REQUEST_BYTES: usize = 4096;
const IDLE_PAUSE: Duration = Duration::from_millis(20);
/// The pause after a round that has left connections in the listener's queue.
const BUSY_PAUSE: Duration = Duration::from_millis(2);

/// Answers requests for the node's identity with `status`, and refuses all others, until `is_done`
/// is true. `listener` must not block.
pub(super) fn serve(listener: &TcpListener, status: &Status, is_done: &AtomicBool) {
    let mut connections: VecDeque<Connection> = VecDeque::new();
    while !is_done.load(Ordering::Relaxed) {
        let mut accepted = 0;
        while accepted < MAX_ACCEPTS_PER_ROUND
            && let Ok((stream, _)) = listener.accept()
        {
            accepted += 1;
            if connections.len() == MAX_CONNECTIONS {
                connections.pop_front();
            }
            if stream.set_nonblocking(true).is_ok() {
                connections.push_back(Connection { stream, input: Vec::new() });
            }
        }
        connections.retain_mut(|connection| connection.serve(status).is_ok());
        thread::sleep(if accepted == MAX_ACCEPTS_PER_ROUND { BUSY_PAUSE } else { IDLE_PAUSE });
    }
}

struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
}

impl Connection {
    /// Reads once, and answers the complete requests. After an error, the connection must be
    /// closed. That includes a client that does not read its replies.
    fn serve(&mut self, status: &Status) -> io::Result<()> {
        let mut chunk = [0; MAX_REQUEST_BYTES];
        match self.stream.read(&mut chunk) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => self.input.extend_from_slice(chunk.get(..count).unwrap_or_default()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        }
        let mut output = Vec::new();
        while let Some(request) = frame::parse(&self.input, frame::Kind::Request, MAX_REQUEST_BYTES)
            .map_err(|_| ErrorKind::InvalidData)?
        {
            client::encode_reply(&build_reply(&request, status), &mut output);
            let consumed = request.encoded_len();
            self.input.drain(..consumed);
        }
        self.stream.write_all(&output)
    }
}

fn build_reply(request: &frame::Frame<'_>, status: &Status) -> ClientReply {
    if let Ok(ClientRequest { id, op: Op::Operator(operator), .. }) =
        client::decode_request(request)
        && *operator == OperatorRequest::Identify
    {
        let response = Response::Status(Box::new(status.clone()));
        return ClientReply {
            id,
            result: RequestResult::Done { revision: Revision::ZERO, response },
        };
    }
    let id = client::request_id(request).unwrap_or_default();
    ClientReply { id, result: RequestResult::Refused(Refusal::NoLeader) }
}
