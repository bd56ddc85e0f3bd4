//! What the store reports about a request that lacks a permission.

use super::identity::CallerId;
use super::role::Permission;
use crate::api::path::Path;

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
