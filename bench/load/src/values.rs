//! The values that a load writes. They differ, so that no deduplication saves work.

use crate::driver::XorShiftRng;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use zabkeeper_core::types::Payload;

const MAX_POOL_VALUES: u32 = 4096;
/// More than the window of any usual compressor.
const MAX_POOL_BYTES: u32 = 20_000_000;

/// What the values consist of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueContent {
    /// Bytes that cannot be compressed.
    Random,
    /// Pieces of JSON that describes the replicas of a search cluster, like Solr's `state.json`.
    Json,
}

impl ValueContent {
    /// Creates the same `len` bytes in each run.
    fn generate(self, len: usize) -> Vec<u8> {
        let mut rng = XorShiftRng::new();
        match self {
            Self::Random => (0..len).map(|_| rng.below(256).to_le_bytes()[0]).collect(),
            Self::Json => {
                let replicas = (0..).flat_map(|number| replica_json(number, &mut rng).into_bytes());
                replicas.take(len).collect()
            }
        }
    }
}

fn replica_json(number: u32, rng: &mut XorShiftRng) -> String {
    let (shard, is_leader) = (number / 3, number.is_multiple_of(3));
    let (id, host) = (rng.below(100_000), rng.below(200));
    let state = if rng.below(20) == 0 { "recovering" } else { "active" };
    format!(
        r#"  "core_node{id}": {{"core": "products_shard{shard}_replica_n{number}", "node_name": "solr-{host}.example.org:8983_solr", "base_url": "https://solr-{host}.example.org:8983/solr", "state": "{state}", "type": "NRT", "leader": "{is_leader}"}},
"#
    )
}

/// Cuts values of one size out of a longer run of bytes. Clones continue the same sequence.
#[derive(Clone, Debug)]
pub struct ValuePool {
    bytes: Payload,
    value_bytes: usize,
    offset: Arc<AtomicUsize>,
}

impl ValuePool {
    /// Creates the same sequence in each run.
    pub fn new(value_bytes: u32, content: ValueContent) -> Self {
        let pool_bytes = value_bytes.saturating_mul(MAX_POOL_VALUES).min(MAX_POOL_BYTES);
        // With one more byte, each pass over the pool cuts it at other places.
        let bytes = content.generate((pool_bytes + 1 + value_bytes) as usize).into();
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
        let pool = ValuePool::new(16, ValueContent::Random);
        let clone = pool.clone();
        let values = (0..10_000).flat_map(|_| [pool.next_payload(), clone.next_value().into()]);
        let values: BTreeSet<Payload> = values.collect();
        assert_eq!(values.len(), 20_000);
        assert!(values.iter().all(|value| value.len() == 16));
        assert!(ValuePool::new(0, ValueContent::Json).next_payload().is_empty());
    }

    #[test]
    fn json_values_have_the_requested_size_and_whole_lines_are_valid() {
        let pool = ValuePool::new(1000, ValueContent::Json);
        let [first, second] = [(); 2].map(|()| str::from_utf8(pool.next_value()).unwrap());
        assert!(first != second && [first.len(), second.len()] == [1000; 2]);
        let object = format!("{{{}}}", first.rsplit_once(",\n").unwrap().0);
        assert!(serde_json::from_str::<serde_json::Value>(&object).is_ok(), "{object}");
    }
}
