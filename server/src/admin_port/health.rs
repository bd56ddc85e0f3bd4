//! Health checks: whether a node is alive, and whether it serves clients.

use super::node::NodeState;
use super::response::HttpError;
use crate::cluster_status::describe_issue;
use hyper::StatusCode;
use std::time::Duration;

/// If a node does not answer for this duration, the liveness check fails, because a restart may
/// help.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of a check. `reasons` may contain problems of the node even if the check has passed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct HealthCheck {
    pub(super) passed: bool,
    pub(super) reasons: Vec<String>,
}

impl HealthCheck {
    fn new(passed: bool, reasons: Vec<String>) -> Self {
        Self { passed, reasons }
    }

    /// The reasons as text, one per line.
    pub(super) fn to_text(&self) -> String {
        if self.reasons.is_empty() {
            "ok\n".to_owned()
        } else {
            self.reasons.iter().map(|reason| format!("{reason}\n")).collect()
        }
    }
}

/// The liveness check. It fails if the node has stopped, or has not answered for
/// [`LIVENESS_TIMEOUT`].
pub(super) fn check_liveness(node_state: &NodeState) -> HealthCheck {
    match node_state {
        NodeState::Starting => HealthCheck::new(true, vec![STARTING_MESSAGE.to_owned()]),
        NodeState::Running(_) => HealthCheck::new(true, Vec::new()),
        NodeState::Unresponsive(duration) => {
            let text = format!("the node has not answered for {} s", duration.as_secs());
            HealthCheck::new(*duration < LIVENESS_TIMEOUT, vec![text])
        }
        NodeState::Stopping => HealthCheck::new(true, vec!["the node is stopping".to_owned()]),
        NodeState::Exited(reason) => HealthCheck::new(false, vec![reason.to_string()]),
    }
}

/// The readiness check. It fails while the node does not serve clients.
pub(super) fn check_readiness(node_state: &NodeState) -> HealthCheck {
    match node_state {
        NodeState::Starting => HealthCheck::new(false, vec![STARTING_MESSAGE.to_owned()]),
        NodeState::Running(observation) => {
            let status = &observation.status;
            let issues = status.obstacles.iter().map(|it| describe_issue(it, &status.membership));
            let mut reasons: Vec<_> = issues.collect();
            let passed = status.role.is_serving() && observation.is_ready;
            if !passed && reasons.is_empty() {
                reasons.push("the node does not serve clients yet".to_owned());
            }
            HealthCheck::new(passed, reasons)
        }
        NodeState::Unresponsive(_) | NodeState::Stopping | NodeState::Exited(_) => {
            HealthCheck { passed: false, ..check_liveness(node_state) }
        }
    }
}

const STARTING_MESSAGE: &str = "the node is starting, or waits to be added to the ensemble";

/// The status of the node, or the reason why it does not answer.
pub(super) fn require_status(
    node_state: &NodeState,
) -> Result<&zabkeeper_core::zab::Status, HttpError> {
    match node_state {
        NodeState::Running(observation) => Ok(&observation.status),
        _ => {
            let text = check_readiness(node_state).reasons.join("; ");
            Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_runtime_mio::embedded::ExitReason;

    #[test]
    fn liveness_passes_when_busy_and_fails_when_stuck_or_stopped() {
        let busy = NodeState::Unresponsive(Duration::from_secs(29));
        assert!(check_liveness(&busy).passed && !check_readiness(&busy).passed);
        assert_eq!(check_liveness(&busy).to_text(), "the node has not answered for 29 s\n");
        let stuck = NodeState::Unresponsive(Duration::from_secs(30));
        let ended = NodeState::Exited(ExitReason::Stopped);
        assert!(!check_liveness(&stuck).passed && !check_liveness(&ended).passed);
        assert!(
            check_liveness(&NodeState::Stopping).passed
                && !check_readiness(&NodeState::Stopping).passed
        );
        assert!(
            check_liveness(&NodeState::Starting).passed
                && !check_readiness(&NodeState::Starting).passed
        );
    }
}
