//! What the replies of all nodes say about their ensemble.

use super::reports::{NodeReport, absent_members, is_same_ensemble, newest_status};
use std::collections::{BTreeMap, BTreeSet};
use zabkeeper_core::types::{Digest, Incarnation, NodeId};
use zabkeeper_core::zab::{HealthIssue, RoleStatus, Status};
use zabkeeper_proto::StatusDetails;
use zabkeeper_runtime_mio::admin_client::describe_unreached_leader;

/// The result of querying all nodes of an ensemble.
#[derive(Clone, Debug)]
pub struct ClusterStatus {
    pub(super) reports: Vec<NodeReport>,
    pub(super) missing_members: Vec<NodeId>,
    pub(super) details: BTreeMap<Incarnation, StatusDetails>,
    /// True if a node runs, but disagrees with this client about TLS or credentials.
    pub(super) has_denial: bool,
    /// What servers wait for before their nodes start, by their addresses.
    pub(super) waiting: BTreeMap<String, String>,
}

impl ClusterStatus {
    pub(super) fn from_reports(all_reports: Vec<NodeReport>) -> Self {
        // A node may have replied at two addresses, so keep only its first reply.
        let mut seen_nodes = BTreeSet::new();
        let mut reports = Vec::new();
        for report in all_reports {
            let is_new = match &report.said {
                Ok(status) => seen_nodes.insert((status.node, status.incarnation)),
                Err(_) => true,
            };
            if is_new {
                reports.push(report);
            }
        }
        reports.sort_by_key(|report| {
            let node = report.said.as_ref().map(|status| status.node).ok();
            (node.is_none(), node, report.addr.clone())
        });
        let missing = absent_members(&reports).into_iter().map(|(node, _)| node).collect();
        let (details, waiting) = Default::default();
        Self { reports, missing_members: missing, details, has_denial: false, waiting }
    }

    /// What the node at this address waits for, if it runs from `zoo.cfg` and has not started.
    pub fn waiting_reason(&self, addr: &str) -> Option<&str> {
        self.waiting.get(addr).map(String::as_str)
    }

    /// The status of each node that replied.
    pub fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.reports.iter().filter_map(|report| report.said.as_ref().ok())
    }

    /// The member with this client address, according to the newest known membership.
    pub fn node_at(&self, addr: &str) -> Option<NodeId> {
        let mut members = newest_status(&self.reports)?.membership.members().iter();
        members.find(|(_, member)| member.client_addr() == addr).map(|(node, _)| *node)
    }

    /// The established leader of the newest epoch.
    pub fn leader(&self) -> Option<&Status> {
        self.statuses()
            .filter(|status| status.role == RoleStatus::Leading { established: true })
            .max_by_key(|status| status.current)
    }

    /// The reason why no leader was found.
    pub fn no_leader_reason(&self) -> &'static str {
        if self.statuses().next().is_none() {
            if self.has_denial {
                return "no node showed its status; check the certificate or token in the \
                        directory that --tls or ZABKEEPER_TLS must name";
            }
            if !self.waiting.is_empty() {
                return "some servers wait before they start, and no other node replied; if others \
                        are running, name one with --endpoints";
            }
            return "no node replied; if other nodes are running, name one with --endpoints";
        }
        if self.lost_data_warning().is_some() {
            return "some nodes have lost their data: start those that still have it; if too few \
                    are left, see `zabkeeper recover --help`";
        }
        if self.statuses().any(|status| status.role.is_serving()) {
            return "a node leads, but its client port cannot be reached from here";
        }
        let mut issues = self.statuses().flat_map(|status| &status.obstacles);
        if issues.any(|it| matches!(it, HealthIssue::Forming { .. })) {
            "the ensemble has not formed yet; the first time, all its nodes must be present: \
             start those that are missing, or correct their addresses"
        } else if !self.waiting.is_empty() {
            "no node leads, and some servers wait before they start; start any that are down, and \
             see the warnings in `zabkeeper status`"
        } else if self.statuses().any(|status| self.has_all_voters_of(status)) {
            "no node leads with a majority behind it, although all voters run; see their warnings \
             in `zabkeeper status`, and their logs"
        } else {
            "no node leads with a majority behind it; start the nodes that are down"
        }
    }

    fn has_all_voters_of(&self, status: &Status) -> bool {
        status.membership.voters().all(|node| self.statuses().any(|other| other.node == node))
    }

    /// Like [`Self::no_leader_reason`], but names a leader that is only out of reach.
    pub fn describe_missing_leader(&self) -> String {
        let statuses: Vec<_> = self.statuses().collect();
        describe_unreached_leader(&statuses).unwrap_or_else(|| self.no_leader_reason().to_owned())
    }

    /// The number of log entries that a node lacks. `None` if no leader was found, or if the node
    /// is not one of the leader's followers.
    pub fn lag(&self, status: &Status) -> Option<u64> {
        let leader = self.leader().filter(|leader| is_same_ensemble(leader, status))?;
        if leader.node == status.node {
            return Some(0);
        }
        let mut followers = leader.followers.iter();
        followers.find(|follower| follower.node == status.node).map(|follower| follower.lag)
    }

    /// True if a node's state equals that of all other nodes that have applied the same entries.
    /// `None` if there are no such nodes, if the nodes have withheld their digests, or if the
    /// digests do not cover the state, as with a user's machine.
    pub fn has_matching_digest(&self, status: &Status) -> Option<bool> {
        let is_comparable = |other: &&Status| {
            (other.node, other.incarnation) != (status.node, status.incarnation)
                && is_same_ensemble(other, status)
                && other.applied == status.applied
        };
        let compare = |other: &Status| {
            let digests = self.state_digest(status).zip(self.state_digest(other));
            let blinded = self.blinded_digest(status).zip(self.blinded_digest(other));
            digests.or(blinded).map(|(own, others)| own == others)
        };
        self.statuses().filter(is_comparable).filter_map(compare).reduce(|all, next| all && next)
    }

    /// The details of a status can be newer than the status itself.
    fn blinded_digest(&self, status: &Status) -> Option<Digest> {
        let (revision, digest) = self.details.get(&status.incarnation)?.blinded_digest?;
        (revision == status.revision).then_some(digest)
    }

    /// The tree's digest always covers its state. For other applications, the node must say so.
    fn state_digest(&self, status: &Status) -> Option<Digest> {
        let details = self.details.get(&status.incarnation);
        let covers_state = status.membership.application().is_none()
            || details.is_some_and(|details| details.has_state_digest);
        status.known_digest().filter(|_| covers_state)
    }

    /// All nodes that were queried, sorted by id. Nodes that did not reply come last.
    pub fn reports(&self) -> &[NodeReport] {
        &self.reports
    }

    /// Members that did not reply and whose address is unknown.
    pub fn missing_members(&self) -> &[NodeId] {
        &self.missing_members
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use zabkeeper_core::types::Revision;
    use zabkeeper_core::zab::Membership;

    fn comparisons(digests: [Digest; 3]) -> Vec<Option<bool>> {
        let members = Arc::new(Membership::initial(BTreeMap::new()));
        let report = |(id, digest)| {
            let initial = Status::initial(NodeId::new(id), Incarnation::new(1), members.clone());
            NodeReport { addr: format!("h{id}:1"), said: Ok(Status { digest, ..initial }) }
        };
        let cluster = ClusterStatus::from_reports((1..).zip(digests).map(report).collect());
        cluster.statuses().map(|status| cluster.has_matching_digest(status)).collect()
    }

    #[test]
    fn withheld_digests_are_not_compared() {
        let (one, two, withheld) = (Digest::new(1), Digest::new(2), Status::WITHHELD_DIGEST);
        assert_eq!(comparisons([withheld; 3]), [None; 3]);
        assert_eq!(comparisons([one, withheld, withheld]), [None; 3]);
        assert_eq!(comparisons([one, one, withheld]), [Some(true), Some(true), None]);
        assert_eq!(comparisons([one, two, withheld]), [Some(false), Some(false), None]);
    }

    #[test]
    fn blinded_digests_are_compared_if_they_belong_to_the_status() {
        let members = Arc::new(Membership::initial(BTreeMap::new()));
        let compare = |blinded: [(u64, u64); 2]| {
            let report = |id: u32| {
                let incarnation = Incarnation::new(id.into());
                let initial = Status::initial(NodeId::new(id), incarnation, members.clone());
                let status = Status { digest: Status::WITHHELD_DIGEST, ..initial };
                NodeReport { addr: format!("h{id}:1"), said: Ok(status) }
            };
            let mut cluster = ClusterStatus::from_reports(vec![report(1), report(2)]);
            for (id, (revision, digest)) in (1..).zip(blinded) {
                let details = cluster.details.entry(Incarnation::new(id)).or_default();
                details.blinded_digest = Some((Revision::new(revision), Digest::new(digest)));
            }
            cluster.has_matching_digest(cluster.statuses().next().unwrap())
        };
        assert_eq!(compare([(0, 5), (0, 5)]), Some(true));
        assert_eq!(compare([(0, 5), (0, 6)]), Some(false));
        assert_eq!(compare([(0, 5), (1, 6)]), None);
    }
}
