//! Parses lists of endpoints.

use crate::error::ClientError;
use std::net::Ipv6Addr;

/// Parses a list of endpoints: `host:port`, separated by commas. Spaces around endpoints and a
/// comma at the end are allowed.
pub fn endpoint_list(text: &str) -> Result<Vec<String>, ClientError> {
    let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
    let list = names.map(parse_endpoint).collect::<Result<Vec<_>, _>>()?;
    if list.is_empty() {
        Err(ClientError::Options("there is no endpoint; write host:port".to_owned()))
    } else {
        Ok(list)
    }
}

/// Checks that an endpoint has the form `host:port`, and returns it without surrounding spaces.
pub(super) fn parse_endpoint(text: &str) -> Result<String, ClientError> {
    let name = text.trim();
    let invalid = |reason: &str| {
        Err(ClientError::Options(format!("the endpoint '{text}' is not like host:port: {reason}")))
    };
    if let Some((_, rest)) = name.split_once("://") {
        let bare = rest.trim_end_matches('/');
        return invalid(&format!("remove the scheme, and write {bare}"));
    }
    if let Some(bad_char) = name.chars().find(|c| c.is_whitespace() || "/\\;@?#\"'".contains(*c)) {
        return invalid(&format!("no host name has {bad_char:?}; commas separate endpoints"));
    }
    let Some((host, port)) = name.rsplit_once(':') else {
        return invalid("the port is missing");
    };
    let bracketed = host.strip_circumfix('[', ']');
    match (bracketed, host) {
        (_, "") => return invalid("the host is missing"),
        (Some(address), _) if address.parse::<Ipv6Addr>().is_ok() => {}
        (None, host) if !host.contains([':', '[', ']']) => {}
        _ => return invalid("brackets are for an IPv6 address, which needs them: [::1]:4213"),
    }
    match port.parse::<u16>() {
        Ok(1..) => Ok(name.to_owned()),
        _ => invalid("the port must be a number from 1 to 65535"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_list_ignores_whitespace_and_extra_commas() {
        for text in ["a:1,b:2", "a:1, b:2", " a:1 ,b:2,", "a:1,\n b:2\n", ",a:1,,b:2"] {
            assert_eq!(endpoint_list(text).unwrap(), ["a:1", "b:2"], "{text}");
        }
        assert_eq!(endpoint_list("[::1]:1,127.0.0.1:2").unwrap(), ["[::1]:1", "127.0.0.1:2"]);
    }

    #[test]
    fn an_invalid_endpoint_is_refused_with_the_reason() {
        for (text, expected) in [
            ("", "no endpoint"),
            (" , ", "no endpoint"),
            ("http://a:1", "remove the scheme, and write a:1"),
            ("zk://a:1/x", "remove the scheme"),
            ("a:1/", "'/'"),
            ("a:1 b:2", "commas separate"),
            ("a:1;b:2", "commas separate"),
            ("a", "the port is missing"),
            (":1", "the host is missing"),
            ("a:0", "1 to 65535"),
            ("a:65536", "1 to 65535"),
            ("a:x", "1 to 65535"),
            ("::1:4213", "[::1]:4213"),
            ("[127.0.0.1:1]", "brackets"),
            ("[127.0.0.1]:1", "brackets"),
            ("[a:1", "brackets"),
        ] {
            let error = endpoint_list(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
