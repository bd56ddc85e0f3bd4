//! The paths of the admin port.

use super::node::Seen;
use super::reply::{self, Problem, Reply};
use super::{Shared, api, changes, health, prometheus, safe_to_stop, save};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::{Body, Incoming};
use hyper::{Method, Request, StatusCode};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const MAX_BODY_BYTES: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const API_DESCRIPTION: &str = include_str!("openapi.json");
pub(super) const BACKUP_PATH: &str = "/v1/backup";
/// The paths for monitoring. They wait for no other node.
pub(super) const PROBE_PATHS: [&str; 4] = ["/livez", "/readyz", "/metrics", "/v1/health"];
/// All paths. The error message for an unknown path lists them.
const PATHS: &str = "/, /metrics, /livez, /readyz, /v1/openapi.json, /v1/status, /v1/health, \
                     /v1/history, /v1/topology, /v1/tasks, /v1/changes, /v1/safe-to-stop, /v1/backup";

/// The query parameters in the URL of a request.
pub(super) type Query = BTreeMap<String, String>;

pub(super) async fn answer(
    shared: &Arc<Shared>,
    from: SocketAddr,
    request: Request<Incoming>,
) -> Reply {
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    let query = parts.uri.query().unwrap_or_default().as_bytes();
    let query: Query = form_urlencoded::parse(query).into_owned().collect();
    let task = path.strip_prefix("/v1/tasks/");
    if path == "/v1/changes" || task.is_some() {
        let (allowed, name) =
            if task.is_some() { (Method::DELETE, "DELETE") } else { (Method::POST, "POST") };
        if parts.method != allowed {
            return reply::wrong_method(name);
        }
        if let Err(problem) = shared.access.require_token(&parts).await {
            return reply::json(Err(problem));
        }
        return reply::json(match task {
            Some(id) => changes::cancel(shared, id).await,
            None => match read(body).await {
                Ok(body) => changes::begin(shared, &body).await,
                Err(problem) => Err(problem),
            },
        });
    }
    let is_read = match parts.method {
        Method::GET | Method::HEAD => true,
        // HAProxy uses this method for health checks by default.
        Method::OPTIONS => PROBE_PATHS.contains(&path),
        _ => false,
    };
    if !is_read && PATHS.split(", ").any(|known| known == path) {
        return reply::wrong_method("GET");
    }
    let node = &shared.node;
    match path {
        "/" => reply::page(include_str!("page.html")),
        "/metrics" => match node.running() {
            Some(running) => {
                let seen = node.look().await;
                reply::metrics(prometheus::text(&seen, &running.handle.metrics()))
            }
            None => reply::metrics(prometheus::starting()),
        },
        "/livez" => checked(&health::live(&node.look().await)),
        "/readyz" => checked(&health::ready(&node.look().await)),
        "/v1/openapi.json" => reply::json_text(API_DESCRIPTION),
        BACKUP_PATH => match shared.access.require_token_or_local(from, &parts).await {
            Ok(()) => save::backup(shared).await,
            Err(problem) => reply::json(Err(problem)),
        },
        "/v1/status" => reply::json(api::status(shared).await),
        "/v1/health" => reply::json(Ok(api::health(&node.look().await))),
        "/v1/history" => reply::json(api::history(shared).await),
        "/v1/topology" => reply::json(api::topology(shared, &query).await),
        "/v1/tasks" => reply::json(changes::tasks(shared, &query).await),
        "/v1/safe-to-stop" => reply::json(safe_to_stop::check(shared, &query).await),
        _ => {
            let text = format!("no such path; there are {PATHS}");
            reply::json(Err(Problem::new(StatusCode::NOT_FOUND, text)))
        }
    }
}

fn checked(health: &health::Health) -> Reply {
    let status = if health.passed { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    reply::text(status, health.text())
}

/// The status of the node, or the reason why it does not answer.
pub(super) fn present(seen: &Seen) -> Result<&zabkeeper_core::zab::Status, Problem> {
    match seen {
        Seen::Running(observation) => Ok(&observation.status),
        _ => {
            let text = health::ready(seen).reasons.join("; ");
            Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, text))
        }
    }
}

async fn read(body: Incoming) -> Result<Vec<u8>, Problem> {
    let too_large = || {
        let text = format!("the body of a request may have at most {MAX_BODY_BYTES} bytes");
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, text)
    };
    // Check the declared length first: reading would invite the client to send the body.
    if body.size_hint().lower() > MAX_BODY_BYTES as u64 {
        return Err(too_large());
    }
    match timeout(BODY_TIMEOUT, Limited::new(body, MAX_BODY_BYTES).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes().to_vec()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large()),
        Ok(Err(error)) => Err(Problem::invalid(format!("cannot read the request: {error}"))),
        Err(_) => Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "the request is incomplete")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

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
    fn the_api_description_suits_code_generators() {
        let description: Value = serde_json::from_str(API_DESCRIPTION).unwrap();
        check_schemas(&description);
        assert_eq!(description["components"]["securitySchemes"]["token"]["scheme"], "bearer");
        for operations in description["paths"].as_object().unwrap().values() {
            for operation in operations.as_object().unwrap().values() {
                assert!(operation["operationId"].is_string(), "{operation}");
                let needs_token = operation["responses"]["401"].is_object();
                assert_eq!(operation["security"].is_array(), needs_token, "{operation}");
            }
        }
    }
}
