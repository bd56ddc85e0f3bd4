//! Tests of names that end with a generated number.

use super::fixture::{TreeFixture, add, add_sequential, txn};
use super::{path, set};
use crate::api::{Command, CommandError, CreateMode, Response, Step, StepResult, TxnResult};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::Version;

fn created_path(fixture: &mut TreeFixture, steps: Vec<Step>) -> Result<String, CommandError> {
    match fixture.apply(&txn(steps)) {
        Response::Txn(TxnResult { steps: Ok(steps), .. }) => match steps.last() {
            Some(StepResult::CreatedSequential(path, _)) => Ok(path.to_string()),
            other => panic!("{other:?}"),
        },
        Response::Txn(TxnResult { steps: Err(failure), .. }) => Err(failure.error),
        other => panic!("{other:?}"),
    }
}

fn next_job_path(fixture: &mut TreeFixture) -> Result<String, CommandError> {
    created_path(fixture, alloc::vec![add_sequential("q", "job-")])
}

fn tree_at_level(level: u8) -> TreeFixture {
    let mut fixture = TreeFixture::new();
    fixture.tree.set_feature_level(Version::new(level));
    fixture
}

#[test]
fn sequential_suffix_counts_all_children_ever_created() {
    let mut fixture = TreeFixture::new();
    assert_eq!(
        created_path(&mut fixture, alloc::vec![add_sequential("q", "job-")]).unwrap(),
        "/q/job-0000000000"
    );
    assert_eq!(
        created_path(&mut fixture, alloc::vec![add_sequential("q", "")]).unwrap(),
        "/q/0000000001"
    );
    fixture.apply(&Command::Delete { path: path("q/0000000001"), recursive: false });
    let undone = alloc::vec![add_sequential("q", "x"), add("q", CreateMode::Persistent)];
    assert_eq!(created_path(&mut fixture, undone), Err(CommandError::Exists));
    assert_eq!(
        created_path(&mut fixture, alloc::vec![add_sequential("q", "job-")]).unwrap(),
        "/q/job-0000000002"
    );
    let long = "p".repeat(4_090);
    assert_eq!(
        created_path(&mut fixture, alloc::vec![add_sequential("q", &long)]),
        Err(CommandError::PathTooLong)
    );
    assert_eq!(fixture.tree.get(&path("q")).unwrap().stat.children, 2);
}

#[test]
fn sequential_suffix_exceeds_manually_created_ones() {
    let mut fixture = tree_at_level(2);
    for n in 5..=7 {
        fixture.apply(&set(&alloc::format!("q/job-{n:010}"), "restored"));
    }
    // The search for the highest number ignores names that do not end with a valid number, and keys
    // below the children.
    for other in ["job-99", "job-x", "job-0000000008-old", "job-9999999999999999999999", "zzz"] {
        fixture.apply(&set(&alloc::format!("q/{other}/below/0000000099"), ""));
    }
    assert_eq!(next_job_path(&mut fixture).unwrap(), "/q/job-0000000008");
    assert_eq!(
        created_path(&mut fixture, alloc::vec![add_sequential("q", "")]).unwrap(),
        "/q/0000000009"
    );
    let digest = fixture.tree.digest();
    let undone = alloc::vec![add_sequential("q", "job-"), add("q", CreateMode::Persistent)];
    assert_eq!(created_path(&mut fixture, undone), Err(CommandError::Exists));
    assert_eq!(fixture.tree.digest(), digest);
    // The number of a deleted key is not used again.
    for name in ["job-0000000007", "job-0000000008", "0000000009"] {
        fixture
            .apply(&Command::Delete { path: path(&alloc::format!("q/{name}")), recursive: false });
    }
    let after = next_job_path(&mut fixture).unwrap();
    assert!(*after > *"/q/job-0000000009", "{after}");
    assert!(fixture.tree.get(&path("q")).unwrap().stat.has_consistent_child_count());
}

#[test]
fn highest_suffix_is_found_among_unrelated_siblings() {
    let mut fixture = tree_at_level(2);
    fixture.apply(&set("q/job-0000000007", "restored"));
    for day in 0..1_100 {
        fixture.apply(&set(&alloc::format!("q/job-2026-12-{day:04}"), "dated"));
        fixture.apply(&set(&alloc::format!("q/job-17x{day:04}"), "other"));
    }
    fixture.apply(&set("q/job-0000002207", "restored"));
    assert_eq!(next_job_path(&mut fixture).unwrap(), "/q/job-0000002208");
}

#[test]
fn suffix_search_stops_after_1000_skipped_names() {
    let mut fixture = tree_at_level(2);
    fixture.apply(&set("q/job-0000005000", "restored"));
    for n in 1..1_000 {
        fixture.apply(&set(&alloc::format!("q/job-{n}"), "short"));
    }
    let mut over_limit = fixture.clone();
    over_limit.apply(&set("q/job-1000", "short"));
    assert_eq!(next_job_path(&mut fixture).unwrap(), "/q/job-0000005001");
    assert_eq!(next_job_path(&mut over_limit).unwrap(), "/q/job-0000001001");
}

#[test]
fn suffix_searches_in_a_transaction_share_one_limit() {
    let mut fixture = tree_at_level(2);
    for n in 1..=2_000 {
        fixture.apply(&set(&alloc::format!("q/job-{n}"), "short"));
    }
    fixture.apply(&set("other/job-0000000007", "imported"));
    let steps = alloc::vec![add_sequential("q", "job-"), add_sequential("other", "job-")];
    assert_eq!(created_path(&mut fixture.clone(), steps).unwrap(), "/other/job-0000000008");
    assert_eq!(
        created_path(&mut fixture, alloc::vec![add_sequential("q", "job-"); 5_000]).unwrap(),
        "/q/job-0000006999"
    );
    // For each new name, the command makes one search for the highest number, and changes two keys:
    // the new key and its parent.
    assert!(fixture.tree.last_apply_cost() < 17_000, "{}", fixture.tree.last_apply_cost());
}

#[test]
fn feature_level_1_generates_the_suffixes_of_0_1_0() {
    // Replicas that run release 0.1.0 may apply the same log. So at feature level 1, every release
    // must generate the same numbers as release 0.1.0.
    let mut fixture = tree_at_level(1);
    fixture.apply(&set("q/job-0000000001", "restored"));
    assert_eq!(next_job_path(&mut fixture), Err(CommandError::Exists));
    fixture.apply(&set("q/job-0000000005", "restored"));
    assert_eq!(next_job_path(&mut fixture).unwrap(), "/q/job-0000000002");
}
