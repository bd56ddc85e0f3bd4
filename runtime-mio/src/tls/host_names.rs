//! The hosts that a certificate names, read as ZooKeeper reads them.

use super::names::quote;
use super::server_hosts::normalize_host;
use std::fmt;
use std::net::IpAddr;
use zabkeeper_client::parts::tls::CertificateInfo;

/// All values have the form of [`normalize_host`].
#[derive(Debug)]
pub(super) struct HostNames {
    /// These may begin with the wildcard `*.`.
    names: Vec<String>,
    addresses: Vec<String>,
}

impl HostNames {
    /// The CN counts only without alternative names.
    pub(super) fn of(info: &CertificateInfo) -> Self {
        let mut names: Vec<_> =
            info.dns_names.iter().filter_map(|name| normalize_host(name)).collect();
        let addresses = info.ip_addresses.iter().map(|address| address.to_canonical().to_string());
        let mut addresses: Vec<_> = addresses.collect();
        if info.names.is_empty()
            && addresses.is_empty()
            && let Some(common_name) = info.common_name.as_deref().and_then(normalize_host)
        {
            let list = if is_address(&common_name) { &mut addresses } else { &mut names };
            list.push(common_name);
        }
        Self { names, addresses }
    }

    /// `host` has the form of [`normalize_host`]. A wildcard stands for exactly one label.
    pub(super) fn covers(&self, host: &str) -> bool {
        if is_address(host) {
            return self.addresses.iter().any(|address| address == host);
        }
        let domain = host.split_once('.').map(|(_, domain)| domain);
        self.names.iter().any(|name| match name.strip_prefix("*.") {
            Some(wildcard_domain) => domain == Some(wildcard_domain),
            None => name == host,
        })
    }

    /// The names and addresses for a log line. Strangers choose them, so they are escaped.
    pub(super) fn to_list(&self) -> Vec<String> {
        let all = self.names.iter().chain(&self.addresses);
        let list: Vec<_> = all.map(|name| name.escape_debug().to_string()).collect();
        if list.is_empty() { vec!["no host".to_owned()] } else { list }
    }
}

impl fmt::Display for HostNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&quote(&self.to_list()))
    }
}

fn is_address(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair};

    #[test]
    fn certificate_covers_its_alternative_names_or_else_its_cn() {
        let key = KeyPair::generate().unwrap();
        for (common_name, alternative_names, host, expected) in [
            ("ZK1.example", &[][..], "zk1.example.", true),
            ("zk1.example", &["other.example"], "zk1.example", false),
            ("zk1.example", &["10.0.0.1"], "zk1.example", false),
            ("10.0.0.1", &[], "10.0.0.1", true),
            ("*.0.0.1", &[], "10.0.0.1", false),
            ("a", &["b.example", "Zk1.Example."], "zk1.example", true),
            ("a", &["zk1.example"], "zk1", false),
            ("a", &["*.example"], "zk1.example", true),
            ("a", &["*.example"], "a.zk1.example", false),
            ("a", &["*.example"], "example", false),
            ("a", &["*"], "zk1", false),
            ("a", &["::1"], "[0:0::1]", true),
            ("a", &["10.0.0.1"], "10.0.0.10", false),
        ] {
            let names: Vec<_> = alternative_names.iter().map(ToString::to_string).collect();
            let mut params = CertificateParams::new(names).unwrap();
            params.distinguished_name.push(DnType::CommonName, common_name);
            let info = CertificateInfo::parse(params.self_signed(&key).unwrap().der()).unwrap();
            let names = HostNames::of(&info);
            assert_eq!(names.covers(&normalize_host(host).unwrap()), expected, "{names} {host}");
        }
    }
}
