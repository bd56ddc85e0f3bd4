//! Encodes and decodes membership changes and operators' requests.

use crate::convert::{
    addresses_from_wire, decode_entry_txid, decode_node_id, decode_repeated, decode_required,
    decode_version, member_kind_from_wire, member_kind_to_wire, target_role_from_wire,
    target_role_to_wire, unknown_variant,
};
use crate::error::DecodeError;
use crate::wire;
use zabkeeper_core::types::{ChangeId, Incarnation, NodeId, Txid};
use zabkeeper_core::zab::{
    AdminRequest, ChangeOutcome, ChangeRecord, ChangeRequest, ChangeStage, ChangeStatus, ChangeStep,
};
use zabkeeper_tree::api::{LoadRequest, OperatorRequest};

impl From<&OperatorRequest> for wire::admin_request::Request {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(request: &OperatorRequest) -> Self {
        match request {
            OperatorRequest::Identify => Self::Identify(wire::Empty {}),
            OperatorRequest::Diagnose(request) => Self::Diagnostic(request.into()),
            OperatorRequest::SampleLoad(request) => Self::SampleLoad(wire::SampleLoad {
                id: request.id,
                incarnation: request.incarnation.get(),
                seconds: request.seconds.into(),
                depth: request.depth.into(),
            }),
            OperatorRequest::Execute(request) => match request {
                AdminRequest::MoveLeader(to) => Self::MoveLeader(to.map_or(0, NodeId::get)),
                AdminRequest::Change(change) => Self::Change(wire::ChangeMembers {
                    id: change.id.get(),
                    base: Some(change.base.into()),
                    steps: change.steps.iter().map(wire::ChangeStep::from).collect(),
                }),
                AdminRequest::Cancel(id) => Self::Cancel(id.get()),
                AdminRequest::RaiseLevel(level) => Self::RaiseLevel(level.get().into()),
            },
            _ => unknown_variant(),
        }
    }
}

impl TryFrom<wire::AdminRequest> for OperatorRequest {
    type Error = DecodeError;

    fn try_from(wire: wire::AdminRequest) -> Result<Self, DecodeError> {
        use wire::admin_request::Request as Wire;
        let request = match wire.request.ok_or(DecodeError::Missing("admin.request"))? {
            Wire::Identify(wire::Empty {}) => return Ok(Self::Identify),
            Wire::Diagnostic(request) => return Ok(Self::Diagnose(request.try_into()?)),
            Wire::SampleLoad(wire::SampleLoad { id, incarnation, seconds, depth }) => {
                let [seconds, depth] = [seconds, depth].map(|it| it.try_into().unwrap_or(u8::MAX));
                let request = LoadRequest::new(id, Incarnation::new(incarnation), seconds, depth);
                return Ok(Self::SampleLoad(request));
            }
            Wire::MoveLeader(to) => AdminRequest::MoveLeader((to != 0).then_some(NodeId::new(to))),
            Wire::Change(change) => AdminRequest::Change(ChangeRequest {
                id: ChangeId::new(change.id),
                base: decode_required(change.base, "change.base")?,
                steps: decode_repeated(change.steps)?,
            }),
            Wire::Cancel(id) => AdminRequest::Cancel(ChangeId::new(id)),
            Wire::RaiseLevel(level) => {
                AdminRequest::RaiseLevel(decode_version(level, "admin.level")?)
            }
        };
        Ok(Self::Execute(request))
    }
}

impl From<&ChangeStep> for wire::ChangeStep {
    fn from(step: &ChangeStep) -> Self {
        use wire::change_step::Step as Wire;
        Self {
            step: Some(match step {
                ChangeStep::Add { directory, addresses, kind } => Wire::Add(wire::Member {
                    kind: member_kind_to_wire(*kind),
                    incarnation: Some(directory.get()),
                    addresses: addresses.iter().map(wire::Address::from).collect(),
                    ..wire::Member::default()
                }),
                ChangeStep::SetRole { node, role } => Wire::SetRole(wire::Member {
                    node: node.get(),
                    target_role: target_role_to_wire(*role),
                    ..wire::Member::default()
                }),
                ChangeStep::SetAddresses { node, addresses } => Wire::SetAddresses(wire::Member {
                    node: node.get(),
                    addresses: addresses.iter().map(wire::Address::from).collect(),
                    ..wire::Member::default()
                }),
            }),
        }
    }
}

impl TryFrom<wire::ChangeStep> for ChangeStep {
    type Error = DecodeError;

    fn try_from(wire: wire::ChangeStep) -> Result<Self, DecodeError> {
        use wire::change_step::Step as Wire;
        Ok(match wire.step.ok_or(DecodeError::Missing("change.step"))? {
            Wire::Add(member) => Self::Add {
                directory: Incarnation::new(
                    member.incarnation.ok_or(DecodeError::Missing("add.incarnation"))?,
                ),
                addresses: addresses_from_wire(member.addresses)?,
                kind: member_kind_from_wire(member.kind)?,
            },
            Wire::SetRole(member) => Self::SetRole {
                node: decode_node_id(member.node, "set_role.node")?,
                role: target_role_from_wire(member.target_role)?
                    .ok_or(DecodeError::Missing("set_role.target_role"))?,
            },
            Wire::SetAddresses(member) => Self::SetAddresses {
                node: decode_node_id(member.node, "set_addresses.node")?,
                addresses: addresses_from_wire(member.addresses)?,
            },
        })
    }
}

impl From<&ChangeRecord> for wire::MemberChange {
    fn from(change: &ChangeRecord) -> Self {
        use wire::member_change::Outcome as Wire;
        Self {
            id: change.id.get(),
            added: change.added.map_or(0, NodeId::get),
            outcome: match change.outcome {
                ChangeOutcome::Running => None,
                ChangeOutcome::Applied(version) => Some(Wire::Applied(version.into())),
                ChangeOutcome::Cancelled => Some(Wire::Cancelled(wire::Empty {})),
            },
        }
    }
}

impl TryFrom<wire::MemberChange> for ChangeRecord {
    type Error = DecodeError;

    fn try_from(wire: wire::MemberChange) -> Result<Self, DecodeError> {
        use wire::member_change::Outcome as Wire;
        Ok(Self {
            id: ChangeId::new(wire.id),
            added: (wire.added != 0).then_some(NodeId::new(wire.added)),
            outcome: match wire.outcome {
                None => ChangeOutcome::Running,
                Some(Wire::Applied(version)) => {
                    ChangeOutcome::Applied(decode_entry_txid(Some(version), "change.applied")?)
                }
                Some(Wire::Cancelled(wire::Empty {})) => ChangeOutcome::Cancelled,
            },
        })
    }
}

impl From<&ChangeStatus> for wire::ChangeStatus {
    fn from(status: &ChangeStatus) -> Self {
        let stage = match status.stage {
            ChangeStage::CatchingUp => wire::ChangeStage::CatchingUp,
            ChangeStage::Activating => wire::ChangeStage::Activating,
            _ => wire::ChangeStage::Committing,
        };
        let waiting_for = status.waiting_for.iter().map(|node| node.get()).collect();
        Self { id: status.id.get(), stage: stage.into(), waiting_for }
    }
}

impl TryFrom<wire::ChangeStatus> for ChangeStatus {
    type Error = DecodeError;

    fn try_from(wire: wire::ChangeStatus) -> Result<Self, DecodeError> {
        let waiting = wire.waiting_for.into_iter();
        Ok(Self {
            id: ChangeId::new(wire.id),
            stage: match wire::ChangeStage::try_from(wire.stage) {
                Ok(wire::ChangeStage::CatchingUp) => ChangeStage::CatchingUp,
                Ok(wire::ChangeStage::Activating) => ChangeStage::Activating,
                _ => ChangeStage::Committing,
            },
            waiting_for: waiting
                .map(|id| decode_node_id(id, "change.waiting_for"))
                .collect::<Result<_, _>>()?,
        })
    }
}

/// Converts the field `activated` of `Message::Pong` to its protobuf form. Returns
/// `None` if `version` is zero.
pub(crate) fn activated_version_to_wire(version: Txid) -> Option<wire::Txid> {
    (!version.is_zero()).then(|| version.into())
}
