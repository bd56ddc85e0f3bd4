//! The pauses between retries.

use super::types::Config;
use zabkeeper_core::types::{Micros, Rng};

/// Exponential backoff with jitter. See [`Config::backoff_min`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Backoff {
    max_pause: Micros,
}

impl Backoff {
    pub(super) const fn new(config: &Config) -> Self {
        Self { max_pause: config.backoff_min }
    }

    pub(super) fn next_pause(&mut self, config: &Config, rng: &mut Rng) -> Micros {
        let half = self.max_pause.get() / 2;
        self.max_pause = self.max_pause.doubled(config.backoff_max);
        Micros::new(half + rng.below(half + 1))
    }
}
