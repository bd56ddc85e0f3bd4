//! The status of a node, as clients see it.
//!
//! Clients request the status at the start of every connection, so they must be able to read the
//! status of later releases. The decoder skips or replaces unknown values.

use crate::convert::{decode_node_id, decode_repeated, decode_required};
use crate::error::DecodeError;
use crate::wire;
use zabkeeper_core::types::{Digest, Epoch, Incarnation, Micros, NodeId, Revision, Round};
use zabkeeper_core::zab::{FollowerStatus, HealthIssue, MisaddressedVotes, RoleStatus, Status};

impl From<&Status> for wire::Status {
    fn from(status: &Status) -> Self {
        Self {
            node: status.node.get(),
            incarnation: status.incarnation.get(),
            role: Some(status.role.into()),
            leader_addr: status.leader_addr.clone(),
            accepted_epoch: status.accepted.get(),
            current_epoch: status.current.get(),
            round: status.round.get(),
            base: Some(status.base.into()),
            last: Some(status.last.into()),
            durable: Some(status.durable.into()),
            committed: Some(status.committed.into()),
            applied: Some(status.applied.into()),
            revision: status.revision.get(),
            digest: status.digest.get(),
            membership: Some((&*status.membership).into()),
            log_bytes: status.log_bytes as u64,
            waiting: status.waiting as u64,
            led_us: status.since_leader_contact.map(Micros::get),
            longest_turn_us: status.longest_iteration.get(),
            strays: status.misaddressed_votes.iter().map(wire::Stray::from).collect(),
            followers: status.followers.iter().map(wire::FollowerStatus::from).collect(),
            obstacles: status.obstacles.iter().map(wire::Obstacle::from).collect(),
            release: String::new(),
            tls: None,
            access_mode: 0,
            storage: None,
            refused_reloads: Vec::new(),
            expiry_warnings: Vec::new(),
            zookeeper_clients_without_user: 0,
            takeover_report: String::new(),
            checkpoint_error: String::new(),
            port_warnings: Vec::new(),
            old_copy_warning: String::new(),
            has_state_digest: false,
            response_digests: Vec::new(),
            response_digest_sums: Vec::new(),
            dropped_state_bytes: 0,
            slow_flush_millis: 0,
            blinded_digest: None,
            read_only: false,
        }
    }
}

impl TryFrom<wire::Status> for Status {
    type Error = DecodeError;

    fn try_from(wire: wire::Status) -> Result<Self, DecodeError> {
        Ok(Self {
            node: decode_node_id(wire.node, "status.node")?,
            incarnation: Incarnation::new(wire.incarnation),
            // Prost decodes an unknown role of a later release as `None`. Replace it with
            // `Looking`, because clients expect no service from a node with this role.
            role: wire.role.map_or(Ok(RoleStatus::Looking), RoleStatus::try_from)?,
            leader_addr: wire.leader_addr,
            accepted: Epoch::new(wire.accepted_epoch),
            current: Epoch::new(wire.current_epoch),
            round: Round::new(wire.round),
            base: decode_required(wire.base, "status.base")?,
            last: decode_required(wire.last, "status.last")?,
            durable: decode_required(wire.durable, "status.durable")?,
            committed: decode_required(wire.committed, "status.committed")?,
            applied: decode_required(wire.applied, "status.applied")?,
            revision: Revision::new(wire.revision),
            digest: Digest::new(wire.digest),
            membership: decode_required(
                wire.membership.map(replace_unknown_member_kinds),
                "status.membership",
            )?,
            log_bytes: decode_usize(wire.log_bytes, "status.log_bytes")?,
            waiting: decode_usize(wire.waiting, "status.waiting")?,
            since_leader_contact: wire.led_us.map(Micros::new),
            longest_iteration: Micros::new(wire.longest_turn_us),
            misaddressed_votes: decode_repeated(wire.strays)?,
            followers: decode_repeated(wire.followers)?,
            obstacles: decode_known_health_issues(wire.obstacles)?,
        })
    }
}

/// Replaces unknown kinds of members with learners, which have no vote.
///
/// This replacement is only safe in a status that a client reads. Nodes must know the real kinds,
/// because these determine the quorum.
fn replace_unknown_member_kinds(mut membership: wire::Membership) -> wire::Membership {
    for member in &mut membership.members {
        if wire::MemberKind::try_from(member.kind).is_err() {
            member.kind = wire::MemberKind::Learner.into();
        }
    }
    membership
}

/// Converts the health issues (the reasons why a node is slow or does not serve clients) from their
/// protobuf form. Skips kinds that only newer releases know.
fn decode_known_health_issues(list: Vec<wire::Obstacle>) -> Result<Vec<HealthIssue>, DecodeError> {
    list.into_iter().filter_map(|issue| issue.kind).map(HealthIssue::try_from).collect()
}

impl From<RoleStatus> for wire::status::Role {
    fn from(role: RoleStatus) -> Self {
        match role {
            RoleStatus::Looking => Self::Looking(wire::Empty {}),
            RoleStatus::Following { leader, serving } => {
                Self::Following(wire::FollowingRole { leader: leader.get(), serving })
            }
            RoleStatus::Leading { established } => Self::Leading(wire::LeadingRole { established }),
            RoleStatus::Halted => Self::Halted(wire::Empty {}),
        }
    }
}

impl TryFrom<wire::status::Role> for RoleStatus {
    type Error = DecodeError;

    fn try_from(wire: wire::status::Role) -> Result<Self, DecodeError> {
        use wire::status::Role as Wire;
        Ok(match wire {
            Wire::Looking(wire::Empty {}) => Self::Looking,
            Wire::Following(role) => Self::Following {
                leader: decode_node_id(role.leader, "status.following.leader")?,
                serving: role.serving,
            },
            Wire::Leading(role) => Self::Leading { established: role.established },
            Wire::Halted(wire::Empty {}) => Self::Halted,
        })
    }
}

impl From<&FollowerStatus> for wire::FollowerStatus {
    fn from(status: &FollowerStatus) -> Self {
        Self {
            node: status.node.get(),
            client_addr: status.client_addr.clone(),
            matched: Some(status.matched.into()),
            lag: status.lag,
            heard_us: status.heard.get(),
            ready: status.ready,
        }
    }
}

impl TryFrom<wire::FollowerStatus> for FollowerStatus {
    type Error = DecodeError;

    fn try_from(wire: wire::FollowerStatus) -> Result<Self, DecodeError> {
        Ok(Self {
            node: decode_node_id(wire.node, "follower.node")?,
            client_addr: wire.client_addr,
            matched: decode_required(wire.matched, "follower.matched")?,
            lag: wire.lag,
            heard: Micros::new(wire.heard_us),
            ready: wire.ready,
        })
    }
}

impl From<&MisaddressedVotes> for wire::Stray {
    fn from(votes: &MisaddressedVotes) -> Self {
        Self { node: votes.node.get(), from: votes.from.clone(), votes: votes.votes }
    }
}

impl TryFrom<wire::Stray> for MisaddressedVotes {
    type Error = DecodeError;

    fn try_from(wire: wire::Stray) -> Result<Self, DecodeError> {
        Ok(Self {
            node: decode_node_id(wire.node, "stray.node")?,
            from: wire.from,
            votes: wire.votes,
        })
    }
}

impl From<&HealthIssue> for wire::Obstacle {
    fn from(issue: &HealthIssue) -> Self {
        use wire::obstacle::Kind;
        let nodes = |missing: &[NodeId]| wire::Nodes {
            nodes: missing.iter().map(|node| node.get()).collect(),
        };
        Self {
            kind: Some(match issue {
                HealthIssue::Forming { missing } => Kind::Forming(nodes(missing)),
                HealthIssue::NoLeader { missing } => Kind::NoLeader(nodes(missing)),
                HealthIssue::CatchingUp { leader } => Kind::CatchingUp(leader.get()),
                HealthIssue::Installing { leader, bytes, total, sealing } => {
                    Kind::Installing(wire::Installing {
                        leader: leader.get(),
                        bytes: *bytes,
                        total: total.unwrap_or(0),
                        sealing: *sealing,
                    })
                }
                HealthIssue::TakingOver { missing } => Kind::TakingOver(nodes(missing)),
                HealthIssue::Disk { unflushed } => Kind::DiskUs(unflushed.get()),
                HealthIssue::Halted => Kind::Halted(wire::Empty {}),
                HealthIssue::DiskFull => Kind::DiskFull(wire::Empty {}),
                HealthIssue::StateFull => Kind::StateFull(wire::Empty {}),
                HealthIssue::EnsembleFull => Kind::EnsembleFull(wire::Empty {}),
            }),
        }
    }
}

impl TryFrom<wire::obstacle::Kind> for HealthIssue {
    type Error = DecodeError;

    fn try_from(wire: wire::obstacle::Kind) -> Result<Self, DecodeError> {
        use wire::obstacle::Kind;
        let nodes = |list: wire::Nodes| -> Result<Vec<NodeId>, DecodeError> {
            list.nodes.into_iter().map(|id| decode_node_id(id, "obstacle.nodes")).collect()
        };
        Ok(match wire {
            Kind::Forming(missing) => Self::Forming { missing: nodes(missing)? },
            Kind::NoLeader(missing) => Self::NoLeader { missing: nodes(missing)? },
            Kind::CatchingUp(leader) => {
                Self::CatchingUp { leader: decode_node_id(leader, "obstacle.catching_up")? }
            }
            Kind::Installing(wire) => Self::Installing {
                leader: decode_node_id(wire.leader, "obstacle.installing")?,
                bytes: wire.bytes,
                total: Some(wire.total).filter(|total| *total > 0),
                sealing: wire.sealing,
            },
            Kind::TakingOver(missing) => Self::TakingOver { missing: nodes(missing)? },
            Kind::DiskUs(micros) => Self::Disk { unflushed: Micros::new(micros) },
            Kind::Halted(wire::Empty {}) => Self::Halted,
            Kind::DiskFull(wire::Empty {}) => Self::DiskFull,
            Kind::StateFull(wire::Empty {}) => Self::StateFull,
            Kind::EnsembleFull(wire::Empty {}) => Self::EnsembleFull,
        })
    }
}

fn decode_usize(value: u64, name: &'static str) -> Result<usize, DecodeError> {
    usize::try_from(value).map_err(|_| DecodeError::Invalid(name))
}
