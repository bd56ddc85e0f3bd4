//! Tests of the encoding of callers, users and roles, and of loading them.

use super::fixture::{
    access, grant, name, new_user, open_native, open_zookeeper, sent_by, sequenced,
};
use crate::api::{
    AccessCommand, AccessMode, Attachment, CallerId, Command, Credential, Permission,
    SessionCommand, TokenDigest, UserId,
};
use crate::store::tests::fixture::{SECRET, TreeFixture};
use crate::store::tests::{checkpoint_changes, set};
use crate::store::{DecodeError, Store};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use proptest::prelude::*;
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Payload, Revision, SessionId};
use zabkeeper_core::zab::SnapshotItem;

/// Commands that cover every caller, every change of users and roles, and each result that a
/// session stores for them. They are applied at the revisions 1, 2, 3 and so on.
pub(in crate::store::tests) fn commands_with_users() -> Vec<Command> {
    let user = || name("alice");
    let role = || name("app");
    let alice = CallerId::User(UserId(Revision::new(3)));
    let session = Attachment { session: SessionId::new(1), since: Revision::new(1) };
    let grants =
        [Permission::Read, Permission::Write, Permission::Watch].map(|it| grant(it, "a/b"));
    let changes = [
        AccessCommand::AddRole { role: role(), grants: grants.into() },
        AccessCommand::AddUser {
            user: user(),
            roles: vec![role()],
            certificate_names: vec!["a.example".into()],
            token: Some(TokenDigest::new([1; 32])),
        },
        AccessCommand::AddToken { user: user(), token: TokenDigest::new([2; 32]) },
        AccessCommand::RevokeToken { user: user(), token_id: Revision::new(3) },
        AccessCommand::SetCertificateNames {
            user: user(),
            certificate_names: vec!["spiffe://a".into()],
        },
        AccessCommand::AddRole { role: name("ops"), grants: vec![] },
        AccessCommand::GrantRole { user: user(), role: name("ops") },
        AccessCommand::RevokeRole { user: user(), role: name("ops") },
        AccessCommand::DeleteRole { role: name("ops") },
        AccessCommand::AddGrants { role: role(), grants: vec![grant(Permission::Admin, "")] },
        AccessCommand::RemoveGrants { role: role(), grants: vec![grant(Permission::Admin, "")] },
        new_user("bob", &[]),
        AccessCommand::DeleteUser { user: name("bob") },
        AccessCommand::SetMode(AccessMode::Off),
        AccessCommand::SetMode(AccessMode::LogOnly),
        AccessCommand::SetMode(AccessMode::On),
    ];
    let mut commands = vec![open_native(SECRET)];
    commands.extend(changes.map(|change| sent_by(CallerId::Admin, access(change))));
    let add_carol = |sequence| sequenced(session, sequence, access(new_user("carol", &[])));
    commands.extend([
        sent_by(
            alice,
            Command::Session(SessionCommand::Claim { attachment: session, secret: SECRET }),
        ),
        sent_by(alice, add_carol(1)),
        sent_by(CallerId::Admin, add_carol(2)),
        sent_by(CallerId::Process, add_carol(3)),
        sent_by(CallerId::Node, set("a", "v")),
        sent_by(alice, open_zookeeper(SECRET)),
    ]);
    let user = UserId(Revision::new(3));
    let credentials = [
        Credential::Token { user, token_id: Revision::new(4) },
        Credential::CertificateNames { user, revision: Revision::new(6) },
    ];
    commands
        .extend(credentials.map(|it| Command::WithCredential(it, Box::new(open_native(SECRET)))));
    commands
}

fn populated() -> TreeFixture {
    let mut fixture = TreeFixture::at_access_level();
    for command in commands_with_users() {
        fixture.apply(&command);
    }
    fixture
}

#[test]
fn a_snapshot_restores_users_roles_mode_and_session_owners() {
    let original = populated();
    let mut loaded = original.clone();
    loaded.reload(|items| items.reverse()).unwrap();
    let summary =
        |tree: &Store| (tree.access().clone(), tree.digest(), tree.memory_bytes(), tree.len());
    assert_eq!(summary(&loaded.tree), summary(&original.tree));
    assert_eq!(loaded.tree.access().mode(), AccessMode::On);
    assert!(loaded.tree.is_empty(), "users and roles are not keys");
}

#[test]
fn checkpoints_contain_every_change() {
    let mut fixture = TreeFixture::at_access_level();
    let mut disk = BTreeMap::new();
    for command in commands_with_users() {
        fixture.apply(&command);
        for change in checkpoint_changes(&mut fixture.tree) {
            match change.value {
                Some(value) => disk.insert(change.key, value),
                None => disk.remove(&change.key),
            };
        }
        let mut loaded = fixture.clone();
        let stored = disk.clone().into_iter().map(|(key, value)| SnapshotItem { key, value });
        loaded.reload(|items| *items = stored.collect()).unwrap();
        assert_eq!(loaded.tree.access(), fixture.tree.access(), "{command:?}");
        assert_eq!(loaded.tree.digest(), fixture.tree.digest());
    }
}

#[test]
fn missing_and_duplicate_elements_are_refused() {
    let is_inconsistent = |result| matches!(result, Err(LoadError::Inconsistent(_)));
    for kind in [6, 7] {
        let result = populated().reload(|items| items.retain(|item| item.key[0] != kind));
        assert!(is_inconsistent(result), "without kind {kind}");
    }
    for kind in [5, 6, 7] {
        let result = populated().reload(|items| {
            items.push(items.iter().find(|item| item.key[0] == kind).unwrap().clone());
        });
        assert!(is_inconsistent(result), "kind {kind} twice");
    }
}

#[test]
fn invalid_callers_and_names_are_refused() {
    for (bytes, error) in [
        (b"\x01\x0a\x00\x01\x03\x01a".as_slice(), DecodeError::Kind(10)),
        (b"\x01\x0a\x07\x01\x03\x01a", DecodeError::Kind(10)),
        (b"\x01\x0a\x05\x01", DecodeError::Kind(10)),
        (b"\x01\x0a\x01\x01\x0a\x02\x01\x03\x01a", DecodeError::Kind(10)),
        (b"\x01\x09\x01\x01\x01\x01\x01\x0a\x02\x01\x03\x01a", DecodeError::Kind(10)),
        (b"\x01\x0a\x02", DecodeError::Short),
        (b"\x01\x0d\x02\x01A", DecodeError::Name),
        (b"\x01\x0d\x0c\x03", DecodeError::Kind(3)),
        (b"\x01\x0d\x08\x01a\xff\xff\xff\xff\x0f", DecodeError::Short),
    ] {
        assert_eq!(Command::decode(bytes), Err(error), "{bytes:?}");
        assert!(!Store::supports(bytes));
    }
}

#[test]
fn below_the_feature_level_callers_leave_no_trace() {
    let mut with_callers = TreeFixture::new();
    let mut without_callers = TreeFixture::new();
    for command in [open_native(SECRET), access(new_user("alice", &[]))] {
        with_callers.apply_as(CallerId::Admin, command.clone());
        without_callers.apply(&command);
    }
    assert_eq!(with_callers.tree, without_callers.tree);
    assert_eq!(with_callers.tree.access().version(), Revision::ZERO);
}

proptest! {
    #[test]
    fn a_damaged_command_is_refused_or_has_one_encoding(
        command in prop::sample::select(commands_with_users()),
        position: prop::sample::Index,
        byte in prop_oneof![0..14u8, any::<u8>()],
    ) {
        let mut bytes = command.encode().to_vec();
        *position.get_mut(&mut bytes) = byte;
        if let Ok(decoded) = Command::decode(&bytes) {
            prop_assert_eq!(decoded.encode(), Payload::from(bytes));
        }
    }
}
