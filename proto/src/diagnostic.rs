//! Encodes and decodes requests to test the ports of a member, or the disk of a node.

use crate::convert::{addresses_from_wire, decode_node_id, unknown_variant};
use crate::error::DecodeError;
use crate::wire;
use crate::wire::diagnostic::Target as Wire;
use zabkeeper_tree::api::{DiagnosticRequest, DiagnosticTarget};

impl From<&DiagnosticRequest> for wire::Diagnostic {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(request: &DiagnosticRequest) -> Self {
        let target = match &request.target {
            DiagnosticTarget::Ports(node, addresses) => Wire::Ports(wire::Member {
                node: node.get(),
                addresses: addresses.iter().map(wire::Address::from).collect(),
                ..wire::Member::default()
            }),
            DiagnosticTarget::Disk => Wire::Disk(wire::Empty {}),
            DiagnosticTarget::RunningChange => Wire::RunningChange(wire::Empty {}),
            _ => unknown_variant(),
        };
        Self { id: request.id, source: request.source.get(), target: Some(target) }
    }
}

impl TryFrom<wire::Diagnostic> for DiagnosticRequest {
    type Error = DecodeError;

    fn try_from(wire: wire::Diagnostic) -> Result<Self, DecodeError> {
        let target = match wire.target.ok_or(DecodeError::Missing("diagnostic.target"))? {
            Wire::Ports(member) => DiagnosticTarget::Ports(
                decode_node_id(member.node, "diagnostic.ports.node")?,
                addresses_from_wire(member.addresses)?,
            ),
            Wire::Disk(wire::Empty {}) => DiagnosticTarget::Disk,
            Wire::RunningChange(wire::Empty {}) => DiagnosticTarget::RunningChange,
        };
        Ok(Self::new(wire.id, decode_node_id(wire.source, "diagnostic.source")?, target))
    }
}
