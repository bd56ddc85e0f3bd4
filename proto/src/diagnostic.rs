//! Encodes and decodes requests to test the ports of a member, or the disk of a node.

use crate::convert::{addresses_from_wire, decode_node_id};
use crate::frame::{self, Frame, Kind};
use crate::wire;
use prost::Message as _;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::Addresses;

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

/// Appends a diagnostic request to `out` as a complete frame with the request id `id`.
pub fn encode_diagnostic(id: u64, request: &DiagnosticRequest, out: &mut Vec<u8>) {
    let target = match &request.target {
        DiagnosticTarget::Ports(node, addresses) => wire::diagnostic::Target::Ports(wire::Member {
            node: node.get(),
            addresses: addresses.iter().map(wire::Address::from).collect(),
            ..wire::Member::default()
        }),
        DiagnosticTarget::Disk => wire::diagnostic::Target::Disk(wire::Empty {}),
        DiagnosticTarget::RunningChange => wire::diagnostic::Target::RunningChange(wire::Empty {}),
    };
    let diagnostic =
        wire::Diagnostic { id: request.id, source: request.source.get(), target: Some(target) };
    let admin =
        wire::AdminRequest { request: Some(wire::admin_request::Request::Diagnostic(diagnostic)) };
    let op = Some(wire::client_request::Op::Admin(admin));
    frame::write(
        out,
        Kind::Request,
        &wire::ClientRequest { id, op, ..wire::ClientRequest::default() },
    );
}

/// Decodes a diagnostic request and its request id. `None` unless the frame contains a valid one.
pub fn decode_diagnostic(frame: &Frame<'_>) -> Option<(u64, DiagnosticRequest)> {
    let request = wire::ClientRequest::decode(frame.body()).ok()?;
    let wire::client_request::Op::Admin(admin) = request.op? else { return None };
    let wire::admin_request::Request::Diagnostic(diagnostic) = admin.request? else { return None };
    let target = match diagnostic.target? {
        wire::diagnostic::Target::Ports(member) => DiagnosticTarget::Ports(
            decode_node_id(member.node, "diagnostic.ports.node").ok()?,
            addresses_from_wire(member.addresses).ok()?,
        ),
        wire::diagnostic::Target::Disk(wire::Empty {}) => DiagnosticTarget::Disk,
        wire::diagnostic::Target::RunningChange(wire::Empty {}) => DiagnosticTarget::RunningChange,
    };
    let source = decode_node_id(diagnostic.source, "diagnostic.source").ok()?;
    Some((request.id, DiagnosticRequest::new(diagnostic.id, source, target)))
}
