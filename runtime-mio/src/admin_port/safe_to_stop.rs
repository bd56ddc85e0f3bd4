//! `/v1/safe-to-stop`: whether the other nodes could elect a leader and accept writes if some nodes
//! stopped.

use super::Shared;
use super::api::{blocking, node, survey};
use super::reply::Problem;
use super::routes::Query;
use crate::admin::connectivity::{Observer, for_each_node, probe};
use hyper::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use zabkeeper_core::words::NodeId;
use zabkeeper_core::zab::{Obstacle, Status};
use zabkeeper_proto::DiagnosticTarget;

/// Maximum lag, in log entries, at which a follower still counts as up to date.
const MAX_LAG_ENTRIES: u64 = 10_000;

/// Answers a request about the nodes in the query.
pub(super) async fn check(shared: &Arc<Shared>, query: &Query) -> Result<Value, Problem> {
    let nodes = query.get("nodes").filter(|nodes| !nodes.is_empty());
    let nodes = nodes.ok_or_else(|| Problem::invalid("name the nodes, such as ?nodes=n1,n2"))?;
    let stopped = nodes.split(',').map(node).collect::<Result<Vec<_>, _>>()?;
    let survey = survey(shared).await?;
    let Some(leader) = survey.leader().cloned() else {
        return Ok(json!({"safe": false, "reason": survey.without_leader()}));
    };
    let starting = || Problem::new(StatusCode::SERVICE_UNAVAILABLE, "the node is starting");
    let handle = &shared.node.running().ok_or_else(starting)?.handle;
    let address = handle.local_request_addr().to_string();
    let observer = Observer { node: handle.node(), address, leader };
    let reason = blocking(move || Ok(risk(&observer, &stopped))).await?;
    Ok(json!({"safe": reason.is_none(), "reason": reason}))
}

/// The reason why it is unsafe to stop the nodes `stopped`, or `None` if it is safe.
fn risk(observer: &Observer, stopped: &[NodeId]) -> Option<String> {
    let members = &observer.leader.membership;
    if let Some(stranger) = stopped.iter().find(|node| !members.members().contains_key(node)) {
        return Some(format!("{stranger} is not a member"));
    }
    if let Some(why) = incomplete_change(&observer.leader) {
        return Some(why);
    }
    let mut usable: BTreeSet<NodeId> =
        members.voters().filter(|it| !stopped.contains(it)).collect();
    if !members.is_quorum(|node| usable.contains(&node)) {
        return Some("the remaining nodes would not be a majority".to_owned());
    }
    let mut problems = Vec::new();
    let checked = for_each_node(&usable, |node| check_voter(observer, node));
    usable.clear();
    for (node, result) in checked {
        match result {
            Ok(()) => drop(usable.insert(node)),
            Err(why) => problems.push(why),
        }
    }
    if usable.len() > 1 && members.is_quorum(|node| usable.contains(&node)) {
        let connectivity = observer.connectivity(&usable);
        usable = connectivity.connected;
        problems.extend(connectivity.problems);
    }
    if members.is_quorum(|node| usable.contains(&node)) {
        return None;
    }
    Some(format!("the remaining nodes would not be a majority, because {}", problems.join("; ")))
}

/// Until a change is complete, the ensemble may need majorities of both the old and the new voters.
/// The committed membership shows neither the first nor the last stage of a change.
fn incomplete_change(leader: &Status) -> Option<String> {
    let changes = leader.membership.changes();
    let progress = changes.status.as_ref().map(|status| status.id);
    let id = changes.running().map(|change| change.id).or(progress)?;
    Some(format!("change {} is running", id.get()))
}

/// Checks that a voter is up to date, and can store more writes.
fn check_voter(observer: &Observer, node: NodeId) -> Result<(), String> {
    let leader = &observer.leader;
    let mut followers = leader.followers.iter().filter(|follower| follower.node == node);
    if node != leader.node && !followers.any(|it| it.ready && it.lag <= MAX_LAG_ENTRIES) {
        return Err(format!("{} is not up to date", leader.membership.named(&[node])));
    }
    let address = observer.client_address(node);
    let status = observer
        .status(node)
        .map_err(|why| format!("{node} does not answer at its client address {address} ({why})"))?;
    if let Some(why) = storage_problem(&status) {
        return Err(why);
    }
    probe(node, address, DiagnosticTarget::Disk).into_failure().map_or(Ok(()), Err)
}

fn storage_problem(status: &Status) -> Option<String> {
    let node = status.node;
    status.obstacles.iter().find_map(|obstacle| match obstacle {
        Obstacle::DiskFull => Some(format!("the disk of {node} is full")),
        Obstacle::StateFull => {
            Some(format!("{node} has reached Limits.TreeBytes or Limits.TreeKeys"))
        }
        Obstacle::Disk { .. } => Some(format!("the disk of {node} is stalled")),
        // This describes the other voters, which are checked separately.
        Obstacle::EnsembleFull => None,
        _ => Some(format!("{node} does not serve clients")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use zabkeeper_core::words::{ChangeId, Incarnation, Micros};
    use zabkeeper_core::zab::{ChangeStage, ChangeStatus, MemberChanges, Membership};

    fn status(changes: MemberChanges) -> Status {
        let members = Membership::initial(BTreeMap::new()).with_changes(changes);
        Status::initial(NodeId::new(2), Incarnation::new(1), Arc::new(members))
    }

    #[test]
    fn a_voter_that_cannot_store_writes_does_not_count() {
        let problem = |obstacle| {
            storage_problem(&Status {
                obstacles: vec![obstacle],
                ..status(MemberChanges::default())
            })
        };
        assert_eq!(problem(Obstacle::DiskFull).unwrap(), "the disk of n2 is full");
        let stalled = Obstacle::Disk { unflushed: Micros::millis(1_000) };
        assert_eq!(problem(stalled).unwrap(), "the disk of n2 is stalled");
        assert!(problem(Obstacle::StateFull).is_some());
        assert_eq!(problem(Obstacle::EnsembleFull), None);
    }

    #[test]
    fn no_stop_is_safe_before_the_voters_have_recorded_a_change() {
        assert_eq!(incomplete_change(&status(MemberChanges::default())), None);
        for stage in [ChangeStage::Committing, ChangeStage::Activating] {
            let progress = ChangeStatus { id: ChangeId::new(7), stage, waiting_for: Vec::new() };
            let changes = MemberChanges { status: Some(progress), ..MemberChanges::default() };
            assert_eq!(incomplete_change(&status(changes)).unwrap(), "change 7 is running");
        }
    }
}
