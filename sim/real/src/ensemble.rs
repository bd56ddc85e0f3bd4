//! Three daemons on loopback, with a proxy in front of each port. The proxies listen at the nodes'
//! public addresses 127.0.1.N, and the nodes listen at 127.0.2.N. Dropping the ensemble stops the
//! daemons and the proxies.

use crate::flood::{self, Flood};
use crate::link_conditions::{CLIENT_ENDPOINT_INDEX, NODE_COUNT, NetworkConditions};
use crate::resource_usage::{ProcessUsage, UsageSample};
use crate::slow_disk::SlowDisks;
use crate::tcp::TcpProxy;
use crate::{client, udp};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_core::types::Rng;
use zabkeeper_core::zab::Status;

/// Index of the node with a small disk.
pub(crate) const SMALL_DISK_NODE: usize = NODE_COUNT - 1;
const SMALL_DISK_MOUNT_OPTIONS: &str = "size=96m";
/// Index of the node with low limits for open files and memory.
const RLIMITED_NODE: usize = 0;
const PRLIMIT_ARGS: [&str; 2] = ["--nofile=256:256", "--data=1500000000:1500000000"];

/// Ensemble of real daemons.
pub(crate) struct Ensemble {
    binary: PathBuf,
    dir: PathBuf,
    base_port: u16,
    nodes: [Option<Child>; NODE_COUNT],
    is_paused: [bool; NODE_COUNT],
    is_small_disk_mounted: bool,
    slow_disks: Option<SlowDisks>,
    has_prlimit: bool,
    /// Network conditions that the proxies simulate, such as delays and lost datagrams.
    pub(crate) network: Arc<NetworkConditions>,
}

impl Ensemble {
    /// Starts the proxies, but no nodes. All files are created below `dir`.
    pub(crate) fn new(binary: &Path, dir: &Path, rng: &Rng) -> Result<Self, String> {
        let network = Arc::new(NetworkConditions::default());
        let base_port = bind_proxies(&network, rng)?;
        let dir = dir.to_path_buf();
        let binary = binary.to_path_buf();
        let nodes = [const { None }; NODE_COUNT];
        let slow_disks = SlowDisks::new(&dir);
        let has_prlimit = Command::new("prlimit").arg("--version").output().is_ok();
        if !has_prlimit {
            println!("without limits of descriptors and memory: prlimit cannot be run");
        }
        let is_paused = [false; NODE_COUNT];
        let is_small_disk_mounted = false;
        let mut ensemble = Self {
            binary,
            dir,
            base_port,
            nodes,
            is_paused,
            is_small_disk_mounted,
            slow_disks,
            has_prlimit,
            network,
        };
        for node in 0..NODE_COUNT {
            fs::create_dir_all(ensemble.disk_dir(node)).map_err(|error| error.to_string())?;
        }
        ensemble.mount_small_disk();
        Ok(ensemble)
    }

    fn mount_small_disk(&mut self) {
        let mount_point = self.disk_dir(SMALL_DISK_NODE);
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", SMALL_DISK_MOUNT_OPTIONS, "tmpfs"]).arg(mount_point);
        match mount.output() {
            Ok(output) if output.status.success() => self.is_small_disk_mounted = true,
            Ok(output) => {
                let reason = String::from_utf8_lossy(&output.stderr).trim().to_string();
                println!("without full disks: no small one can be mounted ({reason})");
            }
            Err(error) => println!("without full disks: mount cannot be run ({error})"),
        }
    }

    /// True if the node [`SMALL_DISK_NODE`] has a small disk of its own, which can be filled.
    pub(crate) fn has_small_disk(&self) -> bool {
        self.is_small_disk_mounted
    }

    /// Fills the small disk completely.
    pub(crate) fn fill_disk(&self) -> io::Result<()> {
        let mut ballast = File::create(self.disk_filler_path())?;
        let zeros = vec![0; 64 << 10];
        loop {
            match ballast.write_all(&zeros) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    /// True if the disks of the nodes can be slowed down on this machine.
    pub(crate) fn has_slow_disks(&self) -> bool {
        self.slow_disks.is_some()
    }

    /// Delays each flush of a node by `delay`, until the delay is changed.
    pub(crate) fn set_flush_delay(&self, node: usize, delay: Duration) -> io::Result<()> {
        self.slow_disks.as_ref().map_or(Ok(()), |slow_disks| slow_disks.set_delay(node, delay))
    }

    /// Returns the delay that is added to each flush on the slowest disk.
    pub(crate) fn max_flush_delay(&self) -> Duration {
        self.slow_disks.as_ref().map_or(Duration::ZERO, SlowDisks::max_delay)
    }

    /// Ends the slowdown of all disks.
    pub(crate) fn clear_flush_delays(&self) {
        if let Some(slow_disks) = &self.slow_disks {
            slow_disks.clear_delays();
        }
    }

    /// Starts misbehaving clients that connect to a node directly, without a proxy.
    pub(crate) fn start_flood(&self, node: usize, kind: flood::FloodKind, clients: usize) -> Flood {
        Flood::start(private_addr(node, self.base_port + 2), kind, clients)
    }

    /// Returns the number of open file descriptors and the memory usage of each daemon.
    pub(crate) fn sample_usage(&self, at: Duration) -> UsageSample {
        let usage_of = |slot: &Option<Child>| ProcessUsage::of_process(slot.as_ref()?.id());
        UsageSample { elapsed: at, usage: std::array::from_fn(|node| usage_of(&self.nodes[node])) }
    }

    /// Returns a hash of the process ids and the link conditions, or `None` if no quorum can serve
    /// clients. The hash changes when a node restarts or a connection breaks. A quorum consists of
    /// two running nodes with good links to each other and to the clients.
    pub(crate) fn serving_quorum_hash(&self) -> Option<u64> {
        let is_up = |node: usize| self.nodes[node].is_some() && !self.is_paused[node];
        let is_link_usable = |from: usize, to: usize| {
            let link = self.network.link(from, to);
            link.is_open
                && link.loss_ppm <= 300_000
                && link.max_delay_micros <= 100_000
                && link.bytes_per_second == 0
        };
        let is_linked = |a: usize, b: usize| is_link_usable(a, b) && is_link_usable(b, a);
        let mut quorum_bits = 0;
        for (bit, (a, b)) in [(0, 1), (0, 2), (1, 2)].into_iter().enumerate() {
            let reaches_clients =
                is_linked(a, CLIENT_ENDPOINT_INDEX) && is_linked(b, CLIENT_ENDPOINT_INDEX);
            quorum_bits |=
                u64::from(is_up(a) && is_up(b) && is_linked(a, b) && reaches_clients) << bit;
        }
        let cuts = |node: usize| self.network.link(node, (node + 1) % NODE_COUNT).disconnect_count;
        let pids = self.nodes.iter().flatten().map(|child| u64::from(child.id()));
        let fingerprint = pids
            .chain((0..NODE_COUNT).map(cuts))
            .fold(quorum_bits, |sum, next| sum.wrapping_mul(1_000_003).wrapping_add(next));
        (quorum_bits != 0).then_some(fingerprint)
    }

    /// Frees the space on the small disk.
    pub(crate) fn free_disk(&self) {
        let _ = fs::remove_file(self.disk_filler_path());
    }

    /// True while the small disk is full.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.disk_filler_path().exists()
    }

    fn disk_filler_path(&self) -> PathBuf {
        self.disk_dir(SMALL_DISK_NODE).join("ballast")
    }

    /// Starts a node with its existing data, unless it is already running.
    pub(crate) fn start(&mut self, node: usize) -> io::Result<()> {
        if self.nodes[node].is_some() {
            return Ok(());
        }
        let config = self.dir.join(format!("n{}.json", node + 1));
        fs::write(&config, self.config(node).to_string())?;
        let log = File::options().append(true).create(true).open(self.log_path(node))?;
        let mut command = if node == RLIMITED_NODE && self.has_prlimit {
            let mut command = Command::new("prlimit");
            command.args(PRLIMIT_ARGS).arg(&self.binary);
            command
        } else {
            Command::new(&self.binary)
        };
        if let Some(slow_disks) = &self.slow_disks {
            slow_disks.configure_command(node, &mut command);
        }
        let child = command
            .args(["server", "--watch-stdin", "--log", "info", "--config"])
            .arg(config)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()?;
        self.nodes[node] = Some(child);
        self.is_paused[node] = false;
        Ok(())
    }

    /// Kills a node with SIGKILL, and waits until the process has ended.
    pub(crate) fn kill(&mut self, node: usize) {
        if let Some(mut child) = self.nodes[node].take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        self.is_paused[node] = false;
    }

    /// Pauses a node with SIGSTOP.
    pub(crate) fn pause(&mut self, node: usize) {
        self.is_paused[node] = self.signal(node, "STOP");
    }

    /// Resumes a node with SIGCONT.
    pub(crate) fn resume(&mut self, node: usize) {
        if self.is_paused[node] {
            self.signal(node, "CONT");
            self.is_paused[node] = false;
        }
    }

    fn signal(&self, node: usize, name: &str) -> bool {
        let Some(child) = &self.nodes[node] else { return false };
        let pid = child.id().to_string();
        Command::new("kill").args(["-s", name, &pid]).status().is_ok_and(|status| status.success())
    }

    /// True if the node has a process, even if that process is paused.
    pub(crate) fn is_running(&self, node: usize) -> bool {
        self.nodes[node].is_some()
    }

    /// Returns a node whose process has ended by itself since the previous call, with the exit
    /// status.
    pub(crate) fn take_exited_node(&mut self) -> Option<(usize, ExitStatus)> {
        for (node, slot) in self.nodes.iter_mut().enumerate() {
            if let Some(child) = slot
                && let Ok(Some(status)) = child.try_wait()
            {
                *slot = None;
                return Some((node, status));
            }
        }
        None
    }

    /// Requests the status of a node directly, without a proxy.
    pub(crate) fn status(&self, node: usize) -> Option<Status> {
        if self.is_paused[node] || self.nodes[node].is_none() {
            return None;
        }
        client::fetch_status(private_addr(node, self.base_port + 2), Duration::from_millis(500))
    }

    /// Returns the addresses at which clients reach the nodes.
    pub(crate) fn endpoints(&self) -> Vec<SocketAddr> {
        (0..NODE_COUNT).map(|node| public_addr(node, self.base_port + 2)).collect()
    }

    /// Returns the log file of a node.
    pub(crate) fn log_path(&self, node: usize) -> PathBuf {
        self.dir.join(format!("n{}.log", node + 1))
    }

    /// Copies the data of all nodes. The caller must have stopped them.
    pub(crate) fn save_disks(&self) -> io::Result<()> {
        (0..NODE_COUNT).try_for_each(|node| copy_dir(&self.data_dir(node), &self.backup_dir(node)))
    }

    /// Replaces the data of all nodes with the copies that [`Self::save_disks`] made.
    pub(crate) fn restore_disks(&self) -> io::Result<()> {
        for node in 0..NODE_COUNT {
            fs::remove_dir_all(self.data_dir(node))?;
            copy_dir(&self.backup_dir(node), &self.data_dir(node))?;
        }
        Ok(())
    }

    /// Directory that contains the data directory of a node. For the node [`SMALL_DISK_NODE`], it
    /// is the mount point of the small disk.
    fn disk_dir(&self, node: usize) -> PathBuf {
        self.dir.join(format!("n{}", node + 1))
    }

    fn data_dir(&self, node: usize) -> PathBuf {
        self.disk_dir(node).join("data")
    }

    fn backup_dir(&self, node: usize) -> PathBuf {
        self.dir.join(format!("n{}.copy", node + 1))
    }

    fn config(&self, node: usize) -> Value {
        let entry = |node: usize| {
            json!({
                "ElectionAddr": public_addr(node, self.base_port).to_string(),
                "MessageAddr": public_addr(node, self.base_port + 1).to_string(),
                "RequestAddr": public_addr(node, self.base_port + 2).to_string(),
            })
        };
        let mut host = entry(node);
        host["ListenIp"] = json!(private_addr(node, 0).ip().to_string());
        json!({
            "Host": host,
            "Peer": (0..NODE_COUNT).filter(|other| *other != node).map(entry).collect::<Vec<_>>(),
            "DataDir": self.data_dir(node),
            // A short log causes frequent checkpoints, pruning and snapshots.
            "Limits": {"RetainBytes": 256 << 10, "RetainEntries": 1000},
        })
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        (0..NODE_COUNT).for_each(|node| self.kill(node));
        self.network.stop_proxies();
        if self.is_small_disk_mounted {
            let _ = Command::new("umount").arg(self.disk_dir(SMALL_DISK_NODE)).status();
        }
    }
}

fn public_addr(node: usize, port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 1, node as u8 + 1)), port)
}

fn private_addr(node: usize, port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 2, node as u8 + 1)), port)
}

/// Binds three consecutive ports that are free on all addresses, and starts the proxies. The ports
/// are below the range that the system uses for outgoing connections. Returns the first port.
fn bind_proxies(network: &Arc<NetworkConditions>, rng: &Rng) -> Result<u16, String> {
    let first = 10_000 + (std::process::id() % 6000) as u16 * 3;
    let mut reason = String::new();
    for port in (first..first + 300).step_by(3) {
        match try_start_proxies(port, network, rng) {
            Ok(()) => return Ok(port),
            Err(error) => reason = error.to_string(),
        }
    }
    Err(format!(
        "no free ports at 127.0.1.1-3 and 127.0.2.1-3 ({reason}); all of 127.0.0.0/8 must be \
         loopback, as it is on Linux"
    ))
}

fn try_start_proxies(port: u16, network: &Arc<NetworkConditions>, rng: &Rng) -> io::Result<()> {
    let [n1, n2, n3] = [0, 1, 2];
    for node in [n1, n2, n3] {
        UdpSocket::bind(private_addr(node, port))?;
        TcpListener::bind(private_addr(node, port + 1))?;
        TcpListener::bind(private_addr(node, port + 2))?;
    }
    let udp = |node| UdpSocket::bind(public_addr(node, port));
    let vote_sockets = [udp(n1)?, udp(n2)?, udp(n3)?];
    let mut proxies = Vec::new();
    for node in [n1, n2, n3] {
        for (offset, is_peer_port) in [(1, true), (2, false)] {
            let listener = TcpListener::bind(public_addr(node, port + offset))?;
            let node_addr = private_addr(node, port + offset);
            proxies.push(TcpProxy { listener, node, node_addr, is_peer_port });
        }
    }
    udp::start_proxy(
        vote_sockets,
        [n1, n2, n3].map(|node| private_addr(node, port)),
        network,
        rng.split(0),
    )?;
    for (label, proxy) in (1..).zip(proxies) {
        proxy.start(network, rng.split(label))?;
    }
    Ok(())
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
