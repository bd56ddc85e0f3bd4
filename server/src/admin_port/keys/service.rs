//! A connection to the node's client service, inside this process.

use super::errors;
use crate::admin_port::access::Permit;
use crate::admin_port::budget::{MemoryPool, MemoryReservation};
use crate::admin_port::response::HttpError;
use crate::admin_port::state::AdminPortState;
use crate::client::sockets::InProcessClient;
use std::io;
use std::os::unix::net;
use std::time::{Duration, Instant};
use tokio::net::UnixStream;
use tokio::task::coop::consume_budget;
use tokio::time::{sleep, timeout};
use zabkeeper_client::Completion;
use zabkeeper_proto::client::{self, ClientReply, ClientRequest};
use zabkeeper_proto::frame::{self, Kind, MAX_REPLY_BODY};
use zabkeeper_tree::api::{Op, Refusal, RequestResult, Response};

/// Time limit for the event loop to accept a connection.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout that the node gets with each attempt. A shorter one for the last attempt would turn
/// a refusal into an unknown result.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Additional time for the node's own answer to a timeout, which may be a definite refusal.
const REPLY_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// Time after which no further attempt begins. It is enough for an election.
pub(super) const RETRY_PERIOD: Duration = Duration::from_secs(4);
const RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_READ_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct ServiceConnection {
    stream: UnixStream,
    last_request_id: u64,
    /// The received part of the next reply.
    input: Vec<u8>,
    reply_pool: MemoryPool,
    /// Covers the reply that is being received, or else the last one.
    reply_memory: Option<MemoryReservation>,
    /// True if the last request was a write. Its reply must not wait for memory, because a timeout
    /// would make the result unknown. A write with a large result reserves memory in advance.
    expects_write_reply: bool,
}

impl ServiceConnection {
    /// Connects as the sender of a request.
    pub(super) async fn open(
        state: &AdminPortState,
        permit: &Permit<'_>,
    ) -> Result<Self, HttpError> {
        let node = state.node.attached_node().ok_or_else(|| {
            errors::unavailable("the node is starting, or is not a member of an ensemble yet")
        })?;
        let (stream, socket) = socket_pair().map_err(|error| {
            errors::unavailable(format!("cannot connect to the node: {error}; try again later"))
        })?;
        let client = InProcessClient {
            socket,
            addr: permit.client().addr,
            identity: permit.identity(),
            is_console: permit.is_console(),
        };
        let Ok(Ok(())) = timeout(OPEN_TIMEOUT, node.handle.connect(client)).await else {
            return Err(errors::unavailable("the node is stopping or blocked; try another node"));
        };
        Ok(Self {
            stream,
            last_request_id: 0,
            input: Vec::new(),
            reply_pool: state.key_budget.replies.clone(),
            reply_memory: None,
            expects_write_reply: false,
        })
    }

    /// Takes the memory for large replies from this pool, and not from that of ordinary requests.
    pub(super) fn with_reply_pool(self, reply_pool: MemoryPool) -> Self {
        Self { reply_pool, ..self }
    }

    /// Executes a request. It is repeated only after a refusal, so no write is executed twice. After
    /// an error, the connection must not be used again.
    pub(super) async fn execute(&mut self, op: Op) -> Result<Completion, HttpError> {
        let started_at = Instant::now();
        loop {
            match self.attempt(op.clone()).await {
                RequestResult::Done { revision, response } => {
                    return Ok(Completion::new(revision, response));
                }
                RequestResult::Refused(Refusal::NoLeader | Refusal::Busy)
                    if started_at.elapsed() < RETRY_PERIOD =>
                {
                    sleep(RETRY_DELAY).await;
                }
                RequestResult::Refused(refusal) => return Err(errors::refusal(refusal)),
                RequestResult::Invalid(reason) => return Err(HttpError::invalid(reason)),
                RequestResult::Unknown if matches!(op, Op::Write(_)) => {
                    return Err(errors::unknown_outcome());
                }
                RequestResult::Unknown => return Err(errors::refusal(Refusal::TimedOut)),
            }
        }
    }

    async fn attempt(&mut self, op: Op) -> RequestResult<Response> {
        // The node executes no request of which it has received only a part.
        let Ok(Ok(id)) = timeout(ATTEMPT_TIMEOUT, self.send(op, ATTEMPT_TIMEOUT)).await else {
            return RequestResult::Refused(Refusal::TimedOut);
        };
        match timeout(ATTEMPT_TIMEOUT + REPLY_GRACE_PERIOD, self.receive()).await {
            Ok(Ok(reply)) if reply.id == id => reply.result,
            _ => RequestResult::Unknown,
        }
    }

    /// Sends a request, and returns its id.
    pub(super) async fn send(&mut self, op: Op, timeout: Duration) -> io::Result<u64> {
        self.last_request_id += 1;
        self.expects_write_reply = matches!(op, Op::Write(_));
        let id = self.last_request_id;
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let mut bytes = Vec::new();
        client::encode_request(&ClientRequest { id, timeout_ms, op }, &mut bytes);
        let mut unsent = bytes.as_slice();
        while !unsent.is_empty() {
            self.stream.writable().await?;
            match self.stream.try_write(unsent) {
                Ok(count) => unsent = &unsent[count..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(id)
    }

    /// Receives the next reply, or report of a watch. If the future is dropped, nothing is lost.
    pub(super) async fn receive(&mut self) -> io::Result<ClientReply> {
        self.release_reply_memory();
        loop {
            let parsed = frame::parse(&self.input, Kind::Reply, MAX_REPLY_BODY);
            if let Some(frame) = parsed.map_err(io::Error::other)? {
                let reply = client::decode_reply(&frame).map_err(io::Error::other);
                self.input = Vec::new();
                return reply;
            }
            let missing_bytes = frame::missing_bytes(&self.input, Kind::Reply, MAX_REPLY_BODY)
                .map_err(io::Error::other)?;
            let has_header = self.input.len() >= frame::HEADER_BYTES;
            if has_header && self.reply_memory.is_none() && !self.expects_write_reply {
                self.reply_memory = Some(self.reply_pool.wait_for(missing_bytes).await);
            }
            self.read_up_to(missing_bytes).await?;
        }
    }

    async fn read_up_to(&mut self, max_bytes: usize) -> io::Result<()> {
        // A node that sends reports without a pause must not keep this task running.
        consume_budget().await;
        self.stream.readable().await?;
        let old_len = self.input.len();
        self.input.reserve_exact(max_bytes);
        self.input.resize(old_len + max_bytes.min(MAX_READ_BYTES), 0);
        let result = self.stream.try_read(&mut self.input[old_len..]);
        self.input.truncate(old_len + result.as_ref().map_or(0, |count| *count));
        match result {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ => Ok(()),
        }
    }

    /// Declares that the last reply no longer occupies memory.
    pub(super) fn release_reply_memory(&mut self) {
        if self.input.is_empty() {
            self.reply_memory = None;
        }
    }
}

fn socket_pair() -> io::Result<(UnixStream, net::UnixStream)> {
    let (own_end, node_end) = UnixStream::pair()?;
    Ok((own_end, node_end.into_std()?))
}
