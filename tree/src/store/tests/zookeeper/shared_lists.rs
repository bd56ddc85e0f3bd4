//! A list of children that several clients get is built once, but is never outdated or misdirected.

use super::fixture::{ZkFixture, create, delete, private_acl, set_acl, super_ids};
use crate::api::{NameList, Path, Response, ZkError, ZkIds, ZkRead, ZkResponse};
use crate::store::tests::set;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use zabkeeper_core::replica::application::Application;

fn child(parent: &str, index: usize) -> String {
    format!("{parent}/{index:0300}")
}

/// Both parents get their children at the same revisions, so they have the same Stat.
fn with_two_lists() -> ZkFixture {
    let mut fixture = ZkFixture::new();
    fixture.multi([create("/a"), create("/b")].into()).unwrap();
    for index in 0..20 {
        fixture
            .multi([create(&child("a", index)), create(&child("b", 20 + index))].into())
            .unwrap();
    }
    fixture
}

fn answer(fixture: &mut ZkFixture, path: &str, max_bytes: usize) -> ZkResponse {
    let query = fixture.query(ZkRead::GetChildren(Path::parse(path).unwrap()), max_bytes);
    let response = fixture.base.tree.query(&query);
    fixture.base.tree.on_answered(&query, &response);
    let Response::ZooKeeper(response) = response else { panic!("{response:?}") };
    response
}

fn list(fixture: &mut ZkFixture, path: &str) -> NameList {
    match answer(fixture, path, usize::MAX) {
        ZkResponse::Children(names, _) => names,
        other => panic!("{other:?}"),
    }
}

#[test]
fn list_is_shared_until_a_child_changes() {
    let mut fixture = with_two_lists();
    let [first, other, second] = ["a", "b", "a"].map(|path| list(&mut fixture, path));
    assert!(Arc::ptr_eq(first.shared().unwrap(), second.shared().unwrap()) && first != other);

    let has = |fixture: &mut ZkFixture, name| list(fixture, "a").iter().any(|it| it == name);
    fixture.multi([delete(&child("a", 0), -1), create("a/swapped")].into()).unwrap();
    assert!(has(&mut fixture, "swapped"));
    fixture.multi([create("a/undone"), delete("/missing", -1)].into()).unwrap_err();
    assert!(!has(&mut fixture, "undone"));
    fixture.base.apply(&set("a/native", "1"));
    assert!(has(&mut fixture, "native"));
}

#[test]
fn shared_list_needs_the_permission_and_the_budget_of_each_client() {
    let mut fixture = with_two_lists();
    fixture.write(set_acl("a", private_acl())).unwrap();
    fixture.ids = super_ids();
    let bytes = list(&mut fixture, "a").encoded_bytes();
    assert_eq!(answer(&mut fixture, "a", bytes - 1), ZkResponse::TooLarge);
    fixture.ids = ZkIds::default();
    assert_eq!(answer(&mut fixture, "a", usize::MAX), ZkResponse::Error(ZkError::NoAuth));
}
