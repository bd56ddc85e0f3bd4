//! Decides when a running node lets a rollout go on to the next server.

use crate::published::Readiness;
use crate::server_lines::planner::Planner;
use crate::server_lines::readiness::{is_becoming_voter, is_superseded};
use crate::server_lines::report::ServerList;
use crate::server_lines::survey::Survey;
use crate::server_lines::target::has_unrecorded_lines;
use std::time::Duration;
use zabkeeper_core::zab::Status;

/// Connections to the ZooKeeper port wait at most this long for the first answers of the others.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_millis(250);
/// A node with its data answers `imok` after this time, even if the ensemble has not settled.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct ReadinessTracker {
    readiness: Readiness,
    settling_since: Duration,
    /// Whether the node has started with other lines than its log records.
    has_new_lines: Option<bool>,
}

impl Default for ReadinessTracker {
    fn default() -> Self {
        Self {
            readiness: Readiness::Undecided,
            settling_since: Duration::ZERO,
            has_new_lines: None,
        }
    }
}

impl ReadinessTracker {
    pub(super) fn is_ready(&self) -> bool {
        self.readiness == Readiness::Ready
    }

    /// A rollout ends when its last server is ready, so the members should match the lines by then.
    /// `idle` is the planner if it has nothing to do. Returns `None` while it is too early to tell.
    pub(super) fn update(
        &mut self,
        now: Duration,
        servers: &ServerList,
        status: &Status,
        survey: &Survey,
        idle: Option<&Planner<'_>>,
    ) -> Option<Readiness> {
        // Such a learner is promoted only after further servers have been started.
        let awaits_others = idle.is_some_and(|planner| {
            planner.is_ready(status.node) && planner.members.changes().running().is_none()
        });
        let has_new_lines =
            *self.has_new_lines.get_or_insert_with(|| has_unrecorded_lines(servers, status));
        let is_serving = status.role.is_serving();
        let has_leader = survey.leader(Some(&status.membership)).is_some();
        let members = &status.membership;
        let runs =
            |node| members.members().get(&node).and_then(|it| survey.of_member(it)).is_some();
        let may_settle = has_leader || !survey.is_complete || members.is_quorum(runs);
        let elapsed = now - self.settling_since;
        self.readiness = if !is_serving && is_superseded(status, survey) {
            Readiness::NotReady
        } else if self.readiness == Readiness::Ready {
            Readiness::Ready
        } else if is_becoming_voter(status, servers) && !awaits_others {
            self.settling_since = now;
            if has_new_lines { Readiness::NotReady } else { Readiness::OnceVoter }
        } else if elapsed >= SETTLE_TIMEOUT {
            Readiness::Ready
        } else if has_new_lines && may_settle && !(is_serving && idle.is_some()) {
            Readiness::NotReady
        } else if has_leader && !is_serving {
            // The leader may yet refuse the directory as an old copy.
            Readiness::OnceServing
        } else if is_serving || survey.is_complete || elapsed >= FIRST_ANSWER_TIMEOUT {
            Readiness::Ready
        } else {
            return None;
        };
        Some(self.readiness)
    }
}
