//! Finds the address of a node that was started without `--address`.

use super::retry::StartupRetry;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::time::Duration;
use zabkeeper_core::zab::Addresses;

/// Finds the client address of a node that was started without `--address`: the address at its last
/// start, or else this machine's address in the network of `--join`. After a boot, the network may
/// not be ready, so this function waits for up to `timeout`.
pub(super) fn find_own_address(
    endpoints: &[String],
    dir: &Path,
    timeout: Duration,
) -> Result<String, String> {
    let lost_message = "this machine no longer has the address at which the node last ran";
    let unknown_message = "cannot find this machine's address in the network of --join";
    let mut retry = StartupRetry::new(timeout);
    loop {
        if let Some(address) = address_of_previous_start(dir) {
            return Ok(address);
        }
        // If the node has run before, this machine has lost the node's old address. Perhaps a VPN
        // is not connected yet, and `detect_local_address` returns an address in the wrong network.
        // So use that address only after a third of `timeout` has passed.
        let is_first_start = !dir.join("addresses").exists();
        if let Some(address) = detect_local_address(endpoints)
            && (is_first_start || retry.elapsed() >= timeout / 3)
        {
            return Ok(address);
        }
        let problem = if is_first_start { unknown_message } else { lost_message };
        if retry.is_expired() {
            return Err(format!("{problem}; use --address"));
        }
        retry.wait_for_next_attempt(problem);
    }
}

/// The node's client address at its last start, which it has stored in its data directory. `None`
/// if this machine does not have that address now.
fn address_of_previous_start(dir: &Path) -> Option<String> {
    let text = fs::read_to_string(dir.join("addresses")).ok()?;
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    let (_, address) = lines.find(|(purpose, _)| *purpose == Addresses::REQUEST)?;
    let mut probe_addr = address.to_socket_addrs().ok()?.next()?;
    probe_addr.set_port(0);
    UdpSocket::bind(probe_addr).ok()?;
    Some(address.to_owned())
}

/// This machine's address in the network of the ensemble. Connecting a UDP socket to a node reveals
/// this address without sending any data.
fn detect_local_address(endpoints: &[String]) -> Option<String> {
    const DEFAULT_CLIENT_PORT: u16 = 5003;
    let ip = endpoints.iter().find_map(|endpoint| {
        let to = endpoint.to_socket_addrs().ok()?.next()?;
        let any: IpAddr = match to {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect(to).ok()?;
        Some(socket.local_addr().ok()?.ip())
    })?;
    Some(SocketAddr::new(ip, DEFAULT_CLIENT_PORT).to_string())
}
