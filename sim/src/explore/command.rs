//! Command line of the exhaustive search.

use super::{
    Budget, EndReason, ExtraOrderings, InitialState, Scenario, SearchLimits, SearchResult,
    SearchStats, VoterChange, explore, explore_change, sessions,
};
use crate::check::Violation;
use crate::run::mutants;
use std::fmt;
use std::time::{Duration, Instant};
use zabkeeper_core::mutants::Mutant;

/// Search all states of a small ensemble for violations
///
/// The search runs the production core. It tries every order of messages, disk writes, power cuts
/// and losses, within the limits below, and checks all invariants in every state. If it finds a
/// violation, it prints a shortest sequence of steps that leads there. What it leaves out is listed
/// in `docs/internals/simulation.md`.
///
/// Examples:
///
///   explore --crashes 0                               tries all orders of two writes and one loss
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
pub struct Args {
    /// Searches another part of the core instead of an ensemble
    #[command(subcommand)]
    pub instead: Option<sessions::command::OtherSearch>,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=5))]
    pub nodes: u8,
    /// Initial state
    #[arg(long, value_enum, default_value_t = InitialState::Established)]
    pub from: InitialState,
    /// During the search, change the voters from the first list to the second. For example,
    /// 1,2,3:2,3,4 replaces voter 1 with node 4
    #[arg(long, value_name = "VOTERS:VOTERS", conflicts_with_all = ["nodes", "from"])]
    pub change: Option<VoterChange>,
    /// With --change: number of other membership changes to request before that change is complete
    #[arg(long, default_value_t = 0, requires = "change")]
    pub requests: u8,
    /// Number of writes
    #[arg(long, default_value_t = 2)]
    pub proposals: u8,
    /// Number of power cuts. Each affects one machine, which can restart at any later time
    #[arg(long, default_value_t = 1)]
    pub crashes: u8,
    /// Number of lost datagrams and broken connections
    #[arg(long, default_value_t = 1)]
    pub losses: u8,
    /// Number of times that all timeouts of a node expire
    #[arg(long, default_value_t = 0)]
    pub timeouts: u8,
    /// Deliver all datagrams that are not lost. By default, a new datagram from one node to another
    /// replaces an older one that is still in transit
    #[arg(long)]
    pub all_votes: bool,
    /// Also try connections that open late. By default, all connections open immediately, because a
    /// delay cannot affect the invariants
    #[arg(long)]
    pub all_dials: bool,
    /// Options that all searches share
    #[command(flatten)]
    pub how: SearchArgs,
}

/// Options that all searches share.
#[derive(Clone, Debug, clap::Args)]
pub struct SearchArgs {
    /// Inject this bug into the core
    #[arg(long)]
    pub mutant: Option<String>,
    /// Maximum number of states
    #[arg(long, default_value_t = 1_000_000)]
    pub max_states: usize,
    /// Number of threads. This does not affect the result
    #[arg(long, default_value_t = 2)]
    pub jobs: usize,
}

/// Runs the search and prints its result. Returns true if there is no violation.
pub fn run(args: &Args) -> Result<bool, String> {
    if let Some(sessions::command::OtherSearch::Session(args)) = &args.instead {
        return sessions::command::run(args);
    }
    let budget = Budget {
        proposals: args.proposals,
        crashes: args.crashes,
        losses: args.losses,
        timeouts: args.timeouts,
    };
    let orderings = ExtraOrderings { all_votes: args.all_votes, all_dials: args.all_dials };
    let mutant = args.how.mutant()?;
    let scenario =
        Scenario { nodes: args.nodes, initial_state: args.from, budget, orderings, mutant };
    let Some(change) = args.change.clone() else {
        return args.how.run_and_print(&scenario, |limits, on_progress| {
            explore(&scenario, limits, on_progress)
        });
    };
    let change = VoterChange { extra_requests: args.requests, ..change };
    let nodes = (&change.before | &change.after).len() as u8;
    let title = format!("{change}; {}", Scenario { nodes, ..scenario });
    args.how.run_and_print(&title, |limits, on_progress| {
        explore_change(&change, &scenario, limits, on_progress)
    })
}

impl SearchArgs {
    /// Returns the bug to inject, if any.
    pub(super) fn mutant(&self) -> Result<Option<Mutant>, String> {
        let lookup =
            |name: &String| mutants::by_name(name).ok_or_else(|| unknown_mutant_error(name));
        self.mutant.as_ref().map(lookup).transpose()
    }

    /// Runs a search and prints its progress and result. Returns true if there is no violation.
    #[expect(clippy::disallowed_methods, reason = "tells the rate of the search")]
    pub(super) fn run_and_print(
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

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Budget { proposals, crashes, losses, timeouts } = self.budget;
        let from = match self.initial_state {
            InitialState::Boot => "empty disks",
            InitialState::Established => "an established leader",
        };
        write!(
            f,
            "{} nodes, from {from}: {proposals} proposals, {crashes} crashes, {losses} losses, \
             {timeouts} timeouts",
            self.nodes
        )?;
        match self.mutant {
            Some(mutant) => write!(f, ", {mutant:?} planted"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for SearchResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remaining = self.stats.frontier;
        match &self.end_reason {
            EndReason::Exhausted => {
                write!(f, "exhausted: no other state can be reached; no violation")
            }
            EndReason::StateLimitReached => write!(
                f,
                "not exhausted: {remaining} states wait to be expanded (--max-states); no violation so far"
            ),
            EndReason::Violated(violation) => {
                writeln!(f, "VIOLATION of {violation}")?;
                write!(f, "a shortest way there, {} steps:", self.trace.len())?;
                let mut lines = (1..).zip(&self.trace);
                lines.try_for_each(|(number, line)| write!(f, "\n{number:>4} {line}"))
            }
        }
    }
}

impl fmt::Display for SearchStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { states, transitions, dead_ends, stuck_states: stuck, depth, .. } = self;
        write!(
            f,
            "{states} states, {transitions} transitions, depth {depth}, {dead_ends} dead ends"
        )?;
        match stuck {
            0 => Ok(()),
            stuck => write!(f, " ({stuck} without a leader until time passes)"),
        }
    }
}
