//! The role of a node in words, for the status and the metrics.

use zabkeeper_core::zab::{HealthIssue, RoleStatus, Status};

/// The role of a node, as one or two words for people.
pub fn role_name(status: &Status) -> &'static str {
    let is_forming = |issue: &HealthIssue| matches!(issue, HealthIssue::Forming { .. });
    match status.role {
        RoleStatus::Looking if status.obstacles.iter().any(is_forming) => "forming",
        RoleStatus::Looking => "looking",
        RoleStatus::Following { serving: true, .. } => "following",
        RoleStatus::Following { serving: false, .. } => "catching up",
        RoleStatus::Leading { established: true } => "leading",
        RoleStatus::Leading { established: false } => "taking over",
        RoleStatus::Halted => "halted",
    }
}
