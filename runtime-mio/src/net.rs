//! The network code that nodes share with clients, and blocking connections to the message ports of
//! other nodes.

pub(crate) use zabkeeper_client::parts::{
    Conn, Connector, NameCache, ReadStatus, ResolveFn, canonical_addr, resolve_blocking,
    resolve_with_timeout,
};

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use zabkeeper_proto::frame::{Frame, Kind};

/// The users of a port. Each class has its own queues and limits, so clients cannot delay nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PortClass {
    /// Other nodes. They are served first. If no file descriptor is free for a node's connection, a
    /// client is disconnected.
    Nodes,
    /// Clients. They are served in the remaining time.
    Clients,
}

/// Sends `request` to a message port, and passes the first frame of the reply to `decode`.
/// `timeout` applies to the name lookup, to each address of the name, and to the reply.
pub fn exchange_with_peer<T>(
    connector: &Connector,
    address: &str,
    request: &[u8],
    timeout: Duration,
    decode: impl FnOnce(&Frame<'_>) -> Option<T>,
) -> io::Result<T> {
    connector.connect(address, timeout)?.exchange(request, Kind::Peer, timeout, decode)
}

/// Resolves `host:port` to the address that the event loop would use. It blocks.
pub(crate) fn resolve_with(resolver: &ResolveFn, address: &str) -> io::Result<SocketAddr> {
    if let Ok(socket) = address.parse() {
        return Ok(canonical_addr(socket));
    }
    let (host, port) = address.rsplit_once(':').ok_or(ErrorKind::InvalidInput)?;
    let mut socket = resolver(host)?;
    socket.set_port(port.parse().map_err(|_| ErrorKind::InvalidInput)?);
    Ok(socket)
}
