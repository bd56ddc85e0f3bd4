//! What a certificate says about its holder. Nothing here verifies a certificate.

use super::ensemble_name::EnsembleName;
use std::net::IpAddr;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Version};

/// The contents of a certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct CertificateInfo {
    /// The distinguished name of the holder, such as `O=Example, CN=billing`.
    pub subject: String,
    /// The distinguished name of the CA.
    pub issuer: String,
    /// The subject's CN. It never identifies a node or a user.
    pub common_name: Option<String>,
    /// The DNS names and URIs among the subject alternative names.
    pub names: Vec<String>,
    /// The DNS names among [`Self::names`].
    pub dns_names: Vec<String>,
    /// The IP addresses among the subject alternative names.
    pub ip_addresses: Vec<IpAddr>,
    /// The start of the validity, in seconds since 1970.
    pub not_before: i64,
    /// The end of the validity, in seconds since 1970.
    pub not_after: i64,
    /// True if the extended key usages include `serverAuth`, or are not restricted.
    pub allows_server_auth: bool,
    /// True if the extended key usages include `clientAuth`, or are not restricted.
    pub allows_client_auth: bool,
    /// True if the holder may issue certificates.
    pub is_ca: bool,
}

impl CertificateInfo {
    /// Reads a certificate in DER form. `None` if it is damaged.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let usages = certificate.extended_key_usage().ok()?.map(|extension| extension.value);
        let subject = certificate.subject();
        let common_name = subject.iter_common_name().find_map(|name| name.as_str().ok());
        // Version 1 has no extension that could mark a CA, and is still in use for old roots.
        let is_old_root =
            certificate.version() == X509Version::V1 && subject == certificate.issuer();
        let mut info = Self {
            subject: subject.to_string(),
            issuer: certificate.issuer().to_string(),
            common_name: common_name.map(str::to_owned),
            names: Vec::new(),
            dns_names: Vec::new(),
            ip_addresses: Vec::new(),
            not_before: certificate.validity().not_before.timestamp(),
            not_after: certificate.validity().not_after.timestamp(),
            allows_server_auth: usages.is_none_or(|usages| usages.server_auth),
            allows_client_auth: usages.is_none_or(|usages| usages.client_auth),
            is_ca: certificate.is_ca() || is_old_root,
        };
        if let Some(extension) = certificate.subject_alternative_name().ok()? {
            for name in &extension.value.general_names {
                info.add_name(name);
            }
        }
        Some(info)
    }

    fn add_name(&mut self, name: &GeneralName<'_>) {
        // The constraints of a CA apply to one kind of name, so neither may pass for the other.
        match *name {
            GeneralName::DNSName(name) if !name.contains(':') => {
                self.names.push(name.to_owned());
                self.dns_names.push(name.to_owned());
            }
            GeneralName::URI(uri) if uri.contains(':') => self.names.push(uri.to_owned()),
            GeneralName::IPAddress(bytes) => {
                if let Ok(octets) = <[u8; 4]>::try_from(bytes) {
                    self.ip_addresses.push(octets.into());
                } else if let Ok(octets) = <[u8; 16]>::try_from(bytes) {
                    self.ip_addresses.push(octets.into());
                }
            }
            _ => {}
        }
    }

    /// True if the certificate lists this DNS name itself. A wildcard that covers it does not
    /// count.
    pub fn has_dns_name(&self, name: &str) -> bool {
        !name.contains('*') && self.dns_names.iter().any(|own| own.eq_ignore_ascii_case(name))
    }

    /// The ensemble that the certificate names: in a DNS name, or in the CN if it is a CA's.
    pub fn ensemble(&self) -> Option<String> {
        let authority_name = self.common_name.iter().filter(|_| self.is_ca);
        let mut names = self.dns_names.iter().chain(authority_name);
        names.find_map(|name| EnsembleName::parse(name)).map(|name| name.ensemble)
    }
}
