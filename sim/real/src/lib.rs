//! Fault injection for real processes: three daemons on loopback, observed only from outside.
//! It depends only on crates without I/O, so it shares no network code with the daemons.
//! Begin with [`run`].
//!
//! Proxies in front of every port lose, duplicate, delay and reorder votes. They also delay, block
//! and break connections. Processes are killed, paused and restarted, alone or all together.
//!
//! At times, disks and links are slow, the disk of one node is full, or misbehaving clients exhaust
//! resources.
//!
//! Meanwhile, clients send requests through the production client, and a [`HistoryChecker`]
//! examines the replies. After each fault phase, clients must be served again within a time
//! limit. At the end, all nodes must have the same state.
//!
//! Unlike the simulator, this crate uses real time, threads and sockets. The seed
//! determines which faults are injected, but not their effects.

mod client;
mod ensemble;
mod flood;
mod history;
mod link_conditions;
mod nemesis;
mod resource_usage;
mod slow_disk;
mod slow_links;
mod tcp;
mod udp;

pub use history::{HistoryChecker, RequestCounts, RequestKind, WorkloadRequest};
pub use resource_usage::{Outage, ProcessUsage, ResourceUsage, UsageSample};
pub use slow_links::{measure_catch_up, measure_large_write};
use std::mem::DropGuard;

use client::WorkloadClient;
use ensemble::Ensemble;
use history::History;
use nemesis::Nemesis;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};
use std::{fmt, thread};
use zabkeeper_core::types::Rng;

/// Maximum duration of a fault phase. In short runs, a phase lasts at
/// most a third of the time for faults.
const MAX_FAULT_PHASE_DURATION: Duration = Duration::from_secs(8);

/// Arguments of a run.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// The program `zabkeeper`
    #[arg(long)]
    pub binary: PathBuf,
    /// How long to inject faults, in seconds
    #[arg(long, default_value_t = 60)]
    pub seconds: u64,
    /// Seed that determines which faults are injected [default: a random one]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Number of clients
    #[arg(long, default_value_t = 6)]
    pub clients: usize,
    /// Print every fault when it is injected
    #[arg(long)]
    pub trace: bool,
    /// Make all nodes lose writes that they have acknowledged, to check that the run then fails
    #[arg(long)]
    pub canary: bool,
}

/// Result of a run.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Report {
    pub seed: u64,
    /// Number of faults of each kind.
    pub faults: BTreeMap<String, u64>,
    pub counts: RequestCounts,
    /// Longest time from the end of a fault phase until clients were served again.
    pub max_recovery_time: Duration,
    /// Resources that the daemons used, and periods in which no client was served.
    pub resource_usage: ResourceUsage,
    pub elapsed: Duration,
    /// First violation, if any.
    pub verdict: Result<(), String>,
    /// Directory with the history and the logs. It is only kept after a failure.
    pub artifacts_dir: Option<PathBuf>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<String> =
            self.faults.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        let RequestCounts { answered, refused, unknown } = self.counts;
        writeln!(
            f,
            "seed {}: {:.1} s; faults: {}",
            self.seed,
            self.elapsed.as_secs_f64(),
            faults.join(", ")
        )?;
        writeln!(
            f,
            "{} operations: {answered} answered, {refused} refused, {unknown} of unknown outcome; \
             served at most {:.1} s after a storm",
            answered + refused + unknown,
            self.max_recovery_time.as_secs_f64()
        )?;
        writeln!(f, "{}", self.resource_usage)?;
        match &self.verdict {
            Ok(()) => write!(f, "linearizable, all nodes agree"),
            Err(violation) => write!(f, "VIOLATION: {violation}"),
        }?;
        match &self.artifacts_dir {
            Some(dir) => {
                write!(f, "\nthe history, the faults and the logs are in {}", dir.display())
            }
            None => Ok(()),
        }
    }
}

/// Runs the daemons under faults, and checks the replies. Violations are part of the report.
/// Returns an error if the run could not be carried out.
pub fn run(args: &Args, checker: Box<dyn HistoryChecker>) -> Result<Report, String> {
    let seed = args.seed.unwrap_or_else(random_seed);
    println!("seed {seed}");
    let binary = args.binary.canonicalize().map_err(|error| {
        format!("{}: {error}; build it: cargo build --release", args.binary.display())
    })?;
    let start = Instant::now();
    // The directory stays, with the nodes' logs, unless the run passes.
    let dir = tempfile::TempDir::with_prefix(format!("zabkeeper-real-{seed}-"))
        .map_err(|error| error.to_string())?
        .keep();
    let rng = Rng::new(seed);
    let history = History::new(start, checker);

    let mut ensemble = Ensemble::new(&binary, &dir, &rng.split(1))?;
    let endpoints = ensemble.endpoints();
    let mut nemesis = Nemesis::new(&mut ensemble, &history, &rng.split(2), args.trace);
    let client_rng = rng.split(3);
    let new_client = |index| WorkloadClient::new(index, &history, &endpoints, &client_rng);
    let verdict = run_under_faults(args, &mut nemesis, new_client).and_then(|()| {
        let keys = history.used_keys();
        new_client(args.clients).read_keys(&keys, 10_000_000);
        nemesis.wait_for_agreement()?;
        nemesis.sample_final_usage();
        history.check_linearizable()
    });
    let Nemesis { fault_counts: faults, fault_log, max_recovery_time, resource_usage, .. } =
        { nemesis };
    // The daemons must have ended before their directory is removed.
    drop(ensemble);
    let elapsed = start.elapsed();
    let counts = history.counts();
    let artifacts_dir = if verdict.is_ok() {
        let _ = std::fs::remove_dir_all(&dir);
        None
    } else {
        write_artifacts(&dir, &history, &fault_log)?;
        Some(dir)
    };
    Ok(Report {
        seed,
        faults,
        counts,
        max_recovery_time,
        resource_usage,
        elapsed,
        verdict,
        artifacts_dir,
    })
}

/// Runs fault phases while clients send requests.
fn run_under_faults<'a>(
    args: &Args,
    nemesis: &mut Nemesis<'_>,
    new_client: impl Fn(usize) -> WorkloadClient<'a> + Sync,
) -> Result<(), String> {
    nemesis.form_ensemble()?;
    nemesis.sample_usage(true);
    let stop = AtomicBool::new(false);
    let stop = &stop;
    thread::scope(|scope| {
        // The scope waits for its threads, so they must stop after a panic too.
        let _stop = DropGuard::new(stop, |flag| flag.store(true, Ordering::Relaxed));
        let client_threads: Vec<_> = (0..args.clients)
            .map(|index| {
                let new_client = &new_client;
                scope.spawn(move || new_client(index).run(|| stop.load(Ordering::Relaxed)))
            })
            .collect();
        let deadline = Instant::now() + Duration::from_secs(args.seconds);
        let phase_duration = MAX_FAULT_PHASE_DURATION.min(Duration::from_secs(args.seconds) / 3);
        let mut verdict = Ok(());
        for phase in 0.. {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() || verdict.is_err() {
                break;
            }
            match phase {
                0 if args.canary => verdict = nemesis.save_disks(),
                1 if args.canary => verdict = nemesis.restore_disks(),
                _ => {}
            }
            verdict = verdict.and_then(|()| nemesis.run_fault_phase(remaining.min(phase_duration)));
        }
        stop.store(true, Ordering::Relaxed);
        for client_thread in client_threads {
            if client_thread.join().is_err() && verdict.is_ok() {
                verdict = Err("a client of this program panicked: a bug of its own".to_string());
            }
        }
        verdict
    })
}

fn write_artifacts(dir: &Path, history: &History, fault_log: &[String]) -> Result<(), String> {
    let write = |name: &str, text: String| {
        let path = dir.join(name);
        std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))
    };
    write("history.txt", history.to_text())?;
    write("faults.txt", fault_log.join("\n") + "\n")
}

fn random_seed() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let nanos = now.map_or(0, |now| now.as_nanos() as u64);
    Rng::new(nanos ^ u64::from(std::process::id())).below(1_000_000)
}

/// For tests: the path of the daemon that was built together with the running test program.
#[doc(hidden)]
pub fn daemon_of_this_build() -> PathBuf {
    let test = std::env::current_exe().expect("the test is a file");
    // The path of a test executable is target/PROFILE/build/PACKAGE/HASH/out/TEST.
    let profile = test.ancestors().nth(5).expect("tests lie in the target directory");
    let binary = profile.join("zabkeeper");
    assert!(binary.exists(), "there is no {}: run `cargo test --workspace`", binary.display());
    binary
}
