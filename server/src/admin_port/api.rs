//! Read-only requests of the admin port's HTTP API.

use super::access::{Operation, Permit};
use super::health::{self, require_status};
use super::leader;
use super::node::NodeState;
use super::response::HttpError;
use super::state::AdminPortState;
use crate::cluster_status::{self, ClusterStatus};
use hyper::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use zabkeeper_core::types::NodeId;
use zabkeeper_runtime_mio::parts::LogLine;

/// Maximum time in seconds for which a request may wait for a change.
const MAX_LONG_POLL_SECS: u64 = 30;
/// Interval at which a waiting request checks for a change.
const LONG_POLL_INTERVAL: Duration = Duration::from_millis(250);
const LOCAL_STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of changes and backups that wait for other nodes at the same time.
pub(super) const MAX_WAITING_REQUESTS: usize = 8;
/// Maximum time for which a request waits for its turn in [`run_blocking`].
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The query parameters in the URL of a request.
pub(super) type QueryParams = BTreeMap<String, String>;

/// The status of all nodes, in the format of `zabkeeper status --output json`.
pub(super) async fn get_status(
    state: &Arc<AdminPortState>,
    permit: &Permit<'_>,
) -> Result<Value, HttpError> {
    let mut status = query_cluster_status(state).await?.to_json();
    if !permit.allows(Operation::ReadDigest) && !permit.has_node_token() {
        let nodes = status["nodes"].as_array_mut().into_iter().flatten();
        nodes.filter_map(|node| node.get_mut("digest")).for_each(|digest| *digest = Value::Null);
    }
    // A page cannot see which client certificate its browser has presented.
    if permit.is_console() {
        status["caller"] = json!(permit.authenticated_name());
    }
    Ok(status)
}

/// The status of all nodes. The node is not asked for its own status over the network, because it
/// may be unable to reach its configured address.
pub(super) async fn query_cluster_status(
    state: &Arc<AdminPortState>,
) -> Result<ClusterStatus, HttpError> {
    require_status(&state.node.current_state().await)?;
    let unresponsive =
        || HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "the node does not answer");
    let running = state.node.attached_node().ok_or_else(unresponsive)?;
    let handle = running.handle.clone();
    let endpoint = running.endpoint.clone();
    let connector = running.connector();
    let lookup = move || {
        let observation = handle.observe(LOCAL_STATUS_TIMEOUT).ok_or_else(unresponsive)?;
        ClusterStatus::query_from_member(endpoint, observation, &connector)
            .map_err(|error| HttpError::new(StatusCode::SERVICE_UNAVAILABLE, error))
    };
    state.cluster_status.run(lookup).await
}

/// Runs a function that may block while it waits for other nodes. Requests that anybody may send
/// use a [`SharedLookup`](super::lookup::SharedLookup) instead, so that they delay no change.
pub(super) async fn run_blocking<T: Send + 'static>(
    task: impl FnOnce() -> Result<T, HttpError> + Send + 'static,
) -> Result<T, HttpError> {
    static BLOCKING_PERMITS: Semaphore = Semaphore::const_new(MAX_WAITING_REQUESTS);
    let internal_error = |error| HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, error);
    // Acquiring cannot fail, because the semaphore is never closed.
    let permit = timeout(QUEUE_TIMEOUT, BLOCKING_PERMITS.acquire()).await.map_err(|_| {
        let text = "too many requests are waiting for the leader; send this one again later";
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text)
    })?;
    // `work` continues even if the client disconnects, so it must hold the semaphore's permit
    // itself.
    let work = move || {
        let _permit = permit;
        task()
    };
    spawn_blocking(work).await.map_err(internal_error)?
}

pub(super) fn get_health(node_state: &NodeState) -> Value {
    let live = health::check_liveness(node_state);
    let ready = health::check_readiness(node_state);
    let status = require_status(node_state).ok();
    json!({
        "node": status.map(|status| status.node.to_string()),
        "role": status.map(cluster_status::role_name),
        "live": live.passed,
        "ready": ready.passed,
        "problems": ready.reasons,
    })
}

/// Rates and latencies of requests over the last ten minutes, and the latest log lines.
pub(super) async fn get_history(
    state: &Arc<AdminPortState>,
    permit: &Permit<'_>,
) -> Result<Value, HttpError> {
    let NodeState::Running(observation) = state.node.current_state().await else {
        return Ok(json!({"samples": state.history.to_json(), "log": []}));
    };
    // Audit lines name keys and users, which this port never shows.
    let is_visible =
        |line: &&LogLine| permit.allows(Operation::ReadLog) && !line.text.contains("audit:");
    let lines = observation.log.iter().filter(is_visible).map(|line| {
        json!({
            "at_ms": line.at.as_millis(),
            "level": line.level.as_str().to_lowercase(),
            "text": line.text,
        })
    });
    let log: Vec<_> = lines.collect();
    Ok(
        json!({"node": observation.status.node.to_string(), "samples": state.history.to_json(), "log": log}),
    )
}

/// The membership and its version (`rev`). If no leader answers, the membership may be out of date,
/// and `confirmed` is false.
pub(super) async fn get_topology(
    state: &Arc<AdminPortState>,
    query: &QueryParams,
) -> Result<Value, HttpError> {
    long_poll(query, || async {
        let (membership, confirmed) = match leader::query_members(state).await {
            Ok(members) => (members, true),
            Err(_) => {
                (Arc::clone(&require_status(&state.node.current_state().await)?.membership), false)
            }
        };
        Ok(json!({
            "rev": membership.version().to_string(),
            "cluster": membership.cluster().map(|cluster| cluster.to_string()),
            "feature_level": membership.level().get(),
            "confirmed": confirmed,
            "members": cluster_status::members_json(&membership),
        }))
    })
    .await
}

/// Implements long polling: repeats `read` until the result's `rev` differs from the `rev` in the
/// query, or until the query's `wait` time is over.
pub(super) async fn long_poll<F: Future<Output = Result<Value, HttpError>>>(
    query: &QueryParams,
    read: impl Fn() -> F,
) -> Result<Value, HttpError> {
    let wait_secs = match query.get("wait") {
        None => 0,
        Some(text) => text.parse::<u64>().map_err(|_| {
            HttpError::invalid(format!(
                "wait={text}: write a number of seconds, up to {MAX_LONG_POLL_SECS}"
            ))
        })?,
    };
    let deadline = Instant::now() + Duration::from_secs(wait_secs.min(MAX_LONG_POLL_SECS));
    loop {
        let value = read().await?;
        let is_unchanged = query.get("rev").is_some_and(|rev| value["rev"].as_str() == Some(rev));
        if !is_unchanged || Instant::now() >= deadline {
            return Ok(value);
        }
        sleep(LONG_POLL_INTERVAL).await;
    }
}

/// Reads a node id such as `n1` or `1`.
pub(super) fn parse_node_id(text: &str) -> Result<NodeId, HttpError> {
    let digits = text.trim().trim_start_matches('n');
    let id = digits.parse().ok().filter(|id| *id > 0);
    id.map(NodeId::new)
        .ok_or_else(|| HttpError::invalid(format!("{text:?} is no node id such as n1")))
}
