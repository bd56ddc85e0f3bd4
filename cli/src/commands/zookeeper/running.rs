//! What a running ZooKeeper reveals: its process in `/proc`, and its answer to `srvr`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zabkeeper_zookeeper::zoo_cfg::JavaFlags;

const SRVR_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_SRVR_BYTES: u64 = 16 << 10;
/// The state of a listening socket in `/proc/net/tcp`.
const TCP_LISTEN: &str = "0A";

/// A Java process.
pub(super) struct Process {
    pub(super) pid: u32,
    arguments: Vec<String>,
}

impl Process {
    /// The server that runs with this file.
    pub(super) fn with_config(zoo_cfg: &Path) -> Option<Self> {
        let is_main_class = |it: &String| it.starts_with("org.apache.") && it.contains("zookeeper");
        Self::all().find(|process| {
            let mut after_class = process.arguments.iter().skip_while(|it| !is_main_class(it));
            // Another user's process hides its directories, but not its arguments.
            after_class.any(|it| {
                process.is_same_file(Path::new(it), zoo_cfg).unwrap_or(zoo_cfg == Path::new(it))
            })
        })
    }

    /// The only one that listens on this port, in the network of this process.
    pub(super) fn on_port(port: u16) -> Option<Self> {
        let listeners = listening_sockets("self");
        let mut found = Self::all().filter(|it| it.ports_among(&listeners).contains(&port));
        found.next().filter(|_| found.next().is_none())
    }

    fn all() -> impl Iterator<Item = Self> {
        fs::read_dir("/proc").into_iter().flatten().filter_map(|entry| {
            let pid = entry.ok()?.file_name().to_str()?.parse().ok()?;
            let arguments = read_strings(pid, "cmdline").ok()?;
            Path::new(arguments.first()?).ends_with("java").then_some(Self { pid, arguments })
        })
    }

    /// The path at which this process finds what the other one calls `path`.
    fn translate(&self, path: &Path) -> PathBuf {
        match path.strip_prefix("/") {
            Ok(below_root) => proc_path(self.pid, "root").join(below_root),
            Err(_) => proc_path(self.pid, "cwd").join(path),
        }
    }

    /// `None` if the process's `path` cannot be examined.
    pub(super) fn is_same_file(&self, path: &Path, own_path: &Path) -> Option<bool> {
        let identify = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
        Some(Some(identify(&self.translate(path))?) == identify(own_path))
    }

    pub(super) fn working_dir(&self) -> io::Result<PathBuf> {
        fs::read_link(proc_path(self.pid, "cwd"))
    }

    /// The flags in the order in which Java applies them. The error says which may be missing.
    pub(super) fn flags(&self) -> (JavaFlags, Option<io::Error>) {
        let (environment, mut error) = match read_strings(self.pid, "environ") {
            Ok(environment) => (environment, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        let variable = |name: &str| {
            let value = environment.iter().find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
            value.unwrap_or_default()
        };
        let source = format!("process {}", self.pid);
        let mut flags = JavaFlags::default();
        flags.add(&source, variable("JAVA_TOOL_OPTIONS"));
        flags.add(&source, variable("JDK_JAVA_OPTIONS"));
        for argument in &self.arguments {
            match argument.strip_prefix('@').map(|it| fs::read(self.translate(Path::new(it)))) {
                Some(Ok(file)) => flags.add(&source, &String::from_utf8_lossy(&file)),
                Some(Err(cause)) => error = Some(cause),
                None => flags.add_argument(&source, argument),
            }
        }
        flags.add(&source, variable("_JAVA_OPTIONS"));
        if let Ok(dir) = self.working_dir() {
            flags.resolve_paths(&dir);
        }
        (flags, error)
    }

    /// Empty if the process belongs to another user.
    pub(super) fn listening_ports(&self) -> BTreeSet<u16> {
        self.ports_among(&listening_sockets(&self.pid.to_string()))
    }

    fn ports_among(&self, listeners: &BTreeMap<PathBuf, u16>) -> BTreeSet<u16> {
        let descriptors = fs::read_dir(proc_path(self.pid, "fd")).into_iter().flatten().flatten();
        descriptors
            .filter_map(|it| listeners.get(&fs::read_link(it.path()).ok()?).copied())
            .collect()
    }
}

fn proc_path(pid: u32, name: &str) -> PathBuf {
    format!("/proc/{pid}/{name}").into()
}

fn read_strings(pid: u32, name: &str) -> io::Result<Vec<String>> {
    let bytes = fs::read(proc_path(pid, name))?;
    Ok(String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect())
}

/// The port of each listening socket, by the target of its link in `/proc/PID/fd`.
fn listening_sockets(process: &str) -> BTreeMap<PathBuf, u16> {
    let tables = ["tcp", "tcp6"].map(|it| fs::read_to_string(format!("/proc/{process}/net/{it}")));
    let parse = |line: &str| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let [_, local, _, TCP_LISTEN, _, _, _, _, _, inode, ..] = fields[..] else { return None };
        let port = u16::from_str_radix(local.rsplit(':').next()?, 16).ok()?;
        Some((format!("socket:[{inode}]").into(), port))
    };
    tables.iter().flatten().flat_map(|table| table.lines()).filter_map(parse).collect()
}

/// The figures of a server that serves.
pub(super) struct Srvr {
    pub(super) zxid: i64,
    pub(super) znodes: u64,
    pub(super) connections: u64,
}

impl Srvr {
    /// `addr` is the address on which the server listens.
    pub(super) fn request(addr: &str) -> io::Result<Self> {
        let mut target: SocketAddr =
            addr.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
        if target.ip().is_unspecified() {
            target.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        let mut socket = TcpStream::connect_timeout(&target, SRVR_TIMEOUT)?;
        socket.set_read_timeout(Some(SRVR_TIMEOUT))?;
        socket.write_all(b"srvr")?;
        let mut text = String::new();
        socket.take(MAX_SRVR_BYTES).read_to_string(&mut text)?;
        Self::parse(&text).ok_or_else(|| io::Error::other("the server does not serve"))
    }

    fn parse(text: &str) -> Option<Self> {
        let field = |name| text.lines().find_map(|line| line.strip_prefix(name));
        Some(Self {
            zxid: i64::from_str_radix(field("Zxid: 0x")?, 16).ok()?,
            znodes: field("Node count: ")?.parse().ok()?,
            connections: field("Connections: ")?.parse().ok()?,
        })
    }
}
