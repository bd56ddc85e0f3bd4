//! The configuration of a node.

use super::address::{client_addresses, normalize_address, parse_join_endpoint};
use super::error::{ConfigError, ConfigErrorKind};
use super::file::{parse_root, read_config, resolve_path_field};
use super::json::{JsonValue, ObjectFields};
use super::nodes::{NodeEntry, build_membership};
use super::settings::{NetLimits, parse_limits, parse_timeouts};
use super::tls::refuse_security_fields;
use crate::storage;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Config, Membership};

/// The folder for the data directories of nodes without `DataDir`.
pub(crate) const DEFAULT_DATA_DIR: &str = "zabkeeper-data";
pub(crate) const JOINED_DIR_NAME: &str = "joined";

/// The settings of the node itself. [`ServerOptions`](super::ServerOptions) contains them, and the
/// rest of a configuration file.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ServerConfig {
    pub node: NodeId,
    /// The initial members of the ensemble, with which an empty data directory is initialised.
    /// Later starts read the members from the log.
    pub membership: Arc<Membership>,
    /// The address at which this node serves clients, as `host:port`.
    pub request_addr: String,
    /// The IP address to listen on. `None` if the node listens on its configured addresses.
    pub listen_ip: Option<IpAddr>,
    /// The directory for all data of the node.
    pub data_dir: PathBuf,
    /// The configuration of the Zab core, such as its timeouts and limits.
    pub core: Config,
    pub net: NetLimits,
    pub storage: storage::Options,
}

impl ServerConfig {
    /// Reads a server's configuration file, and makes the data directory absolute.
    /// [`ServerConfig::parse`] describes the format. A file with `Tls` or a wildcard in
    /// `Host.RequestAddr` is refused, because only [`ServerOptions`](super::ServerOptions) has
    /// these settings.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let mut config = Self::parse(&path.display().to_string(), &read_config(path)?)?;
        config.resolve_data_dir(path, None)?;
        Ok(config)
    }

    /// Like [`ServerConfig::load`], but with the data directory `data_dir`. A relative path is
    /// resolved from the working directory.
    pub fn load_with_data_dir(path: &Path, data_dir: &Path) -> Result<Self, ConfigError> {
        let mut config = Self::parse(&path.display().to_string(), &read_config(path)?)?;
        config.resolve_data_dir(path, Some(data_dir))?;
        Ok(config)
    }

    /// Makes the data directory absolute. `replacement` takes precedence over the file's `DataDir`.
    #[doc(hidden)]
    pub fn resolve_data_dir(
        &mut self,
        config_file: &Path,
        replacement: Option<&Path>,
    ) -> Result<(), ConfigError> {
        self.data_dir = match replacement {
            None => resolve_path_field(config_file, "DataDir", &self.data_dir)?,
            Some(dir) => std::path::absolute(dir).map_err(|error| {
                ConfigError::new("--data-dir", "", ConfigErrorKind::Unreadable(error.to_string()))
            })?,
        };
        Ok(())
    }

    /// Parses the text of a server's configuration file. `file` is its name in error messages.
    ///
    /// `Timeouts` contains milliseconds: `ResendMinMs`, `ResendMaxMs`, `FinalizeMs`, `InitMs`,
    /// `SyncMs`, `PingMs`, `RedialMs`, `DiskMs`. [`zabkeeper_core::zab::Timeouts`] explains them.
    /// `Limits` contains:
    ///
    /// - `RetainBytes`, `RetainEntries`: the amount of log kept in memory for absent followers
    /// - `JournalBytes`: the amount of log kept on disk for absent followers, beyond what a
    ///   restart needs
    /// - `CheckpointBytes`, `CheckpointEntries`: the amount of log after which a checkpoint is
    ///   written
    /// - `ValueBytes`: the maximum size of a value
    /// - `TreeBytes`, `TreeKeys`: the maximum size of the tree
    /// - `FreeBytes`: the disk space that should stay free
    /// - the fields of [`NetLimits`]: `Clients`, `ClientsPerAddress`, `ClientsBytes`,
    ///   `ClientRequests`, `ClientBufferBytes`, `ClientStallMs`, `ClientBytesPerSecond`,
    ///   `ClientRequestMs`, `ClientIdleMs`, `PeerBufferBytes`
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigError> {
        let JoinConfig { server, endpoints } = JoinConfig::parse(file, text)?;
        if endpoints.is_empty() {
            return Ok(server);
        }
        let message = "a node that joins a running ensemble must wait until it is added there";
        Err(ConfigError::new(file, "Join", ConfigErrorKind::Contradiction(message.to_owned())))
    }

    /// Checks an address `host:port` of a node, and returns it in the normalised form in which
    /// addresses are compared. The error says what is wrong.
    pub fn normalize_node_address(text: &str) -> Result<String, &'static str> {
        normalize_address(text)
    }

    /// Creates the configuration of `node`, with default values for all other settings.
    /// `membership` must contain `node`.
    pub fn new(
        node: NodeId,
        membership: Arc<Membership>,
        request_addr: String,
        data_dir: PathBuf,
    ) -> Self {
        let mut core = Config::new(node);
        core.client_addr.clone_from(&request_addr);
        Self {
            node,
            membership,
            request_addr,
            listen_ip: None,
            data_dir,
            core,
            net: NetLimits::default(),
            storage: storage::Options::default(),
        }
    }
}

/// The configuration of a node that either joins a running ensemble or forms a new one.
#[derive(Clone, Debug)]
pub struct JoinConfig {
    /// The configuration of the node. If the node joins a running ensemble, its configured
    /// membership contains only the node itself.
    pub server: ServerConfig,
    /// Addresses at which nodes of the ensemble serve clients. Empty if the node forms a new
    /// ensemble.
    pub endpoints: Vec<String>,
}

impl JoinConfig {
    /// Reads a server's configuration file. `data_dir`, if set, takes precedence over the file's
    /// `DataDir`.
    pub fn load(path: &Path, data_dir: Option<&Path>) -> Result<Self, ConfigError> {
        Self::load_for_role(path, data_dir, false)
    }

    fn load_for_role(
        path: &Path,
        data_dir: Option<&Path>,
        is_learner: bool,
    ) -> Result<Self, ConfigError> {
        let file = path.display().to_string();
        let mut config = Self::parse_for_role(&file, &read_config(path)?, is_learner)?;
        config.server.resolve_data_dir(path, data_dir)?;
        Ok(config)
    }

    /// Parses the text of a server's configuration file. `file` is its name in error messages.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigError> {
        Self::parse_for_role(file, text, false)
    }

    fn parse_for_role(file: &str, text: &str, is_learner: bool) -> Result<Self, ConfigError> {
        let mut root = parse_root(file, text)?;
        refuse_security_fields(&mut root)?;
        let node = ParsedNode::from_fields(&mut root, is_learner, false)?;
        if node.has_wildcard_request_addr {
            let message = "this program accepts no wildcard here, because it does not read the \
                           file with ServerOptions::load; name a real address, and use \
                           Host.ListenIp";
            return Err(root.contradiction("Host.RequestAddr", message));
        }
        Ok(node.config)
    }

    /// Like [`JoinConfig::load`], for a learner. If the file has no `Join`, the learner joins the
    /// ensemble of the nodes in `Peer`, like a gometa watcher.
    pub fn load_learner(path: &Path, data_dir: Option<&Path>) -> Result<Self, ConfigError> {
        Self::load_for_role(path, data_dir, true)
    }
}

/// What a file says about the node itself. The released [`JoinConfig`] cannot get further fields.
#[doc(hidden)]
pub struct ParsedNode {
    pub config: JoinConfig,
    pub(super) has_wildcard_request_addr: bool,
}

impl ParsedNode {
    #[doc(hidden)]
    pub fn from_fields(
        root: &mut ObjectFields<'_>,
        is_learner: bool,
        allows_missing_peers: bool,
    ) -> Result<Self, ConfigError> {
        let file = root.file();
        let endpoints = take_join_endpoints(root, is_learner)?;
        let is_joining = !endpoints.is_empty();
        let Some(host) = root.take("Host") else {
            let message = "a server needs its own ElectionAddr, MessageAddr, RequestAddr";
            return Err(root.error("Host", ConfigErrorKind::Missing(message)));
        };
        let (host, listen_ip) = NodeEntry::parse_host(file, host)?;
        let request_addr = host.request_addr.clone().ok_or_else(|| {
            let problem = ConfigErrorKind::Missing("it is where this node answers clients");
            ConfigError::new(file, "Host.RequestAddr", problem)
        })?;
        let has_wildcard_request_addr = host.has_wildcard_request_addr;
        let (node, membership) =
            build_membership(file, host, take_peers(root, is_joining, allows_missing_peers)?)?;
        let data_dir = match take_data_dir(root)? {
            Some(dir) => dir,
            // The ensemble will assign the node's id later, so the directory's name cannot contain
            // it.
            None if is_joining => Path::new(DEFAULT_DATA_DIR).join(JOINED_DIR_NAME),
            None => Path::new(DEFAULT_DATA_DIR).join(node.get().to_string()),
        };
        let mut server = ServerConfig::new(node, Arc::new(membership), request_addr, data_dir);
        server.listen_ip = listen_ip;
        server.core.timeouts = parse_timeouts(file, root.take("Timeouts"))?;
        let limits = parse_limits(file, root.take("Limits"))?;
        server.core.limits = limits.core;
        server.net = limits.net;
        server.storage = limits.storage;
        Ok(Self { config: JoinConfig { server, endpoints }, has_wildcard_request_addr })
    }
}

fn take_join_endpoints(
    root: &mut ObjectFields<'_>,
    is_learner: bool,
) -> Result<Vec<String>, ConfigError> {
    let file = root.file();
    match root.take_list("Join")? {
        None if is_learner => {
            let peers = root.take_list("Peer")?.unwrap_or_default();
            if peers.is_empty() {
                let message = "a learner joins a running ensemble: name one of its nodes, such as \
                               [\"10.0.0.1:5003\"]";
                return Err(root.error("Join", ConfigErrorKind::Missing(message)));
            }
            client_addresses(file, peers)
        }
        None => Ok(Vec::new()),
        Some(list) if list.is_empty() => {
            let message = "name at least one node of the ensemble, such as [\"10.0.0.1:5003\"]";
            Err(root.error("Join", ConfigErrorKind::Missing(message)))
        }
        Some(list) => list
            .into_iter()
            .enumerate()
            .map(|(index, json)| parse_join_endpoint(file, index, json))
            .collect(),
    }
}

fn take_peers(
    root: &mut ObjectFields<'_>,
    is_joining: bool,
    is_optional: bool,
) -> Result<Vec<JsonValue>, ConfigError> {
    match root.take_list("Peer")? {
        Some(_) if is_joining => {
            let message =
                "a node either forms an ensemble with its Peers or joins one; remove Peer";
            Err(root.contradiction("Peer", message))
        }
        Some(peers) => Ok(peers),
        None if is_joining || is_optional => Ok(Vec::new()),
        None => {
            let message = "list the other nodes, or write [] for an ensemble of one";
            Err(root.error("Peer", ConfigErrorKind::Missing(message)))
        }
    }
}

fn take_data_dir(root: &mut ObjectFields<'_>) -> Result<Option<PathBuf>, ConfigError> {
    let Some(dir) = root.take_string("DataDir")? else { return Ok(None) };
    if dir.trim().is_empty() {
        let message = "it is empty; name a directory, or leave the field out";
        return Err(root.contradiction("DataDir", message));
    }
    if dir.contains('\0') {
        let message = "it contains a NUL character, which no path can have; remove it";
        return Err(root.contradiction("DataDir", message));
    }
    Ok(Some(PathBuf::from(dir)))
}
