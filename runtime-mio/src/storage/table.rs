//! A table: an immutable file of sorted changes to the application's state.
//!
//! ```text
//! header  magic 8 | version u32 | 0 u32
//! chunk   length u32 | crc u32 | records
//! record  key length u32 | value length u32, or all ones if the element is removed | key | value
//! ```
//! All numbers are little-endian. The checksum of a chunk covers the header and all records up to
//! the end of the chunk, so missing, duplicated and foreign chunks are detected. The last checksum
//! identifies the whole table. If a [`Reader`] reaches the end without an error, it has returned
//! exactly the original content.

use super::error::{Damage, OpenError};
use super::pace::Pace;
use super::patience::patiently;
use super::place::{about, private};
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The format version of tables that this release writes and reads.
const VERSION: u32 = 1;
const MAGIC: [u8; 8] = *b"zktable\0";
const HEADER: usize = 16;
/// Size in bytes at which a chunk of records ends, and the next one begins. A merge holds one
/// chunk of each table in memory.
const CHUNK: usize = 32 << 10;
const CHUNK_HEAD: usize = 8;
const RECORD_HEAD: usize = 8;
const REMOVED: u32 = u32::MAX;

/// Identifies a finished table and its content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Table {
    /// The number in the file's name.
    pub number: u64,
    /// Size of the file in bytes.
    pub bytes: u64,
    /// Number of elements, including those that mark a key as removed.
    pub records: u64,
    /// The checksum of the whole table.
    pub checksum: u32,
}

/// An element in a table: its key and its value. There is no value if the element is removed.
pub(crate) type Record<'a> = (&'a [u8], Option<&'a [u8]>);

pub(crate) fn table_name(number: u64) -> String {
    format!("table-{number:010}.zkt")
}

/// Parses the name of a table's file. `None` for other files.
pub(crate) fn table_number(name: &str) -> Option<u64> {
    let number = name.strip_prefix("table-")?.strip_suffix(".zkt")?.parse().ok()?;
    (table_name(number) == name).then_some(number)
}

fn header() -> [u8; HEADER] {
    let mut bytes = [0; HEADER];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
    bytes
}

/// A table that is being written. If [`Self::write`] fails because the disk is full, it can be
/// repeated.
pub(crate) struct Writer {
    path: PathBuf,
    file: File,
    table: Table,
    pace: Pace,
    flushed: u64,
    /// The current chunk. It begins with space for the chunk's length and checksum.
    chunk: Vec<u8>,
}

impl Writer {
    /// Begins to write table `number` in `dir`. If a crash has left a file with this name, replaces
    /// it.
    pub(crate) fn create(dir: &Path, number: u64, pace: &Pace) -> io::Result<Self> {
        let path = dir.join(table_name(number));
        let mut options = private();
        options.write(true).create(true).truncate(true);
        let file = patiently(|| options.open(&path)).map_err(about(&path))?;
        let (bytes, checksum) = (HEADER as u64, crc32c::crc32c(&header()));
        let table = Table { number, bytes, records: 0, checksum };
        let pace = pace.clone();
        let chunk = vec![0; CHUNK_HEAD];
        Ok(Self { path, file, table, pace, flushed: 0, chunk })
    }

    pub(crate) fn number(&self) -> u64 {
        self.table.number
    }

    /// Size in bytes that the table would have if it were finished now.
    pub(crate) fn bytes(&self) -> u64 {
        // An empty chunk is never written, so do not count its length and checksum fields.
        let chunk = if self.chunk.len() > CHUNK_HEAD { self.chunk.len() } else { 0 };
        self.table.bytes + chunk as u64
    }

    /// Adds an element. Keys must be in strictly ascending order. Returns true if the chunk is
    /// full. The caller must then call [`Self::write`].
    pub(crate) fn push(&mut self, (key, value): Record<'_>) -> bool {
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("far below 4 GiB");
        self.chunk.extend_from_slice(&length(key).to_le_bytes());
        self.chunk.extend_from_slice(&value.map_or(REMOVED, length).to_le_bytes());
        self.chunk.extend_from_slice(key);
        self.chunk.extend_from_slice(value.unwrap_or_default());
        self.table.records += 1;
        self.chunk.len() >= CHUNK
    }

    /// Writes the current chunk. Flushes the file if it has at least [`Pace::unit`] unflushed
    /// bytes.
    pub(crate) fn write(&mut self) -> io::Result<()> {
        self.write_chunk().map_err(about(&self.path))?;
        let unflushed = self.table.bytes - self.flushed;
        if unflushed >= self.pace.unit() {
            let flushed = self.pace.flush(&self.file, unflushed);
            flushed.map_err(|error| self.lost(&error))?;
            self.flushed = self.table.bytes;
        }
        Ok(())
    }

    /// Makes the content of the table durable. All chunks must have been written. The name of the
    /// file becomes durable with the next flush of the directory.
    pub(crate) fn finish(self) -> io::Result<Table> {
        debug_assert_eq!(self.chunk.len(), CHUNK_HEAD);
        self.file.sync_all().map_err(|error| self.lost(&error))?;
        self.pace.wrote(self.table.bytes - self.flushed);
        Ok(self.table)
    }

    fn write_chunk(&mut self) -> io::Result<()> {
        if self.table.bytes == HEADER as u64 {
            self.file.write_all_at(&header(), 0)?;
        }
        let records = self.chunk.get(CHUNK_HEAD..).unwrap_or_default();
        if records.is_empty() {
            return Ok(());
        }
        let length = u32::try_from(records.len()).expect("a chunk is far below 4 GiB");
        let checksum = crc32c::crc32c_append(self.table.checksum, records);
        let [a, b, c, d] = length.to_le_bytes();
        let [e, f, g, h] = checksum.to_le_bytes();
        self.chunk[..CHUNK_HEAD].copy_from_slice(&[a, b, c, d, e, f, g, h]);
        self.file.write_all_at(&self.chunk, self.table.bytes)?;
        self.table.checksum = checksum;
        self.table.bytes += self.chunk.len() as u64;
        self.chunk.truncate(CHUNK_HEAD);
        Ok(())
    }

    /// Turns a failed flush into an error of the kind `Other`, so that callers do not retry. A
    /// retry would be unsafe, because it is unknown which data is on the disk.
    fn lost(&self, error: &io::Error) -> io::Error {
        io::Error::other(format!("{}: cannot be flushed: {error}", self.path.display()))
    }
}

/// Reads a table from start to end, and verifies it.
pub(crate) struct Reader {
    /// The table's file. It is closed at the end of the table, because a deleted file occupies
    /// space while it is open.
    file: Option<File>,
    path: PathBuf,
    table: Table,
    /// The table's name for error messages about damage.
    name: String,
    /// Number of bytes read so far.
    at: u64,
    records: u64,
    checksum: u32,
    chunk: Vec<u8>,
    /// Offset of the next record in the chunk.
    next: usize,
    /// The key of the current element, as a range of `chunk`.
    key: Range<usize>,
    value: Option<Range<usize>>,
    /// The last key of the previous chunk.
    last: Vec<u8>,
    ended: bool,
    /// True if any element read so far is marked as removed.
    removes: bool,
}

impl Reader {
    /// Opens a finished table. Returns an error if the file is missing or has the wrong size.
    pub(crate) fn open(dir: &Path, table: Table) -> Result<Self, OpenError> {
        let path = dir.join(table_name(table.number));
        let parent = dir.file_name().unwrap_or_default().to_string_lossy();
        let name = format!("{parent}/{}", table_name(table.number));
        let mut file = match patiently(|| File::open(&path)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Damage::new("this file is missing", name).into());
            }
            file => file.map_err(OpenError::io("open", &path))?,
        };
        let found = file.metadata().map_err(OpenError::io("read", &path))?.len();
        if found != table.bytes {
            let what = format!("the file has {found} bytes; it was made with {}", table.bytes);
            return Err(Damage::new(what, name).into());
        }
        let mut head = [0; HEADER];
        file.read_exact(&mut head).map_err(OpenError::io("read", &path))?;
        if head != header() {
            return Err(Damage::new("the header cannot be read", name).at(0).into());
        }
        Ok(Self {
            file: Some(file),
            path,
            table,
            name,
            at: HEADER as u64,
            records: 0,
            checksum: crc32c::crc32c(&head),
            chunk: Vec::new(),
            next: 0,
            key: 0..0,
            value: None,
            last: Vec::new(),
            ended: false,
            removes: false,
        })
    }

    /// The current element. `None` before the first [`Self::advance`], and after the last element.
    pub(crate) fn record(&self) -> Option<Record<'_>> {
        if self.ended || self.next == 0 {
            return None;
        }
        let value = match &self.value {
            Some(range) => Some(self.chunk.get(range.clone())?),
            None => None,
        };
        Some((self.chunk.get(self.key.clone())?, value))
    }

    /// True if the whole table was read and verified.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended
    }

    /// True if any element read so far is marked as removed.
    pub(crate) fn removes(&self) -> bool {
        self.removes
    }

    /// Advances to the next element, or to the end.
    pub(crate) fn advance(&mut self) -> Result<(), OpenError> {
        let first = self.next >= self.chunk.len();
        if first && !self.next_chunk()? {
            return Ok(());
        }
        let previous = self.key.clone();
        let (key, value) =
            parse(&self.chunk, self.next).ok_or_else(|| self.damage("a record is cut short"))?;
        self.next = value.as_ref().map_or(key.end, |value| value.end);
        self.removes |= value.is_none();
        (self.key, self.value) = (key, value);
        self.records += 1;
        let before = match first {
            true => Some(self.last.as_slice()),
            false => self.chunk.get(previous),
        };
        let key = self.chunk.get(self.key.clone());
        if self.records > 1 && before >= key {
            return Err(self.damage("a record is out of order").into());
        }
        Ok(())
    }

    /// Reads the next chunk. Returns false at the end.
    fn next_chunk(&mut self) -> Result<bool, OpenError> {
        if self.at == self.table.bytes {
            let found = (self.records, self.checksum);
            if !self.ended && found != (self.table.records, self.table.checksum) {
                let what = "the table is not the one that was written here";
                return Err(self.damage(what).into());
            }
            (self.ended, self.file) = (true, None);
            return Ok(false);
        }
        self.last.clear();
        self.last.extend_from_slice(self.chunk.get(self.key.clone()).unwrap_or_default());
        let mut head = [0; CHUNK_HEAD];
        self.fill(&mut head)?;
        let [a, b, c, d, crc @ ..] = head;
        let length = u32::from_le_bytes([a, b, c, d]) as usize;
        // Check the length before allocating memory: the chunk must fit into the rest of the file.
        if length == 0 || length as u64 > self.table.bytes - self.at {
            return Err(self.damage("a chunk has an impossible length").into());
        }
        let mut chunk = std::mem::take(&mut self.chunk);
        chunk.reserve_exact(length.saturating_sub(chunk.len()));
        chunk.resize(length, 0);
        self.fill(&mut chunk)?;
        self.checksum = crc32c::crc32c_append(self.checksum, &chunk);
        if self.checksum.to_le_bytes() != crc {
            return Err(self.damage("the checksum is wrong").into());
        }
        (self.chunk, self.next) = (chunk, 0);
        Ok(true)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), OpenError> {
        let file = self.file.as_mut();
        let read = file.map_or(Ok(()), |file| file.read_exact(bytes));
        read.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                OpenError::Damaged(self.damage("the file is cut short"))
            }
            // The data may be intact although the read has failed, so do not report damage.
            _ => OpenError::io("read", &self.path)(error),
        })?;
        self.at += bytes.len() as u64;
        Ok(())
    }

    fn damage(&self, what: &str) -> Damage {
        Damage::new(what, self.name.as_str()).at(self.at)
    }
}

/// The ranges of the key and the value in the record at `offset`.
fn parse(chunk: &[u8], offset: usize) -> Option<(Range<usize>, Option<Range<usize>>)> {
    let (key, rest) = chunk.get(offset..)?.split_first_chunk()?;
    let (value, _) = rest.split_first_chunk()?;
    let (key, value) = (u32::from_le_bytes(*key), u32::from_le_bytes(*value));
    let start = offset + RECORD_HEAD;
    let key = start..start.checked_add(key as usize)?;
    let value = match value {
        REMOVED => None,
        length => Some(key.end..key.end.checked_add(length as usize)?),
    };
    let end = value.as_ref().map_or(key.end, |value| value.end);
    (end <= chunk.len()).then_some((key, value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::fold::Stopped;

    #[test]
    fn a_failed_read_means_that_the_disk_failed() {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = Writer::create(dir.path(), 1, &Pace::default()).unwrap();
        writer.push((b"a", Some(b"1")));
        writer.write().unwrap();
        let table = writer.finish().unwrap();
        let mut reader = Reader::open(dir.path(), table).unwrap();
        // Replace the file with a directory, because reading from a directory causes a system
        // error.
        reader.file = Some(File::open(dir.path()).unwrap());
        let error = reader.advance().unwrap_err();
        assert!(matches!(error, OpenError::Io { .. }), "{error}");
        // The disk has probably failed, so the merge must not be retried.
        assert!(matches!(Stopped::from(error), Stopped::Failed(_)));
    }
}
