//! The codec for Zabkeeper's own client protocol.

use super::codec::{DecodedRequest, EncodingCache, InvalidInput, RequestProgress};
use super::session_secrets::SessionSecrets;
use zabkeeper_core::types::Micros;
use zabkeeper_core::zab::Status;
use zabkeeper_proto::client::{self, ClientRequest};
use zabkeeper_proto::frame::{self, Frame};
use zabkeeper_proto::{DecodeError, FrameError, encode_status};
use zabkeeper_runtime_mio::metrics::Counter;
use zabkeeper_runtime_mio::parts::ProtocolError;
use zabkeeper_runtime_mio::tls::parts::{UNEXPECTED_CLIENT_HELLO, is_client_hello};
use zabkeeper_tree::api::{AccessResponse, CallerId, Op, Refusal, RequestResult, Response};
use zabkeeper_tree::service::{InboundRequest, Reply};
use zabkeeper_tree::store::request_cost;

/// Maximum size in bytes of everything in a request except the command, such as the frame header
/// and the request's id and timeout. It is added to the maximum size of a command, which already
/// allows for the command's path.
const REQUEST_OVERHEAD_BYTES: usize = 8 << 10;
/// Maximum length in bytes of an oversized request that is answered with an error. If a request
/// claims to be longer, the connection is closed.
const MAX_SKIPPABLE_REQUEST_BYTES: usize = 1 << 30;
/// Number of bytes at the start of a request's body that are enough to read the request's id.
const REQUEST_ID_PREFIX_BYTES: usize = 11;
/// Size in bytes up to which a request is accepted without counting its checks and steps, because
/// it cannot contain many.
const SHORT_REQUEST_BYTES: usize = 1 << 10;
/// A client that has not set `accepts_large_replies` may take a longer reply for a broken
/// connection, and retry until it times out.
const MAX_ORDINARY_REPLY_BYTES: usize = 8 << 20;

pub(super) struct NativeCodec {
    /// The limit for a request's size in bytes, and for its [`request_cost`].
    max_request_bytes: usize,
    /// The rest of an oversized request, which is discarded as it arrives.
    bytes_to_skip: usize,
    /// The id for notifications, if the client has subscribed to the membership.
    pub(super) members_subscription_id: Option<u64>,
    /// True until the client has shown a certificate or a token.
    pub(super) is_anonymous: bool,
    /// True while `AnonymousAccess` restricts the client.
    pub(super) awaits_login: bool,
    /// Stays empty unless the client is restricted to keys and its own sessions.
    pub(super) session_secrets: SessionSecrets,
    accepts_large_replies: bool,
}

impl NativeCodec {
    pub(super) const fn new(max_command_bytes: usize) -> Self {
        Self {
            max_request_bytes: max_command_bytes + REQUEST_OVERHEAD_BYTES,
            bytes_to_skip: 0,
            members_subscription_id: None,
            is_anonymous: false,
            awaits_login: false,
            session_secrets: SessionSecrets::new(),
            accepts_large_replies: false,
        }
    }

    pub(super) const fn with_large_replies(mut self) -> Self {
        self.accepts_large_replies = true;
        self
    }

    /// Only the reply proves a login: a token can time out before the service has checked it.
    pub(super) fn on_reply(&mut self, result: &RequestResult<Response>) {
        if let RequestResult::Done { response: Response::Access(response), .. } = result
            && let AccessResponse::Authenticated(found) = &**response
            && found.caller != CallerId::Anonymous
        {
            self.log_in();
        }
    }

    pub(super) const fn log_in(&mut self) {
        self.is_anonymous = false;
        self.awaits_login = false;
    }

    pub(super) fn decode_request(&mut self, input: &[u8]) -> Result<DecodedRequest, InvalidInput> {
        let (skipped, input) = input.split_at(self.bytes_to_skip.min(input.len()));
        self.bytes_to_skip -= skipped.len();
        let mut decoded = if self.bytes_to_skip > 0 {
            // The client must send the rest in time, but no memory is needed for it.
            partial_request(1)
        } else {
            self.decode_first_frame(input).map_err(|error| invalid_input(&error, input))?
        };
        decoded.consumed_bytes += skipped.len();
        Ok(decoded)
    }

    pub(super) fn encode_reply(
        &self,
        reply: Reply<'_>,
        cache: &mut EncodingCache,
        output: &mut Vec<u8>,
    ) {
        let start = output.len();
        match reply.result {
            RequestResult::Done { response: Response::Status(status), .. } => {
                let details = &cache.status_details;
                if self.is_anonymous && details.blinded_digest.is_some() {
                    let status = Status { digest: Status::WITHHELD_DIGEST, ..(**status).clone() };
                    encode_status(reply.id, &status, details, output);
                } else {
                    encode_status(reply.id, status, details, output);
                }
            }
            result => cache.native.encode_result(reply.id, result, output),
        }
        // Only reads have such replies, so nothing was changed.
        if output.len() - start > frame::HEADER_BYTES + MAX_ORDINARY_REPLY_BYTES
            && !self.accepts_large_replies
        {
            output.truncate(start);
            output.shrink_to_fit();
            let reason = format!(
                "a value exceeds the {MAX_ORDINARY_REPLY_BYTES} bytes that this client accepts; \
                 set accepts_large_replies in its status request"
            );
            client::encode_result(reply.id, &RequestResult::Invalid(reason), output);
        }
    }

    /// Appends a notification of new members to `output`, if the client has subscribed to them.
    /// `status` is the result that a status request would get.
    pub(super) fn encode_members_change(
        &self,
        status: &RequestResult<Response>,
        cache: &mut EncodingCache,
        output: &mut Vec<u8>,
    ) {
        if let Some(id) = self.members_subscription_id {
            cache.native.encode_result(id, status, output);
        }
    }

    fn decode_first_frame(&mut self, input: &[u8]) -> Result<DecodedRequest, ProtocolError> {
        if input.is_empty() {
            return Ok(partial_request(0));
        }
        match frame::parse(input, frame::Kind::Request, self.max_request_bytes) {
            Ok(Some(frame)) => Ok(DecodedRequest {
                consumed_bytes: frame.encoded_len(),
                progress: RequestProgress::Complete(self.decode_body(&frame)?),
            }),
            Ok(None) => Ok(self.incomplete_frame(input)),
            Err(FrameError::TooLong { len, .. }) if len <= MAX_SKIPPABLE_REQUEST_BYTES => {
                Ok(self.refuse_oversized(input, len))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn incomplete_frame(&self, input: &[u8]) -> DecodedRequest {
        let missing_bytes =
            frame::missing_bytes(input, frame::Kind::Request, self.max_request_bytes);
        partial_request(input.len() + missing_bytes.unwrap_or_default())
    }

    /// Refuses a request whose body of `body_len` bytes is too long, as soon as its id has arrived.
    fn refuse_oversized(&mut self, input: &[u8], body_len: usize) -> DecodedRequest {
        let consumed_bytes = frame::HEADER_BYTES + REQUEST_ID_PREFIX_BYTES;
        let Some(body_prefix) = input.get(frame::HEADER_BYTES..consumed_bytes) else {
            return self.incomplete_frame(input);
        };
        self.bytes_to_skip = body_len - body_prefix.len();
        let id = client::peek_request_id(body_prefix);
        let request = rejected_request(id, RequestResult::Refused(Refusal::TooLarge));
        DecodedRequest { consumed_bytes, progress: RequestProgress::Complete(request) }
    }

    /// Returns an error only if the request cannot even be answered.
    fn decode_body(&mut self, frame: &Frame<'_>) -> Result<InboundRequest, ProtocolError> {
        let cost = self.request_cost_bytes(frame);
        if cost > self.max_request_bytes {
            let id = client::peek_request_id(frame.body());
            let refused = rejected_request(id, RequestResult::Refused(Refusal::TooLarge));
            return Ok(InboundRequest { bytes: self.max_request_bytes, ..refused });
        }
        match client::decode_request(frame) {
            Ok(ClientRequest { id, timeout_ms, op }) => {
                if matches!(op, Op::Status) {
                    self.members_subscription_id =
                        client::subscription_id(frame).or(self.members_subscription_id);
                    self.accepts_large_replies |= client::accepts_large_replies(frame);
                }
                let timeout = Micros::millis(u64::from(timeout_ms));
                Ok(InboundRequest { id, timeout, bytes: cost, op: Ok(op) })
            }
            Err(error @ (DecodeError::Version { .. } | DecodeError::VersionRejected(_))) => {
                Err(error.into())
            }
            Err(error) => match client::request_id(frame) {
                Some(id) => Ok(rejected_request(id, RequestResult::Invalid(error.to_string()))),
                None => Err(error.into()),
            },
        }
    }

    /// Counts a request's checks and steps before they are decoded, because decoding them needs
    /// many times their size.
    fn request_cost_bytes(&self, frame: &Frame<'_>) -> usize {
        if frame.encoded_len() <= SHORT_REQUEST_BYTES {
            return request_cost(frame.encoded_len(), 0);
        }
        let element_limit = self.max_request_bytes / request_cost(0, 1) + 1;
        request_cost(frame.encoded_len(), client::count_txn_elements_up_to(frame, element_limit))
    }
}

const fn partial_request(min_bytes: usize) -> DecodedRequest {
    DecodedRequest { consumed_bytes: 0, progress: RequestProgress::Partial { min_bytes } }
}

/// A request that is not executed, but answered with `result`.
fn rejected_request(id: u64, result: RequestResult<Response>) -> InboundRequest {
    InboundRequest { id, timeout: Micros::new(0), bytes: 0, op: Err(Box::new(result)) }
}

/// A client with an unsupported protocol version gets a reply that lists the supported ones.
#[cold]
fn invalid_input(error: &ProtocolError, input: &[u8]) -> InvalidInput {
    let mut final_reply = Vec::new();
    if is_client_hello(input) == Some(true) {
        // A reply in plain text tells the client the cause. A mere close could also be a crash.
        frame::write_supported_versions(client::VERSIONS, frame::Kind::Reply, &mut final_reply);
        let reason = UNEXPECTED_CLIENT_HELLO.to_owned();
        return InvalidInput { counter: Counter::TlsRefusedProtocol, reason, final_reply };
    }
    if let ProtocolError::Body(DecodeError::Version { supported, .. }) = *error {
        frame::write_supported_versions(supported, frame::Kind::Reply, &mut final_reply);
    }
    InvalidInput { counter: error.client_counter(), reason: error.to_string(), final_reply }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::Revision;
    use zabkeeper_tree::api::{Authentication, Check, Command, ExpectedState, Path, Step, Txn};

    const REQUEST_ID: u64 = 7;
    /// With this limit for commands, a request may cost 64 KiB, which is 1,024 checks and steps.
    const MAX_COMMAND_BYTES: usize = (64 << 10) - REQUEST_OVERHEAD_BYTES;

    fn txn_of_tiny_elements(checks: usize, then: usize, otherwise: usize) -> Command {
        let path = Path::parse("a").unwrap();
        Command::Txn(Txn {
            checks: vec![Check { path: path.clone(), expected: ExpectedState::Absent }; checks],
            then: vec![Step::Get(path.clone()); then],
            otherwise: vec![Step::Get(path); otherwise],
        })
    }

    fn encode(op: Op) -> Vec<u8> {
        let mut bytes = Vec::new();
        client::encode_request(
            &ClientRequest { id: REQUEST_ID, timeout_ms: 1_000, op },
            &mut bytes,
        );
        bytes
    }

    /// Sends a command through the codec. Returns what the node makes of it, and its encoded size.
    fn round_trip(command: Command) -> (InboundRequest, usize) {
        let bytes = encode(Op::Write(command));
        let mut codec = NativeCodec::new(MAX_COMMAND_BYTES);
        let decoded = codec.decode_request(&bytes).unwrap();
        assert_eq!((decoded.consumed_bytes, codec.bytes_to_skip), (bytes.len(), 0));
        let RequestProgress::Complete(inbound) = decoded.progress else { panic!("{decoded:?}") };
        (inbound, bytes.len())
    }

    #[test]
    fn required_login_ends_only_with_a_reply_that_names_a_caller() {
        let authenticated = |caller| {
            let mut found = Authentication::default();
            found.caller = caller;
            let response = Response::Access(Box::new(AccessResponse::Authenticated(found)));
            RequestResult::Done { revision: Revision::ZERO, response }
        };
        let mut codec = NativeCodec::new(MAX_COMMAND_BYTES);
        codec.awaits_login = true;
        for (result, expected) in [
            (RequestResult::Refused(Refusal::TimedOut), false),
            (authenticated(CallerId::Anonymous), false),
            (authenticated(CallerId::Admin), true),
        ] {
            codec.on_reply(&result);
            assert_eq!(!codec.awaits_login, expected);
        }
    }

    #[test]
    fn request_after_an_oversized_one_is_decoded_however_the_input_is_split() {
        let value = vec![0; 100 << 10].into();
        let mut stream = encode(Op::Write(Command::Set { path: Path::root(), value }));
        stream.extend(encode(Op::Status));
        for chunk_bytes in [1, 7, 4_096, stream.len()] {
            let mut codec = NativeCodec::new(MAX_COMMAND_BYTES);
            let mut buffer = Vec::new();
            let mut ops = Vec::new();
            for chunk in stream.chunks(chunk_bytes) {
                buffer.extend(chunk);
                loop {
                    let decoded = codec.decode_request(&buffer).unwrap();
                    buffer.drain(..decoded.consumed_bytes);
                    let RequestProgress::Complete(inbound) = decoded.progress else { break };
                    assert_eq!(inbound.id, REQUEST_ID);
                    ops.push(inbound.op);
                }
                assert!(buffer.len() < 100, "the oversized request is not kept");
            }
            let refused = Box::new(RequestResult::Refused(Refusal::TooLarge));
            assert_eq!(ops, [Err(refused), Ok(Op::Status)]);
            let progress = codec.decode_request(&buffer).unwrap().progress;
            assert_eq!(progress, RequestProgress::Partial { min_bytes: 0 });
        }
    }

    #[test]
    fn each_check_and_step_costs_64_bytes() {
        let command = txn_of_tiny_elements(1_000, 20, 4);
        let (inbound, _) = round_trip(command.clone());
        assert_eq!(inbound.bytes, 1_024 * 64);
        assert_eq!(inbound.op, Ok(Op::Write(command)));
    }

    #[test]
    fn short_transaction_with_too_many_elements_is_refused() {
        for (checks, then, otherwise) in [(1_025, 0, 0), (0, 1_025, 0), (0, 0, 1_025)] {
            let (inbound, consumed) = round_trip(txn_of_tiny_elements(checks, then, otherwise));
            assert!(consumed < MAX_COMMAND_BYTES);
            let refused = Box::new(RequestResult::Refused(Refusal::TooLarge));
            assert_eq!((inbound.id, inbound.op), (REQUEST_ID, Err(refused)));
            assert_eq!(inbound.bytes, 1_024 * 64, "counting the elements is work too");
        }
    }

    #[test]
    fn a_transaction_with_large_elements_costs_its_size() {
        let expected = ExpectedState::Value(vec![0; 1_000].into());
        let checks = vec![Check { path: Path::root(), expected }; 10];
        let (inbound, consumed) = round_trip(Command::Txn(Txn { checks, ..Txn::default() }));
        assert_eq!(inbound.bytes, consumed);
    }
}
