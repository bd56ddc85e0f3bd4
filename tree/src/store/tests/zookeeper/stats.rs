//! Tests of the Stat and of sequence numbers.

use super::fixture::{
    ZkFixture, check, create, create_sequential, data, delete, private_acl, set_acl, set_data,
    super_ids,
};
use crate::api::{Stat, ZkError, ZkOp, ZkOpResult, ZkRead, ZkResponse, ZkStat};
use crate::store::snapshot::format::to_item;
use crate::store::tests::reference_tree::entry_meta;
use crate::store::tests::{path, set};
use crate::store::tree::node::Node;
use alloc::vec;
use zabkeeper_core::replica::application::Application;

/// A fixture with the node `/a`, whose stat would take billions of writes to reach.
fn with_edited_stat(edit: impl FnOnce(&mut Stat)) -> ZkFixture {
    let mut fixture = ZkFixture::with([create("/a")]);
    let mut stat = fixture.base.tree.get(&path("a")).unwrap().stat;
    edit(&mut stat);
    let item = to_item(&"a".into(), &Node::new("a", b"", stat));
    fixture.reload(|items| *items.last_mut().unwrap() = item).unwrap();
    fixture
}

#[test]
fn new_node_has_the_zxid_and_the_milliseconds_of_its_entry() {
    let fixture = ZkFixture::with([create("/a")]);
    let zxid = fixture.zxid();
    let time = entry_meta(zxid as u64).time.as_millis() as i64;
    let expected = ZkStat {
        czxid: zxid,
        mzxid: zxid,
        pzxid: zxid,
        ctime: time,
        mtime: time,
        ..ZkStat::default()
    };
    assert_eq!(fixture.stat("/a"), expected);
}

#[test]
fn only_creations_and_deletions_of_children_change_the_parent() {
    let mut fixture = ZkFixture::with([create("/a"), create("/a/b")]);
    let before = fixture.stat("/a");
    assert_eq!((before.cversion, before.num_children, before.pzxid), (1, 1, fixture.zxid()));
    fixture.write(set_data("/a/b", 0)).unwrap();
    fixture.write(set_acl("/a/b", private_acl())).unwrap();
    assert_eq!(fixture.stat("/a"), before);
    fixture.write(delete("/a/b", 1)).unwrap();
    let expected = ZkStat { cversion: 2, num_children: 0, pzxid: fixture.zxid(), ..before };
    assert_eq!(fixture.stat("/a"), expected);
}

#[test]
fn set_acl_changes_only_the_version_of_the_acl() {
    let mut fixture = ZkFixture::with([create("/a"), set_data("/a", 0)]);
    let expected = ZkStat { aversion: 1, ..fixture.stat("/a") };
    assert_eq!(fixture.write(set_acl("/a", private_acl())), Ok(ZkOpResult::Updated(expected)));
    assert_eq!(fixture.base.tree.drain_effects().count(), 0);
}

#[test]
fn null_data_differs_from_empty_data() {
    let mut fixture = ZkFixture::with([create("/a")]);
    let read = |fixture: &ZkFixture| match fixture.read(ZkRead::GetData(path("a"))) {
        ZkResponse::Data(data, stat) => (data, stat.data_length),
        other => panic!("{other:?}"),
    };
    assert_eq!(read(&fixture), (None, 0));
    fixture.base.apply(&set("a", ""));
    assert_eq!(read(&fixture), (data(""), 0));
    fixture.write(ZkOp::SetData { path: path("a"), data: None, version: 1 }).unwrap();
    assert_eq!(read(&fixture), (None, 0));
}

#[test]
fn sequence_number_counts_every_successful_creation() {
    let mut fixture = ZkFixture::with([create("/q")]);
    for _ in 0..5 {
        fixture.multi(vec![create("/q/x"), delete("/q/x", 0)]).unwrap();
    }
    fixture.multi(vec![create_sequential("/q/n-"), check("/q", 7)]).unwrap_err();
    assert_eq!(fixture.created_path(create_sequential("/q/n-")), "/q/n-0000000005");
    // Unlike for native clients, a higher number in an existing name is not skipped.
    fixture.write(create("/q/0000000100")).unwrap();
    assert_eq!(fixture.created_path(create_sequential("/q/")), "/q/0000000007");
    assert_eq!(fixture.created_path(create_sequential("/")), "/0000000001");
}

#[test]
fn sequence_number_continues_beyond_31_bits() {
    let mut fixture = with_edited_stat(|stat| {
        stat.children_version = 2 * i32::MAX as u64;
        stat.children_changed = stat.created;
    });
    assert_eq!(fixture.created_path(create_sequential("/a/")), "/a/2147483647");
    assert_eq!(fixture.created_path(create_sequential("/a/")), "/a/2147483648");
    assert_eq!(fixture.stat("/a").cversion, 0);
}

#[test]
fn versions_wrap_at_32_bits() {
    let mut fixture = with_edited_stat(|stat| stat.version = i32::MAX as u64);
    fixture.write(set_data("/a", i32::MAX)).unwrap();
    assert_eq!(fixture.stat("/a").version, i32::MIN);
    fixture.write(check("/a", i32::MIN)).unwrap();

    let mut fixture = with_edited_stat(|stat| {
        stat.version = u32::MAX.into();
        stat.access.version = u32::MAX;
    });
    assert_eq!((fixture.stat("/a").version, fixture.stat("/a").aversion), (-1, -1));
    assert_eq!(fixture.write(set_data("/a", 0)), Err(ZkError::BadVersion));
    fixture.ids = super_ids();
    fixture.multi(vec![set_data("/a", -1), check("/a", 0), set_acl("/a", private_acl())]).unwrap();
    assert_eq!((fixture.stat("/a").version, fixture.stat("/a").aversion), (0, 0));
}
