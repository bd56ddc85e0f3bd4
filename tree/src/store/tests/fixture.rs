//! A store that numbers its own log entries, and shorthands for commands.

use super::path;
use super::reference_tree::entry_meta;
use crate::api::{
    Attachment, Command, CommandError, CreateMode, ParentPolicy, Response, Secret, SessionCommand,
    SessionError, SessionInfo, SessionSeq, Step, Txn, TxnFailure, TxnResult,
};
use crate::store::Store;
use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use zabkeeper_core::replica::application::Application;

pub(super) const SECRET: Secret = Secret::new([7; 16]);

/// A tree, and the number of entries applied to it.
#[derive(Clone)]
pub(super) struct TreeFixture {
    pub(super) tree: Store,
    pub(super) applied_revision: u64,
}

impl TreeFixture {
    pub(super) fn new() -> Self {
        Self { tree: Store::empty(), applied_revision: 0 }
    }

    pub(super) fn apply(&mut self, command: &Command) -> Response {
        self.applied_revision += 1;
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes).as_ref(), Ok(command));
        self.tree.apply_command(entry_meta(self.applied_revision), &bytes)
    }

    pub(super) fn apply_session(
        &mut self,
        command: SessionCommand,
    ) -> Result<SessionInfo, SessionError> {
        match self.apply(&Command::Session(command)) {
            Response::Session(response) => response,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn open_session(&mut self) -> Attachment {
        let open = SessionCommand::Open { secret: SECRET, timeout: 2_000, stores_results: true };
        self.apply_session(open).unwrap().attachment
    }

    pub(super) fn apply_sequenced(
        &mut self,
        attachment: Attachment,
        sequence: u64,
        command: Command,
    ) -> Response {
        let seq = SessionSeq { attachment, sequence, first_unacked: sequence };
        self.apply(&Command::Sequenced(seq, Box::new(command)))
    }

    pub(super) fn keys(&self) -> Vec<String> {
        let all = self.tree.list(&path(""), true, None, 100, false).unwrap();
        all.nodes.iter().map(|key_value| key_value.path.to_string()).collect()
    }
}

pub(super) fn add(text: &str, mode: CreateMode) -> Step {
    Step::Add { path: path(text), value: b"v".as_slice().into(), parents: ParentPolicy::Make, mode }
}

pub(super) fn add_sequential(parent: &str, prefix: &str) -> Step {
    let parents = ParentPolicy::Make;
    let mode = CreateMode::Persistent;
    let value = b"".as_slice().into();
    Step::AddSequential { parent: path(parent), prefix: prefix.into(), value, parents, mode }
}

pub(super) fn txn(steps: Vec<Step>) -> Command {
    Command::Txn(Txn { then: steps, ..Txn::default() })
}

pub(super) fn txn_failure(index: u32, error: CommandError) -> Response {
    Response::Txn(TxnResult { checks_passed: true, steps: Err(TxnFailure { index, error }) })
}
