//! Protocol versions, and the choice of a version that two nodes share.

use core::fmt;

/// The version of a protocol. Every frame and datagram contains it as one byte.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(u8);

impl Version {
    /// The first version. Messages that negotiate a version always use it.
    pub const FIRST: Self = Self(1);

    /// The version with this number. 0 is not a valid version.
    pub const fn new(raw: u8) -> Self {
        Self(raw)
    }

    /// The number of the version.
    pub const fn get(self) -> u8 {
        self.0
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}", self.0)
    }
}

/// A range of supported protocol versions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct VersionRange {
    oldest: Version,
    newest: Version,
}

impl VersionRange {
    /// All versions from `oldest` to `newest`. `None` if the range is empty or contains 0.
    pub const fn new(oldest: Version, newest: Version) -> Option<Self> {
        if oldest.0 == 0 || oldest.0 > newest.0 { None } else { Some(Self { oldest, newest }) }
    }

    /// All versions up to `newest`.
    pub const fn upto(newest: Version) -> Self {
        Self { oldest: Version::FIRST, newest }
    }

    /// The oldest version in the range.
    pub const fn oldest(self) -> Version {
        self.oldest
    }

    /// The newest version in the range.
    pub const fn newest(self) -> Version {
        self.newest
    }

    /// True if the range contains `version`.
    pub fn contains(self, version: Version) -> bool {
        (self.oldest..=self.newest).contains(&version)
    }

    /// The newest version that both ranges contain, if there is one.
    pub fn common(self, theirs: Self) -> Option<Version> {
        let newest = self.newest.min(theirs.newest);
        (self.contains(newest) && theirs.contains(newest)).then_some(newest)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest == self.newest {
            write!(f, "{}", self.oldest)
        } else {
            write!(f, "{} to {}", self.oldest, self.newest)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn versions(oldest: u8, newest: u8) -> VersionRange {
        VersionRange::new(Version(oldest), Version(newest)).unwrap()
    }

    #[test]
    fn common_returns_newest_shared_version() {
        for (ours, theirs, common) in [
            ((1, 1), (1, 1), Some(1)),
            ((1, 3), (1, 2), Some(2)),
            ((2, 3), (3, 9), Some(3)),
            ((1, 2), (3, 4), None),
        ] {
            let ours = versions(ours.0, ours.1);
            let theirs = versions(theirs.0, theirs.1);
            assert_eq!(ours.common(theirs), common.map(Version));
            assert_eq!(theirs.common(ours), common.map(Version));
        }
    }

    #[test]
    fn empty_or_zero_range_is_rejected() {
        assert_eq!(VersionRange::new(Version(2), Version(1)), None);
        assert_eq!(VersionRange::new(Version(0), Version(1)), None);
        assert_eq!(VersionRange::upto(Version(2)), versions(1, 2));
    }
}
