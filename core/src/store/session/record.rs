//! The replicated state of a session, and the encoding of sessions and their commands.

use crate::api::{
    Attachment, MAX_SESSION_MILLIS, MIN_SESSION_MILLIS, Secret, SessionCommand, SessionSeq,
};
use crate::store::codec::primitives::{DecodeError, Reader, put_varint, read_flag};
use crate::types::{Revision, SessionId};
use alloc::vec::Vec;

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
    pub(super) last_sequence: u64,
    /// Number of the first command whose result the client has not confirmed.
    pub(crate) first_unacked: u64,
    /// Size of the stored results in bytes.
    pub(super) stored_result_bytes: u64,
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

fn read_secret(reader: &mut Reader<'_>) -> Result<Secret, DecodeError> {
    let (secret, rest) = reader.0.split_first_chunk().ok_or(DecodeError::Short)?;
    reader.0 = rest;
    Ok(Secret::new(*secret))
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
        self.attachment.encode_into(out);
        put_varint(out, self.sequence);
        put_varint(out, self.first_unacked);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let attachment = Attachment::read(reader)?;
        let sequence = reader.varint()?;
        let first_unacked = reader.varint()?;
        // A command can confirm only the results of earlier commands.
        let is_valid = 0 < first_unacked && first_unacked <= sequence;
        is_valid.then_some(Self { attachment, sequence, first_unacked }).ok_or(DecodeError::Number)
    }
}

const OP_OPEN: u8 = 1;
const OP_ATTACH: u8 = 2;
const OP_END: u8 = 3;

impl SessionCommand {
    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        match self {
            Self::Open { secret, timeout, stores_results } => {
                out.extend([OP_OPEN, u8::from(*stores_results)]);
                out.extend(secret.reveal());
                put_varint(out, *timeout);
            }
            Self::Attach { session, secret, timeout, max_attached_at } => {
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
                stores_results: read_flag(reader)?,
                secret: read_secret(reader)?,
                timeout: read_timeout(reader)?,
            },
            OP_ATTACH => Self::Attach {
                session: read_session_id(reader)?,
                secret: read_secret(reader)?,
                timeout: read_timeout(reader)?,
                max_attached_at: Revision::new(reader.varint()?),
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
