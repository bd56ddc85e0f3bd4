//! The HTTP port through which tests request faults.

use super::error::ControlError;
use super::fault::Fault;
use super::injector::Injector;
use crate::output::escape_json;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE, HOST, HeaderValue, ORIGIN};
use hyper::http::uri::Authority;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(super) const PATH: &str = "/faults";
const METHODS: &str = "GET, POST, DELETE";
const MAX_BODY_BYTES: usize = 64 << 10;
/// Time limit for the head of a request, and for its body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn serve(client: TcpStream, injector: Rc<Injector>) {
    let service = service_fn(|request| respond(request, &injector));
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT).half_close(true);
    // An error affects only this client, which notices it itself.
    let _ = http.serve_connection(TokioIo::new(client), service).await;
}

async fn respond(
    request: Request<Incoming>,
    injector: &Rc<Injector>,
) -> hyper::http::Result<Response<String>> {
    let (status, body) = match route(request, injector).await {
        Ok(body) => (StatusCode::OK, body),
        Err(error) => (error.status, error.to_json()),
    };
    Response::builder()
        .status(status)
        .header(CONTENT_TYPE, "application/json")
        .header(ALLOW, METHODS)
        .body(escape_json(body) + "\n")
}

async fn route(request: Request<Incoming>, injector: &Rc<Injector>) -> Result<Value, ControlError> {
    check_sender(request.headers())?;
    if request.uri().path() != PATH {
        return Err(ControlError::new(StatusCode::NOT_FOUND, format!("the only path is {PATH}")));
    }
    if request.uri().query().is_some() {
        return Err(invalid(format!("{PATH} takes no query; send fields as JSON in a POST")));
    }
    match *request.method() {
        Method::GET => Ok(injector.rules.borrow().to_json()),
        Method::POST => injector.inject(read_fault(request.into_body()).await?).await,
        Method::DELETE => injector.reset().await.map(|()| json!({})),
        _ => {
            Err(ControlError::new(StatusCode::METHOD_NOT_ALLOWED, format!("use one of {METHODS}")))
        }
    }
}

/// Web pages can reach loopback ports, directly or through DNS rebinding.
fn check_sender(headers: &HeaderMap) -> Result<(), ControlError> {
    if headers.contains_key(ORIGIN) || !headers.get_all(HOST).iter().all(is_loopback) {
        let message = "web pages may not use this port: send no Origin, and the Host 127.0.0.1";
        return Err(ControlError::new(StatusCode::FORBIDDEN, message));
    }
    Ok(())
}

fn is_loopback(host: &HeaderValue) -> bool {
    let Ok(authority) = Authority::try_from(host.as_bytes()) else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

async fn read_fault(body: Incoming) -> Result<Fault, ControlError> {
    match timeout(READ_TIMEOUT, Limited::new(body, MAX_BODY_BYTES).collect()).await {
        Ok(Ok(body)) => Fault::parse(&body.to_bytes()).map_err(invalid),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            let message = format!("send a body of at most {MAX_BODY_BYTES} bytes");
            Err(ControlError::new(StatusCode::PAYLOAD_TOO_LARGE, message))
        }
        _ => Err(invalid("the body is incomplete; check its Content-Length")),
    }
}

fn invalid(message: impl Into<String>) -> ControlError {
    ControlError::new(StatusCode::BAD_REQUEST, message)
}
