//! Large values. Each begins with a number, so that they differ.

use std::sync::LazyLock;
use zabkeeper_core::types::Rng;

/// LZ4 finds no repetition at a distance above 64 KiB.
static NOISE: LazyLock<String> = LazyLock::new(|| {
    let mut rng = Rng::new(1);
    (0..70_000).map(|_| char::from(b'a' + rng.below(26) as u8)).collect()
});

/// Letters that a node cannot compress, for tests that must fill a file or a disk.
pub(crate) fn filler(number: usize, bytes: usize) -> String {
    repeat(number, &NOISE, bytes)
}

/// Text that a node compresses to a small part of its size.
pub(crate) fn text(number: usize, bytes: usize) -> String {
    repeat(number, &NOISE[..1000], bytes)
}

fn repeat(number: usize, pattern: &str, bytes: usize) -> String {
    let mut value = number.to_string() + &pattern.repeat(bytes.div_ceil(pattern.len()));
    value.truncate(bytes);
    value
}
