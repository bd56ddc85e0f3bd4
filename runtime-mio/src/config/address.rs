//! Addresses in configuration files.

use super::json::{Fields, Json};
use super::{ConfigError, HOST_FIELDS, Problem, ServerConfig};
use std::net::IpAddr;

impl ServerConfig {
    /// Checks an address `host:port` of a node, and returns it in the normalised form in which
    /// addresses are compared. The error says what is wrong.
    pub fn node_address(text: &str) -> Result<String, &'static str> {
        let (host, port) = split(text.trim())?;
        Ok(format!("{}:{port}", host.to_ascii_lowercase()))
    }
}

/// Reads the address field `name`, if it is present. Returns `host:port` in the normalised form in
/// which addresses are compared.
pub(super) fn address(fields: &mut Fields<'_>, name: &str) -> Result<Option<String>, ConfigError> {
    let Some(text) = fields.text(name)? else {
        return Ok(None);
    };
    match ServerConfig::node_address(&text) {
        Ok(address) => Ok(Some(address)),
        Err(why) => Err(fields.error(name, Problem::Address { text, why })),
    }
}

/// Splits an address into host and port. Fails if the address is malformed, or if it names no host
/// that other nodes can reach, such as `0.0.0.0:5001`.
fn split(text: &str) -> Result<(&str, u16), &'static str> {
    if text.contains("://") {
        return Err("remove the scheme, such as http://");
    }
    if text.contains('/') {
        return Err("nothing may follow the port");
    }
    let (host, port) = text.rsplit_once(':').ok_or("the port is missing")?;
    let port: u16 = port.parse().map_err(|_| "the port must be a number from 1 to 65535")?;
    if port == 0 {
        return Err("the port must be a number from 1 to 65535");
    }
    if host.is_empty() {
        return Err("the host is missing, and others must be able to reach it");
    }
    let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    if bare.is_none() && host.contains(':') {
        return Err("an IPv6 address needs brackets, such as \"[::1]:5001\"");
    }
    if bare.unwrap_or(host).parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_unspecified()) {
        return Err("others cannot reach it; name a real address here, and use Host.ListenIp");
    }
    if host.contains(|c: char| c.is_whitespace() || c == '/') {
        return Err("the host contains a character that no host name has");
    }
    Ok((host, port))
}

/// The client addresses of the nodes in `Peer`. If an entry has no client address, uses the host of
/// its message address, and its message port plus 1.
pub(super) fn client_addresses(file: &str, peers: Vec<Json>) -> Result<Vec<String>, ConfigError> {
    let mut endpoints = Vec::new();
    for (index, json) in peers.into_iter().enumerate() {
        let mut peer = Fields::new(file, &format!("Peer[{index}]"), json, &HOST_FIELDS)?;
        let next = |message: String| {
            let (host, port) = split(&message).ok()?;
            Some(format!("{host}:{}", port.checked_add(1)?))
        };
        let endpoint = match address(&mut peer, "RequestAddr")? {
            Some(endpoint) => Some(endpoint),
            None => address(&mut peer, "MessageAddr")?.and_then(next),
        };
        let missing = Problem::Missing("a learner asks this node to add it");
        endpoints.push(endpoint.ok_or_else(|| peer.error("RequestAddr", missing))?);
    }
    Ok(endpoints)
}

/// Parses an address in the list `Join`.
pub(super) fn endpoint(file: &str, (index, json): (usize, Json)) -> Result<String, ConfigError> {
    let place = format!("Join[{index}]");
    let Json::Text(text) = json else {
        let problem = Problem::Type { wanted: "a string", got: json.kind() };
        return Err(ConfigError::new(file, &place, problem));
    };
    ServerConfig::node_address(&text)
        .map_err(|why| ConfigError::new(file, &place, Problem::Address { text, why }))
}
