//! Finds out which native ports an ensemble uses, for a node that has not stored them yet.

use crate::server_lines::advice::ServerPaths;
use crate::server_lines::native_ports::NativePorts;
use crate::server_lines::poller::{MIN_POLL_INTERVAL, Poller};
use crate::server_lines::record::Record;
use crate::server_lines::report::ServerList;
use crate::server_lines::stored::NATIVE_PORTS_FILE;
use crate::settings::Settings;
use std::time::{Duration, Instant};
use zabkeeper_runtime_mio::embedded::StartError;
use zabkeeper_runtime_mio::storage;
use zabkeeper_runtime_mio::storage::{OfflineDir, OpenError};
use zabkeeper_runtime_mio::tls::TlsConfig;
use zabkeeper_runtime_mio::tls::parts::node_connector;

/// No port is open during this time, so a silent server must not prolong it.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

/// Call this before any port is bound. Returns true if the ensemble uses other ports than those in
/// `servers`. The configuration must then be read again.
pub fn learn_native_ports(
    settings: &Settings,
    servers: &ServerList,
    paths: &ServerPaths,
) -> Result<bool, StartError> {
    let dir = &paths.node_dir;
    if servers.others().next().is_none() {
        return Ok(false);
    }
    // No other server knows the port of one that has run alone, and a neighbour may have the same.
    if NativePorts::read(dir, paths.first_request_port).is_single_server() {
        ask_members(settings, servers, paths.first_request_port).write(dir)?;
        return Ok(true);
    }
    if dir.join(NATIVE_PORTS_FILE).exists() {
        return Ok(false);
    }
    let ports = if storage::has_node_data(dir) {
        read_from_log(paths)
    } else {
        ask_members(settings, servers, paths.first_request_port)
    };
    let differs = servers.lines.iter().any(|(id, line)| {
        match ports.port_of(*id, line.host.as_deref(), line.quorum_port) {
            Some(port) => port != line.request_port,
            None => {
                ports.all().any(|it| Some(it) == line.host.as_deref().zip(Some(line.request_port)))
            }
        }
    });
    if differs {
        storage::create_private_dir(dir).map_err(OpenError::io("create", dir))?;
        ports.write(dir)?;
    }
    Ok(differs)
}

/// For a directory of release 0.5.0. The start reports it if the journal cannot be read.
fn read_from_log(paths: &ServerPaths) -> NativePorts {
    let offline = OfflineDir::open(&paths.node_dir).ok();
    let lines =
        offline.and_then(|dir| Record::read(&dir.newest_members())).unwrap_or_default().lines;
    // That release gave the first server of each host the port in `zabkeeper.requestPort`.
    match lines.values().map(|line| line.request_port).min() {
        Some(port) if port == paths.first_request_port && lines.len() > 1 => {
            NativePorts::new(port, [&lines])
        }
        _ => NativePorts::default(),
    }
}

fn ask_members(settings: &Settings, servers: &ServerList, first_port: u16) -> NativePorts {
    // The start reports it if the certificates cannot be read.
    let Ok(tls) = settings.tls().map(TlsConfig::open).transpose() else {
        return NativePorts::new(first_port, []);
    };
    let mut poller = Poller::new(node_connector(tls.as_ref()));
    let started_at = Instant::now();
    loop {
        // The default port of this server may be that of a neighbour by now.
        let lines = servers.lines.values().filter(|line| line.host.is_some());
        poller.update(lines.map(|line| line.request_addr()), |_| Duration::MAX, MIN_POLL_INTERVAL);
        let survey = poller.results.survey();
        for answer in survey.answers.values().filter(|answer| answer.is_member()) {
            let (theirs, members) = (&answer.report.servers, &answer.status.membership);
            let own_addr = theirs.own_line().map(|line| line.quorum_addr());
            if servers.others().any(|(_, line)| Some(line.quorum_addr()) == own_addr) {
                return NativePorts::of(first_port, theirs, members);
            }
        }
        if survey.is_complete || started_at.elapsed() >= ASK_TIMEOUT {
            return NativePorts::new(first_port, []);
        }
    }
}
