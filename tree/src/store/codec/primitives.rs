//! Binary encoding of the tree's data. Numbers have a variable length (LEB128). Byte strings are
//! preceded by their length.
//!
//! Every value has exactly one valid encoding. The decoder refuses all others.

use crate::api::{MAX_LARGE_VALUE_BYTES, Path, PathError};
use alloc::vec::Vec;
use core::fmt;
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::types::{Revision, WallTime};

/// Maximum size of a value in a native command, in bytes. ZooKeeper's clients can store values of
/// up to [`MAX_LARGE_VALUE_BYTES`].
pub const MAX_VALUE_BYTES: usize = 1 << 20;

/// Reason why bytes cannot be decoded as a command or an element of the tree.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input ends too early.
    Short,
    /// Further bytes follow the encoded data.
    Trailing,
    /// A number is too large, or not in its shortest form.
    Number,
    /// This release does not support the format with this number.
    Format(u8),
    /// This release does not support this kind of command or element, or one of its flags.
    Kind(u8),
    /// A string is not valid UTF-8.
    Utf8,
    /// The key is not a valid path.
    Path(PathError),
    /// The key has a leading `/`.
    LeadingSlash,
    /// The value is too large. Contains its size in bytes.
    ValueTooLarge(usize),
    /// The name of a user or role is not valid.
    Name,
    /// The items of a set are not in ascending order.
    Order,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Short => f.write_str("the bytes end too early"),
            Self::Trailing => f.write_str("something follows the end"),
            Self::Number => f.write_str("a number is too large or not in its shortest form"),
            Self::Format(byte) => write!(f, "format {byte} is not known to this release"),
            Self::Kind(byte) => write!(f, "kind or flag {byte} is not known to this release"),
            Self::Utf8 => f.write_str("the key is not UTF-8"),
            Self::Path(error) => error.fmt(f),
            Self::LeadingSlash => f.write_str("the key is written with a leading '/'"),
            Self::ValueTooLarge(length) => write!(f, "the value has {length} bytes, too many"),
            Self::Name => f.write_str("the name of a user or role is not valid"),
            Self::Order => f.write_str("the items of a set are not in ascending order"),
        }
    }
}

impl core::error::Error for DecodeError {}

impl DecodeError {
    /// Converts the error to a [`LoadError`]. `description` describes the element that was being
    /// loaded.
    pub(crate) const fn to_load_error(self, description: &'static str) -> LoadError {
        match self {
            Self::Format(_) | Self::Kind(_) => LoadError::Unsupported(description),
            _ => LoadError::Malformed(description),
        }
    }
}

pub(crate) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Decodes values from the front of a slice.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn byte(&mut self) -> Result<u8, DecodeError> {
        let (first, rest) = self.0.split_first().ok_or(DecodeError::Short)?;
        self.0 = rest;
        Ok(*first)
    }

    #[inline]
    pub(crate) fn varint(&mut self) -> Result<u64, DecodeError> {
        match self.0 {
            [byte @ ..0x80, rest @ ..] => {
                self.0 = rest;
                Ok(u64::from(*byte))
            }
            _ => self.long_varint(),
        }
    }

    fn long_varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            // Nine bytes hold 63 bits of a 64-bit number, so the tenth byte may only contain one
            // bit.
            if shift == 63 && byte > 1 {
                return Err(DecodeError::Number);
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                let is_shortest = byte != 0;
                return is_shortest.then_some(value).ok_or(DecodeError::Number);
            }
        }
        Err(DecodeError::Number)
    }

    pub(crate) fn varint_u32(&mut self) -> Result<u32, DecodeError> {
        u32::try_from(self.varint()?).map_err(|_| DecodeError::Number)
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = usize::try_from(self.varint()?).map_err(|_| DecodeError::Short)?;
        let (bytes, rest) = self.0.split_at_checked(length).ok_or(DecodeError::Short)?;
        self.0 = rest;
        Ok(bytes)
    }

    pub(crate) fn revision(&mut self) -> Result<Revision, DecodeError> {
        self.varint().map(Revision::new)
    }

    pub(crate) fn time(&mut self) -> Result<WallTime, DecodeError> {
        self.varint().map(WallTime::from_millis)
    }

    pub(crate) fn expect_end(&self) -> Result<(), DecodeError> {
        if self.0.is_empty() { Ok(()) } else { Err(DecodeError::Trailing) }
    }
}

pub(crate) fn read_flag(reader: &mut Reader<'_>) -> Result<bool, DecodeError> {
    match reader.byte()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError::Number),
    }
}

pub(super) fn read_text<'a>(reader: &mut Reader<'a>) -> Result<&'a str, DecodeError> {
    core::str::from_utf8(reader.bytes()?).map_err(|_| DecodeError::Utf8)
}

/// Either [`read_path`], or [`read_text`] for paths that were validated before.
pub(super) type PathDecoder = for<'a> fn(&mut Reader<'a>) -> Result<&'a str, DecodeError>;

/// Reads a path. Refuses a leading `/`, so that each path has only one encoding.
pub(super) fn read_path<'a>(reader: &mut Reader<'a>) -> Result<&'a str, DecodeError> {
    let text = read_text(reader)?;
    if text.starts_with('/') {
        return Err(DecodeError::LeadingSlash);
    }
    Path::validate(text).map_err(DecodeError::Path)?;
    Ok(text)
}

/// Reads a value of a native command, and checks its size.
pub(crate) fn read_value<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], DecodeError> {
    check_value_size(reader.bytes()?, MAX_VALUE_BYTES)
}

/// Reads a value that a ZooKeeper client may have written, and checks its size.
pub(crate) fn read_large_value<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], DecodeError> {
    check_value_size(reader.bytes()?, MAX_LARGE_VALUE_BYTES)
}

const fn check_value_size(bytes: &[u8], max_bytes: usize) -> Result<&[u8], DecodeError> {
    if bytes.len() > max_bytes {
        return Err(DecodeError::ValueTooLarge(bytes.len()));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn varints_have_one_canonical_encoding(bytes in prop::collection::vec(any::<u8>(), 0..12)) {
            let mut reader = Reader(&bytes);
            if let Ok(value) = reader.varint() {
                let mut reencoded = Vec::new();
                put_varint(&mut reencoded, value);
                prop_assert_eq!(&*reencoded, &bytes[..bytes.len() - reader.0.len()]);
            }
        }

        #[test]
        fn varints_round_trip(value: u64, shift in 0..64) {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, value >> shift);
            let mut reader = Reader(&bytes);
            prop_assert_eq!(reader.varint(), Ok(value >> shift));
            prop_assert_eq!(reader.expect_end(), Ok(()));
        }
    }

    #[test]
    fn numbers_beyond_64_bits_are_refused() {
        let largest = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
        assert_eq!(Reader(&largest).varint(), Ok(u64::MAX));
        let mut beyond = largest;
        beyond[9] = 2;
        assert_eq!(Reader(&beyond).varint(), Err(DecodeError::Number));
        assert_eq!(Reader(&[0x80, 0]).varint(), Err(DecodeError::Number));
        assert_eq!(Reader(&[0x80]).varint(), Err(DecodeError::Short));
    }
}
