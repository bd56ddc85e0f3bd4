//! Values that exceed a page, and a part of a checkpoint or snapshot.

use super::fixture::{ZkFixture, create, set_data};
use crate::api::{ANY_VERSION, MAX_LARGE_VALUE_BYTES, Query, Response, ZkOp};
use crate::store::Store;
use crate::store::tests::path;
use alloc::vec;
use alloc::vec::Vec;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::Revision;

/// `/b` and `/c` are large.
fn four_nodes() -> ZkFixture {
    let enlarge = |text| {
        let data = Some(vec![7; MAX_LARGE_VALUE_BYTES].into());
        ZkOp::SetData { path: path(text), data, version: ANY_VERSION }
    };
    ZkFixture::with(["/a", "/b", "/c", "/d"].map(create).into_iter().chain(["b", "c"].map(enlarge)))
}

#[test]
fn large_value_survives_a_snapshot_and_gets_a_page_of_its_own() {
    let mut fixture = four_nodes();
    let digest = fixture.base.tree.digest();
    fixture.reload(|_| {}).unwrap();
    assert_eq!(fixture.base.tree.digest(), digest);
    let mut after = None;
    for name in ["a", "b", "c", "d"] {
        let query =
            Query::List { path: path(""), recursive: false, after, limit: 9, with_values: true };
        let Response::List(Some(page)) = fixture.base.tree.query(&query) else { panic!("no page") };
        let paths: Vec<_> = page.nodes.into_iter().map(|node| node.path).collect();
        assert_eq!((paths, page.more), (vec![path(name)], name != "d"));
        after = Some(path(name));
    }
}

#[test]
fn large_value_ends_a_part_of_a_checkpoint_while_the_tree_changes() {
    let mut fixture = four_nodes();
    let (digest, revision) = (fixture.base.tree.digest(), fixture.base.applied_revision);
    let mut loaded = Store::empty();
    fixture.base.tree.begin_checkpoint();
    for changed in ["c", "d", "a"] {
        let (changes, is_last) = fixture.base.tree.read_checkpoint(usize::MAX);
        assert_eq!(is_last, changed == "a");
        for change in changes {
            loaded.load(&change.key, &change.value.unwrap()).unwrap();
        }
        fixture.write(set_data(changed, ANY_VERSION)).unwrap();
    }
    loaded.finish_load(Revision::new(revision)).unwrap();
    assert_eq!(loaded.digest(), digest);
}
