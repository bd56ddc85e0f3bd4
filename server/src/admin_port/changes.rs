//! Requests of the admin port's HTTP API that change the members of the ensemble.

use super::access::{Operation, Permit};
use super::api::{QueryParams, long_poll, parse_node_id, run_blocking};
use super::response::HttpError;
use super::state::AdminPortState;
use crate::cluster_status;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{ChangeId, NodeId};
use zabkeeper_core::zab::{
    AdminRequest, ChangeError, ChangeOutcome, ChangeRequest, ChangeStage, MemberKind, Membership,
    TargetRole,
};
use zabkeeper_runtime_mio::admin_client::{AdminClient, AdminError, ChangeIntent};

/// Time limit for an answer from the leader or from a new node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for finding out why the leader has refused a change.
const REFUSAL_RECHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval at which a request checks whether its change is in the log.
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The highest id that all clients can read exactly from JSON, since many of them store numbers as
/// `f64`.
const MAX_CHANGE_ID: u64 = 1 << 53;

/// The body of `POST /v1/changes`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeBody {
    id: u64,
    base_rev: String,
    #[serde(default)]
    kind: ChangeKind,
    /// The members that the ensemble should have after the change. Current members are given by id,
    /// and new nodes by client address.
    keep: Vec<String>,
    #[serde(default)]
    eject: Vec<String>,
    #[serde(default)]
    dry_run: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ChangeKind {
    #[default]
    Rebalance,
    /// A change that removes failed nodes, and adds no nodes.
    Failover,
}

impl From<AdminError> for HttpError {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::NoLeader(_) | AdminError::Unreachable(_) | AdminError::Unknown(_) => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, error)
            }
            _ => Self::new(StatusCode::CONFLICT, error),
        }
    }
}

impl From<ChangeError> for HttpError {
    fn from(error: ChangeError) -> Self {
        let code = match error {
            ChangeError::Stale(_) => "stale",
            ChangeError::Running(_) => "running",
            _ => "refused",
        };
        Self { code, ..Self::new(StatusCode::CONFLICT, error) }
    }
}

fn admin_client(state: &AdminPortState) -> Result<AdminClient, HttpError> {
    let running = state.node.attached_node().ok_or_else(|| {
        HttpError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "the node is not a member of an ensemble yet",
        )
    })?;
    Ok(running.admin_client(REQUEST_TIMEOUT))
}

/// Begins the membership change that `body` describes. If a change with the same id already exists,
/// returns its state.
pub(super) async fn begin_change(
    state: &Arc<AdminPortState>,
    body: &[u8],
) -> Result<Value, HttpError> {
    let change: ChangeBody = serde_json::from_slice(body)
        .map_err(|error| HttpError::invalid(format!("the request is not a change: {error}")))?;
    if !(1..=MAX_CHANGE_ID).contains(&change.id) {
        return Err(HttpError::invalid("id: choose a random number from 1 to 2^53"));
    }
    if let Some(address) = change.eject.iter().find(|text| is_address(text)) {
        return Err(HttpError::invalid(format!(
            "eject: {address:?} is an address; name the member by its id from /v1/topology, such \
             as n3"
        )));
    }
    let mut admin = admin_client(state)?;
    // If the client disconnects, this future is dropped, and `client_guard` with it. The blocking
    // function continues, and detects the disconnection through `client_alive`.
    let client_guard = Arc::new(());
    let client_alive = Arc::downgrade(&client_guard);
    let result = run_blocking(move || execute_change(&mut admin, &change, &client_alive)).await;
    drop(client_guard);
    result
}

fn execute_change(
    admin: &mut AdminClient,
    change: &ChangeBody,
    client_alive: &Weak<()>,
) -> Result<Value, HttpError> {
    let current = admin.members()?;
    let id = ChangeId::new(change.id);
    let intents = to_intents(change)?;
    let respond_to_retry = |admin: &AdminClient, members: &Membership| match task_json(members, id)
    {
        Some(task) if !change.dry_run => {
            Some(admin.check_retry(members, id, &intents).map(|()| json!({"task": task})))
        }
        _ => None,
    };
    if let Some(response) = respond_to_retry(admin, &current) {
        return Ok(response?);
    }
    if change.base_rev != current.version().to_string() {
        return Err(ChangeError::Stale(current.version()).into());
    }
    check_all_members_listed(&current, change)?;
    let steps = match admin.plan_change(&current, &intents) {
        Ok(steps) => steps,
        // Another attempt of the same request may have begun the change since the check above.
        // The plan then fails, because the new nodes are already members.
        Err(error) => {
            let members = admin.members()?;
            return Ok(respond_to_retry(admin, &members).unwrap_or(Err(error))?);
        }
    };
    let request = ChangeRequest { id, base: current.version(), steps };
    let next = current.begin_change(current.version(), &request)?;
    if change.dry_run {
        let next = next.finish_change(current.version());
        return Ok(json!({"members": cluster_status::members_json(&next)}));
    }
    if client_alive.strong_count() == 0 {
        return Err(HttpError::invalid("the client has disconnected"));
    }
    match admin.execute(&AdminRequest::Change(request.clone())) {
        Ok(()) => wait_until_change_is_logged(admin, id),
        Err(refusal) => recheck_refusal(admin, &request, refusal),
    }
}

/// The leader may have refused the request because another change has just begun. That change is
/// visible here only after it is committed. So repeat the check for a while, because it gives a
/// more precise error than the leader.
fn recheck_refusal(
    admin: &mut AdminClient,
    request: &ChangeRequest,
    refusal: AdminError,
) -> Result<Value, HttpError> {
    let deadline = Instant::now() + REFUSAL_RECHECK_TIMEOUT;
    while let Ok(current) = admin.members() {
        // If the change is in the log, only the response was lost.
        if let Some(task) = task_json(&current, request.id) {
            return Ok(json!({"task": task}));
        }
        current.begin_change(current.version(), request)?;
        if Instant::now() >= deadline {
            break;
        }
        thread::sleep(LOG_POLL_INTERVAL);
    }
    Err(refusal.into())
}

/// Waits until the change is in the log, so that the client can query or cancel it immediately.
fn wait_until_change_is_logged(admin: &mut AdminClient, id: ChangeId) -> Result<Value, HttpError> {
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    while Instant::now() < deadline {
        if let Some(task) = task_json(&*admin.members()?, id) {
            return Ok(json!({"task": task}));
        }
        thread::sleep(LOG_POLL_INTERVAL);
    }
    let text = "the change is not in the log of a majority yet; send the same request again";
    Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text))
}

fn is_address(text: &str) -> bool {
    text.contains(':')
}

fn parse_node_ids(list: &[String]) -> Result<BTreeSet<NodeId>, HttpError> {
    list.iter().filter(|text| !is_address(text)).map(|text| parse_node_id(text)).collect()
}

/// The removals and additions in a request. Members are removed first, so that a new node can have
/// the addresses of a removed one.
fn to_intents(change: &ChangeBody) -> Result<Vec<ChangeIntent>, HttpError> {
    let new_addresses: Vec<&String> = change.keep.iter().filter(|text| is_address(text)).collect();
    if change.kind == ChangeKind::Failover && !new_addresses.is_empty() {
        return Err(HttpError::invalid(
            "a failover only removes nodes; add nodes with kind rebalance",
        ));
    }
    let remove = |node| ChangeIntent::SetRole(node, TargetRole::Removed);
    let add = |address: &String| ChangeIntent::Add(address.clone(), MemberKind::Voter);
    Ok(parse_node_ids(&change.eject)?
        .into_iter()
        .map(remove)
        .chain(new_addresses.into_iter().map(add))
        .collect())
}

/// Checks that each current member is in either `keep` or `eject`, so that no node is removed by
/// mistake.
fn check_all_members_listed(current: &Membership, change: &ChangeBody) -> Result<(), HttpError> {
    let keep = parse_node_ids(&change.keep)?;
    let eject = parse_node_ids(&change.eject)?;
    let known: BTreeSet<NodeId> = current.members().keys().copied().collect();
    if let Some(unknown) = keep.union(&eject).find(|node| !known.contains(node)) {
        return Err(HttpError::invalid(format!(
            "{unknown} is not a member; name a new node by its client address, such as 10.0.0.4:5003"
        )));
    }
    if let Some(both) = keep.intersection(&eject).next() {
        return Err(HttpError::invalid(format!("{both} is in keep and in eject")));
    }
    if let Some(unlisted) = known.iter().find(|node| !keep.contains(node) && !eject.contains(node))
    {
        return Err(HttpError::invalid(format!(
            "{unlisted} is a member: name it in keep or in eject"
        )));
    }
    Ok(())
}

/// Cancels a change, and waits until the cancellation is committed.
pub(super) async fn cancel_change(
    state: &Arc<AdminPortState>,
    id: &str,
) -> Result<Value, HttpError> {
    let id =
        id.parse().map_err(|_| HttpError::invalid(format!("{id:?} is not the id of a task")))?;
    let id = ChangeId::new(id);
    let mut admin = admin_client(state)?;
    run_blocking(move || {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let mut send_result: Result<(), AdminError> = Ok(());
        loop {
            let Some(task) = task_json(&*admin.members()?, id) else {
                return Err(HttpError::new(StatusCode::NOT_FOUND, "there is no such task"));
            };
            // An earlier request may already have cancelled the change, even if its answer was
            // lost.
            if task["state"] == "cancelled" {
                return Ok(json!({"task": task}));
            }
            let is_timed_out = Instant::now() >= deadline;
            if is_timed_out || task["state"] != "running" {
                send_result?;
            }
            if is_timed_out {
                let text = "the change is not cancelled yet; send the same request again";
                return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text));
            }
            // Repeat the request: a new leader may not have received it, and a leader that is
            // committing another membership change refuses it.
            send_result = admin.execute(&AdminRequest::Cancel(id));
            thread::sleep(LOG_POLL_INTERVAL);
        }
    })
    .await
}

/// The latest changes, oldest first.
pub(super) async fn get_tasks(
    state: &Arc<AdminPortState>,
    permit: &Permit<'_>,
    query: &QueryParams,
) -> Result<Value, HttpError> {
    long_poll(query, || async {
        let members = super::leader::query_members(state).await?;
        let recent = members.changes().recent.iter();
        let mut tasks: Vec<Value> =
            recent.filter_map(|change| task_json(&members, change.id)).collect();
        if let Some(catching_up) = tasks.iter_mut().find(|task| task["stage"] == "catching_up")
            && permit.allows(Operation::Diagnose)
        {
            let mut admin = admin_client(state)?;
            catching_up["unreachable"] =
                run_blocking(move || Ok(admin.unreachable_addresses())).await?.into();
        }
        let tasks = Value::from(tasks);
        let rev = format!("{:08x}", crc32c::crc32c(tasks.to_string().as_bytes()));
        Ok(json!({"rev": rev, "tasks": tasks}))
    })
    .await
}

/// The state of a change. `None` if the ensemble has no record of it.
fn task_json(members: &Membership, id: ChangeId) -> Option<Value> {
    let changes = members.changes();
    let outcome = changes.recent.iter().find(|change| change.id == id)?.outcome;
    let progress = changes.status.as_ref().filter(|status| status.id == id);
    let task_state = match outcome {
        ChangeOutcome::Running => "running",
        // Until the voters have recorded the new membership, the change is not complete, and
        // removed nodes must keep running.
        ChangeOutcome::Applied(_) if progress.is_some() => "running",
        ChangeOutcome::Applied(_) => "done",
        ChangeOutcome::Cancelled => "cancelled",
    };
    let stage = progress.map(|status| match status.stage {
        ChangeStage::CatchingUp => "catching_up",
        ChangeStage::Committing => "committing",
        ChangeStage::Activating => "activating",
        _ => "other",
    });
    let waiting_for =
        progress.map(|status| status.waiting_for.iter().map(NodeId::to_string).collect::<Vec<_>>());
    Some(json!({"id": id.get(), "state": task_state, "stage": stage, "waiting_for": waiting_for}))
}
