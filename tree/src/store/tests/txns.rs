//! Tests that compare transactions with those of the naive tree, which executes each transaction on
//! a copy.

use super::reference_tree::entry_meta;
use super::{TreePair, arb_command, arb_commands, arb_path, commands, path, snapshot_items};
use crate::api::{
    Check, Command, CommandError, CreateMode, ExpectedState, ParentPolicy, Response, Step,
    StepResult, Txn, TxnFailure,
};
use crate::store::Store;
use alloc::vec::Vec;
use proptest::prelude::*;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{ConnId, Payload, Revision};

fn arb_value() -> impl Strategy<Value = Payload> {
    prop::collection::vec(0..3u8, 0..2).prop_map(Payload::from)
}

fn arb_check() -> impl Strategy<Value = Check> {
    let expected = prop_oneof![
        Just(ExpectedState::Absent),
        Just(ExpectedState::Present),
        (0..3u64).prop_map(ExpectedState::Version),
        (0..9u64).prop_map(|revision| ExpectedState::Revision(Revision::new(revision))),
        arb_value().prop_map(ExpectedState::Value),
        (0..3u64).prop_map(ExpectedState::Children),
    ];
    (arb_path(), expected).prop_map(|(path, expected)| Check { path, expected })
}

fn arb_step() -> impl Strategy<Value = Step> {
    let parents = prop_oneof![3 => Just(ParentPolicy::Make), 1 => Just(ParentPolicy::Need)];
    let new = (arb_path(), arb_value(), parents).boxed();
    prop_oneof![
            1 => arb_check().prop_map(Step::Check),
            2 => arb_path().prop_map(Step::Get),
    1 => arb_path().prop_map(Step::CheckNoAcl),
            3 => new.clone().prop_map(|(path, value, parents)| {
                Step::Add { path, value, parents, mode: CreateMode::Persistent }
            }),
            5 => new.prop_map(|(path, value, parents)| Step::Set { path, value, parents }),
            3 => (arb_path(), any::<bool>()).prop_map(|(path, recursive)| Step::Delete { path, recursive }),
        ]
}

fn arb_txn() -> impl Strategy<Value = Txn> {
    let steps = || prop::collection::vec(arb_step(), 0..5);
    (prop::collection::vec(arb_check(), 0..2), steps(), steps())
        .prop_map(|(checks, then, otherwise)| Txn { checks, then, otherwise })
}

impl TreePair {
    fn transact(&mut self, txn: &Txn) {
        self.applied_revision += 1;
        let command = Command::Txn(txn.clone()).encode();
        let response = self.tree.apply_command(entry_meta(self.applied_revision), &command);
        let expected = self.reference.transact(self.applied_revision, txn);
        let is_rolled_back = expected.steps.is_err();
        assert_eq!(response, Response::Txn(expected), "{txn:?}");
        assert!(
            !is_rolled_back || self.tree.drain_effects().next().is_none(),
            "effects of what was undone"
        );
        assert_eq!(self.tree.digest(), self.reference.digest());
    }
}

proptest! {
    #[test]
    fn transactions_are_atomic(
        before in arb_commands(),
        txns in prop::collection::vec(arb_txn(), 1..6),
    ) {
        let mut trees = TreePair::from_commands(&before);
        let snapshot_id = ConnId::new(7);
        let expected = snapshot_items(&mut trees.tree);
        trees.tree.open_snapshot(snapshot_id);
        for txn in &txns {
            let bytes = trees.tree.memory_bytes();
            let digest = trees.reference.digest();
            trees.transact(txn);
            if trees.reference.digest() == digest {
                prop_assert_eq!(trees.tree.memory_bytes(), bytes);
            }
        }
        // Later transactions have changed the tree, and some of them were undone. The frozen state
        // must still have its original content.
        prop_assert_eq!(trees.tree.read_snapshot(snapshot_id, usize::MAX), (expected, true));
        prop_assert_eq!(snapshot_items(&mut trees.tree), trees.reference.items());
    }

    #[test]
    fn a_checkpoint_contains_no_undone_changes(
        before in arb_commands(),
        more in arb_commands(),
        txns in prop::collection::vec(arb_txn(), 1..6),
        later in prop::collection::vec((arb_txn(), arb_command()), 1..20),
    ) {
        let mut trees = TreePair::from_commands(&before);
        let mut stored = commands::snapshot_map(&mut trees.tree);
        more.iter().for_each(|command| trees.apply(command));
        txns.iter().for_each(|txn| trees.transact(txn));
        let expected: Vec<_> =
            snapshot_items(&mut trees.tree).into_iter().map(|item| (item.key, item.value)).collect();
        trees.tree.begin_checkpoint();
        let mut is_finished = false;
        for (txn, command) in &later {
            trees.transact(txn);
            trees.apply(command);
            if !is_finished {
                let (changes, is_last) = trees.tree.read_checkpoint(1);
                commands::apply_changes(&mut stored, changes);
                is_finished = is_last;
            }
        }
        while !is_finished {
            let (changes, is_last) = trees.tree.read_checkpoint(1);
            commands::apply_changes(&mut stored, changes);
            is_finished = is_last;
        }
        prop_assert_eq!(stored.into_iter().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn transactions_round_trip(txn in arb_txn()) {
        let command = Command::Txn(txn);
        prop_assert_eq!(Command::decode(&command.encode()), Ok(command));
    }
}

#[test]
fn compare_and_set_returns_the_present_value() {
    let mut tree = Store::empty();
    let key = path("a");
    let set = |text: &[u8]| Step::Set {
        path: path("a"),
        value: text.into(),
        parents: ParentPolicy::Make,
    };
    let mut revision = 0;
    let mut run = |expected, then| {
        revision += 1;
        let txn = Txn::compare_or_get(key.clone(), expected, then);
        let Response::Txn(result) =
            tree.apply_command(entry_meta(revision), &Command::Txn(txn).encode())
        else {
            panic!("expected the result of a transaction")
        };
        (result.checks_passed, result.steps.unwrap().remove(0))
    };
    assert!(run(ExpectedState::Absent, set(b"1")).0);
    let (checks_passed, step_result) = run(ExpectedState::Version(7), set(b"2"));
    let StepResult::Read(Some(key_value)) = step_result else { panic!("{step_result:?}") };
    assert!(
        !checks_passed && key_value.value.as_deref() == Some(b"1") && key_value.stat.version == 0
    );
    assert!(run(ExpectedState::Version(0), set(b"2")).0);
    assert!(
        run(
            ExpectedState::Value(b"2".as_slice().into()),
            Step::Delete { path: path("a"), recursive: false }
        )
        .0
    );
    assert_eq!(run(ExpectedState::Present, set(b"3")), (false, StepResult::Read(None)));
}

#[test]
fn failed_transaction_reports_first_failing_step_and_rolls_back() {
    let mut tree = Store::empty();
    let empty = tree.clone();
    let add = |text| Step::Add {
        path: path(text),
        value: b"".as_slice().into(),
        parents: ParentPolicy::Make,
        mode: CreateMode::Persistent,
    };
    let txn =
        Txn { then: alloc::vec![add("a/b"), add("c"), add("a/b"), add("d")], ..Txn::default() };
    let Response::Txn(result) = tree.apply_command(entry_meta(1), &Command::Txn(txn).encode())
    else {
        panic!("expected the result of a transaction")
    };
    assert_eq!(result.steps, Err(TxnFailure { index: 2, error: CommandError::Exists }));
    assert_eq!(tree.digest(), empty.digest());
    assert_eq!(tree.len(), 1);
}

#[test]
fn transaction_result_size_is_limited() {
    let mut tree = Store::empty();
    let value = Payload::from(alloc::vec![7; 1 << 20]);
    let set = Command::Set { path: path("a"), value };
    tree.apply_command(entry_meta(1), &set.encode());
    for (revision, step, min_index) in [
        (2, Step::Get(path("a")), 3),
        (3, Step::Get(path("b")), 43_000),
        (4, Step::Delete { path: path("a"), recursive: false }, 0),
    ] {
        let then = alloc::vec![step; 50_000];
        let txn = Command::Txn(Txn { then, ..Txn::default() });
        let Response::Txn(result) = tree.apply_command(entry_meta(revision), &txn.encode()) else {
            panic!("expected the result of a transaction")
        };
        let failure = result.steps.unwrap_err();
        assert!(failure.index >= min_index && failure.index <= min_index + 1000, "{failure:?}");
    }
    assert!(tree.get(&path("a")).is_some(), "what was deleted first is back");
}

#[test]
#[ignore = "needs time"]
fn a_transaction_that_changes_too_many_keys_is_undone() {
    let mut tree = Store::empty();
    let deep = |n: usize| path(&alloc::format!("x{n}{}", "/a".repeat(32)));
    let value = || Payload::from(b"".as_slice());
    let add = |n| Step::Add {
        path: deep(n),
        value: value(),
        parents: ParentPolicy::Make,
        mode: CreateMode::Persistent,
    };
    let txn = Command::Txn(Txn { then: (0..5_000).map(add).collect(), ..Txn::default() });
    let Response::Txn(result) = tree.apply_command(entry_meta(1), &txn.encode()) else {
        panic!("expected the result of a transaction")
    };
    let failure = result.steps.unwrap_err();
    assert!(failure.error == CommandError::TooLarge && failure.index < 4_000, "{failure:?}");
    assert_eq!(tree.len(), 1);
    tree.begin_checkpoint();
    assert_eq!(tree.read_checkpoint(usize::MAX), (Vec::new(), true), "nothing was changed");
}
