//! Compact encoding of the recent changes, grouped by log entry. A replica keeps them in memory and
//! in its checkpoints.

use super::effects::Effect;
use super::key::{Key, SEPARATOR};
use super::path::check_key;
use super::wire::{DecodeError, Reader, put_bytes, put_number, read_value};
use crate::words::{Payload, Revision};
use alloc::vec::Vec;

/// Maximum size of a part of the history, in bytes. Only a part with a single log entry can be
/// larger.
pub(super) const PART: usize = 64 << 10;

/// Version of the format in which checkpoints store a part of the history.
const FORMAT: u8 = 1;

/// Typical size of an encoded change in bytes, without its key and value.
const BESIDE: usize = 8;

/// Approximate distance, in bytes, between two log entries at which a search can start. A search
/// decodes at most about this many bytes before it finds its entry.
const BETWEEN: usize = 1 << 10;

/// A part of the history: the changes of consecutive log entries after the revision `since`, up to
/// `last`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Part {
    pub(super) since: Revision,
    pub(super) last: Revision,
    bytes: Vec<u8>,
    /// Revisions and offsets of some log entries, from which a search can start.
    marks: Vec<(Revision, usize)>,
    /// Bytes with which all changed keys begin. Not necessarily the longest such sequence.
    prefix: Vec<u8>,
}

/// Changes that one log entry has made.
pub(super) struct Did<'a> {
    pub(super) revision: Revision,
    pub(super) effects: Vec<Seen<'a>>,
}

/// A decoded change, with references into the encoded part.
pub(super) struct Seen<'a> {
    pub(super) key: Key,
    before: Option<u64>,
    after: Option<u64>,
    access: u32,
    value: Option<&'a [u8]>,
}

/// A change that is not decoded.
pub(super) struct Encoded<'a> {
    revision: Revision,
    pub(super) key: &'a [u8],
    /// The whole encoding, including the key.
    pub(super) bytes: &'a [u8],
}

impl Part {
    /// Creates an empty part, which begins after the revision `since`.
    pub(super) const fn after(since: Revision) -> Self {
        Self { since, last: since, bytes: Vec::new(), marks: Vec::new(), prefix: Vec::new() }
    }

    /// Creates the part that follows this one, and releases this part's unused memory.
    ///
    /// Reuses the buffers of the discarded part `old` if possible, since allocating large buffers
    /// is expensive.
    pub(super) fn next(&mut self, old: Option<Self>) -> Self {
        if self.bytes.capacity() - self.bytes.len() > PART / 8 {
            self.bytes.shrink_to_fit();
        }
        let old = old.filter(|old| (PART..=2 * PART).contains(&old.bytes.capacity()));
        let (mut bytes, mut marks) = old
            .map_or_else(|| (Vec::with_capacity(PART), Vec::new()), |old| (old.bytes, old.marks));
        bytes.clear();
        marks.clear();
        Self { since: self.last, last: self.last, bytes, marks, prefix: Vec::new() }
    }

    /// True if the part has space for these changes. An empty part accepts any changes.
    pub(super) fn has_room(&self, effects: &[Effect]) -> bool {
        let value = |effect: &Effect| effect.value.as_ref().map_or(0, |value| value.len());
        let size = |effect: &Effect| effect.key.as_bytes().len() + value(effect) + BESIDE;
        self.is_empty() || self.len() + effects.iter().map(size).sum::<usize>() <= PART
    }

    /// Size of the encoded changes in bytes.
    pub(super) const fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Approximate memory of a part without spare capacity, in bytes.
    pub(super) const fn memory(&self) -> usize {
        2 * size_of::<Self>() + self.bytes.len()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Adds the changes that the log entry at this revision made.
    pub(super) fn add(&mut self, revision: Revision, effects: &[Effect]) {
        self.narrow_prefix(self.is_empty(), effects.iter().map(|effect| &effect.key));
        self.begin_entry(revision, effects.len());
        effects.iter().for_each(|effect| put_effect(&mut self.bytes, effect));
    }

    /// Shortens the prefix until these keys begin with it. `is_first` is true for the keys of the
    /// part's first entry.
    fn narrow_prefix<'a>(&mut self, mut is_first: bool, keys: impl Iterator<Item = &'a Key>) {
        for key in keys.map(Key::as_bytes) {
            if core::mem::take(&mut is_first) {
                self.prefix = key.to_vec();
            } else if !key.starts_with(&self.prefix) {
                let common = self.prefix.iter().zip(key).take_while(|(a, b)| a == b).count();
                self.prefix.truncate(common);
            }
        }
    }

    /// True if all changed keys are known to be below the key `top`, without examining them.
    pub(super) fn is_below(&self, top: &[u8]) -> bool {
        let rest = self.prefix.strip_prefix(top);
        top.is_empty() || rest.is_some_and(|rest| rest.first() == Some(&(SEPARATOR as u8)))
    }

    fn begin_entry(&mut self, revision: Revision, changes: usize) {
        self.mark(revision, self.bytes.len());
        put_number(&mut self.bytes, revision.get());
        put_number(&mut self.bytes, changes as u64);
        self.last = revision;
    }

    /// Moves the beginning of an empty part to a later revision.
    pub(super) fn skip_to(&mut self, revision: Revision) {
        debug_assert!(self.is_empty(), "its changes would be lost");
        (self.since, self.last) = (revision, revision);
    }

    /// Adds the revision and offset of an entry to `marks`, if the last element of `marks` is at
    /// least [`BETWEEN`] bytes away.
    fn mark(&mut self, revision: Revision, at: usize) {
        if self.marks.last().is_none_or(|(_, last)| at - last >= BETWEEN) {
            self.marks.push((revision, at));
        }
    }

    /// Changes of the entries after this revision, in order.
    pub(super) fn iter_after(&self, after: Revision) -> impl Iterator<Item = Did<'_>> {
        let before = self.marks.partition_point(|(revision, _)| *revision <= after);
        let first = before.checked_sub(1).and_then(|at| self.marks.get(at));
        let first = first.map_or(0, |(_, at)| *at);
        let mut reader = Reader(self.bytes.get(first..).unwrap_or_default());
        let all = core::iter::from_fn(move || {
            let more = reader.end().is_err();
            more.then(|| Did::read(&mut reader).expect("it was written here, or checked"))
        });
        all.skip_while(move |did| did.revision <= after)
    }

    /// All changes, in order. Much faster than [`Part::iter_after`].
    pub(super) fn encoded(&self) -> impl Iterator<Item = Encoded<'_>> {
        let (mut reader, mut revision, mut left) = (Reader(&self.bytes), Revision::ZERO, 0);
        let mut next = move || -> Result<_, DecodeError> {
            while left == 0 {
                if reader.end().is_ok() {
                    return Ok(None);
                }
                (revision, left) = (reader.revision()?, reader.number()?);
            }
            left -= 1;
            let start = reader.0;
            let key = reader.bytes()?;
            let _versions_and_access = (reader.number()?, reader.number()?, reader.number()?);
            if reader.byte()? != 0 {
                reader.bytes()?;
            }
            let (bytes, _) = start.split_at(start.len() - reader.0.len());
            Ok(Some(Encoded { revision, key, bytes }))
        };
        core::iter::from_fn(move || next().expect("it was written here, or checked"))
    }

    /// Copies the changes for whose revision and key `keep` returns true.
    pub(super) fn filtered(&self, mut keep: impl FnMut(Revision, &[u8]) -> bool) -> Self {
        let kept: Vec<_> = self.encoded().filter(|it| keep(it.revision, it.key)).collect();
        let mut part = Self::after(self.since);
        for entry in kept.chunk_by(|a, b| a.revision == b.revision) {
            let Some(first) = entry.first() else { continue };
            part.begin_entry(first.revision, entry.len());
            entry.iter().for_each(|change| part.bytes.extend_from_slice(change.bytes));
        }
        part.bytes.shrink_to_fit();
        part
    }

    /// Encodes the part as the value of an element in a checkpoint.
    pub(super) fn encode(&self) -> Payload {
        let mut value = Vec::with_capacity(self.bytes.len() + 11);
        value.push(FORMAT);
        put_number(&mut value, self.since.get());
        value.extend_from_slice(&self.bytes);
        value.into()
    }

    /// Reverses [`Part::encode`], and validates all changes.
    pub(super) fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader(value);
        match reader.byte()? {
            FORMAT => {}
            newer => return Err(DecodeError::Format(newer)),
        }
        let since = reader.revision()?;
        let mut part = Self { bytes: reader.0.to_vec(), ..Self::after(since) };
        while reader.end().is_err() {
            let at = part.bytes.len() - reader.0.len();
            let did = Did::read(&mut reader)?;
            if did.revision <= part.last {
                return Err(DecodeError::Number);
            }
            part.narrow_prefix(at == 0, did.effects.iter().map(|seen| &seen.key));
            part.mark(did.revision, at);
            part.last = did.revision;
        }
        Ok(part)
    }
}

impl<'a> Did<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let revision = reader.revision()?;
        let count = reader.number()?;
        let effects: Result<Vec<_>, _> = (0..count).map(|_| Seen::read(reader)).collect();
        Ok(Self { revision, effects: effects? })
    }
}

impl<'a> Seen<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let key = core::str::from_utf8(reader.bytes()?).map_err(|_| DecodeError::Utf8)?;
        check_key(key).map_err(DecodeError::Path)?;
        let before = reader.number()?.checked_sub(1);
        let after = reader.number()?.checked_sub(1);
        let access = u32::try_from(reader.number()?).map_err(|_| DecodeError::Number)?;
        let value = match reader.byte()? {
            0 => None,
            1 => Some(read_value(reader)?),
            other => return Err(DecodeError::Kind(other)),
        };
        Ok(Self { key: key.into(), before, after, access, value })
    }

    /// Converts the change to an [`Effect`], with its value only if `value` is true.
    pub(super) fn effect(self, value: bool) -> Effect {
        let Self { key, before, after, access, .. } = self;
        let value = self.value.filter(|_| value).map(Payload::from);
        Effect { key, before, after, access, value }
    }
}

fn put_effect(out: &mut Vec<u8>, effect: &Effect) {
    put_bytes(out, effect.key.as_bytes());
    put_number(out, effect.before.map_or(0, |version| version.saturating_add(1)));
    put_number(out, effect.after.map_or(0, |version| version.saturating_add(1)));
    put_number(out, u64::from(effect.access));
    out.push(u8::from(effect.value.is_some()));
    if let Some(value) = &effect.value {
        put_bytes(out, value);
    }
}

#[cfg(test)]
mod tests {
    use super::super::path::Path;
    use super::*;

    fn effects(n: u64) -> [Effect; 2] {
        let path = Path::parse(&alloc::format!("/a/{n}")).unwrap();
        let made = Effect::new(&path, (None, Some(0)), Some(alloc::vec![7; 300].into()));
        [made, Effect { access: 3, ..Effect::new(&path, (Some(0), None), None) }]
    }

    fn part(revisions: &[u64]) -> Part {
        let mut part = Part::after(Revision::new(1));
        for n in revisions {
            part.add(Revision::new(*n), &effects(*n));
        }
        part
    }

    #[test]
    fn what_entries_did_is_read_as_it_was() {
        let part = part(&[2, 5, 300]);
        assert_eq!(Part::decode(&part.encode()), Ok(part.clone()));
        let all = || part.iter_after(Revision::ZERO);
        for (did, n) in all().zip([2, 5, 300]) {
            assert_eq!(did.revision, Revision::new(n));
            let read: Vec<_> = did.effects.into_iter().map(|seen| seen.effect(true)).collect();
            assert_eq!(read, effects(n));
        }
        let mut bare = all().flat_map(|did| did.effects);
        assert!(bare.all(|seen| seen.effect(false).value.is_none()));
    }

    #[test]
    fn a_part_knows_a_subtree_that_contains_all_its_keys() {
        let mut part = part(&[20, 21]);
        assert!(part.is_below(b"") && part.is_below(b"a") && !part.is_below(b"a\x002"));
        let other = Effect::new(&Path::parse("ab/1").unwrap(), (None, Some(0)), None);
        part.add(Revision::new(22), &[other]);
        assert!(part.is_below(b"") && !part.is_below(b"a"));
    }

    #[test]
    fn later_changes_are_found_after_any_entry() {
        let part = part(&(2..100).map(|n| 3 * n).collect::<Vec<_>>());
        assert!(part.marks.len() > 10);
        let read = Part::decode(&part.encode()).unwrap();
        for after in 0..310 {
            let found = read.iter_after(Revision::new(after)).next().map(|did| did.revision.get());
            let expected = (2..100).map(|n| 3 * n).find(|n| *n > after);
            assert_eq!(found, expected, "after {after}");
        }
    }

    #[test]
    fn a_part_keeps_only_the_memory_that_it_needs() {
        let mut small = part(&[2]).next(None);
        small.add(Revision::new(3), &effects(3));
        let next = small.next(None);
        assert!(small.bytes.capacity() < PART / 4 && next.bytes.capacity() >= PART);
        let place = next.bytes.as_ptr();
        assert_eq!(small.next(Some(next)).bytes.as_ptr(), place);
    }

    #[test]
    fn bytes_that_are_no_changes_are_refused() {
        let good = part(&[2, 3]).encode();
        for length in 0..good.len() {
            let cut = Part::decode(&good[..length]);
            assert!(
                cut.is_err() || cut.is_ok_and(|part| part.iter_after(Revision::ZERO).count() < 2),
                "{length}"
            );
        }
        assert_eq!(Part::decode(&part(&[3, 3]).encode()), Err(DecodeError::Number));
    }
}
