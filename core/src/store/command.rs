//! Canonical encoding of commands, as stored in the log.

use super::judged::{CLEAR_NODES, DELETE_NODES};
use super::logged::LoggedTxn;
use super::path::Path;
use super::session::{Number, SessionCommand};
use super::txn::Step;
use super::types::Command;
use super::wire::{
    DecodeError, ReadPath, Reader, put_bytes, put_number, read_path, read_text, read_value,
};
use crate::words::{Payload, Revision};
use alloc::boxed::Box;
use alloc::vec::Vec;

/// Version of the command format, stored as the first byte of every command. Old formats must
/// remain readable, since logs outlive releases.
const FORMAT: u8 = 1;
const ADD: u8 = 1;
const SET: u8 = 2;
const DELETE: u8 = 3;
const DELETE_RECURSIVE: u8 = 4;
const CLEAR: u8 = 5;
const TRANSACT: u8 = 6;
const REAP: u8 = 7;
const SESSION: u8 = 8;
const NUMBERED: u8 = 9;

impl Command {
    /// Paths that the command refers to.
    pub fn paths(&self) -> Vec<&Path> {
        match self {
            Self::Add { path, .. }
            | Self::Set { path, .. }
            | Self::Delete { path, .. }
            | Self::Clear { path }
            | Self::Reap { path, .. } => alloc::vec![path],
            Self::Transact(txn) => txn.steps().map(Step::path).collect(),
            Self::Session(_) => Vec::new(),
            Self::Numbered(_, command) => command.paths(),
        }
    }

    /// Size of the command's largest value in bytes, or 0 if the command contains none.
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Add { value, .. } | Self::Set { value, .. } => value.len(),
            Self::Delete { .. } | Self::Clear { .. } | Self::Reap { .. } | Self::Session(_) => 0,
            Self::Transact(txn) => txn.value_bytes(),
            Self::Numbered(_, command) => command.value_bytes(),
        }
    }

    /// Encodes the command: format, kind, path, and then the value for Add and Set.
    ///
    /// The encoding of Clear and of a recursive Delete also contains the maximum number of keys to
    /// delete, since all replicas must apply the same maximum.
    pub fn encode(&self) -> Payload {
        let mut out = Vec::new();
        self.put(&mut out);
        out.into()
    }

    /// Appends the encoded command to `out`.
    pub fn put(&self, out: &mut Vec<u8>) {
        let (kind, path, value, nodes) = match self {
            Self::Add { path, value } => (ADD, path, Some(value), None),
            Self::Set { path, value } => (SET, path, Some(value), None),
            Self::Delete { path, recursive: false } => (DELETE, path, None, None),
            Self::Delete { path, recursive: true } => {
                (DELETE_RECURSIVE, path, None, Some(DELETE_NODES))
            }
            Self::Clear { path } => (CLEAR, path, None, Some(CLEAR_NODES)),
            Self::Transact(txn) => {
                out.extend([FORMAT, TRANSACT]);
                return txn.put(out);
            }
            Self::Session(session) => {
                out.extend([FORMAT, SESSION]);
                return session.put(out);
            }
            Self::Numbered(number, command) => {
                out.extend([FORMAT, NUMBERED]);
                number.put(out);
                return command.put(out);
            }
            Self::Reap { path, created } => {
                out.extend([FORMAT, REAP]);
                put_bytes(out, path.as_str().as_bytes());
                return put_number(out, created.get());
            }
        };
        let path = path.as_str().as_bytes();
        out.reserve(path.len() + value.map_or(0, |v| v.len()) + 8);
        out.extend([FORMAT, kind]);
        put_bytes(out, path);
        if let Some(value) = value {
            put_bytes(out, value);
        }
        if let Some(nodes) = nodes {
            put_number(out, u64::from(nodes));
        }
    }

    /// Decodes a command. Never panics. Accepts only the output of [`Command::encode`], and refuses
    /// values that are too large.
    ///
    /// Also refuses deletions whose maximum number of keys differs from the maximum of this
    /// release. Replicas still apply such deletions from the log, since another release may have
    /// written them.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (number, said) = read(bytes)?;
        let command = Self::of(said)?;
        Ok(match number {
            Some(number) => Self::Numbered(number, Box::new(command)),
            None => command,
        })
    }

    fn of(said: Said<'_>) -> Result<Self, DecodeError> {
        let (path, act) = match said {
            Said::One(path, act) => (path, act),
            Said::Many(txn) => return Ok(Self::Transact(txn.decode())),
            Said::Session(session) => return Ok(Self::Session(session)),
        };
        let path = Path::parse(path).map_err(DecodeError::Path)?;
        Ok(match act {
            Act::Add(value) => Self::Add { path, value: value.into() },
            Act::Set(value) => Self::Set { path, value: value.into() },
            Act::Delete => Self::Delete { path, recursive: false },
            Act::DeleteAll(DELETE_NODES) => Self::Delete { path, recursive: true },
            Act::Clear(CLEAR_NODES) => Self::Clear { path },
            Act::Reap(created) => Self::Reap { path, created },
            Act::DeleteAll(_) | Act::Clear(_) => return Err(DecodeError::Number),
        })
    }
}

/// Operation on one key, with references into the encoded command.
#[derive(Clone, Copy, Debug)]
pub(super) enum Act<'a> {
    Add(&'a [u8]),
    Set(&'a [u8]),
    Delete,
    /// Deletes the key and all keys below it. Fails if there are more than the given number of keys
    /// below it.
    DeleteAll(u32),
    /// Deletes at most the given number of keys of a subtree, beginning with the key that sorts
    /// last.
    Clear(u32),
    /// Deletes an expired key, if the key was created at the given revision.
    Reap(Revision),
}

/// Content of a decoded command.
pub(super) enum Said<'a> {
    /// An operation on one key. The path is valid, and has no leading `/`.
    One(&'a str, Act<'a>),
    Many(LoggedTxn<'a>),
    /// A command that opens, attaches or ends a session.
    Session(SessionCommand),
}

/// Decodes a command, and its sequence number if it has one.
pub(super) fn read(bytes: &[u8]) -> Result<(Option<Number>, Said<'_>), DecodeError> {
    read_with(bytes, read_path)
}

/// Decodes a command from the log. Does not check the path again, since it was checked before the
/// command was logged.
pub(super) fn read_logged(bytes: &[u8]) -> Result<(Option<Number>, Said<'_>), DecodeError> {
    read_with(bytes, read_text)
}

#[inline]
fn read_with(bytes: &[u8], read_path: ReadPath) -> Result<(Option<Number>, Said<'_>), DecodeError> {
    let mut reader = Reader(bytes);
    if !bytes.starts_with(&[FORMAT, NUMBERED]) {
        return Ok((None, read_plain(reader, read_path)?));
    }
    reader.0 = reader.0.get(2..).unwrap_or_default();
    let number = Number::read(&mut reader)?;
    match read_plain(reader, read_path)? {
        // These commands are invalid here: session commands have no sequence number, and clients
        // cannot send Reap.
        Said::Session(_) => Err(DecodeError::Kind(SESSION)),
        Said::One(_, Act::Reap(_)) => Err(DecodeError::Kind(REAP)),
        said => Ok((Some(number), said)),
    }
}

/// Decodes only the sequence number of a command, if it has one.
pub(super) fn number_of(bytes: &[u8]) -> Option<Number> {
    let number = bytes.strip_prefix(&[FORMAT, NUMBERED])?;
    Number::read(&mut Reader(number)).ok()
}

/// The path of a command that sets a value. `None` for other commands.
pub(super) fn path_of_set(bytes: &[u8]) -> Option<&str> {
    let operands = without_number(bytes)?.strip_prefix(&[FORMAT, SET])?;
    read_text(&mut Reader(operands)).ok()
}

/// True if the command opens, attaches or ends a session.
pub(super) fn is_of_session(bytes: &[u8]) -> bool {
    matches!(bytes, [FORMAT, SESSION, ..])
}

/// True if commands of this kind can delete many keys.
pub(super) fn may_clear(bytes: &[u8]) -> bool {
    matches!(
        without_number(bytes),
        Some([FORMAT, DELETE_RECURSIVE | CLEAR | TRANSACT | SESSION, ..])
    )
}

/// True for a transaction that may have thousands of steps.
pub(super) fn is_large_transaction(bytes: &[u8]) -> bool {
    const LARGE: usize = 64 << 10;
    bytes.len() > LARGE && matches!(without_number(bytes), Some([FORMAT, TRANSACT, ..]))
}

/// The encoded command without its sequence number. `None` if the number is malformed.
fn without_number(bytes: &[u8]) -> Option<&[u8]> {
    let Some(number) = bytes.strip_prefix(&[FORMAT, NUMBERED]) else { return Some(bytes) };
    let mut reader = Reader(number);
    Number::read(&mut reader).ok().map(|_| reader.0)
}

/// Decodes a command that has no sequence number.
#[inline]
fn read_plain(mut reader: Reader<'_>, read_path: ReadPath) -> Result<Said<'_>, DecodeError> {
    let format = reader.byte()?;
    if format != FORMAT {
        return Err(DecodeError::Format(format));
    }
    let kind = reader.byte()?;
    if !(ADD..=SESSION).contains(&kind) {
        return Err(DecodeError::Kind(kind));
    }
    if kind == TRANSACT {
        let txn = LoggedTxn::read(&mut reader, read_path)?;
        return reader.end().map(|()| Said::Many(txn));
    }
    if kind == SESSION {
        let session = SessionCommand::read(&mut reader)?;
        return reader.end().map(|()| Said::Session(session));
    }
    let path = read_path(&mut reader)?;
    let act = match kind {
        ADD => Act::Add(read_value(&mut reader)?),
        SET => Act::Set(read_value(&mut reader)?),
        DELETE => Act::Delete,
        DELETE_RECURSIVE => Act::DeleteAll(read_nodes(&mut reader)?),
        REAP => Act::Reap(reader.revision()?),
        _ => Act::Clear(read_nodes(&mut reader)?),
    };
    reader.end()?;
    Ok(Said::One(path, act))
}

fn read_nodes(reader: &mut Reader<'_>) -> Result<u32, DecodeError> {
    u32::try_from(reader.number()?).map_err(|_| DecodeError::Number)
}

#[cfg(test)]
mod tests {
    use super::super::path::PathError;
    use super::super::wire::MAX_VALUE_BYTES;
    use super::*;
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
            (b"\x01\x0a\x01a", DecodeError::Kind(10)),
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
    fn values_have_a_limit() {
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
        fn commands_come_back(path in "([a-c]{1,3}/){0,3}[a-c]", value: Vec<u8>, kind in 0..5) {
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
            let bytes: Vec<u8> = [FORMAT, kind].into_iter().chain(bytes).collect();
            if let Ok(command) = Command::decode(&bytes) {
                prop_assert_eq!(command.encode(), Payload::from(bytes));
            }
        }
    }
}
