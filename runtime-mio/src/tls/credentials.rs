//! One generation of a node's certificate and CAs, with the configurations for rustls.

use super::error::{TlsError, describe_refusal};
use super::issuers::TrustedCa;
use super::lifetime::{Deadline, Lifetime, describe_remaining};
use super::listener::Listener;
use super::names::{NamePolicy, find_ensemble, host_names, normalize, quote};
use super::settings::TlsSettings;
use super::source::{NodeIdentity, SourceFiles, SourceSettings};
use super::trust::{CaTrust, NodesAndClients, NodesOnly, Trust, unix_time};
use super::verifiers::Verifier;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_client::parts::tls::{Identity, Roots, TlsFile, node_name, provider};

const DEFAULT_ENSEMBLE: &str = "main";

/// The contents of a node's files.
#[derive(PartialEq, Eq)]
pub(super) enum NodeFiles {
    Pem(Box<CredentialFiles>),
    Source(Arc<dyn SourceFiles>),
}

impl NodeFiles {
    pub(super) fn read(settings: &TlsSettings) -> Result<Self, TlsError> {
        Ok(match &settings.source {
            Some(source) => Self::Source(source.read()?),
            None => Self::Pem(Box::new(CredentialFiles::read(settings)?)),
        })
    }

    pub(super) fn pem_identity(&self) -> Option<PemIdentity> {
        let Self::Pem(files) = self else { return None };
        Some(PemIdentity { cert: files.cert.clone(), key: files.key.clone() })
    }
}

/// A copy of the node's certificate and key, for a frontend's port that has none of its own.
#[doc(hidden)]
pub struct PemIdentity {
    pub cert: TlsFile,
    pub key: TlsFile,
}

/// The contents of the files in `Tls`.
#[derive(PartialEq, Eq)]
pub(super) struct CredentialFiles {
    ca: TlsFile,
    cert: TlsFile,
    key: TlsFile,
    client_ca: Option<TlsFile>,
}

impl CredentialFiles {
    pub(super) fn read(settings: &TlsSettings) -> Result<Self, TlsError> {
        let read = |field, path: &Path| TlsFile::read(path).map_err(|it| TlsError::new(field, it));
        let client_ca = settings.client_ca.as_deref().map(|path| read("Tls.ClientCa", path));
        Ok(Self {
            ca: read("Tls.Ca", &settings.ca)?,
            cert: read("Tls.Cert", &settings.cert)?,
            key: read("Tls.Key", &settings.key)?,
            client_ca: client_ca.transpose()?,
        })
    }

    fn parse_identity(&self) -> Result<Identity, TlsError> {
        self.key.private_key().map_err(|error| TlsError::new("Tls.Key", error))?;
        let identity = Identity::parse(&self.cert, &self.key);
        identity
            .and_then(|identity| identity.check_node_usage().map(|()| identity))
            .map_err(|error| TlsError::new("Tls.Cert", error))
    }
}

/// A description of a node's certificate, for operators.
#[derive(Clone, Debug)]
pub struct CertificateSummary {
    pub(super) ensemble: String,
    pub(super) lifetime: Lifetime,
    /// The deadline of the last CA in `ClientCa`.
    pub(super) client_ca: Deadline,
    names: Vec<String>,
    hosts: Vec<String>,
    /// `None` for PEM files.
    source: Option<SourceSettings>,
}

impl CertificateSummary {
    /// A warning with its remedy, if the certificate, its CA or the CA of clients expires soon.
    pub fn expiry_warning(&self) -> Option<String> {
        if let Some(source) = self.source {
            return self.source_warning(source);
        }
        self.lifetime.warning(unix_time()).or_else(|| self.client_ca_warning())
    }

    /// The host names and IP addresses in `Tls.Cert`, which HTTP clients verify.
    pub fn hosts(&self) -> &[String] {
        &self.hosts
    }

    /// The setting that has the node's CA.
    pub(super) fn ca_setting(&self) -> &'static str {
        self.source.map_or("Tls.Ca", |source| source.trust)
    }

    fn source_warning(&self, source: SourceSettings) -> Option<String> {
        let now = unix_time();
        if let Some(when) = self.lifetime.certificate.describe_problem(now) {
            return Some(format!("the certificate in {} {when}; renew it", source.key));
        }
        let when = self.lifetime.ca.describe_problem(now)?;
        Some(format!("the CA of this node in {} {when}; replace it", source.trust))
    }

    pub(crate) fn client_ca_warning(&self) -> Option<String> {
        let when = self.client_ca.describe_problem(unix_time())?;
        Some(format!("the last CA in Tls.ClientCa {when}; add a new one"))
    }
}

impl fmt::Display for CertificateSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let now = unix_time();
        let when = describe_remaining(self.lifetime.expiry(now).certificate_at, now);
        if self.source.is_none() {
            write!(f, "ensemble {}; ", self.ensemble)?;
        }
        write!(f, "the certificate for {} {when}", quote(&self.names))
    }
}

pub(super) struct Credentials {
    pub(super) files: NodeFiles,
    pub(super) certificate: CertificateDer<'static>,
    pub(super) summary: CertificateSummary,
    pub(super) trust: Arc<Trust>,
    pub(super) accept_clients: Arc<ServerConfig>,
    pub(super) accept_nodes: Arc<ServerConfig>,
    pub(super) accept_https: Arc<ServerConfig>,
    pub(super) dial: Arc<ClientConfig>,
    pub(super) server_name: ServerName<'static>,
    pub(super) reload_interval: Duration,
}

impl Credentials {
    /// Fails unless other nodes with the same files and settings would accept this one. `previous`
    /// is the generation that the result replaces.
    pub(super) fn new(
        files: NodeFiles,
        settings: &TlsSettings,
        previous: Option<&Self>,
    ) -> Result<Self, TlsError> {
        let CheckedFiles { key, trust, summary } = match &files {
            NodeFiles::Pem(files) => {
                // A certificate of another ensemble must not move the node there.
                let ensemble = previous.map(|previous| previous.summary.ensemble.as_str());
                CheckedFiles::of_pem(files, settings, ensemble)?
            }
            NodeFiles::Source(files) => {
                let previous = previous.and_then(|previous| previous.trust.as_nodes_only());
                CheckedFiles::of_source(files.decode(previous)?)
            }
        };
        let trust = Arc::new(trust);
        let clients = || NodesAndClients(Arc::clone(&trust));
        let internal = |error| TlsError::new("Tls", error);
        Ok(Self {
            files,
            certificate: key.end_entity_cert().map_err(internal)?.clone().into_owned(),
            accept_clients: Listener::Requests.accept_config(&key, clients()).map_err(internal)?,
            accept_https: Listener::Admin.accept_config(&key, clients()).map_err(internal)?,
            accept_nodes: Listener::Messages
                .accept_config(&key, NodesOnly(Arc::clone(&trust)))
                .map_err(internal)?,
            dial: dial_config(&trust, &key).map_err(internal)?,
            server_name: ServerName::try_from(node_name(&summary.ensemble))
                .map_err(|error| TlsError::new("Tls.Ensemble", error))?,
            summary,
            trust,
            reload_interval: settings.reload_interval,
        })
    }
}

struct CheckedFiles {
    key: Arc<CertifiedKey>,
    trust: Trust,
    summary: CertificateSummary,
}

impl CheckedFiles {
    fn of_source(identity: NodeIdentity) -> Self {
        let NodeIdentity { key, trust, lifetime, names, settings } = identity;
        let summary = CertificateSummary {
            ensemble: DEFAULT_ENSEMBLE.to_owned(),
            lifetime,
            client_ca: Deadline::NEVER,
            names,
            hosts: Vec::new(),
            source: Some(settings),
        };
        Self { key: Arc::new(key), trust: Trust::NodesOnly(trust), summary }
    }

    /// `previous_ensemble` applies if the settings name none.
    fn of_pem(
        files: &CredentialFiles,
        settings: &TlsSettings,
        previous_ensemble: Option<&str>,
    ) -> Result<Self, TlsError> {
        let roots = Roots::parse(&files.ca).map_err(|error| TlsError::new("Tls.Ca", error))?;
        let client_roots = files.client_ca.as_ref().map(Roots::parse).transpose();
        let client_roots = client_roots.map_err(|error| TlsError::new("Tls.ClientCa", error))?;
        if let Some(client_roots) = &client_roots {
            check_independence(client_roots, &roots)?;
        }
        let identity = files.parse_identity()?;
        let names = normalize(&identity.info.names);
        let hosts = host_names(&identity.info);
        let ensemble = settings.ensemble.as_deref().or(previous_ensemble);
        let ensemble = ensemble.or(find_ensemble(&names)).unwrap_or(DEFAULT_ENSEMBLE).to_owned();
        let policy = NamePolicy::new(&ensemble, &settings.node_names, &settings.admins);
        let key = identity.certified_key;
        let chain = &key.cert;
        let trust = CaTrust::new(&roots, client_roots.as_ref(), policy, chain)?;
        trust.identify_node(chain, UnixTime::now()).map_err(|error| {
            let (cert, ca) = (settings.cert.display(), settings.ca.display());
            let reason = describe_refusal(&error);
            TlsError::new("Tls.Cert", format_args!("{cert} fails the check against {ca}: {reason}"))
        })?;
        let lifetime =
            Lifetime { certificate: trust.node_issuers.chain_deadline(chain), ca: trust.own_ca };
        let client_cas = client_roots.iter().flat_map(TrustedCa::all_of);
        let client_ca = Deadline::latest(client_cas.map(|ca| ca.deadline));
        let summary =
            CertificateSummary { ensemble, lifetime, client_ca, names, hosts, source: None };
        Ok(Self { key, trust: Trust::Cas(Arc::new(trust)), summary })
    }
}

/// An intermediate CA below `Ca` could issue nodes: clients would accept them at once, and nodes as
/// soon as it is no longer listed in `ClientCa`.
fn check_independence(client_roots: &Roots, roots: &Roots) -> Result<(), TlsError> {
    let is_in_ca = |subject: &str| roots.certificates.iter().any(|root| root.subject == subject);
    let mut client_cas = client_roots.certificates.iter();
    match client_cas.find(|it| !is_in_ca(&it.subject) && is_in_ca(&it.issuer)) {
        None => Ok(()),
        Some(subordinate) => Err(TlsError::new(
            "Tls.ClientCa",
            format_args!(
                "{} is signed by a CA in Tls.Ca, so it could issue nodes; put the intermediate CA \
                 of the nodes into Tls.Ca instead of the root, or use an unrelated CA",
                subordinate.subject
            ),
        )),
    }
}

fn dial_config(
    trust: &Arc<Trust>,
    key: &Arc<CertifiedKey>,
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let verifier = Verifier::new(NodesOnly(Arc::clone(trust)), true);
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(key))));
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}
