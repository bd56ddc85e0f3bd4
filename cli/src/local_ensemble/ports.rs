//! Assigns and reserves the ports of a local ensemble.

use crate::exit::{Failure, OTHER_FAILURE};
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};

/// Number of ports that are reserved for an ensemble, including unused ones. The first one,
/// `base_port`, serves as a lock. Node i uses the four ports that follow base + 10 (i - 1).
const PORTS_PER_ENSEMBLE: u16 = 100;
/// Upper limit of the search for free ports. It is below the ports that the system assigns
/// automatically.
const MAX_BASE_PORT: u16 = 31_000;
/// The base port that is tried first. An ensemble at this port uses the client's default endpoints.
pub(super) const DEFAULT_BASE_PORT: u16 = 4210;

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
}

pub(super) fn node_ports(base: u16, node: u8) -> NodePorts {
    let first = base + 10 * u16::from(node - 1);
    NodePorts {
        election_port: first + 1,
        message_port: first + 2,
        request_port: first + 3,
        admin_port: first + 4,
    }
}
