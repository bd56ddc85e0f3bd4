//! Command line of the exhaustive search of sessions.

use super::{Budget, Scenario, explore};
use crate::explore::command::SearchArgs;
use std::fmt;

/// Other searches that `explore` can run.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum OtherSearch {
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
    Session(Args),
}

/// Limits of the search: how often each kind of event can happen.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of replicas
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=5))]
    pub nodes: u8,
    /// Number of different commands of the session
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=5))]
    pub commands: u8,
    /// Total number of times that commands of the session can reach a leader
    #[arg(long, default_value_t = 2)]
    pub copies: u8,
    /// Number of times that a client takes over the session
    #[arg(long, default_value_t = 1)]
    pub attaches: u8,
    /// Number of times that the leader hears nothing from the client until the session times out
    #[arg(long, default_value_t = 1)]
    pub silences: u8,
    /// Number of leader changes. Each can lose some or all of the uncommitted entries
    #[arg(long, default_value_t = 1)]
    pub reigns: u8,
    /// Number of times that a replica loads a snapshot, or restarts from its state store
    #[arg(long, default_value_t = 1)]
    pub loads: u8,
    /// Options that all searches share
    #[command(flatten)]
    pub how: SearchArgs,
}

/// Runs the search and prints its result. Returns true if there is no violation.
pub fn run(args: &Args) -> Result<bool, String> {
    let budget = Budget {
        command_copies: args.copies,
        attaches: args.attaches,
        session_timeouts: args.silences,
        leader_changes: args.reigns,
        snapshot_loads: args.loads,
    };
    let mutant = args.how.mutant()?;
    let scenario = Scenario { nodes: args.nodes, commands: args.commands, budget, mutant };
    args.how.run_and_print(&scenario, |limits, on_progress| explore(&scenario, limits, on_progress))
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
            self.nodes, self.commands
        )?;
        match self.mutant {
            Some(mutant) => write!(f, ", {mutant:?} planted"),
            None => Ok(()),
        }
    }
}
