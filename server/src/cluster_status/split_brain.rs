//! Finds out whether the queried nodes form more than one ensemble.

use super::reports::is_leader;
use super::summary::ClusterStatus;
use std::collections::BTreeMap;
use zabkeeper_core::types::ClusterId;

impl ClusterStatus {
    /// Describes the problem if the nodes belong to different ensembles, or if several of them
    /// lead.
    pub fn split_brain_warning(&self) -> Option<String> {
        let mut ensembles: BTreeMap<ClusterId, Vec<&str>> = BTreeMap::new();
        for report in &self.reports {
            if let Some(cluster) = report.said.as_ref().ok().and_then(|it| it.membership.cluster())
            {
                ensembles.entry(cluster).or_default().push(&report.addr);
            }
        }
        if ensembles.len() > 1 {
            let describe = |(cluster, addresses): (&ClusterId, &Vec<&str>)| {
                format!("{cluster} at {}", addresses.join(", "))
            };
            let ensembles: Vec<_> = ensembles.iter().map(describe).collect();
            return Some(format!(
                "the nodes belong to different ensembles: {}. Correct the endpoints, or stop the \
                 nodes of the wrong ensemble and let them join the right one with empty data \
                 directories",
                ensembles.join("; ")
            ));
        }
        let leaders = self.reports.iter().filter(|report| is_leader(report));
        let leaders: Vec<_> = leaders.map(|report| report.addr.as_str()).collect();
        (leaders.len() > 1).then(|| {
            format!(
                "several nodes lead: {}. A leader that is cut off steps down within seconds. If \
                 this lasts, one of them runs on an old copy of its data directory: stop it, and \
                 replace it with `zabkeeper member replace`",
                leaders.join(", ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::NodeReport;
    use super::*;
    use std::sync::Arc;
    use zabkeeper_core::types::{Epoch, Incarnation, NodeId, Txid};
    use zabkeeper_core::zab::{Membership, RoleStatus, Status};

    const LEADING: RoleStatus = RoleStatus::Leading { established: true };

    /// The warning for nodes with these ids, cluster ids and roles.
    fn split_brain(nodes: &[(u32, u64, RoleStatus)]) -> Option<String> {
        let reply = |(incarnation, (node, cluster, role)): (u64, &(u32, u64, RoleStatus))| {
            let version = Txid::first(Epoch::new(1));
            let members = Membership::new(version, ClusterId::new(*cluster), BTreeMap::new());
            let status = Status::initial(
                NodeId::new(*node),
                Incarnation::new(incarnation),
                Arc::new(members),
            );
            NodeReport {
                addr: format!("host{incarnation}:3"),
                said: Ok(Status { role: *role, ..status }),
            }
        };
        ClusterStatus::from_reports((1..).zip(nodes).map(reply).collect()).split_brain_warning()
    }

    #[test]
    fn different_ensembles_are_reported_even_if_their_nodes_have_the_same_id() {
        let problem = split_brain(&[(1, 7, LEADING), (1, 8, RoleStatus::Looking)]).unwrap();
        assert!(problem.contains("different ensembles") && problem.contains("host2:3"));
    }

    #[test]
    fn two_leaders_of_one_ensemble_are_reported() {
        let problem = split_brain(&[(1, 7, LEADING), (2, 7, LEADING)]).unwrap();
        assert!(problem.starts_with("several nodes lead: host1:3, host2:3"), "{problem}");
        assert_eq!(split_brain(&[(1, 7, LEADING), (2, 7, RoleStatus::Looking)]), None);
    }
}
