//! Connects the event loop to the codec. Extracts messages from buffers, encodes messages, and
//! turns invalid input into error texts and counters.

use crate::metrics::Counter;
use std::fmt;
use zabkeeper_core::service::Asked;
use zabkeeper_core::store::{Answer, Op, request_cost};
use zabkeeper_core::words::{End, Micros, RefuseReason, Version};
use zabkeeper_core::zab::{Message, Probe, VERSIONS};
use zabkeeper_proto::client::{self, ClientRequest};
use zabkeeper_proto::pieces::{self, Assembly};
use zabkeeper_proto::{
    AdminCall, DecodeError, DiagnosticRequest, FrameError, decode_admin, decode_diagnostic, frame,
    peer,
};

/// Maximum size in bytes of everything in a request except the command, such as the frame header
/// and the request's id and timeout. It is added to the maximum size of a command, which already
/// allows for the command's path.
const REQUEST_OVERHEAD: usize = 8 << 10;
/// Maximum length in bytes of an oversized request that is answered with an error. If a request
/// claims to be longer, the connection is closed.
const LONGEST: usize = 1 << 30;
/// Number of bytes at the start of a request's body that are enough to read the request's id.
const ID_WITHIN: usize = 11;
/// Size in bytes up to which a request is accepted without counting its checks and steps, because
/// it cannot contain many.
const SHORT: usize = 1 << 10;

/// The reason why received bytes are not a valid message.
#[derive(Debug)]
pub(super) enum Garbage {
    Frame(FrameError),
    Body(DecodeError),
}

/// Decodes the first frame in `bytes`, and returns its message and its size. Returns `None` if the
/// frame is incomplete. A long message arrives in several frames, of which only the last one yields
/// the message.
pub(super) fn peer_message(
    bytes: &[u8],
    limit: usize,
    assembly: &mut Assembly,
) -> Result<Option<(Option<Message>, usize)>, Garbage> {
    if pieces::is_piece(bytes) {
        let Some(piece) = frame::parse(bytes, frame::Kind::Piece, limit.min(pieces::PIECE))? else {
            return Ok(None);
        };
        let whole = assembly.add(piece.body(), limit)?;
        let Some(message) = whole.map(|whole| peer::decode(&whole, VERSIONS)).transpose()? else {
            return Ok(Some((None, piece.consumed())));
        };
        assembly.clear();
        return Ok(Some((Some(message), piece.consumed())));
    }
    match frame::parse(bytes, frame::Kind::Peer, limit)? {
        None => Ok(None),
        Some(found) => Ok(Some((Some(peer::decode(&found, VERSIONS)?), found.consumed()))),
    }
}

/// The probe at the start of `bytes`, if there is a complete one.
pub(super) fn probe(bytes: &[u8], limit: usize) -> Option<Probe> {
    zabkeeper_proto::probe::decode(&frame::parse(bytes, frame::Kind::Peer, limit).ok()??)
}

/// A request that the runtime handles, not the client service.
pub(super) enum OperatorCall {
    Admin(AdminCall),
    Diagnostic(DiagnosticRequest),
}

/// A complete request, or the start of one that is too long.
pub(super) struct Request {
    /// The request itself, or its result if the request is too long or invalid.
    pub(super) asked: Asked,
    /// The operator's command, if the request contains one. In this case, `asked` is a status
    /// query, because the node answers an accepted command with its status.
    pub(super) admin: Option<OperatorCall>,
    /// The id with which the client wants to be notified of changes of the membership.
    pub(super) members_id: Option<u64>,
    /// Number of bytes to remove from the buffer.
    pub(super) size: usize,
    /// Number of bytes of an oversized request that have not arrived yet and must be skipped.
    pub(super) more: usize,
}

/// The first client request in `bytes`. `None` if it is incomplete. `command_bytes` is the maximum
/// size of a command.
pub(super) fn request(bytes: &[u8], command_bytes: usize) -> Result<Option<Request>, Garbage> {
    let limit = command_bytes + REQUEST_OVERHEAD;
    let found = match frame::parse(bytes, frame::Kind::Request, limit) {
        Ok(Some(found)) => found,
        Ok(None) => return Ok(None),
        Err(FrameError::TooLong { len, .. }) if len <= LONGEST => return Ok(too_long(bytes, len)),
        Err(error) => return Err(error.into()),
    };
    let too_many = limit / request_cost(0, 1) + 1;
    // A short request contains few checks and steps, so do not count them.
    let elements =
        if found.consumed() > SHORT { client::elements_up_to(&found, too_many) } else { 0 };
    let bytes = request_cost(found.consumed(), elements);
    if bytes > limit {
        let id = client::id_at_start(found.body());
        let asked = Asked { bytes: limit, ..unasked(id, End::Refused(RefuseReason::TooLarge)) };
        return Ok(Some(Request {
            asked,
            admin: None,
            members_id: None,
            size: found.consumed(),
            more: 0,
        }));
    }
    let mut admin = None;
    let asked = match client::decode_request(&found) {
        Ok(ClientRequest { id, timeout_ms, op }) => {
            Asked { id, wait: Micros::millis(u64::from(timeout_ms)), bytes, op: Ok(op) }
        }
        Err(error @ (DecodeError::Version { .. } | DecodeError::Speaks(_))) => {
            return Err(error.into());
        }
        Err(error) => match (operator_call(&found), client::request_id(&found)) {
            (Some((id, call)), _) => {
                admin = Some(call);
                Asked { id, wait: Micros::new(0), bytes, op: Ok(Op::Status) }
            }
            (_, Some(id)) => unasked(id, End::Invalid(error.to_string())),
            (_, None) => return Err(error.into()),
        },
    };
    let is_status = matches!(asked.op, Ok(Op::Status));
    let members_id = if is_status { client::members_id(&found) } else { None };
    Ok(Some(Request { asked, admin, members_id, size: found.consumed(), more: 0 }))
}

fn operator_call(found: &frame::Frame<'_>) -> Option<(u64, OperatorCall)> {
    match decode_admin(found)? {
        (id, Ok(call)) => Some((id, OperatorCall::Admin(call))),
        (_, Err(_)) => {
            decode_diagnostic(found).map(|(id, probe)| (id, OperatorCall::Diagnostic(probe)))
        }
    }
}

/// A request that is not executed, but answered with the result `end`.
fn unasked(id: u64, end: End<Answer>) -> Asked {
    Asked { id, wait: Micros::new(0), bytes: 0, op: Err(Box::new(end)) }
}

/// Minimum number of bytes that are missing from the incomplete request in `bytes`.
pub(super) fn missing(bytes: &[u8], command_bytes: usize) -> usize {
    let limit = command_bytes + REQUEST_OVERHEAD;
    frame::missing(bytes, frame::Kind::Request, limit).unwrap_or_default()
}

/// A request whose body of `len` bytes is too long. Only its id is read.
fn too_long(bytes: &[u8], len: usize) -> Option<Request> {
    let start = bytes.get(frame::HEADER..)?.first_chunk::<ID_WITHIN>()?;
    let (size, more) = (frame::HEADER + start.len(), len - start.len());
    let asked = unasked(client::id_at_start(start), End::Refused(RefuseReason::TooLarge));
    Some(Request { asked, admin: None, members_id: None, size, more })
}

/// Appends a message between nodes to `out`, encoded in the given protocol version.
pub(super) fn put_message(msg: &Message, version: Version, out: &mut Vec<u8>) {
    peer::encode(msg, version, out);
}

impl Garbage {
    /// If the client uses an unsupported protocol version, appends a reply that lists the supported
    /// ones. The caller closes the connection after that.
    pub(super) fn put_last_word(&self, out: &mut Vec<u8>) {
        if let Self::Body(DecodeError::Version { speaks, .. }) = self {
            frame::put_versions(*speaks, frame::Kind::Reply, out);
        }
    }

    /// The counter for an error on a peer's connection.
    pub(super) fn counter_peer(&self) -> Counter {
        self.counter([
            Counter::PeerVersion,
            Counter::PeerWrongPort,
            Counter::PeerTooLong,
            Counter::PeerChecksum,
            Counter::PeerMalformed,
        ])
    }

    /// The counter for an error on a client's connection.
    pub(super) fn counter_client(&self) -> Counter {
        self.counter([
            Counter::ClientVersion,
            Counter::ClientWrongPort,
            Counter::ClientTooLong,
            Counter::ClientChecksum,
            Counter::ClientMalformed,
        ])
    }

    fn counter(&self, names: [Counter; 5]) -> Counter {
        let [version, kind, length, checksum, other] = names;
        match self {
            Self::Body(DecodeError::Version { .. } | DecodeError::Speaks(_)) => version,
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
        DecodeError::Magic => Counter::ElectionForeign,
        DecodeError::Version { .. } => Counter::ElectionVersion,
        DecodeError::Checksum => Counter::ElectionChecksum,
        DecodeError::TooLong { .. } => Counter::ElectionTooLong,
        DecodeError::Short(_) => Counter::ElectionShort,
        _ => Counter::ElectionMalformed,
    }
}

impl From<FrameError> for Garbage {
    fn from(error: FrameError) -> Self {
        Self::Frame(error)
    }
}

impl From<DecodeError> for Garbage {
    fn from(error: DecodeError) -> Self {
        Self::Body(error)
    }
}

impl fmt::Display for Garbage {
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
    use zabkeeper_core::store::{Check, Command, Expected, Path, Step, Txn};

    const ID: u64 = 7;
    /// With this limit for commands, a request may cost 64 KiB, which is 1,024 checks and steps.
    const COMMAND_BYTES: usize = (64 << 10) - REQUEST_OVERHEAD;

    fn tiny_elements(checks: usize, then: usize, otherwise: usize) -> Command {
        let path = Path::parse("a").unwrap();
        Command::Transact(Txn {
            checks: vec![Check { path: path.clone(), expected: Expected::Absent }; checks],
            then: vec![Step::Get(path.clone()); then],
            otherwise: vec![Step::Get(path); otherwise],
        })
    }

    /// Sends a command through the codec. Returns what the node makes of it, and its encoded size.
    fn receive(command: Command) -> (Asked, usize) {
        let sent = ClientRequest { id: ID, timeout_ms: 1_000, op: Op::Write(command) };
        let mut bytes = Vec::new();
        client::encode_request(&sent, &mut bytes);
        let received = request(&bytes, COMMAND_BYTES).unwrap().unwrap();
        assert_eq!((received.size, received.more), (bytes.len(), 0));
        (received.asked, bytes.len())
    }

    #[test]
    fn each_check_and_step_costs_64_bytes() {
        let command = tiny_elements(1_000, 20, 4);
        let (asked, _) = receive(command.clone());
        assert_eq!(asked.bytes, 1_024 * 64);
        assert_eq!(asked.op, Ok(Op::Write(command)));
    }

    #[test]
    fn a_transaction_with_too_many_elements_is_refused_although_it_is_short_enough() {
        for (checks, then, otherwise) in [(1_025, 0, 0), (0, 1_025, 0), (0, 0, 1_025)] {
            let (asked, size) = receive(tiny_elements(checks, then, otherwise));
            assert!(size < COMMAND_BYTES);
            let refused = Box::new(End::Refused(RefuseReason::TooLarge));
            assert_eq!((asked.id, asked.op), (ID, Err(refused)));
            assert_eq!(asked.bytes, 1_024 * 64, "counting the elements is work too");
        }
    }

    #[test]
    fn a_transaction_with_large_elements_costs_its_size() {
        let expected = Expected::Value(vec![0; 1_000].into());
        let checks = vec![Check { path: Path::root(), expected }; 10];
        let (asked, size) = receive(Command::Transact(Txn { checks, ..Txn::default() }));
        assert_eq!(asked.bytes, size);
    }
}
