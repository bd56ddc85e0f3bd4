//! The paths of the keys that a load uses.

use std::sync::LazyLock;

/// The parent of all keys.
pub const ROOT_PATH: &str = "/bench";
/// Number of keys under each parent of [`KeySpace::Grouped`].
pub const KEYS_PER_GROUP: u32 = 100;
/// Number of keys that an [`Op::Multi`](crate::Op::Multi) sets.
pub(crate) const KEYS_PER_MULTI: u32 = 10;
/// The key that an [`Op::WatchedWrite`](crate::Op::WatchedWrite) sets.
pub(crate) const WATCHED_KEY: u32 = 0;
/// Spreads consecutive numbers over a range, because it shares no factor with the range's size.
const SCATTER_PRIME: u64 = 2_654_435_761;

/// Saves a system call for each request.
static PROCESS_ID: LazyLock<u32> = LazyLock::new(std::process::id);

/// How the keys of a load are arranged in the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySpace {
    /// All keys are children of the root: `/bench/4217`.
    Flat {
        /// Number of keys.
        key_count: u32,
    },
    /// Each group has [`KEYS_PER_GROUP`] keys under a parent of its own: `/bench/00042/00004217`.
    Grouped {
        /// Number of groups.
        group_count: u32,
    },
}

impl KeySpace {
    /// Number of keys, without their parents.
    pub fn key_count(self) -> u32 {
        match self {
            Self::Flat { key_count } => key_count,
            Self::Grouped { group_count } => group_count.saturating_mul(KEYS_PER_GROUP),
        }
    }

    pub(crate) fn path(self, key: u32) -> String {
        match self {
            Self::Flat { .. } => format!("{ROOT_PATH}/{key}"),
            Self::Grouped { .. } => format!("{ROOT_PATH}/{:05}/{key:08}", key / KEYS_PER_GROUP),
        }
    }

    pub(crate) fn parent_path(self, key: u32) -> String {
        match self {
            Self::Flat { .. } => ROOT_PATH.to_owned(),
            Self::Grouped { .. } => format!("{ROOT_PATH}/{:05}", key / KEYS_PER_GROUP),
        }
    }

    /// Number of keys under each parent.
    pub(crate) fn sibling_count(self) -> usize {
        match self {
            Self::Flat { key_count } => key_count as usize,
            Self::Grouped { .. } => KEYS_PER_GROUP as usize,
        }
    }

    /// The path of an additional key. It contains the id of this process, so that keys which an
    /// interrupted run has left behind cause no errors.
    pub(crate) fn inserted_path(self, number: u32) -> String {
        format!("{}/new-{}-{number}", self.parent_path(self.scatter(number)), *PROCESS_ID)
    }

    /// The keys of the multi with this number.
    pub(crate) fn multi_keys(self, number: u32) -> impl Iterator<Item = u32> {
        (0..KEYS_PER_MULTI).map(move |offset| self.scatter(number.wrapping_add(offset)))
    }

    fn scatter(self, number: u32) -> u32 {
        let key = u64::from(number) * SCATTER_PRIME % u64::from(self.key_count().max(1));
        u32::try_from(key).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const GROUPED: KeySpace = KeySpace::Grouped { group_count: 100 };

    #[test]
    fn a_key_is_a_child_of_its_group() {
        assert_eq!(GROUPED.path(4217), "/bench/00042/00004217");
        assert_eq!(GROUPED.parent_path(4217), "/bench/00042");
        assert_eq!(KeySpace::Flat { key_count: 9 }.path(7), "/bench/7");
    }

    #[test]
    fn a_multi_sets_existing_keys_in_different_groups() {
        for number in [0, 4217, 9999] {
            let groups: BTreeSet<_> =
                GROUPED.multi_keys(number).map(|key| key / KEYS_PER_GROUP).collect();
            assert_eq!(groups.len(), 10);
            assert!(groups.iter().all(|group| *group < 100), "{groups:?}");
        }
    }
}
