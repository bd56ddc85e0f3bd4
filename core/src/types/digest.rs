//! A 64-bit digest for the log's hash chain and for the application's state. It detects errors such
//! as missing entries, flipped bits and diverging replicas, but not deliberate forgery. The
//! algorithm must never change, because digests are stored on disk.

use core::fmt;

/// A 64-bit digest. Not cryptographic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Digest(u64);

impl Digest {
    /// The digest of an empty log, and of an empty state.
    pub const ZERO: Self = Self(0);

    /// Creates a digest from its number, for example after reading it from disk.
    pub const fn new(raw: u64) -> Self {
        Self(raw)
    }

    /// The digest as a number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Adds an element to the digest of a set. The order of elements does not matter.
    /// [`Digest::minus`] removes an element.
    #[must_use]
    pub const fn plus(self, element: Self) -> Self {
        Self(self.0.wrapping_add(element.0))
    }

    /// Removes an element from the digest of a set.
    #[must_use]
    pub const fn minus(self, element: Self) -> Self {
        Self(self.0.wrapping_sub(element.0))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

const MIX_SEED: u64 = 0xa076_1d64_78bd_642f;
const MIX_CONSTANT: u64 = 0xe703_7ed1_a0b4_28db;

/// The start values of the four independent lanes in which long byte strings are digested.
const LANE_SEEDS: [u64; 4] = [
    MIX_SEED,
    MIX_CONSTANT,
    MIX_SEED.rotate_left(29) ^ MIX_CONSTANT.rotate_left(7),
    MIX_CONSTANT.rotate_left(43) ^ MIX_SEED,
];
/// The number of bytes that one lane digests at a time.
const CHUNK_BYTES: usize = 16;

/// Digests a sequence of fields. The length of each byte string is included, so that `ab`, `c` and
/// `a`, `bc` have different digests.
#[derive(Clone, Debug)]
pub struct Digester(u64);

impl Digester {
    /// Starts from an earlier digest, so that the result also covers everything that the earlier
    /// digest covers.
    pub const fn after(previous: Digest) -> Self {
        Self(previous.0)
    }

    /// Adds a number.
    #[must_use]
    pub const fn number(self, value: u64) -> Self {
        Self(fold_multiply(self.0 ^ MIX_SEED, value ^ MIX_CONSTANT))
    }

    /// Adds a byte string. Long strings are digested in four independent lanes, which the processor
    /// can compute in parallel.
    #[must_use]
    pub fn bytes(self, bytes: &[u8]) -> Self {
        let mut state = self.number(bytes.len() as u64);
        let (blocks, rest) = bytes.as_chunks::<{ CHUNK_BYTES * LANE_SEEDS.len() }>();
        if !blocks.is_empty() {
            let mut lanes = LANE_SEEDS;
            for block in blocks {
                for (lane, chunk) in lanes.iter_mut().zip(block.as_chunks::<CHUNK_BYTES>().0) {
                    *lane = mix_chunk(*lane, chunk);
                }
            }
            state = lanes.into_iter().fold(state, Self::number);
        }
        let (chunks, rest) = rest.as_chunks::<CHUNK_BYTES>();
        let raw = chunks.iter().fold(state.0, |raw, chunk| mix_chunk(raw ^ MIX_SEED, chunk));
        let mut padded_tail = [0; CHUNK_BYTES];
        if let Some(head) = padded_tail.get_mut(..rest.len()) {
            head.copy_from_slice(rest);
        }
        Self(mix_chunk(raw ^ MIX_SEED, &padded_tail))
    }

    /// Returns the digest of all added fields.
    pub const fn finish(self) -> Digest {
        Digest(fold_multiply(self.0, MIX_CONSTANT))
    }
}

/// Adds 16 bytes to a digest state.
fn mix_chunk(state: u64, chunk: &[u8; CHUNK_BYTES]) -> u64 {
    let raw = u128::from_le_bytes(*chunk);
    fold_multiply(state ^ (raw as u64), (raw >> 64) as u64 ^ MIX_CONSTANT)
}

/// Multiplies two numbers, and combines the halves of the 128-bit product.
const fn fold_multiply(a: u64, b: u64) -> u64 {
    let product = (a as u128).wrapping_mul(b as u128);
    // If one factor is zero, so is the product, whatever the other factor is. The last operand of
    // the XOR makes the result depend on both factors.
    (product as u64) ^ ((product >> 64) as u64) ^ a.rotate_left(32).wrapping_add(b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_depends_on_every_bit_and_field_boundary() {
        let digest_of = |parts: &[&[u8]]| {
            parts
                .iter()
                .fold(Digester::after(Digest::ZERO), |digester, part| digester.bytes(part))
                .finish()
        };
        assert_ne!(digest_of(&[b"ab", b"c"]), digest_of(&[b"a", b"bc"]));
        assert_ne!(digest_of(&[b"a"]), digest_of(&[b"a\0"]));
        assert_ne!(digest_of(&[b""]), digest_of(&[b"", b""]));
        assert_ne!(digest_of(&[]), digest_of(&[b""]));
        for bit in 0..64 {
            let flipped = Digester::after(Digest::ZERO).number(1 << bit).finish();
            assert_ne!(flipped, Digester::after(Digest::ZERO).number(0).finish());
        }
    }

    #[test]
    fn digest_of_long_input_depends_on_every_bit_and_length() {
        let digest_of = |bytes: &[u8]| Digester::after(Digest::ZERO).bytes(bytes).finish();
        let zeros = [0; 200];
        let mut seen: alloc::collections::BTreeSet<Digest> =
            (0..=zeros.len()).map(|length| digest_of(&zeros[..length])).collect();
        for bit in 0..zeros.len() * 8 {
            let mut flipped = zeros;
            flipped[bit / 8] |= 1 << (bit % 8);
            seen.insert(digest_of(&flipped));
        }
        assert_eq!(seen.len(), zeros.len() + 1 + zeros.len() * 8);
    }

    #[test]
    fn digest_matches_recorded_values() {
        // The journal contains digests. If this test fails, the journal's format has changed.
        let digest = Digester::after(Digest::ZERO).number(7).bytes(b"metadata store").finish();
        assert_eq!(alloc::format!("{digest}"), "733582996db22be0");
        let long: alloc::vec::Vec<u8> = (0..200).collect();
        let digest = Digester::after(digest).bytes(&long).finish();
        assert_eq!(alloc::format!("{digest}"), "a44193a653fac7fa");
    }

    #[test]
    fn set_digest_is_independent_of_order() {
        let a = Digest::new(u64::MAX);
        let b = Digest::new(17);
        assert_eq!(Digest::ZERO.plus(a).plus(b), Digest::ZERO.plus(b).plus(a));
        assert_eq!(Digest::ZERO.plus(a).plus(b).minus(a), b);
    }
}
