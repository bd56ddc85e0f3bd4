//! Tests of the estimates by which a node decides whether a request must wait.

use super::fixture::{TreeFixture, add, add_sequential, txn};
use super::path;
use crate::api::{Command, CreateMode, Query, SessionCommand, SessionSeq, Step, Txn};
use crate::store::MAX_PAGE_BYTES;
use alloc::boxed::Box;
use alloc::{format, vec};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::Version;

/// A tree with 100 children of `big`, each of which has a child.
fn populated_tree() -> TreeFixture {
    let mut fixture = TreeFixture::new();
    fixture.apply(&txn((0..100)
        .map(|n| add(&format!("big/{n}x/c"), CreateMode::Persistent))
        .collect()));
    fixture.apply(&txn(vec![add("leaf", CreateMode::Persistent)]));
    fixture
}

#[test]
fn implicit_key_count_covers_all_recursive_deletes() {
    let mut fixture = populated_tree();
    let seq = SessionSeq { attachment: fixture.open_session(), sequence: 1, first_unacked: 1 };
    let step = |key| Step::Delete { path: path(key), recursive: true };
    let commands = |key| {
        [
            Command::Delete { path: path(key), recursive: true },
            Command::Clear { path: path(key) },
            txn(vec![step(key), add("leaf", CreateMode::Persistent)]),
            Command::Txn(Txn { otherwise: vec![step(key)], ..Txn::default() }),
            Command::Sequenced(seq, Box::new(txn(vec![step("leaf"), step(key)]))),
        ]
    };
    let tree = &fixture.tree;
    for command in commands("big") {
        assert_eq!(tree.implicit_key_count(&command, 1_000), 200, "{command:?}");
        assert_eq!(tree.implicit_key_count(&command, 50), 50, "{command:?}");
        assert!(tree.is_slow_to_apply(&command.encode()), "{command:?}");
    }
    for command in commands("leaf").into_iter().chain(commands("absent")) {
        assert_eq!(tree.implicit_key_count(&command, 1_000), 0, "{command:?}");
        assert!(!tree.is_slow_to_apply(&command.encode()), "{command:?}");
    }
}

#[test]
fn ephemeral_keys_and_skipped_names_count_as_implicit_keys() {
    let mut fixture = populated_tree();
    fixture.tree.set_feature_level(Version::new(2));
    let attachment = fixture.open_session();
    fixture.apply_sequenced(
        attachment,
        1,
        txn((0..7).map(|n| add(&format!("own/{n}"), CreateMode::Ephemeral)).collect()),
    );
    assert_eq!(
        fixture.tree.implicit_key_count(&Command::Session(SessionCommand::End(attachment)), 1_000),
        7
    );
    assert_eq!(fixture.tree.implicit_key_count(&txn(vec![add_sequential("big", "")]), 1_000), 100);
    assert_eq!(
        fixture.tree.implicit_key_count(&txn(vec![add_sequential("big", "job-")]), 1_000),
        0
    );
}

#[test]
fn page_bytes_predicts_list_page_size() {
    let mut fixture = populated_tree();
    fixture.apply(&Command::Set { path: path("big/7x"), value: vec![0; MAX_PAGE_BYTES].into() });
    let bytes = |key, limit, values| {
        let query = Query::List {
            path: path(key),
            recursive: false,
            after: None,
            limit,
            with_values: values,
        };
        fixture.tree.page_bytes(&query)
    };
    assert_eq!(bytes("leaf", 100, true), 0);
    assert!((1_000..1_100).contains(&bytes("big", 10, true)));
    assert!((10_000..11_000).contains(&bytes("big", 100, false)));
    assert!(bytes("big", 100, true) >= MAX_PAGE_BYTES);
}
