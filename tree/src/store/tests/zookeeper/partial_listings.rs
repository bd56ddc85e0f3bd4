//! Tests of the listings that leave out what an ACL hides.

use super::model::run_with_reference;
use super::reference::permits;
use super::strategies::{arb_actions, arb_path};
use crate::api::{KeyValue, Owner, Page, Path, Permissions, Query, Response, Stat, ZkIds};
use crate::store::Store;
use alloc::vec;
use alloc::vec::Vec;
use proptest::prelude::*;
use zabkeeper_core::replica::application::Application;

fn protected(path: &Path) -> KeyValue {
    KeyValue { path: path.clone(), value: None, stat: Stat::default() }
}

/// The keys of all pages.
fn read_pages(
    tree: &Store,
    mut after: Option<Path>,
    query: impl Fn(Option<Path>) -> Query,
) -> Vec<KeyValue> {
    let mut keys = Vec::new();
    loop {
        let response = tree.query(&query(after));
        let Response::List(Some(Page { nodes, more })) = response else { panic!("{response:?}") };
        after = nodes.last().map(|it| it.path.clone());
        keys.extend(nodes);
        if !more {
            return keys;
        }
    }
}

proptest! {
    #[test]
    fn partial_listing_marks_unreadable_keys_and_shows_the_rest(
        actions in arb_actions(),
        after in prop::option::of(arb_path()),
        limit in 1..4u32,
        recursive: bool,
        with_values: bool,
    ) {
        let (fixture, reference) = run_with_reference(&actions);
        let tree = &fixture.base.tree;
        let is_public = |path: &Path| permits(&reference.nodes[path].acl, &ZkIds::default(), Permissions::READ);
        for top in reference.nodes.keys() {
            let is_reachable = |path: &Path| {
                let ancestors = core::iter::successors(path.parent(), Path::parent);
                ancestors.take_while(|it| it.starts_with(top)).all(|it| is_public(&it))
            };
            let all = tree.list(top, recursive, after.as_ref(), 100, with_values).unwrap().nodes;
            let reachable = all.into_iter().filter(|it| is_reachable(&it.path));
            let marked = reachable.map(|it| if is_public(&it.path) { it } else { protected(&it.path) });
            let expected = if is_public(top) { marked.collect() } else { vec![protected(top)] };
            let query = |after| Query::PartialList { path: top.clone(), recursive, after, limit, with_values };
            let keys = read_pages(tree, after.clone(), query);
            prop_assert!(keys.iter().all(|it| it.is_protected() != is_public(&it.path)));
            prop_assert_eq!(keys, expected);
        }
    }

    #[test]
    fn session_keys_are_those_whose_parent_may_be_listed(actions in arb_actions(), limit in 1..4u32) {
        let (fixture, reference) = run_with_reference(&actions);
        let tree = &fixture.base.tree;
        let is_public = |path: &Path| permits(&reference.nodes[path].acl, &ZkIds::default(), Permissions::READ);
        for (session, _) in tree.ephemeral_keys() {
            for top in reference.nodes.keys() {
                let all = tree.list(top, true, None, 100, false).unwrap().nodes;
                let expected: Vec<KeyValue> = all
                    .into_iter()
                    .filter(|it| it.stat.owner == Owner::Session(session))
                    .filter(|it| is_public(&it.path.parent().unwrap()))
                    .map(|it| if is_public(&it.path) { it } else { protected(&it.path) })
                    .collect();
                let query = |after| Query::SessionKeys { session, path: top.clone(), after, limit };
                prop_assert_eq!(read_pages(tree, None, query), expected);
            }
        }
    }
}
