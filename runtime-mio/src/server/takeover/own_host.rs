//! Finds the host under which the others reach a server that has `0.0.0.0` in its own line.

use super::waiting::Watcher;
use crate::config::ServerConfig;
use crate::engine::start_error::StartError;
use crate::server::server_lines::inventory::Standing;
use crate::server::server_lines::report::{ServerLine, ServerList};
use crate::server::server_lines::standing::StoredMember;
use crate::server::server_lines::stored::{self, HOST_FILE, PORTS_FILE};
use crate::storage::OpenError;
use std::path::Path;
use std::sync::Arc;
use zabkeeper_core::zab::{Member, Membership};

/// The quorum port and the election port.
type Ports = [u16; 2];

const fn ports_of(line: &ServerLine) -> Ports {
    [line.quorum_port, line.election_port]
}

pub(super) struct OwnHost {
    host: String,
    /// Those in the server's own line, and those in the line that the others have for it.
    ports: Option<[Ports; 2]>,
}

impl OwnHost {
    /// The host of the last start, unless the `myid` or the lines have changed since. The directory
    /// may then have been copied to another machine, together with the file that has the host.
    pub(super) fn read(
        dir: &Path,
        member: &StoredMember,
        servers: &ServerList,
    ) -> Result<Option<Self>, OpenError> {
        let Some(host) = stored::read(dir, HOST_FILE)? else { return Ok(None) };
        let own_host = Self { host, ports: stored::read(dir, PORTS_FILE)? };
        // A clone has the stored host of its original, which would give it the same address.
        if member.has_other_myid(servers) {
            return Ok(None);
        }
        let mut servers = servers.clone();
        own_host.fill_in_line(&mut servers);
        let needs_nobody = servers.other_voters().next().is_none();
        let is_unchanged = needs_nobody || member.standing(&servers) == Standing::Recorded;
        Ok(is_unchanged.then_some(own_host))
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), OpenError> {
        stored::write(dir, PORTS_FILE, &self.ports.unwrap_or_default())?;
        stored::write(dir, HOST_FILE, &self.host)
    }

    /// Waits until another server has a host for this one.
    pub(super) fn ask(watcher: &mut Watcher<'_>) -> Result<Self, StartError> {
        let servers = watcher.servers.clone();
        let own_id = servers.own_id;
        // A server that has not been restarted since a swap still has the host of a neighbour.
        let is_usable = |line: &&ServerLine| {
            let addr = line.quorum_addr();
            ServerConfig::normalize_node_address(&addr).is_ok()
                && servers.others().all(|(_, other)| other.quorum_addr() != addr)
        };
        loop {
            watcher.update(&[])?;
            let mut missing = Vec::new();
            for (id, peer) in watcher.poller.peers(&servers) {
                let Some(report) = &peer.report else {
                    missing.push(format!("server.{id} ({})", peer.failures.join(", ")));
                    continue;
                };
                if let Some(line) = report.servers.lines.get(&own_id).filter(is_usable)
                    && let Some(host) = line.host.clone()
                {
                    let ports = servers.own_line().map(|own| [ports_of(own), ports_of(line)]);
                    return Ok(Self { host, ports });
                }
                missing.push(format!(
                    "server.{id} (it has no host for server.{own_id}; check myid, or replace 0.0.0.0 \
                     with this machine's name)"
                ));
            }
            let missing = missing.join(" and ");
            watcher.log_wait(format!("this server's own line has no host: waiting for {missing}"));
        }
    }

    fn fill_in_line(&self, servers: &mut ServerList) {
        let Some(own) = servers.lines.get_mut(&servers.own_id) else { return };
        own.host = Some(self.host.clone());
        if let Some([_, published]) = self.ports.filter(|[local, _]| *local == ports_of(own)) {
            [own.quorum_port, own.election_port] = published;
        }
    }

    /// Replaces `0.0.0.0`. The sockets are bound already, so they keep their ports.
    pub(super) fn fill_in(&self, config: &mut ServerConfig, servers: &mut ServerList) {
        self.fill_in_line(servers);
        let Some(own) = servers.own_line() else { return };
        let member = Member::initial(own.addr(own.election_port), own.quorum_addr());
        config.membership = Arc::new(Membership::initial([(config.node, member)].into()));
        config.request_addr = own.request_addr();
        config.core.client_addr.clone_from(&config.request_addr);
    }
}
