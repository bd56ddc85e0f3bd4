//! Finds the servers for `--zookeeper`, which need not be Zabkeeper nodes.

use crate::connect_string::parse_host_list;
use crate::exit::{Failure, NOT_EXECUTED};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

/// The answer to `srvr` has a few hundred bytes.
const MAX_SRVR_BYTES: u64 = 64 << 10;

/// The servers of a connection string.
#[derive(Clone, Debug)]
pub(crate) struct ZooKeeperHosts(pub(super) Vec<String>);

pub(super) fn parse_hosts(text: &str) -> Result<ZooKeeperHosts, String> {
    if !text.contains("://")
        && let Some((hosts, _)) = text.split_once('/')
    {
        return Err(format!("the keys are always below /bench; omit the path, and write {hosts}"));
    }
    parse_host_list(text).map(ZooKeeperHosts)
}

/// The addresses of the measured servers. Fails if one of them cannot be reached, because the
/// others would receive its share of the load.
pub(super) fn target_addrs(
    hosts: &[String],
    only_leader: bool,
    timeout: Duration,
) -> Result<Vec<SocketAddr>, Failure> {
    let addrs = hosts.iter().map(|host| reachable_addr(host, timeout));
    let addrs = addrs.collect::<Result<Vec<_>, _>>()?;
    if !only_leader {
        return Ok(addrs);
    }
    let is_leader = |addr: &SocketAddr| {
        fetch_srvr(*addr, timeout).is_ok_and(|text| {
            text.lines().any(|line| matches!(line, "Mode: leader" | "Mode: standalone"))
        })
    };
    let leader = addrs.into_iter().find(is_leader).ok_or_else(|| {
        Failure::new(
            NOT_EXECUTED,
            "no server reports itself as the leader; list all servers and allow the four-letter \
             word srvr, or omit --target leader",
        )
    })?;
    Ok(vec![leader])
}

fn reachable_addr(host: &str, timeout: Duration) -> Result<SocketAddr, Failure> {
    let addrs = host.to_socket_addrs();
    let addrs = addrs.map_err(|error| Failure::usage(format_args!("{host}: {error}")))?;
    let mut last_error = io::Error::other("the name has no address");
    for addr in addrs {
        match TcpStream::connect_timeout(&addr, timeout) {
            Ok(_) => return Ok(addr),
            Err(error) => last_error = error,
        }
    }
    Err(Failure::new(
        NOT_EXECUTED,
        format_args!(
            "cannot connect to {host}: {last_error}. Start the server, or remove it from \
             --zookeeper. A Zabkeeper node needs ZooKeeperAddr in its configuration"
        ),
    ))
}

fn fetch_srvr(addr: SocketAddr, timeout: Duration) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&addr, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(b"srvr")?;
    let mut text = String::new();
    stream.take(MAX_SRVR_BYTES).read_to_string(&mut text)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_get_the_default_port_and_a_path_is_refused() {
        let hosts = parse_hosts("a, b:7,[::1],[::1]:8").unwrap();
        assert_eq!(hosts.0, ["a:2181", "b:7", "[::1]:2181", "[::1]:8"]);
        assert!(parse_hosts("a:1,b:2/app").unwrap_err().ends_with("write a:1,b:2"));
        assert!(parse_hosts(" , ").is_err());
    }
}
