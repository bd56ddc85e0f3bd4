//! A server between the binding of its ports and its start.

use crate::settings::{Settings, ZooKeeperConfig};
use crate::standby::WaitingFrontend;
use crate::zookeeper_listeners::ZooKeeperListeners;
use zabkeeper_runtime_mio::embedded::StartError;
use zabkeeper_runtime_mio::parts::{BoundNode, JoiningNode, Sockets};

/// A server whose ports are bound, and which can start.
#[derive(Debug)]
pub struct BoundServer {
    pub(crate) node: BoundNode,
    pub(crate) frontend: WaitingFrontend,
}

impl BoundServer {
    /// Binds the configured addresses.
    pub fn bind(settings: &Settings) -> Result<Self, StartError> {
        Self::with_sockets(settings, Sockets::bind_for(settings.options())?)
    }

    pub(crate) fn with_sockets(settings: &Settings, sockets: Sockets) -> Result<Self, StartError> {
        let frontend = WaitingFrontend::bind(settings.zookeeper())?;
        Ok(Self { node: BoundNode::new(sockets, settings.options())?, frontend })
    }

    /// Checks that a node could open this ZooKeeper port now, and leaves it closed.
    pub fn check_zookeeper(config: &ZooKeeperConfig) -> Result<(), StartError> {
        ZooKeeperListeners::bind(Some(config)).map(drop)
    }
}

/// A server whose ports are bound, and which must first be added to an ensemble.
#[derive(Debug)]
pub struct JoiningServer {
    node: JoiningNode,
    frontend: WaitingFrontend,
}

impl JoiningServer {
    /// `None` if the node need not wait to be added.
    pub fn bind(settings: &Settings) -> Result<Option<Self>, StartError> {
        let Some(node) = JoiningNode::bind(settings.options())? else { return Ok(None) };
        Ok(Some(Self { node, frontend: WaitingFrontend::bind(settings.zookeeper())? }))
    }

    /// The node's address for clients, at which `zabkeeper member add` finds the node.
    pub fn request_addr(&self) -> &str {
        self.node.request_addr()
    }

    /// Waits until the node is a member, and puts its id and its ensemble into `settings`.
    pub fn wait(self, settings: &mut Settings) -> Result<BoundServer, StartError> {
        let listener = self.frontend.add_to(self.node.listener()?)?;
        let node;
        (*settings.node_mut(), node) = self.node.wait(listener, || false)?;
        Ok(BoundServer { node, frontend: self.frontend })
    }
}
