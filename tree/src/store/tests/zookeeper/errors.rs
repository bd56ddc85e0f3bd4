//! Tests of the errors of writes, and of their order.

use super::fixture::{
    ZkFixture, check, create, create_as, create_protected, create_sequential, create_with, delete,
    owned_by, private_acl, set_acl, set_data,
};
use crate::api::ZkError::{
    BadArguments, BadVersion, InvalidAcl, NoAuth, NoChildrenForEphemerals, NoNode, NodeExists,
    NotEmpty,
};
use crate::api::{Acl, MAX_PATH_BYTES, Permissions, ZkError, ZkLifetime, ZkOp, ZkOpFailure};
use crate::store::tests::{path, set};
use alloc::vec::Vec;
use alloc::{format, vec};

fn sample() -> ZkFixture {
    let mut fixture = ZkFixture::with([
        create("/open"),
        create_protected("/open/secret", private_acl()),
        create("/open/secret/child"),
        create_protected("/open/leaf", private_acl()),
        create_as("/ephemeral", ZkLifetime::Ephemeral),
        create_with("/locked", private_acl(), ZkLifetime::Ephemeral, false),
    ]);
    fixture.base.apply(&set("native\u{1}/child", ""));
    fixture
}

fn assert_errors(cases: impl IntoIterator<Item = (ZkOp, ZkError)>) {
    let mut fixture = sample();
    let nodes = |fixture: &ZkFixture| fixture.base.tree.list(&path(""), true, None, 100, true);
    let before = (nodes(&fixture), fixture.stat("/"), fixture.base.tree.total_element_count());
    for (op, error) in cases {
        assert_eq!(fixture.write(op.clone()), Err(error), "{op:?}");
    }
    let after = (nodes(&fixture), fixture.stat("/"), fixture.base.tree.total_element_count());
    assert_eq!(after, before);
}

#[test]
fn create_reports_the_first_error_in_zookeepers_order() {
    assert_errors([
        (create("/missing/.."), NoNode),
        (create("/missing/"), NoNode),
        (create("/open/secret/.."), NoAuth),
        (create("/open/secret/child"), NoAuth),
        (create("/locked/child"), NoAuth),
        (create("/ephemeral/."), BadArguments),
        (create("/open/"), BadArguments),
        (create("/open/\u{10000}"), BadArguments),
        (create("/open/a\0b"), BadArguments),
        (create("/native\u{1}/child"), BadArguments),
        (create(&format!("/{}", "a".repeat(MAX_PATH_BYTES + 1))), BadArguments),
        (create_sequential(&format!("/{}", "a".repeat(MAX_PATH_BYTES - 9))), BadArguments),
        (create("/"), NodeExists),
        (create_protected("/open", owned_by("bob", Permissions::NONE)), NodeExists),
        (create("/ephemeral/child"), NoChildrenForEphemerals),
    ]);
}

#[test]
fn other_writes_report_the_first_error_in_zookeepers_order() {
    let set_acl_at = |text, version| ZkOp::SetAcl { path: path(text), acl: private_acl(), version };
    assert_errors([
        (delete("/", 5), BadArguments),
        (delete("/missing/child", 5), NoNode),
        (delete("/open/secret/missing", 5), NoAuth),
        (delete("/open/secret/", 5), NoAuth),
        (delete("/open/secret/child", 5), NoAuth),
        (delete("/open/missing", 5), NoNode),
        (delete("/open/", 5), NoNode),
        (delete("/open\0leaf", -1), NoNode),
        (delete("/open", 5), BadVersion),
        (delete("/open", 0), NotEmpty),
        (set_data("/missing", 5), NoNode),
        (set_data("/open/secret", 5), NoAuth),
        (set_data("/open", 5), BadVersion),
        (set_acl_at("/missing", 5), NoNode),
        (set_acl_at("/open/secret", 5), NoAuth),
        (set_acl_at("/open", 5), BadVersion),
        (check("/missing", 5), NoNode),
        (check("/open/secret", 5), NoAuth),
        (check("/open", 5), BadVersion),
        (ZkOp::Fail(InvalidAcl), InvalidAcl),
    ]);
}

#[test]
fn system_nodes_are_read_only() {
    assert_errors([
        (create("/zookeeper"), NodeExists),
        (create("/zookeeper/quota"), NodeExists),
        (create("/zookeeper/."), BadArguments),
        (create("/zookeeper/new"), NoAuth),
        (create_sequential("/zookeeper/quota"), NoAuth),
        (create("/zookeeper/config/."), NoAuth),
        (create("/zookeeper/missing/new"), NoNode),
        (delete("/zookeeper", -1), BadArguments),
        (delete("/zookeeper/config", -1), BadArguments),
        (delete("/zookeeper/quota/missing", -1), NoNode),
        (set_data("/zookeeper", -1), NoAuth),
        (set_acl("/zookeeper/config", Acl::OPEN), NoAuth),
        (check("/zookeeper", 1), BadVersion),
    ]);
}

#[test]
fn delete_needs_no_permission_on_the_node_itself() {
    let mut fixture = sample();
    assert!(fixture.write(delete("/open/leaf", 0)).is_ok());
    assert!(fixture.write(delete("/native\u{1}/child", 0)).is_ok());
}

#[test]
fn multi_reports_its_first_failure() {
    let mut fixture = sample();
    let ops = vec![create("/new"), create("/new"), ZkOp::Fail(InvalidAcl)];
    assert_eq!(fixture.multi(ops), Err(ZkOpFailure { index: 1, error: NodeExists }));
    assert_eq!(fixture.write(check("/new", -1)), Err(NoNode));
    assert_eq!(fixture.multi(Vec::new()), Ok(Vec::new()));
}
