//! The lines `server.N`, and the addresses in them.

use super::diagnostic::{Diagnostic, Location};
use super::properties::Property;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

pub(super) const SERVER_KEY_PREFIX: &str = "server.";

const SERVER_SYNTAX_HINT: &str = "it must have the form HOST:QUORUM_PORT:ELECTION_PORT, optionally followed by \
                      :observer and ;CLIENT_PORT, with an IPv6 address in brackets";

/// A host name or an IP address. It is displayed as it precedes a port.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the variants")]
pub enum Host {
    Name(String),
    Ip(IpAddr),
}

impl Host {
    /// True for `0.0.0.0` and `::`, which stand for all addresses of a machine.
    pub const fn is_wildcard(&self) -> bool {
        matches!(self, Self::Ip(ip) if ip.to_canonical().is_unspecified())
    }

    /// True if both hosts are known to be one machine, without resolving names.
    pub fn is_same_machine(&self, other: &Self) -> bool {
        self == other || (self.is_loopback() && other.is_loopback())
    }

    fn is_loopback(&self) -> bool {
        match self {
            Self::Name(name) => name == "localhost",
            Self::Ip(ip) => ip.is_loopback(),
        }
    }
}

impl FromStr for Host {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let in_brackets = text.strip_circumfix('[', ']');
        if let Some(ip) = in_brackets.and_then(|it| it.parse::<Ipv6Addr>().ok()) {
            return Ok(Self::Ip(ip.into()));
        }
        if let Ok(ip) = text.parse() {
            return Ok(Self::Ip(ip));
        }
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if text.is_empty() || !text.bytes().all(is_allowed) {
            return Err("it must be a host name or an IP address");
        }
        Ok(Self::Name(text.to_ascii_lowercase()))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Ip(IpAddr::V4(ip)) => write!(f, "{ip}"),
            Self::Ip(IpAddr::V6(ip)) => write!(f, "[{ip}]"),
        }
    }
}

/// A member of ZooKeeper's ensemble.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Server {
    pub id: u32,
    pub host: Host,
    pub quorum_port: u16,
    pub election_port: u16,
    pub is_observer: bool,
    pub client_host: Option<Host>,
    pub client_port: Option<u16>,
    pub location: Location,
}

impl Server {
    pub(super) fn parse(
        property: &Property,
        remarks: &mut Vec<Diagnostic>,
    ) -> Result<Self, Diagnostic> {
        let Property { key, value, location } = property;
        let Some(id) = key.strip_prefix(SERVER_KEY_PREFIX).and_then(|id| id.parse().ok()) else {
            let text = format!("{key} must end with a number from 0 to {}", u32::MAX);
            return Err(location.diagnostic(text));
        };
        let invalid = || property.invalid(SERVER_SYNTAX_HINT);
        let (addresses, clients) = value.split_once(';').unwrap_or((value, ""));
        let (client, tls) = clients.split_once(';').unwrap_or((clients, ""));
        parse_client_address(tls.trim()).ok_or_else(invalid)?;
        let addresses: Vec<QuorumAddress> = addresses
            .split('|')
            .map(parse_quorum_address)
            .collect::<Option<_>>()
            .ok_or_else(invalid)?;
        let (client_host, client_port) = parse_client_address(client.trim()).ok_or_else(invalid)?;
        let is_observer = addresses.iter().any(|address| address.is_observer);
        let has_several = addresses.len() > 1;
        let QuorumAddress { host, quorum_port, election_port, .. } =
            addresses.into_iter().next().ok_or_else(invalid)?;
        if has_several {
            let text = format!("{key} has several addresses; only the first one, {host}, is used");
            remarks.push(location.diagnostic(text));
        }
        let location = location.clone();
        Ok(Self {
            id,
            host,
            quorum_port,
            election_port,
            is_observer,
            client_host,
            client_port,
            location,
        })
    }
}

/// The third part of a line `server.N`, in which ZooKeeper 3.10 accepts the TLS port.
pub(super) fn parse_tls_address(line: &Property) -> Option<(Option<Host>, u16)> {
    let text = line.value.split(';').nth(2).filter(|_| line.key.starts_with(SERVER_KEY_PREFIX))?;
    let (host, port) = parse_client_address(text.trim())?;
    Some((host, port?))
}

struct QuorumAddress {
    host: Host,
    quorum_port: u16,
    election_port: u16,
    is_observer: bool,
}

fn parse_quorum_address(text: &str) -> Option<QuorumAddress> {
    let (host, rest) = split_host(text.trim())?;
    let mut parts = rest.split(':').map(str::trim);
    let quorum_port = parse_port(parts.next()?)?;
    let election_port = parse_port(parts.next()?)?;
    let is_observer = match parts.next().map(str::to_ascii_lowercase).as_deref() {
        None | Some("" | "participant") => false,
        Some("observer") => true,
        Some(_) => return None,
    };
    let address = QuorumAddress { host, quorum_port, election_port, is_observer };
    parts.next().is_none().then_some(address)
}

/// Parses `[[HOST:]PORT]`.
fn parse_client_address(text: &str) -> Option<(Option<Host>, Option<u16>)> {
    if text.is_empty() {
        return Some((None, None));
    }
    if !text.contains(':') {
        return Some((None, Some(parse_port(text)?)));
    }
    let (host, port) = split_host(text)?;
    Some((Some(host), Some(parse_port(port.trim())?)))
}

/// Splits a text at the colon after its host.
fn split_host(text: &str) -> Option<(Host, &str)> {
    let host_end = if text.starts_with('[') { text.find(']')? + 1 } else { text.find(':')? };
    let (host, rest) = text.split_at(host_end);
    Some((host.trim().parse().ok()?, rest.strip_prefix(':')?))
}

fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(key: &str, value: &str) -> Result<String, String> {
        let property =
            Property { key: key.into(), value: value.into(), location: Location::file("f") };
        let server = Server::parse(&property, &mut Vec::new()).map_err(|it| it.to_string())?;
        let client_host = server.client_host.map_or("-".to_owned(), |host| host.to_string());
        Ok(format!(
            "{} {} {} {} {client_host} {}",
            server.host,
            server.quorum_port,
            server.election_port,
            server.is_observer,
            server.client_port.unwrap_or(0)
        ))
    }

    #[test]
    fn every_form_of_a_server_line_is_parsed() {
        for (value, expected) in [
            ("Zoo_1.Example:2888:3888", "zoo_1.example 2888 3888 false - 0"),
            ("10.0.0.1:1:2:participant;2181", "10.0.0.1 1 2 false - 2181"),
            ("a:1:2:OBSERVER;0.0.0.0:2181", "a 1 2 true 0.0.0.0 2181"),
            ("[2001:DB8:0::1]:1:2;[::]:2181", "[2001:db8::1] 1 2 false [::] 2181"),
            ("a:1:2|[::1]:3:4:observer;5", "a 1 2 true - 5"),
            ("a : 1 : 2 ; b : 3", "a 1 2 false b 3"),
            ("a:1:2;", "a 1 2 false - 0"),
        ] {
            assert_eq!(parse("server.1", value).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn malformed_server_line_is_an_error() {
        for value in [
            "",
            "a",
            "a:1",
            ":1:2",
            "a:0:2",
            "a:1:65536",
            "a:1:2:voter",
            "a:1:2:observer:3",
            "a:1:2:2181",
            "a:1:2;x",
            "a:1:2;3;4;5",
            "a:1:2|",
            "::1:1:2",
            "[::1:1:2",
            "${HOST}:1:2",
        ] {
            assert!(
                parse("server.1", value).unwrap_err().contains("must have the form"),
                "{value}"
            );
        }
        assert!(parse("server.1", "a:1:2 # first").unwrap_err().ends_with("to its own line"));
        assert!(parse("server.one", "a:1:2").unwrap_err().contains("must end with a number"));
    }
}
