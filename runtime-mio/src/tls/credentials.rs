//! One generation of a node's certificate and CAs, with the configurations for rustls.

use super::error::{TlsError, describe_refusal};
use super::issuers::{Issuers, TrustedCa};
use super::lifetime::{Deadline, Lifetime, describe_remaining};
use super::listener::Listener;
use super::names::{NamePolicy, find_ensemble, normalize, quote};
use super::server_hosts::ServerHosts;
use super::settings::TlsSettings;
use super::trust::{NodesAndClients, NodesOnly, Trust, unix_time};
use super::verifiers::Verifier;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_client::parts::tls::{
    CertificateInfo, Identity, Roots, TlsFile, node_name, provider,
};

const DEFAULT_ENSEMBLE: &str = "main";

/// The contents of a node's files.
#[derive(PartialEq, Eq)]
pub(super) struct CredentialFiles {
    ca: TlsFile,
    pub(super) cert: TlsFile,
    pub(super) key: TlsFile,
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
}

impl CertificateSummary {
    /// A warning with its remedy, if the certificate, its CA or the CA of clients expires soon.
    pub fn expiry_warning(&self) -> Option<String> {
        self.lifetime.warning(unix_time()).or_else(|| self.client_ca_warning())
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
        write!(f, "ensemble {}; the certificate for {} {when}", self.ensemble, quote(&self.names))
    }
}

pub(super) struct Credentials {
    pub(super) files: CredentialFiles,
    pub(super) certificate: CertificateDer<'static>,
    pub(super) summary: CertificateSummary,
    pub(super) trust: Arc<Trust>,
    /// `None` unless the node uses `ssl.quorum.*`.
    pub(super) server_hosts: Option<Arc<ServerHosts>>,
    pub(super) accept_clients: Arc<ServerConfig>,
    pub(super) accept_nodes: Arc<ServerConfig>,
    pub(super) accept_https: Arc<ServerConfig>,
    pub(super) dial: Arc<ClientConfig>,
    pub(super) server_name: ServerName<'static>,
    pub(super) reload_interval: Duration,
}

impl Credentials {
    /// Fails unless other nodes with the same files and settings would accept this one.
    /// `previous_ensemble` applies if the settings name none.
    pub(super) fn new(
        files: CredentialFiles,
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
        let ensemble = settings.ensemble.as_deref().or(previous_ensemble);
        let ensemble = ensemble.or(find_ensemble(&names)).unwrap_or(DEFAULT_ENSEMBLE).to_owned();
        let policy = NamePolicy::new(&ensemble, &settings.node_names, &settings.admins);
        let key = &identity.certified_key;
        let chain = &key.cert;
        let trust = Arc::new(Trust::new(&roots, client_roots.as_ref(), policy, chain)?);
        trust.identify_node(chain, UnixTime::now()).map_err(|error| {
            let (cert, ca) = (settings.cert.display(), settings.ca.display());
            let reason = describe_refusal(&error);
            TlsError::new("Tls.Cert", format_args!("{cert} fails the check against {ca}: {reason}"))
        })?;
        let lifetime =
            Lifetime { certificate: chain_deadline(chain, &trust.node_issuers), ca: trust.own_ca };
        let client_cas = client_roots.iter().flat_map(TrustedCa::all_of);
        let client_ca = Deadline::latest(client_cas.map(|ca| ca.deadline));
        let clients = || NodesAndClients(Arc::clone(&trust));
        let internal = |error| TlsError::new("Tls", error);
        Ok(Self {
            files,
            certificate: identity
                .certified_key
                .end_entity_cert()
                .map_err(internal)?
                .clone()
                .into_owned(),
            accept_clients: Listener::Requests.accept_config(key, clients()).map_err(internal)?,
            accept_https: Listener::Admin.accept_config(key, clients()).map_err(internal)?,
            accept_nodes: Listener::Messages
                .accept_config(key, NodesOnly(Arc::clone(&trust)))
                .map_err(internal)?,
            dial: dial_config(&trust, &identity).map_err(internal)?,
            server_name: ServerName::try_from(node_name(&ensemble))
                .map_err(|error| TlsError::new("Tls.Ensemble", error))?,
            summary: CertificateSummary { ensemble, lifetime, client_ca, names },
            trust,
            server_hosts: None,
            reload_interval: settings.reload_interval,
        })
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

/// Considers only what the node needs of its chain. While a CA is being replaced, it contains more.
fn chain_deadline(chain: &[CertificateDer<'_>], issuers: &Issuers) -> Deadline {
    let now = UnixTime::now();
    let mut prefixes = (1..chain.len()).filter_map(|len| chain.get(..len));
    let chain = prefixes.find(|prefix| issuers.verify_chain(prefix, now).is_ok()).unwrap_or(chain);
    let infos = chain.iter().filter_map(|der| CertificateInfo::parse(der));
    infos.map(|info| Deadline::of(&info)).fold(Deadline::NEVER, Deadline::earliest)
}

fn dial_config(
    trust: &Arc<Trust>,
    identity: &Identity,
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let verifier = Verifier::new(NodesOnly(Arc::clone(trust)), true);
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(identity.resolver());
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}
