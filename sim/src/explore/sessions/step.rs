//! The possible steps of the search, and their effects.

use super::check::last_revision;
use super::history::Proposal;
use super::world::{Replica, World, attach_command, sequenced_command};
use crate::explore::search::SearchState;
use crate::violation::{CheckResult, Violation, ensure};
use std::fmt::Debug;
use std::sync::Arc;
use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{ConnId, Instant, Micros, Now, WallTime};
use zabkeeper_core::zab::KeepaliveGrace;
use zabkeeper_tree::api::{Command, Query, Response};
use zabkeeper_tree::store::{ExpiryState, Keepalives, Store};

/// Step of the search. Nodes and attachments are numbered from 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// The first uncommitted entry becomes committed.
    Commit,
    /// A replica applies the next committed entry.
    Apply(u8),
    /// A copy of a command reaches the leader. `attachment` is the attachment of the client that
    /// sent the copy. `first_unacked` is the first command whose answer this client had not
    /// received when it sent the copy.
    Request { attachment: u8, sequence: u8, first_unacked: u8 },
    /// A client attaches the session again. The field is the latest attachment that the client has
    /// seen.
    Attach(u8),
    /// The leader receives no keepalive from the client until the session times out.
    SessionTimeout,
    /// This node becomes the leader. It keeps `kept_entries` of the uncommitted entries.
    ChangeLeader { node: u8, kept_entries: u8 },
    /// A replica loads the state of another replica, or its own state from its state store.
    LoadSnapshot { from: u8, to: u8 },
}

/// Maximum number of times that a simulated leader checks for silent sessions. A correct leader
/// needs fewer checks before it proposes to end a silent session.
const MAX_EXPIRY_SWEEPS: usize = 100;

impl SearchState for World {
    type Step = Step;
    /// Injected bug, if any.
    type Context = Option<Mutant>;
    type Pools = ();

    fn enabled_steps(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        if self.committed_count < self.log.len() {
            steps.push(Step::Commit);
        }
        let nodes = 0..self.replicas.len() as u8;
        let behind = nodes.filter(|node| self.replica(*node).applied_count < self.committed_count);
        steps.extend(behind.map(Step::Apply));
        self.push_requests(&mut steps);
        self.push_faults(&mut steps);
        steps
    }

    fn successor(&self, step: Step, mutant: &Option<Mutant>) -> Result<Self, Violation> {
        mutants::with(*mutant, || {
            let mut next = self.clone();
            next.apply_step(step)?;
            next.check_invariants()?;
            Ok(next)
        })
    }
}

impl World {
    /// Adds a step for each request that a client may send, depending on the answers that the
    /// clients may have received. Any answer can be lost, and the client then sends the command
    /// again.
    ///
    /// The search does not delay copies of a command, because a delayed copy is equivalent to one
    /// that is sent late. A copy may enter the log even if some replicas have already applied the
    /// command, because the replica that receives the copy may lag behind.
    fn push_requests(&self, steps: &mut Vec<Step>) {
        for (attachment, (_, executed)) in (0..).zip(self.history.attachments()) {
            if self.budget.command_copies > 0 {
                let answered = self.history.executed_command_count();
                for sequence in executed + 1..=u64::from(self.command_count) {
                    let first_unacked = executed + 1..=sequence.min(answered + 1);
                    steps.extend(first_unacked.map(|first_unacked| Step::Request {
                        attachment,
                        sequence: sequence as u8,
                        first_unacked: first_unacked as u8,
                    }));
                }
            }
            if self.budget.attaches > 0 {
                steps.push(Step::Attach(attachment));
            }
        }
    }

    /// Adds the steps in which the client falls silent, the leader changes, or a replica loads a
    /// state, as far as the budget allows.
    fn push_faults(&self, steps: &mut Vec<Step>) {
        let nodes = 0..self.replicas.len() as u8;
        if self.budget.session_timeouts > 0 && has_session(&self.replica(self.leader).tree) {
            steps.push(Step::SessionTimeout);
        }
        if self.budget.leader_changes > 0 {
            let tail = (self.log.len() - self.committed_count) as u8;
            let others = nodes.clone().filter(|node| *node != self.leader);
            steps.extend(others.flat_map(|node| {
                (0..=tail).map(move |kept_entries| Step::ChangeLeader { node, kept_entries })
            }));
        }
        if self.budget.snapshot_loads > 0 {
            let pairs = nodes.clone().flat_map(|from| nodes.clone().map(move |to| (from, to)));
            let applied = |node: u8| self.replica(node).applied_count;
            let snapshots = pairs.filter(|(from, to)| applied(*from) > applied(*to));
            let restarts = nodes.clone().map(|node| (node, node));
            steps.extend(
                snapshots.chain(restarts).map(|(from, to)| Step::LoadSnapshot { from, to }),
            );
        }
    }

    fn apply_step(&mut self, step: Step) -> CheckResult {
        match step {
            Step::Commit => self.committed_count += 1,
            Step::Apply(node) => self.apply(node)?,
            Step::Request { attachment, sequence, first_unacked } => {
                self.budget.command_copies -= 1;
                let (sender, _) = self.history.attachments()[usize::from(attachment)];
                self.propose(sequenced_command(sender, sequence.into(), first_unacked.into()), 0);
            }
            Step::Attach(after) => {
                self.budget.attaches -= 1;
                let (seen, _) = self.history.attachments()[usize::from(after)];
                self.propose(attach_command(seen.session, seen), 0);
            }
            Step::SessionTimeout => {
                self.budget.session_timeouts -= 1;
                let (commands, at) = expiry_commands(&self.replica(self.leader).tree);
                for command in commands {
                    self.propose(command, at.as_micros());
                }
            }
            Step::ChangeLeader { node, kept_entries } => {
                self.budget.leader_changes -= 1;
                self.leader = node;
                self.log.truncate(self.committed_count + usize::from(kept_entries));
            }
            Step::LoadSnapshot { from, to } => {
                self.budget.snapshot_loads -= 1;
                self.load_snapshot(from, to)?;
            }
        }
        Ok(())
    }

    fn propose(&mut self, command: Command, proposed_at: u64) {
        self.log.push(Proposal::new(command, proposed_at));
    }

    /// Loads a snapshot of the replica `from` into the replica `to`. If both are the same replica,
    /// it restarts from its own state.
    fn load_snapshot(&mut self, from: u8, to: u8) -> CheckResult {
        let conn = ConnId::new(1);
        let mut source = self.replica(from).clone();
        source.tree.open_snapshot(conn);
        let mut tree = Store::empty();
        let at = last_revision(source.applied_count);
        let loaded = loop {
            let (items, last) = source.tree.read_snapshot(conn, usize::MAX);
            let loaded = items.iter().try_for_each(|item| tree.load(&item.key, &item.value));
            if last || loaded.is_err() {
                break loaded.and_then(|()| tree.finish_load(at));
            }
        };
        ensure!(
            loaded.is_ok() && tree.digest() == source.tree.digest(),
            "a snapshot is the whole state",
            "the state at {at} comes over as another one: {loaded:?}"
        );
        let replica = Replica {
            tree,
            applied_count: source.applied_count,
            snapshot_entry_count: source.applied_count,
        };
        self.replicas[usize::from(to)] = Arc::new(replica);
        Ok(())
    }
}

fn has_session(tree: &Store) -> bool {
    let all = tree.query(&Query::Sessions { after: None, limit: 1 });
    matches!(all, Response::Sessions { sessions, .. } if !sessions.is_empty())
}

/// Returns the commands that a leader proposes if it receives no keepalive from any client, and the
/// time of the proposal.
fn expiry_commands(tree: &Store) -> (Vec<Command>, Instant) {
    let mut expiry = ExpiryState::default();
    let mut keepalives = Keepalives::default();
    let grace = KeepaliveGrace { silence: Micros::millis(100), blind: Instant::default() };
    let mut at = Instant::default();
    for _ in 0..MAX_EXPIRY_SWEEPS {
        let now = Now { at, wall: WallTime::default() };
        let (commands, next) = tree.on_leader_step(&mut expiry, &mut keepalives, now, grace);
        let commands = commands.iter().filter_map(|bytes| Command::decode(bytes).ok());
        let commands: Vec<Command> = commands.collect();
        let Some(next) = next.filter(|_| commands.is_empty()) else { return (commands, at) };
        at = next;
    }
    (Vec::new(), at)
}
