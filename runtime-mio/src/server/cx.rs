//! The context that all parts of the event loop share.

use super::Shared;
use super::diagnostics::Diagnostics;
use super::report::Report;
use crate::net::Names;
use mio::{Poll, Registry};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use zabkeeper_core::replica::Replica;
use zabkeeper_core::service::Load;
use zabkeeper_core::store::Tree;
use zabkeeper_core::words::{NodeId, Now};
use zabkeeper_core::zab::{Event, Member, Membership, Note, Status};

/// The data that every [`Handler`](super::ports::Handler) can use besides its own connections.
pub(super) struct Cx {
    /// The time at the start of the current phase of the event loop's turn.
    pub(super) now: Now,
    /// The backlog of the disk and the replica at the start of the current phase.
    pub(super) load: Load,
    pub(super) poll: Poll,
    pub(super) names: Names,
    pub(super) report: Report,
    pub(super) diagnostics: Diagnostics,
    /// The node and its tree. Only the event loop passes input to the node.
    pub(super) replica: Replica<Tree>,
    /// Events that the node has not processed yet, in order.
    pub(super) events: VecDeque<Event>,
    pub(super) shared: Arc<Shared>,
}

impl Cx {
    pub(super) fn registry(&self) -> &Registry {
        self.poll.registry()
    }

    /// The latest membership known to this node.
    pub(super) fn members(&self) -> &Membership {
        self.replica.node().ensemble().latest()
    }

    /// The current address of a member. `None` if its name is not resolved.
    pub(super) fn resolve(
        &mut self,
        node: NodeId,
        name: fn(&Member) -> &str,
    ) -> Option<SocketAddr> {
        let Self { now, names, replica, .. } = self;
        let member = replica.node().ensemble().member(node)?;
        names.lookup(name(member), now.at)
    }

    /// The addresses at which a member may receive datagrams. Omits names that are not resolved.
    pub(super) fn resolve_election(&mut self, node: NodeId) -> Vec<SocketAddr> {
        let Self { now, names, replica, .. } = self;
        let known = replica.node().ensemble().election_addresses(node);
        known.into_iter().filter_map(|name| names.lookup(name, now.at)).collect()
    }

    /// Logs and counts a [`Note`]. The core reports transitions and problems as notes.
    pub(super) fn note(&mut self, note: &Note) {
        self.report.note(self.now, note, self.replica.node().ensemble().latest());
    }

    /// The current status of the node, without the secret numbers with which members prove that
    /// their disks are not old copies.
    pub(super) fn status(&self) -> Status {
        self.report.complete(self.now, self.replica.status())
    }
}
