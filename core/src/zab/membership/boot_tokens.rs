//! Detection of old copies of a disk.
//!
//! At each start, a node chooses a random number, its *boot token*, and writes it to disk before it
//! sends anything. An established leader records the current boot token of each voter in the log.
//!
//! A node presents the boot tokens on its disk to its peers. If a peer's log records a later boot
//! token, the disk is an old copy, which may lack promises and acknowledged entries.
//! `docs/internals/decisions/0004-a-disk-proves-itself.md` has the full argument.

use crate::types::{BootToken, Txid};
use alloc::vec::Vec;

/// A boot token of a node, as recorded by a log entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct RecordedToken {
    /// The log entry that records the boot token.
    pub at: Txid,
    /// The boot token.
    pub life: BootToken,
}

/// The boot tokens of a disk: the last one that is known to be in the log, and the later ones that
/// may be in the log, too.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct BootTokens {
    /// The last boot token of this disk that was known to be in the log when the node last started.
    /// `None` if no boot token of this disk was known to be in the log.
    pub recorded: Option<RecordedToken>,
    /// The boot tokens after `recorded`, oldest first. The logs of other nodes may contain some of
    /// them. The last element is the current boot token.
    pub drawn: Vec<BootToken>,
}

impl BootTokens {
    /// The maximum length of [`BootTokens::drawn`]. If there are more boot tokens, the oldest are
    /// dropped. A valid disk may then be rejected, but an old copy is never accepted.
    pub const MAX_RECENT: usize = 1024;

    /// The boot tokens of a disk that was just initialised.
    pub fn first(token: BootToken) -> Self {
        Self { recorded: None, drawn: alloc::vec![token] }
    }

    /// The token of the latest start of the node. `None` before the first start.
    pub fn current(&self) -> Option<BootToken> {
        self.drawn.last().copied()
    }

    /// Returns the boot tokens of this disk after the node has started again and chosen
    /// `token`. `recorded` is the last boot token of this disk that is known to be in the log.
    ///
    /// `has_entered_epoch` is false if the node entered no epoch since its previous start. In that
    /// case no leader has recorded the previous boot token, so it is dropped.
    #[must_use]
    pub fn after_boot(
        &self,
        recorded: Option<RecordedToken>,
        has_entered_epoch: bool,
        token: BootToken,
    ) -> Self {
        let mut next = self.clone();
        if !has_entered_epoch {
            next.drawn.pop();
        }
        let index_of =
            |known: &RecordedToken| next.drawn.iter().position(|recent| *recent == known.life);
        if let Some(upto) = recorded.as_ref().and_then(index_of) {
            next.drawn.drain(..=upto);
            next.recorded = recorded;
        }
        next.drawn.push(token);
        next.drawn.drain(..next.drawn.len().saturating_sub(Self::MAX_RECENT));
        next
    }

    /// Checks the boot tokens that another node presents. Returns false if the disk of that node is
    /// an old copy.
    ///
    /// `known` is the last boot token of that node in this node's log. The disk is not an old copy
    /// if its boot tokens contain `known`, or if [`Self::recorded`] is a later boot token than
    /// `known`.
    pub fn is_consistent_with(&self, known: RecordedToken) -> bool {
        let own_recorded = self.recorded.map(|recorded| recorded.life);
        let has_later_record = self.recorded_at() > Some(known.at);
        has_later_record || own_recorded == Some(known.life) || self.drawn.contains(&known.life)
    }

    fn recorded_at(&self) -> Option<Txid> {
        self.recorded.map(|recorded| recorded.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Epoch;
    use proptest::prelude::*;

    fn token(raw: u64) -> BootToken {
        BootToken::new(raw)
    }

    fn recorded(counter: u64, raw: u64) -> RecordedToken {
        RecordedToken { at: Txid::new(Epoch::new(1), counter).unwrap(), life: token(raw) }
    }

    #[test]
    fn disk_stays_valid_after_many_boots_without_leader() {
        let mut tokens = BootTokens::first(token(1));
        let known = recorded(1, 1);
        // After its first start, the node entered an epoch, but never learned whether that boot
        // token was recorded. After all later starts, it found no leader.
        for start in 2..=101 {
            tokens = tokens.after_boot(None, start == 2, token(start));
        }
        assert!(tokens.is_consistent_with(known));
        assert_eq!(tokens.drawn, [token(1), token(101)], "unrecorded tokens are not kept");
    }

    #[test]
    fn old_copy_is_rejected_once_later_token_is_recorded() {
        let copy = BootTokens::first(token(1));
        let known = recorded(1, 1);
        let later = copy.after_boot(Some(known), true, token(2));
        let restored_copy = copy.after_boot(Some(known), true, token(3));
        assert!(
            later.is_consistent_with(known) && restored_copy.is_consistent_with(known),
            "nobody knows better yet"
        );
        let known = recorded(7, 2);
        assert!(later.is_consistent_with(known));
        assert!(!restored_copy.is_consistent_with(known));
        assert!(!copy.is_consistent_with(known));
    }

    #[test]
    fn boot_tokens_are_consistent_with_older_recorded_token() {
        let first = recorded(1, 1);
        let second = recorded(7, 2);
        let tokens = BootTokens::first(token(1)).after_boot(Some(first), true, token(2));
        let tokens = tokens.after_boot(Some(second), true, token(3));
        assert_eq!(tokens.drawn, [token(3)], "what came before is not needed any more");
        assert!(tokens.is_consistent_with(first) && tokens.is_consistent_with(second));
        assert!(!tokens.is_consistent_with(recorded(8, 9)));
    }

    proptest! {
        /// Simulates a random sequence of node restarts and of log entries that record the node's
        /// current boot token. The node's disk must pass the check against every recorded boot
        /// token. An old copy of the disk must fail the check against every boot token that was
        /// recorded after the copy was made.
        #[test]
        fn healthy_disk_is_consistent_with_every_recorded_token(
            steps in prop::collection::vec((0..4u8, any::<bool>()), 1..60),
        ) {
            let mut tokens = BootTokens::first(token(1));
            let mut next_token = 2;
            let mut has_entered_epoch = false;
            let mut counter = 0;
            let mut records: Vec<RecordedToken> = Vec::new();
            let mut committed: Option<RecordedToken> = None;
            let mut copy: Option<(BootTokens, usize)> = None;
            for (step, is_committed) in steps {
                match step {
                    0 => {
                        copy = Some((tokens.clone(), records.len()));
                        let known = committed.filter(|_| is_committed);
                        tokens = tokens.after_boot(known, has_entered_epoch, token(next_token));
                        next_token += 1;
                        has_entered_epoch = false;
                    }
                    1 => has_entered_epoch = true,
                    _ if has_entered_epoch => {
                        counter += 1;
                        let entry = recorded(counter, tokens.current().unwrap().get());
                        records.push(entry);
                        if is_committed {
                            committed = Some(entry);
                        }
                    }
                    _ => {}
                }
                for known in &records {
                    prop_assert!(tokens.is_consistent_with(*known), "{tokens:?} {known:?}");
                }
            }
            if let Some((copy, records_before_copy)) = copy {
                let copy = copy.after_boot(None, true, token(next_token));
                prop_assert!(records.iter().skip(records_before_copy).all(|later| !copy.is_consistent_with(*later)));
            }
        }
    }
}
