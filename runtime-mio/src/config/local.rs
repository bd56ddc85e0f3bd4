//! The options of an ensemble that runs on one machine, for tests.

use super::options::ServerOptions;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{MAX_VOTERS, Member, Membership};

/// Linux assigns ports from 32768 upwards to sockets that ask for any port. So no such socket takes
/// one of these while its node is stopped.
const PORTS: Range<u16> = 20_000..32_000;
const MAX_ATTEMPTS: usize = 100;

impl ServerOptions {
    /// The options of the nodes n1, n2, ... of a new ensemble on this machine, for tests. Their data
    /// directories are in `dir`, which no other ensemble may use. To restart a node, start it with a
    /// clone of the same options.
    ///
    /// Each node gets a random address in 127.0.0.0/8 and random free ports. So tests that run in
    /// parallel, even in other processes, do not take the addresses of a node that is stopped.
    ///
    /// ```
    /// use zabkeeper_runtime_mio::config::ServerOptions;
    ///
    /// let dir = tempfile::tempdir()?;
    /// let members = ServerOptions::local(3, dir.path())?;
    /// // The only node of a second list can join the first instead.
    /// let endpoints = vec![members[0].node().request_addr.clone()];
    /// let fourth = ServerOptions::local(1, &dir.path().join("fourth"))?.remove(0);
    /// let fourth = fourth.with_join_endpoints(endpoints);
    /// # Ok::<(), std::io::Error>(())
    /// ```
    pub fn local(count: usize, dir: &Path) -> io::Result<Vec<Self>> {
        if !(1..=MAX_VOTERS).contains(&count) {
            let text = format!("an ensemble has 1 to {MAX_VOTERS} voters, not {count}");
            return Err(io::Error::new(ErrorKind::InvalidInput, text));
        }
        let mut members = BTreeMap::new();
        let mut request_addrs = Vec::new();
        for node in (1..).map(NodeId::new).take(count) {
            let [election, message, request] = find_free_addrs()?;
            members.insert(node, Member::initial(election.to_string(), message.to_string()));
            request_addrs.push((node, request.to_string()));
        }
        let members = Arc::new(Membership::initial(members));
        let options = request_addrs.into_iter().map(|(node, request_addr)| {
            Self::new(node, Arc::clone(&members), request_addr, dir.join(node.to_string()))
        });
        Ok(options.collect())
    }
}

/// The addresses for votes, messages and requests.
fn find_free_addrs() -> io::Result<[SocketAddr; 3]> {
    let mut attempts = 1;
    loop {
        let host = Ipv4Addr::new(127, rand::random_range(1..255), rand::random(), rand::random());
        let port = rand::random_range(PORTS);
        let addrs = [0, 1, 2].map(|offset| (host, port + offset).into());
        match check_free(addrs) {
            // Another program may listen on this port at all addresses.
            Err(error) if error.kind() == ErrorKind::AddrInUse && attempts < MAX_ATTEMPTS => {
                attempts += 1;
            }
            result => return result.map(|()| addrs),
        }
    }
}

fn check_free([election, message, request]: [SocketAddr; 3]) -> io::Result<()> {
    UdpSocket::bind(election)?;
    TcpListener::bind(message)?;
    TcpListener::bind(request)?;
    Ok(())
}
