//! The network code that nodes share with clients, and blocking connections to the message ports of
//! other nodes.

pub(crate) use zabkeeper_client::parts::{
    Conn, NameCache, ReadStatus, ResolveFn, canonical_addr, request_once, resolve_blocking,
    resolve_with_timeout,
};

use std::io;
use std::time::Duration;
use zabkeeper_client::parts::{BlockingConn, Connector};
use zabkeeper_proto::frame::{Frame, Kind};

/// `timeout` applies to the name lookup, and to each address of the name.
pub(crate) fn connect_to_peer(address: &str, timeout: Duration) -> io::Result<BlockingConn> {
    Connector::default().connect(address, timeout)
}

/// Sends `request` to a message port, and passes the first frame of the reply to `decode`.
pub(crate) fn exchange_with_peer<T>(
    address: &str,
    request: &[u8],
    timeout: Duration,
    decode: impl FnOnce(&Frame<'_>) -> Option<T>,
) -> io::Result<T> {
    connect_to_peer(address, timeout)?.exchange(request, Kind::Peer, timeout, decode)
}
