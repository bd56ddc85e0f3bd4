//! Tests that compare the tree with a naive implementation, by applying random commands to a few
//! keys.

mod commands;
mod cost;
mod expiry;
mod golden;
mod judged;
mod load;
mod naive;
mod numbered;
mod pace;
mod sessions;
mod snapshot;
mod txns;
mod watches;

use super::{Answer, Command, Outcome, Path, Tree};
use crate::replica::App;
use crate::zab::{Change, Item};
use alloc::string::String;
use alloc::vec::Vec;
use naive::{Naive, entry};
use proptest::prelude::*;

fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

/// Paths with few different segments, so that commands often concern the same keys. Some segments
/// contain characters that sort before `/`. If paths were sorted by their bytes, `a-` would come
/// between `a` and its child `a/b`.
fn paths() -> impl Strategy<Value = Path> {
    prop::collection::vec(prop::sample::select(&["a", "b", "a-", "a\u{1}"][..]), 0..4)
        .prop_map(|segments| path(&segments.join("/")))
}

fn command() -> impl Strategy<Value = Command> {
    let value = prop::collection::vec(any::<u8>(), 0..3);
    (paths(), value, 0..8u8).prop_map(|(path, value, kind)| match kind {
        0..3 => Command::Add { path, value: value.into() },
        3..5 => Command::Set { path, value: value.into() },
        5 => Command::Clear { path },
        _ => Command::Delete { path, recursive: kind == 7 },
    })
}

fn commands() -> impl Strategy<Value = Vec<Command>> {
    prop::collection::vec(command(), 0..60)
}

/// A tree, and a naive implementation of it. Both must always give the same results.
struct Twins {
    tree: Tree,
    naive: Naive,
    applied: u64,
}

impl Twins {
    fn new() -> Self {
        Self { tree: Tree::empty(), naive: Naive::new(), applied: 0 }
    }

    fn after(commands: &[Command]) -> Self {
        let mut twins = Self::new();
        for command in commands {
            twins.apply(command);
        }
        twins
    }

    /// Deletes at most `most` nodes of a subtree in both trees, and compares the results.
    fn clear(&mut self, path: &Path, most: u8) {
        self.applied += 1;
        let at = entry(self.applied);
        let mut command = Command::Clear { path: path.clone() }.encode().to_vec();
        // The last two bytes of the command are the maximum number of deleted nodes.
        command.truncate(command.len() - 2);
        command.push(most);
        let outcome = outcome(self.tree.change(at, &command));
        assert_eq!(outcome, self.naive.clear(self.applied, path, usize::from(most)));
    }

    /// Applies a command to both trees, and compares the results.
    fn apply(&mut self, command: &Command) {
        self.applied += 1;
        let at = entry(self.applied);
        let outcome = outcome(self.tree.change(at, &command.encode()));
        assert_eq!(outcome, self.naive.apply(self.applied, command));
    }
}

/// Returns the result of a command that is not a transaction.
fn outcome(answer: Answer) -> Outcome {
    match answer {
        Answer::Written(outcome) => outcome,
        other => panic!("{other:?} is no outcome of a command"),
    }
}

/// Reads all changes for a checkpoint in a single call.
fn changes(tree: &mut Tree) -> Vec<Change> {
    tree.begin_changes();
    let (changes, last) = tree.read_changes(usize::MAX);
    assert!(last);
    changes
}

/// Reads all elements of a new snapshot in a single call.
fn items(tree: &mut Tree) -> Vec<Item> {
    let id = crate::words::ConnId::new(u64::MAX);
    tree.open_snapshot(id);
    let (items, last) = tree.read_snapshot(id, usize::MAX);
    assert!(last);
    items
}

fn set(text: &str, value: &str) -> Command {
    Command::Set { path: path(text), value: String::from(value).into_bytes().into() }
}
