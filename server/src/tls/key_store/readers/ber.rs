//! The part of ASN.1 that stores use. Bouncy Castle writes them in BER, with indefinite lengths and
//! with strings in pieces, so a parser of DER is not enough.

use crate::tls::key_store::error::StoreProblem::{self, Damaged};
use x509_parser::der_parser::oid::Oid;

pub(super) const INTEGER: u8 = 0x02;
pub(super) const OCTET_STRING: u8 = 0x04;
const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;
/// The tag `[0]` in the place of a string's own.
pub(super) const IMPLICIT_0: u8 = 0x80;
/// The tag `[0]` around another value.
pub(super) const EXPLICIT_0: u8 = 0xa0;
const CONSTRUCTED: u8 = 0x20;
const END_OF_CONTENTS: [u8; 2] = [0, 0];
/// Describing an identifier takes time that grows with the square of its length.
const MAX_OID_BYTES: usize = 64;

/// A series of values.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(super) const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub(super) const fn rest(self) -> &'a [u8] {
        self.0
    }

    pub(super) const fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_at(self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// Takes the next value, and returns its contents.
    pub(super) fn enter(&mut self, tag: u8) -> Result<Self, StoreProblem> {
        if !self.is_at(tag) {
            return Err(Damaged);
        }
        let (contents, rest) = split_value(self.0).ok_or(Damaged)?;
        self.0 = rest;
        Ok(Self(contents))
    }

    /// Takes a string of bytes, which may be in pieces.
    pub(super) fn bytes(&mut self, tag: u8) -> Result<Vec<u8>, StoreProblem> {
        if self.is_at(tag) {
            return Ok(self.enter(tag)?.0.to_vec());
        }
        let mut pieces = self.enter(tag | CONSTRUCTED)?;
        let mut bytes = Vec::new();
        while !pieces.is_empty() {
            bytes.extend_from_slice(pieces.enter(OCTET_STRING)?.0);
        }
        Ok(bytes)
    }

    /// Takes an integer without its sign. One that is too large becomes `u64::MAX`.
    pub(super) fn number(&mut self) -> Result<u64, StoreProblem> {
        let append = |number: u64, byte: &u8| number.saturating_mul(256) | u64::from(*byte);
        Ok(self.enter(INTEGER)?.0.iter().fold(0, append))
    }

    /// Takes a sequence that begins with an object identifier. Returns that in dotted notation, and
    /// the other fields.
    pub(super) fn identified(&mut self) -> Result<(String, Self), StoreProblem> {
        let mut fields = self.enter(SEQUENCE)?;
        let oid = fields.enter(OID)?.0;
        if oid.is_empty() || oid.len() > MAX_OID_BYTES {
            return Err(Damaged);
        }
        Ok((Oid::new(oid.into()).to_id_string(), fields))
    }
}

/// Returns the contents of the first value, and what follows it.
fn split_value(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, contents) = split_header(bytes)?;
    if let Some(length) = length {
        return contents.split_at_checked(length);
    }
    // A counter takes the place of recursion, with which a file could exhaust the stack.
    let mut open_values = 1_usize;
    let mut rest = contents;
    while open_values > 0 {
        if let Some(after) = rest.strip_prefix(&END_OF_CONTENTS) {
            open_values -= 1;
            rest = after;
        } else {
            let (length, inner) = split_header(rest)?;
            open_values += usize::from(length.is_none());
            rest = inner.get(length.unwrap_or(0)..)?;
        }
    }
    Some((contents.get(..contents.len() - rest.len() - END_OF_CONTENTS.len())?, rest))
}

/// Returns the length, unless it is indefinite, and what follows it.
fn split_header(bytes: &[u8]) -> Option<(Option<usize>, &[u8])> {
    let [_tag, first, rest @ ..] = bytes else { return None };
    match first {
        0..0x80 => Some((Some(usize::from(*first)), rest)),
        0x80 => Some((None, rest)),
        0x81..=0x84 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
            let length = digits.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
            Some((Some(length), rest))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indefinite_lengths_and_pieces_are_joined() {
        let bytes = b"\x30\x80\x24\x80\x04\x02\0\0\x04\x01a\0\0\x02\x02\x01\0\0\0\x02\x01\x07";
        let mut outer = Reader::new(bytes);
        let mut fields = outer.enter(SEQUENCE).unwrap();
        assert_eq!(fields.bytes(OCTET_STRING).unwrap(), b"\0\0a");
        assert_eq!((fields.number(), outer.number()), (Ok(256), Ok(7)));
        assert!(fields.is_empty() && outer.is_empty());
    }

    #[test]
    fn deep_nesting_and_huge_numbers_do_no_harm() {
        assert!(Reader::new(&b"\x30\x80".repeat(100_000)).enter(SEQUENCE).is_err());
        assert_eq!(Reader::new(b"\x02\x09\x01\0\0\0\0\0\0\0\x01").number(), Ok(u64::MAX));
    }
}
