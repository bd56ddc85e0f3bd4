//! Warns if a node has no quorum because it refuses old copies of data directories. Such a node
//! looks like the broken one, so an operator might empty the last directory that has all writes.
//!
//! A late vote of an earlier process looks like that of an old copy. But only an old copy keeps
//! sending such votes, and never sends a valid one.

use std::collections::BTreeMap;
use zabkeeper_core::types::{Instant, Micros, NodeId};
use zabkeeper_core::zab::{Ensemble, Membership};

/// A member counts as an old copy once it has sent only outdated votes for this time.
const CONFIRMATION_TIME: Micros = Micros::millis(3_000);
/// A member that is silent for this time is down, and may return with the right disk.
const SILENCE_TIMEOUT: Micros = Micros::millis(10_000);

#[derive(Default)]
pub(crate) struct OldCopyMonitor {
    pub(crate) warning: Option<String>,
    outdated_votes: BTreeMap<NodeId, OutdatedVotes>,
}

struct OutdatedVotes {
    first_at: Instant,
    last_at: Instant,
}

impl OldCopyMonitor {
    pub(super) fn on_vote(&mut self, from: NodeId, is_outdated: bool, now: Instant) {
        if is_outdated {
            let first = OutdatedVotes { first_at: now, last_at: now };
            self.outdated_votes.entry(from).or_insert(first).last_at = now;
        } else {
            self.outdated_votes.remove(&from);
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.outdated_votes.is_empty() && self.warning.is_none()
    }

    /// `refused` are the members whose votes the running election ignores.
    pub(super) fn poll(&mut self, ensemble: &Ensemble, refused: &[NodeId], now: Instant) {
        self.outdated_votes.retain(|node, votes| {
            refused.contains(node) && now.since(votes.last_at) < SILENCE_TIMEOUT
        });
        let mut old_copies = Vec::new();
        for (node, votes) in &self.outdated_votes {
            if votes.last_at.since(votes.first_at) >= CONFIRMATION_TIME {
                old_copies.push(*node);
            }
        }
        if ensemble.is_majority(|node| !old_copies.contains(&node)) {
            self.warning = None;
            return;
        }
        let warning = describe_old_copies(ensemble.latest(), &old_copies);
        if self.warning.as_ref() != Some(&warning) {
            log::error!("{warning}");
            self.warning = Some(warning);
        }
    }
}

/// The remedy excludes the old copies, because `recover` would prefer their later epoch.
fn describe_old_copies(members: &Membership, old_copies: &[NodeId]) -> String {
    let recover = match members.application() {
        Some(_) => "call `Node::recover`",
        None => "run `zabkeeper recover --data-dir DIRS --config FILE`",
    };
    format!(
        "this node has no quorum, because it refuses {} as old copies. Do not empty its directory: \
         it may have acknowledged writes that they lack. To keep these instead of their later \
         writes, stop all nodes, and move their directories away. On one node, {recover} with only \
         the directories of the nodes that have this warning. Start that node, and add the others \
         as new members",
        members.format_nodes(old_copies)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use zabkeeper_core::zab::{Addresses, Member};

    const MAJORITY: [NodeId; 3] = [NodeId::new(3), NodeId::new(4), NodeId::new(5)];

    fn five_voters() -> Membership {
        let member = |id| (NodeId::new(id), Member::initial(format!("e{id}"), format!("m{id}")));
        Membership::initial((1..=5).map(member).collect())
    }

    fn at(seconds: u64) -> Instant {
        Instant::default().after(Micros::millis(seconds * 1_000))
    }

    fn after_outdated_votes(senders: &[NodeId], last_second: u64) -> OldCopyMonitor {
        let mut monitor = OldCopyMonitor::default();
        for second in 0..=last_second {
            senders.iter().for_each(|node| monitor.on_vote(*node, true, at(second)));
        }
        monitor
    }

    fn warns(monitor: &mut OldCopyMonitor, refused: &[NodeId], second: u64) -> bool {
        monitor.poll(&Ensemble::new(Arc::new(five_voters())), refused, at(second));
        monitor.warning.is_some()
    }

    #[test]
    fn old_copies_that_leave_a_quorum_cause_no_warning() {
        let minority = &MAJORITY[1..];
        assert!(!warns(&mut after_outdated_votes(minority, 5), minority, 5));
    }

    #[test]
    fn late_votes_of_nodes_that_are_down_cause_no_warning() {
        assert!(!warns(&mut after_outdated_votes(&MAJORITY, 1), &MAJORITY, 5));
    }

    #[test]
    fn late_votes_between_valid_ones_cause_no_warning() {
        let mut monitor = after_outdated_votes(&MAJORITY, 5);
        monitor.on_vote(MAJORITY[0], false, at(5));
        monitor.on_vote(MAJORITY[0], true, at(5));
        assert!(!warns(&mut monitor, &MAJORITY, 5));
    }

    #[test]
    fn warning_ends_with_the_election_or_when_the_old_copies_fall_silent() {
        for (refused, second) in [(&[][..], 5), (&MAJORITY[..], 15)] {
            let mut monitor = after_outdated_votes(&MAJORITY, 5);
            assert!(warns(&mut monitor, &MAJORITY, 5));
            assert!(!warns(&mut monitor, refused, second));
            assert!(monitor.is_idle());
        }
    }

    #[test]
    fn embedded_node_names_the_function_instead_of_the_command() {
        let mut members = five_voters().members().clone();
        for member in members.values_mut() {
            member.addresses.set(Addresses::APPLICATION, "seats");
        }
        let warning = describe_old_copies(&Membership::initial(members), &MAJORITY);
        assert!(warning.contains("Node::recover"), "{warning}");
        assert!(!warning.contains("zabkeeper"), "{warning}");
    }
}
