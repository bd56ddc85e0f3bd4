//! Keeps foreign web pages away from the keys. A browser sends their requests from inside the
//! user's network, where a node may need no credentials.

use super::headers::{host, host_name, strip_port};
use super::policy::Denial;
use crate::settings::AdminConfig;
use hyper::header::{HOST, ORIGIN};
use hyper::http::request::Parts;
use std::net::IpAddr;

#[derive(Debug)]
pub(super) struct OriginGuard {
    /// `AdminHostNames`, and the host of `AdminAddr`.
    host_names: Vec<String>,
}

impl OriginGuard {
    pub(super) fn new(config: &AdminConfig) -> Self {
        let mut host_names = config.host_names.clone();
        host_names.push(strip_port(&config.addr).to_owned());
        Self { host_names }
    }

    /// `is_node_name` tests for further names of the node.
    pub(super) fn check(
        &self,
        request: &Parts,
        is_encrypted: bool,
        is_node_name: impl Fn(&str) -> bool,
    ) -> Result<(), Denial> {
        // The owner of any other name can point it at this node, which makes the node a part of the
        // origin of its pages (DNS rebinding). Browsers always send the header.
        let name = host_name(request);
        let is_known = name.parse::<IpAddr>().is_ok()
            || is_same_name(name, "localhost")
            || self.is_configured(name)
            || is_node_name(name);
        if !is_known && request.headers.contains_key(HOST) {
            return Err(Denial::UnknownHost);
        }
        if self.is_same_origin(request, is_encrypted) { Ok(()) } else { Err(Denial::CrossOrigin) }
    }

    fn is_configured(&self, name: &str) -> bool {
        self.host_names.iter().any(|configured| is_same_name(name, configured))
    }

    pub(super) fn is_same_origin(&self, request: &Parts, is_encrypted: bool) -> bool {
        let site = request.headers.get("sec-fetch-site");
        // `none` stands for an address that the user has typed.
        if site.is_some_and(|site| site != "same-origin" && site != "none") {
            return false;
        }
        let Some(origin) = request.headers.get(ORIGIN) else { return true };
        let authority = match origin.to_str().unwrap_or_default().split_once("://") {
            // A proxy may have ended TLS.
            Some(("https", authority)) => authority,
            Some(("http", authority)) if !is_encrypted => authority,
            _ => return false,
        };
        // If a proxy has replaced `Host`, only the browser can compare the ports.
        authority.eq_ignore_ascii_case(host(request))
            || (site.is_some() && self.is_configured(strip_port(authority)))
    }
}

pub(super) fn is_same_name(a: &str, b: &str) -> bool {
    a.trim_end_matches('.').eq_ignore_ascii_case(b.trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;

    fn check(is_encrypted: bool, headers: &[(&str, &str)]) -> Result<(), Denial> {
        let mut config = AdminConfig::new("admin.example:5004");
        config.host_names = vec!["zk.example".to_owned()];
        let request = headers.iter().fold(Request::builder(), |it, (n, v)| it.header(*n, *v));
        let head = request.body(()).unwrap().into_parts().0;
        OriginGuard::new(&config).check(&head, is_encrypted, |name| name == "db1.example")
    }

    #[test]
    fn only_addresses_and_known_names_are_accepted_as_host() {
        for host in [
            "10.0.0.1:1",
            "[::1]:1",
            "[::1]",
            "LocalHost",
            "ZK.example.:1",
            "admin.example",
            "db1.example",
        ] {
            assert_eq!(check(false, &[("Host", host)]), Ok(()), "{host}");
        }
        for host in
            ["", "a.example", "zk.example.a", "a.zk.example", "127.0.0.1.a", "localhost.a:1"]
        {
            assert_eq!(check(false, &[("Host", host)]), Err(Denial::UnknownHost), "{host}");
        }
        assert_eq!(check(false, &[]), Ok(()), "a program with HTTP/1.0");
    }

    #[test]
    fn origin_must_be_the_host_or_a_configured_proxy() {
        let host = ("Host", "10.0.0.1:5004");
        let same_origin = ("Sec-Fetch-Site", "same-origin");
        assert_eq!(check(false, &[host, ("Origin", "http://10.0.0.1:5004")]), Ok(()));
        assert_eq!(check(false, &[host, ("Origin", "https://10.0.0.1:5004")]), Ok(()));
        assert_eq!(check(false, &[host, ("Origin", "https://zk.example"), same_origin]), Ok(()));
        let refused = Err(Denial::CrossOrigin);
        assert_eq!(check(true, &[host, ("Origin", "http://10.0.0.1:5004")]), refused);
        assert_eq!(check(false, &[host, ("Origin", "http://zk.example:81")]), refused);
        assert_eq!(check(false, &[host, ("Origin", "https://a.example"), same_origin]), refused);
    }
}
