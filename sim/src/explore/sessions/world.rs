//! State of the search: a log, the replicas that apply the log, and what the clients may know.

use super::history::{History, Proposal};
use super::scenario::{Budget, Scenario};
use crate::violation::Violation;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::SessionId;
use zabkeeper_tree::api::{
    Attachment, Command, CreateMode, MIN_SESSION_MILLIS, ParentPolicy, Path, Secret,
    SessionCommand, SessionSeq, Step, Txn,
};
use zabkeeper_tree::store::Store;

/// Secret with which clients attach to the session.
const SESSION_SECRET: Secret = Secret::new([7; Secret::BYTES]);

/// State of the search: everything that determines the next steps and their checks.
#[derive(Clone, Debug)]
pub(super) struct World {
    /// Log of the current leader. The revision of an entry is its position in the log, counted from
    /// 1.
    pub(super) log: Vec<Arc<Proposal>>,
    /// Number of committed entries. The other entries may be lost when the leader changes.
    pub(super) committed_count: usize,
    pub(super) leader: u8,
    pub(super) replicas: Vec<Arc<Replica>>,
    /// Number of different commands that clients send in the session.
    pub(super) command_count: u8,
    pub(super) budget: Budget,
    /// Results of committed entries. They are determined by the log and the progress of the
    /// replicas, so states are compared without them.
    pub(super) history: Arc<History>,
}

#[derive(Clone, Debug)]
pub(super) struct Replica {
    pub(super) tree: Store,
    /// Number of log entries that the replica's state includes.
    pub(super) applied_count: usize,
    /// Number of log entries that the replica did not apply itself, because the state that it
    /// loaded already included them.
    pub(super) snapshot_entry_count: usize,
}

/// Hashes the digest of the tree instead of the tree itself. Replicas whose hashed values are equal
/// behave in the same way.
impl Hash for Replica {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.tree.digest(), self.applied_count, self.snapshot_entry_count).hash(state);
    }
}

impl Hash for World {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.log, self.committed_count, self.leader, &self.replicas, self.budget).hash(state);
    }
}

impl World {
    /// Creates the initial state, in which all replicas have opened the session.
    pub(super) fn with_open_session(scenario: &Scenario) -> Result<Self, Violation> {
        let tree = Store::empty();
        let replica = Arc::new(Replica { tree, applied_count: 0, snapshot_entry_count: 0 });
        let open = SessionCommand::Open {
            secret: SESSION_SECRET,
            timeout: MIN_SESSION_MILLIS,
            stores_results: true,
        };
        let mut world = Self {
            log: vec![Proposal::new(Command::Session(open), 0)],
            committed_count: 1,
            leader: 0,
            replicas: (0..scenario.nodes).map(|_| replica.clone()).collect(),
            command_count: scenario.command_count,
            budget: scenario.budget,
            history: Arc::default(),
        };
        (0..scenario.nodes).try_for_each(|node| world.apply(node))?;
        Ok(world)
    }

    pub(super) fn replica(&self, node: u8) -> &Replica {
        &self.replicas[usize::from(node)]
    }
}

/// Creates the command with this sequence number. Each execution of the command creates a key with
/// a new name. The key is deleted when the session ends.
pub(super) fn sequenced_command(
    attachment: Attachment,
    sequence: u64,
    first_unacked: u64,
) -> Command {
    let add = Step::AddSequential {
        parent: Path::parse("jobs").expect("it is a path"),
        prefix: String::new(),
        // The value depends on the attachment, because different clients write different values.
        value: format!("{sequence} of {}", attachment.since.get()).into_bytes().into(),
        parents: ParentPolicy::Make,
        mode: CreateMode::Ephemeral,
    };
    let txn = Txn { then: vec![add], ..Txn::default() };
    Command::Sequenced(
        SessionSeq { attachment, sequence, first_unacked },
        Box::new(Command::Txn(txn)),
    )
}

/// Creates the command with which a client attaches the session. The command only succeeds if
/// nobody has attached the session since the attachment `seen`.
pub(super) fn attach_command(session: SessionId, seen: Attachment) -> Command {
    Command::Session(SessionCommand::Attach {
        session,
        secret: SESSION_SECRET,
        timeout: MIN_SESSION_MILLIS,
        max_attached_at: seen.since,
    })
}
