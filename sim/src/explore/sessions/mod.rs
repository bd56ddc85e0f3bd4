//! Exhaustive search of sessions. It tries every order in which commands of the leader and of a
//! session's clients can enter the log, and every way in which replicas can receive them.
//!
//! The search assumes that all replicas apply the same log, which [`super::explore`] checks. A
//! single search for both would have too many states. When the leader changes, the new leader keeps
//! all committed entries and any prefix of the uncommitted ones.
//!
//! The search uses the production code of [`zabkeeper_core::store::Store`]. The tree decides which
//! commands are executed, remembered or refused, and when a leader proposes to end a session.

mod check;
pub mod command;
mod step;
mod trace;
mod world;

use super::{Search, SearchLimits, SearchResult, SearchStats};
use crate::check::Violation;
use crate::run::catch_as_violation;
use world::World;
use zabkeeper_core::mutants::Mutant;

/// Number of times that each kind of event may happen. The number of steps that commit or apply
/// entries is not limited.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Budget {
    /// Number of copies of the session's commands that reach a leader.
    pub command_copies: u8,
    /// Number of times that a client takes over the session.
    pub attaches: u8,
    /// Number of times that the session times out because the leader hears nothing from the client.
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
    pub commands: u8,
    /// Number of times that each kind of event may happen.
    pub budget: Budget,
    /// Bug to inject into the core, if any.
    pub mutant: Option<Mutant>,
}

/// Searches all states. Calls `on_progress` with the progress from time to time. Returns an error
/// if the initial state cannot be reached.
pub fn explore(
    scenario: &Scenario,
    limits: SearchLimits,
    on_progress: impl FnMut(&SearchStats),
) -> Result<SearchResult, Violation> {
    let root = catch_as_violation(|| World::with_open_session(scenario))?;
    let (end_reason, stats, steps) = Search::new(&scenario.mutant, limits).run(&root, on_progress);
    Ok(SearchResult {
        end_reason,
        stats,
        trace: trace::describe_steps(root, &steps, &scenario.mutant),
    })
}
