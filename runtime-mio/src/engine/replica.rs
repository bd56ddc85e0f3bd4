//! What elections and peers need from a replica. With this trait they are compiled once, and not
//! for each application.

use zabkeeper_core::replica::Replica;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{NodeId, Txid};
use zabkeeper_core::zab::{Node, Status};

/// The methods of [`Replica`] with the same names.
pub trait AnyReplica: 'static {
    fn node(&self) -> &Node;
    fn status(&self) -> Status;
    fn report_reachable(&mut self, version: Txid, nodes: Vec<NodeId>);
}

impl<A: Application + 'static> AnyReplica for Replica<A> {
    fn node(&self) -> &Node {
        self.node()
    }

    fn status(&self) -> Status {
        self.status()
    }

    fn report_reachable(&mut self, version: Txid, nodes: Vec<NodeId>) {
        self.report_reachable(version, nodes);
    }
}
