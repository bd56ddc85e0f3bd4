//! Names that end with a generated number, for example for jobs in a queue.
//!
//! The next number is the number of children that the parent has ever had.

use super::Store;
use crate::api::{CommandError, Path, Stat};
use alloc::format;
use alloc::string::String;
use core::ops::{Bound, RangeInclusive};
use zabkeeper_core::types::{EntryMeta, Version};

/// First feature level at which a generated number is higher than the numbers in existing names
/// with the same prefix. At lower levels, a number that is generated after a backup was restored
/// can be lower than the existing ones, or equal to one of them.
const SUFFIX_SEARCH_FEATURE_LEVEL: Version = Version::new(2);

/// The search for the highest number considers only numbers with 10 to 18 digits. Otherwise, a
/// client could use up all 64-bit numbers by creating a single key with a very high number.
const SUFFIX_DIGIT_RANGE: RangeInclusive<usize> = 10..=18;

/// A command stops searching for the highest number after it has examined this many names without a
/// suitable number. All searches in a transaction share this limit.
const MAX_SUFFIX_SEARCH_SKIPS: usize = 1_000;

impl Store {
    /// Path of the next sequential child.
    pub(super) fn next_sequential_path(
        &mut self,
        meta: EntryMeta,
        parent_path: &Path,
        prefix: &str,
    ) -> Result<Path, CommandError> {
        let parent = parent_path.to_key();
        let stat = self.node(&parent).map(|node| node.stat()).unwrap_or_default();
        assert!(
            stat.has_consistent_child_count(),
            "children were added or deleted and not counted"
        );
        let mut number = stat.children_ever_created();
        let mut skipped_names = self.suffix_search_skip_count;
        let highest = self.highest_suffix(&parent, prefix, &mut skipped_names);
        self.apply_cost_in_nodes += (skipped_names - self.suffix_search_skip_count).max(1);
        self.suffix_search_skip_count = skipped_names;
        if let Some(highest) = highest
            && highest >= number
        {
            // Changes the parent's stat as if `skipped_numbers` more children had been added and
            // deleted. So the numbers up to `highest` are never generated, even after the children
            // with these numbers are deleted.
            let skipped_numbers = highest + 1 - number;
            number += skipped_numbers;
            let children_version = stat.children_version.saturating_add(2 * skipped_numbers);
            let children_changed = meta.revision;
            self.update_stat(&parent, |_, _| {
                Ok(Stat { children_version, children_changed, ..stat })
            })?;
        }
        mutant!(NumberByPresent: number = stat.children);
        sequential_path(parent_path, prefix, number)
    }

    /// The result that [`Self::next_sequential_path`] would have, and the number of names that the
    /// search has examined in vain.
    pub(super) fn peek_sequential_path(
        &self,
        parent_path: &Path,
        prefix: &str,
    ) -> (Result<Path, CommandError>, usize) {
        let parent = parent_path.to_key();
        let count = self.node(&parent).map_or(0, |node| node.stat().children_ever_created());
        let mut skipped_names = self.suffix_search_skip_count;
        let highest = self.highest_suffix(&parent, prefix, &mut skipped_names);
        let number = highest.map_or(count, |highest| count.max(highest + 1));
        (
            sequential_path(parent_path, prefix, number),
            skipped_names - self.suffix_search_skip_count,
        )
    }

    /// Highest number that follows the prefix in the name of an existing child. Adds the examined
    /// names without a suitable number to `skipped_names`.
    pub(super) fn highest_suffix(
        &self,
        parent: &str,
        prefix: &str,
        skipped_names: &mut usize,
    ) -> Option<u64> {
        if self.feature_level < SUFFIX_SEARCH_FEATURE_LEVEL {
            return None;
        }
        let mut start = String::from(parent);
        if !parent.is_empty() {
            start.push('\0');
        }
        let name_start = start.len();
        start.push_str(prefix);
        let suffix_start = start.len();
        // `:` is the character after `9`, so the range contains all names in which a digit follows
        // the prefix.
        let mut end = format!("{start}:");
        start.push('0');
        loop {
            let bounds = (Bound::Included(start.as_bytes()), Bound::Excluded(end.as_bytes()));
            let (last, _) = self.nodes.range::<[u8], _>(bounds).next_back()?;
            let child_end =
                last.get(name_start..)?.find('\0').map_or(last.len(), |length| name_start + length);
            let child = last.get(..child_end)?;
            let suffix = child.get(suffix_start..)?;
            if SUFFIX_DIGIT_RANGE.contains(&suffix.len())
                && suffix.bytes().all(|it| it.is_ascii_digit())
            {
                return suffix.parse().ok();
            }
            *skipped_names += 1;
            if *skipped_names >= MAX_SUFFIX_SEARCH_SKIPS {
                return None;
            }
            // In a generated name, only digits follow the prefix. So after the name `job-12x`, for
            // example, the search skips all names in which `job-12` is followed by a character that
            // sorts after the digits. After `job-12-`, it skips those in which this character sorts
            // before the digits.
            let digit_count = suffix.bytes().take_while(u8::is_ascii_digit).count();
            end = child.get(..suffix_start + digit_count)?.into();
            match suffix.as_bytes().get(digit_count) {
                Some(next) if *next < b'0' => end.push('\u{1}'),
                Some(_) => end.push(':'),
                None => {}
            }
            if end <= start {
                break;
            }
        }
        None
    }
}

fn sequential_path(parent: &Path, prefix: &str, number: u64) -> Result<Path, CommandError> {
    parent.child(&format!("{prefix}{number:010}")).map_err(|_| CommandError::PathTooLong)
}
