//! Tests that compare the tree with a naive implementation, by applying random commands to a few
//! keys.

mod access;
mod apply_limits;
mod commands;
mod cost;
mod expiry;
mod expiry_rate;
mod fixture;
mod golden;
mod imported_sessions;
mod incoming_snapshot;
mod load;
mod reference_tree;
mod sequential;
mod sessions;
mod snapshot;
mod txns;
mod watches;
mod zookeeper;

use super::Store;
use super::access::checker::RoleChecker;
use super::tree::access::{AuthorizedTree, Principal};
use crate::api::{CallerId, Command, KeyValue, Page, Path, Response, WriteResult};
use alloc::string::String;
use alloc::vec::Vec;
use proptest::prelude::*;
use reference_tree::{ReferenceTree, entry_meta};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::zab::{ItemChange, SnapshotItem};

/// Reads that ignore ACLs.
impl Store {
    fn get(&self, path: &Path) -> Option<KeyValue> {
        AuthorizedTree::new(self, &RoleChecker::new(CallerId::Process), Principal::System)
            .get(path)
            .unwrap()
    }

    fn list(
        &self,
        path: &Path,
        recursive: bool,
        after: Option<&Path>,
        limit: u32,
        with_values: bool,
    ) -> Option<Page> {
        let roles = RoleChecker::new(CallerId::Process);
        let tree = AuthorizedTree::new(self, &roles, Principal::System);
        tree.list(path, recursive, after, limit, with_values).ok()
    }
}

fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

/// Paths with few different segments, so that commands often concern the same keys. Some segments
/// contain characters that sort before `/`. If paths were sorted by their bytes, `a-` would come
/// between `a` and its child `a/b`.
fn arb_path() -> impl Strategy<Value = Path> {
    prop::collection::vec(prop::sample::select(&["a", "b", "a-", "a\u{1}"][..]), 0..4)
        .prop_map(|segments| path(&segments.join("/")))
}

fn arb_command() -> impl Strategy<Value = Command> {
    let value = prop::collection::vec(any::<u8>(), 0..3);
    (arb_path(), value, 0..8u8).prop_map(|(path, value, kind)| match kind {
        0..3 => Command::Add { path, value: value.into() },
        3..5 => Command::Set { path, value: value.into() },
        5 => Command::Clear { path },
        _ => Command::Delete { path, recursive: kind == 7 },
    })
}

fn arb_commands() -> impl Strategy<Value = Vec<Command>> {
    prop::collection::vec(arb_command(), 0..60)
}

/// A tree, and a naive implementation of it. Both must always give the same results.
struct TreePair {
    tree: Store,
    reference: ReferenceTree,
    applied_revision: u64,
}

impl TreePair {
    fn new() -> Self {
        Self { tree: Store::empty(), reference: ReferenceTree::new(), applied_revision: 0 }
    }

    fn from_commands(commands: &[Command]) -> Self {
        let mut trees = Self::new();
        for command in commands {
            trees.apply(command);
        }
        trees
    }

    /// Deletes at most `max_keys` nodes of a subtree in both trees, and compares the results.
    fn clear(&mut self, path: &Path, max_keys: u8) {
        self.applied_revision += 1;
        let meta = entry_meta(self.applied_revision);
        let mut command = Command::Clear { path: path.clone() }.encode().to_vec();
        // The last two bytes of the command are the maximum number of deleted nodes.
        command.truncate(command.len() - 2);
        command.push(max_keys);
        let result = write_result(self.tree.apply_command(meta, &command));
        assert_eq!(
            result,
            self.reference.clear(self.applied_revision, path, usize::from(max_keys))
        );
    }

    /// Applies a command to both trees, and compares the results.
    fn apply(&mut self, command: &Command) {
        self.applied_revision += 1;
        let meta = entry_meta(self.applied_revision);
        let result = write_result(self.tree.apply_command(meta, &command.encode()));
        assert_eq!(result, self.reference.apply(self.applied_revision, command));
    }
}

/// Returns the result of a command that is not a transaction.
fn write_result(response: Response) -> WriteResult {
    match response {
        Response::Written(result) => result,
        other => panic!("{other:?} is not the result of a write"),
    }
}

/// Reads all changes for a checkpoint in a single call.
fn checkpoint_changes(tree: &mut Store) -> Vec<ItemChange> {
    tree.begin_checkpoint();
    let (changes, is_last) = tree.read_checkpoint(usize::MAX);
    assert!(is_last);
    changes
}

/// Reads all elements of a new snapshot in a single call.
fn snapshot_items(tree: &mut Store) -> Vec<SnapshotItem> {
    let id = zabkeeper_core::types::ConnId::new(u64::MAX);
    tree.open_snapshot(id);
    let (items, is_last) = tree.read_snapshot(id, usize::MAX);
    assert!(is_last);
    items
}

fn set(text: &str, value: &str) -> Command {
    Command::Set { path: path(text), value: String::from(value).into_bytes().into() }
}
