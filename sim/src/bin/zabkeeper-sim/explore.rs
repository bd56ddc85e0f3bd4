//! The command `explore`.

use std::fmt;
use std::time::{Duration, Instant};
use zabkeeper_core::mutants::Mutant;
use zabkeeper_sim::explore::{
    Budget, EndReason, ExtraOrderings, InitialState, Scenario, SearchLimits, SearchResult,
    SearchStats, VoterChange, explore, explore_change, sessions,
};
use zabkeeper_sim::mutants;
use zabkeeper_sim::violation::Violation;

/// Search all states of a small ensemble for violations
///
/// The search runs the production core. It tries every order of messages, disk writes, power cuts
/// and losses, within the limits below, and checks all invariants in every state. If it finds a
/// violation, it prints a shortest sequence of steps that leads there. What it leaves out is listed
/// in `docs/internals/simulation.md`.
///
/// Examples:
///
///   explore --crashes 0 --max-states 3000000          tries all orders of two writes and one loss
///
///   explore --losses 0 --mutant AckHistoryUnflushed   finds a planted bug
///
///   explore --max-states 10000000                     takes minutes and several GB of memory
///
///   explore --change 1,2,3:2,3,4 --proposals 1        replaces a voter
///
///   explore session                                   searches the states of a session
#[derive(Clone, Debug, clap::Args)]
#[command(verbatim_doc_comment, args_conflicts_with_subcommands = true)]
pub(crate) struct ExploreArgs {
    /// Searches another part of the core instead of an ensemble
    #[command(subcommand)]
    other_search: Option<OtherSearch>,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=5))]
    nodes: u8,
    /// Initial state
    #[arg(long, value_enum, default_value_t = InitialState::Established)]
    from: InitialState,
    /// During the search, change the voters from the first list to the second. For example,
    /// 1,2,3:2,3,4 replaces voter 1 with node 4
    #[arg(long, value_name = "VOTERS:VOTERS", conflicts_with_all = ["nodes", "from"])]
    change: Option<VoterChange>,
    /// With --change: number of other membership changes to request before that change is complete
    #[arg(long, default_value_t = 0, requires = "change")]
    requests: u8,
    /// Number of writes
    #[arg(long, default_value_t = 2)]
    proposals: u8,
    /// Number of power cuts. Each affects one machine, which can restart at any later time
    #[arg(long, default_value_t = 1)]
    crashes: u8,
    /// Number of lost datagrams and broken connections
    #[arg(long, default_value_t = 1)]
    losses: u8,
    /// Number of times that all timeouts of a node expire
    #[arg(long, default_value_t = 0)]
    timeouts: u8,
    /// Deliver all datagrams that are not lost. By default, a new datagram from one node to another
    /// replaces an older one that is still in transit
    #[arg(long)]
    all_votes: bool,
    /// Also try connections that open late. By default, all connections open immediately, because a
    /// delay cannot affect the invariants
    #[arg(long)]
    all_dials: bool,
    /// Options that all searches share
    #[command(flatten)]
    search: SearchArgs,
}

/// Options that all searches share.
#[derive(Clone, Debug, clap::Args)]
struct SearchArgs {
    /// Inject this bug into the core
    #[arg(long)]
    mutant: Option<String>,
    /// Maximum number of states
    #[arg(long, default_value_t = 1_000_000)]
    max_states: usize,
    /// Number of threads. This does not affect the result
    #[arg(long, default_value_t = 2)]
    jobs: usize,
}

/// Runs the search and prints its result. Returns true if there is no violation.
pub(crate) fn run(args: &ExploreArgs) -> Result<bool, String> {
    if let Some(OtherSearch::Session(args)) = &args.other_search {
        return run_session_search(args);
    }
    let budget = Budget {
        proposals: args.proposals,
        crashes: args.crashes,
        network_faults: args.losses,
        timeouts: args.timeouts,
    };
    let orderings = ExtraOrderings {
        deliver_superseded_votes: args.all_votes,
        interleave_connects: args.all_dials,
    };
    let mutant = args.search.mutant()?;
    let scenario =
        Scenario { nodes: args.nodes, initial_state: args.from, budget, orderings, mutant };
    let Some(change) = args.change.clone() else {
        return args.search.run_and_print(&scenario, |limits, on_progress| {
            explore(&scenario, limits, on_progress)
        });
    };
    let change = VoterChange { extra_change_requests: args.requests, ..change };
    let nodes = (&change.old_voters | &change.new_voters).len() as u8;
    let title = format!("{change}; {}", Scenario { nodes, ..scenario });
    args.search.run_and_print(&title, |limits, on_progress| {
        explore_change(&change, &scenario, limits, on_progress)
    })
}

impl SearchArgs {
    /// Returns the bug to inject, if any.
    fn mutant(&self) -> Result<Option<Mutant>, String> {
        let lookup =
            |name: &String| mutants::by_name(name).ok_or_else(|| unknown_mutant_error(name));
        self.mutant.as_ref().map(lookup).transpose()
    }

    /// Runs a search and prints its progress and result. Returns true if there is no violation.
    #[expect(clippy::disallowed_methods, reason = "measures the rate of the search")]
    fn run_and_print(
        &self,
        title: &impl fmt::Display,
        search: impl FnOnce(
            SearchLimits,
            &mut dyn FnMut(&SearchStats),
        ) -> Result<SearchResult, Violation>,
    ) -> Result<bool, String> {
        println!("{title}, at most {} states, {} threads", self.max_states, self.jobs);
        let limits = SearchLimits { max_states: self.max_states, jobs: self.jobs };
        let start = Instant::now();
        let mut last_report_at = start;
        let verdict = search(limits, &mut |progress| {
            if last_report_at.elapsed() >= Duration::from_secs(2) {
                last_report_at = Instant::now();
                let rate = progress.states as f64 / start.elapsed().as_secs_f64();
                println!("{progress}, {} to expand, {rate:.0} states/s", progress.frontier);
            }
        })
        .map_err(|violation| format!("there is no state to begin in: {violation}"))?;
        let seconds = start.elapsed().as_secs_f64();
        let rate = verdict.stats.states as f64 / seconds;
        println!("{}, {seconds:.1} s, {rate:.0} states/s", verdict.stats);
        println!("{verdict}");
        Ok(!matches!(verdict.end_reason, EndReason::Violated(_)))
    }
}

fn unknown_mutant_error(name: &str) -> String {
    let names: Vec<String> =
        mutants::ALL_MUTANTS.iter().map(|(mutant, _)| format!("{mutant:?}")).collect();
    format!("{name} is not a planted bug; these are: {}", names.join(", "))
}

/// Other searches that `explore` can run.
#[derive(Clone, Debug, clap::Subcommand)]
enum OtherSearch {
    /// Search all orders of retries, attachments, timeouts, leader changes and snapshots
    ///
    /// A session has some commands, each of which must be executed exactly once. Its client can
    /// time out and send a command again, even if a leader or a replica already knows the command.
    /// If the leader hears nothing from the client, it tries to end the session. Another client can
    /// take over (attach) the session at any time. All replicas apply the same log, each at its own
    /// pace. Uncommitted entries may be lost when the leader changes.
    ///
    /// The search checks in every state that each command was executed at most once, and that all
    /// nodes return its first answer. Replicas with the same progress must be equal, and the
    /// session's keys must exist as long as the session.
    ///
    /// The search runs the production code of the store. It assumes that all nodes agree on one
    /// log, which `explore` without `session` checks.
    ///
    /// Examples:
    ///
    ///   explore session                                   searches all states
    ///
    ///   explore session --mutant DoAgain                  finds a command that is executed twice
    ///
    ///   explore session --copies 0 --mutant IgnoreAttachment
    ///                                                     finds a session that ends too early
    #[command(verbatim_doc_comment)]
    Session(SessionArgs),
}

/// Limits of the search: how often each kind of event can happen.
#[derive(Clone, Debug, clap::Args)]
struct SessionArgs {
    /// Number of replicas
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=5))]
    nodes: u8,
    /// Number of different commands of the session
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=5))]
    commands: u8,
    /// Total number of times that commands of the session can reach a leader
    #[arg(long, default_value_t = 2)]
    copies: u8,
    /// Number of times that a client takes over the session
    #[arg(long, default_value_t = 1)]
    attaches: u8,
    /// Number of times that the leader hears nothing from the client until the session times out
    #[arg(long = "silences", value_name = "SILENCES", default_value_t = 1)]
    session_timeouts: u8,
    /// Number of leader changes. Each can lose some or all of the uncommitted entries
    #[arg(long = "reigns", value_name = "REIGNS", default_value_t = 1)]
    leader_changes: u8,
    /// Number of times that a replica loads a snapshot, or restarts from its state store
    #[arg(long, default_value_t = 1)]
    loads: u8,
    /// Options that all searches share
    #[command(flatten)]
    search: SearchArgs,
}

/// Runs the search and prints its result. Returns true if there is no violation.
fn run_session_search(args: &SessionArgs) -> Result<bool, String> {
    let budget = sessions::Budget {
        command_copies: args.copies,
        attaches: args.attaches,
        session_timeouts: args.session_timeouts,
        leader_changes: args.leader_changes,
        snapshot_loads: args.loads,
    };
    let mutant = args.search.mutant()?;
    let scenario =
        sessions::Scenario { nodes: args.nodes, command_count: args.commands, budget, mutant };
    args.search.run_and_print(&scenario, |limits, on_progress| {
        sessions::explore(&scenario, limits, on_progress)
    })
}
