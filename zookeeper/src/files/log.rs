//! The records of a transaction log, and where they end.
//!
//! ZooKeeper fills a log with zeros in advance, so an interrupted write leaves the start of a
//! record and then only zeros. ZooKeeper takes anything that resembles this for the end of the log.
//! This reader accepts nothing but exactly that, so damage cannot hide later transactions.

use super::error::{FileError, Location, Problem};
use super::input::{FILE_HEADER_BYTES, FileOpener, Input, MAX_RECORD_BYTES};
use super::names::DataFile;
use super::txn::{RawTxn, TXN_HEADER_BYTES};
use adler2::{Adler32, adler32_slice};

pub(super) const LOG_MAGIC: [u8; 4] = *b"ZKLG";
pub(super) const END_OF_RECORD: u8 = 0x42;

const RECORD_HEADER_BYTES: usize = 12;

#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct RecordHeader {
    checksum: u64,
    length: i32,
}

impl RecordHeader {
    /// Missing bytes count as zeros.
    fn parse(bytes: &[u8]) -> Self {
        let mut padded = [0; RECORD_HEADER_BYTES];
        let length = bytes.len().min(RECORD_HEADER_BYTES);
        padded[..length].copy_from_slice(&bytes[..length]);
        let [checksum @ .., a, b, c, d] = padded;
        Self { checksum: u64::from_be_bytes(checksum), length: i32::from_be_bytes([a, b, c, d]) }
    }

    /// `None` if ZooKeeper cannot have written this header, not even in part.
    fn body_bytes(self) -> Option<usize> {
        let has_32_bit_checksum = u32::try_from(self.checksum).is_ok();
        usize::try_from(self.length)
            .ok()
            .filter(|it| *it <= MAX_RECORD_BYTES && has_32_bit_checksum)
    }
}

/// What comes next in a log.
pub(super) enum LogItem<'a> {
    Txn(RawTxn<'a>, Location),
    End { torn_record: Option<Location> },
}

pub(super) struct LogReader<'a> {
    input: Input<'a>,
    /// The zxid in the name, until the first transaction has confirmed it.
    expected_zxid: Option<i64>,
}

impl<'a> LogReader<'a> {
    pub(super) fn open(opener: &'a dyn FileOpener, file: DataFile<'_>) -> Result<Self, FileError> {
        let mut input = Input::open(opener, file)?;
        // A crash can leave a file without a header, or with a part of it.
        let header = input.peek(FILE_HEADER_BYTES)?;
        let length = header.len();
        let has_partial_magic = LOG_MAGIC.starts_with(&header[..length.min(LOG_MAGIC.len())]);
        if length < FILE_HEADER_BYTES && has_partial_magic {
            input.skip(length)?;
        } else if header.iter().any(|byte| *byte != 0) {
            input.file_header(LOG_MAGIC)?;
        } else if input.skip_zeros()?.is_some() {
            return Err(Location::start_of(file.name).error(Problem::WrongMagic));
        }
        Ok(Self { input, expected_zxid: Some(file.zxid) })
    }

    pub(super) fn read(&mut self) -> Result<LogItem<'_>, FileError> {
        let location = self.input.location();
        let header = RecordHeader::parse(self.input.peek(RECORD_HEADER_BYTES)?);
        let Some(body_bytes) = header.body_bytes() else {
            let has_bad_checksum = u32::try_from(header.checksum).is_err();
            let bad_length = Problem::ImpossibleLength(header.length);
            let problem = if has_bad_checksum { Problem::WrongChecksum } else { bad_length };
            return Err(location.error(problem));
        };
        let body_end = RECORD_HEADER_BYTES + body_bytes;
        if self.input.peek(body_end + 1)?.get(body_end) != Some(&END_OF_RECORD) {
            self.check_end(header, body_end, &location)?;
            let torn_record = (header != RecordHeader::default()).then_some(location);
            return Ok(LogItem::End { torn_record });
        }
        let body = &self.input.take(body_end + 1)?[RECORD_HEADER_BYTES..body_end];
        if u64::from(adler32_slice(body)) != header.checksum {
            return Err(location.error(Problem::WrongChecksum));
        }
        let txn = RawTxn::new(body, header.checksum).map_err(|problem| location.error(problem))?;
        let zxid = txn.header.zxid;
        if self.expected_zxid.take().is_some_and(|expected| expected != zxid) {
            return Err(location.error(Problem::WrongLogName { first_zxid: zxid }));
        }
        Ok(LogItem::Txn(txn, location))
    }

    /// Checks that nothing is hidden in or after a record that is empty or lacks its last byte.
    fn check_end(
        &mut self,
        header: RecordHeader,
        body_end: usize,
        location: &Location,
    ) -> Result<(), FileError> {
        let available_bytes = self.input.buffered().len().min(body_end);
        let body = self.input.take(available_bytes)?.get(RECORD_HEADER_BYTES..).unwrap_or_default();
        if contains_record_end(body, header.checksum) {
            return Err(location.error(Problem::DamagedLength));
        }
        match self.input.skip_zeros()? {
            Some(data_offset) => Err(location.error(Problem::DataAfterEnd { data_offset })),
            None => Ok(()),
        }
    }
}

/// True if the record with this checksum ends within `body`, or if another record follows there.
fn contains_record_end(body: &[u8], checksum: u64) -> bool {
    let mut running_checksum = Adler32::new();
    let mut summed_bytes = 0;
    for end in (0..body.len()).filter(|index| body[*index] == END_OF_RECORD) {
        running_checksum.write_slice(&body[summed_bytes..end]);
        summed_bytes = end;
        let is_own_end = u64::from(running_checksum.checksum()) == checksum;
        if is_own_end || starts_with_record(&body[end + 1..]) {
            return true;
        }
    }
    false
}

/// Ignores the checksum, because computing one for each candidate would take quadratic time.
fn starts_with_record(bytes: &[u8]) -> bool {
    RecordHeader::parse(bytes).body_bytes().is_some_and(|length| {
        length >= TXN_HEADER_BYTES
            && bytes.get(RECORD_HEADER_BYTES + length) == Some(&END_OF_RECORD)
    })
}
