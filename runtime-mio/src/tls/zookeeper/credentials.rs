//! One generation of the listener's certificate and CAs.

use super::client_trust::{CA_FIELD, OwnTrust};
use super::config::ZooKeeperTlsConfig;
use crate::tls::config::TlsConfig;
use crate::tls::credentials::CredentialFiles;
use crate::tls::error::TlsError;
use crate::tls::lifetime::{Deadline, describe_remaining};
use crate::tls::listener::ClientAuth;
use crate::tls::names::{RESERVED_SUFFIX, quote};
use crate::tls::trust::unix_time;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use x509_parser::parse_x509_certificate;
use zabkeeper_client::parts::tls::{CertificateInfo, TlsFile, load_key};

const CERT_FIELD: &str = "ZooKeeper.Tls.Cert";
const KEY_FIELD: &str = "ZooKeeper.Tls.Key";

/// The contents of the listener's files.
#[derive(PartialEq, Eq)]
pub(super) struct ListenerFiles {
    cert: TlsFile,
    key: TlsFile,
    ca: Option<TlsFile>,
}

impl ListenerFiles {
    /// `node` has the files that the node has verified and uses now, if it has TLS.
    pub(super) fn read(
        config: &ZooKeeperTlsConfig,
        node: Option<&CredentialFiles>,
    ) -> Result<Self, TlsError> {
        let read = |field, path: &Path| TlsFile::read(path).map_err(|it| TlsError::new(field, it));
        let (cert, key) = match (&config.cert, &config.key, node) {
            (Some(cert), key, _) => {
                (read(CERT_FIELD, cert)?, read(KEY_FIELD, key.as_ref().unwrap_or(cert))?)
            }
            (None, None, Some(node)) => (node.cert.clone(), node.key.clone()),
            (None, Some(_), _) => {
                return Err(TlsError::new(CERT_FIELD, "missing; name the certificate of Key"));
            }
            (None, None, None) => {
                let message = "missing, and the node has no Tls; name the listener's certificate";
                return Err(TlsError::new(CERT_FIELD, message));
            }
        };
        if config.ca.is_none() && node.is_none() && config.client_auth != ClientAuth::None {
            let message = "missing, and the node has no Tls; name the CAs of the clients, or set \
                           ClientAuth to none";
            return Err(TlsError::new(CA_FIELD, message));
        }
        let ca = config.ca.as_deref().map(|path| read(CA_FIELD, path)).transpose()?;
        Ok(Self { cert, key, ca })
    }

    /// Unlike a node's certificate, this one may be self-signed, and needs no particular name.
    fn parse_identity(&self) -> Result<(CertifiedKey, CertificateInfo, Deadline), TlsError> {
        let certificates = self.cert.certificates().map_err(|it| TlsError::new(CERT_FIELD, it))?;
        let (mut chain, mut infos): (Vec<_>, Vec<_>) = certificates.into_iter().unzip();
        let key = self.key.private_key().map_err(|error| TlsError::new(KEY_FIELD, error))?;
        let key = load_key(&key, &chain).ok_or_else(|| {
            let message = "the key is damaged, or of an unsupported type; use P-256, P-384, \
                           Ed25519, or RSA with 2048 to 4096 bits";
            TlsError::new(KEY_FIELD, message)
        })?;
        let has_key = |der: &CertificateDer<'_>| {
            let pair = parse_x509_certificate(der).ok().zip(key.public_key());
            pair.is_some_and(|((_, parsed), key)| parsed.public_key().raw == key.as_ref())
        };
        let holder_index = chain.iter().position(has_key).ok_or_else(|| {
            let message = "the key does not match the certificate; copy both from the same source";
            TlsError::new(KEY_FIELD, message)
        })?;
        let holder = infos.swap_remove(holder_index);
        if !holder.allows_server_auth {
            let message = "the certificate lacks the extended key usage serverAuth; issue it again";
            return Err(TlsError::new(CERT_FIELD, message));
        }
        chain.split_at_mut(holder_index + 1).0.rotate_right(1);
        // Clients may not need the rest of the chain, but they need the holder's CA.
        let own_cas = infos.iter().filter(|info| info.subject == holder.issuer);
        let deadline = Deadline::of(&holder).earliest(Deadline::latest(own_cas.map(Deadline::of)));
        Ok((CertifiedKey::new(chain, key), holder, deadline))
    }
}

pub(super) struct ListenerCredentials {
    pub(super) files: ListenerFiles,
    pub(super) certified_key: Arc<CertifiedKey>,
    pub(super) summary: ZooKeeperCertificate,
    /// `None` if the node's trust applies.
    pub(super) own_trust: Option<Arc<OwnTrust>>,
}

impl ListenerCredentials {
    pub(super) fn new(files: ListenerFiles, config: &ZooKeeperTlsConfig) -> Result<Self, TlsError> {
        let (certified_key, holder, deadline) = files.parse_identity()?;
        let trusted = files.ca.as_ref().map(TlsFile::certificates).transpose();
        let trusted = trusted.map_err(|error| TlsError::new(CA_FIELD, error))?;
        let own_trust = trusted.map(OwnTrust::new).transpose().map_err(|error| {
            TlsError::new(CA_FIELD, format_args!("a CA is not usable ({error}); copy it again"))
        })?;
        let trust_in_use = own_trust.as_ref().filter(|_| config.client_auth != ClientAuth::None);
        let summary = ZooKeeperCertificate {
            hosts: host_names(&holder),
            // The node checks its own certificate, and warns of it.
            deadline: if config.cert.is_some() { deadline } else { Deadline::NEVER },
            holder_expires_at: Deadline::of(&holder).expires_at,
            client_ca: trust_in_use.map_or(Deadline::NEVER, OwnTrust::deadline),
        };
        Ok(Self {
            files,
            certified_key: Arc::new(certified_key),
            summary,
            own_trust: own_trust.map(Arc::new),
        })
    }

    pub(super) fn check_replaces(&self, current: &Self) -> Result<(), TlsError> {
        let (new, current) = (self.summary.deadline, current.summary.deadline);
        new.check_replaces(&current, CERT_FIELD, "the certificate or its CA", unix_time())
    }
}

impl ZooKeeperTlsConfig {
    /// Checks the files as a start does, and describes the listener's certificate. `node` is the
    /// node's TLS configuration, if it has one.
    pub fn check(&self, node: Option<&TlsConfig>) -> Result<ZooKeeperCertificate, TlsError> {
        let node = node.map(TlsConfig::load).transpose()?;
        let files = ListenerFiles::read(self, node.as_ref().and_then(|node| node.files.as_pem()))?;
        Ok(ListenerCredentials::new(files, self)?.summary)
    }
}

/// A description of the certificate of the ZooKeeper port, for operators.
#[derive(Clone, Debug)]
pub struct ZooKeeperCertificate {
    hosts: Vec<String>,
    pub(super) deadline: Deadline,
    pub(super) holder_expires_at: u64,
    pub(super) client_ca: Deadline,
}

fn host_names(holder: &CertificateInfo) -> Vec<String> {
    let names = holder.dns_names.iter().filter(|name| !name.ends_with(RESERVED_SUFFIX));
    names.cloned().chain(holder.ip_addresses.iter().map(ToString::to_string)).collect()
}

impl ZooKeeperCertificate {
    /// A warning with its remedy, if the certificate or the CA of clients expires soon. The node
    /// warns of its own.
    pub fn expiry_warning(&self) -> Option<String> {
        let now = unix_time();
        if let Some(when) = self.deadline.describe_problem(now) {
            return Some(format!(
                "the certificate of the ZooKeeper port {when}; replace {CERT_FIELD}"
            ));
        }
        let when = self.client_ca.describe_problem(now)?;
        Some(format!("the last certificate in {CA_FIELD} {when}; add a new one"))
    }

    /// A warning with its remedy, if the certificate names no host.
    pub fn host_name_warning(&self) -> Option<String> {
        let text = "the certificate of the ZooKeeper port has no host name among its subject \
                    alternative names, which Java clients verify; issue it with the names that \
                    clients connect to, for example with `zabkeeper certs node HOST...`";
        self.hosts.is_empty().then(|| text.to_owned())
    }
}

impl fmt::Display for ZooKeeperCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = if self.hosts.is_empty() { "no host".to_owned() } else { quote(&self.hosts) };
        let when = describe_remaining(self.holder_expires_at, unix_time());
        write!(f, "the certificate for {hosts} {when}")
    }
}
