//! `/v1/safe-to-stop`: whether the other nodes could elect a leader and accept writes if some nodes
//! stopped.

use super::api::{QueryParams, parse_node_id, query_cluster_status, run_blocking};
use super::response::HttpError;
use super::state::AdminPortState;
use hyper::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{HealthIssue, Status};
use zabkeeper_runtime_mio::admin_client::{ClusterView, for_each_node, probe};
use zabkeeper_tree::api::DiagnosticTarget;

/// Maximum lag, in log entries, at which a follower still counts as up to date.
const MAX_LAG_ENTRIES: u64 = 10_000;

/// Answers a request about the nodes in the query.
pub(super) async fn get_safe_to_stop(
    state: &Arc<AdminPortState>,
    query: &QueryParams,
) -> Result<Value, HttpError> {
    let nodes = query.get("nodes").filter(|nodes| !nodes.is_empty());
    let nodes = nodes.ok_or_else(|| HttpError::invalid("name the nodes, such as ?nodes=n1,n2"))?;
    let stopped = nodes.split(',').map(parse_node_id).collect::<Result<Vec<_>, _>>()?;
    let cluster = query_cluster_status(state).await?;
    let Some(leader) = cluster.leader().cloned() else {
        return Ok(json!({"safe": false, "reason": cluster.describe_missing_leader()}));
    };
    let starting = || HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "the node is starting");
    let running = state.node.attached_node().ok_or_else(starting)?;
    let handle = &running.handle;
    let address = handle.local_request_addr().to_string();
    let view = ClusterView {
        node: handle.node(),
        address,
        leader_status: leader,
        connector: running.connector(),
    };
    let reason = run_blocking(move || Ok(unsafe_to_stop_reason(&view, &stopped))).await?;
    Ok(json!({"safe": reason.is_none(), "reason": reason}))
}

/// The reason why it is unsafe to stop the nodes `stopped`, or `None` if it is safe.
fn unsafe_to_stop_reason(view: &ClusterView, stopped: &[NodeId]) -> Option<String> {
    let members = &view.leader_status.membership;
    if let Some(unknown) = stopped.iter().find(|node| !members.members().contains_key(node)) {
        return Some(format!("{unknown} is not a member"));
    }
    if let Some(problem) = find_incomplete_membership_change(&view.leader_status) {
        return Some(problem);
    }
    let mut usable: BTreeSet<NodeId> =
        members.voters().filter(|it| !stopped.contains(it)).collect();
    if !members.is_quorum(|node| usable.contains(&node)) {
        return Some("the remaining nodes would not be a majority".to_owned());
    }
    let mut problems = Vec::new();
    let results = for_each_node(&usable, |node| check_voter(view, node));
    usable.clear();
    for (node, result) in results {
        match result {
            Ok(()) => {
                usable.insert(node);
            }
            Err(problem) => problems.push(problem),
        }
    }
    if usable.len() > 1 && members.is_quorum(|node| usable.contains(&node)) {
        let connectivity = view.probe_connectivity(&usable);
        usable = connectivity.connected_nodes;
        problems.extend(connectivity.problems);
    }
    if members.is_quorum(|node| usable.contains(&node)) {
        return None;
    }
    Some(format!("the remaining nodes would not be a majority, because {}", problems.join("; ")))
}

/// Until a change is complete, the ensemble may need majorities of both the old and the new voters.
/// The committed membership shows neither the first nor the last stage of a change.
fn find_incomplete_membership_change(leader: &Status) -> Option<String> {
    let changes = leader.membership.changes();
    let progress = changes.status.as_ref().map(|status| status.id);
    let id = changes.running().map(|change| change.id).or(progress)?;
    Some(format!("change {} is running", id.get()))
}

/// Checks that a voter is up to date, and can store more writes.
fn check_voter(view: &ClusterView, node: NodeId) -> Result<(), String> {
    let leader = &view.leader_status;
    let mut followers = leader.followers.iter().filter(|follower| follower.node == node);
    if node != leader.node && !followers.any(|it| it.ready && it.lag <= MAX_LAG_ENTRIES) {
        return Err(format!("{} is not up to date", leader.membership.format_nodes(&[node])));
    }
    let address = view.client_address(node);
    let status = view.query_member_status(node).map_err(|problem| {
        format!("{node} does not answer at its client address {address} ({problem})")
    })?;
    if let Some(problem) = find_storage_problem(&status) {
        return Err(problem);
    }
    probe(&view.connector, node, address, DiagnosticTarget::Disk).into_failure().map_or(Ok(()), Err)
}

fn find_storage_problem(status: &Status) -> Option<String> {
    let node = status.node;
    status.obstacles.iter().find_map(|issue| match issue {
        HealthIssue::DiskFull => Some(format!("the disk of {node} is full")),
        HealthIssue::StateFull => {
            Some(format!("{node} has reached Limits.TreeBytes or Limits.TreeKeys"))
        }
        HealthIssue::Disk { .. } => Some(format!("the disk of {node} is stalled")),
        // This describes the other voters, which are checked separately.
        HealthIssue::EnsembleFull => None,
        _ => Some(format!("{node} does not serve clients")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use zabkeeper_core::types::{ChangeId, Incarnation, Micros};
    use zabkeeper_core::zab::{ChangeStage, ChangeStatus, MemberChanges, Membership};

    fn status(changes: MemberChanges) -> Status {
        let members = Membership::initial(BTreeMap::new()).with_changes(changes);
        Status::initial(NodeId::new(2), Incarnation::new(1), Arc::new(members))
    }

    #[test]
    fn voter_with_storage_problem_does_not_count_toward_quorum() {
        let problem = |issue| {
            find_storage_problem(&Status {
                obstacles: vec![issue],
                ..status(MemberChanges::default())
            })
        };
        assert_eq!(problem(HealthIssue::DiskFull).unwrap(), "the disk of n2 is full");
        let stalled = HealthIssue::Disk { unflushed: Micros::millis(1_000) };
        assert_eq!(problem(stalled).unwrap(), "the disk of n2 is stalled");
        assert!(problem(HealthIssue::StateFull).is_some());
        assert_eq!(problem(HealthIssue::EnsembleFull), None);
    }

    #[test]
    fn stop_is_unsafe_until_membership_change_is_activated() {
        assert_eq!(find_incomplete_membership_change(&status(MemberChanges::default())), None);
        for stage in [ChangeStage::Committing, ChangeStage::Activating] {
            let progress = ChangeStatus { id: ChangeId::new(7), stage, waiting_for: Vec::new() };
            let changes = MemberChanges { status: Some(progress), ..MemberChanges::default() };
            assert_eq!(
                find_incomplete_membership_change(&status(changes)).unwrap(),
                "change 7 is running"
            );
        }
    }
}
