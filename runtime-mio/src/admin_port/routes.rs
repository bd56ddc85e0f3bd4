//! The paths of the admin port.

use super::node::Seen;
use super::reply::{self, Problem, Reply};
use super::{Shared, api, changes, health, prometheus, safe_to_stop, save};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HOST};
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};
use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum size of a request's body in bytes.
const BODY: usize = 64 << 10;
/// Time limit for a request's body.
const BODY_TIME: Duration = Duration::from_secs(10);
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
        if let Err(problem) = authorize(shared, &parts) {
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
    let is_read = matches!(parts.method, Method::GET | Method::HEAD);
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
        "/v1/openapi.json" => reply::json(
            serde_json::from_str(include_str!("openapi.json"))
                .map_err(|error| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, error)),
        ),
        "/v1/backup" => {
            // If no token is configured, only clients on this machine get a backup.
            let is_open = shared.token_file.is_none() && is_local(from, &parts);
            match if is_open { Ok(()) } else { authorize(shared, &parts) } {
                Ok(()) => save::backup(shared).await,
                Err(problem) => reply::json(Err(problem)),
            }
        }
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
    match timeout(BODY_TIME, Limited::new(body, BODY).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes().to_vec()),
        Ok(Err(error)) => Err(Problem::invalid(format!("cannot read the request: {error}"))),
        Err(_) => Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "the request is incomplete")),
    }
}

/// Checks the token of a request. The token file is read each time, so that the token can be
/// replaced while the node runs.
fn authorize(shared: &Shared, parts: &Parts) -> Result<(), Problem> {
    let Some(file) = &shared.token_file else {
        let text = "set AdminTokenFile in the configuration of this node to allow this request";
        return Err(Problem::new(StatusCode::FORBIDDEN, text));
    };
    let token = fs::read_to_string(file).map_err(|error| {
        log::error!("cannot read the token of the admin port: {}: {error}", file.display());
        Problem::new(StatusCode::FORBIDDEN, "the node cannot read its AdminTokenFile; see its log")
    })?;
    if token.trim().lines().count() != 1 {
        log::error!("the token of the admin port must be a single line: {}", file.display());
        let text = "the AdminTokenFile of this node must contain a single line";
        return Err(Problem::new(StatusCode::FORBIDDEN, text));
    }
    let given = parts.headers.get(AUTHORIZATION).map(|value| value.as_bytes());
    let given = given.and_then(|value| value.strip_prefix(b"Bearer ")).unwrap_or_default();
    match is_same(token.trim().as_bytes(), given.trim_ascii()) {
        true => Ok(()),
        false => {
            let text = "send the header `Authorization: Bearer TOKEN` with the token of this node";
            Err(Problem::new(StatusCode::UNAUTHORIZED, text))
        }
    }
}

/// True if the request comes from this machine, and its `Host` header names this machine. Checking
/// the header prevents DNS rebinding, with which a foreign web page could read responses through a
/// local browser.
fn is_local(from: SocketAddr, parts: &Parts) -> bool {
    let host = parts.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    // The port follows the last colon. But if the text after that colon ends with `]`, the colon is
    // part of an IPv6 address without a port.
    let port = host.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
    let name = port.map_or(host, |(name, _)| name);
    let ip = name.trim_matches(['[', ']']).parse::<IpAddr>();
    let names_this = name == "localhost" || ip.is_ok_and(|ip| ip.is_loopback());
    from.ip().to_canonical().is_loopback() && names_this
}

/// Compares two tokens. For tokens of equal length, this takes constant time, which prevents timing
/// attacks.
fn is_same(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |all, (a, b)| all | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_token_is_accepted() {
        assert!(is_same(b"secret", b"secret"));
        assert!(!is_same(b"secret", b"secre") && !is_same(b"secret", b"secreT"));
    }
}
