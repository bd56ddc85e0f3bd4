//! Finds embedded nodes whose state may differ from that of the others.

use super::reports::is_same_ensemble;
use super::summary::ClusterStatus;
use std::collections::BTreeSet;
use zabkeeper_core::zab::Status;
use zabkeeper_proto::StatusDetails;

impl ClusterStatus {
    /// Every side of a difference gets a warning, because the majority need not be right.
    pub(super) fn response_warning(&self, status: &Status) -> Option<String> {
        let own = self.details.get(&status.incarnation)?;
        let mut differing = Vec::new();
        for other in self.statuses().filter(|other| is_same_ensemble(other, status)) {
            let details = self.details.get(&other.incarnation);
            if details.is_some_and(|details| have_different_responses(own, details)) {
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

fn have_different_responses(one: &StatusDetails, other: &StatusDetails) -> bool {
    let has_other_digest = one.response_digests.iter().any(|(revision, digest)| {
        other.response_digests.get(revision).is_some_and(|other_digest| other_digest != digest)
    });
    // The nodes may have begun their sums at different epochs, which causes a constant offset.
    let offsets = one.response_digest_sums.iter().filter_map(|(revision, sum)| {
        Some(sum.get().wrapping_sub(other.response_digest_sums.get(revision)?.get()))
    });
    has_other_digest || offsets.collect::<BTreeSet<_>>().len() > 1
}

pub(super) fn describe_dropped_state(bytes: u64) -> Option<String> {
    (bytes > 0).then(|| {
        format!(
            "it has dropped {bytes} bytes of a state that it received, so its state may differ: \
             keep it from leading, and replace it with a node that runs the leader's version. A \
             version with a shorter encoding causes this warning too"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::{Digest, Revision};

    fn with_sums(sums: &[(u64, u64)]) -> StatusDetails {
        let mut details = StatusDetails::default();
        for (revision, sum) in sums {
            details.response_digest_sums.insert(Revision::new(*revision), Digest::new(*sum));
        }
        details
    }

    #[test]
    fn sums_differ_only_if_they_have_grown_differently() {
        let early = with_sums(&[(10, 5), (20, u64::MAX), (900, 6)]);
        for (later, differs) in [
            (&[][..], false),
            (&[(900, 1)], false),
            (&[(20, 1), (800, 4), (900, 8)], false),
            (&[(20, 1), (800, 4), (900, 9)], true),
        ] {
            assert_eq!(have_different_responses(&early, &with_sums(later)), differs, "{later:?}");
        }
    }
}
