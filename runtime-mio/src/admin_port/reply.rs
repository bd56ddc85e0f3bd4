//! HTTP responses.

use http_body_util::channel::Channel;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::header::{
    ALLOW, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue,
    WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Response, StatusCode};
use serde_json::{Value, json};
use std::io;

pub(super) type Reply = Response<BoxBody<Bytes, io::Error>>;

/// The content security policy. It allows the page to load data from this port only.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The reason why a request failed, with its HTTP status.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Problem {
    pub(super) status: StatusCode,
    /// A machine-readable code for the kind of problem.
    pub(super) code: &'static str,
    pub(super) text: String,
}

impl Problem {
    pub(super) fn new(status: StatusCode, text: impl ToString) -> Self {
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
        Self { status, code, text: text.to_string() }
    }

    pub(super) fn invalid(text: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }
}

fn of(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Reply {
    with_body(status, kind, Full::new(body.into()).map_err(|never| match never {}).boxed())
}

fn with_body(status: StatusCode, kind: &'static str, body: BoxBody<Bytes, io::Error>) -> Reply {
    let mut reply = Response::new(body);
    *reply.status_mut() = status;
    set(&mut reply, CONTENT_TYPE, kind);
    set(&mut reply, CACHE_CONTROL, "no-store");
    set(&mut reply, X_CONTENT_TYPE_OPTIONS, "nosniff");
    reply
}

fn set(reply: &mut Reply, name: HeaderName, value: &'static str) {
    reply.headers_mut().insert(name, HeaderValue::from_static(value));
}

pub(super) fn text(status: StatusCode, body: String) -> Reply {
    of(status, "text/plain; charset=utf-8", body)
}

/// A response whose body is a file that is still being created.
pub(super) fn file(body: Channel<Bytes, io::Error>) -> Reply {
    with_body(StatusCode::OK, "application/octet-stream", body.boxed())
}

pub(super) fn metrics(body: String) -> Reply {
    of(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", body)
}

pub(super) fn page(body: &'static str) -> Reply {
    let mut reply = of(StatusCode::OK, "text/html; charset=utf-8", body);
    set(&mut reply, CONTENT_SECURITY_POLICY, POLICY);
    reply
}

pub(super) fn json_text(body: &'static str) -> Reply {
    of(StatusCode::OK, "application/json", body)
}

pub(super) fn json(result: Result<Value, Problem>) -> Reply {
    let (status, value) = match result {
        Ok(value) => (StatusCode::OK, value),
        Err(problem) => (problem.status, json!({"error": problem.text, "code": problem.code})),
    };
    let mut reply = of(status, "application/json", format!("{value}\n"));
    if status == StatusCode::UNAUTHORIZED {
        set(&mut reply, WWW_AUTHENTICATE, "Bearer");
    }
    reply
}

pub(super) fn wrong_method(allowed: &'static str) -> Reply {
    let text = format!("this path only supports {allowed}");
    let mut reply = json(Err(Problem::new(StatusCode::METHOD_NOT_ALLOWED, text)));
    set(&mut reply, ALLOW, allowed);
    reply
}
