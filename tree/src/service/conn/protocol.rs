//! The protocol of a connection, and the rules that differ between the protocols.

use super::watches::{ActiveWatch, ConnWatches};
use super::zookeeper::{ZkConn, ZkStage};
use crate::service::transport::ClientFault;
use alloc::boxed::Box;
use zabkeeper_core::types::Micros;

#[derive(Clone, Debug)]
pub(crate) enum Protocol {
    Native(ConnWatches),
    ZooKeeper(Box<ZkConn>),
}

impl Protocol {
    pub(crate) const fn is_zookeeper(&self) -> bool {
        matches!(self, Self::ZooKeeper(_))
    }

    pub(crate) fn zookeeper(&self) -> Option<&ZkConn> {
        if let Self::ZooKeeper(conn) = self { Some(conn) } else { None }
    }

    pub(crate) fn zookeeper_mut(&mut self) -> Option<&mut ZkConn> {
        if let Self::ZooKeeper(conn) = self { Some(conn) } else { None }
    }

    pub(crate) const fn watches_mut(&mut self) -> Option<&mut ConnWatches> {
        if let Self::Native(watches) = self { Some(watches) } else { None }
    }

    /// The native watches, with the ids that the client gave them.
    pub(crate) fn watches(&self) -> impl Iterator<Item = (u64, &ActiveWatch)> {
        let watches = if let Self::Native(watches) = self { Some(watches) } else { None };
        watches.into_iter().flat_map(ConnWatches::iter)
    }

    /// ZooKeeper's watches have a budget of their own, and do not count here.
    pub(crate) const fn watch_bytes(&self) -> usize {
        if let Self::Native(watches) = self { watches.memory_bytes() } else { 0 }
    }

    pub(crate) const fn has_watch_backlog(&self) -> bool {
        matches!(self, Self::Native(watches) if watches.has_backlog())
    }

    pub(crate) const fn has_zookeeper_handshake(&self) -> bool {
        matches!(self, Self::ZooKeeper(conn) if matches!(conn.stage, ZkStage::Established(_) | ZkStage::ReadOnly))
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.zookeeper().is_some_and(ZkConn::is_read_only)
    }

    /// True while the handshake of a ZooKeeper client is in progress.
    pub(crate) const fn is_connecting(&self) -> bool {
        matches!(self, Self::ZooKeeper(conn) if matches!(conn.stage, ZkStage::Connecting))
    }

    /// True if the node reads no further request, and closes the connection after its replies.
    pub(crate) const fn is_closing(&self) -> bool {
        matches!(self, Self::ZooKeeper(conn) if conn.is_closing)
    }

    /// The reason why a finished connection is closed.
    pub(crate) fn closing_fault(&self) -> Option<ClientFault> {
        self.zookeeper()?.fault
    }

    /// How long the client may stall. Users of ZooKeeper choose their session timeout to outlast
    /// their longest pause.
    pub(crate) fn stall_limit(&self, configured: Micros) -> Micros {
        self.zookeeper().map_or(configured, |conn| configured.max(conn.session_timeout))
    }
}
