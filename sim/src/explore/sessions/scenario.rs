//! Configuration of a search of sessions.

use std::fmt::{self, Debug};
use std::hash::Hash;
use zabkeeper_core::mutants::Mutant;

/// Number of times that each kind of event may happen. The number of steps that commit or apply
/// entries is not limited.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Budget {
    /// Number of copies of the session's commands that reach a leader.
    pub command_copies: u8,
    /// Number of times that a client takes over the session.
    pub attaches: u8,
    /// Number of times that the session times out because the leader receives no keepalive from the
    /// client.
    pub session_timeouts: u8,
    /// Number of leader changes.
    pub leader_changes: u8,
    /// Number of times that a replica loads a snapshot, or restarts from its state store.
    pub snapshot_loads: u8,
}

/// Configuration of a search of sessions.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Number of replicas.
    pub nodes: u8,
    /// Number of different commands of the session.
    pub command_count: u8,
    /// Number of times that each kind of event may happen.
    pub budget: Budget,
    /// Bug to inject into the core, if any.
    pub mutant: Option<Mutant>,
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Budget {
            command_copies: copies,
            attaches,
            session_timeouts: timeouts,
            leader_changes,
            snapshot_loads: loads,
        } = self.budget;
        write!(
            f,
            "{} replicas, one session: {} commands, {copies} copies of them, {attaches} attaches, \
             {timeouts} silences, {leader_changes} changes of leader, {loads} loads",
            self.nodes, self.command_count
        )?;
        match self.mutant {
            Some(mutant) => write!(f, ", {mutant:?} planted"),
            None => Ok(()),
        }
    }
}
