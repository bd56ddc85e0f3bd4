//! How the elements of a state are split into entries of sled, and put together again.
//!
//! sled writes a large page to a file of its own, which it never flushes. So all entries are small:
//!
//! | key | value |
//! | --- | --- |
//! | `e`, and the element's name | the first chunk of its content |
//! | `x`, the name, and the index of the chunk (4 bytes) | a further chunk. Only a full one has a successor |
//!
//! The name is the element's key, and the content its value. But a key above [`MAX_NAME_BYTES`] is
//! cut there, and followed by its hash. The content then begins with the key's length (8 bytes) and
//! the key.

use super::element::{Element, element_digest};
use super::sled_cache::{BYTES_PER_ACCESS, record_accesses};
use super::sled_cleaner::DataSize;
use super::sled_db::{catch_sled_panic, read_error};
use crate::storage::error::{Corruption, OpenError};
use ring::digest::{SHA256, digest};
use std::borrow::Cow;
use std::path::PathBuf;
use zabkeeper_core::types::Digest;

pub(super) const CHUNK_BYTES: usize = 16 << 10;
const MAX_NAME_BYTES: usize = 1 << 10;
const FIRST_CHUNK_PREFIX: u8 = b'e';
const LATER_CHUNK_PREFIX: u8 = b'x';

/// The number of entries, and the sum of their digests. sled can lose data without an error, which
/// only these figures reveal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Totals {
    pub(super) count: u64,
    pub(super) checksum: u64,
}

impl Totals {
    pub(super) const fn add(&mut self, entry: Digest) {
        self.count = self.count.wrapping_add(1);
        self.checksum = self.checksum.wrapping_add(entry.get());
    }

    pub(super) const fn remove(&mut self, entry: Digest) {
        self.count = self.count.wrapping_sub(1);
        self.checksum = self.checksum.wrapping_sub(entry.get());
    }
}

/// An element, or the removal of one, in the form of entries.
pub(super) struct SplitElement<'a> {
    name: Cow<'a, [u8]>,
    content: Option<Cow<'a, [u8]>>,
}

impl<'a> SplitElement<'a> {
    pub(super) fn new(key: &'a [u8], value: Option<&'a [u8]>) -> Self {
        if key.len() <= MAX_NAME_BYTES {
            return Self { name: key.into(), content: value.map(Cow::from) };
        }
        let name = [&key[..MAX_NAME_BYTES], digest(&SHA256, key).as_ref()].concat();
        let length = (key.len() as u64).to_be_bytes();
        Self { name: name.into(), content: value.map(|it| [&length, key, it].concat().into()) }
    }

    pub(super) fn entry_key(&self, index: usize) -> Vec<u8> {
        entry_key(&self.name, index)
    }

    /// `None` behind the last chunk. Even an empty value has one.
    pub(super) fn chunk(&self, index: usize) -> Option<&[u8]> {
        let content = self.content.as_ref()?;
        content.chunks(CHUNK_BYTES).nth(index).or((index == 0).then_some(&[]))
    }
}

fn entry_key(name: &[u8], index: usize) -> Vec<u8> {
    match index {
        0 => [&[FIRST_CHUNK_PREFIX], name].concat(),
        _ => [&[LATER_CHUNK_PREFIX], name, &(index as u32).to_be_bytes()].concat(),
    }
}

/// Reads all elements, and verifies the totals at the end.
pub(super) struct SledElements {
    db: sled::Db,
    first_chunks: sled::Iter,
    dir: PathBuf,
    name: String,
    expected: Totals,
    found: Totals,
    found_bytes: u64,
    data_size: DataSize,
    first_key: sled::IVec,
    content: Vec<u8>,
    /// The bytes of small entries that do not add up to an access to the cache yet.
    unrecorded_bytes: usize,
    /// The damage that was reported, which later calls repeat.
    corruption: Option<Corruption>,
}

impl SledElements {
    /// Sets `data_size` at the end. `dir` and `name` are used only in errors.
    pub(super) fn new(
        db: sled::Db,
        expected: Totals,
        data_size: DataSize,
        dir: PathBuf,
        name: String,
    ) -> Self {
        let first_chunks = db.scan_prefix([FIRST_CHUNK_PREFIX]);
        let (found, first_key, content, corruption) = Default::default();
        Self {
            db,
            first_chunks,
            dir,
            name,
            expected,
            found,
            found_bytes: 0,
            data_size,
            first_key,
            content,
            unrecorded_bytes: 0,
            corruption,
        }
    }

    pub(super) fn read_next(&mut self) -> Result<Option<Element<'_>>, OpenError> {
        if let Some(corruption) = &self.corruption {
            return Err(corruption.clone().into());
        }
        let has_element = self.advance().inspect_err(|error| {
            self.corruption = Some(error.to_corruption());
        })?;
        if !has_element {
            return Ok(None);
        }
        let element = join_element(&self.first_key[1..], &self.content);
        Ok(Some(element.ok_or_else(|| Corruption::new("a long key is cut off", &self.name))?))
    }

    fn advance(&mut self) -> Result<bool, OpenError> {
        let read = catch_sled_panic(|| {
            let Some((key, mut chunk)) = self.first_chunks.next().transpose()? else {
                return Ok(false);
            };
            self.found.add(element_digest(&key, &chunk));
            self.found_bytes += (key.len() + chunk.len()) as u64;
            self.unrecorded_bytes += key.len() + chunk.len();
            record_accesses(&self.db, &key, self.unrecorded_bytes)?;
            self.unrecorded_bytes %= BYTES_PER_ACCESS;
            self.content.clear();
            self.content.extend_from_slice(&chunk);
            while chunk.len() == CHUNK_BYTES {
                let next_key = entry_key(&key[1..], self.content.len() / CHUNK_BYTES);
                let Some(next) = self.db.get(&next_key)? else { break };
                record_accesses(&self.db, &next_key, next.len())?;
                self.found.add(element_digest(&next_key, &next));
                self.found_bytes += (next_key.len() + next.len()) as u64;
                self.content.extend_from_slice(&next);
                chunk = next;
            }
            self.first_key = key;
            Ok(true)
        });
        let has_element = read.map_err(|error| read_error(error, &self.dir, &self.name))?;
        if !has_element && self.found != self.expected {
            let (found, expected) = (self.found.count, self.expected.count);
            let description =
                format!("its {found} entries differ from the {expected} that were stored");
            return Err(Corruption::new(description, &self.name).into());
        }
        if !has_element {
            self.data_size.set(self.found_bytes);
        }
        Ok(has_element)
    }
}

fn join_element<'a>(name: &'a [u8], content: &'a [u8]) -> Option<Element<'a>> {
    if name.len() <= MAX_NAME_BYTES {
        return Some((name, content));
    }
    let (length, rest) = content.split_first_chunk()?;
    rest.split_at_checked(usize::try_from(u64::from_be_bytes(*length)).ok()?)
}
