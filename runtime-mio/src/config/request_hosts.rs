//! The field `RequestHosts` of a server's configuration file.

use super::error::ConfigError;
use super::json::{JsonValue, ObjectFields};
use std::net::IpAddr;

const FIELD: &str = "RequestHosts";

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HostPattern {
    Name(String),
    Network(IpNetwork),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IpNetwork {
    addr: IpAddr,
    prefix_bits: u32,
}

impl HostPattern {
    pub fn parse(text: &str) -> Option<Self> {
        let (host, prefix) = text.split_once('/').map_or((text, None), |it| (it.0, Some(it.1)));
        let in_brackets = host.strip_circumfix('[', ']').and_then(|ip| ip.parse().ok());
        let Some(addr) = in_brackets.map(IpAddr::V6).or_else(|| host.parse().ok()) else {
            let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
            let is_name = prefix.is_none() && !host.is_empty() && host.bytes().all(is_name_byte);
            return is_name.then(|| Self::Name(host.to_ascii_lowercase()));
        };
        let addr = addr.to_canonical();
        let all_bits = if addr.is_ipv4() { 32 } else { 128 };
        let prefix_bits = prefix.map_or(Some(all_bits), |bits| bits.parse().ok())?;
        (prefix_bits <= all_bits).then_some(Self::Network(IpNetwork { addr, prefix_bits }))
    }
}

impl IpNetwork {
    pub(crate) fn contains(self, ip: IpAddr) -> bool {
        let common_bits = match (self.addr, ip) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= self.prefix_bits
    }
}

/// `None` if every host may connect.
pub fn take_request_hosts(
    root: &mut ObjectFields<'_>,
) -> Result<Option<Vec<HostPattern>>, ConfigError> {
    let Some(list) = root.take_list(FIELD)? else { return Ok(None) };
    let parse = |(index, json)| {
        let field = format!("{FIELD}[{index}]");
        let JsonValue::Text(text) = json else {
            return Err(root.type_error(&field, "a string in quotes", &json));
        };
        let pattern = HostPattern::parse(&text);
        if pattern.is_none() && text != "*" {
            let message = "write a host name, an IP address, a network such as 10.0.0.0/8, or *";
            return Err(root.contradiction(&field, message));
        }
        Ok(pattern)
    };
    let patterns: Result<Vec<_>, _> = list.into_iter().enumerate().map(parse).collect();
    Ok(patterns?.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_contains_the_addresses_with_its_prefix() {
        for (pattern, inside, outside) in [
            ("10.0.0.1", "10.0.0.1", "10.0.0.0"),
            ("10.1.0.0/17", "10.1.127.9", "10.1.128.0"),
            ("0.0.0.0/0", "192.0.2.1", "fd00::1"),
            ("[fd00::1]", "fd00::1", "fd00::2"),
            ("fd00::/8", "fdff::1", "fc00::1"),
        ] {
            let Some(HostPattern::Network(network)) = HostPattern::parse(pattern) else { panic!() };
            let contained = [inside, outside].map(|ip| network.contains(ip.parse().unwrap()));
            assert_eq!(contained, [true, false], "{pattern}");
        }
        for invalid in ["", "a/8", "10.0.0.0/33", "10.0.0.0/", "a:5003", "*.example"] {
            assert_eq!(HostPattern::parse(invalid), None, "{invalid}");
        }
    }
}
