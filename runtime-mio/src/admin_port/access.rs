//! Decides who may change the ensemble and download backups.

use super::lookup::SharedLookup;
use super::response::HttpError;
use crate::config::AdminConfig;
use hyper::header::{AUTHORIZATION, HOST, HeaderName};
use hyper::http::request::Parts;
use hyper::{StatusCode, Version};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Any client can cause an error about the token file, so these errors must not flood the log.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct AccessControl {
    config: AdminConfig,
    token: SharedLookup<String>,
    error_logged_at: Mutex<Option<Instant>>,
}

impl AccessControl {
    pub(super) fn new(config: AdminConfig) -> Self {
        Self { config, token: SharedLookup::default(), error_logged_at: Mutex::default() }
    }

    /// Checks the token of a request. The token file is read each time, so that the token can be
    /// replaced while the node runs.
    pub(super) async fn require_token(&self, request: &Parts) -> Result<(), HttpError> {
        let config = self.config.clone();
        if config.token_file.is_none() {
            let text = "set AdminTokenFile in the configuration of this node to allow this request";
            return Err(HttpError::new(StatusCode::FORBIDDEN, text));
        }
        let read_token = move || {
            config.read_token().map_err(|error| HttpError::new(StatusCode::FORBIDDEN, error))
        };
        let token = self.token.run(read_token).await.map_err(|problem| {
            self.log_error(&problem.message);
            let text = "the node cannot use its AdminTokenFile; see its log";
            HttpError::new(StatusCode::FORBIDDEN, text)
        })?;
        if bearer_token(request)
            .is_some_and(|presented| constant_time_eq(token.as_bytes(), presented))
        {
            return Ok(());
        }
        let text = "send the header `Authorization: Bearer TOKEN` with the token of this node";
        Err(HttpError::new(StatusCode::UNAUTHORIZED, text))
    }

    /// Like [`Self::require_token`]. But if no token is configured, allows local clients.
    pub(super) async fn require_token_or_local(
        &self,
        client_addr: SocketAddr,
        request: &Parts,
    ) -> Result<(), HttpError> {
        if self.config.token_file.is_none() && is_local(client_addr, request) {
            return Ok(());
        }
        self.require_token(request).await
    }

    fn log_error(&self, text: &str) {
        let mut logged_at = self.error_logged_at.lock().unwrap_or_else(PoisonError::into_inner);
        if logged_at.is_none_or(|at| at.elapsed() >= ERROR_LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            log::error!("the admin port refuses changes and backups: {text}");
        }
    }
}

fn bearer_token(request: &Parts) -> Option<&[u8]> {
    const BEARER_PREFIX: &[u8] = b"Bearer ";
    let value = request.headers.get(AUTHORIZATION)?.as_bytes();
    let (scheme, token) = value.split_at_checked(BEARER_PREFIX.len())?;
    scheme.eq_ignore_ascii_case(BEARER_PREFIX).then(|| token.trim_ascii())
}

/// Compares two tokens. For tokens of equal length, this takes constant time, which prevents timing
/// attacks.
fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |diff, (a, b)| diff | (a ^ b)) == 0
}

/// True if the request comes directly from a client on this machine.
fn is_local(client_addr: SocketAddr, request: &Parts) -> bool {
    client_addr.ip().to_canonical().is_loopback()
        && has_local_host(request)
        && !is_forwarded(request)
}

/// True if the `Host` header names this machine. This prevents DNS rebinding, with which a foreign
/// web page could read responses through a local browser.
fn has_local_host(request: &Parts) -> bool {
    let host = request.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    // The port follows the last colon. But if the text after that colon ends with `]`, the colon is
    // part of an IPv6 address without a port.
    let port = host.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
    let name = port.map_or(host, |(name, _)| name);
    let ip = name.trim_matches(['[', ']']).parse::<IpAddr>();
    name == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}

/// True if the request shows signs of a proxy. A proxy need not leave any, so the manual demands a
/// token behind one.
fn is_forwarded(request: &Parts) -> bool {
    let mut names = request.headers.keys();
    // By default, nginx adds no forwarding header, but uses HTTP/1.0 with a `Connection` header.
    // `zabkeeper backup` of release 0.2.0 uses HTTP/1.0 too, with only these two headers.
    if request.version == Version::HTTP_10 {
        return names.any(|name| name != HOST && name != AUTHORIZATION);
    }
    names.any(is_forwarding_header)
}

fn is_forwarding_header(name: &HeaderName) -> bool {
    let name = name.as_str();
    // Many proxies name their client in a header of their own, such as `X-Real-IP`.
    name == "via" || name.contains("forwarded") || name.ends_with("-ip")
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;

    fn request(version: Version, headers: &[(&str, &str)]) -> Parts {
        let mut builder = Request::builder().version(version).header(HOST, "127.0.0.1:5004");
        for (name, value) in headers {
            builder = builder.header(*name, *value);
        }
        builder.body(()).unwrap().into_parts().0
    }

    #[test]
    fn only_the_whole_token_is_accepted() {
        assert!(constant_time_eq(b"secret", b"secret"));
        assert!(!constant_time_eq(b"secret", b"secre") && !constant_time_eq(b"secret", b"secreT"));
    }

    #[test]
    fn a_request_through_a_proxy_is_not_local() {
        let loopback = SocketAddr::from(([127, 0, 0, 1], 9));
        let curl = request(Version::HTTP_11, &[("Accept", "*/*"), ("Connection", "close")]);
        assert!(is_local(loopback, &curl));
        assert!(!is_local(SocketAddr::from(([10, 0, 0, 1], 9)), &curl));
        assert!(is_local(loopback, &request(Version::HTTP_10, &[])), "`backup` of release 0.2.0");
        let nginx = request(Version::HTTP_10, &[("Connection", "close")]);
        assert!(!is_local(loopback, &nginx));
        for name in ["Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Proto", "X-Real-IP"] {
            assert!(!is_local(loopback, &request(Version::HTTP_11, &[(name, "x")])), "{name}");
        }
    }
}
