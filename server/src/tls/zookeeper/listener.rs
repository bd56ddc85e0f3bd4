//! The current credentials of the listener, and the thread that reloads them.

use super::client_trust::ClientTrust;
use super::config::{ListenerStores, ZooKeeperTlsConfig};
use super::credentials::{ListenerCredentials, ListenerFiles, ZooKeeperCertificate};
use super::refusal::{PLAIN_TEXT_REFUSAL, describe_refusal};
use super::subject::x509_id;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, io};
use zabkeeper_runtime_mio::parts::{ReloadFailures, Reminder, spawn_reloader};
use zabkeeper_runtime_mio::tls::ClientAuth;
use zabkeeper_runtime_mio::tls::NodeTls;
use zabkeeper_runtime_mio::tls::TlsError;
use zabkeeper_runtime_mio::tls::parts::Listener;
use zabkeeper_runtime_mio::tls::parts::ListenerTls;
use zabkeeper_runtime_mio::tls::parts::{DEFAULT_RELOAD_INTERVAL, MIN_RELOAD_INTERVAL};
use zabkeeper_runtime_mio::tls::parts::{TrustPolicy, Verdict};

/// The TLS state of the listener, which the event loop and other threads share.
#[derive(Clone)]
pub(crate) struct ZooKeeperTls(Arc<ListenerShared>);

struct ListenerShared {
    config: ZooKeeperTlsConfig,
    stores: ListenerStores,
    node: Option<NodeTls>,
    credentials: Mutex<Arc<ListenerCredentials>>,
    generation: AtomicU64,
    check_count: AtomicU64,
    reload_failures: ReloadFailures,
}

impl ZooKeeperTls {
    pub(crate) fn open(
        config: &ZooKeeperTlsConfig,
        node: Option<&NodeTls>,
    ) -> Result<Self, TlsError> {
        let stores = config.stores();
        let credentials = ListenerCredentials::new(read_files(config, &stores, node)?, config)?;
        Ok(Self(Arc::new(ListenerShared {
            config: config.clone(),
            stores,
            node: node.cloned(),
            credentials: Mutex::new(Arc::new(credentials)),
            generation: AtomicU64::new(0),
            check_count: AtomicU64::new(0),
            reload_failures: ReloadFailures::default(),
        })))
    }

    /// Starts a thread that calls `notify` whenever [`Self::check_count`] changes. It ends one
    /// interval after the last clone of this value is dropped.
    pub(crate) fn spawn_reloader(&self, notify: impl Fn() + Send + 'static) -> io::Result<()> {
        let mut expiry = Reminder::default();
        expiry.update(self.certificate().expiry_warning());
        let weak = Arc::downgrade(&self.0);
        let mut checked_at = UnixTime::now();
        let reload = move || {
            let tls = Self(weak.upgrade()?);
            tls.reload_failures().record(tls.load_if_changed().err().map(|problem| {
                format!("cannot reload TLS, so the previous files stay in use: {problem}")
            }));
            expiry.update(tls.certificate().expiry_warning());
            checked_at = tls.check_ca_dates(checked_at);
            tls.0.check_count.fetch_add(1, Ordering::AcqRel);
            notify();
            Some(tls.0.reload_interval())
        };
        spawn_reloader("zookeeper tls", self.0.reload_interval(), reload)
    }

    /// Has the open connections verified again if a CA has expired. Returns the time of this check.
    fn check_ca_dates(&self, previous_check_at: UnixTime) -> UnixTime {
        let now = UnixTime::now();
        if let Some(trust) = &self.credentials().own_trust
            && trust.have_valid_cas_changed(previous_check_at, now)
        {
            self.0.generation.fetch_add(1, Ordering::AcqRel);
        }
        now
    }

    fn load_if_changed(&self) -> Result<(), TlsError> {
        let files = read_files(&self.0.config, &self.0.stores, self.0.node.as_ref())?;
        if files != self.credentials().files {
            let credentials = Arc::new(ListenerCredentials::new(files, &self.0.config)?);
            credentials.check_replaces(&self.credentials())?;
            let summary = credentials.summary.clone();
            *self.0.credentials.lock().unwrap_or_else(PoisonError::into_inner) = credentials;
            self.0.generation.fetch_add(1, Ordering::AcqRel);
            log::info!("reloaded ZooKeeper.Tls: {summary}");
        }
        Ok(())
    }

    pub(crate) fn certificate(&self) -> ZooKeeperCertificate {
        self.credentials().summary.clone()
    }

    /// The Unix time at which the listener's certificate expires.
    pub(crate) fn certificate_expires_at(&self) -> u64 {
        let summary = &self.credentials().summary;
        summary.deadline.expires_at.min(summary.holder_expires_at)
    }

    /// The Unix time at which the last certificate in `ZooKeeper.Tls.Ca` expires, if that is in use.
    pub(crate) fn ca_expires_at(&self) -> Option<u64> {
        Some(self.credentials().summary.client_ca.expires_at).filter(|at| *at < u64::MAX)
    }

    pub(crate) fn client_auth(&self) -> ClientAuth {
        self.0.config.client_auth
    }

    pub(crate) fn has_port_unification(&self) -> bool {
        self.0.config.has_port_unification
    }

    pub(crate) fn reload_failures(&self) -> &ReloadFailures {
        &self.0.reload_failures
    }

    fn trust(&self, credentials: &ListenerCredentials) -> ClientTrust {
        let node = self.0.node.as_ref().and_then(NodeTls::ca_trust);
        ClientTrust { own: credentials.own_trust.clone(), node }
    }

    fn credentials(&self) -> Arc<ListenerCredentials> {
        Arc::clone(&self.0.credentials.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl ListenerTls for ZooKeeperTls {
    /// Sessions are not resumed, so the configuration has no lasting state.
    fn accept_config(&self) -> Result<Arc<ServerConfig>, rustls::Error> {
        let credentials = self.credentials();
        Listener::Frontend(self.client_auth())
            .accept_config(&credentials.certified_key, self.trust(&credentials))
    }

    fn identify(&self, chain: &[CertificateDer<'_>]) -> Verdict {
        self.trust(&self.credentials()).identify(chain, UnixTime::now())
    }

    fn subject(&self, certificate: &CertificateDer<'_>) -> Result<String, &'static str> {
        x509_id(certificate)
    }

    /// Changes with the files of the listener and of the node, and when a CA of the listener expires.
    fn generation(&self) -> u64 {
        let node_generation = self.0.node.as_ref().map_or(0, NodeTls::generation);
        self.0.generation.load(Ordering::Acquire) + node_generation
    }

    /// Changes after each attempt to reload.
    fn check_count(&self) -> u64 {
        self.0.check_count.load(Ordering::Acquire)
    }

    fn failed_reloads(&self) -> u64 {
        self.0.reload_failures.count()
    }

    fn describe_refusal(&self, error: &rustls::Error) -> String {
        describe_refusal(error)
    }

    fn describe_plain_text(&self) -> &'static str {
        PLAIN_TEXT_REFUSAL
    }
}

impl fmt::Debug for ZooKeeperTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ZooKeeperTls").finish_non_exhaustive()
    }
}

impl ListenerShared {
    fn reload_interval(&self) -> Duration {
        let of_node = || self.node.as_ref().map(NodeTls::reload_interval);
        let interval = self.config.reload_interval.or_else(of_node);
        interval.unwrap_or(DEFAULT_RELOAD_INTERVAL).max(MIN_RELOAD_INTERVAL)
    }
}

fn read_files(
    config: &ZooKeeperTlsConfig,
    stores: &ListenerStores,
    node: Option<&NodeTls>,
) -> Result<ListenerFiles, TlsError> {
    ListenerFiles::read(config, stores, node.and_then(NodeTls::pem_identity).as_ref())
}
