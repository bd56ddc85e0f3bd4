//! Everything that a configuration file says about a node of any application.

use super::error::ConfigError;
use super::file::{parse_root, read_config};
use super::json::{JsonValue, ObjectFields};
use super::request_hosts::{HostPattern, take_request_hosts};
use super::server::{JoinConfig, ParsedNode, ServerConfig};
use super::server_fields::ServerFields;
use super::settings::NetLimits;
use super::tls::take_tls;
use crate::storage::StorageEngine;
use crate::tls::TlsConfig;
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::Membership;

/// The options of a node: its own settings, the ensemble that it joins, and its TLS.
///
/// ```no_run
/// use zabkeeper_runtime_mio::config::ServerOptions;
///
/// let options = ServerOptions::load("node.json".as_ref())?.with_early_commit(false);
/// println!("the data is in {}", options.node().data_dir.display());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct ServerOptions {
    node: ServerConfig,
    has_wildcard_request_addr: bool,
    join_endpoints: Vec<String>,
    is_learner: bool,
    tls: Option<TlsConfig>,
    storage_engine: Option<StorageEngine>,
    pub(crate) allows_early_commit: bool,
    /// `None` if every host may connect to the native port.
    pub(crate) request_hosts: Option<Vec<HostPattern>>,
    pub(crate) server_fields: ServerFields,
    /// The default of `Limits.ClientsBytes`, or `None` if the file sets that.
    default_clients_bytes: Option<usize>,
}

/// Settings that take precedence over a configuration file, such as those of a command line.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ConfigOverrides {
    /// Replaces `DataDir`. A relative path is resolved from the working directory.
    pub data_dir: Option<PathBuf>,
    /// Makes the node add itself to an ensemble as a learner. If the file has no `Join`, the node
    /// joins the ensemble of the nodes in `Peer`, like a gometa watcher.
    pub is_learner: bool,
    /// Takes a file with neither `Peer` nor `Join` for an ensemble of one, as gometa does.
    pub allows_missing_peers: bool,
}

impl ServerOptions {
    /// Creates the options of `node`, an initial member of the ensemble `membership`, with default
    /// values for all other settings.
    pub fn new(
        node: NodeId,
        membership: Arc<Membership>,
        request_addr: String,
        data_dir: PathBuf,
    ) -> Self {
        ServerConfig::new(node, membership, request_addr, data_dir).into()
    }

    /// Reads a server's configuration file. Relative paths in it are resolved from its directory.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::load_with_overrides(path, &ConfigOverrides::default())
    }

    /// Like [`Self::load`], with settings that take precedence over the file.
    pub fn load_with_overrides(
        path: &Path,
        overrides: &ConfigOverrides,
    ) -> Result<Self, ConfigError> {
        let file = path.display().to_string();
        let options = Self::load_fields(parse_root(&file, &read_config(path)?)?, path, overrides)?;
        // The program may change its working directory later.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let overrides = overrides.clone();
        Ok(options.with_loader(move || {
            Self::load_with_overrides(&path, &overrides).map_err(|error| error.to_string())
        }))
    }

    /// Names the function that has loaded these options, so that a reload of `Tls` refuses whatever
    /// a start refuses.
    #[doc(hidden)]
    #[must_use]
    pub fn with_loader(
        mut self,
        load: impl Fn() -> Result<Self, String> + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        match self.tls.take() {
            Some(tls) => self.with_tls(tls.with_loader(move || Ok(load()?.tls))),
            None => self,
        }
    }

    #[doc(hidden)]
    pub fn load_fields(
        root: ObjectFields<'_>,
        path: &Path,
        overrides: &ConfigOverrides,
    ) -> Result<Self, ConfigError> {
        let mut options = Self::from_fields(root, Some(path), overrides)?;
        options.node.resolve_data_dir(path, overrides.data_dir.as_deref())?;
        Ok(options)
    }

    /// Parses the text of a server's configuration file. `file` is its name in error messages.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigError> {
        Self::from_fields(parse_root(file, text)?, None, &ConfigOverrides::default())
    }

    fn from_fields(
        mut root: ObjectFields<'_>,
        path: Option<&Path>,
        overrides: &ConfigOverrides,
    ) -> Result<Self, ConfigError> {
        let limits = root.clone().take("Limits");
        let clients_bytes = limits.as_ref().and_then(|limits| limits.field("ClientsBytes"));
        let node = ParsedNode::from_fields(
            &mut root,
            overrides.is_learner,
            overrides.allows_missing_peers,
        )?;
        let mut options = Self::from(node.config);
        options.has_wildcard_request_addr = node.has_wildcard_request_addr;
        options.default_clients_bytes = matches!(clients_bytes, None | Some(JsonValue::Null))
            .then_some(options.node.net.clients_memory);
        options.is_learner = overrides.is_learner;
        options.storage_engine = take_storage_engine(&mut root)?;
        options.allows_early_commit = root.take_bool("EarlyCommit")?.unwrap_or(true);
        options.request_hosts = take_request_hosts(&mut root)?;
        options.tls = take_tls(&mut root, path)?;
        options.server_fields = ServerFields::take(&mut root, path);
        Ok(options)
    }

    /// The settings of the node: its addresses, data directory, timeouts and limits.
    pub const fn node(&self) -> &ServerConfig {
        &self.node
    }

    /// The settings of the node, to change them.
    pub const fn node_mut(&mut self) -> &mut ServerConfig {
        &mut self.node
    }

    /// True if the native port listens on all IPv4 and IPv6 addresses, because `Host.RequestAddr` is
    /// a wildcard such as `:5003`, and `Host.ListenIp` is not set. [`ServerConfig::request_addr`]
    /// has the host of `Host.MessageAddr` in place of the wildcard.
    pub const fn serves_requests_everywhere(&self) -> bool {
        self.has_wildcard_request_addr && self.node.listen_ip.is_none()
    }

    /// `Limits.ClientsBytes`, if the file has set it, or the program has changed it.
    #[doc(hidden)]
    pub fn clients_bytes_setting(&self) -> Option<usize> {
        let bytes = Some(self.node.net.clients_memory);
        bytes.filter(|_| bytes != self.default_clients_bytes)
    }

    /// The client addresses of the ensemble that the node joins. Empty if it forms a new ensemble.
    pub fn join_endpoints(&self) -> &[String] {
        &self.join_endpoints
    }

    /// Makes the node join the ensemble that serves clients at `endpoints`. The node's configured
    /// membership must contain only the node itself.
    #[must_use]
    pub fn with_join_endpoints(self, endpoints: Vec<String>) -> Self {
        Self { join_endpoints: endpoints, ..self }
    }

    /// True if a joining node adds itself as a learner, instead of waiting for an operator.
    pub const fn is_learner(&self) -> bool {
        self.is_learner
    }

    /// Sets [`Self::is_learner`].
    #[must_use]
    pub fn with_learner(self, is_learner: bool) -> Self {
        Self { is_learner, ..self }
    }

    #[doc(hidden)]
    pub fn take_server_fields(&mut self) -> ServerFields {
        std::mem::take(&mut self.server_fields)
    }

    /// Admits further hosts to the native port, unless it is open to all.
    #[doc(hidden)]
    pub fn add_request_hosts(&mut self, patterns: Vec<HostPattern>) {
        if let Some(hosts) = &mut self.request_hosts {
            hosts.extend(patterns);
        }
    }

    /// `None` if every host may connect to the native port.
    #[doc(hidden)]
    pub fn request_hosts(&self) -> Option<&[HostPattern]> {
        self.request_hosts.as_deref()
    }

    /// The setting `Storage`. Without it, a data directory keeps its engine.
    pub const fn storage_engine(&self) -> Option<StorageEngine> {
        self.storage_engine
    }

    /// Makes the node store its state with this engine. Its start copies a state from the other one.
    #[must_use]
    pub fn with_storage_engine(self, engine: StorageEngine) -> Self {
        Self { storage_engine: Some(engine), ..self }
    }

    /// The setting `EarlyCommit`, which is on by default. With three voters, a follower then answers
    /// a write after one round trip, before the leader knows that it is committed. With `false`,
    /// no node does so while this one is connected.
    #[must_use]
    pub fn with_early_commit(self, is_allowed: bool) -> Self {
        Self { allows_early_commit: is_allowed, ..self }
    }

    /// The TLS configuration, if the node has one.
    pub const fn tls(&self) -> Option<&TlsConfig> {
        self.tls.as_ref()
    }

    /// Makes the node use TLS on all its ports.
    #[must_use]
    pub fn with_tls(self, tls: TlsConfig) -> Self {
        Self { tls: Some(tls), ..self }
    }
}

fn take_storage_engine(root: &mut ObjectFields<'_>) -> Result<Option<StorageEngine>, ConfigError> {
    let Some(name) = root.take_string("Storage")? else { return Ok(None) };
    let mut engines = [StorageEngine::Tables, StorageEngine::Sled].into_iter();
    let engine = engines.find(|engine| engine.to_string().eq_ignore_ascii_case(&name));
    let unknown = || root.contradiction("Storage", r#"it must be "tables" or "sled""#);
    engine.map(Some).ok_or_else(unknown)
}

impl From<ServerConfig> for ServerOptions {
    fn from(node: ServerConfig) -> Self {
        Self {
            node,
            has_wildcard_request_addr: false,
            join_endpoints: Vec::new(),
            is_learner: false,
            tls: None,
            storage_engine: None,
            allows_early_commit: true,
            request_hosts: None,
            server_fields: ServerFields::default(),
            default_clients_bytes: Some(NetLimits::default().clients_memory),
        }
    }
}

impl From<JoinConfig> for ServerOptions {
    fn from(config: JoinConfig) -> Self {
        Self::from(config.server).with_join_endpoints(config.endpoints)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_json_with(fields: &str) -> String {
        let host = r#"{"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"}"#;
        format!(r#"{{"Host": {host}, {fields}}}"#)
    }

    #[test]
    fn program_that_assigns_exactly_its_share_of_the_memory_has_set_the_budget() {
        let mut options = ServerOptions::parse("f", &config_json_with(r#""Peer": []"#)).unwrap();
        assert_eq!(options.clients_bytes_setting(), None);
        let share = crate::memory::client_share_bytes().unwrap();
        options.node_mut().net.clients_memory = share;
        assert_eq!(options.clients_bytes_setting(), Some(share));
    }
}
