//! One generation of the listener's certificate and CAs.

use super::client_trust::{CA_FIELD, OwnTrust};
use super::config::{CERT_SETTINGS, ListenerStores, ZooKeeperTlsConfig};
use super::refused_clients::RefusedClients;
use crate::tls::holder::CertificateHolder;
use crate::tls::key_store::{KeyAndChain, KeyStore, StoreContents};
use rustls::sign::CertifiedKey;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use zabkeeper_client::parts::tls::{CertificateInfo, TlsFile};
use zabkeeper_runtime_mio::tls::ClientAuth;
use zabkeeper_runtime_mio::tls::TlsConfig;
use zabkeeper_runtime_mio::tls::TlsError;
use zabkeeper_runtime_mio::tls::parts::PemIdentity;
use zabkeeper_runtime_mio::tls::parts::host_names;
use zabkeeper_runtime_mio::tls::parts::quote;
use zabkeeper_runtime_mio::tls::parts::unix_time;
use zabkeeper_runtime_mio::tls::parts::{Deadline, describe_remaining};

const CERT_FIELD: &str = CERT_SETTINGS.location;
const KEY_FIELD: &str = "ZooKeeper.Tls.Key";

/// The contents of the listener's files.
#[derive(PartialEq, Eq)]
pub(super) struct ListenerFiles {
    identity: IdentityFiles,
    ca: Option<StoreContents>,
}

#[derive(PartialEq, Eq)]
enum IdentityFiles {
    Store(StoreContents),
    Separate { cert: TlsFile, key: TlsFile },
}

impl IdentityFiles {
    fn key_and_chain(&self) -> Result<KeyAndChain, TlsError> {
        match self {
            Self::Store(store) => store.key_and_chain(),
            Self::Separate { cert, key } => Ok(KeyAndChain {
                chain: cert.certificates().map_err(|error| TlsError::new(CERT_FIELD, error))?,
                key: key.private_key().map_err(|error| TlsError::new(KEY_FIELD, error))?,
            }),
        }
    }

    /// `field` is at fault if there are two files.
    fn error(&self, field: &'static str, message: &str) -> TlsError {
        match self {
            Self::Store(store) => store.error(message),
            Self::Separate { .. } => TlsError::new(field, message),
        }
    }
}

impl ListenerFiles {
    /// `node` has the files that the node has verified and uses now, if it has TLS.
    pub(super) fn read(
        config: &ZooKeeperTlsConfig,
        stores: &ListenerStores,
        node: Option<&PemIdentity>,
    ) -> Result<Self, TlsError> {
        let read = |field, path: &Path| TlsFile::read(path).map_err(|it| TlsError::new(field, it));
        let identity = match (&stores.key, &config.cert, &config.key, node) {
            (Some(store), ..) => IdentityFiles::Store(store.read()?),
            (None, Some(cert), Some(key), _) => IdentityFiles::Separate {
                cert: read(CERT_FIELD, cert)?,
                key: read(KEY_FIELD, key)?,
            },
            (None, _, None, Some(node)) => {
                IdentityFiles::Separate { cert: node.cert.clone(), key: node.key.clone() }
            }
            (None, None, Some(_), _) => {
                return Err(TlsError::new(CERT_FIELD, "missing; name the certificate of Key"));
            }
            (None, _, None, None) => {
                let message = "missing, and the node has no Tls; name the listener's certificate";
                return Err(TlsError::new(CERT_FIELD, message));
            }
        };
        if config.ca.is_none() && node.is_none() && config.client_auth != ClientAuth::None {
            let message = "missing, and the node has no Tls; name the CAs of the clients, or set \
                           ClientAuth to none";
            return Err(TlsError::new(CA_FIELD, message));
        }
        let ca = stores.trust.as_ref().map(KeyStore::read).transpose()?;
        Ok(Self { identity, ca })
    }

    /// Unlike a node's certificate, this one may be self-signed, and needs no particular name.
    fn parse_identity(&self) -> Result<(CertifiedKey, CertificateInfo, Deadline), TlsError> {
        let CertificateHolder { key, info: holder, issuers, .. } =
            CertificateHolder::find(self.identity.key_and_chain()?)
                .map_err(|error| self.identity.error(KEY_FIELD, &error.to_string()))?;
        if !holder.allows_server_auth {
            let message = "the certificate lacks the extended key usage serverAuth; issue it again";
            return Err(self.identity.error(CERT_FIELD, message));
        }
        // Clients may not need the rest of the chain, but they need the holder's CA.
        let own_cas = issuers.iter().filter(|info| info.subject == holder.issuer);
        let deadline = Deadline::of(&holder).earliest(Deadline::latest(own_cas.map(Deadline::of)));
        Ok((key, holder, deadline))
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
        let own_trust = files.ca.as_ref().map(parse_trust).transpose()?;
        let trust_in_use = own_trust.as_ref().filter(|_| config.client_auth != ClientAuth::None);
        let mut refused = RefusedClients::default();
        if let (Some(store), Some(own)) = (&files.ca, certified_key.cert.first())
            && trust_in_use.is_some()
        {
            refused = RefusedClients::find(
                own,
                &store.trusted_certificates()?,
                store.setting(),
                unix_time(),
            );
        }
        if config.client_auth != ClientAuth::Need {
            refused.of_some.append(&mut refused.of_all);
        }
        let summary = ZooKeeperCertificate {
            refused,
            cert_setting: match &files.identity {
                IdentityFiles::Store(store) => store.setting(),
                IdentityFiles::Separate { .. } => CERT_FIELD,
            },
            ca_setting: files.ca.as_ref().map_or(CA_FIELD, StoreContents::setting),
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
        new.check_replaces(
            &current,
            self.summary.cert_setting,
            "the certificate or its CA",
            unix_time(),
        )
    }
}

fn parse_trust(store: &StoreContents) -> Result<OwnTrust, TlsError> {
    OwnTrust::for_setting(store.setting(), store.trusted_certificates()?)
        .map_err(|error| store.error(format_args!("a CA is not usable ({error}); copy it again")))
}

impl ZooKeeperTlsConfig {
    /// Checks the files as a start does, and describes the listener's certificate. `node` is the
    /// node's TLS configuration, if it has one.
    pub fn check(&self, node: Option<&TlsConfig>) -> Result<ZooKeeperCertificate, TlsError> {
        let node = node.map(TlsConfig::check_pem_identity).transpose()?.flatten();
        let files = ListenerFiles::read(self, &self.stores(), node.as_ref())?;
        Ok(ListenerCredentials::new(files, self)?.summary)
    }
}

/// A description of the certificate of the ZooKeeper port, for operators.
#[derive(Clone, Debug)]
pub struct ZooKeeperCertificate {
    hosts: Vec<String>,
    refused: RefusedClients,
    cert_setting: &'static str,
    ca_setting: &'static str,
    pub(super) deadline: Deadline,
    pub(super) holder_expires_at: u64,
    pub(super) client_ca: Deadline,
}

impl ZooKeeperCertificate {
    /// A warning with its remedy, if the certificate or the CA of clients expires soon. The node
    /// warns of its own.
    pub fn expiry_warning(&self) -> Option<String> {
        let now = unix_time();
        if let Some(when) = self.deadline.describe_problem(now) {
            return Some(format!(
                "the certificate of the ZooKeeper port {when}; replace {}",
                self.cert_setting
            ));
        }
        let when = self.client_ca.describe_problem(now)?;
        Some(format!("the last certificate in {} {when}; add a new one", self.ca_setting))
    }

    /// The host names and IP addresses in the certificate, which Java clients verify.
    pub fn hosts(&self) -> &[String] {
        &self.hosts
    }

    /// A warning with its remedy, if the certificate names no host.
    pub fn host_name_warning(&self) -> Option<String> {
        let text = "the certificate of the ZooKeeper port has no host name among its subject \
                    alternative names, which Java clients verify; issue it with the names that \
                    clients connect to";
        let is_from_json = self.cert_setting == CERT_FIELD;
        let example =
            if is_from_json { ", for example with `zabkeeper certs node HOST...`" } else { "" };
        self.hosts.is_empty().then(|| format!("{text}{example}"))
    }

    /// Why the node would refuse all clients that ZooKeeper admits with the same files.
    #[doc(hidden)]
    pub fn lockout_obstacles(&self) -> &[String] {
        &self.refused.of_all
    }

    /// Why it may refuse some of them.
    #[doc(hidden)]
    pub fn lockout_remarks(&self) -> &[String] {
        &self.refused.of_some
    }
}

impl fmt::Display for ZooKeeperCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = if self.hosts.is_empty() { "no host".to_owned() } else { quote(&self.hosts) };
        let when = describe_remaining(self.holder_expires_at, unix_time());
        write!(f, "the certificate for {hosts} {when}")
    }
}
