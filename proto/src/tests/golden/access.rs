//! Values whose encoded bytes must never change: authentication, users and roles.

use super::values::path;
use zabkeeper_core::types::{ReadLevel, Revision};
use zabkeeper_tree::api::{
    AccessCommand, AccessError, AccessMode, AccessName, AccessQuery, AccessResponse,
    Authentication, CallerId, Command, Explanation, Grant, Op, Permission, Query, Refusal,
    RequestResult, Response, RoleInfo, Token, TokenDigest, UserId, UserInfo,
};

const USER_ID: UserId = UserId(Revision::new(300));

fn user() -> AccessName {
    AccessName::parse("u").unwrap()
}

fn role() -> AccessName {
    AccessName::parse("r").unwrap()
}

fn grants() -> Vec<Grant> {
    let permissions = [Permission::Read, Permission::Write, Permission::Watch, Permission::Admin];
    permissions.map(|permission| Grant { prefix: path("a"), permission }).into()
}

pub(super) fn ops() -> Vec<Op> {
    let token = TokenDigest::new([2; 32]);
    let commands = [
        AccessCommand::AddUser {
            user: user(),
            roles: vec![role()],
            certificate_names: vec!["u.example".into()],
            token: Some(token),
        },
        AccessCommand::DeleteUser { user: user() },
        AccessCommand::AddToken { user: user(), token },
        AccessCommand::RevokeToken { user: user(), token_id: Revision::new(300) },
        AccessCommand::SetCertificateNames { user: user(), certificate_names: vec!["n".into()] },
        AccessCommand::GrantRole { user: user(), role: role() },
        AccessCommand::RevokeRole { user: user(), role: role() },
        AccessCommand::AddRole { role: role(), grants: grants() },
        AccessCommand::DeleteRole { role: role() },
        AccessCommand::AddGrants { role: role(), grants: grants() },
        AccessCommand::RemoveGrants { role: role(), grants: grants() },
        AccessCommand::SetMode(AccessMode::Off),
        AccessCommand::SetMode(AccessMode::LogOnly),
        AccessCommand::SetMode(AccessMode::On),
    ];
    let queries = [
        AccessQuery::Users { from: Some(user()), limit: 9 },
        AccessQuery::Roles { from: None, limit: 9 },
        AccessQuery::Explain { user: user(), permission: Permission::Read, path: path("a") },
    ];
    let mut ops = vec![Op::Authenticate(None), Op::Authenticate(Some(Token::new([1; 32])))];
    ops.extend(commands.map(|command| Op::Write(Command::Access(Box::new(command)))));
    ops.extend(queries.map(|query| Op::Read {
        query: Query::Access(Box::new(query)),
        level: ReadLevel::Linearizable,
    }));
    ops
}

fn responses() -> Vec<AccessResponse> {
    let mut user_info = UserInfo::new(USER_ID, user());
    user_info.roles = vec![role()];
    user_info.certificate_names = vec!["u.example".into()];
    user_info.token_ids = vec![Revision::new(301)];
    let roles = vec![RoleInfo::new(role(), grants())];
    let mut explanation = Explanation::default();
    explanation.is_allowed = true;
    explanation.roles = roles.clone();
    let mut responses = vec![
        AccessResponse::Changed,
        AccessResponse::Users { users: vec![user_info], has_more: true },
        AccessResponse::Roles { roles, has_more: true },
        AccessResponse::Explanation(explanation),
    ];
    for caller in [CallerId::Anonymous, CallerId::Node, CallerId::Admin, CallerId::User(USER_ID)] {
        let mut authentication = Authentication::default();
        authentication.caller = caller;
        authentication.name = Some(user());
        authentication.is_admin = true;
        responses.push(AccessResponse::Authenticated(authentication));
    }
    let errors = [
        AccessError::Other,
        AccessError::UserExists,
        AccessError::UserNotFound,
        AccessError::RoleExists,
        AccessError::RoleNotFound,
        AccessError::RoleInUse,
        AccessError::RoleNotGranted,
        AccessError::GrantNotFound,
        AccessError::TokenNotFound,
        AccessError::TooManyTokens,
        AccessError::CredentialInUse,
        AccessError::ReservedName,
        AccessError::AdminOnPrefix,
        AccessError::TooLarge,
        AccessError::CertificateRequired,
        AccessError::UnknownCredentials,
    ];
    responses.extend(errors.map(AccessResponse::Failed));
    responses
}

pub(super) fn results() -> Vec<RequestResult<Response>> {
    let refusals =
        [Refusal::PermissionDenied, Refusal::AuthenticationRequired, Refusal::TlsRequired];
    let mut results = Vec::from(refusals.map(RequestResult::Refused));
    results.extend(responses().into_iter().map(|response| RequestResult::Done {
        revision: Revision::new(7),
        response: Response::Access(Box::new(response)),
    }));
    results
}
