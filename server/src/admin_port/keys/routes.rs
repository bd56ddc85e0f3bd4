//! The paths and methods for keys, transactions and sessions.

use super::request::KeyRequest;
use super::target::{KeyParams, KeyText};
use super::{conditions, errors, events, read, search, sessions, txn, write};
use crate::admin_port::access::Permit;
use crate::admin_port::response::{self, HttpError, HttpResponse};
use crate::admin_port::state::AdminPortState;
use hyper::body::Incoming;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue, IF_MATCH};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use std::sync::Arc;
use tokio::sync::SemaphorePermit;

const KEYS_PATH: &str = "/v1/kv";
const TXN_PATH: &str = "/v1/txn";
const SESSIONS_PATH: &str = "/v1/sessions";
/// A browser that displays a response in spite of its type runs nothing in it.
const SECURITY_POLICY: &str = "default-src 'none'; frame-ancestors 'none'; sandbox";

pub(in crate::admin_port) fn is_key_path(path: &str) -> bool {
    path == TXN_PATH || path == SESSIONS_PATH || encoded_key(path).is_some()
}

fn encoded_key(path: &str) -> Option<&str> {
    match path.strip_prefix(KEYS_PATH)? {
        "" => Some(""),
        rest => rest.strip_prefix('/'),
    }
}

/// Answers a request whose path has passed [`is_key_path`].
pub(in crate::admin_port) async fn route_request(
    state: &Arc<AdminPortState>,
    permit: &Permit<'_>,
    head: &Parts,
    body: &mut Incoming,
) -> HttpResponse {
    finish_response(route(state, permit, head, body).await)
}

/// Answers a request for which no key slot is free. Its connection is closed, because the listener
/// could otherwise replace it just when the client sends the next request.
pub(in crate::admin_port) fn refuse_as_busy() -> HttpResponse {
    let text = "too many connections are sending requests for keys; try again, or try another node";
    let mut response = finish_response(Err(errors::unavailable(text).with_code("busy")));
    response::close_connection(&mut response);
    response
}

fn finish_response(result: Result<HttpResponse, HttpError>) -> HttpResponse {
    let mut response = result.unwrap_or_else(|error| response::json(Err(error)));
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(SECURITY_POLICY));
    // Over plain HTTP, browsers do not reveal that a foreign page embeds a URL.
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    response
}

async fn route(
    state: &Arc<AdminPortState>,
    permit: &Permit<'_>,
    head: &Parts,
    body: &mut Incoming,
) -> Result<HttpResponse, HttpError> {
    let _slot = if state.has_key_api { None } else { admit_read(state, permit, head).await? };
    let params = KeyParams::parse(head.uri.query().unwrap_or_default())?;
    // Only with the key API does the node reserve descriptors for event streams.
    if !state.has_key_api && params.flag("watch") {
        return Err(key_api_off());
    }
    let request = KeyRequest { state, permit, head, params };
    let path = head.uri.path();
    if let Some(key) = encoded_key(path) {
        return route_key(&request, &KeyText::decode(key)?, body).await;
    }
    match (path, &head.method) {
        (TXN_PATH, &Method::POST) => txn::post_txn(&request, body).await,
        (TXN_PATH, _) => Ok(response::method_not_allowed("POST")),
        (_, &Method::GET | &Method::HEAD) => sessions::get_sessions(&request).await,
        _ => Ok(response::method_not_allowed("GET, HEAD")),
    }
}

/// Without the key API, only reads by those who may download a backup pass. They wait for a slot.
async fn admit_read<'a>(
    state: &'a AdminPortState,
    permit: &Permit<'_>,
    head: &Parts,
) -> Result<Option<SemaphorePermit<'a>>, HttpError> {
    if !matches!(head.method, Method::GET | Method::HEAD) || !permit.may_read_all_keys() {
        return Err(key_api_off());
    }
    Ok(state.key_slots.acquire().await.ok())
}

fn key_api_off() -> HttpError {
    let text = "keys are not served over HTTP, except for reads with the node's token or by an \
                admin; set \"AdminKeyApi\": true in the configuration of this node, and restart it";
    HttpError::new(StatusCode::NOT_FOUND, text).with_code("disabled")
}

async fn route_key(
    request: &KeyRequest<'_>,
    key: &KeyText,
    body: &mut Incoming,
) -> Result<HttpResponse, HttpError> {
    match request.head.method {
        Method::GET | Method::HEAD if request.params.flag("watch") => {
            conditions::reject(&request.head.headers, &IF_MATCH)?;
            events::get_watch(request, key.for_subtree()?).await
        }
        Method::GET | Method::HEAD if request.params.flag("list") => {
            conditions::reject(&request.head.headers, &IF_MATCH)?;
            if search::is_requested(&request.params) {
                return search::get_children(request, key.for_subtree()?).await;
            }
            read::get_listing(request, key.for_subtree()?).await
        }
        Method::GET | Method::HEAD if request.params.flag("acl") => {
            conditions::reject(&request.head.headers, &IF_MATCH)?;
            read::get_acl(request, key.for_read()?).await
        }
        Method::GET | Method::HEAD => read::get_key(request, key.for_read()?).await,
        Method::PUT => write::put_key(request, key.for_write()?, body).await,
        Method::DELETE => write::delete_key(request, key.for_write()?).await,
        _ => Ok(response::method_not_allowed("GET, HEAD, PUT, DELETE")),
    }
}
