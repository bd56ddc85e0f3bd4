//! Random choices for tools that inject faults. The calculations use only integers, so that every
//! machine draws the same values from a seed.

use super::rng::Rng;

/// Distributions on top of [`Rng`].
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

    #[expect(clippy::indexing_slicing, reason = "the index is below the length")]
    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }

    fn weighted_index(&mut self, weights: &[u32]) -> usize {
        let total: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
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
}
