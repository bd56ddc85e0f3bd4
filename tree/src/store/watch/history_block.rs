//! Compact encoding of the recent changes, grouped by log entry. A replica keeps them in memory and
//! in its checkpoints.

use crate::api::{Effect, Key, Permissions, SEPARATOR, check_key};
use crate::store::codec::primitives::{
    DecodeError, Reader, put_bytes, put_varint, read_large_value,
};
use alloc::vec::Vec;
use zabkeeper_core::types::{Payload, Revision};

/// Maximum size of a block of the history, in bytes. Only a block with a single log entry can be
/// larger.
const MAX_BLOCK_BYTES: usize = 64 << 10;

/// Version of the format in which checkpoints store a block of the history.
const FORMAT_VERSION: u8 = 1;

/// Typical size of an encoded change in bytes, without its key and value.
const CHANGE_OVERHEAD_BYTES: usize = 8;

/// Approximate distance, in bytes, between two log entries at which a search can start. A search
/// decodes at most about this many bytes before it finds its entry.
const SEEK_INTERVAL_BYTES: usize = 1 << 10;

/// A block of the history: the changes of consecutive log entries after the revision
/// `base_revision`, up to `last_revision`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct HistoryBlock {
    pub(super) base_revision: Revision,
    pub(crate) last_revision: Revision,
    bytes: Vec<u8>,
    /// Revisions and offsets of some log entries, from which a search can start.
    seek_points: Vec<(Revision, usize)>,
    /// Bytes with which all changed keys begin. Not necessarily the longest such sequence.
    common_prefix: Vec<u8>,
}

/// Changes that one log entry has made.
pub(crate) struct EntryChanges<'a> {
    pub(crate) revision: Revision,
    pub(crate) effects: Vec<EffectRef<'a>>,
}

/// A decoded change, with references into the encoded block.
pub(crate) struct EffectRef<'a> {
    pub(crate) key: Key,
    old_version: Option<u64>,
    new_version: Option<u64>,
    acl_id: u32,
    value: Option<&'a [u8]>,
}

/// A change that is not decoded.
pub(crate) struct EncodedChange<'a> {
    revision: Revision,
    pub(crate) key: &'a [u8],
    /// The whole encoding, including the key.
    pub(crate) bytes: &'a [u8],
}

/// The approximate size of the encoded changes.
fn estimated_bytes(effects: &[Effect]) -> usize {
    let value_bytes = |effect: &Effect| effect.value.as_ref().map_or(0, |value| value.len());
    let size =
        |effect: &Effect| effect.key.as_bytes().len() + value_bytes(effect) + CHANGE_OVERHEAD_BYTES;
    effects.iter().map(size).sum()
}

impl HistoryBlock {
    /// Creates an empty block, which begins after the revision `base_revision`.
    pub(super) const fn empty_after(base_revision: Revision) -> Self {
        Self {
            base_revision,
            last_revision: base_revision,
            bytes: Vec::new(),
            seek_points: Vec::new(),
            common_prefix: Vec::new(),
        }
    }

    /// Creates the block that follows this one, and releases this block's unused memory.
    ///
    /// Reuses the buffers of the discarded block `recycled` if possible, since allocating large
    /// buffers is expensive.
    pub(super) fn seal_and_start_next(&mut self, recycled: Option<Self>) -> Self {
        if self.bytes.capacity() - self.bytes.len() > MAX_BLOCK_BYTES / 8 {
            self.bytes.shrink_to_fit();
        }
        let recycled = recycled.filter(|recycled| {
            (MAX_BLOCK_BYTES..=2 * MAX_BLOCK_BYTES).contains(&recycled.bytes.capacity())
        });
        let (mut bytes, mut seek_points) = recycled.map_or_else(
            || (Vec::with_capacity(MAX_BLOCK_BYTES), Vec::new()),
            |recycled| (recycled.bytes, recycled.seek_points),
        );
        bytes.clear();
        seek_points.clear();
        Self {
            base_revision: self.last_revision,
            last_revision: self.last_revision,
            bytes,
            seek_points,
            common_prefix: Vec::new(),
        }
    }

    /// True if the block has space for these changes. An empty block accepts any changes.
    pub(super) fn has_space_for(&self, effects: &[Effect]) -> bool {
        self.is_empty() || self.len() + estimated_bytes(effects) <= MAX_BLOCK_BYTES
    }

    /// Size of the encoded changes in bytes.
    pub(crate) const fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Approximate memory of a block without spare capacity, in bytes.
    pub(crate) const fn memory_bytes(&self) -> usize {
        2 * size_of::<Self>() + self.bytes.len()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Adds the changes that the log entry at this revision made.
    pub(crate) fn add(&mut self, revision: Revision, effects: &[Effect]) {
        if self.is_empty() && estimated_bytes(effects) > MAX_BLOCK_BYTES {
            // Growing the buffer would copy its whole capacity, although it is empty.
            self.bytes = Vec::new();
        }
        self.narrow_common_prefix(self.is_empty(), effects.iter().map(|effect| &effect.key));
        self.begin_entry(revision, effects.len());
        effects.iter().for_each(|effect| put_effect(&mut self.bytes, effect));
    }

    /// Shortens the prefix until these keys begin with it. `is_first` is true for the keys of the
    /// block's first entry.
    fn narrow_common_prefix<'a>(
        &mut self,
        mut is_first: bool,
        keys: impl Iterator<Item = &'a Key>,
    ) {
        for key in keys.map(Key::as_bytes) {
            if is_first {
                is_first = false;
                self.common_prefix = key.to_vec();
            } else if !key.starts_with(&self.common_prefix) {
                let common = self.common_prefix.iter().zip(key).take_while(|(a, b)| a == b).count();
                self.common_prefix.truncate(common);
            }
        }
    }

    /// True if all changed keys are known to be below the key `ancestor`, without examining them.
    pub(crate) fn are_all_keys_below(&self, ancestor: &[u8]) -> bool {
        let rest = self.common_prefix.strip_prefix(ancestor);
        ancestor.is_empty() || rest.is_some_and(|rest| rest.first() == Some(&(SEPARATOR as u8)))
    }

    fn begin_entry(&mut self, revision: Revision, changes: usize) {
        self.maybe_add_seek_point(revision, self.bytes.len());
        put_varint(&mut self.bytes, revision.get());
        put_varint(&mut self.bytes, changes as u64);
        self.last_revision = revision;
    }

    /// Moves the beginning of an empty block to a later revision.
    pub(super) fn advance_base_revision(&mut self, revision: Revision) {
        debug_assert!(self.is_empty(), "its changes would be lost");
        self.base_revision = revision;
        self.last_revision = revision;
    }

    /// Adds the revision and offset of an entry to `seek_points`, if the last element of
    /// `seek_points` is at least [`SEEK_INTERVAL_BYTES`] bytes away.
    fn maybe_add_seek_point(&mut self, revision: Revision, offset: usize) {
        if self
            .seek_points
            .last()
            .is_none_or(|(_, last_offset)| offset - last_offset >= SEEK_INTERVAL_BYTES)
        {
            self.seek_points.push((revision, offset));
        }
    }

    /// Changes of the entries after this revision, in order.
    pub(super) fn iter_after(&self, after: Revision) -> impl Iterator<Item = EntryChanges<'_>> {
        let earlier_points = self.seek_points.partition_point(|(revision, _)| *revision <= after);
        let first = earlier_points.checked_sub(1).and_then(|index| self.seek_points.get(index));
        let first = first.map_or(0, |(_, offset)| *offset);
        let mut reader = Reader(self.bytes.get(first..).unwrap_or_default());
        let entries = core::iter::from_fn(move || {
            let has_more = reader.expect_end().is_err();
            has_more.then(|| {
                EntryChanges::read(&mut reader).expect("blocks are validated when they are loaded")
            })
        });
        entries.skip_while(move |entry| entry.revision <= after)
    }

    /// All changes, in order. Much faster than [`HistoryBlock::iter_after`].
    pub(super) fn encoded_changes(&self) -> impl Iterator<Item = EncodedChange<'_>> {
        let mut reader = Reader(&self.bytes);
        let mut revision = Revision::ZERO;
        let mut remaining = 0;
        let mut next = move || -> Result<_, DecodeError> {
            while remaining == 0 {
                if reader.expect_end().is_ok() {
                    return Ok(None);
                }
                revision = reader.revision()?;
                remaining = reader.varint()?;
            }
            remaining -= 1;
            let start = reader.0;
            let key = reader.bytes()?;
            let _versions_and_access = (reader.varint()?, reader.varint()?, reader.varint()?);
            if reader.byte()? != 0 {
                reader.bytes()?;
            }
            let (bytes, _) = start.split_at(start.len() - reader.0.len());
            Ok(Some(EncodedChange { revision, key, bytes }))
        };
        core::iter::from_fn(move || next().expect("blocks are validated when they are loaded"))
    }

    /// Copies the changes for whose revision and key `keep` returns true.
    pub(super) fn filtered(&self, mut keep: impl FnMut(Revision, &[u8]) -> bool) -> Self {
        let retained: Vec<_> =
            self.encoded_changes().filter(|it| keep(it.revision, it.key)).collect();
        let mut block = Self::empty_after(self.base_revision);
        for entry in retained.chunk_by(|a, b| a.revision == b.revision) {
            let Some(first) = entry.first() else { continue };
            block.begin_entry(first.revision, entry.len());
            entry.iter().for_each(|change| block.bytes.extend_from_slice(change.bytes));
        }
        block.bytes.shrink_to_fit();
        block
    }

    /// Encodes the block as the value of an element in a checkpoint.
    pub(crate) fn encode(&self) -> Payload {
        let mut head = Vec::from([FORMAT_VERSION]);
        put_varint(&mut head, self.base_revision.get());
        Payload::concat(&head, &self.bytes)
    }

    /// Reverses [`HistoryBlock::encode`], and validates all changes.
    pub(crate) fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader(value);
        match reader.byte()? {
            FORMAT_VERSION => {}
            unknown => return Err(DecodeError::Format(unknown)),
        }
        let base_revision = reader.revision()?;
        let mut block = Self { bytes: reader.0.to_vec(), ..Self::empty_after(base_revision) };
        while reader.expect_end().is_err() {
            let offset = block.bytes.len() - reader.0.len();
            let entry = EntryChanges::read(&mut reader)?;
            if entry.revision <= block.last_revision {
                return Err(DecodeError::Number);
            }
            block.narrow_common_prefix(offset == 0, entry.effects.iter().map(|effect| &effect.key));
            block.maybe_add_seek_point(entry.revision, offset);
            block.last_revision = entry.revision;
        }
        Ok(block)
    }
}

impl<'a> EntryChanges<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let revision = reader.revision()?;
        let count = reader.varint()?;
        let effects: Result<Vec<_>, _> = (0..count).map(|_| EffectRef::read(reader)).collect();
        Ok(Self { revision, effects: effects? })
    }
}

impl<'a> EffectRef<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let key = core::str::from_utf8(reader.bytes()?).map_err(|_| DecodeError::Utf8)?;
        check_key(key).map_err(DecodeError::Path)?;
        let old_version = reader.varint()?.checked_sub(1);
        let new_version = reader.varint()?.checked_sub(1);
        let acl_id = u32::try_from(reader.varint()?).map_err(|_| DecodeError::Number)?;
        let value = match reader.byte()? {
            0 => None,
            1 => Some(read_large_value(reader)?),
            other => return Err(DecodeError::Kind(other)),
        };
        Ok(Self { key: key.into(), old_version, new_version, acl_id, value })
    }

    /// True if `world:anyone` could read the key at the time of the change.
    pub(super) const fn is_public(&self) -> bool {
        Permissions::is_public(self.acl_id)
    }

    pub(super) const fn is_deletion(&self) -> bool {
        self.new_version.is_none()
    }

    /// Converts the change to an [`Effect`], with its value only if `with_value` is true.
    pub(super) fn into_effect(self, with_value: bool) -> Effect {
        let Self { key, old_version, new_version, acl_id, .. } = self;
        let value = self.value.filter(|_| with_value).map(Payload::from);
        Effect { key, before: old_version, after: new_version, access: acl_id, value, acls: None }
    }
}

fn put_effect(out: &mut Vec<u8>, effect: &Effect) {
    put_bytes(out, effect.key.as_bytes());
    put_varint(out, effect.before.map_or(0, |version| version.saturating_add(1)));
    put_varint(out, effect.after.map_or(0, |version| version.saturating_add(1)));
    put_varint(out, u64::from(effect.access));
    out.push(u8::from(effect.value.is_some()));
    if let Some(value) = &effect.value {
        put_bytes(out, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Path;

    fn effects(n: u64) -> [Effect; 2] {
        let path = Path::parse(&alloc::format!("/a/{n}")).unwrap();
        let created = Effect::new(&path, (None, Some(0)), Some(alloc::vec![7; 300].into()));
        [created, Effect { access: 3, ..Effect::new(&path, (Some(0), None), None) }]
    }

    fn block(revisions: &[u64]) -> HistoryBlock {
        let mut block = HistoryBlock::empty_after(Revision::new(1));
        for n in revisions {
            block.add(Revision::new(*n), &effects(*n));
        }
        block
    }

    #[test]
    fn changes_round_trip() {
        let block = block(&[2, 5, 300]);
        assert_eq!(HistoryBlock::decode(&block.encode()), Ok(block.clone()));
        let entries = || block.iter_after(Revision::ZERO);
        for (entry, n) in entries().zip([2, 5, 300]) {
            assert_eq!(entry.revision, Revision::new(n));
            let read: Vec<_> =
                entry.effects.into_iter().map(|effect| effect.into_effect(true)).collect();
            assert_eq!(read, effects(n));
        }
        let mut all_effects = entries().flat_map(|entry| entry.effects);
        assert!(all_effects.all(|effect| effect.into_effect(false).value.is_none()));
    }

    #[test]
    fn block_tracks_the_common_prefix_of_its_keys() {
        let mut block = block(&[20, 21]);
        assert!(
            block.are_all_keys_below(b"")
                && block.are_all_keys_below(b"a")
                && !block.are_all_keys_below(b"a\x002")
        );
        let other = Effect::new(&Path::parse("ab/1").unwrap(), (None, Some(0)), None);
        block.add(Revision::new(22), &[other]);
        assert!(block.are_all_keys_below(b"") && !block.are_all_keys_below(b"a"));
    }

    #[test]
    fn later_changes_are_found_after_any_entry() {
        let block = block(&(2..100).map(|n| 3 * n).collect::<Vec<_>>());
        assert!(block.seek_points.len() > 10);
        let read = HistoryBlock::decode(&block.encode()).unwrap();
        for after in 0..310 {
            let found =
                read.iter_after(Revision::new(after)).next().map(|entry| entry.revision.get());
            let expected = (2..100).map(|n| 3 * n).find(|n| *n > after);
            assert_eq!(found, expected, "after {after}");
        }
    }

    #[test]
    fn sealed_block_shrinks_and_buffers_are_reused() {
        let mut small = block(&[2]).seal_and_start_next(None);
        small.add(Revision::new(3), &effects(3));
        let next = small.seal_and_start_next(None);
        assert!(
            small.bytes.capacity() < MAX_BLOCK_BYTES / 4
                && next.bytes.capacity() >= MAX_BLOCK_BYTES
        );
        let address = next.bytes.as_ptr();
        assert_eq!(small.seal_and_start_next(Some(next)).bytes.as_ptr(), address);
    }

    #[test]
    fn truncated_or_unordered_blocks_are_rejected() {
        let encoded = block(&[2, 3]).encode();
        for length in 0..encoded.len() {
            let truncated = HistoryBlock::decode(&encoded[..length]);
            assert!(
                truncated.is_err()
                    || truncated.is_ok_and(|block| block.iter_after(Revision::ZERO).count() < 2),
                "{length}"
            );
        }
        assert_eq!(HistoryBlock::decode(&block(&[3, 3]).encode()), Err(DecodeError::Number));
    }
}
