//! Jute, ZooKeeper's encoding of records: big-endian fields in order, without tags or padding.

use std::fmt;

/// Size of the length that precedes each packet, buffer and vector.
pub const LENGTH_BYTES: usize = 4;

/// The length of a null buffer or vector.
const NULL_LENGTH: i32 = -1;

/// A record is truncated, or one of its fields has an impossible value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MalformedRecord;

impl fmt::Display for MalformedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a record of ZooKeeper's protocol is truncated or has an invalid field")
    }
}

impl std::error::Error for MalformedRecord {}

/// Reads the fields of records, without copying them.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `bytes`.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// The bytes that have not been read yet.
    pub const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Reads an `int`.
    pub fn int(&mut self) -> Result<i32, MalformedRecord> {
        self.array().map(i32::from_be_bytes)
    }

    /// Reads a `long`.
    pub fn long(&mut self) -> Result<i64, MalformedRecord> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a `bool`. Every value except 0 is true.
    pub fn bool(&mut self) -> Result<bool, MalformedRecord> {
        self.array().map(|[byte]| byte != 0)
    }

    /// Reads a `buffer`, or the bytes of a `ustring`. `None` is null.
    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>, MalformedRecord> {
        let Some(length) = self.length()? else { return Ok(None) };
        let (bytes, rest) = self.rest.split_at_checked(length).ok_or(MalformedRecord)?;
        self.rest = rest;
        Ok(Some(bytes))
    }

    /// Reads a `buffer` or `ustring` in which null means the same as empty.
    pub fn buffer_or_empty(&mut self) -> Result<&'a [u8], MalformedRecord> {
        Ok(self.buffer()?.unwrap_or_default())
    }

    /// Reads a `ustring` that must be valid UTF-8, and not null.
    pub fn string(&mut self) -> Result<&'a str, MalformedRecord> {
        str::from_utf8(self.buffer()?.ok_or(MalformedRecord)?).map_err(|_| MalformedRecord)
    }

    /// Reads the number of elements of a `vector`, which is 0 for null. Fails if that many elements
    /// of `min_element_bytes` bytes cannot follow, so the result is safe to allocate for.
    pub fn count(&mut self, min_element_bytes: usize) -> Result<usize, MalformedRecord> {
        let count = self.length()?.unwrap_or(0);
        if count.saturating_mul(min_element_bytes) > self.rest.len() {
            return Err(MalformedRecord);
        }
        Ok(count)
    }

    fn length(&mut self) -> Result<Option<usize>, MalformedRecord> {
        match self.int()? {
            NULL_LENGTH => Ok(None),
            length => usize::try_from(length).map(Some).map_err(|_| MalformedRecord),
        }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], MalformedRecord> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or(MalformedRecord)?;
        self.rest = rest;
        Ok(*bytes)
    }
}

/// Appends the fields of records to a buffer.
#[derive(Debug)]
pub struct Writer<'a> {
    output: &'a mut Vec<u8>,
}

impl<'a> Writer<'a> {
    /// Creates a writer that appends to `output`.
    pub const fn new(output: &'a mut Vec<u8>) -> Self {
        Self { output }
    }

    /// Writes a packet: its length, and the fields that `write_body` writes.
    pub fn packet(&mut self, write_body: impl FnOnce(&mut Self)) {
        let start = self.output.len();
        self.int(0);
        let body_start = self.output.len();
        write_body(self);
        let length = saturating_int(self.output.len() - body_start);
        self.output[start..body_start].copy_from_slice(&length.to_be_bytes());
    }

    /// Writes an `int`.
    pub fn int(&mut self, value: i32) -> &mut Self {
        self.raw(&value.to_be_bytes())
    }

    /// Writes a `long`.
    pub fn long(&mut self, value: i64) -> &mut Self {
        self.raw(&value.to_be_bytes())
    }

    /// Writes a `bool`.
    pub fn bool(&mut self, value: bool) -> &mut Self {
        self.raw(&[u8::from(value)])
    }

    /// Writes a `buffer`. `None` is null.
    pub fn buffer(&mut self, bytes: Option<&[u8]>) -> &mut Self {
        match bytes {
            Some(bytes) => self.count(bytes.len()).raw(bytes),
            None => self.int(NULL_LENGTH),
        }
    }

    /// Writes a `ustring`.
    pub fn string(&mut self, text: &str) -> &mut Self {
        self.buffer(Some(text.as_bytes()))
    }

    /// Writes the number of elements of a `vector`.
    pub fn count(&mut self, count: usize) -> &mut Self {
        self.int(saturating_int(count))
    }

    /// Writes bytes without a length.
    pub fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.output.extend_from_slice(bytes);
        self
    }

    /// Reserves memory for `bytes` more bytes, so that a large record is not copied as it grows.
    pub fn reserve(&mut self, bytes: usize) -> &mut Self {
        self.output.reserve(bytes);
        self
    }
}

/// Converts a size, count or duration to an `int`.
pub(crate) fn saturating_int(value: impl TryInto<i32>) -> i32 {
    value.try_into().unwrap_or(i32::MAX)
}
