//! Addresses in configuration files.

use super::error::{ConfigError, ConfigErrorKind};
use super::fields::HOST_FIELDS;
use super::json::{JsonValue, ObjectFields};
use std::net::{IpAddr, SocketAddr};

/// Checks an address `host:port`, and returns it in the form in which addresses are compared.
pub(super) fn normalize_address(text: &str) -> Result<String, &'static str> {
    let (host, port) = split_host_port(text.trim())?;
    Ok(format!("{}:{port}", host.to_ascii_lowercase()))
}

/// Reads the address field `name`, if it is present. Returns `host:port` in the normalised form in
/// which addresses are compared.
pub(super) fn take_address(
    fields: &mut ObjectFields<'_>,
    name: &str,
) -> Result<Option<String>, ConfigError> {
    let Some(text) = fields.take_string(name)? else {
        return Ok(None);
    };
    match normalize_address(&text) {
        Ok(address) => Ok(Some(address)),
        Err(why) => Err(fields.error(name, ConfigErrorKind::Address { text, why })),
    }
}

/// The field `RequestAddr` of a node.
pub(super) struct RequestAddr {
    /// The address at which others reach the node, in the normalised form.
    pub(super) advertised: String,
    /// True if the field is `:PORT`, `0.0.0.0:PORT` or `[::]:PORT`.
    pub(super) is_wildcard: bool,
}

/// Reads the field `RequestAddr`, if it is present. Nobody can connect to a wildcard, so the host of
/// `MessageAddr` takes its place. That field must not have been taken yet.
pub(super) fn take_request_addr(
    fields: &mut ObjectFields<'_>,
) -> Result<Option<RequestAddr>, ConfigError> {
    // Go writes a field without a value as an empty string.
    let Some(text) = fields.take_string("RequestAddr")?.filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let mut address = text.clone();
    let mut is_wildcard = false;
    if let Some(port) = wildcard_port(&text)
        && let Some(message_addr) = take_address(&mut fields.clone(), "MessageAddr")?
        && let Some((host, _)) = message_addr.rsplit_once(':')
    {
        address = format!("{host}:{port}");
        is_wildcard = true;
    }
    match normalize_address(&address) {
        Ok(advertised) => Ok(Some(RequestAddr { advertised, is_wildcard })),
        Err(why) => Err(fields.error("RequestAddr", ConfigErrorKind::Address { text, why })),
    }
}

/// The unchecked port of an address with which a Go program listens on all interfaces.
fn wildcard_port(text: &str) -> Option<&str> {
    let (host, port) = text.trim().rsplit_once(':')?;
    let addr = format!("{host}:0").parse::<SocketAddr>();
    let is_unspecified = addr.is_ok_and(|addr| addr.ip().to_canonical().is_unspecified());
    (host.is_empty() || is_unspecified).then_some(port)
}

/// Splits an address into host and port. Fails if the address is malformed, or if it names no host
/// that other nodes can reach, such as `0.0.0.0:5001`.
fn split_host_port(text: &str) -> Result<(&str, u16), &'static str> {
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
    let unbracketed = host.strip_circumfix('[', ']');
    if unbracketed.is_none() && host.contains(':') {
        return Err("an IPv6 address needs brackets, such as \"[::1]:5001\"");
    }
    if unbracketed
        .unwrap_or(host)
        .parse::<IpAddr>()
        .is_ok_and(|ip| ip.to_canonical().is_unspecified())
    {
        return Err("others cannot reach it; name a real address here, and use Host.ListenIp");
    }
    if host.contains(char::is_whitespace) {
        return Err("the host contains a character that no host name has");
    }
    Ok((host, port))
}

/// The client addresses of the nodes in `Peer`. If an entry has no client address, uses the host of
/// its message address, and its message port plus 1.
pub(super) fn client_addresses(
    file: &str,
    peers: Vec<JsonValue>,
) -> Result<Vec<String>, ConfigError> {
    let mut endpoints = Vec::new();
    for (index, json) in peers.into_iter().enumerate() {
        let mut peer = ObjectFields::new(file, &format!("Peer[{index}]"), json, &HOST_FIELDS)?;
        let with_next_port = |message: String| {
            let (host, port) = split_host_port(&message).ok()?;
            Some(format!("{host}:{}", port.checked_add(1)?))
        };
        let endpoint = match take_request_addr(&mut peer)? {
            Some(addr) => Some(addr.advertised),
            None => take_address(&mut peer, "MessageAddr")?.and_then(with_next_port),
        };
        let missing = ConfigErrorKind::Missing("a learner asks this node to add it");
        endpoints.push(endpoint.ok_or_else(|| peer.error("RequestAddr", missing))?);
    }
    Ok(endpoints)
}

/// Parses an address in the list `Join`.
pub(super) fn parse_join_endpoint(
    file: &str,
    index: usize,
    json: JsonValue,
) -> Result<String, ConfigError> {
    let json_path = format!("Join[{index}]");
    let JsonValue::Text(text) = json else {
        let problem = ConfigErrorKind::Type { wanted: "a string", got: json.type_name() };
        return Err(ConfigError::new(file, &json_path, problem));
    };
    normalize_address(&text)
        .map_err(|why| ConfigError::new(file, &json_path, ConfigErrorKind::Address { text, why }))
}
