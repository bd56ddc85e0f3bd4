//! The format of a log: [`LOG_MAGIC`], and then blocks as in a [backup](crate::backup). The first
//! has the id of the ensemble, and the second is the [`Mark`] of the base. Each later write adds a
//! *batch*: at most one block with entries or a [`SegmentReference`], and a mark.

use super::error::HistoryError;
use super::files::{log_path, segments_dir};
use super::segment_reader::{SegmentReader, SegmentReference};
use crate::backup::{BLOCK_HEADER_BYTES, encode_block, try_read_block};
use std::fmt;
use std::fs::File;
use std::io::{BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use zabkeeper_core::types::{Digest, Txid, WallTime};
use zabkeeper_core::zab::{Entry, Position, Record};
use zabkeeper_proto::record;
use zabkeeper_runtime_mio::recovery::BackupError;
use zabkeeper_runtime_mio::storage::compression::CompressedCommands;
use zabkeeper_runtime_mio::storage::{position_from_numbers, position_to_numbers};

const LOG_MAGIC: &[u8] = b"zabkeeper history 1\n";

const ENSEMBLE_BLOCK: u8 = 1;
const ENTRIES_BLOCK: u8 = 2;
const MARK_BLOCK: u8 = 3;
/// Only release 0.8.0 writes this kind, and kind 5 in its [fences](LogDecoder::is_fence).
const REFERENCE_BLOCK: u8 = 4;
/// Like [`ENTRIES_BLOCK`], with the commands that the journal has compressed.
const COMPRESSED_BLOCK: u8 = 6;

/// The size is fixed, so that the end of a log is known without reading all of it.
const MARK_BLOCK_BYTES: usize = BLOCK_HEADER_BYTES + 8 * 8;
const REFERENCE_BLOCK_BYTES: usize = BLOCK_HEADER_BYTES + SegmentReference::ENCODED_BYTES;
/// An idle node adds a mark each second, and copying a history rarely takes this many seconds.
const MAX_PEEKED_MARKS: usize = 300;
const MAX_ENSEMBLE_ID_BYTES: usize = 64;

/// Says how far a log reaches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mark {
    /// The last entry.
    pub position: Position,
    /// No later entry was committed before this time. This tells an idle node from a stopped one.
    pub time: WallTime,
    /// The digest of the state, if the recorder has seen the node at this position.
    pub digest: Option<Digest>,
}

impl Mark {
    pub(super) const fn revision(&self) -> u64 {
        self.position.revision.get()
    }

    fn encode(&self) -> Vec<u8> {
        let digest = self.digest.map_or([0, 0], |digest| [1, digest.get()]);
        let numbers = position_to_numbers(&self.position).into_iter();
        numbers.chain([self.time.as_millis()]).chain(digest).flat_map(u64::to_le_bytes).collect()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (numbers, []) = bytes.as_chunks::<8>() else { return None };
        let numbers = <[_; 8]>::try_from(numbers).ok()?.map(u64::from_le_bytes);
        let [position @ .., time, has_digest, digest] = numbers;
        let mark = Self {
            position: position_from_numbers(position)?,
            time: WallTime::from_millis(time),
            digest: (has_digest != 0).then_some(Digest::new(digest)),
        };
        // The store adds to revisions and times, which must not overflow.
        let is_in_range = i64::try_from(time.max(mark.revision())).is_ok();
        (is_in_range && mark.position.time <= mark.time).then_some(mark)
    }
}

/// Encodes a log, block by block.
#[derive(Debug, Default)]
pub struct LogEncoder {
    pub(super) offset: u64,
}

impl LogEncoder {
    /// Encodes the beginning of the file.
    pub fn encode_start(&mut self, ensemble: &str, base: &Mark) -> Vec<u8> {
        let mut out = LOG_MAGIC.to_vec();
        self.offset = out.len() as u64;
        self.encode_block(ENSEMBLE_BLOCK, ensemble.as_bytes(), &mut out);
        self.encode_block(MARK_BLOCK, &base.encode(), &mut out);
        out
    }

    /// Encodes entries, and the mark at their end.
    pub fn encode_batch(&mut self, entries: Vec<Entry>, end: &Mark) -> Vec<u8> {
        let entry_bytes: usize = entries.iter().map(Entry::size).sum();
        let mut out = Vec::with_capacity(BLOCK_HEADER_BYTES + entry_bytes + MARK_BLOCK_BYTES);
        if !entries.is_empty() {
            let record = Record::append(entries);
            encode_block(ENTRIES_BLOCK, &mut self.offset, &mut out, |out| {
                record::encode(&record, out)
            });
        }
        self.encode_block(MARK_BLOCK, &end.encode(), &mut out);
        out
    }

    /// Like [`Self::encode_batch`], but takes those commands that are in `compressed` from there.
    pub fn encode_compressed_batch(
        &mut self,
        entries: Vec<Entry>,
        compressed: &CompressedCommands,
        end: &Mark,
    ) -> Vec<u8> {
        if !compressed.has_any_of(&entries) {
            return self.encode_batch(entries, end);
        }
        let mut out = Vec::new();
        encode_block(COMPRESSED_BLOCK, &mut self.offset, &mut out, |out| {
            compressed.encode_record(entries, Txid::ZERO, out);
        });
        self.encode_block(MARK_BLOCK, &end.encode(), &mut out);
        out
    }

    /// Appends any block to `out`.
    pub fn encode_block(&mut self, kind: u8, content: &[u8], out: &mut Vec<u8>) {
        encode_block(kind, &mut self.offset, out, |out| out.extend_from_slice(content));
    }
}

/// Reads a log, which the recorder may still append to.
pub(super) struct LogDecoder {
    path: PathBuf,
    /// The mark of the base.
    pub(super) start: Mark,
    input: BufReader<File>,
    offset: u64,
    pub(super) segments: SegmentReader,
    /// True once a reference has been read.
    pub(super) has_references: bool,
    pub(super) ensemble: String,
    /// The end of the last complete batch, and its offset.
    pub(super) mark: Mark,
    pub(super) mark_offset: u64,
}

impl LogDecoder {
    /// `None` if the beginning is incomplete. `revision` is the one in the file's name.
    pub(super) fn open(path: &Path, revision: u64) -> Result<Option<Self>, HistoryError> {
        let damaged = |reason: &str| HistoryError::damaged(path, revision, reason);
        let unreadable = |error| HistoryError::unreadable(path, error);
        let mut input = BufReader::new(File::open(path).map_err(unreadable)?);
        let mut offset = LOG_MAGIC.len() as u64;
        let mut magic = Vec::new();
        input.by_ref().take(offset).read_to_end(&mut magic).map_err(unreadable)?;
        if !LOG_MAGIC.starts_with(&magic) {
            return Err(damaged("the file is damaged, or a newer release wrote it"));
        }
        let mut read = || {
            try_read_block(&mut input, &mut offset).map_err(|it| block_error(path, revision, it))
        };
        let Some((first_kind, ensemble)) = read()? else { return Ok(None) };
        let Some((second_kind, mark)) = read()? else { return Ok(None) };
        let is_valid = (first_kind, second_kind) == (ENSEMBLE_BLOCK, MARK_BLOCK)
            && ensemble.len() <= MAX_ENSEMBLE_ID_BYTES;
        let mark = Mark::decode(&mark).filter(|mark| is_valid && mark.revision() == revision);
        let mark = mark.ok_or_else(|| damaged("the file does not begin at this revision"))?;
        let ensemble = String::from_utf8_lossy_owned(ensemble);
        let segments = SegmentReader::new(segments_dir(path.parent().unwrap_or(path), revision));
        Ok(Some(Self {
            path: path.to_owned(),
            start: mark,
            input,
            offset,
            segments,
            has_references: false,
            ensemble,
            mark,
            mark_offset: offset,
        }))
    }

    /// Release 0.8.0 puts a *fence*, a log without entries, after each log with references, so that
    /// older releases do not resume that one.
    pub(super) fn is_fence(&self) -> bool {
        self.start.position.txid == Txid::ZERO && self.start.digest.is_none()
    }

    /// The mark in the last bytes of the file, whatever precedes it. This takes one read.
    pub(super) fn peek_trailing_mark(&self) -> Option<Mark> {
        let end = self.input.get_ref().metadata().ok()?.len();
        Mark::decode(&self.peek_block(MARK_BLOCK, MARK_BLOCK_BYTES, end)?)
    }

    /// The mark in the last bytes of the file, unless the last write is incomplete. In a copy from a
    /// running node, that includes a reference to records which the copied segments lack.
    pub(super) fn peek_last_mark(&self) -> Option<Mark> {
        let mut end = self.input.get_ref().metadata().ok()?.len();
        let mark = Mark::decode(&self.peek_block(MARK_BLOCK, MARK_BLOCK_BYTES, end)?)?;
        for _ in 0..MAX_PEEKED_MARKS {
            if self.peek_block(MARK_BLOCK, MARK_BLOCK_BYTES, end).is_none() {
                break;
            }
            end -= MARK_BLOCK_BYTES as u64;
        }
        if let Some(reference) = self.peek_block(REFERENCE_BLOCK, REFERENCE_BLOCK_BYTES, end) {
            self.segments.read(&SegmentReference::decode(&reference)?).ok()??;
        }
        Some(mark)
    }

    /// The content of the block that ends at the offset `end`, if it has this kind and size.
    fn peek_block(&self, kind: u8, bytes: usize, end: u64) -> Option<Vec<u8>> {
        let mut offset = end.checked_sub(bytes as u64)?;
        let mut block = vec![0; bytes];
        self.input.get_ref().read_exact_at(&mut block, offset).ok()?;
        let (found_kind, content) = try_read_block(&mut block.as_slice(), &mut offset).ok()??;
        (found_kind == kind).then_some(content)
    }

    /// Advances to the last complete batch, or to the first damage.
    pub(super) fn skip_to_end(&mut self) -> Result<(), HistoryError> {
        while let Some((content, mark)) = self.read_batch()? {
            if let Some(BatchContent::Reference(reference)) = content
                && self.segments.read(&reference)?.is_none()
            {
                break;
            }
            (self.mark, self.mark_offset) = (mark, self.offset);
        }
        Ok(())
    }

    /// The entries of the next complete batch. They continue the earlier ones.
    pub(super) fn next_entries(&mut self) -> Result<Option<Vec<Entry>>, HistoryError> {
        let Some((content, mark)) = self.read_batch()? else { return Ok(None) };
        let entries = match content {
            None => Vec::new(),
            Some(BatchContent::Reference(reference)) => {
                self.resolve(&reference, mark.position.txid)?
            }
            Some(BatchContent::Record(kind, bytes)) => {
                let record = match kind {
                    COMPRESSED_BLOCK => CompressedCommands::decode_record(&bytes).map(|it| it.0),
                    _ => record::decode(&bytes),
                };
                match record.map_err(|error| self.damaged(error))? {
                    Record::Append { entries, .. } => entries,
                    _ => return Err(self.damaged("a block has no entries")),
                }
            }
        };
        let mut position = self.mark.position;
        for entry in &entries {
            entry.check_follows(position).map_err(|error| self.damaged(error))?;
            position = entry.position();
        }
        if position != mark.position {
            return Err(self.damaged("entries are missing"));
        }
        (self.mark, self.mark_offset) = (mark, self.offset);
        Ok(Some(entries))
    }

    /// Selects the entries up to `upto`. The records can also have those of neighbouring batches,
    /// and entries that were truncated, or truncated and appended again.
    fn resolve(
        &self,
        reference: &SegmentReference,
        upto: Txid,
    ) -> Result<Vec<Entry>, HistoryError> {
        let Some(candidates) = self.segments.read(reference)? else {
            let file = log_path(&self.segments.dir, reference.revision);
            return Err(HistoryError::damaged(
                &file,
                self.mark.revision(),
                "it is missing or damaged",
            ));
        };
        let mut last = self.mark.position.txid;
        let mut entries = Vec::new();
        for entry in candidates {
            if entry.txid.epoch() == upto.epoch() && last < entry.txid && entry.txid <= upto {
                last = entry.txid;
                entries.push(entry);
            }
        }
        Ok(entries)
    }

    fn read_batch(&mut self) -> Result<Option<EncodedBatch>, HistoryError> {
        let mut entries = None;
        loop {
            let block = try_read_block(&mut self.input, &mut self.offset);
            match block.map_err(|error| block_error(&self.path, self.mark.revision(), error))? {
                None => return Ok(None),
                Some((kind @ (ENTRIES_BLOCK | COMPRESSED_BLOCK), content)) if entries.is_none() => {
                    entries = Some(BatchContent::Record(kind, content));
                }
                Some((REFERENCE_BLOCK, content)) if entries.is_none() => {
                    let reference = SegmentReference::decode(&content);
                    let reference =
                        reference.ok_or_else(|| self.damaged("a reference is invalid"))?;
                    self.has_references = true;
                    entries = Some(BatchContent::Reference(reference));
                }
                Some((kind, content)) => {
                    let mark = Mark::decode(&content).filter(|_| kind == MARK_BLOCK);
                    let mark = mark.ok_or_else(|| self.damaged("a block is not understood"))?;
                    return Ok(Some((entries, mark)));
                }
            }
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn damaged(&self, reason: impl fmt::Display) -> HistoryError {
        HistoryError::damaged(&self.path, self.mark.revision(), reason)
    }
}

enum BatchContent {
    Record(u8, Vec<u8>),
    Reference(SegmentReference),
}

type EncodedBatch = (Option<BatchContent>, Mark);

fn block_error(path: &Path, revision: u64, error: BackupError) -> HistoryError {
    match error {
        BackupError::Damaged { offset, what } => {
            HistoryError::damaged(path, revision, format!("it is damaged at byte {offset}: {what}"))
        }
        error => HistoryError::unreadable(path, error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The file has a compressed record of the journal, and then its batch in a history.
    #[test]
    fn compressed_batch_has_the_golden_bytes() {
        let decode_hex = |line: &str| -> Vec<u8> {
            let (pairs, _) = line.split_once(' ').unwrap().1.as_bytes().as_chunks::<2>();
            let parse = |pair: &[u8; 2]| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16);
            pairs.iter().map(|pair| parse(pair).unwrap()).collect()
        };
        let golden: Vec<_> =
            include_str!("golden-compressed.txt").lines().map(decode_hex).collect();
        let (record, compressed) = CompressedCommands::decode_record(&golden[0]).unwrap();
        let Record::Append { entries, .. } = record else { panic!("{record:?}") };
        let position = entries[1].position();
        let mark = Mark { position, time: position.time, digest: None };
        let batch = LogEncoder::default().encode_compressed_batch(entries, &compressed, &mark);
        assert_eq!(batch, golden[1]);
    }
}
