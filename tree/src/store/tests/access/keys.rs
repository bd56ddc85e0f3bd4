//! Examples of what roles allow on keys, and of how they combine with ACLs.

use super::fixture::{grant, name, open_native, open_zookeeper, sent_by, sequenced, split_audit};
use crate::api::{
    AccessCommand, AccessDenial, AccessMode, Acl, AclEntry, CallerId, Command, CommandError,
    CreateMode, ParentPolicy, Permission, Permissions, Query, Response, Step, Txn, ZkCommand,
    ZkError, ZkId, ZkIds, ZkLifetime, ZkOp, ZkOpFailure, ZkQuery, ZkRead, ZkResponse, ZkStat,
    ZkWatch, ZkWatchKind,
};
use crate::store::tests::fixture::{SECRET, TreeFixture, add, add_sequential, txn, txn_failure};
use crate::store::tests::{path, set};
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::assert_matches;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::Revision;

fn with_user(grants: &[(Permission, &str)]) -> (TreeFixture, CallerId) {
    let mut fixture = TreeFixture::at_access_level();
    let grants = grants.iter().map(|(permission, prefix)| grant(*permission, prefix)).collect();
    let user = fixture.add_user("alice", grants);
    fixture.set_mode(AccessMode::On);
    (fixture, user)
}

#[test]
fn a_refusal_undoes_the_transaction_and_names_the_first_missing_permission() {
    let (mut fixture, caller) = with_user(&[(Permission::Write, "app")]);
    let command = txn(["app/x", "apple", "b"].map(|key| add(key, CreateMode::Persistent)).into());
    let denial = |is_enforced| {
        Some(AccessDenial {
            caller,
            permission: Permission::Write,
            path: path("apple"),
            is_enforced,
        })
    };
    let refusal = txn_failure(1, CommandError::PermissionDenied);
    assert_eq!(split_audit(fixture.apply_as(caller, command.clone())), (denial(true), refusal));
    assert!(fixture.tree.is_empty());
    fixture.set_mode(AccessMode::LogOnly);
    assert_eq!(split_audit(fixture.apply_as(caller, command)).0, denial(false));
    assert_eq!(fixture.keys(), ["/app", "/app/x", "/apple", "/b"]);
}

#[test]
fn a_revocation_applies_to_the_next_entry() {
    let (mut fixture, user) = with_user(&[(Permission::Write, "a")]);
    assert_matches!(fixture.apply_as(user, set("a", "1")), Response::Written(Ok(_)));
    fixture
        .administer(AccessCommand::RevokeRole { user: name("alice"), role: name("alice") })
        .unwrap();
    let (_, response) = split_audit(fixture.apply_as(user, set("a", "2")));
    assert_eq!(response, Response::Written(Err(CommandError::PermissionDenied)));
}

#[test]
fn a_parent_outside_the_grants_does_not_reveal_why_it_can_have_no_child() {
    let (mut fixture, user) = with_user(&[(Permission::Write, "p/c")]);
    let create = |fixture: &mut TreeFixture, parents| {
        let step = Step::Set { path: path("p/c"), value: b"".as_slice().into(), parents };
        split_audit(fixture.apply_as(user, txn(vec![step]))).1.command_error()
    };
    let denied = Some(CommandError::PermissionDenied);
    assert_eq!(create(&mut fixture, ParentPolicy::Make), denied);
    assert_eq!(create(&mut fixture, ParentPolicy::Need), denied);
    let mut ephemeral = fixture.clone();
    let session = ephemeral.open_as(CallerId::Admin, open_native(SECRET));
    ephemeral.apply_as(
        CallerId::Admin,
        sequenced(session, 1, txn(vec![add("p", CreateMode::Ephemeral)])),
    );
    assert_eq!((create(&mut ephemeral, ParentPolicy::Need), ephemeral.tree.len()), (denied, 2));
    fixture.apply_as(CallerId::Admin, set("p", ""));
    assert_eq!(create(&mut fixture, ParentPolicy::Need), None);
}

#[test]
fn a_sequential_key_needs_a_grant_for_its_name() {
    let (mut fixture, user) = with_user(&[(Permission::Write, "q/n0000000000")]);
    fixture.apply_as(CallerId::Admin, set("q", ""));
    let mut create = || split_audit(fixture.apply_as(user, txn(vec![add_sequential("q", "n")]))).0;
    assert_eq!(create(), None);
    assert_eq!(create().unwrap().path, path("q/n0000000001"));
}

#[test]
fn expiry_needs_no_permission() {
    let (mut fixture, _) = with_user(&[]);
    fixture.apply_as(CallerId::Admin, set("a", ""));
    let then = vec![Step::Delete { path: path("a"), recursive: false }];
    fixture.apply(&Command::Expiry(Txn { then, ..Txn::default() }));
    assert!(fixture.tree.is_empty());
}

#[test]
fn admins_bypass_acls_only_on_the_native_port() {
    let (mut fixture, user_with_admin_role) = with_user(&[(Permission::Admin, "")]);
    fixture.apply_as(CallerId::Admin, set("a", ""));
    let session = fixture.open_as(CallerId::Admin, open_zookeeper(SECRET));
    let acl = Acl::new(vec![AclEntry { permissions: Permissions::READ, id: ZkId::anyone() }]);
    let mut set_acl = |sequence| {
        let ops = vec![ZkOp::SetAcl { path: path("a"), acl: acl.clone(), version: -1 }];
        let write = Command::ZooKeeper(ZkCommand::Write { ids: ZkIds::default(), ops });
        fixture.apply_as(CallerId::Admin, sequenced(session, sequence, write))
    };
    assert_matches!(set_acl(1), Response::ZooKeeper(ZkResponse::Written(Ok(_))));
    let failure = ZkOpFailure { index: 0, error: ZkError::NoAuth };
    assert_eq!(set_acl(2), Response::ZooKeeper(ZkResponse::Written(Err(failure))));
    let errors = [CallerId::Admin, user_with_admin_role, CallerId::Process]
        .map(|caller| fixture.apply_as(caller, set("a", "1")).command_error());
    assert_eq!(errors, [None, None, Some(CommandError::PermissionDenied)]);
}

#[test]
fn set_watches_keeps_only_the_watches_with_read_and_watch() {
    let grants = [(Permission::Read, "a"), (Permission::Watch, "a/b"), (Permission::Watch, "c")];
    let (mut fixture, user) = with_user(&grants);
    let attachment = fixture.open_as(user, open_zookeeper(SECRET));
    let watches_on = |keys: &[&str]| -> Vec<ZkWatch> {
        keys.iter().map(|key| ZkWatch { path: path(key), kind: ZkWatchKind::Persistent }).collect()
    };
    let watches = watches_on(&["a", "a/b", "c", "zookeeper/config"]);
    let read = ZkRead::SetWatches { since: Revision::ZERO, watches };
    let query = ZkQuery {
        attachment: Some(attachment),
        after_sequence: 0,
        ids: ZkIds::default(),
        max_reply_bytes: 999,
        read,
    };
    let (denial, response) = split_audit(fixture.query_as(user, Query::ZooKeeper(Box::new(query))));
    assert_eq!(denial.map(|it| (it.permission, it.path)), Some((Permission::Watch, path("a"))));
    let watches = watches_on(&["a/b", "zookeeper/config"]);
    assert_eq!(
        response,
        Response::ZooKeeper(ZkResponse::WatchesRestored { missed: vec![], watches })
    );
}

#[test]
fn estimates_of_costs_see_through_the_caller() {
    let (mut fixture, user) = with_user(&[(Permission::Read, ""), (Permission::Write, "")]);
    fixture.apply_as(user, set("a/b", "value"));
    let delete = sent_by(user, txn(vec![Step::Delete { path: path("a"), recursive: true }]));
    assert!(fixture.tree.is_slow_to_apply(&delete.encode()));
    assert!(!fixture.tree.may_grow(&delete.encode()));
    assert_eq!((delete.txn_element_count(), fixture.tree.implicit_key_count(&delete, 9)), (1, 1));
    let list =
        Query::List { path: path("a"), recursive: true, after: None, limit: 9, with_values: true };
    let list = Query::AsCaller(user, Box::new(list));
    assert!(list.is_paged() && fixture.tree.page_bytes(&list) > "value".len());
}

#[test]
fn recipes_learn_only_whether_the_ancestors_of_a_grant_exist() {
    let (mut fixture, user) =
        with_user(&[(Permission::Write, "teams/billing/locks"), (Permission::Read, "missing/a")]);
    for key in ["teams/billing", "teams/search", "team"] {
        fixture.apply_as(CallerId::Admin, set(key, "secret"));
    }
    let attachment = fixture.open_as(user, open_zookeeper(SECRET));
    let read = |read| {
        let ids = ZkIds::default();
        let query = ZkQuery {
            attachment: Some(attachment),
            after_sequence: 0,
            ids,
            max_reply_bytes: 999,
            read,
        };
        match split_audit(fixture.query_as(user, Query::ZooKeeper(Box::new(query)))) {
            (denial, Response::ZooKeeper(response)) => (denial.is_some(), response),
            other => panic!("{other:?}"),
        }
    };
    let refusal = (true, ZkResponse::Error(ZkError::NoAuth));
    for key in ["", "teams", "teams/billing"] {
        assert_eq!(read(ZkRead::Exists(path(key))), (false, ZkResponse::Stat(ZkStat::default())));
        assert_eq!(read(ZkRead::GetData(path(key))), refusal);
        assert_eq!(read(ZkRead::GetChildren(path(key))), refusal);
    }
    assert_eq!(read(ZkRead::Exists(path("missing"))), (false, ZkResponse::Error(ZkError::NoNode)));
    for key in ["teams/search", "teams/absent", "team"] {
        assert_eq!(read(ZkRead::Exists(path(key))), refusal);
    }

    for (sequence, (parent, name, error)) in (1..).zip([
        ("", "teams", ZkError::NodeExists),
        ("teams", "billing", ZkError::NodeExists),
        ("teams", "search", ZkError::NoAuth),
        ("", "missing", ZkError::NoAuth),
    ]) {
        let ops = vec![ZkOp::Create {
            parent: path(parent),
            name: name.into(),
            data: None,
            acl: Acl::OPEN,
            lifetime: ZkLifetime::Persistent,
            is_sequential: false,
        }];
        let write = Command::ZooKeeper(ZkCommand::Write { ids: ZkIds::default(), ops });
        let (denial, response) =
            split_audit(fixture.apply_as(user, sequenced(attachment, sequence, write)));
        let failure = ZkOpFailure { index: 0, error };
        assert_eq!(response, Response::ZooKeeper(ZkResponse::Written(Err(failure))), "{name}");
        assert_eq!(denial.is_some(), error == ZkError::NoAuth, "{name}");
    }
}
