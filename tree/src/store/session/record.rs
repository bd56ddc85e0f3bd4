//! The replicated state of a session, and the encoding of sessions and their commands.

use crate::api::{
    Attachment, CallerId, MAX_SESSION_MILLIS, MIN_SESSION_MILLIS, Secret, SessionCommand,
    SessionSeq,
};
use crate::store::codec::access::{put_caller, read_caller};
use crate::store::codec::primitives::{DecodeError, Reader, put_varint, read_flag};
use alloc::vec::Vec;
use zabkeeper_core::types::{ClusterId, Revision, SessionId};

/// The session that sent a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IssuingSession {
    pub(crate) session: SessionId,
    /// Maximum size of the command's result in bytes: the space that the session has left for
    /// stored results. Unlimited if the session stores no results.
    pub(crate) max_result_bytes: u64,
}

/// The protocol of a session's client. A client of the other protocol cannot use the session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SessionKind {
    Native,
    /// Contains the cluster in which the session may be resumed. Without this check, a client could
    /// resume its session after a restore, and never notice that its locks are gone.
    ZooKeeper(ClusterId),
    /// A session from ZooKeeper's files that no client has resumed yet. Contains the last zxid of
    /// these files. The first resume binds the session to its cluster.
    Imported(Revision),
}

impl SessionKind {
    /// True if a ZooKeeper client that has seen this zxid may resume the session in this cluster.
    ///
    /// A client sees no revision of a cluster before a resume has bound its session. So if the
    /// client of an imported session is ahead of the import, it has seen changes that are lost.
    pub(super) fn admits_resume(self, cluster: ClusterId, last_zxid_seen: Revision) -> bool {
        match self {
            Self::Native => false,
            Self::ZooKeeper(own_cluster) => own_cluster == cluster,
            Self::Imported(last_zxid) => last_zxid_seen <= last_zxid,
        }
    }
}

/// Replicated state of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SessionState {
    pub(crate) kind: SessionKind,
    /// The caller who last proved the secret.
    pub(crate) owner: CallerId,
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

/// First byte of an encoded native session. The second byte is [`FLAG_STORES_RESULTS`] or 0.
const NATIVE_FORMAT: u8 = 1;
/// First byte of a session that needs further flags, from feature level 4 on.
const EXTENDED_FORMAT: u8 = 2;

const FLAG_STORES_RESULTS: u8 = 1;
const FLAG_ZOOKEEPER: u8 = 2;
/// The id of a cluster follows the other numbers. In a ZooKeeper session without this flag, the last
/// zxid of its import follows instead.
const FLAG_HAS_CLUSTER: u8 = 4;
/// The session's owner comes last.
const FLAG_HAS_OWNER: u8 = 8;

impl SessionState {
    /// The state of a session that is opened at the revision `attached_at`, and stores no results.
    pub(crate) const fn new(
        kind: SessionKind,
        secret: Secret,
        timeout_millis: u64,
        attached_at: Revision,
    ) -> Self {
        Self {
            kind,
            owner: CallerId::Anonymous,
            secret,
            timeout_millis,
            attached_at,
            stores_results: false,
            last_sequence: 0,
            first_unacked: 1,
            stored_result_bytes: 0,
        }
    }

    /// The format and the flags.
    fn header(&self) -> [u8; 2] {
        let kind_flags = match self.kind {
            SessionKind::Native => 0,
            SessionKind::Imported(_) => FLAG_ZOOKEEPER,
            SessionKind::ZooKeeper(_) => FLAG_ZOOKEEPER | FLAG_HAS_CLUSTER,
        };
        let owner_flag = if self.owner == CallerId::Anonymous { 0 } else { FLAG_HAS_OWNER };
        let extended_flags = kind_flags | owner_flag;
        let format = if extended_flags == 0 { NATIVE_FORMAT } else { EXTENDED_FORMAT };
        [format, extended_flags | if self.stores_results { FLAG_STORES_RESULTS } else { 0 }]
    }

    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        out.extend(self.header());
        out.extend(self.secret.reveal());
        for number in [
            self.timeout_millis,
            self.attached_at.get(),
            self.last_sequence,
            self.first_unacked,
            self.stored_result_bytes,
        ] {
            put_varint(out, number);
        }
        match self.kind {
            SessionKind::Native => {}
            SessionKind::ZooKeeper(cluster) => put_varint(out, cluster.get()),
            SessionKind::Imported(last_zxid) => put_varint(out, last_zxid.get()),
        }
        if self.owner != CallerId::Anonymous {
            put_caller(out, self.owner);
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader(bytes);
        let format = reader.byte()?;
        if !matches!(format, NATIVE_FORMAT | EXTENDED_FORMAT) {
            return Err(DecodeError::Format(format));
        }
        let flags = reader.byte()?;
        let mut session = Self {
            kind: SessionKind::Native,
            owner: CallerId::Anonymous,
            stores_results: flags & FLAG_STORES_RESULTS != 0,
            secret: read_secret(&mut reader)?,
            timeout_millis: reader.varint()?,
            attached_at: reader.revision()?,
            last_sequence: reader.varint()?,
            first_unacked: reader.varint()?,
            stored_result_bytes: reader.varint()?,
        };
        if flags & FLAG_ZOOKEEPER != 0 {
            session.kind = if flags & FLAG_HAS_CLUSTER != 0 {
                SessionKind::ZooKeeper(ClusterId::new(reader.varint()?))
            } else {
                SessionKind::Imported(reader.revision()?)
            };
        }
        if flags & FLAG_HAS_OWNER != 0 {
            session.owner = read_caller(&mut reader)?;
        }
        // Refuses unknown flags, and flags that do not belong to the format.
        if session.header() != [format, flags] {
            return Err(DecodeError::Kind(flags));
        }
        reader.expect_end().map(|()| session)
    }
}

pub(crate) fn read_secret(reader: &mut Reader<'_>) -> Result<Secret, DecodeError> {
    let (secret, rest) = reader.0.split_first_chunk().ok_or(DecodeError::Short)?;
    reader.0 = rest;
    Ok(Secret::new(*secret))
}

pub(crate) fn read_session_id(reader: &mut Reader<'_>) -> Result<SessionId, DecodeError> {
    match reader.varint()? {
        0 => Err(DecodeError::Number),
        id => Ok(SessionId::new(id)),
    }
}

pub(crate) fn read_timeout(reader: &mut Reader<'_>) -> Result<u64, DecodeError> {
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
const OP_CLAIM: u8 = 4;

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
            Self::Claim { attachment, secret } => {
                out.push(OP_CLAIM);
                attachment.encode_into(out);
                out.extend(secret.reveal());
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
            OP_CLAIM => {
                Self::Claim { attachment: Attachment::read(reader)?, secret: read_secret(reader)? }
            }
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
            kind: SessionKind::Native,
            owner: CallerId::Anonymous,
            secret: Secret::new([9; 16]),
            timeout_millis: 3000,
            attached_at: Revision::new(300),
            stores_results: true,
            last_sequence: 5,
            first_unacked: 4,
            stored_result_bytes: 77,
        };
        let mut bytes = Vec::new();
        session.encode_into(&mut bytes);
        let expected = [&[1, 1][..], &[9; 16], &[0xb8, 0x17, 0xac, 0x02, 5, 4, 77]].concat();
        assert_eq!(bytes, expected, "snapshots hold these bytes");
        assert_eq!(SessionState::decode(&bytes), Ok(session));
        assert_eq!(SessionState::decode(&[&*bytes, &[0]].concat()), Err(DecodeError::Trailing));
        assert_eq!(SessionState::decode(&[3]), Err(DecodeError::Format(3)));
    }
}
