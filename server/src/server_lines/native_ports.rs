//! Remembers the native ports of the servers. On a shared host, the default port of a server depends
//! on the lines before its own, but a member must keep its port when these come or go.

use super::record::Record;
use super::report::{Lines, ServerLine, ServerList};
use super::stored::{self, NATIVE_PORTS_FILE};
use serde::{Deserialize, Serialize};
use std::path::Path;
use zabkeeper_core::zab::Membership;
use zabkeeper_runtime_mio::storage::OpenError;

/// The native ports that an ensemble uses.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NativePorts {
    /// The value of `zabkeeper.requestPort`. With another one, all servers get new ports.
    first_port: u16,
    /// The first line with an address counts.
    lines: Vec<(u32, ServerLine)>,
}

impl NativePorts {
    /// What the node in `dir` has stored. Empty if that is for another `first_port`, or if this
    /// user may not read it.
    pub fn read(dir: &Path, first_port: u16) -> Self {
        let ports: Option<Self> = stored::read(dir, NATIVE_PORTS_FILE).ok().flatten();
        ports.filter(|ports| ports.first_port == first_port).unwrap_or_default()
    }

    pub(crate) fn new<'a>(first_port: u16, lists: impl IntoIterator<Item = &'a Lines>) -> Self {
        let mut lines = Vec::new();
        for (id, line) in lists.into_iter().flatten() {
            if !lines.iter().any(|(_, known): &(u32, ServerLine)| known == line) {
                lines.push((*id, line.clone()));
            }
        }
        Self { first_port, lines }
    }

    /// The ports as a running node knows them. The log has the last word, unless the node's own
    /// port shows that `zabkeeper.requestPort` has changed since.
    pub(crate) fn of(first_port: u16, servers: &ServerList, members: &Membership) -> Self {
        let recorded = Record::read(members).unwrap_or_default().lines;
        let own_port = |lines: &Lines| lines.get(&servers.own_id).map(|line| line.request_port);
        let is_current = own_port(&recorded) == own_port(&servers.lines);
        Self::new(first_port, is_current.then_some(&recorded).into_iter().chain([&servers.lines]))
    }

    pub(crate) fn is_single_server(&self) -> bool {
        self.lines.array_windows().all(|[a, b]| a.0 == b.0) && !self.lines.is_empty()
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<(), OpenError> {
        if Self::read(dir, self.first_port) == *self {
            return Ok(());
        }
        stored::write(dir, NATIVE_PORTS_FILE, self)
    }

    /// The port of the server at this address. Without a `host`, as for `0.0.0.0` or a host that was
    /// renamed, the `id` takes its place.
    pub fn port_of(&self, id: u32, host: Option<&str>, quorum_port: u16) -> Option<u16> {
        let (_, line) = self.lines.iter().find(|(known_id, line)| {
            let is_same_host = host.map_or(*known_id == id, |_| line.host.as_deref() == host);
            is_same_host && line.quorum_port == quorum_port
        })?;
        Some(line.request_port)
    }

    /// All hosts with their ports, including those of servers that are being removed.
    pub fn all(&self) -> impl Iterator<Item = (&str, u16)> {
        self.lines.iter().filter_map(|(_, line)| Some((line.host.as_deref()?, line.request_port)))
    }
}
