//! The current certificate and mode of a node, which all its threads share.

use super::credentials::{CertificateSummary, Credentials, PemIdentity};
use super::error::TlsError;
use super::lifetime::Expiry;
use super::server_hosts::{HostSource, ServerHosts};
use super::trust::{CaTrust, unix_time};
use crate::reload::ReloadFailures;
use mio::Waker;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, ServerConfig};
use std::fmt;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use zabkeeper_client::parts::Connector;
use zabkeeper_client::parts::tls::DialConfig;
use zabkeeper_proto::TlsMode;
use zabkeeper_tree::api::VerifiedIdentity;

/// The current certificate and mode of a node. [`TlsConfig::open`](super::TlsConfig::open) returns
/// it.
#[derive(Clone)]
pub struct NodeTls(Arc<TlsShared>);

/// Does not keep the reload thread running.
pub(super) struct WeakNodeTls(Weak<TlsShared>);

struct TlsShared {
    /// Changes only while `locked` is locked.
    mode: AtomicU8,
    /// Changes only while `locked` is locked.
    generation: AtomicU64,
    check_count: AtomicU64,
    reload_failures: ReloadFailures,
    locked: Mutex<LockedState>,
}

struct LockedState {
    credentials: Arc<Credentials>,
    subscribers: Vec<Subscriber>,
}

/// The event loop of a node.
struct Subscriber {
    waker: Weak<Waker>,
    /// If the node has a port without TLS, the error for the mode `require`.
    plain_text_conflict: Option<&'static str>,
}

/// The connector for a node's own requests: plain text if it has no TLS.
pub fn node_connector(tls: Option<&NodeTls>) -> Connector {
    tls.map(NodeTls::connector).unwrap_or_default()
}

impl NodeTls {
    pub(super) fn new(credentials: Credentials, mode: TlsMode) -> Self {
        let locked = LockedState { credentials: Arc::new(credentials), subscribers: Vec::new() };
        Self(Arc::new(TlsShared {
            mode: AtomicU8::new(mode as u8),
            generation: AtomicU64::new(0),
            check_count: AtomicU64::new(0),
            reload_failures: ReloadFailures::default(),
            locked: Mutex::new(locked),
        }))
    }

    /// The current mode.
    pub fn mode(&self) -> TlsMode {
        const ALLOW: u8 = TlsMode::Allow as u8;
        const REQUIRE_INTERNODE: u8 = TlsMode::RequireInternode as u8;
        match self.0.mode.load(Ordering::Acquire) {
            ALLOW => TlsMode::Allow,
            REQUIRE_INTERNODE => TlsMode::RequireInternode,
            _ => TlsMode::Require,
        }
    }

    /// Changes the mode of all ports, also for existing connections. It applies until the process
    /// ends, or `Tls.Mode` in the configuration file changes. [`TlsMode::Require`] is refused while
    /// the node has a ZooKeeper port in plain text.
    pub fn set_mode(&self, mode: TlsMode) -> Result<(), TlsError> {
        let mut locked = self.lock();
        locked.subscribers.retain(|subscriber| subscriber.waker.strong_count() > 0);
        check_mode(mode, locked.subscribers.iter().find_map(|it| it.plain_text_conflict))?;
        if self.0.mode.swap(mode as u8, Ordering::AcqRel) != mode as u8 {
            log::info!("the TLS mode is now {mode}");
        }
        drop(locked);
        self.request_check();
        Ok(())
    }

    /// Describes the current certificate of the node.
    pub fn certificate(&self) -> CertificateSummary {
        self.credentials().summary.clone()
    }

    /// Wakes an event loop whenever [`Self::check_count`] changes.
    pub(crate) fn subscribe(
        &self,
        waker: &Arc<Waker>,
        plain_text_conflict: Option<&'static str>,
    ) -> Result<(), TlsError> {
        let mut locked = self.lock();
        self.check_mode(plain_text_conflict)?;
        locked.subscribers.push(Subscriber { waker: Arc::downgrade(waker), plain_text_conflict });
        Ok(())
    }

    /// Fails with `plain_text_conflict` if the mode forbids a port without TLS.
    #[doc(hidden)]
    pub fn check_mode(&self, plain_text_conflict: Option<&str>) -> Result<(), TlsError> {
        check_mode(self.mode(), plain_text_conflict)
    }

    /// The files that the node has verified and uses now. `None` if it has another source, whose key
    /// is only for nodes.
    #[doc(hidden)]
    pub fn pem_identity(&self) -> Option<PemIdentity> {
        self.credentials().files.pem_identity()
    }

    /// The current trust. `None` if it comes from another source, and says nothing about clients.
    #[doc(hidden)]
    pub fn ca_trust(&self) -> Option<Arc<CaTrust>> {
        self.credentials().trust.as_cas().cloned()
    }

    #[doc(hidden)]
    pub fn reload_interval(&self) -> Duration {
        self.credentials().reload_interval
    }

    /// Changes whenever open connections must be checked again: with the mode, and after each
    /// attempt to reload.
    pub(crate) fn check_count(&self) -> u64 {
        self.0.check_count.load(Ordering::Acquire)
    }

    pub(super) fn request_check(&self) {
        self.0.check_count.fetch_add(1, Ordering::AcqRel);
        for waker in self.lock().subscribers.iter().filter_map(|it| it.waker.upgrade()) {
            // If this fails, the next reload wakes the loop.
            let _ = waker.wake();
        }
    }

    /// Changes with the certificates and names, and when a CA expires, but not with the mode.
    #[doc(hidden)]
    pub fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Acquire)
    }

    pub(crate) fn failed_reloads(&self) -> u64 {
        self.0.reload_failures.count()
    }

    pub(crate) fn reload_failures(&self) -> &ReloadFailures {
        &self.0.reload_failures
    }

    /// Accepts clients with or without a certificate.
    #[doc(hidden)]
    pub fn accept_clients_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.credentials().accept_clients)
    }

    #[doc(hidden)]
    pub fn accept_https_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.credentials().accept_https)
    }

    /// Accepts only the certificates of nodes.
    #[doc(hidden)]
    pub fn accept_nodes_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.credentials().accept_nodes)
    }

    /// Accepts only the certificates of nodes.
    #[doc(hidden)]
    pub fn dial_config(&self) -> (Arc<ClientConfig>, ServerName<'static>) {
        let credentials = self.credentials();
        (Arc::clone(&credentials.dial), credentials.server_name.clone())
    }

    /// Verifies a chain with the current CAs and time. An empty or refused one is anonymous.
    #[doc(hidden)]
    pub fn identify(&self, chain: &[CertificateDer<'_>]) -> VerifiedIdentity {
        self.credentials().trust.identify(chain, UnixTime::now()).unwrap_or_default()
    }

    /// True if the current CAs accept the chain of an existing connection or key as a node's.
    pub(crate) fn still_trusts(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.credentials().trust.has_trusted_node_issuer(chain)
    }

    /// Replaces the hosts that count as servers because of `source`, and has the open connections
    /// and keys checked again. A host is a name or an IP address, without a port. This does nothing
    /// unless the node uses `ssl.quorum.*`.
    #[doc(hidden)]
    pub fn set_server_hosts(
        &self,
        source: HostSource,
        hosts: impl IntoIterator<Item = impl AsRef<str>>,
    ) {
        let Some(server_hosts) = self.server_hosts() else { return };
        if server_hosts.replace(source, hosts) {
            self.begin_generation();
            self.request_check();
        }
    }

    /// True if the node's certificate is valid for a host name.
    #[doc(hidden)]
    pub fn has_host_name(&self, host: &str) -> bool {
        let credentials = self.credentials();
        let certificate = ParsedCertificate::try_from(&credentials.certificate).ok();
        let pair = certificate.zip(ServerName::try_from(host).ok());
        pair.is_some_and(|(certificate, name)| verify_server_name(&certificate, &name).is_ok())
    }

    pub(crate) fn expiry(&self) -> Expiry {
        self.credentials().summary.lifetime.expiry(unix_time())
    }

    /// The Unix time at which the node's own CA expires, or the last CA of its clients.
    #[doc(hidden)]
    pub fn ca_expires_at(&self) -> u64 {
        let summary = &self.credentials().summary;
        summary.lifetime.ca.earliest(summary.client_ca).expires_at
    }

    /// Connects to other nodes with this node's certificate.
    #[doc(hidden)]
    pub fn connector(&self) -> Connector {
        let tls = self.clone();
        Connector::from_fn(move |_| {
            let (config, name) = tls.dial_config();
            let mut dial = DialConfig::new(config, name);
            dial.allows_plain_text = !tls.mode().requires_node_tls();
            dial
        })
    }

    /// Like [`Self::connector`], but never falls back to plain text.
    pub(crate) fn strict_connector(&self) -> Connector {
        let tls = self.clone();
        Connector::from_fn(move |_| {
            let (config, name) = tls.dial_config();
            DialConfig::new(config, name)
        })
    }

    /// `None` unless the hosts in certificates decide who is a node.
    pub(super) fn server_hosts(&self) -> Option<Arc<ServerHosts>> {
        self.credentials().trust.as_nodes_only()?.server_hosts().cloned()
    }

    #[doc(hidden)]
    pub fn trusted_hosts(&self) -> Vec<String> {
        self.server_hosts().iter().flat_map(|hosts| hosts.all()).collect()
    }

    pub(super) fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.lock().credentials)
    }

    pub(super) fn replace_credentials(&self, credentials: Credentials) {
        let mut locked = self.lock();
        locked.credentials = Arc::new(credentials);
        self.0.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Has the open connections verified again.
    pub(super) fn begin_generation(&self) {
        let _locked = self.lock();
        self.0.generation.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn downgrade(&self) -> WeakNodeTls {
        WeakNodeTls(Arc::downgrade(&self.0))
    }

    fn lock(&self) -> MutexGuard<'_, LockedState> {
        self.0.locked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl WeakNodeTls {
    pub(super) fn upgrade(&self) -> Option<NodeTls> {
        self.0.upgrade().map(NodeTls)
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("mode", &self.mode()).finish_non_exhaustive()
    }
}

fn check_mode(mode: TlsMode, plain_text_conflict: Option<&str>) -> Result<(), TlsError> {
    let conflict = plain_text_conflict.filter(|_| mode.requires_client_tls());
    conflict.map_or(Ok(()), |message| Err(TlsError::new("Tls.Mode", message)))
}
