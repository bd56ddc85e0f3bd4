//! Requests a membership change, waits for it, or cancels it.

use super::args::ChangeArgs;
use super::{preflight, show};
use crate::commands::admin::{POLL_INTERVAL, admin_client};
use crate::exit::{Failure, NOT_EXECUTED, OUTCOME_UNKNOWN, REFUSED};
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat};
use serde_json::json;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{ChangeId, NodeId};
use zabkeeper_core::zab::{
    AdminRequest, ChangeOutcome, ChangeRecord, ChangeRequest, ChangeStage, Membership, Status,
};
use zabkeeper_runtime_mio::admin_client::{AdminClient, AdminError, ChangeIntent, explain_refusal};
use zabkeeper_server::cluster_status;
use zabkeeper_server::takeover::{is_planned_change, is_planned_role_change, is_planner_active};

/// Interval at which the progress is reported to the user.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The state of a membership change.
enum ChangeState {
    /// The log contains no change with this id.
    NotFound,
    Running(ChangeStage, Vec<NodeId>),
    Done,
    Cancelled,
}

fn change_state(members: &Membership, id: ChangeId) -> ChangeState {
    let changes = members.changes();
    if let Some(status) = changes.status.as_ref().filter(|status| status.id == id) {
        return ChangeState::Running(status.stage, status.waiting_for.clone());
    }
    match changes.recent.iter().find(|change| change.id == id).map(|change| change.outcome) {
        None => ChangeState::NotFound,
        Some(ChangeOutcome::Running) => ChangeState::Running(ChangeStage::CatchingUp, Vec::new()),
        Some(ChangeOutcome::Applied(_)) => ChangeState::Done,
        Some(ChangeOutcome::Cancelled) => ChangeState::Cancelled,
    }
}

/// Requests a change, and waits until it is complete. `to_intents` gets the present members.
pub(super) fn apply_change(
    change: &ChangeArgs,
    to_intents: impl FnOnce(&Membership) -> Result<Vec<ChangeIntent>, Failure>,
) -> Result<(), Failure> {
    let connect = &change.connect;
    let mut admin = admin_client(connect)?;
    let mut leader = admin.leader()?;
    let intents = to_intents(&leader.membership)?;
    if !change.dry_run {
        preflight::confirm_replacement(&leader, &intents)?;
    }
    let id = ChangeId::new(change.change_id.unwrap_or_else(|| rand::random::<u64>() >> 16));
    // Nodes that run from zoo.cfg may make this change by themselves, or be busy with another.
    let started_at = Instant::now();
    loop {
        let refusal = match request_change(&mut admin, change, id, &leader, &intents) {
            Err(failure) if failure.code == REFUSED && !change.dry_run => failure,
            result => return result,
        };
        let version = leader.membership.version();
        let Ok(current) = admin.leader() else { return Err(refusal) };
        let members = &current.membership;
        let has_planned = members.version() != version
            && members.changes().recent.last().is_some_and(|last| is_planned_change(last.id));
        let is_same = |change: &&ChangeRecord| {
            may_fulfil(change, &intents) && admin.check_retry(members, change.id, &intents).is_ok()
        };
        if let Some(same) = members.changes().recent.iter().rfind(is_same) {
            output::print_stderr(format_args!(
                "zabkeeper: the nodes have made this change by themselves"
            ));
            let id = show::incomplete_change(members).filter(|id| is_planned_change(*id));
            return wait_for_change(&mut admin, connect, id.unwrap_or(same.id), None);
        }
        if !has_planned && !is_planner_active(members) || started_at.elapsed() >= connect.timeout {
            return Err(refusal);
        }
        thread::sleep(POLL_INTERVAL);
        leader = admin.leader()?;
    }
}

/// True if the nodes have begun `change` by themselves, and it is of the same kind as `intents`.
fn may_fulfil(change: &ChangeRecord, intents: &[ChangeIntent]) -> bool {
    let is_same_kind = |intent: &ChangeIntent| match intent {
        ChangeIntent::SetRole(..) => is_planned_role_change(change.id),
        ChangeIntent::Add(..) | ChangeIntent::Replace(..) => is_planned_change(change.id),
        _ => false,
    };
    change.outcome != ChangeOutcome::Cancelled && intents.iter().all(is_same_kind)
}

fn request_change(
    admin: &mut AdminClient,
    change: &ChangeArgs,
    id: ChangeId,
    leader: &Status,
    intents: &[ChangeIntent],
) -> Result<(), Failure> {
    let (connect, membership) = (&change.connect, &leader.membership);
    if !matches!(change_state(membership, id), ChangeState::NotFound) {
        // Do not plan the steps again, because the change may already have taken effect.
        admin.check_retry(membership, id, intents)?;
        return wait_for_change(admin, connect, id, None);
    }
    let steps = preflight::plan_change(admin, connect, membership, intents)?;
    let request = ChangeRequest { id, base: membership.version(), steps: steps.clone() };
    let refusal =
        |reason: String| Failure::new(REFUSED, explain_refusal(reason, membership, &steps));
    if change.dry_run {
        let next = membership.begin_change(membership.version(), &request);
        let next = next.map_err(|error| refusal(error.to_string()))?;
        // While another change is running, only addresses can be changed, and `next` already
        // contains the new ones. Do not call `finish_change`: it would apply the roles of the
        // running change.
        let next = match membership.changes().running() {
            Some(_) => next,
            None => next.finish_change(membership.version()),
        };
        let mut out = io::stdout().lock();
        return Ok(show::print_change_preview(leader, &next, change.output(), &mut out)?);
    }
    let request = AdminRequest::Change(request);
    admin.execute(&request).map_err(|error| match error {
        AdminError::Refused(reason) => refusal(reason),
        AdminError::Unknown(_) => unknown_state_error(id, &error),
        error => error.into(),
    })?;
    if connect.output == OutputFormat::Text {
        output::print_stderr(format_args!("zabkeeper: change {} has begun", id.get()));
    }
    let result = wait_for_change(admin, connect, id, Some(&request));
    if result.is_ok()
        && let Some(advice) = show::follow_up_advice(leader, &steps)
    {
        output::print_stderr(format_args!("zabkeeper: {advice}"));
    }
    result
}

/// Waits until a change is complete. Sends `request` again if it was lost because the leader
/// failed.
fn wait_for_change(
    admin: &mut AdminClient,
    connect: &ConnectOptions,
    id: ChangeId,
    request: Option<&AdminRequest>,
) -> Result<(), Failure> {
    let started_at = Instant::now();
    let mut last_report_at = started_at;
    loop {
        let members = admin.members().map_err(|error| unknown_state_error(id, &error))?;
        let state = change_state(&members, id);
        match &state {
            ChangeState::Done => {
                return print_change_state(admin, connect.output, id, &state, &members);
            }
            ChangeState::Cancelled => {
                if connect.output == OutputFormat::Json {
                    print_change_state(admin, connect.output, id, &state, &members)?;
                }
                let text = format_args!("change {} was cancelled", id.get());
                return Err(Failure::new(REFUSED, text));
            }
            ChangeState::NotFound => match request {
                // The leader has failed, and the log of the new leader does not contain the change.
                // So request it again. If this fails, the result is unknown, because the log of the
                // failed leader may still contain the change.
                Some(request) => match admin.execute(request) {
                    Err(
                        error @ (AdminError::NoLeader(_)
                        | AdminError::Unreachable(_)
                        | AdminError::Unknown(_)),
                    ) => {
                        return Err(unknown_state_error(id, &error));
                    }
                    sent => sent?,
                },
                None => {
                    let text = "was lost when the leader failed: repeat the command";
                    return Err(Failure::new(
                        NOT_EXECUTED,
                        format_args!("change {} {text}", id.get()),
                    ));
                }
            },
            ChangeState::Running(..) if last_report_at.elapsed() >= PROGRESS_INTERVAL => {
                last_report_at = Instant::now();
                let text = describe_change(admin, &state, &members);
                output::print_stderr(format_args!("zabkeeper: {text}"));
            }
            ChangeState::Running(..) => {}
        }
        if started_at.elapsed() >= connect.timeout {
            let text = describe_change(admin, &state, &members);
            let id = id.get();
            let text = format!(
                "change {id} is not complete yet ({text}), and continues: see `zabkeeper member \
                 change-status {id}`, or cancel it with `zabkeeper member cancel-change {id}`"
            );
            return Err(Failure::new(OUTCOME_UNKNOWN, text));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

pub(super) fn show_change_status(connect: &ConnectOptions, id: Option<u64>) -> Result<(), Failure> {
    let mut admin = admin_client(connect)?;
    let members = admin.members()?;
    let id = resolve_change_id(id, &members)?;
    match change_state(&members, id) {
        ChangeState::NotFound => {
            Err(Failure::new(REFUSED, format_args!("the ensemble knows no change {}", id.get())))
        }
        state => print_change_state(&mut admin, connect.output, id, &state, &members),
    }
}

/// Cancels a change, and waits until the cancellation is committed. Repeats the request, because a
/// new leader may not have received it.
pub(super) fn cancel_change(connect: &ConnectOptions, id: Option<u64>) -> Result<(), Failure> {
    let mut admin = admin_client(connect)?;
    let id = resolve_change_id(id, &*admin.members()?)?;
    let deadline = Instant::now() + connect.timeout;
    let mut was_sent = false;
    loop {
        let result = admin.execute(&AdminRequest::Cancel(id));
        was_sent |= !matches!(result, Err(AdminError::NoLeader(_) | AdminError::Unreachable(_)));
        if !was_sent {
            return result.map_err(Failure::from);
        }
        let members = admin.members().map_err(|error| {
            let id = id.get();
            let text = "see `zabkeeper member change-status";
            let text = format!("change {id} may have been cancelled ({error}): {text} {id}`");
            Failure::new(OUTCOME_UNKNOWN, text)
        })?;
        let state = change_state(&members, id);
        match state {
            ChangeState::Cancelled => {
                return print_change_state(&mut admin, connect.output, id, &state, &members);
            }
            ChangeState::Done => {
                let text = format_args!("change {} is complete, and was not cancelled", id.get());
                return Err(Failure::new(REFUSED, text));
            }
            ChangeState::NotFound | ChangeState::Running(ChangeStage::CatchingUp, _) => result?,
            // The change or its cancellation is already being committed. Wait for the result.
            ChangeState::Running(..) => {}
        }
        if Instant::now() >= deadline {
            let text = format_args!("change {} is not cancelled yet; try again", id.get());
            return Err(Failure::new(OUTCOME_UNKNOWN, text));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// The id that the user has given, or else the id of the running change.
fn resolve_change_id(id: Option<u64>, members: &Membership) -> Result<ChangeId, Failure> {
    let running = show::incomplete_change(members);
    let id = id.map(ChangeId::new).or(running);
    id.ok_or_else(|| Failure::new(REFUSED, "no change is running"))
}

/// The state of a change in words. If the change waits, names the addresses that were not reached.
fn describe_change(admin: &mut AdminClient, state: &ChangeState, members: &Membership) -> String {
    match state {
        ChangeState::NotFound => "it has not begun".to_owned(),
        ChangeState::Done => "complete".to_owned(),
        ChangeState::Cancelled => "cancelled".to_owned(),
        ChangeState::Running(stage, waiting) => {
            let text = show::describe_stage(*stage, waiting, members);
            match admin.unreachable_addresses() {
                Some(addresses) => format!("{text}: {addresses}"),
                None => text,
            }
        }
    }
}

fn print_change_state(
    admin: &mut AdminClient,
    output: OutputFormat,
    id: ChangeId,
    state: &ChangeState,
    members: &Membership,
) -> Result<(), Failure> {
    let id = id.get();
    let state_name = match state {
        ChangeState::NotFound => "missing",
        ChangeState::Running(..) => "running",
        ChangeState::Done => "done",
        ChangeState::Cancelled => "cancelled",
    };
    let mut out = io::stdout().lock();
    match output {
        OutputFormat::Text => {
            writeln!(out, "change {id}: {}", describe_change(admin, state, members))?
        }
        OutputFormat::Json => {
            let members = cluster_status::members_json(members);
            output::print_json(
                &mut out,
                json!({"change": id, "state": state_name, "members": members}),
            )?;
        }
    }
    Ok(())
}

/// The error for a change that was requested, but whose state is unknown.
fn unknown_state_error(id: ChangeId, error: &AdminError) -> Failure {
    let id = id.get();
    let text = format_args!(
        "the state of change {id} is unknown ({error}): see `zabkeeper member change-status {id}`, \
         or repeat the command with --change-id {id}"
    );
    Failure::new(OUTCOME_UNKNOWN, text)
}
