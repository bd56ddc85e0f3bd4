//! A node of the tree: its representation in memory, its digest, and its encoding in snapshots and
//! checkpoints.

use super::stat::{Access, Owner, Stat};
use super::wire::{DecodeError, MAX_VALUE_BYTES, Reader, put_number};
use crate::words::{Digest, Digester, Moment, Payload, Revision, SessionId, WallTime};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Version of the node format, stored as the first byte of every encoded node.
const FORMAT: u8 = 1;

/// Flags of an encoded stat. Most flags show that optional numbers follow. These numbers are in the
/// order of the flags.
mod flag {
    /// The node has or had children. Followed by `children_version`, `children_changed` and
    /// `children`.
    pub(super) const CHILDREN: u8 = 1;
    /// The node has a limited lifetime. Followed by the kind of lifetime and its parameter, such as
    /// the id of the session.
    pub(super) const OWNER: u8 = 2;
    /// The node has an access list. Followed by the fields of `Access`.
    pub(super) const ACCESS: u8 = 4;
    /// The node has no value. No numbers follow for this flag.
    pub(super) const NULL: u8 = 8;
}

/// Encoded kinds of limited lifetimes.
mod owner {
    pub(super) const SESSION: u64 = 1;
    pub(super) const CONTAINER: u64 = 2;
    pub(super) const TIME_TO_LIVE: u64 = 3;
}

/// Maximum size, in bytes, of a value that is stored in the same buffer as its stat. A larger value
/// has a buffer of its own, so that answers can share the value instead of copying it.
const SMALL: usize = 1 << 10;

/// A node, in a form that saves memory and cache misses.
///
/// Most nodes are leaves with a small value. They are stored as [`Node::Lean`]: the stat and the
/// value share one allocation.
#[derive(Clone, Debug)]
pub(super) enum Node {
    /// The encoded [`Head`], followed by the value. The buffer is never shared, so updates can
    /// overwrite it in place.
    Lean(Box<[u8]>),
    Rare(Box<Rare>),
}

/// A node whose value is large, or whose stat does not fit into [`Packed`].
#[derive(Clone, Debug)]
pub(super) struct Rare {
    digest: Digest,
    stat: Stat,
    /// The value. Answers share this buffer instead of copying it.
    value: Arc<[u8]>,
}

/// Digest and stat of a [`Node::Lean`], stored before its value. Each number takes eight bytes.
#[derive(Clone, Copy)]
struct Head {
    /// The node's contribution to the tree's digest. It is stored, so that a change can subtract it
    /// from the tree's digest without reading the old value.
    digest: Digest,
    stat: Packed,
}

/// Size of an encoded [`Head`] in bytes.
const HEAD: usize = 40;

impl Head {
    fn to_bytes(self) -> [u8; HEAD] {
        let Packed { created, modified, created_at, modified_at } = self.stat;
        let words = [self.digest.get(), created, modified, created_at, modified_at];
        let mut bytes = [0; HEAD];
        for (place, word) in bytes.as_chunks_mut().0.iter_mut().zip(words) {
            *place = word.to_le_bytes();
        }
        bytes
    }

    fn of(bytes: &[u8; HEAD]) -> Self {
        let mut words = [0; HEAD / 8];
        for (word, place) in words.iter_mut().zip(bytes.as_chunks().0) {
            *word = u64::from_le_bytes(*place);
        }
        let [digest, created, modified, created_at, modified_at] = words;
        let stat = Packed { created, modified, created_at, modified_at };
        Self { digest: Digest::new(digest), stat }
    }
}

/// Splits the buffer of a [`Node::Lean`] into its head and value.
fn parts(bytes: &[u8]) -> (Head, &[u8]) {
    let (head, value) = bytes.split_first_chunk().expect("a lean node begins with its head");
    (Head::of(head), value)
}

/// Compact stat of a node that never had children, and has neither a limited lifetime nor an access
/// list.
#[derive(Clone, Copy, Debug, Default)]
struct Packed {
    created: u64,
    modified: u64,
    /// Time of creation in the high bits. The lowest [`HALF`] bits contain the low half of the
    /// version.
    created_at: u64,
    /// Time of the last change in the high bits. The lowest [`HALF`] bits contain the high half of
    /// the version.
    modified_at: u64,
}

/// Number of bits in each half of a packed version. The halves are stored in the low bits of
/// the creation time and the modification time.
const HALF: u32 = 16;

impl Packed {
    fn new(stat: &Stat) -> Option<Self> {
        if stat.flags() != 0 || stat.version >> (2 * HALF) != 0 {
            return None;
        }
        let time = |time: WallTime, half| join(time.as_millis(), half & ((1 << HALF) - 1), HALF);
        Some(Self {
            created: stat.created.get(),
            modified: stat.modified.get(),
            created_at: time(stat.created_at, stat.version)?,
            modified_at: time(stat.modified_at, stat.version >> HALF)?,
        })
    }

    fn get(self) -> Stat {
        let (created_at, low) = split(self.created_at, HALF);
        let (modified_at, high) = split(self.modified_at, HALF);
        Stat {
            created: Revision::new(self.created),
            modified: Revision::new(self.modified),
            created_at: WallTime::from_millis(created_at),
            modified_at: WallTime::from_millis(modified_at),
            version: high << HALF | low,
            ..Stat::default()
        }
    }
}

/// Packs two numbers into one word. `low` takes the lowest `bits` bits. `None` if a number does not
/// fit.
fn join(high: u64, low: u64, bits: u32) -> Option<u64> {
    let fits = high >> (u64::BITS - bits) == 0 && low >> bits == 0;
    fits.then_some(high << bits | low)
}

/// Reverses [`join`].
fn split(word: u64, bits: u32) -> (u64, u64) {
    (word >> bits, word & ((1 << bits) - 1))
}

impl Node {
    pub(super) fn new(key: &str, value: &[u8], stat: Stat) -> Self {
        Self::with(digest(key.as_bytes(), value, &stat), value, stat)
    }

    /// A placeholder without a stat or value, which must not be read.
    pub(super) fn vacant() -> Self {
        Self::Lean(Box::default())
    }

    fn with(digest: Digest, value: &[u8], stat: Stat) -> Self {
        match Packed::new(&stat).filter(|_| value.len() <= SMALL) {
            Some(stat) => {
                let mut bytes = Vec::with_capacity(HEAD + value.len());
                bytes.extend_from_slice(&Head { digest, stat }.to_bytes());
                bytes.extend_from_slice(value);
                Self::Lean(bytes.into())
            }
            None => Self::Rare(Box::new(Rare { digest, stat, value: value.into() })),
        }
    }

    pub(super) fn value(&self) -> &[u8] {
        match self {
            Self::Lean(bytes) => parts(bytes).1,
            Self::Rare(rare) => &rare.value,
        }
    }

    /// Approximate heap memory of the node in bytes, including the allocator's overhead.
    pub(super) fn footprint(&self) -> usize {
        const ALLOCATOR: usize = 16;
        match self {
            Self::Lean(bytes) => ALLOCATOR + bytes.len(),
            Self::Rare(rare) => 3 * ALLOCATOR + size_of::<Rare>() + rare.value.len(),
        }
    }

    /// Returns the value for an answer. Small values are copied, larger ones are shared.
    pub(super) fn payload(&self) -> Payload {
        match self {
            Self::Lean(bytes) => parts(bytes).1.into(),
            Self::Rare(rare) => rare.value.clone().into(),
        }
    }

    pub(super) fn stat(&self) -> Stat {
        match self {
            Self::Lean(bytes) => parts(bytes).0.stat.get(),
            Self::Rare(rare) => rare.stat,
        }
    }

    /// Reads one byte from each cache line of a [`Node::Lean`], so that the processor loads the
    /// lines in parallel. Otherwise, an update would wait for each line in turn.
    pub(super) fn fetch(&self) {
        if let Self::Lean(bytes) = self {
            core::hint::black_box(bytes.iter().step_by(64).fold(0, |a, b| a ^ b));
        }
    }

    /// The node's contribution to the tree's digest.
    pub(super) fn digest(&self) -> Digest {
        match self {
            Self::Lean(bytes) => parts(bytes).0.digest,
            Self::Rare(rare) => rare.digest,
        }
    }

    pub(super) fn set(&mut self, key: &[u8], value: &[u8], stat: Stat) {
        let digest = digest(key, value, &stat);
        if let Self::Lean(bytes) = self
            && let Some((head, old)) = bytes.split_first_chunk_mut()
            && old.len() == value.len()
            && let Some(stat) = Packed::new(&stat)
        {
            *head = Head { digest, stat }.to_bytes();
            old.copy_from_slice(value);
        } else {
            *self = Self::with(digest, value, stat);
        }
    }

    /// Replaces the stat. Does not read or copy a large value.
    pub(super) fn restat(&mut self, key: &[u8], stat: Stat) {
        let without = self.digest().minus(stat_digest(key, &self.stat()));
        let digest = without.plus(stat_digest(key, &stat));
        match self {
            Self::Lean(bytes) => match Packed::new(&stat).zip(bytes.split_first_chunk_mut()) {
                Some((stat, (head, _))) => *head = Head { digest, stat }.to_bytes(),
                None => *self = Self::with(digest, self.value(), stat),
            },
            Self::Rare(rare) => (rare.digest, rare.stat) = (digest, stat),
        }
    }

    /// Encodes the node: format, flags, stat, value.
    pub(super) fn encode(&self) -> Payload {
        self.encode_with(&mut Vec::with_capacity(self.value().len() + 48))
    }

    /// Like [`Node::encode`], but overwrites `scratch` instead of allocating a temporary buffer.
    pub(super) fn encode_with(&self, scratch: &mut Vec<u8>) -> Payload {
        scratch.clear();
        scratch.push(FORMAT);
        put_stat(scratch, &self.stat());
        scratch.extend_from_slice(self.value());
        scratch.as_slice().into()
    }

    pub(super) fn decode(key: &str, bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader(bytes);
        let format = reader.byte()?;
        if format != FORMAT {
            return Err(DecodeError::Format(format));
        }
        let stat = Stat::decode(&mut reader)?;
        if reader.0.len() > MAX_VALUE_BYTES {
            return Err(DecodeError::ValueTooLarge(reader.0.len()));
        }
        if stat.null && !reader.0.is_empty() {
            return Err(DecodeError::Trailing);
        }
        Ok(Self::new(key, reader.0, stat))
    }
}

/// Encodes a stat: flags, then numbers.
pub(super) fn put_stat(out: &mut Vec<u8>, stat: &Stat) {
    out.push(stat.flags());
    stat.numbers().for_each(|number| put_number(out, number));
}

/// Reverses [`put_stat`].
pub(super) fn read_stat(reader: &mut Reader<'_>) -> Result<Stat, DecodeError> {
    Stat::decode(reader)
}

impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        let rest = |node: &Self| (node.stat(), node.digest());
        self.value() == other.value() && rest(self) == rest(other)
    }
}

impl Eq for Node {}

/// The node's contribution to the tree's digest.
fn digest(key: &[u8], value: &[u8], stat: &Stat) -> Digest {
    value_digest(key, value).plus(stat_digest(key, stat))
}

/// Digest of the value, without the stat. Zero for an empty value.
fn value_digest(key: &[u8], value: &[u8]) -> Digest {
    if value.is_empty() {
        return Digest::ZERO;
    }
    Digester::after(Digest::ZERO).number(1).bytes(key).bytes(value).finish()
}

/// Digest of the stat. Zero for a root that was never changed, so that the digest of an empty tree
/// is zero.
pub(super) fn stat_digest(key: &[u8], stat: &Stat) -> Digest {
    if key.is_empty() && *stat == Stat::default() {
        return Digest::ZERO;
    }
    let head = Digester::after(Digest::ZERO).number(2).bytes(key);
    stat.numbers().fold(head.number(stat.flags().into()), Digester::number).finish()
}

impl Stat {
    /// Stat of a node that is created at the revision and time `at`.
    pub(super) fn created(at: Moment) -> Self {
        Self {
            created: at.revision,
            modified: at.revision,
            created_at: at.time,
            modified_at: at.time,
            ..Self::default()
        }
    }

    /// Flags of the encoded stat. Optional numbers get a flag only if they differ from their
    /// defaults.
    fn flags(&self) -> u8 {
        let children = (self.children_version, self.children_changed.get(), self.children);
        let flag = |there: bool, flag: u8| if there { flag } else { 0 };
        flag(children != (0, 0, 0), flag::CHILDREN)
            | flag(self.owner != Owner::None, flag::OWNER)
            | flag(self.access != Access::default(), flag::ACCESS)
            | flag(self.null, flag::NULL)
    }

    /// Numbers of the encoded stat, in order. Optional numbers are present only if their flag is
    /// set.
    fn numbers(&self) -> impl Iterator<Item = u64> {
        let flags = self.flags();
        let always = [
            self.created.get(),
            self.modified.get(),
            self.created_at.as_millis(),
            self.modified_at.as_millis(),
            self.version,
        ];
        let children = [self.children_version, self.children_changed.get(), self.children];
        let owner = match self.owner {
            Owner::None => [0, 0],
            Owner::Session(id) => [owner::SESSION, id.get()],
            Owner::Container { used } => [owner::CONTAINER, used.into()],
            Owner::TimeToLive(millis) => [owner::TIME_TO_LIVE, millis],
        };
        let access = [self.access.list.into(), self.access.version.into()];
        let there = move |flag: u8| flags & flag != 0;
        let children = there(flag::CHILDREN).then_some(children);
        let owner = there(flag::OWNER).then_some(owner);
        let access = there(flag::ACCESS).then_some(access);
        let rest = children.into_iter().flatten().chain(owner.into_iter().flatten());
        always.into_iter().chain(rest).chain(access.into_iter().flatten())
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let flags = reader.byte()?;
        let mut stat = Self {
            created: reader.revision()?,
            modified: reader.revision()?,
            created_at: reader.time()?,
            modified_at: reader.time()?,
            version: reader.number()?,
            null: flags & flag::NULL != 0,
            ..Self::default()
        };
        if flags & flag::CHILDREN != 0 {
            stat.children_version = reader.number()?;
            stat.children_changed = reader.revision()?;
            stat.children = reader.number()?;
        }
        if flags & flag::OWNER != 0 {
            stat.owner = match (reader.number()?, reader.number()?) {
                (owner::SESSION, id) if id != 0 => Owner::Session(SessionId::new(id)),
                (owner::CONTAINER, used @ 0..=1) => Owner::Container { used: used == 1 },
                (owner::TIME_TO_LIVE, millis) => Owner::TimeToLive(millis),
                _ => return Err(DecodeError::Number),
            };
        }
        if flags & flag::ACCESS != 0 {
            let mut number = || u32::try_from(reader.number()?).map_err(|_| DecodeError::Number);
            stat.access = Access { list: number()?, version: number()? };
        }
        // Refuses unknown flags, and flags whose numbers are all defaults.
        if stat.flags() == flags { Ok(stat) } else { Err(DecodeError::Kind(flags)) }
    }

    /// True if `children` and `children_version` are consistent. Each addition and each deletion of
    /// a child increases the version by one.
    pub(super) fn counts_children(&self) -> bool {
        let (version, children) = (self.children_version, self.children);
        version >= children && (version - children).is_multiple_of(2)
    }

    /// Revision of the last change to the node's value or to its set of children.
    pub(super) fn touched(&self) -> Revision {
        self.modified.max(self.children_changed)
    }

    /// Returns the stat that the node has after its value is set.
    pub(super) const fn set(mut self, at: Moment) -> Self {
        self.modified = at.revision;
        self.modified_at = at.time;
        self.version = self.version.saturating_add(1);
        self.null = false;
        self
    }

    /// Returns the stat that the node has after children are added or deleted.
    pub(super) const fn with_children(mut self, at: Revision, children: u64) -> Self {
        let changes = self.children.abs_diff(children);
        if let Owner::Container { used: false } = self.owner
            && children > 0
        {
            self.owner = Owner::Container { used: true };
        }
        self.children_version = self.children_version.saturating_add(changes);
        self.children_changed = at;
        self.children = children;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use proptest::prelude::*;

    fn at(revision: u64, millis: u64) -> Moment {
        Moment { revision: Revision::new(revision), time: WallTime::from_millis(millis) }
    }

    #[test]
    fn format_is_frozen() {
        // Existing checkpoints contain these bytes. If this test fails, the format of nodes has
        // changed.
        let stat = Stat {
            created: Revision::new(2),
            modified: Revision::new(300),
            created_at: WallTime::from_millis(4),
            modified_at: WallTime::from_millis(5),
            version: 6,
            children_version: 7,
            children_changed: Revision::new(9),
            children: 10,
            owner: Owner::Session(SessionId::new(11)),
            access: Access { list: 12, version: 13 },
            null: false,
        };
        let node = Node::new("a\0b", b"xy", stat);
        let bytes = b"\x01\x07\x02\xac\x02\x04\x05\x06\x07\x09\x0a\x01\x0b\x0c\x0dxy";
        assert_eq!(node.encode().as_slice(), bytes);
        assert_eq!(Node::decode("a\0b", bytes), Ok(node.clone()));
        assert_eq!(
            alloc::format!("{} {}", node.digest(), stat_digest(b"a\0b", &stat)),
            "9245d2c83e5e7d3c 6027bffb36e30175"
        );
    }

    #[test]
    fn leaves_are_lean() {
        assert_eq!(size_of::<Node>(), 16);
        let fresh = Stat::created(at(1, 7));
        let set = fresh.set(at(9, 8));
        let lean = |stat| matches!(Node::new("a", b"", stat), Node::Lean(_));
        assert!(lean(fresh) && lean(set));
        assert!(!lean(set.with_children(Revision::new(10), 1)));
    }

    #[test]
    fn every_stat_comes_back() {
        let fresh = Stat::created(at(1, 7));
        let last = Revision::new(u64::MAX);
        let changed = [Stat { created: last, modified: last, ..fresh }];
        let versions =
            [u64::from(u32::MAX), 1 << 32, u64::MAX].map(|v| Stat { version: v, ..fresh });
        let mut node = Node::new("a", b"x", fresh);
        let far = WallTime::from_millis((1 << 48) - 1);
        let beyond = WallTime::from_millis(1 << 48);
        let times = [far, beyond].map(|at| Stat { created_at: at, modified_at: at, ..fresh });
        for stat in changed
            .into_iter()
            .chain(versions)
            .chain(times)
            .chain([fresh.with_children(last, 3), fresh])
        {
            node.restat(b"a", stat);
            assert_eq!(node.stat(), stat);
            assert_eq!(node, Node::new("a", b"x", stat));
        }
    }

    #[test]
    fn a_value_that_was_handed_out_does_not_change() {
        let stat = Stat::created(at(1, 7));
        let values = [b"old".to_vec(), vec![1; SMALL], vec![2; SMALL + 1], vec![3; SMALL + 1]];
        let others = values.clone();
        for (before, after) in values.iter().flat_map(|a| others.iter().map(move |b| (a, b))) {
            let mut node = Node::new("a", before, stat);
            let answer = node.payload();
            node.set(b"a", after, stat.set(at(2, 8)));
            assert_eq!((answer.as_slice(), node.value()), (&**before, &**after));
            node.restat(b"a", stat);
            assert_eq!(node, Node::new("a", after, stat));
        }
    }

    #[test]
    fn small_values_are_overwritten_in_place() {
        let stat = Stat::created(at(1, 7));
        let mut node = Node::new("a", b"old", stat);
        let place = node.value().as_ptr();
        node.set(b"a", b"new", stat);
        assert_eq!((node.value(), node.value().as_ptr()), (b"new".as_slice(), place));
        let large = Node::new("a", &[1; SMALL + 1], stat);
        assert_eq!(large.payload().as_ptr(), large.payload().as_ptr());
    }

    proptest! {
        #[test]
        fn any_bytes_are_a_node_in_its_one_form_or_an_error(
            bytes in prop::collection::vec(0..3u8, 0..16),
        ) {
            let bytes: Vec<u8> = core::iter::once(FORMAT).chain(bytes).collect();
            if let Ok(node) = Node::decode("a", &bytes) {
                prop_assert_eq!(node.encode(), bytes.into());
            }
        }
    }
}
