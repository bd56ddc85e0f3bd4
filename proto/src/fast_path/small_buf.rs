//! Collects the numbers of a message in a buffer of fixed size. Appending them to a vector one by
//! one would be slower, because the vector checks its capacity each time.
//!
//! All tags must be below 16, so that the key of each field is a single byte.

use prost::encoding::{WireType, encoded_len_varint};
use zabkeeper_core::types::Txid;

const MAX_VARINT_BYTES: usize = 10;

/// Size of the buffer in bytes: 128 for the content, and [`MAX_VARINT_BYTES`] more, because
/// `put_varint` always copies that many bytes, even for a small number.
const CAPACITY_BYTES: usize = 128 + MAX_VARINT_BYTES;

/// A buffer for a part of a message.
pub(crate) struct SmallBuf {
    bytes: [u8; CAPACITY_BYTES],
    len: usize,
}

impl SmallBuf {
    pub(crate) fn new() -> Self {
        Self { bytes: [0; CAPACITY_BYTES], len: 0 }
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or_default()
    }

    #[expect(clippy::indexing_slicing, reason = "`last` stays below `LONGEST`")]
    fn put_varint(&mut self, mut value: u64) {
        let Some(dest) =
            self.bytes.get_mut(self.len..).and_then(<[u8]>::first_chunk_mut::<MAX_VARINT_BYTES>)
        else {
            unreachable!("there is room for the largest part of a message");
        };
        let mut last = 0;
        while value >= 0x80 && last < MAX_VARINT_BYTES - 1 {
            dest[last] = value as u8 | 0x80;
            value >>= 7;
            last += 1;
        }
        dest[last] = value as u8;
        self.len += last + 1;
    }

    fn put_array<const N: usize>(&mut self, bytes: [u8; N]) {
        let Some(dest) = self.bytes.get_mut(self.len..self.len + N) else {
            unreachable!("there is room for the largest part of a message");
        };
        dest.copy_from_slice(&bytes);
        self.len += N;
    }

    fn put_key(&mut self, tag: u8, wire_type: WireType) {
        self.put_array([tag << 3 | wire_type as u8]);
    }

    /// Adds a number, unless it is 0.
    pub(crate) fn put_uint64(&mut self, tag: u8, value: u64) {
        if value != 0 {
            self.put_explicit_uint64(tag, value);
        }
    }

    /// Adds a number, even if it is 0.
    pub(crate) fn put_explicit_uint64(&mut self, tag: u8, value: u64) {
        self.put_key(tag, WireType::Varint);
        self.put_varint(value);
    }

    /// Adds a fixed-size number (8 bytes), unless it is 0.
    pub(crate) fn put_fixed64(&mut self, tag: u8, value: u64) {
        if value != 0 {
            self.put_key(tag, WireType::SixtyFourBit);
            self.put_array(value.to_le_bytes());
        }
    }

    pub(crate) fn put_txid(&mut self, tag: u8, txid: Txid) {
        self.put_key_and_len(tag, txid_len(txid));
        self.put_uint64(1, txid.epoch().get());
        self.put_uint64(2, txid.counter());
    }

    /// Adds the field key and the length of a text, a byte string or an embedded message. The
    /// caller must then append its bytes.
    pub(crate) fn put_key_and_len(&mut self, tag: u8, length: usize) {
        self.put_key(tag, WireType::LengthDelimited);
        self.put_varint(length as u64);
    }
}

/// Size in bytes of a field that contains the number `value`. The result is 0 for the number 0,
/// because the field is then omitted.
pub(crate) fn uint64_field_len(value: u64) -> usize {
    if value == 0 { 0 } else { 1 + encoded_len_varint(value) }
}

/// Like [`uint64_field_len`], but for a fixed-size number (8 bytes).
pub(crate) fn fixed64_field_len(value: u64) -> usize {
    if value == 0 { 0 } else { 1 + size_of::<u64>() }
}

/// Size in bytes of a field whose text, byte string or embedded message has `length` bytes.
pub(crate) fn delimited_len(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

/// Size in bytes of an encoded txid message, without its field key and length.
pub(crate) fn txid_len(txid: Txid) -> usize {
    uint64_field_len(txid.epoch().get()) + uint64_field_len(txid.counter())
}
