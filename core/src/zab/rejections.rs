//! Decides whether the rejections by other members prove that this node must halt.

use crate::types::{NodeId, Txid};
use crate::zab::membership::config::Membership;
use crate::zab::membership::quorum::Ensemble;
use crate::zab::message::Rejection;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;

/// The rejections that this node has received since it last joined a leader. Only those that
/// arrived over TCP count, because datagrams can be forged.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Rejections {
    reasons: BTreeMap<NodeId, Rejection>,
    /// The newest membership without this node that a member has reported as committed.
    removal_membership: Option<Arc<Membership>>,
}

impl Rejections {
    /// Records the latest rejection by the member `by`. Forgets the rejections by nodes that are no
    /// longer in any known membership, so that forged memberships cannot fill the memory.
    pub(crate) fn insert(&mut self, by: NodeId, why: Rejection, ensemble: &Ensemble) {
        self.reasons.retain(|node, _| ensemble.member(*node).is_some());
        self.reasons.insert(by, why);
    }

    /// Forgets the rejection by a member that now accepts this node.
    pub(crate) fn remove(&mut self, by: NodeId) {
        self.reasons.remove(&by);
    }

    pub(crate) fn contains(&self, by: NodeId) -> bool {
        self.reasons.contains_key(&by)
    }

    /// Records the membership that `by` has sent, if it is the one with which `by` has rejected
    /// this node. Other reported memberships may not be committed.
    pub(crate) fn record_removal(&mut self, by: NodeId, members: &Arc<Membership>) {
        let version = members.version();
        let matches_rejection = self.reasons.get(&by) == Some(&Rejection::NotMember { version });
        if matches_rejection
            && self.removal_membership.as_ref().is_none_or(|known| known.version() < version)
        {
            self.removal_membership = Some(members.clone());
        }
    }

    /// True if a majority has recorded another disk for this node.
    pub(crate) fn is_wrong_disk_proven(&self, ensemble: &Ensemble) -> bool {
        ensemble.is_majority(|node| self.reasons.get(&node) == Some(&Rejection::WrongDisk))
    }

    /// The membership without this node, once a majority of the known voters says that this node is
    /// not a member.
    pub(crate) fn likely_removal(&self, ensemble: &Ensemble) -> Option<Arc<Membership>> {
        let rejects = |node| matches!(self.reasons.get(&node), Some(Rejection::NotMember { .. }));
        if ensemble.is_majority(rejects) { self.removal_membership.clone() } else { None }
    }

    /// True if the ensemble no longer needs this node: a majority of the voters of a membership
    /// that removes it has recorded that membership, or a later one, as committed. `last_included`
    /// is the version of the newest membership that is known to contain this node.
    ///
    /// The voters of an older membership prove nothing, because they may be a minority of the
    /// present voters.
    pub(crate) fn is_removal_proven(
        &self,
        last_included: Option<Txid>,
        ensemble: &Ensemble,
    ) -> bool {
        self.removal_membership.iter().chain([ensemble.committed()]).any(|members| {
            let removes = Some(members.version()) > last_included;
            members.is_majority(|node| match self.reasons.get(&node) {
                Some(Rejection::NotMember { version }) => {
                    *version == members.version() || removes && *version > members.version()
                }
                _ => false,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{ClusterId, Epoch};
    use crate::zab::membership::member::Member;
    use alloc::string::String;

    fn version(counter: u64) -> Txid {
        Txid::new(Epoch::new(1), counter).unwrap()
    }

    fn members(counter: u64, voters: u32) -> Arc<Membership> {
        let member = |id| (NodeId::new(id), Member::initial(String::new(), String::new()));
        let members = (1..=voters).map(member).collect();
        Arc::new(Membership::new(version(counter), ClusterId::new(9), members))
    }

    /// Rejections by the nodes 1 to `nodes`, which have recorded the membership with the version 9.
    fn rejected_by(nodes: u32, ensemble: &Ensemble) -> Rejections {
        let mut rejections = Rejections::default();
        for node in (1..=nodes).map(NodeId::new) {
            rejections.insert(node, Rejection::NotMember { version: version(9) }, ensemble);
        }
        rejections
    }

    #[test]
    fn membership_older_than_admission_does_not_prove_removal() {
        let ensemble = Ensemble::new(members(3, 3));
        let rejections = rejected_by(2, &ensemble);
        assert!(rejections.is_removal_proven(Some(version(2)), &ensemble));
        assert!(!rejections.is_removal_proven(Some(version(4)), &ensemble));
    }

    #[test]
    fn only_membership_named_in_rejection_proves_removal() {
        let ensemble = Ensemble::new(members(3, 5));
        let last_included = Some(version(3));
        let mut rejections = rejected_by(2, &ensemble);
        rejections.record_removal(NodeId::new(1), &members(8, 3));
        rejections.record_removal(NodeId::new(3), &members(9, 3));
        assert!(!rejections.is_removal_proven(last_included, &ensemble));
        rejections.record_removal(NodeId::new(1), &members(9, 3));
        assert!(rejections.is_removal_proven(last_included, &ensemble));
    }
}
