//! Tests of the commands and queries on users and roles.

use super::fixture::{access, grant, name, new_user, sent_by, split_audit};
use crate::api::{
    AccessCommand, AccessError, AccessMode, AccessName, AccessQuery, AccessResponse, CallerId,
    Permission, Query, Response, RoleInfo, TokenDigest, VerifiedIdentity,
};
use crate::store::access::limits::{
    MAX_CERTIFICATE_NAME_BYTES, MAX_CERTIFICATE_NAMES_PER_USER, MAX_GRANTS_PER_ROLE,
    MAX_PREFIX_BYTES_PER_ROLE, MAX_ROLES, MAX_ROLES_PER_USER, MAX_TOKENS_PER_USER, MAX_USERS,
};
use crate::store::tests::fixture::TreeFixture;
use crate::store::tests::path;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};
use core::assert_matches;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::Revision;

/// These digests differ only in their last byte, so the index cannot tell them apart.
fn digest(last_byte: u8) -> TokenDigest {
    let mut bytes = [9; 32];
    bytes[31] = last_byte;
    TokenDigest::new(bytes)
}

fn add_token(user: &str, last_byte: u8) -> AccessCommand {
    AccessCommand::AddToken { user: name(user), token: digest(last_byte) }
}

fn set_names(user: &str, names: &[&str]) -> AccessCommand {
    let certificate_names = names.iter().copied().map(String::from).collect();
    AccessCommand::SetCertificateNames { user: name(user), certificate_names }
}

/// The token of alice has the id 5.
fn with_two_users() -> TreeFixture {
    let mut fixture = TreeFixture::at_access_level();
    fixture.add_user("alice", vec![grant(Permission::Read, "a"), grant(Permission::Watch, "")]);
    fixture.add_user("bob", vec![grant(Permission::Admin, "")]);
    for command in [
        add_token("alice", 1),
        add_token("bob", 2),
        set_names("alice", &["a", "*.a"]),
        set_names("bob", &["b"]),
    ] {
        fixture.administer(command).unwrap();
    }
    fixture
}

fn answer(fixture: &TreeFixture, caller: CallerId, query: AccessQuery) -> Option<AccessResponse> {
    match split_audit(fixture.query_as(caller, Query::Access(Box::new(query)))) {
        (None, Response::Access(response)) => Some(*response),
        (Some(_), Response::PermissionDenied) => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn credentials_identify_exactly_one_user() {
    let mut fixture = with_two_users();
    let [alice, bob] = ["alice", "bob"].map(|user| Ok(fixture.caller_named(user)));
    let names = |names: &[&str]| {
        VerifiedIdentity::CertificateNames(names.iter().copied().map(String::from).collect())
    };
    let token = |last_byte| VerifiedIdentity::TokenDigest(digest(last_byte));
    let identify = |fixture: &TreeFixture, identity| {
        fixture.tree.access().authenticate(&identity).map(|it| it.caller)
    };
    let unknown = Err(AccessError::UnknownCredentials);
    for (identity, expected) in [
        (token(1), alice),
        (token(2), bob),
        (token(3), unknown),
        (names(&["x", "a"]), alice),
        (names(&["a", "b"]), unknown),
        (names(&["x", "*.a"]), Ok(CallerId::Anonymous)),
        (VerifiedIdentity::UserName(name("carol")), Ok(CallerId::Anonymous)),
        (VerifiedIdentity::UserName(name("admin")), Ok(CallerId::Admin)),
    ] {
        assert_eq!(identify(&fixture, identity.clone()), expected, "{identity:?}");
    }
    let revoke = AccessCommand::RevokeToken { user: name("alice"), token_id: Revision::new(5) };
    fixture.administer(revoke).unwrap();
    assert_eq!([1, 2].map(|byte| identify(&fixture, token(byte))), [unknown, bob]);
    fixture.administer(AccessCommand::DeleteUser { user: name("bob") }).unwrap();
    assert_eq!(identify(&fixture, token(2)), unknown);
    assert_eq!(identify(&fixture, names(&["b"])), Ok(CallerId::Anonymous));
    assert!(!fixture.tree.access().is_admin(bob.unwrap()));
}

#[test]
fn an_invalid_command_changes_nothing() {
    let user = || name("alice");
    let role = || name("alice");
    for (command, error) in [
        (new_user("alice", &[]), AccessError::UserExists),
        (new_user("admin", &[]), AccessError::ReservedName),
        (new_user("carol", &["none"]), AccessError::RoleNotFound),
        (AccessCommand::DeleteUser { user: name("admin") }, AccessError::ReservedName),
        (AccessCommand::DeleteUser { user: name("carol") }, AccessError::UserNotFound),
        (add_token("alice", 1), AccessError::CredentialInUse),
        (add_token("alice", 2), AccessError::CredentialInUse),
        (set_names("alice", &["b"]), AccessError::CredentialInUse),
        (
            AccessCommand::RevokeToken { user: user(), token_id: Revision::new(6) },
            AccessError::TokenNotFound,
        ),
        (AccessCommand::GrantRole { user: user(), role: name("none") }, AccessError::RoleNotFound),
        (
            AccessCommand::RevokeRole { user: user(), role: name("bob") },
            AccessError::RoleNotGranted,
        ),
        (AccessCommand::AddRole { role: role(), grants: vec![] }, AccessError::RoleExists),
        (AccessCommand::DeleteRole { role: role() }, AccessError::RoleInUse),
        (
            AccessCommand::AddGrants { role: role(), grants: vec![grant(Permission::Admin, "a")] },
            AccessError::AdminOnPrefix,
        ),
        (
            AccessCommand::RemoveGrants {
                role: role(),
                grants: vec![grant(Permission::Read, "a/b")],
            },
            AccessError::GrantNotFound,
        ),
    ] {
        let mut fixture = with_two_users();
        let before = fixture.tree.clone();
        assert_eq!(fixture.administer(command.clone()), Err(error), "{command:?}");
        assert_eq!(fixture.tree, before);
    }
}

#[test]
fn only_admins_manage_access_in_every_mode() {
    let mut fixture = with_two_users();
    for mode in [AccessMode::Off, AccessMode::LogOnly, AccessMode::On] {
        fixture.set_mode(mode);
        assert_eq!(fixture.tree.access().version().get(), fixture.applied_revision);
        for caller in [CallerId::Anonymous, CallerId::Node, fixture.caller_named("alice")] {
            let (denial, response) =
                split_audit(fixture.apply_as(caller, access(new_user("eve", &[]))));
            assert_eq!(response, Response::PermissionDenied);
            assert!(denial.unwrap().is_enforced);
            assert_eq!(answer(&fixture, caller, AccessQuery::Users { from: None, limit: 9 }), None);
        }
    }
    let bob = fixture.caller_named("bob");
    for (mode, expected) in [
        (AccessMode::Off, AccessResponse::Changed),
        (AccessMode::On, AccessResponse::Failed(AccessError::CertificateRequired)),
    ] {
        let response = fixture.apply_as(bob, access(AccessCommand::SetMode(mode)));
        assert_eq!(response, Response::Access(Box::new(expected)));
    }
}

#[test]
fn explain_shows_the_grants_that_cover_a_key() {
    let fixture = with_two_users();
    let explain = |user, key| {
        let query = AccessQuery::Explain {
            user: name(user),
            permission: Permission::Watch,
            path: path(key),
        };
        match answer(&fixture, fixture.caller_named("alice"), query)? {
            AccessResponse::Explanation(it) => Some((it.is_allowed, it.roles)),
            other => panic!("{other:?}"),
        }
    };
    let role = |grants| vec![RoleInfo::new(name("alice"), grants)];
    let watch = grant(Permission::Watch, "");
    assert_eq!(
        explain("alice", "a/b"),
        Some((true, role(vec![watch.clone(), grant(Permission::Read, "a")])))
    );
    assert_eq!(explain("alice", "ab"), Some((false, role(vec![watch]))), "watch needs read");
    assert_eq!([explain("bob", "a"), explain("nobody", "a")], [None, None]);
}

#[test]
fn permissions_can_be_taken_away_on_a_full_node() {
    let fixture = with_two_users();
    let user = || name("alice");
    let needs_space = |command| {
        let bytes = sent_by(CallerId::Admin, access(command)).encode();
        [fixture.tree.may_grow(&bytes), fixture.tree.writes_data(&bytes)]
    };
    for command in [
        AccessCommand::DeleteUser { user: user() },
        AccessCommand::RevokeToken { user: user(), token_id: Revision::new(5) },
        AccessCommand::RevokeRole { user: user(), role: user() },
        AccessCommand::DeleteRole { role: user() },
        AccessCommand::RemoveGrants { role: user(), grants: vec![grant(Permission::Read, "a")] },
        AccessCommand::SetMode(AccessMode::On),
        set_names("alice", &["a"]),
    ] {
        assert_eq!(needs_space(command.clone()), [false; 2], "{command:?}");
    }
    for command in [new_user("carol", &[]), add_token("alice", 3), set_names("alice", &["c"])] {
        assert_eq!(needs_space(command), [true; 2]);
    }
}

/// Number of commands that succeed before one exceeds a limit.
fn count_until_limit(fixture: &mut TreeFixture, command: impl Fn(usize) -> AccessCommand) -> usize {
    let failure = (0..).find_map(|index| Some((index, fixture.administer(command(index)).err()?)));
    let (count, error) = failure.unwrap();
    assert_matches!(error, AccessError::TooLarge | AccessError::TooManyTokens, "{error}");
    count
}

#[test]
fn users_and_roles_are_bounded() {
    let mut fixture = TreeFixture::at_access_level();
    let mut count =
        |command: &dyn Fn(usize) -> AccessCommand| count_until_limit(&mut fixture, command);
    let numbered = |index: usize| name(&format!("n{index}"));
    assert_eq!(count(&|index| new_user(numbered(index).as_str(), &[])), MAX_USERS);
    assert_eq!(
        count(&|index| AccessCommand::AddRole { role: numbered(index), grants: vec![] }),
        MAX_ROLES
    );
    assert_eq!(
        count(&|index| AccessCommand::GrantRole { user: numbered(0), role: numbered(index) }),
        MAX_ROLES_PER_USER
    );
    assert_eq!(count(&|index| add_token("n0", index as u8)), MAX_TOKENS_PER_USER);
    let many_names = |index: usize| AccessCommand::SetCertificateNames {
        user: numbered(0),
        certificate_names: (0..=index).map(|number| format!("{number}")).collect(),
    };
    assert_eq!(count(&many_names), MAX_CERTIFICATE_NAMES_PER_USER);
    assert_eq!(
        count(&|index| set_names("n0", &[&"x".repeat(MAX_CERTIFICATE_NAME_BYTES + index)])),
        1
    );
    let add_grants = |role, first: usize, count, width: usize| AccessCommand::AddGrants {
        role: numbered(role),
        grants: (first..first + count)
            .map(|it| grant(Permission::Read, &format!("{it:width$}")))
            .collect(),
    };
    assert_eq!(count(&|index| add_grants(0, index, MAX_GRANTS_PER_ROLE, 4)), 1);
    assert_eq!(count(&|index| add_grants(1, index, 1, 4096)), MAX_PREFIX_BYTES_PER_ROLE / 4096);
}

#[test]
fn pages_of_large_roles_are_small_and_complete() {
    let mut fixture = TreeFixture::at_access_level();
    let names: Vec<AccessName> = (0..7).map(|index| name(&format!("r{index}"))).collect();
    for role in &names {
        let grants = (0..10).map(|it| grant(Permission::Read, &format!("{it:4096}"))).collect();
        fixture.administer(AccessCommand::AddRole { role: role.clone(), grants }).unwrap();
    }
    let page = |from: usize, limit| match answer(
        &fixture,
        CallerId::Admin,
        AccessQuery::Roles { from: Some(names[from].clone()), limit },
    ) {
        Some(AccessResponse::Roles { roles, has_more }) => {
            (roles.into_iter().map(|role| role.name).collect::<Vec<_>>(), has_more)
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(page(0, u32::MAX), (names[..2].to_vec(), true));
    assert_eq!(page(2, 1), (names[2..3].to_vec(), true));
    assert_eq!(page(5, u32::MAX), (names[5..].to_vec(), false));
}
