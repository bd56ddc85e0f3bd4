//! What a caller without a certificate or token may do.

use zabkeeper_runtime_mio::config::ConfigError;
use zabkeeper_runtime_mio::config::parts::ObjectFields;

pub(super) const ANONYMOUS_ACCESS_FIELD: &str = "AnonymousAccess";

/// What an anonymous client may do on the native port. The variants grow in permissions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum AnonymousAccess {
    /// It can only read the status and, unless nodes have certificates, pass as a node.
    Closed,
    /// It can use keys and its own sessions, like a client of the ZooKeeper port. It can neither
    /// change the members nor end the session of another client.
    Keys,
    Open,
}

impl AnonymousAccess {
    /// Leaves the field in place, because it applies to both the native and the admin port.
    pub(super) fn read(root: &ObjectFields<'_>) -> Result<Self, ConfigError> {
        let is_open = root.clone().take_bool(ANONYMOUS_ACCESS_FIELD)?.unwrap_or(true);
        Ok(if is_open { Self::Open } else { Self::Closed })
    }
}
