//! Measures elections, and counts what a node does as the leader.

use crate::metrics::{Counter, Metrics, Timer};
use std::mem;
use zabkeeper_core::types::{Instant, Micros, Revision};
use zabkeeper_core::zab::{Node, Note, SyncKind};

#[derive(Default)]
pub(super) struct RoleStats {
    looking_since: Option<Instant>,
    /// The time that the node has looked for a leader since it last began to serve.
    election_micros: u64,
    established_at: Option<Instant>,
    last_counted_proposal: Revision,
    last_counted_commit: Revision,
}

impl RoleStats {
    /// `log_end` is the revision of the last entry in the node's log.
    pub(super) fn on_note(
        &mut self,
        now: Instant,
        note: &Note,
        log_end: Revision,
        metrics: &Metrics,
    ) {
        match note {
            Note::Looking { .. } => {
                self.looking_since.get_or_insert(now);
            }
            Note::Elected { .. } | Note::Joins { .. } | Note::EpochAccepted { .. } => {
                self.stop_looking(now);
            }
            Note::Serving { .. } => self.record_election(now, metrics),
            Note::Established { .. } => {
                self.record_election(now, metrics);
                self.established_at = Some(now);
                // Earlier leaders have proposed these entries.
                self.last_counted_proposal = log_end;
                self.last_counted_commit = log_end;
            }
            Note::SyncPlanned { kind: SyncKind::Snap, .. } => {
                metrics.increment(Counter::LeaderSnapshotSyncs);
            }
            Note::SyncPlanned { .. } => metrics.increment(Counter::LeaderLogSyncs),
            _ => {}
        }
    }

    fn stop_looking(&mut self, now: Instant) {
        if let Some(since) = self.looking_since.take() {
            self.election_micros += now.since(since).get();
        }
    }

    /// An election counts when the node serves, so failed attempts add to its duration.
    fn record_election(&mut self, now: Instant, metrics: &Metrics) {
        self.stop_looking(now);
        let duration = Micros::new(mem::take(&mut self.election_micros));
        metrics.record_duration(Timer::Election, duration);
    }

    /// Counts the entries that a leader has proposed and committed since the last call.
    pub(super) fn count_entries(&mut self, node: &Node, applied: Revision, metrics: &Metrics) {
        if !node.is_established() {
            return;
        }
        let proposed = node.log().last().revision;
        metrics.add(Counter::LeaderProposals, advance(&mut self.last_counted_proposal, proposed));
        metrics.add(Counter::LeaderCommits, advance(&mut self.last_counted_commit, applied));
    }

    /// The time since the node last became the leader.
    pub(super) fn leader_uptime(&self, now: Instant) -> Micros {
        now.since(self.established_at.unwrap_or(now))
    }
}

/// Raises `counted` to `current`, and returns the number of entries between them.
fn advance(counted: &mut Revision, current: Revision) -> u64 {
    let entries = current.get().saturating_sub(counted.get());
    *counted = current.max(*counted);
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::{Epoch, NodeId};

    #[test]
    fn election_time_excludes_catching_up_and_syncs_are_counted_by_kind() {
        let (metrics, mut stats) = (Metrics::default(), RoleStats::default());
        let (leader, epoch) = (NodeId::new(2), Epoch::new(1));
        let second = |second: u64| Instant::from_micros(second * 1_000_000);
        stats.looking_since = Some(second(1));
        for (at, note) in [
            (3, Note::Joins { leader, epoch }),
            (60, Note::Serving { epoch, leader }),
            // After a transfer of the leadership, a node serves again without having looked.
            (70, Note::Serving { epoch, leader }),
            (80, Note::SyncPlanned { peer: leader, kind: SyncKind::Diff }),
            (80, Note::SyncPlanned { peer: leader, kind: SyncKind::Trunc }),
            (80, Note::SyncPlanned { peer: leader, kind: SyncKind::Snap }),
        ] {
            stats.on_note(second(at), &note, Revision::ZERO, &metrics);
        }
        let elections = metrics.histogram(Timer::Election);
        assert_eq!((elections.count(), elections.sum().as_millis()), (2, 2_000));
        assert_eq!(metrics.count(Counter::LeaderLogSyncs), 2);
        assert_eq!(metrics.count(Counter::LeaderSnapshotSyncs), 1);
    }
}
