//! Decides when a change that the planner proposes is submitted, and when it is tried again.

use crate::server_lines::change::{Change, ChangeKind};
use std::collections::BTreeMap;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct PlannedChanges {
    /// Since when the planner proposes each change without a break.
    proposed_since: BTreeMap<ChangeKind, Duration>,
    /// The changes that were refused since the members last changed.
    refusals: BTreeMap<ChangeKind, Refusal>,
}

struct Refusal {
    at: Duration,
    reason: String,
}

impl PlannedChanges {
    /// Replaces the proposed changes. Returns the first one that is due.
    pub(super) fn update(&mut self, now: Duration, changes: Vec<Change>) -> Option<Change> {
        self.proposed_since.retain(|kind, _| changes.iter().any(|change| change.kind == *kind));
        for change in &changes {
            self.proposed_since.entry(change.kind.clone()).or_insert(now);
        }
        changes.into_iter().find(|Change { kind, delay, .. }| {
            self.refusals.get(kind).is_none_or(|refusal| now >= refusal.at + RETRY_DELAY)
                && self.proposed_since.get(kind).is_some_and(|since| now >= *since + *delay)
        })
    }

    pub(super) fn on_refused(&mut self, now: Duration, kind: ChangeKind, reason: String) {
        self.refusals.insert(kind, Refusal { at: now, reason });
    }

    pub(super) fn refusal_of(&self, kind: &ChangeKind) -> Option<&str> {
        Some(&self.refusals.get(kind)?.reason)
    }

    pub(super) fn forget_refusals(&mut self) {
        self.refusals.clear();
    }
}
