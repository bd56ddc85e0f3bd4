//! Planning, encoding and applying the command that undeletes keys.

use super::fixture::{
    ZkFixture, create, create_as, create_protected, create_sequential, data, delete, private_acl,
    set_acl, set_data,
};
use super::watches::{restarted, resume, subtree, with_history};
use crate::api::{
    ANY_VERSION, Acl, CallerId, Command, CommandError, CreateMode, MAX_KEYS_PER_UNDELETE, Owner,
    Path, Response, SessionSeq, UndeleteAction, UndeleteKey, UndeleteLifetime, ZkLifetime, ZkOp,
};
use crate::store::tests::fixture::{add, txn};
use crate::store::tests::{path, snapshot_items};
use crate::store::{DecodeError, Store, UndeletePlan, UndeleteStep};
use alloc::boxed::Box;
use alloc::vec::Vec;
use alloc::{format, vec};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::Revision;

fn creation(text: &str, lifetime: UndeleteLifetime) -> UndeleteKey {
    let acl = private_acl();
    let action =
        UndeleteAction::Create { data: data("v"), acl, version: 300, acl_version: 2, lifetime };
    UndeleteKey { path: path(text), next_sequence: 7, action }
}

fn raise(text: &str, next_sequence: u64) -> UndeleteKey {
    UndeleteKey { path: path(text), next_sequence, action: UndeleteAction::Keep }
}

/// Every action and lifetime.
pub(in crate::store::tests) fn undelete_commands() -> [Command; 2] {
    let creations = vec![
        creation("a", UndeleteLifetime::Persistent),
        creation("a/b", UndeleteLifetime::Container),
        creation("a-b", UndeleteLifetime::ZooKeeperContainer),
        creation("t", UndeleteLifetime::TimeToLive(1_000)),
    ];
    let action =
        UndeleteAction::Overwrite { data: None, acl: Acl::OPEN, expected: Revision::new(1) };
    [creations, vec![raise("", 9), UndeleteKey { action, ..raise("a", 0) }]].map(Command::Undelete)
}

fn plan(old: &ZkFixture, now: &mut ZkFixture, top: &str, overwrites: bool) -> Vec<UndeleteStep> {
    let mut plan = UndeletePlan::new(&old.base.tree, &path(top), overwrites).unwrap();
    snapshot_items(&mut now.base.tree).iter().for_each(|item| plan.compare(item).unwrap());
    plan.steps().collect()
}

/// Returns the skipped keys.
fn apply(fixture: &mut ZkFixture, steps: Vec<UndeleteStep>) -> Vec<(Path, CommandError)> {
    let written = |step| if let UndeleteStep::Write(key) = step { Some(key) } else { None };
    let keys: Vec<UndeleteKey> = steps.into_iter().filter_map(written).collect();
    let response = fixture.base.apply(&Command::Undelete(keys.clone()));
    let Response::Undeleted(skipped) = response else { panic!("{response:?}") };
    assert_eq!(restarted(fixture).digest(), fixture.base.tree.digest());
    skipped.iter().map(|it| (keys[it.index as usize].path.clone(), it.error)).collect()
}

fn undelete(old: &ZkFixture, now: &mut ZkFixture, top: &str, overwrites: bool) {
    let steps = plan(old, now, top, overwrites);
    assert_eq!(apply(now, steps), []);
}

fn set(text: &str) -> ZkOp {
    set_data(text, ANY_VERSION)
}

#[test]
fn keys_return_with_their_content_versions_and_types_but_new_revisions() {
    let mut old = with_history([
        create("/a"),
        set("/a"),
        create_as("/a/container", ZkLifetime::Container),
        create_as("/a/lock", ZkLifetime::Ephemeral),
        create_as("/a/ttl", ZkLifetime::TimeToLive(9)),
        set_acl("/a/ttl", private_acl()),
    ]);
    old.base.apply(&txn(vec![add("a/native", CreateMode::Container)]));
    let mut now = old.clone();
    now.base.apply(&Command::Delete { path: path("a"), recursive: true });
    undelete(&old, &mut now, "", false);

    for text in ["a", "a/container", "a/native", "a/ttl"] {
        let content = |tree: &Store| {
            let node = tree.all_elements().get(&path(text).to_key()).unwrap();
            let stat = node.stat();
            let kind = (stat.owner, node.private_stat().is_zookeeper_container);
            (node.payload(), stat.null, stat.version, stat.access, kind)
        };
        assert_eq!(content(&now.base.tree), content(&old.base.tree), "{text}");
        let stat = now.stat(text);
        assert_eq!([stat.czxid, stat.mzxid, stat.pzxid], [now.zxid(); 3]);
    }
    assert_eq!(plan(&old, &mut now, "", true), [UndeleteStep::SkipEphemeral(path("a/lock"))]);
    assert!(UndeletePlan::new(&old.base.tree, &path("b"), false).is_none());
}

#[test]
fn missing_ancestors_return_without_their_other_children_and_existing_ones_stay() {
    let protected = create_protected("/a/b", private_acl());
    let old = with_history([create("/a"), protected, create("/a/b/c"), create("/a/b/cd")]);
    let mut now = with_history([create("/a"), set("/a")]);
    undelete(&old, &mut now, "a/b/c", true);
    assert_eq!(now.stat("a").data_length, 3);
    assert_eq!(now.base.tree.acl(&path("a/b")), Some(private_acl()));
    assert_eq!(now.stat("a/b").num_children, 1);
    now.write(set_acl("/a/b", Acl::OPEN)).unwrap();
    assert_eq!(plan(&old, &mut now, "a/b/c", true), [UndeleteStep::Keep(path("a/b"))]);
}

#[test]
fn old_sequence_numbers_are_never_generated_again() {
    let mut old = with_history([create("/q")]);
    old.multi(vec![create_sequential("/q/"); 3]).unwrap();
    old.multi(vec![delete("/q/0000000000", 0), delete("/q/0000000001", 0)]).unwrap();
    for (exists_before_plan, exists_after_plan) in [(false, false), (true, false), (false, true)] {
        let mut now = with_history(exists_before_plan.then(|| create("/q")));
        let steps = plan(&old, &mut now, "q/0000000002", false);
        if exists_after_plan {
            now.write(create("/q")).unwrap();
        }
        assert_eq!(apply(&mut now, steps).len(), usize::from(exists_after_plan));
        assert_eq!(apply(&mut now, vec![UndeleteStep::Write(raise("q", 1))]), []);
        assert_eq!(now.created_path(create_sequential("/q/")), "/q/0000000004");
    }
}

#[test]
fn container_waits_for_the_children_in_the_next_command() {
    let mut now = ZkFixture::new();
    apply(&mut now, vec![UndeleteStep::Write(creation("c", UndeleteLifetime::Container))]);
    let node = now.base.tree.all_elements().get(&"c".into()).unwrap();
    assert_eq!(node.stat().owner, Owner::Container { used: false });
}

#[test]
fn overwriting_advances_the_versions_of_what_differs_and_spares_ephemeral_keys() {
    let old = with_history(["/acl", "/lock", "/same", "/value"].map(create));
    let mut now = old.clone();
    let lock = create_as("/lock", ZkLifetime::Ephemeral);
    now.multi(vec![delete("/lock", 0), lock, set("/lock"), set("/value")]).unwrap();
    now.write(set_acl("/acl", private_acl())).unwrap();
    let keep = |text| UndeleteStep::Keep(path(text));
    assert_eq!(plan(&old, &mut now, "", false), ["acl", "lock", "value"].map(keep));

    undelete(&old, &mut now, "", true);
    let versions = |text| (now.stat(text).version, now.stat(text).aversion);
    assert_eq!(["acl", "same", "value"].map(versions), [(0, 2), (0, 0), (2, 0)]);
    assert_eq!(plan(&old, &mut now, "", true), [keep("lock")]);
}

#[test]
fn changes_after_the_comparison_survive_and_the_other_keys_return() {
    let old = with_history(["/a", "/b", "/c", "/c/x", "/d", "/d/x", "/e"].map(create));
    let mut now = with_history(["/a", "/b", "/c"].into_iter().flat_map(|it| [create(it), set(it)]));
    let mut steps = plan(&old, &mut now, "", true);
    steps.push(UndeleteStep::Write(creation("zookeeper", UndeleteLifetime::Persistent)));
    now.multi(vec![set("/a"), delete("/c", 1), create_as("/d", ZkLifetime::Ephemeral)]).unwrap();
    now.write(set_acl("/b", private_acl())).unwrap();
    let stats = ["a", "b", "d"].map(|text| now.stat(text));
    let expected = [
        ("a", CommandError::CheckFailed),
        ("b", CommandError::CheckFailed),
        ("c", CommandError::NotFound),
        ("c/x", CommandError::NoParent),
        ("d", CommandError::Exists),
        ("d/x", CommandError::EphemeralParent),
        ("zookeeper", CommandError::Reserved),
    ];
    assert_eq!(apply(&mut now, steps), expected.map(|(text, error)| (path(text), error)));
    assert_eq!(["a", "b", "d"].map(|text| now.stat(text)), stats);
    assert_eq!(now.stat("e").czxid, now.zxid());
}

#[test]
fn watches_report_only_the_keys_that_their_old_acls_allow() {
    let protected = create_protected("/p", private_acl());
    let old = with_history([create("/open"), protected, set("/p"), create("/p/child")]);
    for is_overwritten in [false, true] {
        let mut now = with_history(is_overwritten.then(|| create("/p")));
        let before = Revision::new(now.base.applied_revision);
        undelete(&old, &mut now, "", true);
        let effects = now.base.tree.drain_effects();
        let is_public: Vec<bool> = effects.map(|it| it.is_public_in(&Path::root())).collect();
        assert_eq!(is_public, [true, false, false]);

        for tree in [&now.base.tree, &restarted(&now)] {
            let reported = |caller, top| -> Vec<Path> {
                let changes = resume(tree, caller, &subtree(top), before).unwrap().changes;
                changes.iter().flat_map(|it| it.effects.iter().map(|it| it.path())).collect()
            };
            assert_eq!(reported(CallerId::Admin, ""), ["open", "p", "p/child"].map(path));
            assert_eq!(reported(CallerId::Anonymous, "open"), [path("open")]);
            assert!(!reported(CallerId::Anonymous, "").iter().any(|it| it.starts_with(&path("p"))));
        }
    }
}

#[test]
fn command_counts_towards_the_limits_on_memory_disk_and_values() {
    let [command, _] = undelete_commands();
    let tree = Store::empty();
    assert!(tree.may_grow(&command.encode()) && tree.writes_data(&command.encode()));
    assert_eq!(command.max_value_bytes(), 1);
}

#[test]
fn highest_counter_leaves_room_for_further_children() {
    let mut fixture = ZkFixture::new();
    apply(&mut fixture, vec![UndeleteStep::Write(raise("", 1 << 62))]);
    assert_eq!(fixture.created_path(create_sequential("/")), format!("/{}", 1u64 << 62));
    fixture.reload(|_| ()).unwrap();
}

#[test]
fn invalid_commands_are_refused() {
    let too_many = (0..=MAX_KEYS_PER_UNDELETE).map(|n| raise(&format!("{n:04}"), 0));
    for (keys, error) in [
        (too_many.collect(), DecodeError::Number),
        (vec![raise("a", (1 << 62) + 1)], DecodeError::Number),
        (vec![raise("a", 0), raise("a", 0)], DecodeError::Order),
        (vec![raise("a/b", 0), raise("a", 0)], DecodeError::Order),
    ] {
        assert_eq!(Command::decode(&Command::Undelete(keys).encode()), Err(error));
    }
    let seq = SessionSeq { attachment: ZkFixture::new().attachment, sequence: 1, first_unacked: 1 };
    for command in undelete_commands() {
        let bytes = command.encode();
        assert!((0..bytes.len()).all(|end| !Store::supports(&bytes[..end])));
        assert!(!Store::supports(&Command::Sequenced(seq, Box::new(command)).encode()));
    }
}
