//! Asks the leader for the members, on behalf of requests that only read.

use super::node::{AttachedNode, NodeState};
use super::response::HttpError;
use super::state::AdminPortState;
use hyper::StatusCode;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use zabkeeper_core::zab::{Membership, RoleStatus};

const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Requests wait for an election, but not for a node that has known no leader for this long.
const MAX_ELECTION_TIME: Duration = Duration::from_secs(2);
const ELECTION_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The members, according to the leader.
pub(super) async fn query_members(state: &AdminPortState) -> Result<Arc<Membership>, HttpError> {
    let unavailable = |text| HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text);
    let Some(running) = state.node.attached_node() else {
        return Err(unavailable("the node is not a member of an ensemble yet"));
    };
    let mut admin = running.admin_client(LEADER_TIMEOUT);
    let mut lookup = pin!(state.leader_members.run(move || Ok(admin.members()?)));
    let deadline = Instant::now() + LEADER_TIMEOUT;
    while Instant::now() < deadline {
        if is_leaderless(running, &state.node.current_state().await) {
            return Err(unavailable("this node knows no leader; /readyz gives the reason"));
        }
        if let Ok(members) = timeout(ELECTION_CHECK_INTERVAL, lookup.as_mut()).await {
            return members;
        }
    }
    Err(unavailable("no leader answered in time; /v1/status shows the state of each node"))
}

fn is_leaderless(running: &AttachedNode, node_state: &NodeState) -> bool {
    let NodeState::Running(observation) = node_state else { return false };
    let since_leader = match observation.status.since_leader_contact {
        Some(age) => Duration::from_micros(age.get()),
        None => running.attached_at.elapsed(),
    };
    observation.status.role == RoleStatus::Looking && since_leader >= MAX_ELECTION_TIME
}
