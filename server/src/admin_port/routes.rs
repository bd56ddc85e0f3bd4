//! The paths of the admin port.

use super::access::{HttpClient, Operation, Permit};
use super::api::{self, QueryParams};
use super::client_timer::wait_for_client;
use super::node::NodeState;
use super::response::{self, HttpError, HttpResponse};
use super::state::AdminPortState;
use super::undelete::{UNDELETE_PATH, post_undelete};
use super::{changes, console, download, health, keys, safe_to_stop, top};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::{Body, Incoming};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_runtime_mio::parts::{render_metrics, render_starting};

const MAX_BODY_BYTES: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const OPENAPI_JSON: &str = include_str!("openapi.json");
pub(super) const BACKUP_PATH: &str = "/v1/backup";
pub(super) const TOP_PATH: &str = "/v1/top";
/// The paths for monitoring. They wait for no other node.
pub(super) const PROBE_PATHS: [&str; 4] = ["/livez", "/readyz", "/metrics", "/v1/health"];
/// All paths. The error message for an unknown path lists them.
const KNOWN_PATHS: [&str; 18] = [
    "/",
    "/metrics",
    "/livez",
    "/readyz",
    "/v1/openapi.json",
    "/v1/status",
    "/v1/health",
    "/v1/history",
    "/v1/topology",
    "/v1/tasks",
    "/v1/changes",
    "/v1/safe-to-stop",
    BACKUP_PATH,
    UNDELETE_PATH,
    TOP_PATH,
    "/v1/kv/KEY",
    "/v1/txn",
    "/v1/sessions",
];

/// Checks the sender of a request. Every request passes this check before it is routed.
pub(super) async fn authorize<'a>(
    state: &'a AdminPortState,
    client: &'a HttpClient,
    parts: &'a Parts,
) -> Result<Permit<'a>, HttpError> {
    state.access.authorize(&state.node, client, parts, operation_of(state, parts)).await
}

/// A request with the wrong method or path counts as a read, since it only gets an error.
fn operation_of(state: &AdminPortState, parts: &Parts) -> Operation {
    match (&parts.method, parts.uri.path()) {
        (_, "/") => Operation::Page,
        (_, "/livez" | "/readyz") => Operation::Probe,
        (&Method::GET | &Method::HEAD, BACKUP_PATH) => Operation::Backup,
        (&Method::GET | &Method::HEAD, TOP_PATH) => Operation::Top,
        (&Method::GET | &Method::HEAD, "/v1/status") => Operation::Status,
        (&Method::GET | &Method::HEAD, "/v1/safe-to-stop") => Operation::Diagnose,
        (&Method::POST, UNDELETE_PATH) => Operation::Undelete,
        (&Method::POST, "/v1/changes") => Operation::Change,
        (&Method::DELETE, path) if path.starts_with("/v1/tasks/") => Operation::Change,
        (_, path) if state.has_key_api && keys::is_key_path(path) => Operation::Keys,
        (&Method::GET | &Method::HEAD, path) if keys::is_key_path(path) => Operation::BrowseKeys,
        _ => Operation::Read,
    }
}

pub(super) async fn route_request(
    state: &Arc<AdminPortState>,
    permit: &Permit<'_>,
    parts: &Parts,
    body: &mut Incoming,
) -> HttpResponse {
    let path = parts.uri.path();
    if keys::is_key_path(path) {
        return keys::route_request(state, permit, parts, body).await;
    }
    let query = parts.uri.query().unwrap_or_default().as_bytes();
    let query: QueryParams = form_urlencoded::parse(query).into_owned().collect();
    let task_id = path.strip_prefix("/v1/tasks/");
    if path == "/v1/changes" || task_id.is_some() {
        return route_change(state, permit, parts, task_id, body).await;
    }
    if path == UNDELETE_PATH {
        return match parts.method {
            Method::POST => response::json(post_undelete(state, permit, body).await),
            _ => response::method_not_allowed("POST"),
        };
    }
    let is_read = match parts.method {
        Method::GET | Method::HEAD => true,
        // HAProxy uses this method for health checks by default.
        Method::OPTIONS => PROBE_PATHS.contains(&path),
        _ => false,
    };
    if !is_read && KNOWN_PATHS.contains(&path) {
        return response::method_not_allowed("GET");
    }
    let node = &state.node;
    match path {
        "/" => console::get_page(),
        "/metrics" => match node.attached_node() {
            Some(running) => {
                let node_state = node.uncached_state().await;
                let observation = match &node_state {
                    NodeState::Running(observation) => Some(&**observation),
                    _ => None,
                };
                let metrics = running.handle.metrics();
                response::metrics(render_metrics(observation, &metrics))
            }
            None => response::metrics(render_starting()),
        },
        "/livez" => health_response(&health::check_liveness(&node.current_state().await), permit),
        "/readyz" => health_response(&health::check_readiness(&node.current_state().await), permit),
        "/v1/openapi.json" => response::static_json(OPENAPI_JSON),
        BACKUP_PATH => download::get_backup(state, permit).await,
        "/v1/status" => response::json(api::get_status(state, permit).await),
        "/v1/health" => response::json(Ok(api::get_health(&node.current_state().await))),
        "/v1/history" => response::json(api::get_history(state, permit).await),
        TOP_PATH => {
            let result = top::get_top(state, permit, &query).await;
            result.unwrap_or_else(|error| response::json(Err(error)))
        }
        "/v1/topology" => response::json(api::get_topology(state, &query).await),
        "/v1/tasks" => response::json(changes::get_tasks(state, permit, &query).await),
        "/v1/safe-to-stop" => response::json(safe_to_stop::get_safe_to_stop(state, &query).await),
        _ => {
            let text = format!("no such path; there are {}", KNOWN_PATHS.join(", "));
            response::json(Err(HttpError::new(StatusCode::NOT_FOUND, text)))
        }
    }
}

/// Cancels the change `task_id`, or begins a change if there is no id.
async fn route_change(
    state: &Arc<AdminPortState>,
    permit: &Permit<'_>,
    parts: &Parts,
    task_id: Option<&str>,
    body: &mut Incoming,
) -> HttpResponse {
    let (allowed, allowed_name) =
        if task_id.is_some() { (Method::DELETE, "DELETE") } else { (Method::POST, "POST") };
    if parts.method != allowed {
        return response::method_not_allowed(allowed_name);
    }
    response::json(execute_change(state, permit, task_id, body).await)
}

async fn execute_change(
    state: &Arc<AdminPortState>,
    permit: &Permit<'_>,
    task_id: Option<&str>,
    body: &mut Incoming,
) -> Result<Value, HttpError> {
    if let Some(id) = task_id {
        permit.confirm_with_leader().await?;
        return changes::cancel_change(state, id).await.inspect(|_| audit_change(permit));
    }
    let body = read_body(body).await?;
    permit.confirm_with_leader().await?;
    changes::begin_change(state, &body).await.inspect(|_| audit_change(permit))
}

/// The leader's line names only the node that has passed the request on.
fn audit_change(permit: &Permit<'_>) {
    let (name, addr) = (permit.sender_name(), permit.client().addr.ip());
    log::info!("audit: {name} from {addr} has changed the members through the admin port");
}

fn health_response(health: &health::HealthCheck, permit: &Permit<'_>) -> HttpResponse {
    let status = if health.passed { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let text = match health.passed {
        _ if permit.allows(Operation::Read) => health.to_text(),
        true => "ok\n".to_owned(),
        false => "failed\n".to_owned(),
    };
    response::plain_text(status, text)
}

async fn read_body(body: &mut Incoming) -> Result<Vec<u8>, HttpError> {
    let too_large = || {
        let text = format!("the body of a request may have at most {MAX_BODY_BYTES} bytes");
        HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, text)
    };
    // Check the declared length first: reading would invite the client to send the body.
    if body.size_hint().lower() > MAX_BODY_BYTES as u64 {
        return Err(too_large());
    }
    match wait_for_client(BODY_TIMEOUT, Limited::new(body, MAX_BODY_BYTES).collect()).await {
        Some(Ok(body)) => Ok(body.to_bytes().to_vec()),
        Some(Err(error)) if error.is::<LengthLimitError>() => Err(too_large()),
        Some(Err(error)) => Err(HttpError::invalid(format!("cannot read the request: {error}"))),
        None => Err(HttpError::new(StatusCode::REQUEST_TIMEOUT, "the request is incomplete")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the rules of OpenAPI 3.0 and of code generators that are easy to break.
    fn check_schemas(value: &Value) {
        let Some(fields) = value.as_object() else {
            return value.as_array().into_iter().flatten().for_each(check_schemas);
        };
        assert!(value["type"] != "integer" || value["format"] == "int64", "{value}");
        assert!(value["required"].as_array().is_none_or(|names| !names.is_empty()), "{value}");
        assert!(!fields.contains_key("$ref") || fields.len() == 1, "{value}");
        fields.values().for_each(check_schemas);
    }

    #[test]
    fn openapi_description_follows_code_generator_rules() {
        let description: Value = serde_json::from_str(OPENAPI_JSON).unwrap();
        check_schemas(&description);
        assert_eq!(description["components"]["securitySchemes"]["token"]["scheme"], "bearer");
        for path in description["paths"].as_object().unwrap().values() {
            // A path's other fields, its description and parameters, are not objects.
            for operation in path.as_object().unwrap().values().filter(|it| it.is_object()) {
                assert!(operation["operationId"].is_string(), "{operation}");
                let needs_token = operation["responses"]["401"].is_object();
                assert_eq!(operation["security"].is_array(), needs_token, "{operation}");
            }
        }
    }
}
