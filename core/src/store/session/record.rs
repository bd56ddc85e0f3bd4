//! Sessions. A session identifies a client across connections. Its state is replicated.

use crate::store::codec::primitives::{DecodeError, Reader, put_varint};
use crate::types::{Revision, SessionId, WallTime};
use alloc::vec::Vec;
use core::fmt;

/// Shortest timeout of a session, in milliseconds. With a shorter timeout, a session could expire
/// before a node notices that it has lost contact with the leader.
pub const MIN_SESSION_MILLIS: u64 = 1_000;

/// Longest timeout of a session, in milliseconds: a day.
pub const MAX_SESSION_MILLIS: u64 = 24 * 60 * 60 * 1000;

/// Random bytes that prove ownership of a session. The client generates the secret. It must never
/// be displayed.
#[derive(Clone, Copy)]
pub struct Secret([u8; Self::BYTES]);

impl Secret {
    /// Size of a secret in bytes.
    pub const BYTES: usize = 16;

    /// Creates a secret from random bytes.
    pub const fn new(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes of the secret, to send or store them.
    pub const fn reveal(&self) -> &[u8; Self::BYTES] {
        &self.0
    }
}

impl PartialEq for Secret {
    /// Compares two secrets in constant time. Otherwise, the duration of the comparison would
    /// reveal to an attacker how many leading bytes of a guess are correct.
    fn eq(&self, other: &Self) -> bool {
        let differences = self.0.iter().zip(other.0).fold(0, |sum, (a, b)| sum | (a ^ b));
        core::hint::black_box(differences) == 0
    }
}

impl Eq for Secret {}

impl core::hash::Hash for Secret {
    fn hash<H: core::hash::Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// A client's right to use a session. It becomes invalid when the session is attached again.
/// Commands with an invalid attachment are refused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Attachment {
    /// Id of the session: the revision at which it was opened.
    pub session: SessionId,
    /// Fencing token: the revision at which the session was opened or last attached.
    pub since: Revision,
}

/// Sequence number of a command, by which the ensemble recognizes duplicates.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SessionSeq {
    /// The session, with its fencing token.
    pub by: Attachment,
    /// Number of the command. A session's commands are numbered from 1, and applied in the order of
    /// their numbers.
    pub sequence: u64,
    /// Number of the first command whose result the client has not received. The ensemble deletes
    /// the results of all earlier commands.
    pub awaits: u64,
}

/// A command that opens, attaches or ends a session.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SessionCommand {
    /// Opens a session. The session's id is the revision of this command.
    Open {
        /// Secret that later proves ownership of the session.
        secret: Secret,
        /// Timeout of the session, in milliseconds.
        timeout: u64,
        /// True if the ensemble stores the results of the session's commands. A repeated command
        /// then gets its original result.
        keeps: bool,
    },
    /// Attaches an existing session to this client. Commands of the previous client that are still
    /// in progress will have no effect.
    Attach {
        /// The session to attach.
        session: SessionId,
        /// The secret with which the session was opened.
        secret: Secret,
        /// New timeout of the session, in milliseconds.
        timeout: u64,
        /// The command fails if the session was attached after this revision. So a delayed copy of
        /// the command cannot take the session away from another client.
        upto: Revision,
    },
    /// Ends a session and deletes its ephemeral keys. Fails if the session was attached again after
    /// this attachment.
    ///
    /// Clients send this command to close their sessions. The leader proposes it for sessions that
    /// have timed out.
    End(Attachment),
}

/// Reason why a session refused a request. The request changed nothing.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SessionError {
    /// The session has ended, and its ephemeral keys are deleted.
    Gone,
    /// Another client has attached the session.
    Moved,
    /// The secret is wrong.
    Denied,
    /// An earlier command of the session has not been applied.
    Gap,
    /// The command was applied before, and its result is no longer stored.
    Answered,
    /// The ensemble stores too many results for the session. The client must confirm some of them
    /// first.
    Full,
}

impl fmt::Display for SessionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gone => "the session has ended",
            Self::Moved => "the session was continued elsewhere",
            Self::Denied => "the secret is not the session's",
            Self::Gap => "a command of the session is missing before this one",
            Self::Answered => "the command was done before, and its answer is forgotten",
            Self::Full => "too many answers of the session wait for its client",
        })
    }
}

impl core::error::Error for SessionError {}

/// Public information about a session.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SessionInfo {
    /// Current attachment of the session.
    pub attachment: Attachment,
    /// Time at which the session was opened, by the leader's wall clock.
    pub opened_at: WallTime,
    /// Timeout of the session, in milliseconds.
    pub timeout: u64,
    /// Sequence number of the last applied command of the session.
    pub last: u64,
    /// Number of the session's ephemeral keys.
    pub keys: u64,
}

/// The session that sent a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IssuingSession {
    pub(crate) session: SessionId,
    /// Maximum size of the command's result in bytes: the space that the session has left for
    /// stored results. Unlimited if the session stores no results.
    pub(crate) max_result_bytes: u64,
}

/// Replicated state of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SessionState {
    pub(crate) secret: Secret,
    pub(crate) timeout_millis: u64,
    /// Revision at which the session was opened or last attached.
    pub(crate) attached_at: Revision,
    /// True if the ensemble stores the results of the session's commands.
    pub(crate) stores_results: bool,
    /// Sequence number of the last applied command of the session.
    pub(crate) last_sequence: u64,
    /// Number of the first command whose result the client has not confirmed.
    pub(crate) first_unacked: u64,
    /// Size of the stored results in bytes.
    pub(crate) stored_result_bytes: u64,
}

/// Version of the session encoding: the first byte of every encoded session.
const FORMAT_VERSION: u8 = 1;

impl SessionState {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = alloc::vec![FORMAT_VERSION, self.stores_results.into()];
        out.extend(self.secret.reveal());
        for number in [
            self.timeout_millis,
            self.attached_at.get(),
            self.last_sequence,
            self.first_unacked,
            self.stored_result_bytes,
        ] {
            put_varint(&mut out, number);
        }
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader(bytes);
        let format = reader.byte()?;
        if format != FORMAT_VERSION {
            return Err(DecodeError::Format(format));
        }
        let session = Self {
            stores_results: read_flag(&mut reader)?,
            secret: read_secret(&mut reader)?,
            timeout_millis: reader.varint()?,
            attached_at: reader.revision()?,
            last_sequence: reader.varint()?,
            first_unacked: reader.varint()?,
            stored_result_bytes: reader.varint()?,
        };
        reader.expect_end().map(|()| session)
    }
}

pub(crate) fn read_flag(reader: &mut Reader<'_>) -> Result<bool, DecodeError> {
    match reader.byte()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError::Number),
    }
}

fn read_secret(reader: &mut Reader<'_>) -> Result<Secret, DecodeError> {
    let (secret, rest) = reader.0.split_first_chunk().ok_or(DecodeError::Short)?;
    reader.0 = rest;
    Ok(Secret(*secret))
}

fn read_session_id(reader: &mut Reader<'_>) -> Result<SessionId, DecodeError> {
    match reader.varint()? {
        0 => Err(DecodeError::Number),
        id => Ok(SessionId::new(id)),
    }
}

fn read_timeout(reader: &mut Reader<'_>) -> Result<u64, DecodeError> {
    let timeout = reader.varint()?;
    let is_valid = (MIN_SESSION_MILLIS..=MAX_SESSION_MILLIS).contains(&timeout);
    is_valid.then_some(timeout).ok_or(DecodeError::Number)
}

impl Attachment {
    fn encode_into(self, out: &mut Vec<u8>) {
        put_varint(out, self.session.get());
        put_varint(out, self.since.get());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { session: read_session_id(reader)?, since: reader.revision()? })
    }
}

impl SessionSeq {
    pub(crate) fn encode_into(self, out: &mut Vec<u8>) {
        self.by.encode_into(out);
        put_varint(out, self.sequence);
        put_varint(out, self.awaits);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let attachment = Attachment::read(reader)?;
        let (sequence, first_unacked) = (reader.varint()?, reader.varint()?);
        // A command can confirm only the results of earlier commands.
        let is_valid = 0 < first_unacked && first_unacked <= sequence;
        is_valid
            .then_some(Self { by: attachment, sequence, awaits: first_unacked })
            .ok_or(DecodeError::Number)
    }
}

const OP_OPEN: u8 = 1;
const OP_ATTACH: u8 = 2;
const OP_END: u8 = 3;

impl SessionCommand {
    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        match self {
            Self::Open { secret, timeout, keeps: stores_results } => {
                out.extend([OP_OPEN, u8::from(*stores_results)]);
                out.extend(secret.reveal());
                put_varint(out, *timeout);
            }
            Self::Attach { session, secret, timeout, upto: max_attached_at } => {
                out.push(OP_ATTACH);
                put_varint(out, session.get());
                out.extend(secret.reveal());
                put_varint(out, *timeout);
                put_varint(out, max_attached_at.get());
            }
            Self::End(attachment) => {
                out.push(OP_END);
                attachment.encode_into(out);
            }
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.byte()? {
            OP_OPEN => Self::Open {
                keeps: read_flag(reader)?,
                secret: read_secret(reader)?,
                timeout: read_timeout(reader)?,
            },
            OP_ATTACH => Self::Attach {
                session: read_session_id(reader)?,
                secret: read_secret(reader)?,
                timeout: read_timeout(reader)?,
                upto: Revision::new(reader.varint()?),
            },
            OP_END => Self::End(Attachment::read(reader)?),
            kind => return Err(DecodeError::Kind(kind)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_hides_the_secret() {
        assert_eq!(alloc::format!("{:?}", Secret::new([7; 16])), "Secret");
        assert_ne!(Secret::new([7; 16]), Secret::new([8; 16]));
    }

    #[test]
    fn a_stored_session_has_one_encoding() {
        let session = SessionState {
            secret: Secret::new([9; 16]),
            timeout_millis: 3000,
            attached_at: Revision::new(300),
            stores_results: true,
            last_sequence: 5,
            first_unacked: 4,
            stored_result_bytes: 77,
        };
        let bytes = session.encode();
        let expected = [&[1, 1][..], &[9; 16], &[0xb8, 0x17, 0xac, 0x02, 5, 4, 77]].concat();
        assert_eq!(bytes, expected, "snapshots hold these bytes");
        assert_eq!(SessionState::decode(&bytes), Ok(session));
        assert_eq!(SessionState::decode(&[&*bytes, &[0]].concat()), Err(DecodeError::Trailing));
        assert_eq!(SessionState::decode(&[2]), Err(DecodeError::Format(2)));
    }
}
