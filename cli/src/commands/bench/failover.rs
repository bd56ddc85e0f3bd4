//! `zabkeeper bench failover`: measures how long writes wait after a failure of the leader.

use super::args::{FailoverArgs, FailureMode};
use super::credentials::{client_options, load_tls};
use super::failover_report::{self, FailoverRound};
use super::local::LocalEnsemble;
use crate::exit::{Failure, NOT_EXECUTED, OTHER_FAILURE};
use crate::output::{OutputFormat, print_stderr};
use rand::RngExt;
use rustix::process::{Pid, Signal, kill_process};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use zabkeeper_client::{Client, Operations};
use zabkeeper_core::zab::{RoleStatus, Status};
use zabkeeper_load::{
    ConnSetup, DriverConfig, Engine, KeySpace, LoadPlan, NativeDriver, Op, OpMix, ReadMode,
    ValueContent,
};

/// The number of keys, and the size of their values in bytes.
const KEY_COUNT: u32 = 1000;
const VALUE_BYTES: u32 = 256;
/// Timeout of each request. If no reply arrives in time, the connection moves to the next node.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(250);
/// Minimum time of undisturbed writes before the leader fails. A random delay is added, so that the
/// failures occur at different times between two heartbeats.
const MIN_TIME_BEFORE_FAILURE: Duration = Duration::from_millis(250);
/// On a busy machine, a node can miss a status request before the leader is made to fail.
const MAX_WARM_UPS: usize = 5;
/// Time for which writes are measured after a leader was asked to stop.
const SHUTDOWN_WINDOW: Duration = Duration::from_secs(1);
/// Interval at which the nodes are asked for their status.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) fn run(args: &FailoverArgs, stop: &Arc<AtomicBool>) -> Result<(), Failure> {
    print_stderr(format_args!("Starting {} nodes ...", args.local));
    if args.down >= (args.local - 1) / 2 {
        let text =
            format_args!("--down {}: a majority of {} nodes must run", args.down, args.local);
        return Err(Failure::usage(text));
    }
    let mut ensemble = LocalEnsemble::start(
        args.local,
        args.data_dir.as_deref(),
        None,
        &args.set,
        args.security,
        stop,
    )?;
    ensemble.kill_nodes(args.down.into());
    let mut bench = FailoverBench { args, engine: create_engine(args, &ensemble, stop)?, ensemble };
    bench.engine.create_keys()?;
    bench.engine.start(None);
    let mut rounds = Vec::new();
    while rounds.len() < usize::try_from(args.times).unwrap_or(usize::MAX) {
        let Some(round) = bench.run_round()? else {
            break;
        };
        rounds.push(round);
        report_progress(args, &rounds);
    }
    let out = &mut io::stdout().lock();
    match args.output {
        OutputFormat::Text => failover_report::print_failover_table(out, args, &rounds)?,
        OutputFormat::Json => failover_report::print_failover_json(out, args, &rounds)?,
    }
    if rounds.is_empty() {
        Err(Failure::new(OTHER_FAILURE, "stopped before the first round ended"))
    } else {
        Ok(())
    }
}

fn create_engine(
    args: &FailoverArgs,
    ensemble: &LocalEnsemble,
    stop: &Arc<AtomicBool>,
) -> Result<Engine<NativeDriver>, Failure> {
    let mut endpoints: Vec<SocketAddr> = Vec::new();
    for endpoint in ensemble.endpoints() {
        endpoints.push(endpoint.parse().map_err(|error| Failure::new(OTHER_FAILURE, error))?);
    }
    let plan = LoadPlan {
        endpoints,
        connections: args.connections,
        max_in_flight: 1,
        key_count: KEY_COUNT,
        mix: OpMix::only(Op::Write),
        // A working node may use the whole timeout of a request before it replies. Wait slightly
        // longer, so that the reply can still arrive.
        request_timeout: REQUEST_TIMEOUT + Duration::from_millis(50),
        stop_flag: Arc::clone(stop),
    };
    let config = DriverConfig {
        keys: KeySpace::Flat { key_count: KEY_COUNT },
        value_bytes: VALUE_BYTES,
        value_content: ValueContent::Random,
        read_mode: ReadMode::Linearizable,
        setup: ConnSetup::Plain,
        request_timeout: REQUEST_TIMEOUT,
    };
    let tls = load_tls(ensemble.endpoints(), ensemble.tls.as_ref());
    Ok(Engine::with_tls(plan, NativeDriver::new(config), tls)?)
}

struct FailoverBench<'a> {
    args: &'a FailoverArgs,
    engine: Engine<NativeDriver>,
    ensemble: LocalEnsemble,
}

impl FailoverBench<'_> {
    /// Makes the leader fail once, and brings it back. Returns `None` if the user has stopped the
    /// command.
    fn run_round(&mut self) -> Result<Option<FailoverRound>, Failure> {
        let Some(index) = self.warm_up()? else { return Ok(None) };
        let Self { args, engine, ensemble } = self;
        let write_gap = measure_write_gap(args, engine, || fail_node(args.how, ensemble, index));
        let restarted_at = Instant::now();
        self.restore_node(index)?;
        let write_gap = write_gap?;
        if self.engine.is_stopped() {
            return Ok(None);
        }
        let Some(write_gap) = write_gap else {
            return Err(Failure::new(
                NOT_EXECUTED,
                format_args!(
                    "{} was taken away and no write was acknowledged for {:?}",
                    self.node_name(index),
                    self.args.timeout
                ),
            ));
        };
        self.wait_until_all_serve()?;
        Ok(Some(FailoverRound {
            leader: self.node_name(index),
            write_gap,
            recovery_time: restarted_at.elapsed(),
        }))
    }

    /// Writes for a while, and returns the leader. Returns `None` if the user has stopped the
    /// command.
    fn warm_up(&mut self) -> Result<Option<usize>, Failure> {
        for _ in 0..MAX_WARM_UPS {
            self.wait_until_all_serve()?;
            self.engine.run_for(
                MIN_TIME_BEFORE_FAILURE + MIN_TIME_BEFORE_FAILURE.mul_f64(rand::rng().random()),
            )?;
            let leader = stable_leader(&self.fetch_statuses());
            if self.engine.is_stopped() {
                return Ok(None);
            }
            if leader.is_some() {
                return Ok(leader);
            }
            print_stderr(format_args!("The ensemble lost a node or its leader by itself."));
        }
        let text = "the ensemble is not stable; stop other programs, or raise Timeouts.SyncMs";
        Err(Failure::new(NOT_EXECUTED, text))
    }

    fn restore_node(&mut self, index: usize) -> Result<(), Failure> {
        match (self.args.how, self.ensemble.nodes.get(index)) {
            (FailureMode::Kill | FailureMode::Stop, _) => self.ensemble.restart(index),
            (FailureMode::Pause, Some(node)) => send_signal(node.pid, Signal::CONT),
            (FailureMode::Pause, None) => Ok(()),
        }
    }

    /// Keeps writing until all nodes serve clients under one leader.
    fn wait_until_all_serve(&mut self) -> Result<(), Failure> {
        let started_at = Instant::now();
        while !self.engine.is_stopped() {
            if stable_leader(&self.fetch_statuses()).is_some() {
                return Ok(());
            }
            if started_at.elapsed() > self.args.timeout {
                let text = format_args!("not all nodes served after {:?}", self.args.timeout);
                return Err(Failure::new(NOT_EXECUTED, text));
            }
            self.ensemble.check_nodes_running()?;
            self.engine.run_for(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// The status of each node, or `None` if it does not reply.
    fn fetch_statuses(&self) -> Vec<Option<Status>> {
        let fetch_status = |endpoint: String| {
            let options = client_options(vec![endpoint], self.ensemble.tls.as_ref());
            Client::open(options.timeout(REQUEST_TIMEOUT).fail_fast())
                .and_then(|mut client| client.status())
                .ok()
        };
        self.ensemble.endpoints().into_iter().map(fetch_status).collect()
    }

    fn node_name(&self, index: usize) -> String {
        self.ensemble.nodes.get(index).map_or_else(String::new, |node| node.spec.name.clone())
    }
}

/// Calls `fail_leader`, and measures how long writes wait afterwards. `None` if none succeeds.
fn measure_write_gap(
    args: &FailoverArgs,
    engine: &mut Engine<NativeDriver>,
    fail_leader: impl FnOnce() -> Result<(), Failure>,
) -> Result<Option<Duration>, Failure> {
    let Some(mut longest_gap) = engine.measure_write_outage(args.timeout, fail_leader)? else {
        return Ok(None);
    };
    // The first write may be fast, because a leader that is asked to stop still serves clients for
    // a moment. Continue to measure, and use the slowest write.
    let deadline = Instant::now() + SHUTDOWN_WINDOW;
    while args.how == FailureMode::Stop && Instant::now() < deadline {
        match engine.measure_write_outage(args.timeout, || Ok::<_, Failure>(()))? {
            Some(gap) => longest_gap = longest_gap.max(gap),
            None => return Ok(None),
        }
    }
    Ok(Some(longest_gap))
}

fn fail_node(mode: FailureMode, ensemble: &mut LocalEnsemble, index: usize) -> Result<(), Failure> {
    match (mode, ensemble.nodes.get_mut(index)) {
        (FailureMode::Kill, Some(node)) => node.kill(),
        (FailureMode::Pause, Some(node)) => send_signal(node.pid, Signal::STOP)?,
        (FailureMode::Stop, Some(node)) => send_signal(node.pid, Signal::TERM)?,
        (_, None) => {}
    }
    Ok(())
}

/// Returns the index of the leader if all other nodes follow it in the same epoch. A paused node
/// may still claim to lead an earlier epoch.
fn stable_leader(statuses: &[Option<Status>]) -> Option<usize> {
    let is_leading = |status: &Status| status.role == RoleStatus::Leading { established: true };
    let is_following =
        |status: &Status| matches!(status.role, RoleStatus::Following { serving: true, .. });
    let index = statuses.iter().position(|status| status.as_ref().is_some_and(is_leading))?;
    let epoch = statuses.get(index)?.as_ref()?.current;
    let is_stable = statuses.iter().enumerate().all(|(other, status)| {
        let status = status.as_ref();
        status.is_some_and(|s| s.current == epoch && (other == index || is_following(s)))
    });
    is_stable.then_some(index)
}

fn send_signal(pid: u32, signal: Signal) -> Result<(), Failure> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let sent = pid.map_or(Err(rustix::io::Errno::SRCH), |pid| kill_process(pid, signal));
    sent.map_err(|error| Failure::new(OTHER_FAILURE, format_args!("cannot signal a node: {error}")))
}

/// Reports the latest round on stderr.
fn report_progress(args: &FailoverArgs, rounds: &[FailoverRound]) {
    if let Some(round) = rounds.last() {
        print_stderr(format_args!(
            "{:>3} of {}   {} gone, next write after {:.1} ms; all serve again after {:.1} s",
            rounds.len(),
            args.times,
            round.leader,
            round.write_gap.as_secs_f64() * 1e3,
            round.recovery_time.as_secs_f64(),
        ));
    }
}
