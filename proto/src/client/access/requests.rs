//! Tokens, and the commands and queries for users and roles.

use super::values::{
    decode_name, decode_role_names, mode_from_wire, mode_to_wire, names_to_wire,
    permission_from_wire, permission_to_wire, role_to_wire,
};
use crate::convert::unknown_variant;
use crate::error::DecodeError;
use crate::wire;
use bytes::Bytes;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{
    AccessCommand, AccessName, AccessQuery, Path, RoleInfo, Token, TokenDigest,
};

pub(crate) fn token_to_wire(token: Option<&Token>) -> wire::Authenticate {
    wire::Authenticate { token: token.map(|token| Bytes::copy_from_slice(token.reveal())) }
}

pub(crate) fn token_from_wire(wire: &wire::Authenticate) -> Result<Option<Token>, DecodeError> {
    let Some(bytes) = wire.token.as_deref() else { return Ok(None) };
    let bytes = bytes.try_into().map_err(|_| DecodeError::Invalid("authenticate.token"))?;
    Ok(Some(Token::new(bytes)))
}

fn digest_to_wire(digest: &TokenDigest) -> Bytes {
    Bytes::copy_from_slice(digest.reveal())
}

fn digest_from_wire(bytes: &[u8]) -> Result<TokenDigest, DecodeError> {
    bytes.try_into().map(TokenDigest::new).map_err(|_| DecodeError::Invalid("token_digest"))
}

impl From<&AccessCommand> for wire::AccessChange {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(command: &AccessCommand) -> Self {
        use wire::access_change::Change as Wire;
        let user_role = |user: &AccessName, role: &AccessName| wire::UserRole {
            user: user.to_string(),
            role: role.to_string(),
        };
        let change = match command {
            AccessCommand::AddUser { user, roles, certificate_names, token } => {
                Wire::AddUser(wire::AddUser {
                    user: user.to_string(),
                    roles: names_to_wire(roles),
                    certificate_names: certificate_names.clone(),
                    token_digest: token.as_ref().map(digest_to_wire),
                })
            }
            AccessCommand::DeleteUser { user } => {
                Wire::DeleteUser(wire::UserName { user: user.to_string() })
            }
            AccessCommand::AddToken { user, token } => Wire::AddToken(wire::AddToken {
                user: user.to_string(),
                token_digest: digest_to_wire(token),
            }),
            AccessCommand::RevokeToken { user, token_id } => Wire::RevokeToken(wire::RevokeToken {
                user: user.to_string(),
                token_id: token_id.get(),
            }),
            AccessCommand::SetCertificateNames { user, certificate_names } => {
                Wire::SetCertificateNames(wire::SetCertificateNames {
                    user: user.to_string(),
                    certificate_names: certificate_names.clone(),
                })
            }
            AccessCommand::GrantRole { user, role } => Wire::GrantRole(user_role(user, role)),
            AccessCommand::RevokeRole { user, role } => Wire::RevokeRole(user_role(user, role)),
            AccessCommand::AddRole { role, grants } => Wire::AddRole(role_to_wire(role, grants)),
            AccessCommand::DeleteRole { role } => {
                Wire::DeleteRole(wire::RoleName { role: role.to_string() })
            }
            AccessCommand::AddGrants { role, grants } => {
                Wire::AddGrants(role_to_wire(role, grants))
            }
            AccessCommand::RemoveGrants { role, grants } => {
                Wire::RemoveGrants(role_to_wire(role, grants))
            }
            AccessCommand::SetMode(mode) => Wire::SetMode(mode_to_wire(*mode)),
            _ => unknown_variant(),
        };
        Self { change: Some(change) }
    }
}

impl TryFrom<wire::AccessChange> for AccessCommand {
    type Error = DecodeError;

    fn try_from(wire: wire::AccessChange) -> Result<Self, DecodeError> {
        use wire::access_change::Change as Wire;
        let user = |text: &str| decode_name(text, "user");
        let role = |text: &str| decode_name(text, "role");
        Ok(match wire.change.ok_or(DecodeError::Missing("access.change"))? {
            Wire::AddUser(add) => Self::AddUser {
                user: user(&add.user)?,
                roles: decode_role_names(&add.roles)?,
                certificate_names: add.certificate_names,
                token: add.token_digest.as_deref().map(digest_from_wire).transpose()?,
            },
            Wire::DeleteUser(delete) => Self::DeleteUser { user: user(&delete.user)? },
            Wire::AddToken(add) => Self::AddToken {
                user: user(&add.user)?,
                token: digest_from_wire(&add.token_digest)?,
            },
            Wire::RevokeToken(revoke) => Self::RevokeToken {
                user: user(&revoke.user)?,
                token_id: Revision::new(revoke.token_id),
            },
            Wire::SetCertificateNames(set) => Self::SetCertificateNames {
                user: user(&set.user)?,
                certificate_names: set.certificate_names,
            },
            Wire::GrantRole(grant) => {
                Self::GrantRole { user: user(&grant.user)?, role: role(&grant.role)? }
            }
            Wire::RevokeRole(revoke) => {
                Self::RevokeRole { user: user(&revoke.user)?, role: role(&revoke.role)? }
            }
            Wire::AddRole(add) => {
                let RoleInfo { name, grants, .. } = add.try_into()?;
                Self::AddRole { role: name, grants }
            }
            Wire::DeleteRole(delete) => Self::DeleteRole { role: role(&delete.role)? },
            Wire::AddGrants(add) => {
                let RoleInfo { name, grants, .. } = add.try_into()?;
                Self::AddGrants { role: name, grants }
            }
            Wire::RemoveGrants(remove) => {
                let RoleInfo { name, grants, .. } = remove.try_into()?;
                Self::RemoveGrants { role: name, grants }
            }
            Wire::SetMode(mode) => Self::SetMode(mode_from_wire(mode)?),
        })
    }
}

/// `None` for a query that clients cannot send.
#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn query_to_wire(query: &AccessQuery) -> Option<wire::AccessRead> {
    use wire::access_read::Read as Wire;
    let range = |from: &Option<AccessName>, limit: u32| wire::NameRange {
        from: from.as_ref().map(ToString::to_string),
        limit,
    };
    let read = match query {
        AccessQuery::Users { from, limit } => Wire::Users(range(from, *limit)),
        AccessQuery::Roles { from, limit } => Wire::Roles(range(from, *limit)),
        AccessQuery::Explain { user, permission, path } => Wire::Explain(wire::Explain {
            user: user.to_string(),
            permission: permission_to_wire(*permission),
            path: path.as_str().to_owned(),
        }),
        AccessQuery::Identify(_) => return None,
        _ => unknown_variant(),
    };
    Some(wire::AccessRead { read: Some(read) })
}

impl TryFrom<wire::AccessRead> for AccessQuery {
    type Error = DecodeError;

    fn try_from(wire: wire::AccessRead) -> Result<Self, DecodeError> {
        use wire::access_read::Read as Wire;
        let first_name = |range: &wire::NameRange| {
            range.from.as_deref().map(|name| decode_name(name, "range.from")).transpose()
        };
        Ok(match wire.read.ok_or(DecodeError::Missing("access.read"))? {
            Wire::Users(range) => Self::Users { from: first_name(&range)?, limit: range.limit },
            Wire::Roles(range) => Self::Roles { from: first_name(&range)?, limit: range.limit },
            Wire::Explain(explain) => Self::Explain {
                user: decode_name(&explain.user, "user")?,
                permission: permission_from_wire(explain.permission)?,
                path: Path::parse(&explain.path)?,
            },
        })
    }
}
