//! A simulated process with a ZooKeeper client.

use super::client::ZkClient;
use zabkeeper_core::types::ConnId;

#[derive(Debug)]
pub(crate) struct ZkProcess {
    pub(crate) client: ZkClient,
    /// The client tries the machines in turn. This number selects the last one.
    pub(crate) attempt_number: usize,
    /// The client's end of its connection in the simulated network, once that is open.
    pub(crate) net_conn: Option<ConnId>,
    /// The node's end of the last connection.
    pub(crate) server_conn: Option<ConnId>,
    pub(crate) tick_at: Option<u64>,
}
