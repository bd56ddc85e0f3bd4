//! `POST /v1/undelete`: executes one [`Command::Undelete`], in the encoding of the log.

use super::access::Permit;
use super::api::run_blocking;
use super::keys::{BodyLimit, read_body, refusal, unknown_outcome};
use super::response::HttpError;
use super::state::AdminPortState;
use crate::handle::Handle;
use hyper::StatusCode;
use hyper::body::Incoming;
use serde_json::{Value, json};
use std::time::Duration;
use zabkeeper_core::types::Revision;
use zabkeeper_core::zab::Limits;
use zabkeeper_tree::api::{
    Command, MAX_LARGE_VALUE_BYTES, Op, Refusal, RequestResult, Response, TxnFailure,
    UNDELETE_FEATURE_LEVEL, UndeleteKey,
};

pub(super) const UNDELETE_PATH: &str = "/v1/undelete";
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const BODY_LIMIT: BodyLimit = BodyLimit {
    subject: "the command",
    max_bytes: MAX_LARGE_VALUE_BYTES + Limits::COMMAND_OVERHEAD,
    memory_factor: 4,
};

pub(super) async fn post_undelete(
    state: &AdminPortState,
    permit: &Permit<'_>,
    body: &mut Incoming,
) -> Result<Value, HttpError> {
    let Some(handle) = state.node.attached_node().map(|node| node.handle.clone()) else {
        let text = "the node is not a member of an ensemble yet";
        return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text));
    };
    let (bytes, reservation) = read_body(&state.key_budget.requests, body, BODY_LIMIT).await?;
    // The access mode may have changed while the body arrived.
    permit.confirm().await?;
    permit.confirm_with_leader().await?;
    let sender = format!("{} from {}", permit.sender_name(), permit.client().addr.ip());
    // The thread continues if the client disconnects, so it writes the audit line itself.
    run_blocking(move || {
        let _reservation = reservation;
        execute_audited(&handle, decode(&bytes)?, &sender)
    })
    .await
}

fn decode(bytes: &[u8]) -> Result<Vec<UndeleteKey>, HttpError> {
    let reason = match Command::decode(bytes) {
        Ok(Command::Undelete(keys)) => return Ok(keys),
        Ok(_) => "it is another command".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(HttpError::invalid(format!("the body must come from `zabkeeper undelete`: {reason}")))
}

fn execute_audited(
    handle: &Handle,
    keys: Vec<UndeleteKey>,
    sender: &str,
) -> Result<Value, HttpError> {
    let (Some(first), Some(last)) = (keys.first(), keys.last()) else {
        return Err(HttpError::invalid("the command has no keys"));
    };
    let [first, last] = [first, last].map(|key| key.path.to_string());
    let count = keys.len();
    let result = execute(handle, keys);
    let outcome = match &result {
        Ok((revision, skipped)) => {
            format!("{} of {count} keys at revision {}", count - skipped.len(), revision.get())
        }
        Err(error) => error.message.clone(),
    };
    log::info!("audit: undelete by {sender}, {first:?} to {last:?}: {outcome}");
    let (revision, skipped) = result?;
    let to_json = |key: &TxnFailure| json!({"index": key.index, "reason": key.error.to_string()});
    let skipped: Vec<Value> = skipped.iter().map(to_json).collect();
    Ok(json!({"revision": revision.get(), "skipped": skipped}))
}

fn execute(
    handle: &Handle,
    keys: Vec<UndeleteKey>,
) -> Result<(Revision, Vec<TxnFailure>), HttpError> {
    match handle.execute(Op::Write(Command::Undelete(keys)), WRITE_TIMEOUT) {
        RequestResult::Done { revision, response: Response::Undeleted(skipped) } => {
            Ok((revision, skipped))
        }
        RequestResult::Refused(Refusal::Unsupported) => {
            let level = UNDELETE_FEATURE_LEVEL.get();
            let text = format!("this needs feature level {level}; see `zabkeeper upgrade`");
            Err(HttpError::new(StatusCode::CONFLICT, text))
        }
        RequestResult::Refused(reason) => Err(refusal(reason)),
        RequestResult::Invalid(reason) => Err(HttpError::invalid(reason)),
        RequestResult::Done { .. } | RequestResult::Unknown => Err(unknown_outcome()),
    }
}
