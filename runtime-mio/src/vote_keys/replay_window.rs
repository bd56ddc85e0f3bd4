//! Recognises repeated sequence numbers, but tolerates some reordering.
//!
//! The stamps in votes are not enough. Rejections have none, and a node answers even an old vote,
//! so replayed votes could use up the answers that it may send to their sender.

/// The sequence numbers that have arrived recently.
#[derive(Debug, Default)]
pub(super) struct ReplayWindow {
    highest: u32,
    /// Bit `n` is set if the number `highest - n` has arrived.
    arrived: u64,
}

impl ReplayWindow {
    /// Records a number. Returns false if it has arrived before, or is too old to tell.
    pub(super) fn accept(&mut self, sequence: u32) -> bool {
        if sequence > self.highest {
            self.arrived = self.arrived.checked_shl(sequence - self.highest).unwrap_or(0);
            self.highest = sequence;
        }
        let Some(bit) = 1_u64.checked_shl(self.highest - sequence) else { return false };
        let is_new = self.arrived & bit == 0;
        self.arrived |= bit;
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn accepts_exactly_the_new_numbers_among_the_latest_64(
            base in prop::sample::select(vec![0, u32::MAX - 200]),
            offsets in prop::collection::vec(0..=200_u32, 1..200),
        ) {
            let mut window = ReplayWindow::default();
            let mut seen = BTreeSet::new();
            for sequence in offsets.into_iter().map(|offset| base + offset) {
                let is_new = seen.insert(sequence);
                let is_recent = seen.last().unwrap() - sequence < 64;
                prop_assert_eq!(window.accept(sequence), is_new && is_recent);
            }
        }
    }
}
