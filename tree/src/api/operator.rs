//! Requests of operators, which concern the ensemble or a node instead of keys.

use zabkeeper_core::types::{Incarnation, NodeId};
use zabkeeper_core::zab::{Addresses, AdminRequest};

/// A request of an operator to one node. If the node accepts it, the response is the node's status.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum OperatorRequest {
    /// Asks a node for its addresses and the id of its data directory. The node must be waiting to
    /// join an ensemble.
    Identify,
    /// A request that the leader must execute.
    Execute(AdminRequest),
    /// Asks a node to run a test.
    Diagnose(DiagnosticRequest),
    /// Asks a node to measure the load of its clients. The response is
    /// [`Response::LoadSample`](super::Response::LoadSample).
    #[doc(hidden)]
    SampleLoad(LoadRequest),
}

/// The sender repeats this request while the node refuses it as busy.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LoadRequest {
    /// A random number that identifies the measurement.
    pub id: u64,
    /// The data directory of the node that is meant.
    pub incarnation: Incarnation,
    /// The duration.
    pub seconds: u8,
    /// The number of levels in a prefix.
    pub depth: u8,
}

impl LoadRequest {
    /// Creates a request from its fields.
    pub const fn new(id: u64, incarnation: Incarnation, seconds: u8, depth: u8) -> Self {
        Self { id, incarnation, seconds, depth }
    }
}

/// Asks a node to run a test. The client repeats the request until the node has the result.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct DiagnosticRequest {
    /// A random number that identifies the test.
    pub id: u64,
    /// The node that must run the test. Several nodes may share one client address.
    pub source: NodeId,
    /// What the node tests.
    pub target: DiagnosticTarget,
}

/// The subject of a [`DiagnosticRequest`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DiagnosticTarget {
    /// The election port and the message port of this member, at these addresses.
    Ports(NodeId, Addresses),
    /// The disk of the node that runs the test.
    Disk,
    /// The ports of the future voters. The leader tests them regularly while a change is running,
    /// and answers with the last result.
    RunningChange,
}

impl DiagnosticRequest {
    /// Creates the request for the test `id`.
    pub const fn new(id: u64, source: NodeId, target: DiagnosticTarget) -> Self {
        Self { id, source, target }
    }
}
