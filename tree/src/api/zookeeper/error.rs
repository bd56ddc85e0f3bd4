//! ZooKeeper's error codes.

/// An error of ZooKeeper's protocol. The number is its code.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum ZkError {
    /// An earlier operation of the same multi has failed.
    RuntimeInconsistency = -2,
    /// The request cannot be decoded, or its reply would be too large.
    Marshalling = -5,
    /// The opcode is unknown.
    Unimplemented = -6,
    /// A path, flag or time to live is invalid, or a limit of the store is exceeded.
    BadArguments = -8,
    /// The node, or the parent of a new node, does not exist.
    NoNode = -101,
    /// The ACL does not permit the operation.
    NoAuth = -102,
    /// The node has another version.
    BadVersion = -103,
    /// The parent is ephemeral.
    NoChildrenForEphemerals = -108,
    /// The node exists already.
    NodeExists = -110,
    /// The node has children.
    NotEmpty = -111,
    /// The session has ended.
    SessionExpired = -112,
    /// The ACL is empty, or has an invalid entry.
    InvalidAcl = -114,
    /// The credentials or their scheme are invalid.
    AuthFailed = -115,
    /// The connection has no such watch.
    NoWatcher = -121,
    /// The members cannot be changed through this protocol.
    ReconfigDisabled = -123,
    /// The request needs a leader, but the connection is read-only.
    NotReadOnly = -119,
}

impl ZkError {
    const ALL: [Self; 16] = [
        Self::RuntimeInconsistency,
        Self::Marshalling,
        Self::Unimplemented,
        Self::BadArguments,
        Self::NoNode,
        Self::NoAuth,
        Self::BadVersion,
        Self::NoChildrenForEphemerals,
        Self::NodeExists,
        Self::NotEmpty,
        Self::SessionExpired,
        Self::InvalidAcl,
        Self::AuthFailed,
        Self::NoWatcher,
        Self::ReconfigDisabled,
        Self::NotReadOnly,
    ];

    /// The code in ZooKeeper's protocol.
    pub const fn code(self) -> i32 {
        self as i32
    }

    /// The error with this code.
    pub fn from_code(code: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|error| error.code() == code)
    }
}
