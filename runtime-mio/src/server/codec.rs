//! Connects the event loop to the codec. Extracts messages from buffers, encodes messages, and
//! turns invalid input into error texts and counters.

use crate::metrics::Counter;
use std::fmt;
use zabkeeper_core::api::{Op, Refusal, RequestResult, Response};
use zabkeeper_core::service::InboundRequest;
use zabkeeper_core::store::request_cost;
use zabkeeper_core::types::{Micros, Version};
use zabkeeper_core::zab::{Message, Probe, SUPPORTED_VERSIONS};
use zabkeeper_proto::client::{self, ClientRequest};
use zabkeeper_proto::fragments::{self, Reassembler};
use zabkeeper_proto::{DecodeError, FrameError, frame, peer};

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

/// The reason why received bytes are not a valid message.
#[derive(Debug)]
pub(super) enum ProtocolError {
    Frame(FrameError),
    Body(DecodeError),
}

/// Decodes the first frame in `bytes`, and returns its message and its size. Returns `None` if the
/// frame is incomplete. A long message arrives in several frames, of which only the last one yields
/// the message.
pub(super) fn decode_peer_message(
    bytes: &[u8],
    limit: usize,
    reassembler: &mut Reassembler,
) -> Result<Option<(Option<Message>, usize)>, ProtocolError> {
    if fragments::is_fragment(bytes) {
        let Some(fragment) =
            frame::parse(bytes, frame::Kind::Fragment, limit.min(fragments::FRAGMENT_BYTES))?
        else {
            return Ok(None);
        };
        let whole = reassembler.add_fragment(fragment.body(), limit)?;
        let Some(message) =
            whole.map(|whole| peer::decode(&whole, SUPPORTED_VERSIONS)).transpose()?
        else {
            return Ok(Some((None, fragment.encoded_len())));
        };
        reassembler.clear();
        return Ok(Some((Some(message), fragment.encoded_len())));
    }
    match frame::parse(bytes, frame::Kind::Peer, limit)? {
        None => Ok(None),
        Some(parsed) => {
            Ok(Some((Some(peer::decode(&parsed, SUPPORTED_VERSIONS)?), parsed.encoded_len())))
        }
    }
}

/// The probe at the start of `bytes`, if there is a complete one.
pub(super) fn decode_probe(bytes: &[u8], limit: usize) -> Option<Probe> {
    zabkeeper_proto::probe::decode(&frame::parse(bytes, frame::Kind::Peer, limit).ok()??)
}

/// A complete request, or the start of one that is too long.
pub(super) struct DecodedRequest {
    /// The request itself, or its result if the request is too long or invalid.
    pub(super) inbound: InboundRequest,
    /// The id with which the client wants to be notified of changes of the membership.
    pub(super) members_subscription_id: Option<u64>,
    /// Number of bytes to remove from the buffer.
    pub(super) consumed: usize,
    /// Number of bytes of an oversized request that have not arrived yet and must be skipped.
    pub(super) bytes_to_skip: usize,
}

/// The first client request in `bytes`. `None` if it is incomplete. `max_command_bytes` is the
/// maximum size of a command.
pub(super) fn decode_request(
    bytes: &[u8],
    max_command_bytes: usize,
) -> Result<Option<DecodedRequest>, ProtocolError> {
    let limit = max_command_bytes + REQUEST_OVERHEAD_BYTES;
    let parsed = match frame::parse(bytes, frame::Kind::Request, limit) {
        Ok(Some(parsed)) => parsed,
        Ok(None) => return Ok(None),
        Err(FrameError::TooLong { len, .. }) if len <= MAX_SKIPPABLE_REQUEST_BYTES => {
            return Ok(reject_oversized(bytes, len));
        }
        Err(error) => return Err(error.into()),
    };
    let element_limit = limit / request_cost(0, 1) + 1;
    // A short request contains few checks and steps, so do not count them.
    let elements = if parsed.encoded_len() > SHORT_REQUEST_BYTES {
        client::count_txn_elements_up_to(&parsed, element_limit)
    } else {
        0
    };
    let cost = request_cost(parsed.encoded_len(), elements);
    if cost > limit {
        let id = client::peek_request_id(parsed.body());
        let inbound = InboundRequest {
            bytes: limit,
            ..rejected_request(id, RequestResult::Refused(Refusal::TooLarge))
        };
        return Ok(Some(DecodedRequest {
            inbound,
            members_subscription_id: None,
            consumed: parsed.encoded_len(),
            bytes_to_skip: 0,
        }));
    }
    let inbound = match client::decode_request(&parsed) {
        Ok(ClientRequest { id, timeout_ms, op }) => InboundRequest {
            id,
            timeout: Micros::millis(u64::from(timeout_ms)),
            bytes: cost,
            op: Ok(op),
        },
        Err(error @ (DecodeError::Version { .. } | DecodeError::VersionRejected(_))) => {
            return Err(error.into());
        }
        Err(error) => match client::request_id(&parsed) {
            Some(id) => rejected_request(id, RequestResult::Invalid(error.to_string())),
            None => return Err(error.into()),
        },
    };
    let is_status = matches!(inbound.op, Ok(Op::Status));
    let members_subscription_id = if is_status { client::subscription_id(&parsed) } else { None };
    Ok(Some(DecodedRequest {
        inbound,
        members_subscription_id,
        consumed: parsed.encoded_len(),
        bytes_to_skip: 0,
    }))
}

/// A request that is not executed, but answered with the result `result`.
fn rejected_request(id: u64, result: RequestResult<Response>) -> InboundRequest {
    InboundRequest { id, timeout: Micros::new(0), bytes: 0, op: Err(Box::new(result)) }
}

/// Minimum number of bytes that are missing from the incomplete request in `bytes`.
pub(super) fn missing_request_bytes(bytes: &[u8], max_command_bytes: usize) -> usize {
    let limit = max_command_bytes + REQUEST_OVERHEAD_BYTES;
    frame::missing_bytes(bytes, frame::Kind::Request, limit).unwrap_or_default()
}

/// A request whose body of `len` bytes is too long. Only its id is read.
fn reject_oversized(bytes: &[u8], len: usize) -> Option<DecodedRequest> {
    let start = bytes.get(frame::HEADER_BYTES..)?.first_chunk::<REQUEST_ID_PREFIX_BYTES>()?;
    let (consumed, bytes_to_skip) = (frame::HEADER_BYTES + start.len(), len - start.len());
    let inbound =
        rejected_request(client::peek_request_id(start), RequestResult::Refused(Refusal::TooLarge));
    Some(DecodedRequest { inbound, members_subscription_id: None, consumed, bytes_to_skip })
}

/// Appends a message between nodes to `out`, encoded in the given protocol version.
pub(super) fn encode_peer_message(msg: &Message, version: Version, out: &mut Vec<u8>) {
    peer::encode(msg, version, out);
}

impl ProtocolError {
    /// If the client uses an unsupported protocol version, appends a reply that lists the supported
    /// ones. The caller closes the connection after that.
    pub(super) fn encode_version_error(&self, out: &mut Vec<u8>) {
        if let Self::Body(DecodeError::Version { supported: speaks, .. }) = self {
            frame::write_supported_versions(*speaks, frame::Kind::Reply, out);
        }
    }

    /// The counter for an error on a peer's connection.
    pub(super) fn peer_counter(&self) -> Counter {
        self.select_counter([
            Counter::PeerVersion,
            Counter::PeerWrongPort,
            Counter::PeerTooLong,
            Counter::PeerChecksum,
            Counter::PeerMalformed,
        ])
    }

    /// The counter for an error on a client's connection.
    pub(super) fn client_counter(&self) -> Counter {
        self.select_counter([
            Counter::ClientVersion,
            Counter::ClientWrongPort,
            Counter::ClientTooLong,
            Counter::ClientChecksum,
            Counter::ClientMalformed,
        ])
    }

    fn select_counter(&self, counters: [Counter; 5]) -> Counter {
        let [version, kind, length, checksum, other] = counters;
        match self {
            Self::Body(DecodeError::Version { .. } | DecodeError::VersionRejected(_)) => version,
            Self::Frame(FrameError::Kind { .. }) => kind,
            Self::Frame(FrameError::TooLong { .. }) => length,
            Self::Frame(FrameError::Checksum) => checksum,
            Self::Frame(_) | Self::Body(_) => other,
        }
    }
}

/// The counter for a datagram that cannot be read.
pub(super) fn datagram_counter(error: &DecodeError) -> Counter {
    match error {
        DecodeError::BadMagic => Counter::ElectionForeign,
        DecodeError::Version { .. } => Counter::ElectionVersion,
        DecodeError::Checksum => Counter::ElectionChecksum,
        DecodeError::TooLong { .. } => Counter::ElectionTooLong,
        DecodeError::TooShort(_) => Counter::ElectionShort,
        _ => Counter::ElectionMalformed,
    }
}

impl From<FrameError> for ProtocolError {
    fn from(error: FrameError) -> Self {
        Self::Frame(error)
    }
}

impl From<DecodeError> for ProtocolError {
    fn from(error: DecodeError) -> Self {
        Self::Body(error)
    }
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Frame(error) => write!(f, "{error}"),
            Self::Body(error) => write!(f, "{error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::api::{Check, Command, ExpectedState, Path, Step, Txn};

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

    /// Sends a command through the codec. Returns what the node makes of it, and its encoded size.
    fn round_trip(command: Command) -> (InboundRequest, usize) {
        let sent = ClientRequest { id: REQUEST_ID, timeout_ms: 1_000, op: Op::Write(command) };
        let mut bytes = Vec::new();
        client::encode_request(&sent, &mut bytes);
        let received = decode_request(&bytes, MAX_COMMAND_BYTES).unwrap().unwrap();
        assert_eq!((received.consumed, received.bytes_to_skip), (bytes.len(), 0));
        (received.inbound, bytes.len())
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
