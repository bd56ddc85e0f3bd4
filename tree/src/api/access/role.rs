//! Permissions, and the mode that decides whether they are enforced.

use crate::api::path::Path;
use core::fmt;
use zabkeeper_core::types::Version;

/// Users and roles exist from this feature level on.
pub const ACCESS_FEATURE_LEVEL: Version = crate::api::zookeeper::write::ZOOKEEPER_FEATURE_LEVEL;

/// What a grant allows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Permission {
    /// Get, list, and test in conditions.
    Read,
    /// Create, set and delete.
    Write,
    /// Watch. This also needs [`Self::Read`].
    Watch,
    /// Everything, including users, members and backups. Only on the root.
    Admin,
}

/// A permission on a key and on all keys below it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Grant {
    /// The topmost key. `/app` covers `/app/x`, but not `/apple`.
    pub prefix: Path,
    /// What is allowed.
    pub permission: Permission,
}

/// Whether the ensemble enforces permissions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub enum AccessMode {
    /// Permissions are not checked.
    #[default]
    Off,
    /// Requests without permission are logged, but executed.
    LogOnly,
    /// Requests without permission are logged and refused.
    On,
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Watch => "watch",
            Self::Admin => "admin",
        })
    }
}

impl fmt::Display for AccessMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Off => "off",
            Self::LogOnly => "log-only",
            Self::On => "on",
        })
    }
}
