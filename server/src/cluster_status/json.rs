//! The status of an ensemble as JSON, for programs.

use super::reports::{NO_ADDRESS_ERROR, NodeReport};
use super::summary::ClusterStatus;
use super::text;
use serde_json::{Value, json};
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{
    HealthIssue, Member, MemberKind, Membership, RoleStatus, Status, TargetRole,
};

impl ClusterStatus {
    /// The leader's id, and the status of all nodes.
    pub fn to_json(&self) -> Value {
        let reached = self.reports.iter().map(|report| self.node_json(report));
        let missing = self.missing_members.iter().map(|node| {
            let (server, node) = (self.server_name(*node), node.to_string());
            json!({"node": node, "server": server, "address": null, "reached": false, "error": NO_ADDRESS_ERROR})
        });
        let nodes: Vec<_> = reached.chain(missing).collect();
        let split_brain = self.split_brain_warning();
        let leader = self.leader().filter(|_| split_brain.is_none());
        let leader = leader.map(|leader| leader.node.to_string());
        let access = self.access_mode().map(|mode| mode.to_string());
        let quorum = self.quorum_json();
        json!({"leader": leader, "split_brain": split_brain, "access": access, "quorum": quorum, "nodes": nodes})
    }

    fn storage_json(&self, status: &Status) -> Option<Value> {
        let storage = self.details.get(&status.incarnation)?.storage?;
        Some(json!({
            "keys": storage.keys,
            "sessions": storage.sessions,
            "state_bytes": storage.state_bytes,
            "state_limit_bytes": storage.state_limit_bytes,
            "disk_free_bytes": storage.disk_free_bytes,
            "disk_size_bytes": storage.disk_size_bytes,
        }))
    }

    fn node_json(&self, report: &NodeReport) -> Value {
        let status = match &report.said {
            Ok(status) => status,
            Err(reason) => {
                let node = self.node_at(&report.addr);
                return json!({
                    "node": node.map(|node| node.to_string()),
                    "server": node.and_then(|node| self.server_name(node)),
                    "address": report.addr,
                    "reached": false,
                    "error": reason,
                    "waits_for": self.waiting_reason(&report.addr),
                });
            }
        };
        json!({
            "node": status.node.to_string(),
            "server": self.server_name(status.node),
            "address": report.addr,
            "reached": true,
            "application": status.membership.application(),
            "release": self.release(status),
            "tls": self.tls_json(status),
            "refused_reloads": self.refused_reloads(status),
            "read_only": self.details.get(&status.incarnation).is_some_and(|it| it.is_read_only),
            "warnings": self.warnings(status),
            "storage": self.storage_json(status),
            "role": match status.role {
                RoleStatus::Looking => "looking",
                RoleStatus::Following { .. } => "following",
                RoleStatus::Leading { .. } => "leading",
                RoleStatus::Halted => "halted",
            },
            "serving": matches!(
                status.role,
                RoleStatus::Following { serving: true, .. }
                    | RoleStatus::Leading { established: true }
            ),
            "epoch": status.current.get(),
            "accepted_epoch": status.accepted.get(),
            "round": status.round.get(),
            "base": status.base.to_string(),
            "last": status.last.to_string(),
            "durable": status.durable.to_string(),
            "committed": status.committed.to_string(),
            "applied": status.applied.to_string(),
            "revision": status.revision.get(),
            "digest": status.known_digest().map(|digest| digest.to_string()),
            "lag": self.lag(status),
            "same": self.has_matching_digest(status),
            "log_bytes": status.log_bytes,
            "waiting": status.waiting,
            "incarnation": status.incarnation.to_string(),
            "cluster": status.membership.cluster().map(|cluster| cluster.to_string()),
            "age_ms": status.since_leader_contact.map(|age| age.get() / 1000),
            "longest_turn_ms": status.longest_iteration.get() / 1000,
            "strays": status.misaddressed_votes.iter().map(|votes| json!({
                "node": votes.node.to_string(),
                "from": votes.from,
                "votes": votes.votes,
            })).collect::<Vec<_>>(),
            "obstacles": status.obstacles.iter().map(|it| issue_json(it, status)).collect::<Vec<_>>(),
        })
    }
}

/// Converts a problem of a node to JSON.
fn issue_json(issue: &HealthIssue, status: &Status) -> Value {
    let names = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect::<Vec<_>>();
    let mut json = match issue {
        HealthIssue::Forming { missing } => json!({"kind": "forming", "missing": names(missing)}),
        HealthIssue::NoLeader { missing } => {
            json!({"kind": "no_leader", "missing": names(missing)})
        }
        HealthIssue::CatchingUp { leader } => {
            json!({"kind": "catching_up", "leader": leader.to_string()})
        }
        HealthIssue::Installing { leader, bytes, total, sealing } => json!({
            "kind": "installing",
            "leader": leader.to_string(),
            "bytes": bytes,
            "total": total,
            "sealing": sealing,
        }),
        HealthIssue::TakingOver { missing } => {
            json!({"kind": "taking_over", "missing": names(missing)})
        }
        HealthIssue::Disk { unflushed } => {
            json!({"kind": "disk", "unflushed_ms": unflushed.get() / 1000})
        }
        HealthIssue::Halted => json!({"kind": "halted"}),
        HealthIssue::DiskFull => json!({"kind": "disk_full"}),
        HealthIssue::StateFull => json!({"kind": "state_full"}),
        HealthIssue::EnsembleFull => json!({"kind": "ensemble_full"}),
    };
    json["text"] = text::describe_issue(issue, &status.membership).into();
    json
}

/// The members with their roles and addresses.
pub fn members_json(membership: &Membership) -> Value {
    let member = |(node, member): (&NodeId, &Member)| {
        let target = membership.changes().targets.get(node);
        json!({
            "node": node.to_string(),
            "server": member.server_name(),
            "role": match member.kind {
                MemberKind::Voter => "voter",
                MemberKind::Learner => "learner",
            },
            "target_role": target.map(|role| match role {
                TargetRole::Voter => "voter",
                TargetRole::Learner => "learner",
                TargetRole::Removed => "removed",
            }),
            "election": member.election_addr(),
            "message": member.message_addr(),
            "request": member.client_addr(),
            "incarnation": member.incarnation.map(|incarnation| incarnation.to_string()),
        })
    };
    membership.members().iter().map(member).collect()
}
