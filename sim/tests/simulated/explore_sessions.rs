//! Tests of the exhaustive search over the events of a session. If only a few events are allowed, a
//! search must visit all states. It must find planted bugs with the shortest possible traces.

use zabkeeper_core::mutants::Mutant;
use zabkeeper_sim::explore::sessions::{Budget, Scenario, explore};
use zabkeeper_sim::explore::{EndReason, SearchLimits, SearchResult};
use zabkeeper_sim::panics::suppress_panic_output;

/// Budget of a search: at most two copies of the session's commands reach a leader, and every other
/// limited event happens at most once.
const SMALL_BUDGET: Budget = Budget {
    command_copies: 2,
    attaches: 1,
    session_timeouts: 1,
    leader_changes: 1,
    snapshot_loads: 1,
};

fn scenario(commands: u8, budget: Budget) -> Scenario {
    Scenario { nodes: 2, command_count: commands, budget, mutant: None }
}

fn search(scenario: &Scenario, jobs: usize) -> SearchResult {
    suppress_panic_output();
    explore(scenario, SearchLimits { max_states: 100_000, jobs }, |_| {})
        .expect("a session is opened")
}

/// Runs a search, which must visit all states without a violation. Returns the number of states,
/// the number of transitions, and the depth.
fn search_counts(scenario: &Scenario) -> (usize, usize, usize) {
    let SearchResult { end_reason, stats, trace } = search(scenario, 2);
    assert_eq!(end_reason, EndReason::Exhausted, "{scenario}: {trace:#?}");
    (stats.states, stats.transitions, stats.depth)
}

/// Returns the invariant that a planted bug violates, and a shortest trace.
fn find_violation(mutant: Mutant, budget: Budget) -> (&'static str, Vec<String>) {
    let result = search(&Scenario { mutant: Some(mutant), ..scenario(1, budget) }, 1);
    let EndReason::Violated(violation) = result.end_reason else {
        panic!("{mutant:?} survives {}", result.stats);
    };
    (violation.invariant, result.trace)
}

#[test]
#[ignore = "needs time"]
fn model_checker_exhausts_session_retry_scenarios() {
    assert_eq!(search_counts(&scenario(1, SMALL_BUDGET)), (34828, 111361, 18));
    let retries = Budget { command_copies: 3, attaches: 0, session_timeouts: 0, ..SMALL_BUDGET };
    assert_eq!(search_counts(&scenario(2, retries)), (5358, 16575, 14));
    let takeovers = Budget { command_copies: 0, attaches: 2, session_timeouts: 2, ..SMALL_BUDGET };
    assert_eq!(search_counts(&scenario(1, takeovers)), (25106, 75209, 18));
}

#[test]
fn finds_command_executed_twice() {
    let (invariant, trace) = find_violation(Mutant::DoAgain, SMALL_BUDGET);
    assert_eq!(invariant, "SessionExactlyOnce (24)");
    let expected = [
        "n1 logs entry 2: command 1 as attached by 1",
        "entry 2 is committed",
        "n1 applies entry 2",
        "n1 logs entry 3: command 1 as attached by 1",
        "entry 3 is committed",
        "n1 applies entry 3",
    ];
    assert_eq!(trace, expected);
}

#[test]
fn finds_stored_result_missing_from_snapshot() {
    let (invariant, trace) = find_violation(Mutant::ForgetAnswers, SMALL_BUDGET);
    assert_eq!(invariant, "SessionExactlyOnce (24)");
    let expected = [
        "n1 logs entry 2: command 1 as attached by 1",
        "entry 2 is committed",
        "n1 applies entry 2",
        "n1 logs entry 3: command 1 as attached by 1",
        "entry 3 is committed",
        "n2 takes a SNAPSHOT of n1, up to 2",
        "n2 applies entry 3",
    ];
    assert_eq!(trace, expected);
}

#[test]
fn finds_session_ended_with_stale_attachment() {
    let budget = Budget { command_copies: 0, ..SMALL_BUDGET };
    let (invariant, trace) = find_violation(Mutant::IgnoreAttachment, budget);
    assert_eq!(invariant, "a session that was attached lives on");
    let expected = [
        "n1 logs entry 2: ATTACH, if nobody did since 1",
        "entry 2 is committed",
        "n2 applies entry 2",
        "n1 hears nothing for long, and logs entry 3: END of the session as it is after 1",
        "entry 3 is committed",
        "n2 applies entry 3",
    ];
    assert_eq!(trace, expected);
}
