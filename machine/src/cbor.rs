//! Runs the user's serde code on states and responses, so that neither a panic nor deep nesting
//! ends the process.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::Any;
use std::io::{self, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::{fmt, hint, ptr};

/// The stack size for every thread that runs a machine or its jobs. Cloning, encoding and dropping
/// a recursive state take stack for each level. Only the part that is used takes memory.
pub const STACK_BYTES: usize = 256 << 20;

/// The stack that encoding a value, or decoding it for a test, may take.
pub(crate) const SAVE_STACK_BYTES: usize = STACK_BYTES / 8;

/// The stack that decoding a stored value may take. Another build may need more for the same value
/// than the one that has tested it.
pub(crate) const LOAD_STACK_BYTES: usize = STACK_BYTES / 2;

#[derive(Debug)]
pub(crate) enum CborError {
    TooDeep,
    Panicked(String),
    /// Contains the message of serde or ciborium.
    Invalid(String),
    UnknownField(String),
    SurplusFields,
}

impl fmt::Display for CborError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooDeep => f.write_str("it is nested too deeply"),
            Self::Panicked(message) => write!(f, "a panic: {message}"),
            Self::Invalid(message) => f.write_str(message),
            Self::UnknownField(name) => write!(f, "unknown field `{}`", name.escape_debug()),
            Self::SurplusFields => f.write_str("a tuple or variant has more fields than expected"),
        }
    }
}

impl From<ciborium::de::Error<io::Error>> for CborError {
    fn from(error: ciborium::de::Error<io::Error>) -> Self {
        match error {
            ciborium::de::Error::Semantic(_, message) => Self::Invalid(message),
            error => Self::Invalid(error.to_string()),
        }
    }
}

/// A checksum that ignores the order of the bytes, since a value can contain a hash map. It is part
/// of the digest of a state, so it must never change.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ByteSum(pub(crate) u64);

impl ByteSum {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(bytes.iter().map(|byte| (u64::from(*byte) + 1).pow(3)).fold(0, u64::wrapping_add))
    }
}

impl Write for ByteSum {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.wrapping_add(Self::of(bytes).0);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Appends the value to `bytes`.
pub(crate) fn encode(value: &impl Serialize, bytes: &mut impl Write) -> Result<(), CborError> {
    let mut writer = StackGuard::new(bytes, SAVE_STACK_BYTES);
    let result = catch_panic(|| ciborium::into_writer(value, &mut writer))?;
    result.map_err(|error| match error {
        _ if writer.is_exceeded => CborError::TooDeep,
        ciborium::ser::Error::Value(message) => CborError::Invalid(message),
        error => CborError::Invalid(error.to_string()),
    })
}

/// Removes the value from the front of `bytes`.
pub(crate) fn decode<T: DeserializeOwned>(
    bytes: &mut &[u8],
    max_stack_bytes: usize,
) -> Result<T, CborError> {
    let mut reader = StackGuard::new(bytes, max_stack_bytes);
    let result =
        catch_panic(|| ciborium::de::from_reader_with_recursion_limit(&mut reader, usize::MAX))?;
    result.map_err(|error| if reader.is_exceeded { CborError::TooDeep } else { error.into() })
}

fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, CborError> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        CborError::Panicked(panic_message(&*panic).unwrap_or("no message").to_owned())
    })
}

pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> Option<&str> {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| panic.downcast_ref::<&str>().copied())
}

/// A reader or writer that fails if it is called too far down the stack. Each level of a value
/// reads or writes a byte, so this ends a recursion before the stack overflows. A limit on the
/// number of levels would not, because the stack of one level depends on the user's types.
struct StackGuard<T> {
    inner: T,
    start_address: usize,
    max_bytes: usize,
    is_exceeded: bool,
}

impl<T> StackGuard<T> {
    fn new(inner: T, max_bytes: usize) -> Self {
        Self { inner, start_address: stack_address(), max_bytes, is_exceeded: false }
    }

    fn check(&mut self) -> io::Result<()> {
        if stack_address().abs_diff(self.start_address) <= self.max_bytes {
            return Ok(());
        }
        self.is_exceeded = true;
        Err(io::ErrorKind::OutOfMemory.into())
    }
}

#[inline]
fn stack_address() -> usize {
    let local = 0_u8;
    ptr::from_ref(hint::black_box(&local)).addr()
}

impl<T: Write> Write for StackGuard<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.check()?;
        self.inner.write_all(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<T: Read> Read for StackGuard<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.check()?;
        self.inner.read(buffer)
    }

    fn read_exact(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        self.check()?;
        self.inner.read_exact(buffer)
    }
}
