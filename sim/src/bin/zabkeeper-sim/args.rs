//! Arguments of the command line.

use crate::explore::ExploreArgs;
use crate::single_run::DiagramArgs;
use clap::{Parser, Subcommand};
use std::path::PathBuf;

/// Runs Zabkeeper's consensus core in a simulation with random faults, and checks every invariant
/// after every event.
#[derive(Parser)]
#[command(name = "zabkeeper-sim", version)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run one seed, and print a summary of its plan and the verdict
    Run {
        /// The seed of the plan
        #[arg(long)]
        seed: u64,
        /// Print every event
        #[arg(long)]
        trace: bool,
        /// Print one column per node and one line per change
        ///
        /// Legend: A node with `looking rN` looks for a leader in round N. `elected nX` considers
        /// node X elected. `proposes eN` proposes epoch N as a new leader, and `promises eN nX`
        /// promises epoch N to node X. `leads eN from T` becomes the established leader of epoch N,
        /// whose initial history ends at log position T. `follows nX in eN` follows node X and
        /// serves clients. `gives up: WHY` stops leading, and `leaves: WHY` leaves the leader.
        /// `cut to T` truncates the log after T, and `snapshot T` replaces it with a snapshot up to
        /// T. `CRASH`, `start`, `paused`, `goes on`, `HALT` and `WIPED` are events of the machine.
        /// Injected faults have their own lines, which begin with `==`
        #[arg(long)]
        timeline: bool,
        /// If the run fails, print this many of its last events
        #[arg(long, default_value_t = 40)]
        last: usize,
        /// Inject this bug into the core
        #[arg(long)]
        mutant: Option<String>,
        #[command(flatten)]
        diagram: DiagramArgs,
    },
    /// Run many seeds
    Sweep {
        /// Number of seeds
        #[arg(long)]
        seeds: u64,
        /// The first seed
        #[arg(long, default_value_t = 1)]
        from: u64,
        /// Number of threads
        #[arg(long, default_value_t = 2)]
        jobs: usize,
        /// Stop after this number of failures; 0 for never
        #[arg(long, default_value_t = 0)]
        stop_after: u64,
        /// Inject this bug into the core
        #[arg(long)]
        mutant: Option<String>,
        /// Print how often each transition and fault occurred
        #[arg(long)]
        marks: bool,
        /// Fail if the sweep misses a transition or fault that a few thousand seeds should cover
        #[arg(long)]
        expect_marks: bool,
    },
    /// Run a plan from a file
    Replay {
        /// The file, as written by `shrink --save`
        plan: PathBuf,
        /// Print every event
        #[arg(long)]
        trace: bool,
        /// Print one column per node and one line per change
        #[arg(long)]
        timeline: bool,
        /// If the run fails, print this many of its last events
        #[arg(long, default_value_t = 40)]
        last: usize,
        #[command(flatten)]
        diagram: DiagramArgs,
    },
    /// Reduce a failing plan to as few faults and requests as possible
    Shrink {
        /// The seed of the plan
        #[arg(long, conflicts_with = "plan")]
        seed: Option<u64>,
        /// The file with the plan
        #[arg(long, required_unless_present = "seed")]
        plan: Option<PathBuf>,
        /// Inject this bug into the core
        #[arg(long)]
        mutant: Option<String>,
        /// Maximum number of plans to try
        #[arg(long, default_value_t = 3000)]
        budget: usize,
        /// Write the result to this file
        #[arg(long)]
        save: Option<PathBuf>,
    },
    /// Measure the speed of the simulation on one core
    Bench {
        /// Number of random plans to run
        #[arg(long, default_value_t = 200)]
        seeds: u64,
        /// Duration of an additional run with three nodes and few requests, in simulated seconds
        #[arg(long, default_value_t = 5000)]
        seconds: u64,
    },
    /// Inject each known bug in turn, and count the seeds until it is found
    Mutants {
        /// Maximum number of seeds to try for each bug
        #[arg(long, default_value_t = 2000)]
        budget: u64,
        /// The first seed
        #[arg(long, default_value_t = 1)]
        from: u64,
        /// Number of threads
        #[arg(long, default_value_t = 2)]
        jobs: usize,
        /// Inject only this bug
        #[arg(long)]
        only: Option<String>,
        /// A file that lists, for each bug, a seed that found it earlier. These seeds are tried
        /// first
        #[arg(long)]
        known: Option<PathBuf>,
        /// Write the seeds that found a bug to this file
        #[arg(long)]
        save: Option<PathBuf>,
    },
    Explore(ExploreArgs),
    /// Run the seeds listed in a file, and check that each run still has the trace hash recorded
    /// there
    ///
    /// `UPDATE=1 cargo test -p zabkeeper-sim --test seeds -- --ignored trace_hashes` rewrites the
    /// file.
    Hashes {
        /// The file with the hashes
        file: PathBuf,
        /// Number of threads
        #[arg(long, default_value_t = 2)]
        jobs: usize,
    },
    /// Run real daemons on this machine under real faults, and check the answers to clients
    Real(zabkeeper_sim_real::Args),
}
