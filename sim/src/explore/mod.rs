//! Exhaustive search: visits every state that a small ensemble can reach.
//!
//! A simulation run tries only one order of events. This search tries all orders, within a budget
//! of writes, power cuts, losses and timeouts. It runs the production code of
//! [`zabkeeper_core::zab::Node`], not a model of it.
//!
//! A state contains everything that determines the next events and their checks: the nodes, their
//! disks, messages in transit, and the past events that the checks need. States are compared by
//! fingerprint and visited breadth-first, so a violation is found with a shortest trace.
//!
//! [`sessions`] contains a similar search for the requests of a session's clients. It checks how
//! these requests change the store on each node.
//!
//! `docs/internals/simulation.md` explains how the search reduces the number of states, and which
//! bugs this can hide.

mod actions;
mod check;
mod fingerprint;
mod members;
mod scenario;
mod search;
pub mod sessions;
mod step;
mod trace;
mod transition;
mod world;

pub use members::VoterChange;
pub use scenario::{InitialState, Scenario};
pub use search::{EndReason, SearchLimits, SearchResult, SearchStats};
pub use world::{Budget, ExtraOrderings};

use crate::violation::Violation;
use search::Search;
use step::run_to_initial_state;
use transition::TransitionCache;
use world::World;

/// Searches all states. Calls `on_progress` with the progress from time to time. Returns an error
/// if the initial state cannot be reached.
pub fn explore(
    scenario: &Scenario,
    limits: SearchLimits,
    on_progress: impl FnMut(&SearchStats),
) -> Result<SearchResult, Violation> {
    search(scenario, build_root(scenario)?, limits, on_progress)
}

/// Searches all states that an ensemble can reach during a change of its voters. The search begins
/// after the leader has logged the change and the new members have caught up. `scenario.nodes` and
/// `scenario.initial_state` are ignored.
pub fn explore_change(
    change: &VoterChange,
    scenario: &Scenario,
    limits: SearchLimits,
    on_progress: impl FnMut(&SearchStats),
) -> Result<SearchResult, Violation> {
    let nodes = change.old_voters.len() as u8;
    let before = Scenario { nodes, initial_state: InitialState::Established, ..*scenario };
    let root = change
        .initial_state(build_root(&before)?, &TransitionCache::new(None, scenario.orderings))?;
    search(scenario, root, limits, on_progress)
}

fn search(
    scenario: &Scenario,
    root: World,
    limits: SearchLimits,
    on_progress: impl FnMut(&SearchStats),
) -> Result<SearchResult, Violation> {
    let cache = TransitionCache::new(scenario.mutant, scenario.orderings);
    let (end_reason, stats, steps) = Search::new(&cache, limits).run(&root, on_progress);
    let trace = trace::describe_steps(root, &steps, &cache);
    Ok(SearchResult { end_reason, stats, trace })
}

/// Computes the initial state without an injected bug. The bug, if any, is only active in the
/// search itself.
fn build_root(scenario: &Scenario) -> Result<World, Violation> {
    let cache = TransitionCache::new(None, scenario.orderings);
    let mut world =
        run_to_initial_state(World::empty(scenario.nodes), scenario.initial_state, &cache)?;
    world.budget = scenario.budget;
    Ok(world)
}
