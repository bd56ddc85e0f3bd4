//! The server's side of a connection.
//!
//! The codec makes every check that needs no state, but never replies by itself: even a ping or a
//! malformed record becomes a request, so that the service keeps all replies in order.

mod acl;
mod config;
mod handshake;
mod identity;
mod limits;
mod paths;
mod principals;
mod reads;
mod reply;
mod request;
mod writes;

pub use config::CodecConfig;
pub use handshake::FOUR_LETTER_WORDS;
pub use identity::AuthFailure;

use crate::digest::login_name;
use crate::jute::{LENGTH_BYTES, MalformedRecord, Reader, Writer};
use crate::opcode::Opcode;
use crate::records::MAX_PACKET_BYTES;
use crate::sasl::SaslStep;
use handshake::Handshake;
use identity::Identity;
use reply::{PendingReply, ReplyFormat};
use request::ParsedRequest;
use std::collections::VecDeque;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use zabkeeper_core::types::{Micros, SessionId};
use zabkeeper_tree::api::{
    AclScheme, NameList, Op, RequestResult, Response, Secret, ZkId, ZkRequest, ZkResponse,
};
use zabkeeper_tree::service::{InboundRequest, Reply};
use zabkeeper_tree::store::request_cost;

/// Capacity that the queue of pending replies may keep while it is empty.
const MAX_IDLE_QUEUE_CAPACITY: usize = 128;

/// Decodes the requests of one connection, and encodes its replies and events.
pub struct Codec {
    config: Arc<CodecConfig>,
    phase: Phase,
    handshake: Handshake,
    identity: Identity,
    pending: VecDeque<PendingReply>,
    stats: ConnStats,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Handshake,
    Requests,
    /// The last request has been decoded. The service closes the connection after its reply.
    Closing,
}

/// The result of [`Codec::decode`].
#[derive(Clone, PartialEq, Debug)]
pub enum Decoded {
    /// The input begins with a complete request.
    Request {
        /// The request. Its `op` is always an [`Op::ZooKeeper`].
        request: InboundRequest,
        /// Number of bytes that the caller must remove from the input.
        consumed_bytes: usize,
        /// `None` for a four-letter word or an unknown opcode.
        opcode: Option<Opcode>,
    },
    /// The next request has not arrived completely.
    Partial {
        /// Minimum size of the whole request. 0 if no part of it has arrived, for any input after
        /// the connection's last request, and while [`Codec::awaits_gssapi_result`].
        min_bytes: usize,
    },
}

/// Input to which the protocol has no reply. The connection must be closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ProtocolError {
    /// The length of a packet is negative, or above the limit.
    InvalidLength(i32),
    /// The first packet is not a handshake.
    InvalidHandshake,
    /// A packet is too short for an xid and an opcode.
    MissingHeader,
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidLength(length) => write!(
                f,
                "a packet has the length {length}, which is negative or too large: send less data, \
                 or raise Limits.ValueBytes (jute.maxbuffer), and use ZooKeeper's protocol without \
                 TLS on this port"
            ),
            Self::InvalidHandshake => f.write_str(
                "the first packet is not a handshake: use ZooKeeper's protocol on this port",
            ),
            Self::MissingHeader => {
                f.write_str("a packet is too short for its header: check the client library")
            }
        }
    }
}

impl std::error::Error for ProtocolError {}

/// The counters of a connection, for the four-letter words.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct ConnStats {
    /// Number of requests, including the handshake.
    pub received: u64,
    /// Number of replies and events.
    pub sent: u64,
    /// Number of requests that have no reply yet.
    pub queued: usize,
    /// The type of the last request, if it is known.
    pub last_opcode: Option<Opcode>,
    /// The last xid that was not negative.
    pub last_xid: Option<i32>,
    /// The zxid of the last reply.
    pub last_zxid: i64,
}

impl Codec {
    /// Creates the codec of a new connection. `new_password` must be random: it becomes the
    /// session's password if the client opens a session, and the SASL nonce is a hash of it.
    pub fn new(config: Arc<CodecConfig>, client_ip: IpAddr, new_password: Secret) -> Self {
        Self {
            identity: Identity::new(client_ip, new_password, &config),
            config,
            phase: Phase::Handshake,
            handshake: Handshake::new(new_password),
            pending: VecDeque::new(),
            stats: ConnStats::default(),
        }
    }

    /// Gives the connection the `x509` id of its verified client certificate. Call this before the
    /// first [`Self::decode`]. A subject that exceeds the size limit for ids gives no id.
    pub fn set_certificate_subject(&mut self, subject: String) {
        self.identity.add_id(ZkId { scheme: AclScheme::X509, id: subject }, &self.config);
    }

    /// Decodes the request at the start of `input`.
    pub fn decode(&mut self, input: &[u8]) -> Result<Decoded, ProtocolError> {
        if input.is_empty() || self.phase == Phase::Closing {
            return Ok(Decoded::Partial { min_bytes: 0 });
        }
        let Some((prefix, rest)) = input.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(Decoded::Partial { min_bytes: LENGTH_BYTES });
        };
        if self.phase == Phase::Handshake && handshake::is_four_letter_word(*prefix) {
            let parsed = ParsedRequest::new(ZkRequest::FourLetterWord(*prefix), ReplyFormat::Text);
            return Ok(self.accept(parsed, None, None, LENGTH_BYTES));
        }
        let length = i32::from_be_bytes(*prefix);
        let body_bytes = usize::try_from(length)
            .ok()
            .filter(|bytes| *bytes <= MAX_PACKET_BYTES || self.allows_large_packet(*bytes))
            .ok_or(ProtocolError::InvalidLength(length))?;
        let packet_bytes = LENGTH_BYTES + body_bytes;
        let Some(body) = rest.get(..body_bytes) else {
            return Ok(Decoded::Partial { min_bytes: packet_bytes });
        };
        let mut reader = Reader::new(body);
        if self.phase == Phase::Handshake {
            let connect = self
                .handshake
                .parse(&mut reader, &self.config, self.identity.ids())
                .map_err(|MalformedRecord| ProtocolError::InvalidHandshake)?;
            self.phase = Phase::Requests;
            let parsed = ParsedRequest::new(connect, ReplyFormat::Handshake);
            return Ok(self.accept(parsed, None, Some(Opcode::CreateSession), packet_bytes));
        }
        let (Ok(xid), Ok(code)) = (reader.int(), reader.int()) else {
            return Err(ProtocolError::MissingHeader);
        };
        let opcode = Opcode::from_code(code).filter(|opcode| *opcode != Opcode::CreateSession);
        if body_bytes > MAX_PACKET_BYTES && matches!(opcode, Some(Opcode::Auth | Opcode::Sasl)) {
            return Err(ProtocolError::InvalidLength(length));
        }
        if opcode == Some(Opcode::Sasl)
            && let Ok(token) = Reader::new(reader.rest()).buffer_or_empty()
            && self.identity.must_verify_gssapi(token, &self.config)
        {
            return Ok(Decoded::Partial { min_bytes: 0 });
        }
        let parsed = request::parse(opcode, &mut reader, &mut self.identity, &self.config);
        Ok(self.accept(parsed, Some(xid), opcode, packet_bytes))
    }

    fn allows_large_packet(&self, body_bytes: usize) -> bool {
        body_bytes <= self.config.max_packet_bytes
            && self.phase == Phase::Requests
            && !self.identity.lacks_required_login(&self.config)
    }

    /// The Kerberos token at which [`Self::decode`] has stopped. Its packet stays in the input until
    /// the caller has verified the token, and has called [`Self::set_gssapi_result`].
    pub fn take_gssapi_token(&mut self) -> Option<Vec<u8>> {
        self.identity.gssapi.take_token()
    }

    /// True while [`Self::decode`] consumes nothing, so that the caller must not read more input.
    pub const fn awaits_gssapi_result(&self) -> bool {
        self.identity.gssapi.is_pending()
    }

    /// Lets [`Self::decode`] continue. An error is the reason for the server's log.
    pub fn set_gssapi_result(&mut self, result: Result<SaslStep, String>) {
        self.identity.gssapi.set_result(result);
    }

    /// Appends an event, or the reply to the oldest unanswered request, to `output`.
    pub fn encode(&mut self, reply: Reply<'_>, output: &mut Vec<u8>) {
        let response = match reply.result {
            RequestResult::Done { response: Response::ZooKeeper(response), .. } => Some(response),
            _ => None,
        };
        let mut writer = Writer::new(output);
        let zxid = reply.result.seen_revision().get().cast_signed();
        if let Some(ZkResponse::Event(event)) = response {
            self.stats.sent += 1;
            return reply::write_event(&mut writer, event, zxid);
        }
        let Some(pending) = self.pending.pop_front() else { return };
        if self.pending.is_empty() && self.pending.capacity() > MAX_IDLE_QUEUE_CAPACITY {
            self.pending = VecDeque::new();
        }
        self.stats.sent += 1;
        self.stats.queued = self.pending.len();
        self.stats.last_zxid = zxid;
        match (&pending.format, response) {
            (ReplyFormat::Handshake, Some(response)) => self.handshake.reply(&mut writer, response),
            (ReplyFormat::Text, Some(ZkResponse::Text(text))) => {
                writer.raw(text);
            }
            // These replies have no header that could report the failure.
            (ReplyFormat::Handshake | ReplyFormat::Text, _) => {}
            _ => pending.write(&mut writer, zxid, response, &self.identity),
        }
    }

    /// Like [`Self::encode`], but leaves out the names of a long list of children, which many
    /// clients may get. Returns them, and the number of bytes in `output` that must follow them.
    pub fn encode_sharing<'a>(
        &mut self,
        reply: Reply<'a>,
        output: &mut Vec<u8>,
    ) -> Option<(&'a Arc<Vec<u8>>, usize)> {
        if let RequestResult::Done { revision, response: Response::ZooKeeper(response) } =
            reply.result
            && let ZkResponse::Children(names, stat) = response
            && let Some(shared) = names.shared()
        {
            let response = Response::ZooKeeper(ZkResponse::Children(NameList::default(), *stat));
            let result = RequestResult::Done { revision: *revision, response };
            let (start, mut without_names) = (output.len(), reply);
            without_names.result = &result;
            self.encode(without_names, output);
            return reply::count_omitted_names(&mut output[start..], names).map(|it| (shared, it));
        }
        self.encode(reply, output);
        None
    }

    /// The session and its timeout in milliseconds, once the handshake has been answered.
    pub fn session(&self) -> Option<(SessionId, u64)> {
        self.handshake.session()
    }

    /// The connection's logins, without their hashes.
    pub fn login_names(&self) -> impl Iterator<Item = String> {
        self.identity.authenticated_ids().filter_map(login_name)
    }

    /// True if the client has logged in as a SASL user who has since been removed, or has got
    /// another password.
    pub fn has_revoked_login(&self) -> bool {
        self.identity.has_revoked_login(&self.config)
    }

    /// The reason of the connection's last failed authentication, for the server's log.
    pub const fn auth_failure(&self) -> Option<&AuthFailure> {
        self.identity.last_failure()
    }

    /// The counters of this connection.
    pub const fn stats(&self) -> &ConnStats {
        &self.stats
    }

    /// Queues the reply to a request, and wraps the request for the service.
    fn accept(
        &mut self,
        parsed: ParsedRequest,
        xid: Option<i32>,
        opcode: Option<Opcode>,
        consumed_bytes: usize,
    ) -> Decoded {
        if parsed.is_last() {
            self.phase = Phase::Closing;
        }
        let bytes = request_cost(consumed_bytes + parsed.added_bytes, parsed.element_count());
        self.pending.push_back(PendingReply { xid: xid.unwrap_or(0), format: parsed.format });
        self.stats.received += 1;
        self.stats.queued = self.pending.len();
        self.stats.last_opcode = opcode;
        self.stats.last_xid = xid.filter(|xid| *xid >= 0).or(self.stats.last_xid);
        let request = InboundRequest {
            // Xids can repeat.
            id: self.stats.received,
            timeout: Micros::millis(self.handshake.timeout_millis()),
            bytes,
            op: Ok(Op::ZooKeeper(parsed.request)),
        };
        Decoded::Request { request, consumed_bytes, opcode }
    }
}

/// Leaves out the password and the digests.
impl fmt::Debug for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Codec")
            .field("session", &self.session())
            .field("stats", &self.stats)
            .finish_non_exhaustive()
    }
}
