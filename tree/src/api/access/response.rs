//! The responses to requests about users, roles and the access mode.

use super::identity::{CallerId, UserId};
use super::name::AccessName;
use super::role::{AccessMode, Grant};
use crate::api::path::Path;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use zabkeeper_core::types::Revision;

/// Response to an [`AccessCommand`](crate::api::AccessCommand), an
/// [`AccessQuery`](crate::api::AccessQuery) or [`Op::Authenticate`](crate::api::Op::Authenticate).
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
#[non_exhaustive]
pub enum AccessResponse {
    /// The command has taken effect.
    Changed,
    /// The request has failed, and has changed nothing.
    Failed(AccessError),
    /// A page of users.
    Users { users: Vec<UserInfo>, has_more: bool },
    /// A page of roles.
    Roles { roles: Vec<RoleInfo>, has_more: bool },
    /// Why a user has a permission, or lacks it.
    Explanation(Explanation),
    /// The caller that an identity stands for.
    Authenticated(Authentication),
}

impl AccessResponse {
    /// Approximate memory of the contents in bytes. Each name, token or grant counts as
    /// `element_bytes` bytes plus its text.
    pub(crate) fn memory_bytes(&self, element_bytes: usize) -> usize {
        match self {
            Self::Users { users, .. } => {
                users.iter().map(|it| it.memory_bytes(element_bytes)).sum()
            }
            Self::Roles { roles, .. } | Self::Explanation(Explanation { roles, .. }) => {
                roles.iter().map(|it| it.memory_bytes(element_bytes)).sum()
            }
            Self::Changed | Self::Failed(_) | Self::Authenticated(_) => 0,
        }
    }
}

/// A user, without its secrets.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
#[non_exhaustive]
pub struct UserInfo {
    pub id: UserId,
    pub name: AccessName,
    pub roles: Vec<AccessName>,
    pub certificate_names: Vec<String>,
    /// The revisions at which the user's tokens were added.
    pub token_ids: Vec<Revision>,
}

impl UserInfo {
    /// A user without roles, certificate names and tokens.
    pub const fn new(id: UserId, name: AccessName) -> Self {
        Self { id, name, roles: Vec::new(), certificate_names: Vec::new(), token_ids: Vec::new() }
    }

    pub(crate) fn memory_bytes(&self, element_bytes: usize) -> usize {
        let names = self.roles.iter().chain([&self.name]).map(AccessName::as_str);
        let texts = names.chain(self.certificate_names.iter().map(String::as_str));
        let text_bytes: usize = texts.map(|text| element_bytes + text.len()).sum();
        text_bytes + self.token_ids.len() * element_bytes
    }
}

/// A role with its grants.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
#[non_exhaustive]
pub struct RoleInfo {
    pub name: AccessName,
    pub grants: Vec<Grant>,
}

impl RoleInfo {
    /// A role with these grants.
    pub const fn new(name: AccessName, grants: Vec<Grant>) -> Self {
        Self { name, grants }
    }

    pub(crate) fn memory_bytes(&self, element_bytes: usize) -> usize {
        let prefixes = self.grants.iter().map(|grant| grant.prefix.as_str());
        prefixes.chain([self.name.as_str()]).map(|text| element_bytes + text.len()).sum()
    }
}

/// Response to [`AccessQuery::Explain`](crate::api::AccessQuery::Explain).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Explanation {
    /// The current mode. The other fields do not depend on it.
    pub mode: AccessMode,
    /// True if the user's roles have the permission, and there is no [`Self::refusing_parent`].
    pub is_allowed: bool,
    /// The user's roles, each with only those grants that cover the key. Empty for `admin`.
    pub roles: Vec<RoleInfo>,
    /// The key whose ACL refuses the user's native and HTTP requests, although the roles allow them.
    pub refusing_acl: Option<Path>,
    /// The missing or ephemeral parent on which a write of the key also needs the permission, and
    /// the user lacks it.
    pub refusing_parent: Option<Path>,
}

/// The result of a successful authentication.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Authentication {
    /// [`CallerId::Anonymous`] without credentials, or if a certificate's user has no record.
    pub caller: CallerId,
    /// The name of the user, even if it has no record.
    pub name: Option<AccessName>,
    /// True if the caller has [`Permission::Admin`](crate::api::Permission::Admin).
    pub is_admin: bool,
    /// The current mode.
    pub mode: AccessMode,
}

/// The reason why a request about users or roles has failed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "`Display` describes the variants")]
#[non_exhaustive]
pub enum AccessError {
    UserExists,
    UserNotFound,
    RoleExists,
    RoleNotFound,
    RoleInUse,
    RoleNotGranted,
    GrantNotFound,
    TokenNotFound,
    TooManyTokens,
    CredentialInUse,
    ReservedName,
    AdminOnPrefix,
    TooLarge,
    CertificateRequired,
    UnknownCredentials,
    Other,
}

impl fmt::Display for AccessError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UserExists => "the user exists already",
            Self::UserNotFound => "the user does not exist",
            Self::RoleExists => "the role exists already",
            Self::RoleNotFound => "the role does not exist",
            Self::RoleInUse => "a user still has the role; revoke it first",
            Self::RoleNotGranted => "the user does not have the role",
            Self::GrantNotFound => "the role has no grant with this permission and prefix",
            Self::TokenNotFound => "the user has no token with this id",
            Self::TooManyTokens => "the user has four tokens already; revoke one first",
            Self::CredentialInUse => "another user has this token or certificate name",
            Self::ReservedName => "the user admin is built in, and needs a certificate",
            Self::AdminOnPrefix => "the permission admin can be granted only on /",
            Self::TooLarge => "this would exceed a limit on users, roles or grants",
            Self::CertificateRequired => "only an admin with a certificate can turn access on",
            Self::UnknownCredentials => {
                "the token or certificate belongs to no user, or to several"
            }
            Self::Other => "for a reason that only a newer release of this program knows",
        })
    }
}

impl core::error::Error for AccessError {}
