//! The current credentials of the listener, and the thread that reloads them.

use super::client_trust::{ClientTrust, ClientVerifier};
use super::config::{ClientAuth, ZooKeeperTlsConfig};
use super::credentials::{ListenerCredentials, ListenerFiles, ZooKeeperCertificate};
use crate::tls::error::TlsError;
use crate::tls::node::NodeTls;
use crate::tls::reload::Reminder;
use crate::tls::settings::{DEFAULT_RELOAD_INTERVAL, MIN_RELOAD_INTERVAL};
use crate::tls::trust::Verdict;
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;
use std::{io, thread};

/// The TLS state of the listener, which the event loop and other threads share.
#[derive(Clone)]
pub(crate) struct ZooKeeperTls(Arc<ListenerShared>);

struct ListenerShared {
    config: ZooKeeperTlsConfig,
    node: Option<NodeTls>,
    credentials: Mutex<Arc<ListenerCredentials>>,
    generation: AtomicU64,
    check_count: AtomicU64,
    failed_reloads: AtomicU64,
}

impl ZooKeeperTls {
    pub(crate) fn open(
        config: &ZooKeeperTlsConfig,
        node: Option<&NodeTls>,
    ) -> Result<Self, TlsError> {
        let credentials = ListenerCredentials::new(read_files(config, node)?, config)?;
        Ok(Self(Arc::new(ListenerShared {
            config: config.clone(),
            node: node.cloned(),
            credentials: Mutex::new(Arc::new(credentials)),
            generation: AtomicU64::new(0),
            check_count: AtomicU64::new(0),
            failed_reloads: AtomicU64::new(0),
        })))
    }

    /// Starts a thread that calls `notify` whenever [`Self::check_count`] changes. It ends one
    /// interval after the last clone of this value is dropped.
    pub(crate) fn spawn_reloader(&self, notify: impl Fn() + Send + 'static) -> io::Result<()> {
        let [mut failure, mut expiry]: [Reminder; 2] = Default::default();
        expiry.update(self.certificate().expiry_warning());
        let weak = Arc::downgrade(&self.0);
        let mut checked_at = UnixTime::now();
        let run = move || {
            while let Some(interval) = weak.upgrade().map(|it| it.reload_interval()) {
                thread::sleep(interval);
                let Some(tls) = weak.upgrade().map(Self) else { return };
                let problem = tls.load_if_changed().err();
                if problem.is_some() {
                    tls.0.failed_reloads.fetch_add(1, Ordering::Relaxed);
                }
                failure.update(problem.map(|problem| {
                    format!("cannot reload TLS, so the previous files stay in use: {problem}")
                }));
                expiry.update(tls.certificate().expiry_warning());
                checked_at = tls.check_ca_dates(checked_at);
                tls.0.check_count.fetch_add(1, Ordering::AcqRel);
                notify();
            }
        };
        thread::Builder::new().name("zookeeper tls".to_owned()).spawn(run).map(drop)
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
        let files = read_files(&self.0.config, self.0.node.as_ref())?;
        if files != self.credentials().files {
            let credentials = Arc::new(ListenerCredentials::new(files, &self.0.config)?);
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
        self.credentials().summary.deadline.expires_at
    }

    pub(crate) fn client_auth(&self) -> ClientAuth {
        self.0.config.client_auth
    }

    /// Changes with the files of the listener and of the node, and when a CA of the listener expires.
    pub(crate) fn generation(&self) -> u64 {
        let node_generation = self.0.node.as_ref().map_or(0, NodeTls::generation);
        self.0.generation.load(Ordering::Acquire) + node_generation
    }

    /// Changes after each attempt to reload.
    pub(crate) fn check_count(&self) -> u64 {
        self.0.check_count.load(Ordering::Acquire)
    }

    pub(crate) fn failed_reloads(&self) -> u64 {
        self.0.failed_reloads.load(Ordering::Relaxed)
    }

    pub(in crate::tls) fn identify(&self, chain: &[CertificateDer<'_>]) -> Verdict {
        self.trust(&self.credentials()).identify(chain, UnixTime::now())
    }

    /// The configuration for one handshake. Sessions are not resumed, so it has no lasting state.
    pub(in crate::tls) fn accept_config(&self) -> Result<Arc<ServerConfig>, rustls::Error> {
        #[allow(deprecated, reason = "`ring` has no post-quantum key exchange, but needs no cmake")]
        static PROVIDER: LazyLock<Arc<CryptoProvider>> =
            LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));
        let credentials = self.credentials();
        let builder = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_protocol_versions(&[&TLS13, &TLS12])?;
        let builder = match self.client_auth() {
            ClientAuth::None => builder.with_no_client_auth(),
            client_auth => builder.with_client_cert_verifier(Arc::new(ClientVerifier {
                trust: self.trust(&credentials),
                algorithms: PROVIDER.signature_verification_algorithms,
                is_mandatory: client_auth == ClientAuth::Need,
            })),
        };
        let resolver = SingleCertAndKey::from(Arc::clone(&credentials.certified_key));
        let mut config = builder.with_cert_resolver(Arc::new(resolver));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    fn trust(&self, credentials: &ListenerCredentials) -> ClientTrust {
        let node = self.0.node.as_ref().map(|node| Arc::clone(&node.credentials().trust));
        ClientTrust { own: credentials.own_trust.clone(), node }
    }

    fn credentials(&self) -> Arc<ListenerCredentials> {
        Arc::clone(&self.0.credentials.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl ListenerShared {
    fn reload_interval(&self) -> Duration {
        let of_node = || self.node.as_ref().map(|node| node.credentials().reload_interval);
        let interval = self.config.reload_interval.or_else(of_node);
        interval.unwrap_or(DEFAULT_RELOAD_INTERVAL).max(MIN_RELOAD_INTERVAL)
    }
}

fn read_files(
    config: &ZooKeeperTlsConfig,
    node: Option<&NodeTls>,
) -> Result<ListenerFiles, TlsError> {
    let node = node.map(NodeTls::credentials);
    ListenerFiles::read(config, node.as_ref().map(|node| &node.files))
}
