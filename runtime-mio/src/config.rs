//! Reads configuration files, in the JSON format of [gometa](https://github.com/couchbase/gometa):
//!
//! ```json
//! {
//!     "Host": {"ElectionAddr": "a:5001", "MessageAddr": "a:5002", "RequestAddr": "a:5003"},
//!     "Peer": [{"ElectionAddr": "b:5001", "MessageAddr": "b:5002"},
//!              {"ElectionAddr": "c:5001", "MessageAddr": "c:5002"}]
//! }
//! ```
//!
//! `Peer` lists the other nodes, and may also include this one. These fields are optional, and
//! unknown to gometa:
//!
//! - `Id` in `NodeEntry` and in every `Peer`. Without ids, the nodes are numbered from 1, in the
//!   order of their election addresses.
//! - `Host.ListenIp`: the IP address to listen on. By default, the node listens on the addresses in
//!   `NodeEntry`.
//! - `DataDir`: by default `zabkeeper-data/<id>`. A relative path is resolved from the directory
//!   of the configuration file.
//! - `AdminAddr` and `AdminTokenFile`: the [admin port](crate::admin_port).
//! - `Timeouts` and `Limits`: see [`ServerConfig::parse`].
//! - `Join`, in place of `Peer`: addresses at which nodes of a running ensemble serve clients. The
//!   node waits until it is added to this ensemble. See [`JoinConfig`].
//!
//! A client's file is `{"Peer": [{"RequestAddr": "a:5003"}, ...]}`.

mod address;
mod admin;
mod error;
mod file;
mod json;
mod settings;
mod syntax;

pub use admin::{AdminConfig, parse_listen_address};
pub use error::{ConfigError, ConfigErrorKind};

use crate::storage;
use address::{client_addresses, parse_join_endpoint, take_address};
use file::{parse_json, read_config, resolve_relative_to};
use json::{JsonValue, ObjectFields};
use settings::{parse_limits, parse_timeouts};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zabkeeper_core::types::{Micros, NodeId};
use zabkeeper_core::zab::{Config, MAX_MEMBERS, Member, Membership};

#[doc(hidden)]
pub use crate::v0_1::aliases::config::*;

pub(crate) const MIN_CLIENT_MEMORY_BYTES: usize = 4 << 20;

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

/// Limits for connections, their memory and their requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NetLimits {
    /// Maximum size of a value in bytes.
    pub value_bytes: usize,
    /// Maximum number of client connections. The real limit may be lower, because the process needs
    /// a file descriptor for each connection.
    pub clients: usize,
    /// Maximum number of client connections from one address. `None` means 15/16 of the maximum
    /// number of all client connections.
    pub clients_of_one: Option<usize>,
    /// Maximum memory of all client connections together, in bytes. It includes buffers, unanswered
    /// requests and watches. The real limit is at most an eighth of the memory available to the
    /// process.
    pub clients_memory: usize,
    /// Maximum number of unanswered requests on one client connection. At this number, the node
    /// stops reading from the connection.
    pub client_requests: usize,
    /// Limit for the unsent answers to a client, in bytes. Above this limit, the node encodes no
    /// more answers for the client, and reads at most a few more requests.
    pub client_buffer: usize,
    /// Interval over which the node measures how fast a client reads its answers.
    pub client_stall: Micros,
    /// Minimum rate at which a client must read its answers, in bytes per second.
    pub client_rate: usize,
    /// Maximum time for a request to arrive completely, after its first bytes were read.
    pub client_request: Micros,
    /// Idle timeout of a client connection. It does not apply while the connection has watches or
    /// unanswered requests.
    pub client_idle: Micros,
    /// Maximum total size, in bytes, of the messages that wait to be sent to one peer. If they
    /// exceed this size, the node closes the connection. The peer is synchronised when it
    /// reconnects.
    pub peer_buffer: usize,
}

impl Default for NetLimits {
    fn default() -> Self {
        let service_limits = zabkeeper_core::service::Limits::default();
        Self {
            value_bytes: service_limits.max_value_bytes,
            clients: service_limits.max_clients,
            clients_of_one: service_limits.max_clients_per_addr,
            clients_memory: service_limits.memory_bytes,
            client_requests: service_limits.max_pending_requests,
            client_buffer: service_limits.max_unsent_bytes,
            client_stall: service_limits.stall_timeout,
            client_rate: service_limits.min_read_bytes_per_second,
            client_request: service_limits.receive_timeout,
            client_idle: service_limits.idle_timeout,
            peer_buffer: 128 << 20,
        }
    }
}

/// The configuration of a client: the addresses of the nodes, in the order of the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientConfig {
    /// The addresses at which nodes serve clients, as `host:port`. There is at least one.
    pub endpoints: Vec<String>,
    /// Number of nodes in the file that have no client address. A server's file need not contain
    /// the client addresses of other nodes.
    pub silent: usize,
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

impl ClientConfig {
    /// Reads a client's configuration file: `{"Peer": [{"RequestAddr": "host:port"}, ...]}`. A
    /// server's file is accepted, too.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::parse(&path.display().to_string(), &read_config(path)?)
    }

    /// Parses the text of a client's configuration file. `file` is its name in error messages. A
    /// server's configuration is accepted, too, even if some of its nodes have no client address.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigError> {
        let mut root = ObjectFields::new(file, "", parse_json(file, text)?, &ROOT_FIELDS)?;
        let host = root.take("Host");
        let is_server_file = host.is_some();
        let peers = root.take_list("Peer")?.unwrap_or_default();
        let peers = peers.into_iter().enumerate();
        let peers = peers.map(|(index, json)| (format!("Peer[{index}]"), json));
        let nodes = host.into_iter().map(|json| ("Host".to_owned(), json)).chain(peers);
        let missing_hint = "a client needs {\"Peer\": [{\"RequestAddr\": \"host:port\"}, ...]}";
        let (mut endpoints, mut nodes_without_address) = (Vec::new(), 0);
        let mut listed = BTreeSet::new();
        for (json_path, json) in nodes {
            let mut node = ObjectFields::new(file, &json_path, json, &HOST_FIELDS)?;
            match take_address(&mut node, "RequestAddr")? {
                Some(addr) if !listed.insert(addr.clone()) => {}
                Some(addr) => endpoints.push(addr),
                None if is_server_file => nodes_without_address += 1,
                None => {
                    return Err(node.error("RequestAddr", ConfigErrorKind::Missing(missing_hint)));
                }
            }
        }
        match endpoints.is_empty() {
            true => Err(root.error("Peer", ConfigErrorKind::Missing(missing_hint))),
            false => Ok(Self { endpoints, silent: nodes_without_address }),
        }
    }
}

const ROOT_FIELDS: [&str; 8] =
    ["Host", "Peer", "Join", "DataDir", "AdminAddr", "AdminTokenFile", "Timeouts", "Limits"];
const HOST_FIELDS: [&str; 5] = ["Id", "ElectionAddr", "MessageAddr", "RequestAddr", "ListenIp"];
const PEER_FIELDS: [&str; 4] = ["Id", "ElectionAddr", "MessageAddr", "RequestAddr"];

/// A node in the configuration file.
struct NodeEntry {
    json_path: String,
    id: Option<u64>,
    election_addr: String,
    message_addr: String,
    request_addr: Option<String>,
}

impl NodeEntry {
    fn parse_host(file: &str, json: JsonValue) -> Result<(Self, Option<IpAddr>), ConfigError> {
        let mut fields = ObjectFields::new(file, "Host", json, &HOST_FIELDS)?;
        let listen_ip = match fields.take_string("ListenIp")? {
            None => None,
            Some(text) => Some(text.parse().map_err(|_| {
                let why = "it must be an IP address, such as \"0.0.0.0\"";
                fields.error("ListenIp", ConfigErrorKind::Address { text, why })
            })?),
        };
        Ok((Self::from_fields("Host", fields)?, listen_ip))
    }

    fn parse_peer(file: &str, index: usize, json: JsonValue) -> Result<Self, ConfigError> {
        let json_path = format!("Peer[{index}]");
        let fields = ObjectFields::new(file, &json_path, json, &PEER_FIELDS)?;
        Self::from_fields(&json_path, fields)
    }

    fn from_fields(json_path: &str, mut fields: ObjectFields<'_>) -> Result<Self, ConfigError> {
        let election_addr = take_address(&mut fields, "ElectionAddr")?.ok_or_else(|| {
            fields.error(
                "ElectionAddr",
                ConfigErrorKind::Missing("it is the UDP address for elections"),
            )
        })?;
        let message_addr = take_address(&mut fields, "MessageAddr")?.ok_or_else(|| {
            fields.error(
                "MessageAddr",
                ConfigErrorKind::Missing("it is the TCP address for messages between nodes"),
            )
        })?;
        let request_addr = take_address(&mut fields, "RequestAddr")?;
        if request_addr.as_ref() == Some(&message_addr) {
            let message =
                format!("{message_addr} is the MessageAddr too; every port needs its own number");
            return Err(fields.error("RequestAddr", ConfigErrorKind::Contradiction(message)));
        }
        Ok(Self {
            json_path: json_path.to_owned(),
            id: fields.take_number("Id", 1..=u64::from(u32::MAX))?,
            election_addr,
            message_addr,
            request_addr,
        })
    }
}

/// Determines the members of the ensemble, and which of them is this node.
fn build_membership(
    file: &str,
    host: NodeEntry,
    peers: Vec<JsonValue>,
) -> Result<(NodeId, Membership), ConfigError> {
    let own_election_addr = host.election_addr.clone();
    let mut nodes = vec![host];
    for (index, json) in peers.into_iter().enumerate() {
        add_node(file, &mut nodes, NodeEntry::parse_peer(file, index, json)?)?;
        if nodes.len() > MAX_MEMBERS {
            let message = format!("an ensemble has at most {MAX_MEMBERS} nodes; list 3 or 5");
            return Err(ConfigError::new(file, "Peer", ConfigErrorKind::Contradiction(message)));
        }
    }
    let count_with_id = nodes.iter().filter(|node| node.id.is_some()).count();
    if count_with_id != 0 && count_with_id != nodes.len() {
        let without_id = nodes.iter().find(|node| node.id.is_none());
        let field = without_id.map_or_else(String::new, |node| format!("{}.Id", node.json_path));
        let message =
            ConfigErrorKind::Missing("give an Id to Host and to every Peer, or to none of them");
        return Err(ConfigError::new(file, &field, message));
    }
    nodes.sort_by(|a, b| (a.id, &a.election_addr).cmp(&(b.id, &b.election_addr)));
    let mut members = BTreeMap::new();
    let mut node = None;
    for (index, host) in nodes.into_iter().enumerate() {
        let raw_id = match host.id {
            Some(id) => id,
            None => index as u64 + 1,
        };
        let id = NodeId::new(u32::try_from(raw_id).unwrap_or(u32::MAX));
        if host.election_addr == own_election_addr {
            node = Some(id);
        }
        let member = Member::initial(host.election_addr, host.message_addr);
        if members.insert(id, member).is_some() {
            let message = format!("another node has the Id {id} too; every node needs its own");
            let field = format!("{}.Id", host.json_path);
            return Err(ConfigError::new(file, &field, ConfigErrorKind::Contradiction(message)));
        }
    }
    // `node` is always set here, because `nodes` contains this node.
    let node = node.unwrap_or_default();
    Ok((node, Membership::initial(members)))
}

/// Adds a node, unless the list already contains it. Fails if the node conflicts with one in the
/// list, for example because both have the same id.
fn add_node(file: &str, nodes: &mut Vec<NodeEntry>, peer: NodeEntry) -> Result<(), ConfigError> {
    let conflict = |field: &str, message: String| {
        let field = format!("{}.{field}", peer.json_path);
        Err(ConfigError::new(file, &field, ConfigErrorKind::Contradiction(message)))
    };
    for node in nodes.iter_mut() {
        let same_election = node.election_addr == peer.election_addr;
        let same_message = node.message_addr == peer.message_addr;
        if same_election && same_message {
            if node.id.is_some() && peer.id.is_some() && node.id != peer.id {
                let message = format!("{} gives the same node another Id", node.json_path);
                return conflict("Id", message);
            }
            if let (Some(a), Some(b)) = (&node.request_addr, &peer.request_addr)
                && a != b
            {
                let message = format!("{} gives the same node the RequestAddr {a}", node.json_path);
                return conflict("RequestAddr", message);
            }
            node.id = node.id.or(peer.id);
            return Ok(());
        }
        if same_election {
            let (json_path, addr) = (&node.json_path, &node.message_addr);
            let message =
                format!("{json_path} has the same ElectionAddr, but the MessageAddr {addr}");
            return conflict("MessageAddr", message);
        }
        if same_message {
            let (json_path, addr) = (&node.json_path, &node.election_addr);
            let message =
                format!("{json_path} has the same MessageAddr, but the ElectionAddr {addr}");
            return conflict("ElectionAddr", message);
        }
        if peer.id.is_some() && node.id == peer.id {
            let message = format!("{} has the same Id; every node needs its own", node.json_path);
            return conflict("Id", message);
        }
    }
    nodes.push(peer);
    Ok(())
}

#[cfg(test)]
mod tests;
