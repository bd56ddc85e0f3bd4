//! Exhaustive search of sessions. It tries every order in which commands of the leader and of a
//! session's clients can enter the log, and every way in which replicas can receive them.
//!
//! The search assumes that all replicas apply the same log, which [`super::explore`] checks. A
//! single search for both would have too many states. When the leader changes, the new leader keeps
//! all committed entries and any prefix of the uncommitted ones.
//!
//! The search uses the production code of [`zabkeeper_tree::store::Store`]. The tree decides which
//! commands are executed, remembered or refused, and when a leader proposes to end a session.

mod check;
mod history;
mod scenario;
mod step;
mod trace;
mod world;

pub use scenario::{Budget, Scenario};

use super::search::{Search, SearchLimits, SearchResult, SearchStats};
use crate::panics::catch_as_violation;
use crate::violation::Violation;
use world::World;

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
