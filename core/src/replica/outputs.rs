//! Outputs of a replica.

use super::application::Application;
use crate::types::{ReplicaResult, RequestId, Revision};
use crate::zab::Action;
use alloc::vec::Vec;
use core::ops::Range;

/// A report for clients. The order of the reports matters: the response to a read comes after the
/// changes that the read has seen, and before all later changes.
#[derive(Clone, PartialEq, Debug)]
pub enum ClientOutput<A: Application> {
    /// Result of a request. A successful write is on the disks of a quorum, and visible at this
    /// node.
    Reply(RequestId, ReplicaResult<A::Response>),
    /// A command was applied and changed the state. The range selects the command's changes in
    /// [`Outputs::effects`].
    Applied(Revision, Range<usize>),
    /// A snapshot replaced the state. Contains the revision of the new state. The changes between
    /// the old and the new state are not reported.
    Installed(Revision),
}

impl<A: Application> ClientOutput<A> {
    /// Returns the request id and the result if this report is the reply to a request.
    pub fn into_reply(self) -> Option<(RequestId, ReplicaResult<A::Response>)> {
        match self {
            Self::Reply(request_id, result) => Some((request_id, result)),
            Self::Applied(..) | Self::Installed(_) => None,
        }
    }
}

/// Outputs of one or more steps. `news` refers to ranges of `effects`, so the caller must take both
/// lists together.
#[derive(Clone, PartialEq, Debug)]
pub struct Outputs<A: Application> {
    /// Actions for the runtime, in order.
    pub actions: Vec<Action>,
    /// Reports for clients, in order.
    pub news: Vec<ClientOutput<A>>,
    /// Changes made by the applied commands.
    pub effects: Vec<A::Effect>,
}

impl<A: Application> Outputs<A> {
    /// Creates empty outputs.
    pub const fn new() -> Self {
        Self { actions: Vec::new(), news: Vec::new(), effects: Vec::new() }
    }

    pub(super) fn reply(&mut self, request_id: RequestId, result: ReplicaResult<A::Response>) {
        self.news.push(ClientOutput::Reply(request_id, result));
    }
}

impl<A: Application> Default for Outputs<A> {
    fn default() -> Self {
        Self::new()
    }
}
