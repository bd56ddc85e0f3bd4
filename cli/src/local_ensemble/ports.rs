//! Assigns and reserves the ports of a local ensemble.

use crate::exit::{Failure, OTHER_FAILURE};
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};

/// Number of ports that are reserved for an ensemble, including unused ones. The first one,
/// `base_port`, serves as a lock. Node i uses the five ports that follow base + 10 (i - 1).
const PORTS_PER_ENSEMBLE: u16 = 100;
/// Upper limit of the search for free ports. It is below the ports that the system assigns
/// automatically.
const MAX_BASE_PORT: u16 = 31_000;
/// The base port that is tried first. An ensemble at this port uses the client's default endpoints.
pub(super) const DEFAULT_BASE_PORT: u16 = 4210;

/// The port to which ZooKeeper's clients connect by default.
const DEFAULT_ZOOKEEPER_PORT: u16 = 2181;

/// The ZooKeeper ports of all nodes.
#[derive(Debug)]
pub(super) struct ZooKeeperPorts {
    pub(super) ports: Vec<u16>,
    /// The UDP port with the default number. It keeps other ensembles from choosing the TCP port
    /// while the first node starts or is stopped.
    _default_port_lock: Option<UdpSocket>,
}

impl ZooKeeperPorts {
    /// Gives each node the fifth port of its block, or any free port if that one is in use. If
    /// `wants_default` is true, the first node prefers 2181.
    pub(super) fn choose(base: u16, nodes: u8, wants_default: bool) -> io::Result<Self> {
        let lock = if wants_default { lock_free_port(DEFAULT_ZOOKEEPER_PORT) } else { None };
        // Keep all listeners until the end, so that the system assigns no port twice.
        let mut listeners = Vec::new();
        let mut ports = Vec::new();
        for node in 1..=nodes {
            let preferred = match lock {
                Some(_) if node == 1 => DEFAULT_ZOOKEEPER_PORT,
                _ => node_ports(base, node).zookeeper_port,
            };
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, preferred))
                .or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
            ports.push(listener.local_addr()?.port());
            listeners.push(listener);
        }
        Ok(Self { ports, _default_port_lock: lock })
    }
}

/// Binds the UDP port with this number, if that and the TCP port are free.
fn lock_free_port(port: u16) -> Option<UdpSocket> {
    let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
    Some(lock)
}

/// Reserves the block of ports that begins at `base`. If a port is in use, the error contains its
/// number, and tells the user to choose another value for `option`.
pub(super) fn reserve_ports(base: u16, nodes: u8, option: &str) -> Result<TcpListener, Failure> {
    try_reserve_ports(base, nodes).map_err(|(port, error)| {
        Failure::new(
            OTHER_FAILURE,
            format_args!(
                "port {port} on 127.0.0.1 cannot be used: {error}. If another `zabkeeper dev` \
                 runs here, stop it; or choose another {option}"
            ),
        )
    })
}

/// Finds a block of free ports, and reserves it.
pub(super) fn find_free_ports(nodes: u8) -> Result<(u16, TcpListener), Failure> {
    for base in (DEFAULT_BASE_PORT..MAX_BASE_PORT).step_by(usize::from(PORTS_PER_ENSEMBLE)) {
        if let Ok(lock) = try_reserve_ports(base, nodes) {
            return Ok((base, lock));
        }
    }
    Err(Failure::new(OTHER_FAILURE, "no free ports were found on 127.0.0.1; choose a --base-port"))
}

/// Checks that the ports of all nodes are free. Returns a listener on the base port, which reserves
/// the block.
fn try_reserve_ports(base: u16, nodes: u8) -> Result<TcpListener, (u16, io::Error)> {
    let local = Ipv4Addr::LOCALHOST;
    let lock = TcpListener::bind((local, base)).map_err(|error| (base, error))?;
    for node in 1..=nodes {
        let NodePorts {
            election_port: election,
            message_port: message,
            request_port: request,
            admin_port: admin,
            ..
        } = node_ports(base, node);
        UdpSocket::bind((local, election)).map_err(|error| (election, error))?;
        for port in [message, request, admin] {
            TcpListener::bind((local, port)).map_err(|error| (port, error))?;
        }
    }
    Ok(lock)
}

/// The UDP port for elections, and the TCP ports of a node.
pub(super) struct NodePorts {
    pub(super) election_port: u16,
    pub(super) message_port: u16,
    pub(super) request_port: u16,
    pub(super) admin_port: u16,
    pub(super) zookeeper_port: u16,
}

pub(super) fn node_ports(base: u16, node: u8) -> NodePorts {
    let first = base + 10 * u16::from(node - 1);
    NodePorts {
        election_port: first + 1,
        message_port: first + 2,
        request_port: first + 3,
        admin_port: first + 4,
        zookeeper_port: first + 5,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_ensemble_gets_the_default_zookeeper_port() {
        let choose = || {
            let (base, block_lock) = find_free_ports(2).unwrap();
            (ZooKeeperPorts::choose(base, 2, true).unwrap(), base, block_lock)
        };
        let ensembles = [choose(), choose()];
        let has_default = |it: &&(ZooKeeperPorts, _, _)| it.0.ports[0] == DEFAULT_ZOOKEEPER_PORT;
        assert!(ensembles.iter().filter(has_default).count() <= 1);
        for (chosen, base, _) in &ensembles {
            assert_eq!(chosen.ports[1], base + 15);
        }
    }

    #[test]
    fn node_gets_another_zookeeper_port_if_its_own_is_in_use() {
        let (base, _block_lock) = find_free_ports(1).unwrap();
        let _other_program = TcpListener::bind((Ipv4Addr::LOCALHOST, base + 5)).unwrap();
        let chosen = ZooKeeperPorts::choose(base, 1, false).unwrap();
        assert!(![0, base + 5, DEFAULT_ZOOKEEPER_PORT].contains(&chosen.ports[0]), "{chosen:?}");
    }
}
