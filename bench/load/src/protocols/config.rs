//! The settings that the drivers of both protocols share.

use crate::keys::KeySpace;
use crate::values::ValueContent;
use std::time::Duration;

/// Determines the requests that a driver sends.
#[derive(Clone, Copy, Debug)]
pub struct DriverConfig {
    /// The paths of the keys.
    pub keys: KeySpace,
    /// Size of each value.
    pub value_bytes: u32,
    /// What the values consist of.
    pub value_content: ValueContent,
    /// The guarantee of reads.
    pub read_mode: ReadMode,
    /// What a new connection does before the load begins.
    pub setup: ConnSetup,
    /// Time limit for a request. Only the native protocol sends it to the server.
    pub request_timeout: Duration,
}

impl DriverConfig {
    /// The timeout that sessions request.
    pub const SESSION_TIMEOUT_MILLIS: u16 = 30_000;
}

/// The guarantee of reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// The contacted node answers alone. It has applied all writes that were acknowledged before
    /// the connection was opened.
    Local,
    /// The node consults the leader. In ZooKeeper's protocol, a `sync` precedes each read.
    Linearizable,
}

/// What a new connection does before the load begins. In ZooKeeper's protocol, it always opens a
/// session first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnSetup {
    /// Nothing further.
    Plain,
    /// Makes sure that keys can be created below [`ROOT_PATH`](crate::ROOT_PATH).
    CreateRoot,
    /// Opens a session.
    Session,
    /// Sets a persistent watch for [`Op::WatchedWrite`](crate::Op::WatchedWrite), whose events
    /// contain no value.
    Watch,
}
