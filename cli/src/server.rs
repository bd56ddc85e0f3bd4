//! `zabkeeper server`: runs a node in the foreground, usually under a supervisor such as systemd.

mod check;

use super::allocator::with_large_buffers_apart;
use super::args::ServerArgs;
use super::exit::{OTHER, USAGE};
use super::notify::{notify, start_watchdog};
use super::sink::Sink;
use super::stop::Held;
use super::variable;
use log::{error, info, warn};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt;
use std::fs;
use std::io::{self, IsTerminal};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::process::{self, ExitCode};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::zab::Addresses;
use zabkeeper_runtime_mio::admin_port::AdminPort;
use zabkeeper_runtime_mio::client::endpoint_list;
use zabkeeper_runtime_mio::config::{AdminConfig, JoinConfig, ServerConfig};
use zabkeeper_runtime_mio::server::{Handle, Joining, Server, Sockets, StartError};

/// Time limit for writing the remaining log lines before the process ends.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// Maximum time to wait until the node can listen on its addresses. The network may not be ready
/// right after a boot.
const ADDRESS_WAIT: Duration = Duration::from_secs(60);
/// Interval between attempts to listen on the node's addresses.
const ADDRESS_RETRY: Duration = Duration::from_millis(500);
/// The default log level.
const LEVEL: &str = "info";

/// Runs the node until it stops, and returns the documented exit code. `held` contains the signals
/// that arrived since the process started.
pub(super) fn run(args: &ServerArgs, held: Held) -> ExitCode {
    let streams = Sink::new("log", io::stderr())
        .and_then(|err| Ok(Streams { err, out: Sink::new("out", io::stdout())? }));
    // Each output stream needs a thread. If the system cannot start these threads, exit without a
    // message, because there is no stream to print it.
    let Ok(streams) = streams else {
        return ExitCode::from(OTHER);
    };
    let code = match live(args, held, &streams) {
        Ok(code) => code,
        Err((code, text)) => {
            streams.err.put(format!("zabkeeper server: {text}\n").as_bytes());
            code
        }
    };
    streams.flush();
    ExitCode::from(code)
}

/// The output streams of the node. They never block the node, even if nobody reads them.
#[derive(Clone)]
struct Streams {
    err: Sink,
    out: Sink,
}

impl Streams {
    fn flush(&self) {
        let end = Instant::now() + LAST_WORDS;
        for stream in [&self.out, &self.err] {
            stream.flush(end.saturating_duration_since(Instant::now()));
        }
    }
}

/// An exit code with its error message.
type Failed = (u8, String);

fn failed(code: u8, text: impl fmt::Display) -> Failed {
    (code, text.to_string())
}

fn live(args: &ServerArgs, held: Held, streams: &Streams) -> Result<u8, Failed> {
    begin_log(args, &streams.err).map_err(|text| failed(USAGE, text))?;
    if args.check {
        let report = check::report(args).map_err(|error| failed(USAGE, error))?;
        streams.out.put(report.as_bytes());
        return Ok(0);
    }
    // Only the node's user may access the files that this process creates, including those that
    // libraries create.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let life = Arc::new(Mutex::new(Life::Starting));
    let watching = {
        let (life, streams) = (Arc::clone(&life), streams.clone());
        held.watch(args.watch_stdin, move |why| stop(&life, &streams, why))
    };
    watching.map_err(|error| failed(OTHER, format_args!("cannot watch for signals: {error}")))?;

    let watched = Arc::clone(&life);
    start_watchdog(move || await_event_loop(&watched))
        .map_err(|error| failed(OTHER, format_args!("cannot start the watchdog: {error}")))?;

    let JoinConfig { server: config, endpoints } = load(args, ADDRESS_WAIT)?;
    for warning in check::warnings(&config) {
        warn!("{warning}");
    }
    let admin_port = admin_port(args, &config)?;
    let request_addr = config.request_addr.clone();
    let mut addresses = addresses(&config);
    if let Some(port) = &admin_port {
        info!("admin port: http://{}/", port.addr());
        addresses += &format!(" admin={}", port.addr());
    }
    let server = with_large_buffers_apart(|| start(config, &endpoints, args.learner));
    let server = server.map_err(|error| failed(error.exit_code(), error))?;
    streams.err.count_in(server.handle().metrics());
    *life.lock().unwrap_or_else(PoisonError::into_inner) = Life::Running(server.handle());
    if let Some(port) = &admin_port {
        port.attach(server.handle(), request_addr);
    }
    // The ready line is the only line that the node writes to stdout.
    let ready = format!("ready node={} {addresses}\n", server.handle().node());
    streams.out.put(ready.as_bytes());
    notify("READY=1\nSTATUS=running");

    let reason = server.wait();
    match reason.exit_code() {
        0 => {
            info!("{reason}");
            Ok(0)
        }
        code => Err(failed(code, reason)),
    }
}

/// Opens the admin port, if one is configured.
fn admin_port(args: &ServerArgs, server: &ServerConfig) -> Result<Option<AdminPort>, Failed> {
    let config = admin_config(args, server).map_err(|it| failed(USAGE, it))?;
    let Some(config) = config else { return Ok(None) };
    let (begin, mut told) = (Instant::now(), false);
    loop {
        let error = match AdminPort::start(&config) {
            Ok(port) => return Ok(Some(port)),
            Err(error) => error,
        };
        let text = format!("cannot listen on {} (AdminAddr): {error}", config.addr);
        // Only try again if the address is not available or its host name does not resolve. Both
        // can happen right after a boot.
        let may_pass = error.kind() == io::ErrorKind::AddrNotAvailable
            || config.addr.to_socket_addrs().is_err();
        if !may_pass || begin.elapsed() >= ADDRESS_WAIT {
            return Err(failed(OTHER, text));
        }
        if !std::mem::replace(&mut told, true) {
            warn!("{text}; trying again for up to {} s", ADDRESS_WAIT.as_secs());
        }
        thread::sleep(ADDRESS_RETRY);
    }
}

fn admin_config(args: &ServerArgs, server: &ServerConfig) -> Result<Option<AdminConfig>, String> {
    let mut config = match &args.config {
        Some(file) => AdminConfig::load_with(file, args.admin_addr.as_deref())
            .map_err(|error| error.to_string())?,
        None => None,
    };
    if let Some(addr) = &args.admin_addr {
        config.get_or_insert_with(|| AdminConfig::new(addr)).addr.clone_from(addr);
    }
    if let Some(file) = &args.admin_token_file {
        let config = config.as_mut().ok_or("--admin-token-file needs --admin-addr or AdminAddr")?;
        config.token_file = Some(file.clone());
    }
    let own = server.membership.members().get(&server.node).map_or("", |own| own.message());
    let taken = [("RequestAddr", server.request_addr.as_str()), ("MessageAddr", own)];
    let addr = config.as_ref().map_or("", |config| &config.addr);
    match taken.iter().find(|(_, other)| !addr.is_empty() && *other == addr) {
        Some((name, _)) => {
            Err(format!("AdminAddr and {name} are both {addr}: choose another port"))
        }
        None => Ok(config),
    }
}

/// The state of the process, which determines how a request to stop is handled.
enum Life {
    Starting,
    Running(Handle),
}

/// Returns when the node's event loop has answered. Starting and stopping may take minutes, so it
/// does not wait during these phases.
fn await_event_loop(life: &Mutex<Life>) {
    let handle = match &*life.lock().unwrap_or_else(PoisonError::into_inner) {
        Life::Running(handle) => handle.clone(),
        Life::Starting => return,
    };
    // An error means that the event loop has ended.
    let _ = handle.status();
}

/// Stops the process. A running node stops cleanly. During the start, the process exits
/// immediately. This is safe, because the stored data survives a crash at any time.
fn stop(life: &Mutex<Life>, streams: &Streams, why: &str) {
    let life = life.lock().unwrap_or_else(PoisonError::into_inner);
    match &*life {
        Life::Running(handle) => {
            handle.stop();
            notify("STOPPING=1");
            info!("stopping: {why}");
        }
        Life::Starting => {
            info!("stopping before the start was complete: {why}");
            streams.flush();
            process::exit(0);
        }
    }
}

/// Writes the log to `err`, including panics.
fn begin_log(args: &ServerArgs, err: &Sink) -> Result<(), String> {
    let (filter, unreadable) = match &args.log {
        Some(typed) => {
            let filter = filter(typed).map_err(|error| format!("--log {typed}: {error}"))?;
            (Some(filter), None)
        }
        // An invalid `RUST_LOG` is not an error, because the variable may be meant for other
        // programs.
        None => variable::parsed("RUST_LOG", filter)
            .map_or_else(|why| (None, Some(why)), |it| (it, None)),
    };
    let filter = filter.unwrap_or_else(|| LEVEL.to_owned());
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
        let shown = trace.status() == BacktraceStatus::Captured;
        let trace = if shown { format!("\n{trace}") } else { String::new() };
        let thread = thread::current();
        error!("thread '{}': {panic}{trace}", thread.name().unwrap_or("unnamed"));
    }));
    if let Some(why) = unreadable {
        warn!("{why}; logging by --log {LEVEL} instead");
    }
    Ok(())
}

/// Checks that a log filter is valid and contains no misspelled level.
fn filter(text: &str) -> Result<String, String> {
    const WORDS: [&str; 9] =
        ["off", "error", "warn", "info", "debug", "trace", "zabkeeper", "mio", "sled"];
    // The logger treats a misspelled level as the name of a module. Without this check, it would
    // log nothing.
    let known = |word: &str| {
        let word = word.trim();
        word.contains(['=', '_', ':', '/']) || WORDS.contains(&word.to_lowercase().as_str())
    };
    if let Some(word) = text.split(',').find(|word| !known(word)) {
        return Err(format!("'{word}' is not a log level; use error, warn, info, debug or trace"));
    }
    match env_filter::Builder::new().try_parse(text) {
        Ok(_) => Ok(text.to_owned()),
        Err(error) => Err(format!("'{text}' is not a log filter such as info or debug: {error}")),
    }
}

/// Loads the configuration. `wait` is the maximum time to find this machine's address, if the
/// command line does not contain it.
fn load(args: &ServerArgs, wait: Duration) -> Result<JoinConfig, Failed> {
    let dir = args.data_dir.as_deref();
    if let Some(file) = &args.config {
        let config = match args.learner {
            true => JoinConfig::load_learner(file, dir),
            false => JoinConfig::load(file, dir),
        };
        return config.map_err(|error| failed(USAGE, error));
    }
    let join = args.join.as_deref().unwrap_or_default();
    let endpoints = endpoint_list(join)
        .map_err(|error| failed(USAGE, format_args!("--join {join}: {error}")))?;
    let dir = dir.unwrap_or(Path::new("zabkeeper-data"));
    let address = match &args.address {
        Some(address) => address.clone(),
        None => find_address(&endpoints, dir, wait).map_err(|text| failed(OTHER, text))?,
    };
    without_file(&endpoints, &address, dir).map_err(|text| failed(USAGE, text))
}

/// The configuration of a node that joins an ensemble and has no configuration file.
fn without_file(endpoints: &[String], address: &str, dir: &Path) -> Result<JoinConfig, String> {
    let (host, port) = address.rsplit_once(':').ok_or("--address is HOST:PORT")?;
    let port: u16 = port.parse().map_err(|_| "--address is HOST:PORT")?;
    let below = |count| port.checked_sub(count).filter(|port| *port > 0);
    let (Some(election), Some(message)) = (below(2), below(1)) else {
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
    let mut config =
        JoinConfig::parse("--address", &text.to_string()).map_err(|error| error.to_string())?;
    config.server.data_dir = std::path::absolute(dir).map_err(|error| error.to_string())?;
    Ok(config)
}

/// Finds the client address of a node that was started without `--address`: the address at its last
/// start, or else this machine's address in the network of `--join`. After a boot, the network may
/// not be ready, so this function waits for up to `wait`.
fn find_address(endpoints: &[String], dir: &Path, wait: Duration) -> Result<String, String> {
    let lost = "this machine no longer has the address at which the node last ran";
    let unknown = "cannot find this machine's address in the network of --join";
    let (begin, mut told) = (Instant::now(), false);
    loop {
        if let Some(address) = last_address(dir) {
            return Ok(address);
        }
        // If the node has run before, this machine has lost the node's old address. Perhaps a VPN
        // is not connected yet, and `own_address` returns an address in the wrong network. So use
        // that address only after a third of `wait` has passed.
        let is_first = !dir.join("addresses").exists();
        if let Some(address) = own_address(endpoints)
            && (is_first || begin.elapsed() >= wait / 3)
        {
            return Ok(address);
        }
        let problem = if is_first { unknown } else { lost };
        if begin.elapsed() >= wait {
            return Err(format!("{problem}; use --address"));
        }
        if !std::mem::replace(&mut told, true) {
            warn!("{problem}; trying again for up to {} s", wait.as_secs());
        }
        thread::sleep(ADDRESS_RETRY);
    }
}

/// The node's client address at its last start, which it has stored in its data directory. `None`
/// if this machine does not have that address now.
fn last_address(dir: &Path) -> Option<String> {
    let text = fs::read_to_string(dir.join("addresses")).ok()?;
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    let (_, address) = lines.find(|(purpose, _)| *purpose == Addresses::REQUEST)?;
    let mut own = address.to_socket_addrs().ok()?.next()?;
    own.set_port(0);
    UdpSocket::bind(own).ok()?;
    Some(address.to_owned())
}

/// This machine's address in the network of the ensemble. Connecting a UDP socket to a node reveals
/// this address without sending any data.
fn own_address(endpoints: &[String]) -> Option<String> {
    const PORT: u16 = 5003;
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
    Some(SocketAddr::new(ip, PORT).to_string())
}

/// Starts the node. Waits up to [`ADDRESS_WAIT`] until it can listen on its addresses. A node that
/// joins an ensemble also waits, without a time limit, until the ensemble has added it.
fn start(config: ServerConfig, endpoints: &[String], learner: bool) -> Result<Server, StartError> {
    let begin = Instant::now();
    let mut told = false;
    loop {
        match prepare(&config, endpoints) {
            Ok(Prepared::Member(server, sockets)) => {
                let config = JoinConfig { server, endpoints: endpoints.to_vec() };
                return Server::start_member(config, sockets);
            }
            Ok(Prepared::Joining(joining)) => {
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
                let config = JoinConfig { server: config, endpoints: endpoints.to_vec() };
                return Server::start_member(config, sockets);
            }
            Err(error) if error.may_pass() && begin.elapsed() < ADDRESS_WAIT => {
                if !told {
                    warn!("{error}; trying again for up to {} s", ADDRESS_WAIT.as_secs());
                }
                told = true;
                thread::sleep(ADDRESS_RETRY);
            }
            Err(error) => return Err(error),
        }
    }
}

/// A node whose sockets are already bound.
enum Prepared {
    Member(ServerConfig, Sockets),
    Joining(Joining),
}

fn prepare(config: &ServerConfig, endpoints: &[String]) -> Result<Prepared, StartError> {
    if !endpoints.is_empty()
        && let Ok(joining) = Joining::prepare(config.clone(), endpoints.to_vec())?
    {
        return Ok(Prepared::Joining(joining));
    }
    Ok(Prepared::Member(config.clone(), Sockets::bind(config)?))
}

/// The addresses of the node, for the ready line.
fn addresses(config: &ServerConfig) -> String {
    let own = config.membership.members().get(&config.node);
    let (election, message) = own.map_or(("", ""), |own| (own.election(), own.message()));
    format!("election={election} message={message} request={}", config.request_addr)
}
