//! The node or user that a certificate is for, and the names that say so.

use super::error::CertsError;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose};
use rustls::pki_types::ServerName;
use zabkeeper_client::parts::tls::{
    CertificateInfo, EnsembleName, NameHolder, node_name, user_name,
};
use zabkeeper_tree::api::AccessName;

/// All names that have a meaning for Zabkeeper end with this domain.
const DOMAIN: &str = "zabkeeper.internal";

/// The node or user that a certificate is for.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Subject {
    /// Any node of the ensemble, with the host names and IP addresses that programs like `curl`
    /// check.
    Node(Vec<String>),
    /// A client that authenticates as this user.
    Client(AccessName),
}

impl Subject {
    /// The name of the certificate's file in a node's or client's directory.
    pub const fn certificate_file(&self) -> &'static str {
        match self {
            Self::Node(_) => "node.crt",
            Self::Client(_) => "client.crt",
        }
    }

    /// The name of the private key's file in a node's or client's directory.
    pub const fn key_file(&self) -> &'static str {
        match self {
            Self::Node(_) => "node.key",
            Self::Client(_) => "client.key",
        }
    }

    /// The names and usages of a certificate for this subject.
    pub(super) fn params(&self, ensemble: &str) -> Result<CertificateParams, CertsError> {
        let mut usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let (common_name, names) = match self {
            Self::Node(hosts) => {
                hosts.iter().try_for_each(|host| check_host(host))?;
                usages.push(ExtendedKeyUsagePurpose::ServerAuth);
                ("Zabkeeper node", [&[node_name(ensemble)], hosts.as_slice()].concat())
            }
            Self::Client(user) => (user.as_str(), vec![user_name(user.as_str(), ensemble)]),
        };
        let mut params = CertificateParams::new(names).map_err(CertsError::signing)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.extended_key_usages = usages;
        Ok(params)
    }

    /// The reverse of [`Self::params`].
    pub(super) fn of(certificate: &CertificateInfo) -> Option<Self> {
        let (first, hosts) = certificate.dns_names.split_first()?;
        let addresses = certificate.ip_addresses.iter().map(ToString::to_string);
        match EnsembleName::parse(first)?.holder {
            NameHolder::Node => Some(Self::Node(hosts.iter().cloned().chain(addresses).collect())),
            NameHolder::User(user) => Some(Self::Client(user)),
            NameHolder::Authority => None,
        }
    }
}

fn check_host(host: &str) -> Result<(), CertsError> {
    let name = host.trim_prefix("*.");
    let is_valid = match ServerName::try_from(name) {
        Ok(ServerName::DnsName(_)) => !name.ends_with('.'),
        Ok(_) => name == host,
        Err(_) => false,
    };
    // Such a name could make the node a user, or a node of another ensemble.
    let is_reserved = format!(".{}", name.to_ascii_lowercase()).ends_with(&format!(".{DOMAIN}"));
    let problem = match (is_valid, is_reserved) {
        (true, false) => return Ok(()),
        (true, true) => "is reserved for the names of nodes and users; leave it out",
        (false, _) => {
            "is no host name or IP address; write it like zk1.example.com, without a port"
        }
    };
    Err(CertsError::InvalidInput(format!("'{host}' {problem}")))
}
