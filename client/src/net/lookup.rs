//! Looks up host names. The system's resolver blocks, sometimes for many seconds, and cannot be
//! interrupted. So each lookup gets a thread, and delays neither its caller nor other lookups.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;
use std::{io, thread};

/// Runs `lookup` on a new thread. The thread sends the result, and calls `notify` unless the
/// receiver was dropped.
pub(super) fn spawn_lookup<T: Send + 'static>(
    lookup: impl FnOnce() -> T + Send + 'static,
    result_sender: Sender<T>,
    notify: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let run = move || {
        if result_sender.send(lookup()).is_ok() {
            notify();
        }
    };
    thread::Builder::new().name("name lookup".to_owned()).spawn(run).map(drop)
}

pub(super) fn no_address_error() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the name has no address")
}

/// Converts an IPv4-mapped IPv6 address (`::ffff:10.0.0.1`) to the IPv4 address, so that addresses
/// can be compared. A socket that listens on `::` reports IPv4 peers in the mapped form.
pub fn canonical_addr(addr: SocketAddr) -> SocketAddr {
    match addr.ip().to_canonical() {
        ip @ IpAddr::V4(_) => SocketAddr::new(ip, addr.port()),
        IpAddr::V6(_) => addr,
    }
}

/// Looks up the address of `name`. This blocks, so call it only before the event loop starts.
pub fn resolve_blocking(name: &str) -> io::Result<SocketAddr> {
    lookup_preferring(name, true)
}

/// Looks up all addresses of `name`, and blocks for at most `timeout`.
pub fn resolve_with_timeout(name: &str, timeout: Duration) -> io::Result<Vec<SocketAddr>> {
    if let Ok(addr) = name.parse() {
        return Ok(vec![addr]);
    }
    let name = name.to_owned();
    run_with_timeout(timeout, move || name.to_socket_addrs().map(Iterator::collect))
}

fn run_with_timeout<T: Send + 'static>(
    timeout: Duration,
    lookup: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = channel();
    spawn_lookup(lookup, sender, || {})?;
    let timed_out =
        |_| io::Error::new(io::ErrorKind::TimedOut, "no name server has answered in time");
    receiver.recv_timeout(timeout).map_err(timed_out)?
}

/// True if `name` resolves to addresses of this machine, and all of these are IPv6 addresses. This
/// blocks, like [`resolve_blocking`].
pub(super) fn has_only_ipv6(name: &str) -> bool {
    let found = name.to_socket_addrs().into_iter().flatten().map(|addr| canonical_addr(addr).ip());
    let local_ips: Vec<IpAddr> = found.filter(|ip| UdpSocket::bind((*ip, 0)).is_ok()).collect();
    !local_ips.is_empty() && local_ips.iter().all(IpAddr::is_ipv6)
}

pub(super) fn lookup_preferring(
    name: impl ToSocketAddrs,
    prefer_ipv4: bool,
) -> io::Result<SocketAddr> {
    let found: Vec<SocketAddr> = name.to_socket_addrs()?.map(canonical_addr).collect();
    let preferred = found.iter().find(|addr| addr.is_ipv4() == prefer_ipv4);
    preferred.or(found.first()).copied().ok_or_else(no_address_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_lookup_times_out() {
        let (_release, blocker) = channel::<()>();
        let result = run_with_timeout(Duration::from_millis(10), move || {
            blocker.recv().map_err(io::Error::other)
        });
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
