//! Checks the roles of one request, and remembers the first permission that it lacks.

use super::access_table::AccessTable;
use crate::api::{
    AccessDenial, AccessMode, AclDenial, CallerId, CommandError, Path, Permission, Permissions,
    Response, SEPARATOR,
};
use alloc::boxed::Box;
use alloc::string::String;
use core::cell::OnceCell;
use zabkeeper_core::types::SessionId;

pub(crate) struct RoleChecker {
    caller: CallerId,
    first_denial: OnceCell<Box<AccessDenial>>,
    first_acl_denial: OnceCell<Box<AclDenial>>,
}

impl RoleChecker {
    pub(crate) const fn new(caller: CallerId) -> Self {
        Self { caller, first_denial: OnceCell::new(), first_acl_denial: OnceCell::new() }
    }

    pub(crate) const fn caller(&self) -> CallerId {
        self.caller
    }

    /// True if [`Self::require`] would neither fail nor record anything.
    #[inline]
    pub(crate) fn is_granted(
        &self,
        table: &AccessTable,
        permission: Permission,
        key: &[u8],
    ) -> bool {
        table.mode() == AccessMode::Off || table.has_grant(self.caller, permission, key)
    }

    /// Fails if access is `on`, and the caller lacks a permission on a key.
    #[inline]
    pub(crate) fn require(
        &self,
        table: &AccessTable,
        permission: Permission,
        key: &[u8],
    ) -> Result<(), CommandError> {
        if self.is_granted(table, permission, key) {
            return Ok(());
        }
        self.deny(table.mode(), permission, key)
    }

    /// Fails in every mode unless the caller is an admin.
    pub(crate) fn require_admin(&self, table: &AccessTable) -> Result<(), CommandError> {
        if table.is_admin(self.caller) {
            return Ok(());
        }
        self.deny(AccessMode::On, Permission::Admin, b"")
    }

    /// Fails if access is `on`, and the caller is not a user.
    pub(crate) fn require_user(&self, table: &AccessTable) -> Result<(), CommandError> {
        if table.is_user(self.caller) {
            return Ok(());
        }
        self.require(table, Permission::Admin, b"")
    }

    /// Fails if access is `on`, and the caller is neither the session's user nor an admin.
    #[inline]
    pub(crate) fn require_session(
        &self,
        table: &AccessTable,
        session: SessionId,
    ) -> Result<(), CommandError> {
        if table.mode() == AccessMode::Off || table.has_session_permission(self.caller, session) {
            return Ok(());
        }
        // The client of a session without a user claims it, and repeats its request. That is a
        // regular part of a migration, so it does not belong in the audit log.
        self.require_claimable_session(table, session)?;
        if table.mode() == AccessMode::On { Err(CommandError::PermissionDenied) } else { Ok(()) }
    }

    /// Like [`Self::require_session`], but any user passes if the session has none.
    pub(crate) fn require_claimable_session(
        &self,
        table: &AccessTable,
        session: SessionId,
    ) -> Result<(), CommandError> {
        if table.session_owner(session) == CallerId::Anonymous {
            return self.require_user(table);
        }
        if table.has_session_permission(self.caller, session) {
            return Ok(());
        }
        self.require(table, Permission::Admin, b"")
    }

    #[cold]
    fn deny(
        &self,
        mode: AccessMode,
        permission: Permission,
        key: &[u8],
    ) -> Result<(), CommandError> {
        let is_enforced = mode == AccessMode::On;
        mutant!(LogOnlyModeRefuses: is_enforced = true);
        self.first_denial.get_or_init(|| {
            // A ZooKeeper client can name a key that is no valid path.
            let text = String::from_utf8_lossy(key).replace(SEPARATOR, "/");
            let path = Path::parse(&text).unwrap_or_else(|_| Path::root());
            Box::new(AccessDenial { caller: self.caller, permission, path, is_enforced })
        });
        if is_enforced { Err(CommandError::PermissionDenied) } else { Ok(()) }
    }

    /// Records that the ACL of an existing key has refused the request.
    #[cold]
    pub(crate) fn record_acl_denial(&self, key: &str, permissions: Permissions) {
        let denial = || Box::new(AclDenial { path: Path::from_key(key), permissions });
        self.first_acl_denial.get_or_init(denial);
    }

    pub(crate) fn has_denial(&self) -> bool {
        self.first_denial.get().is_some()
    }

    /// Adds the first missing permission of a role, if any, to the response, and stores that of an
    /// ACL in `acl_denial`.
    #[inline]
    pub(crate) fn finish(
        self,
        response: Response,
        acl_denial: &mut Option<Box<AclDenial>>,
    ) -> Response {
        *acl_denial = self.first_acl_denial.into_inner();
        match self.first_denial.into_inner() {
            None => response,
            Some(denial) => Response::Audited(Box::new((*denial, response))),
        }
    }
}
