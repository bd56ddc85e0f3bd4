//! Compresses large values for the journal, the history and the tables.
//!
//! ```text
//! value    original length u32 | one block of LZ4
//! record   count u32 | the ascending indexes of the compressed entries, u32 each | `Record::Append`
//! ```
//! All numbers are little-endian. The checksums of the files cover the compressed bytes, so readers
//! verify them first.

use std::cell::RefCell;
use std::sync::Arc;
use zabkeeper_core::types::{Payload, Txid, zeroed_buffer};
use zabkeeper_core::zab::{Entry, EntryBody, Position, Record};
use zabkeeper_proto::{DecodeError, record};

/// The journal writes whole blocks of 4 KiB, so a smaller value would save next to nothing.
const MIN_VALUE_BYTES: usize = 8 << 10;
/// A part of the format: a reader allocates no more than this for a value.
const MAX_VALUE_BYTES: usize = 64 << 20;
/// No block of LZ4 expands by more than this factor.
const MAX_RATIO: usize = 255;
/// Values that are already compressed or encrypted cost only the time for a sample of this size.
const SAMPLE_BYTES: usize = 4 << 10;
/// Enough for a value of the default maximum size.
const RETAINED_BUFFER_BYTES: usize = 2 << 20;

thread_local! {
    /// The compressor needs more initialised bytes than the value has. Filling them with zeros each
    /// time would add a tenth to its cost.
    static OUTPUT_BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// `None` if the value is too small or too large, or if it or a sample from its middle shrinks by
/// less than a quarter.
#[inline]
pub fn compress(value: &[u8]) -> Option<Payload> {
    if !(MIN_VALUE_BYTES..=MAX_VALUE_BYTES).contains(&value.len()) {
        return None;
    }
    OUTPUT_BUFFER.with_borrow_mut(|buffer| {
        compress_into(&value[value.len() / 2..][..SAMPLE_BYTES], buffer)?;
        let compressed = compress_into(value, buffer).map(Payload::from);
        buffer.truncate(RETAINED_BUFFER_BYTES);
        buffer.shrink_to_fit();
        compressed
    })
}

/// `None` if that saves less than a quarter.
fn compress_into<'a>(value: &[u8], buffer: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    let max_bytes = size_of::<u32>() + lz4_flex::block::get_maximum_output_size(value.len());
    buffer.resize(max_bytes.max(buffer.len()), 0);
    let (length, block) = buffer.split_first_chunk_mut()?;
    *length = u32::try_from(value.len()).ok()?.to_le_bytes();
    let bytes = length.len() + lz4_flex::block::compress_into(value, block).ok()?;
    (bytes <= value.len() / 4 * 3).then(|| &buffer[..bytes])
}

/// `None` if the bytes are not a compressed value.
pub fn decompress(bytes: &[u8]) -> Option<Payload> {
    let (length, block) = bytes.split_first_chunk()?;
    let length = u32::from_le_bytes(*length) as usize;
    if length > MAX_VALUE_BYTES.min(block.len().saturating_mul(MAX_RATIO)) {
        return None;
    }
    let mut value = zeroed_buffer(length);
    let written = lz4_flex::block::decompress_into(block, Arc::get_mut(&mut value)?).ok()?;
    (written == length).then(|| value.into())
}

/// The compressed commands of some entries. The journal makes them, and the history reuses them.
#[derive(Clone, Default)]
pub struct CompressedCommands(Vec<CompressedCommand>);

#[derive(Clone)]
struct CompressedCommand {
    position: Position,
    bytes: Payload,
    saved_bytes: usize,
}

impl CompressedCommand {
    fn new(position: Position, original: &[u8], bytes: Payload) -> Self {
        Self { position, saved_bytes: original.len().saturating_sub(bytes.len()), bytes }
    }
}

impl CompressedCommands {
    /// Compresses those commands for which that is worthwhile.
    pub fn compress(entries: &[Entry]) -> Self {
        let compress_command = |entry: &Entry| {
            let EntryBody::Command(command) = &entry.body else { return None };
            Some(CompressedCommand::new(entry.position(), command, compress(command)?))
        };
        Self(entries.iter().filter_map(compress_command).collect())
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The difference between the original and the compressed size.
    pub(super) fn saved_bytes(&self) -> usize {
        self.0.iter().map(|command| command.saved_bytes).sum()
    }

    /// The original size.
    pub(super) fn original_bytes(&self) -> usize {
        self.0.iter().map(|command| command.bytes.len() + command.saved_bytes).sum()
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// True if [`Self::encode_record`] would use any of these commands.
    pub fn has_any_of(&self, entries: &[Entry]) -> bool {
        !self.is_empty() && entries.iter().any(|entry| self.get(entry).is_some())
    }

    fn get(&self, entry: &Entry) -> Option<&Payload> {
        // Small entries can be numerous, so they skip the search.
        if entry.size() < MIN_VALUE_BYTES {
            return None;
        }
        let position = entry.position();
        self.0.iter().find(|command| command.position == position).map(|command| &command.bytes)
    }

    /// Appends a compressed record to `out`.
    pub fn encode_record(&self, mut entries: Vec<Entry>, commit: Txid, out: &mut Vec<u8>) {
        let mut indexes = Vec::new();
        for (index, entry) in (0_u32..).zip(&mut entries) {
            if let Some(command) = self.get(entry) {
                entry.body = EntryBody::Command(command.clone());
                indexes.push(index.to_le_bytes());
            }
        }
        out.extend_from_slice(&(indexes.len() as u32).to_le_bytes());
        out.extend_from_slice(indexes.as_flattened());
        record::encode(&Record::Append { entries, commit }, out);
    }

    /// Returns the original record, and the commands as they were stored.
    ///
    /// # Errors
    /// Returns an error if the bytes are not a compressed record.
    pub fn decode_record(bytes: &[u8]) -> Result<(Record, Self), DecodeError> {
        const INVALID_RECORD: DecodeError = DecodeError::Invalid("compressed entries");
        let (count, rest) = bytes.split_first_chunk().ok_or(INVALID_RECORD)?;
        let index_bytes = (u32::from_le_bytes(*count) as usize).saturating_mul(4);
        let (indexes, rest) = rest.split_at_checked(index_bytes).ok_or(INVALID_RECORD)?;
        let indexes = indexes.as_chunks().0.iter().map(|index| u32::from_le_bytes(*index) as usize);
        let mut record = record::decode(rest)?;
        let Record::Append { entries, .. } = &mut record else { return Err(INVALID_RECORD) };
        // A repeated index would decompress a command twice, and multiply its growth.
        if !indexes.clone().is_sorted_by(|a, b| a < b) {
            return Err(INVALID_RECORD);
        }
        let mut commands = Vec::new();
        for index in indexes {
            let entry = entries.get_mut(index).ok_or(INVALID_RECORD)?;
            let position = entry.position();
            let EntryBody::Command(command) = &mut entry.body else { return Err(INVALID_RECORD) };
            let original = decompress(command).ok_or(INVALID_RECORD)?;
            let stored = std::mem::replace(command, original);
            commands.push(CompressedCommand::new(position, command, stored));
        }
        Ok((record, Self(commands)))
    }
}
