//! The configuration of a node.

use super::address::{client_addresses, normalize_address, parse_join_endpoint};
use super::error::{ConfigError, ConfigErrorKind};
use super::fields::ROOT_FIELDS;
use super::file::{parse_json, read_config, resolve_relative_to};
use super::json::ObjectFields;
use super::nodes::{NodeEntry, build_membership};
use super::settings::{NetLimits, parse_limits, parse_timeouts};
use crate::storage;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Config, Membership};

/// The configuration of a node.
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
    /// [`ServerConfig::parse`] describes the format.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let file = path.display().to_string();
        let mut config = Self::parse(&file, &read_config(path)?)?;
        config.data_dir = resolve_relative_to(path, &config.data_dir).map_err(|why| {
            ConfigError::new(&file, "DataDir", ConfigErrorKind::Contradiction(why.to_owned()))
        })?;
        Ok(config)
    }

    /// Like [`ServerConfig::load`], but with the data directory `data_dir`. A relative path is
    /// resolved from the working directory.
    pub fn load_with_data_dir(path: &Path, data_dir: &Path) -> Result<Self, ConfigError> {
        let file = path.display().to_string();
        let mut config = Self::parse(&file, &read_config(path)?)?;
        config.data_dir = std::path::absolute(data_dir).map_err(|error| {
            ConfigError::new("--data-dir", "", ConfigErrorKind::Unreadable(error.to_string()))
        })?;
        Ok(config)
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
        match endpoints.is_empty() {
            true => Ok(server),
            false => {
                let message =
                    "a node that joins a running ensemble must wait until it is added there";
                let message = ConfigErrorKind::Contradiction(message.to_owned());
                Err(ConfigError::new(file, "Join", message))
            }
        }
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
        config.server.data_dir = match data_dir {
            None => resolve_relative_to(path, &config.server.data_dir).map_err(|why| {
                ConfigError::new(&file, "DataDir", ConfigErrorKind::Contradiction(why.to_owned()))
            })?,
            Some(dir) => std::path::absolute(dir).map_err(|error| {
                ConfigError::new("--data-dir", "", ConfigErrorKind::Unreadable(error.to_string()))
            })?,
        };
        Ok(config)
    }

    /// Parses the text of a server's configuration file. `file` is its name in error messages.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigError> {
        Self::parse_for_role(file, text, false)
    }

    /// Like [`JoinConfig::load`], for a learner. If the file has no `Join`, the learner joins the
    /// ensemble of the nodes in `Peer`, like a gometa watcher.
    pub fn load_learner(path: &Path, data_dir: Option<&Path>) -> Result<Self, ConfigError> {
        Self::load_for_role(path, data_dir, true)
    }

    fn parse_for_role(file: &str, text: &str, is_learner: bool) -> Result<Self, ConfigError> {
        let mut root = ObjectFields::new(file, "", parse_json(file, text)?, &ROOT_FIELDS)?;
        let endpoints = match root.take_list("Join")? {
            None if is_learner => {
                let peers = root.take_list("Peer")?.unwrap_or_default();
                if peers.is_empty() {
                    let message = "a learner joins a running ensemble: name one of its nodes, such as \
                                [\"10.0.0.1:5003\"]";
                    return Err(root.error("Join", ConfigErrorKind::Missing(message)));
                }
                client_addresses(file, peers)?
            }
            None => Vec::new(),
            Some(list) if list.is_empty() => {
                let message = "name at least one node of the ensemble, such as [\"10.0.0.1:5003\"]";
                return Err(root.error("Join", ConfigErrorKind::Missing(message)));
            }
            Some(list) => list
                .into_iter()
                .enumerate()
                .map(|it| parse_join_endpoint(file, it))
                .collect::<Result<_, _>>()?,
        };
        let host = root.take("Host").ok_or_else(|| {
            root.error(
                "Host",
                ConfigErrorKind::Missing(
                    "a server needs its own ElectionAddr, MessageAddr, RequestAddr",
                ),
            )
        })?;
        let (host, listen_ip) = NodeEntry::parse_host(file, host)?;
        let request_addr = host.request_addr.clone().ok_or_else(|| {
            let problem = ConfigErrorKind::Missing("it is where this node answers clients");
            ConfigError::new(file, "Host.RequestAddr", problem)
        })?;
        let peers = match root.take_list("Peer")? {
            Some(_) if !endpoints.is_empty() => {
                let message =
                    "a node either forms an ensemble with its Peers or joins one; remove Peer";
                return Err(root.error("Peer", ConfigErrorKind::Contradiction(message.to_owned())));
            }
            Some(peers) => peers,
            None if !endpoints.is_empty() => Vec::new(),
            None => {
                let message = "list the other nodes, or write [] for an ensemble of one";
                return Err(root.error("Peer", ConfigErrorKind::Missing(message)));
            }
        };
        let (node, membership) = build_membership(file, host, peers)?;
        let data_dir = match root.take_string("DataDir")? {
            Some(dir) if dir.trim().is_empty() => {
                let message = "it is empty; name a directory, or leave the field out";
                return Err(
                    root.error("DataDir", ConfigErrorKind::Contradiction(message.to_owned()))
                );
            }
            Some(dir) if dir.contains('\0') => {
                let message = "it contains a NUL character, which no path can have; remove it";
                return Err(
                    root.error("DataDir", ConfigErrorKind::Contradiction(message.to_owned()))
                );
            }
            Some(dir) => PathBuf::from(dir),
            None if endpoints.is_empty() => PathBuf::from(format!("zabkeeper-data/{}", node.get())),
            // The ensemble will assign the node's id later, so the directory's name cannot contain
            // it.
            None => PathBuf::from("zabkeeper-data/joined"),
        };
        let mut core = Config::new(node);
        core.client_addr.clone_from(&request_addr);
        core.timeouts = parse_timeouts(file, root.take("Timeouts"))?;
        let (limits, net, storage) = parse_limits(file, root.take("Limits"))?;
        core.limits = limits;
        let membership = Arc::new(membership);
        let server = ServerConfig {
            node,
            membership,
            request_addr,
            listen_ip,
            data_dir,
            core,
            net,
            storage,
        };
        Ok(Self { server, endpoints })
    }
}
