//! Compares what a node would do with what the running ZooKeeper does, for `zookeeper check`.

use super::running::{Process, Srvr};
use crate::config::drop_in::ReplacedServer;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{iter, thread};
use zabkeeper_server::settings::Settings;
use zabkeeper_server::takeover::StoredData;

/// The kernel chooses higher ports for sockets that nobody has configured, such as that of local JMX.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;
/// The root, `/zookeeper` and its children. Some releases count the root twice.
const INITIAL_ZNODES: u64 = 5;
const MAX_LOG_LAG: Duration = Duration::from_secs(3);
/// The directories that the systemd unit hides, and the line that shows each.
const HIDDEN_DIRS: [(&str, &str); 5] = [
    ("/home", "ProtectHome=read-only"),
    ("/root", "ProtectHome=read-only"),
    ("/run/user", "ProtectHome=read-only"),
    ("/tmp", "PrivateTmp=no"),
    ("/var/tmp", "PrivateTmp=no"),
];
/// The directories that a reboot or a cleaner may empty.
const TEMPORARY_DIRS: [&str; 2] = ["/tmp", "/var/tmp"];

fn port_of(addr: &str) -> Option<u16> {
    addr.rsplit(':').next()?.parse().ok()
}

/// An obstacle for each directory that is not the one which the process uses.
pub(super) fn compare_dirs(process: &Process, server: &ReplacedServer) -> Vec<String> {
    let layout = &server.layout;
    let dirs = layout.configured_dirs.iter().zip([&layout.data_dir, &layout.log_dir]);
    let different = dirs.filter(|(written, own)| process.is_same_file(written, own) == Some(false));
    let describe = |(written, own): (&std::path::PathBuf, &std::path::PathBuf)| {
        let theirs = process.working_dir().unwrap_or_default().join(written);
        format!(
            "{} is not the directory that ZooKeeper knows as {}; use its working directory and its \
             mounts, or an absolute path",
            own.display(),
            theirs.display()
        )
    };
    different.map(describe).collect::<BTreeSet<_>>().into_iter().collect()
}

/// A remark for each port that only one of the two systems opens.
pub(super) fn compare_ports(
    process: &Process,
    settings: &Settings,
    server: &ReplacedServer,
) -> Vec<String> {
    let mut ports = process.listening_ports();
    let Some(node) = settings.zookeeper().filter(|_| !ports.is_empty()) else { return Vec::new() };
    let mut remarks = Vec::new();
    if let Some(port) =
        node.admin_server_addr.as_deref().and_then(port_of).filter(|it| !ports.contains(it))
    {
        remarks.push(format!(
            "the running ZooKeeper has no AdminServer, but the node would open one on port {port}; \
             to keep it closed, set admin.enableServer=false"
        ));
    }
    let tls_addr = node.tls.as_ref().map(|tls| &tls.addr);
    let addrs =
        node.addr.iter().chain(tls_addr).chain(&node.admin_server_addr).chain(&node.metrics_addr);
    let mut kept: Vec<_> = addrs.filter_map(|addr| port_of(addr)).collect();
    kept.extend(server.servers.lines.values().flat_map(|it| [it.quorum_port, it.election_port]));
    ports.retain(|port| *port < FIRST_EPHEMERAL_PORT && !kept.contains(port));
    let describe =
        |port| format!("ZooKeeper's process listens on port {port}, and the node would not");
    remarks.extend(ports.into_iter().map(describe));
    remarks
}

fn is_ahead(srvr: &Srvr, data: StoredData) -> bool {
    // No log has the start of an epoch.
    let is_transaction = srvr.zxid as u32 != 0;
    match data {
        StoredData::Empty => is_transaction || srvr.znodes > INITIAL_ZNODES,
        StoredData::Complete(position) => is_transaction && srvr.zxid > position.zxid,
        StoredData::WithoutLogs(_) => false,
    }
}

/// Yields after each of several pauses, until a log that lags has had time to catch up.
///
/// A server applies a transaction once a quorum has logged it, so its own log may lag for a moment.
pub(super) fn retries() -> impl Iterator<Item = ()> {
    let deadline = Instant::now() + MAX_LOG_LAG;
    iter::from_fn(move || (Instant::now() < deadline).then(|| thread::sleep(MAX_LOG_LAG / 20)))
}

/// An obstacle if the server has data that all `scans` of its files lack. `srvr` must be older than
/// the scans.
pub(super) fn compare_position(
    srvr: &Srvr,
    mut scans: impl Iterator<Item = StoredData>,
    dir: &Path,
) -> Option<String> {
    let Srvr { zxid, znodes, .. } = *srvr;
    scans.all(|data| is_ahead(srvr, data)).then(|| {
        format!(
            "ZooKeeper serves {znodes} znodes at zxid {zxid:#x}, which the files in {} lack; check \
             dataDir, dataLogDir and the working directory",
            dir.display()
        )
    })
}

/// Remarks on the lines that the systemd unit needs for these paths.
pub(super) fn unit_remarks(server: &ReplacedServer) -> Vec<String> {
    let layout = &server.layout;
    let mut remarks = BTreeSet::new();
    for path in [&layout.data_dir, &layout.log_dir, &server.zoo_cfg] {
        let hidden = HIDDEN_DIRS.iter().filter(|(dir, _)| path.starts_with(dir));
        remarks
            .extend(hidden.map(|(dir, line)| format!("the systemd unit hides {dir}; add {line}")));
    }
    if layout.configured_dirs.iter().any(|dir| dir.is_relative()) {
        let dir = std::env::current_dir().unwrap_or_default();
        remarks.insert(format!(
            "a directory is relative, so the node must start in {0}; in a unit, add WorkingDirectory={0}",
            dir.display()
        ));
    }
    remarks.into_iter().collect()
}

/// ZooKeeper's sample configuration has `dataDir=/tmp/zookeeper`.
pub(super) fn temporary_dir_remark(data_dir: &Path) -> Option<String> {
    let dir = TEMPORARY_DIRS.iter().find(|dir| data_dir.starts_with(dir))?;
    Some(format!(
        "a reboot or a cleaner of old files can empty {dir}; move dataDir to a place such as \
         /var/lib/zookeeper"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_server::takeover::Position;

    #[test]
    fn only_a_temporary_data_dir_gets_a_remark() {
        let remark = |dir| temporary_dir_remark(Path::new(dir));
        assert!(remark("/tmp/zookeeper").unwrap().contains("can empty /tmp; move dataDir"));
        assert!(remark("/var/tmp/zookeeper").is_some());
        assert_eq!(remark("/tmpdisk/zookeeper"), None);
        assert_eq!(remark("/var/lib/zookeeper"), None);
    }

    #[test]
    fn a_log_that_catches_up_is_no_obstacle() {
        let at = |zxid| StoredData::Complete(Position { epoch: 1, zxid });
        let srvr = Srvr { zxid: 7, znodes: 9, connections: 1, checks_acl_of_exists: false };
        let compare =
            |zxids: [_; 3]| compare_position(&srvr, zxids.into_iter().map(at), Path::new("data"));
        assert_eq!(compare([6, 6, 7]), None);
        assert!(compare([5, 6, 6]).is_some());
    }
}
