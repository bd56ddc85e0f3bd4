//! Executes a transaction in the JSON of `zabkeeper txn`.

use super::body::{self, BodyLimit, MAX_JSON_EXPANSION, MAX_METADATA_JSON_BYTES};
use super::request::KeyRequest;
use super::{conditions, errors};
use crate::admin_port::response::{HttpError, HttpResponse};
use crate::formats;
use crate::formats::json::txn_json;
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::header::{IF_MATCH, IF_NONE_MATCH};
use zabkeeper_client::Completion;
use zabkeeper_runtime_mio::text;
use zabkeeper_tree::api::{Command, Op, Path, Response, Step, Txn, TxnFailure};
use zabkeeper_tree::store::MAX_VALUE_BYTES;

/// Enough for the largest transaction that a node accepts, with its values in base64. A decoded
/// step takes several times the size of its JSON.
const TXN_LIMIT: BodyLimit =
    BodyLimit { subject: "a transaction", max_bytes: 2 * MAX_VALUE_BYTES, memory_factor: 12 };
/// The store fails a transaction whose result is larger.
const MAX_RESULT_BYTES: usize = 4 * MAX_VALUE_BYTES;

pub(super) async fn post_txn(
    request: &KeyRequest<'_>,
    body: &mut Incoming,
) -> Result<HttpResponse, HttpError> {
    request.params.allow_only(&[])?;
    conditions::reject(&request.head.headers, &IF_MATCH)?;
    conditions::reject(&request.head.headers, &IF_NONE_MATCH)?;
    let budget = &request.state.key_budget;
    let (bytes, _reservation) = request.read_body(body, TXN_LIMIT).await?;
    let parsed = budget.offload(bytes.len(), move || parse(&bytes)).await;
    let txn = parsed.ok_or_else(|| errors::unavailable("the node is stopping"))??;
    // Once the transaction is executed, a lack of memory must not prevent its response.
    let max_bytes = max_result_json_bytes(&txn.then).max(max_result_json_bytes(&txn.otherwise));
    let reservation = budget.responses.reserve(max_bytes).await?;
    let paths = |steps: &[Step]| steps.iter().map(|step| step.path().clone()).collect::<Vec<_>>();
    let (then_paths, else_paths) = (paths(&txn.then), paths(&txn.otherwise));
    let Completion { revision, response, .. } =
        request.connect().await?.execute(Op::Write(Command::Txn(txn))).await?;
    let Response::Txn(result) = response else { return Err(errors::failed_write(&response)) };
    let paths = if result.checks_passed { then_paths } else { else_paths };
    let error = result.steps.as_ref().err().map(|failure| step_error(&paths, failure));
    let status = error.as_ref().map_or(StatusCode::OK, |error| error.status);
    let render = move || {
        let mut fields = txn_json(revision, &result);
        if let Some(error) = error {
            fields["error"] = error.message.into();
            fields["code"] = error.code.into();
        }
        body::encode_json(&fields)
    };
    let bytes = budget.offload(max_bytes, render).await.ok_or_else(errors::unknown_outcome)?;
    let mut response = body::reserved_response("application/json", bytes, reservation);
    *response.status_mut() = status;
    conditions::set_revision(&mut response, revision);
    Ok(response)
}

fn parse(bytes: &[u8]) -> Result<Txn, HttpError> {
    let text =
        text::decode(bytes).map_err(|error| HttpError::invalid(format!("the steps: {error}")))?;
    if !formats::txn::is_json(&text) {
        return Err(HttpError::invalid(
            r#"send a JSON object, such as {"if": [["a", "absent"]], "then": [["set", "a", "1"]]}"#,
        ));
    }
    // An error of the JSON parser can quote a field of any length.
    formats::txn::parse(&text)
        .map_err(|reason| HttpError::invalid(formats::escape::shorten(&reason, 1 << 10)))
}

fn max_result_json_bytes(steps: &[Step]) -> usize {
    let content_bytes = |step: &Step| match step {
        Step::Get(path) => path.as_str().len() + MAX_VALUE_BYTES,
        Step::AddSequential { parent, prefix, .. } => parent.as_str().len() + prefix.len(),
        _ => 0,
    };
    let content_bytes = steps.iter().map(content_bytes).fold(0, usize::saturating_add);
    MAX_JSON_EXPANSION * content_bytes.min(MAX_RESULT_BYTES)
        + MAX_METADATA_JSON_BYTES * (steps.len() + 1)
}

fn step_error(paths: &[Path], failure: &TxnFailure) -> HttpError {
    let index = failure.index as usize;
    let path = paths.get(index).cloned().unwrap_or_else(Path::root);
    let mut error = errors::command_error(&path, failure.error);
    error.message = format!("nothing was done: step {}, {}", index + 1, error.message);
    // A 404 would say that the URL does not exist.
    if error.status == StatusCode::NOT_FOUND {
        error.status = StatusCode::CONFLICT;
    }
    error
}
