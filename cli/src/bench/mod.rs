//! `zabkeeper bench`: measures throughput and latency.

pub(crate) mod args;
mod driver;
mod failover;
mod frames;
mod local;
mod plot;
mod report;
mod subject;

use super::args::{Connect, Output};
use super::exit::{Failure, INVALID, NOT_DONE, OTHER, UNKNOWN};
use super::output::{count, say};
use super::stop::Held;
use args::{BenchArgs, BenchCommand, EnsembleArgs, LoadArgs, Target};
use local::Local;
use std::io::{self, Write};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use subject::{Step, Subject};
use zabkeeper_core::store::Path;
use zabkeeper_core::words::{ReadLevel, Revision};
use zabkeeper_load::{Error, Errors, Outcome};
use zabkeeper_runtime_mio::client::{Calls, Client, ClientOptions};

/// The rates to measure for a plot if the user gives only one rate, in percent of that rate.
const SHARES: [u32; 6] = [10, 25, 50, 75, 90, 100];

pub(super) fn run(args: &BenchArgs) -> Result<(), Failure> {
    let stop = watch()?;
    if let Some(BenchCommand::Failover(args)) = &args.command {
        return failover::run(args, &stop);
    }
    // Create the file of the plot before the measurement, so that an error is reported early.
    plot(&args.load, &[])?;
    let local = match args.ensemble.local {
        Some(nodes) => {
            say(format_args!("Starting {} ...", count(nodes, "node")));
            let EnsembleArgs { data_dir, set, .. } = &args.ensemble;
            Some(Local::start(nodes, data_dir.as_deref(), set, &stop)?)
        }
        None => None,
    };
    let endpoints = match &local {
        Some(local) => local.endpoints(),
        None => args.connect.endpoints()?,
    };
    let load = &args.load;
    let subject = Subject {
        addrs: targets(load, &args.connect, endpoints.clone())?,
        local: local.as_ref(),
        timeout: args.connect.timeout,
        stop: Arc::clone(&stop),
    };
    subject.fill(load)?;
    let seen = seen(&args.connect, endpoints)?;
    let mut outcomes = Vec::new();
    for step in steps(load) {
        let outcome = subject.run(load, step, seen)?;
        if args.connect.output == Output::Json {
            writeln!(io::stdout().lock(), "{}", report::json(load, &outcome))?;
        }
        outcomes.push(outcome);
        plot(load, &outcomes)?;
        if stop.load(Ordering::Relaxed) {
            break;
        }
    }
    if args.connect.output == Output::Text {
        report::text(&mut io::stdout().lock(), load, &outcomes)?;
    }
    verdict(&outcomes)
}

/// Returns a revision at which all writes so far are visible.
fn seen(connect: &Connect, endpoints: Vec<String>) -> Result<Revision, Failure> {
    let mut options = ClientOptions::new(endpoints);
    options.timeout = connect.timeout;
    Ok(Client::connect(options)?.get(&Path::root(), ReadLevel::Linearizable)?.revision)
}

/// Returns a flag that is set when the user asks to stop.
fn watch() -> Result<Arc<AtomicBool>, Failure> {
    let flag = Arc::new(AtomicBool::new(false));
    let set = Arc::clone(&flag);
    Held::now()
        .watch(false, move |_| set.store(true, Ordering::Relaxed))
        .map_err(|error| Failure::new(OTHER, format_args!("cannot watch for signals: {error}")))?;
    Ok(flag)
}

/// The measurements that the arguments request, in the order in which they run.
fn steps(load: &LoadArgs) -> Vec<Step> {
    let plotted = load.plot.is_some();
    let rates = match load.rate.as_slice() {
        [] => vec![None],
        [one] if plotted => SHARES.iter().map(|share| Some((one * share / 100).max(1))).collect(),
        rates => rates.iter().copied().map(Some).collect(),
    };
    let connections = match load.connections.as_slice() {
        [one] if plotted && load.rate.is_empty() => {
            let smaller = (0..).map(|power| 1 << power).take_while(|count| count < one);
            smaller.chain([*one]).collect()
        }
        connections => connections.to_vec(),
    };
    let both = |connections| {
        let step = move |&rate| Step { connections, rate };
        rates.iter().map(step).collect::<Vec<_>>()
    };
    connections.into_iter().flat_map(both).collect()
}

/// Plots all results so far, if a plot was requested.
fn plot(load: &LoadArgs, outcomes: &[Outcome]) -> Result<(), Failure> {
    let Some(file) = &load.plot else {
        return Ok(());
    };
    std::fs::write(file, plot::svg(load, outcomes)).map_err(|error| {
        Failure::usage(format_args!("cannot write the plot to {}: {error}", file.display()))
    })
}

/// The addresses of the measured nodes.
fn targets(
    load: &LoadArgs,
    connect: &Connect,
    endpoints: Vec<String>,
) -> Result<Vec<SocketAddr>, Failure> {
    let mut options = ClientOptions::new(endpoints);
    options.timeout = connect.timeout;
    let endpoints = match load.target {
        Target::Spread => options.endpoints.clone(),
        Target::Leader => {
            let leader = Client::connect(options.clone())?.status()?.leader_addr;
            if leader.is_empty() {
                return Err(Failure::new(NOT_DONE, "there is no leader; see `zabkeeper status`"));
            }
            vec![leader]
        }
    };
    let address = |endpoint: String| {
        let found = endpoint.to_socket_addrs().map(Iterator::collect::<Vec<_>>);
        let found = found.map_err(|error| Failure::usage(format_args!("{endpoint}: {error}")))?;
        let share = connect.timeout / u32::try_from(found.len()).unwrap_or(u32::MAX).max(1);
        choose(&found, |addr| answers(addr, share))
            .ok_or_else(|| Failure::usage(format_args!("{endpoint}: the name has no address")))
    };
    endpoints.into_iter().map(address).collect()
}

/// Chooses one of the addresses of a host name: the first one that replies, or the first one if
/// none replies.
fn choose(addrs: &[SocketAddr], answers: impl Fn(SocketAddr) -> bool) -> Option<SocketAddr> {
    match addrs {
        [] | [_] => addrs.first().copied(),
        [first, ..] => Some(addrs.iter().copied().find(|addr| answers(*addr)).unwrap_or(*first)),
    }
}

fn answers(addr: SocketAddr, timeout: Duration) -> bool {
    let mut options = ClientOptions::new(vec![addr.to_string()]);
    options.timeout = timeout;
    options.fail_fast = true;
    Client::connect(options).and_then(|mut client| client.status()).is_ok()
}

/// Returns an error with the matching exit code if any request failed, or if none was answered.
fn verdict(outcomes: &[Outcome]) -> Result<(), Failure> {
    let mut errors = Errors::default();
    for outcome in outcomes {
        errors.add(outcome.tally.errors);
    }
    if errors.total() > 0 {
        let text = format_args!("not all requests were answered well: {}", errors.words());
        return Err(Failure::new(exit_code(&errors), text));
    }
    if outcomes.iter().all(|outcome| outcome.tally.ops() == 0) {
        return Err(Failure::new(NOT_DONE, "no request was answered in the time measured"));
    }
    Ok(())
}

/// The exit code for the most serious error among `errors`.
fn exit_code(errors: &Errors) -> u8 {
    if errors.rejected + errors.missing + errors.invalid > 0 {
        OTHER
    } else if errors.unknown + errors.lost > 0 {
        UNKNOWN
    } else {
        NOT_DONE
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Wait(_) | Error::Stopped => Self::new(OTHER, error),
            Error::Nonsense(_) => Self::new(INVALID, error),
            Error::Stuck(..) => {
                Self::new(NOT_DONE, format_args!("{error}; see `zabkeeper status`"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_several_addresses_means_the_one_that_answers() {
        let addrs = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        assert_eq!(choose(&addrs, |addr| addr.port() > 1), Some(addrs[1]));
        assert_eq!(choose(&addrs, |_| false), Some(addrs[0]), "which reports the error");
        assert_eq!(choose(&addrs[..1], |_| panic!("there is no choice")), Some(addrs[0]));
        assert_eq!(choose(&[], |_| true), None);
    }
    use crate::args::{Cli, Command};
    use clap::Parser;

    /// The number of connections and the rate of each measurement that a command line requests.
    fn ladder(line: &str) -> Vec<(u32, Option<u32>)> {
        let cli = Cli::try_parse_from(line.split(' ')).unwrap();
        let Command::Bench(args) = cli.command else {
            panic!("{line} is no bench");
        };
        steps(&args.load).iter().map(|step| (step.connections, step.rate)).collect()
    }

    #[test]
    fn a_plot_of_one_load_has_smaller_ones_too() {
        let closed = |counts: &[u32]| counts.iter().map(|&c| (c, None)).collect::<Vec<_>>();
        assert_eq!(ladder("zabkeeper bench"), closed(&[16]));
        assert_eq!(ladder("zabkeeper bench --plot f"), closed(&[1, 2, 4, 8, 16]));
        assert_eq!(ladder("zabkeeper bench -c 5 --plot f"), closed(&[1, 2, 4, 5]));
        assert_eq!(ladder("zabkeeper bench -c 1,64 --plot f"), closed(&[1, 64]));
        let open = |rates: &[u32]| rates.iter().map(|&r| (16, Some(r))).collect::<Vec<_>>();
        assert_eq!(ladder("zabkeeper bench --rate 5,10"), open(&[5, 10]));
        let shares = open(&[100, 250, 500, 750, 900, 1000]);
        assert_eq!(ladder("zabkeeper bench --rate 1000 --plot f"), shares);
    }
    #[test]
    fn the_worst_error_decides_the_exit_code() {
        let mut errors = Errors { refused: 7, ..Errors::default() };
        assert_eq!(exit_code(&errors), NOT_DONE);
        errors.lost = 1;
        assert_eq!(exit_code(&errors), UNKNOWN);
        errors.missing = 1;
        assert_eq!(exit_code(&errors), OTHER);
    }
}
