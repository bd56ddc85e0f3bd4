//! `zabkeeper server`: runs a node in the foreground, usually under a supervisor such as systemd.

pub(crate) mod args;
mod check;
mod systemd;

use crate::env;
use crate::exit::{OTHER_FAILURE, USAGE_ERROR};
use crate::nonblocking_writer::NonblockingWriter;
use crate::signals::StopSignals;
use args::ServerArgs;
use log::{error, info, warn};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::process::{self, ExitCode};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, fs, thread};
use systemd::{notify, start_watchdog};
use zabkeeper_core::zab::Addresses;
use zabkeeper_runtime_mio::admin_port::AdminPort;
use zabkeeper_runtime_mio::client::endpoint_list;
use zabkeeper_runtime_mio::config::{AdminConfig, ConfigOverrides, ServerConfig, ServerOptions};
use zabkeeper_runtime_mio::server::{Handle, JoiningNode, Server, Sockets, StartError};

/// Time limit for writing the remaining log lines before the process ends.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time to wait until the node can listen on its addresses. The network may not be ready
/// right after a boot.
const BIND_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between attempts to listen on the node's addresses.
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The default log level.
const DEFAULT_LOG_LEVEL: &str = "info";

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
        Err((code, text)) => {
            streams.err.write_lines(format!("zabkeeper server: {text}\n").as_bytes());
            code
        }
    };
    streams.flush();
    ExitCode::from(code)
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

/// An exit code with its error message.
type ExitError = (u8, String);

fn exit_error(code: u8, text: impl fmt::Display) -> ExitError {
    (code, text.to_string())
}

fn run_node(
    args: &ServerArgs,
    signals: StopSignals,
    streams: &OutputStreams,
) -> Result<u8, ExitError> {
    init_logging(args, &streams.err).map_err(|text| exit_error(USAGE_ERROR, text))?;
    if args.check {
        let report = check::check_config(args).map_err(|error| exit_error(USAGE_ERROR, error))?;
        streams.out.write_lines(report.as_bytes());
        return Ok(0);
    }
    // Only the node's user may access the files that this process creates, including those that
    // libraries create.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let phase = Arc::new(Mutex::new(ProcessPhase::Starting));
    let watch_result = {
        let (phase, streams) = (Arc::clone(&phase), streams.clone());
        signals.spawn_handler(args.watch_stdin, move |why| on_stop_request(&phase, &streams, why))
    };
    watch_result.map_err(|error| {
        exit_error(OTHER_FAILURE, format_args!("cannot watch for signals: {error}"))
    })?;

    let watchdog_phase = Arc::clone(&phase);
    start_watchdog(move || await_event_loop(&watchdog_phase)).map_err(|error| {
        exit_error(OTHER_FAILURE, format_args!("cannot start the watchdog: {error}"))
    })?;

    let options = load_config(args, BIND_TIMEOUT)?;
    let config = options.node();
    for warning in check::config_warnings(config) {
        warn!("{warning}");
    }
    let admin_port = start_admin_port(args, &options)?;
    let request_addr = config.request_addr.clone();
    let mut addresses = format_addresses(config);
    if let Some(port) = &admin_port {
        info!("admin port: http://{}/", port.addr());
        addresses += &format!(" admin={}", port.addr());
    }
    let server = start_server(options);
    let server = server.map_err(|error| exit_error(error.exit_code(), error))?;
    streams.err.set_metrics(server.handle().metrics());
    *phase.lock().unwrap_or_else(PoisonError::into_inner) = ProcessPhase::Running(server.handle());
    if let Some(port) = &admin_port {
        port.attach(server.handle(), request_addr);
    }
    // The ready line is the only line that the node writes to stdout.
    let ready = format!("ready node={} {addresses}\n", server.handle().node());
    streams.out.write_lines(ready.as_bytes());
    notify("READY=1\nSTATUS=running");

    let reason = server.wait();
    match reason.exit_code() {
        0 => {
            info!("{reason}");
            Ok(0)
        }
        code => Err(exit_error(code, reason)),
    }
}

/// Opens the admin port, if one is configured.
fn start_admin_port(
    args: &ServerArgs,
    options: &ServerOptions,
) -> Result<Option<AdminPort>, ExitError> {
    let config = admin_config(args, options).map_err(|error| exit_error(USAGE_ERROR, error))?;
    let Some(config) = config else { return Ok(None) };
    let (started_at, mut has_warned) = (Instant::now(), false);
    loop {
        let error = match AdminPort::start(&config) {
            Ok(port) => return Ok(Some(port)),
            Err(error) => error,
        };
        let text = format!("cannot listen on {} (AdminAddr): {error}", config.addr);
        // Only try again if the address is not available or its host name does not resolve. Both
        // can happen right after a boot.
        let is_transient = error.kind() == io::ErrorKind::AddrNotAvailable
            || config.addr.to_socket_addrs().is_err();
        if !is_transient || started_at.elapsed() >= BIND_TIMEOUT {
            return Err(exit_error(OTHER_FAILURE, text));
        }
        if !std::mem::replace(&mut has_warned, true) {
            warn!("{text}; trying again for up to {} s", BIND_TIMEOUT.as_secs());
        }
        thread::sleep(BIND_RETRY_INTERVAL);
    }
}

pub(crate) fn admin_config(
    args: &ServerArgs,
    options: &ServerOptions,
) -> Result<Option<AdminConfig>, String> {
    let server = options.node();
    // Without a configuration file, the options have no admin port.
    let mut config =
        options.admin().cloned().or_else(|| args.admin_addr.as_ref().map(AdminConfig::new));
    if let Some(file) = &args.admin_token_file {
        let config = config.as_mut().ok_or("--admin-token-file needs --admin-addr or AdminAddr")?;
        config.token_file = Some(file.clone());
    }
    let message_addr = server
        .membership
        .members()
        .get(&server.node)
        .map_or("", |message_addr| message_addr.message_addr());
    let used_addrs = [("RequestAddr", server.request_addr.as_str()), ("MessageAddr", message_addr)];
    let addr = config.as_ref().map_or("", |config| &config.addr);
    match used_addrs.iter().find(|(_, other)| !addr.is_empty() && *other == addr) {
        Some((name, _)) => {
            Err(format!("AdminAddr and {name} are both {addr}: choose another port"))
        }
        None => Ok(config),
    }
}

/// The state of the process, which determines how a request to stop is handled.
enum ProcessPhase {
    Starting,
    Running(Handle),
}

/// Returns when the node's event loop has answered. Starting and stopping may take minutes, so it
/// does not wait during these phases.
fn await_event_loop(phase: &Mutex<ProcessPhase>) {
    let handle = match &*phase.lock().unwrap_or_else(PoisonError::into_inner) {
        ProcessPhase::Running(handle) => handle.clone(),
        ProcessPhase::Starting => return,
    };
    // An error means that the event loop has ended.
    let _ = handle.status();
}

/// Stops the process. A running node stops cleanly. During the start, the process exits
/// immediately. This is safe, because the stored data survives a crash at any time.
fn on_stop_request(phase: &Mutex<ProcessPhase>, streams: &OutputStreams, why: &str) {
    let phase = phase.lock().unwrap_or_else(PoisonError::into_inner);
    match &*phase {
        ProcessPhase::Running(handle) => {
            handle.stop();
            notify("STOPPING=1");
            info!("stopping: {why}");
        }
        ProcessPhase::Starting => {
            info!("stopping before the start was complete: {why}");
            streams.flush();
            process::exit(0);
        }
    }
}

/// Writes the log to `err`, including panics.
fn init_logging(args: &ServerArgs, err: &NonblockingWriter) -> Result<(), String> {
    let (filter, env_error) = match &args.log {
        Some(arg) => {
            let filter =
                validate_log_filter(arg).map_err(|error| format!("--log {arg}: {error}"))?;
            (Some(filter), None)
        }
        // An invalid `RUST_LOG` is not an error, because the variable may be meant for other
        // programs.
        None => env::parse_var("RUST_LOG", validate_log_filter)
            .map_or_else(|why| (None, Some(why)), |it| (it, None)),
    };
    let filter = filter.unwrap_or_else(|| DEFAULT_LOG_LEVEL.to_owned());
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let color = io::stderr().is_terminal() && !no_color;
    env_logger::Builder::new()
        .parse_filters(&filter)
        .format_timestamp_millis()
        .format_target(false)
        .write_style(if color {
            env_logger::WriteStyle::Always
        } else {
            env_logger::WriteStyle::Never
        })
        .target(env_logger::Target::Pipe(Box::new(err.clone())))
        .init();
    std::panic::set_hook(Box::new(|panic| {
        let trace = Backtrace::capture();
        let is_captured = trace.status() == BacktraceStatus::Captured;
        let trace = if is_captured { format!("\n{trace}") } else { String::new() };
        let thread = thread::current();
        error!("thread '{}': {panic}{trace}", thread.name().unwrap_or("unnamed"));
    }));
    if let Some(why) = env_error {
        warn!("{why}; logging by --log {DEFAULT_LOG_LEVEL} instead");
    }
    Ok(())
}

/// Checks that a log filter is valid and contains no misspelled level.
fn validate_log_filter(text: &str) -> Result<String, String> {
    const KNOWN_NAMES: [&str; 9] =
        ["off", "error", "warn", "info", "debug", "trace", "zabkeeper", "mio", "sled"];
    // The logger treats a misspelled level as the name of a module. Without this check, it would
    // log nothing.
    let is_known = |word: &str| {
        let word = word.trim();
        word.contains(['=', '_', ':', '/']) || KNOWN_NAMES.contains(&word.to_lowercase().as_str())
    };
    if let Some(word) = text.split(',').find(|word| !is_known(word)) {
        return Err(format!("'{word}' is not a log level; use error, warn, info, debug or trace"));
    }
    match env_filter::Builder::new().try_parse(text) {
        Ok(_) => Ok(text.to_owned()),
        Err(error) => Err(format!("'{text}' is not a log filter such as info or debug: {error}")),
    }
}

/// Loads the configuration. `timeout` is the maximum time to find this machine's address, if the
/// command line does not contain it.
pub(crate) fn load_config(
    args: &ServerArgs,
    timeout: Duration,
) -> Result<ServerOptions, ExitError> {
    let dir = args.data_dir.as_deref();
    if let Some(file) = &args.config {
        let mut overrides = ConfigOverrides::default();
        overrides.data_dir.clone_from(&args.data_dir);
        overrides.admin_addr.clone_from(&args.admin_addr);
        overrides.is_learner = args.learner;
        return ServerOptions::load_with_overrides(file, &overrides)
            .map_err(|error| exit_error(USAGE_ERROR, error));
    }
    let join = args.join.as_deref().unwrap_or_default();
    let endpoints = endpoint_list(join)
        .map_err(|error| exit_error(USAGE_ERROR, format_args!("--join {join}: {error}")))?;
    let dir = dir.unwrap_or(Path::new("zabkeeper-data"));
    let address = match &args.address {
        Some(address) => address.clone(),
        None => find_address(&endpoints, dir, timeout)
            .map_err(|text| exit_error(OTHER_FAILURE, text))?,
    };
    let options = config_from_flags(&endpoints, &address, dir)
        .map_err(|text| exit_error(USAGE_ERROR, text))?;
    Ok(options.with_learner(args.learner))
}

/// The configuration of a node that joins an ensemble and has no configuration file.
fn config_from_flags(
    endpoints: &[String],
    address: &str,
    dir: &Path,
) -> Result<ServerOptions, String> {
    let (host, port) = address.rsplit_once(':').ok_or("--address is HOST:PORT")?;
    let port: u16 = port.parse().map_err(|_| "--address is HOST:PORT")?;
    let port_below = |count| port.checked_sub(count).filter(|port| *port > 0);
    let (Some(election), Some(message)) = (port_below(2), port_below(1)) else {
        return Err("--address needs a port of at least 3".to_owned());
    };
    let text = serde_json::json!({
        "Host": {
            "ElectionAddr": format!("{host}:{election}"),
            "MessageAddr": format!("{host}:{message}"),
            "RequestAddr": address,
        },
        "Join": endpoints,
    });
    let mut options =
        ServerOptions::parse("--address", &text.to_string()).map_err(|error| error.to_string())?;
    options.node_mut().data_dir = std::path::absolute(dir).map_err(|error| error.to_string())?;
    Ok(options)
}

/// Finds the client address of a node that was started without `--address`: the address at its last
/// start, or else this machine's address in the network of `--join`. After a boot, the network may
/// not be ready, so this function waits for up to `timeout`.
fn find_address(endpoints: &[String], dir: &Path, timeout: Duration) -> Result<String, String> {
    let lost_message = "this machine no longer has the address at which the node last ran";
    let unknown_message = "cannot find this machine's address in the network of --join";
    let (started_at, mut has_warned) = (Instant::now(), false);
    loop {
        if let Some(address) = last_address(dir) {
            return Ok(address);
        }
        // If the node has run before, this machine has lost the node's old address. Perhaps a VPN
        // is not connected yet, and `detect_local_address` returns an address in the wrong network.
        // So use that address only after a third of `timeout` has passed.
        let is_first_start = !dir.join("addresses").exists();
        if let Some(address) = detect_local_address(endpoints)
            && (is_first_start || started_at.elapsed() >= timeout / 3)
        {
            return Ok(address);
        }
        let problem = if is_first_start { unknown_message } else { lost_message };
        if started_at.elapsed() >= timeout {
            return Err(format!("{problem}; use --address"));
        }
        if !std::mem::replace(&mut has_warned, true) {
            warn!("{problem}; trying again for up to {} s", timeout.as_secs());
        }
        thread::sleep(BIND_RETRY_INTERVAL);
    }
}

/// The node's client address at its last start, which it has stored in its data directory. `None`
/// if this machine does not have that address now.
fn last_address(dir: &Path) -> Option<String> {
    let text = fs::read_to_string(dir.join("addresses")).ok()?;
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    let (_, address) = lines.find(|(purpose, _)| *purpose == Addresses::REQUEST)?;
    let mut probe_addr = address.to_socket_addrs().ok()?.next()?;
    probe_addr.set_port(0);
    UdpSocket::bind(probe_addr).ok()?;
    Some(address.to_owned())
}

/// This machine's address in the network of the ensemble. Connecting a UDP socket to a node reveals
/// this address without sending any data.
fn detect_local_address(endpoints: &[String]) -> Option<String> {
    const DEFAULT_CLIENT_PORT: u16 = 5003;
    let ip = endpoints.iter().find_map(|endpoint| {
        let to = endpoint.to_socket_addrs().ok()?.next()?;
        let any: IpAddr = match to {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect(to).ok()?;
        Some(socket.local_addr().ok()?.ip())
    })?;
    Some(SocketAddr::new(ip, DEFAULT_CLIENT_PORT).to_string())
}

/// Starts the node. Waits up to [`BIND_TIMEOUT`] until it can listen on its addresses. A node that
/// joins an ensemble also waits, without a time limit, until the ensemble has added it.
fn start_server(mut options: ServerOptions) -> Result<Server, StartError> {
    let learner = options.is_learner();
    let started_at = Instant::now();
    let mut has_warned = false;
    loop {
        match bind_node(options.node(), options.join_endpoints()) {
            Ok(BoundNode::Member(server, sockets)) => {
                *options.node_mut() = server;
                return Server::start_bound(options, sockets);
            }
            Ok(BoundNode::Joining(joining)) => {
                let joining = match learner {
                    true => joining.as_learner(),
                    false => joining,
                };
                let address = joining.request_addr();
                match learner {
                    true => info!("asking the ensemble to add this node as a learner"),
                    false => info!(
                        "waiting to be added to the ensemble: run `zabkeeper member add {address}`, \
                         or `zabkeeper member replace OLD {address}` if it replaces a node"
                    ),
                }
                notify("READY=1\nSTATUS=waiting to be added to the ensemble");
                let (config, sockets) = joining.wait()?;
                info!("added to the ensemble as {}", config.node);
                *options.node_mut() = config;
                return Server::start_bound(options, sockets);
            }
            Err(error) if error.is_transient() && started_at.elapsed() < BIND_TIMEOUT => {
                if !has_warned {
                    warn!("{error}; trying again for up to {} s", BIND_TIMEOUT.as_secs());
                }
                has_warned = true;
                thread::sleep(BIND_RETRY_INTERVAL);
            }
            Err(error) => return Err(error),
        }
    }
}

/// A node whose sockets are already bound.
enum BoundNode {
    Member(ServerConfig, Sockets),
    Joining(JoiningNode),
}

fn bind_node(config: &ServerConfig, endpoints: &[String]) -> Result<BoundNode, StartError> {
    if !endpoints.is_empty()
        && let Ok(joining) = JoiningNode::prepare(config.clone(), endpoints.to_vec())?
    {
        return Ok(BoundNode::Joining(joining));
    }
    Ok(BoundNode::Member(config.clone(), Sockets::bind(config)?))
}

/// The addresses of the node, for the ready line.
fn format_addresses(config: &ServerConfig) -> String {
    let member = config.membership.members().get(&config.node);
    let (election, message) =
        member.map_or(("", ""), |member| (member.election_addr(), member.message_addr()));
    format!("election={election} message={message} request={}", config.request_addr)
}
