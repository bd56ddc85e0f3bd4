//! Tests the limits that decide the result of a command. These limits must be the same in all
//! releases, so that all replicas get the same results.

use super::fixture::{TreeFixture, add, txn, txn_failure};
use super::{path, set};
use crate::api::{
    Check, Command, CommandError, CreateMode, ExpectedState, Response, SessionError, SessionSeq,
    Step,
};
use alloc::boxed::Box;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::assert_matches;

fn is_txn_ok(response: &Response) -> bool {
    matches!(response, Response::Txn(result) if result.steps.is_ok())
}

fn create_children(parent: &str, count: u32) -> Vec<Command> {
    let keys: Vec<Step> =
        (0..count).map(|n| add(&alloc::format!("{parent}/{n}"), CreateMode::Persistent)).collect();
    keys.chunks(10_000).map(|steps| txn(steps.to_vec())).collect()
}

#[test]
#[ignore = "needs time"]
fn a_recursive_delete_removes_100_000_keys_at_most() {
    let mut fixture = TreeFixture::new();
    for command in create_children("a", 100_000) {
        assert!(is_txn_ok(&fixture.apply(&command)));
    }
    let delete = || Command::Delete { path: path("a"), recursive: true };
    let in_txn = || txn(alloc::vec![Step::Delete { path: path("a"), recursive: true }]);
    fixture.apply(&set("a/more", ""));
    assert_eq!(fixture.apply(&delete()), Response::Written(Err(CommandError::TooManyKeys)));
    assert_eq!(fixture.apply(&in_txn()), txn_failure(0, CommandError::TooManyKeys));
    fixture.apply(&Command::Delete { path: path("a/more"), recursive: false });
    assert!(is_txn_ok(&fixture.apply(&in_txn())));
}

#[test]
#[ignore = "needs time"]
fn a_transaction_makes_110_000_changes_at_most() {
    // Creating a key below the root changes two nodes: the key and the root. So does deleting it.
    let steps = |pairs: usize| {
        let add = add("a", CreateMode::Persistent);
        let delete = Step::Delete { path: path("a"), recursive: false };
        txn((0..pairs).flat_map(|_| [add.clone(), delete.clone()]).collect())
    };
    let mut fixture = TreeFixture::new();
    // With keys directly below the root, the result becomes too large before the transaction
    // reaches the limit of 110,000 changes. So the next transactions create keys with many missing
    // parents: each step then makes more changes.
    assert_eq!(fixture.apply(&steps(21_846)), txn_failure(43_690, CommandError::TooLarge));
    let deep = |n: usize| add(&alloc::format!("{n}{}", "/a".repeat(31)), CreateMode::Persistent);
    let changes_per_step = 33;
    let max_steps = 110_000 / changes_per_step;
    assert!(is_txn_ok(&fixture.apply(&txn((0..max_steps).map(deep).collect()))));
    let mut fixture = TreeFixture::new();
    let refused = fixture.apply(&txn((0..=max_steps).map(deep).collect()));
    assert_eq!(refused, txn_failure(max_steps as u32, CommandError::TooLarge));
}

#[test]
fn a_transaction_has_a_result_of_4_mib_at_most() {
    let check = |_| Step::Check(Check { path: path(""), expected: ExpectedState::Present });
    let mut fixture = TreeFixture::new();
    assert!(is_txn_ok(&fixture.apply(&txn((0..43_690).map(check).collect()))));
    let refused = fixture.apply(&txn((0..43_691).map(check).collect()));
    assert_eq!(refused, txn_failure(43_690, CommandError::TooLarge));
    // The size of the result includes the path and value of every key that the transaction reads.
    let value = "v".repeat(1_000_000);
    fixture.apply(&set("large", &value));
    let read = |count| txn((0..count).map(|_| Step::Get(path("large"))).collect());
    assert!(is_txn_ok(&fixture.apply(&read(4))));
    assert_eq!(fixture.apply(&read(5)), txn_failure(4, CommandError::TooLarge));
}

#[test]
fn a_new_key_creates_32_parents_at_most() {
    let mut fixture = TreeFixture::new();
    let deep = |parents: usize| set(&alloc::format!("{}key", "p/".repeat(parents)), "");
    assert_eq!(fixture.apply(&deep(33)), Response::Written(Err(CommandError::NoParent)));
    assert_matches!(fixture.apply(&deep(32)), Response::Written(Ok(_)));
}

#[test]
fn a_session_stores_at_most_64_kib_of_results() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    let mut applied = 0;
    loop {
        let seq = SessionSeq { attachment, sequence: applied + 1, first_unacked: 1 };
        match fixture.apply(&Command::Sequenced(seq, Box::new(set("a", "1")))) {
            Response::Written(Ok(_)) => applied += 1,
            refused => break assert_eq!(refused, Response::Session(Err(SessionError::Full))),
        }
    }
    assert_eq!(applied, 465);
    // A single transaction fails if its result alone exceeds the limit for stored results.
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    let steps =
        |count: u32| txn((0..count).map(|n| add(&n.to_string(), CreateMode::Persistent)).collect());
    let fits = |count| is_txn_ok(&fixture.clone().apply_sequenced(attachment, 1, steps(count)));
    assert_eq!((fits(5_946), fits(5_947)), (true, false));
}

#[test]
fn a_container_without_children_expires_after_five_minutes() {
    let mut fixture = TreeFixture::new();
    fixture.apply(&txn(alloc::vec![add("box", CreateMode::Container)]));
    let created = fixture.tree.get(&path("box")).unwrap().stat.created;
    let delete_expired = Command::DeleteExpired { path: path("box"), created }.encode();
    let meta_after = |fixture: &TreeFixture, millis| {
        let mut meta = super::entry_meta(fixture.applied_revision + 1);
        let created_millis = super::entry_meta(1).time.as_millis();
        meta.time = zabkeeper_core::types::WallTime::from_millis(created_millis + millis);
        meta
    };
    let early = meta_after(&fixture, 299_999);
    assert_eq!(
        fixture.tree.apply_command(early, &delete_expired),
        Response::Written(Err(CommandError::CheckFailed))
    );
    fixture.applied_revision += 1;
    let on_time = meta_after(&fixture, 300_000);
    assert_matches!(fixture.tree.apply_command(on_time, &delete_expired), Response::Written(Ok(_)));
}
