//! Everything that a configuration file says about a server.

use super::admin::AdminConfig;
use super::anonymous::AnonymousAccess;
use super::history::HistoryConfig;
use super::zookeeper::{ZooCfgSettings, ZooKeeperConfig};
use crate::tls::{ListenerStores, ZooKeeperCertificate};
use std::net::{IpAddr, Ipv6Addr};
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use zabkeeper_runtime_mio::config::parts::ObjectFields;
use zabkeeper_runtime_mio::config::{ConfigError, ConfigOverrides, ServerConfig, ServerOptions};
use zabkeeper_runtime_mio::embedded::StartError;
use zabkeeper_runtime_mio::tls::{TlsConfig, TlsError};
use zabkeeper_zookeeper::zoo_cfg::ZooConfig;

const ZOOKEEPER_PORT_CONFLICT: &str = "ZooKeeperAddr has no TLS, so it cannot be open \
    with the mode require; use require-internode, or remove ZooKeeperAddr, serve its clients with \
    ZooKeeper.Tls, and restart the node";

/// The settings of a server: the options that every node has, its admin port, its ZooKeeper port and
/// its history.
#[derive(Clone, Debug)]
pub struct Settings {
    options: ServerOptions,
    pub(super) admin: Option<AdminConfig>,
    pub(super) zookeeper: Option<ZooKeeperConfig>,
    pub(crate) anonymous_access: AnonymousAccess,
    pub(crate) history: Option<HistoryConfig>,
    /// True if the settings come from a `zoo.cfg`.
    pub(crate) is_translated: bool,
    /// True if neither a `zoo.cfg` nor its settings limit the connections. ZooKeeper then has no
    /// limit, so the node's follows the machine.
    pub(crate) derives_max_clients: bool,
    /// An invalid field that [`From`] has found, but cannot return. It prevents the start.
    error: Option<ConfigError>,
}

/// Settings that take precedence over a configuration file, such as those of a command line.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SettingsOverrides {
    /// Replaces `DataDir`. A relative path is resolved from the working directory.
    pub data_dir: Option<PathBuf>,
    /// Replaces `AdminAddr`.
    pub admin_addr: Option<String>,
    /// Replaces `ZooKeeperAddr`.
    pub zookeeper_addr: Option<String>,
    /// Replaces `ZooKeeper.Tls.Addr`.
    pub zookeeper_tls_addr: Option<String>,
    /// See [`ConfigOverrides::is_learner`].
    pub is_learner: bool,
    /// See [`ConfigOverrides::allows_missing_peers`].
    pub allows_missing_peers: bool,
}

impl SettingsOverrides {
    pub(super) fn of_node(&self) -> ConfigOverrides {
        let mut overrides = ConfigOverrides::default();
        overrides.data_dir.clone_from(&self.data_dir);
        overrides.is_learner = self.is_learner;
        overrides.allows_missing_peers = self.allows_missing_peers;
        overrides
    }
}

impl Settings {
    /// Reads a server's configuration file. Relative paths in it are resolved from its directory.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::load_with_overrides(path, &SettingsOverrides::default())
    }

    /// Like [`Self::load`], with settings that take precedence over the file.
    pub fn load_with_overrides(
        path: &Path,
        overrides: &SettingsOverrides,
    ) -> Result<Self, ConfigError> {
        let options = ServerOptions::load_with_overrides(path, &overrides.of_node())?;
        let settings = Self::read(options, overrides)?.with_converted_files();
        // The program may change its working directory later.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let overrides = overrides.clone();
        Ok(settings.with_loader(move || {
            Self::load_with_overrides(&path, &overrides).map_err(|error| error.to_string())
        }))
    }

    /// Parses the text of a server's configuration file. `file` is its name in error messages.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigError> {
        Self::read(ServerOptions::parse(file, text)?, &SettingsOverrides::default())
    }

    const fn without_ports(options: ServerOptions) -> Self {
        Self {
            options,
            admin: None,
            zookeeper: None,
            anonymous_access: AnonymousAccess::Open,
            history: None,
            is_translated: false,
            derives_max_clients: false,
            error: None,
        }
    }

    /// Parses the fields that `options` has left for the server.
    pub(super) fn read(
        mut options: ServerOptions,
        overrides: &SettingsOverrides,
    ) -> Result<Self, ConfigError> {
        let fields = options.take_server_fields();
        let (mut root, path) = (fields.root(), fields.path());
        let mut settings = Self::without_ports(options);
        settings.anonymous_access = AnonymousAccess::read(&root)?;
        settings.history = HistoryConfig::take(&mut root, path)?;
        let admin_addr = overrides.admin_addr.as_deref();
        settings.admin = AdminConfig::from_fields(&mut root, admin_addr, settings.tls().cloned())?;
        if let (Some(admin), Some(addr)) = (&mut settings.admin, &overrides.admin_addr) {
            admin.addr.clone_from(addr);
        }
        settings.zookeeper = ZooKeeperConfig::from_fields(
            &mut root,
            overrides.zookeeper_addr.as_deref(),
            overrides.zookeeper_tls_addr.as_deref(),
        )?;
        settings.check_ports(&root)?;
        if let Some(path) = path {
            settings.admin.iter_mut().try_for_each(|admin| admin.resolve_token_file(path))?;
            settings.zookeeper.iter_mut().try_for_each(|port| port.resolve_files(path))?;
        }
        Ok(settings)
    }

    fn check_ports(&self, root: &ObjectFields<'_>) -> Result<(), ConfigError> {
        let Some(zookeeper) = &self.zookeeper else { return Ok(()) };
        let request_ip = if self.options.serves_requests_everywhere() {
            Some(IpAddr::V6(Ipv6Addr::UNSPECIFIED))
        } else {
            self.node().listen_ip
        };
        zookeeper.check_addresses(root, self.node(), request_ip, self.admin())?;
        let is_tls_required = self.tls().is_some_and(|tls| tls.mode().requires_client_tls());
        match self.plain_text_conflict().filter(|_| is_tls_required) {
            Some(message) => Err(root.contradiction("Tls.Mode", message)),
            None => Ok(()),
        }
    }

    fn with_converted_files(mut self) -> Self {
        if let Some(listener) = self.zookeeper.as_mut().and_then(|port| port.tls.as_mut()) {
            listener.fall_back_to_converted_files();
        }
        self
    }

    /// Fails if the options from which these settings were made have an invalid field.
    pub(crate) fn check_fields(&self) -> Result<(), StartError> {
        self.error.clone().map_or(Ok(()), |error| Err(StartError::Config(error)))
    }

    /// Names the function that has loaded these settings, so that a reload of `Tls` refuses whatever
    /// a start refuses.
    #[doc(hidden)]
    #[must_use]
    pub fn with_loader(
        self,
        load: impl Fn() -> Result<Self, String> + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        self.map_options(|options| options.with_loader(move || Ok(load()?.options)))
    }

    /// The part that every node has.
    pub const fn options(&self) -> &ServerOptions {
        &self.options
    }

    /// Changes that part, as in `settings.map_options(|it| it.with_learner(true))`. Its TLS also
    /// applies to the port of [`Self::admin`].
    #[must_use]
    pub fn map_options(mut self, change: impl FnOnce(ServerOptions) -> ServerOptions) -> Self {
        self.options = change(self.options);
        if let Some(admin) = &mut self.admin {
            admin.tls = self.options.tls().cloned();
        }
        self
    }

    /// See [`ServerOptions::node`].
    pub const fn node(&self) -> &ServerConfig {
        self.options.node()
    }

    /// See [`ServerOptions::node_mut`].
    pub const fn node_mut(&mut self) -> &mut ServerConfig {
        self.options.node_mut()
    }

    /// See [`ServerOptions::tls`].
    pub const fn tls(&self) -> Option<&TlsConfig> {
        self.options.tls()
    }

    /// Makes the node use TLS on all its ports, including the one of [`Self::admin`].
    #[must_use]
    pub fn with_tls(self, tls: TlsConfig) -> Self {
        self.map_options(|options| options.with_tls(tls))
    }

    /// The configuration for [`AdminPort::start`](crate::admin_port::AdminPort::start), if there is
    /// one. Starting the server does not open this port.
    pub const fn admin(&self) -> Option<&AdminConfig> {
        self.admin.as_ref()
    }

    /// The configuration of the ZooKeeper port, if the node has one.
    pub const fn zookeeper(&self) -> Option<&ZooKeeperConfig> {
        self.zookeeper.as_ref()
    }

    /// True if the node serves ZooKeeper's clients without TLS.
    pub fn has_plain_zookeeper_port(&self) -> bool {
        self.zookeeper.as_ref().is_some_and(|zookeeper| zookeeper.addr.is_some())
    }

    /// The reason why the TLS mode cannot be `require`.
    pub(crate) fn plain_text_conflict(&self) -> Option<&'static str> {
        self.has_plain_zookeeper_port().then_some(ZOOKEEPER_PORT_CONFLICT)
    }

    /// Checks the files of the ZooKeeper port's TLS listener, if there is one.
    pub fn check_zookeeper_tls(&self) -> Result<Option<ZooKeeperCertificate>, TlsError> {
        let listener = self.zookeeper.as_ref().and_then(|zookeeper| zookeeper.tls.as_ref());
        listener.map(|listener| listener.check(self.tls())).transpose()
    }

    /// Makes the node open a port for ZooKeeper's clients.
    #[must_use]
    pub fn with_zookeeper(self, zookeeper: ZooKeeperConfig) -> Self {
        Self { zookeeper: Some(zookeeper), ..self }
    }

    /// Adds the settings of the `zoo.cfg` from which these were translated.
    #[doc(hidden)]
    pub fn add_zoo_cfg(&mut self, config: &ZooConfig) {
        if let Some(port) = &mut self.zookeeper {
            let address_limit = self.options.node().net.max_clients_per_addr;
            port.zoo_cfg =
                Some(ZooCfgSettings::new(config, address_limit, port.max_session_millis));
            if let Some((listener, tls_port)) = port.tls.as_mut().zip(config.tls.as_ref()) {
                listener.zoo_cfg_stores = ListenerStores::from_zoo_cfg(tls_port);
            }
        }
    }
}

/// If the options come from a file, its fields for the server apply. An invalid one fails the start.
impl From<ServerOptions> for Settings {
    fn from(options: ServerOptions) -> Self {
        match Self::read(options.clone(), &SettingsOverrides::default()) {
            Ok(settings) => settings.with_converted_files(),
            Err(error) => Self { error: Some(error), ..Self::without_ports(options) },
        }
    }
}
