//! The TLS configuration of a node.

use super::credentials::{CertificateSummary, Credentials, NodeFiles, PemIdentity};
use super::error::TlsError;
use super::node::NodeTls;
use super::reload::{self, SettingsSource};
use super::server_hosts::HostSource;
use super::settings::TlsSettings;
use super::source::CredentialSource;
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use zabkeeper_client::parts::Connector;
use zabkeeper_client::parts::tls::DialConfig;
use zabkeeper_proto::TlsMode;

/// The files with which a node authenticates, and whom it trusts.
#[derive(Clone, Debug)]
pub struct TlsConfig {
    settings: TlsSettings,
    source: Option<SettingsSource>,
    /// Clones share it, so that all ports of a node always have the same mode and certificate.
    opened: Arc<Mutex<Option<NodeTls>>>,
}

impl TlsConfig {
    /// Creates a configuration from three PEM files, with the mode [`TlsMode::Require`].
    pub fn new(ca: PathBuf, cert: PathBuf, key: PathBuf) -> Self {
        Self::from_settings(TlsSettings::new(ca, cert, key))
    }

    /// Uses `ca.crt`, `node.crt` and `node.key` in a directory, as `zabkeeper certs node` writes
    /// them.
    pub fn from_dir(dir: &Path) -> Self {
        Self::new(dir.join("ca.crt"), dir.join("node.crt"), dir.join("node.key"))
    }

    /// Takes the key and the trust from `source`, with the mode [`TlsMode::RequireInternode`].
    #[doc(hidden)]
    pub fn from_source(source: impl CredentialSource) -> Self {
        Self::from_settings(TlsSettings::of_source(Arc::new(source)))
    }

    pub(crate) fn from_settings(settings: TlsSettings) -> Self {
        Self { settings, source: None, opened: Arc::default() }
    }

    /// Creates a configuration that follows a file, which `read` reads again.
    pub(crate) fn following(
        settings: TlsSettings,
        read: impl Fn() -> Result<TlsSettings, String> + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        let source = Some(SettingsSource::new(settings.clone(), read));
        Self { source, ..Self::from_settings(settings) }
    }

    /// Makes a reload take changed settings from `load`, which applies the rules of a start.
    pub(crate) fn with_loader(
        mut self,
        load: impl Fn() -> Result<Option<Self>, String> + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        if let Some(source) = &mut self.source {
            source.load = Some(Arc::new(move || match load()? {
                Some(config) if config.source.is_some() => Ok(config.settings),
                _ => Err("the configuration no longer has Tls; restart the node".to_owned()),
            }));
        }
        self
    }

    /// Sets the mode with which the node starts. [`NodeTls::set_mode`] changes it later.
    #[must_use]
    pub fn with_mode(self, mode: TlsMode) -> Self {
        self.changed(|settings| settings.mode = mode)
    }

    /// Sets the ensemble's name in certificates. The default is the name in the node's own.
    #[must_use]
    pub fn with_ensemble(self, ensemble: &str) -> Self {
        self.changed(|settings| settings.ensemble = Some(ensemble.to_owned()))
    }

    /// Sets the exact DNS or URI names that count as nodes, in place of the default name.
    #[must_use]
    pub fn with_node_names(self, names: Vec<String>) -> Self {
        self.changed(|settings| settings.node_names = names)
    }

    /// Sets a CA that can issue the certificates of clients, but not of nodes.
    #[must_use]
    pub fn with_client_ca(self, file: PathBuf) -> Self {
        self.changed(|settings| settings.client_ca = Some(file))
    }

    /// Sets further exact DNS or URI names that count as the user `admin`.
    #[must_use]
    pub fn with_admins(self, names: Vec<String>) -> Self {
        self.changed(|settings| settings.admins = names)
    }

    /// Sets how often the files are read again. The default is 10 s.
    #[must_use]
    pub fn with_reload_interval(self, interval: Duration) -> Self {
        self.changed(|settings| settings.reload_interval = interval)
    }

    fn changed(mut self, change: impl FnOnce(&mut TlsSettings)) -> Self {
        change(&mut self.settings);
        Self { opened: Arc::default(), ..self }
    }

    /// The mode with which the node starts.
    pub const fn mode(&self) -> TlsMode {
        self.settings.mode
    }

    /// Checks the files as [`Self::open`] does, and describes the node's certificate.
    pub fn check(&self) -> Result<CertificateSummary, TlsError> {
        Ok(self.load()?.summary)
    }

    /// Reads and checks the files, and starts a thread that reloads them. All clones of a
    /// configuration return the same [`NodeTls`].
    pub fn open(&self) -> Result<NodeTls, TlsError> {
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(tls) = &*opened {
            return Ok(tls.clone());
        }
        let tls = NodeTls::new(self.load()?, self.settings.mode);
        reload::spawn(&tls, self.settings.clone(), self.source.clone())?;
        Ok(opened.insert(tls).clone())
    }

    /// Connects as the node does, for a command on its machine. It starts no thread, but reads the
    /// files again for each connection.
    #[doc(hidden)]
    pub fn command_connector(&self) -> Result<Connector, TlsError> {
        let settings = self.settings.clone();
        let tls = NodeTls::new(self.load()?, settings.mode);
        Ok(Connector::from_fn(move |endpoint| {
            if let Err(error) = reload::load_if_changed(&tls, &settings) {
                log::warn!("cannot reload TLS, so the previous files stay in use: {error}");
            }
            // The local lines may lack a member. Its address comes from the user or from a verified
            // node. Loopback stands for a line with 0.0.0.0, and is in many certificates of clients.
            if let Some((host, _)) = endpoint.rsplit_once(':')
                && !["127.0.0.1", "[::1]"].contains(&host)
                && let Some(server_hosts) = tls.server_hosts()
            {
                server_hosts.add(HostSource::Members, host);
            }
            let (config, name) = tls.dial_config();
            DialConfig::new(config, name)
        }))
    }

    /// Checks the files, and returns what [`NodeTls::pem_identity`] would.
    #[doc(hidden)]
    pub fn check_pem_identity(&self) -> Result<Option<PemIdentity>, TlsError> {
        Ok(self.load()?.files.pem_identity())
    }

    fn load(&self) -> Result<Credentials, TlsError> {
        self.settings.validate()?;
        Credentials::new(NodeFiles::read(&self.settings)?, &self.settings, None)
    }
}

impl PartialEq for TlsConfig {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
    }
}

impl Eq for TlsConfig {}
