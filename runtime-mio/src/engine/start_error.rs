//! The reasons why a node cannot start, and their exit codes.

use crate::config::ConfigError;
use crate::exit_code;
use crate::storage::{OpenError, describe_application};
use crate::tls::TlsError;
use std::path::PathBuf;
use std::{fmt, io};
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::types::{Digest, NodeId, Txid};
use zabkeeper_core::zab::RestoreError;

/// The reason why a node cannot start.
#[derive(Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum StartError {
    /// A field of the configuration that only `zabkeeper-server` reads is invalid.
    Config(ConfigError),
    /// The configured node is not in the configured membership.
    NotMember(NodeId),
    /// The node cannot listen on an address.
    Bind {
        /// The key of the address in the configuration.
        field: &'static str,
        addr: String,
        error: io::Error,
    },
    /// The name in one of the node's own addresses cannot be resolved.
    Resolve {
        /// The key of the address in the configuration.
        field: &'static str,
        addr: String,
        error: io::Error,
    },
    /// The settings of the ZooKeeper port are invalid, or its super digest cannot be read.
    ZooKeeperConfig(String),
    /// The TLS settings or files cannot be used.
    Tls(TlsError),
    /// The data directory cannot be opened.
    Storage(OpenError),
    /// The stored state of the application cannot be loaded.
    State {
        /// The last entry that the stored state contains.
        at: Txid,
        /// The reason why the state cannot be loaded.
        error: LoadError,
    },
    /// The application's state differs from the one that was stored.
    StateDigest {
        /// The last entry that the stored state contains.
        at: Txid,
        /// The digest that was stored with the state.
        stored: Digest,
        /// The digest of the loaded state.
        found: Digest,
    },
    /// The node in this data directory is waiting to be added to an ensemble, but the configuration
    /// does not say which one.
    Joining(PathBuf),
    /// The node waits to be added, and these two addresses in `Join` belong to different ensembles.
    AmbiguousJoin([String; 2]),
    /// The stored data is not a valid state of a node, or needs a newer release.
    Restore(RestoreError),
    /// A system call that no other variant describes has failed.
    System {
        /// The operation that failed, as a verb with its object.
        what: &'static str,
        error: io::Error,
    },
    /// The node would form an empty ensemble, although this directory has ZooKeeper's data.
    ZooKeeperData(PathBuf),
    /// The node cannot take the place of its ZooKeeper server. The text gives the remedy.
    Takeover(String),
    /// `History.Dir` belongs to another node. The text gives the remedy.
    HistoryDir(String),
    /// An embedded node does not have this setting of the configuration.
    UnsupportedSetting(&'static str),
    /// The node at this address in `Join` runs another application. `name` is `None` for the tree.
    ForeignApplication { addr: String, name: Option<String> },
    /// Another version of the machine has written the stored state.
    UndecodableState { name: &'static str, reason: String },
    /// The program has given up waiting until the node is added to an ensemble.
    JoinCancelled,
    /// The node would form an empty ensemble in its default directory, although this other default
    /// directory has the data of an ensemble.
    OtherDefaultDir(PathBuf),
}

impl StartError {
    #[doc(hidden)]
    pub fn spawn_failed(error: io::Error) -> Self {
        Self::System { what: "start a thread", error }
    }

    #[doc(hidden)]
    pub fn socket_setup_failed(error: io::Error) -> Self {
        Self::System { what: "watch the sockets", error }
    }

    /// True if a later attempt may succeed with the same configuration. After a boot, addresses and
    /// names may not be available immediately.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Bind { error, .. } => error.kind() == io::ErrorKind::AddrNotAvailable,
            Self::Resolve { .. } => true,
            _ => false,
        }
    }

    /// The exit code for a process whose node cannot start. See [`exit_code`].
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::NotMember(_)
            | Self::Config(_)
            | Self::Joining(_)
            | Self::AmbiguousJoin(_)
            | Self::ZooKeeperConfig(_)
            | Self::ZooKeeperData(_)
            | Self::OtherDefaultDir(_)
            | Self::Takeover(_)
            | Self::HistoryDir(_)
            | Self::UnsupportedSetting(_)
            | Self::ForeignApplication { .. }
            | Self::Storage(OpenError::WrongApplication { .. })
            | Self::Tls(_) => exit_code::USAGE_ERROR,
            // A later attempt may succeed, because addresses and names may not be available right
            // after a boot.
            Self::Bind { .. } | Self::Resolve { .. } => exit_code::OTHER_FAILURE,
            Self::Storage(OpenError::Io { .. } | OpenError::InUse { .. } | OpenError::NoFlush) => {
                exit_code::OTHER_FAILURE
            }
            Self::Storage(OpenError::Version { found, supported, .. }) if found > supported => {
                exit_code::NEWER_DATA
            }
            Self::Storage(OpenError::Unsupported { .. })
            | Self::State { error: LoadError::Unsupported(_), .. }
            | Self::UndecodableState { .. }
            | Self::Restore(RestoreError::Unsupported(_)) => exit_code::NEWER_DATA,
            Self::Storage(_) => exit_code::DATA_DAMAGED,
            Self::State { .. } | Self::StateDigest { .. } | Self::Restore(_) => {
                exit_code::DATA_DAMAGED
            }
            Self::System { .. } | Self::JoinCancelled => exit_code::OTHER_FAILURE,
        }
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let damaged_hint = "the data directory is damaged; keep it, and do not start this node with it \
                       again";
        let newer_hint =
            "the data directory is that of a newer version of this program: start that one";
        match self {
            Self::NotMember(node) => write!(f, "{node} is not among the configured members"),
            Self::JoinCancelled => f.write_str(
                "the node has stopped waiting to be added to the ensemble; start it again to go on",
            ),
            Self::Joining(dir) => write!(
                f,
                "{} belongs to a node that waits to be added to an ensemble: start it with Join in \
                 its configuration, or remove the directory",
                dir.display()
            ),
            Self::AmbiguousJoin([first, second]) => write!(
                f,
                "{first} and {second} belong to different ensembles: list only the nodes of one \
                 ensemble in Join or --join. `zabkeeper member list --endpoints ADDRESS` shows the \
                 members of each"
            ),
            Self::Bind { field, addr, error } => {
                write!(f, "cannot listen on {addr} ({field}): {error}")?;
                bind_hint(field, error).map_or(Ok(()), |hint| write!(f, "; {hint}"))
            }
            Self::Resolve { field, addr, error } => write!(
                f,
                "cannot listen on {addr} ({field}): the name cannot be resolved now: {error}"
            ),
            Self::ZooKeeperConfig(reason) => write!(f, "cannot open the ZooKeeper port: {reason}"),
            Self::ZooKeeperData(dir) => write!(
                f,
                "{} has ZooKeeper's data, but this node would begin empty. To keep the data, use \
                 ZooKeeper's zoo.cfg as --config. Or run `zabkeeper zookeeper convert` and \
                 `zabkeeper restore` for one node, and give the others Join instead of Peer. To \
                 begin empty, move that directory or DataDir elsewhere",
                dir.display()
            ),
            Self::OtherDefaultDir(dir) => write!(
                f,
                "{} has the data of an ensemble, but this node would begin empty beside it: the \
                 default directory depends on Peer, Id and Join. To keep the data, set DataDir to \
                 that directory, and undo any change of Peer. To add a node, start it with Join \
                 instead of Peer, and run `zabkeeper member add`. To begin a new ensemble, set \
                 DataDir to a directory outside of zabkeeper-data",
                dir.display()
            ),
            Self::Takeover(reason) => write!(f, "cannot take over from ZooKeeper: {reason}"),
            Self::HistoryDir(reason) => write!(f, "{reason}"),
            Self::UnsupportedSetting(setting) => write!(
                f,
                "remove {setting} from the configuration: only `zabkeeper server` has that setting"
            ),
            Self::ForeignApplication { addr, name } => write!(
                f,
                "the node at {addr} runs {}: list only the nodes of this application in Join",
                describe_application(name.as_deref())
            ),
            Self::UndecodableState { name, reason } => write!(
                f,
                "this version of {name} cannot decode its stored state: {reason}. Nothing is lost: \
                 start the version that wrote it, put removed fields back, or give new fields \
                 #[serde(default)]"
            ),
            Self::Config(error) => write!(f, "{error}"),
            Self::Tls(error) => write!(f, "{error}"),
            Self::Storage(error) => write!(f, "{error}"),
            Self::State { error: error @ LoadError::Unsupported(_), .. } => {
                write!(f, "{error}; {newer_hint}")
            }
            Self::Restore(error @ RestoreError::Unsupported(_)) => {
                write!(f, "{error}; {newer_hint}")
            }
            Self::State { at, error } => write!(f, "{damaged_hint}: the state at {at}: {error}"),
            Self::StateDigest { at, stored, found } => write!(
                f,
                "{damaged_hint}: the state at {at} was stored with the digest {stored} and has {found}"
            ),
            Self::Restore(error) => write!(f, "{damaged_hint}: {error}"),
            Self::System { what: operation, error } => write!(f, "cannot {operation}: {error}"),
        }
    }
}

fn bind_hint(field: &str, error: &io::Error) -> Option<&'static str> {
    let is_zookeeper = field.starts_with("ZooKeeper");
    match error.kind() {
        io::ErrorKind::AddrInUse if is_zookeeper => Some(
            "another process uses the port, perhaps ZooKeeper: stop it, or choose another port",
        ),
        io::ErrorKind::AddrInUse => {
            Some("another process uses the port, perhaps this node already runs")
        }
        io::ErrorKind::AddrNotAvailable if is_zookeeper => {
            Some("use an address of this machine, or 0.0.0.0 for all of them")
        }
        io::ErrorKind::AddrNotAvailable => Some(
            "this machine does not have that address now: check that Host describes this machine, \
             or set Host.ListenIp behind address translation",
        ),
        _ => None,
    }
}

impl std::error::Error for StartError {}

impl From<TlsError> for StartError {
    fn from(error: TlsError) -> Self {
        Self::Tls(error)
    }
}

impl From<OpenError> for StartError {
    fn from(error: OpenError) -> Self {
        Self::Storage(error)
    }
}
