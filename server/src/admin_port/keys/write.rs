//! Sets and deletes a key.

use super::body::BodyLimit;
use super::read::read_key;
use super::request::KeyRequest;
use super::service::{RETRY_PERIOD, ServiceConnection};
use super::{conditions, errors};
use crate::admin_port::response::{self, HttpError, HttpResponse};
use crate::formats::duration::parse_lifetime;
use crate::formats::json::write_json;
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::header::{CONTENT_ENCODING, CONTENT_RANGE, IF_NONE_MATCH};
use std::time::Instant;
use zabkeeper_client::parts::{
    expect_unchanged, has_removed_acl, lacks_acl_checks, needs_new_key, ttl_steps, would_remove_acl,
};
use zabkeeper_client::{Completion, Written};
use zabkeeper_core::types::Payload;
use zabkeeper_tree::api::{
    Check, Command, CommandError, ExpectedState, Op, ParentPolicy, Path, Refusal, Response, Step,
    StepResult, Txn,
};
use zabkeeper_tree::store::MAX_VALUE_BYTES;

/// The node applies `Limits.ValueBytes`, which may be lower.
const VALUE_LIMIT: BodyLimit =
    BodyLimit { subject: "a value", max_bytes: MAX_VALUE_BYTES, memory_factor: 3 };

pub(super) async fn put_key(
    request: &KeyRequest<'_>,
    path: Path,
    body: &mut Incoming,
) -> Result<HttpResponse, HttpError> {
    request.params.allow_only(&["ttl"])?;
    let ttl_millis = request.params.text("ttl").map(parse_ttl_millis).transpose()?;
    let headers = &request.head.headers;
    let expected = conditions::put_condition(headers)?;
    // Such a body is not the value that the client means.
    conditions::reject(headers, &CONTENT_RANGE)?;
    conditions::reject(headers, &CONTENT_ENCODING)?;
    let (value, _reservation) = request.read_body(body, VALUE_LIMIT).await?;
    let value = Payload::from(value);
    let connection = &mut request.connect().await?;
    let expected = choose_condition(connection, &path, expected).await?;
    let written = match (ttl_millis, expected) {
        (Some(ttl_millis), expected) => {
            set_with_ttl(connection, &path, expected, &value, ttl_millis).await?
        }
        (None, Some(expected)) => {
            let set = Step::Set { path: path.clone(), value, parents: ParentPolicy::Make };
            let written = write_if(connection, &path, expected, vec![set]).await?;
            written.ok_or_else(|| errors::precondition_failed(&path))?
        }
        (None, None) => {
            write(connection, &path, Command::Set { path: path.clone(), value }).await?
        }
    };
    let mut response = write_response(&path, &written);
    if written.stat.created == written.revision {
        *response.status_mut() = StatusCode::CREATED;
    }
    conditions::set_etag(&mut response, &written.stat);
    Ok(response)
}

/// A subtree that is too large for one write is refused, because an error after some of its parts
/// would have changed something.
pub(super) async fn delete_key(
    request: &KeyRequest<'_>,
    path: Path,
) -> Result<HttpResponse, HttpError> {
    request.params.allow_only(&["recursive"])?;
    let recursive = request.params.flag("recursive");
    conditions::reject(&request.head.headers, &IF_NONE_MATCH)?;
    let expected = conditions::if_match(&request.head.headers)?;
    let connection = &mut request.connect().await?;
    let written = if let Some(states) = expected {
        delete_if(connection, &path, states, recursive).await
    } else {
        write(connection, &path, Command::Delete { path: path.clone(), recursive }).await
    };
    let written = written.map_err(|error| explain_children(error, "delete it with ?recursive"))?;
    Ok(write_response(&path, &written))
}

/// A missing key is reported as without a condition (RFC 9110, section 13.2.1).
async fn delete_if(
    connection: &mut ServiceConnection,
    path: &Path,
    states: Vec<ExpectedState>,
    recursive: bool,
) -> Result<Written, HttpError> {
    let delete = Step::Delete { path: path.clone(), recursive };
    if let Some(expected) = choose_state(connection, path, states).await?
        && let Some(written) = write_if(connection, path, expected, vec![delete]).await?
    {
        return Ok(written);
    }
    match read_key(connection, path).await {
        Ok(read) if read.answer.is_none() => Err(errors::key_not_found(path)),
        _ => Err(errors::precondition_failed(path)),
    }
}

async fn choose_condition(
    connection: &mut ServiceConnection,
    path: &Path,
    states: Option<Vec<ExpectedState>>,
) -> Result<Option<ExpectedState>, HttpError> {
    let Some(states) = states else { return Ok(None) };
    let state = choose_state(connection, path, states).await?;
    state.ok_or_else(|| errors::precondition_failed(path)).map(Some)
}

/// A transaction can test only one of several states, so this finds the one that the key has now.
async fn choose_state(
    connection: &mut ServiceConnection,
    path: &Path,
    mut states: Vec<ExpectedState>,
) -> Result<Option<ExpectedState>, HttpError> {
    if states.len() != 1 {
        let stat = read_key(connection, path).await?.answer.map(|entry| entry.stat);
        states.retain(|state| conditions::is_met(state, stat.as_ref()));
    }
    Ok(states.pop())
}

fn parse_ttl_millis(text: &str) -> Result<u64, HttpError> {
    let ttl =
        parse_lifetime(text).map_err(|reason| HttpError::invalid(format!("ttl: {reason}")))?;
    Ok(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX))
}

fn write_response(path: &Path, written: &Written) -> HttpResponse {
    let mut response = response::json(Ok(write_json(path, written.revision, &written.stat)));
    conditions::set_revision(&mut response, written.revision);
    response
}

fn explain_children(mut error: HttpError, remedy: &str) -> HttpError {
    if error.code == errors::HAS_CHILDREN_CODE {
        error.message = format!("{}; {remedy}", error.message);
    }
    error
}

async fn write(
    connection: &mut ServiceConnection,
    path: &Path,
    command: Command,
) -> Result<Written, HttpError> {
    let Completion { revision, response, .. } = connection.execute(Op::Write(command)).await?;
    match response {
        Response::Written(Ok(stat)) => Ok(Written { revision, stat }),
        Response::Written(Err(error)) => Err(errors::command_error(path, error)),
        other => Err(errors::failed_write(&other)),
    }
}

/// Executes `steps` if the key is as expected. Otherwise, changes nothing and returns `None`.
async fn write_if(
    connection: &mut ServiceConnection,
    path: &Path,
    expected: ExpectedState,
    steps: Vec<Step>,
) -> Result<Option<Written>, HttpError> {
    let checks = vec![Check { path: path.clone(), expected }];
    let txn = Command::Txn(Txn { checks, then: steps, otherwise: Vec::new() });
    let Completion { revision, response, .. } = connection.execute(Op::Write(txn)).await?;
    let Response::Txn(result) = response else { return Err(errors::failed_write(&response)) };
    let steps = result.steps.map_err(|failure| match failure.error {
        // The only check among the steps is that of `ttl_steps`.
        CommandError::CheckFailed => errors::has_acl(path),
        error => errors::command_error(path, error),
    })?;
    match steps.last() {
        _ if !result.checks_passed => Ok(None),
        _ if has_removed_acl(&steps) => Err(errors::acl_removed(path)),
        Some(StepResult::Written(stat)) => Ok(Some(Written { revision, stat: *stat })),
        _ => Err(errors::unknown_outcome()),
    }
}

/// A transaction cannot test the time to live. So this reads the key, and writes only if it has not
/// changed since. Only an attempt that has certainly changed nothing is repeated.
async fn set_with_ttl(
    connection: &mut ServiceConnection,
    path: &Path,
    expected: Option<ExpectedState>,
    value: &Payload,
    ttl_millis: u64,
) -> Result<Written, HttpError> {
    let started_at = Instant::now();
    loop {
        let current = read_key(connection, path).await?.answer;
        let stat = current.as_ref().map(|entry| &entry.stat);
        if expected.as_ref().is_some_and(|it| !conditions::is_met(it, stat)) {
            return Err(errors::precondition_failed(path));
        }
        if would_remove_acl(current.as_ref(), ttl_millis) {
            return Err(errors::has_acl(path));
        }
        let unchanged = expect_unchanged(current.as_ref());
        let checks_acl = needs_new_key(current.as_ref(), ttl_millis)
            && !lacks_acl_checks(&connection.execute(Op::Status).await?.response);
        let steps =
            ttl_steps(path.clone(), current.as_ref(), value.clone(), ttl_millis, checks_acl);
        let remedy = "its time to live cannot change, so leave out ttl";
        let written = write_if(connection, path, unchanged, steps).await;
        if let Some(written) = written.map_err(|error| explain_children(error, remedy))? {
            return Ok(written);
        }
        if started_at.elapsed() >= RETRY_PERIOD {
            return Err(errors::refusal(Refusal::Busy));
        }
    }
}
