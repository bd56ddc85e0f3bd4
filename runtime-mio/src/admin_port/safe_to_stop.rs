//! `/v1/safe-to-stop`: whether the ensemble would work without some of its nodes.

use super::Shared;
use super::api::{node, survey};
use super::reply::Problem;
use super::routes::Query;
use serde_json::{Value, json};
use std::sync::Arc;
use zabkeeper_core::words::NodeId;
use zabkeeper_core::zab::Status;

/// Maximum lag, in log entries, at which a follower still counts as up to date.
const BEHIND: u64 = 10_000;

/// Checks whether the ensemble would keep a majority if the nodes in the query stopped.
pub(super) async fn check(shared: &Arc<Shared>, query: &Query) -> Result<Value, Problem> {
    let nodes = query.get("nodes").filter(|nodes| !nodes.is_empty());
    let nodes = nodes.ok_or_else(|| Problem::invalid("name the nodes, such as ?nodes=n1,n2"))?;
    let nodes = nodes.split(',').map(node).collect::<Result<Vec<_>, _>>()?;
    let survey = survey(shared).await?;
    let reason = match survey.leader() {
        None => Some(survey.without_leader().to_owned()),
        Some(leader) => risk(leader, &nodes),
    };
    Ok(json!({"safe": reason.is_none(), "reason": reason}))
}

/// The reason why it is unsafe to stop the nodes `stopped`, or `None` if it is safe.
fn risk(leader: &Status, stopped: &[NodeId]) -> Option<String> {
    let membership = &leader.membership;
    if let Some(stranger) = stopped.iter().find(|node| !membership.members().contains_key(node)) {
        return Some(format!("{stranger} is not a member"));
    }
    if let Some(change) = membership.changes().running() {
        return Some(format!("change {} is running", change.id.get()));
    }
    let is_ready = |node: NodeId| {
        let mut followers = leader.followers.iter();
        node == leader.node
            || followers
                .any(|follower| follower.node == node && follower.ready && follower.lag <= BEHIND)
    };
    if membership.is_quorum(|node| !stopped.contains(&node) && is_ready(node)) {
        return None;
    }
    let absent: Vec<_> = membership.voters().filter(|node| !is_ready(*node)).collect();
    Some(match absent.is_empty() {
        true => "the remaining nodes would not be a majority".to_owned(),
        false => format!(
            "the remaining nodes would not be a majority, because {} is not up to date",
            membership.named(&absent)
        ),
    })
}
