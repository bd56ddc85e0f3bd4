//! Strategies for the requests and responses about users and roles.

use super::values::{any_u64, revision};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{
    AccessCommand, AccessError, AccessMode, AccessName, AccessQuery, AccessResponse,
    Authentication, CallerId, Explanation, Grant, Path, Permission, RoleInfo, Token, TokenDigest,
    UserId, UserInfo,
};

fn name() -> impl Strategy<Value = AccessName> + Clone {
    "[a-z0-9](-?[a-z0-9]){0,4}".prop_filter_map("a name", |text| AccessName::parse(&text).ok())
}

fn prefix() -> impl Strategy<Value = Path> + Clone {
    "(/[a-zä]{1,3}){0,2}".prop_map(|text| Path::parse(&text).unwrap_or_default())
}

fn certificate_names() -> impl Strategy<Value = Vec<String>> + Clone {
    vec("[a-z.:/]{1,12}", 0..3)
}

fn permission() -> impl Strategy<Value = Permission> + Clone {
    use Permission::{Admin, Read, Watch, Write};
    prop::sample::select(&[Read, Write, Watch, Admin][..])
}

fn mode() -> impl Strategy<Value = AccessMode> + Clone {
    prop::sample::select(&[AccessMode::Off, AccessMode::LogOnly, AccessMode::On][..])
}

fn grants() -> BoxedStrategy<Vec<Grant>> {
    let grant =
        (prefix(), permission()).prop_map(|(prefix, permission)| Grant { prefix, permission });
    vec(grant, 0..3).boxed()
}

fn roles() -> BoxedStrategy<Vec<RoleInfo>> {
    vec((name(), grants()).prop_map(|(name, grants)| RoleInfo::new(name, grants)), 0..3).boxed()
}

pub(super) fn token() -> BoxedStrategy<Token> {
    any::<[u8; 32]>().prop_map(Token::new).boxed()
}

pub(super) fn access_command() -> BoxedStrategy<AccessCommand> {
    let digest = || any::<[u8; 32]>().prop_map(TokenDigest::new).boxed();
    prop_oneof![
        (name(), vec(name(), 0..3), certificate_names(), option::of(digest())).prop_map(
            |(user, roles, certificate_names, token)| {
                AccessCommand::AddUser { user, roles, certificate_names, token }
            }
        ),
        name().prop_map(|user| AccessCommand::DeleteUser { user }),
        (name(), digest()).prop_map(|(user, token)| AccessCommand::AddToken { user, token }),
        (name(), revision())
            .prop_map(|(user, token_id)| AccessCommand::RevokeToken { user, token_id }),
        (name(), certificate_names()).prop_map(|(user, certificate_names)| {
            AccessCommand::SetCertificateNames { user, certificate_names }
        }),
        (name(), name()).prop_map(|(user, role)| AccessCommand::GrantRole { user, role }),
        (name(), name()).prop_map(|(user, role)| AccessCommand::RevokeRole { user, role }),
        (name(), grants()).prop_map(|(role, grants)| AccessCommand::AddRole { role, grants }),
        name().prop_map(|role| AccessCommand::DeleteRole { role }),
        (name(), grants()).prop_map(|(role, grants)| AccessCommand::AddGrants { role, grants }),
        (name(), grants()).prop_map(|(role, grants)| AccessCommand::RemoveGrants { role, grants }),
        mode().prop_map(AccessCommand::SetMode),
    ]
    .boxed()
}

pub(super) fn access_query() -> BoxedStrategy<AccessQuery> {
    let range = || (option::of(name()), any::<u32>());
    prop_oneof![
        range().prop_map(|(from, limit)| AccessQuery::Users { from, limit }),
        range().prop_map(|(from, limit)| AccessQuery::Roles { from, limit }),
        (name(), permission(), prefix())
            .prop_map(|(user, permission, path)| AccessQuery::Explain { user, permission, path }),
    ]
    .boxed()
}

fn user_id() -> impl Strategy<Value = UserId> + Clone {
    any_u64().prop_map(|id| UserId(Revision::new(id)))
}

fn user() -> BoxedStrategy<UserInfo> {
    (user_id(), name(), vec(name(), 0..3), certificate_names(), vec(revision(), 0..3))
        .prop_map(|(id, name, roles, certificate_names, token_ids)| {
            let mut user = UserInfo::new(id, name);
            user.roles = roles;
            user.certificate_names = certificate_names;
            user.token_ids = token_ids;
            user
        })
        .boxed()
}

fn authentication() -> BoxedStrategy<Authentication> {
    let caller = prop_oneof![
        Just(CallerId::Anonymous),
        Just(CallerId::Node),
        Just(CallerId::Admin),
        user_id().prop_map(CallerId::User),
    ];
    (caller, option::of(name()), any::<bool>(), mode())
        .prop_map(|(caller, name, is_admin, mode)| {
            let mut authentication = Authentication::default();
            authentication.caller = caller;
            authentication.name = name;
            authentication.is_admin = is_admin;
            authentication.mode = mode;
            authentication
        })
        .boxed()
}

const ACCESS_ERRORS: &[AccessError] = &[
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

pub(super) fn access_response() -> BoxedStrategy<AccessResponse> {
    let explanation = (mode(), any::<bool>(), roles()).prop_map(|(mode, is_allowed, roles)| {
        let mut explanation = Explanation::default();
        explanation.mode = mode;
        explanation.is_allowed = is_allowed;
        explanation.roles = roles;
        explanation
    });
    prop_oneof![
        Just(AccessResponse::Changed),
        prop::sample::select(ACCESS_ERRORS).prop_map(AccessResponse::Failed),
        (vec(user(), 0..3), any::<bool>())
            .prop_map(|(users, has_more)| AccessResponse::Users { users, has_more }),
        (roles(), any::<bool>())
            .prop_map(|(roles, has_more)| AccessResponse::Roles { roles, has_more }),
        explanation.prop_map(AccessResponse::Explanation),
        authentication().prop_map(AccessResponse::Authenticated),
    ]
    .boxed()
}
