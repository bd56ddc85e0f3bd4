//! The status of an ensemble as JSON, for programs.

use super::{Asked, NO_ADDRESS, Survey, text};
use serde_json::{Value, json};
use zabkeeper_core::words::NodeId;
use zabkeeper_core::zab::{
    Member, MemberKind, Membership, Obstacle, RoleStatus, Status, TargetRole,
};

impl Survey {
    /// The leader's id, and the status of all nodes.
    pub fn json(&self) -> Value {
        let reached = self.asked.iter().map(|asked| self.node(asked));
        let missing = self.missing.iter().map(|node| {
            let node = node.to_string();
            json!({"node": node, "address": null, "reached": false, "error": NO_ADDRESS})
        });
        let nodes: Vec<_> = reached.chain(missing).collect();
        let split_brain = self.split_brain();
        let leader = self.leader().filter(|_| split_brain.is_none());
        let leader = leader.map(|leader| leader.node.to_string());
        json!({"leader": leader, "split_brain": split_brain, "nodes": nodes})
    }

    fn node(&self, asked: &Asked) -> Value {
        let status = match &asked.said {
            Ok(status) => status,
            Err(why) => {
                let node = self.node_at(&asked.addr).map(|node| node.to_string());
                return json!({
                    "node": node,
                    "address": asked.addr,
                    "reached": false,
                    "error": why,
                });
            }
        };
        json!({
            "node": status.node.to_string(),
            "address": asked.addr,
            "reached": true,
            "release": self.release(status),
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
            "digest": status.digest.to_string(),
            "lag": self.lag(status),
            "same": self.same(status),
            "log_bytes": status.log_bytes,
            "waiting": status.waiting,
            "incarnation": status.incarnation.to_string(),
            "cluster": status.membership.cluster().map(|cluster| cluster.to_string()),
            "age_ms": status.led.map(|led| led.get() / 1000),
            "longest_turn_ms": status.longest_turn.get() / 1000,
            "strays": status.strays.iter().map(|stray| json!({
                "node": stray.node.to_string(),
                "from": stray.from,
                "votes": stray.votes,
            })).collect::<Vec<_>>(),
            "obstacles": status.obstacles.iter().map(|it| obstacle(it, status)).collect::<Vec<_>>(),
        })
    }
}

/// Converts a problem of a node to JSON.
fn obstacle(obstacle: &Obstacle, status: &Status) -> Value {
    let names = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect::<Vec<_>>();
    let mut json = match obstacle {
        Obstacle::Forming { missing } => json!({"kind": "forming", "missing": names(missing)}),
        Obstacle::NoLeader { missing } => json!({"kind": "no_leader", "missing": names(missing)}),
        Obstacle::CatchingUp { leader } => {
            json!({"kind": "catching_up", "leader": leader.to_string()})
        }
        Obstacle::Installing { leader, bytes, total, sealing } => json!({
            "kind": "installing",
            "leader": leader.to_string(),
            "bytes": bytes,
            "total": total,
            "sealing": sealing,
        }),
        Obstacle::TakingOver { missing } => {
            json!({"kind": "taking_over", "missing": names(missing)})
        }
        Obstacle::Disk { unflushed } => {
            json!({"kind": "disk", "unflushed_ms": unflushed.get() / 1000})
        }
        Obstacle::Halted => json!({"kind": "halted"}),
        Obstacle::DiskFull => json!({"kind": "disk_full"}),
        Obstacle::StateFull => json!({"kind": "state_full"}),
        Obstacle::EnsembleFull => json!({"kind": "ensemble_full"}),
    };
    json["text"] = text::obstacle(obstacle, &status.membership).into();
    json
}

/// The members with their roles and addresses.
pub fn members(membership: &Membership) -> Value {
    let member = |(node, member): (&NodeId, &Member)| {
        let target = membership.changes().targets.get(node);
        json!({
            "node": node.to_string(),
            "role": match member.kind {
                MemberKind::Voter => "voter",
                MemberKind::Learner => "learner",
            },
            "target_role": target.map(|role| match role {
                TargetRole::Voter => "voter",
                TargetRole::Learner => "learner",
                TargetRole::Removed => "removed",
            }),
            "election": member.election(),
            "message": member.message(),
            "request": member.request(),
            "incarnation": member.incarnation.map(|directory| directory.to_string()),
        })
    };
    membership.members().iter().map(member).collect()
}
