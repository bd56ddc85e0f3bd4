//! Read-only requests of the admin port's HTTP API.

use super::Shared;
use super::node::Seen;
use super::reply::Problem;
use super::routes::{Query, present};
use super::{health, leader};
use crate::survey::{self, Survey};
use hyper::StatusCode;
use serde_json::{Value, json};
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use zabkeeper_core::words::NodeId;

/// Maximum time in seconds for which a request may wait for a change.
const LONGEST_WAIT: u64 = 30;
/// Interval at which a waiting request checks for a change.
const LOOK: Duration = Duration::from_millis(250);
const OWN_STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time for which a request waits for its turn in [`blocking`].
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The status of all nodes, in the format of `zabkeeper status --output json`.
pub(super) async fn status(shared: &Arc<Shared>) -> Result<Value, Problem> {
    survey(shared).await.map(|survey| survey.json())
}

/// The status of all nodes. The node is not asked for its own status over the network, because it
/// may be unable to reach its configured address.
pub(super) async fn survey(shared: &Arc<Shared>) -> Result<Survey, Problem> {
    present(&shared.node.look().await)?;
    let no_answer = || Problem::new(StatusCode::SERVICE_UNAVAILABLE, "the node does not answer");
    let running = shared.node.running().ok_or_else(no_answer)?;
    let (handle, endpoint) = (running.handle.clone(), running.endpoint.clone());
    let lookup = move || {
        let status = handle.observe(OWN_STATUS_TIMEOUT).ok_or_else(no_answer)?.status;
        Survey::around(endpoint, status)
            .map_err(|error| Problem::new(StatusCode::SERVICE_UNAVAILABLE, error))
    };
    shared.survey.run(lookup).await
}

/// Runs a function that may block while it waits for other nodes. Requests that anybody may send
/// use a [`SharedLookup`](super::lookup::SharedLookup) instead, so that they delay no change.
pub(super) async fn blocking<T: Send + 'static>(
    act: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    static PLACES: Semaphore = Semaphore::const_new(super::MAX_WAITING_REQUESTS);
    let bug = |error| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, error);
    // Acquiring cannot fail, because the semaphore is never closed.
    let place = timeout(QUEUE_TIMEOUT, PLACES.acquire()).await.map_err(|_| {
        let text = "too many requests are waiting for the leader; send this one again later";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, text)
    })?;
    // `work` continues even if the client disconnects, so it must hold the semaphore's permit
    // itself.
    let work = move || {
        let _place = place;
        act()
    };
    spawn_blocking(work).await.map_err(bug)?
}

pub(super) fn health(seen: &Seen) -> Value {
    let (live, ready) = (health::live(seen), health::ready(seen));
    let status = present(seen).ok();
    json!({
        "node": status.map(|status| status.node.to_string()),
        "role": status.map(survey::role),
        "live": live.passed,
        "ready": ready.passed,
        "problems": ready.reasons,
    })
}

/// Rates and latencies of requests over the last ten minutes, and the latest log lines.
pub(super) async fn history(shared: &Arc<Shared>) -> Result<Value, Problem> {
    let Seen::Running(observation) = shared.node.look().await else {
        return Ok(json!({"samples": shared.history.json(), "log": []}));
    };
    let lines = observation.log.iter().map(|line| {
        json!({
            "at_ms": line.at.as_millis(),
            "level": line.level.as_str().to_lowercase(),
            "text": line.text,
        })
    });
    let log: Vec<_> = lines.collect();
    Ok(
        json!({"node": observation.status.node.to_string(), "samples": shared.history.json(), "log": log}),
    )
}

/// The membership and its version (`rev`). If no leader answers, the membership may be out of date,
/// and `confirmed` is false.
pub(super) async fn topology(shared: &Arc<Shared>, query: &Query) -> Result<Value, Problem> {
    newer(query, || async {
        let (membership, confirmed) = match leader::members(shared).await {
            Ok(members) => (members, true),
            Err(_) => (Arc::clone(&present(&shared.node.look().await)?.membership), false),
        };
        Ok(json!({
            "rev": membership.version().to_string(),
            "cluster": membership.cluster().map(|cluster| cluster.to_string()),
            "feature_level": membership.level().get(),
            "confirmed": confirmed,
            "members": survey::members(&membership),
        }))
    })
    .await
}

/// Implements long polling: repeats `read` until the result's `rev` differs from the `rev` in the
/// query, or until the query's `wait` time is over.
pub(super) async fn newer<F: Future<Output = Result<Value, Problem>>>(
    query: &Query,
    read: impl Fn() -> F,
) -> Result<Value, Problem> {
    let wait = match query.get("wait") {
        None => 0,
        Some(text) => text.parse::<u64>().map_err(|_| {
            Problem::invalid(format!(
                "wait={text}: write a number of seconds, up to {LONGEST_WAIT}"
            ))
        })?,
    };
    let until = Instant::now() + Duration::from_secs(wait.min(LONGEST_WAIT));
    loop {
        let value = read().await?;
        let known = query.get("rev").is_some_and(|rev| value["rev"].as_str() == Some(rev));
        if !known || Instant::now() >= until {
            return Ok(value);
        }
        sleep(LOOK).await;
    }
}

/// Reads a node id such as `n1` or `1`.
pub(super) fn node(text: &str) -> Result<NodeId, Problem> {
    let digits = text.trim().trim_start_matches('n');
    let id = digits.parse().ok().filter(|id| *id > 0);
    id.map(NodeId::new)
        .ok_or_else(|| Problem::invalid(format!("{text:?} is no node id such as n1")))
}
