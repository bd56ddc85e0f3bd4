//! Tests of roles in the listings that leave out hidden keys.

use super::fixture::{grant, open_native, sequenced, split_audit};
use crate::api::{AccessMode, CallerId, CreateMode, Path, Permission, Query, Response};
use crate::store::tests::fixture::{SECRET, TreeFixture, add, txn};
use crate::store::tests::{path, set};
use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

#[test]
fn roles_hide_foreign_sessions_and_keys_with_unreadable_parents() {
    let mut fixture = TreeFixture::at_access_level();
    let grants = vec![grant(Permission::Write, ""), grant(Permission::Read, "b")];
    let alice = fixture.add_user("alice", grants);
    let bob = fixture.add_user("bob", vec![grant(Permission::Read, "")]);
    let attachment = fixture.open_as(alice, open_native(SECRET));
    let keys = ["a/1", "b/1", "c/1"].map(|key| add(key, CreateMode::Ephemeral));
    fixture.apply_as(alice, sequenced(attachment, 1, txn(keys.into())));
    let session = attachment.session;
    let query = Query::SessionKeys { session, path: Path::root(), after: None, limit: 9 };
    let names = |fixture: &TreeFixture, caller| match fixture.query_as(caller, query.clone()) {
        Response::List(page) => page
            .map(|it| it.nodes.iter().map(|it| it.path.to_string()).collect::<Vec<_>>().join(" ")),
        other => panic!("{other:?}"),
    };
    fixture.set_mode(AccessMode::LogOnly);
    assert_eq!(names(&fixture, alice).as_deref(), Some("/a/1 /b/1 /c/1"));
    fixture.set_mode(AccessMode::On);
    assert_eq!(names(&fixture, CallerId::Admin).as_deref(), Some("/a/1 /b/1 /c/1"));
    assert_eq!(names(&fixture, alice).as_deref(), Some("/b/1"));
    assert_eq!(names(&fixture, bob), None);
    let (_, response) = split_audit(fixture.query_as(CallerId::Anonymous, query.clone()));
    assert_eq!(response, Response::PermissionDenied);
}

#[test]
fn a_role_refuses_a_partial_listing_whether_or_not_its_key_exists() {
    let mut fixture = TreeFixture::at_access_level();
    let alice = fixture.add_user("alice", vec![grant(Permission::Read, "b")]);
    fixture.apply(&set("a/1", ""));
    fixture.set_mode(AccessMode::On);
    for path in [path("a"), path("missing")] {
        let query =
            Query::PartialList { path, recursive: true, after: None, limit: 9, with_values: true };
        let (denial, response) = split_audit(fixture.query_as(alice, query));
        assert_eq!((denial.is_some(), response), (true, Response::PermissionDenied));
    }
}
