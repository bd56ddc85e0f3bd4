//! One version of the stores of `ssl.quorum.*`, and the checks of the node's own certificate.

use super::holder::CertificateHolder;
use super::host_names::HostNames;
use super::key_store::StoreContents;
use super::own_trust::OwnTrust;
use super::quorum_settings::{KEY_STORE, QuorumSettings, TRUST_STORE};
use super::quorum_trust::{QuorumTrust, with_remedy_for_stores};
use rustls::pki_types::UnixTime;
use rustls::sign::CertifiedKey;
use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_client::parts::tls::CertificateInfo;
use zabkeeper_runtime_mio::tls::TlsConfig;
use zabkeeper_runtime_mio::tls::TlsError;
use zabkeeper_runtime_mio::tls::parts::check_supported;
use zabkeeper_runtime_mio::tls::parts::describe_refusal;
use zabkeeper_runtime_mio::tls::parts::{
    CredentialSource, NodeIdentity, NodeTrust, SourceFiles, SourceSettings,
};
use zabkeeper_runtime_mio::tls::parts::{Deadline, Lifetime};
use zabkeeper_runtime_mio::tls::parts::{ServerHosts, normalize_host};
use zabkeeper_zookeeper::zoo_cfg::ZooConfig;

/// Uses `ssl.quorum.*` for the server with this number. `None` unless the file has `sslQuorum=true`,
/// and names both stores.
pub fn quorum_tls_config(config: &ZooConfig, server_id: u32) -> Option<TlsConfig> {
    QuorumSettings::from_zoo_cfg(config, server_id).map(TlsConfig::from_source)
}

#[derive(Clone, PartialEq, Eq)]
struct QuorumStores {
    settings: QuorumSettings,
    key_store: StoreContents,
    trust_store: StoreContents,
}

impl CredentialSource for QuorumSettings {
    fn read(&self) -> Result<Arc<dyn SourceFiles>, TlsError> {
        let (key_store, trust_store) = (self.key_store.read()?, self.trust_store.read()?);
        Ok(Arc::new(QuorumStores { settings: self.clone(), key_store, trust_store }))
    }
}

impl SourceFiles for QuorumStores {
    fn decode(&self, previous: Option<&dyn NodeTrust>) -> Result<NodeIdentity, TlsError> {
        let previous = previous.and_then(|trust| (trust as &dyn Any).downcast_ref::<QuorumTrust>());
        let settings = &self.settings;
        let now = UnixTime::now();
        let CertificateHolder { key, certificate: own_certificate, info: holder, .. } =
            CertificateHolder::find(self.key_store.key_and_chain()?)
                .map_err(|error| key_store_error(settings, error))?;
        check_supported(&own_certificate)
            .map_err(|error| key_store_error(settings, describe_refusal(&error)))?;
        let trusted = self.trust_store.trusted_certificates()?;
        let store = OwnTrust::for_setting(TRUST_STORE.location, trusted).map_err(|error| {
            let path = settings.trust_store.path().display();
            let message = format!("{path}: a CA is not usable ({error}); import it again");
            TlsError::new(TRUST_STORE.location, message)
        })?;
        let server_hosts = match previous {
            Some(previous) => previous.server_hosts.clone(),
            None => {
                settings.verifies_hosts.then(|| Arc::new(ServerHosts::of_lines(&settings.hosts)))
            }
        };
        let own_ca = store.ca_deadline_for(&key.cert, now);
        let own_names = HostNames::of(&own_certificate, &holder);
        let verdict = store.verify_ignoring_ca_dates(&key.cert, now);
        let accepts_own_chain = verdict.is_ok();
        let checks_own_dates = !store.lists(&own_certificate) && is_from_ca(&store, &key, &holder);
        let trust = QuorumTrust {
            store,
            own_certificate,
            own_names,
            checks_own_dates,
            accepts_own_chain,
            own_ca,
            server_hosts,
        };
        let lifetime = Lifetime { certificate: trust.store.chain_deadline(&key.cert), ca: own_ca };
        check_holder(&holder, checks_own_dates, now)
            .map_err(|problem| key_store_error(settings, problem))?;
        // A trust store may list only the other servers. But if it has accepted this one, the others
        // probably have a copy of it, and would refuse a certificate that it refuses.
        let must_be_accepted =
            holder.subject != holder.issuer || previous.is_some_and(|old| old.accepts_own_chain);
        if let Err(error) = verdict
            && must_be_accepted
        {
            let reason =
                describe_refusal(&with_remedy_for_stores(error, &holder, &trust.own_names));
            let path = settings.trust_store.path().display();
            let problem = format!("{path} does not accept the certificate: {reason}");
            return Err(key_store_error(settings, problem));
        }
        check_host(settings, &trust, previous)?;
        let names = trust.own_names.to_list();
        let settings = SourceSettings { key: KEY_STORE.location, trust: TRUST_STORE.location };
        Ok(NodeIdentity { key, trust: Box::new(trust), lifetime, names, settings })
    }
}

/// A CA can issue a certificate with its own subject, which only looks self-signed.
fn is_from_ca(store: &OwnTrust, key: &CertifiedKey, holder: &CertificateInfo) -> bool {
    let end = UnixTime::since_unix_epoch(Duration::from_secs(Deadline::of(holder).expires_at));
    holder.subject != holder.issuer || store.verify_ignoring_ca_dates(&key.cert, end).is_ok()
}

fn check_holder(holder: &CertificateInfo, checks_dates: bool, now: UnixTime) -> Result<(), String> {
    if !holder.allows_server_auth || !holder.allows_client_auth {
        return Err(
            "the certificate needs the extended key usages serverAuth and clientAuth; issue \
                    it again"
                .to_owned(),
        );
    }
    let deadline = Deadline::of(holder);
    match deadline.describe_problem(now.as_secs()) {
        Some(problem) if checks_dates && !deadline.is_valid(now.as_secs()) => {
            Err(format!("the certificate {problem}; renew it, or check the clocks"))
        }
        _ => Ok(()),
    }
}

/// ZooKeeper also tries the addresses of a name, and the name of an address. A node does not,
/// because a forged DNS answer could then make a client's certificate count as a node's.
fn check_host(
    settings: &QuorumSettings,
    trust: &QuorumTrust,
    previous: Option<&QuorumTrust>,
) -> Result<(), TlsError> {
    let names = &trust.own_names;
    if trust.names_a_server(names) {
        return Ok(());
    }
    // If the node's line has 0.0.0.0, only its previous certificate shows what the others expect.
    if let Some(old) = previous.filter(|old| trust.names_a_server(&old.own_names)) {
        let problem = format!(
            "the certificate is for {names}, which is the host of no server; issue one for {}",
            old.own_names
        );
        return Err(key_store_error(settings, problem));
    }
    let own_host = settings.own_host.as_deref().and_then(normalize_host);
    let Some(host) = own_host.filter(|host| !names.covers(host)) else { return Ok(()) };
    let problem = format!(
        "the certificate is for {names}, but this server's line has {host}, and a node does not ask \
         DNS whether they are the same; write the certificate's host in server.N on all servers, \
         or issue a certificate that also names {host}"
    );
    Err(key_store_error(settings, problem))
}

fn key_store_error(settings: &QuorumSettings, problem: impl fmt::Display) -> TlsError {
    let path = settings.key_store.path().display();
    TlsError::new(KEY_STORE.location, format_args!("{path}: {problem}"))
}
