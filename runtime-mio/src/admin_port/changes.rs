//! Requests of the admin port's HTTP API that change the members of the ensemble.

use super::Shared;
use super::api::{blocking, newer, node};
use super::reply::Problem;
use super::routes::Query;
use crate::admin::{Admin, AdminError, Intent, check_repetition, plan_change};
use crate::survey;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::words::{ChangeId, NodeId};
use zabkeeper_core::zab::{
    AdminRequest, ChangeError, ChangeOutcome, ChangeRequest, ChangeStage, MemberKind, Membership,
    TargetRole,
};

/// Time limit for an answer from the leader or from a new node.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time limit for finding out why the leader has refused a change.
const RECHECK: Duration = Duration::from_millis(500);
/// Interval at which a request checks whether its change is in the log.
const LOOK: Duration = Duration::from_millis(5);
/// The highest id that all clients can read exactly from JSON, since many of them store numbers as
/// `f64`.
const LARGEST_ID: u64 = 1 << 53;

/// The body of `POST /v1/changes`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    id: u64,
    base_rev: String,
    #[serde(default)]
    kind: Kind,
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
enum Kind {
    #[default]
    Rebalance,
    /// A change that removes failed nodes, and adds no nodes.
    Failover,
}

impl From<AdminError> for Problem {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::NoLeader(_) | AdminError::Unknown(_) => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, error)
            }
            AdminError::Refused(_) => Self::new(StatusCode::CONFLICT, error),
        }
    }
}

impl From<ChangeError> for Problem {
    fn from(error: ChangeError) -> Self {
        let code = match error {
            ChangeError::Stale(_) => "stale",
            ChangeError::Running(_) => "running",
            _ => "refused",
        };
        Self { code, ..Self::new(StatusCode::CONFLICT, error) }
    }
}

fn leader(shared: &Shared) -> Result<Admin, Problem> {
    let running = shared.node.running().ok_or_else(|| {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "the node is not a member of an ensemble yet")
    })?;
    Ok(Admin::new(vec![running.handle.local_request_addr().to_string()], PATIENCE))
}

/// Begins the membership change that `body` describes. If a change with the same id already exists,
/// returns its state.
pub(super) async fn begin(shared: &Arc<Shared>, body: &[u8]) -> Result<Value, Problem> {
    let wanted: Wanted = serde_json::from_slice(body)
        .map_err(|error| Problem::invalid(format!("the request is not a change: {error}")))?;
    if !(1..=LARGEST_ID).contains(&wanted.id) {
        return Err(Problem::invalid("id: choose a random number from 1 to 2^53"));
    }
    let mut admin = leader(shared)?;
    // If the client disconnects, this future is dropped, and `client` with it. The blocking
    // function continues, and detects the disconnection through `connected`.
    let client = Arc::new(());
    let connected = Arc::downgrade(&client);
    let begun = blocking(move || {
        let present = admin.members()?;
        let id = ChangeId::new(wanted.id);
        let intents = intents(&wanted)?;
        let repeated = |members: &Membership| match task(members, id) {
            Some(task) if !wanted.dry_run => {
                Some(check_repetition(members, id, &intents).map(|()| json!({"task": task})))
            }
            _ => None,
        };
        if let Some(answer) = repeated(&present) {
            return Ok(answer?);
        }
        if wanted.base_rev != present.version().to_string() {
            return Err(ChangeError::Stale(present.version()).into());
        }
        check_names(&present, &wanted)?;
        let steps = match plan_change(&present, &intents, PATIENCE) {
            Ok(steps) => steps,
            // Another attempt of the same request may have begun the change since the check above.
            // The plan then fails, because the new nodes are already members.
            Err(error) => return Ok(repeated(&*admin.members()?).unwrap_or(Err(error))?),
        };
        let request = ChangeRequest { id, base: present.version(), steps };
        let next = present.begin_change(present.version(), &request)?;
        if wanted.dry_run {
            let next = next.finish_change(present.version());
            return Ok(json!({"members": survey::members(&next)}));
        }
        if connected.strong_count() == 0 {
            return Err(Problem::invalid("the client has disconnected"));
        }
        if let Err(refused) = admin.execute(&AdminRequest::Change(request.clone())) {
            // The leader may have refused the request because another change has begun since the
            // check above. That change is visible here only after it is committed. So repeat the
            // check for a while, because it gives a more precise error than the leader.
            let until = Instant::now() + RECHECK;
            while let Ok(present) = admin.members() {
                // If the change is in the log, only the answer was lost.
                if let Some(task) = task(&present, id) {
                    return Ok(json!({"task": task}));
                }
                present.begin_change(present.version(), &request)?;
                if Instant::now() >= until {
                    break;
                }
                thread::sleep(LOOK);
            }
            return Err(refused.into());
        }
        // Answer only when the change is in the log, so that the client can query or cancel it
        // immediately.
        let until = Instant::now() + PATIENCE;
        while Instant::now() < until {
            if let Some(task) = task(&*admin.members()?, id) {
                return Ok(json!({"task": task}));
            }
            thread::sleep(LOOK);
        }
        let text = "the change is not in the log of a majority yet; send the same request again";
        Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, text))
    })
    .await;
    drop(client);
    begun
}

fn is_address(text: &str) -> bool {
    text.contains(':')
}

fn ids(list: &[String]) -> Result<BTreeSet<NodeId>, Problem> {
    list.iter().filter(|text| !is_address(text)).map(|text| node(text)).collect()
}

/// The removals and additions in a request. Members are removed first, so that a new node can have
/// the addresses of a removed one.
fn intents(wanted: &Wanted) -> Result<Vec<Intent>, Problem> {
    let new: Vec<&String> = wanted.keep.iter().filter(|text| is_address(text)).collect();
    if wanted.kind == Kind::Failover && !new.is_empty() {
        return Err(Problem::invalid(
            "a failover only removes nodes; add nodes with kind rebalance",
        ));
    }
    let remove = |node| Intent::SetRole(node, TargetRole::Removed);
    let add = |address: &String| Intent::Add(address.clone(), MemberKind::Voter);
    Ok(ids(&wanted.eject)?.into_iter().map(remove).chain(new.into_iter().map(add)).collect())
}

/// Checks that each current member is in either `keep` or `eject`, so that no node is removed by
/// mistake.
fn check_names(present: &Membership, wanted: &Wanted) -> Result<(), Problem> {
    let (keep, eject) = (ids(&wanted.keep)?, ids(&wanted.eject)?);
    let known: BTreeSet<NodeId> = present.members().keys().copied().collect();
    if let Some(stranger) = keep.union(&eject).find(|node| !known.contains(node)) {
        return Err(Problem::invalid(format!(
            "{stranger} is not a member; name a new node by its client address, such as 10.0.0.4:5003"
        )));
    }
    if let Some(both) = keep.intersection(&eject).next() {
        return Err(Problem::invalid(format!("{both} is in keep and in eject")));
    }
    if let Some(unnamed) = known.iter().find(|node| !keep.contains(node) && !eject.contains(node)) {
        return Err(Problem::invalid(format!(
            "{unnamed} is a member: name it in keep or in eject"
        )));
    }
    Ok(())
}

/// Cancels a change, and waits until the cancellation is committed.
pub(super) async fn cancel(shared: &Arc<Shared>, id: &str) -> Result<Value, Problem> {
    let id = id.parse().map_err(|_| Problem::invalid(format!("{id:?} is not the id of a task")))?;
    let (id, mut admin) = (ChangeId::new(id), leader(shared)?);
    blocking(move || {
        let until = Instant::now() + PATIENCE;
        let mut sent: Result<(), AdminError> = Ok(());
        loop {
            let Some(task) = task(&*admin.members()?, id) else {
                return Err(Problem::new(StatusCode::NOT_FOUND, "there is no such task"));
            };
            // An earlier request may already have cancelled the change, even if its answer was
            // lost.
            if task["state"] == "cancelled" {
                return Ok(json!({"task": task}));
            }
            let is_late = Instant::now() >= until;
            if is_late || task["state"] != "running" {
                sent?;
            }
            if is_late {
                let text = "the change is not cancelled yet; send the same request again";
                return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, text));
            }
            // Repeat the request: a new leader may not have received it, and a leader that is
            // committing another membership change refuses it.
            sent = admin.execute(&AdminRequest::Cancel(id));
            thread::sleep(LOOK);
        }
    })
    .await
}

/// The latest changes, oldest first.
pub(super) async fn tasks(shared: &Arc<Shared>, query: &Query) -> Result<Value, Problem> {
    newer(query, || async {
        let members = super::leader::members(shared).await?;
        let recent = members.changes().recent.iter();
        let mut tasks: Vec<Value> = recent.filter_map(|change| task(&members, change.id)).collect();
        if let Some(waiting) = tasks.iter_mut().find(|task| task["stage"] == "catching_up") {
            let mut admin = leader(shared)?;
            waiting["unreachable"] =
                blocking(move || Ok(admin.unreachable_addresses())).await?.into();
        }
        let tasks = Value::from(tasks);
        let rev = format!("{:08x}", crc32c::crc32c(tasks.to_string().as_bytes()));
        Ok(json!({"rev": rev, "tasks": tasks}))
    })
    .await
}

/// The state of a change. `None` if the ensemble has no record of it.
fn task(members: &Membership, id: ChangeId) -> Option<Value> {
    let changes = members.changes();
    let outcome = changes.recent.iter().find(|change| change.id == id)?.outcome;
    let progress = changes.status.as_ref().filter(|status| status.id == id);
    let state = match outcome {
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
    let waiting =
        progress.map(|status| status.waiting_for.iter().map(NodeId::to_string).collect::<Vec<_>>());
    Some(json!({"id": id.get(), "state": state, "stage": stage, "waiting_for": waiting}))
}
