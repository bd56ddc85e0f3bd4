//! Finds embedded nodes that have given different responses to the same commands.

use super::reports::is_same_ensemble;
use super::summary::ClusterStatus;
use zabkeeper_core::zab::Status;

impl ClusterStatus {
    /// Every side of a difference gets a warning, because the majority need not be right.
    pub(super) fn response_warning(&self, status: &Status) -> Option<String> {
        let digests_of =
            |node: &Status| Some(&self.details.get(&node.incarnation)?.response_digests);
        let own_digests = digests_of(status)?;
        let mut differing = Vec::new();
        for other in self.statuses().filter(|other| is_same_ensemble(other, status)) {
            let mut digests = digests_of(other).into_iter().flatten();
            if digests.any(|(at, digest)| own_digests.get(at).is_some_and(|own| own != digest)) {
                differing.push(other.node.to_string());
            }
        }
        if differing.is_empty() {
            return None;
        }
        Some(format!(
            "its responses differ from those of {}, so its state may differ too: run the same \
             deterministic `apply` on all nodes, and replace those whose state is wrong",
            differing.join(", ")
        ))
    }
}
