//! Random choices drawn from a seed. The calculations use only integers, so that every machine
//! draws the same values.

use zabkeeper_core::types::Rng;

/// Purposes of random choices. Each purpose has its own stream of random numbers, derived from the
/// seed. If a fault is removed from a plan, the choices for other purposes therefore stay the same,
/// which makes shrinking possible.
#[derive(Clone, Copy, Debug)]
#[repr(u64)]
pub enum RngStream {
    /// Options of the run.
    Options = 1,
    /// Planned faults.
    Faults,
    /// Requests from clients.
    Workload,
    /// Fate of each message, such as its delay or loss.
    Network,
    /// Duration of each flush, and the data that survives a crash.
    Disk,
    /// Random seed that each process receives when it starts.
    Boot,
    /// Clock drift and late timers.
    Clock,
    /// The quiet period at the end of a run.
    QuietPeriod,
    /// Options and timing of simulated processes that use the production client.
    Clients,
    /// Options of runs with a large state, and the mean times between some kinds of faults.
    Bandwidth,
    /// Misbehaving clients, and the limits that nodes set for clients.
    Service,
    /// Release that a process runs.
    SoftwareRelease,
}

/// Returns the random generator for one purpose.
pub fn stream_rng(seed: u64, stream: RngStream) -> Rng {
    Rng::new(seed).split(stream as u64)
}

/// Convenience methods for the core's random generator.
pub trait RngExt {
    /// A number from `low` up to and including `high`.
    fn between(&mut self, low: u64, high: u64) -> u64;
    /// True with a probability of `ppm` in a million.
    fn chance(&mut self, ppm: u32) -> bool;
    /// Picks a random element of a slice. Panics if the slice is empty.
    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T;
    /// Picks a random index with a probability proportional to its weight. Panics if all weights
    /// are zero.
    fn weighted_index(&mut self, weights: &[u32]) -> usize;
    /// Puts the elements in random order.
    fn shuffle<T>(&mut self, items: &mut [T]);
    /// Returns a random number from `low` to `high`. Its distance from `low` is drawn on a
    /// logarithmic scale, so that each order of magnitude is equally likely.
    fn log_uniform(&mut self, low: u64, high: u64) -> u64;
}

impl RngExt for Rng {
    fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low).saturating_add(1))
    }

    fn chance(&mut self, ppm: u32) -> bool {
        self.below(1_000_000) < u64::from(ppm)
    }

    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }

    fn weighted_index(&mut self, weights: &[u32]) -> usize {
        let total: u64 = weights.iter().map(|w| u64::from(*w)).sum();
        assert!(total > 0, "nothing to choose from");
        let mut remaining = self.below(total);
        for (index, weight) in weights.iter().enumerate() {
            let weight = u64::from(*weight);
            if remaining < weight {
                return index;
            }
            remaining -= weight;
        }
        unreachable!("the draw is below the sum of the weights")
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for end in (1..items.len()).rev() {
            items.swap(end, self.below(end as u64 + 1) as usize);
        }
    }

    fn log_uniform(&mut self, low: u64, high: u64) -> u64 {
        let span = high.saturating_sub(low).max(1);
        let bits = u64::from(64 - span.leading_zeros());
        let top = 1u64 << self.between(0, bits - 1);
        (low + self.between(top / 2, top)).min(high)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_values_stay_in_range() {
        let mut rng = Rng::new(3);
        for _ in 0..1000 {
            assert!((5..=9).contains(&rng.between(5, 9)));
            assert!((5..=900).contains(&rng.log_uniform(5, 900)));
            assert_eq!(rng.weighted_index(&[0, 3, 0]), 1);
        }
        assert!(!rng.chance(0));
        assert!(rng.chance(1_000_000));
    }

    #[test]
    fn streams_of_one_seed_differ() {
        let first = stream_rng(1, RngStream::Network).next_u64();
        assert_ne!(first, stream_rng(1, RngStream::Disk).next_u64());
        assert_ne!(first, stream_rng(2, RngStream::Network).next_u64());
        assert_eq!(first, stream_rng(1, RngStream::Network).next_u64());
    }
}
