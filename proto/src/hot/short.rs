//! Collects the numbers of a message in a buffer of fixed size. Appending them to a vector one by
//! one would be slower, because the vector checks its capacity each time.
//!
//! All tags must be below 16, so that the key of each field is a single byte.

use prost::encoding::{WireType, encoded_len_varint};
use zabkeeper_core::words::Txid;

/// Maximum size of an encoded number in bytes.
const LONGEST: usize = 10;

/// Size of the buffer in bytes: 128 for the content, and [`LONGEST`] more, because `varint` always
/// copies that many bytes, even for a small number.
const ROOM: usize = 128 + LONGEST;

/// A buffer for a part of a message.
pub(crate) struct Short {
    bytes: [u8; ROOM],
    len: usize,
}

impl Short {
    pub(crate) fn new() -> Self {
        Self { bytes: [0; ROOM], len: 0 }
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or_default()
    }

    #[expect(clippy::indexing_slicing, reason = "`last` stays below `LONGEST`")]
    fn varint(&mut self, mut value: u64) {
        let Some(place) =
            self.bytes.get_mut(self.len..).and_then(<[u8]>::first_chunk_mut::<LONGEST>)
        else {
            unreachable!("there is room for the largest part of a message");
        };
        let mut last = 0;
        while value >= 0x80 && last < LONGEST - 1 {
            place[last] = value as u8 | 0x80;
            value >>= 7;
            last += 1;
        }
        place[last] = value as u8;
        self.len += last + 1;
    }

    fn put<const N: usize>(&mut self, bytes: [u8; N]) {
        let Some(place) = self.bytes.get_mut(self.len..self.len + N) else {
            unreachable!("there is room for the largest part of a message");
        };
        place.copy_from_slice(&bytes);
        self.len += N;
    }

    fn key(&mut self, tag: u8, wire_type: WireType) {
        self.put([tag << 3 | wire_type as u8]);
    }

    /// Adds a number, unless it is 0.
    pub(crate) fn number(&mut self, tag: u8, value: u64) {
        if value != 0 {
            self.present(tag, value);
        }
    }

    /// Adds a number, even if it is 0.
    pub(crate) fn present(&mut self, tag: u8, value: u64) {
        self.key(tag, WireType::Varint);
        self.varint(value);
    }

    /// Adds a fixed-size number (8 bytes), unless it is 0.
    pub(crate) fn fixed(&mut self, tag: u8, value: u64) {
        if value != 0 {
            self.key(tag, WireType::SixtyFourBit);
            self.put(value.to_le_bytes());
        }
    }

    pub(crate) fn txid(&mut self, tag: u8, txid: Txid) {
        self.delimited(tag, txid_len(txid));
        self.number(1, txid.epoch().get());
        self.number(2, txid.counter());
    }

    /// Adds the field key and the length of a text, a byte string or an embedded message. The
    /// caller must then append its bytes.
    pub(crate) fn delimited(&mut self, tag: u8, length: usize) {
        self.key(tag, WireType::LengthDelimited);
        self.varint(length as u64);
    }
}

/// Size in bytes of a field that contains the number `value`. The result is 0 for the number 0,
/// because the field is then omitted.
pub(crate) fn number_len(value: u64) -> usize {
    if value == 0 { 0 } else { 1 + encoded_len_varint(value) }
}

/// Like [`number_len`], but for a fixed-size number (8 bytes).
pub(crate) fn fixed_len(value: u64) -> usize {
    if value == 0 { 0 } else { 1 + size_of::<u64>() }
}

/// Size in bytes of a field whose text, byte string or embedded message has `length` bytes.
pub(crate) fn delimited_len(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

/// Size in bytes of an encoded txid message, without its field key and length.
pub(crate) fn txid_len(txid: Txid) -> usize {
    number_len(txid.epoch().get()) + number_len(txid.counter())
}
