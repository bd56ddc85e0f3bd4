//! A node within the process of a test.

use tempfile::TempDir;
use zabkeeper_core::types::{Micros, NodeId};
use zabkeeper_core::zab::{Member, Membership};
use zabkeeper_runtime_mio::config::ServerOptions;
use zabkeeper_server::{Server, Sockets};

/// An ensemble of one node in this process. Dropping it stops the node, and deletes its data.
pub(crate) struct TestNode {
    pub(crate) endpoint: String,
    _server: Server,
    _data_dir: TempDir,
}

impl TestNode {
    pub(crate) fn start() -> Self {
        let sockets = Sockets::loopback().unwrap();
        let endpoint = sockets.request_addr().unwrap().to_string();
        let member = Member::initial(
            sockets.election_addr().unwrap().to_string(),
            sockets.message_addr().unwrap().to_string(),
        );
        let id = NodeId::new(1);
        let membership = Membership::initial([(id, member)].into()).into();
        let data_dir = tempfile::tempdir().unwrap();
        let mut options =
            ServerOptions::new(id, membership, endpoint.clone(), data_dir.path().join("n1"));
        // A slow disk must not cause elections.
        let timeouts = &mut options.node_mut().core.timeouts;
        timeouts.init = Micros::millis(10_000);
        timeouts.disk = Micros::millis(30_000);
        let server = Server::start_bound(options.into(), sockets).unwrap();
        Self { endpoint, _server: server, _data_dir: data_dir }
    }
}
