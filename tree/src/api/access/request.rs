//! Commands and queries for users, roles and the access mode.

use super::identity::{TokenDigest, VerifiedIdentity};
use super::name::AccessName;
use super::role::{AccessMode, Grant, Permission};
use crate::api::path::Path;
use alloc::string::String;
use alloc::vec::Vec;
use zabkeeper_core::types::Revision;

/// A change of users, roles or the access mode. It needs [`Permission::Admin`] in every mode.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
#[non_exhaustive]
pub enum AccessCommand {
    /// Creates a user. The roles must exist.
    AddUser {
        user: AccessName,
        roles: Vec<AccessName>,
        certificate_names: Vec<String>,
        token: Option<TokenDigest>,
    },
    /// Deletes a user. Its sessions remain until they expire, but only an admin can use them.
    DeleteUser { user: AccessName },
    /// Gives a user another token. The revision of this command is the token's id.
    AddToken { user: AccessName, token: TokenDigest },
    /// Makes a token invalid, also on connections that have already used it.
    RevokeToken { user: AccessName, token_id: Revision },
    /// Replaces the DNS and URI names by which a certificate of another PKI identifies a user.
    SetCertificateNames { user: AccessName, certificate_names: Vec<String> },
    /// Gives a user a role.
    GrantRole { user: AccessName, role: AccessName },
    /// Takes a role from a user.
    RevokeRole { user: AccessName, role: AccessName },
    /// Creates a role.
    AddRole { role: AccessName, grants: Vec<Grant> },
    /// Deletes a role that no user has.
    DeleteRole { role: AccessName },
    /// Adds grants to a role.
    AddGrants { role: AccessName, grants: Vec<Grant> },
    /// Removes grants from a role, which must have exactly these.
    RemoveGrants { role: AccessName, grants: Vec<Grant> },
    /// Sets the access mode. [`AccessMode::On`] needs an admin with a certificate.
    SetMode(AccessMode),
}

impl AccessCommand {
    /// Number of roles, certificate names and grants in the command.
    pub(crate) const fn element_count(&self) -> usize {
        match self {
            Self::AddUser { roles, certificate_names, .. } => roles.len() + certificate_names.len(),
            Self::SetCertificateNames { certificate_names, .. } => certificate_names.len(),
            Self::AddRole { grants, .. }
            | Self::AddGrants { grants, .. }
            | Self::RemoveGrants { grants, .. } => grants.len(),
            _ => 0,
        }
    }
}

/// A read of users, roles or the access mode.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
#[non_exhaustive]
pub enum AccessQuery {
    /// A page of users, in the order of their names. Needs [`Permission::Admin`].
    Users { from: Option<AccessName>, limit: u32 },
    /// A page of roles, in the order of their names. Needs [`Permission::Admin`].
    Roles { from: Option<AccessName>, limit: u32 },
    /// Finds the grant that gives a user a permission. Needs [`Permission::Admin`], unless the user
    /// is the caller.
    Explain { user: AccessName, permission: Permission, path: Path },
    /// Finds the caller for an identity. No client protocol can express this query.
    Identify(VerifiedIdentity),
}
