//! HTTP responses.

use http_body_util::channel::Channel;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::header::{
    ALLOW, CACHE_CONTROL, CONNECTION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName,
    HeaderValue, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Response, StatusCode};
use serde_json::{Value, json};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

pub(super) type HttpResponse = Response<BoxBody<Bytes, io::Error>>;

/// The reason why a request failed, with its HTTP status.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct HttpError {
    pub(super) status: StatusCode,
    /// A machine-readable code for the kind of problem.
    pub(super) code: &'static str,
    pub(super) message: String,
    pub(super) token_location: Option<Box<TokenLocation>>,
}

/// Where a command that has sent a challenge finds the node's token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct TokenLocation {
    pub(super) data_dir: PathBuf,
    /// Shows that the sender of the response knows the token already.
    pub(super) proof: String,
}

impl HttpError {
    pub(super) fn new(status: StatusCode, message: impl ToString) -> Self {
        let code = match status {
            StatusCode::BAD_REQUEST
            | StatusCode::REQUEST_TIMEOUT
            | StatusCode::PAYLOAD_TOO_LARGE => "invalid",
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "forbidden",
            StatusCode::NOT_FOUND => "not_found",
            StatusCode::METHOD_NOT_ALLOWED => "wrong_method",
            StatusCode::CONFLICT => "refused",
            StatusCode::SERVICE_UNAVAILABLE => "unavailable",
            _ => "internal",
        };
        Self { status, code, message: message.to_string(), token_location: None }
    }

    pub(super) fn with_code(self, code: &'static str) -> Self {
        Self { code, ..self }
    }

    /// True if the sender lacks credentials or a permission.
    pub(super) fn is_denial(&self) -> bool {
        matches!(self.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
    }

    pub(super) fn invalid(message: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }
}

/// An extension that marks a response as an event stream. The connection keeps the slot until it is
/// closed, and no longer counts towards the limit of the listener.
#[derive(Clone, Debug)]
pub(super) struct StreamSlot {
    _permit: Arc<OwnedSemaphorePermit>,
}

impl StreamSlot {
    pub(super) fn new(permit: OwnedSemaphorePermit) -> Self {
        Self { _permit: Arc::new(permit) }
    }
}

pub(super) fn with_full_body(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> HttpResponse {
    with_body(status, content_type, Full::new(body.into()).map_err(|never| match never {}).boxed())
}

pub(super) fn with_body(
    status: StatusCode,
    content_type: &'static str,
    body: BoxBody<Bytes, io::Error>,
) -> HttpResponse {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    set_header(&mut response, CONTENT_TYPE, content_type);
    set_header(&mut response, CACHE_CONTROL, "no-store");
    set_header(&mut response, X_CONTENT_TYPE_OPTIONS, "nosniff");
    response
}

fn set_header(response: &mut HttpResponse, name: HeaderName, value: &'static str) {
    response.headers_mut().insert(name, HeaderValue::from_static(value));
}

/// Makes this the last response on its connection.
pub(super) fn close_connection(response: &mut HttpResponse) {
    set_header(response, CONNECTION, "close");
}

pub(super) fn plain_text(status: StatusCode, body: String) -> HttpResponse {
    with_full_body(status, "text/plain; charset=utf-8", body)
}

/// A response whose body is a file that is still being created.
pub(super) fn file_stream(body: Channel<Bytes, io::Error>) -> HttpResponse {
    with_body(StatusCode::OK, "application/octet-stream", body.boxed())
}

/// A response with server-sent events. It is the last response on its connection.
pub(super) fn event_stream(body: BoxBody<Bytes, io::Error>, slot: StreamSlot) -> HttpResponse {
    let mut response = with_body(StatusCode::OK, "text/event-stream", body);
    close_connection(&mut response);
    // Otherwise, nginx delays the events until its buffer is full.
    set_header(&mut response, HeaderName::from_static("x-accel-buffering"), "no");
    response.extensions_mut().insert(slot);
    response
}

pub(super) fn metrics(body: String) -> HttpResponse {
    with_full_body(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", body)
}

pub(super) fn html_page(body: &'static str, security_policy: &'static str) -> HttpResponse {
    let mut response = with_full_body(StatusCode::OK, "text/html; charset=utf-8", body);
    set_header(&mut response, CONTENT_SECURITY_POLICY, security_policy);
    response
}

pub(super) fn static_json(body: &'static str) -> HttpResponse {
    with_full_body(StatusCode::OK, "application/json", body)
}

pub(super) fn json(result: Result<Value, HttpError>) -> HttpResponse {
    let (status, value) = match result {
        Ok(value) => (StatusCode::OK, value),
        Err(error) => {
            let mut value = json!({"error": error.message, "code": error.code});
            if let Some(location) = error.token_location {
                value["data_dir"] = location.data_dir.to_string_lossy().into();
                value["proof"] = location.proof.into();
            }
            (error.status, value)
        }
    };
    let text = crate::formats::escape::escape_json(value) + "\n";
    let mut response = with_full_body(status, "application/json", text);
    if status == StatusCode::UNAUTHORIZED {
        set_header(&mut response, WWW_AUTHENTICATE, "Bearer");
    }
    response
}

pub(super) fn method_not_allowed(allowed: &'static str) -> HttpResponse {
    let text = format!("this path only supports {allowed}");
    let mut response = json(Err(HttpError::new(StatusCode::METHOD_NOT_ALLOWED, text)));
    set_header(&mut response, ALLOW, allowed);
    response
}
