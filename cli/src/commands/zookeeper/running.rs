//! What a running ZooKeeper reveals: its process in `/proc`, and its answer to `srvr`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, mem};
use zabkeeper_zookeeper::zoo_cfg::{JavaFlags, Location};

const SRVR_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_SRVR_BYTES: u64 = 16 << 10;
/// The state of a listening socket in `/proc/net/tcp`.
const TCP_LISTEN: &str = "0A";
/// The options of Java whose value is the next argument.
const OPTIONS_WITH_VALUE: [&str; 13] = [
    "-cp",
    "-classpath",
    "--class-path",
    "-p",
    "--module-path",
    "--upgrade-module-path",
    "--add-modules",
    "--limit-modules",
    "--add-exports",
    "--add-opens",
    "--add-reads",
    "--patch-module",
    "--enable-native-access",
];

/// A Java process.
pub(super) struct Process {
    pub(super) pid: u32,
    arguments: Vec<String>,
}

impl Process {
    /// The only one that listens on this address, in the network of this process.
    pub(super) fn listening_on(addr: &str) -> Option<Self> {
        let sockets = sockets_on(addr);
        let mut found = Self::all().filter(|process| !process.ports_among(&sockets).is_empty());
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

    /// The flags in the order in which Java applies them.
    pub(super) fn flags(&self) -> JavaFlags {
        let source = format!("process {}", self.pid);
        let mut flags = JavaFlags::default();
        let environment = read_strings(self.pid, "environ").unwrap_or_else(|error| {
            let text = format!("its environment cannot be read ({error})");
            flags.add_doubt(Location::file(&source).diagnostic(text));
            Vec::new()
        });
        let add_variable = |flags: &mut JavaFlags, name: &str| {
            let value = environment.iter().find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
            for option in split_options(value.unwrap_or_default()) {
                flags.add_argument(&source, &option);
            }
        };
        add_variable(&mut flags, "JAVA_TOOL_OPTIONS");
        if !self.is_java_8() {
            add_variable(&mut flags, "JDK_JAVA_OPTIONS");
        }
        for option in options_of_java(&self.arguments) {
            flags.add_argument(&source, option);
        }
        add_variable(&mut flags, "_JAVA_OPTIONS");
        if let Ok(dir) = self.working_dir() {
            flags.resolve_paths(&dir);
        }
        flags
    }

    /// Later releases have no `rt.jar`.
    fn is_java_8(&self) -> bool {
        self.descriptors().any(|target| target.ends_with("lib/rt.jar"))
    }

    /// Empty if the process belongs to another user.
    pub(super) fn listening_ports(&self) -> BTreeSet<u16> {
        self.ports_among(&listening_sockets(&self.pid.to_string()))
    }

    fn ports_among(&self, listeners: &BTreeMap<PathBuf, SocketAddr>) -> BTreeSet<u16> {
        self.descriptors().filter_map(|target| Some(listeners.get(&target)?.port())).collect()
    }

    fn descriptors(&self) -> impl Iterator<Item = PathBuf> {
        let links = fs::read_dir(proc_path(self.pid, "fd")).into_iter().flatten().flatten();
        links.filter_map(|link| fs::read_link(link.path()).ok())
    }
}

/// The arguments before the main class or jar. The later ones are those of the program.
fn options_of_java(arguments: &[String]) -> Vec<&str> {
    let mut options = Vec::new();
    let mut arguments = arguments.iter().skip(1).map(String::as_str);
    while let Some(option) = arguments.next().filter(|word| word.starts_with(['-', '@'])) {
        options.push(option);
        if OPTIONS_WITH_VALUE.contains(&option) {
            options.extend(arguments.next().filter(|value| value.starts_with('@')));
        }
    }
    options
}

/// Splits one of Java's own variables, in which quotes protect spaces.
fn split_options(text: &str) -> Vec<String> {
    let (mut options, mut option, mut quote) = (Vec::new(), String::new(), None);
    for character in text.chars() {
        match (character, quote) {
            ('"' | '\'', None) => quote = Some(character),
            _ if quote == Some(character) => quote = None,
            (_, None) if character.is_ascii_whitespace() => options.push(mem::take(&mut option)),
            _ => option.push(character),
        }
    }
    options.push(option);
    options
}

/// True if any process listens on this address, even one that this user cannot examine.
pub(super) fn has_listener(addr: &str) -> bool {
    !sockets_on(addr).is_empty()
}

fn sockets_on(addr: &str) -> BTreeMap<PathBuf, SocketAddr> {
    let wanted: Vec<_> = addr.to_socket_addrs().into_iter().flatten().collect();
    let overlaps = |a: &SocketAddr, b: &SocketAddr| {
        let ips = [a.ip().to_canonical(), b.ip().to_canonical()];
        a.port() == b.port() && (ips[0] == ips[1] || ips.iter().any(IpAddr::is_unspecified))
    };
    let mut sockets = listening_sockets("self");
    sockets.retain(|_, local| wanted.iter().any(|addr| overlaps(addr, local)));
    sockets
}

fn proc_path(pid: u32, name: &str) -> PathBuf {
    format!("/proc/{pid}/{name}").into()
}

fn read_strings(pid: u32, name: &str) -> io::Result<Vec<String>> {
    let bytes = fs::read(proc_path(pid, name))?;
    Ok(String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect())
}

/// The address of each listening socket, by the target of its link in `/proc/PID/fd`.
fn listening_sockets(process: &str) -> BTreeMap<PathBuf, SocketAddr> {
    let tables = ["tcp", "tcp6"].map(|it| fs::read_to_string(format!("/proc/{process}/net/{it}")));
    let parse = |line: &str| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let [_, local, _, TCP_LISTEN, _, _, _, _, _, inode, ..] = fields[..] else { return None };
        Some((format!("socket:[{inode}]").into(), parse_socket_addr(local)?))
    };
    tables.iter().flatten().flat_map(|table| table.lines()).filter_map(parse).collect()
}

/// The kernel prints an IP address as words of 32 bits, in the byte order of the machine.
fn parse_socket_addr(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(bytes) => IpAddr::from(bytes),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

/// The figures of a server that serves.
pub(super) struct Srvr {
    pub(super) zxid: i64,
    pub(super) znodes: u64,
    pub(super) connections: u64,
    /// True since ZooKeeper 3.8.4 and 3.9.2.
    pub(super) checks_acl_of_exists: bool,
}

fn request_word(addr: &str, word: &str) -> io::Result<String> {
    let mut target: SocketAddr = addr.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
    if target.ip().is_unspecified() {
        target.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let mut socket = TcpStream::connect_timeout(&target, SRVR_TIMEOUT)?;
    socket.set_read_timeout(Some(SRVR_TIMEOUT))?;
    socket.write_all(word.as_bytes())?;
    let mut text = String::new();
    socket.take(MAX_SRVR_BYTES).read_to_string(&mut text)?;
    Ok(text)
}

/// `None` unless the server's whitelist has `mntr`.
pub(super) fn request_watch_count(addr: &str) -> Option<usize> {
    let text = request_word(addr, "mntr").ok()?;
    text.lines().find_map(|line| line.strip_prefix("zk_watch_count"))?.trim().parse().ok()
}

impl Srvr {
    /// `addr` is the address on which the server listens.
    pub(super) fn request(addr: &str) -> io::Result<Self> {
        let text = request_word(addr, "srvr")?;
        Self::parse(&text).ok_or_else(|| io::Error::other("the server does not serve"))
    }

    fn parse(text: &str) -> Option<Self> {
        let field = |name| text.lines().find_map(|line| line.strip_prefix(name));
        let numbers = field("Zookeeper version: ").unwrap_or_default().split(['.', '-', ',']);
        let version: Vec<u32> = numbers.take(3).map_while(|number| number.parse().ok()).collect();
        Some(Self {
            checks_acl_of_exists: (vec![3, 8, 4]..vec![3, 9]).contains(&version)
                || version >= vec![3, 9, 2],
            zxid: i64::from_str_radix(field("Zxid: 0x")?, 16).ok()?,
            znodes: field("Node count: ")?.parse().ok()?,
            connections: field("Connections: ")?.parse().ok()?,
        })
    }
}
