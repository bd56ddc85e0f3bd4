//! Counts the instructions that three nodes execute per request, and compares them with a baseline:
//! `cargo bench -p zabkeeper-proto --bench instructions`.
//! See `docs/internals/benchmarks.md`.

mod cluster;
mod data;
mod node;
mod report;
mod workload;
mod zookeeper;
mod zookeeper_workload;

use data::CLIENT_COUNT;
use report::{Comparison, Counts, MAX_RISE_PERCENT};
use std::collections::BTreeMap;
use std::error::Error;
use std::hint::black_box;
use std::io::ErrorKind;
use std::path::Path;
use std::process::{self, Command, ExitCode, Stdio};
use std::{env, fs, thread};

const HELP: &str = "\
Counts the instructions that three in-memory nodes execute per request. Needs valgrind.

Usage: cargo bench -p zabkeeper-proto --bench instructions -- [OPTIONS]

Options:
      --json       Print JSON instead of a table
      --save       Record the counts as the new baseline
      --time KEYS  Print the CPU time per request with this number of keys, without valgrind
  -h, --help       Print this help

Fails if a count is more than 3 % above a baseline for the same compiler and architecture.";

const BASELINE_PATH: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/benches/instructions/baseline.json");
/// Many more keys than requests, so that few requests find their key in any cache.
const KEY_COUNT: u64 = 100_000;
const COUNTED_REQUESTS: usize = 40 * CLIENT_COUNT;
const TIMED_REQUESTS: usize = 2_000 * CLIENT_COUNT;
/// With this argument, the program runs the workloads. It passes it to itself under valgrind.
const WORKER_FLAG: &str = "--worker";

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let mut args: Vec<String> = env::args().skip(1).collect();
    if args == [WORKER_FLAG] {
        workload::run_all(KEY_COUNT, COUNTED_REQUESTS, |execute| {
            start_instrumentation().expect("valgrind's program vgdb can reach this process");
            counted_section(execute);
        });
        return Ok(());
    }
    // Only `cargo bench` passes this flag. `cargo test` checks that the workloads still succeed.
    if !take_flag(&mut args, "--bench") {
        workload::run_all(200, 2 * CLIENT_COUNT, |execute| execute());
        return Ok(());
    }
    if take_flag(&mut args, "--help") || take_flag(&mut args, "-h") {
        println!("{HELP}");
        return Ok(());
    }
    if let [flag, key_count] = args.as_slice()
        && flag == "--time"
    {
        let key_count = key_count.parse().ok().filter(|count| *count > 0);
        return print_cpu_times(key_count.ok_or("--time needs a number of keys above 0")?);
    }
    let prints_json = take_flag(&mut args, "--json");
    let saves_baseline = take_flag(&mut args, "--save");
    if !args.is_empty() {
        return Err(format!("cannot use the arguments `{}`\n\n{HELP}", args.join(" ")).into());
    }
    compare_with_baseline(prints_json, saves_baseline)
}

fn take_flag(args: &mut Vec<String>, flag: &str) -> bool {
    let count_before = args.len();
    args.retain(|arg| arg != flag);
    args.len() < count_before
}

fn compare_with_baseline(prints_json: bool, saves_baseline: bool) -> Result<()> {
    let current = Counts {
        instructions: count_instructions()?,
        compiler: compiler_version()?,
        architecture: env::consts::ARCH.to_owned(),
    };
    let old_baseline = read_baseline();
    if saves_baseline {
        fs::write(BASELINE_PATH, format!("{:#}\n", current.to_json()))
            .map_err(|error| format!("cannot write {BASELINE_PATH}: {error}"))?;
        eprintln!("saved {BASELINE_PATH}");
    }
    let baseline = old_baseline.or_else(|_| read_baseline()).map_err(|error| {
        format!("cannot read {BASELINE_PATH}: {error}. Record a baseline with --save")
    })?;
    let comparison = Comparison { current, baseline };
    if prints_json {
        println!("{:#}", comparison.to_json());
    } else {
        comparison.print_table();
    }
    let regressions = comparison.regressions().join(", ");
    if regressions.is_empty() || saves_baseline {
        return Ok(());
    }
    Err(format!(
        "more than {MAX_RISE_PERCENT} % above the baseline: {regressions}. If the change is worth \
         it, record a new baseline with --save"
    )
    .into())
}

fn read_baseline() -> Result<Counts> {
    Ok(Counts::parse(&fs::read_to_string(BASELINE_PATH)?)?)
}

fn compiler_version() -> Result<String> {
    let rustc = env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let output = Command::new(rustc).arg("--version").output();
    let output = output.map_err(|error| format!("cannot run rustc: {error}"))?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Callgrind starts without instrumentation, so that the set-up runs several times faster.
fn start_instrumentation() -> Result<()> {
    let mut vgdb = Command::new("vgdb")
        .arg(format!("--pid={}", process::id()))
        .args(["--max-invoke-ms=0", "instrumentation", "on"])
        .stderr(Stdio::null())
        .spawn()?;
    // Valgrind receives the command only while this process runs, so it must not block.
    loop {
        match vgdb.try_wait()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => return Err(status.to_string().into()),
            None => thread::yield_now(),
        }
    }
}

/// Callgrind counts only inside this function, and writes a numbered profile after each call.
#[inline(never)]
fn counted_section(execute: &mut dyn FnMut()) {
    execute();
    // Prevents a tail call, with which callgrind might miss the end of this function.
    black_box(());
}

fn count_instructions() -> Result<BTreeMap<String, u64>> {
    let profile_dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("instructions");
    if profile_dir.exists() {
        fs::remove_dir_all(&profile_dir)?;
    }
    fs::create_dir_all(&profile_dir)?;
    let status = Command::new("valgrind")
        .args(["--tool=callgrind", "--quiet", "--callgrind-out-file=callgrind.out"])
        .arg("--instr-atstart=no")
        .arg("--toggle-collect=instructions::counted_section")
        .arg("--dump-after=instructions::counted_section")
        .arg(env::current_exe()?)
        .arg(WORKER_FLAG)
        .current_dir(&profile_dir)
        .status();
    match status {
        Ok(status) if status.success() => {}
        Ok(status) => return Err(format!("the workloads failed under valgrind: {status}").into()),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(
                "valgrind is missing. Install it, for example with `apt install valgrind`".into()
            );
        }
        Err(error) => return Err(format!("cannot run valgrind: {error}").into()),
    }
    let mut counts = BTreeMap::new();
    for (number, name) in (1..).zip(workload::names()) {
        let path = profile_dir.join(format!("callgrind.out.{number}"));
        let total = read_total(&path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        counts.insert(name.to_owned(), total / COUNTED_REQUESTS as u64);
    }
    Ok(counts)
}

fn read_total(profile_path: &Path) -> Result<u64> {
    let profile = fs::read_to_string(profile_path)?;
    let total = profile.lines().find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
    Ok(total.filter(|total| *total > 0).ok_or("callgrind counted no instructions")?)
}

/// Unlike a count of instructions, the time includes waiting for memory.
fn print_cpu_times(key_count: u64) -> Result<()> {
    let mut intervals = Vec::new();
    workload::run_all(key_count, TIMED_REQUESTS, |execute| {
        let start = thread_cpu_nanos();
        execute();
        intervals.push(start.zip(thread_cpu_nanos()));
    });
    for (name, interval) in workload::names().zip(intervals) {
        let (start, end) = interval.ok_or("--time needs /proc/thread-self/schedstat")?;
        let micros = (end - start) as f64 / 1_000.0 / TIMED_REQUESTS as f64;
        println!("{name:<20}{micros:>8.2} µs");
    }
    Ok(())
}

fn thread_cpu_nanos() -> Option<u64> {
    let stats = fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    stats.split(' ').next()?.parse().ok()
}
