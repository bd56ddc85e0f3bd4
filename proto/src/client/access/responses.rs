//! The responses about authentication, users and roles.

use super::values::{
    decode_name, decode_role_names, mode_from_wire, mode_to_wire, names_to_wire, role_to_wire,
};
use crate::convert::{decode_repeated, unknown_variant};
use crate::error::DecodeError;
use crate::wire;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{
    AccessError, AccessResponse, Authentication, CallerId, Explanation, Path, RoleInfo, UserId,
    UserInfo,
};

#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn response_to_wire(
    revision: Revision,
    response: &AccessResponse,
) -> wire::AccessResult {
    use wire::access_result::Result as Wire;
    let result = match response {
        AccessResponse::Changed => Wire::Changed(wire::Empty {}),
        AccessResponse::Failed(error) => Wire::Error(error_to_wire(*error)),
        AccessResponse::Users { users, has_more } => Wire::Users(wire::UserPage {
            users: users.iter().map(wire::User::from).collect(),
            more: *has_more,
        }),
        AccessResponse::Roles { roles, has_more } => {
            Wire::Roles(wire::RolePage { roles: roles_to_wire(roles), more: *has_more })
        }
        AccessResponse::Explanation(explanation) => Wire::Explanation(wire::Explanation {
            mode: mode_to_wire(explanation.mode),
            allowed: explanation.is_allowed,
            roles: roles_to_wire(&explanation.roles),
            refusing_acl: explanation.refusing_acl.as_ref().map(|path| path.as_str().to_owned()),
            refusing_parent: explanation.refusing_parent.as_ref().map(|it| it.as_str().to_owned()),
        }),
        AccessResponse::Authenticated(authentication) => Wire::Authenticated(authentication.into()),
        _ => unknown_variant(),
    };
    wire::AccessResult { revision: revision.get(), result: Some(result) }
}

impl TryFrom<wire::access_result::Result> for AccessResponse {
    type Error = DecodeError;

    fn try_from(wire: wire::access_result::Result) -> Result<Self, DecodeError> {
        use wire::access_result::Result as Wire;
        Ok(match wire {
            Wire::Changed(wire::Empty {}) => Self::Changed,
            Wire::Error(error) => Self::Failed(error_from_wire(error)?),
            Wire::Users(page) => {
                Self::Users { users: decode_repeated(page.users)?, has_more: page.more }
            }
            Wire::Roles(page) => {
                Self::Roles { roles: decode_repeated(page.roles)?, has_more: page.more }
            }
            Wire::Explanation(wire) => {
                let mut explanation = Explanation::default();
                explanation.mode = mode_from_wire(wire.mode)?;
                explanation.is_allowed = wire.allowed;
                explanation.roles = decode_repeated(wire.roles)?;
                explanation.refusing_acl =
                    wire.refusing_acl.as_deref().map(Path::parse).transpose()?;
                explanation.refusing_parent =
                    wire.refusing_parent.as_deref().map(Path::parse).transpose()?;
                Self::Explanation(explanation)
            }
            Wire::Authenticated(authenticated) => Self::Authenticated(authenticated.try_into()?),
        })
    }
}

fn roles_to_wire(roles: &[RoleInfo]) -> Vec<wire::Role> {
    roles.iter().map(|role| role_to_wire(&role.name, &role.grants)).collect()
}

impl From<&UserInfo> for wire::User {
    fn from(user: &UserInfo) -> Self {
        Self {
            id: user.id.0.get(),
            name: user.name.to_string(),
            roles: names_to_wire(&user.roles),
            certificate_names: user.certificate_names.clone(),
            token_ids: user.token_ids.iter().map(|id| id.get()).collect(),
        }
    }
}

impl TryFrom<wire::User> for UserInfo {
    type Error = DecodeError;

    fn try_from(wire: wire::User) -> Result<Self, DecodeError> {
        let mut user = Self::new(UserId(Revision::new(wire.id)), decode_name(&wire.name, "user")?);
        user.roles = decode_role_names(&wire.roles)?;
        user.certificate_names = wire.certificate_names;
        user.token_ids = wire.token_ids.into_iter().map(Revision::new).collect();
        Ok(user)
    }
}

impl From<&Authentication> for wire::Authenticated {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(authentication: &Authentication) -> Self {
        use wire::authenticated::Caller as Wire;
        Self {
            caller: match authentication.caller {
                CallerId::Anonymous => None,
                CallerId::Node => Some(Wire::Node(wire::Empty {})),
                CallerId::Admin | CallerId::Process => Some(Wire::Admin(wire::Empty {})),
                CallerId::User(id) => Some(Wire::UserId(id.0.get())),
                _ => unknown_variant(),
            },
            name: authentication.name.as_ref().map(ToString::to_string),
            is_admin: authentication.is_admin,
            mode: mode_to_wire(authentication.mode),
        }
    }
}

impl TryFrom<wire::Authenticated> for Authentication {
    type Error = DecodeError;

    fn try_from(wire: wire::Authenticated) -> Result<Self, DecodeError> {
        use wire::authenticated::Caller as Wire;
        let mut authentication = Self::default();
        authentication.caller = match wire.caller {
            None => CallerId::Anonymous,
            Some(Wire::Node(wire::Empty {})) => CallerId::Node,
            Some(Wire::Admin(wire::Empty {})) => CallerId::Admin,
            Some(Wire::UserId(id)) => CallerId::User(UserId(Revision::new(id))),
        };
        authentication.name = wire.name.map(|name| decode_name(&name, "user")).transpose()?;
        authentication.is_admin = wire.is_admin;
        authentication.mode = mode_from_wire(wire.mode)?;
        Ok(authentication)
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn error_to_wire(error: AccessError) -> i32 {
    use wire::AccessError as Wire;
    i32::from(match error {
        AccessError::Other => Wire::Other,
        AccessError::UserExists => Wire::UserExists,
        AccessError::UserNotFound => Wire::UserNotFound,
        AccessError::RoleExists => Wire::RoleExists,
        AccessError::RoleNotFound => Wire::RoleNotFound,
        AccessError::RoleInUse => Wire::RoleInUse,
        AccessError::RoleNotGranted => Wire::RoleNotGranted,
        AccessError::GrantNotFound => Wire::GrantNotFound,
        AccessError::TokenNotFound => Wire::TokenNotFound,
        AccessError::TooManyTokens => Wire::TooManyTokens,
        AccessError::CredentialInUse => Wire::CredentialInUse,
        AccessError::ReservedName => Wire::ReservedName,
        AccessError::AdminOnPrefix => Wire::AdminOnPrefix,
        AccessError::TooLarge => Wire::TooLarge,
        AccessError::CertificateRequired => Wire::CertificateRequired,
        AccessError::UnknownCredentials => Wire::UnknownCredentials,
        _ => unknown_variant(),
    })
}

fn error_from_wire(value: i32) -> Result<AccessError, DecodeError> {
    use wire::AccessError as Wire;
    Ok(match Wire::try_from(value) {
        Ok(Wire::UserExists) => AccessError::UserExists,
        Ok(Wire::UserNotFound) => AccessError::UserNotFound,
        Ok(Wire::RoleExists) => AccessError::RoleExists,
        Ok(Wire::RoleNotFound) => AccessError::RoleNotFound,
        Ok(Wire::RoleInUse) => AccessError::RoleInUse,
        Ok(Wire::RoleNotGranted) => AccessError::RoleNotGranted,
        Ok(Wire::GrantNotFound) => AccessError::GrantNotFound,
        Ok(Wire::TokenNotFound) => AccessError::TokenNotFound,
        Ok(Wire::TooManyTokens) => AccessError::TooManyTokens,
        Ok(Wire::CredentialInUse) => AccessError::CredentialInUse,
        Ok(Wire::ReservedName) => AccessError::ReservedName,
        Ok(Wire::AdminOnPrefix) => AccessError::AdminOnPrefix,
        Ok(Wire::TooLarge) => AccessError::TooLarge,
        Ok(Wire::CertificateRequired) => AccessError::CertificateRequired,
        Ok(Wire::UnknownCredentials) => AccessError::UnknownCredentials,
        Ok(Wire::Other) | Err(_) => AccessError::Other,
        Ok(Wire::Unspecified) => return Err(DecodeError::Missing("access error")),
    })
}
