//! Turns ZooKeeper's servers into nodes. The result must be the same on every machine, because each
//! converts its own copy of `zoo.cfg`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use zabkeeper_core::zab::MAX_MEMBERS;
use zabkeeper_server::takeover::{NativePorts, ServerLine, ServerList};
use zabkeeper_zookeeper::zoo_cfg::{Diagnostic, Host, Location, Server, ZooConfig};

const LOOPBACK: Host = Host::Ip(IpAddr::V4(Ipv4Addr::LOCALHOST));
const FIRST_REQUEST_PORT: u16 = 5003;
/// Distance between the request ports of nodes that share a machine.
const REQUEST_PORT_STEP: u16 = 10;

/// A server, with what it needs in addition as a node.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) server: Server,
    pub(super) node_id: u64,
    request_port: u16,
}

impl Member {
    pub(super) fn election_addr(&self) -> String {
        format!("{}:{}", self.server.host, self.server.election_port)
    }

    pub(super) fn message_addr(&self) -> String {
        format!("{}:{}", self.server.host, self.server.quorum_port)
    }

    pub(super) fn request_addr(&self) -> String {
        format!("{}:{}", self.server.host, self.request_port)
    }

    /// Only on loopback, because without TLS anybody who reaches the port can read the status.
    pub(super) fn admin_addr(&self) -> String {
        format!("{}:{}", Ipv4Addr::LOCALHOST, self.request_port + 1)
    }

    fn line(&self) -> ServerLine {
        let Server { ref host, quorum_port, election_port, is_observer, .. } = self.server;
        let host = (!host.is_wildcard()).then(|| host.to_string());
        ServerLine {
            host,
            quorum_port,
            election_port,
            request_port: self.request_port,
            is_observer,
        }
    }
}

/// Where the host comes from at which the others reach a server.
#[derive(Clone, Copy)]
pub(crate) enum OwnHost<'a> {
    InLine,
    Given(&'a Host),
    /// If its line has a wildcard, the node asks the others when it starts.
    FromOthers,
}

pub(crate) struct Members {
    pub(super) own: Member,
    /// The other voters. Observers join later, as learners.
    pub(super) peers: Vec<Member>,
    /// True if the node must listen on all addresses for the other nodes.
    pub(super) listens_on_all_ips: bool,
    pub(super) list: ServerList,
}

/// The native port of the first server on each host.
pub(super) fn first_request_port(config: &ZooConfig) -> u16 {
    config.request_port.unwrap_or(FIRST_REQUEST_PORT)
}

impl Members {
    /// The servers in `known_ports` keep their native ports.
    pub(crate) fn new(
        config: &ZooConfig,
        own_id: u32,
        own_host: OwnHost<'_>,
        known_ports: &NativePorts,
        file: &Location,
        remarks: &mut Vec<Diagnostic>,
    ) -> Result<Self, Diagnostic> {
        let first_port = first_request_port(config);
        let mut servers = config.servers.clone();
        if servers.is_empty() {
            remarks.push(file.diagnostic("no line begins with server.N, so the node runs alone"));
            servers.push(standalone_server(own_id, first_port, file));
        }
        if servers.len() > MAX_MEMBERS {
            let text = format!("an ensemble has at most {MAX_MEMBERS} nodes; remove some servers");
            return Err(file.diagnostic(text));
        }
        let Some(own_index) = servers.iter().position(|server| server.id == own_id) else {
            let text = format!("there is no line server.{own_id}; correct myid, or --id");
            return Err(file.diagnostic(text));
        };
        let asks_others = matches!(own_host, OwnHost::FromOthers);
        // A single ZooKeeper server does not open the ports in its line.
        let may_grow = config.reloads_servers && !servers[own_index].host.is_wildcard();
        let is_private = asks_others && servers.len() == 1 && !may_grow;
        let host = &mut servers[own_index].host;
        let listens_on_all_ips = !is_private && (config.listens_on_all_ips || host.is_wildcard());
        if let OwnHost::Given(given) = own_host {
            host.clone_from(given);
        } else if is_private && !host.is_same_machine(&LOOPBACK) {
            *host = LOOPBACK;
        }
        check_hosts_are_reachable(&servers, own_id, asks_others)?;
        check_addresses_differ(&servers)?;

        let id_offset = u64::from(servers[0].id == 0);
        if id_offset > 0 {
            let text = "node ids begin at 1, so each Id is 1 higher than the server's";
            remarks.push(servers[0].location.diagnostic(text));
        }
        let mut peers = assign_ids_and_ports(&servers, id_offset, known_ports, config);
        let lines = peers.iter().map(|member| (member.server.id, member.line())).collect();
        let mut own = peers.remove(own_index);
        if own.server.host.is_wildcard() {
            own.server.host = loopback_for(&own.server.host);
        }
        for observer in peers.extract_if(.., |peer| peer.server.is_observer) {
            let text = "this observer is left out; it joins the running ensemble as a learner";
            remarks.push(observer.server.location.diagnostic(text));
        }
        Ok(Self { own, peers, listens_on_all_ips, list: ServerList { own_id, lines } })
    }
}

fn loopback_for(wildcard: &Host) -> Host {
    match wildcard {
        Host::Ip(IpAddr::V6(_)) => Host::Ip(Ipv6Addr::LOCALHOST.into()),
        _ => LOOPBACK,
    }
}

/// The native port has no authentication, so it stays private unless the user names a host.
fn standalone_server(id: u32, request_port: u16, file: &Location) -> Server {
    Server {
        id,
        host: LOOPBACK,
        quorum_port: request_port - 1,
        election_port: request_port - 2,
        is_observer: false,
        client_host: None,
        client_port: None,
        location: file.clone(),
    }
}

/// In containers, a server's own line often has `0.0.0.0`. All nodes must list the same addresses.
fn check_hosts_are_reachable(
    servers: &[Server],
    own_id: u32,
    asks_others: bool,
) -> Result<(), Diagnostic> {
    let mut wildcards = servers.iter().filter(|server| server.host.is_wildcard());
    let Some(server) = wildcards.find(|server| server.id != own_id || !asks_others) else {
        return Ok(());
    };
    let remedy =
        if server.id == own_id { "give it with --host" } else { "write it here, or correct myid" };
    Err(server.location.diagnostic(format!(
        "server.{} needs the host at which the other servers reach it, not {}; {remedy}",
        server.id, server.host
    )))
}

fn check_addresses_differ(servers: &[Server]) -> Result<(), Diagnostic> {
    for (index, server) in servers.iter().enumerate() {
        let has_same_address = |other: &&Server| {
            other.host == server.host
                && (other.quorum_port == server.quorum_port
                    || other.election_port == server.election_port)
        };
        if let Some(other) = servers[..index].iter().find(has_same_address) {
            let text = format!("server.{} has the same host and port; change one", other.id);
            return Err(server.location.diagnostic(text));
        }
    }
    Ok(())
}

/// Gives each server without a known request port the first one that is free on its machine, along
/// with the next port.
fn assign_ids_and_ports(
    servers: &[Server],
    id_offset: u64,
    known_ports: &NativePorts,
    config: &ZooConfig,
) -> Vec<Member> {
    let mut members: Vec<Member> = Vec::new();
    for server in servers {
        let is_local = |other: &Server| other.host.is_same_machine(&server.host);
        let mut used_ports = Vec::from_iter(config.client_port);
        used_ports.extend(config.tls.as_ref().map(|tls| tls.port));
        for neighbour in servers.iter().filter(|other| is_local(other)) {
            used_ports.push(neighbour.quorum_port);
            used_ports.extend(neighbour.client_port);
        }
        let earlier_neighbours = members.iter().filter(|member| is_local(&member.server));
        used_ports.extend(earlier_neighbours.map(|member| member.request_port));
        let is_free = |used_ports: &[u16], port: u16| {
            !used_ports.iter().any(|used| (port..=port.saturating_add(1)).contains(used))
        };
        let host = (!server.host.is_wildcard()).then(|| server.host.to_string());
        let known_port = known_ports.port_of(server.id, host.as_deref(), server.quorum_port);
        let known_port = known_port.filter(|port| is_free(&used_ports, *port));
        for (host, port) in known_ports.all() {
            if host.parse().is_ok_and(|host| server.host.is_same_machine(&host)) {
                used_ports.push(port);
            }
        }
        // The neighbours on a renamed host keep their ports until they have been restarted too.
        let is_shared = servers.iter().filter(|other| is_local(other)).count() > 1;
        let renamed_port = known_ports.port_of(server.id, None, server.quorum_port);
        let renamed_port = renamed_port.filter(|port| is_shared && is_free(&used_ports, *port));
        let known_port = known_port.or(renamed_port);
        let mut request_port = known_port.unwrap_or(first_request_port(config));
        while known_port.is_none() && !is_free(&used_ports, request_port) {
            request_port += REQUEST_PORT_STEP;
        }
        let node_id = u64::from(server.id) + id_offset;
        members.push(Member { server: server.clone(), node_id, request_port });
    }
    members
}
