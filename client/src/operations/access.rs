//! The operations on users, roles and the access mode.

use super::typed_op::{TypedOp, wrong_response_type_error};
use super::{Operations, run_typed};
use crate::error::ClientError;
#[cfg(feature = "tls")]
use crate::net::tls::token::{digest_token, generate_token};
use crate::results::Completion;
use zabkeeper_core::types::{ReadLevel, Revision};
#[cfg(feature = "tls")]
use zabkeeper_tree::api::Token;
use zabkeeper_tree::api::{
    AccessCommand, AccessMode, AccessName, AccessQuery, AccessResponse, Authentication, Command,
    Explanation, Grant, Op, Path, Permission, Query, Response, RoleInfo, UserInfo,
};

/// A token that was just added to a user. The ensemble cannot show it again.
#[cfg(feature = "tls")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct IssuedToken {
    /// The secret. [`format_token`](crate::format_token) returns its text.
    pub token: Token,
    /// The id by which the token is listed and revoked.
    pub id: Revision,
}

/// The operations on users, roles and the access mode, which every blocking client has.
///
/// Except for [`whoami`](Self::whoami), and [`explain_access`](Self::explain_access) about oneself,
/// they need the permission `admin` in every access mode. They ignore the client's prefix. Changes
/// return their revision, or fail with [`ClientError::Access`].
pub trait AccessOperations: Operations {
    /// The user as whom the connected node knows this client.
    fn whoami(&mut self) -> Result<Authentication, ClientError> {
        run_typed(self, TypedOp::whoami())
    }

    /// Executes any change, also one that has no method of its own.
    fn change_access(&mut self, command: AccessCommand) -> Result<Revision, ClientError> {
        let op = Op::Write(Command::Access(Box::new(command)));
        let Completion { revision, response } = self.execute(op)?;
        match access_response(response) {
            Some(Ok(AccessResponse::Changed)) => Ok(revision),
            Some(Err(error)) => Err(error),
            // A response of any other type is invalid, but the command may have been executed.
            _ => Err(ClientError::Unknown),
        }
    }

    /// Creates a user with existing roles. It can authenticate with a certificate for its name.
    fn add_user(
        &mut self,
        user: &AccessName,
        roles: &[AccessName],
    ) -> Result<Revision, ClientError> {
        self.change_access(AccessCommand::AddUser {
            user: user.clone(),
            roles: roles.to_vec(),
            certificate_names: Vec::new(),
            token: None,
        })
    }

    /// Deletes a user.
    fn delete_user(&mut self, user: &AccessName) -> Result<Revision, ClientError> {
        self.change_access(AccessCommand::DeleteUser { user: user.clone() })
    }

    /// Gives a user a new random token. Only its digest is sent to the ensemble.
    #[cfg(feature = "tls")]
    fn add_token(&mut self, user: &AccessName) -> Result<IssuedToken, ClientError> {
        let token = generate_token();
        let command = AccessCommand::AddToken { user: user.clone(), token: digest_token(&token) };
        Ok(IssuedToken { token, id: self.change_access(command)? })
    }

    /// Makes a token invalid, also on connections that have already used it.
    fn revoke_token(
        &mut self,
        user: &AccessName,
        token_id: Revision,
    ) -> Result<Revision, ClientError> {
        self.change_access(AccessCommand::RevokeToken { user: user.clone(), token_id })
    }

    /// Gives a user a role.
    fn grant_role(
        &mut self,
        user: &AccessName,
        role: &AccessName,
    ) -> Result<Revision, ClientError> {
        self.change_access(AccessCommand::GrantRole { user: user.clone(), role: role.clone() })
    }

    /// Takes a role from a user.
    fn revoke_role(
        &mut self,
        user: &AccessName,
        role: &AccessName,
    ) -> Result<Revision, ClientError> {
        self.change_access(AccessCommand::RevokeRole { user: user.clone(), role: role.clone() })
    }

    /// Creates a role.
    fn add_role(&mut self, role: &AccessName, grants: &[Grant]) -> Result<Revision, ClientError> {
        self.change_access(AccessCommand::AddRole { role: role.clone(), grants: grants.to_vec() })
    }

    /// Deletes a role that no user has.
    fn delete_role(&mut self, role: &AccessName) -> Result<Revision, ClientError> {
        self.change_access(AccessCommand::DeleteRole { role: role.clone() })
    }

    /// Adds grants to a role.
    fn add_grants(&mut self, role: &AccessName, grants: &[Grant]) -> Result<Revision, ClientError> {
        self.change_access(AccessCommand::AddGrants { role: role.clone(), grants: grants.to_vec() })
    }

    /// Removes grants from a role.
    fn remove_grants(
        &mut self,
        role: &AccessName,
        grants: &[Grant],
    ) -> Result<Revision, ClientError> {
        let grants = grants.to_vec();
        self.change_access(AccessCommand::RemoveGrants { role: role.clone(), grants })
    }

    /// Sets the access mode. [`AccessMode::On`] needs an admin with a certificate.
    fn set_access_mode(&mut self, mode: AccessMode) -> Result<Revision, ClientError> {
        self.change_access(AccessCommand::SetMode(mode))
    }

    /// All users, in the order of their names. A long list is read in several requests.
    fn users(&mut self) -> Result<Vec<UserInfo>, ClientError> {
        let read_page = |from| match read(self, AccessQuery::Users { from, limit: u32::MAX })? {
            AccessResponse::Users { users, has_more } => Ok((users, has_more)),
            _ => Err(wrong_response_type_error()),
        };
        read_all_pages(read_page, |user| &user.name)
    }

    /// All roles, in the order of their names. A long list is read in several requests.
    fn roles(&mut self) -> Result<Vec<RoleInfo>, ClientError> {
        let read_page = |from| match read(self, AccessQuery::Roles { from, limit: u32::MAX })? {
            AccessResponse::Roles { roles, has_more } => Ok((roles, has_more)),
            _ => Err(wrong_response_type_error()),
        };
        read_all_pages(read_page, |role| &role.name)
    }

    /// Whether a user has a permission on a key, and through which grants.
    fn explain_access(
        &mut self,
        user: &AccessName,
        permission: Permission,
        path: &Path,
    ) -> Result<Explanation, ClientError> {
        let query = AccessQuery::Explain { user: user.clone(), permission, path: path.clone() };
        match read(self, query)? {
            AccessResponse::Explanation(explanation) => Ok(explanation),
            _ => Err(wrong_response_type_error()),
        }
    }
}

impl<C: Operations + ?Sized> AccessOperations for C {}

impl TypedOp<Authentication> {
    pub(crate) fn whoami() -> Self {
        let decode = |completion: Completion| match access_response(completion.response) {
            Some(Ok(AccessResponse::Authenticated(authentication))) => Ok(authentication),
            Some(Err(error)) => Err(error),
            _ => Err(wrong_response_type_error()),
        };
        Self { op: Op::Authenticate(None), decode }
    }
}

/// `None` if the response has the wrong type.
fn access_response(response: Response) -> Option<Result<AccessResponse, ClientError>> {
    match response {
        Response::Access(response) => Some(match *response {
            AccessResponse::Failed(error) => Err(ClientError::Access(error)),
            response => Ok(response),
        }),
        Response::PermissionDenied => Some(Err(ClientError::PermissionDenied)),
        Response::Session(Err(reason)) => Some(Err(ClientError::Session(reason))),
        _ => None,
    }
}

fn read<C: Operations + ?Sized>(
    client: &mut C,
    query: AccessQuery,
) -> Result<AccessResponse, ClientError> {
    let op = Op::Read { query: Query::Access(Box::new(query)), level: ReadLevel::Linearizable };
    access_response(client.execute(op)?.response).ok_or_else(wrong_response_type_error)?
}

/// Joins pages that each begin at the last name of the previous one.
fn read_all_pages<T>(
    mut read_page: impl FnMut(Option<AccessName>) -> Result<(Vec<T>, bool), ClientError>,
    name_of: fn(&T) -> &AccessName,
) -> Result<Vec<T>, ClientError> {
    let mut items = Vec::new();
    loop {
        let last_name = items.last().map(name_of).cloned();
        let (mut page, has_more) = read_page(last_name.clone())?;
        page.retain(|item| Some(name_of(item)) > last_name.as_ref());
        if has_more && page.is_empty() {
            return Err(ClientError::Invalid("a page of names does not advance".to_owned()));
        }
        items.append(&mut page);
        if !has_more {
            return Ok(items);
        }
    }
}
