//! Buffered reading of a file. Memory grows with the bytes that arrive, never with a length that
//! the file declares.

use super::compression::{classify, decompress};
use super::error::{FileError, Location, Problem};
use super::names::{Compression, DataFile};
use adler2::Adler32;
use std::io::{self, Read};

/// Gives access to a server's files.
pub trait FileOpener {
    /// Opens the file with this name. The reader needs no buffer. A file may be opened twice.
    fn open(&self, name: &str) -> io::Result<Box<dyn Read + '_>>;
}

/// Size of the magic number, the version and the database id.
pub(super) const FILE_HEADER_BYTES: usize = 16;
pub(super) const FORMAT_VERSION: i32 = 2;

/// Maximum size of a transaction or value: 256 times ZooKeeper's default `jute.maxbuffer`.
pub(super) const MAX_RECORD_BYTES: usize = 256 << 20;

const CHUNK_BYTES: usize = 32 << 10;
static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];

pub(super) struct Input<'a> {
    reader: Box<dyn Read + 'a>,
    /// The position of `buffer[0]`.
    buffer_location: Location,
    buffer: Vec<u8>,
    consumed_bytes: usize,
    /// The checksum of the bytes before `buffer`.
    checksum: Option<Adler32>,
}

impl<'a> Input<'a> {
    pub(super) fn open(opener: &'a dyn FileOpener, file: DataFile<'_>) -> Result<Self, FileError> {
        let start = Location::start_of(file.name);
        let reader = opener.open(file.name).map_err(|error| start.error(Problem::Io(error)))?;
        let is_decompressed = file.compression != Compression::None;
        Ok(Self {
            reader: decompress(reader, file.compression),
            buffer_location: Location { is_decompressed, ..start },
            buffer: Vec::new(),
            consumed_bytes: 0,
            checksum: None,
        })
    }

    /// Enables [`Self::checksum`]. Nothing must have been read yet.
    pub(super) fn with_checksum(self) -> Self {
        Self { checksum: Some(Adler32::new()), ..self }
    }

    /// The state of the checksum after all consumed bytes.
    pub(super) fn checksum(&self) -> Adler32 {
        let mut checksum = self.checksum.unwrap_or_default();
        checksum.write_slice(&self.buffer[..self.consumed_bytes]);
        checksum
    }

    /// The position of the next byte.
    pub(super) fn location(&self) -> Location {
        let offset = self.buffer_location.offset + self.consumed_bytes as u64;
        Location { offset, ..self.buffer_location.clone() }
    }

    /// The next `length` bytes, or fewer at the end of the file.
    pub(super) fn peek(&mut self, length: usize) -> Result<&[u8], FileError> {
        while self.buffered().len() < length && self.read_chunk()? {}
        let buffered = self.buffered();
        Ok(&buffered[..length.min(buffered.len())])
    }

    /// The bytes that have been read from the file, but not consumed.
    pub(super) fn buffered(&self) -> &[u8] {
        &self.buffer[self.consumed_bytes..]
    }

    /// Consumes exactly `length` bytes.
    pub(super) fn take(&mut self, length: usize) -> Result<&[u8], FileError> {
        if self.peek(length)?.len() < length {
            return Err(self.location().error(Problem::Truncated));
        }
        self.consumed_bytes += length;
        Ok(&self.buffer[self.consumed_bytes - length..self.consumed_bytes])
    }

    /// Consumes exactly `length` bytes, without keeping them in memory.
    pub(super) fn skip(&mut self, mut length: usize) -> Result<(), FileError> {
        while length > 0 {
            length -= self.take(length.min(CHUNK_BYTES))?.len();
        }
        Ok(())
    }

    pub(super) fn int(&mut self) -> Result<i32, FileError> {
        self.array().map(i32::from_be_bytes)
    }

    pub(super) fn long(&mut self) -> Result<i64, FileError> {
        self.array().map(i64::from_be_bytes)
    }

    pub(super) fn file_header(&mut self, magic: [u8; 4]) -> Result<(), FileError> {
        let start = self.location();
        if self.array()? != magic {
            return Err(start.error(Problem::WrongMagic));
        }
        let version_location = self.location();
        let version = self.int()?;
        if version != FORMAT_VERSION {
            return Err(version_location.error(Problem::UnknownVersion(version)));
        }
        let _database_id = self.long()?;
        Ok(())
    }

    /// Consumes zeros. Returns the offset of the first other byte, or `None` at the end.
    pub(super) fn skip_zeros(&mut self) -> Result<Option<u64>, FileError> {
        loop {
            let chunk = self.peek(CHUNK_BYTES)?;
            let length = chunk.len();
            if length == 0 {
                return Ok(None);
            }
            if chunk != &ZEROS[..length] {
                self.consumed_bytes += chunk.iter().take_while(|byte| **byte == 0).count();
                return Ok(Some(self.location().offset));
            }
            self.consumed_bytes += length;
        }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], FileError> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    /// Returns false at the end of the file.
    fn read_chunk(&mut self) -> Result<bool, FileError> {
        if let Some(checksum) = &mut self.checksum {
            checksum.write_slice(&self.buffer[..self.consumed_bytes]);
        }
        self.buffer_location.offset += self.consumed_bytes as u64;
        self.buffer.drain(..self.consumed_bytes);
        self.consumed_bytes = 0;

        let old_length = self.buffer.len();
        self.buffer.extend_from_slice(&ZEROS);
        let result = self.reader.read(&mut self.buffer[old_length..]);
        self.buffer.truncate(old_length + result.as_ref().map_or(0, |length| *length));
        result.map(|length| length > 0).map_err(|error| self.location().error(classify(error)))
    }
}
