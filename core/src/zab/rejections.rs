//! Decides whether the rejections by other members prove that this node must halt.

use crate::words::NodeId;
use crate::zab::membership::list::Membership;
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
    removal: Option<Arc<Membership>>,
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
    pub(crate) fn explain(&mut self, by: NodeId, members: &Arc<Membership>) {
        let version = members.version();
        let is_reason = self.reasons.get(&by) == Some(&Rejection::NotMember { version });
        if is_reason && self.removal.as_ref().is_none_or(|known| known.version() < version) {
            self.removal = Some(members.clone());
        }
    }

    /// True if a majority has recorded another disk for this node.
    pub(crate) fn prove_wrong_disk(&self, ensemble: &Ensemble) -> bool {
        ensemble.is_majority(|node| self.reasons.get(&node) == Some(&Rejection::WrongDisk))
    }

    /// True if the ensemble no longer needs the node `own`: a majority of the voters of a
    /// membership without it has recorded that membership, or a later one, as committed.
    ///
    /// The voters of an older membership prove nothing, because they may be a minority of the
    /// present voters.
    pub(crate) fn prove_removal(&self, own: NodeId, ensemble: &Ensemble) -> bool {
        self.removal.iter().chain([ensemble.committed()]).any(|members| {
            let is_without = !members.members().contains_key(&own);
            members.is_majority(|node| match self.reasons.get(&node) {
                Some(Rejection::NotMember { version }) => {
                    *version == members.version() || is_without && *version > members.version()
                }
                _ => false,
            })
        })
    }
}
