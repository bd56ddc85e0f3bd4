//! Decodes messages whose fields are in the order in which this project writes them. Prost decodes
//! all other messages. The gain is stated in `batches.rs`, which is built on this module.

use zabkeeper_core::types::{Epoch, Txid};

const WIRE_TYPE_VARINT: u8 = 0;
const WIRE_TYPE_FIXED64: u8 = 1;
const WIRE_TYPE_DELIMITED: u8 = 2;

/// The part of a message that has not been decoded yet. The methods return `None` if the bytes do
/// not have the expected form.
pub(crate) struct FieldReader<'a>(pub(crate) &'a [u8]);

impl<'a> FieldReader<'a> {
    /// The number in field `tag`, or 0 if the field is absent.
    pub(crate) fn read_uint64(&mut self, tag: u8) -> Option<u64> {
        if self.consume_key(tag, WIRE_TYPE_VARINT) { self.read_varint() } else { Some(0) }
    }

    /// The fixed-size number (8 bytes) in field `tag`, or 0 if the field is absent.
    pub(crate) fn read_fixed64(&mut self, tag: u8) -> Option<u64> {
        if !self.consume_key(tag, WIRE_TYPE_FIXED64) {
            return Some(0);
        }
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u64::from_le_bytes(*bytes))
    }

    /// The bytes in field `tag`, if the field is present.
    pub(crate) fn read_bytes(&mut self, tag: u8) -> Option<Option<&'a [u8]>> {
        if !self.consume_key(tag, WIRE_TYPE_DELIMITED) {
            return Some(None);
        }
        let length = usize::try_from(self.read_varint()?).ok()?;
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(Some(bytes))
    }

    /// Decodes the body of an embedded txid message.
    pub(crate) fn decode_txid(bytes: &[u8]) -> Option<Txid> {
        let mut fields = FieldReader(bytes);
        let (epoch, counter) = (fields.read_uint64(1)?, fields.read_uint64(2)?);
        fields.accept_if_fully_read(Txid::new(Epoch::new(epoch), counter)?)
    }

    /// Returns `result` if the message is completely decoded, and `None` otherwise.
    pub(crate) fn accept_if_fully_read<T>(&self, result: T) -> Option<T> {
        self.0.is_empty().then_some(result)
    }

    /// If the next bytes are the key of the protobuf field `tag`, removes them and returns true.
    /// Otherwise, returns false.
    fn consume_key(&mut self, tag: u8, wire_type: u8) -> bool {
        debug_assert!(tag < 32, "a key of more than two bytes");
        // The key is `tag << 3 | wire_type` as a varint, which needs a second byte from tag 16 on.
        let key = [(tag & 0xf) << 3 | wire_type | (tag >> 4 << 7), tag >> 4];
        let rest = match tag {
            0..16 => self.0.strip_prefix(&key[..1]),
            _ => self.0.strip_prefix(&key),
        };
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    /// Removes a varint of up to ten bytes from the start of the message, and returns its value.
    fn read_varint(&mut self) -> Option<u64> {
        const LAST_BYTE_INDEX: usize = 9;
        let mut value = 0;
        for (index, byte) in self.0.iter().enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte & 0x80 == 0 && (index < LAST_BYTE_INDEX || *byte <= 1) {
                self.0 = self.0.get(index + 1..)?;
                return Some(value);
            }
            if index == LAST_BYTE_INDEX {
                return None;
            }
        }
        None
    }
}
