//! What the headers of a request say about its sender.

use hyper::Version;
use hyper::header::{AUTHORIZATION, HOST, HeaderName, ORIGIN};
use hyper::http::request::Parts;
use std::net::{IpAddr, SocketAddr};

pub(super) fn bearer_token(request: &Parts) -> Option<&[u8]> {
    const BEARER_PREFIX: &[u8] = b"Bearer ";
    let value = request.headers.get(AUTHORIZATION)?.as_bytes();
    let (scheme, token) = value.split_at_checked(BEARER_PREFIX.len())?;
    scheme.eq_ignore_ascii_case(BEARER_PREFIX).then(|| token.trim_ascii())
}

/// True if the request comes directly from a client on this machine.
pub(super) fn is_local(client_addr: SocketAddr, request: &Parts) -> bool {
    client_addr.ip().to_canonical().is_loopback()
        && has_local_host(request)
        && !is_forwarded(request)
}

/// True if the `Host` header names this machine. This prevents DNS rebinding, with which a foreign
/// web page could read responses through a local browser.
fn has_local_host(request: &Parts) -> bool {
    let name = host_name(request);
    name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// True if a page of another origin may have caused the request. A browser presents its client
/// certificate for such requests too. `is_own_name` tests whether the node's certificate has a
/// host name: any other name may have been rebound to this node.
pub(super) fn is_cross_origin(request: &Parts, is_own_name: impl Fn(&str) -> bool) -> bool {
    let origin = request.headers.get(ORIGIN);
    let site = request.headers.get("sec-fetch-site");
    if origin.is_none() && site.is_none() {
        return false;
    }
    let own_origin = format!("https://{}", host(request));
    let name = host_name(request);
    let is_own_host = name == "localhost" || name.parse::<IpAddr>().is_ok() || is_own_name(name);
    // `none` stands for an address that the user has typed.
    site.is_some_and(|site| site != "same-origin" && site != "none")
        || origin.is_some_and(|origin| *origin != own_origin)
        || !is_own_host
}

pub(super) fn host(request: &Parts) -> &str {
    request.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

/// The `Host` header without the port and the brackets of an IPv6 address.
pub(super) fn host_name(request: &Parts) -> &str {
    strip_port(host(request))
}

pub(super) fn strip_port(host: &str) -> &str {
    // The port follows the last colon. But if the text after that colon ends with `]`, the colon is
    // part of an IPv6 address without a port.
    let port = host.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
    port.map_or(host, |(name, _)| name).trim_matches(['[', ']'])
}

/// True if the request shows signs of a proxy.
fn is_forwarded(request: &Parts) -> bool {
    let mut names = request.headers.keys();
    // By default, nginx adds no forwarding header, but uses HTTP/1.0 with a `Connection` header.
    // A plain local client of HTTP/1.0 sends only these two headers.
    if request.version == Version::HTTP_10 {
        return names.any(|name| name != HOST && name != AUTHORIZATION);
    }
    names.any(is_forwarding_header)
}

fn is_forwarding_header(name: &HeaderName) -> bool {
    let name = name.as_str();
    // Many proxies name their client in a header of their own, such as `X-Real-IP`.
    name == "via" || name.contains("forwarded") || name.ends_with("-ip")
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;

    fn request(version: Version, headers: &[(&str, &str)]) -> Parts {
        let mut builder = Request::builder().version(version).header(HOST, "127.0.0.1:5004");
        for (name, value) in headers {
            builder = builder.header(*name, *value);
        }
        builder.body(()).unwrap().into_parts().0
    }

    #[test]
    fn a_request_through_a_proxy_is_not_local() {
        let loopback = SocketAddr::from(([127, 0, 0, 1], 9));
        let curl = request(Version::HTTP_11, &[("Accept", "*/*"), ("Connection", "close")]);
        assert!(is_local(loopback, &curl));
        assert!(!is_local(SocketAddr::from(([10, 0, 0, 1], 9)), &curl));
        assert!(is_local(loopback, &request(Version::HTTP_10, &[])));
        let nginx = request(Version::HTTP_10, &[("Connection", "close")]);
        assert!(!is_local(loopback, &nginx));
        for name in ["Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Proto", "X-Real-IP"] {
            assert!(!is_local(loopback, &request(Version::HTTP_11, &[(name, "x")])), "{name}");
        }
    }

    #[test]
    fn only_programs_and_the_own_page_are_same_origin() {
        let is_foreign = |host: &str, headers: &[(&str, &str)]| {
            let mut request = request(Version::HTTP_11, headers);
            request.headers.insert(HOST, host.parse().unwrap());
            is_cross_origin(&request, |name| name == "db1.example")
        };
        assert!(!is_foreign("alias.example", &[]), "a program");
        for host in ["db1.example:5004", "localhost:5004", "10.0.0.1:5004", "[::1]"] {
            assert!(!is_foreign(host, &[("Sec-Fetch-Site", "same-origin")]), "{host}");
            assert!(!is_foreign(host, &[("Sec-Fetch-Site", "none")]), "{host}");
            assert!(!is_foreign(host, &[("Origin", &format!("https://{host}"))]), "{host}");
        }
        for header in [
            ("Sec-Fetch-Site", "cross-site"),
            ("Sec-Fetch-Site", "same-site"),
            ("Origin", "null"),
            ("Origin", "http://db1.example:5004"),
            ("Origin", "https://db1.example:5005"),
        ] {
            assert!(is_foreign("db1.example:5004", &[header]), "{header:?}");
        }
        assert!(is_foreign("rebound.example:5004", &[("Sec-Fetch-Site", "same-origin")]));
    }
}
