//! Finds the host under which the others reach a server that has `0.0.0.0` in its own line.

use crate::server_lines::inventory::Standing;
use crate::server_lines::report::{Peers, ServerLine, ServerList};
use crate::server_lines::standing::StoredMember;
use zabkeeper_runtime_mio::config::ServerConfig;

/// The quorum port and the election port.
type Ports = [u16; 2];

const fn ports_of(line: &ServerLine) -> Ports {
    [line.quorum_port, line.election_port]
}

#[derive(Clone)]
pub(crate) struct OwnHost {
    pub(crate) host: String,
    /// Those in the server's own line, and those in the line that the others have for it.
    pub(crate) ports: Option<[Ports; 2]>,
}

impl OwnHost {
    /// The host of the last start counts unless the `myid` or the lines have changed since. The
    /// directory may then have been copied to another machine, together with the stored host.
    pub(super) fn is_current(&self, member: &StoredMember, servers: &ServerList) -> bool {
        let mut filled = servers.clone();
        self.fill_in(&mut filled);
        let needs_nobody = servers.other_voters().next().is_none();
        let is_unchanged = needs_nobody || member.standing(&filled) == Standing::Recorded;
        is_unchanged && !member.has_other_myid(servers)
    }

    /// The host that another server has for this one, or else the servers to wait for.
    pub(super) fn find(servers: &ServerList, peers: Peers) -> Result<Self, Vec<String>> {
        let own_id = servers.own_id;
        // A server that has not been restarted since a swap still has the host of a neighbour.
        let is_usable = |line: &&ServerLine| {
            let addr = line.quorum_addr();
            ServerConfig::normalize_node_address(&addr).is_ok()
                && servers.others().all(|(_, other)| other.quorum_addr() != addr)
        };
        let mut missing = Vec::new();
        for (id, peer) in peers {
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
        Err(missing)
    }

    pub(super) fn fill_in(&self, servers: &mut ServerList) {
        let Some(own) = servers.lines.get_mut(&servers.own_id) else { return };
        own.host = Some(self.host.clone());
        if let Some([_, published]) = self.ports.filter(|[local, _]| *local == ports_of(own)) {
            [own.quorum_port, own.election_port] = published;
        }
    }
}
