//! What the store reports about a request that lacks a permission.

use super::identity::CallerId;
use super::role::Permission;
use crate::api::path::Path;
use crate::api::zookeeper::acl::Permissions;

/// The first permission that a request lacked.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct AccessDenial {
    /// The sender of the request.
    pub caller: CallerId,
    /// The missing permission. [`Permission::Admin`] also stands for the session of another user.
    pub permission: Permission,
    /// The key, or the root if the request is not about a key.
    pub path: Path,
    /// False if the request was executed anyway, because access is `log-only`.
    pub is_enforced: bool,
}

/// The first ACL that refused a request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct AclDenial {
    /// The key that has the ACL. For CREATE and DELETE, this is a parent.
    pub path: Path,
    /// The request lacked all of these permissions, and needed one.
    pub permissions: Permissions,
}

impl AclDenial {
    /// A refusal by the ACL of `path`.
    pub const fn new(path: Path, permissions: Permissions) -> Self {
        Self { path, permissions }
    }
}
