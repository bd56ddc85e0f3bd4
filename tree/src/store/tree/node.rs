//! A node of the tree: its representation in memory, its digest, and its encoding in snapshots and
//! checkpoints.

use super::acl_table::OPEN_ACL_ID;
use super::metadata::{FLAG_ACL_CHANGED, FLAG_ZOOKEEPER_CONTAINER, NodeRevisions, PrivateStat};
use crate::api::{Key, MAX_LARGE_VALUE_BYTES, Owner, Permissions, Stat};
use crate::store::codec::primitives::{DecodeError, Reader, put_varint};
use crate::store::codec::stat::{put_stat, read_stat_fields};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hint::black_box;
use zabkeeper_core::types::{Digest, Digester, Payload, Revision, WallTime};

/// Version of the node format, stored as the first byte of every encoded node.
const FORMAT_VERSION: u8 = 1;

/// Maximum size, in bytes, of a value that is stored in the same buffer as its stat. A larger value
/// has a buffer of its own, so that responses can share the value instead of copying it.
const MAX_INLINE_VALUE_BYTES: usize = 1 << 10;

/// Typical size of an encoded node without its value, in bytes.
const TYPICAL_HEAD_BYTES: usize = 48;

/// A node, in a form that saves memory and cache misses.
///
/// Most nodes are leaves with a small value. They are stored as [`Node::Compact`]: the stat and the
/// value share one allocation.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    /// The encoded [`CompactHeader`], followed by the value. The buffer is never shared, so updates
    /// can overwrite it in place.
    Compact(Box<[u8]>),
    Full(Box<FullNode>),
}

/// A node whose value is large, or whose stat does not fit into [`PackedStat`].
#[derive(Clone, Debug)]
pub(crate) struct FullNode {
    digest: Digest,
    stat: Stat,
    private: PrivateStat,
    /// The value. Responses share this buffer instead of copying it.
    value: Arc<[u8]>,
}

/// Digest and stat of a [`Node::Compact`], stored before its value. Each number takes eight bytes.
#[derive(Clone, Copy)]
struct CompactHeader {
    /// The node's contribution to the tree's digest. It is stored, so that a change can subtract it
    /// from the tree's digest without reading the old value.
    digest: Digest,
    stat: PackedStat,
}

/// Size of an encoded [`CompactHeader`] in bytes.
const HEADER_BYTES: usize = 40;

impl CompactHeader {
    fn to_bytes(self) -> [u8; HEADER_BYTES] {
        let PackedStat {
            created_revision: created,
            modified_revision: modified,
            created_at,
            modified_at,
        } = self.stat;
        let words = [self.digest.get(), created, modified, created_at, modified_at];
        let mut bytes = [0; HEADER_BYTES];
        for (chunk, word) in bytes.as_chunks_mut().0.iter_mut().zip(words) {
            *chunk = word.to_le_bytes();
        }
        bytes
    }

    fn from_bytes(bytes: &[u8; HEADER_BYTES]) -> Self {
        let mut words = [0; HEADER_BYTES / 8];
        for (word, chunk) in words.iter_mut().zip(bytes.as_chunks().0) {
            *word = u64::from_le_bytes(*chunk);
        }
        let [digest, created, modified, created_at, modified_at] = words;
        let stat = PackedStat {
            created_revision: created,
            modified_revision: modified,
            created_at,
            modified_at,
        };
        Self { digest: Digest::new(digest), stat }
    }
}

/// Splits the buffer of a [`Node::Compact`] into its header and value.
fn split_compact(bytes: &[u8]) -> (CompactHeader, &[u8]) {
    let (header, value) = bytes.split_first_chunk().expect("a compact node begins with its header");
    (CompactHeader::from_bytes(header), value)
}

/// Compact stat of a node that never had children, and has neither a limited lifetime nor an access
/// list.
#[derive(Clone, Copy, Debug, Default)]
struct PackedStat {
    created_revision: u64,
    modified_revision: u64,
    /// Time of creation in the high bits. The lowest [`VERSION_HALF_BITS`] bits contain the low
    /// half of the version.
    created_at: u64,
    /// Time of the last change in the high bits. The lowest [`VERSION_HALF_BITS`] bits contain the
    /// high half of the version.
    modified_at: u64,
}

/// Number of bits in each half of a packed version. The halves are stored in the low bits of
/// the creation time and the modification time.
const VERSION_HALF_BITS: u32 = 16;

impl PackedStat {
    fn new(stat: &Stat) -> Option<Self> {
        if stat.flags() != 0 || stat.version >> (2 * VERSION_HALF_BITS) != 0 {
            return None;
        }
        let pack_time = |time: WallTime, half| {
            pack_bits(time.as_millis(), half & ((1 << VERSION_HALF_BITS) - 1), VERSION_HALF_BITS)
        };
        Some(Self {
            created_revision: stat.created.get(),
            modified_revision: stat.modified.get(),
            created_at: pack_time(stat.created_at, stat.version)?,
            modified_at: pack_time(stat.modified_at, stat.version >> VERSION_HALF_BITS)?,
        })
    }

    fn unpack(self) -> Stat {
        let (created_at, low) = unpack_bits(self.created_at, VERSION_HALF_BITS);
        let (modified_at, high) = unpack_bits(self.modified_at, VERSION_HALF_BITS);
        Stat {
            created: Revision::new(self.created_revision),
            modified: Revision::new(self.modified_revision),
            created_at: WallTime::from_millis(created_at),
            modified_at: WallTime::from_millis(modified_at),
            version: high << VERSION_HALF_BITS | low,
            ..Stat::default()
        }
    }
}

/// Packs two numbers into one word. `low` takes the lowest `bits` bits. `None` if a number does not
/// fit.
fn pack_bits(high: u64, low: u64, bits: u32) -> Option<u64> {
    let fits = high >> (u64::BITS - bits) == 0 && low >> bits == 0;
    fits.then_some(high << bits | low)
}

/// Reverses [`pack_bits`].
fn unpack_bits(word: u64, bits: u32) -> (u64, u64) {
    (word >> bits, word & ((1 << bits) - 1))
}

impl Node {
    pub(crate) fn new(key: &str, value: &[u8], stat: Stat) -> Self {
        Self::with_private_stat(key.as_bytes(), value, stat, PrivateStat::default())
    }

    pub(crate) fn with_private_stat(
        key: &[u8],
        value: &[u8],
        stat: Stat,
        private: PrivateStat,
    ) -> Self {
        Self::with_digest(digest(key, value, &stat).plus(private.digest(key)), value, stat, private)
    }

    fn with_digest(digest: Digest, value: &[u8], stat: Stat, private: PrivateStat) -> Self {
        let may_be_compact =
            value.len() <= MAX_INLINE_VALUE_BYTES && private == PrivateStat::default();
        match PackedStat::new(&stat).filter(|_| may_be_compact) {
            Some(stat) => {
                let mut bytes = Vec::with_capacity(HEADER_BYTES + value.len());
                bytes.extend_from_slice(&CompactHeader { digest, stat }.to_bytes());
                bytes.extend_from_slice(value);
                Self::Compact(bytes.into())
            }
            None => Self::Full(Box::new(FullNode { digest, stat, private, value: value.into() })),
        }
    }

    pub(crate) fn value(&self) -> &[u8] {
        match self {
            Self::Compact(bytes) => split_compact(bytes).1,
            Self::Full(full) => &full.value,
        }
    }

    /// Loads the stat and a short value into the processor's cache.
    pub(super) fn prefetch(&self) {
        const CACHE_LINE_BYTES: usize = 64;
        match self {
            Self::Compact(bytes) => {
                let loads = [bytes.first(), bytes.get(CACHE_LINE_BYTES), bytes.last()];
                black_box(loads.map(Option::<&u8>::copied));
            }
            Self::Full(full) => _ = black_box(full.digest),
        }
    }

    /// Approximate heap memory of the node in bytes, including the allocator's overhead.
    pub(crate) fn heap_bytes(&self) -> usize {
        const ALLOCATOR_OVERHEAD_BYTES: usize = 16;
        match self {
            Self::Compact(bytes) => ALLOCATOR_OVERHEAD_BYTES + bytes.len(),
            Self::Full(full) => {
                3 * ALLOCATOR_OVERHEAD_BYTES + size_of::<FullNode>() + full.value.len()
            }
        }
    }

    /// Returns the value for a response. Small values are copied, larger ones are shared.
    pub(crate) fn payload(&self) -> Payload {
        match self {
            Self::Compact(bytes) => split_compact(bytes).1.into(),
            Self::Full(full) => full.value.clone().into(),
        }
    }

    pub(crate) fn stat(&self) -> Stat {
        match self {
            Self::Compact(bytes) => split_compact(bytes).0.stat.unpack(),
            Self::Full(full) => full.stat,
        }
    }

    pub(crate) fn private_stat(&self) -> PrivateStat {
        match self {
            Self::Compact(_) => PrivateStat::default(),
            Self::Full(full) => full.private,
        }
    }

    #[inline]
    pub(crate) fn revisions(&self) -> NodeRevisions {
        let stat = self.stat();
        let last_change = stat.last_change().max(self.private_stat().acl_changed);
        NodeRevisions { created: stat.created, last_change }
    }

    /// True if `world:anyone` may read the node.
    pub(crate) fn is_public(&self) -> bool {
        self.has_open_acl() || Permissions::is_public(self.stat().access.list)
    }

    /// Unlike [`Self::stat`], does not load a compact node into the cache.
    pub(super) fn has_children(&self) -> bool {
        matches!(self, Self::Full(full) if full.stat.children > 0)
    }

    pub(super) fn has_open_acl(&self) -> bool {
        match self {
            Self::Compact(_) => true,
            Self::Full(full) => full.stat.access.list == OPEN_ACL_ID,
        }
    }

    /// The node's contribution to the tree's digest.
    pub(crate) fn digest(&self) -> Digest {
        match self {
            Self::Compact(bytes) => split_compact(bytes).0.digest,
            Self::Full(full) => full.digest,
        }
    }

    pub(crate) fn set(&mut self, key: &[u8], value: &[u8], stat: Stat) {
        let digest = digest(key, value, &stat);
        if let Self::Compact(bytes) = self
            && let Some((header, old)) = bytes.split_first_chunk_mut()
            && old.len() == value.len()
            && let Some(stat) = PackedStat::new(&stat)
        {
            *header = CompactHeader { digest, stat }.to_bytes();
            old.copy_from_slice(value);
        } else {
            let private = self.private_stat();
            *self = Self::with_digest(digest.plus(private.digest(key)), value, stat, private);
        }
    }

    /// Replaces the stat. Does not read or copy a large value.
    pub(crate) fn set_stat(&mut self, key: &[u8], stat: Stat) {
        let digest_without_stat = self.digest().minus(stat_digest(key, &self.stat()));
        let digest = digest_without_stat.plus(stat_digest(key, &stat));
        match self {
            Self::Compact(bytes) => match PackedStat::new(&stat).zip(bytes.split_first_chunk_mut())
            {
                Some((stat, (header, _))) => *header = CompactHeader { digest, stat }.to_bytes(),
                None => {
                    *self = Self::with_digest(digest, self.value(), stat, PrivateStat::default())
                }
            },
            Self::Full(full) => {
                full.digest = digest;
                full.stat = stat;
            }
        }
    }

    /// Records that the ACL was set at this revision. Does not read or copy a large value.
    pub(super) fn set_acl_changed(&mut self, key: &[u8], acl_changed: Revision) {
        let before = self.private_stat();
        let private = PrivateStat { acl_changed, ..before };
        let digest = self.digest().minus(before.digest(key)).plus(private.digest(key));
        match self {
            Self::Compact(_) => {
                *self = Self::with_digest(digest, self.value(), self.stat(), private)
            }
            Self::Full(full) => {
                full.digest = digest;
                full.private = private;
            }
        }
    }

    /// Encodes the node: format, flags, stat, value.
    pub(crate) fn encode(&self) -> Payload {
        if self.value().len() > MAX_INLINE_VALUE_BYTES {
            let mut head = Vec::with_capacity(TYPICAL_HEAD_BYTES);
            self.encode_head(&mut head);
            return Payload::concat(&head, self.value());
        }
        let mut bytes = Vec::with_capacity(TYPICAL_HEAD_BYTES + self.value().len());
        self.encode_into(&mut bytes);
        bytes.into()
    }

    /// Like [`Node::encode`], but appends to `out`.
    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        self.encode_head(out);
        out.extend_from_slice(self.value());
    }

    /// Appends the part of the encoding that precedes the value.
    #[inline]
    fn encode_head(&self, out: &mut Vec<u8>) {
        out.push(FORMAT_VERSION);
        let flags_index = out.len();
        put_stat(out, &self.stat());
        let private = self.private_stat();
        if let Some(flags) = out.get_mut(flags_index) {
            *flags |= private.flags();
        }
        if private.acl_changed != Revision::ZERO {
            put_varint(out, private.acl_changed.get());
        }
    }

    pub(crate) fn decode(key: &str, bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader(bytes);
        let format = reader.byte()?;
        if format != FORMAT_VERSION {
            return Err(DecodeError::Format(format));
        }
        let flags = reader.byte()?;
        let private_flags = flags & (FLAG_ACL_CHANGED | FLAG_ZOOKEEPER_CONTAINER);
        let stat = read_stat_fields(&mut reader, flags & !private_flags)?;
        let private = PrivateStat {
            acl_changed: if flags & FLAG_ACL_CHANGED != 0 {
                reader.revision()?
            } else {
                Revision::ZERO
            },
            is_zookeeper_container: flags & FLAG_ZOOKEEPER_CONTAINER != 0
                && matches!(stat.owner, Owner::Container { .. }),
        };
        if private.flags() != private_flags {
            return Err(DecodeError::Kind(flags));
        }
        if reader.0.len() > MAX_LARGE_VALUE_BYTES {
            return Err(DecodeError::ValueTooLarge(reader.0.len()));
        }
        if stat.null && !reader.0.is_empty() {
            return Err(DecodeError::Trailing);
        }
        Ok(Self::with_private_stat(key.as_bytes(), reader.0, stat, private))
    }
}

/// Approximate memory usage of a node in bytes: its entry in the map, and its data on the heap.
pub(crate) fn element_bytes(key: &Key, node: &Node) -> usize {
    /// Size of a map entry in bytes, including unused space in the map's B-tree nodes.
    const MAP_ENTRY_BYTES: usize = 64;
    MAP_ENTRY_BYTES + key.heap_bytes() + node.heap_bytes()
}

impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        let metadata = |node: &Self| (node.stat(), node.private_stat(), node.digest());
        self.value() == other.value() && metadata(self) == metadata(other)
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
fn stat_digest(key: &[u8], stat: &Stat) -> Digest {
    if key.is_empty() && *stat == Stat::default() {
        return Digest::ZERO;
    }
    let digester = Digester::after(Digest::ZERO).number(2).bytes(key);
    stat.encoded_fields().fold(digester.number(stat.flags().into()), Digester::number).finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::AclRef;
    use alloc::vec;
    use proptest::prelude::*;
    use zabkeeper_core::types::{EntryMeta, SessionId};

    fn entry_meta(revision: u64, millis: u64) -> EntryMeta {
        EntryMeta { revision: Revision::new(revision), time: WallTime::from_millis(millis) }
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
            access: AclRef { list: 12, version: 13 },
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
    fn both_encoders_agree_on_a_large_value() {
        let node = Node::new("a", &[7; MAX_INLINE_VALUE_BYTES + 1], Stat::default());
        let mut out = Vec::new();
        node.encode_into(&mut out);
        assert_eq!(node.encode().as_slice(), out);
    }

    #[test]
    fn encode_into_leaves_earlier_bytes_unchanged() {
        let mut node = Node::new("a", b"x", Stat::for_new_node(entry_meta(1, 7)));
        node.set_acl_changed(b"a", Revision::new(2));
        let mut out = vec![0; 3];
        node.encode_into(&mut out);
        assert_eq!(out, [&[0; 3], node.encode().as_slice()].concat());
    }

    #[test]
    fn leaves_use_the_compact_form() {
        assert_eq!(size_of::<Node>(), 16);
        let fresh = Stat::for_new_node(entry_meta(1, 7));
        let updated = fresh.after_set(entry_meta(9, 8));
        let is_compact = |stat| matches!(Node::new("a", b"", stat), Node::Compact(_));
        assert!(is_compact(fresh) && is_compact(updated));
        assert!(!is_compact(updated.with_child_count(Revision::new(10), 1)));
    }

    #[test]
    fn every_stat_round_trips() {
        let fresh = Stat::for_new_node(entry_meta(1, 7));
        let last = Revision::new(u64::MAX);
        let changed = [Stat { created: last, modified: last, ..fresh }];
        let versions =
            [u64::from(u32::MAX), 1 << 32, u64::MAX].map(|v| Stat { version: v, ..fresh });
        let mut node = Node::new("a", b"x", fresh);
        let max_packed_time = WallTime::from_millis((1 << 48) - 1);
        let unpackable_time = WallTime::from_millis(1 << 48);
        let times = [max_packed_time, unpackable_time].map(|time| Stat {
            created_at: time,
            modified_at: time,
            ..fresh
        });
        for stat in changed
            .into_iter()
            .chain(versions)
            .chain(times)
            .chain([fresh.with_child_count(last, 3), fresh])
        {
            node.set_stat(b"a", stat);
            assert_eq!(node.stat(), stat);
            assert_eq!(node, Node::new("a", b"x", stat));
        }
    }

    #[test]
    fn returned_payload_is_unaffected_by_later_updates() {
        let stat = Stat::for_new_node(entry_meta(1, 7));
        let values = [
            b"old".to_vec(),
            vec![1; MAX_INLINE_VALUE_BYTES],
            vec![2; MAX_INLINE_VALUE_BYTES + 1],
            vec![3; MAX_INLINE_VALUE_BYTES + 1],
        ];
        let others = values.clone();
        for (before, after) in values.iter().flat_map(|a| others.iter().map(move |b| (a, b))) {
            let mut node = Node::new("a", before, stat);
            let response = node.payload();
            node.set(b"a", after, stat.after_set(entry_meta(2, 8)));
            assert_eq!((response.as_slice(), node.value()), (&**before, &**after));
            node.set_stat(b"a", stat);
            assert_eq!(node, Node::new("a", after, stat));
        }
    }

    #[test]
    fn small_values_are_overwritten_in_place() {
        let stat = Stat::for_new_node(entry_meta(1, 7));
        let mut node = Node::new("a", b"old", stat);
        let address = node.value().as_ptr();
        node.set(b"a", b"new", stat);
        assert_eq!((node.value(), node.value().as_ptr()), (b"new".as_slice(), address));
        let large = Node::new("a", &[1; MAX_INLINE_VALUE_BYTES + 1], stat);
        assert_eq!(large.payload().as_ptr(), large.payload().as_ptr());
    }

    proptest! {
        #[test]
        fn decode_accepts_only_canonical_nodes(
            bytes in prop::collection::vec(0..3u8, 0..16),
        ) {
            let bytes: Vec<u8> = core::iter::once(FORMAT_VERSION).chain(bytes).collect();
            if let Ok(node) = Node::decode("a", &bytes) {
                prop_assert_eq!(node.encode(), bytes.into());
            }
        }
    }
}
