//! The hosts that a certificate names, read as ZooKeeper reads them.

use rustls::pki_types::CertificateDer;
use std::fmt;
use std::net::IpAddr;
use x509_parser::parse_x509_certificate;
use zabkeeper_client::parts::tls::CertificateInfo;
use zabkeeper_runtime_mio::tls::parts::normalize_host;
use zabkeeper_runtime_mio::tls::parts::quote;

/// All values have the form of [`normalize_host`].
#[derive(Debug)]
pub(super) struct HostNames {
    /// These may begin with the wildcard `*.`.
    names: Vec<String>,
    addresses: Vec<String>,
}

impl HostNames {
    /// `info` describes `certificate`.
    pub(super) fn of(certificate: &CertificateDer<'_>, info: &CertificateInfo) -> Self {
        let mut names: Vec<_> =
            info.dns_names.iter().filter_map(|name| normalize_host(name)).collect();
        let addresses = info.ip_addresses.iter().map(|address| address.to_canonical().to_string());
        let mut addresses: Vec<_> = addresses.collect();
        if let Some(common_name) = host_in_subject(certificate) {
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

/// A warning with its remedy, if a certificate names `hosts`, but the host of none of the addresses
/// at which clients reach `port`. A name may stand for an IP address, so only hosts of one kind are
/// compared.
pub fn other_hosts_warning(port: &str, hosts: &[String], addrs: &[&str]) -> Option<String> {
    let (addresses, names) =
        hosts.iter().filter_map(|host| normalize_host(host)).partition(|host| is_address(host));
    let named = HostNames { names, addresses };
    let own_hosts = addrs.iter().filter_map(|addr| normalize_host(addr.rsplit_once(':')?.0));
    let own_hosts: Vec<_> = own_hosts.collect();
    let is_comparable = |own: &&String| hosts.iter().any(|it| is_address(it) == is_address(own));
    let own = own_hosts.iter().rfind(is_comparable)?;
    (!own_hosts.iter().any(|host| named.covers(host))).then(|| {
        format!(
            "the certificate of {port} names {named}, so clients that connect to {own} will refuse \
             it; issue one that names this host too, for example with `zabkeeper certs node {own}`"
        )
    })
}

impl fmt::Display for HostNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&quote(&self.to_list()))
    }
}

/// The CN counts only without alternative names of any kind. Of several, the last is the holder's,
/// and the others name containers in a directory.
fn host_in_subject(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    if parsed.subject_alternative_name().ok()?.is_some() {
        return None;
    }
    normalize_host(parsed.subject().iter_common_name().last()?.as_str().ok()?)
}

fn is_address(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair, SanType};

    fn names_of(params: &CertificateParams) -> HostNames {
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        HostNames::of(certificate.der(), &CertificateInfo::parse(certificate.der()).unwrap())
    }

    #[test]
    fn certificate_for_other_hosts_gets_a_warning() {
        for (hosts, addrs, is_warned) in [
            (&["10.0.0.1", "zk1.example"][..], ["0.0.0.0:2281", "10.0.0.4:5003"], true),
            (&["zk1.example"], ["zk4.example:2281", "zk4.example:5003"], true),
            (&["10.0.0.4"], ["0.0.0.0:2281", "10.0.0.4:5003"], false),
            (&["*.Example"], ["[::]:2281", "zk4.example:5003"], false),
            (&["::1"], ["[::1]:2281", "10.0.0.4:5003"], false),
            (&["zk4.example"], ["10.0.0.4:2281", "10.0.0.4:5003"], false),
            (&[], ["10.0.0.4:2281", "10.0.0.4:5003"], false),
        ] {
            let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
            let warning = other_hosts_warning("the port", &hosts, &addrs);
            assert_eq!(warning.is_some(), is_warned, "{hosts:?} {addrs:?}");
        }
    }

    #[test]
    fn only_the_last_cn_counts_and_not_beside_an_email_address() {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "zk1.example");
        // rcgen keeps one value per type, so the second CN is given by its object identifier.
        params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "zk2.example");
        assert_eq!(names_of(&params).to_list(), ["zk2.example"]);
        params.subject_alt_names.push(SanType::Rfc822Name("a@example".try_into().unwrap()));
        assert!(!names_of(&params).covers("zk2.example"));
    }

    #[test]
    fn certificate_covers_its_alternative_names_or_else_its_cn() {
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
            let names = names_of(&params);
            assert_eq!(names.covers(&normalize_host(host).unwrap()), expected, "{names} {host}");
        }
    }
}
