//! `zabkeeper server`: runs a node in the foreground, usually under a supervisor such as systemd.

mod address;
pub(crate) mod args;
pub(crate) mod check;
pub(crate) mod config;
mod fence_watch;
mod listeners;
mod logging;
mod remedy;
mod retry;
mod start;
mod systemd;

use crate::exit::{Failure, OTHER_FAILURE};
use crate::nonblocking_writer::NonblockingWriter;
use crate::output::escape_controls;
use crate::signals::StopSignals;
use args::ServerArgs;
use config::{admin_config, load_config};
use log::{info, warn};
use logging::init_logging;
use retry::{BIND_TIMEOUT, StartupRetry};
use start::{
    SHARED_MACHINE_ADVICE, StartedNode, start_in_place_of, start_server, start_zookeeper_http,
};
use std::net::ToSocketAddrs;
use std::os::unix::process::CommandExt;
use std::process::{self, Command, ExitCode};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{env, io, mem};
use systemd::{notify, start_watchdog};
use zabkeeper_runtime_mio::config::{ServerConfig, TlsConfig};
use zabkeeper_runtime_mio::exit_code::HALTED;
use zabkeeper_server::Handle;
use zabkeeper_server::admin_port::AdminPort;
use zabkeeper_server::settings::Settings;
use zabkeeper_server::takeover::learn_native_ports;

/// Time limit for writing the remaining log lines before the process ends.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the node until it stops, and returns the documented exit code. `signals` contains the
/// signals that arrived since the process started.
pub(crate) fn run(args: &ServerArgs, signals: StopSignals) -> ExitCode {
    let streams = NonblockingWriter::new("log", io::stderr()).and_then(|err| {
        Ok(OutputStreams { err, out: NonblockingWriter::new("out", io::stdout())? })
    });
    // Each output stream needs a thread. If the system cannot start these threads, exit without a
    // message, because there is no stream to print it.
    let Ok(streams) = streams else {
        return ExitCode::from(OTHER_FAILURE);
    };
    let code = match run_node(args, signals, &streams) {
        Ok(code) => code,
        Err(Failure { code, message }) => {
            let message = escape_lines(&message);
            streams.err.write_lines(format!("zabkeeper server: {message}\n").as_bytes());
            code
        }
    };
    streams.flush();
    ExitCode::from(code)
}

/// Messages can quote files, whose control characters must not reach a terminal.
fn escape_lines(text: &str) -> String {
    text.split('\n').map(escape_controls).collect::<Vec<_>>().join("\n")
}

/// The output streams of the node. They never block the node, even if nobody reads them.
#[derive(Clone)]
struct OutputStreams {
    err: NonblockingWriter,
    out: NonblockingWriter,
}

impl OutputStreams {
    fn flush(&self) {
        let deadline = Instant::now() + FINAL_FLUSH_TIMEOUT;
        for stream in [&self.out, &self.err] {
            stream.flush(deadline.saturating_duration_since(Instant::now()));
        }
    }
}

fn run_node(
    args: &ServerArgs,
    signals: StopSignals,
    streams: &OutputStreams,
) -> Result<u8, Failure> {
    init_logging(args, &streams.err).map_err(Failure::usage)?;
    if args.check {
        let report = check::check_config(args).map_err(Failure::usage)?;
        streams.out.write_lines(escape_lines(&report).as_bytes());
        return Ok(0);
    }
    // Only the node's user may access the files that this process creates, including those that
    // libraries create.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let phase = Arc::new(Mutex::new(ProcessPhase::Starting));
    let watch_result = {
        let phase = Arc::clone(&phase);
        let streams = streams.clone();
        signals.spawn_handler(args.watch_stdin, move |reason| {
            on_stop_request(&phase, &streams, reason)
        })
    };
    watch_result.map_err(|error| {
        Failure::new(OTHER_FAILURE, format_args!("cannot watch for signals: {error}"))
    })?;

    let watchdog_phase = Arc::clone(&phase);
    start_watchdog(move || await_event_loop(&watchdog_phase)).map_err(|error| {
        Failure::new(OTHER_FAILURE, format_args!("cannot start the watchdog: {error}"))
    })?;

    let (mut settings, mut replaced) = load_config(args, BIND_TIMEOUT)?;
    if let Some(server) = &replaced
        && learn_native_ports(&settings, &server.servers, &server.paths(&settings))?
    {
        (settings, replaced) = load_config(args, BIND_TIMEOUT)?;
    }
    config::log_security(&settings, replaced.as_ref());
    let config = settings.node();
    for warning in check::config_warnings(config, replaced.as_ref()) {
        warn!("{}", escape_controls(&warning));
    }
    // Report bad files before any port is opened.
    settings.tls().map(TlsConfig::open).transpose().map_err(Failure::usage)?;
    settings.check_zookeeper_tls().map_err(Failure::usage)?;
    settings.zookeeper().map_or(Ok(()), |port| port.check_logins()).map_err(Failure::usage)?;
    let admin_port = start_admin_port(args, &settings, replaced.is_some())?;
    let mut addresses = String::new();
    if let Some(port) = &admin_port {
        let scheme = if settings.tls().is_some() { "https" } else { "http" };
        info!("admin port: {scheme}://{}/", port.addr());
        addresses += &format!(" admin={}", port.addr());
    }
    let paths = replaced.as_ref().map(|replaced| replaced.paths(&settings));
    let StartedNode { server, config, zookeeper_http, reconciler, fence_breach } = match replaced {
        Some(replaced) => start_in_place_of(replaced, settings)?,
        None => {
            let (config, zookeeper_http) = (config.clone(), start_zookeeper_http(&settings, None)?);
            StartedNode {
                server: start_server(settings)?,
                config,
                zookeeper_http,
                reconciler: None,
                fence_breach: None,
            }
        }
    };
    addresses.insert_str(0, &format_addresses(&config));
    if let Some(ports) = &zookeeper_http {
        ports.attach(server.handle());
    }
    if let Some(addr) = server.handle().zookeeper_addr() {
        addresses += &format!(" zookeeper={addr}");
    }
    if let Some(addr) = server.handle().zookeeper_tls_addr() {
        addresses += &format!(" zookeeper-tls={addr}");
    }
    streams.err.set_metrics(server.handle().metrics());
    *phase.lock().unwrap_or_else(PoisonError::into_inner) = ProcessPhase::Running(server.handle());
    if let Some(port) = &admin_port {
        port.attach(server.handle(), config.request_addr);
    }
    // The ready line is the only line that the node writes to stdout.
    let ready = format!("ready node={} {addresses}\n", server.handle().node());
    streams.out.write_lines(ready.as_bytes());
    notify("READY=1\nSTATUS=running");

    let reason = server.wait();
    if let Some(error) = fence_breach.and_then(|breach| breach.try_recv().ok()) {
        return Err(Failure::new(HALTED, error));
    }
    let text = match &paths {
        Some(paths) => remedy::describe_exit(&reason, paths),
        None => reason.to_string(),
    };
    if let Some(reconciler) = reconciler
        && reconciler.prepare_rejoin(&reason)?
    {
        // From now on, a request to stop ends the process at once.
        let mut phase = phase.lock().unwrap_or_else(PoisonError::into_inner);
        let was_stopped =
            matches!(mem::replace(&mut *phase, ProcessPhase::Starting), ProcessPhase::Stopping);
        drop(phase);
        return if was_stopped { Ok(0) } else { Err(restart(streams)) };
    }
    match reason.exit_code() {
        0 => {
            info!("{text}");
            Ok(0)
        }
        code => Err(Failure::new(code, text)),
    }
}

/// Replaces this process by a new one, which ends all threads that still use the old data. Returns
/// only after an error.
fn restart(streams: &OutputStreams) -> Failure {
    streams.flush();
    let mut args = env::args_os();
    let name = args.next().unwrap_or_default();
    let program = env::current_exe().ok().filter(|path| path.exists());
    let error = Command::new(program.unwrap_or(name.clone().into())).arg0(name).args(args).exec();
    Failure::new(OTHER_FAILURE, format_args!("cannot start again: {error}; start the node"))
}

/// Opens the admin port, if one is configured.
fn start_admin_port(
    args: &ServerArgs,
    settings: &Settings,
    is_from_zoo_cfg: bool,
) -> Result<Option<AdminPort>, Failure> {
    let config = admin_config(args, settings).map_err(Failure::usage)?;
    let Some(config) = config else { return Ok(None) };
    let mut retry = StartupRetry::new(BIND_TIMEOUT);
    loop {
        let error = match AdminPort::start(&config) {
            Ok(port) => return Ok(Some(port)),
            Err(error) => error,
        };
        let mut text = format!("cannot listen on {} (AdminAddr): {error}", config.addr);
        if is_from_zoo_cfg && error.kind() == io::ErrorKind::AddrInUse {
            text += &format!(". {SHARED_MACHINE_ADVICE}");
        }
        // Only try again if the address is not available or its host name does not resolve. Both
        // can happen right after a boot.
        let is_transient = error.kind() == io::ErrorKind::AddrNotAvailable
            || config.addr.to_socket_addrs().is_err();
        if !is_transient || retry.is_expired() {
            return Err(Failure::new(OTHER_FAILURE, text));
        }
        retry.wait_for_next_attempt(text);
    }
}

/// The state of the process, which determines how a request to stop is handled.
enum ProcessPhase {
    Starting,
    Running(Handle),
    Stopping,
}

/// Returns when the node's event loop has answered. Starting and stopping may take minutes, so it
/// does not wait during these phases.
fn await_event_loop(phase: &Mutex<ProcessPhase>) {
    let handle = match &*phase.lock().unwrap_or_else(PoisonError::into_inner) {
        ProcessPhase::Running(handle) => handle.clone(),
        ProcessPhase::Starting | ProcessPhase::Stopping => return,
    };
    // An error means that the event loop has ended.
    let _ = handle.status();
}

/// Stops the process. A running node stops cleanly. During the start, the process exits
/// immediately. This is safe, because the stored data survives a crash at any time.
fn on_stop_request(phase: &Mutex<ProcessPhase>, streams: &OutputStreams, reason: &str) {
    let mut phase = phase.lock().unwrap_or_else(PoisonError::into_inner);
    match &*phase {
        ProcessPhase::Running(handle) => {
            handle.stop();
            notify("STOPPING=1");
            info!("stopping: {reason}");
            *phase = ProcessPhase::Stopping;
        }
        ProcessPhase::Stopping => info!("stopping: {reason}"),
        ProcessPhase::Starting => {
            info!("stopping before the start was complete: {reason}");
            streams.flush();
            process::exit(0);
        }
    }
}

/// The addresses of the node, for the ready line.
fn format_addresses(config: &ServerConfig) -> String {
    let member = config.membership.members().get(&config.node);
    let (election, message) =
        member.map_or(("", ""), |member| (member.election_addr(), member.message_addr()));
    format!("election={election} message={message} request={}", config.request_addr)
}
