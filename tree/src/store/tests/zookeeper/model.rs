//! Properties of random requests: they match the reference, and checkpoints and snapshots contain
//! their effects.

use super::fixture::ZkFixture;
use super::reference::ReferenceZnodes;
use super::strategies::{Action, PATHS, arb_actions, identities};
use crate::api::{NameList, Path, Permissions, ZkError, ZkRead, ZkResponse};
use crate::store::tests::commands::{apply_changes, snapshot_map};
use crate::store::tests::{checkpoint_changes, path, snapshot_items};
use alloc::vec::Vec;
use proptest::prelude::*;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::ConnId;

/// Performs the actions in the store and in the reference, and compares their results.
pub(super) fn run_with_reference(actions: &[Action]) -> (ZkFixture, ReferenceZnodes) {
    let mut fixture = ZkFixture::new();
    let mut reference = ReferenceZnodes::new();
    for action in actions {
        reference.zxid = fixture.zxid() + 1;
        reference.session = fixture.attachment.session.get() as i64;
        match action {
            Action::Write(ids, ops) => {
                fixture.ids = ids.clone();
                reference.ids = ids.clone();
                assert_eq!(fixture.multi(ops.clone()), reference.multi(ops), "{action:?}");
            }
            Action::ReplaceSession => {
                fixture.replace_session();
                reference.end_session();
            }
            Action::Native(command) => {
                let is_success = fixture.base.apply(command).command_error().is_none();
                assert_eq!(is_success, reference.apply_native(command), "{action:?}");
            }
        }
    }
    (fixture, reference)
}

fn expected_response(
    reference: &mut ReferenceZnodes,
    read: &ZkRead,
    path: &Path,
) -> Result<ZkResponse, ZkError> {
    let may_be_admin =
        if matches!(read, ZkRead::GetAcl(_)) { Permissions::ADMIN } else { Permissions::NONE };
    let node = reference.authorize(path, Permissions::READ | may_be_admin)?.clone();
    let stat = reference.stat(path);
    Ok(match read {
        ZkRead::Exists(_) => ZkResponse::Stat(stat),
        ZkRead::GetData(_) => ZkResponse::Data(node.data, stat),
        ZkRead::GetChildren(_) => {
            let mut names = NameList::default();
            reference.children(path).iter().for_each(|child| names.push(child.name()));
            if path.is_root() {
                names.push("zookeeper");
            }
            ZkResponse::Children(names, stat)
        }
        ZkRead::GetAcl(_) if reference.authorize(path, Permissions::ADMIN).is_ok() => {
            ZkResponse::Acl(node.acl, stat)
        }
        ZkRead::GetAcl(_) => ZkResponse::Acl(node.acl.with_masked_digests(), stat),
        _ => {
            let subtree = reference.nodes.keys().filter(|key| key.starts_with(path)).count() as u64;
            ZkResponse::Count(subtree - 1 + if path.is_root() { 3 } else { 0 })
        }
    })
}

/// Compares every kind of read, of every node, by every identity.
fn assert_same_reads(fixture: &mut ZkFixture, reference: &mut ReferenceZnodes) {
    assert_eq!(fixture.base.tree.len(), reference.nodes.len());
    let kinds = [
        ZkRead::Exists,
        ZkRead::GetData,
        ZkRead::GetChildren,
        ZkRead::GetAcl,
        ZkRead::GetAllChildrenNumber,
    ];
    for ids in identities() {
        fixture.ids = ids.clone();
        reference.ids = ids;
        for path in PATHS.map(path) {
            for read in kinds.map(|kind| kind(path.clone())) {
                let expected =
                    expected_response(reference, &read, &path).unwrap_or_else(ZkResponse::Error);
                assert_eq!(fixture.read(read.clone()), expected, "{read:?} by {:?}", fixture.ids);
            }
        }
    }
}

proptest! {
    #[test]
    fn store_matches_the_reference_before_and_after_a_snapshot(actions in arb_actions()) {
        let (mut fixture, mut reference) = run_with_reference(&actions);
        assert_same_reads(&mut fixture, &mut reference);
        checkpoint_changes(&mut fixture.base.tree);
        let original = fixture.base.tree.clone();
        // Loading also checks that exactly the ACLs in use are stored.
        fixture.reload(|items| items.reverse()).unwrap();
        prop_assert_eq!(&fixture.base.tree, &original);
        assert_same_reads(&mut fixture, &mut reference);
    }

    #[test]
    fn checkpoints_and_snapshots_contain_exactly_the_state_at_their_start(
        before in arb_actions(),
        after in arb_actions(),
        concurrent in arb_actions(),
        actions_per_read in 1..6usize,
    ) {
        let mut fixture = ZkFixture::new();
        before.iter().for_each(|action| fixture.perform(action));
        let mut stored = snapshot_map(&mut fixture.base.tree);
        checkpoint_changes(&mut fixture.base.tree);
        after.iter().for_each(|action| fixture.perform(action));
        let expected_map = snapshot_map(&mut fixture.base.tree);
        let expected_items = snapshot_items(&mut fixture.base.tree);
        let conn = ConnId::new(1);
        fixture.base.tree.begin_checkpoint();
        fixture.base.tree.open_snapshot(conn);
        let mut items = Vec::new();
        for actions in concurrent.chunks(actions_per_read) {
            actions.iter().for_each(|action| fixture.perform(action));
            apply_changes(&mut stored, fixture.base.tree.read_checkpoint(1).0);
            items.extend(fixture.base.tree.read_snapshot(conn, 1).0);
        }
        let tree = &mut fixture.base.tree;
        apply_changes(&mut stored, tree.read_checkpoint(usize::MAX).0);
        items.extend(tree.read_snapshot(conn, usize::MAX).0);
        prop_assert_eq!(&stored, &expected_map);
        prop_assert_eq!(items, expected_items);
        apply_changes(&mut stored, checkpoint_changes(tree));
        prop_assert_eq!(stored, snapshot_map(tree));
    }
}
