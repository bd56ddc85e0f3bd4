//! Finds out whether a client on this machine is root or the node's own user.
//!
//! TCP does not tell who is at the other end, but the kernel's table of sockets names the owner of
//! each. Whatever that table leaves in doubt counts as another user.

use crate::admin_port::lookup::SharedLookup;
use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Unlike `/proc/net`, this directory also exists under systemd's `ProcSubset=pid`.
const TABLE_DIR: &str = "/proc/self/net";
const ROOT_UID: u32 = 0;
const DEFAULT_OVERFLOW_UID: u32 = 65_534;
/// ESTABLISHED, FIN_WAIT1 and FIN_WAIT2. A client may close its sending side after the request.
const CONNECTED_STATES: [&str; 3] = ["01", "04", "05"];
/// The kernel writes the table in pieces, and may skip a row if other sockets close in between.
const LOOKUP_ATTEMPTS: usize = 2;

/// The addresses of a connection. IPv4 addresses are never mapped to IPv6.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct AddressPair {
    client: (IpAddr, u16),
    server: (IpAddr, u16),
}

impl AddressPair {
    const fn new(client: SocketAddr, server: SocketAddr) -> Self {
        Self {
            client: (client.ip().to_canonical(), client.port()),
            server: (server.ip().to_canonical(), server.port()),
        }
    }
}

/// For each connection to the port, true if its client can read the data directory anyway.
type Clients = HashMap<AddressPair, bool>;

/// Serves a single listening port.
#[derive(Debug, Default)]
pub(super) struct SocketOwners {
    /// A busy machine has a long table, so it is read on another thread, for many requests at once.
    lookup: SharedLookup<Arc<Clients>>,
}

impl SocketOwners {
    /// True if root or the node's user owns the socket that connects `client` to `server`.
    pub(super) async fn is_data_owner(&self, client: SocketAddr, server: SocketAddr) -> bool {
        let pair = AddressPair::new(client, server);
        for _ in 0..LOOKUP_ATTEMPTS {
            // Without a table, no client is found. The refusal then names the other ways.
            let read = move || Ok(Arc::new(read_clients(server.port()).unwrap_or_default()));
            let clients = self.lookup.run(read).await.unwrap_or_default();
            if let Some(is_data_owner) = clients.get(&pair) {
                return *is_data_owner;
            }
        }
        false
    }
}

fn read_clients(server_port: u16) -> io::Result<Clients> {
    let uid_map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    let overflow_uid = fs::read_to_string("/proc/sys/kernel/overflowuid").unwrap_or_default();
    let overflow_uid = overflow_uid.trim().parse().unwrap_or(DEFAULT_OVERFLOW_UID);
    let owners = data_owners(rustix::process::geteuid().as_raw(), &uid_map, overflow_uid);
    let mut clients = Clients::new();
    for name in ["tcp", "tcp6"] {
        match File::open(format!("{TABLE_DIR}/{name}")) {
            Ok(table) => add_clients(&mut clients, BufReader::new(table), server_port, &owners)?,
            // A kernel without IPv6 has only one table.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(clients)
}

/// In a user namespace, all users from outside have the overflow id, so that id proves nothing.
fn data_owners(own_uid: u32, uid_map: &str, overflow_uid: u32) -> Vec<u32> {
    let maps_all_users = uid_map.split_whitespace().eq(["0", "0", "4294967295"]);
    [ROOT_UID, own_uid].into_iter().filter(|uid| maps_all_users || *uid != overflow_uid).collect()
}

fn add_clients(
    clients: &mut Clients,
    table: impl BufRead,
    server_port: u16,
    owners: &[u32],
) -> io::Result<()> {
    for row in table.lines() {
        if let Some((pair, uid)) = parse_row(&row?)
            && pair.server.1 == server_port
        {
            // Sockets that are bound to different interfaces can have the same addresses.
            *clients.entry(pair).or_insert(true) &= owners.contains(&uid);
        }
    }
    Ok(())
}

/// The addresses and the owner of a connected socket, taken as that of a client.
fn parse_row(row: &str) -> Option<(AddressPair, u32)> {
    let columns: Vec<_> = row.split_whitespace().collect();
    let [_, local, remote, state, _, _, _, uid, _, inode, ..] = columns[..] else { return None };
    // A socket that its program has closed has no inode, and may show root as its owner.
    if inode == "0" || !CONNECTED_STATES.contains(&state) {
        return None;
    }
    Some((AddressPair::new(parse_addr(local)?, parse_addr(remote)?), uid.parse().ok()?))
}

/// The kernel prints each four bytes of an address as a number in the machine's byte order.
fn parse_addr(text: &str) -> Option<SocketAddr> {
    let (digits, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..digits.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(digits.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
    use tokio::runtime;

    fn is_data_owner(client: SocketAddr, server: SocketAddr) -> bool {
        let runtime = runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(SocketOwners::default().is_data_owner(client, server))
    }

    #[test]
    fn own_socket_counts_in_each_address_family_until_it_is_closed() {
        for (listen_addr, host) in [
            ("127.0.0.1:0", "127.0.0.1"),
            ("127.0.0.1:0", "::ffff:127.0.0.1"),
            ("[::ffff:127.0.0.1]:0", "127.0.0.1"),
            ("[::1]:0", "::1"),
        ] {
            let listener = TcpListener::bind(listen_addr).unwrap();
            let socket = TcpStream::connect((host, listener.local_addr().unwrap().port())).unwrap();
            let (mut accepted, client) = listener.accept().unwrap();
            let server = accepted.local_addr().unwrap();
            assert!(is_data_owner(client, server), "{client} to {server}");

            let other_ip = Ipv4Addr::new(127, 0, 0, 2).into();
            assert!(!is_data_owner(SocketAddr::new(other_ip, client.port()), server));
            assert!(!is_data_owner(client, SocketAddr::new(other_ip, server.port())));

            socket.shutdown(Shutdown::Write).unwrap();
            assert_eq!(accepted.read(&mut [0]).unwrap(), 0);
            assert!(is_data_owner(client, server), "{client} has only finished sending");
            drop(socket);
            assert!(!is_data_owner(client, server), "{client} is closed");
        }
    }

    /// Each socket has a state, an owner and an inode. All have the same addresses.
    fn verdict(sockets: &[(&str, u32, u32)]) -> Option<bool> {
        let ip = u32::from_ne_bytes([127, 0, 0, 1]);
        let mut table = "sl local_address rem_address st tx rx tr tm retrnsmt uid\n".to_owned();
        for (state, uid, inode) in sockets {
            table +=
                &format!("0: {ip:08X}:0400 {ip:08X}:0050 {state} 0:0 0:0 0 {uid} 0 {inode} 1\n");
        }
        let mut clients = Clients::new();
        add_clients(&mut clients, table.as_bytes(), 80, &[0, 999]).unwrap();
        let [client, server] = [1024, 80].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        clients.get(&AddressPair::new(client, server)).copied()
    }

    #[test]
    fn only_open_and_connected_sockets_name_their_owner() {
        assert_eq!(verdict(&[("01", 0, 7)]), Some(true));
        assert_eq!(verdict(&[("01", 999, 7)]), Some(true));
        assert_eq!(verdict(&[("01", 1000, 7)]), Some(false));
        assert_eq!(verdict(&[("01", 0, 7), ("01", 1000, 8), ("01", 0, 9)]), Some(false));
        for closed_or_connecting in [("04", 0, 0), ("05", 0, 0), ("06", 0, 0), ("02", 0, 7)] {
            assert_eq!(verdict(&[closed_or_connecting]), None);
        }
    }

    #[test]
    fn overflow_id_is_a_user_only_outside_of_user_namespaces() {
        assert_eq!(data_owners(65_534, "  0  0 4294967295\n", 65_534), [0, 65_534]);
        assert_eq!(data_owners(65_534, "0 100000 65536\n", 65_534), [0]);
        assert_eq!(data_owners(65_534, "", 65_534), [0]);
        assert_eq!(data_owners(999, "0 100000 65536\n", 65_534), [0, 999]);
    }
}
