//! `zookeeper check`: finds everything that would prevent a takeover, and changes nothing.

use super::check_error::CheckError;
use super::comparison;
use super::convert::local::{LocalFiles, OUTDATED_COPIES};
use super::convert::memory::MemoryBudget;
use super::running::{Process, Srvr, has_listener, request_watch_count};
use crate::commands::server::check::check_options;
use crate::commands::server::config::ACLS_ARE_OFF;
use crate::config::drop_in::{ReplacedServer, Translation, read_client_addr};
use crate::config::flags::{ASK_FOR_FLAGS, has_stated_flags};
use crate::config::server_config::is_zoo_cfg;
use crate::duration;
use crate::exit::{Failure, OTHER_FAILURE, ignore_broken_pipe};
use crate::output::{self, OutputFormat, escape_controls, pluralize};
use clap::Args;
use serde::Serialize;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::ConnId;
use zabkeeper_server::ClientLimits;
use zabkeeper_server::settings::{Settings, SettingsOverrides};
use zabkeeper_server::takeover::{
    DataSize, ServerList, StoredData, ZooKeeperFiles, check_room, check_servers, has_finished_data,
};
use zabkeeper_tree::store::Store;
use zabkeeper_zookeeper::zoo_cfg::JavaFlags;

/// A file that ZooKeeper is writing can look damaged.
const MAX_READ_ATTEMPTS: usize = 5;
/// The node also writes the converted data, loads it again, and sends it to the other servers.
const STOP_PER_CONVERSION_TIME: u32 = 3;
/// For the agreement among the nodes, and the clients' pauses between their attempts.
const MIN_STOP: Duration = Duration::from_secs(2);
/// A whole snapshot would need memory beyond the budget of the conversion.
const SNAPSHOT_PART_BYTES: usize = 64 << 10;

/// The arguments of `zookeeper check`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example, on all machines at about the same time, while ZooKeeper runs:
  zabkeeper zookeeper check /etc/zookeeper/conf/zoo.cfg

Run it as ZooKeeper's user. It reads the flags and directories of the process at the client port, and
prints the SERVER_JVMFLAGS that the node needs. It converts the data in memory, and needs about 400
bytes for each small znode. If that may take more than half of the free memory, it skips the
conversion, and says so.

Exit codes: 0 no obstacle   1 obstacles   2 wrong command line")]
pub(super) struct CheckArgs {
    /// ZooKeeper's configuration file
    #[arg(value_name = "ZOO_CFG")]
    file: PathBuf,
    /// How long to wait for the checks on the other machines
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = duration::parse_timeout)]
    wait: Duration,
    /// The format of the result
    #[arg(long, short, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

/// The fields are those of the JSON output.
#[derive(Default, Serialize)]
struct CheckReport {
    obstacles: Vec<String>,
    remarks: Vec<String>,
    /// The process of ZooKeeper, unless it was not found.
    pid: Option<u32>,
    /// `None` unless all flags of that process are known.
    server_jvmflags: Option<String>,
    data: Option<String>,
    /// True if the data was not converted, because that might have taken ZooKeeper's memory.
    conversion_skipped: bool,
    expected_stop_ms: Option<u128>,
    shortest_session_ms: Option<u128>,
    /// What each server receives from the one that converts the data. `None` for a single server.
    copy_bytes: Option<usize>,
    #[serde(skip)]
    unreadable: Option<String>,
}

pub(super) fn run(args: &CheckArgs) -> Result<(), Failure> {
    // The warnings name the addresses of refused servers.
    let mut logger = env_logger::Builder::new();
    let _ = logger.filter_level(log::LevelFilter::Warn).format_target(false).try_init();
    let client_addr = read_client_addr(&args.file);
    let process = client_addr.as_deref().and_then(Process::listening_on);
    let flags = process.as_ref().map(Process::flags);
    let Translation { node, errors, takeover_errors, remarks } =
        Translation::of(&args.file, &SettingsOverrides::default(), flags.as_ref());
    let complete_flags = flags.as_ref().filter(|flags| flags.doubt().is_none());
    let (advice, remarks): (Vec<_>, Vec<_>) = remarks.iter().partition(|remark| remark.is_advice());
    let mut report = CheckReport {
        obstacles: [errors, takeover_errors].concat(),
        remarks: remarks.iter().map(ToString::to_string).collect(),
        pid: process.as_ref().map(|process| process.pid),
        server_jvmflags: complete_flags.map(JavaFlags::to_variable),
        ..CheckReport::default()
    };
    if let Some(doubt) = flags.as_ref().and_then(JavaFlags::doubt) {
        report.add_doubt_about_flags(&doubt.to_string());
    }
    if process.is_none() {
        // A firewall can forward the port into a container, without a listener in this network.
        match client_addr.filter(|addr| has_listener(addr) || Srvr::request(addr).is_ok()) {
            Some(addr) => report.add_doubt_about_flags(&format!(
                "the process at {addr} is not a Java process that this user can examine in /proc, so \
                 its flags and directories were not compared. Run this with ZooKeeper's user, group \
                 and process namespace"
            )),
            None => report.remarks.push(
                "no running ZooKeeper was found at the client port, so its flags and directories were \
                 not compared; run this beside it, in a container with its network and process \
                 namespaces"
                    .to_owned(),
            ),
        }
    }
    if let Some((settings, server)) = &node {
        if !is_zoo_cfg(&args.file) {
            let text = "`server --config` needs a file named *.cfg, *.conf or *.properties";
            report.obstacles.push(text.to_owned());
        }
        if let Some(process) = &process {
            report.obstacles.extend(comparison::compare_dirs(process, server));
            report.remarks.extend(comparison::compare_ports(process, settings, server));
        }
        report.remarks.extend(comparison::unit_remarks(server));
        report.remarks.extend(comparison::temporary_dir_remark(&server.layout.data_dir));
        if settings.zookeeper().is_some_and(|port| port.skips_acls()) {
            report.remarks.push(ACLS_ARE_OFF.to_owned());
        }
        report.check_node(settings, server, args.wait);
    }
    report.remarks.extend(advice.iter().map(ToString::to_string));
    report.remarks.push(OUTDATED_COPIES.to_owned());
    ignore_broken_pipe(report.print(args.output).map_err(Failure::from))?;
    if report.obstacles.is_empty() { Ok(()) } else { Err(Failure::new(OTHER_FAILURE, "")) }
}

impl CheckReport {
    fn add_doubt_about_flags(&mut self, reason: &str) {
        if has_stated_flags() {
            self.remarks.push(format!("{reason}; SERVER_JVMFLAGS was not verified"));
        } else {
            self.obstacles.push(format!("{reason}; to go on, {ASK_FOR_FLAGS}"));
        }
    }

    fn check_node(&mut self, settings: &Settings, server: &ReplacedServer, wait: Duration) {
        match check_options(settings, settings.admin(), Some(server)) {
            Ok(findings) => {
                self.remarks.extend(findings.warnings);
                self.obstacles.extend(findings.listener_problems);
                let dir = settings.node().data_dir.display();
                self.obstacles
                    .extend(findings.data_dir.err().map(|state| format!("{dir} is {state}")));
            }
            Err(error) => self.obstacles.push(error),
        }
        let listener = settings.zookeeper().and_then(|port| port.tls.as_ref());
        if let Some(Ok(certificate)) = listener.map(|listener| listener.check(settings.tls())) {
            self.obstacles.extend_from_slice(certificate.lockout_obstacles());
            self.remarks.extend_from_slice(certificate.lockout_remarks());
        }
        self.obstacles.extend(server.layout.check_data_dir_is_visible().err());
        let srvr = self.request_srvr(settings);
        let mut files = LocalFiles::of(server, settings);
        let mut result = self.check_files(&mut files, settings, server);
        for _ in 1..MAX_READ_ATTEMPTS {
            if result.is_err() && files.check_unchanged().is_err() {
                result = self.check_files(&mut files, settings, server);
            }
        }
        let data = result.map_err(|error| self.obstacles.push(error.to_string())).ok();
        let is_unchanged = srvr.as_ref().is_some_and(|srvr| srvr.checks_acl_of_exists)
            || settings.zookeeper().is_some_and(|port| port.skips_acls());
        if let Some(znodes) = self.unreadable.as_ref().filter(|_| !is_unchanged) {
            self.remarks.push(format!(
                "not everybody may read {znodes}. As since ZooKeeper 3.8.4 and 3.9.2, exists and \
                 watch events need READ. Older versions of Curator call exists on all parents of \
                 a lock, so grant READ on these to the clients that work below them"
            ));
        }
        if let Some((srvr, data)) = srvr.zip(data) {
            let later_scans = comparison::retries().filter_map(|()| files.scan().ok());
            let scans = std::iter::once(data).chain(later_scans);
            self.obstacles.extend(comparison::compare_position(
                &srvr,
                scans,
                &server.layout.data_dir,
            ));
        }
        if server.servers.lines.len() > 1 {
            let text = format!("waiting up to {wait:?} for the checks on the other servers");
            output::print_stderr(format_args!("zabkeeper: {text}"));
        }
        match check_servers(settings, &server.servers, data, wait) {
            Ok(obstacles) => self.obstacles.extend(obstacles),
            Err(error) => self.obstacles.push(CheckError::Start(error).to_string()),
        }
    }

    fn request_srvr(&mut self, settings: &Settings) -> Option<Srvr> {
        let addr = settings.zookeeper().and_then(|port| port.addr.as_deref());
        let result = addr.map_or(Err(io::Error::other("it has only a TLS port")), Srvr::request);
        let srvr = result.map_err(|error| {
            let text = "so the files were not compared with the data that it serves";
            self.remarks.push(format!("ZooKeeper does not answer srvr ({error}), {text}"));
        });
        let srvr = srvr.ok()?;
        // The node's service may get more descriptors than this command has.
        let limit = ClientLimits::of(settings).connections.max(settings.node().net.clients) as u64;
        if srvr.connections > limit {
            self.obstacles.push(format!(
                "ZooKeeper has {} connections, but the node accepts {limit}; raise Limits.Clients",
                srvr.connections
            ));
        }
        let ClientLimits { watches: limit, lacks_memory, .. } = ClientLimits::of(settings);
        let remedy = if lacks_memory {
            "give it more memory"
        } else {
            "remove ZooKeeper.WatchBytes from the file that zabkeeper.settings names"
        };
        if let Some(count) = addr.and_then(request_watch_count).filter(|count| *count > limit) {
            self.remarks.push(format!(
                "ZooKeeper has {count} watches, but the node holds only {limit} with paths of 100 \
                 bytes, and disconnects clients beyond that; {remedy}"
            ));
        }
        Some(srvr)
    }

    fn check_files(
        &mut self,
        files: &mut LocalFiles,
        settings: &Settings,
        server: &ReplacedServer,
    ) -> Result<StoredData, CheckError> {
        let dir = &settings.node().data_dir;
        if files.has_fence()? {
            return Err(CheckError::AlreadyTakenOver);
        }
        if has_finished_data(dir) {
            return Err(CheckError::EarlierData(dir.clone()));
        }
        let started_at = Instant::now();
        let data = files.scan()?;
        if !matches!(data, StoredData::Complete(_)) {
            self.check_empty_start(files, server);
            return Ok(data);
        }
        let budget = MemoryBudget::beside_server();
        let Some(mut conversion) = files.read_tree_within(&budget)? else {
            self.conversion_skipped = true;
            self.remarks.push(format!(
                "the conversion was skipped, because it may need more than half of the {} MiB of free \
                 memory. So it was not verified that the files are intact, that all znodes and ACLs \
                 carry over, that they fit into the node's memory and disk, and how long the stop \
                 takes. Run this check with more memory, or try `zabkeeper zookeeper convert` on a \
                 copy of the files",
                budget.free_bytes() >> 20
            ));
            return Ok(data);
        };
        let stop = MIN_STOP + started_at.elapsed() * STOP_PER_CONVERSION_TIME;
        self.remarks.extend(conversion.warnings);
        self.unreadable = conversion.unreadable;
        if conversion.shortest_session.is_some_and(|timeout| stop > timeout / 2) {
            let text = "the stop exceeds half of the shortest session timeout, so some clients may \
                        give up their sessions; raise their timeout first";
            self.remarks.push(text.to_owned());
        }
        self.data = Some(conversion.description);
        self.expected_stop_ms = Some(stop.as_millis());
        self.shortest_session_ms = conversion.shortest_session.map(|timeout| timeout.as_millis());
        let store = &mut conversion.tree.store;
        self.copy_bytes = (server.servers.lines.len() > 1).then(|| snapshot_bytes(store));
        let (memory_bytes, keys) = (store.memory_bytes() as u64, store.element_count() as u64);
        let size = DataSize { disk_bytes: 0, memory_bytes, keys };
        self.obstacles.extend(check_room(server.servers.own_id, settings, size).err());
        let needed = memory_bytes + settings.node().storage.free_bytes;
        if let Some(free) = free_bytes(dir).filter(|free| *free < needed) {
            let dir = dir.display();
            self.obstacles
                .push(format!("{dir} needs {needed} free bytes, but has {free}; make room"));
        }
        Ok(data)
    }

    fn check_empty_start(&mut self, files: &LocalFiles, server: &ReplacedServer) {
        let Err(error) = files.check_empty_start().map_err(CheckError::Start) else {
            self.data =
                Some("no transactions; if all voters have none, the tree begins empty".into());
            return;
        };
        self.data = Some("no transactions".into());
        let ServerList { lines, own_id, .. } = &server.servers;
        if lines.iter().all(|(id, line)| id == own_id || line.is_observer) {
            self.obstacles.push(error.to_string());
        } else if lines.get(own_id).is_some_and(|line| !line.is_observer) {
            self.remarks.push(format!("unless other voters have data, the start fails: {error}"));
        }
    }

    fn print(&self, format: OutputFormat) -> io::Result<()> {
        let mut out = io::stdout().lock();
        if matches!(format, OutputFormat::Json) {
            return output::print_json(&mut out, serde_json::to_string(self)?);
        }
        let seconds = |millis: u128| format!("{:.1} s", millis as f64 / 1000.0);
        let session =
            self.shortest_session_ms.map_or("there are no sessions".to_owned(), |millis| {
                format!("the shortest session timeout is {}", seconds(millis))
            });
        let stop =
            self.expected_stop_ms.map(|millis| format!("about {}; {session}", seconds(millis)));
        let copy = self.copy_bytes.map(|bytes| {
            format!(
                "about {:.1} MB; its transfer adds to the stop, once for each server behind a link",
                (bytes as f64 / 1e6).max(0.1)
            )
        });
        let result = match self.obstacles.len() {
            0 if self.conversion_skipped => {
                "no obstacles on this server, but its data was not verified".to_owned()
            }
            0 if self.pid.is_some() => "no obstacles on this server".to_owned(),
            0 => "no obstacles on this server, as far as its files show".to_owned(),
            count => pluralize(count, "obstacle"),
        };
        let flags = self.server_jvmflags.as_ref().map(|flags| format!("SERVER_JVMFLAGS='{flags}'"));
        for (label, texts) in [
            ("obstacle", self.obstacles.as_slice()),
            ("flags", flags.as_slice()),
            ("data", self.data.as_slice()),
            ("stop", stop.as_slice()),
            ("copy", copy.as_slice()),
            ("remark", &self.remarks),
            ("result", &[result]),
        ] {
            texts
                .iter()
                .try_for_each(|text| writeln!(out, "{label:<9} {}", escape_controls(text)))?;
        }
        Ok(())
    }
}

/// The size in memory is no substitute: it overstates the copy of small znodes.
fn snapshot_bytes(store: &mut Store) -> usize {
    let snapshot = ConnId::default();
    store.open_snapshot(snapshot);
    let mut bytes = 0;
    loop {
        let (items, is_last) = store.read_snapshot(snapshot, SNAPSHOT_PART_BYTES);
        bytes += items.iter().map(|item| item.key.len() + item.value.len()).sum::<usize>();
        if is_last {
            return bytes;
        }
    }
}

fn free_bytes(dir: &Path) -> Option<u64> {
    let stat = dir.ancestors().find_map(|dir| rustix::fs::statvfs(dir).ok())?;
    Some(stat.f_bavail.saturating_mul(stat.f_frsize))
}
