//! What a conversion has read, kept and dropped.

use crate::output::{OutputFormat, escape_controls, pluralize, print_json, shell_quote};
use serde::Serialize;
use std::io::{self, Write};
use std::path::Path;
use zabkeeper_core::zab::Limits;
use zabkeeper_runtime_mio::config::NetLimits;
use zabkeeper_runtime_mio::parts::max_tree_bytes;
use zabkeeper_server::ClientLimits;
use zabkeeper_server::settings::Settings;

const BYTES_PER_MEGABYTE: usize = 1_000_000;

/// The limits with which the warnings compare the data. Without a node, these are the defaults.
#[derive(Clone)]
pub(super) struct NodeLimits {
    pub(super) net: NetLimits,
    pub(super) list_bytes: usize,
    tree_bytes: usize,
}

impl Default for NodeLimits {
    fn default() -> Self {
        let list_bytes = ClientLimits::max_list_bytes(None);
        Self {
            net: NetLimits::default(),
            list_bytes,
            tree_bytes: max_tree_bytes(&Limits::default(), None),
        }
    }
}

impl NodeLimits {
    pub(super) fn of(settings: &Settings) -> Self {
        let node = settings.node();
        Self {
            net: NetLimits { clients: ClientLimits::of(settings).connections, ..node.net.clone() },
            list_bytes: ClientLimits::max_list_bytes(Some(settings)),
            tree_bytes: max_tree_bytes(&node.core.limits, settings.options().storage_engine()),
        }
    }
}

/// The fields are those of the JSON output.
#[derive(Default, Serialize)]
pub(super) struct Summary {
    /// The source that was converted.
    pub(super) source: String,
    /// Empty unless there were several to choose from.
    pub(super) servers: Vec<ServerPosition>,
    pub(super) snapshot: Option<String>,
    pub(super) logs: Vec<String>,
    pub(super) transactions: u64,
    pub(super) last_zxid: i64,
    pub(super) kept: KeptCounts,
    pub(super) dropped: DroppedCounts,
    pub(super) warnings: Vec<String>,
    file: String,
    pub(super) file_bytes: u64,
    /// The size of the tree, as `Limits.TreeBytes` counts it.
    memory_bytes: usize,
    next_command: String,
    #[serde(skip)]
    pub(super) limits: NodeLimits,
    #[serde(skip)]
    pub(super) unreadable: Option<String>,
}

#[derive(Serialize)]
pub(super) struct ServerPosition {
    pub(super) source: String,
    pub(super) epoch: i64,
    pub(super) last_zxid: i64,
}

#[derive(Default, Serialize)]
pub(super) struct KeptCounts {
    /// Includes the root, and all kinds below.
    pub(super) znodes: usize,
    pub(super) ephemeral_znodes: usize,
    pub(super) containers: usize,
    pub(super) ttl_znodes: usize,
    /// Nodes with another ACL than the open one.
    pub(super) znodes_with_acl: usize,
    pub(super) sessions: usize,
}

#[derive(Default, Serialize)]
pub(super) struct DroppedCounts {
    pub(super) quotas: usize,
    /// Always 0, because other nodes below `/zookeeper` prevent the conversion. Scripts read it.
    pub(super) reserved_znodes: usize,
}

impl Summary {
    pub(super) fn new(file: &Path) -> Self {
        let file = file.display().to_string();
        let next_command =
            format!("zabkeeper restore {} --config zabkeeper.json", shell_quote(&file));
        Self { file, next_command, ..Self::default() }
    }

    pub(super) fn for_node(limits: NodeLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    pub(super) fn set_memory_bytes(&mut self, bytes: usize) {
        self.memory_bytes = bytes;
        let limit = self.limits.tree_bytes;
        if bytes >= limit {
            self.warnings.push(format!(
                "the tree needs {} MB, but on this machine, a node refuses writes from {} MB on; \
                 give the nodes more memory, or raise Limits.TreeBytes",
                bytes / BYTES_PER_MEGABYTE,
                limit / BYTES_PER_MEGABYTE
            ));
        }
    }

    pub(super) fn print(&self, format: OutputFormat) -> io::Result<()> {
        let mut out = io::stdout().lock();
        match format {
            OutputFormat::Json => print_json(&mut out, serde_json::to_string(self)?),
            OutputFormat::Text => self.rows().iter().try_for_each(|(label, text)| {
                writeln!(out, "{label:<9} {}", escape_controls(text))
            }),
        }
    }

    fn rows(&self) -> Vec<(&'static str, String)> {
        let mut rows = Vec::new();
        for ServerPosition { source, epoch, last_zxid } in &self.servers {
            rows.push(("server", format!("{source}: epoch {epoch}, last zxid {last_zxid:#x}")));
        }
        if !self.servers.is_empty() {
            let reason = "no other has a higher epoch, or the same epoch and a higher zxid";
            rows.push(("picked", format!("{}: {reason}", self.source)));
        }
        rows.push(("read", self.read_text()));
        rows.push(("kept", self.kept.text()));
        let quotas = pluralize(self.dropped.quotas, "quota");
        let others = pluralize(self.dropped.reserved_znodes, "other znode");
        rows.push(("not kept", format!("/zookeeper, with {quotas} and {others}")));
        rows.extend(self.warnings.iter().map(|warning| ("warning", warning.clone())));
        let memory = self.memory_bytes.div_ceil(BYTES_PER_MEGABYTE);
        let size = format!("{} bytes, verified; {memory} MB in a node's memory", self.file_bytes);
        rows.push(("wrote", format!("{}: {size}", self.file)));
        rows.push(("next", self.next_command.clone()));
        let hint =
            "if the node is started with --data-dir, as by its systemd unit, add the same here";
        rows.push(("", hint.to_owned()));
        rows
    }

    fn read_text(&self) -> String {
        let mut parts = Vec::new();
        if let Some(snapshot) = &self.snapshot {
            parts.push(snapshot.rsplit('/').next().unwrap_or_default().to_owned());
        }
        if !self.logs.is_empty() {
            let logs = pluralize(self.logs.len(), "log");
            parts.push(format!("{} from {logs}", pluralize(self.transactions, "transaction")));
        }
        parts.push(format!("up to zxid {:#x}", self.last_zxid));
        format!("{}: {}", self.source, parts.join(", "))
    }
}

impl KeptCounts {
    pub(super) fn text(&self) -> String {
        format!(
            "{} ({} ephemeral, {}, {} with a TTL, {} with an ACL), {}",
            pluralize(self.znodes, "znode"),
            self.ephemeral_znodes,
            pluralize(self.containers, "container"),
            self.ttl_znodes,
            self.znodes_with_acl,
            pluralize(self.sessions, "session")
        )
    }
}
