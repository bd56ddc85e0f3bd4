//! Canonical encoding of commands, as stored in the log.

use super::access::{AccessCommandRef, put_caller, put_credential, read_sender};
use super::primitives::{
    DecodeError, PathDecoder, Reader, put_bytes, put_varint, read_path, read_text, read_value,
};
use super::txn::TxnRef;
use super::undelete::{UndeleteRef, put_keys};
use super::zookeeper::{COMMAND_OPEN, COMMAND_OPEN_WITH_DERIVED_PASSWORD, ZkCommandRef};
use crate::api::{
    CallerId, Command, Credential, Path, SessionCommand, SessionSeq, Step, UndeleteKey, ZkCommand,
    ZkOp,
};
use crate::store::tree::apply_limits::{MAX_KEYS_PER_CLEAR, MAX_KEYS_PER_DELETE};
use alloc::boxed::Box;
use alloc::vec::Vec;
use zabkeeper_core::types::{Payload, Revision};

/// Version of the command format, stored as the first byte of every command. Old formats must
/// remain readable, since logs outlive releases.
const FORMAT_VERSION: u8 = 1;
const OP_ADD: u8 = 1;
const OP_SET: u8 = 2;
const OP_DELETE: u8 = 3;
const OP_DELETE_RECURSIVE: u8 = 4;
const OP_CLEAR: u8 = 5;
const OP_TXN: u8 = 6;
const OP_DELETE_EXPIRED: u8 = 7;
const OP_SESSION: u8 = 8;
const OP_SEQUENCED: u8 = 9;
const OP_AS_CALLER: u8 = 10;
const OP_ZOOKEEPER: u8 = 11;
const OP_EXPIRY: u8 = 12;
const OP_ACCESS: u8 = 13;
const OP_UNDELETE: u8 = 14;

impl Command {
    /// Paths that a native command refers to.
    pub fn paths(&self) -> Vec<&Path> {
        match self {
            Self::Add { path, .. }
            | Self::Set { path, .. }
            | Self::Delete { path, .. }
            | Self::Clear { path }
            | Self::DeleteExpired { path, .. } => alloc::vec![path],
            Self::Txn(txn) | Self::Expiry(txn) => txn.steps().map(Step::path).collect(),
            Self::Undelete(keys) => keys.iter().map(|key| &key.path).collect(),
            Self::Session(_) | Self::ZooKeeper(_) | Self::Access(_) => Vec::new(),
            Self::Sequenced(_, command)
            | Self::AsCaller(_, command)
            | Self::WithCredential(_, command) => command.paths(),
        }
    }

    /// Size of the command's largest value in bytes, or 0 if the command contains none.
    pub fn max_value_bytes(&self) -> usize {
        match self {
            Self::Add { value, .. } | Self::Set { value, .. } => value.len(),
            Self::ZooKeeper(ZkCommand::Write { ops, .. }) => {
                ops.iter().map(ZkOp::data_bytes).max().unwrap_or(0)
            }
            Self::Delete { .. }
            | Self::Clear { .. }
            | Self::DeleteExpired { .. }
            | Self::ZooKeeper(_)
            | Self::Access(_)
            | Self::Session(_) => 0,
            Self::Txn(txn) | Self::Expiry(txn) => txn.max_value_bytes(),
            Self::Undelete(keys) => keys.iter().map(UndeleteKey::data_bytes).max().unwrap_or(0),
            Self::Sequenced(_, command)
            | Self::AsCaller(_, command)
            | Self::WithCredential(_, command) => command.max_value_bytes(),
        }
    }

    /// Encodes the command: format, kind, path, and then the value for Add and Set.
    ///
    /// The encoding of Clear and of a recursive Delete also contains the maximum number of keys to
    /// delete, since all replicas must apply the same maximum.
    pub fn encode(&self) -> Payload {
        let mut out = Vec::new();
        self.encode_into(&mut out);
        out.into()
    }

    /// Appends the encoded command to `out`.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        match self {
            Self::Add { path, value } => put_value_op(out, OP_ADD, path, value),
            Self::Set { path, value } => put_value_op(out, OP_SET, path, value),
            Self::Delete { path, recursive: false } => put_key_op(out, OP_DELETE, path),
            Self::Delete { path, recursive: true } => {
                put_key_op(out, OP_DELETE_RECURSIVE, path);
                put_varint(out, MAX_KEYS_PER_DELETE.into());
            }
            Self::Clear { path } => {
                put_key_op(out, OP_CLEAR, path);
                put_varint(out, MAX_KEYS_PER_CLEAR.into());
            }
            Self::DeleteExpired { path, created } => {
                put_key_op(out, OP_DELETE_EXPIRED, path);
                put_varint(out, created.get());
            }
            Self::ZooKeeper(command) => {
                out.extend([FORMAT_VERSION, OP_ZOOKEEPER]);
                command.encode_into(out);
            }
            Self::Txn(txn) | Self::Expiry(txn) => {
                let kind = if matches!(self, Self::Txn(_)) { OP_TXN } else { OP_EXPIRY };
                out.extend([FORMAT_VERSION, kind]);
                txn.encode_into(out);
            }
            Self::Session(session) => {
                out.extend([FORMAT_VERSION, OP_SESSION]);
                session.encode_into(out);
            }
            Self::Access(command) => {
                out.extend([FORMAT_VERSION, OP_ACCESS]);
                command.encode_into(out);
            }
            Self::Undelete(keys) => {
                out.extend([FORMAT_VERSION, OP_UNDELETE]);
                put_keys(out, keys);
            }
            Self::Sequenced(seq, command) => {
                out.extend([FORMAT_VERSION, OP_SEQUENCED]);
                seq.encode_into(out);
                command.encode_into(out);
            }
            Self::AsCaller(caller, command) => command.encode_as(*caller, out),
            Self::WithCredential(credential, command) => command.encode_with(*credential, out),
        }
    }

    /// Appends the encoding of [`Command::AsCaller`] with this command to `out`. For
    /// [`CallerId::Anonymous`], it is the encoding of the command alone.
    pub fn encode_as(&self, caller: CallerId, out: &mut Vec<u8>) {
        if caller != CallerId::Anonymous {
            out.extend([FORMAT_VERSION, OP_AS_CALLER]);
            put_caller(out, caller);
        }
        self.encode_into(out);
    }

    /// Appends the encoding of [`Command::WithCredential`] with this command to `out`.
    pub(crate) fn encode_with(&self, credential: Credential, out: &mut Vec<u8>) {
        out.extend([FORMAT_VERSION, OP_AS_CALLER]);
        put_credential(out, credential);
        self.encode_into(out);
    }

    /// Decodes a command. Never panics. Accepts only the output of [`Command::encode`], and refuses
    /// values that are too large.
    ///
    /// Also refuses deletions whose maximum number of keys differs from the maximum of this
    /// release. Replicas still apply such deletions from the log, since another release may have
    /// written them.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (seq, decoded) = decode_ref(bytes)?;
        let command = Self::from_ref(decoded)?;
        let command = match seq {
            Some(seq) => Self::Sequenced(seq, Box::new(command)),
            None => command,
        };
        Ok(match split_sender(bytes) {
            (_, Some(credential), _) => Self::WithCredential(credential, Box::new(command)),
            (CallerId::Anonymous, ..) => command,
            (caller, ..) => Self::AsCaller(caller, Box::new(command)),
        })
    }

    fn from_ref(decoded: CommandRef<'_>) -> Result<Self, DecodeError> {
        let (path, op) = match decoded {
            CommandRef::Key(path, op) => (path, op),
            CommandRef::Txn(txn) => return Ok(Self::Txn(txn.decode())),
            CommandRef::Session(session) => return Ok(Self::Session(session)),
            CommandRef::ZooKeeper(command) => return Ok(Self::ZooKeeper(command.decode())),
            CommandRef::Expiry(txn) => return Ok(Self::Expiry(txn.decode())),
            CommandRef::Undelete(keys) => return Ok(Self::Undelete(keys.decode())),
            CommandRef::Access(command) => return Ok(Self::Access(Box::new(command.decode()))),
        };
        let path = Path::parse(path).map_err(DecodeError::Path)?;
        Ok(match op {
            KeyOp::Add(value) => Self::Add { path, value: value.into() },
            KeyOp::Set(value) => Self::Set { path, value: value.into() },
            KeyOp::Delete => Self::Delete { path, recursive: false },
            KeyOp::DeleteRecursive(MAX_KEYS_PER_DELETE) => Self::Delete { path, recursive: true },
            KeyOp::Clear(MAX_KEYS_PER_CLEAR) => Self::Clear { path },
            KeyOp::DeleteExpired(created) => Self::DeleteExpired { path, created },
            KeyOp::DeleteRecursive(_) | KeyOp::Clear(_) => return Err(DecodeError::Number),
        })
    }
}

fn put_key_op(out: &mut Vec<u8>, kind: u8, path: &Path) {
    out.extend([FORMAT_VERSION, kind]);
    put_bytes(out, path.as_str().as_bytes());
}

fn put_value_op(out: &mut Vec<u8>, kind: u8, path: &Path, value: &[u8]) {
    out.reserve(path.as_str().len() + value.len() + 8);
    put_key_op(out, kind, path);
    put_bytes(out, value);
}

/// Operation on one key, with references into the encoded command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyOp<'a> {
    Add(&'a [u8]),
    Set(&'a [u8]),
    Delete,
    /// Deletes the key and all keys below it. Fails if there are more than the given number of keys
    /// below it.
    DeleteRecursive(u32),
    /// Deletes at most the given number of keys of a subtree, beginning with the key that sorts
    /// last.
    Clear(u32),
    /// Deletes an expired key, if the key was created at the given revision.
    DeleteExpired(Revision),
}

/// Content of a decoded command.
pub(crate) enum CommandRef<'a> {
    /// An operation on one key. The path is valid, and has no leading `/`.
    Key(&'a str, KeyOp<'a>),
    Txn(TxnRef<'a>),
    /// A command that opens, attaches or ends a session.
    Session(SessionCommand),
    ZooKeeper(ZkCommandRef<'a>),
    Expiry(TxnRef<'a>),
    Access(AccessCommandRef<'a>),
    Undelete(UndeleteRef<'a>),
}

/// The sender of a command, its credential, and the encoded command without both. A malformed
/// sender is not removed, so the rest fails to decode.
#[inline]
pub(crate) fn split_sender(bytes: &[u8]) -> (CallerId, Option<Credential>, &[u8]) {
    if let [FORMAT_VERSION, OP_AS_CALLER, rest @ ..] = bytes {
        let mut reader = Reader(rest);
        if let Ok((caller, credential)) = read_sender(&mut reader) {
            return (caller, credential, reader.0);
        }
    }
    (CallerId::Anonymous, None, bytes)
}

/// Like [`split_sender`], for code that need not check the credential.
#[inline]
pub(crate) fn split_caller(bytes: &[u8]) -> (CallerId, &[u8]) {
    let (caller, _, command) = split_sender(bytes);
    (caller, command)
}

/// Decodes a command, and its sequence number if it has one. Like all functions below, it skips
/// the sender.
pub(crate) fn decode_ref(
    bytes: &[u8],
) -> Result<(Option<SessionSeq>, CommandRef<'_>), DecodeError> {
    let decoded = decode_with_path_decoder(bytes, read_path)?;
    if let (_, CommandRef::ZooKeeper(ZkCommandRef::Write(write))) = &decoded {
        write.validate_ops()?;
    }
    Ok(decoded)
}

/// Decodes a command from the log. Does not check paths and ZooKeeper's operations again, since
/// they were checked before the command was logged.
pub(crate) fn decode_trusted(
    bytes: &[u8],
) -> Result<(Option<SessionSeq>, CommandRef<'_>), DecodeError> {
    decode_with_path_decoder(bytes, read_text)
}

#[inline]
fn decode_with_path_decoder(
    bytes: &[u8],
    read_path: PathDecoder,
) -> Result<(Option<SessionSeq>, CommandRef<'_>), DecodeError> {
    let (_, bytes) = split_caller(bytes);
    let mut reader = Reader(bytes);
    if !bytes.starts_with(&[FORMAT_VERSION, OP_SEQUENCED]) {
        return Ok((None, decode_unsequenced(reader, read_path)?));
    }
    reader.0 = reader.0.get(2..).unwrap_or_default();
    let seq = SessionSeq::read(&mut reader)?;
    match decode_unsequenced(reader, read_path)? {
        // These commands are invalid here: session commands have no sequence number, and clients
        // cannot send those of a node.
        CommandRef::ZooKeeper(ZkCommandRef::Handshake(_)) => Err(DecodeError::Kind(OP_ZOOKEEPER)),
        CommandRef::Expiry(_) => Err(DecodeError::Kind(OP_EXPIRY)),
        CommandRef::Undelete(_) => Err(DecodeError::Kind(OP_UNDELETE)),
        CommandRef::Session(_) => Err(DecodeError::Kind(OP_SESSION)),
        CommandRef::Key(_, KeyOp::DeleteExpired(_)) => Err(DecodeError::Kind(OP_DELETE_EXPIRED)),
        decoded => Ok((Some(seq), decoded)),
    }
}

/// Decodes only the sequence number of a command, if it has one.
pub(crate) fn peek_session_seq(bytes: &[u8]) -> Option<SessionSeq> {
    let rest = split_caller(bytes).1.strip_prefix(&[FORMAT_VERSION, OP_SEQUENCED])?;
    SessionSeq::read(&mut Reader(rest)).ok()
}

/// True if the command opens, attaches or ends a session.
pub(crate) fn is_session_command(bytes: &[u8]) -> bool {
    matches!(split_caller(bytes).1, [FORMAT_VERSION, OP_SESSION, ..])
}

pub(crate) fn opens_zookeeper_session(bytes: &[u8]) -> bool {
    matches!(
        split_caller(bytes).1,
        [FORMAT_VERSION, OP_ZOOKEEPER, COMMAND_OPEN | COMMAND_OPEN_WITH_DERIVED_PASSWORD, ..]
    )
}

pub(crate) fn may_delete_many_keys(bytes: &[u8]) -> bool {
    matches!(
        strip_session_seq(bytes),
        Some([FORMAT_VERSION, OP_DELETE_RECURSIVE | OP_CLEAR | OP_TXN | OP_SESSION, ..])
    )
}

/// True for a transaction or multi that may have thousands of steps.
pub(crate) fn is_large_transaction(bytes: &[u8]) -> bool {
    const LARGE_TXN_BYTES: usize = 64 << 10;
    bytes.len() > LARGE_TXN_BYTES
        && matches!(
            strip_session_seq(bytes),
            Some([FORMAT_VERSION, OP_TXN | OP_ZOOKEEPER | OP_EXPIRY | OP_UNDELETE, ..])
        )
}

/// The encoded command without its sequence number. `None` if the number is malformed.
fn strip_session_seq(bytes: &[u8]) -> Option<&[u8]> {
    let (_, bytes) = split_caller(bytes);
    let Some(rest) = bytes.strip_prefix(&[FORMAT_VERSION, OP_SEQUENCED]) else {
        return Some(bytes);
    };
    let mut reader = Reader(rest);
    SessionSeq::read(&mut reader).ok().map(|_| reader.0)
}

/// Decodes a command that has no sequence number.
#[inline]
fn decode_unsequenced(
    mut reader: Reader<'_>,
    read_path: PathDecoder,
) -> Result<CommandRef<'_>, DecodeError> {
    let format = reader.byte()?;
    if format != FORMAT_VERSION {
        return Err(DecodeError::Format(format));
    }
    let kind = reader.byte()?;
    let reader = &mut reader;
    let decoded = match kind {
        OP_ADD => CommandRef::Key(read_path(reader)?, KeyOp::Add(read_value(reader)?)),
        OP_SET => CommandRef::Key(read_path(reader)?, KeyOp::Set(read_value(reader)?)),
        OP_DELETE => CommandRef::Key(read_path(reader)?, KeyOp::Delete),
        OP_DELETE_RECURSIVE => {
            CommandRef::Key(read_path(reader)?, KeyOp::DeleteRecursive(reader.varint_u32()?))
        }
        OP_CLEAR => CommandRef::Key(read_path(reader)?, KeyOp::Clear(reader.varint_u32()?)),
        OP_DELETE_EXPIRED => {
            CommandRef::Key(read_path(reader)?, KeyOp::DeleteExpired(reader.revision()?))
        }
        OP_TXN => CommandRef::Txn(TxnRef::read(reader, read_path)?),
        OP_EXPIRY => CommandRef::Expiry(TxnRef::read(reader, read_path)?),
        OP_SESSION => CommandRef::Session(SessionCommand::read(reader)?),
        OP_ZOOKEEPER => CommandRef::ZooKeeper(ZkCommandRef::read(reader)?),
        OP_ACCESS => CommandRef::Access(AccessCommandRef::read(reader)?),
        OP_UNDELETE => CommandRef::Undelete(UndeleteRef::read(reader, read_path)?),
        _ => return Err(DecodeError::Kind(kind)),
    };
    reader.expect_end()?;
    Ok(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::PathError;
    use crate::store::codec::primitives::MAX_VALUE_BYTES;
    use proptest::prelude::*;

    fn add(path: &str, value: &[u8]) -> Command {
        Command::Add { path: Path::parse(path).unwrap(), value: value.into() }
    }

    fn set(path: &str, value: &[u8]) -> Command {
        Command::Set { path: Path::parse(path).unwrap(), value: value.into() }
    }

    fn delete(path: &str, recursive: bool) -> Command {
        Command::Delete { path: Path::parse(path).unwrap(), recursive }
    }

    fn clear(path: &str) -> Command {
        Command::Clear { path: Path::parse(path).unwrap() }
    }

    #[test]
    fn format_is_frozen() {
        // Existing logs contain these bytes. If this test fails, the format of commands has
        // changed.
        for (command, bytes) in [
            (add("a/b", b"xy"), b"\x01\x01\x03a/b\x02xy".as_slice()),
            (set("a", b""), b"\x01\x02\x01a\x00"),
            (delete("a", false), b"\x01\x03\x01a"),
            (delete("", true), b"\x01\x04\x00\xa0\x8d\x06"),
            (clear("a"), b"\x01\x05\x01a\x90\x4e"),
        ] {
            assert_eq!(command.encode().as_slice(), bytes);
            assert_eq!(Command::decode(bytes), Ok(command));
        }
    }

    #[test]
    fn invalid_commands_are_refused() {
        for (bytes, error) in [
            (b"".as_slice(), DecodeError::Short),
            (b"\x02\x01\x01a\x00", DecodeError::Format(2)),
            (b"\x01\x00\x01a\x00", DecodeError::Kind(0)),
            (b"\x01\x0f\x01a", DecodeError::Kind(15)),
            (b"\x01\x04\x01a", DecodeError::Short),
            (b"\x01\x04\x01a\x07", DecodeError::Number),
            (b"\x01\x05\x01a\xff\xff\xff\xff\x7f", DecodeError::Number),
            (b"\x01\x01\x01a", DecodeError::Short),
            (b"\x01\x03\x02a", DecodeError::Short),
            (b"\x01\x03\x01a\x00", DecodeError::Trailing),
            (b"\x01\x03\x02/a", DecodeError::LeadingSlash),
            (b"\x01\x03\x81\x00a", DecodeError::Number),
            (b"\x01\x03\x01\xff", DecodeError::Utf8),
            (b"\x01\x03\x02a/", DecodeError::Path(PathError::EmptySegment)),
        ] {
            assert_eq!(Command::decode(bytes), Err(error), "{bytes:?}");
        }
    }

    #[test]
    fn oversized_values_are_rejected() {
        let largest = set("a", &[7; MAX_VALUE_BYTES]);
        assert_eq!(Command::decode(&largest.encode()), Ok(largest));
        let larger = set("a", &[7; MAX_VALUE_BYTES + 1]);
        assert_eq!(
            Command::decode(&larger.encode()),
            Err(DecodeError::ValueTooLarge(MAX_VALUE_BYTES + 1))
        );
    }

    proptest! {
        #[test]
        fn commands_round_trip(path in "([a-c]{1,3}/){0,3}[a-c]", value: Vec<u8>, kind in 0..5) {
            let command = match kind {
                0 => add(&path, &value),
                1 => set(&path, &value),
                2 => clear(&path),
                _ => delete(&path, kind == 3),
            };
            prop_assert_eq!(Command::decode(&command.encode()), Ok(command));
        }

        #[test]
        fn every_command_has_one_encoding(
            kind in 0..6u8,
            bytes in prop::collection::vec(prop_oneof![0..4u8, Just(b'a'), any::<u8>()], 0..10),
        ) {
            let bytes: Vec<u8> = [FORMAT_VERSION, kind].into_iter().chain(bytes).collect();
            if let Ok(command) = Command::decode(&bytes) {
                prop_assert_eq!(command.encode(), Payload::from(bytes));
            }
        }
    }
}
