//! Counts how many more voters may fail before the ensemble loses its quorum.

use super::reports::{is_same_ensemble, newest_status};
use super::summary::ClusterStatus;
use serde_json::{Value, json};
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{RoleStatus, Status};

impl ClusterStatus {
    /// A sentence if a leader lacks some of its voters.
    pub fn degradation(&self) -> Option<String> {
        let leader = self.leader()?;
        let members = &leader.membership;
        let available = members.voters().filter(|node| self.is_available(leader, *node)).count();
        let voters = members.voters().count();
        let tolerance = match available.saturating_sub(members.quorum_size()) {
            0 => "no failure".to_owned(),
            1 => "1 failure".to_owned(),
            count => format!("{count} failures"),
        };
        (available < voters).then(|| {
            format!("degraded: {available} of {voters} voters are available; the ensemble now tolerates {tolerance}")
        })
    }

    /// `None` if no node has replied.
    pub(super) fn quorum_json(&self) -> Option<Value> {
        let reference = self.leader().or_else(|| newest_status(&self.reports))?;
        let members = &reference.membership;
        let available: Vec<_> =
            members.voters().filter(|node| self.is_available(reference, *node)).collect();
        let tolerated =
            self.leader().map(|_| available.len().saturating_sub(members.quorum_size()));
        Some(json!({
            "voters": members.voters().map(|node| node.to_string()).collect::<Vec<_>>(),
            "available": available.iter().map(NodeId::to_string).collect::<Vec<_>>(),
            "size": members.quorum_size(),
            "tolerated_failures": tolerated,
        }))
    }

    /// A leader knows best: a follower can acknowledge writes while its client port is unreachable
    /// from here, and can reply here while it is cut off from the leader.
    fn is_available(&self, reference: &Status, node: NodeId) -> bool {
        if self.leader().is_some() {
            let mut followers = reference.followers.iter();
            return node == reference.node || followers.any(|it| it.node == node && it.ready);
        }
        self.statuses().any(|status| {
            status.node == node
                && status.role != RoleStatus::Halted
                && is_same_ensemble(reference, status)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_status::reports::NodeReport;
    use std::sync::Arc;
    use zabkeeper_core::types::{ClusterId, Epoch, Incarnation, Micros, Txid};
    use zabkeeper_core::zab::{FollowerStatus, Member, MemberKind, Membership};

    /// The quorum of five voters and the learner n6, if only n1 replies.
    fn quorum(role: RoleStatus, followers: &[(u32, bool)]) -> Value {
        let member = |id| {
            let mut member = Member::initial(format!("e{id}"), format!("m{id}"));
            member.kind = if id == 6 { MemberKind::Learner } else { MemberKind::Voter };
            (NodeId::new(id), member)
        };
        let version = Txid::new(Epoch::new(1), 1).unwrap();
        let members = (1..=6).map(member).collect();
        let members = Arc::new(Membership::new(version, ClusterId::new(1), members));
        let follower = |&(id, ready): &(u32, bool)| FollowerStatus {
            node: NodeId::new(id),
            client_addr: String::new(),
            matched: Txid::ZERO,
            lag: 0,
            heard: Micros::new(0),
            ready,
        };
        let followers = followers.iter().map(follower).collect();
        let initial = Status::initial(NodeId::new(1), Incarnation::new(1), members);
        let said = Ok(Status { role, followers, ..initial });
        let reports = vec![NodeReport { addr: "h1:1".to_owned(), said }];
        ClusterStatus::from_reports(reports).quorum_json().unwrap()
    }

    #[test]
    fn only_voters_that_are_up_to_date_count() {
        let leading = RoleStatus::Leading { established: true };
        let tolerated = |followers| quorum(leading, followers)["tolerated_failures"].take();
        assert_eq!(tolerated(&[(2, true), (3, true), (4, true), (5, true)]), 2);
        assert_eq!(tolerated(&[(2, true), (3, true), (4, true), (6, true)]), 1);
        assert_eq!(tolerated(&[(2, true), (3, true), (4, false)]), 0);
    }

    #[test]
    fn without_a_leader_the_voters_that_reply_are_available() {
        let quorum = quorum(RoleStatus::Looking, &[]);
        assert_eq!(quorum["available"], json!(["n1"]));
        assert_eq!(quorum["size"], 3);
        assert!(quorum["tolerated_failures"].is_null());
    }
}
