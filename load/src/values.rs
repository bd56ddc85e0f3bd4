//! The values that a load writes. They differ, so that no compression or deduplication saves work.

use crate::driver::generate_value;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use zabkeeper_core::types::Payload;

const MAX_POOL_VALUES: u32 = 4096;
/// More than the window of any usual compressor.
const MAX_POOL_BYTES: u32 = 20_000_000;

/// Cuts values of one size out of random bytes. Clones continue the same sequence.
#[derive(Clone, Debug)]
pub struct ValuePool {
    bytes: Payload,
    value_bytes: usize,
    offset: Arc<AtomicUsize>,
}

impl ValuePool {
    /// Creates the same sequence in each run.
    pub fn new(value_bytes: u32) -> Self {
        let pool_bytes = value_bytes.saturating_mul(MAX_POOL_VALUES).min(MAX_POOL_BYTES);
        // With one more byte, each pass over the pool cuts it at other places.
        let bytes = generate_value(pool_bytes + 1 + value_bytes).into();
        Self { bytes, value_bytes: value_bytes as usize, offset: Arc::default() }
    }

    /// The size of each value.
    pub const fn value_bytes(&self) -> usize {
        self.value_bytes
    }

    /// The next value.
    pub fn next_value(&self) -> &[u8] {
        let offset = self.offset.fetch_add(self.value_bytes, Ordering::Relaxed);
        let start = offset % (self.bytes.len() - self.value_bytes);
        &self.bytes[start..][..self.value_bytes]
    }

    /// Like [`Self::next_value`], but shares the memory of the pool.
    pub(crate) fn next_payload(&self) -> Payload {
        let value = self.next_value();
        self.bytes.subslice(value).unwrap_or_else(|| value.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn values_differ_among_clones_and_passes() {
        let pool = ValuePool::new(16);
        let clone = pool.clone();
        let values = (0..10_000).flat_map(|_| [pool.next_payload(), clone.next_value().into()]);
        let values: BTreeSet<Payload> = values.collect();
        assert_eq!(values.len(), 20_000);
        assert!(values.iter().all(|value| value.len() == 16));
        assert!(ValuePool::new(0).next_payload().is_empty());
    }
}
