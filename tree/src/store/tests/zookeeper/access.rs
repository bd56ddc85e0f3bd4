//! Tests of what native clients and watches may see, and of the storage of ACLs. `model.rs` compares
//! the permissions of all writes, and of ZooKeeper's reads, with the reference.

use super::fixture::{
    ZkFixture, check, create, create_protected, delete, digest_id, owned_by, private_acl, set_acl,
    set_data, super_ids, user_ids,
};
use super::model::run_with_reference;
use super::reference::permits;
use super::strategies::{arb_actions, arb_path};
use crate::api::{
    Acl, AclEntry, Check, Command, CommandError, ExpectedState, Path, Permissions, Query, Response,
    Stat, Step, Txn, Watch, WatchReport, WatchScope, WatchStatus, ZkIds,
};
use crate::store::WatchFanout;
use crate::store::snapshot::format::ElementKind;
use crate::store::tests::fixture::{add_sequential, txn, txn_failure};
use crate::store::tests::{path, set};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use alloc::{format, vec};
use proptest::prelude::*;
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::Revision;
use zabkeeper_core::zab::SnapshotItem;

fn is_acl(item: &SnapshotItem) -> bool {
    item.key[0] == ElementKind::Acl as u8
}

fn stored_acl_count(fixture: &ZkFixture) -> usize {
    let tree = &fixture.base.tree;
    tree.total_element_count() - tree.len() - tree.session_count()
}

fn resume_watch(fixture: &ZkFixture, watch: Watch, after: u64) -> WatchReport {
    match fixture.base.tree.query(&Query::Watch { watch, after: Some(Revision::new(after)) }) {
        Response::Changes(report) => report,
        other => panic!("{other:?}"),
    }
}

proptest! {
    #[test]
    fn native_reads_and_conditions_need_read(actions in arb_actions(), path in arb_path()) {
        let (mut fixture, reference) = run_with_reference(&actions);
        let node = reference.nodes.get(&path);
        let is_denied = node.is_some_and(|it| !permits(&it.acl, &ZkIds::default(), Permissions::READ));
        let response = fixture.base.tree.query(&Query::Get { path: path.clone() });
        prop_assert_eq!(response == Response::PermissionDenied, is_denied);
        let check = Check { path: path.clone(), expected: ExpectedState::Absent };
        for txn in [
            Txn { then: vec![Step::Get(path)], ..Txn::default() },
            Txn { then: vec![Step::Check(check.clone())], ..Txn::default() },
            Txn { checks: vec![check], ..Txn::default() },
        ] {
            let error = fixture.base.apply(&Command::Txn(txn)).command_error();
            prop_assert_eq!(error == Some(CommandError::PermissionDenied), is_denied);
        }
    }

    #[test]
    fn native_listing_is_complete_or_refused(
        actions in arb_actions(),
        after in prop::option::of(arb_path()),
        recursive: bool,
        with_values: bool,
    ) {
        let (fixture, reference) = run_with_reference(&actions);
        let is_public = |path: &Path| permits(&reference.nodes[path].acl, &ZkIds::default(), Permissions::READ);
        for top in reference.nodes.keys() {
            let query = Query::List { path: top.clone(), recursive, after: after.clone(), limit: 100, with_values };
            let mut expected = fixture.base.tree.list(top, recursive, after.as_ref(), 100, with_values).unwrap();
            let shows_secret = |path: &Path| !is_public(&path.parent().unwrap()) || with_values && !is_public(path);
            let must_be_refused = !is_public(top) || expected.nodes.iter().any(|it| shows_secret(&it.path));
            let response = fixture.base.tree.query(&query);
            if response == Response::PermissionDenied {
                // A page that begins within an unreadable subtree may be refused even at its end.
                prop_assert!(must_be_refused || recursive && after.is_some(), "{query:?}");
                continue;
            }
            prop_assert!(!must_be_refused, "{query:?}");
            for unreadable in expected.nodes.iter_mut().filter(|it| !is_public(&it.path)) {
                unreadable.stat = Stat::default();
            }
            prop_assert_eq!(response, Response::List(Some(expected)));
        }
    }
}

#[test]
fn refused_step_undoes_the_transaction() {
    let mut fixture =
        ZkFixture::with([create_protected("/q", owned_by("alice", Permissions::READ))]);
    let steps = vec![add_sequential("open", ""), add_sequential("q", "")];
    assert_eq!(fixture.base.apply(&txn(steps)), txn_failure(1, CommandError::PermissionDenied));
    assert_eq!(fixture.base.keys(), ["/q"]);
}

#[test]
fn operations_on_a_subtree_check_its_inner_nodes() {
    let mut fixture = ZkFixture::with([
        create("/top"),
        create_protected("/top/inner", private_acl()),
        create("/top/inner/a"),
        create("/top/inner/b"),
    ]);
    let keys = fixture.base.keys();
    let top = || path("top");
    for command in
        [Command::Delete { path: top(), recursive: true }, Command::Clear { path: top() }]
    {
        let error = fixture.base.apply(&command).command_error();
        assert_eq!(error, Some(CommandError::PermissionDenied), "{command:?}");
    }
    assert_eq!(fixture.base.keys(), keys);
    for after in [None, Some(path("top/inner")), Some(path("top/inner/a"))] {
        let list =
            Query::List { path: top(), recursive: true, after, limit: 9, with_values: false };
        assert_eq!(fixture.base.tree.query(&list), Response::PermissionDenied, "{list:?}");
    }
}

#[test]
fn native_watches_omit_unreadable_keys() {
    let mut fixture = ZkFixture::new();
    let watch = Watch { path: Path::root(), scope: WatchScope::Subtree, values: true };
    let mut fanout = WatchFanout::default();
    let topic = fanout.add(&watch, 0);
    fixture.ids = user_ids("alice");
    for ops in [
        vec![create_protected("/secret", private_acl()), create("/open")],
        vec![set_data("/secret", 0)],
        vec![delete("/secret", 1)],
    ] {
        fixture.multi(ops).unwrap();
        let effects: Vec<_> = fixture.base.tree.drain_effects().collect();
        fanout.on_applied(Revision::new(fixture.zxid() as u64), &effects);
    }
    let (_, live) = fanout.take_changes(topic, 0, usize::MAX).unwrap();
    let paths: Vec<Vec<Path>> =
        live.iter().map(|it| it.effects.iter().map(|effect| effect.path()).collect()).collect();
    assert_eq!(paths, [[path("open")]]);
    assert_eq!(resume_watch(&fixture, watch, 0).changes, live);
}

#[test]
fn resumed_watch_does_not_reveal_when_an_unreadable_key_changed() {
    let mut fixture =
        ZkFixture::with([create("/open"), create_protected("/secret", private_acl())]);
    let after = fixture.zxid() as u64;
    fixture.base.apply(&set("other", ""));
    fixture.reload(|_| {}).unwrap();
    let status = |text| {
        resume_watch(
            &fixture,
            Watch { path: path(text), scope: WatchScope::Node, values: false },
            after,
        )
        .status
    };
    assert_eq!(status("open"), WatchStatus::Live);
    let watch = Watch { path: path("secret"), scope: WatchScope::Node, values: false };
    for after in [None, Some(Revision::new(after))] {
        let query = Query::Watch { watch: watch.clone(), after };
        assert_eq!(fixture.base.tree.query(&query), Response::PermissionDenied);
    }
    assert_eq!(status("secret/missing"), WatchStatus::ChangesLost);
}

#[test]
fn effects_keep_the_acls_that_everybody_cannot_read() {
    let readable = owned_by("bob", Permissions::READ);
    let mut fixture = ZkFixture::with([
        create_protected("/p", private_acl()),
        create("/p/open"),
        create_protected("/public", readable),
    ]);
    fixture.ids = user_ids("alice");
    fixture.multi(vec![delete("/p/open", 0), delete("/p", 0), delete("/public", 0)]).unwrap();
    assert_eq!(stored_acl_count(&fixture), 0);
    let acls: Vec<_> = fixture
        .base
        .tree
        .drain_effects()
        .map(|effect| effect.acls.map(|it| (it.node.clone(), it.parent.clone())))
        .collect();
    assert_eq!(acls, [Some((Acl::OPEN, private_acl())), Some((private_acl(), Acl::OPEN)), None]);
}

#[test]
fn equal_acls_share_an_element_until_their_last_use() {
    let mut fixture = ZkFixture::with([create("/first"), delete("/first", 0)]);
    let empty_bytes = fixture.base.tree.memory_bytes();
    fixture.ids = user_ids("alice");
    fixture.multi(["/a", "/b"].map(|text| create_protected(text, private_acl())).into()).unwrap();
    assert_eq!(stored_acl_count(&fixture), 1);
    let other = owned_by("bob", Permissions::NONE);
    fixture
        .multi(vec![create_protected("/c", other), delete("/a", 0), delete("/b", 0), check("/", 7)])
        .unwrap_err();
    assert_eq!(stored_acl_count(&fixture), 1);
    fixture.write(delete("/a", 0)).unwrap();
    assert_eq!(stored_acl_count(&fixture), 1);
    fixture.write(set_acl("/b", Acl::OPEN)).unwrap();
    assert_eq!(stored_acl_count(&fixture), 0);
    fixture.write(delete("/b", 0)).unwrap();
    assert_eq!(fixture.base.tree.memory_bytes(), empty_bytes);
}

#[test]
fn acls_with_the_same_first_id_stay_distinct() {
    let mut fixture = ZkFixture::with([create("/a")]);
    fixture.ids = super_ids();
    let acl_of = |user: u32| owned_by(&format!("{user}"), Permissions::NONE);
    let id_of =
        |fixture: &ZkFixture, text| fixture.base.tree.get(&path(text)).unwrap().stat.access.list;
    // An id has 27 bits of the digest, so a collision takes about 15,000 attempts.
    let mut users_by_id = BTreeMap::new();
    let collision = (0..200_000).find_map(|user| {
        fixture.write(set_acl("/a", acl_of(user))).unwrap();
        users_by_id.insert(id_of(&fixture, "a"), user).map(|earlier| (user, earlier))
    });
    let (owner_of_a, other) = collision.unwrap();
    fixture.multi(["/b", "/c"].map(|text| create_protected(text, acl_of(other))).into()).unwrap();
    assert_eq!(stored_acl_count(&fixture), 2);
    assert_eq!(fixture.base.tree.acl(&path("a")), Some(acl_of(owner_of_a)));
    assert_eq!(fixture.base.tree.acl(&path("c")), Some(acl_of(other)));
}

#[test]
fn large_acl_is_charged_when_it_is_stored() {
    let entry =
        |user| AclEntry { permissions: Permissions::READ, id: digest_id(&format!("{user}")) };
    let mut fixture =
        ZkFixture::with([create_protected("/a", Acl::new((0..20_000).map(entry).collect()))]);
    assert!(fixture.base.tree.last_apply_cost() > 2_000);
    fixture.ids = user_ids("19999");
    // This would take minutes if each check compared all entries.
    fixture.multi(vec![check("/a", 0); 20_000]).unwrap();
}

#[test]
fn load_refuses_inconsistent_acls() {
    let fixture = ZkFixture::with([create_protected("/a", private_acl())]);
    let load = |edit: &dyn Fn(&mut Vec<SnapshotItem>)| match fixture.clone().reload(edit) {
        Err(LoadError::Inconsistent(reason)) => reason,
        other => panic!("{other:?}"),
    };
    let position = |items: &[SnapshotItem]| items.iter().position(is_acl).unwrap();
    let with_id_bit_flipped = |item: &SnapshotItem, bit: u8| {
        let mut key = item.key.to_vec();
        *key.last_mut().unwrap() ^= bit;
        SnapshotItem { key: key.into(), value: item.value.clone() }
    };
    assert!(load(&|items| items.retain(|item| !is_acl(item))).contains("missing"));
    assert!(load(&|items| items.push(items[position(items)].clone())).contains("the same ACL"));
    assert!(
        load(&|items| items.push(with_id_bit_flipped(&items[position(items)], 32)))
            .contains("unused")
    );
    assert!(
        load(&|items| items.push(with_id_bit_flipped(&items[position(items)], 1)))
            .contains("other permissions")
    );
}
