//! Runs the fuzz targets for a limited time, with randomly changed inputs from the corpus. Works
//! with stable Rust.

use clap::Parser;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use zabkeeper_fuzz::corpus;
use zabkeeper_fuzz::mutation::mutate_random_input;
use zabkeeper_fuzz::targets::{FuzzTarget, TARGETS, find_by_name};

/// Run the fuzz targets with randomly changed inputs, for a limited time
///
/// The inputs come from corpus/TARGET. If an input makes a target panic, it is written to a file,
/// and the command that repeats the failure is printed. With --runs, the same seed always produces
/// the same inputs.
#[derive(Parser)]
#[command(
    version,
    after_help = "Examples:
  mutate --seconds 20                       # all targets, 20 seconds together
  mutate --target node_events --seconds 600
  mutate --target node_events --seed 7 --runs 10000
  mutate --target node_events --replay crash-node_events-7-1234"
)]
struct Args {
    /// Run only this target [default: all, one after the other]
    #[arg(long)]
    target: Option<String>,
    /// Total time for all targets
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Number of inputs for each target, instead of a time limit
    #[arg(long)]
    runs: Option<u64>,
    /// Seed for the random changes
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run only the input in this file
    #[arg(long, value_name = "FILE", requires = "target")]
    replay: Option<PathBuf>,
    /// Directory for inputs that cause a failure
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let targets: Vec<(&str, FuzzTarget)> = match &args.target {
        None => TARGETS.to_vec(),
        Some(name) => match find_by_name(name) {
            Some(target) => vec![(name.as_str(), target)],
            None => {
                let names: Vec<&str> = TARGETS.iter().map(|(name, _)| *name).collect();
                eprintln!("there is no target {name}; there are: {}", names.join(", "));
                return ExitCode::from(2);
            }
        },
    };
    if let Some(file) = &args.replay {
        return replay(targets[0].1, file);
    }
    let time_per_target =
        Duration::from_secs(args.seconds) / u32::try_from(targets.len()).unwrap_or(1);
    let mut has_failure = false;
    for (name, target) in targets {
        has_failure |= fuzz_target(name, target, &args, time_per_target);
    }
    if has_failure { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn replay(target: FuzzTarget, file: &PathBuf) -> ExitCode {
    match std::fs::read(file) {
        Ok(input) => {
            target(&input);
            println!("nothing is wrong with it");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("cannot read {}: {error}", file.display());
            ExitCode::from(2)
        }
    }
}

/// Runs a fuzz target with randomly changed inputs. Returns true if the target panicked.
fn fuzz_target(name: &str, target: FuzzTarget, args: &Args, time_per_target: Duration) -> bool {
    let inputs: Vec<Vec<u8>> =
        corpus::load_inputs(name).into_iter().map(|(_, bytes)| bytes).collect();
    let inputs = if inputs.is_empty() { vec![Vec::new()] } else { inputs };
    let start = Instant::now();
    let mut last_progress_at = start;
    let mut runs = 0;
    let should_continue = |runs: u64| match args.runs {
        Some(limit) => runs < limit,
        None => start.elapsed() < time_per_target,
    };
    while should_continue(runs) {
        let mut rng = SmallRng::seed_from_u64(args.seed.wrapping_mul(1 << 40).wrapping_add(runs));
        let input = mutate_random_input(&inputs, &mut rng);
        if catch_unwind(AssertUnwindSafe(|| target(&input))).is_err() {
            save_crash(name, args, runs, &input);
            return true;
        }
        runs += 1;
        if last_progress_at.elapsed() > Duration::from_secs(2) {
            last_progress_at = Instant::now();
            eprintln!("{name}: {runs} inputs, {}", format_rate(runs, start));
        }
    }
    println!("{name}: {runs} inputs, {}, nothing found", format_rate(runs, start));
    false
}

fn format_rate(runs: u64, start: Instant) -> String {
    format!("{:.0}/s", runs as f64 / start.elapsed().as_secs_f64().max(0.001))
}

fn save_crash(name: &str, args: &Args, run: u64, input: &[u8]) {
    let file = args.out.join(format!("crash-{name}-{}-{run}", args.seed));
    println!("{name}: input {run} of seed {} breaks it", args.seed);
    match std::fs::write(&file, input) {
        Ok(()) => println!(
            "repeat: cargo run --profile fuzz -p zabkeeper-fuzz -- --target {name} --replay {}\n\
             once it is fixed, keep it: move the file to fuzz/corpus/{name}/",
            file.display()
        ),
        Err(error) => println!("it cannot be written to {}: {error}", file.display()),
    }
}
