//! Selects the next request.

use crate::driver::{Op, RequestOutcome, XorShiftRng};

/// Determines which requests the generator sends.
#[derive(Debug)]
pub(crate) enum Workload {
    /// Creates no requests. The generator only waits for answers.
    Idle,
    /// Reads and writes random keys, with a given share of writes.
    Random,
    /// Creates every key once.
    CreateKeys {
        /// The first key whose creation has not been requested yet.
        next_key: u32,
        /// Keys whose creation failed.
        retry_keys: Vec<u32>,
        /// Number of keys created.
        created_count: u32,
    },
}

/// The keys of a load, and the operations on them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestMix {
    pub(crate) key_count: u32,
    /// The share of writes, from 0 to 1. The rest are reads.
    pub(crate) write_share: f64,
    pub(crate) rng: XorShiftRng,
}

impl RequestMix {
    fn random_request(&mut self) -> (Op, u32) {
        let key = self.rng.below(self.key_count);
        let is_write = self.write_share >= 1.0
            || self.write_share > 0.0
                && f64::from(self.rng.below(u32::MAX)) < self.write_share * f64::from(u32::MAX);
        (if is_write { Op::Write } else { Op::Read }, key)
    }
}

impl Workload {
    pub(crate) fn create_keys() -> Self {
        Self::CreateKeys { next_key: 0, retry_keys: Vec::new(), created_count: 0 }
    }

    /// Returns the next request. `None` if there is nothing to request at the moment.
    pub(crate) fn next_request(&mut self, mix: &mut RequestMix) -> Option<(Op, u32)> {
        match self {
            Self::Idle => None,
            Self::Random => Some(mix.random_request()),
            Self::CreateKeys { next_key, retry_keys, .. } => {
                let new_key = (*next_key < mix.key_count).then_some(*next_key);
                let key = retry_keys.pop().or_else(|| {
                    *next_key += u32::from(new_key.is_some());
                    new_key
                })?;
                Some((Op::Create, key))
            }
        }
    }

    /// Records the result of a request for this key.
    pub(crate) fn record_outcome(&mut self, key: u32, outcome: RequestOutcome) {
        if let Self::CreateKeys { retry_keys, created_count, .. } = self {
            match outcome {
                RequestOutcome::Success => *created_count += 1,
                _ => retry_keys.push(key),
            }
        }
    }

    /// Number of keys created. `None` unless the generator is creating the keys.
    pub(crate) fn created_count(&self) -> Option<u32> {
        match self {
            Self::CreateKeys { created_count, .. } => Some(*created_count),
            Self::Idle | Self::Random => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_follow_write_share_and_keys_are_uniform() {
        let mut mix = RequestMix { key_count: 10, write_share: 0.25, rng: XorShiftRng::new() };
        let (mut writes, mut keys) = (0, [0; 10]);
        for _ in 0..10_000 {
            let (op, key) = Workload::Random.next_request(&mut mix).unwrap();
            writes += u32::from(op == Op::Write);
            keys[key as usize] += 1;
        }
        assert!((2_300..2_700).contains(&writes), "{writes}");
        assert!(keys.iter().all(|times| (900..1_100).contains(times)), "{keys:?}");
    }

    #[test]
    fn failed_key_creation_is_retried() {
        let mut mix = RequestMix { key_count: 2, write_share: 1.0, rng: XorShiftRng::new() };
        let mut workload = Workload::create_keys();
        assert_eq!(workload.next_request(&mut mix), Some((Op::Create, 0)));
        assert_eq!(workload.next_request(&mut mix), Some((Op::Create, 1)));
        assert_eq!(workload.next_request(&mut mix), None);
        workload.record_outcome(1, RequestOutcome::Success);
        workload.record_outcome(0, RequestOutcome::Refused);
        assert_eq!(workload.next_request(&mut mix), Some((Op::Create, 0)));
        workload.record_outcome(0, RequestOutcome::Success);
        assert_eq!(workload.created_count(), Some(2));
    }
}
