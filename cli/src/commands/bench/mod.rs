//! `zabkeeper bench`: measures throughput and latency.

pub(crate) mod args;
mod credentials;
mod failover;
mod failover_report;
mod local;
mod plot;
mod report;
mod target;
mod zookeeper;

use crate::config::server_config::is_zoo_cfg;
use crate::exit::{Failure, NOT_EXECUTED, OTHER_FAILURE, OUTCOME_UNKNOWN};
use crate::output::{self, OutputFormat, pluralize, print_stderr};
use crate::signals::StopSignals;
use args::{BenchArgs, BenchCommand, EnsembleArgs, LoadArgs, TargetNodes};
use credentials::{client_options, load_tls};
use local::LocalEnsemble;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use target::{BenchTarget, LoadLevel};
use zabkeeper_client::{Client, Operations, Tls};
use zabkeeper_load::{ErrorCounts, LoadTls, Measurement};

/// The rates to measure for a plot if the user gives only one rate, in percent of that rate.
const PLOT_RATE_PERCENTAGES: [u32; 6] = [10, 25, 50, 75, 90, 100];

pub(crate) fn run(args: &BenchArgs) -> Result<(), Failure> {
    let stop = install_stop_flag()?;
    if cfg!(debug_assertions) {
        print_stderr(format_args!(
            "warning: this is an unoptimised build, so the load generator and any nodes that it \
             starts are many times slower; use `cargo run --release -- bench`"
        ));
    }
    if let Some(BenchCommand::Failover(args)) = &args.command {
        return failover::run(args, &stop);
    }
    check_zookeeper_hosts(args)?;
    if args.ensemble.security.local_tls && args.ensemble.local.is_none() {
        return Err(Failure::usage("--local-tls needs --local; for other nodes, use --tls DIR"));
    }
    // Create the file of the plot before the measurement, so that an error is reported early.
    write_plot(&args.load, &[])?;
    let local = match args.ensemble.local {
        Some(nodes) => {
            print_stderr(format_args!("Starting {} ...", pluralize(nodes, "node")));
            let EnsembleArgs { data_dir, base_port, set: settings, security, .. } = &args.ensemble;
            Some(LocalEnsemble::start(
                nodes,
                data_dir.as_deref(),
                *base_port,
                settings,
                *security,
                &stop,
            )?)
        }
        None => None,
    };
    let load = &args.load;
    let (addrs, tls) = target_addrs(args, local.as_ref())?;
    let target = BenchTarget {
        addrs,
        tls,
        local_ensemble: local.as_ref(),
        request_timeout: args.connect.timeout,
        stop_flag: Arc::clone(&stop),
    };
    target.create_keys(load)?;
    let mut measurements = Vec::new();
    for level in load_levels(load) {
        let measurement = target.measure(load, level)?;
        if args.connect.output == OutputFormat::Json {
            output::print_json(
                &mut io::stdout().lock(),
                report::measurement_json(load, &measurement),
            )?;
        }
        measurements.push(measurement);
        write_plot(load, &measurements)?;
        if stop.load(Ordering::Relaxed) {
            break;
        }
    }
    if args.connect.output == OutputFormat::Text {
        report::print_measurements(&mut io::stdout().lock(), load, &measurements)?;
    }
    check_for_errors(&measurements)
}

/// Refuses `--zookeeper` unless exactly one option says where the servers are.
fn check_zookeeper_hosts(args: &BenchArgs) -> Result<(), Failure> {
    match (&args.load.zookeeper, args.ensemble.local) {
        (Some(None), None) => Err(Failure::usage(
            "--zookeeper needs servers, as in --zookeeper 127.0.0.1:2181, or --local 3",
        )),
        (Some(Some(_)), Some(_)) => Err(Failure::usage(
            "--local starts its own servers; omit it, or omit the hosts after --zookeeper",
        )),
        _ => Ok(()),
    }
}

/// The addresses of the measured ports, and the TLS settings for them.
fn target_addrs(
    args: &BenchArgs,
    local: Option<&LocalEnsemble>,
) -> Result<(Vec<SocketAddr>, Option<LoadTls>), Failure> {
    let BenchArgs { load, connect, .. } = args;
    let zookeeper_hosts = match (&load.zookeeper, local) {
        (Some(Some(hosts)), _) => hosts.0.clone(),
        (Some(None), Some(local)) if local.tls.is_some() => {
            return Err(Failure::usage(
                "the nodes in --data-dir require TLS, and have no ZooKeeper port; choose another directory",
            ));
        }
        (Some(None), Some(local)) => local.zookeeper_hosts(),
        (None, Some(local)) => return native_addrs(args, local.endpoints(), local.tls.as_ref()),
        (_, None) => {
            // The load has its own connections, which do not check to which ensemble they lead.
            if connect.config.as_deref().is_some_and(is_zoo_cfg) {
                connect.client()?.status()?;
            }
            return native_addrs(args, connect.endpoints()?, connect.tls()?.as_ref());
        }
    };
    let only_leader = load.target == TargetNodes::Leader;
    Ok((zookeeper::target_addrs(&zookeeper_hosts, only_leader, connect.timeout)?, None))
}

/// Returns a flag that is set when the user asks to stop.
fn install_stop_flag() -> Result<Arc<AtomicBool>, Failure> {
    let flag = Arc::new(AtomicBool::new(false));
    let handler_flag = Arc::clone(&flag);
    StopSignals::install()
        .spawn_handler(false, move |_| handler_flag.store(true, Ordering::Relaxed))
        .map_err(|error| {
            Failure::new(OTHER_FAILURE, format_args!("cannot watch for signals: {error}"))
        })?;
    Ok(flag)
}

/// The measurements that the arguments request, in the order in which they run.
fn load_levels(load: &LoadArgs) -> Vec<LoadLevel> {
    let has_plot = load.plot.is_some();
    let rates = match load.rate.as_slice() {
        [] => vec![None],
        [one] if has_plot => {
            PLOT_RATE_PERCENTAGES.iter().map(|percent| Some((one * percent / 100).max(1))).collect()
        }
        rates => rates.iter().copied().map(Some).collect(),
    };
    let connections = match load.connections.as_slice() {
        [one] if has_plot && load.rate.is_empty() => {
            let smaller = (0..).map(|power| 1 << power).take_while(|count| count < one);
            smaller.chain([*one]).collect()
        }
        connections => connections.to_vec(),
    };
    let levels_for = |connections| {
        let to_level = move |&rate| LoadLevel { connections, requests_per_second: rate };
        rates.iter().map(to_level).collect::<Vec<_>>()
    };
    connections.into_iter().flat_map(levels_for).collect()
}

/// Plots all results so far, if a plot was requested.
fn write_plot(load: &LoadArgs, measurements: &[Measurement]) -> Result<(), Failure> {
    let Some(file) = &load.plot else {
        return Ok(());
    };
    std::fs::write(file, plot::render_svg(load, measurements)).map_err(|error| {
        Failure::usage(format_args!("cannot write the plot to {}: {error}", file.display()))
    })
}

fn native_addrs(
    BenchArgs { load, connect, .. }: &BenchArgs,
    endpoints: Vec<String>,
    tls: Option<&Tls>,
) -> Result<(Vec<SocketAddr>, Option<LoadTls>), Failure> {
    let endpoints = match load.target {
        TargetNodes::Spread => endpoints,
        TargetNodes::Leader => {
            let options = client_options(endpoints, tls).timeout(connect.timeout);
            let leader = Client::open(options)?.status()?.leader_addr;
            if leader.is_empty() {
                return Err(Failure::new(
                    NOT_EXECUTED,
                    "there is no leader; see `zabkeeper status`",
                ));
            }
            vec![leader]
        }
    };
    let resolve = |endpoint: &String| {
        let addrs = endpoint.to_socket_addrs().map(Iterator::collect::<Vec<_>>);
        let addrs = addrs.map_err(|error| Failure::usage(format_args!("{endpoint}: {error}")))?;
        let probe_timeout = connect.timeout / u32::try_from(addrs.len()).unwrap_or(u32::MAX).max(1);
        choose_address(&addrs, |addr| node_responds(addr, tls, probe_timeout))
            .ok_or_else(|| Failure::usage(format_args!("{endpoint}: the name has no address")))
    };
    let addrs = endpoints.iter().map(resolve).collect::<Result<_, _>>()?;
    Ok((addrs, load_tls(endpoints, tls)))
}

/// Chooses one of the addresses of a host name: the first one that replies, or the first one if
/// none replies.
fn choose_address(
    addrs: &[SocketAddr],
    responds: impl Fn(SocketAddr) -> bool,
) -> Option<SocketAddr> {
    match addrs {
        [] | [_] => addrs.first().copied(),
        [first, ..] => Some(addrs.iter().copied().find(|addr| responds(*addr)).unwrap_or(*first)),
    }
}

fn node_responds(addr: SocketAddr, tls: Option<&Tls>, timeout: Duration) -> bool {
    let options = client_options(vec![addr.to_string()], tls).timeout(timeout).fail_fast();
    // A denial is a response, too. The certificate may be for the host name, not for its address.
    let status = Client::open(options).and_then(|mut client| client.status());
    status.err().is_none_or(|error| error.is_denial())
}

/// Returns an error with the matching exit code if any request failed, or if none was answered.
fn check_for_errors(measurements: &[Measurement]) -> Result<(), Failure> {
    let mut errors = ErrorCounts::default();
    for measurement in measurements {
        errors.merge(measurement.stats.errors);
    }
    if errors.total() > 0 {
        let text = format_args!("not all requests were answered well: {}", errors.summary());
        return Err(Failure::new(exit_code(&errors), text));
    }
    if measurements.iter().all(|measurement| measurement.stats.success_count() == 0) {
        return Err(Failure::new(NOT_EXECUTED, "no request was answered in the time measured"));
    }
    Ok(())
}

/// The exit code for the most serious error among `errors`.
fn exit_code(errors: &ErrorCounts) -> u8 {
    if errors.rejected + errors.missing + errors.invalid > 0 {
        OTHER_FAILURE
    } else if errors.unknown + errors.lost > 0 {
        OUTCOME_UNKNOWN
    } else {
        NOT_EXECUTED
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::{Cli, Command};
    use clap::Parser;

    #[test]
    fn host_name_resolves_to_the_address_that_responds() {
        let addrs = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        assert_eq!(choose_address(&addrs, |addr| addr.port() > 1), Some(addrs[1]));
        assert_eq!(choose_address(&addrs, |_| false), Some(addrs[0]), "which reports the error");
        assert_eq!(choose_address(&addrs[..1], |_| panic!("there is no choice")), Some(addrs[0]));
        assert_eq!(choose_address(&[], |_| true), None);
    }

    /// The number of connections and the rate of each measurement that a command line requests.
    fn load_levels_for_args(line: &str) -> Vec<(u32, Option<u32>)> {
        let cli = Cli::try_parse_from(line.split(' ')).unwrap();
        let Command::Bench(args) = cli.command else {
            panic!("{line} is no bench");
        };
        load_levels(&args.load)
            .iter()
            .map(|level| (level.connections, level.requests_per_second))
            .collect()
    }

    #[test]
    fn plot_of_a_single_load_adds_lower_load_levels() {
        let closed_loop = |counts: &[u32]| counts.iter().map(|&c| (c, None)).collect::<Vec<_>>();
        assert_eq!(load_levels_for_args("zabkeeper bench"), closed_loop(&[16]));
        assert_eq!(
            load_levels_for_args("zabkeeper bench --plot f"),
            closed_loop(&[1, 2, 4, 8, 16])
        );
        assert_eq!(
            load_levels_for_args("zabkeeper bench -c 5 --plot f"),
            closed_loop(&[1, 2, 4, 5])
        );
        assert_eq!(load_levels_for_args("zabkeeper bench -c 1,64 --plot f"), closed_loop(&[1, 64]));
        let open_loop = |rates: &[u32]| rates.iter().map(|&r| (16, Some(r))).collect::<Vec<_>>();
        assert_eq!(load_levels_for_args("zabkeeper bench --rate 5,10"), open_loop(&[5, 10]));
        let shares = open_loop(&[100, 250, 500, 750, 900, 1000]);
        assert_eq!(load_levels_for_args("zabkeeper bench --rate 1000 --plot f"), shares);
    }

    #[test]
    fn the_worst_error_decides_the_exit_code() {
        let mut errors = ErrorCounts { refused: 7, ..ErrorCounts::default() };
        assert_eq!(exit_code(&errors), NOT_EXECUTED);
        errors.lost = 1;
        assert_eq!(exit_code(&errors), OUTCOME_UNKNOWN);
        errors.missing = 1;
        assert_eq!(exit_code(&errors), OTHER_FAILURE);
    }
}
