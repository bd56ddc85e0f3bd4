//! Names that end with a generated number, for example for jobs in a queue.
//!
//! The next number is the number of children that the parent has ever had. In the parent's stat,
//! `children_version` is the number of additions plus the number of deletions, and `children` is
//! the number of additions minus the number of deletions. So the mean of both is the number of
//! additions.

use super::path::Path;
use super::stat::{CommandError, Stat};
use super::tree::Tree;
use crate::words::{Moment, Version};
use alloc::format;
use alloc::string::String;
use core::ops::{Bound, RangeInclusive};

/// First feature level at which a generated number is higher than the numbers in existing names
/// with the same prefix. At lower levels, a number that is generated after a backup was restored
/// can be lower than the existing ones, or equal to one of them.
const AFTER_EXISTING: Version = Version::new(2);

/// The search for the highest number considers only numbers with 10 to 18 digits. Otherwise, a
/// client could use up all 64-bit numbers by creating a single key with a very high number.
const DIGITS: RangeInclusive<usize> = 10..=18;

/// A command stops searching for the highest number after it has examined this many names without a
/// suitable number. All searches in a transaction share this limit.
const MISFITS: usize = 1_000;

/// Number of children that a node has ever had.
fn children_ever(stat: &Stat) -> u64 {
    stat.children_version.midpoint(stat.children)
}

impl Tree {
    /// Path of the next numbered child.
    pub(super) fn next_child(
        &mut self,
        at: Moment,
        above: &Path,
        prefix: &str,
    ) -> Result<Path, CommandError> {
        let parent = above.key();
        let stat = self.nodes.get(&parent).map(|node| node.stat()).unwrap_or_default();
        assert!(stat.counts_children(), "children were added or deleted and not counted");
        let mut number = children_ever(&stat);
        let mut misfits = self.misfits;
        let highest = self.highest_number(&parent, prefix, &mut misfits);
        self.effort += (misfits - self.misfits).max(1);
        self.misfits = misfits;
        if let Some(highest) = highest
            && highest >= number
        {
            // Changes the parent's stat as if `skipped` more children had been added and deleted.
            // So the numbers up to `highest` are never generated, even after the children with
            // these numbers are deleted.
            let skipped = highest + 1 - number;
            number += skipped;
            let children_version = stat.children_version.saturating_add(2 * skipped);
            self.restat(&parent, Stat { children_version, children_changed: at.revision, ..stat });
        }
        planted!(NumberByPresent: number = stat.children);
        above.child(&format!("{prefix}{number:010}")).map_err(|_| CommandError::TooLong)
    }

    /// Highest number that follows the prefix in the name of an existing child. Adds the examined
    /// names without a suitable number to `misfits`.
    pub(super) fn highest_number(
        &self,
        parent: &str,
        prefix: &str,
        misfits: &mut usize,
    ) -> Option<u64> {
        if self.level < AFTER_EXISTING {
            return None;
        }
        let mut start = String::from(parent);
        if !parent.is_empty() {
            start.push('\0');
        }
        let name = start.len();
        start.push_str(prefix);
        let digits = start.len();
        // `:` is the character after `9`, so the range contains all names in which a digit follows
        // the prefix.
        let mut end = format!("{start}:");
        start.push('0');
        loop {
            let bounds = (Bound::Included(start.as_bytes()), Bound::Excluded(end.as_bytes()));
            let (last, _) = self.nodes.range::<[u8], _>(bounds).next_back()?;
            let child = last.get(name..)?.find('\0').map_or(last.len(), |length| name + length);
            let child = last.get(..child)?;
            let number = child.get(digits..)?;
            if DIGITS.contains(&number.len()) && number.bytes().all(|it| it.is_ascii_digit()) {
                return number.parse().ok();
            }
            *misfits += 1;
            if *misfits >= MISFITS {
                return None;
            }
            // In a generated name, only digits follow the prefix. So after the name `job-12x`, for
            // example, the search skips all names in which `job-12` is followed by a character that
            // sorts after the digits. After `job-12-`, it skips those in which this character sorts
            // before the digits.
            let same = number.bytes().take_while(u8::is_ascii_digit).count();
            end = child.get(..digits + same)?.into();
            match number.as_bytes().get(same) {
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
