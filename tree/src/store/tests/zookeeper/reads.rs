//! Tests of reads, and of the estimates of their costs.

use super::fixture::{
    ZkFixture, check, create, create_as, create_protected, data, delete, owned_by, private_acl,
    set_acl, set_data, user_ids,
};
use crate::api::ZkEventKind::{ChildrenChanged, Created, DataChanged, Deleted};
use crate::api::ZkWatchKind::{Children, Data, Exists, Persistent, Recursive};
use crate::api::{
    Acl, Command, Permissions, Response, ZkCommand, ZkError, ZkEvent, ZkIds, ZkLifetime, ZkOp,
    ZkRead, ZkResponse, ZkStat, ZkWatch,
};
use crate::store::Store;
use crate::store::tests::{path, set};
use alloc::vec::Vec;
use alloc::{format, vec};
use core::assert_matches;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::Revision;

/// `/big` with a thousand children, whose names take eight bytes each in a reply.
fn big_parent() -> ZkFixture {
    let mut fixture = ZkFixture::with([create("/big")]);
    let child = |number| create_as(&format!("/big/{number:04}"), ZkLifetime::Ephemeral);
    fixture.multi((0..1_000).map(child).collect()).unwrap();
    fixture
}

#[test]
fn system_nodes_appear_only_to_zookeeper_clients() {
    let fixture = ZkFixture::new();
    assert_eq!(fixture.stat("/"), ZkStat { cversion: -1, num_children: 1, ..ZkStat::default() });
    assert_eq!(fixture.names(ZkRead::GetChildren(path("/"))), ["zookeeper"]);
    assert_eq!(fixture.names(ZkRead::GetChildren(path("/zookeeper"))), ["config", "quota"]);
    assert_eq!(fixture.stat("/zookeeper").cversion, -2);
    let config_stat = ZkStat { aversion: -1, ..ZkStat::default() };
    let config = fixture.read(ZkRead::GetData(path("/zookeeper/config")));
    assert_eq!(config, ZkResponse::Data(data(""), config_stat));
    assert_eq!(fixture.read(ZkRead::GetAllChildrenNumber(path("/"))), ZkResponse::Count(3));
    let missing = fixture.read(ZkRead::GetData(path("/zookeeper/missing")));
    assert_eq!(missing, ZkResponse::Error(ZkError::NoNode));
    assert!(fixture.base.keys().is_empty());
}

#[test]
fn native_keys_with_forbidden_characters_stay_distinct() {
    let names = ["\u{7f}", "\u{e000}", "\u{fffd}", "\u{1f600}", "\u{1f601}"];
    let mut fixture = ZkFixture::with([create("/a")]);
    for name in names {
        fixture.base.apply(&set(&format!("/a/{name}"), name));
    }
    assert_eq!(fixture.names(ZkRead::GetChildren(path("/a"))), names);
    for name in names {
        let text = format!("/a/{name}");
        let expected = ZkResponse::Data(data(name), fixture.stat(&text));
        assert_eq!(fixture.read(ZkRead::GetData(path(&text))), expected);
        fixture.write(delete(&text, -1)).unwrap();
        assert_eq!(fixture.write(create(&text)), Err(ZkError::BadArguments));
    }
}

#[test]
fn get_ephemerals_matches_the_text_of_own_paths() {
    let ephemeral = |text| create_as(text, ZkLifetime::Ephemeral);
    let fixture =
        ZkFixture::with([create("/a"), ephemeral("/a/x"), ephemeral("/ab"), ephemeral("/b")]);
    let paths = |prefix: &str| fixture.names(ZkRead::GetEphemerals(prefix.into()));
    for all in ["", " ", "/"] {
        assert_eq!(paths(all), ["/a/x", "/ab", "/b"]);
    }
    assert_eq!(paths("/a"), ["/a/x", "/ab"]);
    assert_eq!(paths("/a/"), ["/a/x"]);
    for none in ["a", "/a\0", "//", "/c"] {
        assert!(paths(none).is_empty(), "{none:?}");
    }
}

#[test]
fn get_acl_masks_digests_without_admin() {
    let acl = owned_by("alice", Permissions::READ);
    let mut fixture = ZkFixture::with([create_protected("/a", acl.clone())]);
    let ZkResponse::Acl(masked, stat) = fixture.read(ZkRead::GetAcl(path("a"))) else { panic!() };
    let ids: Vec<_> = masked.entries().unwrap().iter().map(|entry| &entry.id.id).collect();
    assert_eq!(ids, ["alice:x", "anyone"]);
    fixture.ids = user_ids("alice");
    assert_eq!(fixture.read(ZkRead::GetAcl(path("a"))), ZkResponse::Acl(acl.clone(), stat));
    assert_eq!(fixture.base.tree.acl(&path("a")), Some(acl));
}

#[test]
fn reads_of_a_multi_read_fail_independently() {
    let fixture = ZkFixture::with([create("/a"), create_protected("/secret", private_acl())]);
    let reads = ["missing", "secret", "a"].map(|text| ZkRead::GetData(path(text)));
    let expected = vec![
        ZkResponse::Error(ZkError::NoNode),
        ZkResponse::Error(ZkError::NoAuth),
        ZkResponse::Data(None, fixture.stat("a")),
    ];
    assert_eq!(fixture.read(ZkRead::Multi(reads.into())), ZkResponse::Multi(expected));
}

#[test]
fn reply_above_its_limit_is_replaced() {
    let mut fixture = big_parent();
    let children = || ZkRead::GetChildren(path("big"));
    assert_matches!(fixture.read_within(children(), 8_000), ZkResponse::Children(..));
    fixture.write(ZkOp::SetData { path: path("big"), data: data("value"), version: -1 }).unwrap();
    assert_matches!(fixture.read_within(ZkRead::GetData(path("big")), 1), ZkResponse::Data(..));
    for (read, limit) in [
        (children(), 7_999),
        (children(), 10),
        (ZkRead::GetEphemerals("/".into()), 8_000),
        (ZkRead::Multi(vec![children(); 3]), 20_000),
        (ZkRead::Multi(vec![ZkRead::Fail(ZkError::NoNode); 1_000]), 8_000),
    ] {
        assert_eq!(fixture.read_within(read, limit), ZkResponse::TooLarge);
    }
}

#[test]
fn estimates_grow_with_the_reply() {
    let fixture = big_parent();
    let children = || ZkRead::GetChildren(path("big"));
    let estimates = |read, limit| {
        let query = fixture.query(read, limit);
        (
            fixture.base.tree.page_bytes(&query),
            Store::response_cost(&fixture.base.tree.query(&query)),
        )
    };
    assert_eq!(estimates(ZkRead::Exists(path("big")), usize::MAX), (81, 1));
    assert_eq!(estimates(children(), usize::MAX), (64_081, 251));
    assert_eq!(estimates(ZkRead::Multi(vec![children(); 2]), usize::MAX), (128_162, 503));
    assert_eq!(estimates(ZkRead::GetEphemerals("/".into()), usize::MAX), (13_081, 1_001));
    assert_eq!(estimates(ZkRead::GetAllChildrenNumber(path("big")), usize::MAX), (81, 16));
    let (bytes, cost) = estimates(children(), 7_000);
    assert!(bytes == 7_000 && cost > 251);
    assert_eq!(Store::response_cost(&Response::ZooKeeper(ZkResponse::Empty)), 1);
}

#[test]
fn full_node_still_accepts_writes_that_free_space() {
    let fixture = ZkFixture::with([create("/empty"), create("/filled"), set_data("/filled", 0)]);
    let tree = &fixture.base.tree;
    let write = |ops: &[ZkOp]| {
        Command::ZooKeeper(ZkCommand::Write { ids: ZkIds::default(), ops: ops.into() })
    };
    for (ops, may_grow, writes_data) in [
        (vec![check("/empty", 0), delete("/empty", 0)], false, false),
        (vec![delete("/empty", 0), create("/new")], true, true),
        (vec![set_data("/empty", 0)], true, true),
        (vec![set_data("/filled", 1)], false, true),
        (vec![set_acl("/empty", private_acl())], true, true),
        (vec![set_acl("/empty", Acl::OPEN)], false, true),
    ] {
        let bytes = write(&ops).encode();
        assert_eq!(
            (tree.may_grow(&bytes), tree.writes_data(&bytes)),
            (may_grow, writes_data),
            "{ops:?}"
        );
    }
    let single = write(&[set_data("/empty", 0)]);
    assert_eq!((single.txn_element_count(), single.max_value_bytes()), (0, 3));
    let multi = write(&vec![check("/empty", 0); 10_000]);
    assert_eq!(multi.txn_element_count(), 10_000);
    assert!(tree.is_slow_to_apply(&multi.encode()) && !tree.is_slow_to_apply(&single.encode()));
}

#[test]
fn set_watches_reports_the_changes_that_the_client_may_see() {
    let mut fixture = ZkFixture::with([create("/set"), create("/parent"), create("/same")]);
    let since = Revision::new(fixture.zxid() as u64);
    let changes = vec![
        set_data("/set", 0),
        create("/parent/new"),
        create_protected("/secret", private_acl()),
    ];
    fixture.multi(changes).unwrap();
    for (text, kind, missed) in [
        ("missing", Data, Some(Deleted)),
        ("set", Data, Some(DataChanged)),
        ("parent", Data, None),
        ("same", Data, None),
        ("missing", Exists, None),
        ("same", Exists, Some(Created)),
        ("missing", Children, Some(Deleted)),
        ("parent", Children, Some(ChildrenChanged)),
        ("parent/new", Children, Some(ChildrenChanged)),
        ("set", Children, None),
        ("same", Children, None),
        ("set", Persistent, None),
        ("missing", Recursive, None),
        ("secret", Exists, None),
        ("secret", Data, None),
        ("zookeeper/config", Data, None),
    ] {
        let watches = vec![ZkWatch { path: path(text), kind }];
        let response = fixture.read(ZkRead::SetWatches { since, watches: watches.clone() });
        let expected = match missed {
            Some(kind) => ZkResponse::WatchesRestored {
                missed: vec![ZkEvent { kind, path: path(text) }],
                watches: Vec::new(),
            },
            None => ZkResponse::WatchesRestored { missed: Vec::new(), watches },
        };
        assert_eq!(response, expected, "{text} {kind:?}");
    }
}

#[test]
fn estimate_of_a_list_follows_its_long_names() {
    let names = [1, 60, 61, 1_500].map(|bytes| format!("/dir/{}", "x".repeat(bytes)));
    let mut fixture = ZkFixture::with([create("/dir"), create("/other")]);
    let estimate = |fixture: &ZkFixture, parent| {
        fixture.base.tree.page_bytes(&fixture.query(ZkRead::GetChildren(path(parent)), usize::MAX))
    };
    let empty_bytes = estimate(&fixture, "dir");
    for name in &names {
        fixture.write(create(name)).unwrap();
    }
    let full_bytes = empty_bytes + 64 + 64 + 65 + 1_504;
    assert_eq!((estimate(&fixture, "dir"), estimate(&fixture, "other")), (full_bytes, empty_bytes));

    fixture.multi(vec![delete(&names[3], -1), ZkOp::Fail(ZkError::NoNode)]).unwrap_err();
    assert_eq!(estimate(&fixture, "dir"), full_bytes);
    fixture.reload(|_| ()).unwrap();
    assert_eq!(estimate(&fixture, "dir"), full_bytes);
    for name in &names {
        fixture.write(delete(name, -1)).unwrap();
    }
    assert_eq!(estimate(&fixture, "dir"), empty_bytes);
}
